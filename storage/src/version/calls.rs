//! What the list of changes says about calls beside their names (`internals/items.md`). Both kinds of entry look like changes, so
//! states keep their encoding, and earlier releases carry the entries along.
//!
//! - The **border** has the time from which the listed changes are **open**: no state with them is known to be decided. Replicas write
//!   receipts only for states with a border.
//! - A **witness** has a hash of an item that a call has returned. By it, a repetition recognises the item in a later state.

use quoit_ring::HybridTime;

use super::{Actor, ChangeName, Dot, SiblingSet, Version};

/// The names of witnesses have all these bits.
const WITNESS: u64 = u64::MAX << 32;
/// The name of the border. No witness has it.
pub(super) const BORDER: Actor = Actor(WITNESS);

/// A replica has stored a state with a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    /// The call.
    pub call: ChangeName,
    /// The ballot of that state. `None` if the call was not open there: then this receipt alone proves that the call is made.
    pub ballot: Option<Dot>,
}

impl ChangeName {
    /// The witness that this call has written (`is_new`) or replaced the value with this checksum. `None` stands for an absent key.
    #[must_use]
    pub fn of_witness(self, is_new: bool, checksum: Option<u64>) -> Self {
        let hash = Self::of_id((self.0 ^ u64::from(is_new), checksum.unwrap_or_default()));
        Self(hash.0 | WITNESS | 1)
    }

    pub(super) fn is_witness(self) -> bool {
        self.0 >= WITNESS
    }
}

impl SiblingSet {
    /// The time of the border.
    pub fn open_since(&self) -> Option<HybridTime> {
        // The entries ascend, and few others are so great.
        let mut last = self.vector.entries().iter().rev().take_while(|(actor, _)| *actor >= BORDER);
        last.find(|(actor, _)| *actor == BORDER).map(|(_, time)| *time)
    }

    /// Number of open entries.
    pub fn open_count(&self) -> usize {
        self.open_since().map_or(0, |since| self.changes().filter(|it| it.1 >= since).count())
    }

    /// Like [`SiblingSet::after`], with a border. `is_decided`: a majority has accepted this state.
    pub fn after_calls(&self, version: Version, names: &[ChangeName], is_decided: bool) -> Self {
        // The next state may be the first one with this state's changes that reaches a majority.
        let earlier = || self.open_since().or_else(|| self.changes().map(|it| it.1).min());
        let since = if is_decided { None } else { earlier() }.unwrap_or(version.dot.time);
        let mut next = self.keeping_since(since, version, names);
        next.vector.add(Dot { time: since, actor: BORDER });
        next
    }

    /// The receipts of a replica that stores this state over one with a ballot of the time `held`. They include the changes of
    /// decided states that the replica has missed.
    pub fn receipts(&self, held: HybridTime) -> impl Iterator<Item = Receipt> {
        let (since, ballot) = (self.open_since(), self.ballot());
        self.changes().filter_map(move |(actor, time)| {
            let (call, is_open) = (ChangeName(actor.0), time >= since?);
            let is_due = (is_open || time > held) && !call.is_witness();
            is_due.then_some(Receipt { call, ballot: ballot.filter(|_| is_open) })
        })
    }

    /// Number of listed changes and ballots with this time.
    pub fn count_at(&self, time: HybridTime) -> usize {
        self.changes().filter(|it| it.1 == time && !ChangeName(it.0.0).is_witness()).count()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{CHANGES_MAX, Content};
    use super::*;

    fn next(state: &SiblingSet, time: u64, is_decided: bool) -> SiblingSet {
        let dot = Dot { time: HybridTime(time), actor: Actor(u64::MAX) };
        let names = [ChangeName(time), ChangeName(time).of_witness(true, None)];
        state.after_calls(Version::new(dot, Content::Tombstone, None), &names, is_decided)
    }

    fn receipts(state: &SiblingSet, held: u64) -> Vec<(u64, Option<u64>)> {
        state
            .receipts(HybridTime(held))
            .map(|it| (it.call.0, it.ballot.map(|it| it.time.0)))
            .collect()
    }

    #[test]
    fn calls_stay_open_until_a_state_with_them_is_decided() {
        let second = next(&next(&SiblingSet::default(), 1, true), 2, false);
        assert_eq!(receipts(&second, 1), [(1, Some(2)), (2, Some(2))]);
        let third = next(&second, 3, true);
        assert_eq!(receipts(&third, 2), [(3, Some(3))]);
        assert_eq!(receipts(&third, 1), [(2, None), (3, Some(3))]);
    }

    #[test]
    fn open_calls_never_leave_the_list() {
        let state = (1..=200).fold(SiblingSet::default(), |state, time| next(&state, time, false));
        assert_eq!(receipts(&state, 199).len(), 200);
        assert!(next(&state, 201, true).changes().count() <= CHANGES_MAX);
    }
}
