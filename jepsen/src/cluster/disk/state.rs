//! The state of a disk, which the file system and the handle of the test share.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fastrand::Rng;

use super::tree::Tree;

/// The active faults of a disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DiskFaults {
    /// Maximum delay of a sync; each delay is random.
    pub(crate) sync_delay_max: Option<Duration>,
    /// Minimum of these delays.
    pub(crate) sync_delay_min: Duration,
    /// Whether syncs wait until this fault ends.
    pub(crate) hangs: bool,
    /// Number of syncs that will fail.
    pub(crate) syncs_to_fail: u32,
    /// Number of reads and writes that fail, of 1,000.
    pub(crate) per_mille_to_fail: u16,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) tree: Tree,
    pub(super) faults: DiskFaults,
    pub(super) random: Rng,
    /// Number of power cuts. A sync that began before the last one must fail.
    pub(super) cuts: u64,
    /// Number of delayed syncs.
    pub(super) waiting: usize,
    /// Whether a call has failed on purpose since this was last asked.
    pub(super) has_failed: bool,
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) state: Mutex<State>,
    /// Notified after a power cut and after a change of the faults.
    pub(super) changed: Condvar,
}

impl Shared {
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
