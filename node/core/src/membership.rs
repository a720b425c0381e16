//! The moves of virtual nodes between members, as far as this node takes part in them (see [`quoit_ring::layout`]).
//!
//! | module | the node acts as |
//! |---|---|
//! | [`learner`] | a member that is to get seats: copies the data, and enters and finishes its moves |
//! | [`closing`] | an owner that stays while a datacenter is removed: gives the others what they lack |
//! | [`leftovers`] | a former owner: gives the present owners what they lack, and has its data deleted |
//! | [`relabelling`] | any member while a table's N changes: gives its keys the table's next placement |
//! | [`coordination`] | a former coordinator of writes: forwards them to other owners |
//! | [`upkeep`] | any member: abandons moves whose learner is lost, chooses voters, and lets members depart |
//!
//! Each part reads the record in force, and returns the [changes](Change) of the record that this node should propose.
//! [`RecordConsensus`](crate::cluster::record::RecordConsensus) proposes them. When a new record is in force, all parts compute
//! their changes again. So nothing has to be undone if another node has changed the record first, and a restart loses nothing.
//!
//! Learners and former owners copy data with [transfers](crate::repair::anti_entropy::transfer). [`joint`] chooses which
//! joint configurations begin and end together. [`waits`] tells operators why a plan cannot go on.

mod closing;
mod coordination;
mod joint;
mod learner;
mod leftovers;
mod pings;
mod relabelling;
mod upkeep;
mod waits;

use std::collections::BTreeSet;

use quoit_protocol::members::CopyingStatus;
use quoit_protocol::status::PLAN_WAITS;
use quoit_ring::layout::Change;
use quoit_ring::{ClusterRecord, NodeId, VnodeIndex};
use quoit_storage::store::{Cause, Scope};
use quoit_storage::stored::Era;

use self::closing::Closings;
pub(crate) use self::closing::rebuild_tally;
use self::coordination::Coordination;
use self::learner::{Learner, forget_actor, scope_of};
use self::leftovers::Leftovers;
use self::pings::Pings;
use self::relabelling::Relabelling;
use self::upkeep::Upkeep;
use self::waits::Setbacks;
use crate::cluster::Cluster;
use crate::config::CoreConfig;
use crate::event::{CoreTask, StorageAnswer, StorageRequest};
use crate::messages::peer::PeerMessage;
use crate::repair::anti_entropy::Merged;
use crate::repair::anti_entropy::transfer::{Purpose, Transfers};
use crate::repair::completion::{Goal, Reason, Rule, Subject};
use crate::repair::hints::Hints;
use crate::repair::refill::Refill;
use crate::shard::dots::Dots;
use crate::shard::leftover_vnodes::LeftoverVnodes;
use crate::shard::pacing::Pacing;
use crate::shard::raised_floors::RaisedFloors;
use crate::time::Instant;
use crate::turn::Turn;

/// Maximum pause between two looks at the moves, in milliseconds.
const LOOK_MS: u64 = 1_000;

/// This node's part in changes of members.
#[derive(Default)]
pub(crate) struct Membership {
    learner: Learner,
    closings: Closings,
    leftovers: Leftovers,
    relabelling: Relabelling,
    upkeep: Upkeep,
    pub(crate) pings: Pings,
    pub(crate) coordination: Coordination,
    transfers: Transfers,
    setbacks: Setbacks,
    /// The entry that the store was asked to add to its list of distrust, until it has answered.
    distrusting: Option<(Vec<VnodeIndex>, Cause, Scope)>,
    /// The last call of [`Membership::advance`].
    looked_at: Instant,
    /// When [`Membership::advance`] is to be called; `None` before the first record.
    wake: Option<Instant>,
}

impl Membership {
    /// When [`Membership::advance`] is to be called.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.wake
    }

    /// Something has happened that may let a move continue.
    pub(crate) fn wake_at(&mut self, at: Instant) {
        self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
    }

    /// Continues all moves. Returns the changes of the cluster record that this node wants now, which replace the
    /// earlier ones. `refill` knows the virtual nodes that the store distrusts. `is_forwarding` tells whether this
    /// node waits for the answer to a forwarded request.
    pub(crate) fn advance(
        &mut self,
        refill: &mut Refill,
        is_forwarding: impl Fn() -> bool,
        turn: &mut Turn<'_>,
        hints: &Hints,
        floors: &RaisedFloors,
        leftover_vnodes: &mut LeftoverVnodes,
    ) -> Vec<Change> {
        let now = turn.instant();
        self.looked_at = now;
        self.transfers.follow_record(turn);
        for ended in self.transfers.take_ended() {
            if let Some(record) = turn.cluster.consensus.current() {
                refill.ledger.note_transfer(&ended, record, now);
            }
            self.setbacks.on_ended(&ended, now);
            match ended.purpose {
                Purpose::Fill | Purpose::Complete | Purpose::Share => {
                    self.learner.on_ended(&ended, now)
                }
                Purpose::GiveUp => self.leftovers.on_ended(&ended, now),
                Purpose::Close => self.closings.on_ended(&ended, now),
                Purpose::Exchange => unreachable!("exchanges have their own transfers"),
            }
        }
        let handed_over =
            self.leftovers.advance(refill, &mut self.transfers, turn, leftover_vnodes);
        let mut changes = self.learner.advance(refill, &mut self.transfers, turn, floors);
        changes.extend(self.closings.advance(refill, &mut self.transfers, turn));
        // If this node owned the virtual node before, the present owners first get what they lack.
        if let Some(record) = turn.cluster.consensus.current() {
            let learned = self.learner.to_distrust(refill, None);
            let learned =
                learned.filter(|vnode| self.leftovers.may_learn(*vnode, record)).collect();
            self.distrust(learned, Cause::Learning, Scope::All, turn);
            if let only @ Some(_) = record.temporary_placement() {
                let learned = self.learner.to_distrust(refill, only).collect();
                self.distrust(learned, Cause::Learning, scope_of(only), turn);
            }
            self.setbacks.follow(record, turn.own(), &leftover_vnodes.unsent);
        }
        self.distrust(handed_over, Cause::HandedOver, Scope::All, turn);
        let has_room = !self.learner.is_disk_full();
        changes.extend(self.relabelling.advance(refill, has_room, &mut self.transfers, turn));
        // After `leftovers`, because a member must not depart while it has any.
        let upkeep = self.upkeep.advance(is_forwarding, turn, hints, leftover_vnodes).into_iter();
        changes.extend(upkeep.filter_map(|change| self.pings.spare_heard(change, turn)));
        let due = [
            self.learner.next_deadline(now),
            self.closings.next_deadline(now),
            self.relabelling.next_deadline(now),
            self.upkeep.next_due(),
        ];
        self.wake = due.into_iter().flatten().chain([now.plus_ms(LOOK_MS)]).min();
        changes
    }

    /// Whether this node is about to depart. It then begins no more requests of clients.
    pub(crate) fn is_departing(&self) -> bool {
        self.upkeep.is_departing
    }

    /// Follows the placements of the tables in the record in force. Returns whether a rescaled table has got another one.
    pub(crate) fn follow_labels(
        &mut self,
        record: &ClusterRecord,
        cluster: &Cluster,
        refill: &Refill,
        now: Instant,
    ) -> bool {
        let has_changed = self.relabelling.follow(record, cluster, refill, now);
        if has_changed {
            // Leftovers are known by their placements, so they are searched again.
            self.leftovers.on_loss();
        }
        has_changed
    }

    /// Has the virtual nodes searched for former labels that the store distrusts after a loss.
    pub(crate) fn check_labels_of_lost(&mut self, refill: &Refill) {
        self.relabelling.on_loss(refill);
    }

    /// Whether keys may have former labels.
    pub(crate) fn is_relabelling(&self) -> bool {
        self.relabelling.is_under_way()
    }

    /// Has the store distrust virtual nodes, which ascend. It gets one request at a time.
    fn distrust(
        &mut self,
        vnodes: Vec<VnodeIndex>,
        cause: Cause,
        scope: Scope,
        turn: &mut Turn<'_>,
    ) {
        if !vnodes.is_empty() && self.distrusting.is_none() {
            self.distrusting = Some((vnodes.clone(), cause, scope));
            let request = StorageRequest::Distrust { vnodes, cause, scope };
            turn.outbox.ask_storage_for_core(CoreTask::Distrust, request);
        }
    }

    /// The store has answered the request to distrust virtual nodes. If it could not save that, the next look repeats
    /// the request.
    pub(crate) fn on_distrusted(
        &mut self,
        era: Option<Era>,
        refill: &mut Refill,
        turn: &Turn<'_>,
        dots: &mut Dots,
    ) {
        if let Some(((vnodes, cause, scope), era)) = self.distrusting.take().zip(era) {
            refill.add(&vnodes, cause, scope, era);
            vnodes.into_iter().for_each(|vnode| forget_actor(vnode, dots));
            self.wake_at(turn.instant());
        }
    }

    /// The store has answered a request to trust a virtual node.
    pub(crate) fn on_trusted(
        &mut self,
        vnode: VnodeIndex,
        is_durable: bool,
        turn: &mut Turn<'_>,
        dots: &mut Dots,
    ) {
        if self.learner.on_trusted(vnode, is_durable, turn, dots) {
            self.wake_at(turn.instant());
        } else if is_durable {
            self.leftovers.on_trusted(vnode);
        }
    }

    /// When [`Membership::on_deadline`] is to be called.
    pub(crate) fn next_transfer(&self) -> Option<Instant> {
        self.transfers.next_deadline()
    }

    /// Continues the transfers that had to wait.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>, pacing: &mut Pacing) {
        self.transfers.on_deadline(turn, pacing);
        self.wake_after_transfers(turn.instant());
    }

    /// The storage worker has answered a request with `Tag::Transfer`.
    pub(crate) fn on_storage(
        &mut self,
        number: u64,
        answer: StorageAnswer,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        if self.relabelling.awaits(number) {
            self.relabelling.on_storage(answer, &mut self.transfers, turn, pacing);
            if let Some(at) = self.relabelling.next_deadline(turn.instant()) {
                self.wake_at(at);
            }
        } else if !self.leftovers.is_looking(number) {
            self.transfers.on_storage(number, answer, turn, pacing);
            self.wake_after_transfers(turn.instant());
        } else if self.leftovers.on_looked(number, answer, &mut self.transfers, turn) {
            self.wake_at(turn.instant());
        }
    }

    /// Whether this message of a peer answers a request that was sent for a move.
    pub(crate) fn awaits(&self, from: NodeId, request: u64, message: &PeerMessage) -> bool {
        match message {
            PeerMessage::TookOver(_) => true,
            message => message.is_answer() && self.transfers.awaits(from, request),
        }
    }

    /// A peer has answered a request that was sent for a move.
    pub(crate) fn on_peer(
        &mut self,
        from: NodeId,
        request: u64,
        message: PeerMessage,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        let now = turn.instant();
        if let PeerMessage::TookOver(answer) = &message {
            turn.adopt_peer_time(answer.time);
            if self.learner.on_took_over(from, request, &answer.result, now) {
                self.wake_at(now);
            }
            return;
        }
        self.transfers.on_peer(from, request, message, turn, pacing);
        self.wake_after_transfers(now);
    }

    /// The connection to a peer was lost.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId, turn: &mut Turn<'_>) {
        self.transfers.on_peer_lost(node, turn);
        self.wake_after_transfers(turn.instant());
    }

    fn wake_after_transfers(&mut self, now: Instant) {
        if self.transfers.has_ended() {
            self.wake_at(now);
        }
    }

    /// Returns what transfers have merged since the last call.
    pub(crate) fn take_merged(&mut self) -> Vec<Merged> {
        self.transfers.take_merged()
    }

    /// Whether [`Self::take_merged`] would return anything.
    pub(crate) fn has_merged(&self) -> bool {
        self.transfers.has_merged()
    }

    /// What this node has copied for moves, at the time of the last look.
    pub(crate) fn copying(&self, config: &CoreConfig) -> CopyingStatus {
        self.transfers.copying(config, self.looked_at)
    }

    /// This node has lost data. All moves begin again, as far as they depend on data.
    pub(crate) fn on_loss(&mut self, now: Instant) {
        self.transfers.on_loss();
        self.learner.on_loss(now);
        self.leftovers.on_loss();
    }

    /// Sets the free part of the disk, in thousandths; `None` if it is unknown.
    pub(crate) fn set_free_disk(&mut self, permille: Option<u16>) {
        self.learner.set_free_disk(permille);
    }

    /// Why this node's part of the plan cannot go on, as texts for operators.
    pub(crate) fn waits(
        &self,
        record: &ClusterRecord,
        refill: &Refill,
        cluster: &Cluster,
        hints: &Hints,
    ) -> Vec<String> {
        let own = cluster.config.node;
        // The plan waits for the data of a former owner only if this node is to leave, or to get a seat again.
        let is_leaving = record.layout().is_leaving(own);
        let is_awaited = |vnode: VnodeIndex| {
            is_leaving || record.is_moving_to(own, vnode) || record.has_seat(own, vnode)
        };
        let rule = Rule::new(record, own, self.looked_at);
        let mut waits: BTreeSet<Reason> = self.learner.waits(record, &rule, cluster);
        waits.extend(self.closings.waits(record, &rule, refill, cluster));
        waits.extend(self.leftovers.waits(is_awaited, &rule, &refill.ledger, cluster));
        waits.extend(self.relabelling.waits(record, refill, !self.learner.is_disk_full(), cluster));
        waits.extend(self.setbacks.waits(is_awaited, cluster));
        waits.extend(waits::of_member(record, cluster, hints));
        waits.iter().map(|wait| format!("{PLAN_WAITS} {}", wait.text(own))).collect()
    }

    /// Asks the rule about the moves to this node.
    pub(crate) fn ask_moves(
        &self,
        record: &ClusterRecord,
        rule: &Rule<'_>,
        cluster: &Cluster,
        question: impl FnMut(Subject<'_>, Goal<'_>),
    ) {
        self.learner.ask(record, rule, cluster, question);
    }
}
