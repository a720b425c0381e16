//! When this node compares itself with each peer: regularly, and less often if the peer is in another datacenter.

use quoit_ring::{NodeId, Placement, VnodeIndex};

use super::{AntiEntropy, EXCHANGES_MAX, FIRST_MS, Peer};
use crate::time::Instant;
use crate::turn::Turn;

/// Number of failed exchanges with a near peer after which a refill does not wait for it any more.
pub(super) const FIRST_TRIES: u8 = 3;

/// Which virtual nodes an exchange compares. The default is all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Wanted {
    /// Only tables with this placement.
    pub(crate) placement: Option<Placement>,
    /// Only this virtual node.
    pub(crate) vnode: Option<VnodeIndex>,
}

impl Wanted {
    /// Combines two requests. If they differ, everything is compared.
    pub(super) fn and(self, other: Option<Self>) -> Self {
        if other.is_none_or(|it| it == self) { self } else { Self::default() }
    }
}

impl Peer {
    /// Lets the next regular exchange begin at this instant at the latest.
    pub(super) fn bring_forward(&mut self, latest: Instant) {
        self.next_at = self.next_at.min(latest);
        self.regular_at = self.regular_at.min(latest);
    }

    /// Takes the waiting request for the exchange that begins now. If a regular exchange is due too, the request is widened
    /// to all virtual nodes. Otherwise frequent requests for one virtual node would keep the others from being repaired.
    pub(super) fn take_wanted(&mut self, interval_ms: u64, now: Instant) -> Option<Wanted> {
        let is_regular = interval_ms > 0 && self.regular_at <= now;
        self.wanted.take().map(|wanted| if is_regular { Wanted::default() } else { wanted })
    }

    /// Plans what follows an exchange that has ended. `asked` is the request that it has served. Call this after `next_at`
    /// was set to the end of the usual pause.
    pub(super) fn on_ended(&mut self, asked: Option<Wanted>, has_failed: bool, now: Instant) {
        self.first_tries = if has_failed { self.first_tries.saturating_sub(1) } else { 0 };
        if asked.is_none_or(|it| it == Wanted::default()) {
            self.regular_at = self.next_at;
        } else if !has_failed {
            self.next_at = self.next_at.min(self.regular_at);
        }
        if has_failed {
            // What was asked for is not done yet.
            self.wanted = asked.map(|it| it.and(self.wanted)).or(self.wanted);
        } else if self.wanted.is_some() {
            // Somebody has asked for another exchange while this one was running.
            self.next_at = now;
        }
    }
}

impl AntiEntropy {
    /// Interval between the exchanges with a peer, in milliseconds; 0 if there are no regular ones.
    pub(super) fn interval_ms(&self, peer: NodeId, turn: &Turn<'_>) -> u64 {
        let config = &turn.cluster.config;
        let (near_ms, far_ms) = (config.repair_interval_ms, config.datacenter_interval_ms);
        match turn.cluster.is_far(peer) {
            false => near_ms,
            true if near_ms == 0 => 0,
            true if self.is_refilling && (far_ms == 0 || far_ms > near_ms) => near_ms,
            true => far_ms,
        }
    }

    /// Brings the exchanges with other datacenters forward when a refill begins, because it may need them.
    pub(super) fn follow_refill(&mut self, is_refilling: bool, turn: &Turn<'_>) {
        if std::mem::replace(&mut self.is_refilling, is_refilling) || !is_refilling {
            return;
        }
        let latest = turn.instant().plus_ms(turn.cluster.config.repair_interval_ms);
        for (id, peer) in &mut self.peers {
            match turn.cluster.is_far(*id) {
                true => peer.bring_forward(latest),
                false => peer.first_tries = FIRST_TRIES,
            }
        }
    }

    /// Whether an exchange with a peer may begin once it is due. A refill takes what its own datacenter has before it asks others.
    pub(super) fn may_begin(&self, id: NodeId, turn: &Turn<'_>) -> bool {
        let liveness = &turn.cluster.liveness;
        let comes_first = |(near, peer): (&NodeId, &Peer)| {
            let is_planned = peer.exchange.is_some()
                || peer.wanted.is_some()
                || self.interval_ms(*near, turn) > 0;
            peer.first_tries > 0
                && is_planned
                && liveness.is_up(*near)
                && !turn.cluster.is_far(*near)
        };
        liveness.is_up(id)
            && !(self.is_refilling && turn.cluster.is_far(id) && self.peers.iter().any(comes_first))
    }

    /// Decides when [`AntiEntropy::on_deadline`] is to be called.
    pub(super) fn set_wake(&mut self, turn: &Turn<'_>) {
        let running = self.peers.values().filter(|peer| peer.exchange.is_some()).count();
        let is_off = turn.cluster.config.repair_interval_ms == 0;
        let wakes = self.peers.iter().filter_map(|(id, peer)| match &peer.exchange {
            Some(exchange) => exchange.next_deadline(),
            None if peer.wanted.is_none() && self.interval_ms(*id, turn) == 0 => None,
            None if running < EXCHANGES_MAX && self.may_begin(*id, turn) => Some(peer.next_at),
            None => None,
        });
        // No event tells this module that a peer has become reachable or that there are new members: look regularly.
        let look = turn.instant().plus_ms(FIRST_MS);
        self.wake = wakes.chain(self.transfers.next_deadline()).chain([look]).min();
        let is_wanted = |peer: &Peer| peer.wanted.is_some() || peer.exchange.is_some();
        if is_off && !self.peers.is_empty() && !self.peers.values().any(is_wanted) {
            self.wake = None;
        }
    }
}
