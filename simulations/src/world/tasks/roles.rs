//! Shows the checkers what the library sends and receives. So they judge the nodes without trusting the library.

use quoit_protocol::{ClientRequest, ClientResponse};
use quoit_session::{Answer, OperationError, Request};
use quoit_simulated_cluster::SimulatedCluster;

use super::Link;
use crate::world::World;

/// Who a task is.
pub(in crate::world) enum Role {
    /// It reports to the checkers itself.
    User,
    /// The same, and it lasts until the end of the run.
    Program,
    Sdk,
    /// A node serves an attempt of a call.
    Gateway {
        node: usize,
        call: u32,
    },
    Watcher,
    /// The supervisor of a node, with its jobs.
    Jobs(usize),
}

impl Role {
    /// The node in whose process the task runs.
    pub(in crate::world) fn node(&self) -> Option<usize> {
        match self {
            Self::Gateway { node, .. } | Self::Jobs(node) => Some(*node),
            Self::User | Self::Program | Self::Sdk | Self::Watcher => None,
        }
    }
}

impl World {
    /// Returns for how long the task is paused before it can send this request.
    pub(super) fn before_request(
        &mut self,
        cluster: &mut SimulatedCluster,
        link: &Link,
        request: &mut Request,
    ) -> u64 {
        match (&link.role, request.message()) {
            (&Role::Gateway { call, .. }, ClientRequest::EditKey(edit)) if edit.is_repeated => {
                self.items.retries.on_repeated(call)
            }
            (Role::Watcher, ClientRequest::ReadLane(read)) => *request = self.vary_read(read, link),
            (Role::Jobs(node), message) => {
                self.observe_pass(message, cluster.time_us());
                return self.delete_ahead_of_pass(cluster, message, link)
                    + self.pause_in_job(cluster, *node, message, link);
            }
            _ => {}
        }
        0
    }

    pub(super) fn after_request(
        &mut self,
        cluster: &mut SimulatedCluster,
        role: &Role,
        request: &ClientRequest,
        outcome: &Result<Answer, OperationError>,
    ) {
        if matches!(role, Role::Gateway { .. }) {
            self.tally.on_outcome(outcome);
            self.last_error = outcome.as_ref().err().cloned().or(self.last_error.take());
        }
        match (role, request, outcome) {
            (Role::Gateway { call, .. }, _, Ok(Answer::Edited(edited))) => {
                self.checks.items.on_edited(*call, edited, cluster.time_us())
            }
            (
                Role::Watcher,
                ClientRequest::ReadLane(read),
                Ok(Answer::Other(ClientResponse::Lane(page))),
            ) => {
                self.observe_lane(cluster, read);
                self.check_page(read, page);
            }
            (Role::Jobs(_), ClientRequest::EditKey(edit), _) => self.on_renewal(edit, outcome),
            _ => {}
        }
    }
}
