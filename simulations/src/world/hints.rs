//! Observes hints for the checker of invariant 11: which hints are deleted, what their targets have
//! accepted, and whether all hints are delivered at the end.

use std::collections::BTreeMap;

use quoit_core::HintChanges;
use quoit_core::peer::{HandOver, Pushed};
use quoit_ring::{ClusterRecord, NodeId};
use quoit_simulated_cluster::{At, SimulatedCluster, index_of, node_id};
use quoit_storage::codec;
use quoit_storage::layout::{HintKind, StoredKey};
use quoit_storage::store::Found;
use quoit_storage::version::SiblingSet;

use super::World;
use crate::invariants::hints;

/// Maximum time for the delivery of all hints at the end, in seconds.
const DELIVERED_S: u32 = 200;

/// Handovers without an answer yet, by holder, target and request number.
pub(super) type UnansweredHandOvers = BTreeMap<(usize, usize, u64), HandOver>;
/// For each holder, target and key: the set that the target accepted last, and when.
pub(super) type AcceptedHandOvers = BTreeMap<(usize, NodeId, StoredKey), (SiblingSet, u64)>;

impl World {
    /// Records that a handover is sent.
    pub(super) fn on_hand_over_sent(&mut self, which: (usize, usize, u64), message: &HandOver) {
        self.unanswered_hand_overs.insert(which, message.clone());
    }

    /// Records the answer to a handover. The set is taken from the message that was answered,
    /// because a newer one for the same key may have been sent since.
    pub(super) fn on_hand_over_answered(
        &mut self,
        cluster: &SimulatedCluster,
        which: (usize, usize, u64),
        answer: &Pushed,
    ) {
        let Some(message) = self.unanswered_hand_overs.remove(&which) else { return };
        let taken_in = answer.result.as_deref().unwrap_or_default();
        for ((key, (set, _)), _) in message.rows.iter().zip(taken_in).filter(|(_, taken)| **taken) {
            let key = StoredKey::from_bytes(key.clone()).expect("nodes send valid keys");
            let set = codec::decode(set).expect("nodes send valid sets");
            let sent = (set, cluster.time_us());
            self.accepted_hand_overs.insert((which.0, node_id(which.1), key), sent);
        }
    }

    /// Checks the hints that a node deletes as delivered.
    pub(super) fn check_hints(
        &mut self,
        cluster: &SimulatedCluster,
        at: At,
        changes: &HintChanges,
    ) {
        let node = at.node;
        for hint in &changes.delivered {
            let sent = self.accepted_hand_overs.get(&(node, hint.target, hint.key.clone()));
            let target = &self.histories[index_of(hint.target)];
            let Some(plan) = self.tables.plan_of(hint.key.table()) else { continue };
            let table = self.tables.number_of(hint.key.table()).expect("the table has a plan");
            let (policy, placement) = (plan.policy, self.tables.placement(table));
            // Once members have changed, the target may have lost its seat, and this node may be about
            // to leave. Then the present owners get the data.
            let vnode = self.genesis.vnodes.vnode_of(hint.key.token());
            let is_for_others = |record: &ClusterRecord| {
                record.layout.as_ref().is_some_and(|layout| {
                    layout.is_leaving(node_id(node))
                        || !record.is_replica(hint.target, vnode, placement)
                })
            };
            let followed = cluster.shard(at).core.record();
            // The owners may have got a stand-in before the target had its seat again.
            let was_for_others = self.histories[node].was_leaving
                || self.moments.former_replicas.contains(&(hint.target, vnode));
            if hint.kind == HintKind::StandIn && was_for_others {
                continue;
            }
            if [self.record.as_deref(), followed].into_iter().flatten().any(is_for_others) {
                continue;
            }
            // The target may have lost the data since: then what it holds proves nothing.
            let has_lost_data = target.lost_data_us > sent.map(|(_, at)| *at);
            let is_sound = !target.is_damaged && !has_lost_data && !self.expects_loss();
            let process = cluster.machines[index_of(hint.target)].process.as_ref();
            let reader = process.filter(|_| is_sound).map(|it| it.reader(hint.key.token()));
            let held = reader.and_then(|reader| match reader.read(&hint.key) {
                Found::Set(bytes) => {
                    let floor = reader.floor(vnode);
                    Some((codec::decode(&bytes).expect("the store has verified it"), floor))
                }
                Found::Unreadable => None,
            });
            let held = held.as_ref().map(|(set, floor)| (set, *floor));
            let text = || format!("{} of n{}'s hint of {:?}", hint.target, node + 1, hint.key);
            let sent = sent.map(|(set, _)| set);
            hints::check_delivered(&mut self.checks.hints, sent, held, policy, text);
        }
    }

    /// Waits until all hints are delivered. All nodes are running, so none may remain, and the
    /// counters must account for each.
    pub(super) fn wait_for_hints(&mut self, cluster: &mut SimulatedCluster) {
        let left = self.wait_until_gone(cluster, DELIVERED_S, |_, cluster| {
            cluster
                .running_shards()
                .into_iter()
                .find(|at| cluster.shard(*at).core.hints_waiting() > 0)
        });
        self.checks.hints.expect(left.is_none() || self.is_lost_for_good(cluster), || {
            format!("hints wait at {left:?}, though all nodes are up")
        });
        for at in cluster.running_shards() {
            let shard = cluster.shard(at);
            hints::check_balance(
                &mut self.checks.hints,
                at.node,
                shard.hints_recovered,
                shard.core.counters().hints,
                shard.core.hints_waiting(),
            );
        }
    }
}
