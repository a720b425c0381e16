//! The table with a schema ([`crate::plan::Items`]): its creation, native writes, reads and pages, and its final checks.
//!
//! | file | job |
//! |---|---|
//! | `sdks` | programs that make calls in numbered attempts, and the nodes' gateways |
//! | `expiry` | changes of the expiry attribute |
//! | `ending` | the last reads, and the judgement of the history |

mod ending;
mod expiry;
mod sdks;

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_client::{NewKind, NewTable};
use quoit_protocol::{
    ChangeTables, Expiry, Get, Head, Page, Scan, ScanDescending, Seen, Sibling, Write,
};
use quoit_ring::TableId;
use quoit_session::{Answer, OperationError, Request};
use quoit_simulated_cluster::SimulatedCluster;
use quoit_storage::store::{Change, Mutation};

use self::expiry::{Pass, Settled};
use self::sdks::Gateway;
use super::World;
use super::load::CREATIONS_MAX;
use super::requests::{ITEMS_FROM, PATIENCE_US};
use super::tables::register;
use crate::invariants::items::Span;
use crate::invariants::lines::Held;
use crate::invariants::retries::{Arrival, Retries};
use crate::plan::{ItemOperation, Tracked, stream};
use crate::workloads::items::{self, Call, Effect, Guard, Intent, ItemAction, KEYS};
use crate::workloads::{self, SORT_KEYS};

/// The state of all who use the table.
#[derive(Default)]
pub(super) struct ItemUsers {
    /// The number of the table, once it exists.
    pub(super) table: Option<u32>,
    pub(super) retries: Retries,
    /// The requests that sessions are carrying out, by their ids.
    requests: BTreeMap<u64, Purpose>,
    /// The gateways, by their machines.
    pub(super) gateways: BTreeMap<usize, Gateway>,
    /// What each key held when it was last read.
    last_read: BTreeMap<u32, Held>,
    pass: Pass,
    /// Whether the faults have ended. SDKs are patient then, and nothing is lost on their way.
    is_calm: bool,
}

/// Why a request was given to a session.
enum Purpose {
    /// Nobody needs the result.
    Nothing,
    /// A native write; `None` for a value that is no item.
    Write(Option<u32>),
    /// A read or a page, which began under this schema.
    Read { operation: ItemOperation, began_us: u64, settled: Option<Settled> },
}

impl World {
    /// Creates the table, if the schedule has one. Returns whether that has succeeded.
    pub(super) fn create_item_table(&mut self, cluster: &mut SimulatedCluster) -> bool {
        let Some(plan) = self.schedule.extras.items.as_ref() else { return true };
        let kind = NewKind::Items { schema: Box::new(items::schema()), replication: None };
        let table = NewTable::new(items::TABLE, kind, register(plan.replication));
        let change =
            self.creation_of(table.tracked(self.initial_tracking(Tracked::Items)), &plan.numbers);
        for _ in 0..CREATIONS_MAX {
            let request = Request::new(ChangeTables::new(change.clone()));
            self.ask_for_items(cluster, 0, Purpose::Nothing, request);
            self.wait_for_clients(cluster, 2 * PATIENCE_US);
            if self.items.table.is_some() {
                return true;
            }
            self.run_for(cluster, 1_000_000);
        }
        false
    }

    /// Schedules the planned operations.
    pub(super) fn plan_items(&mut self, cluster: &mut SimulatedCluster) {
        for it in self.schedule.item_operations().to_vec() {
            self.plan(cluster, it.at_ms, move |world, cluster| {
                world.begin_item_operation(cluster, it)
            });
        }
    }

    fn begin_item_operation(&mut self, cluster: &mut SimulatedCluster, operation: ItemOperation) {
        cluster.log(|| format!("ITEMS {operation:?}"));
        self.tally.submitted += 1;
        let mut random = stream(self.schedule.seed, "item operation", operation.id.into());
        let machine = random.below(cluster.machines.len() as u64) as usize;
        let (head, key) = (Head::of(self.item_table_id()), workloads::key(operation.key));
        let write = |value, is_idempotent| {
            let (context, expiry) = (Bytes::new(), Expiry::TableDefault);
            Request::new(Write::new(head.table, key.clone(), value, context, expiry, is_idempotent))
        };
        let (began_us, settled) = (cluster.time_us(), self.settled_schema());
        let read = Purpose::Read { operation, began_us, settled };
        let (purpose, request) = match operation.action {
            ItemAction::Call(call) => {
                let intent = self.begin_change_of_item(cluster, operation, call);
                return self.begin_call(cluster, intent);
            }
            ItemAction::Write { deletes, is_idempotent } => {
                let call = plain_call(if deletes { Effect::Delete } else { Effect::Put });
                let value = self.begin_change_of_item(cluster, operation, call).value();
                (Purpose::Write(Some(operation.id)), write(value, is_idempotent))
            }
            ItemAction::WriteNoItem => {
                (Purpose::Write(None), write(Some(workloads::value(operation.id, &[])), false))
            }
            ItemAction::Get => (read, Request::new(Get { head, key, at_least: Seen::default() })),
            ItemAction::Scan { is_descending } => {
                let (partition, limit) = (key.partition, 1 + random.below(8) as u32);
                let scan = Scan { head, partition, from: Bytes::new(), to: None, limit };
                match is_descending {
                    true => (read, Request::new(ScanDescending(scan))),
                    false => (read, Request::new(scan)),
                }
            }
            ItemAction::SetExpiry(attribute) => {
                (Purpose::Nothing, self.change_of_expiry(operation.id, attribute))
            }
            ItemAction::Forget => {
                self.items.gateways.remove(&machine);
                return self.poll_woken(cluster);
            }
        };
        self.ask_for_items(cluster, machine, purpose, request);
    }

    /// Completes a planned change, and enters it in the history.
    pub(super) fn begin_change_of_item(
        &mut self,
        cluster: &SimulatedCluster,
        operation: ItemOperation,
        call: Call,
    ) -> Intent {
        let guard = match (call.guard, self.items.last_read.get(&operation.key)) {
            (Guard::Writer(_), Some(Held::Value(writer))) => Guard::Writer(*writer),
            (Guard::Writer(_), _) => Guard::Absent,
            (guard, _) => guard,
        };
        let now_ms = cluster.machines[0].now(cluster.time_us()).wall.0;
        let intent = Intent::new(operation.id, operation.key, Call { guard, ..call }, now_ms);
        self.checks.items.on_begun(intent, cluster.time_us());
        intent
    }

    pub(super) fn item_table_id(&self) -> TableId {
        self.items.table.and_then(|table| self.tables.get(table)).expect("the table exists")
    }

    /// Gives a request to any session but the first, which is meant to be idle.
    fn ask_for_items(
        &mut self,
        cluster: &mut SimulatedCluster,
        machine: usize,
        purpose: Purpose,
        request: Request,
    ) {
        let last = cluster.client_count() - 1;
        let id = ITEMS_FROM + cluster.new_id();
        self.items.requests.insert(id, purpose);
        self.ask(cluster, last - machine % last.max(1), id, request, None, PATIENCE_US);
    }

    pub(super) fn on_item_result(
        &mut self,
        cluster: &mut SimulatedCluster,
        id: u64,
        outcome: Result<Answer, OperationError>,
    ) {
        self.tally.on_outcome(&outcome);
        let now_us = cluster.time_us();
        match (self.items.requests.remove(&id).expect("each request has a purpose"), outcome) {
            (Purpose::Write(Some(id)), Ok(_)) => self.checks.items.on_done(id, now_us),
            (Purpose::Write(None), outcome) => self
                .checks
                .items
                .calls
                .expect(outcome.is_err(), || "a value that is no item was written".to_owned()),
            (Purpose::Nothing, _) | (Purpose::Write(_), Err(OperationError::Unknown { .. })) => {}
            (Purpose::Write(Some(id)), Err(_)) => self.checks.items.on_refused(id),
            (Purpose::Read { .. }, Err(error)) => self.last_error = Some(error),
            (Purpose::Read { operation, began_us, settled }, Ok(answer)) => {
                let span = Span { operation: operation.id, began_us, ended_us: now_us };
                let rows = match &answer {
                    Answer::Got(got) => vec![(operation.key, got.siblings.first())],
                    Answer::Page(page) => rows_of(operation, page),
                    other => panic!("{operation:?} is answered by {other:?}"),
                };
                for (key, value) in rows {
                    self.on_item_read(key, value, span);
                    value.into_iter().for_each(|value| self.check_expiry_of(key, value, settled));
                }
            }
        }
    }

    /// Checks an item that a client has read, and keeps its writer for later conditions.
    pub(super) fn on_item_read(&mut self, key: u32, value: Option<&Sibling>, span: Span) {
        let held = self.checks.items.on_read(key, value, span);
        self.items.last_read.insert(key, held);
    }

    /// Judges a line of a node's log, if it counts a call as in doubt.
    pub(super) fn observe_doubt(&mut self, line: &str) {
        let is_possible = self.items.retries.on_logged(line);
        let record = self.newest_record();
        let has_moved = record.configurations.iter().any(|number| number.0 > 1);
        let is_disturbed = !self.tally.faults.is_empty() || record.is_separate() || has_moved;
        if let Some(is_possible) = is_possible {
            *self.tally.calls.entry("in doubt").or_default() += 1;
            self.checks
                .items
                .calls
                .expect(is_possible, || format!("one attempt may count twice: {line}"));
            self.checks.items.calls.expect(is_disturbed, || format!("without any fault, {line}"));
        }
    }

    /// Shows the checker of retries a state that a replica is asked to accept.
    pub(super) fn observe_item_state(
        &mut self,
        cluster: &SimulatedCluster,
        node: usize,
        mutation: &Mutation,
    ) {
        let Some(table) = self.items.table else { return };
        if let Change::Merge { set, .. } = &mutation.change
            && mutation.key.table() == self.item_table_id()
        {
            let is_it = |key: &u32| self.stored_key(table, *key).as_ref() == Some(&mutation.key);
            let key = (0..KEYS).find(is_it).expect("only these keys are used");
            let record = cluster.machines[node].running().of(mutation.key.token()).core.record();
            let schema = record.and_then(|it| it.table(items::TABLE)?.schema.as_ref());
            let schema = schema.map_or(0, |schema| schema.version);
            self.items.retries.on_state(key, set, Arrival { at_us: cluster.time_us(), schema });
        }
    }
}

/// A change that has no condition and returns nothing.
pub(super) fn plain_call(effect: Effect) -> Call {
    Call { effect, guard: Guard::Always, is_large: None, returns_old: false, returns_new: false }
}

/// What a page says about the keys of its partition that it has reached.
fn rows_of(operation: ItemOperation, page: &Page) -> Vec<(u32, Option<&Sibling>)> {
    let is_descending = operation.action == ItemAction::Scan { is_descending: true };
    let row = |number: u32| {
        let key = workloads::key(number);
        let value = page.items.iter().find(|it| it.key == key).and_then(|it| it.siblings.first());
        let is_reached = page.after.as_ref().is_none_or(|after| match is_descending {
            true => key.sort >= after.sort,
            false => key.sort <= after.sort,
        });
        // A page leaves out an expired item without deleting it, so a node with a slower clock may still return the item.
        (value.is_some() || is_reached && !items::is_fleeting(number)).then_some((number, value))
    };
    (0..KEYS).filter(|key| key / SORT_KEYS == operation.key / SORT_KEYS).filter_map(row).collect()
}
