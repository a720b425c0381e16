//! Data directories that fail while the other shards of their node go on, and the check that a stopped shard stores nothing
//! (invariant 47).

use quoit_core::StorageRequest;
use quoit_simulated_cluster::{At, Fault, SimulatedCluster};

use super::World;
use super::faults::struck_index;

impl World {
    /// Lets the directory of one shard fail, for the planned fault with this index. In half of the cases its syncs fail first; in the
    /// others it just disappears.
    pub(super) fn fail_directory(
        &mut self,
        cluster: &mut SimulatedCluster,
        node: usize,
        fault: usize,
    ) {
        let index = struck_index(cluster, node);
        let at = cluster.shards_of(node).nth(index).expect("it is the index of a shard");
        if at.shard.is_whole() || self.histories[node].failed_directory.is_some() {
            return;
        }
        if fault.is_multiple_of(2) {
            cluster.machines[node].stores[index].disk.fail_syncs(1);
        }
        self.histories[node].failed_directory = Some((fault, at.shard));
        cluster.inject(Fault::FailDirectory { at }, self);
    }

    /// Restarts the node with a directory that works, if the planned fault with this index has struck.
    pub(super) fn mend_directory(
        &mut self,
        cluster: &mut SimulatedCluster,
        (node, fault): (usize, usize),
        is_replaced: bool,
    ) {
        let history = &mut self.histories[node];
        let Some((_, shard)) = history.failed_directory.take_if(|it| it.0 == fault) else { return };
        let machine = &cluster.machines[node];
        let (failed, has_failed_syncs) = (machine.failed_shards(), machine.has_failed());
        failed.iter().for_each(|it| machine.stores[it.index()].disk.fail_syncs(0));
        self.crash(cluster, node, has_failed_syncs);
        cluster.heal(Fault::FailDirectory { at: At { node, shard } }, self);
        if is_replaced && self.may_lose_disk(cluster, node) {
            for shard in failed {
                cluster.machines[node].lose_shard(shard.index(), None);
                self.on_disk_lost(cluster, At { node, shard });
            }
        }
        self.start(cluster, node);
    }

    /// Checks a request to the store of a shard that was stopped from its start on. In a real node, that store is an empty one.
    pub(super) fn check_stopped(&mut self, at: At, request: &StorageRequest) {
        if self.histories[at.node].started_without.contains(&at.shard) {
            // These neither read nor change a key.
            let is_harmless = matches!(
                request,
                StorageRequest::Figures
                    | StorageRequest::Due { .. }
                    | StorageRequest::FlagTables(_)
                    | StorageRequest::SyncTables(_)
            );
            self.checks
                .stopped
                .expect(is_harmless, || format!("{at} has no disk, and asks for {request:?}"));
        }
    }
}
