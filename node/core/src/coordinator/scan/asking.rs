//! Which replica a scan asks next, and for how much.

use quoit_ring::{HybridTime, NodeId};

use super::{ROUND_SLOTS, ScanOperation, ScanParts};
use crate::coordinator::may_send_rows;
use crate::messages::peer::{Detail, PeerPage};
use crate::replica::ReplicaRequest;
use crate::turn::{Turn, expiry};

impl ScanParts {
    /// The time by which the values have expired that the scan does not need. The past and the samples of folders have all values.
    pub(super) fn expired_at(&self, turn: &Turn<'_>) -> Option<HybridTime> {
        let is_of_present = self.past.is_none() && self.folders.is_none();
        expiry::expired_at(self.routing.table, self.policy, turn).filter(|_| is_of_present)
    }
}

impl ScanOperation {
    /// Asks R replicas for their pages. All but the first one may abridge their rows, if the pages will be merged.
    pub(super) fn ask_first(&mut self, turn: &mut Turn<'_>) {
        self.ask_next(turn);
        let may_abridge = !self.wants_all_values && self.parts.folders.is_none();
        for _ in 1..self.parts.tally.required() {
            let Some(node) = self.next_replica(turn) else { return };
            let detail = if may_abridge { Detail::Abridged } else { self.whole_detail() };
            self.ask(node, detail, turn);
        }
    }

    /// Asks one more replica for its whole page. Returns whether there was one.
    pub(super) fn ask_next(&mut self, turn: &mut Turn<'_>) -> bool {
        let Some(node) = self.next_replica(turn) else { return false };
        self.ask(node, self.whole_detail(), turn);
        true
    }

    /// The next replica that can be reached and that the level needs.
    fn next_replica(&self, turn: &Turn<'_>) -> Option<NodeId> {
        let tally = &self.parts.tally;
        let is_free = |node: &NodeId| {
            tally.is_unasked(*node)
                && may_send_rows(*node, tally, self.parts.level, turn.cluster)
                && self.parts.can_ask(*node, turn.cluster)
                // Such a node may have connected since the run began.
                && !(self.passing.is_some() && turn.cluster.liveness.is_previous(*node))
        };
        tally.most_helpful(self.order.iter().copied().filter(is_free))
    }

    /// Out-of-line values are large, so one replica sends them: the first one, or one that is asked when no other answer is
    /// outstanding.
    fn whole_detail(&self) -> Detail {
        let is_wanted = self.wants_all_values || !self.parts.tally.has_waiting();
        if is_wanted && !self.parts.has_only_keys { Detail::Values } else { Detail::Set }
    }

    fn ask(&mut self, node: NodeId, detail: Detail, turn: &mut Turn<'_>) {
        let slot = self.parts.tally.slot(node).expect("the order is of the list's nodes");
        let head = self.parts.routing.head(turn.time(), turn.instant(), self.parts.deadline);
        let request = match &self.passing {
            Some(passing) => passing.request(head, self),
            None => {
                let page = PeerPage {
                    head,
                    from: self.parts.from.clone(),
                    to: self.parts.to.clone(),
                    rows_max: self.stretch_rows,
                    detail,
                    expired_at: self
                        .expired_at
                        .filter(|_| !turn.cluster.liveness.is_previous(node)),
                    folders: self.parts.folders.clone(),
                };
                ReplicaRequest::Page(page, self.parts.direction)
            }
        };
        self.parts.tally.ask(node);
        let slot = self.round * ROUND_SLOTS + u16::try_from(slot).expect("N has 8 bits");
        turn.ask(node, self.parts.id.request(slot), request);
    }
}
