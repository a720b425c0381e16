//! Serves the reads of a restore that concern one key: a key of the table, the state of a lane, or a stored batch of the history.

use std::collections::BTreeMap;

use quoit_protocol::past::{PastPage, PastValue};
use quoit_protocol::{ClientResponse, FailureCode, Key, value_checksum};
use quoit_ring::{TableId, Token, WallTime};

use crate::messages::history::HistoryBatch;
use crate::messages::lane::LaneState;
use crate::messages::operation::{Job, OperationId, Origin, not_done};
use crate::messages::tasks::TaskDone;
use crate::messages::transactions::Finding;
use crate::turn::Turn;
use crate::turn::own_requests::{OwnAnswer, OwnRequest};

/// The reads that wait for their keys. Each request gets one answer, so they need no timer.
#[derive(Default)]
pub(crate) struct PastReads(BTreeMap<u64, (Origin, Source)>);

/// What a read has asked for.
pub(crate) enum Source {
    Key(Key, Token),
    /// The state of a lane, for this history and this point in time.
    Lane(TableId, WallTime),
    /// A stored batch, for this point in time.
    Batch(WallTime),
}

impl PastReads {
    pub(crate) fn begin(
        &mut self,
        id: OperationId,
        origin: Origin,
        request: OwnRequest,
        source: Source,
        turn: &mut Turn<'_>,
    ) {
        self.0.insert(id.number(), (origin, source));
        turn.outbox.ask_own(Job::Past, id.number(), request);
    }

    pub(crate) fn on_answer(&mut self, number: u64, answer: OwnAnswer, turn: &mut Turn<'_>) {
        let Some((origin, source)) = self.0.remove(&number) else { return };
        let page = match answer {
            OwnAnswer::Task(done) => source.page_of(*done),
            OwnAnswer::Response(ClientResponse::Failure(failure)) => {
                return turn.refuse(origin, failure);
            }
            OwnAnswer::Response(_) | OwnAnswer::State(_) => None,
        };
        match page {
            Some(page) => turn.reply(origin, Box::new(page).into()),
            None => {
                let reason = "a part of the table's history cannot be decoded";
                turn.refuse(origin, not_done(FailureCode::Unavailable, reason));
            }
        }
    }
}

impl Source {
    fn page_of(self, done: TaskDone) -> Option<PastPage> {
        Some(match (self, done.value) {
            (Self::Key(..), None) if done.is_done => PastPage::default(),
            (Self::Key(key, token), bytes) => {
                let checksum = bytes.as_ref().map_or(0, |bytes| value_checksum(token, bytes));
                let expires = match done.finding.as_deref() {
                    Some(Finding::Expiry(expires)) => Some(*expires),
                    _ => None,
                };
                PastPage {
                    values: vec![PastValue { key, bytes, checksum, expires }],
                    ..PastPage::default()
                }
            }
            // The batch of the state may be trimmed from its outboxes, and not stored yet.
            (Self::Lane(history, at), value) => {
                HistoryBatch::of(&LaneState::decode(value.as_deref())?, history).into_page(at)
            }
            (Self::Batch(at), Some(value)) => HistoryBatch::decode(&value)?.into_page(at),
            (Self::Batch(_), None) => PastPage { is_expired: true, ..PastPage::default() },
        })
    }
}
