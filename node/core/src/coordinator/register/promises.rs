//! The first step of an attempt: the replicas promise to accept no lower ballot, and return their states.
//!
//! **Only a majority** is asked at first, and the peers among it abridge their states. The other replicas are asked if one is slow or
//! refuses, or if the states differ.
//!
//! **Unchanged states keep their ballot** while nothing fails, because clients hold contexts that name it. So a round
//! does not let its request overtake the last state (`crate::shard::states_in_transit`). And before it writes an unchanged state
//! again, it waits for the replicas that may show that a majority holds the state.
//!
//! **Rebuilds** need only so many promises that every majority contains one of them (Howard, Malkhi and Spiegelman,
//! "Flexible Paxos", 2016). With an even N that is half of the replicas, so one of two replicas can rebuild the other.

use quoit_ring::{ConflictPolicy, HybridTime, NodeId};
use quoit_storage::codec;
use quoit_storage::version::{OutOfLineValue, SiblingSet};

use super::super::agreement::agreed;
use super::{RegisterOperation, Step};
use crate::coordinator::{reading_order, too_few_answers};
use crate::messages::operation::Progress;
use crate::messages::peer::{Detail, PeerPromise, Refusal, WireSet, out_of_line_values};
use crate::replica::ReplicaRequest;
use crate::shard::register_keys::LentToRound;
use crate::turn::Turn;

/// How long a round waits for slow replicas to spare the key a new ballot, in milliseconds.
const PATIENCE_MS: u64 = 500;
/// The same wait ends after the remaining time of the most urgent request divided by this number.
const PATIENCE_DIVISOR: u64 = 4;

impl RegisterOperation {
    /// Asks the replicas for promises, this node's own one among them. Those to which the last state is still on its
    /// way are asked later, and only if the others are not enough.
    pub(super) fn ask_for_promises(
        &mut self,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        self.step = Step::Promises;
        let mut spared = lent.register_keys.in_transit.receivers(&self.stored_key, turn.instant());
        if self.attempt > 1 || self.is_rebuild() || self.has_repeated_call() {
            spared.clear();
        } else if spared.is_empty() && !self.tally.is_joint() {
            let spared = self.beyond_majority(turn);
            // If this node's disk hangs, only a hedge can bring a whole state.
            self.ask_all_but(&spared, !spared.is_empty(), turn);
            self.present.hedge_at =
                self.has_spared().then(|| lent.hedge_delays.promises.hedge_at(turn.instant()));
            return self.conclude(turn, lent);
        }
        self.ask_unasked(&spared, turn);
        if self.has_spared() {
            self.begin_patience(turn);
        }
        self.conclude(turn, lent)
    }

    /// The replicas that a majority of the most responsive ones does not need. There are none if it needs other datacenters, because
    /// their distances are unknown.
    fn beyond_majority(&self, turn: &Turn<'_>) -> Vec<NodeId> {
        let mut order = reading_order(&self.tally, self.id.number(), turn);
        let is_enough = |count: &usize| self.tally.can_reach(order[..*count].iter().copied());
        let count =
            (1..order.len()).find(is_enough).filter(|_| !turn.cluster.needs_far_nodes(&self.tally));
        order.drain(..count.unwrap_or(order.len()));
        order
    }

    /// Asks all replicas for promises that were not asked yet, but those in `spared`.
    ///
    /// At first only this node's replica is asked for the out-of-line value, because it usually has the latest one. If
    /// no request needs the value, no replica is asked for it: a replica whose copy is damaged would refuse to promise.
    pub(super) fn ask_unasked(&mut self, spared: &[NodeId], turn: &mut Turn<'_>) {
        self.ask_all_but(spared, false, turn);
    }

    fn ask_all_but(&mut self, spared: &[NodeId], may_abridge: bool, turn: &mut Turn<'_>) {
        let needs_value = self.is_tracked
            || self.requests.iter().any(|waiting| waiting.request.task.needs_value());
        for node in self.ask_replicas(spared, turn) {
            let detail = if self.wants_values || (needs_value && node == turn.own()) {
                Detail::Values
            } else if may_abridge {
                Detail::Abridged
            } else {
                Detail::Set
            };
            self.present.asked_at.push((node, turn.instant()));
            let promise = PeerPromise {
                head: self.head(turn),
                epoch: self.epoch,
                key: self.key.clone(),
                ballot: (self.ballot.time, self.ballot.actor.0),
                detail,
                calls: self.asked_calls(),
            };
            turn.ask(node, self.id.request(self.slot(node)), ReplicaRequest::Promise(promise));
        }
    }

    /// Whether a replica was not asked for its promise yet.
    pub(super) fn has_spared(&self) -> bool {
        self.tally.primaries().any(|node| self.tally.is_unasked(node))
    }

    /// The replicas that have promised.
    pub(super) fn promised(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.present.promises.iter().map(|(node, ..)| *node)
    }

    /// The replicas that have promised or may still do so.
    pub(super) fn promising(&self) -> impl Iterator<Item = NodeId> + Clone {
        let tally = &self.tally;
        tally.primaries().filter(|node| tally.has_counted(*node) || tally.is_waiting(*node))
    }

    /// Begins the wait for slow replicas, unless it has begun in this attempt.
    fn begin_patience(&mut self, turn: &mut Turn<'_>) {
        let now = turn.instant();
        turn.outbox.keep_vigil(now);
        let deadline = self.requests.iter().map(|waiting| waiting.request.deadline).min();
        let left_ms = deadline.unwrap_or(now).ms_since(now);
        let wait_ms =
            PATIENCE_MS.max(turn.cluster.patience_ms(&self.tally)).min(left_ms / PATIENCE_DIVISOR);
        self.patience_ends.get_or_insert(now.plus_ms(wait_ms));
    }

    /// The replicas for which the round waits although it could go on without them.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = NodeId> {
        let is_patient = self.patience_ends.is_some();
        self.tally.primaries().filter(move |node| is_patient && self.tally.is_waiting(*node))
    }

    /// Ends the wait for slow replicas, if one of them is silent.
    pub(crate) fn on_silent(
        &mut self,
        node: NodeId,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        if !self.awaited().any(|it| it == node) {
            return Progress::Continue;
        }
        (self.patience_ends, self.is_patient) = (None, false);
        self.conclude(turn, lent)
    }

    /// Whether the replicas that have not answered can still show that a majority holds the latest state.
    pub(super) fn may_become_agreed(&self, latest: &SiblingSet) -> bool {
        let holds = |(node, _, set): &(NodeId, HybridTime, SiblingSet)| {
            (set.ballot() == latest.ballot()).then_some(*node)
        };
        let waiting = self.tally.primaries().filter(|node| self.tally.is_waiting(*node));
        self.is_patient
            && self.tally.has_waiting()
            && self.tally.can_reach(self.present.promises.iter().filter_map(holds).chain(waiting))
    }

    /// Waits for further promises. Each answer leads back to [`RegisterOperation::on_majority_promised`].
    pub(super) fn wait_for_promises(&mut self, turn: &mut Turn<'_>) -> Progress {
        // A majority has promised, so no refusal of another replica calls for a new attempt.
        self.wake_at = None;
        self.begin_patience(turn);
        Progress::Continue
    }

    /// Whether one of the requests is a rebuild.
    pub(super) fn is_rebuild(&self) -> bool {
        self.requests.iter().any(|waiting| waiting.request.is_rebuild())
    }

    /// Whether this round is a rebuild that can succeed with the promises of these replicas, because those that have lost
    /// the key accept a new state.
    pub(super) fn can_rebuild_from(
        &self,
        nodes: impl Iterator<Item = NodeId> + Clone,
        turn: &Turn<'_>,
    ) -> bool {
        let accepting = nodes.clone().chain(self.present.incomplete.iter().copied());
        !self.present.incomplete.is_empty()
            && self.is_rebuild()
            && self.tally.can_reach(accepting)
            && (self.meet_majorities(nodes.clone()) || self.are_all_that_is_left(nodes, turn))
    }

    /// Whether every majority contains one of these replicas. Then their promises bring every state that a majority has accepted,
    /// and no lower ballot reaches a majority any more.
    fn meet_majorities(&self, nodes: impl Iterator<Item = NodeId> + Clone) -> bool {
        let meet = |list: Vec<NodeId>| {
            2 * nodes.clone().filter(|node| list.contains(node)).count() >= list.len()
        };
        self.has_all_replicas
            && meet(self.tally.old_list().collect())
            && meet(self.tally.new_list().collect())
    }

    /// Whether all other replicas have lost the key or are dead, and an operator has given up what only those had.
    fn are_all_that_is_left(
        &self,
        nodes: impl Iterator<Item = NodeId> + Clone,
        turn: &Turn<'_>,
    ) -> bool {
        let Some(record) = turn.cluster.consensus.current() else { return false };
        let replicas = || record.primaries(self.routing.vnode, self.routing.placement);
        let is_lost = |node| record.is_dead(node) || self.present.incomplete.contains(&node);
        turn.cluster.may_salvage(&self.stored_key)
            && replicas().all(|node| is_lost(node) || nodes.clone().any(|it| it == node))
    }

    /// Goes on with a rebuild that has fewer promises than a majority. Requests that may change the key are refused, and
    /// their clients try again: a replica that has lost all its data refuses the new state too, and their outcome would
    /// then be unknown.
    pub(super) fn rebuild_from_promised(
        &mut self,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        let failure =
            too_few_answers(&self.tally, "have agreed", self.trouble.clone(), false, turn.cluster);
        for waiting in self.requests.extract_if(.., |waiting| waiting.request.task.may_change()) {
            waiting.request.refuse(&failure, turn);
        }
        self.on_majority_promised(turn, lent)
    }

    /// A replica has promised, and has sent its state.
    pub(super) fn on_promised(
        &mut self,
        node: NodeId,
        (encoded, values): WireSet,
        floor: HybridTime,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        if codec::is_abridged(&encoded) {
            self.present.abridged.add(node, floor, encoded);
            return self.conclude(turn, lent);
        }
        let token = self.stored_key.token();
        let is_state = |set: &SiblingSet| {
            set.versions().len() <= 1 && set.versions().iter().all(|it| it.is_intact(token))
        };
        let Some(set) = codec::decode(&encoded).ok().filter(is_state) else {
            self.trouble = Some(format!("{node} has sent a damaged state"));
            self.tally.refuse(node);
            return self.conclude(turn, lent);
        };
        // No correct replica promises a ballot that is not above its own state.
        if let Some(held) = set.ballot().filter(|held| *held >= self.ballot) {
            return self.on_refused(node, &Refusal::Older(held.time), turn, lent);
        }
        // The promise counts even if its value is damaged or missing. Another replica may send the value, or no request
        // may need it.
        if let Some(version) = set.out_of_line().next() {
            let is_intact = |value: &OutOfLineValue| {
                value.dot == version.dot && version.is_value(&value.bytes, token)
            };
            self.present.values.extend(out_of_line_values(values).into_iter().filter(is_intact));
        }
        self.tally.count(node);
        self.present.promises.push((node, floor, set));
        let differs = !codec::has_same_pairs(
            self.present.first_promised.get_or_insert_with(|| encoded.clone()),
            &encoded,
        );
        if differs && self.present.hedge_at.take().is_some() {
            self.ask_unasked(&[], turn);
        }
        self.conclude(turn, lent)
    }

    /// Enough replicas have promised. The latest of their states is not older than any state that was accepted by a
    /// majority before, and no lower ballot can reach a majority any more.
    pub(super) fn on_majority_promised(
        &mut self,
        turn: &mut Turn<'_>,
        lent: &mut LentToRound<'_>,
    ) -> Progress {
        self.present.hedge_at = None;
        let states = self.present.promises.iter().map(|(_, floor, set)| (*floor, set.clone()));
        // Each state is judged under the floor of its replica. Otherwise an old state would win against a replica that
        // has garbage-collected the key's deletion.
        let latest = SiblingSet::merge_under_floors(states, ConflictPolicy::Register);
        let latest = match latest.ballot() {
            Some(_) => latest,
            // Changes up to the floor may have been made, deleted and garbage-collected.
            None => latest.with_base(self.greatest_floor()),
        };
        if let Some(intent) = self.overlooked_intent(&latest, lent.register_keys) {
            self.wait_for(&intent, |_| true, turn, lent.register_keys);
            return Progress::Done;
        }
        self.judge_calls(&latest, turn, lent)
            .unwrap_or_else(|| self.carry_out(Some(&latest), turn, lent))
    }

    /// Whether a majority is known to have accepted the latest state.
    pub(super) fn is_decided(&self, latest: &SiblingSet) -> bool {
        let holders =
            self.present.promises.iter().filter(|(.., set)| set.ballot() == latest.ballot());
        self.continues_from_memory()
            || latest.ballot().is_none_or(|ballot| self.settled == Some(ballot))
            || self.tally.can_reach(holders.map(|(node, ..)| *node))
    }

    pub(super) fn greatest_floor(&self) -> HybridTime {
        self.present.promises.iter().map(|(_, floor, _)| *floor).max().unwrap_or_default()
    }

    /// Whether a majority holds the latest state. Otherwise a later round may not find it, and may continue from an
    /// earlier one.
    pub(super) fn is_agreed(&self, latest: &SiblingSet) -> bool {
        // Replicas garbage-collect a deletion at different times.
        let floor = self.greatest_floor();
        let latest = latest.clone().without_collectible(floor);
        let is_latest = |set: SiblingSet| set.without_collectible(floor).has_same_pairs(&latest);
        agreed(&self.present.promises, &self.tally).is_some_and(is_latest)
    }
}
