//! Machines that join and leave the cluster.
//!
//! A new host asks its contacts for the cluster record, and starts its node when the record has this
//! node as a member. So does a member that has lost its disk. The phase before that
//! (`quoit serve` as a guest) is not simulated: the operator stages the join.

use std::collections::BTreeSet;
use std::sync::Arc;

use quoit_core::handshake::Genesis;
use quoit_core::record::RECORD_FILE;
use quoit_ring::layout::{Layout, Staged};
use quoit_ring::{ClusterRecord, VnodeIndex};
use quoit_simulated_cluster::{At, MachineLayout, SimulatedCluster, Store, ids_of, node_id};
use quoit_storage::disk::Disk;
use quoit_storage::layout::StoredKey;
use quoit_storage::small_file::SmallFile;

use super::World;
use super::history::{History, Standing};
use super::layout::{self, member};

/// Maximum time until a new host notices that it is a member.
const NOTICED_US: u64 = 1_500_000;
/// Pause before the next start of a node whose disk could not store the record.
const RETRY_US: u64 = 500_000;

impl World {
    /// Whether the node of a machine is a member in the newest record.
    pub(super) fn is_member(&self, node: usize) -> bool {
        self.record.as_ref().is_none_or(|record| record.member(node_id(node)).is_some())
    }

    /// Whether the configuration of a node has contacts instead of the initial members. Operators
    /// make this change when members have changed for the first time.
    fn has_contacts(&self, node: usize) -> bool {
        let have_changed = |record: &ClusterRecord| {
            let initial = self.genesis.members.iter().map(|member| member.id);
            !initial.eq(ids_of(record))
        };
        node >= self.genesis.members.len() || self.record.as_deref().is_some_and(have_changed)
    }

    /// What the configuration of a node says about the initial members. With contacts, the node
    /// knows only itself.
    pub(super) fn genesis_of(&self, node: usize) -> Genesis {
        let mut genesis = self.genesis.clone();
        if self.has_contacts(node) {
            genesis.members = vec![member(node, &self.schedule)];
        }
        genesis
    }

    /// Makes sure that a node with contacts has a cluster record before it starts. Returns whether
    /// it may start now.
    pub(super) fn fetch_record(&mut self, cluster: &mut SimulatedCluster, node: usize) -> bool {
        if !self.has_contacts(node) {
            return true;
        }
        let file = |store: &Store| {
            let disk: Arc<dyn Disk> = Arc::new(store.disk.clone());
            SmallFile::new(disk, RECORD_FILE)
        };
        // The start itself reports a damaged document.
        let files = cluster.machines[node].stores.iter().map(file);
        let lacking: Vec<SmallFile> = files.filter(|it| matches!(it.load(), Ok(None))).collect();
        if lacking.is_empty() {
            return true;
        }
        let newest = self.saved_record.as_ref().expect("a node with contacts joins a cluster");
        if newest.member(node_id(node)).is_none() {
            // The node was removed while its disk was lost.
            self.histories[node].standing = Standing::Gone;
            return false;
        }
        let document = rmp_serde::to_vec(newest).expect("plain data");
        let is_saved = lacking.iter().all(|file| file.save(&document).is_ok());
        if !is_saved {
            self.start_in(cluster, node, RETRY_US);
        }
        is_saved
    }

    /// Notes whether a node is to leave, and lets the new members of its record begin to run.
    pub(super) fn follow_members(
        &mut self,
        cluster: &mut SimulatedCluster,
        node: usize,
        record: &ClusterRecord,
    ) {
        let is_leaving = |layout: &Layout| layout.is_leaving(node_id(node));
        self.histories[node].was_leaving |= record.layout.as_ref().is_some_and(is_leaving);
        for at in 0..self.histories.len() {
            let history = &mut self.histories[at];
            if history.standing == Standing::Outside && record.member(node_id(at)).is_some() {
                history.standing = Standing::Inside;
                let delay_us = self.operator.delay_us(NOTICED_US);
                self.start_in(cluster, at, delay_us);
            }
        }
    }

    /// Tells a node the free part of its disk, in thousandths. Only learners need it.
    pub(super) fn tell_free_disk(
        &mut self,
        cluster: &mut SimulatedCluster,
        node: usize,
        permille: u16,
    ) {
        if let Some(process) = &mut cluster.machines[node].process
            && self.schedule.membership.is_planned()
        {
            process.shards.iter_mut().for_each(|it| it.core.set_free_disk(Some(permille)));
        }
    }

    /// Ends the process of a node that has left the cluster. It never starts again.
    pub(super) fn leave(&mut self, cluster: &mut SimulatedCluster, node: usize) {
        let is_member = self.is_member(node);
        self.checks.moves.expect(!is_member, || {
            format!("n{} has left, and is a member in the newest record", node + 1)
        });
        self.histories[node].standing = Standing::Gone;
        self.crash(cluster, node, false);
    }

    /// Adds a new machine in a datacenter, outside of the cluster.
    pub(super) fn add_machine(&mut self, cluster: &mut SimulatedCluster, datacenter: u32) {
        if let Some(datacenters) = &mut self.schedule.datacenters {
            datacenters.of_machines.push(datacenter);
        }
        let at = self.histories.len();
        self.schedule.machines.push(self.schedule.machines[0].clone());
        self.schedule.membership.outside += 1;
        self.histories.push(History::default());
        let waits_for_flushes = self.are_faults_over();
        cluster.add_machine(MachineLayout {
            waits_for_flushes,
            ..layout::machine(at, &self.schedule)
        });
    }

    /// Destroys a machine.
    pub(super) fn lose(&mut self, cluster: &mut SimulatedCluster, node: usize) {
        cluster.log(|| format!("n{} is lost for good", node + 1));
        self.histories[node].standing = Standing::Gone;
        self.crash(cluster, node, true);
    }

    /// Whether the data of a member is being given up. Until others have all of it, no further data
    /// may be lost.
    pub(super) fn is_removing(&self) -> bool {
        let layout = self.record.as_ref().and_then(|record| record.layout.as_ref());
        let is_removal = |staged: &Staged| matches!(staged, Staged::Remove(_));
        self.operator.is_removing()
            || layout.is_some_and(|it| !it.dead.is_empty() || it.staged.iter().any(is_removal))
    }

    /// Records that the core has the store distrust some virtual nodes. Their keys cannot be read
    /// for a while, and may be deleted.
    pub(super) fn on_distrusted(&mut self, node: usize, vnodes: &[VnodeIndex]) {
        let vnodes: BTreeSet<VnodeIndex> = vnodes.iter().copied().collect();
        self.forget_durable(node, &vnodes);
        self.histories[node].untrusted.extend(vnodes);
    }

    /// Checks that a former owner deletes keys only where its store distrusts them. Otherwise a later
    /// record could make the node an owner that is trusted, but empty.
    pub(super) fn check_forgotten(
        &mut self,
        cluster: &SimulatedCluster,
        at: At,
        vnodes: &BTreeSet<VnodeIndex>,
    ) {
        let distrusted = cluster.shard(at).worker.reader.distrusted();
        let trusted = vnodes.iter().find(|vnode| distrusted.iter().all(|(it, _)| it != *vnode));
        self.checks.losses.verdict.expect(trusted.is_none(), || {
            format!("{at} deletes keys of {trusted:?}, which its store trusts")
        });
    }

    /// Records that the store trusts a virtual node again, unless that holds only for some of its tables.
    pub(super) fn on_trusted(
        &mut self,
        cluster: &SimulatedCluster,
        node: usize,
        vnode: VnodeIndex,
    ) {
        if !self.distrusted_by(cluster, node).contains(&vnode) {
            self.histories[node].untrusted.remove(&vnode);
        }
    }

    /// After a start: forgets what the store had reported of the virtual nodes that it distrusted then, and still does.
    /// Reports about virtual nodes that became distrusted only at this start, after a power failure, are kept.
    pub(super) fn forget_untrusted(&mut self, cluster: &SimulatedCluster, node: usize) {
        let distrusted = self.distrusted_by(cluster, node);
        let before = std::mem::replace(&mut self.histories[node].untrusted, distrusted.clone());
        self.forget_durable(node, &(&distrusted & &before));
    }

    /// The virtual nodes that the store of a running node distrusts, for some or all tables.
    fn distrusted_by(&self, cluster: &SimulatedCluster, node: usize) -> BTreeSet<VnodeIndex> {
        let process = cluster.machines[node].process.as_ref().expect("the process runs");
        process.distrusted().map(|(vnode, _)| vnode).collect()
    }

    fn forget_durable(&mut self, node: usize, vnodes: &BTreeSet<VnodeIndex>) {
        let count = self.genesis.vnodes;
        self.histories[node].durable.retain(|key, _| {
            let key = StoredKey::from_bytes(key.clone()).expect("the store returned this key");
            !vnodes.contains(&count.vnode_of(key.token()))
        });
    }
}
