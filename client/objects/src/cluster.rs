//! What the protocols need from the program in which they run.

use std::fmt::Debug;

use futures_util::future::BoxFuture;
use quoit_protocol::change::ChangeId;
use quoit_ring::Level;
use quoit_session::{Answer, OperationError, Request, Service};

/// A client's session, its monotonic clock and its random numbers.
pub trait Cluster: Debug + Send + Sync {
    /// Sends a request at once, also if the future is not polled yet. The future ends by the client's timeout.
    fn perform(
        &self,
        request: Request,
        level: Option<Level>,
    ) -> BoxFuture<'static, Result<Answered, Failed>>;

    /// Waits for this number of milliseconds.
    fn sleep(&self, ms: u64) -> BoxFuture<'static, ()>;

    /// The monotonic clock, in milliseconds since any start.
    fn elapsed_ms(&self) -> u64;

    /// Random bits. No two calls may return the same ones, in any process.
    fn random(&self) -> u128;

    /// Runs a task that only tidies up, and so may be left out.
    fn spawn(&self, _task: BoxFuture<'static, ()>) {}

    /// Runs a long computation, if possible on another thread.
    fn compute(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

/// The answer to a request.
#[derive(Debug)]
pub struct Answered<T = Answer> {
    /// The answer.
    pub answer: T,
    /// How the request was served.
    pub service: Service,
}

/// The failure of a request.
#[derive(Debug)]
pub struct Failed {
    /// The reason.
    pub error: OperationError,
    /// The id of a change, if a repetition could find out its outcome.
    pub change: Option<ChangeId>,
}

impl From<OperationError> for Failed {
    fn from(error: OperationError) -> Self {
        Self { error, change: None }
    }
}
