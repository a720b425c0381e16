//! [`Service`]: how a request was served.

use std::time::Duration;

use quoit_protocol::Stage;
use quoit_ring::{Level, NodeId};
use quoit_session::{Service as Served, Trail};

/// How a request was served: coordinator, level, attempts and time. Part of each answer.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::{Level, NodeId};
///
/// let service = carts.get("alice").await?.service;
/// assert_eq!((service.coordinator, service.level), (NodeId(1), Level::Quorum));
/// println!("{} answered after {:?}, {}", service.coordinator, service.took, service.trail);
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// The node that coordinated the request.
    pub coordinator: NodeId,
    /// Consistency level of the request.
    pub level: Level,
    /// Number of attempts, and why the earlier ones failed.
    pub trail: Trail,
    /// Time from the call to the answer.
    pub took: Duration,
    /// Where the nodes spent the time, ascending by start. Empty unless the profile asks for a trace
    /// ([`Profile::trace`](crate::Profile::trace)).
    pub stages: Vec<Stage>,
}

impl Service {
    pub(crate) fn new(served: Served, level: Level, took: Duration) -> Self {
        let coordinator = served.coordinator.expect("an answer comes from a node");
        Self { coordinator, level, trail: served.trail, took, stages: served.stages }
    }
}
