//! Changes of the tables (create, drop, alter) and of the members for which clients wait at this node.
//!
//! A change may wait until its client's deadline, and other nodes may change the tables meanwhile. So the table that a
//! change refers to is determined once, when the request arrives:
//!
//! - **Drop** and **alter** refer to the table that has the name at that moment. If this table is dropped, the change
//!   fails, and a later table with the same name is left alone. An alteration sets options to fixed values, so it does
//!   no harm if it is proposed twice.
//! - **Create** ends as soon as a newer record has a table with the name. It also ends if this node has missed records
//!   in which tables were created and dropped: the wanted table may have been among them, and it may have been dropped
//!   on purpose.
//! - After its deadline, no change is proposed.
//!
//! For changes of the members and the access rules, see [`OperatorChange`].
//!
//! **Nodes of older versions** accept a record with an altered table, and use its options for each request. But they
//! drop the field that says that a table was altered. If an older node proposes the next record, or if a proposer
//! takes over a record from an older node's vote, this field is lost. Programs that create the table with its
//! original options are then refused until the table is altered again.

use quoit_protocol::TableChange;
use quoit_ring::layout::{Change, narrow, widen};
use quoit_ring::{
    ClusterRecord, ConflictPolicy, DatacentersError, Epoch, Level, REPLICAS_MAX, Table,
    TableAlteration, TableId, TableOptions,
};

use super::change_result::ChangeResult;
use super::members::{OperatorChange, RecordId};
use super::{RecordConsensus, RecordEvent};
use crate::event::Effects;
use crate::time::Instant;

/// Maximum number of changes that wait at one node.
const CHANGES_MAX: usize = 64;
/// Maximum number of tables in a cluster.
const TABLES_MAX: usize = 1_024;
/// Why the options of a `register` table are refused, as text for people.
const NOT_MAJORITY: &str = "a register table always asks a majority of its replicas: leave out the \
    levels and --sloppy";

/// Why a table cannot have new numbers of replicas for the datacenters, as text for people.
const TOO_MANY_PLACEMENTS: &str = "the tables have 128 different lists of numbers for the \
    datacenters, which is the limit: use the list of another table";

/// A change for which a client waits.
#[derive(Debug)]
pub(super) struct PendingChange<O> {
    origin: O,
    meaning: Meaning,
    deadline: Instant,
    /// Whether this node has put the change into a proposal.
    is_proposed: bool,
}

/// A change; if it concerns a table, with the table that it refers to.
#[derive(Debug)]
enum Meaning {
    Create {
        name: String,
        options: TableOptions,
        /// The number of replicas in each datacenter; empty if `options` have it.
        datacenters: Vec<(String, u8)>,
        /// Lowest table id that was not yet in use in the last record that this change was compared with. `None`
        /// while the node follows no record.
        unseen: Option<TableId>,
    },
    Drop {
        table: TableId,
        name: String,
    },
    Alter {
        table: TableId,
        name: String,
        alteration: TableAlteration,
    },
    Operator(OperatorChange),
    /// Follow this record of a recovered cluster, which is being saved.
    Recover(RecordId),
}

impl<O> PendingChange<O> {
    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Notes that this record is proposed for the change.
    fn on_proposed(&mut self, record: &ClusterRecord) {
        self.is_proposed = true;
        if let Meaning::Operator(change) = &mut self.meaning {
            change.on_proposed(record);
        }
    }

    /// The report for the client that waits.
    fn end(self, result: ChangeResult) -> RecordEvent<O> {
        match self.meaning {
            Meaning::Create { .. } | Meaning::Drop { .. } | Meaning::Alter { .. } => {
                RecordEvent::Change(self.origin, result)
            }
            Meaning::Operator(change) => change.end(self.origin, result),
            Meaning::Recover(_) => RecordEvent::MembersChange(self.origin, result),
        }
    }
}

impl<O: Clone> RecordConsensus<O> {
    /// Starts a change of the tables. If the change ends at once, this call adds the result to `events`. Otherwise a later
    /// call of another function does.
    pub fn on_change(
        &mut self,
        origin: O,
        change: TableChange,
        deadline: Instant,
        now: Instant,
        effects: &mut Effects,
        events: &mut Vec<RecordEvent<O>>,
    ) {
        let meaning = match self.changes.len() {
            CHANGES_MAX.. => Err(ChangeResult::Overloaded),
            _ => self.meaning_of(change),
        };
        match meaning {
            Ok(meaning) => {
                let change = PendingChange { origin, meaning, deadline, is_proposed: false };
                self.changes.push_back(change);
                self.work_on_changes(now, effects, events);
            }
            Err(result) => events.push(RecordEvent::Change(origin, result)),
        }
    }

    /// Starts a change of the members. If the change ends at once, this call adds the result to `events`. Otherwise a later
    /// call of another function does.
    pub fn on_change_members(
        &mut self,
        origin: O,
        change: Change,
        deadline: Instant,
        now: Instant,
        effects: &mut Effects,
        events: &mut Vec<RecordEvent<O>>,
    ) {
        self.on_operator_change(
            origin,
            OperatorChange::of_members(change),
            deadline,
            now,
            effects,
            events,
        );
    }

    /// Like [`Self::on_change_members`], for any change by an operator.
    pub(crate) fn on_operator_change(
        &mut self,
        origin: O,
        change: OperatorChange,
        deadline: Instant,
        now: Instant,
        effects: &mut Effects,
        events: &mut Vec<RecordEvent<O>>,
    ) {
        let refused = match self.changes.len() {
            _ if self.current.is_none() => ChangeResult::NoRecord,
            CHANGES_MAX.. => ChangeResult::Overloaded,
            _ => {
                let meaning = Meaning::Operator(change);
                let change = PendingChange { origin, meaning, deadline, is_proposed: false };
                self.changes.push_back(change);
                return self.work_on_changes(now, effects, events);
            }
        };
        events.push(change.end(origin, refused));
    }

    /// Follows the record of a recovered cluster, although no majority of the voters has decided it. The result is
    /// added to `events` when the record is in force.
    pub fn on_recover(
        &mut self,
        origin: O,
        record: ClusterRecord,
        deadline: Instant,
        now: Instant,
        effects: &mut Effects,
        events: &mut Vec<RecordEvent<O>>,
    ) {
        let id = RecordId::of(&record);
        // Another node that has followed the record may have sent it before the operator's request arrives.
        let is_being_saved = self.adopting.iter().any(|record| RecordId::of(record) == id);
        let refused = match self.check_recovered(&record) {
            _ if id == self.current_id() => ChangeResult::Done,
            _ if self.changes.len() >= CHANGES_MAX => ChangeResult::Overloaded,
            Err(reason) if !is_being_saved => ChangeResult::Invalid(reason),
            Ok(()) | Err(_) => {
                let meaning = Meaning::Recover(id);
                let change = PendingChange { origin, meaning, deadline, is_proposed: true };
                self.changes.push_back(change);
                self.adopt(record, effects);
                return self.work_on_changes(now, effects, events);
            }
        };
        events.push(RecordEvent::MembersChange(origin, refused));
    }

    fn current_id(&self) -> RecordId {
        RecordId { epoch: self.epoch(), hash: self.current_hash }
    }

    /// Determines which table a new change refers to.
    fn meaning_of(&self, change: TableChange) -> Result<Meaning, ChangeResult> {
        // A decided record counts although it is still being saved: it is final, and other nodes may already use it.
        let record = self.newest();
        let id_of = |name: &str| {
            let record = record.ok_or(ChangeResult::NoRecord)?;
            record.table(name).map(|table| table.id).ok_or(ChangeResult::UnknownTable)
        };
        match change {
            TableChange::Create { name, options } => {
                let unseen = record.map(|record| record.table_id_next);
                Ok(Meaning::Create { name, options, datacenters: Vec::new(), unseen })
            }
            TableChange::CreatePlaced { name, options, datacenters } => {
                let record = record.ok_or(ChangeResult::NoRecord)?;
                if !record.is_separate() {
                    return Err(ChangeResult::Invalid(DatacentersError::CountAsOne.to_string()));
                }
                let unseen = Some(record.table_id_next);
                Ok(Meaning::Create { name, options, datacenters, unseen })
            }
            TableChange::Drop { name } => Ok(Meaning::Drop { table: id_of(&name)?, name }),
            TableChange::Alter { name, alteration } => {
                Ok(Meaning::Alter { table: id_of(&name)?, name, alteration })
            }
        }
    }

    /// Ends the changes that a new record contains or makes superfluous. For example, the table of a create exists now,
    /// or may have existed meanwhile.
    ///
    /// This must happen with every new record and for every waiting change. [`Self::work_on_changes`] looks only at the
    /// first change, so it would miss a table that is created and dropped while the create waits behind others.
    pub(super) fn end_decided_changes(&mut self, events: &mut Vec<RecordEvent<O>>) {
        let id = self.current_id();
        let Some(record) = self.current.as_deref() else { return };
        for mut change in std::mem::take(&mut self.changes) {
            match change.follow(record, id) {
                Some(result) => events.push(change.end(result)),
                None => self.changes.push_back(change),
            }
        }
    }

    /// Ends the changes whose deadline has passed and those that the record already contains, and proposes the next
    /// one.
    pub(super) fn work_on_changes(
        &mut self,
        now: Instant,
        effects: &mut Effects,
        events: &mut Vec<RecordEvent<O>>,
    ) {
        self.report_new_era(events);
        while let Some(at) = self.changes.iter().position(|change| change.deadline <= now) {
            let change = self.changes.remove(at).expect("just found");
            events.push(change.end(ChangeResult::Unknown));
        }
        if self.may_propose(now)
            && let Some(record) = self.record_with_own_changes()
        {
            self.propose(record, None, now, effects);
            self.drain_loopback(now, effects);
        }
        self.finish_accepted(now, effects);
        while let Some(change) = self.changes.front()
            && let Some(record) = &self.current
        {
            match change.next_record(record) {
                Err(_) if change.is_table_changed(record, self.newest()) => return,
                Err(result) => {
                    let change = self.changes.pop_front().expect("just seen");
                    events.push(change.end(result));
                }
                Ok(Some(next)) if self.may_propose(now) => {
                    let change = self.changes.front_mut().expect("just seen");
                    change.on_proposed(&next);
                    let deadline = change.deadline;
                    self.propose(next, Some(deadline), now, effects);
                    return self.drain_loopback(now, effects);
                }
                Ok(_) => return,
            }
        }
    }
}

impl<O> PendingChange<O> {
    /// Compares the change with a new record, whose id is `id`. Returns the result if the change ends with this record.
    fn follow(&mut self, record: &ClusterRecord, id: RecordId) -> Option<ChangeResult> {
        let (name, options, datacenters, unseen) = match &mut self.meaning {
            Meaning::Create { name, options, datacenters, unseen } => {
                (name, options, datacenters, unseen)
            }
            // `next_record` compares these with the tables of the record.
            Meaning::Drop { .. } | Meaning::Alter { .. } => return None,
            Meaning::Operator(change) => return change.follow(record, id),
            Meaning::Recover(wanted) if id == *wanted => return Some(ChangeResult::Done),
            Meaning::Recover(wanted) => {
                // The wanted record could not be saved, and a later one has come into force.
                return (id.epoch >= wanted.epoch).then_some(ChangeResult::Unknown);
            }
        };
        let next = record.table_id_next;
        let first = unseen.replace(unseen.map_or(next, |first| first.max(next)))?;
        let made = || record.tables.iter().filter(|table| table.id >= first);
        if let Some(table) = made().find(|table| table.name == *name) {
            return Some(result_for(table, options, datacenters));
        }
        // Table ids are given out in order and never again. So fewer tables than ids since `first` means that tables
        // were dropped, perhaps in records that this node has not seen.
        let made_count = next.0.saturating_sub(first.0) as usize;
        let is_any_gone = made().count() < made_count;
        is_any_gone.then_some(ChangeResult::Overtaken { may_be_done: self.is_proposed })
    }

    /// Whether `newest`, which is decided but still being saved, has another state of the table than `record`. Then
    /// `record` must not give the result: the client may have been told of the later state already.
    fn is_table_changed(&self, record: &ClusterRecord, newest: Option<&ClusterRecord>) -> bool {
        let (Meaning::Create { name, .. } | Meaning::Alter { name, .. }) = &self.meaning else {
            return false;
        };
        newest.is_some_and(|newest| newest.table(name) != record.table(name))
    }

    /// Returns the record to propose for this change, or the result if no record is needed. `Ok(None)`: the change
    /// waits for a later record, which is still being saved.
    fn next_record(&self, record: &ClusterRecord) -> Result<Option<ClusterRecord>, ChangeResult> {
        let mut next = record.clone();
        next.epoch = Epoch(record.epoch.0 + 1);
        match &self.meaning {
            Meaning::Create { name, options, datacenters, .. } => {
                if let Some(table) = record.table(name) {
                    return Err(result_for(table, options, datacenters));
                }
                let table = new_table(record, name, options, datacenters)?;
                check_table(&table, staying_count(record), record.is_separate())?;
                check_levels(options, record.is_separate())?;
                if record.tables.len() >= TABLES_MAX {
                    return Err(ChangeResult::Invalid(format!(
                        "the cluster has {TABLES_MAX} tables, which is the limit: drop one first"
                    )));
                }
                let placement = table.placement();
                next.table_id_next.0 += 1;
                next.tables.push(table);
                // The rows of owners may be too short for the table's replicas.
                next = widen(&next, placement)
                    .map_err(|rejected| ChangeResult::Invalid(rejected.to_string()))?;
                check_replicas(&next, next.tables.last().expect("just added"))?;
            }
            Meaning::Drop { table, .. } | Meaning::Alter { table, .. }
                if *table >= record.table_id_next =>
            {
                return Ok(None);
            }
            Meaning::Alter { table, name, alteration } => {
                let Some(at) = record.tables.iter().position(|it| it.id == *table) else {
                    return Err(match record.table(name) {
                        Some(_) => ChangeResult::Replaced { may_be_done: self.is_proposed },
                        None => ChangeResult::UnknownTable,
                    });
                };
                next.tables[at] = altered(record, &record.tables[at], alteration)?;
            }
            Meaning::Drop { table, name } => {
                let Some(doomed) = record.table_by_id(*table) else {
                    let may_be_done = self.is_proposed;
                    return Err(match record.table(name) {
                        Some(_) => ChangeResult::Replaced { may_be_done },
                        None if may_be_done => ChangeResult::Done,
                        None => ChangeResult::UnknownTable,
                    });
                };
                next.tables.retain(|table| table.id != doomed.id);
                next = narrow(&next, doomed);
            }
            Meaning::Operator(change) => {
                return change.next_record(record, self.is_proposed).map(Some);
            }
            Meaning::Recover(_) => return Ok(None),
        }
        if let Some(layout) = &mut next.layout {
            layout.roster = next.epoch;
        }
        Ok(Some(next))
    }
}

/// Number of members that are not to leave. The others get no replicas of a new table.
fn staying_count(record: &ClusterRecord) -> usize {
    let leaving = record.layout.as_ref().map_or(0, |it| it.leaving.len() + it.dead.len());
    record.members.len() - leaving
}

/// Returns the table to create. `datacenters` are the numbers of replicas that the request names, if it does.
fn new_table(
    record: &ClusterRecord,
    name: &str,
    options: &TableOptions,
    datacenters: &[(String, u8)],
) -> Result<Table, ChangeResult> {
    let mut table = Table::new(record.table_id_next, name, options.clone());
    if datacenters.is_empty() {
        return Ok(table);
    }
    let checked = record.check_datacenters(datacenters);
    let (most, datacenters) = checked.map_err(|error| ChangeResult::Invalid(error.to_string()))?;
    table.options.replication = match datacenters.is_empty() {
        true => most,
        false => record
            .placement_for(&datacenters)
            .ok_or_else(|| ChangeResult::Invalid(TOO_MANY_PLACEMENTS.to_owned()))?,
    };
    table.datacenters = datacenters;
    Ok(table)
}

/// Returns the table after an alteration, or the result if no new record is needed.
fn altered(
    record: &ClusterRecord,
    table: &Table,
    alteration: &TableAlteration,
) -> Result<Table, ChangeResult> {
    let options = alteration.apply(&table.options);
    if options == table.options {
        return Err(ChangeResult::Done);
    }
    let altered = table.altered(options);
    // A small datacenter that goes on alone may have fewer members than N.
    let members = record.members.len().max(table.replicas_max().into());
    check_table(&altered, members, record.is_separate())?;
    // The table may have got its present levels before datacenters counted separately.
    if alteration.read_level.is_some() || alteration.write_level.is_some() {
        check_levels(&altered.options, record.is_separate())?;
        check_replicas(record, &altered)?;
    }
    Ok(altered)
}

/// Checks the name and the options that a table is to have in a cluster of `members`.
fn check_table(table: &Table, members: usize, is_separate: bool) -> Result<(), ChangeResult> {
    let replicas_max = if is_separate { members.min(REPLICAS_MAX) } else { members };
    table.check(replicas_max).map_err(|error| ChangeResult::Invalid(error.to_string()))
}

/// Checks that the keys of a table have as many replicas as its levels ask for.
fn check_replicas(record: &ClusterRecord, table: &Table) -> Result<(), ChangeResult> {
    let refusal = |unmet| ChangeResult::Invalid(format!("{unmet}: choose lower levels, or quorum"));
    record.check_levels(table).map_err(refusal)
}

/// Checks that a `register` table does not promise other levels than it has.
fn check_levels(options: &TableOptions, is_separate: bool) -> Result<(), ChangeResult> {
    let majority = Ok(options.replication / 2 + 1);
    let is_majority = |level: Level| match is_separate {
        // All other levels count the replicas in single datacenters, or too few.
        true => level == Level::Quorum,
        false => level.required(options.replication) == majority,
    };
    let asks_majority =
        !options.sloppy && is_majority(options.read_level) && is_majority(options.write_level);
    if options.policy == ConflictPolicy::Register && !asks_majority {
        return Err(ChangeResult::Invalid(NOT_MAJORITY.to_owned()));
    }
    Ok(())
}

/// The result of a create if a table with its name exists. `datacenters` are the numbers of replicas that the request
/// names, if it does.
fn result_for(table: &Table, options: &TableOptions, datacenters: &[(String, u8)]) -> ChangeResult {
    let mut options = options.clone();
    if !datacenters.is_empty() {
        // No table has 0 replicas.
        let is_alike = table.has_replicas(datacenters);
        options.replication = if is_alike { table.options.replication } else { 0 };
    }
    if table.satisfies(&options) {
        return ChangeResult::Done;
    }
    let remedy = match TableAlteration::reaches(&table.options, &options) {
        true => "change them with `quoit tables alter`",
        false => "drop it first, or choose another name",
    };
    ChangeResult::Invalid(format!("a table {:?} exists with other options: {remedy}", table.name))
}

#[cfg(test)]
mod tests {
    use quoit_ring::layout::separated;
    use quoit_ring::{ClusterId, Member, NodeId, RingKey, VnodeCount, Zone, assignment};

    use super::*;

    #[test]
    fn a_register_table_always_asks_a_majority_of_its_replicas() {
        let check_options = |options: &TableOptions| {
            let table = Table::new(TableId(1), "t", options.clone());
            check_table(&table, 3, false).and_then(|()| check_levels(options, false))
        };
        let quorum = TableOptions::default();
        let with_levels =
            |read_level, write_level| TableOptions { read_level, write_level, ..quorum.clone() };
        for (options, is_possible) in [
            (quorum.clone(), true),
            (with_levels(Level::Two, Level::Exactly(2)), true),
            (with_levels(Level::One, Level::Quorum), false),
            (with_levels(Level::Quorum, Level::All), false),
            (TableOptions { sloppy: true, ..quorum.clone() }, false),
        ] {
            let latest = check_options(&options);
            assert_eq!(latest, Ok(()), "{options:?}");
            let options = TableOptions { policy: ConflictPolicy::Register, ..options };
            let expected = match is_possible {
                true => Ok(()),
                false => Err(ChangeResult::Invalid(NOT_MAJORITY.to_owned())),
            };
            assert_eq!(check_options(&options), expected, "{options:?}");
        }
    }

    #[test]
    fn a_register_table_refuses_the_levels_of_single_datacenters_if_they_count_separately() {
        let check = |level, is_separate| {
            let policy = ConflictPolicy::Register;
            let options = TableOptions { read_level: level, policy, ..TableOptions::default() };
            check_levels(&options, is_separate).is_ok()
        };
        for level in [Level::LocalQuorum, Level::EachQuorum, Level::Two] {
            assert_eq!((check(level, false), check(level, true)), (true, false), "{level}");
        }
        assert!(check(Level::Quorum, true));
    }

    /// A record with three members in each of two datacenters, which count separately.
    fn separate_record() -> ClusterRecord {
        let member = |id: u64| Member {
            id: NodeId(id),
            address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
            zone: Zone { datacenter: format!("dc{}", id.div_ceil(3)), rack: format!("r{id}") },
            capacity: 1,
        };
        let vnodes = VnodeCount::new(8).expect("a power of two");
        let members = (1..=6).map(member).collect();
        let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 2, members);
        separated(record.expect("six members"), 2).expect("six members")
    }

    fn create(name: &str, numbers: &[(&str, u8)]) -> PendingChange<()> {
        let datacenters: Vec<(String, u8)> =
            numbers.iter().map(|(name, replicas)| ((*name).to_owned(), *replicas)).collect();
        let (name, options) = (name.to_owned(), TableOptions::default());
        let meaning = Meaning::Create { name, options, datacenters, unseen: None };
        PendingChange { origin: (), meaning, deadline: Instant(0), is_proposed: false }
    }

    #[test]
    fn a_table_has_its_own_number_of_replicas_in_each_datacenter() {
        let made = |record: &ClusterRecord, name, numbers: &[(&str, u8)]| {
            let next = create(name, numbers).next_record(record).expect("a valid change");
            let next = next.expect("a new table");
            assert_eq!(next.check(), Ok(()));
            next
        };
        let record = made(&separate_record(), "uneven", &[("dc2", 1), ("dc1", 3)]);
        let record = made(&record, "alike", &[("dc1", 3), ("dc2", 1)]);
        let record = made(&record, "even", &[("dc1", 2), ("dc2", 2)]);
        let replications: Vec<u8> =
            record.tables.iter().map(|table| table.options.replication).collect();
        assert_eq!(replications, [128, 128, 2]);
        assert_eq!(record.tables[0].replicas_text(), "dc1=3,dc2=1");
        assert!(record.tables[2].datacenters.is_empty(), "it has two in later datacenters too");
        for vnode in record.vnodes.all() {
            let replicas: Vec<NodeId> = record.primaries(vnode, 128).collect();
            let near = replicas.iter().filter(|node| record.datacenter(**node) == Some("dc1"));
            assert_eq!((near.count(), replicas.len()), (3, 4));
        }
        // Programs create their tables at each start.
        let again = |name, numbers: &[(&str, u8)]| create(name, numbers).next_record(&record);
        assert_eq!(again("uneven", &[("dc1", 3), ("dc2", 1)]), Err(ChangeResult::Done));
        assert_eq!(again("even", &[("dc1", 2), ("dc2", 2)]), Err(ChangeResult::Done));
        for numbers in [&[("dc1", 3), ("dc2", 2)][..], &[]] {
            let other = again("uneven", numbers);
            assert!(matches!(other, Err(ChangeResult::Invalid(_))), "{other:?}");
        }
        let missing = again("new", &[("dc1", 3)]);
        let Err(ChangeResult::Invalid(text)) = missing else { panic!("{missing:?}") };
        assert!(text.contains("dc2 is missing"), "{text}");
    }

    #[test]
    fn no_table_gets_a_level_that_asks_for_more_replicas_than_stay() {
        let is_refused = |result: Result<_, ChangeResult>| matches!(result, Err(ChangeResult::Invalid(text)) if text.contains("more replicas than the 1"));
        let numbers = [("dc1", 3), ("dc2", 1)];
        let record = create("t", &numbers).next_record(&separate_record());
        let mut record = record.expect("a valid change").expect("a new table");
        let two = TableAlteration { write_level: Some(Level::Two), ..TableAlteration::default() };
        assert!(altered(&record, &record.tables[0], &two).is_ok());

        record.layout.as_mut().expect("it has one").leaving = (1..=3).map(NodeId).collect();
        assert!(is_refused(altered(&record, &record.tables[0], &two).map(drop)));
        let mut other = create("other", &numbers);
        if let Meaning::Create { options, .. } = &mut other.meaning {
            options.read_level = Level::Two;
        }
        assert!(is_refused(other.next_record(&record).map(drop)));
    }
}
