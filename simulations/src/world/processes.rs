//! The processes of the nodes: start, pause, end, and the execution of the core's effects.

use quoit_core::{CoreConfig, Effect, Event as CoreEvent, NodeCore};
use quoit_ring::TableId;
use quoit_storage::store::BootId;

use super::access::ADMINISTRATOR;
use super::events::{Event, Task};
use super::exposure::Loss;
use super::machine::{Process, Standing};
use super::operator::OPERATOR;
use super::storage::Worker;
use super::{World, index_of, members, node_id, recovery};
use crate::invariants::moves;
use crate::plan::stream;

/// Time until a node that could not start tries again.
const START_AGAIN_US: u64 = 500_000;

impl World {
    /// Starts a node, unless it is running or a fault keeps it down.
    pub(super) fn start(&mut self, node: usize) {
        let machine = &self.machines[node];
        if machine.down > 0 || machine.process.is_some() || machine.standing != Standing::Inside {
            return;
        }
        if !self.fetch_record(node) {
            return;
        }
        let genesis = self.genesis_of(node);
        let machine = &mut self.machines[node];
        machine.starts += 1;
        let starts = machine.starts;
        let seed = stream(self.schedule.seed, "process", (node as u64) << 32 | starts).draw();
        let (disks, boot) =
            ((&machine.disk, &machine.tables), (node_id(node), BootId(machine.boots)));
        let (worker, recovered, damage) = match Worker::open(disks, boot, &self.schedule, seed) {
            Ok(opened) => opened,
            Err(error) => {
                let (at_us, node) = (self.time_us, node as u16);
                self.trace.line(at_us, || format!("n{} does not start: {error}", node + 1));
                self.tally.failed_starts += 1;
                return self.queue.push(at_us + START_AGAIN_US, Event::Start { node });
            }
        };
        let rarities = &self.schedule.rarities;
        let mut config = CoreConfig::new(node_id(node), genesis, seed);
        config.boot_count = starts;
        config.operations_max = rarities.operations_max as usize;
        config.unacknowledged_writes_max = config.operations_max;
        config.storage_requests_max = rarities.storage_requests_max as usize;
        config.read_patience_ms = rarities.read_patience_ms;
        config.lease_ms = rarities.lease_ms;
        config.repair_interval_ms = rarities.repair_interval_ms;
        // Runs are too short for the real interval between datacenters.
        config.datacenter_interval_ms = rarities.repair_interval_ms;
        config.settle_behind_ms = rarities.settle_behind_ms;
        config.write_ids_max = rarities.write_ids_max as usize;
        config.limits.siblings_max = rarities.siblings_max;
        config.scrub_period_ms = rarities.scrub_period_ms;
        config.hint_bytes_max = rarities.hint_bytes_max;
        config.hint_age_ms_max = rarities.hint_age_ms_max;
        config.message_bytes_max = rarities.message_bytes_max as usize;
        if self.schedule.membership.is_planned() {
            config.leftover_ms = self.schedule.membership.leftover_ms;
        }
        let now = machine.now(self.time_us);
        let hints_recovered = recovered.hints.waiting.values().map(|figures| figures.number).sum();
        let core = NodeCore::new(config, recovered, now);
        worker.reader.set_coordinators_max(core.coordinators_max());
        self.lives += 1;
        let life = self.lives;
        let announced = core.record().map(members::ids_of).unwrap_or_default();
        let recoveries = core.record().map_or(0, recovery::count);
        machine.process = Some(Process {
            core,
            worker,
            life,
            started_us: self.time_us,
            tick_at: None,
            hints_recovered,
            adopting: None,
            recoveries,
            announced,
        });
        let at_us = self.time_us;
        self.trace.add(&[at_us, node as u64, life]);
        self.trace.line(at_us, || format!("n{} starts {damage:?}", node + 1));
        self.check_recovered(node);
        self.handle(node, CoreEvent::Tick);
        self.dial_all(node);
    }

    /// Compares a store that was just opened with what it had reported as durable. After a disk was
    /// wiped or replaced there is nothing to compare with.
    pub(super) fn check_recovered(&mut self, node: usize) {
        self.forget_untrusted(node);
        let machine = &mut self.machines[node];
        let process = machine.process.as_ref().expect("the process was just started");
        let is_disk_replaced = std::mem::take(&mut machine.is_disk_replaced);
        if !is_disk_replaced {
            let policies = |table: TableId| self.tables.plan_of(table).map(|plan| plan.policy);
            self.checks.crashes.on_start(
                node,
                &process.worker.reader,
                &machine.durable,
                machine.is_damaged,
                policies,
                |key| process.worker.reader.floor_at(key.bytes()),
            );
            if !machine.is_damaged {
                let now = |vnode| process.worker.reader.floor(vnode);
                self.checks.floors.on_start(node, &machine.floors, now);
            }
        } else {
            machine.durable.clear();
            machine.floors.clear();
            self.checks.promises.on_disk_lost(node);
        }
        let may_go_back = self.schedule.expects_loss || is_disk_replaced;
        self.checks.records.on_start(node, process.core.epoch(), may_go_back);
    }

    /// Ends a process. With `power` the machine also loses data that was not synced.
    pub(super) fn crash(&mut self, node: usize, power: bool) {
        let at_us = self.time_us;
        self.trace.line(at_us, || format!("n{} ends, power cut: {power}", node + 1));
        let machine = &mut self.machines[node];
        let has_failed = machine.process.take().is_some_and(|it| it.worker.writer.is_poisoned());
        machine.tears = false;
        machine.paused_until_us = 0;
        machine.held.clear();
        if power {
            machine.disk.crash();
            machine.boots += 1;
        } else {
            machine.disk.kill();
        }
        // With periodic syncs, acknowledged writes may be lost, also after a failed sync. The node must notice that and be
        // refilled, as after the loss of its disk.
        if self.schedule.periodic_ms > 0 && (power || has_failed) {
            machine.durable.clear();
            machine.lost_data_us = Some(at_us);
            machine.has_lost_unsynced = true;
            if machine.standing != Standing::Gone {
                let has_others = self.may_lose_disk(node);
                self.on_loss(if has_others { Loss::Power } else { Loss::PowerWithoutOthers });
            }
        }
        self.checks.promises.on_ended(node);
        self.hang_up(node, if power { 3_000_000 } else { 50_000 });
        self.break_clients(node);
    }

    /// Pauses a process. A longer pause that is in progress continues.
    pub(super) fn pause(&mut self, node: usize, for_ms: u64) {
        let until_us = self.time_us + for_ms * 1_000;
        let machine = &mut self.machines[node];
        if machine.process.is_some() && until_us > machine.paused_until_us {
            machine.paused_until_us = until_us;
            self.queue.push(until_us, Event::Wake { node: node as u16 });
        }
    }

    /// Gives an event to a node's core, and handles all events that follow from it immediately.
    pub(super) fn handle(&mut self, node: usize, event: CoreEvent) {
        self.handle_one(node, event);
        while let Some((node, event)) = self.immediate.pop_front() {
            if self.machines[node].process.is_some() {
                self.handle_one(node, event);
            }
        }
    }

    pub(super) fn handle_one(&mut self, node: usize, event: CoreEvent) {
        let now = self.machines[node].now(self.time_us);
        let mut effects = std::mem::take(&mut self.effects);
        let Some(process) = &mut self.machines[node].process else {
            self.effects = effects;
            return;
        };
        let is_dead = process.core.record().is_some_and(|record| record.is_dead(node_id(node)));
        let is_write = is_dead && moves::is_write(&event);
        if let (CoreEvent::Storage { tag, .. }, Some(step_us)) =
            (&event, self.schedule.extras.step_us)
        {
            let spent = quoit_core::Spent::Read { waited_us: step_us, took_us: step_us };
            process.core.note_storage_time(*tag, spent, now);
        }
        process.core.handle(now, event, &mut effects);
        if is_write {
            moves::check_dead_member(&mut self.checks.moves, node, &effects);
        }
        let deadline = process.core.next_deadline().expect("a core always has a deadline");
        let tick_at = process.tick_at;
        let asked_for = process.core.operation_count() - process.core.rebuild_count();
        self.checks.bounds.on_turn(asked_for, &self.schedule.rarities);
        for effect in effects.drain(..) {
            self.execute(node, effect);
        }
        self.effects = effects;
        let at_us = self.machines[node].when(deadline).max(self.time_us);
        if tick_at.is_none_or(|tick_at| at_us < tick_at)
            && let Some(process) = &mut self.machines[node].process
        {
            process.tick_at = Some(at_us);
            self.schedule_task(at_us - self.time_us, node, Task::Tick);
        }
    }

    /// Executes an effect of a node's core.
    pub(super) fn execute(&mut self, node: usize, effect: Effect) {
        match effect {
            Effect::ToPeer { to, request, message } => {
                self.send_peer(node, index_of(to), request, &message);
            }
            Effect::ToClient { connection: ADMINISTRATOR, request, message } => {
                self.on_revocation_answered(request, &message);
            }
            Effect::ToClient { connection: OPERATOR, request, message } => {
                self.on_operator_answered(request, &message);
            }
            Effect::ToClient { connection, request, message } => {
                self.send_response(connection, request, &message);
            }
            Effect::ToStorage { tag, request, until } => {
                self.ask_storage(node, tag, request, until)
            }
            Effect::FollowRecord(record) => {
                self.check_followed_recovery(node, &record);
                self.checks.records.on_followed(node, &record);
                self.checks.owners.on_record(&record);
                self.checks.tables.on_record(&record);
                self.checks.revocations.on_record(&record);
                if let Some(process) = &self.machines[node].process {
                    let count = process.core.coordinators_max();
                    process.worker.reader.set_coordinators_max(count);
                }
                let has_layout = record.layout.is_some();
                if has_layout {
                    self.follow_members(node, &record);
                }
                if self.record.as_ref().is_none_or(|known| known.epoch < record.epoch) {
                    let before = self.record.replace(record);
                    self.note_new_tables();
                    self.on_newer_record(before.as_deref());
                }
                if has_layout {
                    self.note_followed_joint();
                }
            }
            Effect::Disconnect { node: peer, reason } => {
                panic!("n{} rejects a message of {peer}: {reason}", node + 1);
            }
            Effect::LeftCluster => self.schedule_task(0, node, Task::Leave),
            // Simulated clients request no snapshots, which consist of files. Facts for gossip and
            // trace spans have no use here.
            Effect::Publish { .. }
            | Effect::Traced(_)
            | Effect::Snapshots { .. }
            | Effect::AccessFiles { .. } => {}
            Effect::Note(text) => {
                let at_us = self.time_us;
                self.trace.line(at_us, || format!("n{} notes: {text}", node + 1));
            }
        }
    }
}
