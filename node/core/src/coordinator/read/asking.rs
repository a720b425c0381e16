//! Which replica a read asks next.

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, HybridTime, NodeId};

use super::{Phase, READ_SLOT, ReadOperation};
use crate::messages::peer::Detail;
use crate::turn::Turn;

impl ReadOperation {
    /// The replicas that were not asked and can be reached, in the order in which they are asked.
    fn unasked<'a>(&'a self, turn: &'a Turn<'_>) -> impl Iterator<Item = NodeId> + Clone + 'a {
        let is_free =
            |node: &NodeId| self.tally.is_unasked(*node) && turn.cluster.is_reachable(*node);
        self.order.iter().copied().filter(is_free)
    }

    /// Asks R replicas. Only the first one sends its values, unless the read is for a repair.
    pub(super) fn ask_first(&mut self, turn: &mut Turn<'_>) {
        self.ask_next(turn);
        for _ in 1..self.tally.required() {
            let Some(node) = self.tally.most_helpful(self.unasked(turn)) else { return };
            let may_differ = self.is_rebuild() || self.tally.is_fallback(node);
            self.ask_for(node, if may_differ { Detail::Set } else { Detail::Abridged }, turn);
        }
    }

    /// Restores one waiting abridged answer from a whole one. If a replica's answer matches none, asks it for its whole set.
    pub(super) fn next_expanded(
        &mut self,
        turn: &mut Turn<'_>,
    ) -> Option<(NodeId, HybridTime, Bytes)> {
        loop {
            let merged = match &self.phase {
                Phase::WritingBack { merged, .. } | Phase::Answered { merged } => Some(merged),
                Phase::Collecting | Phase::Fetching { .. } => None,
            };
            let known = self.answers.iter().map(|(_, set)| set).chain(merged);
            let (node, floor, set) = self.abridged.take(known, &self.tally)?;
            if let Some(set) = set {
                return Some((node, floor, set));
            }
            self.send_read(node, READ_SLOT, Detail::Set, None, turn);
            // A busy key has a majority in one state only among answers of the same moment.
            if self.policy == ConflictPolicy::Register && matches!(self.phase, Phase::Collecting) {
                while self.ask_next(turn) {}
            }
        }
    }

    /// Asks the next replica that can be reached and that the level needs. Returns whether there was one.
    pub(super) fn ask_next(&mut self, turn: &mut Turn<'_>) -> bool {
        if !matches!(self.phase, Phase::Collecting) {
            // Any replica may have a missing value.
            return self.ask_any(turn);
        }
        let next = self.tally.most_helpful(self.unasked(turn));
        self.ask(next, turn)
    }

    /// Asks the next replica that can be reached, in any datacenter. Returns whether there was one.
    pub(super) fn ask_any(&mut self, turn: &mut Turn<'_>) -> bool {
        let next = self.unasked(turn).next();
        self.ask(next, turn)
    }

    fn ask(&mut self, next: Option<NodeId>, turn: &mut Turn<'_>) -> bool {
        let Some(node) = next else { return false };
        // Only the first replica sends out-of-line values: the others usually hold the same ones. If a value is
        // missing later (any phase but `Collecting`), further replicas send theirs as well.
        let with_values = !self.tally.has_waiting() || !matches!(self.phase, Phase::Collecting);
        self.ask_for(node, if with_values { Detail::Values } else { Detail::Set }, turn);
        true
    }

    fn ask_for(&mut self, node: NodeId, detail: Detail, turn: &mut Turn<'_>) {
        self.tally.ask(node);
        if turn.instant() == self.began {
            self.asked_first.push(node);
        }
        self.send_read(node, READ_SLOT, detail, None, turn);
    }

    /// Asks another replica in place of one that has refused or is lost. In a joint configuration, several may be
    /// necessary to replace it.
    pub(super) fn ask_instead(&mut self, turn: &mut Turn<'_>) {
        self.ask_next(turn);
        self.ask_for_all_parts(turn);
    }

    /// In a joint configuration, or if certain datacenters must answer: asks further replicas until those that were asked
    /// can be enough.
    pub(super) fn ask_for_all_parts(&mut self, turn: &mut Turn<'_>) {
        while self.tally.needs_more_requests() && self.ask_next(turn) {}
    }
}
