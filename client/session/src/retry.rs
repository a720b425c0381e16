//! Failed attempts: which operations are sent again, and how they fail.
//!
//! The rule for writes: each attempt that was sent is uncertain until a node reports that it is certainly not done.
//! While an attempt is uncertain, the write is sent again only if it may be done twice, and it can end only in
//! success or as [`OperationError::Unknown`].

use quoit_protocol::{ClientRequest, Failure, FailureCode, PROTOCOL_VERSION_MIN};
use quoit_ring::{HybridTime, NodeId};

use crate::pending::{Attempt, Pending, Phase};
use crate::{
    DatacenterError, Effect, Instant, LinkFailure, LinkId, Operation, OperationError, OperationId,
    Session,
};

/// First and longest pause before an operation is sent again. The pause doubles with each attempt.
const PAUSE_US_MIN: u64 = 4_000;
const PAUSE_US_MAX: u64 = 500_000;
/// Minimum pause after a refusal for overload.
const REFUSAL_US_MIN: u64 = 10_000;
/// Minimum time for which a node is put last after it has answered that it cannot serve requests.
const NOT_SERVING_US: u64 = 250_000;

impl Session {
    /// Handles a node's refusal. The attempt is closed already.
    pub(crate) fn on_failure(
        &mut self,
        now: Instant,
        id: OperationId,
        node: NodeId,
        failure: Failure,
        effects: &mut Vec<Effect>,
    ) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let is_write = pending.operation.request.is_write();
        pending
            .trail
            .note(Some(node), format!("refused ({:?}): {}", failure.code, failure.message));
        if failure.code == FailureCode::TimeAhead {
            // A node with a wrong clock had set the session's time too far ahead. Going back is safe: with strict
            // quorums, the order of writes does not depend on the session's time.
            (self.time, self.time_observed_at) = (failure.time, now);
            // Nodes refuse the beginning of a change for the same reason. An earlier one only makes them search further.
            // A blind attempt may rely on the beginning, unless this refusal clears the only one.
            let has_other = pending.uncertain > u32::from(!failure.unknown);
            if let Some(change) =
                pending.change_id.as_mut().filter(|it| !has_other || it.blind_ms().is_none())
            {
                change.begun = change.begun.min(failure.time);
            }
        }
        // Any answer of the node that is ahead puts the session's time ahead again, perhaps before the next attempt. So
        // from here on, this operation follows the nodes that it asks.
        if failure.code == FailureCode::TimeAhead || pending.accepted_time.is_some() {
            pending.accepted_time = Some(failure.time);
        }
        let in_doubt = is_write && failure.unknown;
        if is_write && !failure.unknown {
            // The refusal clears this attempt only. Other attempts of the write stay uncertain.
            pending.uncertain -= 1;
            // A node refuses a repeated change as invalid only after it has made sure that the earlier operation has
            // not made it. So that operation is not uncertain any more.
            let is_invalid = failure.code == FailureCode::Invalid;
            if is_invalid && pending.uncertain == 1 && pending.repeats_operation() {
                pending.uncertain = 0;
            }
        }
        if in_doubt {
            pending.acknowledged = pending.acknowledged.max(failure.answered);
            pending.required = pending.required.max(failure.required);
            pending.prefer = Some(node);
        }
        pending.is_early |= matches!(failure.code, FailureCode::NotServing | FailureCode::Conflict);
        // If a node cannot find out any more whether a change was made, it answers with a permanent failure.
        let is_change = pending.operation.request.is_change();
        pending.is_forgotten |= is_change && in_doubt && failure.code == FailureCode::Invalid;
        // A write that may be done is sent again only if it is repeatable. A change takes effect once however often it
        // is sent, so the failure's code alone decides.
        // The table that has the name now may get the write: `follow_name` decides.
        let may_follow = failure.code == FailureCode::UnknownTable
            && pending.operation.request.follows.is_some();
        // That table gets an attempt, however many the former one has used up.
        let is_news = pending.failure.as_ref().is_none_or(|it| it.code != failure.code);
        pending.spared_attempts += u32::from(may_follow && is_news);
        let again = if in_doubt && !is_change {
            pending.operation.request.is_repeatable() || may_follow
        } else {
            is_transient(failure.code, pending)
        };
        // After a conflict, a change needs a later beginning. A caller that has chosen the id must decide on that.
        let is_left_to_caller = failure.code == FailureCode::Conflict
            && pending.uncertain == 0
            && pending.operation.request.chosen_id().is_some();
        let (code, retry_after_us) = (failure.code, u64::from(failure.retry_after_ms) * 1_000);
        let is_for_quota = failure.exceeded().is_some();
        pending.failure = Some(Box::new(failure));
        if is_for_quota {
            return self.on_exceeded(now, id, node, effects);
        }
        let wants_record =
            matches!(code, FailureCode::WrongConfiguration | FailureCode::UnknownTable);
        if wants_record {
            self.ask_record(node, effects);
        }
        let is_for_keys = self.operations[&id].routing.is_some();
        // A node that has no room for a further watch may have room for everything else.
        if code != FailureCode::Overloaded || !self.operations[&id].operation.request.is_watch() {
            self.penalise(now, node, code, retry_after_us, is_for_keys);
        }
        // The sooner a change is begun again, the fewer changes of others come in between.
        let begins_again = is_change && code == FailureCode::Conflict && !in_doubt;
        // The node may be cut off from the others. A primary that was not asked may reach more of them.
        let goes_elsewhere = !again && !in_doubt && code == FailureCode::Unavailable;
        let may_retry_now = self.operations[&id].may_retry_now();
        if is_left_to_caller {
            self.stop_retrying(id, effects);
        } else if may_retry_now
            && (begins_again || goes_elsewhere && self.has_untried_primary(now, id))
        {
            self.dispatch(now, id, effects);
        } else if again {
            self.back_off(now, id, retry_after_us, wants_record, effects);
        } else {
            self.stop_retrying(id, effects);
        }
    }

    /// Puts a node last for a while if it cannot serve now, and reduces its window if it is overloaded.
    fn penalise(
        &mut self,
        now: Instant,
        node: NodeId,
        code: FailureCode,
        retry_us: u64,
        is_for_keys: bool,
    ) {
        let Some(peer) = self.peers.node_mut(node) else {
            return;
        };
        match code {
            FailureCode::Overloaded if is_for_keys => {
                peer.on_refused(now, retry_us.max(REFUSAL_US_MIN));
            }
            FailureCode::Overloaded => peer.avoid(now, retry_us.max(REFUSAL_US_MIN)),
            FailureCode::NotServing => peer.avoid(now, retry_us.max(NOT_SERVING_US)),
            _ => {}
        }
    }

    /// Handles an answer with a damaged value. The attempt is closed already.
    pub(crate) fn on_damaged(
        &mut self,
        now: Instant,
        id: OperationId,
        node: NodeId,
        effects: &mut Vec<Effect>,
    ) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        pending.damaged = true;
        self.retry_elsewhere(now, id, node, "answered with a damaged value", effects);
    }

    /// Notes why an attempt was useless, and tries again: another node may do better. The attempt is closed
    /// already.
    pub(crate) fn retry_elsewhere(
        &mut self,
        now: Instant,
        id: OperationId,
        node: NodeId,
        what: &str,
        effects: &mut Vec<Effect>,
    ) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        pending.trail.note(Some(node), what);
        self.back_off(now, id, 0, false, effects);
    }

    /// Sends an operation again after a pause, if it has attempts and time left.
    pub(crate) fn back_off(
        &mut self,
        now: Instant,
        id: OperationId,
        retry_after_us: u64,
        wants_record: bool,
        effects: &mut Vec<Effect>,
    ) {
        self.dequeue(id);
        let pending = &self.operations[&id];
        let doublings = pending.trail.attempts.saturating_sub(1).min(16);
        let mut pause_us = self.random.jitter_us((PAUSE_US_MIN << doublings).min(PAUSE_US_MAX));
        let mut up = self.peers.nodes.values().filter(|peer| peer.up().is_some());
        if up.all(|peer| now < peer.avoid_until.max(peer.window.refused_until)) {
            // All connected nodes have refused or are avoided. Wait as long as this node has asked for, and add a
            // random part, so that not all clients come back at once.
            let spread_us = self.random.below(retry_after_us / 2 + 1);
            pause_us = pause_us.max(retry_after_us + spread_us);
        }
        let until = now.plus_us(pause_us);
        let Operation { request, deadline, .. } = &pending.operation;
        let is_overloaded =
            pending.failure.as_ref().is_some_and(|it| it.code == FailureCode::Overloaded);
        let may_wait_until = if is_overloaded { pending.overload_deadline() } else { *deadline };
        if !pending.may_retry_later() || until >= may_wait_until {
            // One slow node may have used up the time for waiting. A write has no hedge, and only a change is bound to its coordinator.
            let may_go_on = is_overloaded && request.is_write() && !request.is_change();
            if may_go_on && pending.may_retry_now() && self.has_calm_primary(now, id) {
                return self.dispatch(now, id, effects);
            }
            return self.stop_retrying(id, effects);
        }
        let pending = self.operations.get_mut(&id).expect("it was looked up above");
        pending.phase = Phase::BackingOff { wants_record };
        self.set_operation_timer(id, until);
    }

    /// Ends an operation that has waited for overloaded nodes until its `overload_deadline`.
    pub(crate) fn fail_overloaded(
        &mut self,
        now: Instant,
        id: OperationId,
        effects: &mut Vec<Effect>,
    ) {
        self.note_overload(now, id);
        self.stop_retrying(id, effects);
    }

    /// Notes that no overloaded node has taken an operation in time. Without an open attempt, this becomes its error.
    fn note_overload(&mut self, now: Instant, id: OperationId) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let waited_ms = now.since_us(pending.submitted) / 1_000;
        pending.trail.note(None, format!("waited {waited_ms} ms for overloaded nodes"));
        if !pending.open.is_empty() {
            return;
        }
        let overloaded = "the nodes are overloaded: try again later";
        pending.failure =
            Some(Box::new(own_refusal(FailureCode::Overloaded, overloaded.to_owned())));
    }

    /// Fails an operation that is not sent again. While an attempt is still open, the operation waits for its
    /// answer instead.
    pub(crate) fn stop_retrying(&mut self, id: OperationId, effects: &mut Vec<Effect>) {
        self.dequeue(id);
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        // Every node would refuse an invalid read, so there is no point in waiting for the others.
        let is_invalid = !pending.operation.request.is_write()
            && pending.failure.as_ref().is_some_and(|failure| failure.code == FailureCode::Invalid);
        if !pending.open.is_empty() && !is_invalid {
            let deadline = pending.operation.deadline;
            pending.phase = Phase::InFlight;
            self.set_operation_timer(id, deadline);
            return;
        }
        let error = if let Some(mut failure) = pending.failure.take() {
            // The node speaks of one table. Only a newer record tells whether another one has taken over its name.
            if failure.code == FailureCode::UnknownTable
                && pending.operation.request.follows.is_some()
            {
                failure.code = FailureCode::WrongConfiguration;
                failure.message = "the table has just been replaced or dropped: try again".into();
            }
            OperationError::Refused { failure: *failure, trail: pending.trail.clone() }
        } else if pending.damaged {
            OperationError::Damaged { trail: pending.trail.clone() }
        } else if pending.operation.request.only_node.is_some() {
            OperationError::Unreachable { trail: pending.trail.clone() }
        } else {
            OperationError::Timeout { trail: pending.trail.clone() }
        };
        self.fail(id, error, effects);
    }

    /// Completes an operation with an error: with [`OperationError::Unknown`] if it is a write that may have been
    /// done.
    pub(crate) fn fail(
        &mut self,
        id: OperationId,
        error: OperationError,
        effects: &mut Vec<Effect>,
    ) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        // The last error does not decide: an earlier attempt may have been carried out although the last one was
        // refused (invariant 7).
        let error = if pending.uncertain > 0 {
            let trail = std::mem::take(&mut pending.trail);
            error.into_unknown(pending.acknowledged, pending.required, trail)
        } else {
            error
        };
        self.complete(id, None, Err(error), effects);
    }

    /// Ends an operation at its deadline, with the most informative error.
    pub(crate) fn on_deadline(&mut self, now: Instant, id: OperationId, effects: &mut Vec<Effect>) {
        for request in self.operations[&id].open.clone() {
            self.note_unanswered(now, request);
        }
        if self.operations[&id].phase == Phase::Queued {
            self.note_overload(now, id);
        }
        let pending = &self.operations[&id];
        if pending.trail.attempts == 0 && !self.peers.any_node_is_up() {
            self.fail_unreachable(id, effects);
            return;
        }
        if let Some(name) = self.missing_datacenter(id) {
            let error = OperationError::Datacenter(DatacenterError::Unreachable { name });
            self.fail(id, error, effects);
            return;
        }
        let pending = self.operations.get_mut(&id).expect("it was looked up above");
        let trail = pending.trail.clone();
        let error = match pending.failure.take() {
            // These say more than that the time ran out.
            Some(failure)
                if matches!(
                    failure.code,
                    FailureCode::Unavailable | FailureCode::Overloaded | FailureCode::NotServing
                ) =>
            {
                OperationError::Refused { failure: *failure, trail }
            }
            _ if pending.damaged => OperationError::Damaged { trail },
            _ => OperationError::Timeout { trail },
        };
        self.fail(id, error, effects);
    }

    /// Closes the attempts that were sent over a lost connection. Their operations are sent elsewhere if they may
    /// be repeated.
    pub(crate) fn fail_attempts(
        &mut self,
        now: Instant,
        link: LinkId,
        what: &str,
        effects: &mut Vec<Effect>,
    ) {
        let lost: Vec<(u64, Attempt)> = self
            .attempts
            .iter()
            .filter(|(_, attempt)| attempt.link == link)
            .map(|(&request, &attempt)| (request, attempt))
            .collect();
        self.end_attempts(now, lost, &format!("was lost: {what}"), effects);
    }

    /// Closes attempts that will get no answer, for this reason.
    pub(crate) fn end_attempts(
        &mut self,
        now: Instant,
        lost: Vec<(u64, Attempt)>,
        reason: &str,
        effects: &mut Vec<Effect>,
    ) {
        for (request, attempt) in lost {
            // An earlier pass may have ended the operation of this attempt.
            if !self.attempts.contains_key(&request) {
                continue;
            }
            self.close_attempt(request);
            let id = attempt.operation;
            let pending = self.operations.get_mut(&id).expect("attempts end with their operation");
            // A write stays uncertain: the node may have received it before the connection ended.
            pending.trail.note(Some(attempt.node), reason);
            let elsewhere = pending.is_repeatable();
            if !elsewhere || !pending.may_retry_now() {
                self.stop_retrying(id, effects);
            } else if pending.phase == Phase::InFlight && pending.open.is_empty() {
                self.dispatch(now, id, effects);
            }
        }
    }

    /// Handles a request that the driver could not send, because the connection's queue is full. The write is
    /// certainly not done.
    pub(crate) fn on_not_sent(
        &mut self,
        now: Instant,
        link: LinkId,
        request: u64,
        effects: &mut Vec<Effect>,
    ) {
        let Some(attempt) = self.attempts.get(&request).copied() else {
            // The operation has completed in the meantime, or the session has asked for itself.
            if let Some(peer) = self.peers.of_link(link).and_then(|id| self.peers.get_mut(id)) {
                peer.time_request.take_if(|it| *it == request);
            }
            return;
        };
        assert_eq!(attempt.link, link, "a request belongs to one connection");
        self.close_attempt(request);
        if let Some(peer) = self.peers.node_mut(attempt.node) {
            peer.on_refused(now, REFUSAL_US_MIN);
        }
        let id = attempt.operation;
        let pending = self.operations.get_mut(&id).expect("attempts end with their operation");
        if pending.operation.request.is_write() {
            pending.uncertain -= 1;
        }
        let what = "was not asked: the queue of its connection is full";
        self.retry_elsewhere(now, id, attempt.node, what, effects);
    }

    /// Fails the waiting operations that no node can take: all of them if every node has refused this client, and
    /// those for one node if that node cannot be reached.
    pub(crate) fn fail_unservable(&mut self, effects: &mut Vec<Effect>) {
        let all_refused = self.peers.have_all_refused();
        for id in self.waiting_for_node() {
            let only = self.operations[&id].operation.request.only_node;
            let peer = only.and_then(|node| self.peers.nodes.get(&node));
            let is_disconnected = peer.is_some_and(|peer| peer.link().is_none());
            if all_refused || is_disconnected {
                self.fail_unreachable(id, effects);
            } else if self.needs_newer_node(id) {
                self.fail_outdated(id, effects);
            }
        }
    }

    /// Whether all nodes that can be reached are too old for an operation's request.
    pub(crate) fn needs_newer_node(&self, id: OperationId) -> bool {
        let request = &self.operations[&id].operation.request;
        let version = request.version_min();
        let are_older = || match request.only_node {
            Some(node) => {
                self.peers.nodes.get(&node).is_some_and(|peer| peer.is_older_than(version))
            }
            None => self.peers.are_older_than(version),
        };
        version > PROTOCOL_VERSION_MIN && are_older()
    }

    /// Fails an operation whose request the nodes are too old for. They would close their connections if it was
    /// sent.
    pub(crate) fn fail_outdated(&mut self, id: OperationId, effects: &mut Vec<Effect>) {
        let pending = &self.operations[&id];
        let request = &pending.operation.request;
        let (nodes, them) = match request.only_node {
            Some(node) => (format!("{node} runs"), "it"),
            None => ("the nodes that can be reached run".to_owned(), "them"),
        };
        let message = format!(
            "{nodes} an older version, which cannot do this (client protocol {} is needed): upgrade {them} first",
            request.version_min()
        );
        let failure = own_refusal(FailureCode::Protocol, message);
        let error = OperationError::Refused { failure, trail: pending.trail.clone() };
        self.fail(id, error, effects);
    }

    /// Fails an operation because no node can be reached. The trail says why each connection failed.
    pub(crate) fn fail_unreachable(&mut self, id: OperationId, effects: &mut Vec<Effect>) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let only = pending.operation.request.only_node;
        let mut forbidden = None;
        for (node, peer) in self.peers.all() {
            if only.is_some() && node != only {
                continue;
            }
            if let Some(problem) = &peer.problem {
                pending.trail.note(node, format!("at {}: {problem}", peer.address));
            }
            if let Some(LinkFailure::Forbidden(text)) = &peer.problem {
                forbidden = Some(text.clone());
            }
        }
        let trail = pending.trail.clone();
        let error = match forbidden {
            Some(message) => {
                let failure = own_refusal(FailureCode::Forbidden, message);
                OperationError::Refused { failure, trail }
            }
            None => OperationError::Unreachable { trail },
        };
        self.fail(id, error, effects);
    }
}

/// A refusal that the client itself issues, in the form of a node's.
pub fn own_refusal(code: FailureCode, message: String) -> Failure {
    Failure {
        code,
        unknown: false,
        answered: 0,
        required: 0,
        retry_after_ms: 0,
        message,
        time: HybridTime::ZERO,
    }
}

/// Whether another node, or the same node later, may accept a request that was refused with `code`. The request is
/// certainly not done, or is a change, which takes effect once.
fn is_transient(code: FailureCode, pending: &Pending) -> bool {
    let request = &pending.operation.request;
    if request.only_node.is_some() {
        return false;
    }
    match code {
        FailureCode::WrongConfiguration
        | FailureCode::Overloaded
        | FailureCode::NotServing
        | FailureCode::TimeAhead
        | FailureCode::Conflict => true,
        // The node's record may be older than the session's. If the session's has the table, another node may know
        // it.
        FailureCode::UnknownTable => request.table().is_some(),
        // Replicas may come back. Only requests that may be done twice wait for that.
        // A change of the tables has used up its time: another attempt would end with an unknown outcome.
        FailureCode::Unavailable => {
            pending.is_repeatable() && !matches!(request.message, ClientRequest::ChangeTables(_))
        }
        FailureCode::Invalid
        | FailureCode::TooManySiblings
        | FailureCode::Protocol
        | FailureCode::Forbidden => false,
    }
}
