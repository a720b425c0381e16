//! The life of the nodes: starts, crashes, pauses, and copies of their disks.

use std::sync::Arc;

use quoit_core::handshake::Genesis;
use quoit_core::record::RECORD_FILE;
use quoit_core::{CoreConfig, Event, NodeCore};
use quoit_ring::NodeId;
use quoit_storage::disk::Disk;
use quoit_storage::small_file::SmallFile;
use quoit_storage::twin::disk::TwinDisk;
use quoit_storage::twin::engine::TwinTables;

use super::storage::Worker;
use super::{Machine, Process, World};

/// A copy of a machine's disk.
pub struct Copy {
    disk: TwinDisk,
    tables: TwinTables,
    starts: u64,
}

impl World {
    /// Starts the node of a new machine, which has joined the cluster. It gets the cluster record from a contact, whose
    /// record has it as a member.
    pub fn add(&mut self, id: NodeId, contact: NodeId) {
        let file = |machine: &Machine| {
            let disk: Arc<dyn Disk> = Arc::new(machine.disk.clone());
            SmallFile::new(disk, RECORD_FILE)
        };
        let seed = self.random.draw();
        let contact = &self.machines[&contact];
        let record = file(contact).load().expect("loads").expect("the contact has a record");
        let machine = Machine::new(seed, contact.configure);
        file(&machine).save(&record.bytes).expect("the disk is well");
        assert!(self.machines.insert(id, machine).is_none(), "{id} is new");
        self.start(id);
    }

    /// What the configuration of a node says about the initial members. A member that joined later knows only itself.
    fn genesis_of(&self, id: NodeId) -> Genesis {
        let mut genesis = self.genesis.clone();
        if genesis.members.iter().all(|member| member.id != id) {
            genesis.members.truncate(1);
            genesis.members[0].id = id;
        }
        genesis
    }

    /// Starts a node that is not running, and connects it.
    pub fn start(&mut self, id: NodeId) {
        self.lives += 1;
        let (life, seed) = (self.lives, self.random.draw());
        let genesis = self.genesis_of(id);
        let machine = self.machines.get_mut(&id).expect("a node of this world");
        assert!(machine.process.is_none(), "{id} runs already");
        machine.starts += 1;
        let mut config = CoreConfig::new(id, genesis, seed);
        config.boot_count = machine.starts;
        config.repair_interval_ms = 0;
        config.hint_bytes_max = 0;
        config.scrub_period_ms = 0;
        (machine.configure)(&mut config);
        let (worker, recovered) = Worker::open(id, machine, self.genesis.vnodes, seed);
        let core = NodeCore::new(config, recovered, self.now(id));
        let process = Process { core, worker, life, tick_at: None };
        self.machines.get_mut(&id).expect("it is there").process = Some(process);
        self.handle(id, Event::Tick);
        self.connect_all();
    }

    /// Ends a node's process. With `power`, its machine loses power, and unsynced writes may be lost.
    pub fn crash(&mut self, id: NodeId, power: bool) {
        let machine = self.machines.get_mut(&id).expect("a node of this world");
        machine.process = None;
        machine.paused_until_us = 0;
        machine.held.clear();
        if power {
            machine.disk.crash();
            machine.boot.0 += 1;
        } else {
            machine.disk.kill()
        }
        for other in self.ids() {
            self.disconnect(id, other);
        }
    }

    /// Ends a node's process and gives its machine an empty disk.
    pub fn wipe(&mut self, id: NodeId) {
        if self.is_running(id) {
            self.crash(id, false);
        }
        let disk = TwinDisk::new(self.random.draw());
        let machine = self.machines.get_mut(&id).expect("a node of this world");
        (machine.disk, machine.tables, machine.starts) = (disk, TwinTables::new(), 0);
    }

    /// Copies a node's disk.
    pub fn copy(&self, id: NodeId) -> Copy {
        let machine = &self.machines[&id];
        let (disk, tables) = (machine.disk.copy(), machine.tables.copy());
        Copy { disk, tables, starts: machine.starts }
    }

    /// Ends a node's process and replaces its disk by a copy.
    pub fn restore(&mut self, id: NodeId, copy: &Copy) {
        if self.is_running(id) {
            self.crash(id, false);
        }
        let machine = self.machines.get_mut(&id).expect("a node of this world");
        let Copy { disk, tables, starts } = copy;
        (machine.disk, machine.tables, machine.starts) = (disk.copy(), tables.copy(), *starts);
        machine.disk.kill();
    }

    /// Stops a process for a while. It does nothing meanwhile, but its connections stay open.
    pub fn pause(&mut self, id: NodeId, milliseconds: u64) {
        let until = self.time_us + milliseconds * 1_000;
        let machine = self.machines.get_mut(&id).expect("a node of this world");
        machine.paused_until_us = machine.paused_until_us.max(until);
    }

    /// Sets the error of a node's wall clock.
    pub fn skew(&mut self, id: NodeId, milliseconds: i64) {
        self.machines.get_mut(&id).expect("a node of this world").skew_ms = milliseconds;
    }
}
