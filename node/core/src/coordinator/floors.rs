//! Floors in reads and scans. Each replica garbage-collects deletions up to its own floor (see `repair::settle`).
//! So one replica may have forgotten a deletion while another still holds the tombstone or even, after an older
//! copy of its disk was restored, the deleted value. Therefore answers carry the floor under which they were read,
//! and the merged set is written back under the greatest of these floors. A replica with a lower floor then does
//! not use its own floor to decide what was deleted.
//!
//! **A replica that refuses a set because of its floor does not hold the set.** The set contains a pair that,
//! according to this replica's floor, was deleted. So the coordinator adds this replica's answer and merges all
//! answers again. The result is then the same, whichever replicas are asked.
//!
//! **Peers with peer protocol 5** neither send nor understand floors. The coordinator sends them the floor as the
//! base of the set's version vector, which has the same meaning for this key. Their answers count as read under no
//! floor. One other replica that sends its floor is enough: a replica that has not collected a deletion still
//! holds the tombstone, and a replica that has collected it has a floor above the deletion. A rebuild can miss a
//! deletion only if all other replicas of the key use protocol 5. If such a peer refuses a set, the refusal
//! contains its floor.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, HybridTime, NodeId};
use quoit_storage::codec;
use quoit_storage::version::may_be_floor;

use crate::cluster::Cluster;
use crate::turn::Turn;

/// First version of the peer protocol in which answers and merge requests carry floors.
const FLOORS_SINCE: u16 = 6;

/// The floors under which the replicas of an operation have answered.
#[derive(Debug, Default)]
pub(super) struct Floors {
    /// The floor that came with each replica's answer.
    answers: BTreeMap<NodeId, HybridTime>,
    /// The floors of peers that send theirs only with refusals.
    refusals: BTreeMap<NodeId, HybridTime>,
}

impl Floors {
    /// Notes the floor of a replica's answer. Call this only for answers that will be merged, because the merged
    /// set is written back under the greatest floor.
    pub(super) fn note(&mut self, node: NodeId, floor: HybridTime) {
        self.answers.insert(node, floor);
    }

    /// Notes the floor of an answer from a replica that may have refused a set before. If the refusal contained a
    /// higher floor, that one counts.
    pub(super) fn note_again(&mut self, node: NodeId, floor: HybridTime) {
        let refused = self.refusals.get(&node).copied().unwrap_or_default();
        self.note(node, floor.max(refused));
    }

    /// Notes the time that came with a refusal, if the peer sends its floor in no other way.
    pub(super) fn note_refusal(&mut self, node: NodeId, time: HybridTime, turn: &Turn<'_>) {
        if !understands_floors(node, turn.cluster) {
            // One less, because the time may be that of a greater dot instead of a floor. Then other dots of the
            // same time need not have been deleted.
            self.refusals.insert(node, time.previous());
        }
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

/// Whether a node understands messages with floors.
pub(crate) fn understands_floors(node: NodeId, cluster: &Cluster) -> bool {
    cluster.understands(node, FLOORS_SINCE)
}

/// The form in which a merged set and its floor are sent to a replica: the floor as a field of the request or,
/// for peers with protocol 5, as the base of the set's version vector.
pub(super) fn under_floor(
    node: NodeId,
    set: Bytes,
    floor: HybridTime,
    cluster: &Cluster,
) -> (Bytes, Option<HybridTime>) {
    if floor == HybridTime::ZERO {
        return (set, None);
    }
    if understands_floors(node, cluster) {
        return (set, Some(floor));
    }
    (codec::with_base(&set, floor).expect("this node has encoded it"), None)
}
