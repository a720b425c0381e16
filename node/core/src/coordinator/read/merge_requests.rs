//! The merge requests of a read, for read repair, background repair and rebuilds. A set with large out-of-line values
//! needs several messages; each one is sent when the replica has answered the one before.

use bytes::Bytes;
use quoit_ring::NodeId;
use quoit_storage::version::OutOfLineValue;

use super::super::portion::{Message, SplitMerge};
use super::{
    BACKGROUND_REPAIR_MS, MERGE_MESSAGE_MS, Phase, ROUND_SLOTS, ReadOperation, WRITE_BACK_SLOT,
};
use crate::coordinator::floors::stated;
use crate::messages::peer::{PeerMerge, wire_values};
use crate::replica::ReplicaRequest;
use crate::turn::Turn;

impl ReadOperation {
    /// First slot of this round's write-backs. Each round has its own, because a replica that merged the set of an
    /// earlier round does not hold the present one.
    pub(super) fn write_back_slot(&self) -> u16 {
        WRITE_BACK_SLOT + self.round * ROUND_SLOTS
    }

    /// Sends a replica a set and out-of-line values to merge. Replaces a merge that is being sent to the same replica.
    pub(super) fn send_merge(
        &mut self,
        node: NodeId,
        set: Bytes,
        values: Vec<OutOfLineValue>,
        rebuild: bool,
        turn: &mut Turn<'_>,
    ) {
        if self.tally.is_fallback(node) {
            // A fallback holds only what it took for a primary, and hands that over.
            return;
        }
        let bytes_max = turn.cluster.config.message_bytes_max;
        self.split_merges.retain(|(other, _)| *other != node);
        self.split_merges.push((node, SplitMerge::new(set, values, rebuild, bytes_max)));
        self.send_next(node, turn);
    }

    /// Sends a replica the next message of its merge. Returns whether there was one.
    pub(super) fn send_next(&mut self, node: NodeId, turn: &mut Turn<'_>) -> bool {
        let Some(at) = self.split_merges.iter().position(|(other, _)| *other == node) else {
            return false;
        };
        self.merge_deadline = turn.instant().plus_ms(MERGE_MESSAGE_MS);
        let merge = &mut self.split_merges[at].1;
        let message = merge.next();
        if merge.is_over() {
            self.split_merges.remove(at);
        }
        let Some(Message { set, values, rebuild }) = message else { return false };
        let deadline = match self.phase {
            Phase::Answered { .. } => turn.instant().plus_ms(BACKGROUND_REPAIR_MS),
            _ => self.deadline,
        };
        let head = self.routing.head(turn.time(), turn.instant(), deadline);
        let values = wire_values(values);
        let floor = self.floors.greatest(self.sources.iter().copied());
        // Only the last message has the set, and with it the floor.
        let floor = stated(floor).filter(|_| !set.is_empty() || values.is_empty());
        let (key, stands_in_for) = (self.key.clone(), None);
        let merge = PeerMerge { head, key, set, rebuild, values, stands_in_for, floor };
        let request = self.id.request(self.slot(self.write_back_slot(), node));
        turn.ask(node, request, ReplicaRequest::Merge(merge));
        true
    }
}
