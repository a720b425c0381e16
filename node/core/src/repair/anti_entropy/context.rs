//! What an exchange may use besides its own state.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{NodeId, VnodeIndex};

use super::exchange::Requester;
use super::{Merged, Removal, TokenBucket};
use crate::shard::pacing::Pacing;
use crate::shard::share::Work;
use crate::time::Instant;
use crate::turn::Turn;

/// The state that all exchanges share, lent to one of them.
pub(super) struct ExchangeContext<'a> {
    /// The peer of this exchange.
    pub(super) peer: NodeId,
    pub(super) requests: &'a mut BTreeMap<u64, (NodeId, Requester)>,
    pub(super) last_request: &'a mut u64,
    pub(super) bucket: &'a mut TokenBucket,
    pub(super) pacing: &'a mut Pacing,
    pub(super) merged: &'a mut Vec<Merged>,
    pub(super) removal: Option<&'a Removal>,
    /// The virtual nodes for which exchanges with other peers have jobs.
    pub(super) claimed: BTreeSet<VnodeIndex>,
    /// Whether clients are active at this node or at the peer.
    pub(super) is_busy: bool,
    pub(super) work: Work,
}

impl ExchangeContext<'_> {
    /// The number of a new request.
    pub(super) fn number(&mut self, requester: Requester) -> u64 {
        *self.last_request = self.last_request.wrapping_add(1);
        self.requests.insert(*self.last_request, (self.peer, requester));
        *self.last_request
    }

    /// Subtracts the size of a transfer from the rate limits.
    pub(super) fn charge(&mut self, bytes: usize, turn: &Turn<'_>) {
        self.bucket.charge(bytes);
        self.pacing.charge_distance(self.peer, bytes, turn);
    }

    /// When the next transfer of the exchange may begin.
    pub(super) fn ready_at(&mut self, turn: &Turn<'_>) -> Instant {
        let ready = self.bucket.ready_at(self.is_busy, turn.instant());
        let ready = ready.max(self.pacing.share.ready_at(self.work, turn.instant()));
        ready.max(self.pacing.distance_ready_at(self.peer, turn))
    }
}
