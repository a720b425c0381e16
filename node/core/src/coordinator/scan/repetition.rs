//! Begins a scan again: because the owners of the keys have changed, or because a replica follows another cluster
//! record. The new scan is an operation of its own, and begins at the present stretch.

use quoit_protocol::Failure;

use super::super::{OTHER_RECORD_MS, Repetition};
use super::{ScanOperation, ScanParts};
use crate::admission;
use crate::messages::operation::{OperationId, Origin, Progress, Routing};
use crate::turn::Turn;

impl ScanOperation {
    /// The routing that all requests of this scan have.
    pub(crate) fn routing(&self) -> Routing {
        self.parts.routing
    }

    /// The request that the scan was begun for.
    pub(crate) fn origin(&self) -> Origin {
        self.parts.origin
    }

    /// Whether the scan has ended only to begin again (see [`ScanOperation::again`]).
    pub(crate) fn begins_again(&self) -> bool {
        self.repetition == Repetition::Due
    }

    /// The parts with which the scan begins again, under the record in force. The stretches before the present one held
    /// no items.
    ///
    /// # Errors
    /// The failure for the client.
    pub(crate) fn again(self, id: OperationId, turn: &Turn<'_>) -> Result<ScanParts, Failure> {
        let (routing, tally) =
            admission::reroute_scan(self.parts.routing, self.parts.level, turn.cluster)?;
        Ok(ScanParts { id, routing, tally, ..self.parts })
    }

    /// The configuration of the virtual node has changed, so the scan begins again.
    pub(crate) fn on_new_configuration(&mut self) -> Progress {
        self.repetition = Repetition::Due;
        Progress::Done
    }

    /// Called instead of a failure, if the scan may succeed later. Returns whether it waits for that:
    /// - for [`OTHER_RECORD_MS`], if a replica follows another cluster record;
    /// - for the end of the move, if only the new list of a joint configuration lacks answers. The next configuration
    ///   ends the pause.
    pub(super) fn waits_for_record(&mut self, turn: &Turn<'_>) -> bool {
        if turn.instant() >= self.parts.deadline {
            return false;
        }
        let tally = &self.parts.tally;
        let lacks_answers = self.writing_back || !tally.is_reached();
        if self.is_other_record {
            self.wake_at = turn.instant().plus_ms(OTHER_RECORD_MS);
        } else if lacks_answers && tally.is_reached_in_old_list() {
            self.trouble.get_or_insert_with(|| "an owner of the keys is being replaced".to_owned());
            self.wake_at = self.parts.deadline;
        } else {
            return false;
        }
        self.repetition = Repetition::Waiting;
        true
    }
}
