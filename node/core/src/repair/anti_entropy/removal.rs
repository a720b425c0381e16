//! Keeps two replicas from giving up damaged blocks of one virtual node together. Each would rely on the other for its refill.
//!
//! Before a replica gives blocks up, it compares itself with all other replicas, and names the damaged virtual nodes in these
//! comparisons. A peer with damage in one of these virtual nodes reacts in one of two ways:
//!
//! - If the peer has already decided to give up its blocks, it refuses the comparison.
//! - Otherwise the peer pauses, and must then repeat its own comparisons.
//!
//! So only one of the two goes on. That replica then distrusts the virtual node, and the other one waits for its refill.

use std::collections::BTreeSet;

use quoit_ring::{HybridTime, NodeId, VnodeIndex};

use crate::time::Instant;
use crate::turn::Turn;

/// Pause after the announcement of a peer with a greater id, in milliseconds. The peer needs a comparison and a second to decide.
const SHORT_PAUSE_MS: u64 = 3_000;
/// Pause after the announcement of a peer with a smaller id. The pauses differ, because both replicas may have asked at once.
const LONG_PAUSE_MS: u64 = 8_000;
/// The pauses double up to this number of times, so that a slow comparison ends within one.
const DOUBLINGS_MAX: u32 = 7;

/// A request to give up damaged blocks.
pub(crate) struct Removal {
    /// The virtual nodes with keys of the blocks.
    pub(crate) vnodes: BTreeSet<VnodeIndex>,
    /// Comparisons that begin earlier do not count.
    pub(crate) since: HybridTime,
    /// Earliest time at which the comparisons are requested again.
    pub(crate) compare_at: Instant,
    /// Whether the driver may give the blocks up at any moment.
    pub(crate) is_agreed: bool,
    /// How often announcements of peers have paused the request.
    pub(crate) pauses: u32,
}

impl Removal {
    /// The virtual nodes that an exchange announces with the roots of `compared`.
    pub(super) fn announced(&self, compared: &[VnodeIndex], began: HybridTime) -> Vec<VnodeIndex> {
        let counts = began >= self.since;
        compared.iter().copied().filter(|vnode| counts && self.vnodes.contains(vnode)).collect()
    }

    /// A peer wants to give up blocks in these virtual nodes. Returns whether its comparison must be refused.
    pub(crate) fn on_announced(
        &mut self,
        from: NodeId,
        vnodes: &[VnodeIndex],
        turn: &Turn<'_>,
    ) -> bool {
        if !vnodes.iter().any(|vnode| self.vnodes.contains(vnode)) {
            return false;
        }
        // A pause is never extended, or a peer whose comparisons fail would keep this replica waiting for ever.
        if self.since <= turn.time() {
            let pause_ms = if turn.own() < from { SHORT_PAUSE_MS } else { LONG_PAUSE_MS };
            self.since = turn.time().plus_ms(pause_ms << self.pauses.min(DOUBLINGS_MAX));
            self.pauses += 1;
            self.compare_at = turn.instant();
        }
        self.is_agreed
    }
}
