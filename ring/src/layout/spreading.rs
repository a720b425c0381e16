//! The future owners of a group's seats if there are fewer racks than seats, so that the order of the owners matters.
//!
//! Each row is made even over the racks for one width after the other, the smallest first, with as few moves as possible.
//! Then [`level`] gives each member its share.
//!
//! A member cannot move to another seat of its row, so one plan may not be enough. If the first seats lack a rack whose
//! members all have later seats, the plan takes one of these members out of the row, and the next plan lets it in again. If
//! every member is in the row, nothing can move, and the row stays uneven.

use std::collections::BTreeMap;

use super::levelling::level;
use super::rules::{Rules, Unevenness};
use super::seating::LearningSeat;
use crate::Member;
use crate::assignment::shares;

/// The rows with their future owners in their seats. `learning` has the moves of an earlier plan, which continue where they
/// fit.
pub(super) fn spread_owners(
    members: &[Member],
    rules: &Rules<'_>,
    learning: &BTreeMap<usize, Vec<LearningSeat>>,
) -> Vec<Vec<u16>> {
    let mut kept = rules.present.clone();
    for (vnode, seats) in learning {
        let row = &mut kept[*vnode];
        seats.iter().for_each(|it| row[it.seat] = Some(it.learner));
        // The sources may be needed after all, because other members leave now.
        if members.len() - displaced(&rules.present[*vnode], row) < rules.width() {
            row.clone_from(&rules.present[*vnode]);
        }
    }
    let mut held = vec![0; members.len()];
    kept.iter().flatten().flatten().for_each(|owner| held[usize::from(*owner)] += 1);
    let shares = shares(members, kept.len(), rules.width(), &held);
    let surplus =
        held.iter().zip(&shares).map(|(held, share)| held.cast_signed() - share.cast_signed());
    let mut spreading = Spreading { rules, surplus: surplus.collect() };
    let mut rows: Vec<Vec<u16>> =
        kept.into_iter().enumerate().map(|(vnode, row)| spreading.seat(vnode, &row)).collect();
    level(rules, &shares, learning, &mut rows);
    rows
}

/// Number of the `present` owners that do not have their seats in a row. They cannot get other ones.
fn displaced(present: &[Option<u16>], row: &[Option<u16>]) -> usize {
    present.iter().zip(row).filter(|(present, owner)| present.is_some() && present != owner).count()
}

struct Spreading<'a> {
    rules: &'a Rules<'a>,
    /// For each member the number of its seats beyond its share; negative if it lacks some.
    surplus: Vec<isize>,
}

/// A member for a seat, with all that speaks against it, the most important reason first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Choice {
    required: Vec<usize>,
    has_cycle: bool,
    /// Number of seats that move in the row.
    moves: usize,
    all: Vec<usize>,
    /// The surplus of the member, less that of the member which loses the seat.
    surplus: isize,
    waiting: usize,
    seat: usize,
    member: u16,
}

impl Spreading<'_> {
    /// The future owners of a virtual node. `kept` has the members that should have their seats if the rules allow it.
    fn seat(&mut self, vnode: usize, kept: &[Option<u16>]) -> Vec<u16> {
        let rules = self.rules;
        let mut row = self.even(vnode, kept.to_vec());
        let rank = |row: &[u16]| (rules.unevenness(row).required, rules.waiting(vnode, row).0);
        if kept != rules.present[vnode] {
            // The learners of the earlier plan may be in the way.
            let anew = self.even(vnode, rules.present[vnode].clone());
            if rank(&anew) < rank(&row) {
                row = anew;
            }
        }
        self.make_room(vnode, &mut row);
        kept.iter().flatten().for_each(|owner| self.surplus[usize::from(*owner)] -= 1);
        row.iter().for_each(|owner| self.surplus[usize::from(*owner)] += 1);
        row
    }

    /// Fills the gaps of a row, and replaces owners as long as that makes the row more even.
    fn even(&self, vnode: usize, mut row: Vec<Option<u16>>) -> Vec<u16> {
        for (at, &width) in self.rules.widths.iter().enumerate() {
            while let Some(gap) = row[..width].iter().position(Option::is_none) {
                let best = self.choices(vnode, &row, gap).into_iter().min();
                row[gap] = Some(best.expect("members are left for all gaps").member);
            }
            loop {
                let weights = self.rules.unevenness(&row).required;
                if self.rules.is_least(&weights[..=at]) {
                    break;
                }
                let choices = (0..width).flat_map(|seat| self.choices(vnode, &row, seat));
                let better = choices.filter(|it| it.required[..=at] < weights[..=at]).min();
                let Some(Choice { seat, member, .. }) = better else { break };
                row[seat] = Some(member);
            }
        }
        row.into_iter().flatten().collect()
    }

    /// Takes a member out of an uneven row if the first seats need its rack, so that the next plan can give it one of these.
    fn make_room(&self, vnode: usize, row: &mut [u16]) {
        let Some(width) = self.rules.uneven_width(row) else { return };
        let racks = &self.rules.racks;
        let count =
            |rack: usize| row[..width].iter().filter(|it| racks.rack_of(**it) == rack).count();
        let most = (0..racks.count()).map(count).max().unwrap_or(0);
        let is_needed = |member: u16| count(racks.rack_of(member)) + 1 < most;
        if racks.members.iter().flatten().any(|member| is_needed(*member) && !row.contains(member))
        {
            return;
        }
        let owners: Vec<Option<u16>> = row.iter().copied().map(Some).collect();
        let seats = (width..row.len()).filter(|seat| is_needed(row[*seat]));
        if let Some(best) = seats.flat_map(|seat| self.choices(vnode, &owners, seat)).min() {
            row[best.seat] = best.member;
        }
    }

    /// The members that may get a seat: its present owner, and from each rack the member that lacks the most seats.
    fn choices(&self, vnode: usize, row: &[Option<u16>], seat: usize) -> Vec<Choice> {
        let present = &self.rules.present[vnode];
        let displaces = present[seat].is_some() && row[seat] == present[seat];
        if displaces && self.surplus.len() - displaced(present, row) == row.len() {
            // Too few members would be left for the gaps.
            return Vec::new();
        }
        let surplus = |member: u16| self.surplus[usize::from(member)];
        let is_free =
            |member: &u16| !row.contains(&Some(*member)) && !present.contains(&Some(*member));
        let of_racks = self.rules.racks.members.iter().filter_map(|members| {
            members.iter().copied().filter(is_free).min_by_key(|member| surplus(*member))
        });
        let choice = |member: u16| {
            let mut next = row.to_vec();
            next[seat] = Some(member);
            let Unevenness { required, all } = self.rules.unevenness(&next);
            let (has_cycle, waiting) = self.rules.waiting(vnode, &next);
            let moves = next.iter().zip(present).filter(|(next, present)| next != present).count();
            let surplus = surplus(member) - row[seat].map_or(0, surplus);
            Choice { required, has_cycle, moves, all, surplus, waiting, seat, member }
        };
        of_racks.chain(present[seat].filter(|_| !displaces)).map(choice).collect()
    }
}
