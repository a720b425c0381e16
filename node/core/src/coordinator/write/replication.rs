//! Sends a write's set to the other primaries and, in a sloppy table, to fallbacks.

use bytes::Bytes;
use quoit_ring::NodeId;
use smallvec::SmallVec;

use super::WriteOperation;
use crate::messages::peer::{PeerMerge, WireValue, wire_values};
use crate::replica::ReplicaRequest;
use crate::turn::{Turn, relays};

impl WriteOperation {
    /// Sends the set to the other primaries. Of the out-of-line values only the new one goes with it, because the
    /// replicas usually have the earlier ones. A replica that does not answers `Lacks` (see `lacking_values`).
    pub(super) fn replicate(&mut self, set: &Bytes, turn: &mut Turn<'_>) {
        let own = turn.own();
        let others: SmallVec<[NodeId; 4]> =
            self.tally.primaries().filter(|node| *node != own).collect();
        self.sent_set = Some(set.clone());
        let mut asked = SmallVec::<[_; 4]>::new();
        for node in others {
            if !turn.cluster.is_reachable(node) {
                self.tally.refuse(node);
                continue;
            }
            self.tally.ask(node);
            asked.push((node, self.id.request(self.slot(node))));
        }
        let merge = self.merge_request(None, set.clone(), wire_values(self.own_value()), turn);
        relays::ask_all(&asked, ReplicaRequest::Merge(merge), turn);
        self.ask_fallbacks(false, turn);
    }

    /// Sends one replica the set of this round, with the new value if it is an out-of-line value.
    pub(super) fn send_set(&self, node: NodeId, set: Bytes, turn: &mut Turn<'_>) {
        let missing = self.tally.stands_in_for(node);
        let merge = self.merge_request(missing, set, wire_values(self.own_value()), turn);
        turn.ask(node, self.id.request(self.slot(node)), ReplicaRequest::Merge(merge));
    }

    /// Builds the request with which a replica merges a set. `stands_in_for` is the primary in whose place a fallback
    /// does so.
    pub(super) fn merge_request(
        &self,
        stands_in_for: Option<NodeId>,
        set: Bytes,
        values: Vec<WireValue>,
        turn: &Turn<'_>,
    ) -> PeerMerge {
        PeerMerge {
            head: self.routing.head(turn.time(), turn.instant(), self.deadline),
            key: self.key.clone(),
            set,
            rebuild: false,
            values,
            stands_in_for,
            floor: None,
        }
    }

    /// In a sloppy table: gives the primaries some time to answer a new round, before fallbacks are asked in place of slow
    /// ones.
    pub(super) fn postpone_fallbacks(&mut self, turn: &Turn<'_>) {
        if self.tally.is_sloppy() {
            self.fallbacks_at = turn.instant().plus_ms(turn.cluster.patience_ms(&self.tally));
        }
    }

    /// In a sloppy table: sends the set to one fallback for each primary that will not acknowledge the write,
    /// unless a fallback was already asked in its place. With `and_slow`, primaries that may still answer are
    /// replaced as well. Primaries whose acknowledgements the level does not need get a hint instead.
    pub(super) fn ask_fallbacks(&mut self, and_slow: bool, turn: &mut Turn<'_>) {
        if !self.tally.is_sloppy() {
            return;
        }
        let Some(set) = self.sent_set.clone() else { return };
        let primaries: Vec<NodeId> = self.tally.primaries().collect();
        for primary in primaries {
            let is_missed =
                !self.tally.has_counted(primary) && (and_slow || !self.tally.is_waiting(primary));
            if !is_missed || self.tally.may_fallback_answer(primary) || !self.tally.helps(primary) {
                continue;
            }
            while let Some(fallback) = self.tally.unasked_fallback() {
                if !turn.cluster.is_reachable(fallback) {
                    self.tally.refuse(fallback);
                    continue;
                }
                self.tally.stand_in(fallback, primary);
                self.tally.ask(fallback);
                turn.observer.counters.stand_ins += 1;
                self.send_set(fallback, set.clone(), turn);
                break;
            }
        }
    }
}
