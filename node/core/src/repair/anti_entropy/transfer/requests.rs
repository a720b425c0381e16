//! The requests of transfers, to the storage worker and to peers: their deadlines, their rate limit, and how they are
//! sent again after a temporary refusal. Each transfer has at most one request at a time.

use quoit_ring::NodeId;

use super::{Purpose, TransferId, Transfers};
use crate::event::{StorageRequest, Tag};
use crate::messages::parts::SET_BYTES_MAX;
use crate::messages::peer::{PeerMessage, Refusal};
use crate::repair::anti_entropy::TokenBucket;
use crate::repair::anti_entropy::exchange::may_be_declined;
use crate::repair::anti_entropy::job::Failure;
use crate::repair::anti_entropy::pending_request::{PendingRequest, bytes_of_rows};
use crate::repair::window::{RoundTrip, Window};
use crate::shard::pacing::Pacing;
use crate::shard::share::Work;
use crate::time::Instant;
use crate::turn::Turn;

impl Transfers {
    /// When [`Transfers::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.running.values().filter_map(|transfer| transfer.pending.next_deadline()).min()
    }

    /// Sends the messages that had to wait, and ends the transfers without an answer in time.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>, pacing: &mut Pacing) {
        for id in self.running.keys().copied().collect::<Vec<_>>() {
            let result = self.resume(id, turn, pacing);
            self.end_if_failed(id, result, turn);
        }
    }

    fn resume(
        &mut self,
        id: TransferId,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) -> Result<(), Failure> {
        let Some(transfer) = self.running.get_mut(&id) else { return Ok(()) };
        let Some((message, held_until)) = transfer.pending.take_held(turn.instant())? else {
            return Ok(());
        };
        // Other transfers share the token bucket, and may have emptied it since this message was held.
        let ready = self.ready_at(id, turn, pacing).max(held_until);
        self.send_or_hold(id, message, ready, turn, pacing);
        Ok(())
    }

    /// The peer has refused a message.
    pub(super) fn on_refused(
        &mut self,
        id: TransferId,
        refusal: Refusal,
        now: Instant,
    ) -> Result<(), Failure> {
        let Some(transfer) = self.running.get_mut(&id) else { return Ok(()) };
        if let (Purpose::Exchange, Refusal::Overloaded, Some(job)) =
            (transfer.purpose, &refusal, &transfer.job)
            && transfer.pending.sent.as_ref().is_some_and(may_be_declined)
        {
            return Err(Failure::Declined(job.floor, job.result));
        }
        transfer.pending.on_refused(refusal, now)
    }

    pub(super) fn ask_storage(
        &mut self,
        id: TransferId,
        request: StorageRequest,
        turn: &mut Turn<'_>,
    ) {
        let tag = if self.exchanges.is_some() { Tag::Exchange } else { Tag::Transfer };
        let number = self.number(turn);
        if let Some(transfer) = self.running.get_mut(&id) {
            transfer.pending.ask_storage(tag, number, request, turn);
        }
    }

    /// Sends the next message of a transfer to the peer, or holds it until `ready`.
    pub(super) fn send_at(
        &mut self,
        id: TransferId,
        message: PeerMessage,
        ready: Instant,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        if let Some(transfer) = self.running.get_mut(&id) {
            // The peer has served the message before, so earlier refusals say nothing about this one.
            transfer.pending = PendingRequest::default();
        }
        self.send_or_hold(id, message, ready, turn, pacing);
    }

    fn send_or_hold(
        &mut self,
        id: TransferId,
        message: PeerMessage,
        ready: Instant,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        let (request, now) = (self.number(turn), turn.instant());
        let Some(transfer) = self.running.get_mut(&id) else { return };
        if ready > now {
            return transfer.pending.hold(message, ready);
        }
        // The answer may be a single large row. A joint configuration is too short to wait for it, but needs only the
        // rows that have changed since the fill.
        let answer_bytes = match (&message, transfer.purpose) {
            (PeerMessage::Reconcile(_) | PeerMessage::Read(_), Purpose::Fill) => SET_BYTES_MAX,
            _ => 0,
        };
        pacing.charge_distance(id.peer, bytes_of_rows(&message), turn);
        transfer.pending.send((id.peer, request), message, answer_bytes, turn);
    }

    /// When the next part of a transfer may be sent or asked for.
    pub(super) fn ready_at(
        &mut self,
        id: TransferId,
        turn: &Turn<'_>,
        pacing: &mut Pacing,
    ) -> Instant {
        let now = turn.instant();
        if self.is_urgent(id) {
            return now;
        }
        let (is_busy, limit) = (self.is_busy(id.peer, turn, pacing), self.limit(turn));
        let ready = self.bucket.insert(limit).ready_at(is_busy, now);
        let ready = ready.max(pacing.share.ready_at(self.exchanges.unwrap_or(Work::Moves), now));
        ready.max(pacing.distance_ready_at(id.peer, turn))
    }

    fn is_urgent(&self, id: TransferId) -> bool {
        self.running.get(&id).is_some_and(|it| it.purpose.is_urgent())
    }

    fn limit(&self, turn: &Turn<'_>) -> TokenBucket {
        let new = if self.exchanges.is_some() { TokenBucket::new } else { TokenBucket::of_copies };
        self.bucket.unwrap_or_else(|| new(&turn.cluster.config, turn.instant()))
    }

    pub(super) fn charge(&mut self, bytes: usize) {
        if let Some(bucket) = &mut self.bucket {
            bucket.charge(bytes);
        }
    }

    /// Whether clients are active at this node or at the peer.
    pub(in super::super) fn is_busy(&self, peer: NodeId, turn: &Turn<'_>, pacing: &Pacing) -> bool {
        let now = turn.instant();
        self.busy_until.get(&peer).is_some_and(|until| *until > now)
            || pacing.foreground.is_busy(now)
    }

    /// A peer has answered a comparison of roots after this many milliseconds.
    pub(in super::super) fn note_round_trip(&mut self, peer: NodeId, took_ms: u64) {
        self.round_trips.entry(peer).or_default().note(took_ms);
    }

    fn round_trip(&self, peer: NodeId) -> RoundTrip {
        self.round_trips.get(&peer).copied().unwrap_or_default()
    }

    /// What may be under way to a peer.
    pub(in super::super) fn window(&self, peer: NodeId, is_busy: bool, turn: &Turn<'_>) -> Window {
        self.round_trip(peer).window(self.limit(turn).rate(is_busy), peer, turn.cluster)
    }

    /// About how many bytes of rows the next message of a transfer may have.
    pub(super) fn message_bytes(&self, id: TransferId, turn: &Turn<'_>, pacing: &Pacing) -> usize {
        let is_busy = !self.is_urgent(id) && self.is_busy(id.peer, turn, pacing);
        let bytes = self.window(id.peer, is_busy, turn).message_bytes(self.count_with(id.peer));
        bytes.min(self.round_trip(id.peer).message_bytes_max(is_busy))
    }

    /// The number of transfers with a peer that keeps the way to it busy.
    pub(crate) fn count_max(&self, peer: NodeId, turn: &Turn<'_>) -> usize {
        self.window(peer, false, turn).jobs
    }
}
