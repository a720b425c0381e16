//! The load of a run: forms the cluster, submits the planned operations, and gives their results to
//! the ledger.

use quoit_protocol::change::ChangeId;
use quoit_protocol::{AskRecord, ChangeTables, Expiry, Get, Got, Head, Seen, TableChange, Write};
use quoit_ring::{ConflictPolicy, Level};
use quoit_session::{Answer, OperationError, OperationId, Request};
use quoit_simulated_cluster::{self as simulated, SimulatedCluster};

use super::World;
use super::history::Standing;
use super::requests::{
    CHANGES_FROM, FINAL_FROM, PATIENCE_US, READ, RECORDS_FROM, TABLES_FROM, WRITE,
};
use crate::plan::{self, Action, stream};
use crate::workloads;

/// Maximum time for forming the cluster, and for creating a table.
const FORMING_US: u64 = 90_000_000;
/// Number of times that a table is requested. The first schema and the first feed need all members connected.
pub(super) const CREATIONS_MAX: u32 = 20;

impl World {
    /// Starts the nodes, all at once or one after the other with slow links, and then the clients.
    pub(crate) fn begin_forming(&mut self, cluster: &mut SimulatedCluster) {
        let count = self.histories.len();
        let mut random = stream(self.schedule.seed, "forming", 0);
        for node in 0..count {
            if !self.schedule.forms_slowly {
                self.start(cluster, node);
                continue;
            }
            self.start_in(cluster, node, random.below(3_000_000));
            for other in 0..node {
                let more_us = random.below(400_000);
                cluster.inject(simulated::Fault::Slow { one: node, two: other, more_us }, self);
            }
        }
        cluster.start_clients(self);
    }

    /// Ends the slow links.
    fn end_forming(&mut self, cluster: &mut SimulatedCluster) {
        for node in 0..self.histories.len() {
            for other in 0..node {
                cluster.heal(simulated::Fault::Slow { one: node, two: other, more_us: 0 }, self);
            }
        }
    }

    /// Forms the cluster, creates the tables and schedules the load. Returns whether all that
    /// succeeded in time.
    pub(crate) fn form(&mut self, cluster: &mut SimulatedCluster) -> bool {
        let recordless = |world: &Self, cluster: &SimulatedCluster| {
            let machines = cluster.machines.iter().zip(&world.histories);
            let inside = machines.filter(|(_, history)| history.standing == Standing::Inside);
            let mut processes = inside.map(|(machine, _)| machine.process.as_ref());
            processes.any(|process| process.is_none_or(|it| it.first().core.record().is_none()))
        };
        if !self.run_while(cluster, FORMING_US, recordless) {
            return false;
        }
        self.end_forming(cluster);
        if !self.begin_shards(cluster) {
            return false;
        }
        if self.schedule.extras.has_simultaneous_changes {
            self.request_tables_at_once(cluster);
        }
        for at in 0..self.schedule.tables.len() {
            if !self.schedule.is_late(at) && !self.create_table(cluster, at) {
                return false;
            }
        }
        if !self.create_item_table(cluster)
            || !self.create_object_tables(cluster)
            || !self.create_volumes(cluster)
            || !self.create_tenant(cluster)
            || !self.create_program_tables(cluster)
        {
            return false;
        }
        self.refresh_clients_and_wait(cluster);
        self.begun_us = cluster.time_us() + 200_000;
        self.plan_items(cluster);
        self.plan_tracking(cluster);
        self.plan_transactions(cluster);
        self.plan_objects(cluster);
        self.plan_volumes(cluster);
        self.start_tenant(cluster);
        self.start_programs(cluster);
        self.start_jobs(cluster);
        self.plan_split(cluster);
        self.plan_load(cluster);
        true
    }

    fn plan_load(&mut self, cluster: &mut SimulatedCluster) {
        let schedule = self.schedule.clone();
        for it in schedule.operations {
            self.plan(cluster, it.at_ms, |world, cluster| world.submit(cluster, it));
        }
        for (at, it) in schedule.faults.iter().enumerate() {
            self.plan(cluster, it.at_ms, move |world, cluster| world.begin_fault(cluster, at));
        }
        for (at, it) in schedule.changes.iter().enumerate() {
            self.plan(cluster, it.at_ms, move |world, cluster| world.change_table(cluster, at));
        }
        for it in schedule.membership.commands {
            self.plan(cluster, it.at_ms, move |world, cluster| world.order(cluster, it.command));
        }
        for (number, at_ms) in (0..).zip(schedule.extras.revocations_ms) {
            self.plan(cluster, at_ms, move |world, cluster| world.revoke(cluster, number));
        }
        if schedule.extras.step_us.is_some() {
            self.plan(cluster, 0, Self::burst);
        }
    }

    /// Creates a table before the load. Returns whether that has succeeded.
    fn create_table(&mut self, cluster: &mut SimulatedCluster, at: usize) -> bool {
        for _ in 0..CREATIONS_MAX {
            let (id, request) =
                (TABLES_FROM + at as u64, Request::new(ChangeTables::new(self.creation(at))));
            self.ask(cluster, 0, id, request, None, FORMING_US);
            self.wait_for_clients(cluster, 2 * FORMING_US);
            if self.tables.current(at as u32).is_some() {
                return true;
            }
            self.run_for(cluster, 1_000_000);
        }
        false
    }

    /// Makes every client fetch the cluster record, as a client does when it looks up a table by
    /// its name. Waits until all have it.
    pub(super) fn refresh_clients_and_wait(&mut self, cluster: &mut SimulatedCluster) {
        self.run_for(cluster, 3_000_000);
        self.refresh_clients(cluster);
        self.wait_for_clients(cluster, FORMING_US);
    }

    /// Makes every client fetch the cluster record.
    pub(super) fn refresh_clients(&mut self, cluster: &mut SimulatedCluster) {
        for client in 0..cluster.client_count() {
            let id = RECORDS_FROM + cluster.new_id();
            self.ask(cluster, client, id, Request::new(AskRecord::default()), None, FORMING_US);
        }
    }

    /// Asks for a change of the tables before the load, until a condition holds. Returns whether it does.
    pub(super) fn change_until(
        &mut self,
        cluster: &mut SimulatedCluster,
        change: &TableChange,
        is_done: impl Fn(&Self) -> bool,
    ) -> bool {
        (0..CREATIONS_MAX).any(|_| {
            let id = RECORDS_FROM + cluster.new_id();
            let request = Request::new(ChangeTables::new(change.clone()));
            self.ask(cluster, 0, id, request, None, PATIENCE_US);
            self.wait_for_clients(cluster, 2 * PATIENCE_US);
            self.run_for(cluster, 1_000_000);
            is_done(self)
        })
    }

    /// Time at which the last operation, fault, change of a table or command has begun.
    pub(crate) fn load_ends_us(&self) -> u64 {
        let schedule = &self.schedule;
        let lasts_ms = [
            schedule.operations.last().map(|it| it.at_ms),
            schedule.item_operations().last().map(|it| it.at_ms),
            schedule.extras.transactions.as_ref().map(|it| it.last_ms()),
            schedule.extras.objects.as_ref().and_then(|it| it.operations.last()).map(|it| it.at_ms),
            schedule.extras.volumes.as_ref().and_then(|it| it.operations.last()).map(|it| it.at_ms),
            schedule.faults.last().map(|it| it.at_ms),
            schedule.changes.last().map(|it| it.at_ms),
            schedule.membership.commands.last().map(|it| it.at_ms),
        ];
        self.begun_us + lasts_ms.into_iter().flatten().max().unwrap_or(0) * 1_000 + 1_000
    }

    /// Submits a planned operation.
    pub(super) fn submit(
        &mut self,
        cluster: &mut SimulatedCluster,
        mut operation: plan::Operation,
    ) {
        let Some(number) = self.tables.current(operation.table) else { return };
        operation.table = number;
        self.begin_operation(cluster, operation);
    }

    /// Begins an operation. It names its table by the number, not by the position in the schedule.
    pub(super) fn begin_operation(
        &mut self,
        cluster: &mut SimulatedCluster,
        operation: plan::Operation,
    ) {
        let number = operation.table;
        let table = self.tables.get(number).expect("the table exists");
        let client = operation.client as usize % cluster.client_count();
        let key = workloads::key(operation.key);
        let id = u64::from(operation.id) << 2;
        self.tally.submitted += 1;
        self.ledger.on_begun(&operation, cluster.time_us());
        self.note_submitted(cluster, client, &operation);
        let is_register = self.tables.plan(number).policy == ConflictPolicy::Register;
        let request = match operation.action {
            Action::AddOne | Action::PutIfAbsent | Action::PutIdempotent if is_register => {
                return self.change_unread(cluster, &operation);
            }
            Action::PutIf if is_register => {
                return self.change_with_last_context(cluster, &operation);
            }
            Action::Get
            | Action::Add
            | Action::Increment
            | Action::ChangeValue
            | Action::DeleteIfValue => {
                let at_least = Seen::default();
                let get = Request::new(Get { head: Head::of(table), key, at_least });
                return self.ask(cluster, client, id | READ, get, None, PATIENCE_US);
            }
            Action::SessionGet => {
                let at_least = self.ledger.begin_session_read(&operation);
                let get = Request::new(Get { head: Head::of(table), key, at_least });
                return self.ask(cluster, client, id | READ, get, Some(Level::One), PATIENCE_US);
            }
            Action::PutIf | Action::PutIfAbsent => unreachable!("only registers have conditions"),
            Action::Scan => workloads::scans::request(&operation, table),
            _ => return self.submit_write(cluster, &operation, &[]),
        };
        self.ask(cluster, client, id | READ, request, None, PATIENCE_US);
    }

    /// Sends a write. `rest` is the data of the workload, which follows the operation number in the
    /// value.
    pub(super) fn submit_write(
        &mut self,
        cluster: &mut SimulatedCluster,
        operation: &plan::Operation,
        rest: &[u8],
    ) {
        let client = operation.client as usize % cluster.client_count();
        let value = match operation.action {
            Action::Delete | Action::DeleteBlind => None,
            Action::PutLarge(bytes) | Action::ReplaceLarge(bytes) => {
                Some(workloads::value(operation.id, &vec![7; bytes as usize]))
            }
            _ => Some(workloads::value(operation.id, rest)),
        };
        let context = self.ledger.on_write(operation, cluster.time_us());
        let request = Request::new(Write::new(
            self.tables.get(operation.table).expect("the operation has begun"),
            workloads::key(operation.key),
            value,
            context,
            match operation.action {
                Action::PutFor(ttl_ms) => Expiry::AfterMs(ttl_ms.into()),
                Action::PutRestored => Expiry::Never,
                _ => Expiry::TableDefault,
            },
            matches!(operation.action, Action::PutIdempotent | Action::PutRestored),
        ));
        self.ask(cluster, client, u64::from(operation.id) << 2 | WRITE, request, None, PATIENCE_US);
    }

    /// Handles the result of a request. The range of its id tells who has sent it. `change` is the id
    /// of a change in a `register` table.
    pub(super) fn on_result(
        &mut self,
        cluster: &mut SimulatedCluster,
        id: OperationId,
        outcome: Result<Answer, OperationError>,
        change: Option<ChangeId>,
    ) {
        let now = cluster.time_us();
        if id.0 >= FINAL_FROM {
            return self.on_final_read(id.0, outcome);
        }
        if id.0 >= CHANGES_FROM {
            return self.on_changed(cluster, (id.0 - CHANGES_FROM) as usize, &outcome);
        }
        if id.0 >= RECORDS_FROM {
            return;
        }
        if id.0 >= TABLES_FROM {
            match outcome {
                Ok(Answer::Record(record)) => {
                    self.on_made((id.0 - TABLES_FROM) as usize, &record);
                }
                Err(OperationError::Refused { .. }) if self.schedule.extras.tracking.is_some() => {}
                other => panic!("a table cannot be created before the first fault: {other:?}"),
            }
            return;
        }
        let number = (id.0 >> 2) as u32;
        let operation = self.ledger.operation(number).clone();
        self.tally.on_outcome(&outcome);
        // The table may be gone at any time from now on, so no result is wrong.
        if self.tables.is_dropped(operation.table) {
            return;
        }
        match outcome {
            Ok(Answer::Got(got)) => self.on_got(cluster, &operation, &got),
            Ok(Answer::Page(page)) => {
                let truth = self.truth();
                self.ledger.on_page(&operation, &page, now, &mut self.checks, &truth);
            }
            Ok(Answer::Written(written)) => {
                self.ledger.on_written(&operation, &written, now);
                self.check_lists(cluster, &operation, &written);
            }
            Ok(Answer::Changed(changed)) => self.on_key_changed(cluster, &operation, &changed),
            Ok(other) => panic!("{operation:?} is answered by {other:?}"),
            Err(error) => {
                let unknown = matches!(error, OperationError::Unknown { .. });
                if self.key_changes.contains_key(&number) {
                    let name = || change.expect("an unknown outcome names the change");
                    self.on_change_failed(cluster, &operation, unknown.then(name));
                } else if id.0 & 3 == WRITE {
                    self.ledger.on_failed(&operation, unknown, &mut self.checks);
                }
                self.last_error = Some(error);
            }
        }
    }

    fn on_got(&mut self, cluster: &mut SimulatedCluster, operation: &plan::Operation, got: &Got) {
        let truth = self.truth();
        let now = cluster.time_us();
        if operation.action == Action::SessionGet {
            return self.ledger.on_session_got(operation, got, &mut self.checks, &truth);
        }
        self.ledger.on_got(operation, got, now, &mut self.checks, &truth);
        match operation.action {
            Action::ChangeValue | Action::DeleteIfValue => {
                self.change_read(cluster, operation, got)
            }
            Action::Add => {
                let rest = self.ledger.with_element(operation, got);
                self.submit_write(cluster, operation, &rest);
            }
            Action::Increment => {
                let rest = self.ledger.with_increment(operation, got);
                self.submit_write(cluster, operation, &rest);
            }
            _ => {}
        }
    }

    /// The facts that the checker of contexts needs.
    pub(super) fn truth(&self) -> crate::invariants::contexts::Truth {
        let record = self.newest_record();
        crate::invariants::contexts::Truth {
            cluster: record.cluster,
            ring_key: record.ring_key,
            tables: self.tables.ids(),
            floor: self.floor_max,
        }
    }
}
