//! Reports what this shard cannot get back, has an operator's acceptance decided, and ends its entries (`internals/losses.md`).

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::{Failure, Losses};
use quoit_ring::layout::{Change, Loss, Lost};
use quoit_ring::{ClusterRecord, NodeId, Placement, VnodeIndex};

use super::NodeCore;
use crate::cluster::ClientRequestId;
use crate::cluster::record::OperatorChange;
use crate::event::Effects;
use crate::repair::anti_entropy::Wanted;
use crate::repair::completion::{Goal, Next, Reason, Rule, Subject};
use crate::time::Now;

/// How long a node tries to get a loss decided if the request names no deadline, in milliseconds.
const ACCEPT_MS: u32 = 4_000;
/// Maximum number of tables that a status message names.
const TABLES_NAMED_MAX: usize = 5;

impl NodeCore {
    /// The losses in one virtual node, or in all, that an operator has not accepted yet.
    pub(super) fn losses(&self, wanted: Option<VnodeIndex>, now: Now) -> Losses {
        let Some(record) = self.record().filter(|_| self.cluster.continuity.is_confirmed()) else {
            return Losses { losses: Vec::new(), is_repairing: self.stop_reason().is_none() };
        };
        let (node, shard) = (self.cluster.own(), &self.shard);
        let rule = Rule::new(record, node, now.instant);
        let is_wanted = |vnode: VnodeIndex| wanted.is_none_or(|it| it == vnode);
        let mut found = BTreeMap::<(Lost, Placement, Vec<NodeId>), BTreeSet<VnodeIndex>>::new();
        let mut is_repairing = shard.scrub.damaged.is_trying();
        let mut ask = |it: Subject<'_>, goal: Goal<'_>| {
            let lost = match goal {
                _ if !is_wanted(it.vnode) => return,
                Goal::Refill(loss) | Goal::Resync(loss) => {
                    is_repairing |=
                        matches!(rule.next(it, goal), Next::Pull(_)) || rule.is_outdated(it);
                    let is_unsynced = matches!(goal, Goal::Resync(_));
                    Lost::Copy { incarnation: loss.incarnation, era: loss.era, is_unsynced }
                }
                Goal::DropBlock(_) => Lost::Blocks,
                Goal::TakeSeat(_) | Goal::Shrink(_) | Goal::HandOver(_) => Lost::Seats,
            };
            if let Some(without) = rule.to_give_up(it, goal) {
                found.entry((lost, it.placement, without)).or_default().insert(it.vnode);
            }
        };
        for copy in self.lost_copies(record, &rule) {
            shard.refill.ask(copy, &self.cluster, now.instant, &mut ask);
        }
        if let Some(removal) = &shard.anti_entropy.removal {
            self.ask_blocks(removal, &rule, &mut ask).for_each(drop);
        }
        shard.membership.ask_moves(record, &rule, &self.cluster, &mut ask);
        let losses = found.into_iter().map(|((lost, placement, without), vnodes)| Loss {
            node,
            lost,
            placement,
            without,
            vnodes: vnodes.into_iter().collect(),
        });
        let keys = shard.scrub.damaged.losses(&shard.refill, &self.cluster, is_wanted);
        let is_new = |loss: &Loss| !record.layout().losses.contains(loss);
        Losses { losses: losses.chain(keys).filter(is_new).collect(), is_repairing }
    }

    /// The copies of this shard that wait for other replicas. Fragments only wait for their marks.
    fn lost_copies(&self, record: &ClusterRecord, rule: &Rule<'_>) -> Vec<(VnodeIndex, Placement)> {
        let (refill, own) = (&self.shard.refill, self.cluster.own());
        let lacking = |vnode| refill.lacking(vnode, rule, record, own).map(move |it| (vnode, it));
        let copies = refill.lost().flat_map(lacking);
        copies.filter(|(_, placement)| record.seat_of_placement(*placement).is_none()).collect()
    }

    /// Compares this node with its peers if it is being refilled, so that it soon knows what they lack too.
    pub(super) fn compare_for_operator(&mut self, now: Now) {
        if self.shard.refill.is_under_way() {
            self.shard.anti_entropy.run(Wanted::default(), now.instant);
        }
    }

    /// Why no loss can be accepted now.
    pub(super) fn loss_refusal(&self) -> Option<Failure> {
        self.upgrade_refusal("accepted losses", "accepted loss")
    }

    /// Has the losses decided that all shards have reported for a request to accept them unseen.
    pub(super) fn accept_losses(
        &mut self,
        client: ClientRequestId,
        losses: Vec<Loss>,
        now: Now,
        effects: &mut Effects,
    ) {
        if losses.is_empty() {
            return self.tell_status(client, now, effects);
        }
        match self.loss_refusal() {
            Some(failure) => self.refuse_client(client, failure, now, effects),
            None => {
                let change = OperatorChange::of_unseen_losses(losses);
                self.propose_for_operator(client, change, ACCEPT_MS, now, effects);
            }
        }
    }

    /// The changes that end the accepted losses of this member which this shard needs no more.
    pub(super) fn ends_of_losses(&self) -> Vec<Change> {
        let (Some(record), shard) = (self.record(), &self.shard) else { return Vec::new() };
        let own = self.cluster.own();
        let has_ended = |loss: &&Loss| {
            let is_held = |it: &&VnodeIndex| record.is_primary(own, **it, loss.placement);
            let mut vnodes = loss.vnodes.iter().filter(is_held);
            match &loss.lost {
                Lost::Copy { .. } => !vnodes.any(|vnode| {
                    let present = shard.refill.own_loss(*vnode, loss.placement, &self.cluster);
                    present.is_some_and(|it| it.is_covered_by(&loss.lost))
                }),
                Lost::Blocks => !vnodes.any(|vnode| {
                    shard.anti_entropy.removal.as_ref().is_some_and(|it| it.vnodes.contains(vnode))
                }),
                Lost::Keys { table, tokens } => shard.scrub.damaged.are_whole(*table, tokens),
                // The record ends it with the seats.
                Lost::Seats => false,
            }
        };
        let ended = record.layout().losses.iter().filter(|it| it.node == own).filter(has_ended);
        ended.map(|loss| Change::EndLoss(vec![loss.clone()])).collect()
    }

    /// Why the refill and the removal of damaged blocks cannot go on, and what to do, as texts for operators.
    pub(super) fn refill_waits(&self, now: Now) -> Vec<String> {
        let (shard, own) = (&self.shard, self.cluster.own());
        let has_work = shard.refill.is_under_way() || shard.anti_entropy.removal.is_some();
        let Some(record) = self.record().filter(|_| has_work) else { return Vec::new() };
        let rule = Rule::new(record, own, now.instant);
        let (mut reasons, mut lost) = (BTreeSet::new(), BTreeSet::new());
        let mut ask = |it: Subject<'_>, goal: Goal<'_>| match rule.next(it, goal) {
            Next::Wait(reason) => _ = reasons.insert(reason),
            Next::NeedsAcceptedLoss => _ = lost.insert(it.placement),
            Next::Pull(_) | Next::Push(_) | Next::Done => {}
        };
        for copy in self.lost_copies(record, &rule) {
            shard.refill.ask(copy, &self.cluster, now.instant, &mut ask);
        }
        if let Some(removal) = &shard.anti_entropy.removal {
            self.ask_blocks(removal, &rule, &mut ask).for_each(drop);
        }
        if shard.refill.is_under_way() && !shard.refill.ledger.is_open() {
            reasons.insert(Reason::Voters);
        }
        let text = |reason: &Reason| format!("the repair waits {}", reason.text(own));
        let mut waits = Vec::from_iter(reasons.iter().map(text));
        if !lost.is_empty() {
            let tables = record.visible_tables().filter(|it| lost.contains(&it.placement()));
            let names = Vec::from_iter(tables.map(|it| it.name.as_str()).take(TABLES_NAMED_MAX));
            waits.push(format!(
                "tables of which too few other replicas are left, such as {}, wait for \
                 `quoit repair accept-loss --node {own} --all`; other tables do not wait for them",
                names.join(", ")
            ));
        }
        waits
    }
}
