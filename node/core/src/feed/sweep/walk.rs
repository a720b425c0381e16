//! The steps of one sweep.
//!
//! 1. **Load** the progress that an earlier sweeper has stored.
//! 2. **Fence.** All members follow the record, finish their earlier writes, and name their leftovers (see `clearance`).
//! 3. **List.** All replicas of the next virtual nodes list their keys.
//! 4. **Rounds** are made for the keys that need them (see `comparison`), or only their entries are written (see `dates`). Go to step 3.
//!
//! If step 3 fails, the sweep pauses and goes to step 2. Each step has new numbers for its requests, so late answers find no step.
//! Keys that keep failing in step 3 or 4 come last (see `postponement`).

mod postponement;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_ring::tracking::{Lane, Sweep, SweepKind, Tracking, TrackingStep};
use quoit_ring::{
    ClusterRecord, ConflictPolicy, Epoch, HybridTime, NodeId, ShardId, Table, TableId, VnodeIndex,
    WallTime,
};
use quoit_storage::layout::{token_of, vnode_range};

use super::clearance::Clearance;
use super::comparison::{Compared, Comparison};
use super::dates::Dates;
use super::progress::Progress;
use super::rounds::Rounds;
use super::send;
use super::waits::Wait;
use crate::messages::operation::Job;
use crate::messages::sweeps::{KeyRange, Obstacle, SweepAnswer, SweepQuestion};
use crate::messages::tasks::{KeyTask, PutCondition, TaskDone};
use crate::shard::pacing::Pacing;
use crate::shard::share::Work;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::own_requests::{OwnAction, OwnRequest};

/// Deadline of a task, and of a question, in milliseconds.
const ANSWER_MS: u64 = 5_000;
/// Greatest deadline of a list, in milliseconds. The deadline grows if a single virtual node takes longer.
const LIST_MS_MAX: u64 = 600_000;
/// Number of virtual nodes in the first list.
const SPAN_FIRST: u32 = 16;
/// Maximum number of virtual nodes in a list.
const SPAN_MAX: u32 = 4_096;
/// The next list has more virtual nodes if this one took less time, in milliseconds, and otherwise fewer. A replica steps over the keys
/// of other tables, so a list may take long although it is short.
const QUICK_LIST_MS: u64 = 500;
/// Number of tasks that run at a time, for each percent of the share that the busiest replica gives to background work.
const TASKS_PER_PERCENT: usize = 2;
/// Longest pause after a failure, in milliseconds.
const PAUSE_MS_MAX: u64 = 1_000;
/// How often the progress is stored, in milliseconds.
const SAVE_MS: u64 = 1_000;
/// Number of failed reads of the progress after which the sweep begins with the first key, if all members are up.
const LOADS_MAX: u32 = 12;
/// The node's status names the reason if a sweep has not advanced for this time, in milliseconds.
const LONG_WAIT_MS: u64 = 3_000;

/// One sweep of one table, through the keys of one shard or of a part of it.
pub(super) struct Walk {
    shard: ShardId,
    progress: Progress,
    /// Whether `progress` is that of the earlier sweepers, if there were any.
    is_loaded: bool,
    step: Step,
    /// `None` until all members have answered a fence, and after a failure.
    clearance: Option<Clearance>,
    dates: Dates,
    /// Number of virtual nodes in the next list.
    span: u32,
    /// Deadline of the next list, in milliseconds.
    list_ms: u64,
    /// When a pause ends, or the wait for the answers to a question.
    wake_at: Option<Instant>,
    /// Number of failures in a row, and the reason of the last one.
    failures: u32,
    wait: Option<Wait>,
    /// Why keys were last postponed.
    postponed_for: Option<Wait>,
    /// The unfinished rounds of postponed stretches, by the beginning of the stretch.
    suspended: BTreeMap<Bytes, (Rounds, Compared)>,
    /// The greatest ballot in the lists of this and all earlier sweepers.
    latest: HybridTime,
    advanced_at: Instant,
    saved_at: Instant,
}

enum Step {
    Paused,
    Loading(u64),
    Fencing(Asked, Clearance),
    /// With the least share of the replicas that have answered.
    Listing(Asked, Comparison, u8),
    Dating,
    Rounds(Rounds, Compared),
    Done,
}

/// A question to several members.
struct Asked {
    number: u64,
    at: Instant,
    /// The members that have not answered.
    silent: BTreeSet<NodeId>,
}

/// What a step of a sweep may use.
pub(super) struct Surroundings<'a, 'turn> {
    pub(super) record: &'a ClusterRecord,
    pub(super) table: &'a Table,
    pub(super) tracking: &'a Tracking,
    pub(super) turn: &'a mut Turn<'turn>,
    pacing: &'a Pacing,
    number: &'a mut u64,
}

impl Walk {
    pub(super) fn new(sweep: Sweep, shard: ShardId, epoch: Epoch, now: Instant) -> Self {
        Self {
            shard,
            progress: Progress::new(sweep, shard, epoch),
            is_loaded: false,
            step: Step::Paused,
            clearance: None,
            dates: Dates::default(),
            span: SPAN_FIRST,
            list_ms: ANSWER_MS,
            wake_at: Some(now),
            failures: 0,
            wait: None,
            postponed_for: None,
            suspended: BTreeMap::new(),
            latest: HybridTime::ZERO,
            advanced_at: now,
            saved_at: now,
        }
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.wake_at
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self.step, Step::Done)
    }

    /// The step to propose, once all keys are swept.
    pub(super) fn result(&self, now: WallTime) -> Option<TrackingStep> {
        let Progress { sweep, began, omitted, .. } = self.progress.clone();
        let omitted = omitted.into_iter().collect();
        // A write without a cut time may belong to a transaction whose other writes have one. Its ballot is later than that time.
        let now = if sweep.kind == SweepKind::History { now.max(self.latest.wall()) } else { now };
        self.is_done().then_some(TrackingStep::Swept { sweep, began, omitted, now })
    }

    /// The swept part of the shard, in thousandths.
    pub(super) fn permille(&self) -> u64 {
        if self.is_done() { 1_000 } else { self.progress.permille(self.shard) }
    }

    /// What the sweep waits for, if it has waited for long.
    pub(super) fn long_wait(&self, now: Instant) -> Option<&Wait> {
        let present = self.wait.as_ref().filter(|_| now.ms_since(self.advanced_at) >= LONG_WAIT_MS);
        present.or(self.postponed_for.as_ref())
    }

    /// Whether the present step has made the request with this number.
    pub(super) fn awaits(&self, number: u64) -> bool {
        match &self.step {
            Step::Loading(own) => *own == number,
            Step::Fencing(asked, _) | Step::Listing(asked, ..) => asked.number == number,
            Step::Rounds(rounds, _) => rounds.awaits(number),
            Step::Dating => self.dates.awaits(number),
            Step::Paused | Step::Done => false,
        }
    }

    pub(super) fn on_deadline(&mut self, around: &mut Surroundings<'_, '_>) {
        self.wake_at = None;
        match &self.step {
            Step::Paused if !self.is_loaded => {
                let key = self.progress.key(around.table.id, self.shard);
                self.step = Step::Loading(around.ask_task(around.tracking.log, key, KeyTask::Read));
            }
            Step::Paused => self.list(around),
            Step::Fencing(asked, _) | Step::Listing(asked, ..) => {
                let wait = Wait::Members(asked.silent.iter().copied().collect());
                if let Step::Listing(..) = self.step {
                    (self.span, self.list_ms) = (1, LIST_MS_MAX.min(2 * self.list_ms));
                }
                self.fail(wait, around);
            }
            Step::Rounds(..) if self.is_stuck_at_key(around) => self.postpone_rounds(around),
            Step::Rounds(..) => self.make_rounds(around),
            Step::Loading(_) | Step::Dating | Step::Done => {}
        }
    }

    pub(super) fn on_peer_lost(&mut self, node: NodeId, around: &mut Surroundings<'_, '_>) {
        if let Step::Fencing(asked, _) | Step::Listing(asked, ..) = &self.step
            && asked.silent.contains(&node)
        {
            self.fail(Wait::Members(vec![node]), around);
        }
    }

    /// A task was answered, or has failed for the reason given.
    pub(super) fn on_task(
        &mut self,
        number: u64,
        result: Result<&TaskDone, &str>,
        around: &mut Surroundings<'_, '_>,
    ) {
        if let Step::Dating = self.step {
            self.dates.on_answer(number, result.ok(), around);
            if !self.dates.is_asking() {
                self.list(around);
            }
            return;
        }
        let Step::Rounds(rounds, _) = &mut self.step else {
            return self.on_loaded(result, around);
        };
        match rounds.on_answer(number, result, around) {
            Ok(()) => self.note_advance(around),
            // Tasks that fail together cause one pause.
            Err(wait) if self.wake_at.is_some() => self.wait = Some(wait),
            Err(wait) => self.pause(wait, around),
        }
        if self.wake_at.is_none() {
            self.make_rounds(around);
        }
    }

    fn on_loaded(&mut self, result: Result<&TaskDone, &str>, around: &mut Surroundings<'_, '_>) {
        let value = match (result, around.absent(around.members())) {
            (Ok(done), _) => {
                self.latest = done.stamp.map_or(HybridTime::ZERO, |stamp| stamp.0);
                done.value.as_deref()
            }
            (Err(_), Some(absent)) => return self.fail(absent, around),
            (Err(reason), None) if self.failures < LOADS_MAX => {
                return self.fail(Wait::Key(reason.to_owned()), around);
            }
            // The key with the progress may be lost, and must not stop the sweep.
            (Err(_), None) => None,
        };
        let stored = value.and_then(|value| Progress::decode(value, self.progress.sweep));
        if let Some(stored) = stored.filter(|it| it.is_within(self.shard)) {
            self.progress = stored;
        }
        self.is_loaded = true;
        self.fence(around);
    }

    fn fence(&mut self, around: &mut Surroundings<'_, '_>) {
        let Some(record) = around.turn.cluster.consensus.current_shared() else { return };
        // In other tables, an acknowledged write may be on one replica only.
        let needs_all = self.progress.sweep.kind != SweepKind::Drain
            || around.table.options.policy != ConflictPolicy::Register;
        let (asked, absent): (BTreeSet<NodeId>, _) =
            around.members().partition(|it| needs_all || around.turn.cluster.is_reachable(*it));
        let clearance = Clearance::new(record.clone(), absent);
        let question = SweepQuestion::Fence(record.epoch.max(self.progress.began), around.table.id);
        match around.ask_members(asked.into_iter().map(|node| (node, question.clone())).collect()) {
            Ok(asked) => {
                self.wake_at = Some(asked.at.plus_ms(ANSWER_MS));
                self.step = Step::Fencing(asked, clearance);
            }
            Err(wait) => self.fail(wait, around),
        }
    }

    /// Asks the replicas of the next virtual nodes for their keys, as far as the clearance allows it.
    fn list(&mut self, around: &mut Surroundings<'_, '_>) {
        if let Some((rounds, compared)) = self.suspended.remove(&self.progress.from) {
            self.step = Step::Rounds(rounds, compared);
            self.note_advance(around);
            return self.make_rounds(around);
        }
        let Some(clearance) = &self.clearance else { return self.fence(around) };
        let (record, table) = (around.record, around.table);
        let first = record.vnodes.vnode_of(self.progress.token());
        let hindrance = |vnode: &VnodeIndex| clearance.hindrance(table.id, *vnode, record);
        if let Some(wait) = hindrance(&first) {
            return self.fail_list(wait, around);
        }
        let end = self.shard.range(record.vnodes).end;
        let wanted = (first.0..end.min(first.0 + self.span)).map(VnodeIndex);
        let wanted = wanted.take_while(|vnode| {
            *vnode == first || self.progress.reaches(&vnode_range(record.vnodes, *vnode).0)
        });
        let (mut shares, mut last) = (BTreeMap::<NodeId, Vec<_>>::new(), first);
        for vnode in wanted.take_while(|vnode| hindrance(vnode).is_none()) {
            for replica in record.primaries(vnode, table.placement()) {
                shares.entry(replica).or_default().push((vnode, record.configuration(vnode)));
            }
            last = vnode;
        }
        let absent = clearance.absent.clone();
        shares.retain(|replica, _| !absent.contains(replica));
        let Progress { sweep, began, ref from, .. } = self.progress;
        let own = around.turn.own();
        let takes_entries = sweep.kind == SweepKind::Indexes;
        let sender_of =
            |vnode| record.primaries(vnode, table.placement()).min_by_key(|it| *it != own);
        let question = |node, vnodes: Vec<(VnodeIndex, _)>| {
            let entries_of = vnodes
                .iter()
                .map(|(vnode, _)| *vnode)
                .filter(|vnode| takes_entries && sender_of(*vnode) == Some(node))
                .collect();
            SweepQuestion::List(KeyRange {
                table: table.id,
                sweep,
                began,
                vnodes,
                from: from.clone(),
                entries_of,
            })
        };
        match around
            .ask_members(shares.into_iter().map(|(node, it)| (node, question(node, it))).collect())
        {
            Ok(asked) => {
                self.wake_at = Some(asked.at.plus_ms(self.list_ms));
                let until = vnode_range(record.vnodes, last).1.filter(|_| last.0 + 1 < end);
                let until = until.iter().chain(self.progress.until()).min().cloned();
                self.step = Step::Listing(asked, Comparison::new(until, absent), u8::MAX);
            }
            Err(wait) => self.fail(wait, around),
        }
    }

    pub(super) fn on_member(
        &mut self,
        from: NodeId,
        answer: SweepAnswer,
        around: &mut Surroundings<'_, '_>,
    ) {
        let (Step::Fencing(asked, _) | Step::Listing(asked, ..)) = &mut self.step else { return };
        if !asked.silent.remove(&from) {
            return;
        }
        let is_last = asked.silent.is_empty();
        match (&mut self.step, answer) {
            (Step::Fencing(_, clearance), SweepAnswer::Fenced { leftovers }) => {
                clearance.add(from, &leftovers)
            }
            (Step::Listing(_, comparison, least), SweepAnswer::Listed { list, share_percent })
                if list.until.as_ref().is_none_or(|until| *until > self.progress.from) =>
            {
                let ballots = list.keys.iter().filter_map(|listed| Some(listed.ballot?.0));
                self.latest = ballots.fold(self.latest, HybridTime::max);
                comparison.add(list);
                *least = share_percent.min(*least);
            }
            (Step::Listing(..), SweepAnswer::Refused(Obstacle::Untrusted)) => {
                return self.fail_list(Wait::Refused(from, Obstacle::Untrusted), around);
            }
            (_, SweepAnswer::Refused(obstacle)) => {
                return self.fail(Wait::Refused(from, obstacle), around);
            }
            (_, SweepAnswer::Fenced { .. } | SweepAnswer::Listed { .. }) => {
                around
                    .turn
                    .refuse_malformed(from, "an answer that does not fit the question of a sweep");
                return self.fail(Wait::Members(vec![from]), around);
            }
        }
        if is_last {
            self.on_all_answered(around);
        }
    }

    fn on_all_answered(&mut self, around: &mut Surroundings<'_, '_>) {
        self.wake_at = None;
        match std::mem::replace(&mut self.step, Step::Paused) {
            Step::Fencing(_, clearance) => {
                self.clearance = Some(clearance);
                self.list(around);
            }
            Step::Listing(asked, comparison, share_percent) => {
                let kind = self.progress.sweep.kind;
                let (compared, tasks) = comparison.conclude(kind, around.table, around.record);
                self.dates.renew(&tasks, asked.at, around);
                if self.dates.is_asking() {
                    self.step = Step::Dating;
                    return;
                }
                let is_quick = around.turn.instant().ms_since(asked.at) < QUICK_LIST_MS;
                self.adapt_span(&compared, is_quick, around.record);
                let awaits_trims = matches!(kind, SweepKind::Indexes | SweepKind::Drain);
                let width = TASKS_PER_PERCENT * usize::from(share_percent.clamp(1, 100));
                let width = width
                    .div_ceil(self.shard.count().get() / around.turn.cluster.shard().count().get());
                let date_of = |key: &Key| self.dates.of(around.lane_of(key));
                self.step =
                    Step::Rounds(Rounds::new(tasks, date_of, awaits_trims, width), compared);
                self.note_advance(around);
                self.make_rounds(around);
            }
            Step::Paused | Step::Loading(_) | Step::Rounds(..) | Step::Dating | Step::Done => {}
        }
    }

    /// Chooses the number of virtual nodes for the next list. A replica lists its keys in vain if the list of another one ends
    /// before them, so this is not much more than the last lists have covered.
    fn adapt_span(&mut self, compared: &Compared, is_quick: bool, record: &ClusterRecord) {
        let Some(until) = &compared.until else { return };
        let reached = record.vnodes.vnode_of(token_of(until));
        let covered = reached.0.saturating_sub(record.vnodes.vnode_of(self.progress.token()).0);
        self.span = if is_quick { 2 * covered } else { covered / 2 }.clamp(1, SPAN_MAX);
    }

    fn make_rounds(&mut self, around: &mut Surroundings<'_, '_>) {
        let Step::Rounds(rounds, compared) = &mut self.step else { return };
        rounds.go_on(around);
        if !rounds.is_finished() {
            return;
        }
        for index in &compared.omitted {
            let count = self.progress.omitted.entry(*index).or_default();
            *count = count.saturating_add(1);
        }
        let is_inside = |until: &Bytes| self.shard.has_token(token_of(until));
        if !self.progress.advance(compared.until.take().filter(is_inside)) {
            self.step = Step::Done;
            self.postponed_for = None;
            return;
        }
        let now = around.turn.instant();
        if now.ms_since(self.saved_at) >= SAVE_MS {
            self.save(around);
        }
        (self.step, self.wake_at) =
            (Step::Paused, Some(around.pacing.share.ready_at(Work::Moves, now)));
    }

    /// Stores the progress. Nothing waits for the answer: the next write replaces one that has failed.
    fn save(&mut self, around: &mut Surroundings<'_, '_>) {
        self.saved_at = around.turn.instant();
        if self.progress.sweep.kind == SweepKind::History {
            // The next sweeper takes the stamp of the progress for the greatest ballot.
            around.turn.outbox.clock.observe(self.latest);
        }
        let task = KeyTask::Put {
            value: Some(self.progress.encode()),
            expires: None,
            condition: PutCondition::Any,
        };
        around.ask_task(around.tracking.log, self.progress.key(around.table.id, self.shard), task);
    }

    fn note_advance(&mut self, around: &Surroundings<'_, '_>) {
        (self.failures, self.wait, self.advanced_at) = (0, None, around.turn.instant());
    }

    /// Gives up the present question.
    fn fail(&mut self, wait: Wait, around: &Surroundings<'_, '_>) {
        (self.step, self.clearance) = (Step::Paused, None);
        self.pause(wait, around);
    }

    /// Waits twice as long after each failure in a row. The first pauses are short, because the usual failure is a member that is
    /// still saving the new record, or a batch that is being published.
    fn pause(&mut self, wait: Wait, around: &Surroundings<'_, '_>) {
        (self.failures, self.wait) = (self.failures.saturating_add(1), Some(wait));
        let pause_ms = 2_u64.saturating_pow(self.failures).min(PAUSE_MS_MAX);
        self.wake_at = Some(around.turn.instant().plus_ms(pause_ms));
    }
}

impl<'a, 'turn> Surroundings<'a, 'turn> {
    /// `None` if the table was dropped.
    pub(super) fn of(
        table: TableId,
        turn: &'a mut Turn<'turn>,
        pacing: &'a Pacing,
        number: &'a mut u64,
    ) -> Option<Self> {
        let record = turn.cluster.consensus.current()?;
        let table = record.table_by_id(table)?;
        Some(Self { record, table, tracking: table.tracking.as_deref()?, turn, pacing, number })
    }

    pub(super) fn lane_of(&self, key: &Key) -> Lane {
        self.tracking.lanes.lane_of(self.record.token(&key.partition))
    }

    /// Gives a task to the coordinator of a key, and returns its number.
    pub(super) fn ask_task(&mut self, table: TableId, key: Key, task: KeyTask) -> u64 {
        let (number, deadline) = (self.draw_number(), self.turn.instant().plus_ms(ANSWER_MS));
        let request = OwnRequest { table, key, deadline, action: OwnAction::Task(task) };
        self.turn.outbox.ask_own(Job::Sweep, number, request);
        number
    }

    /// Sends each of these members its question, unless one of them cannot be reached.
    fn ask_members(&mut self, questions: BTreeMap<NodeId, SweepQuestion>) -> Result<Asked, Wait> {
        if let Some(wait) = self.absent(questions.keys().copied()) {
            return Err(wait);
        }
        let (number, silent) = (self.draw_number(), questions.keys().copied().collect());
        for (node, question) in questions {
            send(node, number, Box::new(question), self.turn);
        }
        Ok(Asked { number, at: self.turn.instant(), silent })
    }

    /// The members that were not declared dead. What a dead one holds is never copied.
    fn members(&self) -> impl Iterator<Item = NodeId> + use<'a> {
        let record = self.record;
        record.members.iter().map(|member| member.id).filter(move |node| !record.is_dead(*node))
    }

    /// The wait for those of these members that cannot be reached, if there are any.
    fn absent(&self, nodes: impl Iterator<Item = NodeId>) -> Option<Wait> {
        let absent: Vec<NodeId> =
            nodes.filter(|node| !self.turn.cluster.is_reachable(*node)).collect();
        (!absent.is_empty()).then_some(Wait::Members(absent))
    }

    /// A number that this node has not used, also before its last start: hybrid time never goes back.
    fn draw_number(&mut self) -> u64 {
        *self.number = self.turn.time().0.max(*self.number + 1);
        *self.number
    }
}
