//! Hints: notes that a primary has missed a write. [`super::handoff`] delivers them (Dynamo, section 4.6).
//!
//! There are two kinds:
//! - A **reference** names a target and a key. The coordinator notes it when a primary does not acknowledge a write.
//!   Delivery sends what the key holds at that moment.
//! - A **stand-in** comes with data: a write of a sloppy table that this node stores in place of a primary. The
//!   storage worker saves data and hint together ([`quoit_storage::store::FallbackWrite`]); this module counts them, and
//!   tracks which ones are being written (`stand_ins`).
//!
//! **One reference per target and key is enough**, however many writes the target misses, because its delivery sends
//! all of them. This depends on two rules:
//! 1. A write is noted only after it is durable here. So every later delivery of the key includes it.
//! 2. Before a key is read for a delivery, it is removed from the recently hinted keys ([`Hints::before_read`]). So a
//!    write that comes after the reading gets a new hint.
//!
//! Changes of hints are saved in batches, one batch at a time.
//!
//! **What becomes of every hint (invariant 11).** A saved hint is delivered, replaced by a newer one, or dropped and
//! counted ([`DropReason`]). A reference is noted after its write was acknowledged, and saved still later, so a crash
//! may lose the latest references without counting them. Saving them before the acknowledgement would cost a sync per
//! write. No data is lost with a reference: W replicas have the write, and anti-entropy sends it to the others. A
//! stand-in is durable, together with its hint, before the write is acknowledged.

mod drop_reason;
mod recent;
mod stand_ins;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{HybridTime, NodeId};
use quoit_storage::layout::{HintKind, StoredKey};
use quoit_storage::store::{CountedHints, Hint, HintFigures};

pub(crate) use self::drop_reason::DropReason;
use self::recent::RecentlyHinted;
use self::stand_ins::StandInState;
use crate::event::{CoreTask, HintChanges, StorageRequest};
use crate::shard::dots::Dots;
use crate::time::Instant;
use crate::turn::Turn;

/// Maximum size of the hints that are not saved yet, in bytes. A bulk import notes hints faster than a disk syncs.
const NOTED_BYTES_MAX: u64 = 16 << 20;
/// Pause after a failed attempt to save hints, in milliseconds.
const RETRY_MS: u64 = 500;

/// A queue of hints: their kind, and the node for which they are.
pub(crate) type HintQueue = (HintKind, NodeId);

/// The hints of this node. They are stored on disk; in memory are only their number and size, and recent changes.
pub(crate) struct Hints {
    /// Number, size and age of the saved hints in each queue. Empty queues are left out.
    waiting: BTreeMap<HintQueue, HintFigures>,
    /// Size of all references, saved or not.
    bytes: u64,
    recent: RecentlyHinted,
    stand_ins: BTreeMap<(NodeId, StoredKey), StandInState>,
    /// Why stand-ins are dropped. They are counted once they are deleted.
    drop_reasons: BTreeMap<Hint, DropReason>,
    /// Stand-ins that were to be deleted, and stay because their key was written again.
    kept: Vec<Hint>,
    /// Whether damage may hide stand-ins, so that their number is unknown.
    hides_stand_ins: bool,
    /// Size of the hints that are not saved yet.
    noted_bytes: u64,
    /// Changes that are not saved yet.
    changes: HintChanges,
    /// Changes that the storage worker is saving.
    saving: Option<HintChanges>,
    not_before: Instant,
    /// Time of the last hint. The times of hints ascend even if the clock does not.
    last_time: HybridTime,
}

impl Hints {
    pub(crate) fn new(counted: CountedHints, seed: u64) -> Self {
        let CountedHints { waiting, hides_stand_ins } = counted;
        let references = waiting.iter().filter(|((kind, _), _)| *kind == HintKind::Reference);
        Self {
            bytes: references.map(|(_, figures)| figures.bytes).sum(),
            last_time: waiting.values().map(|it| it.newest).max().unwrap_or_default(),
            waiting,
            recent: RecentlyHinted::new(seed),
            stand_ins: BTreeMap::new(),
            drop_reasons: BTreeMap::new(),
            kept: Vec::new(),
            hides_stand_ins,
            noted_bytes: 0,
            changes: HintChanges::default(),
            saving: None,
            not_before: Instant(0),
        }
    }

    /// Whether there are changes to save, and no others are being saved.
    pub(crate) fn has_unsaved(&self) -> bool {
        self.saving.is_none() && !self.changes.is_empty()
    }

    /// When the changes are to be saved.
    pub(crate) fn save_at(&self) -> Option<Instant> {
        self.has_unsaved().then_some(self.not_before)
    }

    /// The queues with saved hints.
    pub(super) fn saved_queues(&self) -> Vec<HintQueue> {
        self.waiting.keys().copied().collect()
    }

    /// Number, size and age of the hints in a queue, saved or not.
    pub(crate) fn figures(&self, queue: HintQueue) -> HintFigures {
        let mut figures = self.saved_figures(queue);
        self.unsaved().filter(|hint| queue_of(hint) == queue).for_each(|hint| figures.add(hint));
        figures
    }

    /// Number, size and age of the saved hints in a queue.
    pub(super) fn saved_figures(&self, queue: HintQueue) -> HintFigures {
        self.waiting.get(&queue).copied().unwrap_or_default()
    }

    /// All queues with hints, saved or not.
    pub(crate) fn all_queues(&self) -> BTreeSet<HintQueue> {
        self.waiting.keys().copied().chain(self.unsaved().map(queue_of)).collect()
    }

    /// New hints that are not saved yet.
    fn unsaved(&self) -> impl Iterator<Item = &Hint> {
        let saving = self.saving.iter().flat_map(|saving| &saving.added);
        self.changes.added.iter().chain(saving)
    }

    /// The time of the next hint.
    fn next_time(&mut self, now: HybridTime) -> HybridTime {
        self.last_time = self.last_time.next().unwrap_or(self.last_time).max(now);
        self.last_time
    }

    /// Remembers why a stand-in is dropped, until it is deleted.
    pub(super) fn note_drop_reason(&mut self, hint: &Hint, reason: DropReason) {
        self.drop_reasons.insert(hint.clone(), reason);
    }

    /// Takes the changes that are to be saved. A stand-in that was written since it was read is not deleted. Later
    /// writes are safe as well: the storage worker carries them out after this deletion.
    fn take_changes(&mut self) -> HintChanges {
        let mut changes = std::mem::take(&mut self.changes);
        for leaving in [&mut changes.delivered, &mut changes.dropped] {
            let (kept, left): (Vec<Hint>, Vec<Hint>) =
                std::mem::take(leaving).into_iter().partition(|hint| self.has_new_write(hint));
            *leaving = left;
            for hint in kept {
                self.unwatch(&hint);
                self.drop_reasons.remove(&hint);
                self.kept.push(hint);
            }
        }
        changes
    }

    /// Takes the stand-ins that were to be deleted and have stayed.
    pub(super) fn take_kept(&mut self) -> Vec<Hint> {
        std::mem::take(&mut self.kept)
    }

    /// Whether hints of a queue are still being deleted.
    pub(super) fn is_deleting(&self, queue: HintQueue) -> bool {
        let saving = self.saving.iter().flat_map(HintChanges::removed);
        self.changes.removed().chain(saving).any(|hint| queue_of(hint) == queue)
    }

    /// Notes that a primary has missed a write. The write must be durable here.
    pub(crate) fn note_missed(&mut self, target: NodeId, key: &StoredKey, turn: &mut Turn<'_>) {
        let (time, bytes_max) = (turn.time(), turn.cluster.config.hint_bytes_max);
        let noted = self.note(target, key, time, bytes_max);
        let counters = &mut turn.observer.counters.hints;
        match noted {
            Noted::New => counters.noted += 1,
            Noted::Already => {}
            Noted::Full => {
                counters.noted += 1;
                counters.drop_for(DropReason::Full, 1);
            }
        }
    }

    /// Saves the changes of hints, if any are due.
    pub(super) fn save(&mut self, turn: &mut Turn<'_>, dots: &mut Dots) {
        if self.has_unsaved() && self.not_before <= turn.now.instant {
            let changes = self.take_changes();
            self.noted_bytes = 0;
            if changes.is_empty() {
                return;
            }
            self.saving = Some(changes.clone());
            // The storage worker deletes these stand-ins before it stores any new one. So this node has forgotten
            // their dots, and must not create more as the same actor.
            for hint in changes.removed().filter(|hint| hint.kind == HintKind::StandIn) {
                dots.actors.remove_stand_in(hint.target);
            }
            turn.outbox
                .ask_storage_for_core(CoreTask::ChangeHints, StorageRequest::ChangeHints(changes));
        }
    }

    /// Notes a reference, unless a recent one already covers the write.
    fn note(&mut self, target: NodeId, key: &StoredKey, now: HybridTime, bytes_max: u64) -> Noted {
        if self.recent.has(target, key) {
            return Noted::Already;
        }
        let (kind, time) = (HintKind::Reference, self.next_time(now));
        let hint = Hint { kind, target, time, key: key.clone() };
        let bytes = hint.bytes();
        if self.noted_bytes + bytes > NOTED_BYTES_MAX || self.bytes + bytes > bytes_max {
            return Noted::Full;
        }
        self.bytes += bytes;
        self.noted_bytes += bytes;
        // Only after the check of the limits: a key whose hint was dropped must get one with its next write.
        self.recent.add(target, key);
        self.changes.added.push(hint);
        Noted::New
    }

    /// The key of a hint is about to be read for a delivery, or the hint is about to be dropped. From now on writes
    /// of the key are noted again.
    pub(super) fn before_read(&mut self, hint: &Hint) {
        match hint.kind {
            HintKind::Reference => self.recent.remove(hint.target, &hint.key),
            HintKind::StandIn => self.watch(hint),
        }
    }

    /// A hint was not delivered and stays in its queue: it covers later writes of its key again.
    pub(super) fn keep(&mut self, hint: &Hint) {
        match hint.kind {
            HintKind::Reference => self.recent.add(hint.target, &hint.key),
            HintKind::StandIn => self.unwatch(hint),
        }
    }

    /// Deletes hints that were delivered or dropped, with the next save.
    pub(super) fn delete(&mut self, delivered: Vec<Hint>, dropped: Vec<Hint>) {
        self.changes.delivered.extend(delivered);
        self.changes.dropped.extend(dropped);
    }

    /// Corrects the age of the oldest hint in a queue.
    pub(super) fn set_oldest(&mut self, queue: HintQueue, oldest: HybridTime) {
        if let Some(figures) = self.waiting.get_mut(&queue) {
            figures.oldest = oldest;
        }
    }

    /// Removes a queue of which nothing can be read any more. Returns how many hints it was counted to have.
    pub(super) fn clear_queue(&mut self, queue: HintQueue) -> u64 {
        let Some(figures) = self.waiting.remove(&queue) else { return 0 };
        if queue.0 == HintKind::Reference {
            // It is unknown which keys had the lost hints, so new writes of all keys are noted again.
            self.recent.clear();
            self.bytes = self.bytes.saturating_sub(figures.bytes);
        }
        figures.number
    }

    /// A time that is later than those of all hints.
    pub(super) fn time_after_all(&self) -> HybridTime {
        self.last_time.next().unwrap_or(self.last_time)
    }

    /// The storage worker has saved changes, or has failed to. Returns how many stand-ins were deleted because they
    /// were delivered, and for each other deleted stand-in the reason.
    pub(crate) fn on_saved(
        &mut self,
        result: Result<(), String>,
        now: Instant,
    ) -> (u64, Vec<DropReason>) {
        let saved = self.saving.take().expect("hints are saved one change at a time");
        if result.is_err() {
            // The changes may be on disk in spite of the error. Saving the same records again does no harm.
            let later = std::mem::replace(&mut self.changes, saved);
            self.changes.added.extend(later.added);
            self.changes.delivered.extend(later.delivered);
            self.changes.dropped.extend(later.dropped);
            self.not_before = now.plus_ms(RETRY_MS);
            return (0, Vec::new());
        }
        for hint in &saved.added {
            self.waiting.entry(queue_of(hint)).or_default().add(hint);
        }
        let is_stand_in = |hint: &&Hint| hint.kind == HintKind::StandIn;
        let delivered = saved.delivered.iter().filter(is_stand_in).count() as u64;
        let stand_ins = saved.dropped.iter().filter(is_stand_in);
        let dropped = stand_ins.filter_map(|hint| self.drop_reasons.remove(hint)).collect();
        for hint in saved.removed() {
            self.unwatch(hint);
            if hint.kind == HintKind::Reference {
                self.bytes = self.bytes.saturating_sub(hint.bytes());
            }
            if let Some(figures) = self.waiting.get_mut(&queue_of(hint)) {
                figures.number = figures.number.saturating_sub(1);
                figures.bytes = figures.bytes.saturating_sub(hint.bytes());
            }
        }
        self.waiting.retain(|_, figures| figures.number > 0);
        (delivered, dropped)
    }
}

fn queue_of(hint: &Hint) -> HintQueue {
    (hint.kind, hint.target)
}

enum Noted {
    New,
    Already,
    Full,
}
