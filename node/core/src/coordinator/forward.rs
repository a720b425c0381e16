//! Forwarding a write to a primary of its key, because this node is not one and may not coordinate it. A write is
//! forwarded to one node only. Sent to another node, it would be a second write.
//!
//! In `register` tables, changes and some reads are forwarded as well, to the node that coordinates the key. A read is
//! forwarded as a change that changes nothing.

use quoit_protocol::change::Changed;
use quoit_protocol::{ClientResponse, Failure, FailureCode, Got};
use quoit_ring::NodeId;

use crate::messages::operation::{Origin, Progress, not_done};
use crate::messages::tasks::TaskDone;
use crate::time::Instant;
use crate::turn::Turn;

/// A forwarded request that has not been answered.
#[derive(Debug)]
pub(crate) struct ForwardOperation {
    pub(crate) origin: Origin,
    pub(crate) to: NodeId,
    pub(crate) deadline: Instant,
    /// Whether the client has sent a read.
    pub(crate) is_read: bool,
    /// Whether the request fails if its coordinator is silent, so that its sender repeats it at another one.
    pub(crate) may_be_left: bool,
}

impl ForwardOperation {
    /// When [`ForwardOperation::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Instant {
        self.deadline
    }

    /// A node has answered a forwarded request. Answers of other nodes than the chosen primary are ignored.
    pub(crate) fn on_forwarded(
        &mut self,
        from: NodeId,
        result: Result<ClientResponse, Failure>,
        turn: &mut Turn<'_>,
    ) -> Progress {
        if from != self.to {
            return Progress::Continue;
        }
        match result {
            Ok(response) if self.is_read => turn.reply(self.origin, reading_of(response)),
            Ok(response) => turn.reply(self.origin, response),
            // A read changes nothing, whatever the coordinator has done for it.
            Err(failure) if self.is_read => {
                turn.refuse(self.origin, Failure { unknown: false, ..failure });
            }
            Err(failure) => turn.refuse(self.origin, failure),
        }
        Progress::Done
    }

    /// A node has carried out a forwarded task.
    pub(crate) fn on_task_done(
        &mut self,
        from: NodeId,
        done: Box<TaskDone>,
        turn: &mut Turn<'_>,
    ) -> Progress {
        if from != self.to {
            return Progress::Continue;
        }
        turn.report(self.origin, done);
        Progress::Done
    }

    /// The connection to a peer is lost. If the peer is the chosen primary, the outcome of a write is unknown.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId, turn: &mut Turn<'_>) -> Progress {
        if node != self.to {
            return Progress::Continue;
        }
        turn.refuse(self.origin, self.unanswered());
        Progress::Done
    }

    /// The time of [`ForwardOperation::next_deadline`] has come.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>) -> Progress {
        if turn.instant() < self.deadline {
            return Progress::Continue;
        }
        turn.refuse(self.origin, self.unanswered());
        Progress::Done
    }

    /// The failure of a request whose coordinator has not answered.
    fn unanswered(&self) -> Failure {
        let to = self.to;
        if self.is_read {
            let message = format!("the read was forwarded to {to}, which has not answered");
            return not_done(FailureCode::Unavailable, message);
        }
        Failure {
            unknown: true,
            ..not_done(
                FailureCode::Unavailable,
                format!(
                    "the write was forwarded to {to}, which has not answered; the outcome is unknown: \
                     the write may be done, now or later"
                ),
            )
        }
    }
}

/// The answer to a read that was forwarded as a change.
fn reading_of(response: ClientResponse) -> ClientResponse {
    let ClientResponse::Changed(changed) = response else { return response };
    let Changed { time, value, context, acknowledged, .. } = *changed;
    let siblings = value.into_iter().collect();
    Got { time, siblings, context, answered: acknowledged, repaired: true }.into()
}
