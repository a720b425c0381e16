//! The seats of a virtual node's owners, when it is known which members these are.
//!
//! An owner that stays keeps its seat, and a learner gets the seat of a member that goes. So a member cannot get first
//! seats by a new order of the owners. Instead, members exchange virtual nodes: a learner may as well learn another
//! virtual node from the same source, in which the source has the first seat. Exchanges never add moves.

use std::collections::BTreeMap;

use super::rules::Rules;
use super::spreading::spread_owners;
use crate::Member;
use crate::assignment::nearest_rows;

/// Maximum number of exchanges that are considered for one first seat. Without a limit, the search could take minutes
/// in a large cluster. If none is found, a member keeps more or fewer first seats than its share.
const STEPS_MAX: usize = 1_000;
/// Maximum number of members in a chain in which each gives a first seat to the one before.
const CHAIN_MAX: usize = 3;
/// Maximum number of seats of leaving members that are considered for one seat.
const VACATED_MAX: usize = 16;

/// A seat that moves in an earlier plan.
pub(super) struct LearningSeat {
    pub(super) seat: usize,
    pub(super) learner: u16,
    pub(super) is_joint: bool,
}

/// The rows with their future owners in their seats. `learning` has the moves of an earlier plan for each virtual node. They
/// continue if their learners are future owners.
pub(super) fn seat_owners(
    members: &[Member],
    rules: &Rules<'_>,
    learning: &BTreeMap<usize, Vec<LearningSeat>>,
) -> Vec<Vec<u16>> {
    let mut rows = match rules.is_order_relevant() {
        true => spread_owners(members, rules, learning),
        false => nearest_owners(members, rules, learning),
    };
    let joint =
        |vnode: usize| learning.get(&vnode)?.iter().find(|it| it.is_joint).map(|it| it.seat);
    for (vnode, row) in rows.iter_mut().enumerate() {
        rules.pair(vnode, row, joint(vnode));
    }
    let mut seating = Seating::new(members, rules, rows);
    for vnode in 0..rules.present.len() {
        // An exchange would abandon a joint configuration, or undo what an uneven row prepares for the next plan.
        if joint(vnode).is_none() && rules.uneven_width(&seating.rows[vnode]).is_none() {
            seating.include(vnode);
        }
    }
    seating.even_first_seats();
    seating.rows
}

/// The future owners in their seats, if their order does not matter for the racks.
fn nearest_owners(
    members: &[Member],
    rules: &Rules<'_>,
    learning: &BTreeMap<usize, Vec<LearningSeat>>,
) -> Vec<Vec<u16>> {
    let learning_of = |vnode: usize| learning.get(&vnode).map_or(&[][..], Vec::as_slice);
    // Learners of an earlier plan have some data already. They count as owners, so that their moves continue.
    let with_learners = |(vnode, present): (usize, &Vec<Option<u16>>)| {
        let mut row = present.clone();
        learning_of(vnode).iter().for_each(|it| row[it.seat] = Some(it.learner));
        row.into_iter().flatten().collect()
    };
    let rows = rules.present.iter().enumerate().map(with_learners).collect();
    let targets = nearest_rows(members, rows, rules.width());
    let kept = targets.iter().enumerate();
    let kept = kept.map(|(vnode, row)| keep_seats(&rules.present[vnode], learning_of(vnode), row));
    fill_seats(kept.collect(), &targets, members.len())
}

/// The seats of the owners that stay, and of the learners that continue.
fn keep_seats(
    present: &[Option<u16>],
    learning: &[LearningSeat],
    targets: &[u16],
) -> Vec<Option<u16>> {
    let stays = |owner: &u16| targets.contains(owner);
    let mut row: Vec<Option<u16>> = present.iter().map(|owner| owner.filter(stays)).collect();
    for it in learning.iter().filter(|it| stays(&it.learner)) {
        row[it.seat] = row[it.seat].or(Some(it.learner));
    }
    row
}

/// Gives the free seats to the other owners. A free first seat goes to the one that lacks the most first seats.
fn fill_seats(
    kept: Vec<Vec<Option<u16>>>,
    targets: &[Vec<u16>],
    member_count: usize,
) -> Vec<Vec<u16>> {
    let mut seat_counts = vec![0_isize; member_count];
    targets.iter().flatten().for_each(|&owner| seat_counts[usize::from(owner)] += 1);
    let width = targets.first().map_or(1, Vec::len).cast_signed();
    let mut lacking: Vec<isize> = seat_counts.into_iter().map(|count| count / width).collect();
    kept.iter().filter_map(|row| row[0]).for_each(|first| lacking[usize::from(first)] -= 1);

    let mut rows = Vec::with_capacity(kept.len());
    for (row, targets) in kept.into_iter().zip(targets) {
        let mut learners: Vec<u16> =
            targets.iter().copied().filter(|owner| !row.contains(&Some(*owner))).collect();
        learners.sort_by_key(|&learner| lacking[usize::from(learner)]);
        if let (None, Some(&first)) = (row[0], learners.last()) {
            lacking[usize::from(first)] -= 1;
        }
        let mut next = || learners.pop().expect("there are as many owners as seats");
        rows.push(row.into_iter().map(|owner| owner.unwrap_or_else(&mut next)).collect());
    }
    rows
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Seat {
    vnode: usize,
    at: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    First,
    Other,
}

impl Seat {
    fn kind(self) -> Kind {
        if self.at == 0 { Kind::First } else { Kind::Other }
    }
}

struct Seating<'a> {
    rules: &'a Rules<'a>,
    present: &'a [Vec<Option<u16>>],
    rows: Vec<Vec<u16>>,
    /// For each member the number of its seats, and of its first seats.
    counts: Vec<(usize, usize)>,
    /// For each member its seats after the plan, as far as they can be exchanged.
    seats: Vec<Vec<Seat>>,
    /// For each member its seats before the plan, as far as they can be exchanged.
    present_seats: Vec<Vec<Seat>>,
    /// Seats of members that are to leave.
    vacated: Vec<Seat>,
    vacated_next: usize,
    steps_left: usize,
}

impl<'a> Seating<'a> {
    fn new(members: &[Member], rules: &'a Rules<'a>, rows: Vec<Vec<u16>>) -> Self {
        let mut counts = vec![(0, 0); members.len()];
        for row in &rows {
            row.iter().for_each(|&owner| counts[usize::from(owner)].0 += 1);
            row.iter().take(1).for_each(|&owner| counts[usize::from(owner)].1 += 1);
        }
        Self {
            rules,
            present: &rules.present,
            rows,
            counts,
            seats: vec![Vec::new(); members.len()],
            present_seats: vec![Vec::new(); members.len()],
            vacated: Vec::new(),
            vacated_next: 0,
            steps_left: 0,
        }
    }

    /// Allows exchanges of the seats of a virtual node.
    fn include(&mut self, vnode: usize) {
        for (at, &owner) in self.rows[vnode].iter().enumerate() {
            let seat = Seat { vnode, at };
            self.seats[usize::from(owner)].push(seat);
            match self.present[vnode][at] {
                Some(owner) => self.present_seats[usize::from(owner)].push(seat),
                None => self.vacated.push(seat),
            }
        }
    }

    fn even_first_seats(&mut self) {
        for member in (0..=u16::MAX).take(self.counts.len()) {
            while let Some(wanted) = self.wanted(member) {
                self.steps_left = STEPS_MAX;
                if !self.exchange(member, wanted, &mut Vec::new()) {
                    break;
                }
            }
        }
    }

    /// The least and the greatest fair number of a member's first seats.
    fn fair(&self, member: u16) -> (usize, usize) {
        let width = self.rows[0].len();
        let (seats, _) = self.counts[usize::from(member)];
        (seats / width, seats.div_ceil(width))
    }

    /// The kind of seats of which a member has too few.
    fn wanted(&self, member: u16) -> Option<Kind> {
        let (_, firsts) = self.counts[usize::from(member)];
        let (least, most) = self.fair(member);
        if firsts < least {
            Some(Kind::First)
        } else if firsts > most {
            Some(Kind::Other)
        } else {
            None
        }
    }

    /// Exchanges a seat of a member for one of the wanted kind. The members of `chain` wait for the result, and are
    /// left alone.
    fn exchange(&mut self, member: u16, wanted: Kind, chain: &mut Vec<u16>) -> bool {
        chain.push(member);
        let is_done = self.keep_seat(member, wanted, chain)
            || self.learn_other_seat(member, wanted, chain)
            || self.learn_vacated_seat(member, wanted, chain);
        chain.pop();
        is_done
    }

    /// Lets a member keep a seat that it was to lose. The learner gets another seat of the member.
    fn keep_seat(&mut self, member: u16, wanted: Kind, chain: &mut Vec<u16>) -> bool {
        let lost = self.present_seats[usize::from(member)].iter().copied();
        let lost = lost.filter(|&seat| seat.kind() == wanted && self.owner(seat) != member);
        for seat in lost.take(STEPS_MAX).collect::<Vec<_>>() {
            let learner = self.owner(seat);
            if self.can_give(learner, wanted, chain)
                && self.owner(seat) == learner
                && self.offered(member, wanted).into_iter().any(|offered| self.swap(offered, seat))
            {
                return true;
            }
        }
        false
    }

    /// Lets a member learn another seat from the same source.
    fn learn_other_seat(&mut self, member: u16, wanted: Kind, chain: &mut Vec<u16>) -> bool {
        for offered in self.offered(member, wanted) {
            let Some(source) = self.present[offered.vnode][offered.at] else { continue };
            if source == member || !self.can_give(source, wanted, chain) {
                continue;
            }
            let seats = self.seats[usize::from(source)].iter().copied();
            let seats: Vec<Seat> =
                seats.filter(|seat| seat.kind() == wanted).take(STEPS_MAX).collect();
            let is_offered = self.owner(offered) == member;
            if is_offered && seats.into_iter().any(|seat| self.swap(offered, seat)) {
                return true;
            }
        }
        false
    }

    /// Lets two members exchange seats that both learn. At least one of these is of a member that is to leave.
    fn learn_vacated_seat(&mut self, member: u16, wanted: Kind, chain: &mut Vec<u16>) -> bool {
        for offered in self.offered(member, wanted) {
            for _ in 0..VACATED_MAX.min(self.vacated.len()) {
                self.vacated_next = (self.vacated_next + 1) % self.vacated.len();
                let seat = self.vacated[self.vacated_next];
                let learner = self.owner(seat);
                if seat.kind() == wanted
                    && self.can_give(learner, wanted, chain)
                    && (self.owner(seat), self.owner(offered)) == (learner, member)
                    && self.swap(offered, seat)
                {
                    return true;
                }
            }
        }
        false
    }

    /// The seats that a member gives for one of the wanted kind.
    fn offered(&self, member: u16, wanted: Kind) -> Vec<Seat> {
        let seats = self.seats[usize::from(member)].iter().copied();
        seats.filter(|seat| seat.kind() != wanted).take(STEPS_MAX).collect()
    }

    /// Whether a member can give a seat of this kind, if necessary after an exchange with others.
    fn can_give(&mut self, member: u16, kind: Kind, chain: &mut Vec<u16>) -> bool {
        if self.steps_left == 0 || chain.contains(&member) {
            return false;
        }
        self.steps_left -= 1;
        let (_, firsts) = self.counts[usize::from(member)];
        let (least, most) = self.fair(member);
        let has_spare = match kind {
            Kind::First => firsts > least,
            Kind::Other => firsts < most,
        };
        has_spare || (chain.len() < CHAIN_MAX && self.exchange(member, kind, chain))
    }

    /// Exchanges the owners of two seats, unless that adds a move or breaks a rule.
    fn swap(&mut self, one: Seat, other: Seat) -> bool {
        if self.steps_left == 0 || one.vnode == other.vnode {
            return false;
        }
        self.steps_left -= 1;
        let (of_one, of_other) = (self.owner(one), self.owner(other));
        let moves =
            |seat: Seat, owner: u16| usize::from(self.present[seat.vnode][seat.at] != Some(owner));
        let before = moves(one, of_one) + moves(other, of_other);
        let after = moves(one, of_other) + moves(other, of_one);
        let is_allowed =
            after <= before && self.may_have(of_other, one) && self.may_have(of_one, other);
        if is_allowed {
            self.give(one, of_other);
            self.give(other, of_one);
        }
        is_allowed
    }

    /// Whether a member may replace the owner of a seat. Members that have a seat of the virtual node keep that one.
    fn may_have(&self, member: u16, seat: Seat) -> bool {
        let Seat { vnode, at } = seat;
        let had = self.present[vnode].iter().position(|owner| *owner == Some(member));
        if self.rows[vnode].contains(&member) || had.is_some_and(|had| had != at) {
            return false;
        }
        let mut row = self.rows[vnode].clone();
        row[at] = member;
        self.rules.is_as_good(vnode, &row, &self.rows[vnode])
    }

    fn owner(&self, seat: Seat) -> u16 {
        self.rows[seat.vnode][seat.at]
    }

    fn give(&mut self, seat: Seat, member: u16) {
        let before = std::mem::replace(&mut self.rows[seat.vnode][seat.at], member);
        self.seats[usize::from(before)].retain(|other| *other != seat);
        self.seats[usize::from(member)].push(seat);
        if seat.kind() == Kind::First {
            self.counts[usize::from(before)].1 -= 1;
            self.counts[usize::from(member)].1 += 1;
        }
    }
}
