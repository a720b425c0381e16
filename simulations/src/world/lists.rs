//! Looks for acknowledged writes in the stores of the present owners: see
//! [`crate::invariants::lists`].

use quoit_protocol::Written;
use quoit_ring::{ConflictPolicy, NodeId, Placement};
use quoit_simulated_cluster::{SimulatedCluster, index_of};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::Found;
use quoit_storage::version::{Actor, Dot};

use super::World;
use super::exposure::Loss;
use crate::invariants::{knows, lists};
use crate::plan::Operation;

impl World {
    /// Notes which joint configurations all owners follow, after a node has followed a record.
    pub(super) fn note_followed_joint(&mut self, cluster: &SimulatedCluster) {
        let Some(record) = &self.record else { return };
        for it in record.running_moves().filter(|it| it.is_joint) {
            let follows = |node: NodeId| {
                let process = cluster.machines[index_of(node)].process.as_ref();
                let followed = process.and_then(|process| process.of_vnode(it.vnode).core.record());
                followed.is_some_and(|own| own.configuration(it.vnode) == it.configuration)
            };
            if record.primaries(it.vnode, u8::MAX).all(follows)
                && let Some(joint) = self.moments.joint.get_mut(&(it.vnode, it.configuration))
            {
                joint.followed_us.get_or_insert(cluster.time_us());
            }
        }
    }

    /// Checks on how many owners a write is durable that was just acknowledged.
    pub(super) fn check_lists(
        &mut self,
        cluster: &SimulatedCluster,
        operation: &Operation,
        written: &Written,
    ) {
        let Some(record) = self.record.as_ref() else { return };
        let plan = self.tables.plan(operation.table);
        // A removed member that reaches no other node goes on to acknowledge writes for which it is enough.
        let may_be_left_behind = self.losses.contains(&Loss::RunningMember)
            && self.ledger.may_have_lost(operation.table);
        if plan.sloppy || self.expects_loss() || may_be_left_behind {
            return;
        }
        let placement = self.tables.placement(operation.table);
        let Some(key) = self.stored_key(operation.table, operation.key) else { return };
        let vnode = record.vnodes.vnode_of(key.token());
        let dot = Dot { time: written.dot.1, actor: Actor(written.dot.0) };
        let began_us = self.ledger.began_us(operation.id);
        let has = |node: NodeId| {
            self.may_have(cluster, node, &key, (placement, plan.policy), dot, began_us)
        };
        let count = |nodes: &[NodeId]| nodes.iter().filter(|node| has(**node)).count();
        let old: Vec<NodeId> = record.primaries(vnode, placement).collect();
        if let Some(place) = self.ledger.place_of_write(operation.id) {
            let held = self.held_by_datacenter(&old, has);
            if held.iter().all(|it| it.datacenter != place.datacenter) {
                // The datacenter was removed since, so others have the write.
                return;
            }
            return self.checks.lists.expect(place.allows(&held), || {
                format!("{operation:?} at {place:?} with {dot:?} is on {held:?}")
            });
        }
        let mut found = vec![(count(&old), old)];
        if let Some(both) = record.joint_lists(vnode, placement) {
            let joint = self.moments.joint.get(&(vnode, record.configuration(vnode)));
            let followed_us = joint.and_then(|joint| joint.followed_us);
            if followed_us.is_some_and(|since_us| since_us < began_us) {
                found.push((count(&both.new), both.new));
            }
        }
        // The numbers of the plan say nothing about several datacenters. There a `register` table needs a majority.
        let needs_majority = (self.schedule.datacenters.is_some()
            && plan.policy == ConflictPolicy::Register)
            || self.tables.is_rescaled(operation.table);
        let write = plan.write;
        for (count, nodes) in found {
            let required = match needs_majority {
                true => (nodes.len() / 2 + 1) as u8,
                false => write,
            };
            lists::check(&mut self.checks.lists, (count, required), || {
                format!("{operation:?} with {dot:?}, owners {nodes:?}")
            });
        }
    }

    /// Whether a replica has a write, or nobody can tell because it is down or has lost data.
    fn may_have(
        &self,
        cluster: &SimulatedCluster,
        node: NodeId,
        key: &StoredKey,
        (placement, policy): (Placement, ConflictPolicy),
        dot: Dot,
        since_us: u64,
    ) -> bool {
        let history = &self.histories[index_of(node)];
        let Some(process) = &cluster.machines[index_of(node)].process else { return true };
        // After a restart, nobody knows what a learner has acknowledged before.
        if history.has_lost_data() || process.started_us >= since_us {
            return true;
        }
        let reader = process.reader(key.token());
        let floor = reader.floor_at(key.bytes());
        let stored = match reader.for_placement(placement).read(key) {
            Found::Set(bytes) => Some(bytes),
            Found::Unreadable => None,
        };
        let sets = [stored.as_ref(), history.durable.get(key.bytes())];
        dot.time <= floor
            || sets.into_iter().flatten().any(|bytes| {
                let set = codec::decode(bytes).expect("the store has verified it");
                knows(&set, dot, policy)
            })
    }
}
