//! The [`Runtime`] of real programs: tokio, and the clocks and random numbers of the operating system.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;

use crate::client::microseconds;
use crate::runtime::{Instant, Runtime};
use crate::{TraceId, WallTime};

/// Uses the tokio runtime of its caller.
#[derive(Debug, Clone, Copy)]
pub struct Tokio {
    start: std::time::Instant,
}

impl Tokio {
    /// Starts the monotonic clock.
    pub fn start() -> Self {
        Self { start: std::time::Instant::now() }
    }

    /// Converts a time of this clock for tokio's timers.
    pub(crate) fn timer(&self, at: Instant) -> tokio::time::Instant {
        tokio::time::Instant::from_std(self.start + Duration::from_micros(at.0))
    }
}

impl Runtime for Tokio {
    fn now(&self) -> Instant {
        Instant(microseconds(self.start.elapsed()))
    }

    fn wall(&self) -> WallTime {
        WallTime(
            microseconds(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()) / 1_000,
        )
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(time))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        // A value may be dropped after its runtime, and then want to tidy up.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(task);
        }
    }

    fn compute(&self, work: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(work);
    }

    fn random(&self) -> u128 {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes)
            .expect("the system has given random numbers when this client connected");
        u128::from_le_bytes(bytes)
    }
}

/// Creates a random trace id.
pub fn new_trace_id() -> TraceId {
    let mut bytes = [0; 16];
    // If the operating system returns no random numbers, ids repeat. Only traces would then be hard to tell apart.
    let _ = getrandom::fill(&mut bytes);
    let number = u128::from_be_bytes(bytes).max(1);
    TraceId((number >> 64) as u64, number as u64)
}
