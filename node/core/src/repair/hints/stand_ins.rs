//! Stand-ins: writes of sloppy tables that this node stores in place of a primary.
//!
//! A stand-in is deleted here after the primary has confirmed it. A write of the same key that comes during the
//! delivery must not be deleted with it, because the primary has not received this write. So this module tracks each
//! key that is being written or delivered.

use quoit_ring::{HybridTime, NodeId};
use quoit_storage::layout::{HintKind, StoredKey};
use quoit_storage::store::{FallbackWrite, Hint};

use super::{Hints, queue_of};

/// The state of a key that is being written or delivered.
#[derive(Debug, Default)]
pub(super) struct StandInState {
    /// Number of writes of the key that the storage worker has not answered.
    writes: u32,
    /// Whether the key is being delivered, or its hint is being deleted.
    is_watched: bool,
    /// Whether the key was written since it was last read for a delivery.
    has_new_write: bool,
}

impl Hints {
    /// When the oldest stand-in was stored; `None` if there is none. Zero if damage may hide some.
    pub(crate) fn oldest_stand_in(&self) -> Option<HybridTime> {
        if self.hides_stand_ins {
            return Some(HybridTime::ZERO);
        }
        let stand_ins = self.waiting.iter().filter(|((kind, _), _)| *kind == HintKind::StandIn);
        stand_ins.map(|(_, figures)| figures.oldest).min()
    }

    /// The storage worker is about to store a stand-in. Sets the time of its hint.
    pub(crate) fn before_stand_in(&mut self, write: &mut FallbackWrite, now: HybridTime) {
        write.time = self.next_time(now);
        let state = self.stand_ins.entry((write.primary, write.mutation.key.clone())).or_default();
        state.writes += 1;
        state.has_new_write = true;
    }

    /// The storage worker has stored a stand-in, or has failed to. `hint` is the stand-in's hint, if the storage
    /// worker has created one.
    pub(crate) fn after_stand_in(&mut self, primary: NodeId, key: StoredKey, hint: Option<&Hint>) {
        if let Some(hint) = hint {
            self.waiting.entry(queue_of(hint)).or_default().add(hint);
        }
        self.change_stand_in(primary, key, |state| state.writes -= 1);
    }

    fn change_stand_in(
        &mut self,
        primary: NodeId,
        key: StoredKey,
        change: impl FnOnce(&mut StandInState),
    ) {
        let at = (primary, key);
        let state = self.stand_ins.entry(at.clone()).or_default();
        change(state);
        if state.writes == 0 && !state.is_watched {
            self.stand_ins.remove(&at);
        }
    }

    /// Whether the key of a hint may be read for a delivery. A stand-in may not while it is being written or
    /// delivered.
    pub(in crate::repair) fn may_read(&self, hint: &Hint) -> bool {
        hint.kind == HintKind::Reference
            || !self.stand_ins.contains_key(&(hint.target, hint.key.clone()))
    }

    /// Whether a stand-in was written since it was last read for a delivery.
    pub(super) fn has_new_write(&self, hint: &Hint) -> bool {
        let state = self.stand_ins.get(&(hint.target, hint.key.clone()));
        hint.kind == HintKind::StandIn && state.is_some_and(|state| state.has_new_write)
    }

    /// The delivery of a stand-in has ended.
    pub(super) fn unwatch(&mut self, hint: &Hint) {
        if hint.kind == HintKind::StandIn {
            let unwatch = |state: &mut StandInState| state.is_watched = false;
            self.change_stand_in(hint.target, hint.key.clone(), unwatch);
        }
    }

    /// The key of a stand-in is about to be read for a delivery: from now on new writes are noticed.
    pub(super) fn watch(&mut self, hint: &Hint) {
        self.change_stand_in(hint.target, hint.key.clone(), |state| {
            (state.is_watched, state.has_new_write) = (true, false);
        });
    }
}
