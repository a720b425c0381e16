//! Keeps the event loop and the writer awake while single writes follow each other closely.
//!
//! The two threads hand each write to each other and back. A thread that sleeps must be woken, and often its core too.
//! On a virtual machine, waking can take longer than the sync of a fast disk. So the event loop polls for the end of
//! the commit, and the writer polls for the next request. Between two polls, a thread offers its core to other threads.
//!
//! Polling takes processor time, so `mode` allows it only where it helps.

mod mode;
#[cfg(test)]
mod tests;

use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use quoit_core::Instant;

use super::requests::us_between;
use crate::clock::Clock;
use mode::{Commit, Mode};

/// The polling of the event loop and the writer, which share this value.
pub struct Polling {
    /// Maximum time for which a thread polls before it sleeps. Longer commits and pauses speak against polling.
    limit_us: u64,
    clock: Clock,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    mode: Mode,
    /// When the event loop last submitted requests to the writer.
    submitted_at: Instant,
    /// When the last commit ended.
    committed_at: Instant,
}

impl Polling {
    /// With a `limit_us` of 0, no thread ever polls.
    pub(super) fn new(limit_us: u64, clock: Clock) -> Self {
        Self { limit_us, clock, state: Mutex::default() }
    }

    /// Notes that the event loop submits requests to the writer.
    pub(super) fn on_submit(&self, now: Instant) {
        self.state().submitted_at = now;
    }

    /// Notes the end of a commit. If the commit had only one write of one key, `single_sent_at` is when the core sent
    /// this write.
    pub(super) fn on_commit(&self, single_sent_at: Option<Instant>, now: Instant) {
        let mut state = self.state();
        let commit = match single_sent_at {
            Some(sent_at) if sent_at >= state.committed_at => {
                let wait_us = us_between(state.committed_at, sent_at).max(us_between(sent_at, now));
                match wait_us.checked_div(self.limit_us).unwrap_or(u64::MAX) {
                    0 => Commit::Quick,
                    limits => Commit::Slow { limits },
                }
            }
            Some(_) | None => Commit::Other,
        };
        state.mode.on_commit(commit);
        state.committed_at = now;
    }

    /// Waits for the event loop's next `event`. During a commit, the thread may poll instead of sleeping. Its other
    /// tasks run in both cases.
    pub async fn wait_for(&self, event: impl Future<Output = ()>) {
        tokio::select! {
            // The event comes first, so that the thread does not give its core away while it has work.
            biased;
            () = event => {}
            () = self.stay_awake() => {}
        }
    }

    /// Receives the writer's next work. Waits until `until` at most, and may poll for a part of this time.
    pub(super) fn receive<T>(
        &self,
        incoming: &Receiver<T>,
        until: Instant,
    ) -> Result<T, RecvTimeoutError> {
        if let Some(end) = self.writer_polls_until() {
            while self.clock.instant() < end.min(until) {
                match incoming.try_recv() {
                    Ok(work) => return Ok(work),
                    Err(TryRecvError::Empty) => thread::yield_now(),
                    Err(TryRecvError::Disconnected) => break,
                }
            }
        }
        incoming.recv_timeout(Duration::from_micros(us_between(self.clock.instant(), until)))
    }

    /// Keeps the runtime from sleeping as long as the event loop should poll. Never completes.
    async fn stay_awake(&self) {
        let polls = || self.event_loop_polls_until().is_some_and(|end| self.clock.instant() < end);
        while polls() {
            // The other tasks may have the messages of the last batch to send, so they run before the first offer.
            tokio::task::yield_now().await;
            if polls() {
                thread::yield_now();
            }
        }
        std::future::pending().await
    }

    fn event_loop_polls_until(&self) -> Option<Instant> {
        let state = self.state();
        let is_committing = state.submitted_at > state.committed_at;
        (state.mode.is_polling() && is_committing).then(|| self.limit_after(state.submitted_at))
    }

    fn writer_polls_until(&self) -> Option<Instant> {
        let state = self.state();
        state.mode.is_polling().then(|| self.limit_after(state.committed_at))
    }

    fn limit_after(&self, start: Instant) -> Instant {
        Instant(start.0.saturating_add(self.limit_us))
    }

    /// Locks the state. A poisoned lock is harmless, because the state only decides about polling.
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
