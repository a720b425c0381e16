//! Marks: the seats that may lack fragments (`internals/erasure-coding.md`).
//!
//! A fragment has one replica, so no refill and no move can bring a lost one back. Instead, its seat is marked, and a coder computes
//! the fragment from the others. Marks are in the cluster record and name seats, so restarts and moves keep them.
//!
//! Invariant: each loss gives the mark of its virtual node a new id, and a coder clears only the mark that it has seen before its work.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::draft::Draft;
use super::{Layout, Rejected};
use crate::{ClusterRecord, Code, NodeId, VnodeIndex};

/// The marks of some virtual nodes.
pub type Marks = BTreeMap<VnodeIndex, Mark>;

/// The seats of one virtual node that may lack fragments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// One bit for each seat.
    seats: u16,
    /// Names the latest loss: a random number, or the epoch of the record that has caused it.
    id: u64,
}

impl Mark {
    /// The mark for a loss in some seats.
    pub fn new(seats: impl IntoIterator<Item = u8>, id: u64) -> Self {
        Self { seats: seats.into_iter().map(bit).fold(0, |all, one| all | one), id }
    }

    /// Whether a seat may lack fragments.
    pub fn has(self, seat: u8) -> bool {
        self.seats & bit(seat) != 0
    }

    /// Number of marked seats.
    pub fn count(self) -> u32 {
        self.seats.count_ones()
    }

    /// Adds this mark to that of a virtual node, which keeps its seats and gets the new id.
    pub fn add_to(self, marks: &mut Marks, vnode: VnodeIndex) {
        let seats = self.seats | marks.get(&vnode).map_or(0, |earlier| earlier.seats);
        marks.insert(vnode, Self { seats, ..self });
    }
}

fn bit(seat: u8) -> u16 {
    1_u16.checked_shl(seat.into()).unwrap_or(0)
}

impl ClusterRecord {
    /// The marks. A client's record has none, because it has no layout.
    pub fn marks(&self) -> &Marks {
        static NONE: Marks = Marks::new();
        self.layout.as_ref().map_or(&NONE, |layout| &layout.marks)
    }

    /// The owners of the marked seats of a virtual node, in the order of the row.
    pub fn marked_owners(&self, vnode: VnodeIndex) -> impl Iterator<Item = NodeId> {
        let mark = self.marks().get(&vnode);
        self.seats(vnode)
            .filter(move |(seat, _)| mark.is_some_and(|it| it.has(*seat)))
            .map(|(_, owner)| owner)
    }

    /// The members without whose fragments the chunks of a virtual node may be unreadable; empty if k seats are whole. A seat is whole
    /// if `is_available` says so, and if none of `records` has a mark for it.
    pub fn lacking_fragments(
        &self,
        (vnode, code): (VnodeIndex, Code),
        records: &[&Self],
        is_available: impl Fn(u8, NodeId) -> bool,
    ) -> Vec<NodeId> {
        let is_marked =
            |seat| records.iter().filter_map(|it| it.marks().get(&vnode)).any(|it| it.has(seat));
        let seats = self.seats(vnode).take(code.width().into());
        let lacking =
            seats.filter(|(seat, owner)| is_marked(*seat) || !is_available(*seat, *owner));
        let lacking = Vec::from_iter(lacking.map(|(_, owner)| owner));
        if lacking.len() > code.parity().into() { lacking } else { Vec::new() }
    }

    /// Removes the marks that the record has, or does not need because their seats hold no fragments.
    pub fn keep_missing_marks(&self, wanted: &mut Marks) {
        let used = Mark::new(0..self.fragment_seats(), 0).seats;
        wanted.retain(|vnode, mark| {
            mark.seats & used != 0 && self.marks().get(vnode).is_none_or(|it| it.id != mark.id)
        });
    }

    /// Adds the marks that a node wants for its losses. Returns whether the record has changed.
    pub fn add_marks(&mut self, mut wanted: Marks) -> bool {
        self.keep_missing_marks(&mut wanted);
        let Some(layout) = &mut self.layout else { return false };
        wanted.iter().for_each(|(vnode, mark)| mark.add_to(&mut layout.marks, *vnode));
        !wanted.is_empty()
    }

    /// The seat of a joint configuration, if it moves without its fragments because its source is dead.
    pub(super) fn seat_without_fragments(&self, vnode: VnodeIndex) -> Option<u8> {
        let it = self.joint_move(vnode)?;
        (self.is_dead(it.source?) && it.seat < self.fragment_seats()).then_some(it.seat)
    }

    /// Removes the marks of seats that only a dropped bucket has used.
    pub(crate) fn forget_unused_marks(&mut self) {
        let used = Mark::new(0..self.fragment_seats(), 0).seats;
        if let Some(Layout { marks, .. }) = &mut self.layout {
            marks.values_mut().for_each(|mark| mark.seats &= used);
            marks.retain(|_, mark| mark.seats != 0);
        }
    }
}

impl Draft {
    /// Marks the seats that have moved without their fragments, because their source was dead in `before`.
    pub(super) fn mark_after_moves(&mut self, before: &ClusterRecord, finished: &[VnodeIndex]) {
        for vnode in finished {
            if let Some(seat) = before.seat_without_fragments(*vnode) {
                Mark::new([seat], self.record.epoch.0).add_to(&mut self.layout.marks, *vnode);
            }
        }
    }

    /// Marks all seats, because versions of the record are lost that may have had marks.
    pub(super) fn mark_all(&mut self) {
        let mark = Mark::new(0..self.record.fragment_seats(), self.record.epoch.0);
        if mark.count() > 0 {
            self.layout.marks = self.record.vnodes.all().map(|vnode| (vnode, mark)).collect();
        }
    }

    pub(super) fn clear_marks(&mut self, rebuilt: &Marks) -> Result<(), Rejected> {
        let count = self.layout.marks.len();
        self.layout.marks.retain(|vnode, mark| rebuilt.get(vnode) != Some(mark));
        if self.layout.marks.len() < count { Ok(()) } else { Err(Rejected::NothingToDo) }
    }
}
