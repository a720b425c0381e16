//! [`Calls`]: edits for servers whose own clients repeat requests. `quoit-session` has the rule; this module does its I/O.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use quoit_protocol::{FailureCode, Key, edit};
use quoit_ring::{HybridTime, NodeId, WallTime};
use quoit_session::Service;
use quoit_session::calls::{CallAttempt, CallEnd, CallStep, CallTable};
use tokio::sync::Notify;

use crate::runtime::Runtime;
use crate::table::edit::{AnsweredEdit, FailedEdit};
use crate::{Edit, EditError, Edited, Table, WriteError};

/// How often an attempt begins its edit again because the key's list of changes is too short for it. That happens only
/// while members of an earlier release run.
const BEGINNINGS_MAX: u32 = 16;

/// The calls that a server has made lately for its own clients. Cheap to clone; clones share the calls.
///
/// A **call** is an edit that a client may send several times, to this server and to others, each time with the same id.
/// [`Calls::edit`] makes it once. The DynamoDB endpoint serves AWS's SDKs in this way, and its manual states the limits.
#[derive(Debug, Clone, Default)]
pub struct Calls(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    table: Mutex<CallTable<Remembered>>,
    /// Notified when any attempt has ended. Attempts wait so rarely that one signal serves all calls.
    ended: Notify,
}

/// The answer to a call, and the node that has given it.
type Remembered = (edit::Edited, Option<NodeId>);

type Outcome = Result<AnsweredEdit, FailedEdit>;

/// An edit on its way. If its caller stops waiting, a task takes over, so that later attempts get its answer.
struct Running<'a>(&'a dyn Runtime, Option<BoxFuture<'static, Outcome>>);

impl Calls {
    /// Like [`Table::edit`], as one attempt of a call. `now` reads the corrected clock of a node.
    ///
    /// **Drop the future as soon as the client has stopped waiting.** An edit that was sent still goes on to its outcome,
    /// but none is begun any more: the client may have made the call at another server.
    ///
    /// # Errors
    /// See [`EditError`]. If any attempt may have made the edit, [`EditError::is_unknown`] holds.
    pub async fn edit(
        &self,
        table: &Table,
        key: &Key,
        edit: &Edit,
        attempt: CallAttempt,
        now: impl Fn() -> WallTime,
    ) -> Result<Edited, EditError> {
        let runtime = &*table.driver.runtime;
        let began = runtime.now();
        let timeout = table.profile.timeout_or_default();
        let mut beginnings = 0;
        loop {
            // Created before the question, so that no end in between is missed. Each edit ends by its own deadline.
            let ended = self.0.ended.notified();
            let step = self.0.table().begin(attempt, now());
            let chosen = match step {
                CallStep::Send(chosen) => chosen,
                CallStep::Answer((edited, coordinator)) => {
                    let service = Service { coordinator, ..Service::default() };
                    return AnsweredEdit { edited, service, took: Duration::ZERO }.into_result();
                }
                CallStep::Wait => {
                    ended.await;
                    continue;
                }
            };
            let table = table.clone().with_timeout(timeout.saturating_sub(runtime.since(began)));
            let sent = table.send_edit(key.clone(), edit, Some(chosen));
            let shared = Arc::clone(&self.0);
            let mut running = Running(
                runtime,
                Some(Box::pin(async move {
                    let outcome = sent.await;
                    shared.table().end(attempt, end_of(&outcome));
                    shared.ended.notify_waiters();
                    outcome
                })),
            );
            beginnings += 1;
            match running.outcome().await {
                Ok(answered) => return answered.into_result(),
                Err(failed) if is_outdated(&failed.error) && beginnings < BEGINNINGS_MAX => {}
                Err(failed) => return Err(failed.error),
            }
        }
    }

    /// Notes an attempt that the server refuses by itself, for example because it is overloaded. Otherwise the next attempt
    /// would have to assume that this one was made at another server. Returns whether another attempt may have made the edit.
    pub fn note_not_done(&self, attempt: CallAttempt, now: WallTime) -> bool {
        self.0.table().note_not_done(attempt, now)
    }
}

impl Shared {
    fn table(&self) -> MutexGuard<'_, CallTable<Remembered>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Running<'_> {
    async fn outcome(&mut self) -> Outcome {
        let outcome = self.1.as_mut().expect("the outcome is taken once").await;
        self.1 = None;
        outcome
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if let Some(edit) = self.1.take() {
            self.0.spawn(edit.map(drop).boxed());
        }
    }
}

/// Whether nothing was done because the key's list of changes does not go back to the edit's beginning.
fn is_outdated(error: &EditError) -> bool {
    matches!(error, EditError::Write(WriteError::Refused { code: FailureCode::Conflict, .. }))
}

fn end_of(outcome: &Outcome) -> CallEnd<Remembered> {
    match outcome {
        Ok(answered) => {
            let (mut answer, mut size_bytes) = (answered.edited.clone(), 0);
            let items = answer.items.iter_mut().flat_map(|it| it.old.iter_mut().chain(&mut it.new));
            for item in items {
                // The bytes are a part of a larger buffer, which must not stay in memory with them.
                item.value = Bytes::copy_from_slice(&item.value);
                size_bytes += item.value.len();
            }
            let is_done = answer.verdict == edit::EditVerdict::Done;
            CallEnd::Answered {
                answer: (answer, answered.service.coordinator),
                is_done,
                size_bytes,
            }
        }
        // Without its id, the edit may have begun at any time.
        Err(failed) if failed.error.is_unknown() => {
            CallEnd::Unknown(failed.id.map_or(HybridTime::ZERO, |id| id.begun))
        }
        Err(_) => CallEnd::NotDone,
    }
}
