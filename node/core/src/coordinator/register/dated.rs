//! Writes an entry of an index without promises, **with its date as the ballot**.
//!
//! Replicas refuse a ballot below their state, promise, lease or floor. That is the condition of a dated write. The ballot names one
//! state, whichever node sends it: an entry belongs to one lane, whose dates grow, and a batch has one value for it. After a
//! refusal, the next attempt takes both steps.

use quoit_storage::version::{Actor, Dot};
use siphasher::sip::SipHasher13;

use super::{Condition, RegisterOperation, RegisterTask};
use crate::turn::Turn;

impl RegisterOperation {
    /// The date of the only request as a ballot, if this attempt may use it.
    pub(super) fn date_as_ballot(&self, turn: &mut Turn<'_>) -> Option<Dot> {
        let [waiting] = &self.requests[..] else { return None };
        let RegisterTask::Change { condition: Condition::Before { date, is_ballot: true }, .. } =
            waiting.request.task
        else {
            return None;
        };
        let now = turn.time();
        let is_open = turn.outbox.closed_time().is_open(date, self.epoch, now);
        // Each entry is an actor, so that the dot names one write. That of a node could also pass the node's reservations.
        let actor = Actor(SipHasher13::new().hash(self.stored_key.bytes()));
        (is_open && self.attempt == 1).then_some(Dot { time: date, actor })
    }
}
