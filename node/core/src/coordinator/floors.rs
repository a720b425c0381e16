//! Floors in reads and scans. Each replica garbage-collects deletions up to its own floor (see `repair::settle`).
//! So one replica may have forgotten a deletion while another still holds the tombstone or even, after an older
//! copy of its disk was restored, the deleted value. Therefore answers carry the floor under which they were read,
//! and the merged set is written back under the greatest of these floors. A replica with a lower floor then does
//! not use its own floor to decide what was deleted.
//!
//! **A replica that refuses a set because of its floor does not hold the set.** The set contains a pair that,
//! according to this replica's floor, was deleted. So the coordinator adds this replica's answer and merges all
//! answers again. The result is then the same, whichever replicas are asked.

use std::collections::BTreeMap;

use quoit_ring::{ConflictPolicy, HybridTime, NodeId};
use quoit_storage::version::may_be_floor;

/// The floors under which the replicas of an operation have answered.
#[derive(Debug, Default)]
pub(super) struct Floors {
    /// The floor that came with each replica's answer.
    answers: BTreeMap<NodeId, HybridTime>,
}

impl Floors {
    /// Notes the floor of a replica's answer. Call this only for answers that will be merged, because the merged
    /// set is written back under the greatest floor.
    pub(super) fn note(&mut self, node: NodeId, floor: HybridTime) {
        self.answers.insert(node, floor);
    }

    /// The floor of a replica's answer; zero if the answer had none.
    pub(super) fn of(&self, node: NodeId) -> HybridTime {
        self.answers.get(&node).copied().unwrap_or_default()
    }

    /// The greatest floor of some replicas' answers.
    pub(super) fn greatest(&self, nodes: impl Iterator<Item = NodeId>) -> HybridTime {
        nodes.map(|node| self.of(node)).max().unwrap_or_default()
    }
}

/// Whether a replica that answered `Older` with that time has refused a merged set because of its floor. Otherwise
/// the replica of a `latest` table holds a later write, which replaces the merged set. If both are possible, the
/// answer is `true`: the replica is then read again, which is never wrong.
pub(super) fn is_refused_by_floor(policy: ConflictPolicy, time: HybridTime) -> bool {
    policy == ConflictPolicy::Siblings || may_be_floor(time)
}

/// The floor of a merged set, as a request has it.
pub(super) fn stated(floor: HybridTime) -> Option<HybridTime> {
    Some(floor).filter(|it| *it > HybridTime::ZERO)
}
