//! Keeps two replicas from giving up damaged blocks of one virtual node together. Each would rely on the other for its refill.
//!
//! A replica gives blocks up only after comparisons with all others, and announces its wish in these comparisons. A peer with the same
//! wish either has decided already, and refuses the comparison, or no longer counts the comparisons that it has begun so far. So only
//! the replica that has asked last can go on. Once it has, it distrusts the virtual node, and the peer waits for the refill.

use std::collections::BTreeSet;

use quoit_ring::{HybridTime, NodeId, VnodeIndex};

use crate::time::Instant;
use crate::turn::Turn;

/// The oldest peer protocol with announcements.
pub(super) const ANNOUNCED_SINCE: u16 = 8;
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
