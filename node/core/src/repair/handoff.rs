//! Hinted handoff: replicas that missed writes receive them as soon as they can be reached again (Dynamo, section
//! 4.6).
//!
//! There is a queue of hints for each target node and kind of hint ([`super::hints`]). It is delivered in passes, the
//! oldest hints first:
//! 1. Read a batch of hints from the store, and decide for each whether it is delivered, dropped or kept
//!    (`judgement`).
//! 2. Read what the keys of these hints hold at this moment, and send it (`sending`), in as many messages at a time as the
//!    round trip requires (`repair::window`). Because the present state of a key is sent, a delivery is never stale.
//! 3. Delete the hints whose rows are durable at the target, or that were dropped for a counted reason
//!    ([`super::hints::DropReason`]). All other hints stay in the queue for a later pass.
//!
//! The hints in the store are the only lasting state, so either node may crash at any moment. At worst a row is
//! merged twice, which changes nothing.
//!
//! Writes that this node stores in place of a primary (stand-ins) are delivered in the same way, from a queue of
//! their own. They never expire. A stand-in is deleted together with its hint, unless the key was written again after
//! it had been read. If the primary is no owner any more, the present owners get the stand-in (`judgement`).
//!
//! Deliveries have a rate limit like that of exchanges ([`super::anti_entropy`]): lower while clients are active on
//! either side, unless this node is about to stop. Those to other datacenters share the limit of all repair traffic
//! there, if datacenters count separately. Nothing is sent to a target that seems to be down. Then the queue
//! is read only when its oldest hint may have expired.

mod delivery;
mod judgement;
mod pass;
mod sending;

use std::collections::{BTreeMap, VecDeque};

use quoit_ring::{HybridTime, NodeId, Placement};
use quoit_storage::layout::{HintKind, StoredKey};
use quoit_storage::store::{self, Hint};

use self::delivery::{BACK_OFF_MS, Delivery, State};
use self::judgement::{Judgement, hint_age_left_ms, is_read_without_target, judge};
use self::pass::{Group, Pass, Step};
use super::anti_entropy::{ROWS_MAX, TokenBucket};
use super::hints::{DropReason, HintQueue, Hints};
use crate::config::CoreConfig;
use crate::event::{CoreTask, StorageRequest};
use crate::shard::dots::Dots;
use crate::shard::pacing::Pacing;
use crate::shard::share::Work;
use crate::time::Instant;
use crate::turn::Turn;

/// Maximum number of hints that a pass reads, for each job of the window. A pass ends with an idle round trip.
const PASS_HINTS_MAX: usize = 256;
/// How long a pass waits before it checks again whether the storage worker has room, in milliseconds.
const FULL_MS: u64 = 50;
/// Shortest and longest pause between two looks for expired hints of a target that is down, in milliseconds.
const EXPIRY_MS: (u64, u64) = (1_000, 60_000);

/// The deliveries of all hint queues of this node.
pub(crate) struct Handoff {
    deliveries: BTreeMap<HintQueue, Delivery>,
    /// Number of the last message. The first number is random, because a peer may still answer messages that this
    /// node sent before it restarted.
    next: u64,
    bucket: TokenBucket,
    /// Whether the node is about to stop: then deliveries do not slow down for clients.
    is_stopping: bool,
    wake: Option<Instant>,
}

impl Handoff {
    pub(crate) fn new(config: &CoreConfig, first: u64, now: Instant) -> Self {
        Self {
            deliveries: BTreeMap::new(),
            next: first,
            bucket: TokenBucket::new(config, now),
            is_stopping: false,
            wake: Some(now),
        }
    }

    /// When [`Handoff::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.wake
    }

    /// Hints of a queue that were delivered per second, measured over the last period.
    pub(crate) fn rate(&self, queue: HintQueue) -> u64 {
        self.deliveries.get(&queue).map_or(0, |delivery| delivery.rate.last)
    }

    /// The node is about to stop. What it holds for reachable nodes is delivered at the full rate, because nobody can
    /// read it afterwards.
    pub(crate) fn on_stopping(&mut self) {
        self.is_stopping = true;
        for delivery in self.deliveries.values_mut() {
            delivery.reset_back_off(Instant::default());
        }
        self.wake = Some(Instant::default());
    }

    /// A node has become reachable: its hints are delivered at once.
    pub(crate) fn on_alive(&mut self, node: NodeId, now: Instant) {
        for (_, delivery) in self.deliveries.iter_mut().filter(|((_, target), _)| *target == node) {
            delivery.reset_back_off(now);
            self.wake = Some(now);
        }
    }

    /// Advances all deliveries and saves changes of hints.
    pub(crate) fn on_deadline(
        &mut self,
        turn: &mut Turn<'_>,
        dots: &mut Dots,
        hints: &mut Hints,
        pacing: &mut Pacing,
    ) {
        self.wake = None;
        for queue in hints.saved_queues() {
            if let Some(at) = self.advance(queue, turn, hints, pacing) {
                self.wake_at(at);
            }
        }
        hints.save(turn, dots);
        for hint in hints.take_kept() {
            let delivery = self.deliveries.entry((hint.kind, hint.target));
            let delivery = delivery.or_insert_with(|| Delivery::new(turn.instant()));
            delivery.first_kept = delivery.first_kept.into_iter().chain([hint.time]).min();
            self.wake_at(turn.instant());
        }
        if let Some(at) = hints.save_at() {
            self.wake_at(at);
        }
    }

    /// Makes sure that [`Handoff::on_deadline`] is called by `at`, for example to save hints.
    pub(crate) fn wake_at(&mut self, at: Instant) {
        self.wake = self.wake.into_iter().chain([at]).min();
    }

    /// Advances the delivery of one queue. Returns when to call again if no event comes before.
    fn advance(
        &mut self,
        queue: HintQueue,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
        pacing: &mut Pacing,
    ) -> Option<Instant> {
        let (now, (kind, id)) = (turn.instant(), queue);
        let delivery = self.deliveries.entry(queue).or_insert_with(|| Delivery::new(now));
        delivery.rate.turn_over(now);
        match &mut delivery.state {
            State::Idle if delivery.not_before > now => Some(delivery.not_before),
            State::Idle => {
                let is_up = turn.cluster.liveness.is_up(id);
                if is_up && turn.is_storage_full() {
                    return Some(now.plus_ms(FULL_MS));
                }
                let wait_ms = hint_age_left_ms(kind, hints.saved_figures(queue).oldest, turn);
                // Nothing can be delivered to a target that is down. Its queue is read only to drop hints that have
                // expired, or references to a node that is no member any more.
                if !is_up
                    && turn.cluster.is_member(id)
                    && wait_ms > 0
                    && !is_read_without_target(queue, turn.cluster)
                {
                    return Some(now.plus_ms(wait_ms.clamp(EXPIRY_MS.0, EXPIRY_MS.1)));
                }
                delivery.state = State::Reading;
                let window = delivery.round_trip.window(self.bucket.rate(false), id, turn.cluster);
                let request = StorageRequest::NextHints {
                    queue,
                    from: delivery.from,
                    count_max: PASS_HINTS_MAX * window.jobs,
                };
                turn.outbox.ask_storage_for_core(CoreTask::NextHints { queue }, request);
                None
            }
            State::Passing(pass) => {
                let mut until = pass.sent.values().map(|sent| sent.until).min();
                if until.take_if(|until| *until <= now).is_some() {
                    pass.fail(hints);
                }
                match pass.step {
                    Step::Next => self
                        .continue_pass(queue, turn, hints, pacing)
                        .into_iter()
                        .chain(until)
                        .min(),
                    Step::Reading | Step::Storing { .. } => None,
                }
            }
            State::Deleting if !hints.is_deleting(queue) => {
                delivery.state = State::Idle;
                Some(now)
            }
            State::Reading | State::Deleting => None,
        }
    }

    /// Handles the next hints of a queue, and begins a pass with them.
    pub(crate) fn on_hints(
        &mut self,
        queue: HintQueue,
        read: store::Hints,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
    ) {
        let now = turn.instant();
        self.wake = Some(now);
        let delivery = self.deliveries.entry(queue).or_insert_with(|| Delivery::new(now));
        let store::Hints { hints: batch, broken } = read;
        let Some(last) = batch.last().map(|hint| hint.time) else {
            return Self::on_end_of_queue(delivery, queue, broken, turn, hints);
        };
        let first =
            delivery.first_kept.into_iter().chain(batch.first().map(|hint| hint.time)).min();
        hints.set_oldest(queue, first.unwrap_or(last));
        let mut pass = Pass { last, ..Pass::default() };
        let mut groups: BTreeMap<(Placement, NodeId), VecDeque<Hint>> = BTreeMap::new();
        for hint in batch {
            match judge(&hint, turn) {
                _ if !hints.may_read(&hint) => pass.keep(&hint),
                Judgement::Drop(reason) => {
                    hints.before_read(&hint);
                    pass.drop_hint(reason, hint, turn, hints);
                }
                Judgement::Keep => pass.keep(&hint),
                Judgement::Deliver { placement, to } => {
                    groups.entry((placement, to)).or_default().push_back(hint);
                }
            }
        }
        let group = |((placement, to), hints)| Group { placement, to, hints };
        pass.groups = groups.into_iter().map(group).collect();
        delivery.state = State::Passing(Box::new(pass));
    }

    /// There are no more hints after those of the last pass: the next pass begins at the front of the queue.
    fn on_end_of_queue(
        delivery: &mut Delivery,
        queue: HintQueue,
        broken: bool,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
    ) {
        delivery.state = State::Idle;
        match delivery.first_kept.take() {
            Some(first) => {
                // Some hints were kept. Each time that this happens the pause before the next pass doubles.
                delivery.from = first;
                delivery.back_off(turn.instant());
            }
            None if broken && queue.0 == HintKind::StandIn => {
                // Some stand-ins cannot be read at the moment. They are data and are never given up.
                delivery.from = HybridTime::ZERO;
                delivery.back_off(turn.instant());
            }
            None if delivery.from > HybridTime::ZERO && !broken => delivery.from = HybridTime::ZERO,
            None => {
                // The queue was read from its front and is empty, or what is left of it cannot be read. Hints that
                // are still counted are lost. It is unknown which ones these were.
                let lost = hints.clear_queue(queue);
                turn.observer.counters.hints.drop_for(DropReason::Unreadable, lost);
                delivery.from = hints.time_after_all();
            }
        }
    }

    /// Delivers the next hints of a pass, or ends the pass. Returns when to call again if no event comes before.
    fn continue_pass(
        &mut self,
        queue: HintQueue,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
        pacing: &mut Pacing,
    ) -> Option<Instant> {
        let (now, (kind, id)) = (turn.instant(), queue);
        let delivery = self.deliveries.get_mut(&queue).expect("it is advanced");
        let is_busy =
            !self.is_stopping && (pacing.foreground.is_busy(now) || delivery.busy_until > now);
        let State::Passing(pass) = &mut delivery.state else { return None };
        if let Some(Group { to, .. }) = pass.groups.front()
            && *to != turn.own()
            && !turn.cluster.liveness.is_up(*to)
        {
            pass.fail(hints);
        }
        if pass.groups.is_empty() && pass.sent.is_empty() {
            self.end_pass(queue, turn, hints);
            return None;
        }
        let to = pass.groups.front()?.to;
        let window = delivery.round_trip.window(self.bucket.rate(is_busy), to, turn.cluster);
        if pass.sent_bytes() >= window.bytes {
            return None;
        }
        let mut ready_at = self.bucket.ready_at(is_busy, now);
        if is_busy {
            ready_at = ready_at.max(pacing.share.ready_at(Work::Hints, now));
        }
        ready_at = ready_at.max(pacing.distance_ready_at(to, turn));
        if ready_at > now {
            return Some(ready_at);
        }
        if turn.is_storage_full() {
            return Some(now.plus_ms(FULL_MS));
        }
        if kind == HintKind::StandIn && !pass.skip_changing(hints) {
            return Some(now);
        }
        let batch = pass.groups.front()?.hints.iter().take(ROWS_MAX);
        let keys: Vec<StoredKey> = batch.clone().map(|hint| hint.key.clone()).collect();
        // The row that is read now may lack writes that come later. So from now on such a write gets a hint of its
        // own.
        for hint in batch.filter(|hint| !pass.relayed.contains_key(*hint)) {
            hints.before_read(hint);
        }
        pass.step = Step::Reading;
        let bytes_max = window.message_bytes(1);
        let stand_in_for = (kind == HintKind::StandIn).then_some(id);
        let request = StorageRequest::Gather { stand_in_for, keys, bytes_max };
        turn.outbox.ask_storage_for_core(CoreTask::Handoff { queue }, request);
        None
    }

    /// Ends a pass, and has its delivered and dropped hints deleted.
    fn end_pass(&mut self, queue: HintQueue, turn: &Turn<'_>, hints: &mut Hints) {
        let now = turn.instant();
        self.wake = Some(now);
        let delivery = self.deliveries.get_mut(&queue).expect("it is advanced");
        let State::Passing(pass) = std::mem::replace(&mut delivery.state, State::Idle) else {
            return;
        };
        let Pass { delivered, dropped, last, first_kept, has_failed, .. } = *pass;
        delivery.first_kept = delivery.first_kept.into_iter().chain(first_kept).min();
        if has_failed {
            // Later hints would probably fail too: back off, then restart at the first undelivered one.
            delivery.from = delivery.first_kept.take().unwrap_or(delivery.from);
            delivery.back_off(now);
        } else {
            // The next pass continues after this one. Kept hints are tried again once the end of the queue was
            // reached.
            delivery.from = last.next().unwrap_or(last);
            if first_kept.is_none() {
                delivery.back_off_ms = BACK_OFF_MS.0;
            }
        }
        if !delivered.is_empty() || !dropped.is_empty() {
            delivery.state = State::Deleting;
            hints.delete(delivered, dropped);
        }
    }

    /// Changes of hints were saved, or could not be saved.
    pub(crate) fn on_saved(
        &mut self,
        result: Result<(), String>,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
    ) {
        self.wake = Some(turn.instant());
        let (delivered, dropped) = hints.on_saved(result, turn.instant());
        let counters = &mut turn.observer.counters.hints;
        counters.delivered += delivered;
        dropped.into_iter().for_each(|reason| counters.drop_for(reason, 1));
    }

    /// The connection to a node was lost. Its answers will not come any more, so the passes that wait for one fail.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId, turn: &Turn<'_>, hints: &mut Hints) {
        for pass in self.deliveries.values_mut().filter_map(Delivery::pass) {
            if pass.sent.values().any(|sent| sent.to == node) {
                pass.fail(hints);
                self.wake = Some(turn.instant());
            }
        }
    }
}
