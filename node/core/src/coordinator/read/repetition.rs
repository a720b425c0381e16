//! Begins a read again: because the owners of the key have changed, because a replica follows another cluster
//! record, or because a repair needs expired values. The new read is an operation of its own, so late answers to the first read are ignored.

use bytes::Bytes;
use quoit_protocol::Failure;

use super::super::{OTHER_RECORD_MS, Repetition};
use super::{Phase, ReadOperation, ReadParts};
use crate::admission;
use crate::messages::expired::has_trace;
use crate::messages::operation::{OperationId, Origin, Progress, Routing};
use crate::turn::Turn;

impl ReadOperation {
    /// The routing that all requests of this read have.
    pub(crate) fn routing(&self) -> Routing {
        self.routing
    }

    /// The request that the read was begun for.
    pub(crate) fn origin(&self) -> Origin {
        self.origin
    }

    /// Whether the read has ended only to begin again (see [`ReadOperation::again`]).
    pub(crate) fn begins_again(&self) -> bool {
        self.repetition == Repetition::Due
    }

    /// The parts with which the read begins again, under the record in force.
    ///
    /// # Errors
    /// The failure for the client.
    pub(crate) fn again(self, id: OperationId, turn: &Turn<'_>) -> Result<ReadParts, Failure> {
        let reroute =
            if self.origin.is_for_states() { admission::reroute_scan } else { admission::reroute };
        let (routing, tally) = reroute(self.routing, self.level, turn.cluster)?;
        Ok(ReadParts {
            id,
            origin: self.origin,
            deadline: self.deadline,
            routing,
            policy: self.policy,
            key: self.key,
            stored_key: self.stored_key,
            at_least: self.at_least,
            expired_at: self.expired_at,
            rebuild_required: admission::rebuild_required(routing, turn.cluster)?,
            to_rebuild: Vec::new(),
            level: self.level,
            tally,
        })
    }

    /// Whether a set may have a trace in place of a value that the replicas hold. Such a set is sent to no replica.
    pub(super) fn lacks_expired_value(&self, set: &Bytes) -> bool {
        self.expired_at.is_some() && has_trace(set)
    }

    /// Ends the read, so that it begins again with the expired values.
    pub(super) fn read_whole(&mut self) -> Progress {
        (self.expired_at, self.repetition) = (None, Repetition::Due);
        Progress::Done
    }

    /// The configuration of the key's virtual node has changed. The read begins again, unless the client has its answer
    /// or no client waits.
    pub(crate) fn on_new_configuration(&mut self, turn: &mut Turn<'_>) -> Progress {
        match self.phase {
            // Replicas would refuse the rest of the repairs.
            Phase::Answered { .. } => self.request_rebuilds(turn),
            // The next read or scrub that finds the key incomplete requests another rebuild.
            _ if self.is_rebuild() => {}
            Phase::Collecting | Phase::Fetching { .. } | Phase::WritingBack { .. } => {
                self.repetition = Repetition::Due;
            }
        }
        Progress::Done
    }

    /// Called instead of a failure. If a replica follows another cluster record, the read may succeed once both nodes
    /// follow the same one. Then it waits, and begins again after [`OTHER_RECORD_MS`]. Returns whether it does.
    pub(super) fn waits_for_record(&mut self, turn: &Turn<'_>) -> bool {
        let waits = self.is_other_record
            && turn.instant() < self.deadline
            && !self.is_rebuild()
            && !matches!(self.phase, Phase::Answered { .. });
        if waits {
            self.repetition = Repetition::Waiting;
            self.wake_at = turn.instant().plus_ms(OTHER_RECORD_MS);
        }
        waits
    }
}
