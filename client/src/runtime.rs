//! Time, tasks and randomness. The library gets them only from here, so that the simulator can run it in virtual time.

use std::fmt::Debug;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use quoit_objects::Tuning;
pub use quoit_protocol::Backoff;
pub use quoit_session::Instant;
use tokio::sync::oneshot;

pub use crate::client::{Command, Ended, Known};
pub use crate::transport::runtime::Tokio;
use crate::{Limits, WallTime};

/// What the library needs of its process.
pub trait Runtime: Debug + Send + Sync {
    /// The monotonic clock, which is also that of the session.
    fn now(&self) -> Instant;
    /// The clock of this machine.
    fn wall(&self) -> WallTime;
    /// Ends after this time.
    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()>;
    /// Runs a task to its end, unless the process ends first.
    fn spawn(&self, task: BoxFuture<'static, ()>);
    /// Runs a computation that is too long for a task.
    fn compute(&self, work: Box<dyn FnOnce() + Send>);
    /// A number that no other process draws.
    fn random(&self) -> u128;

    /// The sizes and periods of a table's protocols. A simulated run is too short for the real ones.
    fn tuning(&self, table: &quoit_ring::Table, limits: &Limits) -> Tuning {
        Tuning::of(table, limits)
    }
}

/// The result of a task. Dropping it cancels the task. It is `None` if the task has panicked, or its runtime has ended.
#[derive(Debug)]
pub struct Task<T>(oneshot::Receiver<T>);

impl dyn Runtime {
    /// The time since an instant.
    pub fn since(&self, instant: Instant) -> Duration {
        Duration::from_micros(self.now().since_us(instant))
    }

    /// The result of a future; `None` if it takes longer than `patience`.
    pub async fn within<T>(&self, patience: Duration, work: impl Future<Output = T>) -> Option<T> {
        unless(self.sleep(patience), work).await
    }

    /// Begins a task.
    pub fn begin<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Task<T> {
        let (mut sender, result) = oneshot::channel();
        self.spawn(Box::pin(async move {
            // The cancellation is looked at first, so that a cancelled task sends no further request.
            let done = match select(pin!(sender.closed()), Box::pin(work)).await {
                Either::Left(_) => return,
                Either::Right((done, _)) => done,
            };
            let _ = sender.send(done);
        }));
        Task(result)
    }

    /// Waits for a random part of a pause, so that rivals do not meet again.
    pub(crate) async fn give_way(&self, pause: Duration) {
        let part_us = self.random() % (pause.as_micros() + 1);
        self.sleep(Duration::from_micros(part_us as u64)).await;
    }

    /// A random id.
    pub(crate) fn new_id(&self) -> (u64, u64) {
        let number = self.random();
        ((number >> 64) as u64, number as u64)
    }
}

impl<T> Future for Task<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        Pin::new(&mut self.0).poll(context).map(Result::ok)
    }
}

/// The result of `work`; `None` if `end` comes first. Unlike tokio's `select!`, this has a fixed order.
pub async fn unless<T>(end: impl Future, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(work), pin!(end)).await {
        Either::Left((done, _)) => Some(done),
        Either::Right(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_that_is_dropped_does_not_go_on() {
        let runtime: &dyn Runtime = &Tokio::start();
        let (sender, sent) = oneshot::channel();
        drop(runtime.begin(async { sender.send(()) }));
        assert!(sent.await.is_err());
        assert_eq!(runtime.begin(async { 7 }).await, Some(7));
    }
}
