//! The ballots that this replica has promised for keys of `register` tables (see [`super::registers`]).
//!
//! A replica that has promised a ballot accepts no lower one for the key. Promises are kept in memory only, because the
//! durable lease of hybrid time stands for them: every ballot that was promised or accepted is below it. So after a
//! restart, the replica treats all ballots up to the lease that it has found as promised, for every key. If the record
//! of this lease is damaged, the first lease of the new run takes its place, because it is later.
//!
//! A promise is needed until the key holds a state with this ballot or a greater one. From then on, the state itself
//! says which ballots must not be accepted. If the state is lost to damage, a promise takes its place again.
//!
//! A key may be **reserved** for the coordinator that has just changed it. That is a promise of the ballot at the end of
//! the reservation, which this coordinator alone need not reach: each of its ballots only has to follow its last one.
//! The coordinator may **release** the key with a later state. Only its own rounds rely on the reservation, and a delayed release
//! is refused with its state, whose ballot is below that of any later reservation.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::HybridTime;

use crate::layout::StoredKey;
use crate::version::{Actor, Dot};

/// Maximum number of keys with a promise of their own.
const PROMISES_MAX: usize = 65_536;
/// Maximum total size of these keys.
const KEY_BYTES_MAX: usize = 32 << 20;

/// The promises of one store.
#[derive(Debug, Default)]
pub(super) struct Promises {
    /// The lease that the store found at its start, or had when it lost a part of its tables.
    found_lease: HybridTime,
    /// The store has found an earlier lease only, and has no new one yet.
    is_lease_lost: bool,
    /// The greatest promise that was evicted. It counts for every key.
    evicted: Option<Dot>,
    by_key: BTreeMap<StoredKey, Promise>,
    /// The same promises, ascending by ballot.
    by_ballot: BTreeSet<(Dot, StoredKey)>,
    /// Total size of the keys.
    key_bytes: usize,
    /// The greatest time of a state that any key has held since the start.
    greatest_held: HybridTime,
}

/// What was promised for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Promise {
    /// No lower ballot is accepted.
    ballot: Dot,
    /// The coordinator for which the key is reserved has the actor of this dot. Its ballots may be lower than `ballot`,
    /// but not lower than this one.
    reserved_from: Option<Dot>,
}

impl Promise {
    /// The lowest ballot that is accepted from this actor.
    fn lowest_of(&self, actor: Actor) -> Dot {
        self.reserved_from.filter(|from| from.actor == actor).unwrap_or(self.ballot)
    }
}

impl Promises {
    /// The promises after a start that has found this lease. `is_lease_lost`: there was a later one.
    pub(super) fn recovered(lease: HybridTime, is_lease_lost: bool) -> Self {
        Self { found_lease: lease, is_lease_lost, ..Self::default() }
    }

    /// Whether it is unknown up to which ballot an earlier run may have made promises. Then no ballot may be served.
    pub(super) fn is_lease_lost(&self) -> bool {
        self.is_lease_lost
    }

    /// Notes that a longer lease is durable.
    pub(super) fn on_lease(&mut self, lease: HybridTime) {
        if std::mem::take(&mut self.is_lease_lost) {
            self.found_lease = self.found_lease.max(lease);
        }
    }

    /// The lease that the store found at its start, or had at a later loss. All ballots up to this time count as
    /// promised.
    pub(super) fn found_lease(&self) -> HybridTime {
        self.found_lease
    }

    /// No state that this replica has stored is later.
    pub(super) fn greatest_stored(&self) -> HybridTime {
        self.greatest_held.max(self.found_lease)
    }

    /// The greatest ballot that this run has promised for a key, or may have promised, to all but this actor.
    pub(super) fn greatest(&self, key: &StoredKey, actor: Actor) -> Option<Dot> {
        self.of_key(key, actor).max(self.evicted)
    }

    /// Whether repair must not store a state with this ballot, because a greater one was promised.
    ///
    /// `is_complete`: the replica has lost no state of the key's virtual node. Otherwise only the key's own promise counts.
    /// The replica has to copy old states then, and answers no coordinator before it has merged all other replicas.
    pub(super) fn forbid_merge(&self, key: &StoredKey, ballot: Dot, is_complete: bool) -> bool {
        // A restart and an eviction lose the key of a promise, so these bounds stand for promises of every key.
        let may_be_forgotten =
            self.is_lease_lost || ballot.time <= self.found_lease || self.evicted > Some(ballot);
        self.of_key(key, ballot.actor) > Some(ballot) || (is_complete && may_be_forgotten)
    }

    /// Remembers a promise. A promise that is not greater than the key's last one changes nothing.
    pub(super) fn add(&mut self, key: &StoredKey, ballot: Dot) {
        if self.of_key(key, ballot.actor) >= Some(ballot) {
            return;
        }
        let promise = match self.by_key.get(key) {
            // The key stays reserved.
            Some(held) if held.ballot > ballot => Promise { reserved_from: Some(ballot), ..*held },
            Some(_) | None => Promise { ballot, reserved_from: None },
        };
        self.put(key, promise);
    }

    /// Reserves a key until this time for the coordinator whose state it accepts under `ballot`. A time that is not after the
    /// ballot releases the key.
    pub(super) fn reserve(&mut self, key: &StoredKey, ballot: Dot, until: HybridTime) {
        if until <= ballot.time {
            return self.release(key, ballot);
        }
        let end = Dot { time: until, actor: ballot.actor };
        let end = match self.by_key.get(key) {
            // An earlier end does not shorten the reservation.
            Some(held) if held.ballot.actor == end.actor => held.ballot.max(end),
            Some(_) | None => end,
        };
        self.put(key, Promise { ballot: end, reserved_from: Some(ballot) });
    }

    /// Ends the reservation of a key for the coordinator whose state it accepts under `ballot`.
    fn release(&mut self, key: &StoredKey, ballot: Dot) {
        let from = self.by_key.get(key).and_then(|held| held.reserved_from);
        if from.is_some_and(|from| from.actor == ballot.actor && from <= ballot) {
            // The reservation also stands for this coordinator's promises, and the commit of the state may fail.
            self.put(key, Promise { ballot, reserved_from: None });
        }
    }

    fn put(&mut self, key: &StoredKey, promise: Promise) {
        self.remove(key);
        self.key_bytes += key.bytes().len();
        self.by_key.insert(key.clone(), promise);
        self.by_ballot.insert((promise.ballot, key.clone()));
        while self.by_key.len() > PROMISES_MAX || self.key_bytes > KEY_BYTES_MAX {
            // The lowest promise forbids the fewest ballots of other keys.
            let Some((lowest, key)) = self.by_ballot.first().cloned() else { break };
            self.remove(&key);
            // Forgetting a promise would break invariant 27. Extending it to all keys is safe: it only refuses more
            // ballots.
            self.evicted = self.evicted.max(Some(lowest));
        }
    }

    /// Notes that a key durably holds a state with this ballot.
    pub(super) fn on_committed(&mut self, key: &StoredKey, ballot: Dot) {
        self.greatest_held = self.greatest_held.max(ballot.time);
        let Some(promise) = self.by_key.get_mut(key) else { return };
        if promise.ballot <= ballot {
            self.remove(key);
        } else if let Some(from) = &mut promise.reserved_from
            && from.actor == ballot.actor
        {
            // Should the state be lost to damage, the reservation stands for it.
            *from = ballot.max(*from);
        }
    }

    /// Notes that states of unknown keys are lost, because a part of the tables was given up. `lease` is the durable
    /// lease: all ballots up to it count as promised from now on, as after a restart.
    pub(super) fn on_part_lost(&mut self, lease: HybridTime) {
        self.found_lease = self.found_lease.max(lease);
    }

    /// Notes that a key has lost its state to damage. It is unknown which ballot the state had, so all that it may have
    /// had count as promised. `lease` is the durable lease.
    pub(super) fn on_lost(&mut self, key: &StoredKey, lease: HybridTime) {
        // A state from a node whose clock was wrong may be far above the lease. A promise of its time would block the
        // key until the other clocks reach it.
        let time = self.greatest_held.min(lease);
        if time > self.found_lease {
            // With the greatest actor, the promise is not below any ballot of this time.
            self.add(key, Dot { time, actor: Actor(u64::MAX) });
        }
    }

    /// Forgets the promises for some keys.
    pub(super) fn forget(&mut self, is_meant: impl Fn(&StoredKey) -> bool) {
        let keys: Vec<StoredKey> =
            self.by_key.keys().filter(|key| is_meant(key)).cloned().collect();
        keys.iter().for_each(|key| self.remove(key));
    }

    fn of_key(&self, key: &StoredKey, actor: Actor) -> Option<Dot> {
        self.by_key.get(key).map(|promise| promise.lowest_of(actor))
    }

    fn remove(&mut self, key: &StoredKey) {
        if let Some(promise) = self.by_key.remove(key) {
            self.by_ballot.remove(&(promise.ballot, key.clone()));
            self.key_bytes -= key.bytes().len();
        }
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::{TableId, Token};

    use super::*;

    fn key(number: usize, bytes: usize) -> StoredKey {
        let partition = vec![b'k'; bytes];
        StoredKey::new(Token(number as u64), TableId(1), &partition, b"").unwrap()
    }

    /// An actor that has reserved nothing.
    const OTHER: Actor = Actor(9);

    fn dot(time: u64) -> Dot {
        Dot { time: HybridTime(time), actor: Actor(7) }
    }

    #[test]
    fn evicted_promises_count_for_every_key() {
        for key_bytes in [10, 4_000] {
            let mut promises = Promises::default();
            let count = PROMISES_MAX.min(KEY_BYTES_MAX / key(0, key_bytes).bytes().len());
            for number in 0..count {
                promises.add(&key(number, key_bytes), dot(100 + number as u64));
            }
            let other = key(count, key_bytes);
            assert_eq!(promises.greatest(&other, OTHER), None);
            promises.add(&key(count + 1, key_bytes), dot(1_000_000));
            assert_eq!(promises.greatest(&other, OTHER), Some(dot(100)), "the lowest was evicted");
            assert_eq!(promises.greatest(&key(1, key_bytes), OTHER), Some(dot(101)));
            assert!(promises.forbid_merge(&other, dot(99), true));
            assert!(!promises.forbid_merge(&other, dot(99), false));
            assert!(!promises.forbid_merge(&other, dot(100), true));
            assert_eq!(promises.by_key.len(), promises.by_ballot.len());
        }
    }

    #[test]
    fn a_promise_ends_once_a_state_has_reached_it() {
        let (mut promises, key) = (Promises::default(), key(1, 5));
        promises.add(&key, dot(20));
        promises.add(&key, dot(10));
        promises.on_committed(&key, dot(19));
        assert_eq!(promises.greatest(&key, OTHER), Some(dot(20)));
        promises.on_committed(&key, dot(20));
        assert_eq!(promises.greatest(&key, OTHER), None);
        assert!(promises.by_ballot.is_empty() && promises.key_bytes == 0);
    }

    #[test]
    fn a_reserved_key_takes_ballots_of_its_coordinator_in_their_order_and_later_ones_of_others() {
        let (mut promises, key) = (Promises::default(), key(1, 5));
        let of_other = |time| Dot { actor: OTHER, ..dot(time) };
        promises.reserve(&key, dot(10), HybridTime(50));
        let bounds = |promises: &Promises| [OTHER, Actor(7)].map(|it| promises.greatest(&key, it));
        assert_eq!(bounds(&promises), [Some(dot(50)), Some(dot(10))]);
        promises.on_committed(&key, dot(12));
        promises.add(&key, dot(15));
        promises.add(&key, of_other(40));
        assert_eq!(bounds(&promises), [Some(dot(50)), Some(dot(15))]);
        assert!(promises.forbid_merge(&key, of_other(49), true));
        assert!(promises.forbid_merge(&key, dot(14), true));
        assert!(!promises.forbid_merge(&key, dot(16), true));
        // An earlier end does not shorten the reservation.
        promises.reserve(&key, dot(20), HybridTime(30));
        assert_eq!(bounds(&promises), [Some(dot(50)), Some(dot(20))]);
        promises.add(&key, of_other(60));
        assert_eq!(bounds(&promises), [Some(of_other(60)); 2]);
        assert!(promises.by_ballot.len() == 1 && promises.by_key.len() == 1);
    }

    #[test]
    fn only_a_later_state_of_its_coordinator_releases_a_key() {
        let (mut promises, key) = (Promises::default(), key(1, 5));
        promises.reserve(&key, dot(10), HybridTime(50));
        for ballot in [dot(9), Dot { actor: OTHER, ..dot(20) }] {
            promises.reserve(&key, ballot, ballot.time);
            assert_eq!(promises.greatest(&key, OTHER), Some(dot(50)));
        }
        promises.reserve(&key, dot(20), HybridTime(20));
        assert_eq!(promises.greatest(&key, OTHER), Some(dot(20)), "the commit may fail");
        promises.on_committed(&key, dot(20));
        assert!(promises.by_key.is_empty() && promises.by_ballot.is_empty());
    }

    #[test]
    fn a_lost_state_leaves_a_promise_in_its_place_but_none_above_the_lease() {
        let (one, two) = (key(1, 5), key(2, 5));
        let mut promises = Promises::recovered(HybridTime(30), false);
        promises.on_committed(&one, dot(25));
        promises.on_lost(&one, HybridTime(90));
        assert_eq!(promises.greatest(&one, OTHER), None, "the found lease covers the state");
        promises.on_committed(&one, dot(50));
        promises.on_lost(&one, HybridTime(90));
        promises.on_committed(&two, dot(1_000));
        promises.on_lost(&two, HybridTime(90));
        let times = [&one, &two].map(|key| promises.greatest(key, OTHER).unwrap().time);
        assert_eq!(times, [HybridTime(50), HybridTime(90)]);
    }
}
