//! The one request that a transfer, or the comparison of an exchange's roots, waits for: its deadline, and how it is sent again after a
//! temporary refusal.

use quoit_ring::NodeId;

use super::job::{Failure, bytes_of_row};
use super::{ROW_BYTES_MAX, STEP_MS, head};
use crate::event::{Effect, StorageRequest, Tag};
use crate::messages::peer::{LINK_BYTES_PER_SECOND_MIN, PeerMessage, Refusal, RepairHead};
use crate::time::Instant;
use crate::turn::Turn;

/// How long after a temporary refusal a message is sent again, in milliseconds. The peer was overloaded, or one of the two replicas did
/// not follow the latest record yet.
pub(super) const RESEND_MS: u64 = 50;

/// A request to the storage worker or to the peer. It waits for its answer, or for its turn to be sent. The default is
/// no request.
#[derive(Default)]
pub(super) struct PendingRequest {
    /// The number that the answer will have.
    number: Option<u64>,
    /// The exchange or the transfer fails if there is no answer by then.
    deadline: Option<Instant>,
    /// A message that is not sent yet, and when it may be sent.
    held: Option<(PeerMessage, Instant)>,
    /// The message that was sent last, in case that the peer refuses it for the moment.
    pub(super) sent: Option<PeerMessage>,
    pub(super) sent_at: Instant,
    /// When the peer refused the message for the first time.
    refused_since: Option<Instant>,
}

impl PendingRequest {
    pub(super) fn awaits(&self, number: u64) -> bool {
        self.number == Some(number)
    }

    pub(super) fn was_refused(&self) -> bool {
        self.refused_since.is_some()
    }

    /// When the deadline ends, or the held message may be sent.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let ready = self.held.as_ref().map(|(_, ready)| *ready);
        self.deadline.into_iter().chain(ready).min()
    }

    pub(super) fn ask_storage(
        &mut self,
        tag: fn(u64) -> Tag,
        number: u64,
        request: StorageRequest,
        turn: &mut Turn<'_>,
    ) {
        let now = turn.instant();
        turn.outbox.ask_storage(tag(number), request, now.plus_ms(STEP_MS));
        // The storage worker drops requests that it has not begun after STEP_MS. Those that it has begun may take as
        // long again.
        *self = Self {
            number: Some(number),
            deadline: Some(now.plus_ms(2 * STEP_MS)),
            ..Self::default()
        };
    }

    /// Sends a message to the peer. There is time for an answer with rows of `answer_bytes`.
    pub(super) fn send(
        &mut self,
        (to, request): (NodeId, u64),
        mut message: PeerMessage,
        answer_bytes: usize,
        turn: &mut Turn<'_>,
    ) {
        // The message may have been held while the record changed.
        if let Some(it) = head_of(&mut message) {
            *it = head(it.placement, it.configuration, turn);
        }
        let (now, bytes) = (turn.instant(), bytes_of_rows(&message).max(answer_bytes));
        let (deadline, sent) =
            (Some(now.plus_ms(STEP_MS + large_row_ms(bytes))), Some(message.clone()));
        *self = Self { number: Some(request), deadline, held: None, sent, sent_at: now, ..*self };
        turn.outbox.push(Effect::ToPeer { to, request, message });
    }

    /// The peer has answered another request. On a slow link, the answer to this one may have waited behind that.
    pub(super) fn on_progress(&mut self, now: Instant) {
        self.deadline = self.deadline.map(|deadline| deadline.max(now.plus_ms(STEP_MS)));
    }

    /// Holds a message for the peer until it may be sent.
    pub(super) fn hold(&mut self, message: PeerMessage, until: Instant) {
        *self = Self {
            number: None,
            deadline: None,
            held: Some((message, until)),
            sent: None,
            ..*self
        };
    }

    /// Takes the held message, with the time until which it was to be held. Fails if a request has had no answer by its deadline.
    pub(super) fn take_held(
        &mut self,
        now: Instant,
    ) -> Result<Option<(PeerMessage, Instant)>, Failure> {
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            return Err(Failure::Refused("it did not answer in time".to_owned()));
        }
        Ok(self.held.take())
    }

    /// The peer has refused the message. If that is temporary, it is held for [`RESEND_MS`]. Fails if the peer has refused it for longer
    /// than [`STEP_MS`]: its disk may hang, and others wait for the place.
    pub(super) fn on_refused(&mut self, refusal: Refusal, now: Instant) -> Result<(), Failure> {
        let since = self.refused_since.unwrap_or(now);
        if !matches!(refusal, Refusal::WrongConfiguration | Refusal::Overloaded)
            || now.ms_since(since) > STEP_MS
        {
            return Err(refusal.into());
        }
        let held = self.sent.take().map(|message| (message, now.plus_ms(RESEND_MS)));
        *self = Self { held, refused_since: Some(since), ..Self::default() };
        Ok(())
    }
}

fn head_of(message: &mut PeerMessage) -> Option<&mut RepairHead> {
    match message {
        PeerMessage::CompareRoots(message) => Some(&mut message.head),
        PeerMessage::CompareNodes(message) => Some(&mut message.head),
        PeerMessage::ListChanges(message) => Some(&mut message.head),
        PeerMessage::Reconcile(message) => Some(&mut message.head),
        PeerMessage::Push(message) => Some(&mut message.head),
        _ => None,
    }
}

/// How much longer than usual the answer to a message may take, in milliseconds, because a single row exceeds
/// [`ROW_BYTES_MAX`]. Without this time, such a row would be sent over a slow link again and again.
pub(crate) fn large_row_ms(bytes: usize) -> u64 {
    bytes.saturating_sub(ROW_BYTES_MAX) as u64 * 1_000 / LINK_BYTES_PER_SECOND_MIN
}

/// Size of the rows that a message brings to the peer.
pub(super) fn bytes_of_rows(message: &PeerMessage) -> usize {
    match message {
        PeerMessage::Push(push) => push.rows.iter().map(bytes_of_row).sum(),
        PeerMessage::Merge(merge) => {
            merge.set.len() + merge.values.iter().map(|(.., bytes)| bytes.len()).sum::<usize>()
        }
        _ => 0,
    }
}
