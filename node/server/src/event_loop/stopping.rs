//! The steps in which an event loop ends: because the node is told to stop, has left the cluster, or starts again.

use std::time::Duration;

use quoit_core::operation::not_done;
use quoit_protocol::FailureCode;
use quoit_protocol::members::ANNOUNCED_RECORD;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::EventLoop;
use crate::log_target;
use crate::shards::{Ending, StopStep};

/// How long a stopping node waits for the operations that it coordinates.
const DRAIN_LIMIT: Duration = Duration::from_secs(5);
/// How long after the beginning of the stop a node may go on delivering hints to other nodes.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(15);
/// How long a node that splits goes on as a replica: at least and at most. The other members stop at the same time, and need it for
/// their last operations. All keys wait meanwhile.
const SPLIT_DRAIN: (Duration, Duration) = (Duration::from_millis(200), Duration::from_millis(500));

/// How far a stopping node is. The times are those at which draining began.
pub(super) enum Shutdown {
    NotStarted,
    /// Waiting for operations in progress.
    Draining(Instant),
    /// Waiting for those of the other shards.
    Drained(Instant),
    /// Delivering hints to reachable nodes.
    HandingOver(Instant),
    /// Waiting for the hints of the other shards.
    HandedOver,
    /// The first shard has told clients and peers that the node goes. Their last requests are still on the way.
    Leaving(JoinHandle<()>),
    /// Waiting for the first shard.
    Finished,
    Done,
}

impl EventLoop {
    /// Moves on to the next step of stopping, if the present one is complete. The loop goes on handling
    /// events meanwhile: clients that still send requests are told that the node is stopping, and turn to
    /// another node.
    pub(super) fn advance_shutdown(&mut self, shutdown: Shutdown) -> Shutdown {
        match shutdown {
            Shutdown::NotStarted if *self.stop.borrow() || self.ending.borrow().is_some() => {
                self.is_stopping = true;
                self.announce_stop();
                // From here on the core begins no new operation.
                self.core.drain();
                Shutdown::Draining(Instant::now())
            }
            Shutdown::Draining(since)
                if self.core.operation_count() == 0 || self.is_late(since) =>
            {
                self.reach(StopStep::Drained);
                self.advance_shutdown(Shutdown::Drained(since))
            }
            Shutdown::Drained(since) if self.splits() && since.elapsed() < SPLIT_DRAIN.0 => {
                shutdown
            }
            Shutdown::Drained(since)
                if self.shards.have_reached(StopStep::Drained) || self.is_late(since) =>
            {
                let (hints, shard) = (self.core.deliverable_hints(), self.logged_shard());
                tracing::info!(
                    target: log_target::EVENT_LOOP,
                    unfinished = self.core.operation_count(), hints, shard, "drained"
                );
                if self.splits() {
                    self.reach(StopStep::Finished);
                    return Shutdown::Done;
                }
                self.service.status(&format!("draining: delivering {hints} hints to other nodes"));
                Shutdown::HandingOver(since)
            }
            Shutdown::HandingOver(since)
                if self.core.deliverable_hints() == 0
                    || self.starts_again()
                    || since.elapsed() >= HAND_OVER_LIMIT =>
            {
                tracing::info!(
                    target: log_target::EVENT_LOOP,
                    hints_left = self.core.deliverable_hints(), shard = self.logged_shard(), "handed over"
                );
                self.reach(StopStep::HandedOver);
                Shutdown::HandedOver
            }
            Shutdown::HandedOver if self.shards.have_reached(StopStep::HandedOver) => self.leave(),
            Shutdown::Leaving(task) if task.is_finished() => self.finish(),
            Shutdown::Finished if self.shards.have_reached(StopStep::Finished) => Shutdown::Done,
            other => other,
        }
    }

    fn reach(&self, step: StopStep) {
        self.shards.on_reached(self.shard, step);
    }

    /// Tells clients and peers to send nothing more. The outcome of a write is unknown if it is on its way when the connection closes.
    fn leave(&mut self) -> Shutdown {
        let Some(gossip) = self.gossip.take() else { return self.finish() };
        let farewell = not_done(FailureCode::NotServing, "this node is stopping").into();
        self.transport.announce(self.callers.informed(), ANNOUNCED_RECORD, &farewell);
        self.transport.flush();
        Shutdown::Leaving(tokio::spawn(async move {
            if let Err(error) = gossip.shutdown().await {
                tracing::debug!(target: log_target::EVENT_LOOP, %error, "gossip had already stopped");
            }
        }))
    }

    fn finish(&mut self) -> Shutdown {
        self.reach(StopStep::Finished);
        self.advance_shutdown(Shutdown::Finished)
    }

    /// Whether the node stops only to start again with more shards.
    fn splits(&self) -> bool {
        matches!(*self.ending.borrow(), Some(Ending::Split(_))) && !*self.stop.borrow()
    }

    /// Whether the node stops only to start again, for a split or for its directories.
    fn starts_again(&self) -> bool {
        self.splits() || (*self.ending.borrow() == Some(Ending::Restart) && !*self.stop.borrow())
    }

    fn is_late(&self, since: Instant) -> bool {
        since.elapsed() >= if self.splits() { SPLIT_DRAIN.1 } else { DRAIN_LIMIT }
    }

    fn announce_stop(&self) {
        if self.splits() {
            self.health.set_unready(vec!["the node is splitting its shards".to_owned()]);
        } else if self.starts_again() {
            self.health.set_unready(vec!["the node is starting again".to_owned()]);
        } else {
            self.health.set_unready(vec!["the node is stopping".to_owned()]);
            self.service.stopping();
        }
    }

    /// Ends the transport and the storage threads.
    pub(super) async fn shut_down(self) {
        let (splits, shard) = (self.splits(), self.logged_shard());
        tracing::info!(target: log_target::EVENT_LOOP, shard, "stopping");
        self.service.status("stopping: telling the other nodes and closing the store");
        self.transport.close(if splits { SPLIT_DRAIN.0 } else { Duration::from_secs(1) }).await;
        if self.core.stop_reason().is_some() {
            // Its threads may wait for the disk for ever, and have nothing to save. They end with the process.
            return std::mem::forget(self.storage);
        }
        let (flushes, storage) = (self.starts_again(), self.storage);
        let stop = move || {
            // Otherwise the start would copy and replay the whole log. That is slower, but no reason to fail.
            if flushes && let Err(error) = storage.freezer().flush_memory() {
                tracing::warn!(target: log_target::EVENT_LOOP, %error, "cannot flush before the new start");
            }
            storage.stop();
        };
        if tokio::task::spawn_blocking(stop).await.is_err() {
            tracing::error!(
                target: log_target::EVENT_LOOP,
                "the storage threads ended with an error"
            );
        }
        tracing::info!(target: log_target::EVENT_LOOP, shard, "stopped");
    }
}
