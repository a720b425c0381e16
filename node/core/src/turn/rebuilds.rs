//! The queue of keys that are to be rebuilt. Any part of the core may find an incomplete key. The rebuild is an operation
//! of its own, so it begins only at the end of the event.

use std::collections::VecDeque;

use quoit_protocol::Key;
use quoit_ring::NodeId;

use crate::messages::operation::Routing;

/// Maximum number of rebuilds that wait or run. Further requests are ignored: a key that is still incomplete when
/// it is next read, repaired or scrubbed requests its rebuild again.
const REBUILDS_MAX: usize = 64;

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
}

impl Rebuilds {
    /// Queues a rebuild, unless an equal one waits or there are too many.
    pub(super) fn request(&mut self, rebuild: Rebuild) {
        if self.queue.len() + self.running < REBUILDS_MAX && !self.queue.contains(&rebuild) {
            self.queue.push_back(rebuild);
        }
    }
}
