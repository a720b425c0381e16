//! Exchanges take turns, so that a replica gets what it lacks once, and not from each peer and in both directions.
//!
//! - A node runs one job for a virtual node at a time. The next peer's job finds little left.
//! - A trusted replica begins no job for what the peer distrusts (`roots`). The peer's refill fetches it. That refill may
//!   be stuck at a full disk, with writes that only it has. So an exchange skips nothing if it was requested, or if
//!   `SKIPS_MAX` exchanges in a row have skipped.
//! - To fetch takes fewer reads than to be pushed to. So a node refuses a large push of what it is about to fetch, and a long
//!   comparison of what it is fetching. The sender's exchange then pauses ("stands back"), and asks before each further job.
//!   During the pause the sender refuses nothing itself, so two replicas that both lack much do not wait for each other.

use std::collections::BTreeSet;

use quoit_ring::{HybridTime, NodeId, Placement, VnodeIndex};

use super::Exchange;
use crate::messages::peer::{PeerMessage, Push, Reconcile};
use crate::repair::anti_entropy::AntiEntropy;
use crate::repair::anti_entropy::job::{FIRST_ITEMS, JobResult, bytes_of_row};
use crate::repair::anti_entropy::serve::ExchangeRequest;
use crate::repair::anti_entropy::transfer::Transfers;
use crate::time::Instant;
use crate::turn::Turn;

/// A push is large from this number of rows on, or from this number of bytes. One without rows asks whether a large one is welcome.
const BULK: (usize, usize) = (32, 256 << 10);
/// How long an exchange stands back for the first time, and at most, in milliseconds. The time doubles.
const STAND_BACK_MS: (u64, u64) = (500, 4_000);
/// How often an exchange looks whether another one's job has ended, in milliseconds.
const LOOK_MS: u64 = 50;

fn is_bulk(push: &Push) -> bool {
    !(1..BULK.0).contains(&push.rows.len())
        || push.rows.iter().map(bytes_of_row).sum::<usize>() >= BULK.1
}

fn is_long(comparison: &Reconcile) -> bool {
    comparison.items.len() > FIRST_ITEMS
}

/// Whether a refusal of this message may mean that the peer fetches the differences itself.
pub(in super::super) fn may_be_declined(message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::Push(push) if is_bulk(push))
        || matches!(message, PeerMessage::Reconcile(it) if is_long(it))
}

impl AntiEntropy {
    /// Whether to refuse a step of a peer's exchange. Moves would only repeat it.
    pub(crate) fn declines(
        &self,
        from: NodeId,
        request: &ExchangeRequest,
        turn: &Turn<'_>,
    ) -> bool {
        let (vnode, gained_min) = match request {
            ExchangeRequest::Push(push) if is_bulk(push) => (push.vnode, 0),
            ExchangeRequest::Reconcile(it) if is_long(it) => (it.vnode, BULK.0),
            _ => return false,
        };
        let placement = request.head().placement;
        let fetches = |exchange: &Exchange| {
            exchange.will_fetch((vnode, placement), &self.transfers, turn.instant())
                >= Some(gained_min)
        };
        self.peers.values().flat_map(|peer| &peer.exchange).any(fetches)
            && turn
                .cluster
                .record()
                .is_ok_and(|it| it.is_primary(from, vnode, placement) && !it.is_joint(vnode))
    }
}

impl Exchange {
    /// In how many keys of a virtual node the peer was ahead so far. `None` if the exchange has finished it, is paused, or is refused.
    fn will_fetch(
        &self,
        (vnode, placement): (VnodeIndex, Placement),
        transfers: &Transfers,
        now: Instant,
    ) -> Option<usize> {
        let jobs = || transfers.jobs().filter(|(id, ..)| id.peer == self.peer);
        let is_refused = self.roots.was_refused() || jobs().any(|(.., was_refused)| was_refused);
        if self.stands_back_until > now || is_refused || self.placement() != placement {
            return None;
        }
        let mut chunks = self.chunks.iter().chain(&self.comparing);
        let is_left = self.waiting.iter().any(|(waiting, ..)| *waiting == vnode)
            || chunks.any(|(first, count)| self.shared[*first..][..*count].contains(&vnode));
        jobs()
            .find(|(id, ..)| id.vnode == vnode)
            .map(|(_, job, _)| job.gained)
            .or(is_left.then_some(0))
    }

    /// The position of the first waiting virtual node whose job may begin. If all must wait, plans the next look.
    pub(super) fn next_waiting(&mut self, transfers: &Transfers, now: Instant) -> Option<usize> {
        // Nobody waits for a job whose request was refused, because a peer whose disk hangs refuses everything.
        let running = transfers.jobs().filter(|(.., was_refused)| !was_refused);
        let claimed = BTreeSet::from_iter(running.map(|(id, ..)| id.vnode));
        let free = self.waiting.iter().position(|(vnode, ..)| !claimed.contains(vnode));
        let next = free.filter(|_| self.stands_back_until <= now);
        self.look_at = (next.is_none() && !self.waiting.is_empty())
            .then(|| self.stands_back_until.max(now.plus_ms(LOOK_MS)));
        next
    }

    /// The peer has refused a large request. The job begins anew after a pause.
    pub(super) fn stand_back(
        &mut self,
        declined: (VnodeIndex, HybridTime, JobResult),
        turn: &Turn<'_>,
    ) {
        self.waiting.push_back(declined);
        if self.stands_back_until <= turn.instant() {
            self.stand_back_ms = (2 * self.stand_back_ms).clamp(STAND_BACK_MS.0, STAND_BACK_MS.1);
            // If both have refused, one of them must come back first.
            let pause_ms = self.stand_back_ms / if turn.own() < self.peer { 2 } else { 1 };
            self.stands_back_until = turn.instant().plus_ms(pause_ms);
        }
    }
}
