//! Counts the running time, and removes expired receipts and fences.
//!
//! The names of calls are hashes. So each second sweeps an equal slice of the names, and the work follows the rate of the writes. The log
//! has no records of these removals: the next pass repeats those that a crash has undone.

use bytes::Bytes;
use quoit_ring::Placement;

use super::{Writer, number_at, value_of};
use crate::engine::Change;
use crate::layout::{CallEntry, after_prefix};

/// A pass has 2 to the power of this many slices, and so takes 17 minutes.
const SLICE_BITS: u32 = 10;
/// Maximum number of entries that a step reads.
const ENTRIES_MAX: usize = 1_024;
/// How often the running time is saved, in seconds. After a crash, entries last longer by up to this time.
const SAVE_SECONDS: u64 = 60;

#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// Number of slices that are done since the start.
    slices: u64,
    /// Where the next slice goes on; empty at its beginning.
    from: Bytes,
    saved_second: u64,
}

impl Writer {
    /// Sets the running time by the seconds since the start, and takes a step of the sweep with the next commit. Returns whether
    /// another step is due.
    pub fn keep_calls(&mut self, uptime_seconds: u64) -> bool {
        let second = self.calls.first_second + uptime_seconds;
        self.calls.second = second;
        if self.check_writable().is_err() {
            return false;
        }
        let is_first = !std::mem::replace(&mut self.calls.is_kept, true);
        if is_first {
            self.calls.sweep.slices = uptime_seconds;
        }
        if std::mem::take(&mut self.calls.has_unsaved_gaps) || is_first {
            self.calls.gaps.clone().into_iter().for_each(|(vnode, gap)| self.put_gap(vnode, gap));
        }
        let has_removed = self.calls.sweep.slices < uptime_seconds && self.sweep_calls();
        // A batch without any record is not committed.
        if has_removed || second >= self.calls.sweep.saved_second + SAVE_SECONDS {
            self.calls.sweep.saved_second = second;
            self.put_value(CallEntry::Clock.key(&[]), Placement::NONE, Some(value_of(second)));
        }
        self.calls.sweep.slices < uptime_seconds
    }

    /// Returns whether the step removes anything.
    fn sweep_calls(&mut self) -> bool {
        let first = (self.calls.first_second + self.calls.sweep.slices) << (u64::BITS - SLICE_BITS);
        let last = first | u64::MAX >> SLICE_BITS;
        let (before, mut entries, mut until) = (self.batch.unlogged.len(), 0, None);
        for kind in [CallEntry::Receipt, CallEntry::Fence] {
            let from = kind.key(&[first]).into_bytes().max(self.calls.sweep.from.clone());
            let to = after_prefix(kind.key(&[last]).bytes());
            let Some(to) = to.filter(|to| from < *to && until.is_none()) else { continue };
            // The scrub reports what cannot be read.
            self.engine.scan(&from, Some(&to), &mut |entry| {
                let Ok((key, value)) = entry else { return false };
                entries += 1;
                // The scan's bytes would keep a whole block in memory.
                let key = || Bytes::copy_from_slice(&key);
                if entries > ENTRIES_MAX {
                    until = Some(key());
                } else if self.calls.has_expired(number_at(&value, 0)) {
                    self.batch.unlogged.push(Change { key: key(), value: None });
                }
                until.is_none()
            });
        }
        self.calls.sweep.slices += u64::from(until.is_none());
        self.calls.sweep.from = until.unwrap_or_default();
        self.batch.unlogged.len() > before
    }
}
