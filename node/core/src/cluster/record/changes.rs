//! Changes of the tables (create, drop, alter) and of the members for which clients wait at this node.
//!
//! A change may wait until its client's deadline, and other nodes may change the tables meanwhile. So the table that a
//! change refers to is determined once, when the request arrives:
//!
//! - **Drop** and **alter** refer to the table that has the name at that moment. If this table is dropped or renamed, the change
//!   fails, and a later table with the same name is left alone. An alteration sets options to fixed values, so it does
//!   no harm if it is proposed twice.
//! - **Create** ends as soon as a newer record has a table with the name. It also ends if this node has missed records
//!   in which tables were created and dropped: the wanted table may have been among them, and it may have been dropped
//!   on purpose.
//! - After its deadline, no change is proposed.
//!
//! For changes of the members and the access rules, see [`OperatorChange`]. The module `queue` chooses the changes of each version.

mod queue;

use std::collections::BTreeMap;
use std::sync::Arc;

use quoit_protocol::TableChange;
use quoit_protocol::schema::is_protected;
use quoit_ring::{
    Bucket, ClusterRecord, DatacentersError, Epoch, Quota, QuotaChange, Renaming, Table,
    TableAlteration, TableId, TableSchema, WallTime,
};

use super::change_result::ChangeResult;
use super::members::{OperatorChange, RecordId};
use super::tables::{NewTable, altered, check_schema, configured};
use super::tracking::TrackingRequest;
use super::{RecordConsensus, RecordEvent};
use super::{names, schemas};
use crate::event::Effects;
use crate::time::Instant;

/// Maximum number of changes that wait at one node.
const CHANGES_MAX: usize = 64;
/// Maximum time that is kept for telling a client that its change was not proposed. Without it, the client would give up first, and
/// would not know the outcome.
const ANSWER_MS_MAX: u64 = 500;

/// A change for which a client waits.
#[derive(Debug)]
pub(super) struct PendingChange<O> {
    origin: O,
    meaning: Meaning,
    deadline: Instant,
    /// When a change of a table ends unless it has been proposed: up to a tenth of its time before the deadline.
    propose_until: Instant,
    /// The last record in force for whose successor the change was possible.
    possible_in: Option<Epoch>,
    /// Whether this node has asked the voters to accept a record with the change.
    is_proposed: bool,
}

/// A change; if it concerns a table, with the table that it refers to.
#[derive(Debug)]
enum Meaning {
    Create {
        table: NewTable,
        /// Lowest table id that was not yet in use in the last record that this change was compared with. `None`
        /// while the node follows no record.
        unseen: Option<TableId>,
    },
    Drop {
        table: TableId,
        name: String,
        /// Whether the client has named the table's id. Then it does not matter who has dropped the table.
        is_exact: bool,
        /// When the request arrived; `None` if the table is not to be kept for restores.
        time: Option<WallTime>,
    },
    Truncate {
        table: TableId,
        name: String,
        time: WallTime,
    },
    Rename {
        renamings: Vec<Renaming>,
        time: WallTime,
    },
    Quota {
        table: TableId,
        name: String,
        changes: Vec<QuotaChange>,
    },
    Configure {
        table: TableId,
        name: String,
        setting: String,
        text: Option<String>,
    },
    Alter {
        table: TableId,
        name: String,
        alteration: TableAlteration,
    },
    SetSchema {
        table: TableId,
        name: String,
        schema: Box<TableSchema>,
        tracking: TrackingRequest,
    },
    Track {
        table: TableId,
        name: String,
        tracking: TrackingRequest,
    },
    Operator(OperatorChange),
    /// Follow this record of a recovered cluster, which is being saved.
    Recover(RecordId),
}

impl Meaning {
    /// The name of the table, or of the first one; `None` if the change concerns no table.
    fn table_name(&self) -> Option<&str> {
        match self {
            Self::Rename { renamings, .. } => Some(renamings.first().map_or("", |it| &it.from)),
            Self::Create { table: NewTable { name, .. }, .. }
            | Self::Drop { name, .. }
            | Self::Truncate { name, .. }
            | Self::Alter { name, .. }
            | Self::Configure { name, .. }
            | Self::Quota { name, .. }
            | Self::SetSchema { name, .. }
            | Self::Track { name, .. } => Some(name),
            Self::Operator(_) | Self::Recover(_) => None,
        }
    }
}

impl<O> PendingChange<O> {
    fn new(origin: O, meaning: Meaning, deadline: Instant, now: Instant) -> Self {
        let left_ms = deadline.ms_since(now);
        let propose_until = now.plus_ms(left_ms - (left_ms / 10).min(ANSWER_MS_MAX));
        Self { origin, meaning, deadline, propose_until, possible_in: None, is_proposed: false }
    }

    /// The report for the client that waits.
    fn end(self, result: ChangeResult) -> RecordEvent<O> {
        match self.meaning {
            Meaning::Create { .. }
            | Meaning::Drop { .. }
            | Meaning::Truncate { .. }
            | Meaning::Rename { .. }
            | Meaning::Alter { .. }
            | Meaning::Configure { .. }
            | Meaning::Quota { .. }
            | Meaning::SetSchema { .. }
            | Meaning::Track { .. } => RecordEvent::Change(self.origin, result),
            Meaning::Operator(change) => change.end(self.origin, result),
            Meaning::Recover(_) => RecordEvent::MembersChange(self.origin, result),
        }
    }
}

impl<O: Clone> RecordConsensus<O> {
    /// Starts a change of the tables, which comes with the reading of the corrected clock. If the change ends at once,
    /// this call reports the result as a [`RecordEvent`]. Otherwise a later call of another function does.
    pub fn on_change(
        &mut self,
        origin: O,
        (change, time): (TableChange, WallTime),
        deadline: Instant,
        now: Instant,
        effects: &mut Effects,
    ) {
        let meaning = match self.changes.len() {
            CHANGES_MAX.. => Err(ChangeResult::Overloaded),
            _ => self.meaning_of(change, time),
        };
        match meaning {
            Ok(meaning) => {
                self.changes.push_back(PendingChange::new(origin, meaning, deadline, now));
                self.work_on_changes(now, effects);
            }
            Err(result) => self.events.push(RecordEvent::Change(origin, result)),
        }
    }

    /// Like [`Self::on_change`], for a change of the members, the access rules or the backups.
    pub(crate) fn on_operator_change(
        &mut self,
        origin: O,
        change: OperatorChange,
        deadline: Instant,
        now: Instant,
        effects: &mut Effects,
    ) {
        let refused = match self.changes.len() {
            _ if self.current.is_none() => ChangeResult::NoRecord,
            CHANGES_MAX.. => ChangeResult::Overloaded,
            _ => {
                let meaning = Meaning::Operator(change);
                self.changes.push_back(PendingChange::new(origin, meaning, deadline, now));
                return self.work_on_changes(now, effects);
            }
        };
        self.events.push(change.end(origin, refused));
    }

    /// Follows the record of a recovered cluster, although no majority of the voters has decided it. The result is
    /// reported when the record is in force.
    pub fn on_recover(
        &mut self,
        origin: O,
        record: ClusterRecord,
        deadline: Instant,
        now: Instant,
        effects: &mut Effects,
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
                self.changes.push_back(PendingChange::new(origin, meaning, deadline, now));
                self.adopt(record, effects);
                return self.work_on_changes(now, effects);
            }
        };
        self.events.push(RecordEvent::MembersChange(origin, refused));
    }

    fn current_id(&self) -> RecordId {
        RecordId { epoch: self.epoch(), hash: self.current_hash }
    }

    /// Determines which table a new change refers to.
    fn meaning_of(&self, change: TableChange, time: WallTime) -> Result<Meaning, ChangeResult> {
        // A decided record counts although it is still being saved: it is final, and other nodes may already use it.
        let record = self.newest();
        let id_of = |name: &str| {
            let record = record.ok_or(ChangeResult::NoRecord)?;
            record.table(name).map(|table| table.id).ok_or(ChangeResult::UnknownTable)
        };
        let create = |table: NewTable| {
            if !table.datacenters.is_empty() && !record.ok_or(ChangeResult::NoRecord)?.is_separate()
            {
                return Err(ChangeResult::Invalid(DatacentersError::CountAsOne.to_string()));
            }
            Ok(Meaning::Create { table, unseen: record.map(|record| record.table_id_next) })
        };
        let table_id_next = record.map(|record| record.table_id_next);
        let epoch = record.map_or(Epoch(0), |record| record.epoch);
        let request = |changes| TrackingRequest { changes, time, epoch, table_id_next };
        match change {
            TableChange::Create { name, options } => {
                create(NewTable::plain(name, options, Vec::new(), request(Vec::new())))
            }
            TableChange::CreatePlaced { name, options, datacenters } => {
                create(NewTable::plain(name, options, datacenters, request(Vec::new())))
            }
            TableChange::CreateTracked { name, options, datacenters, tracking } => {
                create(NewTable::plain(name, options, datacenters, request(tracking)))
            }
            TableChange::CreateWithSchema { since, .. }
            | TableChange::SetSchema { since, .. }
            | TableChange::Track { since, .. }
            | TableChange::CreateOrdered { since, .. }
            | TableChange::CreateForVolumes { since, .. }
            | TableChange::ChangeQuota { since, .. }
            | TableChange::Truncate { since, .. }
            | TableChange::Rename { since, .. }
            | TableChange::ConfigureBucket { since, .. }
                if record.is_none_or(|record| record.epoch < since) =>
            {
                Err(ChangeResult::NoRecord)
            }
            TableChange::CreateWithSchema {
                name, options, datacenters, schema, tracking, ..
            } => {
                let schema = Some(schemas::first_version(*schema));
                create(NewTable {
                    schema,
                    ..NewTable::plain(name, options, datacenters, request(tracking))
                })
            }
            TableChange::CreateOrdered {
                name,
                options,
                datacenters,
                tracking,
                grace_ms,
                code,
                ..
            } => {
                let bucket =
                    |grace_ms| Bucket { created: time, grace_ms, settings: BTreeMap::new(), code };
                let plain = NewTable::plain(name, options, datacenters, request(tracking));
                create(NewTable {
                    is_ordered: true,
                    bucket: grace_ms.map(bucket).map(Arc::new),
                    ..plain
                })
            }
            TableChange::CreateForVolumes { name, options, datacenters, .. } => {
                let plain = NewTable::plain(name, options, datacenters, request(Vec::new()));
                create(NewTable { has_volumes: true, ..plain })
            }
            TableChange::ConfigureBucket { name, table, setting, text, .. } => {
                match id_of(&name)? == table {
                    true => Ok(Meaning::Configure { table, name, setting, text }),
                    false => Err(ChangeResult::Replaced { may_be_done: false }),
                }
            }
            TableChange::ChangeQuota { name, table, changes, .. } => match id_of(&name)? == table {
                true => Ok(Meaning::Quota { table, name, changes }),
                false => Err(ChangeResult::Replaced { may_be_done: false }),
            },
            TableChange::DropExactly { table, .. } | TableChange::Purge { table, .. }
                if table_id_next.is_none_or(|next| next <= table) =>
            {
                Err(ChangeResult::NoRecord)
            }
            TableChange::DropExactly { name, table } => {
                Ok(Meaning::Drop { table, name, is_exact: true, time: Some(time) })
            }
            TableChange::Purge { name, table } => {
                Ok(Meaning::Drop { table, name, is_exact: true, time: None })
            }
            TableChange::Truncate { name, .. } => {
                Ok(Meaning::Truncate { table: id_of(&name)?, name, time })
            }
            TableChange::Rename { renamings, .. } => Ok(Meaning::Rename { renamings, time }),
            TableChange::SetSchema { name, table, schema, tracking, .. } => match id_of(&name)?
                == table
            {
                // The client's right was checked for the name.
                true => Ok(Meaning::SetSchema { table, name, schema, tracking: request(tracking) }),
                false => Err(ChangeResult::Replaced { may_be_done: false }),
            },
            TableChange::Track { name, tracking, .. } => {
                Ok(Meaning::Track { table: id_of(&name)?, name, tracking: request(tracking) })
            }
            TableChange::Drop { name } => {
                Ok(Meaning::Drop { table: id_of(&name)?, name, is_exact: false, time: Some(time) })
            }
            TableChange::Alter { name, alteration } => {
                Ok(Meaning::Alter { table: id_of(&name)?, name, alteration })
            }
        }
    }

    /// Ends the changes that a new record contains or makes superfluous. For example, the table of a create exists now,
    /// or may have existed meanwhile.
    ///
    /// This must happen with every new record and for every waiting change. [`Self::work_on_changes`] skips most
    /// changes, so it would miss a table that is created and dropped while the create waits behind others.
    pub(super) fn end_decided_changes(&mut self) {
        let id = self.current_id();
        let Some(record) = self.current.as_deref() else { return };
        for mut change in std::mem::take(&mut self.changes) {
            match change.follow(record, id) {
                Some(result) => self.events.push(change.end(result)),
                None => self.changes.push_back(change),
            }
        }
    }
}

impl<O> PendingChange<O> {
    /// Compares the change with a new record, whose id is `id`. Returns the result if the change ends with this record.
    fn follow(&mut self, record: &ClusterRecord, id: RecordId) -> Option<ChangeResult> {
        let (wanted, unseen) = match &mut self.meaning {
            Meaning::Create { table, unseen } => (table, unseen),
            // `next_record` compares these with the tables of the record.
            Meaning::Drop { .. }
            | Meaning::Truncate { .. }
            | Meaning::Rename { .. }
            | Meaning::Alter { .. }
            | Meaning::Configure { .. }
            | Meaning::Quota { .. }
            | Meaning::SetSchema { .. }
            | Meaning::Track { .. } => {
                return None;
            }
            Meaning::Operator(change) => return change.follow(record, id),
            Meaning::Recover(wanted) if id == *wanted => return Some(ChangeResult::Done),
            Meaning::Recover(wanted) => {
                // The wanted record could not be saved, and a later one has come into force.
                return (id.epoch >= wanted.epoch).then_some(ChangeResult::Unknown);
            }
        };
        let next = record.table_id_next;
        let first = unseen.replace(unseen.map_or(next, |first| first.max(next)))?;
        let made = || record.tables.iter().filter(|it| it.id >= first && !it.is_kept());
        if let Some(table) = made().find(|table| table.name == wanted.name) {
            return Some(wanted.result_beside(table));
        }
        // Table ids are given out in order and never again. So fewer tables than ids since `first` means that tables
        // were dropped, perhaps in records that this node has not seen.
        let made_count = next.0.saturating_sub(first.0) as usize;
        // A local index takes an id too, and has no table.
        let indexes = record.tables.iter().flat_map(|table| table.indexes());
        let local = indexes.filter(|index| index.definition.is_local() && index.id >= first);
        let is_any_gone = made().count() + local.count() < made_count;
        is_any_gone.then_some(ChangeResult::Overtaken { may_be_done: self.is_proposed })
    }

    /// Whether `newest`, which is decided but still being saved, has another state of the table than `record`. Then
    /// `record` must not give the result: the client may have been told of the later state already.
    fn is_table_changed(&self, record: &ClusterRecord, newest: Option<&ClusterRecord>) -> bool {
        if let Meaning::Rename { .. } = self.meaning {
            return newest.is_some_and(|newest| newest.tables != record.tables);
        }
        // The later state matters for a drop only if it may have ended the table's protection.
        let is_drop = matches!(self.meaning, Meaning::Drop { table, .. }
            if !record.table_by_id(table).is_some_and(is_protected));
        let Some(name) = self.meaning.table_name().filter(|_| !is_drop) else { return false };
        newest.is_some_and(|newest| newest.table(name) != record.table(name))
    }

    /// Returns the successor of `current` that has this change and all changes of `record`, or the result if the change needs no
    /// version. `Ok(None)`: the change waits for a later record, which is still being saved.
    fn next_record(
        &self,
        current: &ClusterRecord,
        record: &ClusterRecord,
    ) -> Result<Option<ClusterRecord>, ChangeResult> {
        let mut next = record.clone();
        next.epoch = Epoch(current.epoch.0 + 1);
        // If an earlier record allowed the change and this one has its result, it counts as done, whichever client has made it.
        let was_possible = self.possible_in.is_some_and(|epoch| epoch < current.epoch);
        match &self.meaning {
            Meaning::Create { table, .. } => next = table.add_to(next)?,
            Meaning::Drop { table, .. }
            | Meaning::Truncate { table, .. }
            | Meaning::Alter { table, .. }
            | Meaning::Configure { table, .. }
            | Meaning::Quota { table, .. }
            | Meaning::SetSchema { table, .. }
            | Meaning::Track { table, .. }
                if *table >= current.table_id_next =>
            {
                return Ok(None);
            }
            Meaning::Alter { table, name, alteration } => {
                let at = self.position_of(*table, name, record)?;
                next.tables[at] = altered(record, &record.tables[at], alteration)?;
            }
            Meaning::SetSchema { table, name, schema, tracking } => {
                let at = self.position_of(*table, name, record)?;
                next.tables[at] = schemas::with_schema(&record.tables[at], schema, tracking.time)?;
                check_schema(&next.tables[at])?;
                schemas::admit(&mut next)?;
                tracking.apply(&mut next, *table, false)?;
            }
            Meaning::Track { table, name, tracking } => {
                let at = self.position_of(*table, name, record)?;
                // A second drop of an index would be refused.
                if was_possible && tracking.is_met_by(&record.tables[at]) {
                    return Err(ChangeResult::Done);
                }
                tracking.apply(&mut next, *table, false)?;
                if next.tables == record.tables {
                    return Err(ChangeResult::Done);
                }
            }
            Meaning::Configure { table, name, setting, text } => {
                let at = self.position_of(*table, name, record)?;
                next.tables[at] = configured(&record.tables[at], setting, text.as_ref())?;
            }
            Meaning::Quota { table, name, changes } => {
                let at = self.position_of(*table, name, record)?;
                next.tables[at].quota =
                    changes.iter().copied().fold(record.tables[at].quota, Quota::changed);
                if next.tables[at] == record.tables[at] {
                    return Err(ChangeResult::Done);
                }
            }
            Meaning::Drop { table, name, is_exact, time } => {
                let found = record.table_by_id(*table).filter(|it| time.is_none() || !it.is_kept());
                let Some(doomed) = found else {
                    return Err(match record.table(name) {
                        _ if *is_exact => ChangeResult::Done,
                        Some(_) => ChangeResult::Replaced { may_be_done: self.is_proposed },
                        None if was_possible => ChangeResult::Done,
                        None => ChangeResult::UnknownTable,
                    });
                };
                // The client's right was checked for the name.
                if doomed.role_name() != name || doomed.is_hidden() {
                    return Err(ChangeResult::UnknownTable);
                }
                if !doomed.is_kept() {
                    next.keep_quota(doomed);
                }
                next = match time {
                    Some(time) => names::dropped(next, doomed, *time)?,
                    None => names::purged(next, doomed)?,
                };
            }
            Meaning::Truncate { table, name, time } => {
                // The table was in use after the request had arrived. So whichever change has dropped it, its keys are gone as asked.
                if self.is_proposed && record.table_by_id(*table).is_none_or(Table::is_kept) {
                    return Err(ChangeResult::Done);
                }
                let at = self.position_of(*table, name, record)?;
                next = names::truncated(next, &record.tables[at], *time)?;
            }
            Meaning::Rename { renamings, time } => next = names::renamed(next, renamings, *time)?,
            Meaning::Operator(change) => {
                return change.next_record(record, was_possible).map(Some);
            }
            Meaning::Recover(_) => return Ok(None),
        }
        next.check_codes().map_err(|error| ChangeResult::Invalid(error.to_string()))?;
        next.check_orders().map_err(|error| ChangeResult::Invalid(error.to_string()))?;
        next.layout_mut().roster = next.epoch;
        Ok(Some(next))
    }

    /// The position of the table that is to be changed, or the result if the table was dropped or renamed.
    fn position_of(
        &self,
        table: TableId,
        name: &str,
        record: &ClusterRecord,
    ) -> Result<usize, ChangeResult> {
        let is_meant = |it: &Table| it.id == table && it.name == name;
        record.tables.iter().position(is_meant).ok_or_else(|| match record.table(name) {
            Some(_) => ChangeResult::Replaced { may_be_done: self.is_proposed },
            None => ChangeResult::UnknownTable,
        })
    }
}
