//! Which replica a read asks next.

use quoit_ring::NodeId;

use super::{Phase, READ_SLOT, ReadOperation};
use crate::turn::Turn;

impl ReadOperation {
    /// The replicas that were not asked and can be reached, in the order in which they are asked.
    fn unasked<'a>(&'a self, turn: &'a Turn<'_>) -> impl Iterator<Item = NodeId> + Clone + 'a {
        let is_free =
            |node: &NodeId| self.tally.is_unasked(*node) && turn.cluster.is_reachable(*node);
        self.order.iter().copied().filter(is_free)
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
        self.tally.ask(node);
        if turn.instant() == self.began {
            self.asked_first.push(node);
        }
        self.send_read(node, READ_SLOT, with_values, None, turn);
        true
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
