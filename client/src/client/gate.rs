//! Lets a server that works for several callers decide when each of their requests is sent.

use std::any::Any;
use std::fmt::Debug;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use quoit_protocol::{ClientRequest, Failure};
use quoit_session::{Operation, OperationError, Trail};
use tokio::sync::{mpsc, oneshot};

use super::{Command, Ended};
use crate::Table;

/// What a request keeps until it has ended, also if its caller looks at the answer much later.
pub type Place = Box<dyn Any + Send>;

/// Stands before all requests of a [handle](Table::behind).
pub trait Gate: Debug + Send + Sync {
    /// Decides about a request. It must not wait for longer than `patience`.
    fn enter(self: Arc<Self>, request: &ClientRequest, patience: Duration) -> Entry;
}

/// The decision of a [`Gate`].
pub enum Entry {
    /// The request is sent at once.
    Now(Place),
    /// The request is sent or refused when this future ends.
    Later(BoxFuture<'static, Result<Place, Failure>>),
}

/// A gate as a part of a profile.
#[derive(Debug, Clone)]
pub(crate) struct SharedGate(pub(super) Arc<dyn Gate>);

impl PartialEq for SharedGate {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for SharedGate {}
// Programs may pass a profile to `catch_unwind`, and theirs have no gate.
impl std::panic::UnwindSafe for SharedGate {}
impl std::panic::RefUnwindSafe for SharedGate {}

impl Table {
    /// A handle whose requests pass a gate.
    #[doc(hidden)]
    pub fn behind(mut self, gate: Arc<dyn Gate>) -> Self {
        self.profile.gate = Some(SharedGate(gate));
        self
    }
}

/// Submits an operation once it has its place, unless its caller gives up before.
pub(super) async fn submit_later(
    entry: BoxFuture<'static, Result<Place, Failure>>,
    operation: Operation,
    mut reply: oneshot::Sender<Ended>,
    commands: mpsc::Sender<Command>,
) {
    let entered = match select(pin!(reply.closed()), entry).await {
        Either::Left(_) => return,
        Either::Right((entered, _)) => entered,
    };
    // An error means that the driver or the caller has ended.
    match entered {
        Ok(place) => {
            _ = commands.send(Command::Submit { operation, reply, place: Some(place) }).await
        }
        Err(failure) => {
            let (error, service) = operation
                .request
                .unsent(OperationError::Refused { failure, trail: Trail::default() });
            _ = reply.send(Ended::new(Err(error), service, Duration::ZERO));
        }
    }
}
