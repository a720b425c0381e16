//! The one request that a part of an exchange, or a transfer, waits for: its deadline, and how it is sent again after a
//! temporary refusal.

use super::job::bytes_of_row;
use super::{ROW_BYTES_MAX, STEP_MS};
use crate::messages::peer::{LINK_BYTES_PER_SECOND_MIN, PeerMessage};
use crate::time::Instant;

/// A request to the storage worker or to the peer. It waits for its answer, or for its turn to be sent. The default is
/// no request.
#[derive(Default)]
pub(super) struct PendingRequest {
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
    /// Whether the request has had no answer by its deadline.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    pub(super) fn was_refused(&self) -> bool {
        self.refused_since.is_some()
    }

    /// When the deadline ends, or the held message may be sent.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let ready = self.held.as_ref().map(|(_, ready)| *ready);
        self.deadline.into_iter().chain(ready).min()
    }

    /// The storage worker was asked.
    pub(super) fn on_storage_asked(&mut self, now: Instant) {
        // The storage worker drops requests that it has not begun after STEP_MS. Those that it has begun may take as
        // long again.
        *self = Self { deadline: Some(now.plus_ms(2 * STEP_MS)), ..Self::default() };
    }

    /// This message was sent to the peer. There is time for an answer with rows of `answer_bytes`.
    pub(super) fn on_sent(&mut self, message: PeerMessage, answer_bytes: usize, now: Instant) {
        let bytes = bytes_of_rows(&message).max(answer_bytes);
        let deadline = Some(now.plus_ms(STEP_MS + large_row_ms(bytes)));
        let sent = Some(message);
        *self = Self { deadline, held: None, sent, sent_at: now, ..*self };
    }

    /// The peer has answered another request. On a slow link, the answer to this one may have waited behind that.
    pub(super) fn on_progress(&mut self, now: Instant) {
        self.deadline = self.deadline.map(|deadline| deadline.max(now.plus_ms(STEP_MS)));
    }

    /// Holds a message for the peer until it may be sent.
    pub(super) fn hold(&mut self, message: PeerMessage, until: Instant) {
        *self = Self { deadline: None, held: Some((message, until)), sent: None, ..*self };
    }

    /// Takes the held message, with the time until which it was to be held.
    pub(super) fn take_held(&mut self) -> Option<(PeerMessage, Instant)> {
        self.held.take()
    }

    /// The peer has refused the message for the moment: it is held for `pause_ms`, and then sent again. Returns `false`
    /// and changes nothing if the peer has refused it for longer than [`STEP_MS`]. Its disk may hang, and others wait for the place.
    pub(super) fn on_temporary_refusal(&mut self, pause_ms: u64, now: Instant) -> bool {
        let since = self.refused_since.unwrap_or(now);
        if now.ms_since(since) > STEP_MS {
            return false;
        }
        let held = self.sent.take().map(|message| (message, now.plus_ms(pause_ms)));
        *self = Self { held, refused_since: Some(since), ..Self::default() };
        true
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
