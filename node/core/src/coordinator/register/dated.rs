//! Writes an entry of an index without promises, **with its date as the ballot**.
//!
//! Replicas refuse a ballot below their state, promise, lease or floor. That is the condition of a dated write. The ballot names one
//! state, whichever node sends it: an entry belongs to one lane, whose dates grow, and a batch has one value for it. After a
//! refusal, the next attempt takes both steps.

use quoit_storage::version::{Actor, Dot};
use siphasher::sip::SipHasher13;

use super::{Condition, RegisterOperation, RegisterTask};
use crate::shard::register_keys::RegisterKeys;
use crate::turn::Turn;

impl RegisterOperation {
    /// Replaces the ballot of this attempt by the date of its only request, if that is allowed. Returns whether it does.
    pub(super) fn take_date_as_ballot(
        &mut self,
        turn: &mut Turn<'_>,
        register_keys: &RegisterKeys,
    ) -> bool {
        let [waiting] = &self.requests[..] else { return false };
        let RegisterTask::Change { condition: Condition::Before { date, is_ballot: true }, .. } =
            waiting.request.task
        else {
            return false;
        };
        let now = turn.time();
        let is_open = turn.outbox.closed_time().is_open(date, self.epoch, now);
        if !is_open || self.attempt > 1 || self.takes_two_steps(turn, register_keys) {
            return false;
        }
        // Each entry is an actor, so that the dot names one write. That of a node could also pass the node's reservations.
        let actor = Actor(SipHasher13::new().hash(self.stored_key.bytes()));
        self.ballot = Dot { time: date, actor };
        self.requests[0].dot = self.ballot;
        true
    }
}
