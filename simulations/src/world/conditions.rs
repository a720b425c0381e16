//! Conditional puts, made as the client library makes them: read the key, write it, and read it
//! again. The library's own logic ([`quoit_protocol::condition`]) decides whether the client is
//! told that its condition held.

use bytes::Bytes;
use quoit_protocol::condition::{self, State};
use quoit_protocol::{Get, Got, Head, Seen, Written};
use quoit_ring::{HybridTime, Level, TableOptions};
use quoit_session::Request;
use quoit_simulated_cluster::SimulatedCluster;

use super::World;
use super::requests::{CONFIRM, PATIENCE_US, READ};
use crate::plan::{Action, Operation};
use crate::workloads;

/// Maximum lag of the hybrid time of a read behind the time by which nodes raise floors.
const BEHIND_MS_MAX: u64 = 2_000;

/// A conditional put in progress.
pub(super) struct Condition {
    /// The earlier state that the key must still have; `None` if the key must have no value.
    given: Option<Reading>,
    /// What the first read returned.
    before: Reading,
    /// The acknowledgement of the write, after which the second read begins.
    written: Option<Written>,
}

/// The state of a key, as a client read it.
#[derive(Clone, Default)]
struct Reading {
    context: Bytes,
    /// Time of the read: the hybrid time of the answer, and the time of the world.
    time: HybridTime,
    at_us: u64,
}

impl World {
    /// Begins a conditional put. A `PutIf` of a client without a context for the key becomes a
    /// plain read, which provides the context for the next attempt.
    pub(super) fn begin_condition(
        &mut self,
        cluster: &mut SimulatedCluster,
        operation: &Operation,
    ) {
        let given = self.ledger.last_context(operation).map(|given| Reading {
            context: given.context.clone(),
            time: given.time,
            at_us: given.at_us,
        });
        if operation.action == Action::PutIfAbsent || given.is_some() {
            let given = given.filter(|_| operation.action == Action::PutIf);
            let condition = Condition { given, before: Reading::default(), written: None };
            self.conditions.insert(operation.id, condition);
        }
        self.read_for_condition(cluster, operation, READ);
    }

    fn read_for_condition(
        &mut self,
        cluster: &mut SimulatedCluster,
        operation: &Operation,
        stage: u64,
    ) {
        let client = operation.client as usize % cluster.client_count();
        let request = Request::new(Get {
            head: Head::of(self.tables.get(operation.table).expect("the operation has begun")),
            key: workloads::key(operation.key),
            at_least: Seen::default(),
        });
        let (level, _) = self.levels(operation);
        self.ask(
            cluster,
            client,
            u64::from(operation.id) << 2 | stage,
            request,
            level,
            PATIENCE_US,
        );
    }

    /// Read and write level of an operation. Conditional puts use the levels of the client's
    /// handle, raised as the client library raises them. `None` stands for the level of the table.
    pub(super) fn levels(&self, operation: &Operation) -> (Option<Level>, Option<Level>) {
        let handles = &self.schedule.handles;
        let is_conditional = matches!(operation.action, Action::PutIf | Action::PutIfAbsent);
        if handles.is_empty() || !is_conditional {
            return (None, None);
        }
        let handle = handles[operation.client as usize % handles.len()];
        let table = self.tables.plan(operation.table);
        let options = TableOptions {
            replication: table.replication,
            policy: table.policy,
            sloppy: table.sloppy,
            ..TableOptions::default()
        };
        let own = (Level::Exactly(handle.read), Level::Exactly(handle.write));
        let (read, write) = condition::levels(&options, own.0, own.1).unwrap_or(own);
        (Some(read), Some(write))
    }

    /// Handles the first or the second read of a conditional put.
    pub(super) fn on_condition_read(
        &mut self,
        cluster: &mut SimulatedCluster,
        operation: &Operation,
        got: &Got,
    ) {
        let behind_ms = self.schedule.rarities.settle_behind_ms;
        let is_traced = |earlier: &Reading, later: HybridTime| {
            condition::is_traced(earlier.time, later.plus_ms(BEHIND_MS_MAX), behind_ms)
        };
        let Some(condition) = self.conditions.get_mut(&operation.id) else { return };
        let Some(written) = &condition.written else {
            let wanted = match &condition.given {
                Some(given) => condition::Condition::Unchanged(&given.context),
                None => condition::Condition::Absent,
            };
            // An empty context says that the key had never been written. Later writes and deletions
            // may have been garbage-collected since, and then the key looks unchanged. So such a
            // context is valid only as long as all traces must still exist.
            let is_certain = condition
                .given
                .as_ref()
                .is_none_or(|given| !given.context.is_empty() || is_traced(given, got.time));
            let is_met = is_certain && wanted.is_met(State::from(got));
            condition.before =
                Reading { context: got.context.clone(), time: got.time, at_us: cluster.time_us() };
            if is_met {
                return self.submit_write(cluster, operation, &[]);
            }
            self.conditions.remove(&operation.id);
            return;
        };
        let before = &condition.before;
        let is_alone = condition::is_alone(&before.context, &written.context, State::from(got));
        if is_alone && is_traced(before, got.time) {
            let given_us = condition.given.as_ref().map(|given| given.at_us);
            let (seen, now_us) = ((&before.context, written), cluster.time_us());
            self.ledger.on_held(operation, given_us, seen, now_us, &mut self.checks.conditions);
        }
        self.conditions.remove(&operation.id);
    }

    /// Begins the second read after the write was acknowledged.
    pub(super) fn on_condition_written(
        &mut self,
        cluster: &mut SimulatedCluster,
        operation: &Operation,
        written: &Written,
    ) {
        if let Some(condition) = self.conditions.get_mut(&operation.id) {
            condition.written = Some(written.clone());
            self.read_for_condition(cluster, operation, CONFIRM);
        }
    }
}
