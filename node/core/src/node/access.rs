//! Answers operators about the access rules in the cluster record ([`quoit_ring::access`]). The driver enforces the rules
//! from [`Effect::FollowRecord`] on, and that effect precedes every answer which names the record's version.

use quoit_protocol::access::{AccessAction, AccessAnswer, AskAccess};
use quoit_ring::ClusterRecord;
use quoit_ring::access::Access;

use super::NodeCore;
use crate::cluster::ClientRequestId;
use crate::cluster::record::OperatorChange;
use crate::event::{Effect, Effects};
use crate::time::{Instant, Now};

impl NodeCore {
    /// Whether this node has compared its record with those of its peers, and knows of no later one. Until then, a node
    /// that has just started may have access rules of any age.
    pub fn has_caught_up(&self) -> bool {
        let is_ahead = |node| self.cluster.liveness.epoch(node) > self.epoch();
        let (continuity, members) = (&self.cluster.continuity, || self.cluster.consensus.members());
        let has_compared = match self.stop_reason() {
            None => continuity.is_confirmed(),
            Some(_) => continuity.has_heard_enough(&Vec::from_iter(members())),
        };
        has_compared && !members().any(is_ahead)
    }

    fn access(&self) -> &Access {
        self.record().map_or(Access::NONE, ClusterRecord::access)
    }

    pub(super) fn on_ask_access(
        &mut self,
        from: ClientRequestId,
        ask: AskAccess,
        now: Now,
        effects: &mut Effects,
    ) {
        let (connection, request) = from;
        let change = match ask.action {
            AccessAction::Show => return self.tell_access(from, effects),
            AccessAction::FromFiles(question) => {
                return effects.push(Effect::AccessFiles { connection, request, question });
            }
            AccessAction::Change(change) => change,
        };
        if change.has_quotas()
            && let Some(failure) = self.upgrade_refusal("quotas for prefixes", "quota for a prefix")
        {
            return self.refuse_client(from, failure, now, effects);
        }
        let change = OperatorChange::of_access(change, self.corrected_wall(now), self.access());
        self.propose_for_operator(from, change, ask.deadline_ms, now, effects);
    }

    /// Proposes an operator's change of the record. The operator gets an answer within `deadline_ms`.
    pub(super) fn propose_for_operator(
        &mut self,
        from: ClientRequestId,
        change: OperatorChange,
        deadline_ms: u32,
        now: Now,
        effects: &mut Effects,
    ) {
        let deadline = self.deadline_of_change(deadline_ms, now);
        self.cluster.consensus.on_operator_change(from, change, deadline, now.instant, effects);
        self.on_record_events(now, effects);
    }

    /// Deadline of a change of the record whose client waits for `deadline_ms`.
    pub(super) fn deadline_of_change(&self, deadline_ms: u32, now: Now) -> Instant {
        now.instant.plus_ms(deadline_ms.clamp(1, self.cluster.config.deadline_ms_max).into())
    }

    pub(super) fn tell_access(
        &self,
        (connection, request): ClientRequestId,
        effects: &mut Effects,
    ) {
        let rules = self.access().clone();
        let answer = AccessAnswer {
            node: self.cluster.config.node,
            epoch: self.epoch(),
            rules,
            token: None,
        };
        effects.push(Effect::ToClient { connection, request, message: Box::new(answer).into() });
    }
}
