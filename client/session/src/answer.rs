//! Responses of nodes: which request they answer, whether they are valid, and what follows for the operation.

use quoit_protocol::members::{ANNOUNCED_RECORD, Members};
use quoit_protocol::{ClientResponse, RecordAnswer};
use quoit_ring::{Epoch, NodeId};

use crate::check::{self, AnswerFault};
use crate::peer::{AVOID_US_MAX, LinkState, PeerId};
use crate::pending::Attempt;
use crate::{
    Answer, Effect, Instant, LinkFailure, LinkId, OperationId, Request, Session, transaction,
};

impl Session {
    pub(crate) fn on_received(
        &mut self,
        now: Instant,
        link: LinkId,
        request: u64,
        response: ClientResponse,
        effects: &mut Vec<Effect>,
    ) {
        let Some(id) = self.peers.of_link(link) else {
            return; // Closed in the meantime.
        };
        // From every response, also from late ones: the next write must be later than all that was seen.
        let has_time = self.observe_time(now, id, &response);
        let peer = self.peers.get_mut(id).expect("a link's peer is known");
        peer.vigil.on_response();
        // A node that tells its time may still answer no operation.
        if peer.time_request != Some(request) {
            peer.on_answer(now);
        }
        match (peer.state, id) {
            (LinkState::Greeting { request: hello, .. }, _) if hello == request => {
                self.on_greeting(now, link, response, effects);
            }
            (LinkState::Up { .. }, PeerId::Node(node)) if request == ANNOUNCED_RECORD => {
                match response {
                    ClientResponse::Record(_) => {
                        self.on_own_record(now, link, node, response, effects);
                    }
                    // The node stops. Its next connection ends the penalty.
                    ClientResponse::Failure(_) => peer.avoid(now, AVOID_US_MAX),
                    _ => {}
                }
            }
            (LinkState::Up { .. }, PeerId::Node(node)) if peer.record_request == Some(request) => {
                peer.record_request = None;
                self.on_own_record(now, link, node, response, effects);
            }
            (LinkState::Up { .. }, PeerId::Node(_)) if peer.time_request == Some(request) => {
                peer.time_request = None;
                peer.vigil.on_echo(now);
            }
            (LinkState::Up { .. }, PeerId::Node(_)) => {
                // A response to a forgotten attempt is ignored.
                if self.attempts.get(&request).is_some_and(|attempt| attempt.link == link) {
                    self.on_answer(now, request, response, effects);
                }
            }
            _ => self.break_off(now, link, "it sent an answer without a request", effects),
        }
        if has_time {
            self.dispatch_waiting_for_time(now, effects);
        }
    }

    /// Closes the connection to a node that has violated the protocol.
    fn break_off(
        &mut self,
        now: Instant,
        link: LinkId,
        what: &'static str,
        effects: &mut Vec<Effect>,
    ) {
        let text = format!("the node does not follow the protocol: {what}");
        self.close(now, link, LinkFailure::Unreachable(text), effects);
    }

    /// Handles a record that no operation has asked for, or the refusal of the session's own request for one. A node that has no record
    /// is put last for [`RECORDLESS_US`].
    fn on_own_record(
        &mut self,
        now: Instant,
        link: LinkId,
        node: NodeId,
        response: ClientResponse,
        effects: &mut Vec<Effect>,
    ) {
        match response {
            ClientResponse::Record(mut answer) => {
                answer.complete(self.record.as_deref());
                // An announcement leaves out the tables of the version before, which this client may have missed.
                if let Some(delta) = &answer.delta {
                    return self.on_epoch(node, delta.epoch(), effects);
                }
                // A wrong record closes the connection. Operations that need a record then find another node.
                let _ = self.take_record(now, link, *answer, effects);
            }
            ClientResponse::Failure(_) => {
                let peer = self.peers.node_mut(node).expect("a link's peer is known");
                peer.avoid(now, RECORDLESS_US);
            }
            _ => self.break_off(now, link, OTHER_ANSWER, effects),
        }
    }

    fn take_record(
        &mut self,
        now: Instant,
        link: LinkId,
        answer: RecordAnswer,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordUnusable> {
        let Some(record) = answer.record else {
            return Err(RecordUnusable::Absent);
        };
        if let Err(text) = self.check_record(&record) {
            self.close(now, link, LinkFailure::Refused(text), effects);
            return Err(RecordUnusable::Wrong);
        }
        self.adopt(now, record.into_record(), effects);
        Ok(())
    }

    /// Handles the response to an open attempt.
    fn on_answer(
        &mut self,
        now: Instant,
        request: u64,
        mut response: ClientResponse,
        effects: &mut Vec<Effect>,
    ) {
        let Attempt { operation: id, node, link, is_counted, sent, .. } = self.attempts[&request];
        let pending = self.operations.get_mut(&id).expect("attempts end with their operation");
        if let ClientResponse::Record(answer) = &mut response {
            answer.complete(pending.described.as_ref().map(|it| &*it.record));
        }
        let is_for_keys = pending.routing.is_some() && is_counted;
        let Request { message: asked, only_node, .. } = &pending.operation.request;
        let routing = || pending.routing.expect("the operation was sent");
        let record = || self.record.as_ref().expect("the operation was sent");
        let is_of_other_node =
            only_node.zip(response.node()).is_some_and(|(asked, named)| asked != named);
        let answer = match response {
            ClientResponse::Traced(traced) if pending.operation.trace.is_some() => {
                // The answer itself follows in the next message.
                pending.stages = traced.stages;
                return;
            }
            ClientResponse::Failure(failure) => {
                self.close_attempt(request);
                self.on_failure(now, id, node, failure, effects);
                return;
            }
            _ if !asked.is_answered_by(&response) || is_of_other_node => {
                Err(AnswerFault::Wrong(OTHER_ANSWER))
            }
            ClientResponse::Record(answer) if answer.delta.is_some() => {
                Err(AnswerFault::Wrong("it left tables out of the record that this client lacks"))
            }
            ClientResponse::Record(answer) if only_node.is_none() => {
                self.on_record(now, id, request, *answer, effects);
                return;
            }
            ClientResponse::Got(got) => {
                check::verify_got(&got, routing()).map(|()| Answer::Got(got))
            }
            ClientResponse::Written(written) => Ok(Answer::Written(written)),
            ClientResponse::Changed(changed) => check::verify_changed(&changed, asked, routing())
                .map(|()| match pending.reform.is_some() {
                    true => Answer::Written((*changed).into()),
                    false => Answer::Changed(changed),
                }),
            ClientResponse::Edited(edited) => {
                check::verify_edited(&edited, routing()).map(|()| Answer::Edited(edited))
            }
            ClientResponse::Transacted(answer) => {
                transaction::verify(&answer, asked, record()).map(|()| Answer::Transacted(answer))
            }
            ClientResponse::Page(page) => {
                check::verify_page(&page, asked, routing(), record()).map(|()| Answer::Page(page))
            }
            ClientResponse::Lane(page) => {
                check::verify_lane(&page, asked, record()).map(|()| Answer::Other(page.into()))
            }
            ClientResponse::IndexPage(answer) => {
                check::verify_page(&answer.page, &check::plain_request(asked), routing(), record())
                    .map(|()| Answer::Other(answer.into()))
            }
            ClientResponse::SpanPage(answer) => {
                check::verify_span(&answer, asked, record()).map(|()| Answer::Other(answer.into()))
            }
            ClientResponse::KeyPage(page) => {
                check::verify_keys(&page, asked).map(|()| Answer::Other(page.into()))
            }
            ClientResponse::PastPage(page) => {
                check::verify_past(&page, record()).map(|()| Answer::Other(page.into()))
            }
            ClientResponse::Members(members) => self.checked_members(node, members, effects),
            ClientResponse::Status(status) => {
                self.on_epoch(node, status.epoch, effects);
                Ok(Answer::Other(status.into()))
            }
            other => Ok(Answer::Other(other)),
        };
        match answer {
            Ok(answer) => {
                if let Some(peer) = self.peers.node_mut(node).filter(|_| is_for_keys) {
                    peer.window.on_served(peer.in_flight);
                }
                self.note_write_time(id, now.since_us(sent));
                self.complete(id, Some(node), Ok(answer), effects);
            }
            Err(AnswerFault::Damaged) => {
                self.close_attempt(request);
                self.on_damaged(now, id, node, effects);
            }
            Err(AnswerFault::Wrong(what)) => self.break_off(now, link, what, effects),
        }
    }

    /// Checks the records of an answer about the members, because callers compute plans from them.
    fn checked_members(
        &mut self,
        node: NodeId,
        members: Box<Members>,
        effects: &mut Vec<Effect>,
    ) -> Result<Answer, AnswerFault> {
        let accepted = members.accepted.iter().map(|accepted| &accepted.record);
        let mut records = members.record.iter().chain(accepted);
        if records.any(|record| self.check_record(record).is_err()) {
            return Err(AnswerFault::Wrong("it answered with a wrong cluster record"));
        }
        if let Some(record) = &members.record {
            self.on_epoch(node, record.epoch, effects);
        }
        Ok(Answer::Other(members.into()))
    }

    /// Handles a record that answers an operation: a request for the record, or a change of the tables.
    fn on_record(
        &mut self,
        now: Instant,
        id: OperationId,
        request: u64,
        answer: RecordAnswer,
        effects: &mut Vec<Effect>,
    ) {
        let Attempt { node, link, .. } = self.attempts[&request];
        // A node with an old record may wrongly answer "done": if it has missed a drop, the table still seems to exist.
        let pending = &self.operations[&id];
        let is_outdated = pending.operation.request.is_write()
            && answer.record.as_ref().is_some_and(|record| record.epoch < pending.epoch);
        let is_known =
            answer.record.is_none() && pending.operation.request.needs_only_newer_record();
        let taken = if is_known { Ok(()) } else { self.take_record(now, link, answer, effects) };
        match taken {
            Ok(()) if is_outdated => {
                self.close_attempt(request);
                self.retry_elsewhere(now, id, node, "has an outdated cluster record", effects);
            }
            Ok(()) => {
                let record = self.record.clone().expect("the operation was sent");
                // Adopting the record may have closed connections, and so have ended this operation.
                if self.operations.contains_key(&id) {
                    self.complete(id, Some(node), Ok(Answer::Record(record)), effects);
                }
            }
            Err(RecordUnusable::Absent) => {
                self.close_attempt(request);
                self.retry_elsewhere(now, id, node, "knows no cluster record yet", effects);
            }
            Err(RecordUnusable::Wrong) => {} // Its connection was closed, and the attempt with it.
        }
    }

    /// Asks for the cluster record if the node has a newer one.
    fn on_epoch(&mut self, node: NodeId, epoch: Epoch, effects: &mut Vec<Effect>) {
        if self.record.as_ref().is_some_and(|own| own.epoch < epoch) {
            self.ask_record(node, effects);
        }
    }

    /// Closes an attempt whose operation continues.
    pub(crate) fn close_attempt(&mut self, request: u64) {
        let attempt = self.forget_attempt(request).expect("the attempt is open");
        let pending =
            self.operations.get_mut(&attempt.operation).expect("attempts end with their operation");
        pending.open.retain(|&open| open != request);
    }
}

/// What a node has done wrong if its response does not belong to the request.
const OTHER_ANSWER: &str = "its answer does not belong to the request";

/// How long a node without a cluster record is put last.
const RECORDLESS_US: u64 = 250_000;

enum RecordUnusable {
    /// The node has no record yet.
    Absent,
    /// The record is inconsistent, or that of another cluster.
    Wrong,
}
