//! Faults: how each one begins and ends.

use quoit_core::Event as CoreEvent;
use quoit_ring::ConflictPolicy;
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::Found;
use quoit_storage::twin::engine::TwinTables;

use super::machine::{Copy, Process, Standing};
use super::{Event, Task, World, node_id};
use crate::plan::{Fault, Table};
use crate::workloads;

impl World {
    /// Begins a planned fault. Faults that name a machine outside of the cluster are ignored.
    pub(super) fn begin_fault(&mut self, at: usize) {
        let fault = self.fault(at);
        if fault.greatest_node() as usize >= self.machines.len() {
            return;
        }
        *self.tally.faults.entry(fault.kind()).or_default() += 1;
        let time_us = self.time_us;
        self.trace.line(time_us, || format!("FAULT {fault:?}"));
        let lasts = fault.for_ms();
        if lasts > 0 {
            self.queue.push(time_us + lasts * 1_000, Event::FaultEnds(at));
            self.lasting.insert(at);
        }
        self.change_blocks(&fault, true);
        self.apply_fault(&fault);
    }

    fn apply_fault(&mut self, fault: &Fault) {
        match *fault {
            Fault::Crash { node, power, .. } => {
                // With periodic syncs a power failure destroys acknowledged writes. Unless all other
                // replicas count, only `register` tables could be judged afterwards. In a run
                // without one, only the process crashes then.
                let is_register = |table: &Table| table.policy == ConflictPolicy::Register;
                let may_lose = self.schedule.periodic_ms == 0
                    || self.schedule.tables.iter().any(is_register)
                    || self.may_lose_disk(node as usize);
                self.take_down(node as usize, power && may_lose);
            }
            Fault::Tear { node, operations, .. } => {
                let machine = &mut self.machines[node as usize];
                machine.down += 1;
                if machine.process.is_some() {
                    machine.tears = true;
                    machine.disk.crash_after_operations(operations);
                    self.schedule_task(200_000, node as usize, Task::Tear);
                }
            }
            Fault::Pause { node, for_ms } => self.pause(node as usize, for_ms),
            Fault::Sleep { for_ms } => {
                (0..self.machines.len()).for_each(|node| self.pause(node, for_ms));
            }
            Fault::Break { one, two } => {
                self.cut(one as usize, two as usize, 50_000);
                self.cut(two as usize, one as usize, 50_000);
            }
            Fault::Echo { from, to } => self.echo(from as usize, to as usize),
            Fault::Slow { one, two, more_us, .. } => {
                self.network.slow(one as usize, two as usize, more_us);
            }
            Fault::CutClients { node, .. } => {
                self.cut_clients[node as usize] += 1;
                self.break_clients(node as usize);
            }
            Fault::JumpClock { node, by_ms } => self.machines[node as usize].jumped_ms = by_ms,
            Fault::StrobeClock { node, by_ms, .. } => {
                self.machines[node as usize].strobe_ms = by_ms;
            }
            // Gossip reports the death of a node only after it was alive. If such a node joined after the faults, no
            // later report would end the belief, and the owners would abandon its moves for ever.
            Fault::Rumour { about, alive: false, .. }
                if self.machines[about as usize].starts == 0 => {}
            Fault::Rumour { node, about, alive } => {
                let node_id = node_id(about as usize);
                let event = if alive {
                    CoreEvent::SeemsAlive { node: node_id }
                } else {
                    CoreEvent::SeemsDead { node: node_id }
                };
                self.notify(node as usize, event);
            }
            Fault::Isolate { .. }
            | Fault::Split { .. }
            | Fault::SplitZones { .. }
            | Fault::Ring { .. }
            | Fault::Bridge { .. }
            | Fault::OneWay { .. }
            | Fault::Clog { .. } => {}
            Fault::SplitDatacenters { .. } => self.begin_cut(),
            Fault::SlowReads { .. } => self.slow_reads += 1,
            _ => self.apply_disk_fault(fault),
        }
    }

    fn apply_disk_fault(&mut self, fault: &Fault) {
        let time_us = self.time_us;
        match *fault {
            Fault::FailWrites { node, .. }
            | Fault::RotTable { node, .. }
            | Fault::RotValue { node, .. }
            | Fault::Misplace { node, .. }
            | Fault::RotLog { node, .. }
                if !self.may_damage_disk(node as usize) => {}
            Fault::FillDisk { node, .. } => {
                let disk = &self.machines[node as usize].disk;
                disk.limit(Some(disk.used_bytes()));
                self.tell_free_disk(node as usize, 0);
            }
            Fault::SlowDisk { node, more_us, .. } => {
                self.machines[node as usize].more_sync_us = more_us;
            }
            Fault::HangDisk { node, .. } => self.machines[node as usize].hangs += 1,
            Fault::FailWrites { node, count, .. } => {
                // Recovery may take the rest of a partly written batch for damage.
                self.on_damaged(node as usize);
                self.machines[node as usize].disk.fail_writes(count);
            }
            Fault::FailSyncs { node, count, .. } => {
                self.machines[node as usize].disk.fail_syncs(count);
            }
            Fault::FailReads { node, count } => {
                self.machines[node as usize].disk.fail_reads(count);
            }
            Fault::FailFlushes { node, count } => {
                self.machines[node as usize].tables.fail_flushes(count);
            }
            Fault::Flush { node } => self.rotate(node as usize),
            Fault::RotTable { node, table, key } => {
                self.rot(node as usize, table, key, |tables, key| tables.damage(key));
            }
            Fault::RotValue { node, table, key } => self.rot_value(node as usize, table, key),
            Fault::Misplace { node, table, key } => {
                let other = self.planned_key(table, key + 1);
                self.rot(node as usize, table, key, |tables, key| {
                    if let Some(other) = &other {
                        tables.misplace(key, other.bytes());
                    }
                });
            }
            Fault::RotLog { node, permille, bit } => self.rot_log(node as usize, permille, bit),
            Fault::Copy { node } => {
                let machine = &mut self.machines[node as usize];
                let (disk, tables) = (machine.disk.copy(), machine.tables.copy());
                machine.copy = Some(Copy { made_us: time_us, disk, tables });
            }
            Fault::Restore { node, .. } => {
                self.take_down(node as usize, true);
                if !self.may_lose_disk(node as usize) {
                    return;
                }
                let machine = &mut self.machines[node as usize];
                if let Some(copy) = machine.copy.take() {
                    machine.disk.restore(&copy.disk);
                    machine.disk.crash();
                    machine.tables = copy.tables;
                    machine.is_disk_replaced = true;
                    machine.lost_data_us = Some(time_us);
                    machine.lost_synced_us = Some(time_us);
                    self.on_disk_lost();
                }
            }
            Fault::Wipe { node, .. } => {
                self.take_down(node as usize, true);
                if !self.may_lose_disk(node as usize) {
                    return;
                }
                let machine = &mut self.machines[node as usize];
                for path in machine.disk.paths() {
                    machine.disk.lose(&path);
                }
                machine.tables = TwinTables::new();
                machine.is_disk_replaced = true;
                machine.lost_data_us = Some(time_us);
                machine.lost_synced_us = Some(time_us);
                self.on_disk_lost();
            }
            _ => unreachable!("not a fault of a disk: {fault:?}"),
        }
    }

    /// Ends a planned fault, unless it has ended already.
    pub(super) fn end_fault(&mut self, at: usize) {
        if !self.lasting.remove(&at) {
            return;
        }
        let fault = self.fault(at);
        let time_us = self.time_us;
        self.trace.line(time_us, || format!("FAULT ENDS {fault:?}"));
        self.change_blocks(&fault, false);
        match fault {
            Fault::Crash { node, .. }
            | Fault::Tear { node, .. }
            | Fault::Restore { node, .. }
            | Fault::Wipe { node, .. } => {
                let node = node as usize;
                if self.machines[node].tears {
                    self.tear(node);
                }
                self.machines[node].down -= 1;
                self.start(node);
            }
            Fault::Sleep { .. } => {
                for node in 0..self.machines.len() {
                    self.machines[node].paused_until_us = time_us;
                    self.wake(node);
                }
            }
            Fault::Slow { one, two, .. } => self.network.slow(one as usize, two as usize, 0),
            Fault::SplitDatacenters { .. } => self.end_cut(),
            Fault::SlowReads { .. } => self.slow_reads -= 1,
            Fault::CutClients { node, .. } => self.cut_clients[node as usize] -= 1,
            Fault::StrobeClock { node, .. } => self.machines[node as usize].strobe_ms = 0,
            Fault::FillDisk { node, .. } => {
                self.machines[node as usize].disk.limit(None);
                self.tell_free_disk(node as usize, 900);
            }
            Fault::SlowDisk { node, .. } => self.machines[node as usize].more_sync_us = 0,
            Fault::HangDisk { node, .. } => self.machines[node as usize].hangs -= 1,
            // Like a service manager, the simulator restarts a node whose disk has failed. The disk
            // works again.
            Fault::FailWrites { node, .. } | Fault::FailSyncs { node, .. } => {
                let machine = &mut self.machines[node as usize];
                machine.disk.fail_writes(0);
                machine.disk.fail_syncs(0);
                self.restart_poisoned(node as usize);
            }
            _ => {}
        }
    }

    /// Restarts a node whose disk has failed. Data that was not synced may be lost.
    pub(super) fn restart_poisoned(&mut self, node: usize) {
        // Saving a small file can fail too, outside of any commit.
        let is_poisoned = |it: &Process| it.worker.poisoned || it.worker.writer.is_poisoned();
        if self.machines[node].process.as_ref().is_some_and(is_poisoned) {
            self.crash(node, true);
            self.start(node);
        }
    }

    /// Ends a process, and keeps the node down until the fault ends.
    fn take_down(&mut self, node: usize, power: bool) {
        self.machines[node].down += 1;
        if self.machines[node].process.is_some() {
            self.crash(node, power);
        }
    }

    /// Cuts the power of a machine for which [`Fault::Tear`] is planned.
    pub(super) fn tear(&mut self, node: usize) {
        if std::mem::take(&mut self.machines[node].tears) && self.machines[node].process.is_some() {
            self.crash(node, true);
        }
    }

    /// The stored form of a key; `None` if the table does not exist yet.
    pub(super) fn stored_key(&self, table: u32, key: u32) -> Option<StoredKey> {
        let record = self.record.as_ref()?;
        let table = self.tables.get(table)?;
        let key = workloads::key(key);
        let token = record.token(&key.partition);
        StoredKey::new(token, table, &key.partition, &key.sort).ok()
    }

    /// The stored form of a key of the table that clients use now, by the table's position in the
    /// schedule.
    fn planned_key(&self, table: u32, key: u32) -> Option<StoredKey> {
        self.stored_key(self.tables.current(table)?, key)
    }

    /// Damages what the sorted tables hold of a key.
    fn rot(&mut self, node: usize, table: u32, key: u32, harm: impl FnOnce(&TwinTables, &[u8])) {
        let Some(key) = self.planned_key(table, key) else { return };
        harm(&self.machines[node].tables, key.bytes());
        self.on_damaged(node);
    }

    /// Damages the newest out-of-line value that a replica holds for a key.
    fn rot_value(&mut self, node: usize, table: u32, key: u32) {
        let Some(key) = self.planned_key(table, key) else { return };
        let Some(process) = &mut self.machines[node].process else { return };
        let Found::Set(set) = process.worker.reader.read(&key) else { return };
        let set = codec::decode(&set).expect("the store has verified it");
        let Some(dot) = set.out_of_line().last().map(|version| version.dot) else { return };
        // Flush first: only values on disk can be damaged.
        process.worker.writer.rotate();
        if process.worker.maintainer.flush().is_ok() {
            self.machines[node].tables.damage(key.value_key(dot).bytes());
            self.on_damaged(node);
        }
    }

    /// Flips a bit in a used part of the commit log.
    fn rot_log(&mut self, node: usize, permille: u64, bit: u8) {
        let machine = &mut self.machines[node];
        // Nothing reads the files of released segments.
        let is_read = |path: &String| {
            path.starts_with("log/") && path != "log/dropped" && path != "log/retired"
        };
        let paths: Vec<String> = machine.disk.paths().into_iter().filter(is_read).collect();
        let Some(path) = paths.get(permille as usize % paths.len().max(1)) else { return };
        // Segments are preallocated, so a file may end with zeros that nothing reads.
        let content = machine.disk.content(path).unwrap_or_default();
        let used = content.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1) as u64;
        if used > 0 {
            machine.disk.flip_bit(path, used * permille / 1_000, bit);
            self.on_damaged(node);
        }
    }

    /// Begins or ends the blocks between nodes that belong to a partition.
    fn change_blocks(&mut self, fault: &Fault, blocked: bool) {
        let count = self.machines.len();
        let zones = self.schedule.zones as usize;
        let apart: Box<dyn Fn(usize, usize) -> bool> = match fault {
            Fault::Isolate { node, .. } => {
                let node = *node as usize;
                Box::new(move |from, to| from == node || to == node)
            }
            Fault::Split { side, .. } => {
                let is_in: Vec<bool> =
                    (0..count).map(|node| side.contains(&(node as u32))).collect();
                Box::new(move |from, to| is_in[from] != is_in[to])
            }
            Fault::SplitZones { .. } => Box::new(move |from, to| from % zones != to % zones),
            Fault::SplitDatacenters { datacenter, .. } => {
                let datacenters = self.schedule.datacenters.as_ref();
                let is_in: Vec<bool> = (0..count)
                    .map(|node| datacenters.is_some_and(|it| it.of(node) == *datacenter))
                    .collect();
                Box::new(move |from, to| is_in[from] != is_in[to])
            }
            Fault::Ring { .. } => Box::new(move |from, to| {
                let apart = from.abs_diff(to);
                apart != 1 && apart != count - 1
            }),
            Fault::Bridge { node, .. } => {
                let node = *node as usize;
                Box::new(move |from, to| {
                    from != node && to != node && (from * 2 < count) != (to * 2 < count)
                })
            }
            Fault::OneWay { from, to, .. } => {
                let way = (*from as usize, *to as usize);
                Box::new(move |from, to| (from, to) == way)
            }
            Fault::Clog { one, two, .. } => {
                let (one, two) = (*one as usize, *two as usize);
                Box::new(move |from, to| (from, to) == (one, two) || (from, to) == (two, one))
            }
            _ => return,
        };
        for from in 0..count {
            for to in (0..count).filter(|to| *to != from && apart(from, *to)) {
                if blocked { self.block(from, to) } else { self.unblock(from, to) }
            }
        }
    }

    /// Ends all faults. Disks and clocks work again, nodes that are down start, and gossip reports
    /// every node as alive.
    pub(super) fn end_all_faults(&mut self) {
        self.moments.end();
        for at in std::mem::take(&mut self.lasting) {
            self.lasting.insert(at);
            self.end_fault(at);
        }
        for node in 0..self.machines.len() {
            let machine = &mut self.machines[node];
            machine.jumped_ms = 0;
            machine.disk.limit(None);
            machine.disk.fail_reads(0);
            machine.tables.fail_flushes(0);
            self.restart_poisoned(node);
            self.start(node);
        }
        for node in 0..self.machines.len() {
            let runs = |about: &usize| self.machines[*about].standing == Standing::Inside;
            let others = (0..self.machines.len()).filter(|about| *about != node);
            for about in others.filter(runs).collect::<Vec<_>>() {
                self.notify(node, CoreEvent::SeemsAlive { node: node_id(about) });
            }
        }
    }
}
