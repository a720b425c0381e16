//! The requests of transfers, to the storage worker and to peers: their deadlines, their rate limit, and how they are
//! sent again after a temporary refusal. Each transfer has at most one request at a time.

use quoit_ring::NodeId;

use super::{Purpose, TransferId, Transfers};
use crate::event::{Effect, StorageRequest, Tag};
use crate::messages::parts::SET_BYTES_MAX;
use crate::messages::peer::{PeerMessage, Refusal};
use crate::repair::anti_entropy::job::Failure;
use crate::repair::anti_entropy::pending_request::{PendingRequest, bytes_of_rows};
use crate::repair::anti_entropy::{STEP_MS, TokenBucket};
use crate::repair::window::Window;
use crate::shard::pacing::Pacing;
use crate::shard::share::Work;
use crate::time::Instant;
use crate::turn::Turn;

/// How long after a temporary refusal a message is sent again, in milliseconds.
pub(super) const RESEND_MS: u64 = 50;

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
        if transfer.pending.is_late(turn.instant()) {
            return Err(Failure::Refused("it did not answer in time".to_owned()));
        }
        let Some((message, held_until)) = transfer.pending.take_held() else { return Ok(()) };
        // Other transfers share the token bucket, and may have emptied it since this message was held.
        let ready = self.ready_at(id, turn, pacing).max(held_until);
        self.send_or_hold(id, message, ready, turn, pacing);
        Ok(())
    }

    /// The peer has refused a message. If that is temporary, the message is sent again after [`RESEND_MS`]. The transfer
    /// fails if that goes on for longer than [`STEP_MS`].
    pub(super) fn on_refused(
        &mut self,
        id: TransferId,
        refusal: Refusal,
        now: Instant,
    ) -> Result<(), Failure> {
        if !matches!(refusal, Refusal::WrongConfiguration | Refusal::Overloaded) {
            return Err(refusal.into());
        }
        let Some(transfer) = self.running.get_mut(&id) else { return Ok(()) };
        transfer.request = None;
        match transfer.pending.on_temporary_refusal(RESEND_MS, now) {
            true => Ok(()),
            false => Err(refusal.into()),
        }
    }

    pub(super) fn ask_storage(
        &mut self,
        id: TransferId,
        request: StorageRequest,
        turn: &mut Turn<'_>,
    ) {
        let (number, now) = (self.number(turn), turn.instant());
        turn.outbox.ask_storage(Tag::Transfer(number), request, now.plus_ms(STEP_MS));
        if let Some(transfer) = self.running.get_mut(&id) {
            transfer.request = Some(number);
            transfer.pending.on_storage_asked(now);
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
            transfer.request = None;
            transfer.pending.hold(message, ready);
            return;
        }
        // The answer may be a single large row. A joint configuration is too short to wait for it, but needs only the
        // rows that have changed since the fill.
        let answer_bytes = match (&message, transfer.purpose) {
            (PeerMessage::Reconcile(_) | PeerMessage::Read(_), Purpose::Fill) => SET_BYTES_MAX,
            _ => 0,
        };
        transfer.request = Some(request);
        transfer.pending.on_sent(message.clone(), answer_bytes, now);
        pacing.charge_distance(id.peer, bytes_of_rows(&message), turn);
        turn.outbox.push(Effect::ToPeer { to: id.peer, request, message });
    }

    /// When the next part of a transfer may be sent or asked for.
    pub(super) fn ready_at(
        &mut self,
        id: TransferId,
        turn: &Turn<'_>,
        pacing: &mut Pacing,
    ) -> Instant {
        let now = turn.instant();
        let purpose = self.running.get(&id).map(|transfer| transfer.purpose);
        if purpose.is_some_and(Purpose::is_urgent) {
            return now;
        }
        let is_busy = self.is_busy(id.peer, turn, pacing);
        let config = &turn.cluster.config;
        let bucket = self.bucket.get_or_insert_with(|| TokenBucket::of_copies(config, now));
        let ready = bucket.ready_at(is_busy, now).max(pacing.share.ready_at(Work::Moves, now));
        ready.max(pacing.distance_ready_at(id.peer, turn))
    }

    pub(super) fn charge(&mut self, bytes: usize) {
        if let Some(bucket) = &mut self.bucket {
            bucket.charge(bytes);
        }
    }

    /// Whether clients are active at this node or at the peer.
    fn is_busy(&self, peer: NodeId, turn: &Turn<'_>, pacing: &Pacing) -> bool {
        let now = turn.instant();
        self.busy_until.get(&peer).is_some_and(|until| *until > now)
            || pacing.foreground.is_busy(now)
    }

    /// What may be under way to a peer.
    pub(super) fn window(&self, peer: NodeId, turn: &Turn<'_>) -> Window {
        let round_trip = self.round_trips.get(&peer).copied().unwrap_or_default();
        round_trip.window(turn.cluster.config.copy_bytes_per_second, peer, turn.cluster)
    }

    /// The number of transfers with a peer that keeps the way to it busy.
    pub(crate) fn count_max(&self, peer: NodeId, turn: &Turn<'_>) -> usize {
        self.window(peer, turn).jobs
    }
}
