//! The operator's splits of the shards, and the check that each shard keeps only its own keys (invariant 46).

use quoit_core::ConnectionId;
use quoit_protocol::members::{ChangeMembers, MembersChange};
use quoit_ring::{HybridTime, ShardCount, VnodeIndex};
use quoit_simulated_cluster::{At, Shard, SimulatedCluster};
use quoit_storage::digest::leaves_of;

use super::World;
use super::history::Standing;
use crate::plan::stream;

/// The connection on which splits are requested. The operator does not wait for the answers.
pub(super) const SPLITTER: ConnectionId = ConnectionId(u64::MAX - 2);
/// Deadline of a request, and pause before the next one.
const REQUEST_MS: u32 = 1_000;
/// Maximum number of requests for a split during the load. Each is refused while a member is away.
const REQUESTS_MAX: u32 = 8;
/// Maximum number of requests for the split before the load.
const FIRST_REQUESTS_MAX: u32 = 60;
/// Maximum time in which the shards remove the keys of the others, in seconds.
const CLEANED_S: u32 = 120;

impl World {
    /// Gives the cluster its first number of shards. Returns whether all members have split in time.
    pub(super) fn begin_shards(&mut self, cluster: &mut SimulatedCluster) -> bool {
        let Some(count) = self.schedule.extras.shards.map(|it| it.first) else { return true };
        let is_pending = |world: &Self, cluster: &SimulatedCluster| {
            let machines = cluster.machines.iter().zip(&world.histories);
            let mut inside = machines.filter(|(_, it)| it.standing == Standing::Inside);
            inside.any(|(machine, _)| {
                let cores = machine.process.iter().flat_map(|it| it.cores());
                cores.filter(|core| core.incarnation().is_some()).count() != count.get()
            })
        };
        (0..FIRST_REQUESTS_MAX).any(|_| {
            self.ask_for_split(cluster, count, 0);
            self.run_while(cluster, u64::from(REQUEST_MS) * 1_000, is_pending)
        })
    }

    /// Plans the split during the load.
    pub(super) fn plan_split(&mut self, cluster: &mut SimulatedCluster) {
        if let Some((at_ms, count)) = self.schedule.extras.shards.and_then(|it| it.split) {
            self.plan(cluster, at_ms, move |world, cluster| {
                world.ask_for_split(cluster, count, REQUESTS_MAX)
            });
        }
    }

    /// Asks any node for a number of shards, and again up to `repeats` times, until the record has it.
    pub(super) fn ask_for_split(
        &mut self,
        cluster: &mut SimulatedCluster,
        count: ShardCount,
        repeats: u32,
    ) {
        // A split starts all nodes again, which the final phase must not meet.
        if self.are_faults_over() || self.newest_record().shard_count() >= count {
            return;
        }
        let (running, request) = (cluster.running_nodes(), cluster.new_id());
        let at = stream(self.schedule.seed, "splitter", request).below(running.len() as u64);
        if let Some(&node) = running.get(at as usize) {
            let change = MembersChange::Shards(count);
            let message = ChangeMembers { change, deadline_ms: REQUEST_MS }.into();
            cluster.notify(node, cluster.request_event((SPLITTER, request), message));
        }
        if repeats > 0 {
            self.plan_in(cluster, u64::from(REQUEST_MS) * 1_000, move |world, cluster| {
                world.ask_for_split(cluster, count, repeats - 1)
            });
        }
    }

    /// Checks that all members have the same number of shards, and that none of these keeps keys of another one.
    pub(super) fn check_shards(&mut self, cluster: &mut SimulatedCluster) {
        let left = self.wait_until_gone(cluster, CLEANED_S, Self::foreign_keys);
        self.checks
            .shards
            .expect(left.is_none(), || format!("keys of another shard stay: {left:?}"));
        let members = (0..self.histories.len()).filter(|node| self.is_member(*node));
        let counts: Vec<ShardCount> = members.map(|node| cluster.machines[node].count()).collect();
        let wanted = self.newest_record().shard_count();
        self.checks
            .shards
            .expect(counts.iter().all(|it| *it == counts[0] && *it >= wanted), || {
                format!("the members have {counts:?} shards, and the record wants {wanted}")
            });
    }

    /// A shard that has keys of a virtual node of another shard. The digests of damaged disks may count keys that are not there.
    fn foreign_keys(&self, cluster: &SimulatedCluster) -> Option<(At, VnodeIndex)> {
        let shards = cluster.running_shards().into_iter();
        shards.filter(|at| !self.histories[at.node].is_damaged).find_map(|at| {
            let mut foreign = at.shard.foreign_vnodes(self.genesis.vnodes);
            Some((at, foreign.find(|vnode| holds_keys(cluster.shard(at), *vnode))?))
        })
    }
}

/// Whether the digests of a shard's store show any key in a virtual node.
pub(super) fn holds_keys(shard: &Shard, vnode: VnodeIndex) -> bool {
    let writer = &shard.worker.writer;
    let (digests, leaves) = (writer.digests(), leaves_of(writer.vnode_count(), vnode));
    digests.placements().any(|placement| {
        digests.leaves(placement, leaves.clone(), HybridTime::ZERO).iter().any(|leaf| *leaf != 0)
    })
}
