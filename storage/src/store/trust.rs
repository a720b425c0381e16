//! The state of the virtual nodes as readers see it, and the rule by which a read is judged.
//!
//! The writer may commit any number of batches between two accesses of a reader. Two things can go wrong then:
//!
//! - A refill ends after the reader has found an old set. So a read is judged by the trust **before** the read. Within
//!   one era trust only grows, so this trust still holds when the reader looks at the tables.
//! - An era begins, and data is deleted or cut out before the reader looks. So the reader compares the era **after**
//!   the read, and reads again if it has changed. The trust after the read would not do: a refill may have restored it.
//!
//! Floors only rise. A floor that was taken before the read holds for everything that the read finds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use quoit_ring::{HybridTime, Placement, VnodeIndex};

use super::vnodes::Vnodes;
use super::{Reader, lock};
use crate::layout::StoredKey;
use crate::stored::Era;

/// Maximum number of attempts at a read during which no era begins. After that the read trusts nothing.
pub(super) const ERA_ATTEMPTS_MAX: usize = 16;

/// The bit of [`Published::summary`] that says that a virtual node is distrusted.
const HAS_DISTRUSTED: u64 = 1 << u32::BITS;

/// The state of the virtual nodes that the writer has published last.
pub(super) struct Published {
    vnodes: Mutex<Arc<Vnodes>>,
    /// The era, and [`HAS_DISTRUSTED`]. Saves most reads the lock, because distrust is rare.
    summary: AtomicU64,
}

impl Published {
    pub(super) fn new(vnodes: Arc<Vnodes>) -> Self {
        Self { summary: AtomicU64::new(summary_of(&vnodes)), vnodes: Mutex::new(vnodes) }
    }

    pub(super) fn get(&self) -> Arc<Vnodes> {
        lock(&self.vnodes).clone()
    }

    /// Looks a floor up. Every read for a client does, so this saves the counting of references in [`Published::get`].
    pub(super) fn floor(&self, of: impl FnOnce(&Vnodes) -> HybridTime) -> HybridTime {
        of(&lock(&self.vnodes))
    }

    pub(super) fn set(&self, vnodes: Arc<Vnodes>) {
        let mut current = lock(&self.vnodes);
        self.summary.store(summary_of(&vnodes), Ordering::Release);
        *current = vnodes;
    }

    /// The era, and whether any virtual node is distrusted.
    fn summary(&self) -> (Era, bool) {
        let summary = self.summary.load(Ordering::Acquire);
        (Era(summary as u32), summary & HAS_DISTRUSTED != 0)
    }
}

fn summary_of(vnodes: &Vnodes) -> u64 {
    u64::from(vnodes.era().0) | if vnodes.has_distrusted() { HAS_DISTRUSTED } else { 0 }
}

/// The data that a read may report as complete.
pub(super) enum Trust {
    Everything,
    /// Everything but the virtual nodes that are distrusted in this state.
    Partly(Arc<Vnodes>),
    Nothing,
}

impl Trust {
    /// The first era whose records of a key are complete; era 0 if the key is trusted.
    pub(super) fn trusted_from(&self, key: &StoredKey, placement: Option<Placement>) -> Era {
        match self {
            Self::Everything => Era(0),
            Self::Partly(vnodes) => vnodes.trusted_from(key, placement),
            Self::Nothing => Era(u32::MAX),
        }
    }

    /// Whether a virtual node is trusted for tables with this placement.
    pub(super) fn covers_vnode(&self, vnode: VnodeIndex, placement: Placement) -> bool {
        match self {
            Self::Everything => true,
            Self::Partly(vnodes) => !vnodes.is_distrusted(vnode, Some(placement)),
            Self::Nothing => false,
        }
    }

    /// Whether all keys from `from` (included) to `to` (excluded; `None`: the end) are trusted.
    pub(super) fn covers_range(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        placement: Option<Placement>,
    ) -> bool {
        match self {
            Self::Everything => true,
            Self::Partly(vnodes) => !vnodes.distrusts_range(from, to, placement),
            Self::Nothing => false,
        }
    }
}

impl Reader {
    /// Runs a read with a trust that holds from its first access of the tables to its last. May call `read` several
    /// times, and returns the last result.
    pub(super) fn with_trust<T>(&self, mut read: impl FnMut(&Trust) -> T) -> T {
        for _ in 0..ERA_ATTEMPTS_MAX {
            let (era, trust) = match self.vnodes.summary() {
                (era, false) => (era, Trust::Everything),
                (_, true) => {
                    let vnodes = self.vnodes.get();
                    (vnodes.era(), Trust::Partly(vnodes))
                }
            };
            let result = read(&trust);
            if self.vnodes.summary().0 == era {
                return result;
            }
        }
        read(&Trust::Nothing)
    }
}
