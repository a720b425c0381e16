//! Abridged answers. Replicas nearly always hold the same pairs, so only the first one that is asked sends them. The others send
//! [abridged sets](quoit_storage::codec::abridge), which count once a whole answer has restored them, byte for byte. Otherwise the
//! replica is asked again. So the same replicas answer, and their answers are merged as ever.

use bytes::Bytes;
use quoit_ring::{HybridTime, NodeId};
use quoit_storage::codec;
use smallvec::SmallVec;

use crate::cluster::quorum::Tally;
use crate::messages::peer::WireSet;

/// The abridged answers about one key that wait for a whole one, each with its floor. The tally still waits for their replicas.
#[derive(Debug, Default)]
pub(super) struct AbridgedAnswers(SmallVec<[(NodeId, HybridTime, Bytes); 1]>);

impl AbridgedAnswers {
    pub(super) fn add(&mut self, node: NodeId, floor: HybridTime, set: Bytes) {
        self.0.push((node, floor, set));
    }

    /// Takes an answer that need not wait any longer. Its set is `None` unless one of the whole sets in `known` restores it.
    pub(super) fn take<'a>(
        &mut self,
        known: impl Iterator<Item = &'a Bytes>,
        tally: &Tally,
    ) -> Option<(NodeId, HybridTime, Option<Bytes>)> {
        self.0.retain(|(node, ..)| tally.is_waiting(*node));
        let mut known = known.peekable();
        let is_silent = |node| tally.is_waiting(node) && self.0.iter().all(|it| it.0 != node);
        if self.0.is_empty() || (known.peek().is_none() && tally.primaries().any(is_silent)) {
            return None;
        }
        let (node, floor, set) = self.0.pop()?;
        Some((node, floor, known.find_map(|known| codec::expand(&set, known))))
    }
}

/// Restores the abridged sets among those that the replicas' pages have for one key. Returns whether none is left.
pub(super) fn expand_row(held: &mut [(NodeId, WireSet)]) -> bool {
    for at in 0..held.len() {
        let (_, (set, _)) = &held[at];
        if codec::is_abridged(set) {
            let whole = held.iter().find_map(|(_, (known, _))| codec::expand(set, known));
            let Some(whole) = whole else { return false };
            held[at].1.0 = whole;
        }
    }
    true
}
