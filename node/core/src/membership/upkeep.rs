//! What any member does for the record: ends the moves of lost learners and drivers, chooses voters, lets members depart, and lets
//! tables grow.
//!
//! Usually one member proposes each of these changes. If two do, because they see different peers as up, the second
//! change is not valid any more.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::layout::{Change, Layout, choose_voters, dominant_datacenter};
use quoit_ring::{ClusterRecord, NodeId};

use crate::repair::hints::Hints;
use crate::shard::leftover_vnodes::LeftoverVnodes;
use crate::time::Instant;
use crate::turn::Turn;

/// How long a learner must be unreachable before the first owner abandons its joint configurations. Meanwhile, requests
/// fail if another replica cannot be reached either.
const LEARNER_LOST_MS: u64 = 2_000;
/// How much longer each further owner waits for the ones before it.
const TURN_MS: u64 = 300;
/// Number of voters below which a cluster goes only if it has too few members, or if a voter is dead.
const VOTERS_WANTED: usize = 3;

/// What this node has seen of the other members' moves.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    /// Learners and drivers that are not up, and since when.
    down_since: BTreeMap<NodeId, Instant>,
    /// When this node is to abandon the next joint configuration, unless its learner comes back.
    due: Option<Instant>,
    /// Whether nothing but its clients' requests keeps this node from departing.
    pub(super) is_departing: bool,
}

/// The cluster as this node sees it.
struct View<'a, F> {
    record: &'a ClusterRecord,
    layout: &'a Layout,
    own: NodeId,
    /// Whether a member is this node, or connected to it and considered alive.
    is_up: F,
}

impl Upkeep {
    /// The changes that are due.
    pub(super) fn advance(
        &mut self,
        is_forwarding: impl Fn() -> bool,
        turn: &Turn<'_>,
        hints: &Hints,
        leftover_vnodes: &LeftoverVnodes,
    ) -> Vec<Change> {
        let Some(record) = turn.cluster.consensus.current() else { return Vec::new() };
        let layout = record.layout();
        let own = turn.own();
        let is_up = |node: NodeId| turn.cluster.is_running(node);
        let view = View { record, layout, own, is_up };
        // What this node still has for others would be lost with it.
        let is_clear =
            !leftover_vnodes.has_any && hints.all_queues().is_empty() && !hints.has_unsaved();
        let mut changes = self.changes(&view, is_clear, turn.instant());
        let departure = Change::Depart(own);
        self.is_departing = changes.contains(&departure);
        // Clients close their connections to a node that has departed, so its forwarded writes would end as unknown.
        if self.is_departing && is_forwarding() {
            changes.retain(|change| *change != departure);
        }
        changes
    }

    fn changes(
        &mut self,
        view: &View<'_, impl Fn(NodeId) -> bool>,
        is_clear: bool,
        now: Instant,
    ) -> Vec<Change> {
        let mut changes: Vec<Change> = Vec::new();
        changes.extend(self.abandon_lost(view, now));
        changes.extend(view.voters());
        changes.extend(view.departures(is_clear));
        changes.extend(view.growth());
        changes
    }

    /// When [`Upkeep::advance`] has something to do next; `None` if no learner is lost.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due
    }

    /// Ends the joint configurations in which this node is an owner and whose learner or driver is lost. The owners take
    /// turns, in the order of their seats.
    fn abandon_lost(
        &mut self,
        view: &View<'_, impl Fn(NodeId) -> bool>,
        now: Instant,
    ) -> Option<Change> {
        let record = view.record;
        // Learners that are lost before their joint configuration begins count too: it may begin without them.
        let learners: BTreeSet<NodeId> = record.movers().map(|(_, learner, _)| learner).collect();
        let down: BTreeSet<NodeId> =
            learners.into_iter().filter(|learner| !(view.is_up)(*learner)).collect();
        self.down_since.retain(|learner, _| down.contains(learner));
        for learner in down {
            self.down_since.entry(learner).or_insert(now);
        }
        self.due = None;
        let mut lost = Vec::new();
        for (vnode, learner, _) in record.movers().filter(|(.., is_joint)| *is_joint) {
            let Some(since) = self.down_since.get(&learner) else { continue };
            if !record.has_seat(view.own, vnode) {
                continue;
            }
            let row = record.owners[vnode.0 as usize].iter();
            let owners = row.map(|&owner| record.members[usize::from(owner)].id);
            let before = owners.take_while(|owner| *owner != view.own);
            let turns = before.filter(|owner| (view.is_up)(*owner)).count() as u64;
            let due = since.plus_ms(LEARNER_LOST_MS + TURN_MS * turns);
            if due <= now {
                lost.push((vnode, record.configuration(vnode)));
            } else {
                self.due = Some(self.due.map_or(due, |earliest| earliest.min(due)));
            }
        }
        (!lost.is_empty()).then_some(Change::Abandon(lost))
    }
}

impl<F: Fn(NodeId) -> bool> View<'_, F> {
    /// Whether this node proposes what any member could propose: it is the first voter that is up. Voters that are to
    /// leave come last. But they must do it if no others are left. A dead voter proposes nothing, also if it runs again.
    fn is_proposer(&self) -> bool {
        let is_able = |voter: &NodeId| (self.is_up)(*voter) && !self.layout.is_dead(*voter);
        let up = self.record.voters.iter().copied().filter(is_able);
        up.min_by_key(|voter| (self.layout.is_leaving(*voter), *voter)) == Some(self.own)
    }

    /// Other voters, if one is dead, or if more members can vote. After a plan also if one is to leave or owns nothing
    /// any more, or if one of three or more datacenters has a majority. While a plan runs, more voters are chosen only if
    /// there is a single one.
    ///
    /// The others must be able to lose as many voters as the present ones. A cluster can live without a dead voter, and
    /// a voter that is to leave can wait until enough others are up. A single voter that lost its disk would end all
    /// changes of members.
    fn voters(&self) -> Option<Change> {
        let present = &self.record.voters;
        let has_moves = !self.layout.moves.is_empty();
        let is_any_dead = present.iter().any(|voter| self.layout.is_dead(*voter));
        if !self.is_proposer() || (has_moves && !is_any_dead && present.len() > 1) {
            return None;
        }
        let all = choose_voters(self.record, |_| true);
        let count = all.len();
        let mut spare_wanted = self.spare(present).unwrap_or(0);
        if !has_moves {
            // The members that stay may be too few to lose as many.
            spare_wanted = spare_wanted.min(count / 2);
        }
        let count_wanted = present.len().min(count).min(VOTERS_WANTED);
        let chosen = self.best_voters(all, spare_wanted, count_wanted)?;
        let is_done = |voter: &NodeId| {
            self.layout.is_leaving(*voter) || self.record.owned_vnodes(*voter) == 0
        };
        let is_any_gone = is_any_dead || (!has_moves && present.iter().any(is_done));
        // While a small datacenter is away, the others could provide more voters. These would have to go again afterwards.
        let is_better =
            (self.is_spread(&chosen), chosen.len()) > (self.is_spread(present), present.len());
        (is_any_gone || is_better).then_some(Change::Voters(chosen))
    }

    /// Whether the voters can do without any one datacenter, as far as the cluster allows that.
    fn is_spread(&self, voters: &[NodeId]) -> bool {
        dominant_datacenter(self.record, voters).is_none()
    }

    /// Chooses at least `count_min` voters of which at least `spare_min` may fail now before no majority is left. Voters
    /// that are spread over the datacenters are the best, and then those of which the most may fail.
    ///
    /// `all` is the choice if all members were up. It competes with choices without members that are down, because a
    /// member may be down only for a while. `None` if no choice is good enough: then it is better to wait.
    fn best_voters(
        &self,
        all: Vec<NodeId>,
        spare_min: usize,
        count_min: usize,
    ) -> Option<Vec<NodeId>> {
        let up = choose_voters(self.record, &self.is_up);
        let with_present = choose_voters(self.record, |node| {
            (self.is_up)(node) || self.record.voters.contains(&node)
        });
        let choices = [all, with_present, up];
        let choices = choices.into_iter().filter_map(|chosen| Some((self.spare(&chosen)?, chosen)));
        let choices = choices.filter(|(spare, it)| *spare >= spare_min && it.len() >= count_min);
        // Of equal choices, this is the last one.
        let best = choices.max_by_key(|(spare, it)| (self.is_spread(it), *spare, it.len()));
        best.map(|(_, chosen)| chosen)
    }

    /// Returns how many of the voters that are up may fail before no majority is left. `None` if there is none now.
    fn spare(&self, voters: &[NodeId]) -> Option<usize> {
        let can_vote = |voter: &&NodeId| (self.is_up)(**voter) && !self.layout.is_dead(**voter);
        let majority = voters.len() / 2 + 1;
        voters.iter().filter(can_vote).count().checked_sub(majority)
    }

    /// Lets the tables grow whose N nobody chose. A change of N needs all members, and would keep an operator from removing one that
    /// is lost.
    fn growth(&self) -> Option<Change> {
        let are_all_up = || self.record.members.iter().all(|member| (self.is_up)(member.id));
        let is_due = self.is_proposer() && !self.record.tables_to_grow().is_empty();
        (is_due && are_all_up()).then_some(Change::Grow)
    }

    /// Takes members out of the record that own nothing any more: this node itself if it is to leave and `is_clear`,
    /// and dead members.
    fn departures(&self, is_clear: bool) -> Vec<Change> {
        let may_depart = |node: &NodeId| {
            !self.record.voters.contains(node) && self.record.owned_vnodes(*node) == 0
        };
        let own = self.layout.leaving.iter().filter(|node| **node == self.own && is_clear);
        let is_proposer = self.is_proposer();
        let dead = self.layout.dead.iter().filter(|_| is_proposer);
        own.chain(dead).filter(|node| may_depart(node)).copied().map(Change::Depart).collect()
    }
}

#[cfg(test)]
mod tests;
