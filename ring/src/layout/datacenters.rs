//! Changes of whole datacenters, if these count separately: seats open in new ones, and all owners of others lose theirs.

use std::collections::BTreeSet;

use super::draft::{Draft, index_of};
use super::groups::Group;
use super::separate::moved_row;
use super::{Layout, Move, MoveKind, PlannedMove, Rejected, Staged};
use crate::{ClusterRecord, Member, REPLICAS_MAX, VnodeIndex};

/// Whether the staged changes let a member of a second datacenter join a cluster whose members are all in one.
///
/// Members that were in several datacenters before stay one unit. Their replicas were placed without regard to datacenters,
/// so no local level could keep its promise.
pub(super) fn adds_datacenter(members: &[Member], staged: &[Staged]) -> bool {
    let altered = |member: &Member| {
        staged.iter().find_map(|change| match change {
            Staged::Set { node, zone, .. } if *node == member.id => Some(&zone.datacenter),
            Staged::Join(_) | Staged::Leave(_) | Staged::Remove(_) | Staged::Set { .. } => None,
        })
    };
    let joining = staged.iter().filter_map(|change| match change {
        Staged::Join(member) => Some(&member.zone.datacenter),
        Staged::Leave(_) | Staged::Remove(_) | Staged::Set { .. } => None,
    });
    let mut joining = joining.peekable();
    if joining.peek().is_none() {
        return false;
    }
    let present = members.iter();
    let present: BTreeSet<&String> =
        present.map(|member| altered(member).unwrap_or(&member.zone.datacenter)).collect();
    present.len() == 1 && joining.any(|datacenter| !present.contains(datacenter))
}

/// Gives the new seats of a plan their numbers. They follow the row, and those of one datacenter keep their order. The
/// moves ascend by virtual node and seat.
pub(super) fn number_new_seats(
    rows: &[Vec<u16>],
    moves: &mut [PlannedMove],
) -> Result<(), Rejected> {
    for moves in moves.chunk_by_mut(|a, b| a.vnode == b.vnode) {
        let width = rows[moves[0].vnode.0 as usize].len();
        let first = moves.partition_point(|it| usize::from(it.seat) < width);
        let new = &mut moves[first..];
        if width + new.len() > REPLICAS_MAX {
            return Err(Rejected::TooManyReplicas(width + new.len()));
        }
        for (seat, it) in (0..=u8::MAX).skip(width).zip(new) {
            it.seat = seat;
        }
    }
    Ok(())
}

/// The moves that remove the datacenters in which no member stays. `moves` has all other moves of the plan.
///
/// Each is carried out by the first owner of another datacenter, because all tables use first seats. It keeps its seat during
/// the plan, or gets it before its turn comes.
pub(super) fn closings(draft: &Draft, groups: &[Group], moves: &[PlannedMove]) -> Vec<PlannedMove> {
    let (staying, closing): (Vec<&Group>, Vec<&Group>) =
        groups.iter().partition(|group| group.width > 0);
    if closing.is_empty() {
        return Vec::new();
    }
    let members = &draft.record.members;
    let indexed = moves.iter().filter_map(|it| {
        let PlannedMove { vnode, seat, to } = *it;
        Some(Move { vnode, seat, to: index_of(members, to)?, is_joint: false })
    });
    let indexed: Vec<Move> = indexed.collect();
    let rows_after = draft.rows_after(indexed.iter());
    let mut closings = Vec::new();
    let mut driven = vec![0_usize; members.len()];
    let rows = draft.record.owners.iter().zip(&rows_after);
    for (vnode, (row, after)) in draft.record.vnodes.all().zip(rows) {
        let firsts = staying.iter().filter_map(|group| {
            let seat = group.seats(after).next()?;
            Some(after[usize::from(seat)])
        });
        let firsts: Vec<u16> = firsts.collect();
        for group in &closing {
            let Some(seat) = group.seats(row).next() else { continue };
            let mut earlier = draft.layout.moves_of(vnode).iter();
            let earlier = earlier.find(|it| it.seat == seat).map(|it| it.to);
            let rank = |owner: &u16| {
                (!row.contains(owner), earlier != Some(*owner), driven[usize::from(*owner)], *owner)
            };
            if let Some(driver) = firsts.iter().copied().min_by_key(rank) {
                driven[usize::from(driver)] += 1;
                let to = members[usize::from(driver)].id;
                closings.push(PlannedMove { vnode, seat, to });
            }
        }
    }
    closings
}

impl Layout {
    /// [`ClusterRecord::is_next`] for a layout whose record is elsewhere.
    pub(super) fn is_next(&self, record: &ClusterRecord, vnode: VnodeIndex, seat: u8) -> bool {
        let moves = self.moves_of(vnode);
        let Some(it) = moves.iter().find(|it| it.seat == seat) else { return false };
        if self.waits_for_rack(record, it) {
            return false;
        }
        if !self.is_separate {
            return true;
        }
        let row = &record.owners[vnode.0 as usize];
        let datacenter = |member: u16| &record.members[usize::from(member)].zone.datacenter;
        let is_new = |it: &Move| row.iter().all(|owner| datacenter(*owner) != datacenter(it.to));
        // New datacenters come one after the other, so that all rows have them in the same order.
        let opens_before = |other: &Move| {
            other.seat < it.seat
                && self.kind_of(record, other) == MoveKind::Open
                && (datacenter(other.to) == datacenter(it.to) || (is_new(other) && is_new(it)))
        };
        let is_first =
            self.kind_of(record, it) != MoveKind::Open || !moves.iter().any(opens_before);
        let turn = self.turn_of(record, it);
        is_first && moves.iter().all(|other| self.turn_of(record, other) >= turn)
    }

    /// The part of the order in which [`ClusterRecord::is_next`] has a move.
    fn turn_of(&self, record: &ClusterRecord, it: &Move) -> u8 {
        if self.kind_of(record, it) != MoveKind::Close {
            return 1;
        }
        let row = &record.owners[it.vnode.0 as usize];
        let member = |index: u16| &record.members[usize::from(index)];
        let closed = &member(row[usize::from(it.seat)]).zone.datacenter;
        let mut owners = row.iter().map(|owner| member(*owner));
        let are_dead =
            owners.all(|owner| owner.zone.datacenter != *closed || self.is_dead(owner.id));
        // A driver that still learns its own seat cannot carry out anything before.
        if are_dead && row.contains(&it.to) { 0 } else { 2 }
    }
}

impl Draft {
    /// Whether all members in the datacenter of this one are to leave.
    pub(super) fn is_closed(&self, member: u16) -> bool {
        let closed = &self.record.members[usize::from(member)].zone.datacenter;
        let mut members = self.record.members.iter();
        members.all(|it| it.zone.datacenter != *closed || self.layout.is_leaving(it.id))
    }

    /// Whether a joint configuration of an earlier plan is for this move, too. The number of a new seat may have changed. It
    /// must still be the next one of its datacenter.
    pub(super) fn continues(&self, joint: &Move, planned: &Move) -> bool {
        let is_new = |it: &Move| self.layout.kind_of(&self.record, it) == MoveKind::Open;
        if !is_new(joint) || !is_new(planned) {
            return (joint.seat, joint.to) == (planned.seat, planned.to);
        }
        let datacenter = |it: &Move| &self.record.members[usize::from(it.to)].zone.datacenter;
        let mut before = self.layout.moves_of(planned.vnode).iter();
        joint.to == planned.to
            && !before.any(|it| is_new(it) && datacenter(it) == datacenter(planned))
    }

    /// Changes the row of a virtual node as a move says that has just ended, and gives the seats of its other moves their
    /// new numbers.
    pub(super) fn finish_in_datacenters(&mut self, ended: &Move) {
        let at = ended.vnode.0 as usize;
        let row = &self.record.owners[at];
        let next = moved_row(&self.record.members, row, &[ended]);
        let start = self.layout.moves.partition_point(|it| it.vnode < ended.vnode);
        let end = self.layout.moves.partition_point(|it| it.vnode <= ended.vnode);
        let mut new = (0..=u8::MAX).skip(next.len());
        let renumbered = self.layout.moves[start..end].iter().filter_map(|it| {
            let seat = match row.get(usize::from(it.seat)) {
                Some(owner) => (0..=u8::MAX)
                    .zip(&next)
                    .find(|(_, other)| *other == owner)
                    .map(|(seat, _)| seat),
                None => new.next(),
            };
            Some(Move { seat: seat?, ..*it })
        });
        let renumbered: Vec<Move> = renumbered.collect();
        drop(self.layout.moves.splice(start..end, renumbered));
        self.record.owners[at] = next;
    }
}
