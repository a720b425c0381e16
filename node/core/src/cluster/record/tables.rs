//! The tables that clients may create, and the options that they may give them.

use std::sync::Arc;

use quoit_protocol::schema::SchemaRefusal;
use quoit_ring::TableKind;
use quoit_ring::growth::{REPLICAS_DEFAULT, REPLICAS_UNCHOSEN, ReplicaChoice};
use quoit_ring::layout::{widen, widen_for_code};
use quoit_ring::{
    Bucket, ClusterRecord, Code, CodeError, ConflictPolicy, Level, REPLICAS_MAX, TABLES_MAX, Table,
    TableAlteration, TableId, TableOptions, TableSchema,
};

use super::change_result::ChangeResult;
use super::schemas;
use super::tracking::TrackingRequest;

/// Why the options of a `register` table are refused, as text for people.
const NOT_MAJORITY: &str = "a register table always asks a majority of its replicas: leave out the \
    levels and --sloppy";

/// Why a table cannot have new numbers of replicas for the datacenters, as text for people.
const TOO_MANY_PLACEMENTS: &str = "the tables have 128 different lists of numbers for the \
    datacenters, which is the limit: use the list of another table";

/// A table that a client wants to create.
#[derive(Debug)]
pub(super) struct NewTable {
    pub(super) name: String,
    pub(super) options: TableOptions,
    /// The number of replicas in each datacenter; empty if `options` have it.
    pub(super) datacenters: Vec<(String, u8)>,
    pub(super) schema: Option<Arc<TableSchema>>,
    pub(super) tracking: TrackingRequest,
    pub(super) is_ordered: bool,
    pub(super) has_volumes: bool,
    pub(super) bucket: Option<Arc<Bucket>>,
}

impl NewTable {
    /// A table that has no schema, and is not ordered.
    pub(super) fn plain(
        name: String,
        options: TableOptions,
        datacenters: Vec<(String, u8)>,
        tracking: TrackingRequest,
    ) -> Self {
        Self {
            name,
            options,
            datacenters,
            schema: None,
            tracking,
            is_ordered: false,
            has_volumes: false,
            bucket: None,
        }
    }

    /// Returns the record with this table, or the result if no new record is needed.
    pub(super) fn add_to(&self, mut record: ClusterRecord) -> Result<ClusterRecord, ChangeResult> {
        if let Some(table) = record.table(&self.name) {
            return Err(self.result_beside(table));
        }
        if let Some(code) = self.code().filter(|it| staying_count(&record) < it.width().into()) {
            return Err(ChangeResult::Invalid(CodeError::Members(code).to_string()));
        }
        let table = new_table(&record, &self.name, &self.options, &self.datacenters)?;
        let (schema, bucket) = (self.schema.clone(), self.bucket.clone());
        let table = Table {
            schema,
            is_ordered: self.is_ordered,
            has_volumes: self.has_volumes,
            bucket,
            quota: record.inherit_quota(&self.name),
            ..table
        };
        check_table(&table, staying_count(&record), record.is_separate())?;
        let replication = table.replicas_max();
        check_levels(&TableOptions { replication, ..self.options.clone() }, record.is_separate())?;
        // Retired tables count, so that they cannot let the record grow without a bound while their replicas are away.
        if record.free_tables() == 0 {
            return Err(match self.schema {
                Some(_) => schemas::refusal(SchemaRefusal::Full),
                None => ChangeResult::Invalid(format!(
                    "the cluster has {TABLES_MAX} tables, which is the limit: drop one first"
                )),
            });
        }
        let (id, placement) = (table.id, table.placement());
        record.table_id_next = TableId(table.with_hidden_tables().max().unwrap_or(id).0 + 1);
        if table.replica_choice != ReplicaChoice::Unknown {
            record.upgrade();
        }
        record.take_name(&self.name);
        record.tables.push(table);
        if self.schema.is_some() {
            schemas::admit(&mut record)?;
        }
        // The rows of owners may be too short for the table's replicas.
        let widened = match self.code() {
            Some(code) => widen_for_code(&record, placement, code),
            None => widen(&record, placement),
        };
        let mut record = widened.map_err(|rejected| ChangeResult::Invalid(rejected.to_string()))?;
        check_replicas(&record, record.tables.last().expect("just added"))?;
        self.tracking.apply(&mut record, id, true)?;
        record.limit_like_source(id);
        Ok(record)
    }

    fn code(&self) -> Option<Code> {
        self.bucket.as_ref()?.code
    }

    /// The result of the creation if `table` has the same name.
    pub(super) fn result_beside(&self, table: &Table) -> ChangeResult {
        match &self.schema {
            Some(schema) => schemas::result_of_creation(table, schema),
            None if self.tracking.is_restore() && !self.tracking.is_met_by(table) => {
                schemas::refusal(SchemaRefusal::Exists)
            }
            None if (table.is_ordered, table.is_bucket(), table.has_volumes)
                != (self.is_ordered, self.bucket.is_some(), self.has_volumes) =>
            {
                let kind = match table.kind() {
                    TableKind::Plain if self.has_volumes => "an ordinary table",
                    kind => kind.facts().noun,
                };
                let name = &table.name;
                ChangeResult::Invalid(format!(
                    "{name:?} exists as {kind}: drop it first, or choose another name"
                ))
            }
            None if self.code().is_some_and(|code| table.code() != Some(code)) => {
                ChangeResult::Invalid(format!(
                    "the bucket {:?} exists without this code, and a code cannot be changed: copy its objects into a new bucket",
                    table.name
                ))
            }
            None if !self.tracking.is_met_by(table) => ChangeResult::Invalid(format!(
                "a table {:?} exists without this feed or these indexes: add them with `quoit tables alter` and `quoit index create`",
                table.name
            )),
            None => result_for(table, &self.options, &self.datacenters),
        }
    }
}

/// Number of members that are not to leave. The others get no replicas of a new table.
fn staying_count(record: &ClusterRecord) -> usize {
    record.members.len() - record.layout().leaving.len() - record.layout().dead.len()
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
        if options.replication == REPLICAS_UNCHOSEN {
            table.options.replication = record.default_replicas();
            table.replica_choice = ReplicaChoice::Nobody;
        } else if options.replication < REPLICAS_DEFAULT && record.is_upgraded() {
            table.replica_choice = ReplicaChoice::User;
        }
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
    if most < REPLICAS_DEFAULT && record.is_upgraded() {
        table.replica_choice = ReplicaChoice::User;
    }
    Ok(table)
}

/// Returns the table after an alteration, or the result if no new record is needed.
pub(super) fn altered(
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
        let rescaled = record.check_rescaled_levels(&altered);
        rescaled.map_err(|rejected| ChangeResult::Invalid(rejected.to_string()))?;
    }
    Ok(altered)
}

/// Returns a bucket with the new text of a setting, or the result if no new record is needed.
pub(super) fn configured(
    table: &Table,
    setting: &str,
    text: Option<&String>,
) -> Result<Table, ChangeResult> {
    let no_bucket = || ChangeResult::Invalid(format!("{} is no bucket", table.name));
    let mut bucket = table.bucket.as_deref().ok_or_else(no_bucket)?.clone();
    let before = match text {
        Some(text) => bucket.settings.insert(setting.to_owned(), text.clone()),
        None => bucket.settings.remove(setting),
    };
    match before.as_ref() == text {
        true => Err(ChangeResult::Done),
        false => Ok(Table { bucket: Some(Arc::new(bucket)), ..table.clone() }),
    }
}

/// Checks the name and the options that a table is to have in a cluster of `members`.
fn check_table(table: &Table, members: usize, is_separate: bool) -> Result<(), ChangeResult> {
    let replicas_max = if is_separate { members.min(REPLICAS_MAX) } else { members };
    table.check(replicas_max).map_err(|error| ChangeResult::Invalid(error.to_string()))?;
    check_schema(table)
}

/// Checks the schema of a table, if it has one.
pub(super) fn check_schema(table: &Table) -> Result<(), ChangeResult> {
    table.check_schema().map_err(|error| ChangeResult::Invalid(error.to_string()))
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
    if table.schema.is_some() {
        return ChangeResult::Invalid(format!(
            "a table {:?} exists with a schema, and takes only items: drop it first, or choose another name",
            table.name
        ));
    }
    let mut options = options.clone();
    if !datacenters.is_empty() {
        // No table has 0 replicas.
        let is_alike = table.has_replicas(datacenters);
        options.replication = if is_alike { table.options.replication } else { 0 };
    } else if options.replication == REPLICAS_UNCHOSEN {
        options.replication = table.options.replication;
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
    use quoit_ring::{ClusterId, Member, NodeId, RingKey, TableId, VnodeCount, Zone, assignment};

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

    fn create(name: &str, numbers: &[(&str, u8)]) -> NewTable {
        let datacenters: Vec<(String, u8)> =
            numbers.iter().map(|(name, replicas)| ((*name).to_owned(), *replicas)).collect();
        let (name, options) = (name.to_owned(), TableOptions::default());
        NewTable::plain(name, options, datacenters, TrackingRequest::default())
    }

    #[test]
    fn a_table_has_its_own_number_of_replicas_in_each_datacenter() {
        let made = |record: &ClusterRecord, name, numbers: &[(&str, u8)]| {
            let next = create(name, numbers).add_to(record.clone()).expect("a valid change");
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
        let again = |name, numbers: &[(&str, u8)]| create(name, numbers).add_to(record.clone());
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
        let record = create("t", &numbers).add_to(separate_record());
        let mut record = record.expect("a valid change");
        let two = TableAlteration { write_level: Some(Level::Two), ..TableAlteration::default() };
        assert!(altered(&record, &record.tables[0], &two).is_ok());

        record.layout.as_mut().expect("it has one").leaving = (1..=3).map(NodeId).collect();
        assert!(is_refused(altered(&record, &record.tables[0], &two).map(drop)));
        let mut other = create("other", &numbers);
        other.options.read_level = Level::Two;
        assert!(is_refused(other.add_to(record.clone()).map(drop)));
    }
}
