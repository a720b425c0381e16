//! The life of the nodes: starts, crashes, pauses, and copies of their disks.

use std::sync::Arc;

use quoit_core::handshake::Genesis;
use quoit_core::record::{RECORD_FILE, StateError, load_record};
use quoit_ring::{ClusterRecord, NodeId};
use quoit_simulated_cluster::{DiskCopy, Fault, Machine, index_of};
use quoit_storage::disk::Disk;
use quoit_storage::small_file::SmallFile;

use super::{World, machine_layout};

/// A copy of a machine's disk.
pub struct Copy {
    data: DiskCopy,
    boot_count: u64,
}

impl World {
    /// Starts the node of a new machine, which has joined the cluster. It gets the cluster record from a contact, whose
    /// record has it as a member.
    pub fn add(&mut self, id: NodeId, contact: NodeId) {
        assert!(!self.boot_counts.contains_key(&id), "{id} is new");
        let load = |name| Ok(document(self.machine(contact), name).peek());
        let record = load_record::<StateError>(load).expect("loads");
        self.start_with(id, &record.expect("the contact has a record"));
    }

    /// Starts a node with an empty disk that has got this record, by `quoit init` or by its name.
    pub fn start_with(&mut self, id: NodeId, record: &ClusterRecord) {
        let record = rmp_serde::to_vec(record).expect("plain data");
        self.boot_counts.entry(id).or_insert(0);
        while self.cluster.machines.len() <= index_of(id) {
            self.cluster.add_machine(machine_layout(self.genesis.vnodes));
        }
        document(self.machine(id), RECORD_FILE).save(&record).expect("the disk is well");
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
        *self.boot_counts.get_mut(&id).expect("a node of this world") += 1;
        let genesis = self.genesis_of(id);
        let started =
            self.watched(|cluster, watcher| cluster.start(index_of(id), genesis, watcher));
        started.expect("the store opens");
        self.connect_all();
    }

    /// Ends a node's process. With `power`, its machine loses power, and unsynced writes may be lost.
    pub fn crash(&mut self, id: NodeId, power: bool) {
        assert!(!power || self.is_running(id), "only a running node can lose its power");
        self.inject(Fault::Crash { node: index_of(id), power });
        for other in self.ids().into_iter().filter(|other| *other != id) {
            self.disconnect(id, other);
        }
    }

    /// Ends a node's process like [`World::crash`], and starts the node again at once.
    pub fn restart(&mut self, id: NodeId, power: bool) {
        self.crash(id, power);
        self.start(id);
    }

    /// Ends a node's process and gives its machine an empty disk.
    pub fn wipe(&mut self, id: NodeId) {
        self.crash(id, false);
        self.machine_mut(id).wipe();
        self.boot_counts.insert(id, 0);
    }

    /// Copies a node's disk.
    pub fn copy(&self, id: NodeId) -> Copy {
        Copy { data: self.machine(id).copy(), boot_count: self.boot_counts[&id] }
    }

    /// Ends a node's process and replaces its disk by a copy.
    pub fn restore(&mut self, id: NodeId, copy: &Copy) {
        self.crash(id, false);
        self.machine_mut(id).restore(copy.data.clone());
        self.boot_counts.insert(id, copy.boot_count);
    }

    /// Stops a process for a while. It does nothing meanwhile, but its connections stay open.
    pub fn pause(&mut self, id: NodeId, milliseconds: u64) {
        self.inject(Fault::Pause { node: index_of(id), for_us: milliseconds * 1_000 });
    }

    /// Makes each sync of a node's disk take longer by this time.
    pub fn slow_down_disk(&mut self, id: NodeId, milliseconds: u64) {
        self.inject(Fault::SlowDisk { node: index_of(id), more_us: milliseconds * 1_000 });
    }

    /// Lets a node's disk do one read and one write in this time.
    pub fn weaken_disk(&mut self, id: NodeId, milliseconds: u64) {
        self.inject(Fault::WeakDisk { node: index_of(id), request_us: milliseconds * 1_000 });
    }

    /// Makes the saving of each record and vote take longer by this time.
    pub fn slow_down_documents(&mut self, id: NodeId, milliseconds: u64) {
        self.inject(Fault::SlowDocuments { node: index_of(id), more_us: milliseconds * 1_000 });
    }

    /// Lets a node need this time for each event.
    pub fn slow_down_processor(&mut self, id: NodeId, event_us: u64) {
        self.inject(Fault::SlowProcessor { node: index_of(id), event_us });
    }

    /// Sets the error of a node's wall clock.
    pub fn skew(&mut self, id: NodeId, milliseconds: i64) {
        self.inject(Fault::JumpClock { node: index_of(id), by_ms: milliseconds });
    }
}

fn document(machine: &Machine, name: &str) -> SmallFile {
    let disk: Arc<dyn Disk> = Arc::new(machine.stores[0].disk.clone());
    SmallFile::new(disk, name)
}
