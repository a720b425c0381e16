//! The attempts of a round: begins them, decides whether another one follows, and refuses requests if none does.

use quoit_protocol::{Failure, FailureCode};
use quoit_ring::{HybridTime, Level, NodeId, Table};
use quoit_storage::version::Dot;
use smallvec::SmallVec;

use super::super::OTHER_RECORD_MS;
use super::{
    ATTEMPTS_MAX, AttemptState, LEASE_WAIT_MS, PAUSE_MS_MAX, RegisterOperation, RegisterRequest,
    SLOW_PAUSE_MS_MAX, Step, WaitingRequest, YIELD_MS,
};
use crate::admission;
use crate::coordinator::too_few_answers;
use crate::membership::rebuild_tally;
use crate::messages::operation::{Progress, not_done};
use crate::messages::peer::PeerHead;
use crate::shard::register_keys::{LentToRound, RegisterKeys};
use crate::turn::Turn;

/// The longest time for which [`RegisterOperation::repeat_unless_queued`] puts off the next attempt.
const QUEUED_MS_MAX: u64 = 750;

/// The first step of an attempt.
enum Opening {
    /// It asks for promises, which bring the latest state.
    Promises,
    /// It continues from the state for which the replicas have reserved the key (`reserving`).
    Reserved,
    /// It writes an entry of an index under this ballot (`dated`).
    Dated(Dot),
    /// It replaces whatever state there is (`blind`).
    Blind,
}

impl RegisterOperation {
    /// Begins an attempt under the record in force: draws a ballot, and takes the first step.
    pub(super) fn begin_attempt(
        &mut self,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        let (routing, tally) = match admission::reroute(self.routing, Level::Quorum, turn.cluster) {
            Ok(present) => present,
            Err(failure) => return self.refuse_all(&failure, turn),
        };
        let is_rebuild = |it: &WaitingRequest| it.request.is_rebuild();
        let replica_count = tally.replica_count();
        let tally = match self.requests.iter().all(is_rebuild) {
            true => rebuild_tally(&self.stored_key, tally, turn.cluster),
            false => tally,
        };
        self.has_all_replicas = tally.replica_count() == replica_count;
        let own = turn.own();
        // The owners may have changed since the last attempt. A learner is not in the old list, and coordinates no
        // round.
        if !tally.old_list().any(|node| node == own) {
            let reason = "the owners of the key have changed: ask for the cluster record";
            return self.refuse_all(&not_done(FailureCode::WrongConfiguration, reason), turn);
        }
        if let Some(failure) = turn.cluster.lag_refusal(tally.old_list(), turn.instant())
            && !self.leave_to_others(&failure, turn)
        {
            return Progress::Done;
        }
        (self.routing, self.tally) = (routing, tally);
        self.epoch = turn.cluster.consensus.epoch();
        let tables = turn.cluster.consensus.current().zip(self.table(turn));
        if tables.is_some_and(|(_, table)| table.is_kept()) && !self.end_requests_of_clients(turn) {
            return Progress::Done;
        }
        self.is_tracked = tables.is_some_and(|(_, table)| table.is_tracked());
        (self.wake_at, self.patience_ends, self.is_patient) = (None, None, true);
        let obeying = tables.filter(|(record, table)| record.obeys_holds(table));
        if let Some((_, table)) = obeying.filter(|(record, table)| record.is_held(table.id)) {
            let trouble = match table.names_data() {
                true => "writes of objects and flushes of volumes wait for a snapshot",
                false => "transactions wait for a snapshot, or for the drop of a table",
            };
            self.trouble = Some(trouble.to_owned());
            self.step = Step::Hold;
            return Progress::Continue;
        }
        let reachable = || self.tally.nodes().filter(|node| turn.cluster.is_reachable(*node));
        if !self.tally.can_reach(reachable()) {
            let reachable = self.tally.count_nodes(reachable());
            let replicas = self.tally.replica_count();
            self.trouble = Some(format!("only {reachable} of {replicas} can be reached"));
            return self.give_up(turn, lent);
        }
        if !self.end_fenced_attempts(&mut lent.register_keys.fences, turn) {
            return Progress::Done;
        }
        if self.attempt > ATTEMPTS_MAX {
            let reason =
                "other nodes coordinate the same key, and have interrupted each attempt: try again";
            return self.refuse_all(&not_done(FailureCode::Unavailable, reason), turn);
        }
        if self.waits_for_blind_attempts(turn) {
            return Progress::Continue;
        }
        if let Some(history) = tables.and_then(|(_, table)| table.history()) {
            // The cut times of this round are after this time, and never after its ballot.
            turn.outbox.clock.observe(HybridTime::at(history.closed).plus_ms(1));
        }
        // A replica promises each ballot only once, so each attempt needs a new ballot.
        for waiting in &mut self.requests {
            let Ok(dot) = lent.dots.draw(self.routing.vnode, None, turn) else {
                (self.step, self.wake_at) =
                    (Step::Lease, Some(turn.instant().plus_ms(LEASE_WAIT_MS)));
                return Progress::Continue;
            };
            waiting.dot = dot;
            self.ballot = dot;
        }
        self.attempt += 1;
        self.attempt_began = turn.instant();
        turn.observer.counters.round_attempts += 1;
        self.present = AttemptState::default();
        // Without promises, a coordinator that has not learnt of a hold could store a commit or a manifest in its own replica.
        if obeying.is_some() {
            return self.ask_for_promises(turn, lent);
        }
        let reserved = self.take_reserved(lent.register_keys);
        let date = self.date_as_ballot(turn);
        match self.opening(reserved.is_some(), date, turn, lent.register_keys) {
            Opening::Dated(ballot) => {
                (self.ballot, self.requests[0].dot) = (ballot, ballot);
                self.carry_out(None, turn, lent)
            }
            Opening::Reserved | Opening::Blind
                if self.may_skip_promises(&mut lent.register_keys.fences, turn) =>
            {
                self.carry_out(reserved.as_ref(), turn, lent)
            }
            Opening::Reserved | Opening::Blind | Opening::Promises => {
                self.ask_for_promises(turn, lent)
            }
        }
    }

    /// How this attempt may begin.
    fn opening(
        &self,
        is_reserved: bool,
        date: Option<Dot>,
        turn: &Turn<'_>,
        register_keys: &RegisterKeys,
    ) -> Opening {
        if is_reserved {
            return Opening::Reserved;
        }
        let opening = date.map(Opening::Dated).or(self.is_blind().then_some(Opening::Blind));
        opening.filter(|_| !self.takes_two_steps(turn, register_keys)).unwrap_or(Opening::Promises)
    }

    /// The key's table. A new version of the record ends the attempt, so this is the table under which the attempt began.
    pub(super) fn table<'a>(&self, turn: &Turn<'a>) -> Option<&'a Table> {
        turn.cluster.table(self.routing.table)
    }

    /// Whether plain writes ask for promises too, in order to continue the list of changes.
    pub(super) fn takes_two_steps(&self, turn: &Turn<'_>, register_keys: &RegisterKeys) -> bool {
        let Some(record) = turn.cluster.consensus.current() else { return false };
        !self.is_list_lost
            && register_keys.two_step.contains(&self.stored_key, record, turn.instant())
    }

    /// Decides how the present step goes on, after every answer.
    pub(super) fn conclude(&mut self, turn: &mut Turn<'_>, lent: &mut LentToRound<'_>) -> Progress {
        if self.step == Step::Promises
            && let Some((node, floor, set)) =
                self.present.abridged.take(self.present.first_promised.iter(), &self.tally)
        {
            return match set {
                Some(set) => self.on_promised(node, (set, Vec::new()), floor, turn, lent),
                // A replica promises each ballot once. Later attempts ask all replicas for whole states.
                None => self.begin_attempt(turn, lent),
            };
        }
        if self.step == Step::Promises
            && self.has_spared()
            && !(self.is_patient && self.tally.can_reach(self.promising()))
        {
            self.ask_unasked(&[], turn);
        }
        let is_reached = self.tally.is_reached();
        match self.step {
            Step::Lease | Step::Pause | Step::Hold => Progress::Continue,
            Step::Promises if is_reached => self.on_majority_promised(turn, lent),
            Step::Acceptance if is_reached && self.present.is_settling => {
                self.settled = Some(self.ballot);
                self.begin_attempt(turn, lent)
            }
            Step::Acceptance if is_reached => self.answer_all(turn, lent.hints, lent.register_keys),
            Step::Promises | Step::Acceptance if self.tally.can_be_reached() => Progress::Continue,
            // No majority can promise any more. But a rebuild needs only half of the replicas, so the round goes on
            // with the promises that it has, or waits for those that may still come.
            Step::Promises if self.can_rebuild_from(self.promised(), turn) => {
                self.rebuild_from_promised(turn, lent)
            }
            Step::Promises if self.can_rebuild_from(self.promising(), turn) => Progress::Continue,
            Step::Promises | Step::Acceptance => self.repeat(turn, lent),
        }
    }

    /// The replicas that can be reached and were not asked in this step, without those in `spared`. The caller sends each
    /// of them the request of the present step.
    pub(super) fn ask_replicas(
        &mut self,
        spared: &[NodeId],
        turn: &Turn<'_>,
    ) -> SmallVec<[NodeId; 3]> {
        let is_due = |node: &NodeId| self.tally.is_unasked(*node) && !spared.contains(node);
        let replicas = self.tally.primaries().filter(is_due);
        let (reachable, others): (SmallVec<_>, SmallVec<_>) =
            replicas.partition(|node| turn.cluster.is_reachable(*node));
        reachable.iter().for_each(|node| self.tally.ask(*node));
        others.iter().for_each(|node| self.tally.refuse(*node));
        reachable
    }

    /// The common fields of a message to a replica. The replica may answer until the last deadline of any request.
    pub(super) fn head(&self, turn: &Turn<'_>) -> PeerHead {
        let deadlines = self.requests.iter().map(|waiting| waiting.request.deadline);
        let last = deadlines.max().unwrap_or_default();
        self.routing.head(turn.time(), turn.instant(), last)
    }

    /// Waits only a little longer for replicas that have not answered, because another attempt may succeed without them.
    /// Each attempt waits longer than the one before: otherwise replicas with slow disks would never be in time.
    pub(super) fn limit_wait(&mut self, turn: &Turn<'_>) {
        let patience_ms = u64::from(self.attempt) * turn.cluster.patience_ms(&self.tally);
        self.wake_at.get_or_insert(turn.instant().plus_ms(patience_ms));
    }

    /// The time of [`Self::limit_wait`] is over. While a replica follows another record and this node's own disk has not answered, the
    /// disks are busy. A new attempt would queue behind this one, and all rounds together would keep the disks from ever catching up.
    pub(super) fn repeat_unless_queued(
        &mut self,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        let waited_ms = turn.instant().ms_since(self.attempt_began);
        let is_queued = self.present.is_other_record && self.tally.is_waiting(turn.own());
        if !is_queued || waited_ms >= QUEUED_MS_MAX {
            return self.repeat(turn, lent);
        }
        self.wake_at = Some(turn.instant().plus_ms(waited_ms.max(1)));
        Progress::Continue
    }

    /// Begins another attempt after a pause, because too many replicas have refused this one. Gives up if another attempt
    /// would not help. The random pause lets one of two competing coordinators finish.
    pub(super) fn repeat(&mut self, turn: &mut Turn<'_>, lent: &mut LentToRound<'_>) -> Progress {
        // Four causes are temporary: a higher ballot, another version of the record, a lost connection, and an intent.
        let may_succeed = self.present.older > HybridTime::ZERO
            || self.present.is_other_record
            || self.present.has_lost_peer
            || self.present.has_met_intent;
        if !may_succeed || self.attempt >= ATTEMPTS_MAX {
            return self.give_up(turn, lent);
        }
        if self.present.older > HybridTime::ZERO {
            turn.observer.counters.older += 1;
            // The next ballot is drawn from this clock, so it will be above the ballot that has caused the refusal.
            turn.outbox.clock.observe(self.present.older);
        }
        let pause_ms = match self.present.is_other_record {
            true => OTHER_RECORD_MS,
            false => {
                let longest_ms = self.longest_pause_ms(turn);
                lent.dots.draw_pause_ms(longest_ms)
            }
        };
        self.pause_ms_max = (2 * self.pause_ms_max).min(PAUSE_MS_MAX);
        (self.step, self.patience_ends) = (Step::Pause, None);
        self.wake_at = Some(turn.instant().plus_ms(pause_ms));
        Progress::Continue
    }

    /// Longest pause before the next attempt.
    ///
    /// One of several competing coordinators can finish only if the others pause for longer than its attempt takes. That
    /// depends on distances, disks and the size of the state. So the pauses grow with the time after which this attempt was
    /// refused, which is half the time of a whole attempt if the first of the two steps was refused. Within a datacenter,
    /// the first refusal does not count: it mostly comes from the reservation of a coordinator that has failed.
    fn longest_pause_ms(&self, turn: &Turn<'_>) -> u64 {
        let rivals_ms = if turn.cluster.needs_far_nodes(&self.tally) {
            self.pause_ms_max.saturating_mul(2 * turn.instant().ms_since(self.attempt_began).max(1))
        } else if self.interruptions > 1 && self.present.older > HybridTime::ZERO {
            4 * self.interrupted_at.ms_since(self.attempt_began)
        } else {
            0
        };
        rivals_ms.clamp(self.pause_ms_max, SLOW_PAUSE_MS_MAX)
    }

    /// Ends the round because too few replicas have agreed.
    ///
    /// A replica that has lost the key's value refuses to promise if it is asked for the value. Then only the requests
    /// end that need the value. The others replace it: otherwise the readers of a lost value could keep everybody from
    /// writing a new one. For the same reason, plain writes go on without promises if replicas have lost the key.
    pub(super) fn give_up(&mut self, turn: &mut Turn<'_>, lent: &mut LentToRound<'_>) -> Progress {
        if !self.present.incomplete.is_empty() && !self.return_late_writes(turn) {
            return Progress::Done;
        }
        if !self.present.incomplete.is_empty() && self.is_blind() && !self.is_list_lost {
            self.is_list_lost = true;
            return self.begin_attempt(turn, lent);
        }
        let trouble = self.trouble.take();
        let failure = too_few_answers(&self.tally, "have agreed", trouble, false, turn.cluster);
        // The hybrid time of a node that was once started with a wrong clock may be hours ahead. Other replicas refuse
        // its ballots, so another node has to coordinate.
        let code = match self.ballot.time > turn.cluster.time_bound(turn.now) {
            true => FailureCode::NotServing,
            false => failure.code,
        };
        let failure = Failure { code, ..failure };
        if !self.is_rebuild() {
            for node in &self.present.incomplete {
                turn.outbox.request_rebuild(self.routing, self.key.clone(), *node);
            }
        }
        let is_needing = |waiting: &WaitingRequest| waiting.request.task.needs_value();
        let is_mixed =
            self.requests.iter().any(is_needing) && !self.requests.iter().all(is_needing);
        if self.present.incomplete.is_empty() || !is_mixed || self.is_tracked {
            return self.refuse_all(&failure, turn);
        }
        for waiting in self.requests.extract_if(.., |waiting| is_needing(waiting)) {
            waiting.request.refuse(&failure, turn);
        }
        self.wants_values = false;
        self.begin_attempt(turn, lent)
    }

    /// Leaves a rebuild to the others for a random time, if they have interrupted it until its deadline. Each primary that finds the
    /// key different rebuilds it, and their promises keep it different. A new round would begin with short pauses again.
    pub(super) fn yield_late_rebuild(&self, turn: &mut Turn<'_>, lent: &mut LentToRound<'_>) {
        let now = turn.instant();
        let is_late_rebuild =
            |it: &WaitingRequest| it.request.is_rebuild() && it.request.deadline <= now;
        if self.interruptions > 0 && self.requests.iter().any(is_late_rebuild) {
            let for_ms = lent.dots.draw_pause_ms(YIELD_MS * self.tally.replica_count() as u64);
            turn.outbox.yield_rebuild(self.stored_key.clone(), for_ms, now);
        }
    }

    /// Refuses the requests whose deadline has passed. The others stay.
    pub(super) fn refuse_late_requests(&mut self, turn: &mut Turn<'_>) {
        let now = turn.instant();
        let is_late = |waiting: &WaitingRequest| waiting.request.deadline <= now;
        if !self.requests.iter().any(is_late) {
            return;
        }
        let trouble = self.trouble.clone();
        let failure = too_few_answers(&self.tally, "have agreed", trouble, true, turn.cluster);
        for waiting in self.requests.extract_if(.., |waiting| is_late(waiting)) {
            waiting.request.refuse(&failure, turn);
        }
    }

    /// Refuses what clients ask of a table that was dropped, and is only kept for restores. Replicas serve only the rounds of their own
    /// epoch, so no write succeeds there once most of them know of the drop. Returns whether requests are left.
    fn end_requests_of_clients(&mut self, turn: &mut Turn<'_>) -> bool {
        let is_of_client = |it: &mut WaitingRequest| {
            !it.request.is_background()
                && !matches!(it.request.task, super::RegisterTask::Release { .. })
        };
        let failure = not_done(FailureCode::UnknownTable, "the table was dropped meanwhile");
        for waiting in self.requests.extract_if(.., is_of_client) {
            waiting.request.refuse(&failure, turn);
        }
        !self.requests.is_empty()
    }

    /// The lease of hybrid time is not saved yet, so the disk is slow.
    pub(super) fn on_lease_late(&mut self, turn: &mut Turn<'_>) -> Progress {
        let failure =
            not_done(FailureCode::NotServing, "this node waits for its disk: ask another");
        if self.leave_to_others(&failure, turn) { Progress::Continue } else { Progress::Done }
    }

    /// Refuses the requests that another coordinator can carry out. Returns whether requests are left.
    fn leave_to_others(&mut self, failure: &Failure, turn: &mut Turn<'_>) -> bool {
        // Only this round can learn the outcome of a write without an id.
        let stays = |it: &WaitingRequest| {
            matches!(it.request.task, super::RegisterTask::Write(_))
                && it.request.may_be_done
                && it.request.blind_until.is_none()
        };
        for waiting in self.requests.extract_if(.., |it| !stays(it)) {
            waiting.request.refuse(failure, turn);
        }
        !self.requests.is_empty()
    }

    pub(super) fn refuse_all(&mut self, failure: &Failure, turn: &mut Turn<'_>) -> Progress {
        for waiting in std::mem::take(&mut self.requests) {
            waiting.request.refuse(failure, turn);
        }
        Progress::Done
    }
}

impl RegisterRequest {
    /// Refuses the request, and says whether its change may be done.
    pub(crate) fn refuse(&self, failure: &Failure, turn: &mut Turn<'_>) {
        let is_decision = matches!(self.task, super::RegisterTask::Decide(_));
        let unknown = self.may_be_done && (self.task.may_change() || is_decision);
        let consequence = match unknown {
            true => "the outcome is unknown: the change may be done, now or later",
            false => "nothing was changed",
        };
        let message = format!("{}; {consequence}", failure.message);
        turn.refuse(self.origin, Failure { unknown, message, ..failure.clone() });
    }
}
