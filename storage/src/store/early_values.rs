//! Out-of-line values that arrive before their set, because both together are too large for one message.
//!
//! A set is refused while one of its values is missing ([`MutationOutcome::Lacks`]). So the values come first, in
//! several messages, and are stored under (key, dot). The set comes last and finds them. Until then the key stays as
//! it was: to merge a part of the set could erase a value whose replacement has not arrived yet.
//!
//! A value whose set never comes is a **stray**. The scrub finds it, and `Change::DropValue` removes it.

use quoit_ring::HybridTime;

use super::held::Held;
use super::mutation::UNREADABLE;
use super::room::NO_ROOM;
use super::{Mutation, MutationOutcome, Reader, Writer};
use crate::layout::StoredKey;
use crate::version::{Dot, OutOfLineValue, SiblingSet};

impl Writer {
    /// Stores values for a set that comes later. Values that are stored already are not written again.
    pub(super) fn keep_values(&mut self, mutation: Mutation) -> MutationOutcome {
        let Mutation { key, placement, values, .. } = mutation;
        let Ok(held) = self.held(&key, placement) else {
            return MutationOutcome::Refused(UNREADABLE);
        };
        if !self.has_room() && values.iter().any(|value| !held.set.holds(value.dot)) {
            return MutationOutcome::Refused(NO_ROOM);
        }
        for OutOfLineValue { dot, bytes } in values {
            let at = key.value_key(dot);
            if held.set.versions().iter().any(|it| it.dot == dot && it.is_trace()) {
                continue;
            }
            let mut held_versions = held.set.versions().iter().filter(|it| it.dot == dot);
            if held_versions.any(|version| !version.is_value(&bytes, key.token())) {
                return MutationOutcome::Corrupt;
            }
            let is_there = self.value(&at).is_ok_and(|value| value.as_ref() == Some(&bytes));
            if !is_there && held.may_need(dot) {
                self.put_value(at, placement, Some(bytes));
            }
        }
        MutationOutcome::Merged(held.encoded.clone())
    }

    /// Removes a value that the scrub found to be a stray, if it still is one.
    pub(super) fn drop_value(&mut self, mutation: &Mutation, dot: Dot) -> MutationOutcome {
        let Mutation { key, placement, .. } = mutation;
        let Ok(held) = self.held(key, *placement) else {
            return MutationOutcome::Refused(UNREADABLE);
        };
        if held.is_stray(dot, self.pending_vnodes().floor_of(key.token())) {
            self.put_value(key.value_key(dot), *placement, None);
        }
        MutationOutcome::Merged(held.encoded.clone())
    }
}

impl Held {
    /// Whether a later set may refer to the value of this dot.
    fn may_need(&self, dot: Dot) -> bool {
        self.is_incomplete || self.set.holds(dot) || !self.set.vector().has_seen(dot)
    }

    fn is_stray(&self, dot: Dot, floor: HybridTime) -> bool {
        !self.is_incomplete && is_stray(&self.set, dot, floor)
    }
}

/// Whether no set can refer to the value any more: the key's vector has seen its write and the pair is gone, or the
/// write is not later than the floor, up to which a complete key holds every pair that was not replaced.
fn is_stray(set: &SiblingSet, dot: Dot, floor: HybridTime) -> bool {
    !set.holds(dot) && (set.vector().has_seen(dot) || dot.time <= floor)
}

impl Reader {
    /// Whether an out-of-line value seems to be a stray. The writer checks again before it removes the value.
    pub(super) fn seems_stray(&self, at: &StoredKey) -> bool {
        let Some((key, dot)) = at.owner() else { return false };
        let floor = self.floor_at(key.bytes());
        let set = match self.engine.get(key.bytes()) {
            Ok(None) => Some(SiblingSet::default()),
            Ok(Some(sealed)) => Held::open(&key, &sealed).map(|held| held.set),
            Err(_) => None,
        };
        // A write that has replaced the value since the caller saw it has removed the value too.
        set.is_some_and(|set| is_stray(&set, dot, floor))
            && !matches!(self.engine.get(at.bytes()), Ok(None))
    }
}
