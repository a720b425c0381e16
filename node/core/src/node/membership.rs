//! Changes of members: connects [`crate::membership`] with the rest of the core, and answers operators.

use std::collections::BTreeSet;

use quoit_protocol::members::{
    AcceptedRecord, ChangeMembers, CopyingStatus, Members, MembersChange,
};
use quoit_protocol::{Failure, FailureCode};
use quoit_ring::layout::{Change, Staged};
use quoit_ring::{ClusterRecord, ConfigurationNumber, NodeId, VnodeIndex};

use super::{NodeCore, turn};
use crate::cluster::ClientRequestId;
use crate::cluster::record::{OperatorChange, RecordEvent};
use crate::event::{Effect, Effects};
use crate::member::gathering::Question;
use crate::membership::Membership;
use crate::messages::operation::not_done;
use crate::messages::peer::{NotMember, PeerMessage, Refusal, TakeOver, TookOver};
use crate::repair::anti_entropy::Wanted;
use crate::repair::settle::owners;
use crate::time::Now;

impl NodeCore {
    /// Continues the moves that this node takes part in, if it is time.
    pub(super) fn advance_membership(&mut self, now: Now, effects: &mut Effects) {
        if self.shard.membership.next_deadline().is_none_or(|wake| wake > now.instant) {
            return;
        }
        let own = self.cluster.config.node;
        if self.record().is_some_and(|record| record.member(own).is_none()) {
            self.shard.membership = Membership::default();
            self.cluster.process.draining = true;
            return effects.push(Effect::LeftCluster);
        }
        // A node that may have lost data without knowing it must take no step of a move.
        if !self.cluster.continuity.is_confirmed() {
            return;
        }
        self.shard.scrub.damaged.follow(&self.cluster, now.instant);
        let mut changes = self.ends_of_losses();
        let is_forwarding = || self.shard.operations.is_forwarding();
        let mut turn = turn!(self, now, effects);
        changes.extend(self.shard.membership.advance(
            &mut self.shard.refill,
            is_forwarding,
            &mut turn,
            &self.shard.hints,
            &self.shard.floors,
            &mut self.shard.leftover_vnodes,
        ));
        self.shard.cleanup.on_moves(&turn, &self.shard.leftover_vnodes);
        if !self.shard().is_whole() {
            let epoch = self.epoch();
            return self.wish(|wishes| wishes.changes = (epoch, changes), now, effects);
        }
        self.cluster.consensus.set_own_changes(changes, now.instant, effects);
        self.on_record_events(now, effects);
    }

    /// Begins to relabel keys if the record in force asks for that. Call this whenever another record is in force.
    pub(super) fn follow_labels(&mut self, now: Now) {
        let Some(record) = self.cluster.consensus.current() else { return };
        let shard = &mut self.shard;
        if shard.membership.follow_labels(record, &self.cluster, &shard.refill, now.instant) {
            shard.settling.on_placements_changed();
        }
        self.cluster.is_relabelling = shard.membership.is_relabelling();
    }

    /// Has the virtual nodes searched for former labels that the store distrusts after a loss.
    pub(super) fn check_labels_of_lost(&mut self) {
        self.shard.membership.check_labels_of_lost(&self.shard.refill);
        self.cluster.is_relabelling = self.shard.membership.is_relabelling();
    }

    /// Lets comparisons go on once all keys are relabelled.
    pub(super) fn end_relabelling(&mut self, now: Now) {
        if self.cluster.is_relabelling && !self.shard.membership.is_relabelling() {
            self.cluster.is_relabelling = false;
            self.wake_membership(now);
            if self.shard.refill.is_under_way() {
                self.shard.anti_entropy.run(Wanted::default(), now.instant);
            }
        }
    }

    /// Looks at the moves again, because something has happened that may concern them.
    pub(super) fn wake_membership(&mut self, now: Now) {
        if self.record().is_some() {
            self.shard.membership.wake_at(now.instant);
        }
    }

    /// Has the check for a loss wait only for members that can answer. After the recovery of a cluster, most owners may
    /// be dead.
    pub(super) fn await_living_owners(&mut self) {
        let consensus = &self.cluster.consensus;
        let Some(record) = consensus.followed_after_era().or(consensus.current()) else { return };
        let mut living = owners(record);
        living.retain(|owner| !record.is_dead(*owner));
        let own = record.datacenter(self.cluster.config.node);
        let is_near = |owner: &NodeId| record.is_separate() && record.datacenter(*owner) == own;
        let near = living.iter().copied().filter(is_near).collect();
        self.cluster.continuity.on_owners(living, near);
    }

    /// The members and their changes, for an operator.
    pub(super) fn members(&self) -> Members {
        let consensus = &self.cluster.consensus;
        let accepted = consensus.accepted().map(|(ballot, record)| AcceptedRecord {
            ballot: (ballot.round, ballot.node, ballot.nonce),
            record,
        });
        let copying: CopyingStatus = self.shard.membership.copying(&self.cluster.config);
        Members {
            node: self.cluster.config.node,
            votes_as: self.cluster.continuity.votes_as(),
            record: consensus.decided().map(|it| ClusterRecord::clone(it)),
            accepted,
            copying,
        }
    }

    /// An operator changes the members.
    pub(super) fn on_change_members(
        &mut self,
        from: ClientRequestId,
        message: ChangeMembers,
        now: Now,
        effects: &mut Effects,
    ) {
        let refusal = match &message.change {
            MembersChange::AcceptLoss(losses) if losses.is_empty() => {
                return self.ask_all_shards(from, Question::Members, now, effects);
            }
            MembersChange::StageReplicas(table, replicas)
                if self.record().is_some_and(|it| it.confirms_replicas(*table, replicas)) =>
            {
                self.upgrade_refusal("the choice of an N", "choice of an N")
            }
            MembersChange::AcceptLoss(_) => self.loss_refusal(),
            MembersChange::Shards(_) => self.split_refusal(),
            change => self.members_refusal(change).map(|it| not_done(FailureCode::Invalid, it)),
        };
        if let Some(failure) = refusal.or_else(|| self.claim_refusal(&message.change)) {
            return self.refuse_client(from, failure, now, effects);
        }
        let change = match message.change {
            MembersChange::Stage(staged) => OperatorChange::of_members(Change::Stage(staged)),
            MembersChange::Cancel => OperatorChange::of_members(Change::Cancel),
            MembersChange::Apply(plan) => OperatorChange::of_members(Change::Apply(plan)),
            MembersChange::ApplyInstead(plan) => OperatorChange::of_other_plan(plan),
            MembersChange::Claim(applicant) => OperatorChange::of_claim(applicant),
            MembersChange::StageReplicas(table, replicas) => {
                OperatorChange::of_members(Change::StageReplicas(table, replicas))
            }
            MembersChange::Rescale(staged) => OperatorChange::of_members(Change::Rescale(staged)),
            MembersChange::Shards(count) => OperatorChange::of_shards(count),
            MembersChange::Rebuilt(marks) => OperatorChange::of_members(Change::Rebuilt(marks)),
            MembersChange::AcceptLoss(losses) => {
                OperatorChange::of_members(Change::AcceptLoss(losses))
            }
            MembersChange::Recover(record) => {
                let deadline = self.deadline_of_change(message.deadline_ms, now);
                self.cluster.consensus.on_recover(from, *record, deadline, now.instant, effects);
                return self.on_record_events(now, effects);
            }
        };
        self.propose_for_operator(from, change, message.deadline_ms, now, effects);
    }

    /// Refuses a split while a member cannot be reached.
    fn split_refusal(&self) -> Option<Failure> {
        let (record, own) = (self.record()?, self.cluster.own());
        let is_away = |node: &NodeId| {
            *node != own && !record.is_dead(*node) && !self.cluster.liveness.is_connected(*node)
        };
        let node = self.cluster.consensus.members().find(is_away)?;
        let reason = format!(
            "{node} cannot be reached, and a split needs all members: start {node}, or remove it"
        );
        Some(not_done(FailureCode::Unavailable, reason))
    }

    /// Why a change of the members must not even be proposed now, as text for the operator.
    fn members_refusal(&self, change: &MembersChange) -> Option<String> {
        // A member may have come back since its removal was staged.
        let staged = match change {
            MembersChange::Stage(staged) => staged,
            MembersChange::Apply(plan) | MembersChange::ApplyInstead(plan) => &plan.staged,
            MembersChange::Cancel
            | MembersChange::Recover(_)
            | MembersChange::Claim(_)
            | MembersChange::StageReplicas(..)
            | MembersChange::Rescale(_)
            | MembersChange::Rebuilt(_)
            | MembersChange::AcceptLoss(_)
            | MembersChange::Shards(_) => {
                return None;
            }
        };
        let mut removed = staged.iter().filter_map(|change| match change {
            Staged::Remove(node) => Some(*node),
            Staged::Join(_) | Staged::Leave(_) | Staged::Set { .. } => None,
        });
        let is_up = |node: &NodeId| self.cluster.is_running(*node);
        let node = removed.find(is_up)?;
        Some(format!(
            "{node} answers, so it can leave by itself: use quoit leave {node}, or stop it first if it must not come \
             back"
        ))
    }

    /// Handles what the consensus on the cluster record reports about members: answers the operators who wait, and
    /// begins a new era if the node has followed versions that are lost.
    pub(super) fn on_member_events(
        &mut self,
        events: &[RecordEvent<ClientRequestId>],
        now: Now,
        effects: &mut Effects,
    ) {
        for event in events {
            match event {
                RecordEvent::NewRecord | RecordEvent::Change(..) => {}
                RecordEvent::MembersChange(from, result) => {
                    match result.operator_failure("quoit plan") {
                        Some(failure) => self.refuse_client(*from, failure, now, effects),
                        None => self.ask_all_shards(*from, Question::Members, now, effects),
                    }
                }
                RecordEvent::LossesAccepted(from, result) => {
                    match result.operator_failure("quoit status") {
                        Some(failure) => self.refuse_client(*from, failure, now, effects),
                        None => self.tell_status(*from, now, effects),
                    }
                }
                RecordEvent::AccessChange(from, result) => {
                    match result.operator_failure("quoit access list") {
                        Some(failure) => self.refuse_client(*from, failure, now, effects),
                        None => self.tell_access(*from, effects),
                    }
                }
                RecordEvent::BackupsChange(from, result) => {
                    match result.operator_failure("quoit backup show") {
                        Some(failure) => self.refuse_client(*from, failure, now, effects),
                        None => self.tell_backups(*from, effects),
                    }
                }
                RecordEvent::NewEra => self.begin_era_for_recovered(now, effects),
            }
        }
    }

    /// Distrusts all data, because this node has followed versions of the record that are lost. It does what it would
    /// do after the loss of its disk.
    fn begin_era_for_recovered(&mut self, now: Now, effects: &mut Effects) {
        effects.push(Effect::Note(
            "the cluster was recovered without the latest versions of the record that this node has followed: the \
             replica does not count until it is refilled from the others"
                .to_owned(),
        ));
        let incarnation = self.cluster.continuity.incarnation().saturating_add(1);
        self.cluster.consensus.on_new_era_expected(incarnation);
        // A later incarnation than the disk has is a sign of a loss.
        self.cluster.continuity.on_named(incarnation);
        self.await_living_owners();
        self.advance_continuity(now, effects);
    }

    /// Whether a peer is no member of the record in force.
    pub(super) fn is_not_member(&self, peer: NodeId) -> bool {
        self.record().is_some_and(|record| record.member(peer).is_none())
    }

    /// Handles a message of a peer that is no member of the record in force. One of the two nodes follows an outdated
    /// record, and the only thing to do is to find out which one. All other messages are dropped: a former member must
    /// not take part in anything.
    pub(super) fn on_stranger(
        &mut self,
        from: NodeId,
        message: PeerMessage,
        now: Now,
        effects: &mut Effects,
    ) {
        match message {
            PeerMessage::Ping(ping) => {
                let consensus = &self.cluster.consensus;
                let epoch = consensus.epoch();
                let record = consensus.decided().filter(|_| epoch > ping.epoch);
                let record = record.map(|it| ClusterRecord::clone(it));
                let message = Box::new(NotMember { epoch, record }).into();
                effects.push(Effect::ToPeer { to: from, request: 0, message });
            }
            decided @ PeerMessage::Decided(_) => {
                self.cluster.consensus.on_message(from, 0, decided, now.instant, effects);
                self.on_record_events(now, effects);
            }
            _ => {}
        }
    }

    /// The learner of joint configurations takes over the coordination of writes from this node, the source.
    pub(super) fn on_take_over(
        &mut self,
        from: NodeId,
        request: u64,
        ask: &TakeOver,
        now: Now,
        effects: &mut Effects,
    ) {
        self.adopt_peer_time(ask.time, now);
        let result = self.hand_over(from, &ask.vnodes, now);
        let turn = turn!(self, now, effects);
        let message = TookOver { time: turn.time(), result }.into();
        effects.push(Effect::ToPeer { to: from, request, message });
    }

    /// Hands over the coordination of writes in these virtual nodes to their learner. Succeeds once this node
    /// coordinates none there any more.
    fn hand_over(
        &mut self,
        learner: NodeId,
        vnodes: &[(VnodeIndex, ConfigurationNumber)],
        now: Now,
    ) -> Result<(), Refusal> {
        let own = self.cluster.config.node;
        let record = self.record().ok_or(Refusal::WrongConfiguration)?;
        let is_present = |&(vnode, configuration): &(VnodeIndex, ConfigurationNumber)| {
            record.joint_move(vnode).is_some_and(|it| {
                (it.source, it.learner, it.configuration) == (Some(own), learner, configuration)
            })
        };
        // All virtual nodes are checked before any is handed over, so an outdated request has no effect.
        if !vnodes.iter().all(is_present) {
            return Err(Refusal::WrongConfiguration);
        }
        // Also if the answer is a refusal. New writes are forwarded from now on, so those in progress come to an end,
        // and a later request of the learner succeeds.
        for joint in vnodes {
            self.shard.membership.coordination.hand_over(*joint, now.instant);
        }
        let vnodes: BTreeSet<VnodeIndex> = vnodes.iter().map(|(vnode, _)| *vnode).collect();
        let is_writing = self.shard.operations.is_writing(|vnode| vnodes.contains(&vnode));
        if is_writing { Err(Refusal::Overloaded) } else { Ok(()) }
    }
}
