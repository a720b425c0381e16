//! The client's protocol as a state machine without I/O: routing, connections, retries, deadlines.
//!
//! [`Session::handle`] takes an [`Event`] (an operation was submitted, a connection opened, an answer arrived, time
//! passed) and appends [`Effect`]s (open a connection, send a request, complete an operation). A driver executes
//! the effects: `quoit-client` with tokio and QUIC, the simulator on a virtual network. The session has no clock,
//! random source or task. The driver passes the time with each event and a seed at the start.
//!
//! A [`Session`] lasts as long as its client, and serves all its requests. The sessions of `quoit-client`, in which
//! reads include earlier writes, are something else. They appear here only as `at_least` in [`quoit_protocol::Get`].
//!
//! Invariants (Dynamo, section 6.4, client-driven coordination):
//! - Each operation completes exactly once, at its deadline at the latest.
//! - A write that may have been done is never reported as not done. It is sent again only if it is marked
//!   idempotent, or is a change or a transaction in `register` tables, which nodes recognise by its id. In such a
//!   table, all writes are sent as changes.
//! - A value is returned only if it matches the checksum that its writer computed.
//! - A node that refuses requests for overload gets only as many at once as it answers. Further operations wait in
//!   the session, oldest first, for up to a tenth of their time (writes that may be repeated: longer).

mod answer;
mod beginning;
pub mod calls;
mod check;
mod choice;
mod datacenter;
pub mod feed;
mod idempotent;
mod link;
mod operation;
mod peer;
mod pending;
mod random;
mod record;
mod retry;
mod routing;
mod session;
mod throttling;
mod trail;
mod transaction;
mod unanswered;
mod vigil;
mod window;

pub use datacenter::DatacenterError;
pub use link::hello;
pub use operation::{Answer, Operation, OperationError, OperationId, Request, Retry, Service};
pub use random::Seed;
pub use retry::own_refusal;
pub use session::{Configuration, Effect, Event, LinkFailure, LinkId, Session};
pub use throttling::Throttling;
pub use trail::{Trail, TrailEntry};

/// A time on the driver's monotonic clock, in microseconds since a start that the driver chooses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Instant(pub u64);

impl Instant {
    /// Adds microseconds; saturates.
    pub fn plus_us(self, microseconds: u64) -> Self {
        Self(self.0.saturating_add(microseconds))
    }

    /// Microseconds from `earlier` to this time; 0 if `earlier` is later.
    pub fn since_us(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
