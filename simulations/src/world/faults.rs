//! Faults: how each one begins and ends.

use quoit_core::Event as CoreEvent;
use quoit_core::handshake::PEER_VERSION;
use quoit_ring::{ConflictPolicy, ShardId};
use quoit_simulated_cluster::{self as simulated, At, DiskCopy, SimulatedCluster, Store, node_id};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::Found;
use quoit_storage::twin::engine::TwinTables;

use super::World;
use super::history::{Copy, Standing};
use crate::plan::{Fault, Table};
use crate::workloads;

impl World {
    /// Begins a planned fault. Faults that name a machine outside of the cluster are ignored.
    pub(super) fn begin_fault(&mut self, cluster: &mut SimulatedCluster, at: usize) {
        let fault = self.fault(at);
        if fault.greatest_node() as usize >= self.histories.len() {
            return;
        }
        *self.tally.faults.entry(fault.kind()).or_default() += 1;
        cluster.log(|| format!("FAULT {fault:?}"));
        let lasts = fault.for_ms();
        if lasts > 0 {
            self.plan_in(cluster, lasts * 1_000, move |world, cluster| {
                world.end_fault(cluster, at)
            });
            self.lasting.insert(at, self.histories.len());
        }
        self.change_blocks(cluster, &fault, self.histories.len(), true);
        match fault {
            Fault::FailDirectory { node, .. } => self.fail_directory(cluster, node as usize, at),
            _ => self.apply_fault(cluster, &fault),
        }
    }

    fn apply_fault(&mut self, cluster: &mut SimulatedCluster, fault: &Fault) {
        if let Some(simulated) = as_simulated(fault) {
            cluster.inject(simulated, self);
        }
        match *fault {
            Fault::Crash { node, power, .. } => {
                // With periodic syncs a power failure destroys acknowledged writes. Unless all other
                // replicas count, only `register` tables could be judged afterwards. In a run
                // without one, only the process crashes then.
                let is_register = |table: &Table| table.policy == ConflictPolicy::Register;
                let may_lose = self.schedule.periodic_ms == 0
                    || self.schedule.tables.iter().any(is_register)
                    || self.items.table.is_some()
                    || self.may_lose_disk(cluster, node as usize);
                self.take_down(cluster, node as usize, power && may_lose);
            }
            Fault::Tear { node, .. } => self.histories[node as usize].down += 1,
            Fault::Sleep { for_ms } => {
                for node in 0..cluster.machines.len() {
                    cluster.inject(simulated::Fault::Pause { node, for_us: for_ms * 1_000 }, self);
                }
            }
            // Gossip reports the death of a node only after it was alive. If such a node joined after the faults, no
            // later report would end the belief, and the owners would abandon its moves for ever.
            Fault::Rumour { about, alive: false, .. }
                if cluster.machines[about as usize].starts() == 0 => {}
            Fault::Rumour { node, about, alive } => {
                let node_id = node_id(about as usize);
                let event = if alive {
                    CoreEvent::SeemsAlive { node: node_id }
                } else {
                    CoreEvent::SeemsDead { node: node_id }
                };
                cluster.notify(node as usize, event);
            }
            Fault::SplitDatacenters { .. } => self.begin_cut(cluster),
            // Partitions, and the faults of `as_simulated`, have begun already.
            Fault::Isolate { .. }
            | Fault::Split { .. }
            | Fault::SplitZones { .. }
            | Fault::Ring { .. }
            | Fault::Bridge { .. }
            | Fault::OneWay { .. }
            | Fault::Clog { .. } => {}
            _ if as_simulated(fault).is_some() => {}
            _ => self.apply_disk_fault(cluster, fault),
        }
    }

    /// Begins a fault that strikes the data of a machine.
    fn apply_disk_fault(&mut self, cluster: &mut SimulatedCluster, fault: &Fault) {
        match *fault {
            Fault::FailWrites { node, .. }
            | Fault::RotTable { node, .. }
            | Fault::RotValue { node, .. }
            | Fault::Misplace { node, .. }
            | Fault::RotLog { node, .. }
                if !self.may_damage_disk(cluster, node as usize) => {}
            Fault::FillDisk { node, .. } => {
                for Store { disk, .. } in &cluster.machines[node as usize].stores {
                    disk.limit(Some(disk.used_bytes()));
                }
                self.tell_free_disk(cluster, node as usize, 0);
            }
            Fault::FailWrites { node, count, .. } => {
                // Recovery may take the rest of a partly written batch for damage.
                self.on_damaged(cluster, node as usize);
                struck(cluster, node as usize).disk.fail_writes(count);
            }
            Fault::FailSyncs { node, count, .. } => {
                struck(cluster, node as usize).disk.fail_syncs(count);
            }
            Fault::FailReads { node, count } => {
                struck(cluster, node as usize).disk.fail_reads(count);
            }
            Fault::FailFlushes { node, count } => {
                struck(cluster, node as usize).tables.fail_flushes(count);
            }
            Fault::Flush { node } => cluster.rotate(node as usize),
            Fault::RotTable { node, table, key } => {
                self.rot(cluster, node as usize, table, key, |tables, key| tables.damage(key));
                self.rot_fragment(cluster, node as usize, key as usize);
            }
            Fault::RotValue { node, table, key } => {
                self.rot_value(cluster, node as usize, table, key)
            }
            Fault::Misplace { node, table, key } => {
                let other = self.planned_key(table, key + 1);
                self.rot(cluster, node as usize, table, key, |tables, key| {
                    if let Some(other) = &other {
                        tables.misplace(key, other.bytes());
                    }
                });
            }
            Fault::RotLog { node, permille, bit } => {
                self.rot_log(cluster, node as usize, permille, bit)
            }
            Fault::Copy { node } => {
                let data = cluster.machines[node as usize].copy();
                self.histories[node as usize].copy =
                    Some(Copy { made_us: cluster.time_us(), data });
            }
            Fault::Restore { node, .. } => {
                let node = node as usize;
                self.take_down(cluster, node, true);
                if self.may_lose_disk(cluster, node)
                    && let Some(copy) = self.histories[node].copy.take()
                {
                    self.lose_data(cluster, node, Some(copy.data));
                }
            }
            Fault::Wipe { node, .. } => {
                let node = node as usize;
                self.take_down(cluster, node, true);
                if self.may_lose_disk(cluster, node) {
                    self.lose_data(cluster, node, None);
                }
            }
            _ => unreachable!("not a fault of a disk: {fault:?}"),
        }
    }

    /// Replaces the data of a machine by a copy, or wipes it. If it has several shards, half of the losses strike only one.
    fn lose_data(&mut self, cluster: &mut SimulatedCluster, node: usize, copy: Option<DiskCopy>) {
        let (index, is_partial) =
            (struck_index(cluster, node), (cluster.time_us() / 7_000) % 2 == 1);
        let machine = &mut cluster.machines[node];
        let shard = machine.count().all().nth(index).filter(|it| is_partial && !it.is_whole());
        match (shard, copy) {
            (Some(_), copy) => machine.lose_shard(index, copy),
            (None, Some(copy)) => machine.restore(copy),
            (None, None) => machine.wipe(),
        }
        self.on_disk_lost(cluster, At { node, shard: shard.unwrap_or(ShardId::WHOLE) });
    }

    /// Ends a planned fault, unless it has ended already.
    pub(super) fn end_fault(&mut self, cluster: &mut SimulatedCluster, at: usize) {
        let Some(count) = self.lasting.remove(&at) else { return };
        let fault = self.fault(at);
        cluster.log(|| format!("FAULT ENDS {fault:?}"));
        self.change_blocks(cluster, &fault, count, false);
        // A pause ends by itself. Another one may have made it longer.
        if let Some(simulated) =
            as_simulated(&fault).filter(|_| !matches!(fault, Fault::Pause { .. }))
        {
            cluster.heal(simulated, self);
        }
        match fault {
            Fault::Crash { node, .. }
            | Fault::Tear { node, .. }
            | Fault::Restore { node, .. }
            | Fault::Wipe { node, .. } => {
                let node = node as usize;
                // A tear that still waits at this machine must not strike the next process.
                cluster.heal(simulated::Fault::Tear { node, operations: 0 }, self);
                self.histories[node].down -= 1;
                self.start(cluster, node);
            }
            Fault::Sleep { .. } => {
                for node in 0..self.histories.len() {
                    cluster.heal(simulated::Fault::Pause { node, for_us: 0 }, self);
                }
            }
            Fault::SplitDatacenters { .. } => self.end_cut(),
            Fault::FailDirectory { node, is_replaced, .. } => {
                self.mend_directory(cluster, (node as usize, at), is_replaced);
            }
            Fault::FillDisk { node, .. } => {
                cluster.machines[node as usize].stores.iter().for_each(|it| it.disk.limit(None));
                self.tell_free_disk(cluster, node as usize, 900);
            }
            // Like a service manager, the simulator restarts a node whose disk has failed. The disk
            // works again.
            Fault::FailWrites { node, .. } | Fault::FailSyncs { node, .. } => {
                for Store { disk, .. } in &cluster.machines[node as usize].stores {
                    disk.fail_writes(0);
                    disk.fail_syncs(0);
                }
                self.restart_poisoned(cluster, node as usize);
            }
            _ => {}
        }
    }

    /// Restarts a node whose disk has failed. Data that was not synced may be lost.
    pub(super) fn restart_poisoned(&mut self, cluster: &mut SimulatedCluster, node: usize) {
        if cluster.machines[node].has_failed() {
            self.crash(cluster, node, true);
            self.start(cluster, node);
        }
    }

    /// Ends a process, and keeps the node down until the fault ends.
    fn take_down(&mut self, cluster: &mut SimulatedCluster, node: usize, power: bool) {
        self.histories[node].down += 1;
        self.crash(cluster, node, power);
        cluster.machines[node].layout.peer_version = PEER_VERSION;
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
    /// schedule. If there is a table with a schema, odd numbers mean its keys. In a table with lanes, half of the numbers
    /// mean the state of a lane.
    fn planned_key(&self, table: u32, key: u32) -> Option<StoredKey> {
        let of_items = self.items.table.filter(|_| key % 2 == 1);
        let table = of_items.or(self.tables.current(table))?;
        self.lane_key(table).filter(|_| key % 4 >= 2).or_else(|| self.stored_key(table, key))
    }

    /// Damages what the sorted tables hold of a key.
    fn rot(
        &mut self,
        cluster: &mut SimulatedCluster,
        node: usize,
        table: u32,
        key: u32,
        harm: impl FnOnce(&TwinTables, &[u8]),
    ) {
        let Some(key) = self.planned_key(table, key) else { return };
        harm(&cluster.machines[node].store_of(key.token()).tables, key.bytes());
        self.on_damaged(cluster, node);
    }

    /// Damages one of the fragments that a machine holds, if it has any.
    fn rot_fragment(&mut self, cluster: &mut SimulatedCluster, node: usize, number: usize) {
        let keys = self.histories[node]
            .durable
            .keys()
            .filter_map(|key| StoredKey::from_bytes(key.clone()).ok());
        let fragments =
            Vec::from_iter(keys.filter(|key| self.tables.seat_of(key.table()).is_some()));
        if let Some(key) = fragments.iter().cycle().nth(number) {
            cluster.machines[node].store_of(key.token()).tables.damage(key.bytes());
            self.on_damaged(cluster, node);
        }
    }

    /// Damages the newest out-of-line value that a replica holds for a key.
    fn rot_value(&mut self, cluster: &mut SimulatedCluster, node: usize, table: u32, key: u32) {
        let Some(key) = self.planned_key(table, key) else { return };
        let index = cluster.machines[node].count().shard_of(key.token()).index();
        let Some(process) = &mut cluster.machines[node].process else { return };
        let worker = &mut process.shards[index].worker;
        let Found::Set(set) = worker.reader.read(&key) else { return };
        let set = codec::decode(&set).expect("the store has verified it");
        let Some(dot) = set.out_of_line().last().map(|version| version.dot) else { return };
        // Flush first: only values on disk can be damaged.
        worker.writer.rotate();
        if worker.maintainer.flush().is_ok() {
            cluster.machines[node].stores[index].tables.damage(key.value_key(dot).bytes());
            self.on_damaged(cluster, node);
        }
    }

    /// Flips a bit in a used part of the commit log.
    fn rot_log(&mut self, cluster: &mut SimulatedCluster, node: usize, permille: u64, bit: u8) {
        let disk = struck(cluster, node).disk.clone();
        // Nothing reads the files of released segments.
        let is_read = |path: &String| {
            path.starts_with("log/") && path != "log/dropped" && path != "log/retired"
        };
        let paths: Vec<String> = disk.paths().into_iter().filter(is_read).collect();
        let Some(path) = paths.get(permille as usize % paths.len().max(1)) else { return };
        // Segments are preallocated, so a file may end with zeros that nothing reads.
        let content = disk.content(path).unwrap_or_default();
        let used = content.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1) as u64;
        if used > 0 {
            disk.flip_bit(path, used * permille / 1_000, bit);
            self.on_damaged(cluster, node);
        }
    }

    /// Begins or ends the blocks of a partition, which is among the first `count` machines.
    fn change_blocks(
        &mut self,
        cluster: &mut SimulatedCluster,
        fault: &Fault,
        count: usize,
        blocked: bool,
    ) {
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
                let block = simulated::Fault::Block { from, to };
                if blocked { cluster.inject(block, self) } else { cluster.heal(block, self) }
            }
        }
    }

    /// Ends all faults. Disks and clocks work again, nodes that are down start, and gossip reports
    /// every node as alive.
    pub(super) fn end_all_faults(&mut self, cluster: &mut SimulatedCluster) {
        self.moments.end();
        for at in Vec::from_iter(self.lasting.keys().copied()) {
            self.end_fault(cluster, at);
        }
        for node in 0..self.histories.len() {
            cluster.heal(simulated::Fault::JumpClock { node, by_ms: 0 }, self);
            for Store { disk, tables } in &cluster.machines[node].stores {
                disk.limit(None);
                disk.fail_reads(0);
                tables.fail_flushes(0);
            }
            cluster.machines[node].layout.waits_for_flushes = true;
            self.restart_poisoned(cluster, node);
            self.start(cluster, node);
        }
        for node in 0..self.histories.len() {
            let runs = |about: &usize| self.histories[*about].standing == Standing::Inside;
            let others = (0..self.histories.len()).filter(|about| *about != node);
            for about in others.filter(runs).collect::<Vec<_>>() {
                cluster.notify(node, CoreEvent::SeemsAlive { node: node_id(about) });
            }
        }
    }
}

/// Chooses the shard whose store gets a disk fault. The choice depends on the time, so that faults reach all shards.
fn struck(cluster: &SimulatedCluster, node: usize) -> &Store {
    &cluster.machines[node].stores[struck_index(cluster, node)]
}

pub(super) fn struck_index(cluster: &SimulatedCluster, node: usize) -> usize {
    (cluster.time_us() / 1_000) as usize % cluster.machines[node].stores.len()
}

/// The fault of the simulated cluster that a planned fault consists of, if there is exactly one.
fn as_simulated(fault: &Fault) -> Option<simulated::Fault> {
    use simulated::Fault as Simulated;
    let at = |node: u32| node as usize;
    Some(match *fault {
        Fault::Tear { node, operations, .. } => Simulated::Tear { node: at(node), operations },
        Fault::Pause { node, for_ms } => {
            Simulated::Pause { node: at(node), for_us: for_ms * 1_000 }
        }
        Fault::Break { one, two } => Simulated::Break { one: at(one), two: at(two) },
        Fault::Echo { from, to } => Simulated::Echo { from: at(from), to: at(to) },
        Fault::Slow { one, two, more_us, .. } => {
            Simulated::Slow { one: at(one), two: at(two), more_us }
        }
        Fault::CutClients { node, .. } => Simulated::CutClients { node: at(node) },
        Fault::JumpClock { node, by_ms } => Simulated::JumpClock { node: at(node), by_ms },
        Fault::StrobeClock { node, by_ms, .. } => Simulated::StrobeClock { node: at(node), by_ms },
        Fault::SlowDisk { node, more_us, .. } => Simulated::SlowDisk { node: at(node), more_us },
        Fault::HangDisk { node, .. } => Simulated::HangDisk { node: at(node) },
        Fault::SlowReads { .. } => Simulated::SlowReads,
        _ => return None,
    })
}
