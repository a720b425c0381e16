//! Loss of data on this node: connects [`crate::cluster::continuity`], which detects a loss, with [`crate::repair::refill`],
//! which refills the virtual nodes, and reports both to the store, the cluster record and the operators.

use quoit_ring::{Member, NodeId, VnodeIndex};
use quoit_storage::store::DistrustList;
use quoit_storage::stored::Era;

use super::{NodeCore, turn};
use crate::cluster::continuity::{CONTINUITY_FILE, Continuity, Life, Step};
use crate::event::{CoreTask, Effect, Effects, StorageRequest};
use crate::member::wishes::Wishes;
use crate::repair::anti_entropy::Wanted;
use crate::time::Now;

/// Interval of the exchanges that refill this node, if regular exchanges are switched off.
const REFILL_EVERY_MS: u64 = 60_000;
/// Maximum number of members that a status message names.
const SILENT_SHOWN_MAX: usize = 3;

impl NodeCore {
    /// Declares that the store may be empty only because the node's disks are not mounted. If a member remembers the node, the core
    /// asks for [`Effect::AwaitDisks`], and is not refilled. Call this before the first event.
    pub fn expect_to_be_new(&mut self) {
        self.cluster.continuity.must_be_new = true;
    }

    /// Does what the deadline of [`Continuity`] has asked for.
    pub(super) fn on_continuity_due(&mut self, now: Now, effects: &mut Effects) {
        for peer in self.cluster.continuity.witnesses.take_due(now.instant) {
            if self.cluster.liveness.is_connected(peer) {
                self.send_ping(peer, now, effects);
            }
        }
        self.advance_continuity(now, effects);
    }

    /// Executes all steps that [`crate::cluster::continuity::Continuity`] has to make now.
    pub(super) fn advance_continuity(&mut self, now: Now, effects: &mut Effects) {
        let members: Vec<NodeId> = self.cluster.consensus.members().collect();
        let epoch = self.cluster.consensus.epoch();
        let is_behind = members.iter().any(|member| self.cluster.liveness.epoch(*member) > epoch);
        self.cluster.continuity.set_behind(is_behind);
        while let Some(step) = self.cluster.continuity.step(&members, now) {
            match step {
                Step::Save(bytes) => {
                    let request = StorageRequest::Save { name: CONTINUITY_FILE, bytes };
                    let mut turn = turn!(self, now, effects);
                    turn.outbox.ask_storage_for_core(CoreTask::Continuity, request);
                }
                Step::AwaitDisks => effects.push(Effect::AwaitDisks),
                Step::BeginEra { remembered, held } => {
                    self.on_loss(remembered, held, now, effects);
                }
            }
        }
    }

    fn on_loss(&mut self, remembered: Life, held: Life, now: Now, effects: &mut Effects) {
        effects.push(Effect::Note(format!(
            "the disk of this node has lost data: other nodes remember start {} and log record {} of \
             incarnation {}, but the disk has only start {} and record {} of incarnation {}; this \
             replica does not count until it is refilled from the others",
            remembered.starts,
            remembered.sequence,
            remembered.incarnation,
            held.starts,
            held.sequence,
            held.incarnation,
        )));
        self.forget_lost_data(now);
        self.update_vote_right(now, effects);
        let mut turn = turn!(self, now, effects);
        turn.outbox.ask_storage_for_core(CoreTask::Era, StorageRequest::BeginEra);
    }

    /// Handles the loss of a part of the tables, which the store could not read and has given up. The node keeps its
    /// incarnation and its vote. Only the virtual nodes concerned are refilled.
    pub(super) fn on_part_lost(
        &mut self,
        mut distrusted: DistrustList,
        now: Now,
        effects: &mut Effects,
    ) {
        distrusted.retain(|vnode| self.cluster.has(vnode));
        effects.push(Effect::Note(format!(
            "a part of the tables was damaged, and was removed: this replica does not count in {} virtual \
             nodes until they are refilled from the others; tables with N = 1 refuse only the keys that may \
             be lost",
            distrusted.len()
        )));
        self.forget_lost_data(now);
        self.wake_membership(now);
        self.shard.anti_entropy.removal.take_if(|it| it.is_agreed);
        self.shard.refill.begin(distrusted);
        self.check_labels_of_lost();
        self.follow_owners();
        turn!(self, now, effects)
            .outbox
            .ask_storage_for_core(CoreTask::FireAndForget, StorageRequest::NoteLoss);
        // Only exchanges that begin after this instant count for the refill.
        self.shard.anti_entropy.run(Wanted::default(), now.instant.plus_ms(1));
        self.trust_refilled_vnodes(now, effects);
    }

    /// Has the other parts of the core forget what depends on data that this node has lost.
    fn forget_lost_data(&mut self, now: Now) {
        // The lost data may include dots of the present actors, and an actor must not create a dot after that.
        self.shard.dots.actors.clear();
        self.shard.settling.on_own_loss();
        self.shard.refill.ledger.void_all();
        self.wake_sweeps(now);
        self.shard.membership.on_loss(now.instant);
    }

    /// Sets whether this node may vote on the cluster record, and under which incarnation.
    pub(super) fn update_vote_right(&mut self, now: Now, effects: &mut Effects) {
        let votes_as = self.cluster.continuity.votes_as();
        self.cluster.consensus.set_votes_as(votes_as, now.instant, effects);
        self.on_record_events(now, effects);
        if !self.shard().is_whole() {
            // A shard that has lost data must not end its moves any more.
            let (epoch, changes) = (self.epoch(), Default::default());
            let incarnation = self.cluster.continuity.votes_as();
            let steps = self.siblings.wishes[self.shard().index()].steps.clone();
            self.wish(|it| *it = Wishes { epoch, incarnation, changes, steps }, now, effects);
        }
    }

    pub(super) fn on_era_begun(
        &mut self,
        result: &Result<Era, String>,
        now: Now,
        effects: &mut Effects,
    ) {
        match result {
            Ok(era) => {
                self.shard.refill.lose(&Vec::from_iter(self.cluster.vnodes()), *era);
                self.check_labels_of_lost();
            }
            Err(reason) => self.shard.storage_problem = Some(reason.clone()),
        }
        self.cluster.continuity.on_era_begun(&result.clone().map(drop), now.instant);
        self.advance_continuity(now, effects);
    }

    pub(super) fn on_continuity_saved(
        &mut self,
        result: &Result<(), String>,
        now: Now,
        effects: &mut Effects,
    ) {
        if let Err(reason) = result {
            effects.push(Effect::Note(format!(
                "the file {CONTINUITY_FILE}, which shows losses of data, cannot be saved: {reason}"
            )));
        }
        if self.cluster.continuity.on_saved(result, now.instant) {
            self.update_vote_right(now, effects);
            self.shard.refill.judge_all();
            // The peers must learn the node's incarnation before any other message reaches them.
            self.send_pings(now, effects);
        }
        self.advance_continuity(now, effects);
    }

    /// Handles the part of a ping that is about continuity: the peer's own life, and the latest that the peer remembers
    /// of this node's life.
    pub(super) fn on_life_reported(
        &mut self,
        from: NodeId,
        life: Option<Life>,
        remembered: Option<Life>,
        now: Now,
        effects: &mut Effects,
    ) {
        if !self.cluster.is_member(from) {
            return;
        }
        self.shard.membership.pings.on_ping(from, now.instant);
        if self.cluster.continuity.on_ping(from, life, remembered, now.instant) {
            effects.push(Effect::Note(format!(
                "{from} has lost its data, and is refilled from the other replicas"
            )));
            self.shard.settling.on_peer_renewed(from);
        }
        self.advance_continuity(now, effects);
    }

    pub(super) fn on_new_record(&mut self, now: Now, effects: &mut Effects) {
        self.cluster.continuity.on_named(self.cluster.consensus.named_incarnation());
        self.follow_owners();
        self.follow_labels(now);
        // Data that this node keeps for a former owner goes to the present owners.
        self.shard.handoff.wake_at(now.instant);
        self.shard.refill.judge_all();
        self.wake_membership(now);
        self.wake_sweeps(now);
        self.advance_continuity(now, effects);
    }

    /// Reports the owners of the virtual nodes to the refill and to the check for a loss. Call this whenever another record is in force.
    pub(super) fn follow_owners(&mut self) {
        if let Some(record) = self.cluster.consensus.current() {
            let is_named = self.cluster.continuity.is_named_by(record, self.shard());
            self.shard.refill.on_record(record, self.cluster.config.node, is_named);
            self.cluster.continuity.on_record(record);
            self.await_living_owners();
        }
    }

    /// Makes the store trust the virtual nodes that have merged the data of enough other replicas.
    pub(super) fn trust_refilled_vnodes(&mut self, now: Now, effects: &mut Effects) {
        self.shard.refill.ledger.set_named(self.cluster.consensus.is_named(), now.instant);
        // Every event comes here.
        if self.shard.refill.is_idle() {
            return;
        }
        self.propose_marks(now, effects);
        let due = self.shard.refill.due(&self.cluster, now.instant);
        let mut turn = turn!(self, now, effects);
        for (vnode, except) in due {
            let request = StorageRequest::Trust { vnode, except };
            turn.outbox.ask_storage_for_core(CoreTask::Trust { vnode }, request);
        }
    }

    pub(super) fn on_trusted(
        &mut self,
        vnode: VnodeIndex,
        result: &Result<(), String>,
        now: Now,
        effects: &mut Effects,
    ) {
        match result {
            Ok(()) => self.shard.settling.collect_vnode(vnode, now.instant),
            Err(reason) => self.shard.storage_problem = Some(reason.clone()),
        }
        let was_under_way = self.shard.refill.is_under_way();
        self.shard.refill.on_trusted(vnode, result.is_ok());
        let mut turn = turn!(self, now, effects);
        self.shard.membership.on_trusted(vnode, result.is_ok(), &mut turn, &mut self.shard.dots);
        if was_under_way && !self.shard.refill.is_under_way() {
            effects.push(Effect::Note(
                "this node is refilled, and counts as a replica again".to_owned(),
            ));
        }
    }

    /// The store has answered the request to distrust virtual nodes of which this node is no owner.
    pub(super) fn on_distrusted(
        &mut self,
        result: &Result<Era, String>,
        now: Now,
        effects: &mut Effects,
    ) {
        if let Err(reason) = result {
            self.shard.storage_problem = Some(reason.clone());
        }
        let turn = turn!(self, now, effects);
        self.shard.membership.on_distrusted(
            result.as_ref().ok().copied(),
            &mut self.shard.refill,
            &turn,
            &mut self.shard.dots,
        );
    }

    /// Asks the store how far the commit log is durable. Pings report this to the peers, which remember it. Also starts
    /// the exchanges of a refill if regular exchanges are switched off.
    pub(super) fn ask_durable_sequence(&mut self, now: Now, effects: &mut Effects) {
        self.shard.refill.judge_all();
        let are_exchanges_off = self.cluster.config.repair_interval_ms == 0;
        if are_exchanges_off
            && self.shard.refill.is_under_way()
            && self.shard.refill_at <= now.instant
        {
            self.shard.refill_at = now.instant.plus_ms(REFILL_EVERY_MS);
            self.shard.anti_entropy.run(Wanted::default(), now.instant);
        }
        if !std::mem::replace(&mut self.cluster.process.durable_asked, true) {
            let mut turn = turn!(self, now, effects);
            turn.outbox.ask_storage_for_core(CoreTask::Durable, StorageRequest::Durable);
        }
    }

    /// Sets how far the commit log is durable. Call this before answers of the store are handled: acknowledgements tell it to the peers.
    pub fn note_durable(&mut self, sequence: u64) {
        self.cluster.continuity.on_durable(sequence);
    }

    /// Why the node does not count as a replica yet, as text for operators.
    pub(super) fn unconfirmed(&self) -> Option<String> {
        if self.cluster.continuity.is_confirmed() {
            return None;
        }
        if let Some(reason) = self.stop_reason() {
            return Some(reason.to_owned());
        }
        if self.cluster.continuity.is_declared_dead() {
            let text = "this node was removed from the cluster, but is running again: it stores and answers nothing, \
                        and stops once the others have its virtual nodes; run `quoit cancel` to keep it and its data";
            return Some(text.to_owned());
        }
        let members: Vec<NodeId> = self.cluster.consensus.members().collect();
        let (answered, others) = self.cluster.continuity.answered(&members);
        Some(format!(
            "this node is still checking whether it has lost data: {answered} of the {others} \
             other members have said what they remember of it, and {} must{}",
            Continuity::needed(others),
            self.silent_members()
        ))
    }

    /// Names members that have not answered since the start, with their addresses in the cluster record.
    fn silent_members(&self) -> String {
        let Some(record) = self.cluster.consensus.current() else { return String::new() };
        let continuity = &self.cluster.continuity;
        let is_silent = |member: &&Member| {
            continuity.is_awaited(member.id) && !continuity.has_answered(member.id)
        };
        let silent = record.members.iter().filter(is_silent).take(SILENT_SHOWN_MAX);
        let silent: Vec<String> =
            silent.map(|member| format!("{} at {}", member.id, member.address)).collect();
        match silent.is_empty() {
            true => String::new(),
            false => format!("; the cluster record has {}", silent.join(", ")),
        }
    }

    /// The node's incarnation; `None` until the node has found out whether it has lost data, and has a new incarnation
    /// if it has.
    pub fn incarnation(&self) -> Option<u64> {
        self.cluster.continuity.life().map(|life| life.incarnation)
    }

    /// The incarnation that the record must name so that the node can vote: 0 if it has never lost data. `None` as for
    /// [`NodeCore::incarnation`].
    pub fn votes_as(&self) -> Option<u64> {
        self.cluster.continuity.votes_as()
    }

    /// Number of virtual nodes of which this node is a replica, and in how many of these it does not count yet for at
    /// least one table.
    pub fn recovering(&self) -> (u32, u32) {
        let count = |vnodes: usize| u32::try_from(vnodes).unwrap_or(u32::MAX);
        let Some(record) = self.cluster.consensus.current() else {
            let vnodes = count(self.cluster.vnodes().count());
            return (vnodes, count(self.shard.refill.list().len()));
        };
        let own = self.cluster.config.node;
        let mut kinds = record.placements();
        if kinds.is_empty() {
            kinds.insert(self.cluster.config.genesis.replication.into());
        }
        let is_held =
            |vnode: &VnodeIndex| kinds.iter().any(|it| record.is_primary(own, *vnode, *it));
        let held = self.cluster.vnodes().filter(is_held).count();
        (count(held), count(self.shard.refill.lost().filter(is_held).count()))
    }
}
