//! The history of a run as the checkers need it: every write with its times, its context and its
//! outcome, and every read with its result.
//!
//! Each write is identified by the number of its operation, and each value begins with this number.
//! So a value that is read names the write that it came from.
//!
//! The history knows only what clients saw. If the outcome of a write is unknown, a read may return
//! the write or not, and what its context covers may be replaced or not: the checkers accept both.
//! An idempotent write may be carried out again at any later time, so it counts as concurrent with
//! everything that follows it.

mod conditions;
mod expiry;
mod judging;
mod lines;
mod places;
mod reads;
mod sessions;
mod steps;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quoit_protocol::{Seen, Written};
use quoit_ring::{ConflictPolicy, HybridTime};
use quoit_storage::version::{Actor, Dot};

pub(crate) use self::writes::PastWrite;
use crate::invariants::{Checks, monotonic, refused};
use crate::plan::{Action, Operation, Place, Schedule, Table};
use crate::workloads;

/// A key: the number of its table, and the number of the key. A table that is created again gets a
/// new number.
type TableKey = (u32, u32);

/// A write and what its client learned about it. Times are virtual, in microseconds.
#[derive(Debug)]
struct Write {
    table_key: TableKey,
    client: u32,
    action: Action,
    began: u64,
    /// When the client received the acknowledgement.
    acknowledged: Option<u64>,
    /// Whether the client was told that the write was certainly not done.
    refused: bool,
    /// Whether any read returned the value.
    seen: bool,
    /// The dot that the client received with the acknowledgement; zeros before.
    dot: Dot,
    /// The writes that the context of this write covers.
    covers: Vec<u32>,
    /// The context that was sent with the write.
    context: Bytes,
    /// Number of writes that cover this one and may have been done. Above 0, a read need not return
    /// this write.
    superseders: u32,
    /// When the first write that covers this one was acknowledged. Reads that begin later must not
    /// return this write.
    replaced: Option<u64>,
    /// The writes that cover this one and were acknowledged.
    replaced_by: Vec<u32>,
    /// Where the write was coordinated, if datacenters count separately; `None` before the acknowledgement.
    place: Option<Place>,
    /// This client's part of a counter, including this increment.
    count: u32,
    /// Time to live of the value, in milliseconds.
    ttl_ms: Option<u64>,
}

impl Write {
    fn deletes(&self) -> bool {
        matches!(self.action, Action::Delete | Action::DeleteBlind | Action::DeleteIfValue)
    }

    /// The time after which nothing of this write can happen any more; `u64::MAX` if there is no
    /// such time.
    fn ended(&self) -> u64 {
        match self.action {
            Action::PutIdempotent => u64::MAX,
            _ => self.acknowledged.unwrap_or(u64::MAX),
        }
    }
}

/// What a client's session has read and written of a key.
#[derive(Debug, Clone, Default)]
struct Session {
    /// The version vector that the client library keeps for session reads.
    seen: Seen,
    /// The writes that the client has made or read in this session.
    known: BTreeSet<u32>,
}

/// The context that a client last received for a key, the writes that it covers, and when the
/// client received it.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastContext {
    pub(crate) context: Bytes,
    covers: Vec<u32>,
    pub(crate) at_us: u64,
}

/// The history of one key.
#[derive(Default)]
struct History {
    /// Acknowledged writes that no other write can have replaced: reads must return them.
    required: BTreeSet<u32>,
    deletes: Vec<u32>,
    /// Writes of values with a time to live.
    expiring: Vec<u32>,
    /// Pairs (t, b), ascending: of the writes that were acknowledged by time t, the latest one
    /// began at time b.
    latest_begin: Vec<(u64, u64)>,
    /// Acknowledged additions to a set and increments of a counter, each with the time of its
    /// acknowledgement.
    added: Vec<(u64, u32)>,
    /// What reads have returned. If datacenters count separately, for each group of reads that are in order.
    seen: BTreeMap<Option<u32>, monotonic::Seen>,
    /// The last context of each client.
    contexts: BTreeMap<u32, LastContext>,
    /// Number of increments that each client has begun.
    counts: BTreeMap<u32, u32>,
    acknowledged: Vec<u32>,
    sessions: BTreeMap<u32, Session>,
}

impl History {
    fn on_acknowledged(&mut self, id: u32, (began, now): (u64, u64)) {
        let latest = self.latest_begin.last().map_or(0, |(_, began)| *began).max(began);
        self.latest_begin.push((now, latest));
        self.acknowledged.push(id);
    }
}

/// What a loss may have done to a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Harm {
    /// A read has returned what only the lost machines had, so later reads may go back. No acknowledged write is lost.
    OrderOfReads,
    /// Acknowledged writes may be lost, or missing for a while.
    Data,
}

/// The history of all keys of a run.
#[derive(Default)]
pub(crate) struct Ledger {
    /// The planned options of each table, by table number.
    tables: Vec<Table>,
    /// The tables that a loss may have harmed.
    exposed: BTreeMap<u32, Harm>,
    /// Whether any machine has lost data. It may have had the only copy of a write that was never acknowledged.
    pub(crate) has_loss: bool,
    /// Maximum error of an expiry; `None` if the clocks of the run allow no conclusion.
    expiry_error_us: Option<u64>,
    /// Maximum time by which a value of a `register` table expires early, if that is less.
    register_early_us: Option<u64>,
    /// Each operation and when it began.
    operations: BTreeMap<u32, (Operation, u64)>,
    writes: BTreeMap<u32, Write>,
    keys: BTreeMap<TableKey, History>,
    /// What each session had seen when its current read began, by the number of the read.
    session_reads: BTreeMap<u32, Session>,
    /// Where the latest part of each operation was coordinated, if datacenters count separately.
    places: BTreeMap<u32, Place>,
    /// Whether datacenters count separately.
    is_over_datacenters: bool,
    lines: lines::Lines,
}

fn table_key(operation: &Operation) -> TableKey {
    (operation.table, operation.key)
}

impl Ledger {
    pub(crate) fn new(schedule: &Schedule) -> Self {
        Self {
            register_early_us: schedule.bounds.register_early_ms.map(|ms| ms * 1_000),
            expiry_error_us: schedule.bounds.expiry_error_ms.map(|ms| ms * 1_000),
            is_over_datacenters: schedule.datacenters.is_some(),
            ..Self::default()
        }
    }

    /// Adds a table, which gets the next number. A table that was created again is a new one.
    pub(crate) fn on_table(&mut self, table: Table) {
        self.tables.push(table);
    }

    /// Records that a loss may have harmed a table. Returns whether that is news.
    pub(crate) fn expose(&mut self, table: u32, harm: Harm) -> bool {
        let is_worse = self.exposed.get(&table) < Some(&harm);
        if is_worse {
            self.exposed.insert(table, harm);
        }
        is_worse
    }

    /// Whether acknowledged writes of a table may be missing.
    pub(crate) fn may_have_lost(&self, table: u32) -> bool {
        self.exposed.get(&table) == Some(&Harm::Data)
    }

    /// Number of tables, and number of those that may have lost writes.
    pub(crate) fn count_tables(&self) -> (usize, usize) {
        (self.tables.len(), self.exposed.values().filter(|harm| **harm == Harm::Data).count())
    }

    /// A number for an operation that follows all planned ones.
    pub(crate) fn next_operation_id(&self) -> u32 {
        self.operations.last_key_value().map_or(0, |(id, _)| id + 1)
    }

    /// Whether the write of an operation was acknowledged.
    pub(crate) fn is_acknowledged(&self, id: u32) -> bool {
        self.writes.get(&id).is_some_and(|write| write.acknowledged.is_some())
    }

    pub(crate) fn operation(&self, id: u32) -> &Operation {
        &self.operations[&id].0
    }

    /// When an operation began.
    pub(crate) fn began_us(&self, id: u32) -> u64 {
        self.operations[&id].1
    }

    /// All keys that any operation has used, ascending.
    pub(crate) fn keys(&self) -> impl Iterator<Item = TableKey> {
        self.keys.keys().copied()
    }

    /// Whether the value comes from an acknowledged write that no other write can have replaced.
    pub(crate) fn requires(&self, table_key: TableKey, value: &[u8]) -> bool {
        let id = workloads::read_value(value).map(|(id, _)| id);
        let history = self.keys.get(&table_key);
        id.zip(history).is_some_and(|(id, history)| history.required.contains(&id))
    }

    /// Whether the value comes from a write that was acknowledged before `before_us` and that no
    /// other write can have replaced.
    pub(crate) fn requires_from_before(
        &self,
        table_key: TableKey,
        value: &[u8],
        before_us: u64,
    ) -> bool {
        let acknowledged = self.write_of(value).and_then(|write| write.acknowledged);
        acknowledged.is_some_and(|at| at < before_us) && self.requires(table_key, value)
    }

    /// Whether the write of this value was acknowledged under this dot.
    ///
    /// Two nodes may carry out the same idempotent write, each under its own dot. The client receives
    /// one of the dots, and W replicas need to have only that version. In a `register` table every dot
    /// counts, because a node may write the same content again.
    pub(crate) fn is_acknowledged_as(&self, value: &[u8], dot: Dot) -> bool {
        self.write_of(value)
            .is_some_and(|write| self.is_register(write.table_key.0) || write.dot == dot)
    }

    /// Whether a replica of a `register` table holds the state that was acknowledged for this value, or a later one. Another replica
    /// may have the value under a still later ballot, which was never decided.
    pub(crate) fn is_reached_by(&self, value: &[u8], ballot: Option<Dot>) -> bool {
        self.write_of(value).is_some_and(|write| {
            self.is_register(write.table_key.0)
                && write.dot.time > HybridTime::ZERO
                && ballot >= Some(write.dot)
        })
    }

    /// The write that a value names.
    fn write_of(&self, value: &[u8]) -> Option<&Write> {
        self.writes.get(&workloads::read_value(value)?.0)
    }

    fn is_register(&self, table: u32) -> bool {
        self.tables[table as usize].policy == ConflictPolicy::Register
    }

    /// Records that an operation begins.
    pub(crate) fn on_begun(&mut self, operation: &Operation, now: u64) {
        self.operations.insert(operation.id, (operation.clone(), now));
        self.keys.entry(table_key(operation)).or_default();
    }

    /// Records that a write is sent, and returns the context to send with it.
    pub(crate) fn on_write(&mut self, operation: &Operation, now: u64) -> Bytes {
        let history = self.keys.entry(table_key(operation)).or_default();
        let contextual = matches!(
            operation.action,
            Action::Replace
                | Action::ReplaceLarge(_)
                | Action::Delete
                | Action::Add
                | Action::Increment
                | Action::PutIf
                | Action::PutIfAbsent
        );
        let LastContext { context, covers, .. } = match history.contexts.get(&operation.client) {
            Some(given) if contextual => given.clone(),
            _ => LastContext::default(),
        };
        // From now on a replica may hold this write instead of those that its context covers. Reads
        // need no longer return them, although this write is not acknowledged yet.
        for covered in &covers {
            history.required.remove(covered);
            self.writes.get_mut(covered).expect("contexts cover only known writes").superseders +=
                1;
        }
        let write = Write {
            table_key: table_key(operation),
            client: operation.client,
            action: operation.action,
            began: now,
            acknowledged: None,
            refused: false,
            seen: false,
            dot: Dot { time: HybridTime::ZERO, actor: Actor(0) },
            covers,
            context: context.clone(),
            superseders: 0,
            replaced: None,
            replaced_by: Vec::new(),
            place: None,
            count: history.counts.get(&operation.client).copied().unwrap_or(0),
            ttl_ms: match operation.action {
                Action::PutFor(ttl_ms) => Some(ttl_ms.into()),
                Action::PutRestored => None,
                Action::AddOne => None,
                _ => self.tables[operation.table as usize].ttl_ms,
            },
        };
        if write.deletes() {
            history.deletes.push(operation.id);
        } else if write.ttl_ms.is_some() {
            history.expiring.push(operation.id);
        }
        self.writes.insert(operation.id, write);
        context
    }

    /// Records an acknowledged write.
    pub(crate) fn on_written(&mut self, operation: &Operation, written: &Written, now: u64) {
        let write = self.writes.get_mut(&operation.id).expect("the write was sent");
        write.acknowledged = Some(now);
        write.dot = Dot { time: written.dot.1, actor: Actor(written.dot.0) };
        write.place = self.places.get(&operation.id).copied();
        let began = write.began;
        for covered in write.covers.clone() {
            let covered = self.writes.get_mut(&covered).expect("contexts cover only known writes");
            covered.replaced.get_or_insert(now);
            covered.replaced_by.push(operation.id);
        }
        let write = &self.writes[&operation.id];
        let history = self.keys.get_mut(&table_key(operation)).expect("the operation has begun");
        if write.superseders == 0 && !write.deletes() {
            history.required.insert(operation.id);
        }
        history.on_acknowledged(operation.id, (began, now));
        if matches!(operation.action, Action::Add | Action::Increment) {
            history.added.push((now, operation.id));
        }
        // If the returned context is the one that was sent, it does not cover the write itself.
        let covers = if written.context == write.context {
            write.covers.clone()
        } else {
            vec![operation.id]
        };
        let given = LastContext { context: written.context.clone(), covers, at_us: now };
        history.contexts.insert(operation.client, given);
        let session = history.sessions.entry(operation.client).or_default();
        session.known.insert(operation.id);
        session.seen.join(&Seen::of_context(&written.context).expect("a node made the context"));
        session.seen.join(&Seen { entries: vec![written.dot], ..Seen::default() });
    }

    /// Whether a refused change may take effect after all. A minority of the replicas may have accepted it in an earlier
    /// round. If the others are lost, nobody knows that they have decided on another state.
    fn may_forget_refusals(&self, table: u32) -> bool {
        self.is_register(table) && self.may_have_lost(table)
    }

    /// Records a failed write: outcome `unknown`, or certainly not done.
    pub(crate) fn on_failed(&mut self, operation: &Operation, unknown: bool, checks: &mut Checks) {
        let may_return = self.may_forget_refusals(operation.table);
        let Some(write) = self.writes.get_mut(&operation.id) else { return };
        if unknown {
            // The write may still be done later, so whatever it covers stays optional for reads.
            return;
        }
        write.refused = true;
        refused::check(&mut checks.refused, may_return || !write.seen, || format!("{operation:?}"));
        let history = self.keys.get_mut(&write.table_key).expect("the operation has begun");
        // The write never happened, so what it would have replaced must be there again.
        for covered in std::mem::take(&mut write.covers) {
            let covered_write =
                self.writes.get_mut(&covered).expect("contexts cover only known writes");
            covered_write.superseders -= 1;
            if covered_write.superseders == 0
                && covered_write.acknowledged.is_some()
                && !covered_write.deletes()
            {
                history.required.insert(covered);
            }
        }
    }
}
