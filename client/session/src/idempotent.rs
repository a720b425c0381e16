//! Writes in `register` tables. They are sent as changes without a condition, which take effect once, and never after their answer.
//! So the session can repeat a write whose node has died. A write without an id that went to two nodes could replace later writes.
//!
//! The first attempt of a plain write still takes one round between the nodes, because it [may be blind](ChangeId::blind_ms). A blind attempt does not
//! look for repetitions, so all of these must have later ballots. They carry a time after its window. They also wait until the window
//! has passed: otherwise they would drive hybrid time ever further ahead of the clocks.

use quoit_protocol::change::{ChangeId, ChangeKey, KeyAction, KeyCondition};
use quoit_protocol::{ClientRequest, FailureCode};
use quoit_ring::{ClusterRecord, ConflictPolicy, HybridTime};

use crate::pending::{Pending, Phase};
use crate::{Instant, OperationId, Session};

/// Shortest and longest window of a blind attempt. In between, it is twice the usual time of a write: a request that waits in
/// queues beyond its window takes a second round trip, which would lengthen the queues.
const BLIND_MS_MIN: u16 = 250;
const BLIND_MS_MAX: u16 = 2_000;
/// Each write moves the usual time by one part in this number.
const SMOOTHING_DIVISOR: u64 = 8;

/// The kind of write that a change stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reform {
    Plain,
    /// The caller has marked the write as idempotent.
    Idempotent,
}

impl Session {
    /// Turns a write in a `register` table into a change. Other operations stay as they are.
    pub(crate) fn reform_write(&mut self, id: OperationId, record: &ClusterRecord) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let ClientRequest::Write(write) = &pending.operation.request.message else { return };
        let table = record.table_by_id(write.head.table);
        let Some(table) = table.filter(|it| it.options.policy == ConflictPolicy::Register) else {
            return;
        };
        let reform = if write.write_id.is_some() { Reform::Idempotent } else { Reform::Plain };
        let action = match &write.value {
            Some(value) => KeyAction::put_expiring(value.clone(), write.stated_expiry()),
            None => KeyAction::Delete,
        };
        let mut change =
            ChangeKey::new(table.id, write.key.clone(), KeyCondition::Any, action, None);
        if reform == Reform::Plain {
            // Each attempt fills in its own id. The mark tells which nodes can take the change.
            change.id = ChangeId::blind(change.id.write, change.id.begun, 0);
        }
        let change = ClientRequest::from(change);
        // A plain write stays as it is if a node does not know the change, or if no second attempt could follow a conflict.
        let connected = self.peers.nodes.values().filter(|it| it.up().is_some());
        let is_known = || connected.map(|it| it.version).min() >= Some(change.version_min());
        let may_repeat = pending.operation.retry.attempts_max != Some(1);
        if reform == Reform::Idempotent || (may_repeat && is_known()) {
            (pending.operation.request.message, pending.reform) = (change, Some(reform));
        }
    }

    /// The window for a new id of a plain write. After a conflict, which shows that the last window was missed, it is twice as long.
    pub(crate) fn blind_ms(&self, id: OperationId) -> u16 {
        let pending = &self.operations[&id];
        let is_missed = pending.failure.as_ref().is_some_and(|it| it.code == FailureCode::Conflict);
        let missed_ms = pending.change_id.filter(|_| is_missed).and_then(ChangeId::blind_ms);
        let usual_ms = u16::try_from(self.plain_write_us / 1_000).unwrap_or(u16::MAX);
        usual_ms.max(missed_ms.unwrap_or(0)).saturating_mul(2).clamp(BLIND_MS_MIN, BLIND_MS_MAX)
    }

    /// Notes how long the last attempt of an operation has taken that is done.
    pub(crate) fn note_write_time(&mut self, id: OperationId, took_us: u64) {
        if self.operations[&id].reform == Some(Reform::Plain) {
            self.plain_write_us =
                (self.plain_write_us * (SMOOTHING_DIVISOR - 1) + took_us) / SMOOTHING_DIVISOR;
        }
    }

    /// Whether an operation is the repetition of a plain write whose window has not passed. If so, it is dispatched again then.
    pub(crate) fn waits_for_blind_attempt(&mut self, now: Instant, id: OperationId) -> bool {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let window_ms = pending.repeated_id().and_then(ChangeId::blind_ms).unwrap_or(0);
        let until = pending.id_chosen_at.plus_us(u64::from(window_ms) * 1_000);
        if now >= until || self.time >= pending.least_time() {
            return false;
        }
        pending.phase = Phase::BackingOff { wants_record: false };
        self.set_operation_timer(id, until);
        true
    }
}

impl Pending {
    /// The id of a change that an earlier attempt may have made.
    pub(crate) fn repeated_id(&self) -> Option<ChangeId> {
        self.change_id.filter(|_| self.uncertain > 0)
    }

    /// The time that the ballots of the next attempt must exceed.
    pub(crate) fn least_time(&self) -> HybridTime {
        let window_ms = self.repeated_id().and_then(ChangeId::blind_ms).unwrap_or(0);
        self.change_id.map_or(HybridTime::ZERO, |id| id.begun.plus_ms(window_ms.into()))
    }
}
