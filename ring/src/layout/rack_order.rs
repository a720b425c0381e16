//! The order of a virtual node's moves between racks.
//!
//! Invariant 8: for each N in use, no step of a plan gives a rack more of the first N seats than it has before or after the
//! plan. So the moves out of a rack go before the moves into it. That is impossible only if moves form a cycle of racks. The
//! planner avoids cycles, and an operator must force a plan that has one.

use super::{Layout, Move, MoveKind};
use crate::{ClusterRecord, VnodeIndex, Zone};

impl ClusterRecord {
    /// The virtual nodes whose unfinished moves form a cycle of racks. In whichever order these moves run, a rack may have
    /// more replicas for a while than before and after them.
    pub fn rack_cycles(&self) -> Vec<VnodeIndex> {
        let Some(layout) = &self.layout else { return Vec::new() };
        let by_vnode = layout.moves.chunk_by(|a, b| a.vnode == b.vnode);
        let cycles = by_vnode.filter(|moves| has_cycle(layout.crossings(self, moves)));
        cycles.map(|moves| moves[0].vnode).collect()
    }
}

impl Layout {
    /// Whether a move must wait, because a seat of its virtual node is still to move out of the learner's rack. `record` is
    /// the rest of this layout's record.
    pub(super) fn waits_for_rack(&self, record: &ClusterRecord, it: &Move) -> bool {
        let moves = self.moves_of(it.vnode);
        if moves.len() == 1 || it.is_joint || self.kind_of(record, it) == MoveKind::Close {
            return false;
        }
        let zone = |member: u16| &record.members[usize::from(member)].zone;
        let source = record.owners[it.vnode.0 as usize].get(usize::from(it.seat));
        if source.is_some_and(|source| zone(*source) == zone(it.to)) {
            return false;
        }
        let crossings = self.crossings(record, moves);
        let is_left = |rack: &Zone| crossings.iter().any(|(from, _)| *from == rack);
        // If all moves wait for each other, one of them has to begin.
        is_left(zone(it.to)) && crossings.iter().any(|(_, to)| !is_left(to))
    }

    /// The racks of source and learner, for each of these moves that takes a seat from one rack to another.
    fn crossings<'a>(
        &self,
        record: &'a ClusterRecord,
        moves: &[Move],
    ) -> Vec<(&'a Zone, &'a Zone)> {
        let zone = |member: u16| &record.members[usize::from(member)].zone;
        let replacing = moves.iter().filter(|it| self.kind_of(record, it) == MoveKind::Replace);
        let source = |it: &Move| record.owners[it.vnode.0 as usize][usize::from(it.seat)];
        let racks = replacing.map(|it| (zone(source(it)), zone(it.to)));
        racks.filter(|(from, to)| from != to).collect()
    }
}

/// Whether moves from one rack to another cannot be ordered so that those out of each rack go before those into it.
pub(super) fn has_cycle<Rack: PartialEq>(mut crossings: Vec<(Rack, Rack)>) -> bool {
    loop {
        let is_left = |rack: &Rack| crossings.iter().any(|(from, _)| from == rack);
        match crossings.iter().position(|(_, to)| !is_left(to)) {
            Some(next) => drop(crossings.swap_remove(next)),
            None => return !crossings.is_empty(),
        }
    }
}
