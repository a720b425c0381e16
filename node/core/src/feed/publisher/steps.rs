//! The steps of one lane's publisher.
//!
//! 1. **Take over.** Read the lane's state. If index entries of its batch may be missing, write the state again: the new stamp is
//!    the **date** of these entries.
//! 2. **Finish** the batch: store it, write its index entries, and trim its events from their outboxes (see `chores`).
//! 3. **Collect** the outboxes of the keys that were reported.
//! 4. **Append.** Replace the lane's state by the next batch, if it still has the stamp that this publisher knows. Go to step 2.
//!
//! After a failure, the publisher pauses and begins with step 1. No event is numbered twice: step 3 begins after all earlier
//! batches are trimmed or their keys parked (see `parking`), and step 4 fails if another batch came between.
//!
//! A publisher that finds another node coordinating the lane's state **hands over** after its batch or its pause. A busy key would keep it at
//! work for ever, and the two would interrupt each other.
//!
//! A step ends only when all its tasks are answered, so every answer belongs to the present step.

use std::sync::Arc;

use quoit_protocol::Key;
use quoit_ring::tracking::Tracking;
use quoit_ring::{ClusterRecord, Table, TableId};

use super::Tasks;
use super::backlog::Backlog;
use super::batch::{BATCH_BYTES_MAX, next_state};
use super::chores::{Chore, Chores};
use super::parking::{Parked, outage_of_entries};
use crate::messages::lane::{LaneId, LaneState};
use crate::messages::tasks::{KeyTask, LaneEvent, Offer, PutCondition, TaskDone, WireDot};
use crate::observer::stalls::Stall;
use crate::random::Random;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::own_requests::OwnMessage;

/// Maximum number of keys that are read at once. Each may return an event with two large values.
const READS_MAX: usize = 16;
/// How long keys are read for one batch, in milliseconds. Between datacenters, a full one would make its lane seem stopped.
const COLLECT_MS: u64 = 2_000;
/// How long a finished batch stays in the lane's state, in milliseconds. If no other follows, an empty one ends its due time.
const LINGER_MS: u64 = 200;
/// How long a publisher without work remembers its lane, in milliseconds. Meanwhile a new event needs no takeover.
const IDLE_MS: u64 = 60_000;
/// Longest pause after a failure, in milliseconds, unless attempts take longer.
const PAUSE_MS_MAX: u64 = 2_000;
/// Number of failures in a row after which a publisher ends. The due job then offers the lane again, perhaps to another node.
const FAILURES_MAX: u32 = 12;
/// Number of failures in a row after which keys are parked although their replicas can be reached. Their disks may be full.
const PARKING_FAILURES: u32 = 3;
/// Maximum number of keys that a publisher offers to its successor.
const HANDED_KEYS_MAX: usize = 256;
/// How often the outboxes of parked keys are read at most without a report, in milliseconds.
const PARKED_MS: u64 = 10_000;

/// The publisher of one lane.
pub(super) struct Publisher {
    step: Step,
    /// The lane's state as this publisher has last read or written it.
    state: Arc<LaneState>,
    stamp: Option<WireDot>,
    /// What is left to do for the batch of `state`; `None` until the state was read.
    chores: Option<Chores>,
    backlog: Backlog,
    parked: Parked,
    /// When the outboxes of the parked keys are read next.
    look_at: Instant,
    /// When no further key is read for the next batch.
    collect_until: Instant,
    /// Number of unanswered tasks.
    open: usize,
    wake_at: Option<Instant>,
    /// When the work on the present batch began.
    began: Instant,
    /// How long the attempt before has taken, in milliseconds.
    last_ms: u64,
    /// Whether another node was to publish the lane when the state was last read or written.
    pub(super) is_replaced: bool,
    /// Number of failures since the last append, or the last chore that was done.
    failures: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The state is unknown, and is read at `wake_at` or, without that, at once.
    Paused,
    /// The state is being read or written.
    Asking,
    Finishing,
    /// This many keys may still be read for the next batch.
    Collecting(usize),
    /// The batch is finished, and no key was reported.
    Idle,
    Ended,
}

/// What a task was given for.
#[derive(Debug)]
pub(super) enum Purpose {
    Read,
    /// To write the state: the same one for a new date, or the next one.
    Write(Arc<LaneState>),
    Chore(Chore),
    Collect(Key),
}

/// What a step of a publisher may use.
pub(super) struct Surroundings<'a, 'turn> {
    lane: LaneId,
    record: &'a ClusterRecord,
    table: &'a Table,
    tracking: &'a Tracking,
    turn: &'a mut Turn<'turn>,
    tasks: &'a mut Tasks,
    random: &'a mut Random,
}

impl<'a, 'turn> Surroundings<'a, 'turn> {
    /// `None` if this node's record lacks the lane.
    pub(super) fn of(
        lane: LaneId,
        turn: &'a mut Turn<'turn>,
        tasks: &'a mut Tasks,
        random: &'a mut Random,
    ) -> Option<Self> {
        let record = turn.cluster.consensus.current()?;
        let table = record.table_by_id(lane.table)?;
        let tracking = table.tracking.as_deref().filter(|it| it.lanes.contains(lane.lane))?;
        Some(Self { lane, record, table, tracking, turn, tasks, random })
    }
}

impl Publisher {
    pub(super) fn new(now: Instant) -> Self {
        let (state, backlog) = Default::default();
        Self {
            step: Step::Paused,
            state,
            stamp: None,
            chores: None,
            backlog,
            parked: Parked::default(),
            look_at: now,
            collect_until: now,
            open: 0,
            wake_at: None,
            began: now,
            last_ms: 0,
            is_replaced: false,
            failures: 0,
        }
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.wake_at
    }

    pub(super) fn has_ended(&self) -> bool {
        self.step == Step::Ended
    }

    pub(super) fn backlog_bytes(&self) -> usize {
        self.backlog.bytes()
    }

    /// A key has events. Without a key, a replica has found the lane's state overdue.
    pub(super) fn on_offer(
        &mut self,
        key: Option<Key>,
        events: Vec<LaneEvent>,
        around: &mut Surroundings<'_, '_>,
    ) {
        let has_key = key.is_some();
        if let Some(key) = key {
            self.backlog.on_offer(key, events);
        }
        match self.step {
            Step::Idle if has_key => {
                self.began = around.turn.instant();
                self.begin_collecting(around);
            }
            // Another publisher may have appended a batch, and may have stopped.
            Step::Idle => self.take_over(around),
            Step::Paused if self.wake_at.is_none() => self.take_over(around),
            Step::Paused | Step::Asking | Step::Finishing | Step::Collecting(_) | Step::Ended => {}
        }
    }

    pub(super) fn on_deadline(&mut self, around: &mut Surroundings<'_, '_>) {
        self.wake_at = None;
        match self.step {
            Step::Paused if self.is_replaced => self.hand_over(around),
            Step::Paused => self.take_over(around),
            Step::Idle if self.state.events.is_empty() => self.step = Step::Ended,
            Step::Idle => self.append(Vec::new(), around),
            Step::Asking | Step::Finishing | Step::Collecting(_) | Step::Ended => {}
        }
    }

    /// A task was answered; `done` is `None` if it has failed.
    pub(super) fn on_answer(
        &mut self,
        purpose: Purpose,
        done: Option<TaskDone>,
        around: &mut Surroundings<'_, '_>,
    ) {
        self.open -= 1;
        match purpose {
            Purpose::Read => self.on_read(done, around),
            Purpose::Write(state) => self.on_written(state, done, around),
            Purpose::Chore(chore) => {
                let done = done.filter(|done| done.is_done);
                // Busy nodes may take only a few chores in each attempt. The next publisher would begin with all of them again.
                if done.is_some() {
                    self.failures = 0;
                }
                if let Some(chores) = &mut self.chores {
                    chores.on_answer(&chore, done.is_some());
                }
                if let (Chore::Trim(key, _), Some(_)) = (&chore, &done) {
                    self.backlog.on_trimmed(key);
                }
                if let (Chore::Trim(key, _) | Chore::Clear(key, _), Some(done)) = (chore, done) {
                    self.parked.0.remove(&key);
                    self.backlog.on_read(key, done);
                }
                self.finish(around);
            }
            Purpose::Collect(key) => {
                // A key that cannot be read must not stop the others. It stays due, and is reported again.
                if let Some(done) = done {
                    self.parked.on_collected(&key, &done);
                    self.backlog.on_read(key, done);
                }
                // The first reads of a step begin in any case, so offered events cannot starve the other keys.
                if self.backlog.event_bytes() >= BATCH_BYTES_MAX
                    || self.collect_until <= around.turn.instant()
                {
                    self.step = Step::Collecting(0);
                }
                self.collect(around);
            }
        }
    }

    fn take_over(&mut self, around: &mut Surroundings<'_, '_>) {
        (self.step, self.wake_at, self.began) = (Step::Asking, None, around.turn.instant());
        self.ask(
            Purpose::Read,
            (around.tracking.log, around.lane.state_key(), KeyTask::Read),
            around,
        );
    }

    fn on_read(&mut self, done: Option<TaskDone>, around: &mut Surroundings<'_, '_>) {
        let state = done.as_ref().and_then(|done| LaneState::decode(done.value.as_deref()));
        // A later record may have further indexes for these events.
        let is_known =
            |state: &LaneState| state.events.iter().all(|(it, _)| it.epoch <= around.record.epoch);
        let Some(state) = state.filter(is_known) else { return self.pause(around) };
        let state = state.unless_interrupted(Some(around.tracking));
        // Each of two nodes may take the other one for the publisher. So each appends a batch before it hands over.
        (self.stamp, self.is_replaced) = (done.and_then(|done| done.stamp), false);
        // The sequence alone would not do, because it begins again after a loss.
        if state != *self.state || self.chores.is_none() {
            self.backlog.on_other_batch(state.made_until);
            self.adopt(Arc::new(state), around);
        }
        // Entries that were written under the present date, here or by another publisher, would refuse it.
        match self.chores.as_ref().is_some_and(Chores::has_entries) {
            true => self.write(self.state.clone(), around),
            false => self.begin_finishing(around),
        }
    }

    fn adopt(&mut self, state: Arc<LaneState>, around: &Surroundings<'_, '_>) {
        self.chores = Some(Chores::of(&state, around.table, around.record.ring_key));
        (self.parked, self.state) = (Parked::of(&state), state);
    }

    fn write(&mut self, state: Arc<LaneState>, around: &mut Surroundings<'_, '_>) {
        (self.step, self.wake_at) = (Step::Asking, None);
        let condition = PutCondition::Stamp(self.stamp);
        let task = KeyTask::Put { value: Some(state.encode()), expires: None, condition };
        self.ask(
            Purpose::Write(state),
            (around.tracking.log, around.lane.state_key(), task),
            around,
        );
    }

    fn on_written(
        &mut self,
        state: Arc<LaneState>,
        done: Option<TaskDone>,
        around: &mut Surroundings<'_, '_>,
    ) {
        let is_next = state.sequence != self.state.sequence;
        let Some(stamp) = done.filter(|done| done.is_done).and_then(|done| done.stamp) else {
            // The batch may have been appended, or may still be. Only the outboxes can tell which of its events are left.
            let keys = state.events.iter().filter(|_| is_next).map(|(it, _)| it.event.key.clone());
            keys.for_each(|key| self.backlog.on_offer(key, Vec::new()));
            return self.pause(around);
        };
        self.stamp = Some(stamp);
        self.is_replaced &= is_next;
        if is_next {
            self.last_ms = around.turn.instant().ms_since(self.began);
            (self.failures, self.began) = (0, around.turn.instant());
            self.backlog.on_appended(&state);
            around.turn.observer.counters.published_events += state.events.len() as u64;
            around.turn.outbox.tell_own(OwnMessage::Appended(around.lane, state.clone()));
            self.adopt(state, around);
        }
        self.begin_finishing(around);
    }

    fn begin_finishing(&mut self, around: &mut Surroundings<'_, '_>) {
        self.step = Step::Finishing;
        self.chores.iter_mut().for_each(|chores| chores.begin(around.table, around.record));
        self.finish(around);
    }

    fn finish(&mut self, around: &mut Surroundings<'_, '_>) {
        let date = self.stamp.map(|stamp| stamp.0).unwrap_or_default();
        let condition = PutCondition::OnlyAt(date);
        while around.tasks.has_room(self.open)
            && let Some(chore) = self.chores.as_mut().and_then(Chores::next)
        {
            let task = chore.task(around.lane, around.tracking.log, condition);
            self.ask(Purpose::Chore(chore), task, around);
        }
        if self.open > 0 {
            return;
        }
        match self.chores.as_ref().is_some_and(Chores::is_finished) || self.park(around) {
            true if self.is_replaced => self.hand_over(around),
            true => self.begin_collecting(around),
            false => self.pause(around),
        }
    }

    /// Offers the lane and the first waiting keys to the new publisher, and ends. The due job reports the other keys.
    fn hand_over(&mut self, around: &mut Surroundings<'_, '_>) {
        let LaneId { table, lane } = around.lane;
        let keys = self.backlog.keys().take(HANDED_KEYS_MAX).cloned().map(Some);
        for key in keys.chain((!self.state.events.is_empty()).then_some(None)) {
            around.turn.outbox.offer(Offer { table, lane, key, events: Vec::new() });
        }
        self.step = Step::Ended;
    }

    /// Parks the keys whose chores have failed, unless another try is likely to succeed. Returns whether that finishes the batch.
    fn park(&mut self, around: &mut Surroundings<'_, '_>) -> bool {
        let Some(chores) = &mut self.chores else { return false };
        let mut is_outage = true;
        for chore in chores.failed() {
            let (table, key, _) = chore.task(around.lane, around.tracking.log, PutCondition::Any);
            if let Chore::Store { .. } | Chore::Keep { .. } = chore {
                // Readers would find a gap.
                Stall::Lane.find(around.lane.table, (table, &key.partition), around.turn);
                return false;
            }
            is_outage &= around.turn.cluster.outage(table, &key.partition).is_some();
        }
        let parks = self.parked.has_room() && (is_outage || self.failures >= PARKING_FAILURES);
        if parks {
            self.parked.0.extend(chores.give_up());
        }
        parks
    }

    fn begin_collecting(&mut self, around: &mut Surroundings<'_, '_>) {
        // No due list reports a parked key whose trim has taken effect after all.
        if self.look_at <= around.turn.instant() {
            self.look_at = around.turn.instant().plus_ms(PARKED_MS);
            self.parked.0.keys().for_each(|key| self.backlog.on_offer(key.clone(), Vec::new()));
        }
        self.collect_until = around.turn.instant().plus_ms(COLLECT_MS);
        // Keys that are reported from now on wait for the next batch, so a stream of reports cannot delay this one.
        (self.step, self.wake_at) = (Step::Collecting(self.backlog.sort_out()), None);
        self.collect(around);
    }

    fn collect(&mut self, around: &mut Surroundings<'_, '_>) {
        while let Step::Collecting(left @ 1..) = self.step
            && self.open < READS_MAX
            && let Some(key) = self.backlog.take_unread()
        {
            self.step = Step::Collecting(left - 1);
            self.ask(
                Purpose::Collect(key.clone()),
                (around.lane.table, key, KeyTask::Collect),
                around,
            );
        }
        if self.open > 0 {
            return;
        }
        let (epoch, misses_member) = (around.record.epoch, around.turn.cluster.misses_member());
        let is_stuck = |event: &LaneEvent| {
            misses_member && outage_of_entries(around.lane, event, around.turn).is_some()
        };
        let events =
            self.backlog.take_batch(&self.state, around.tracking, epoch, &self.parked, is_stuck);
        if !events.is_empty() {
            self.append(events, around);
        } else if self.backlog.has_unread() && self.backlog.event_bytes() < BATCH_BYTES_MAX {
            self.begin_collecting(around);
        } else if self.backlog.bytes() > 0 {
            // The events that are left have an epoch that this node has not reached.
            self.pause(around);
        } else {
            let wait_ms = if self.state.events.is_empty() { IDLE_MS } else { LINGER_MS };
            (self.step, self.wake_at) = (Step::Idle, Some(around.turn.instant().plus_ms(wait_ms)));
        }
    }

    fn append(&mut self, events: Vec<LaneEvent>, around: &mut Surroundings<'_, '_>) {
        let state = next_state(&self.state, events, &self.parked, around.tracking, around.turn);
        self.write(Arc::new(state), around);
    }

    /// Waits for a random time that grows from the duration of an attempt. Otherwise competing publishers would interrupt each other
    /// for ever. The shorter of the last two attempts counts: one may have waited for a dead node, or for this process to continue.
    fn pause(&mut self, around: &mut Surroundings<'_, '_>) {
        let now = around.turn.instant();
        let failed_ms = now.ms_since(self.began);
        let taken_ms = std::mem::replace(&mut self.last_ms, failed_ms).min(failed_ms).max(1);
        self.failures += 1;
        let state = (around.tracking.log, &around.lane.state_key().partition);
        Stall::Lane.find(around.lane.table, state, around.turn);
        around.turn.observer.counters.publisher_failures += 1;
        let longest_ms = (taken_ms << self.failures).min(PAUSE_MS_MAX.max(2 * taken_ms));
        self.wake_at = Some(now.plus_ms(1 + around.random.below(longest_ms)));
        self.step = if self.failures < FAILURES_MAX { Step::Paused } else { Step::Ended };
    }

    fn ask(
        &mut self,
        purpose: Purpose,
        task: (TableId, Key, KeyTask),
        around: &mut Surroundings<'_, '_>,
    ) {
        self.open += 1;
        around.tasks.add(around.lane, purpose, task);
    }
}
