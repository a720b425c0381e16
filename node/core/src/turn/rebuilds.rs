//! The queue of keys that are to be rebuilt. Any part of the core may find an incomplete key. The rebuild is an operation
//! of its own, so it begins only at the end of the event.

use std::collections::{BTreeMap, VecDeque};

use quoit_protocol::Key;
use quoit_ring::NodeId;
use quoit_storage::layout::StoredKey;

use crate::messages::operation::Routing;
use crate::time::Instant;

/// Maximum number of rebuilds that wait or run. Further requests are ignored: a key that is still incomplete when
/// it is next read, repaired or scrubbed requests its rebuild again.
const REBUILDS_MAX: usize = 64;
/// The time that a rebuild costs for which nobody waits, and how much of it may be owed, in milliseconds.
const OPTIONAL_COST_MS: u64 = 50;
const OPTIONAL_DEBT_MS_MAX: u64 = 1_000 * OPTIONAL_COST_MS;

/// A request to rebuild a key at a replica that has lost it or a part of it, from what the other replicas hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rebuild {
    pub(crate) routing: Routing,
    pub(crate) key: Key,
    pub(crate) node: NodeId,
}

/// The rebuilds that wait or run.
#[derive(Debug, Default)]
pub(crate) struct Rebuilds {
    /// Rebuilds that have not begun.
    pub(crate) queue: VecDeque<Rebuild>,
    /// Number of rebuilds that run.
    pub(crate) running: usize,
    /// When the optional rebuilds so far are paid for.
    paid_at: Instant,
    /// The keys of `register` tables whose rebuild is left to other nodes, each until a time.
    yielded: BTreeMap<StoredKey, Instant>,
}

impl Rebuilds {
    /// Whether a request that can do without a replica may have its key rebuilt there. During a refill every request would, which doubles
    /// the work of clients and takes the time from the refill.
    pub(crate) fn admit_optional(&mut self, now: Instant) -> bool {
        let is_admitted = self.paid_at < now.plus_ms(OPTIONAL_DEBT_MS_MAX);
        if is_admitted {
            self.paid_at = self.paid_at.max(now).plus_ms(OPTIONAL_COST_MS);
        }
        is_admitted
    }

    /// Leaves the rebuild of a key to other nodes for a time.
    pub(super) fn yield_key(&mut self, key: StoredKey, for_ms: u64, now: Instant) {
        self.yielded.retain(|_, until| now < *until);
        self.yielded.insert(key, now.plus_ms(for_ms));
    }

    pub(crate) fn has_yielded(&self, key: &StoredKey, now: Instant) -> bool {
        self.yielded.get(key).is_some_and(|until| now < *until)
    }

    /// Queues a rebuild, unless an equal one waits or there are too many.
    pub(super) fn request(&mut self, rebuild: Rebuild) {
        if self.queue.len() + self.running < REBUILDS_MAX && !self.queue.contains(&rebuild) {
            self.queue.push_back(rebuild);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optional_rebuilds_keep_to_a_rate_after_a_burst() {
        let mut rebuilds = Rebuilds::default();
        let admitted = [0, 1_000, 900_000].map(|ms| {
            (0..5_000).filter(|_| rebuilds.admit_optional(Instant::default().plus_ms(ms))).count()
        });
        assert_eq!(admitted, [1_000, 20, 1_000]);
    }
}
