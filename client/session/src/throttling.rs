//! Operations whose table exceeds its rate (`internals/quotas.md`).
//!
//! Each replica of a key has a share of the rate, so a throttled operation first tries the others. Then it waits in its table's
//! **line**, and later operations of this table wait behind it without being sent. So the nodes hardly notice how much more is offered.
//! A line sends its oldest operations in batches, which double until a node refuses again. So it needs to know neither the rate nor the
//! other clients.
//!
//! Invariant 59: a quota never affects the operations of another table. No window shrinks and no node is avoided, and all lines
//! together leave most of the session's room to others.

use std::collections::BTreeSet;

use quoit_protocol::Failure;
use quoit_protocol::quota::{Exceeded, account_of};
use quoit_ring::{NodeId, TableId};

use crate::pending::Phase;
use crate::session::Timer;
use crate::{Effect, Instant, OperationId, Session};

/// Time between two batches of a line, in microseconds.
const BATCH_EVERY_US: u64 = 4_000;
/// Longest pause of a line, in microseconds. Meanwhile the replicas of other keys may have got room.
const PAUSE_US_MAX: u64 = 100_000;
/// A line may hold the free room of the session, divided by this number.
const ROOM_DIVISOR: usize = 4;
/// How long an operation may wait with [`Throttling::Pace`], in microseconds.
const PACED_US_MAX: u64 = 600_000_000;

/// What a request does while its table exceeds its rate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub enum Throttling {
    /// Waits for its turn, for up to half of its timeout.
    #[default]
    Wait,
    /// Fails at once.
    Fail,
    /// Waits for up to ten minutes, which do not count for its timeout. For imports and other bulk work.
    Pace,
    /// Ignores both limits of the table, if the client is an administrator of the whole cluster. For others, this is `Pace`.
    /// Writes may also exceed the limit of siblings, so that any key can be copied.
    Exempt,
}

/// The table of a line. Transactions over several tables share the line `None`, which holds back no further operation: the session
/// does not know which of their tables is throttled.
pub(crate) type LineId = Option<TableId>;

/// The operations that wait for the rate of one table.
#[derive(Debug)]
pub(crate) struct Line {
    waiting: BTreeSet<OperationId>,
    /// When the next batch is sent, and its size.
    next: (Instant, usize),
    /// The refusal that has opened the line. It is the error of the operations that are never sent.
    refusal: Failure,
}

impl Session {
    /// Handles a refusal for a quota, which is the operation's `failure`. The attempt is closed already.
    pub(crate) fn on_exceeded(
        &mut self,
        now: Instant,
        id: OperationId,
        node: NodeId,
        effects: &mut Vec<Effect>,
    ) {
        let line = self.line_of(id);
        let table =
            self.record.as_ref().zip(line).and_then(|(record, table)| record.table_or_owner(table));
        // An exempt operation says so only if the session's record has the quota.
        let is_for_lag = self.operations[&id].failure.as_ref().is_some_and(|it| it.is_for_lag());
        if table.is_some_and(|table| !table.quota.is_set()) && !is_for_lag {
            self.ask_record(node, effects);
        }
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let refusal = pending.failure.as_deref().expect("a node has refused").clone();
        pending.spared_attempts += 1;
        if refusal.exceeded() != Some(Exceeded::Rate) || !pending.may_retry_later() {
            return self.stop_retrying(id, effects);
        }
        if self.has_untried_primary(now, id) {
            return self.dispatch(now, id, effects);
        }
        let at = now.plus_us(
            (u64::from(refusal.retry_after_ms) * 1_000).clamp(BATCH_EVERY_US, PAUSE_US_MAX),
        );
        let (_, batch) = self
            .lines
            .entry(line)
            .or_insert(Line { waiting: BTreeSet::new(), next: (at, 1), refusal })
            .next;
        self.set_next_batch(line, at, batch.div_ceil(2));
        self.wait_in_line(now, id, line, effects);
    }

    /// Sends a new operation, unless it must wait behind others of its table.
    pub(crate) fn begin(&mut self, now: Instant, id: OperationId, effects: &mut Vec<Effect>) {
        let is_charged = |id| {
            let operation = &self.operations[id].operation;
            !operation.request.is_watch() && operation.retry.throttling != Throttling::Exempt
        };
        let line = if !self.lines.is_empty() && is_charged(&id) { self.line_of(id) } else { None };
        // Lag concerns only the writes of some lanes. So it holds back no read, and lets no write fail unsent.
        let holds_back = |line: &Line| {
            let operation = &self.operations[&id].operation;
            !line.refusal.is_for_lag()
                || (operation.request.is_write() && operation.retry.throttling != Throttling::Fail)
        };
        match line.is_some() && self.lines.get(&line).is_some_and(holds_back) {
            true => self.wait_in_line(now, id, line, effects),
            false => self.dispatch(now, id, effects),
        }
    }

    fn line_of(&self, id: OperationId) -> LineId {
        let steps = self.operations[&id].operation.request.message.step_sizes();
        let (table, _) = steps.first().filter(|first| steps.iter().all(|it| it.0 == first.0))?;
        Some(account_of(*table, self.record.as_ref()?.table_or_owner(*table)?))
    }

    fn wait_in_line(
        &mut self,
        now: Instant,
        id: OperationId,
        line: LineId,
        effects: &mut Vec<Effect>,
    ) {
        self.dequeue(id);
        let room = self.configuration.in_flight_max.saturating_sub(self.operations.len());
        let Line { waiting, refusal, .. } = self.lines.get_mut(&line).expect("the line is open");
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        pending.failure.get_or_insert_with(|| Box::new(refusal.clone()));
        // An operation that was sent just before its deadline would end with an unknown outcome.
        let half =
            pending.submitted.plus_us(pending.operation.deadline.since_us(pending.submitted) / 2);
        let until = match pending.operation.retry.throttling {
            Throttling::Fail => now,
            Throttling::Wait => half,
            Throttling::Pace | Throttling::Exempt => {
                now.plus_us(PACED_US_MAX.saturating_sub(pending.paced_us))
            }
        };
        if now >= until || waiting.len() > room / ROOM_DIVISOR {
            return self.stop_retrying(id, effects);
        }
        waiting.insert(id);
        pending.tried.clear();
        pending.phase = Phase::Throttled { line, since: now };
        self.set_operation_timer(id, until);
    }

    /// Takes an operation out of its line.
    pub(crate) fn leave_line(&mut self, id: OperationId, line: LineId) {
        self.lines
            .get_mut(&line)
            .expect("a line stays open while an operation waits")
            .waiting
            .remove(&id);
    }

    /// Sends the next batch of a line, and closes the line if that is all.
    pub(crate) fn on_line_timer(&mut self, now: Instant, line: LineId, effects: &mut Vec<Effect>) {
        let (at, batch) = self.lines[&line].next;
        for id in Vec::from_iter(self.lines[&line].waiting.iter().copied().take(batch)) {
            let pending =
                self.operations.get_mut(&id).expect("a completed operation is in no line");
            if let Phase::Throttled { since, .. } = pending.phase
                && pending.operation.retry.throttling != Throttling::Wait
            {
                pending.postpone(now.since_us(since));
            }
            self.dispatch(now, id, effects);
        }
        if self.lines[&line].waiting.is_empty() {
            self.timers.remove(&(at, Timer::Line(line)));
            self.lines.remove(&line);
        } else {
            self.set_next_batch(line, now.plus_us(BATCH_EVERY_US), 2 * batch);
        }
    }

    fn set_next_batch(&mut self, line: LineId, at: Instant, batch: usize) {
        let (before, _) = std::mem::replace(
            &mut self.lines.get_mut(&line).expect("the line is open").next,
            (at, batch),
        );
        self.timers.remove(&(before, Timer::Line(line)));
        self.timers.insert((at, Timer::Line(line)));
    }
}
