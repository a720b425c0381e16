//! Plans: the moves after which the owners fit the members.

use std::collections::BTreeMap;

use super::datacenters::{closings, number_new_seats};
use super::draft::Draft;
use super::groups::Group;
use super::rules::Rules;
use super::seating::{LearningSeat, seat_owners};
use super::{Plan, PlannedMove, Rejected, Staged};
use crate::ClusterRecord;

/// The plan for these staged changes, which ascend by node as in [`Layout::staged`](super::Layout::staged). Without
/// any, the moves balance the ring.
///
/// After the plan:
/// - Members that are to leave own nothing.
/// - For each N in use, the first N owners of each virtual node are as even over the racks as they can be, and so are all
///   its owners. The shares of the members follow their capacities (see [`assign`](crate::assignment::assign)).
/// - Each owner that stays has the seat that it had.
/// - Of each new member's seats, about one in N is a first one, because tables with N = 1 use only these.
///
/// As few seats move as possible. The moves of an earlier plan continue where they fit.
///
/// If datacenters count separately, all this holds for each datacenter, and seats move only within their datacenter. New
/// seats open in datacenters that have fewer than their tables use. If all members of a datacenter are to leave, its seats
/// are closed.
///
/// A member cannot move to another seat of its row. If there are fewer racks than seats, a row may therefore stay uneven for
/// some N ([`ClusterRecord::rack_counts`]); the smaller N has priority. Further plans make it even, unless every member is in
/// the row. Seats that no table uses never stand in the way: the plan removes them then.
///
/// # Errors
///
/// [`Rejected`] says why the staged changes are not possible for this record.
pub fn plan(record: &ClusterRecord, staged: &[Staged]) -> Result<Plan, Rejected> {
    let mut draft = Draft::new(record)?;
    draft.perform(staged)?;
    let groups = draft.groups();
    let with_seats = groups.iter().filter(|group| group.width > 0);
    let mut moves: Vec<PlannedMove> =
        with_seats.flat_map(|group| moves_in(&draft, group)).collect();
    moves.sort_by_key(|it| (it.vnode, it.seat));
    if draft.layout.is_separate {
        number_new_seats(&draft.record.owners, &mut moves)?;
        moves.extend(closings(&draft, &groups, &moves));
        moves.sort_by_key(|it| (it.vnode, it.seat));
    }
    Ok(Plan { staged: staged.to_vec(), moves })
}

/// The moves of the seats that a group of members shares. New seats have the numbers behind their rows, also if other
/// groups have new ones.
fn moves_in(draft: &Draft, group: &Group) -> Vec<PlannedMove> {
    let used = group.seats_used();
    let (moves, uneven) = moves_of_first_seats(draft, group, group.width);
    if uneven == 0 || !(1..group.width).contains(&used) {
        return moves;
    }
    // The members that the first seats need may have seats that no table uses.
    let (narrow, left) = moves_of_first_seats(draft, group, used);
    if left < uneven && draft.has_seats_in_the_way(group, &narrow) { narrow } else { moves }
}

/// The moves of a group's first `width` seats, and the number of rows that stay uneven over the racks for some table.
fn moves_of_first_seats(draft: &Draft, group: &Group, width: usize) -> (Vec<PlannedMove>, usize) {
    let rules = Rules::new(draft, group, width);
    let seated = seat_owners(&group.staying, &rules, &learning_seats(draft, group, width));

    let mut moves = Vec::new();
    let vnodes = draft.record.vnodes.all().zip(&draft.record.owners);
    for ((vnode, row), (owners, present)) in vnodes.zip(seated.iter().zip(&rules.present)) {
        let seats = group.seats(row).chain((0..=u8::MAX).skip(row.len()));
        for (seat, (owner, present)) in seats.zip(owners.iter().zip(present)) {
            if *present != Some(*owner) {
                let to = group.staying[usize::from(*owner)].id;
                moves.push(PlannedMove { vnode, seat, to });
            }
        }
    }
    let uneven = seated.iter().filter_map(|row| rules.uneven_width(row));
    (moves, uneven.filter(|width| *width <= group.seats_used()).count())
}

/// For each virtual node the moves of an earlier plan that concern a group's first `width` seats, if their learners stay.
fn learning_seats(
    draft: &Draft,
    group: &Group,
    width: usize,
) -> BTreeMap<usize, Vec<LearningSeat>> {
    let mut learning: BTreeMap<usize, Vec<LearningSeat>> = BTreeMap::new();
    for it in &draft.layout.moves {
        let vnode = it.vnode.0 as usize;
        let row = &draft.record.owners[vnode];
        let mut seats = group.seats(row);
        let seat = match usize::from(it.seat) < row.len() {
            true => seats.position(|seat| seat == it.seat),
            false => {
                // New seats come behind the present ones, in the order of their numbers.
                let present = seats.count();
                let before = learning.get(&vnode).map_or(&[][..], Vec::as_slice).iter();
                Some(present + before.filter(|it| it.seat >= present).count())
            }
        };
        let seat = seat.filter(|seat| *seat < width);
        if let (Some(seat), Some(learner)) = (seat, group.index_of(it.to)) {
            let seats = learning.entry(vnode).or_default();
            seats.push(LearningSeat { seat, learner, is_joint: it.is_joint });
        }
    }
    learning
}

#[cfg(test)]
mod tests;
