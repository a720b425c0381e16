//! The second step of an attempt: the replicas accept the new state. Once a majority has, all requests are answered.

use bytes::Bytes;
use quoit_protocol::change::Changed;
use quoit_protocol::edit::{EditVerdict, Edited};
use quoit_protocol::schema::ItemRules;
use quoit_protocol::{ClientResponse, Failure, FailureCode, Got, Written};
use quoit_ring::{ConflictPolicy, HybridTime, NodeId, Table};
use quoit_storage::codec;
use quoit_storage::store::{Change, Mutation};
use quoit_storage::version::{Dot, SiblingSet};
use smallvec::SmallVec;

use super::super::ValueMissing;
use super::compute::{Basis, Bookkeeping, EditReport, NextState, Outcome, Verdict};
use super::{PerRequest, RegisterOperation, RegisterRequest, RegisterTask, Step, WaitingRequest};
use crate::event::{StorageRequest, Tag};
use crate::feed::publisher::full_outbox;
use crate::messages::context;
use crate::messages::operation::{Origin, Progress, not_done};
use crate::messages::peer::{PeerAccept, wire_values};
use crate::repair::hints::Hints;
use crate::replica::ReplicaRequest;
use crate::shard::register_keys::{LentToRound, RegisterKeys};
use crate::shard::states_in_transit::may_be_overtaken;
use crate::time::Instant;
use crate::turn::expiry::{self, rules};
use crate::turn::{Turn, relays};

/// Number of open changes, or of rows of local indexes, beyond which an undecided state must be decided before it gets more.
const UNDECIDED_MAX: usize = 48;

/// What the outcomes of the requests still depend on.
enum Missing {
    /// The out-of-line value of the latest state.
    Value,
    /// The promises of a majority, because the latest state was taken from memory.
    Promises,
    /// The promises of further replicas, which may show that a majority holds the latest state.
    Agreement,
}

impl From<ValueMissing> for Missing {
    fn from(_: ValueMissing) -> Self {
        Self::Value
    }
}

impl RegisterOperation {
    /// Carries out the requests on the latest state, and sends the next one to the replicas. `latest` is `None` if all
    /// requests are plain writes, which need no promises.
    pub(super) fn carry_out(
        &mut self,
        latest: Option<&SiblingSet>,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        if latest.is_some_and(|latest| self.expires_without_lease(latest, turn)) {
            let reason = "the item's time to live is over, but this node has not heard from a majority of the voters, which \
                          may have turned expiry off: try again, and see `quoit status`";
            return self.refuse_all(&not_done(FailureCode::Unavailable, reason), turn);
        }
        if latest.is_some_and(|latest| self.expires_without_promises(latest, turn)) {
            return match self.continues_from_memory() {
                true => self.ask_for_promises(turn, lent),
                false => self.begin_attempt(turn, lent),
            };
        }
        self.present.is_settling =
            latest.is_some_and(|latest| is_crowded(latest) && !self.is_decided(latest));
        let (outcomes, next) = match self.compute(latest, turn) {
            Ok((_, Some(next))) if self.present.is_settling => {
                self.requests.iter_mut().for_each(|waiting| waiting.outcome = None);
                return self.send_state(next, turn, lent);
            }
            Ok(computed) => computed,
            Err(Missing::Value) => return self.ask_for_value(turn, lent),
            Err(Missing::Promises) => return self.ask_for_promises(turn, lent),
            Err(Missing::Agreement) => return self.wait_for_promises(turn),
        };
        // The client begins such a change again. A plain write without promises would cut the list of changes once
        // more, so plain writes of this key take both steps for a while.
        if outcomes.iter().any(|outcome| outcome.verdict == Verdict::Outdated) {
            lent.register_keys.two_step.add(&self.stored_key, turn.now.instant);
        }
        for (waiting, outcome) in self.requests.iter_mut().zip(outcomes) {
            waiting.outcome = Some(outcome);
        }
        self.count_doubts(turn);
        if self.is_tracked {
            self.note_trimmed(latest, lent.back_pressure, turn);
            let written =
                next.as_ref().filter(|_| !self.is_of_job).and_then(|it| it.set.versions().last());
            *turn.outbox.expiring_writes() +=
                usize::from(written.is_some_and(|it| it.expires.is_some()));
            let value = next.as_ref().and_then(|next| next.value.as_ref());
            self.note_events(next.as_ref().map(|next| &next.set).or(latest), value);
        }
        self.absent_under = latest.map_or(HybridTime::ZERO, SiblingSet::absent_under);
        if let Some(state) = next.as_ref().map(|next| &next.set).or(latest) {
            self.report_overdue(state, turn);
            // Releases come first in a round. So the intent that is left is the one that has blocked requests.
            if let Some(intent) = state.intent() {
                self.wait_for(intent, WaitingRequest::is_blocked, turn, lent.register_keys);
                if self.requests.is_empty() {
                    self.keep_reservation(latest);
                    self.remember_reservation(lent.register_keys);
                }
            }
        }
        // These requests end now, whatever the replicas do with the next state.
        let forgotten = self.requests.extract_if(.., |waiting| waiting.is_forgotten()).collect();
        self.answer(forgotten, turn);
        match next {
            _ if self.requests.is_empty() => Progress::Done,
            Some(next) => self.send_state(next, turn, lent),
            None => {
                self.keep_reservation(latest);
                self.answer_all(turn, lent.hints, lent.register_keys)
            }
        }
    }

    /// The times at which the expiry attribute has ended the item or its intent, each with the time of the state. There are none if
    /// the requests do not depend on that.
    fn ends_by_rule(
        &self,
        latest: &SiblingSet,
        turn: &Turn<'_>,
    ) -> impl Iterator<Item = (HybridTime, HybridTime)> {
        let has_rule = || {
            self.table(turn).and_then(|it| it.schema.as_ref()?.expiry_attribute.as_ref()).is_some()
        };
        // Such a write replaces the item, whether that has expired or not.
        let replaces = |it: &WaitingRequest| !it.request.task.needs_value() && !it.may_be_done();
        let intended = latest.intent().and_then(|intent| intent.write.as_ref()?.expires);
        let ends = latest.versions().iter().flat_map(move |version| {
            version.expires.into_iter().chain(intended).map(|end| (end, version.dot.time))
        });
        ends.filter(move |(end, _)| {
            *end <= expiry::corrected_time(turn)
                && has_rule()
                && !self.requests.iter().all(replaces)
        })
    }

    /// Whether the round would delete an item that has expired since this node's lease of the rules ended, and must not. A node
    /// that is cut off serves clients by the rule that it knows. No change of that rule is done while the node can make rounds.
    fn expires_without_lease(&self, latest: &SiblingSet, turn: &Turn<'_>) -> bool {
        let is_background = || self.requests.iter().all(|it| it.request.is_background());
        self.ends_by_rule(latest, turn).any(|(end, written)| {
            rules::lease_ended(turn).is_some_and(|ended| end.max(written).wall() > ended)
                && (is_background() || rules::is_catching_up(turn))
        })
    }

    /// Whether the round would delete an item although no majority has confirmed the rule since the item's end. The other replicas
    /// refuse a state of an outdated record, but this node's replica accepts it, and a later round would continue from it.
    fn expires_without_promises(&self, latest: &SiblingSet, turn: &Turn<'_>) -> bool {
        let began = || turn.cluster.clocks.corrected.read(self.attempt_began.0 / 1_000);
        self.ends_by_rule(latest, turn)
            .any(|(end, _)| self.continues_from_memory() || end > HybridTime::at(began()))
    }

    /// The outcomes of all requests, and the next state. There is none if the requests can be answered at once.
    ///
    /// That is so if they change nothing and a majority holds the latest state. There are two exceptions, in which a
    /// majority must first accept the latest state under the new ballot:
    /// - An earlier attempt has sent a state. This state may still take effect, and would contradict the answers.
    /// - In a joint configuration, a request that only reads may come from the learner. If the learner has promised a
    ///   ballot for the key, it cannot copy the state from an owner any more.
    fn compute(
        &self,
        latest: Option<&SiblingSet>,
        turn: &Turn<'_>,
    ) -> Result<(PerRequest<Outcome>, Option<NextState>), Missing> {
        let version = latest.and_then(|latest| latest.versions().last());
        let value =
            self.present.values.iter().find(|value| version.is_some_and(|it| it.dot == value.dot));
        let table = self.table(turn);
        let tracked = turn.cluster.consensus.current().zip(table);
        let basis = Basis {
            latest,
            value: value.map(|value| value.bytes.clone()),
            ballot: self.ballot,
            token: self.stored_key.token(),
            judged_at: expiry::judging_time(ConflictPolicy::Register, turn),
            wall: turn.now.wall,
            expires: &|expiry| expiry::expires(expiry, turn),
            key: &self.key,
            rules: table
                .and_then(|it| Some(ItemRules::of(it.schema.as_ref()?).with_indexes(it.indexes()))),
            doubts_expiries_after: table.and_then(|it| it.schema.as_ref()?.doubts_expiries_after()),
            is_in_force: &|epoch| epoch == self.epoch && rules::lease_ended(turn).is_none(),
            bookkeeping: tracked.map_or(Bookkeeping::None, |(record, table)| {
                Bookkeeping::of(record, table, &self.key.sort)
            }),
            is_restoring: table.is_some_and(|it| it.running_restore().is_some()),
            floor: self.greatest_floor(),
            is_decided: &|| latest.is_none_or(|latest| self.is_decided(latest)),
            has_calls: self.has_calls(),
            value_bytes_max: turn.cluster.limits().value_bytes_max as usize,
        };
        if self.present.is_settling {
            return Ok((PerRequest::new(), Some(basis.compute(&[])?.next_state(&basis)?)));
        }
        let mut computed = basis.compute(&self.requests)?;
        // To wait is right whether the intent is decided or not.
        let is_blocked = |outcome: &Outcome| outcome.verdict == Verdict::Blocked;
        if computed.outcomes.iter().all(is_blocked) {
            return Ok((computed.outcomes, None));
        }
        if self.continues_from_memory() && !computed.must_be_written(self.ballot) {
            // Another coordinator may have changed the reserved key. Only a new state would show that.
            return Err(Missing::Promises);
        }
        // A change that was found in the latest state is done. Writing the state again under a new ballot would only make
        // it look as if somebody had replaced the result.
        let is_found = |outcome: &Outcome| outcome.made_at.is_some();
        let mut results = self.requests.iter().zip(&computed.outcomes);
        let may_take_effect = self.first_sent.is_some()
            || results.clone().any(|(waiting, it)| waiting.may_be_done() && !is_found(it));
        let may_be_missed = self.tally.is_joint()
            && results.any(|(waiting, it)| !waiting.request.task.may_change() || is_found(it));
        if !computed.must_be_written(self.ballot)
            && !may_be_missed
            && !may_take_effect
            && let Some(latest) = latest
        {
            if self.is_agreed(latest) {
                return Ok((computed.outcomes, None));
            }
            if self.may_become_agreed(latest) {
                return Err(Missing::Agreement);
            }
        }
        let next = computed.next_state(&basis)?;
        Ok((computed.outcomes, Some(next)))
    }

    /// The out-of-line value of the latest state is needed, but this node's own replica does not have it. A replica makes
    /// one promise for each ballot, so another attempt asks all of them for the value.
    fn ask_for_value(&mut self, turn: &mut Turn<'_>, lent: &mut LentToRound<'_>) -> Progress {
        if !self.wants_values {
            self.wants_values = true;
            return self.begin_attempt(turn, lent);
        }
        if self.tally.has_waiting() {
            return Progress::Continue;
        }
        self.trouble = Some("none has sent an intact copy of the value".to_owned());
        self.give_up(turn, lent)
    }

    fn send_state(
        &mut self,
        next: NextState,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        // From here on a single replica may hold the state, and a later round may continue from it. So no failure may
        // report these changes as not done (invariant 7).
        for waiting in &mut self.requests {
            waiting.note_sent(self.ballot);
        }
        self.first_sent.get_or_insert(self.ballot.time);
        self.step = Step::Acceptance;
        (self.wake_at, self.patience_ends) = (None, None);
        // The promises do not count as acceptances. Any majority may accept, also with replicas that have not promised.
        self.tally.restart();
        let (set, values) = (codec::encode(&next.set), wire_values(next.value.clone()));
        let may_have_intent = self.table(turn).is_some_and(Table::has_transactions);
        self.present.may_meet_intent = may_have_intent && next.set.may_be_blind();
        let reserved_until =
            self.reserve(&set, next.set.intent().is_some(), turn, lent.register_keys);
        self.may_be_overtaken = may_be_overtaken(set.len(), next.value.is_some(), turn.cluster);
        let mut nodes = self.ask_replicas(&[], turn);
        let (head, epoch, key) = (self.head(turn), self.epoch, self.key.clone());
        // Under the attempt's own record, `replica::admit` cannot refuse. So this node's replica gets the state without
        // decoding it.
        if epoch == turn.cluster.consensus.epoch() && turn.cluster.continuity.is_confirmed() {
            nodes.retain(|node| *node != turn.own());
            let until = turn.instant().plus_ms(u64::from(head.deadline_ms));
            self.accept_locally(next, reserved_until, until, turn);
        }
        let asked: SmallVec<[_; 3]> =
            nodes.into_iter().map(|node| (node, self.id.request(self.slot(node)))).collect();
        let accept = PeerAccept { head, epoch, key, set, values, reserved_until };
        relays::ask_all(&asked, ReplicaRequest::Accept(accept), turn);
        self.conclude(turn, lent)
    }

    /// Asks this node's own replica to accept the next state. The storage worker drops the request after `until`.
    fn accept_locally(
        &self,
        next: NextState,
        reserved_until: Option<HybridTime>,
        until: Instant,
        turn: &mut Turn<'_>,
    ) {
        let mutation = Box::new(Mutation {
            key: self.stored_key.clone(),
            placement: self.routing.placement,
            policy: ConflictPolicy::Register,
            change: Change::Merge { set: next.set, rebuild: false, authority: None },
            values: next.value.into_iter().collect(),
        });
        // A coordinator is in the old list of a joint configuration, so it is no learner.
        let may_have_intent = self.present.may_meet_intent;
        let request =
            StorageRequest::Accept { mutation, reserved_until, learns: false, may_have_intent };
        let tag = Tag::Operation(self.id.request(self.slot(turn.own())));
        turn.outbox.ask_storage(tag, request, until);
    }

    /// Answers all requests: a majority holds the state from which the outcomes follow.
    pub(super) fn answer_all(
        &mut self,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
        register_keys: &mut RegisterKeys,
    ) -> Progress {
        // Only now is the state known to be on a majority, so only now may the next round continue from it.
        self.remember_reservation(register_keys);
        self.offer_events(turn);
        let requests = std::mem::take(&mut self.requests);
        if requests.iter().any(|it| it.request.origin != Origin::Nobody && !it.request.is_task) {
            let is_write = requests.iter().any(|waiting| waiting.request.task.may_change());
            turn.observer.slow_keys.note(&self.stored_key, is_write, self.began, turn.now.instant);
        }
        self.answer(requests, turn);
        if self.step == Step::Promises {
            // Nothing is written that would make the key complete again at these replicas.
            for node in std::mem::take(&mut self.present.incomplete) {
                turn.outbox.request_rebuild(self.routing, self.key.clone(), node);
            }
            return Progress::Done;
        }
        self.note_states_in_transit(turn, register_keys);
        // A hint delivers what this replica holds, so the state must be durable here first.
        if self.tally.has_counted(turn.own()) {
            let replicas = self.tally.old_list();
            let missed: Vec<_> =
                replicas.filter(|node| !turn.cluster.is_reachable(*node)).collect();
            missed.into_iter().for_each(|node| hints.note_missed(node, &self.stored_key, turn));
        }
        Progress::Done
    }

    fn remember_reservation(&mut self, register_keys: &mut RegisterKeys) {
        if let Some(reserved) = self.present.reserving.take() {
            register_keys.remember_reserved(&self.stored_key, reserved);
        }
    }

    /// The context of the key with this version.
    pub(super) fn context_of(&self, version: Option<Dot>, turn: &Turn<'_>) -> Bytes {
        let seen = context::of_register(version, self.greatest_floor().max(self.absent_under));
        turn.cluster.seal_context(&self.stored_key, &seen)
    }

    /// Notes the replicas that have not answered the accepted state yet, so that the next round does not overtake it.
    fn note_states_in_transit(&self, turn: &Turn<'_>, register_keys: &mut RegisterKeys) {
        let (own, now) = (turn.own(), turn.instant());
        let is_open = |node: &NodeId| *node != own && self.tally.is_waiting(*node);
        for node in self.tally.nodes().filter(|node| self.may_be_overtaken && is_open(node)) {
            let request = self.id.request(self.slot(node));
            register_keys.in_transit.add(request, &self.stored_key, node, now);
        }
    }

    fn answer(&self, requests: Vec<WaitingRequest>, turn: &mut Turn<'_>) {
        for WaitingRequest { request, outcome, .. } in requests {
            let outcome = outcome.expect("each request of a round has an outcome");
            if request.is_task && matches!(outcome.verdict, Verdict::Done | Verdict::ConditionFalse)
            {
                turn.report(request.origin, Box::new(self.task_done(&request, outcome, turn)));
                continue;
            }
            let response = self.response(&request, outcome, turn);
            turn.reply(request.origin, response);
        }
    }

    fn response(
        &self,
        request: &RegisterRequest,
        outcome: Outcome,
        turn: &mut Turn<'_>,
    ) -> ClientResponse {
        let Outcome { verdict, value, version, edit, reason, .. } = outcome;
        let is_done = match verdict {
            Verdict::Done => true,
            Verdict::ConditionFalse | Verdict::Unfit => false,
            Verdict::Blocked => unreachable!("blocked requests leave their round"),
            Verdict::NotNumber => {
                let reason = "nothing was added: the key does not hold a whole number of 64 bits, written as \
                              digits without spaces or a line break";
                return not_done(FailureCode::Invalid, reason).into();
            }
            Verdict::SumTooLarge => {
                let reason = "the sum does not fit into 64 bits, so nothing was added";
                return not_done(FailureCode::Invalid, reason).into();
            }
            Verdict::Untrackable => {
                return not_done(FailureCode::Invalid, reason.unwrap_or_default()).into();
            }
            Verdict::OutboxFull => {
                let failure = match self.lane(turn) {
                    Some(lane) => full_outbox(lane, &self.present.events, turn),
                    None => not_done(FailureCode::UnknownTable, "the table was dropped meanwhile"),
                };
                // An earlier attempt may still make the change, because no state lists this refusal.
                return Failure { unknown: request.may_be_done, ..failure }.into();
            }
            Verdict::Forgotten => {
                let reason = "it is unknown whether an earlier attempt has made the change: the key \
                              was written since, and does not list its earlier changes any more";
                let failure = not_done(FailureCode::Invalid, reason);
                return Failure { unknown: true, ..failure }.into();
            }
            Verdict::Outdated => {
                let reason = "the key was written since the client has begun this change, and does \
                              not list its earlier changes any more: send the change with a new id";
                return not_done(FailureCode::Conflict, reason).into();
            }
        };
        let dot = version.map_or((0, HybridTime::ZERO), |dot| (dot.actor.0, dot.time));
        let time = HybridTime::ZERO;
        if let Some(report) = edit {
            let EditReport { items, reason } = *report;
            let verdict = match verdict {
                _ if is_done => EditVerdict::Done,
                Verdict::Unfit => EditVerdict::Unfit(reason),
                _ => EditVerdict::ConditionFalse,
            };
            return Box::new(Edited { time, verdict, items, dot }).into();
        }
        let context = self.context_of(version, turn);
        let acknowledged = u8::try_from(self.tally.counted()).unwrap_or(u8::MAX);
        match &request.task {
            RegisterTask::Write(_) if request.blind_until.is_none() => {
                Written { time, context, dot, acknowledged }.into()
            }
            RegisterTask::Write(_) | RegisterTask::Change { .. } => {
                Box::new(Changed { time, is_done, value, context, dot, acknowledged }).into()
            }
            RegisterTask::Edit(_) => unreachable!("the outcome of an edit has a report"),
            RegisterTask::Prepare(_) | RegisterTask::Release { .. } | RegisterTask::Decide(_) => {
                unreachable!("a task is answered by its report")
            }
            RegisterTask::Read | RegisterTask::Rebuild | RegisterTask::Upkeep(_) => {
                let siblings = value.into_iter().collect();
                Got { time, siblings, context, answered: acknowledged, repaired: true }.into()
            }
        }
    }
}

/// Whether a state carries much for the undecided states before it.
fn is_crowded(state: &SiblingSet) -> bool {
    let extension = state.versions().last().and_then(|pair| pair.extension.as_ref());
    state.open_count().max(extension.map_or(0, |it| it.rows.len())) > UNDECIDED_MAX
}

impl WaitingRequest {
    /// Whether the latest state does not tell any more if the change was made. Then the request does nothing.
    fn is_forgotten(&self) -> bool {
        let verdict = self.outcome.as_ref().map(|outcome| outcome.verdict);
        matches!(verdict, Some(Verdict::Forgotten | Verdict::Outdated))
    }

    /// Notes that the next state is sent. From now on the change may take effect, whatever the replicas answer. So later
    /// attempts must search for it.
    fn note_sent(&mut self, ballot: Dot) {
        let name = self.name();
        let Some(outcome) = &self.outcome else { return };
        let Some(made_at) = outcome.made_at else { return };
        self.request.name = Some(name);
        self.request.tried_since.get_or_insert(made_at.previous());
        self.request.may_be_done = true;
        if let RegisterTask::Edit(task) = &mut self.request.task {
            task.may_be_made_again = false;
        }
        self.made.push((ballot, outcome.clone()));
    }
}
