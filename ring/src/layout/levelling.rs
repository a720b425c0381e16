//! Gives each member its share of the seats, in rows whose order matters for the racks.
//!
//! Seats go from members that have too many to members that have too few, directly or by way of other members (the shortest
//! augmenting path). No row becomes less even over the racks, and no cycle of moves arises.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::rules::Rules;
use super::seating::LearningSeat;

/// Distance between the virtual nodes at which successive searches begin. It is odd, so all of them come up.
const STRIDE: usize = 40_503;

/// What a transfer of a seat may cost. The cheaper kinds are used up first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Price {
    /// No further move.
    Nothing,
    /// One further move.
    Move,
    /// Also the evenness for widths that no table uses.
    UnusedWidths,
}

/// The seat of a virtual node that its future owner gives up, so that another member has one more.
#[derive(Clone, Copy)]
struct Transfer {
    vnode: usize,
    seat: usize,
    to: u16,
}

/// Changes `rows` until each member has its number in `shares`, as far as the rules allow. Joint configurations in `learning`
/// continue.
pub(super) fn level(
    rules: &Rules<'_>,
    shares: &[usize],
    learning: &BTreeMap<usize, Vec<LearningSeat>>,
    rows: &mut [Vec<u16>],
) {
    let joint = learning
        .iter()
        .filter_map(|(vnode, seats)| Some((*vnode, seats.iter().find(|it| it.is_joint)?.seat)));
    let mut levelling = Levelling {
        rules,
        shares,
        joint: joint.collect(),
        surplus: shares.iter().map(|share| -share.cast_signed()).collect(),
        vnodes_of: vec![vec![BTreeSet::new(); rules.width()]; shares.len()],
        rows,
        price: Price::Nothing,
        exhausted: BTreeSet::new(),
        start: 0,
    };
    (0..levelling.rows.len()).for_each(|vnode| levelling.count(vnode, 1));
    for price in [Price::Nothing, Price::Move, Price::UnusedWidths] {
        levelling.price = price;
        levelling.exhausted.clear();
        levelling.run();
    }
}

struct Levelling<'a> {
    rules: &'a Rules<'a>,
    shares: &'a [usize],
    /// For each virtual node in a joint configuration the seat that moves.
    joint: BTreeMap<usize, usize>,
    /// For each member the number of its seats beyond its share; negative if it lacks some.
    surplus: Vec<isize>,
    /// For each member and seat the virtual nodes in which it may give this seat up.
    vnodes_of: Vec<Vec<BTreeSet<usize>>>,
    rows: &'a mut [Vec<u16>],
    price: Price,
    /// Giver, taker and seat for which no direct transfer was found at this price.
    exhausted: BTreeSet<(u16, u16, usize)>,
    /// The virtual node at which the last search began.
    start: usize,
}

impl Levelling<'_> {
    /// Adds the seats of a row to those of its owners, or with -1 takes them off.
    fn count(&mut self, vnode: usize, change: isize) {
        // An uneven row is prepared for the next plan. A transfer could undo that.
        let is_open = change > 0 && self.rules.uneven_width(&self.rows[vnode]).is_none();
        for (seat, owner) in self.rows[vnode].iter().enumerate() {
            self.surplus[usize::from(*owner)] += change;
            let vnodes = &mut self.vnodes_of[usize::from(*owner)][seat];
            match is_open {
                true => vnodes.insert(vnode),
                false => vnodes.remove(&vnode),
            };
        }
    }

    fn members(&self) -> impl Iterator<Item = u16> + use<> {
        (0..=u16::MAX).take(self.shares.len())
    }

    fn surplus(&self, member: u16) -> isize {
        self.surplus[usize::from(member)]
    }

    fn run(&mut self) {
        let mut given_up = BTreeSet::new();
        loop {
            let lacking =
                self.members().filter(|it| self.surplus(*it) < 0 && !given_up.contains(it));
            let Some(member) = lacking.min_by_key(|it| self.surplus(*it)) else { return };
            let path = match self.straight_to(member) {
                Some(transfer) => vec![transfer],
                None => self.path_to(member, &mut given_up),
            };
            for transfer in path {
                let row =
                    self.row_after(transfer).expect("each transfer of a path has its own row");
                self.count(transfer.vnode, -1);
                self.rows[transfer.vnode] = row;
                self.count(transfer.vnode, 1);
            }
        }
    }

    /// A transfer from the member with the greatest surplus that allows one.
    fn straight_to(&mut self, to: u16) -> Option<Transfer> {
        self.start = (self.start + STRIDE) % self.rows.len();
        let mut givers: Vec<u16> = self.members().filter(|it| self.surplus(*it) > 0).collect();
        givers.sort_by_key(|giver| Reverse(self.surplus(*giver)));
        for from in givers {
            // Tables with a small N use only the first seats, so both members should have each seat equally often.
            let part = |member: u16, other: u16, seat: usize| {
                let count = self.vnodes_of[usize::from(member)][seat].len();
                count as i128 * self.shares[usize::from(other)] as i128
            };
            let mut seats: Vec<usize> = (0..self.rules.width()).collect();
            seats.sort_by_key(|seat| part(to, from, *seat) - part(from, to, *seat));
            for seat in seats {
                if self.exhausted.contains(&(from, to, seat)) {
                    continue;
                }
                match self.transfer(from, seat, to, &[]) {
                    Some(transfer) => return Some(transfer),
                    None => self.exhausted.insert((from, to, seat)),
                };
            }
        }
        None
    }

    /// The shortest path from a member with a surplus to `end`. If there is none, the result is empty, and all members that
    /// were reached are `given_up`: there is none to these either.
    fn path_to(&self, end: u16, given_up: &mut BTreeSet<u16>) -> Vec<Transfer> {
        let mut paths: BTreeMap<u16, Vec<Transfer>> = BTreeMap::from([(end, Vec::new())]);
        let mut queue = VecDeque::from([end]);
        while let Some(to) = queue.pop_front() {
            let rest = paths[&to].clone();
            for from in self.members() {
                if paths.contains_key(&from) {
                    continue;
                }
                let mut seats = 0..self.rules.width();
                let Some(first) = seats.find_map(|seat| self.transfer(from, seat, to, &rest))
                else {
                    continue;
                };
                let path = [&[first], rest.as_slice()].concat();
                if self.surplus(from) > 0 {
                    return path;
                }
                paths.insert(from, path);
                queue.push_back(from);
            }
        }
        given_up.extend(paths.into_keys());
        Vec::new()
    }

    /// A possible transfer of a member's seat, in a virtual node that `path` does not change.
    fn transfer(&self, from: u16, seat: usize, to: u16, path: &[Transfer]) -> Option<Transfer> {
        let vnodes = &self.vnodes_of[usize::from(from)][seat];
        let vnodes = vnodes.range(self.start..).chain(vnodes.range(..self.start));
        let vnodes = vnodes.filter(|vnode| path.iter().all(|other| other.vnode != **vnode));
        vnodes.map(|&vnode| Transfer { vnode, seat, to }).find(|it| self.row_after(*it).is_some())
    }

    /// The row after a transfer; `None` if the rules or the price do not allow it.
    fn row_after(&self, Transfer { vnode, seat, to }: Transfer) -> Option<Vec<u16>> {
        let (rules, before) = (self.rules, &self.rows[vnode]);
        let present = &rules.present[vnode];
        // A present owner can only keep its own seat. Then the learner of that seat takes the one that is given up.
        let own = present.iter().position(|owner| *owner == Some(to));
        let adds_move = own.is_none() && present[seat] == Some(before[seat]);
        let is_joint = self.joint.get(&vnode).is_some_and(|&it| it == seat || Some(it) == own);
        if before.contains(&to) || is_joint || (adds_move && self.price == Price::Nothing) {
            return None;
        }
        let mut row = before.clone();
        row[seat] = to;
        row.swap(seat, own.unwrap_or(seat));
        let (old, new) = (rules.unevenness(before), rules.unevenness(&row));
        let is_even =
            new <= old || (self.price == Price::UnusedWidths && new.required == old.required);
        (is_even && rules.waiting(vnode, &row).0 <= rules.waiting(vnode, before).0).then_some(row)
    }
}
