//! What a replica remembers about calls outside of their keys (`internals/items.md`).
//!
//! - A **receipt** says that the replica has stored a state with a call. It has no record of its own in the log: the replay derives it
//!   from the state. So no crash leaves one of the two without the other.
//! - A **fence** ends the earlier attempts of a call. The core has all fences in memory, so only a start reads them.
//! - A **gap** says that receipts may be missing in a virtual node, and that those up to a ballot prove nothing.
//!
//! The value of each entry is the store's **running time** when it was written: `u64 seconds`. A gap's has the `u64 time` of that ballot
//! too. So no wall clock ends an entry early. Digests, exchanges and restores ignore all of them.

mod sweep;

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_ring::{HybridTime, Placement, VnodeIndex};

use super::Writer;
use super::record::value_record;
use crate::engine::{Change, Engine};
use crate::layout::{CallEntry, StoredKey, after_prefix};
use crate::stored::Era;
use crate::version::{Actor, ChangeName, Dot, Receipt, SiblingSet};

/// How long receipts, fences and gaps last at least, in seconds of running time.
pub const CALL_SECONDS: u64 = 35 * 60;

/// The attempts of a call with a lower number must not take effect any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallFence {
    /// The call.
    pub call: ChangeName,
    /// The number of the attempt that has stored the fence.
    pub attempt: u64,
    /// The virtual node of the call's key.
    pub vnode: VnodeIndex,
    /// For how long the fence has existed, in seconds.
    pub age_seconds: u64,
}

/// The receipts that a replica has of one call.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Receipts {
    /// See [`Receipt::ballot`].
    pub ballots: Vec<Option<Dot>>,
    /// Whether none can be missing.
    pub is_complete: bool,
}

/// What a state's record needs beside the state, so that its receipts follow from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Receipting {
    /// The time of the ballot that the key has held before.
    pub(super) held: HybridTime,
    /// The running time.
    pub(super) second: u64,
}

/// The writer's memory about calls.
#[derive(Debug, Default)]
pub(super) struct CallMemory {
    /// Whether the core has ever asked for [`Writer::keep_calls`]. Until then no gap is stored.
    is_kept: bool,
    /// The running time when the store was opened.
    first_second: u64,
    /// The current running time.
    second: u64,
    /// `None` stands for all virtual nodes.
    gaps: BTreeMap<Option<VnodeIndex>, Gap>,
    /// Whether a full disk may have refused one of them.
    pub(super) has_unsaved_gaps: bool,
    sweep: sweep::Sweep,
}

#[derive(Debug, Clone, Copy)]
struct Gap {
    second: u64,
    void_until: HybridTime,
}

impl Receipting {
    /// The receipts of a state, as entries of the tables.
    pub(super) fn entries(self, state: &SiblingSet) -> impl Iterator<Item = Change> {
        state.receipts(self.held).map(move |Receipt { call, ballot }| {
            let key = match ballot {
                Some(Dot { time, actor }) => CallEntry::Receipt.key(&[call.0, time.0, actor.0]),
                None => CallEntry::Receipt.key(&[call.0]),
            };
            Change { key: key.into_bytes(), value: Some(value_of(self.second)) }
        })
    }
}

impl Writer {
    /// Reads the running time and the gaps, at the start. `has_damage`: records of the log were lost, perhaps with receipts.
    pub(super) fn load_calls(&mut self, has_damage: bool) {
        let saved = self.engine.get(CallEntry::Clock.key(&[]).bytes());
        let saved = saved.ok().flatten().map(|value| number_at(&value, 0));
        let calls = &mut self.calls;
        // The time begins late enough for the oldest fence that a peer can report.
        let second = saved.unwrap_or(CALL_SECONDS);
        (calls.is_kept, calls.first_second, calls.second) = (saved.is_some(), second, second);
        let is_whole = visit(&*self.engine, &CallEntry::Gap.key(&[]), |key, value| {
            let vnode = CallEntry::field(key, 0).map(|it| VnodeIndex(it as u32));
            let (second, void_until) = (number_at(value, 0), HybridTime(number_at(value, 1)));
            calls.gaps.insert(vnode, Gap { second, void_until });
        });
        if has_damage || !is_whole {
            self.note_gap(None);
        }
    }

    /// The fences that have not expired; `None` if the store has never kept calls.
    pub fn fences(&self) -> Option<Vec<CallFence>> {
        let mut fences = Vec::new();
        // The peers report the fences that damage hides.
        visit(&*self.engine, &CallEntry::Fence.key(&[]), |key, value| {
            let [call, attempt, vnode] = [0, 1, 2].map(|at| CallEntry::field(key, at).unwrap_or(0));
            let (call, vnode) = (ChangeName(call), VnodeIndex(vnode as u32));
            let age_seconds = self.calls.second.saturating_sub(number_at(value, 0));
            if age_seconds < CALL_SECONDS {
                fences.push(CallFence { call, attempt, vnode, age_seconds });
            }
        });
        (self.calls.is_kept || !fences.is_empty()).then_some(fences)
    }

    /// The virtual node of a key.
    pub fn vnode_of(&self, key: &StoredKey) -> VnodeIndex {
        self.options.vnodes.vnode_of(key.token())
    }

    /// Stores a fence with the next commit, which is synced.
    pub fn put_fence(&mut self, fence: CallFence) {
        let key = CallEntry::Fence.key(&[fence.call.0, fence.attempt, fence.vnode.0.into()]);
        let second = self.calls.second.saturating_sub(fence.age_seconds);
        self.put_value(key, Placement::NONE, Some(value_of(second)));
        self.sync_next();
    }

    /// Notes that the receipts so far say nothing about the majorities of a virtual node, or (`None`) of any.
    pub fn note_gap(&mut self, vnode: Option<VnodeIndex>) {
        let pending = self.batch.overlay.values().filter_map(|held| Some(held.set.ballot()?.time));
        let greatest = pending.fold(self.promises.greatest_stored(), HybridTime::max);
        // A state from a node whose clock was wrong must not void the receipts of hours.
        let gap = Gap { second: self.calls.second, void_until: greatest.min(self.pending_lease()) };
        self.calls.gaps.insert(vnode, gap);
        if self.calls.is_kept {
            self.put_gap(vnode, gap);
        }
    }

    fn put_gap(&mut self, vnode: Option<VnodeIndex>, gap: Gap) {
        let key = CallEntry::Gap.key(vnode.map(|it| u64::from(it.0)).as_slice());
        let value = Some([gap.second, gap.void_until.0].map(u64::to_le_bytes).concat().into());
        // No crash may leave a later record of trust, or the first running time, without the gap.
        self.batch.vnode_records.push(value_record(&key, Placement::NONE, value.as_ref()));
        self.batch.unlogged.push(Change { key: key.into_bytes(), value });
    }

    /// The receipts of a call for this key, as they are after the next commit.
    pub fn receipts(&self, key: &StoredKey, placement: Placement, call: ChangeName) -> Receipts {
        let (prefix, mut ballots) = (CallEntry::Receipt.key(&[call.0]), Vec::new());
        let mut note = |key: &[u8]| {
            let dot = CallEntry::field(key, 1).zip(CallEntry::field(key, 2));
            ballots
                .push(dot.map(|(time, actor)| Dot { time: HybridTime(time), actor: Actor(actor) }));
        };
        let is_whole = visit(&*self.engine, &prefix, |key, _| note(key));
        let pending = self.batch.unlogged.iter().filter(|it| it.key.starts_with(prefix.bytes()));
        pending.for_each(|entry| note(&entry.key));

        let vnodes = [None, Some(self.vnode_of(key))];
        let mut gaps = vnodes.iter().filter_map(|vnode| self.calls.gaps.get(vnode));
        let void_until = gaps.clone().map(|gap| gap.void_until).max();
        let is_trusted = self.pending_vnodes().trusted_from(key, Some(placement)) == Era(0);
        ballots.retain(|it| it.is_none_or(|ballot| is_trusted && Some(ballot.time) > void_until));
        let is_new = !is_trusted || gaps.any(|gap| !self.calls.has_expired(gap.second));
        Receipts { ballots, is_complete: is_whole && !is_new }
    }

    /// Adds the receipts for a state that replaces one with the ballot `held`, if it has any.
    pub(super) fn put_receipts(
        &mut self,
        state: &SiblingSet,
        held: Option<Dot>,
    ) -> Option<Receipting> {
        state.open_since()?;
        let held = held.map_or(HybridTime::ZERO, |ballot| ballot.time);
        let receipting = Receipting { held, second: self.calls.second };
        self.batch.unlogged.extend(receipting.entries(state));
        Some(receipting)
    }
}

impl CallMemory {
    /// Damage can set the running time back, so entries from far ahead expire too.
    fn has_expired(&self, second: u64) -> bool {
        self.second.abs_diff(second) > CALL_SECONDS
    }
}

/// Visits the entries with a prefix. Returns whether all could be read.
fn visit(engine: &dyn Engine, prefix: &StoredKey, mut each: impl FnMut(&[u8], &[u8])) -> bool {
    let mut is_whole = true;
    engine.scan(prefix.bytes(), after_prefix(prefix.bytes()).as_deref(), &mut |entry| {
        is_whole = entry.map(|(key, value)| each(&key, &value)).is_ok();
        is_whole
    });
    is_whole
}

fn value_of(second: u64) -> Bytes {
    Bytes::copy_from_slice(&second.to_le_bytes())
}

fn number_at(value: &[u8], position: usize) -> u64 {
    value.as_chunks().0.get(position).map_or(0, |bytes| u64::from_le_bytes(*bytes))
}
