//! The states of keys in `register` tables.
//!
//! Such a key has one version at most. Its dot is the **ballot** under which the state was written: replicas accept
//! greater ballots only (see `store::registers`). The changes of a key form one line, and each is based on the state
//! before it. The vector of the set lists the latest changes of this line, so that a request which is sent again is not
//! carried out twice:
//!
//! - An entry is the name of a change ([`ChangeName`]) and the time of the ballot that made it. The entry of the
//!   version's own actor is no change; it only claims the dot, as in every set.
//! - A change that was made under its first dot, and has no id, needs no entry: the ballot names it. The next state
//!   lists it. So most plain writes have nothing that is garbage-collected later. If the list has an entry with the time
//!   of the ballot, it has all changes of this ballot.
//! - A state lists the ballot before it if another actor has drawn that one. Two nodes may make the same change under
//!   ballots of the same time, with different results. This entry tells them whose state is a part of the line.
//! - The list is complete after the **base** of the vector. A change after this time that is not listed is not a part
//!   of the line. When a change leaves the list, the base rises to its time. Garbage collection raises the base as well
//!   (see `floor`).
//! - A **blind** write was made without knowing the state before it. So its list begins with itself.
//! - A change that a client has repeated, and whose condition was false, is listed as refused
//!   ([`ChangeName::of_refusal`]).
//!
//! The encoding is that of all sets, so stores, digests and exchanges need not know what the entries mean.

use quoit_ring::HybridTime;
use xxhash_rust::xxh3::xxh3_64;

use super::calls::BORDER;
use super::{Actor, Dot, SiblingSet, Version, VersionVector};

/// Maximum number of entries in the list of a state. Nodes let up to 64 changes wait for a key, and the list must still go
/// back to when the last of them was begun: otherwise its client would have to begin it again.
pub const CHANGES_MAX: usize = 128;
/// How long a change is listed, in milliseconds.
const CHANGE_MS_MAX: u64 = 60_000;

/// The name under which a state lists a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChangeName(pub u64);

impl ChangeName {
    /// The name of the change with this id, which has 128 random bits.
    pub fn of_id(id: (u64, u64)) -> Self {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&id.0.to_le_bytes());
        bytes[8..].copy_from_slice(&id.1.to_le_bytes());
        Self(xxh3_64(&bytes))
    }

    /// The name under which a state lists that this change was refused, because of what the key held. The client may know
    /// that, so no node must make the change later.
    #[must_use]
    pub fn of_refusal(self) -> Self {
        Self::of_id((self.0, u64::MAX))
    }

    /// The name of a change without an id: it is named by the first dot under which it was tried.
    pub fn of_dot(dot: Dot) -> Self {
        Self::of_id((dot.time.0, dot.actor.0))
    }
}

/// What a state says about a change that was tried earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeFate {
    /// The change is part of the line that has led to this state. Contains the time of its ballot.
    Done(HybridTime),
    /// The change is not part of the line.
    NotDone,
    /// The list does not go back to the change.
    Unknown,
}

impl SiblingSet {
    /// The state after a write that does not depend on the state before it. `names` are the changes that it makes,
    /// except one that has no id and is made under its first dot.
    pub fn blind(version: Version, names: &[ChangeName]) -> Self {
        Self::default().with_base(version.dot.time.previous()).after(version, names)
    }

    /// The state after changes that were computed from this state. `version` is its new content, under a ballot above
    /// that of this state. `names` are the changes that it makes, as in [`SiblingSet::blind`]; none if it only writes
    /// the same content again.
    ///
    /// If the key is absent, this side must have the floor of the virtual node as its base: earlier changes may have
    /// been garbage-collected ([`SiblingSet::with_base`]).
    pub fn after(&self, version: Version, names: &[ChangeName]) -> Self {
        self.keeping_since(version.dot.time, version, names)
    }

    /// [`SiblingSet::after`]. The changes from the time `kept` on stay in the list, however many they are.
    pub(super) fn keeping_since(
        &self,
        kept: HybridTime,
        version: Version,
        names: &[ChangeName],
    ) -> Self {
        let dot = version.dot;
        let mut changes: Vec<(Actor, HybridTime)> = self.changes().collect();
        let before = self.ballot();
        assert!(before.is_none_or(|before| before < dot), "ballots of a key only grow");
        let entry_of = |name: ChangeName, time: HybridTime| (Actor(name.0), time);
        let has_time = |changes: &[(Actor, HybridTime)], time: HybridTime| {
            changes.iter().any(|(_, other)| *other == time)
        };
        let needs_entry =
            |before: &Dot| before.actor != dot.actor || !has_time(&changes, before.time);
        let entry = before.filter(needs_entry).map(|it| entry_of(ChangeName::of_dot(it), it.time));
        changes.extend(entry.filter(|entry| !changes.contains(entry)));
        // Another node may have drawn a ballot of the same time. Its entries must not look like those of this ballot.
        let own =
            (names.is_empty() && has_time(&changes, dot.time)).then(|| ChangeName::of_dot(dot));
        changes.extend(names.iter().copied().chain(own).map(|name| entry_of(name, dot.time)));
        changes.sort_by_key(|(_, time)| *time);
        let surplus = changes.len().saturating_sub(CHANGES_MAX);
        let outdated = changes.partition_point(|(_, time)| time.plus_ms(CHANGE_MS_MAX) < dot.time);
        // The base rises to the time of the last change that leaves the list. All changes of a ballot have the same
        // time, so they leave together.
        let last = surplus.max(outdated).checked_sub(1).map(|at| changes[at].1).unwrap_or_default();
        let base = last.max(self.vector.base()).min(kept.previous());
        let mut vector = VersionVector::new(changes);
        vector.add(dot);
        vector.raise_base(base);
        Self { vector, versions: [version].into() }
    }

    /// The changes that this state lists, with the times of their ballots.
    pub(super) fn changes(&self) -> impl Iterator<Item = (Actor, HybridTime)> {
        let own = self.ballot().map(|dot| (dot.actor, dot.time));
        self.vector
            .entries()
            .iter()
            .copied()
            .filter(move |entry| Some(*entry) != own && entry.0 != BORDER)
    }

    /// The ballot under which the state was written; `None` if the key is absent.
    pub fn ballot(&self) -> Option<Dot> {
        self.greatest_dot()
    }

    /// The dot that contexts name ([`Version::stamp`]); `None` if the key is absent.
    pub fn stamp_dot(&self) -> Option<Dot> {
        self.versions.last()?.stamp()
    }

    /// The vector from which clients get the context of this state: it names the present version alone.
    pub fn stamp(&self) -> VersionVector {
        VersionVector::new(self.stamp_dot().map(|dot| (dot.actor, dot.time)))
    }

    /// What this state says about a change. All ballots under which the change was tried are later than `begun`.
    pub fn fate(&self, name: ChangeName, begun: HybridTime) -> ChangeFate {
        if let Some(ballot) = self.ballot().filter(|dot| ChangeName::of_dot(*dot) == name) {
            return ChangeFate::Done(ballot.time);
        }
        match self.changes().find(|(actor, _)| actor.0 == name.0) {
            Some((_, time)) => ChangeFate::Done(time),
            None if self.vector.base() <= begun => ChangeFate::NotDone,
            None => ChangeFate::Unknown,
        }
    }

    /// Whether this state proves that the state with this ballot is a part of its line: it is that state, or lists the
    /// ballot. Of several successive ballots of one actor, only the last one is sure to be listed.
    pub fn descends_from(&self, ballot: Dot) -> bool {
        self.fate(ChangeName::of_dot(ballot), HybridTime::ZERO) == ChangeFate::Done(ballot.time)
    }

    /// Merges two states: that with the greater ballot stays as it is. `known_here` and `known_there` are the times up
    /// to which the sides know all that was written. A state up to this time that a side lacks was deleted there.
    pub(super) fn merge_registers(
        &self,
        known_here: HybridTime,
        other: &Self,
        known_there: HybridTime,
    ) -> Self {
        let stays = |set: &Self, other: &Self, known: HybridTime| {
            set.ballot().is_some_and(|dot| dot.time > known || other.holds(dot))
        };
        let (own, theirs) = (stays(self, other, known_there), stays(other, self, known_here));
        match (own, theirs) {
            (true, true) if other.ballot() > self.ballot() => other.clone(),
            (true, _) => self.clone().with_traces_of(other),
            (false, true) => other.clone(),
            (false, false) => Self::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Content;
    use super::*;
    use crate::codec;

    fn version(time: u64, actor: u64) -> Version {
        let dot = Dot { time: HybridTime(time), actor: Actor(actor) };
        Version::new(dot, Content::Tombstone, None)
    }

    fn name(number: u64) -> ChangeName {
        ChangeName::of_id((number, 7))
    }

    #[test]
    fn a_change_that_is_tried_again_is_recognised_in_later_states() {
        let first = SiblingSet::blind(version(10, 1), &[name(1)]);
        let second = first.after(version(20, 2), &[name(2), name(3)]);
        let third = second.after(version(30, 1), &[]);
        for state in [&second, &third] {
            assert_eq!(state.fate(name(1), HybridTime(5)), ChangeFate::Done(HybridTime(10)));
            assert_eq!(state.fate(name(3), HybridTime(5)), ChangeFate::Done(HybridTime(20)));
            assert_eq!(state.fate(name(4), HybridTime(9)), ChangeFate::NotDone);
            assert_eq!(state.fate(name(4), HybridTime(8)), ChangeFate::Unknown);
        }
        let blind = SiblingSet::blind(version(40, 1), &[]);
        assert_eq!(blind.fate(name(3), HybridTime(15)), ChangeFate::Unknown);
        assert_eq!(codec::decode(&codec::encode(&third)), Ok(third));
    }

    #[test]
    fn a_change_without_an_id_is_known_by_its_first_dot() {
        let plain = SiblingSet::blind(version(10, 1), &[]);
        assert_eq!(plain.vector().entries().len(), 1);
        let name = ChangeName::of_dot(version(10, 1).dot);
        for state in [plain.clone(), plain.after(version(20, 2), &[])] {
            assert_eq!(state.fate(name, HybridTime(9)), ChangeFate::Done(HybridTime(10)));
        }
    }

    #[test]
    fn each_change_has_one_entry_also_if_two_ballots_have_the_same_time() {
        let begun = HybridTime(9);
        for names in [vec![], vec![name(1)], vec![name(1), name(2)]] {
            let first = SiblingSet::blind(version(10, 1), &names);
            let second = first.after(version(10, 2), &[]);
            let third = second.after(version(20, 1), &[name(3)]);
            let last = third.after(version(30, 1), &[]);
            let unnamed = [version(10, 1), version(10, 2)].map(|it| ChangeName::of_dot(it.dot));
            for name in names.iter().chain(&unnamed) {
                assert_eq!(last.fate(*name, begun), ChangeFate::Done(HybridTime(10)));
            }
            assert_eq!(last.fate(name(3), begun), ChangeFate::Done(HybridTime(20)));
            assert_eq!(last.changes().count(), names.len() + 3);
        }
    }

    #[test]
    fn a_state_tells_which_of_two_ballots_of_the_same_time_it_descends_from() {
        let first = SiblingSet::blind(version(5, 1), &[]);
        let [one, two] = [1, 2].map(|actor| version(10, actor));
        let made = first.after(two.clone(), &[name(1)]);
        let later = made.after(version(20, 3), &[name(2)]);
        for state in [made, later.after(version(30, 3), &[name(3)]), later] {
            assert!(state.descends_from(two.dot) && !state.descends_from(one.dot));
        }
    }

    #[test]
    fn the_oldest_changes_leave_the_list_and_are_unknown_then() {
        let mut state = SiblingSet::blind(version(1, 1), &[name(1)]);
        for number in 2..=200 {
            state = state.after(version(number, 1), &[name(number)]);
        }
        assert_eq!(state.fate(name(200), HybridTime(199)), ChangeFate::Done(HybridTime(200)));
        assert_eq!(state.fate(name(5), HybridTime(4)), ChangeFate::Unknown);
        assert!(state.vector().entries().len() <= CHANGES_MAX + 1);
        let late = version(201 + (CHANGE_MS_MAX << 20), 1);
        let state = state.after(late, &[]);
        assert_eq!(state.fate(name(200), HybridTime(199)), ChangeFate::Unknown);
    }

    #[test]
    fn a_busy_key_lists_its_last_eight_rounds_in_two_kib() {
        let names = |round: u64| (0..16).map(|at| name(16 * round + at)).collect::<Vec<_>>();
        let mut state = SiblingSet::blind(version(1, 1), &names(1));
        for round in 2..=20 {
            state = state.after(version(round, 1), &names(round));
        }
        let is_listed =
            |round: &u64| state.fate(name(16 * round), HybridTime(0)) != ChangeFate::Unknown;
        assert_eq!((1..=20).filter(is_listed).count(), 8);
        assert_eq!(codec::encode(&state).len() / 1_024, 2);
    }

    #[test]
    fn the_state_with_the_greater_ballot_stays_unless_it_was_deleted() {
        let zero = HybridTime::ZERO;
        let first = SiblingSet::blind(version(10, 1), &[name(1)]);
        let second = first.after(version(20, 2), &[name(2)]);
        for (one, two) in [(&first, &second), (&second, &first)] {
            assert_eq!(one.merge_registers(zero, two, zero), second);
        }
        let nothing = SiblingSet::default();
        assert_eq!(first.merge_registers(zero, &nothing, HybridTime(9)), first);
        assert_eq!(first.merge_registers(zero, &nothing, HybridTime(10)), nothing);
        assert_eq!(nothing.merge_registers(HybridTime(10), &first, zero), nothing);
    }
}
