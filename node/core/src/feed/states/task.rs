//! The steps of one task for a key of a `latest` or `siblings` table.

use quoit_protocol::{ClientResponse, Failure, FailureCode, Key};
use quoit_ring::tracking::{Feed, Phase};
use quoit_ring::{HybridTime, Level, NodeId, Table, TableId};

use super::event::Flags;
use super::send;
use crate::messages::flags::KeyState;
use crate::messages::flags::{AskFlag, FlagAction, FlagAnswer, Published};
use crate::messages::operation::{Job, Origin, Progress, not_done};
use crate::messages::tasks::{KeyTask, Offer, PeerTask, TaskDone};
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry::corrected_time;
use crate::turn::own_requests::{OwnAction, OwnAnswer, OwnRequest};

/// How long a task waits for replicas whose answers only spare work or time, in milliseconds.
const PATIENCE_MS: u64 = 1_000;
/// The same once a majority has answered. One slow replica must not slow down the lane.
const STRAGGLER_MS: u64 = 20;
/// The pauses before a task asks again, if all replicas have refused to clear a flag, in milliseconds.
const CLEAR_PAUSES_MS: [u64; 3] = [20, 60, 180];

/// A task in progress.
pub(super) struct StateTask {
    number: u64,
    origin: Origin,
    table: TableId,
    key: Key,
    deadline: Instant,
    primaries: Vec<NodeId>,
    /// The replicas whose answers are awaited, until `patience`.
    awaited: Vec<NodeId>,
    patience: Instant,
    /// Number of replicas that have answered without refusing.
    answered: usize,
    step: Step,
}

enum Step {
    Collecting(Box<Collection>),
    Clearing(Clearing),
    Refreshing,
    /// Asks the other replicas whether the changes since this time are published.
    Inquiring(HybridTime),
    /// Clears this replica's flag by the set of another one.
    Following,
    /// Reads the key, so that read repair brings this replica's set to a majority.
    Spreading,
    Done(TaskDone),
}

struct Collection {
    flags: Flags,
    /// The result of the latest read; `None` while a read is in progress.
    state: Option<KeyState>,
    /// The level of the latest read.
    level: Level,
    /// Whether a read of all primaries was tried.
    has_read_all: bool,
}

struct Clearing {
    action: FlagAction,
    /// Whether a replica has a change that the event does not cover.
    has_more: bool,
    /// Number of pauses so far.
    pauses: usize,
    /// When the present pause ends.
    again_at: Option<Instant>,
}

impl StateTask {
    /// Sends the first requests of a task. Call [`StateTask::go_on`] next.
    ///
    /// # Errors
    /// The failure for the job. Nothing was sent.
    pub(super) fn begin(
        number: u64,
        origin: Origin,
        PeerTask { head, key, task }: PeerTask,
        turn: &mut Turn<'_>,
    ) -> Result<Self, Failure> {
        let record = turn.cluster.record()?;
        let dropped = || not_done(FailureCode::UnknownTable, "the table was dropped meanwhile");
        let table = record.table_by_id(head.table).ok_or_else(dropped)?;
        let vnode = record.vnodes.vnode_of(record.token(&key.partition));
        let deadline_ms = head.deadline_ms.min(turn.cluster.config.deadline_ms_max);
        let deadline = turn.instant().plus_ms(deadline_ms.into());
        let mut begun = Self {
            number,
            origin,
            table: table.id,
            key,
            deadline,
            primaries: record.primaries(vnode, table.placement()).collect(),
            awaited: Vec::new(),
            patience: deadline.min(turn.instant().plus_ms(PATIENCE_MS)),
            answered: 0,
            step: Step::Done(TaskDone::default()),
        };
        if table.feed().is_some() {
            begun.step = begun.first_step(task, table, turn)?;
        }
        Ok(begun)
    }

    fn first_step(
        &mut self,
        task: KeyTask,
        table: &Table,
        turn: &mut Turn<'_>,
    ) -> Result<Step, Failure> {
        let (own, all) = (turn.own(), |_| true);
        Ok(match task {
            KeyTask::Collect => {
                self.ask(all, &FlagAction::Read, turn);
                // The owners of a sloppy table change without a joint configuration, so two majorities may not intersect.
                let has_read_all = table.options.sloppy && self.are_all_responsive(turn);
                let level = if has_read_all { Level::All } else { Level::Quorum };
                self.read(level, turn);
                let flags = Flags::new(table.options.policy);
                Step::Collecting(Box::new(Collection { flags, state: None, level, has_read_all }))
            }
            KeyTask::Clear(published) => {
                let action = FlagAction::Clear(published);
                self.ask(all, &action, turn);
                Step::Clearing(Clearing { action, has_more: false, pauses: 0, again_at: None })
            }
            KeyTask::Refresh(_) => {
                self.ask(all, &FlagAction::AwaitExpiry, turn);
                self.patience = self.deadline;
                Step::Refreshing
            }
            KeyTask::Settle(due) => {
                self.ask(|node| node != own, &FlagAction::Read, turn);
                Step::Inquiring(due.0)
            }
            KeyTask::Read
            | KeyTask::ReadAt(_)
            | KeyTask::Put { .. }
            | KeyTask::Trim(_)
            | KeyTask::Transaction(_) => {
                return Err(not_done(FailureCode::Invalid, "the task is for register tables"));
            }
        })
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        match self.step {
            Step::Clearing(Clearing { again_at: Some(at), .. }) => Some(at),
            _ => (!self.awaited.is_empty()).then_some(self.patience),
        }
    }

    pub(super) fn on_deadline(&mut self, turn: &mut Turn<'_>) -> Progress {
        self.awaited.clear();
        if let Step::Clearing(clearing) = &mut self.step
            && clearing.again_at.take().is_some()
        {
            let action = clearing.action.clone();
            self.ask(|_| true, &action, turn);
        }
        self.go_on(turn)
    }

    pub(super) fn on_flag(
        &mut self,
        from: NodeId,
        answer: FlagAnswer,
        turn: &mut Turn<'_>,
    ) -> Progress {
        let Some(at) = self.awaited.iter().position(|node| *node == from) else {
            return Progress::Continue;
        };
        self.awaited.swap_remove(at);
        self.answered += usize::from(answer != FlagAnswer::Refused);
        let now = corrected_time(turn);
        match (&mut self.step, answer) {
            (Step::Collecting(collection), FlagAnswer::Read(replica)) => {
                collection.flags.add(replica);
                self.hurry(turn);
            }
            (Step::Clearing(clearing), FlagAnswer::Changed(flag)) => {
                clearing.has_more |= flag.is_some_and(|flag| flag.is_changed);
                self.hurry(turn);
            }
            // One replica without the flag proves to the others that the set is published. If all have refused, the event would be
            // repeated, and the writes of its batch could fill their queues at the same moment again.
            (Step::Clearing(clearing), FlagAnswer::Refused)
                if self.awaited.is_empty() && self.answered == 0 =>
            {
                let pause_ms = CLEAR_PAUSES_MS.get(clearing.pauses);
                let again_at = pause_ms.map(|ms| turn.instant().plus_ms(*ms));
                clearing.again_at = again_at.filter(|at| *at < self.patience);
                clearing.pauses += 1;
            }
            (Step::Inquiring(since), FlagAnswer::Read(it)) if it.is_published(*since, now) => {
                let (own, published) = (turn.own(), Published { dots: it.dots, at: now });
                self.awaited.clear();
                self.ask(|node| node == own, &FlagAction::Clear(published), turn);
                self.step = Step::Following;
            }
            (Step::Following, FlagAnswer::Changed(flag))
                if !flag.is_some_and(|it| it.needs_event(now)) =>
            {
                self.step = Step::Done(TaskDone::default());
            }
            _ => {}
        }
        self.go_on(turn)
    }

    pub(super) fn on_read(&mut self, answer: OwnAnswer, turn: &mut Turn<'_>) -> Progress {
        match (&mut self.step, answer) {
            (Step::Collecting(collection), OwnAnswer::State(state)) => {
                collection.state = Some(*state);
                self.hurry(turn);
            }
            (Step::Collecting(collection), _) if collection.level == Level::All => {
                collection.level = Level::Quorum;
                self.read(Level::Quorum, turn);
            }
            (Step::Spreading, OwnAnswer::State(_)) => {
                self.offer(turn);
                self.step = Step::Done(TaskDone::default());
            }
            (_, OwnAnswer::Response(ClientResponse::Failure(failure))) => {
                turn.refuse(self.origin, failure);
                return Progress::Done;
            }
            (_, other) => unreachable!("a read for a feed is not answered by {other:?}"),
        }
        self.go_on(turn)
    }

    /// Takes the next step, if the answers so far allow one.
    pub(super) fn go_on(&mut self, turn: &mut Turn<'_>) -> Progress {
        let done = match &mut self.step {
            Step::Collecting(_) => self.conclude_collection(turn),
            Step::Done(done) => Some(std::mem::take(done)),
            _ if !self.awaited.is_empty() => None,
            Step::Clearing(Clearing { again_at: Some(_), .. }) => None,
            // A flag that stays only repeats the event, so a key without a majority does not stop the lane. Unless the feed is
            // active, each further read would make another event: then the due job reports what is left.
            Step::Clearing(Clearing { has_more, .. }) => {
                let is_active =
                    feed_of(self.table, turn).is_some_and(|it| it.phase == Phase::Active);
                Some(TaskDone { has_more: *has_more && is_active, ..TaskDone::default() })
            }
            Step::Refreshing if self.answered == self.primaries.len() => Some(TaskDone::default()),
            // A replica without the flag would claim later that the expiry is published.
            Step::Refreshing => {
                let reason =
                    "a replica of the key cannot be reached, or does not know the feed yet";
                turn.refuse(self.origin, not_done(FailureCode::Unavailable, reason));
                return Progress::Done;
            }
            Step::Inquiring(_) | Step::Following => {
                self.step = Step::Spreading;
                self.read(Level::Quorum, turn);
                None
            }
            Step::Spreading => None,
        };
        let Some(done) = done else { return Progress::Continue };
        turn.report(self.origin, Box::new(TaskDone { is_done: true, ..done }));
        Progress::Done
    }

    fn conclude_collection(&mut self, turn: &mut Turn<'_>) -> Option<TaskDone> {
        let may_read_all = self.are_all_responsive(turn);
        let Step::Collecting(collection) = &mut self.step else { return None };
        let Collection { flags, state, level, has_read_all } = &mut **collection;
        // Repair and moves flag changes that were published long ago. The only proof of that may be slower than the read.
        let may_be_proved =
            |state: &KeyState| !self.awaited.is_empty() && !flags.are_fresh(state.at);
        if let Some(state) = state.take_if(|state| flags.need_event(state) && !may_be_proved(state))
        {
            let record = turn.cluster.consensus.current();
            // A change that is still flagged belongs to the feed, also if that was turned off since.
            let epoch = feed_of(self.table, turn)
                .zip(record)
                .map(|(feed, record)| feed.last.unwrap_or(record.epoch));
            let event = epoch.map(|epoch| flags.event_of(self.key.clone(), state, epoch));
            return Some(TaskDone { events: event.into_iter().collect(), ..TaskDone::default() });
        }
        // A write at the level `one` is offered when a single replica has it.
        if flags.are_ahead_of(state.as_ref()?) && may_read_all && !*has_read_all {
            (*state, *level, *has_read_all) = (None, Level::All, true);
            self.read(Level::All, turn);
            return None;
        }
        self.awaited.is_empty().then(TaskDone::default)
    }

    /// Asks the primaries that can be reached and that `is_meant` selects.
    fn ask(&mut self, is_meant: impl Fn(NodeId) -> bool, action: &FlagAction, turn: &mut Turn<'_>) {
        for &node in &self.primaries {
            if is_meant(node) && turn.cluster.is_reachable(node) {
                let question =
                    AskFlag { table: self.table, key: self.key.clone(), action: action.clone() };
                send(node, self.number, Box::new(question), turn);
                self.awaited.push(node);
            }
        }
    }

    /// Shortens the wait for the other replicas, if a majority has answered.
    fn hurry(&mut self, turn: &Turn<'_>) {
        // A replica in another datacenter is always later than the others. If it alone has a flag, it would never be heard.
        let is_on_its_way =
            |node: &NodeId| turn.cluster.is_far(*node) && is_responsive(*node, turn);
        let has_enough = match &self.step {
            Step::Collecting(it) => it.state.is_some() && !self.awaited.iter().any(is_on_its_way),
            _ => true,
        };
        if has_enough && 2 * self.answered > self.primaries.len() {
            self.patience = self.patience.min(turn.instant().plus_ms(STRAGGLER_MS));
        }
    }

    fn read(&self, level: Level, turn: &mut Turn<'_>) {
        // If a replica is slow, time must be left for a read of a quorum.
        let deadline = match level {
            Level::All => self.deadline.min(turn.instant().plus_ms(PATIENCE_MS)),
            _ => self.deadline,
        };
        let (table, key, action) = (self.table, self.key.clone(), OwnAction::Get(Some(level)));
        turn.outbox.ask_own(Job::States, self.number, OwnRequest { table, key, deadline, action });
    }

    fn are_all_responsive(&self, turn: &Turn<'_>) -> bool {
        self.primaries.iter().all(|&node| node == turn.own() || is_responsive(node, turn))
    }

    fn offer(&self, turn: &mut Turn<'_>) {
        let Some(record) = turn.cluster.consensus.current() else { return };
        if let Some(tracking) = record.table_by_id(self.table).and_then(|it| it.tracking.as_ref()) {
            let lane = tracking.lanes.lane_of(record.token(&self.key.partition));
            let key = Some(self.key.clone());
            turn.outbox.offer(Offer { table: self.table, lane, key, events: Vec::new() });
        }
    }
}

fn is_responsive(node: NodeId, turn: &Turn<'_>) -> bool {
    let penalty = turn.outbox.silences().penalty(node, turn.instant(), turn.cluster);
    turn.cluster.is_reachable(node) && penalty == 0
}

fn feed_of<'a>(table: TableId, turn: &Turn<'a>) -> Option<&'a Feed> {
    turn.cluster.table(table)?.feed()
}
