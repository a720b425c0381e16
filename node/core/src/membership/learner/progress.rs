//! What this node has done for one of its moves, and what it has to do next.

mod fill;

use quoit_ring::layout::RunningMove;
use quoit_ring::{ClusterRecord, ConfigurationNumber, HybridTime, NodeId, Placement};

use self::fill::{FILL_AGAIN_MS, LastPass, Pass};
use crate::cluster::Cluster;
use crate::membership::joint::{COMPLETE_AGAIN_MS, Joint, Stand, is_promising, upgrade_wait};
use crate::repair::anti_entropy::Pulled;
use crate::repair::anti_entropy::transfer::{Ended, Purpose};
use crate::repair::completion::{Goal, Ledger, Next, Rule, Subject};
use crate::shard::raised_floors::RaisedFloors;
use crate::time::Instant;
use crate::turn::Turn;

/// How long a comparison waits until this node has raised its floor to the peer's, in milliseconds.
const FLOOR_MS: u64 = 5_000;

/// The progress of one move to this node.
#[derive(Debug)]
pub(super) struct Progress {
    /// The move, as the record in force has it.
    pub(super) running: RunningMove,
    pub(super) joint: Joint,
    /// Whether this node was started in the present joint configuration. Then it has forgotten the promises that it made
    /// there for keys of `register` tables.
    pub(super) has_restarted: bool,
    /// Whether the store was asked to trust the virtual node, and has not answered.
    pub(super) is_trusting: bool,
    /// The joint configuration for which the source coordinates no writes any more, or cannot be waited for.
    pub(super) taken_over: Option<ConfigurationNumber>,
    /// When this node first asked for the coordination of writes, in the present joint configuration.
    pub(super) take_over_since: Option<Instant>,
    /// Number of the unanswered request for the coordination of writes.
    pub(super) asked: Option<u64>,
    /// If set, the next comparison may begin earlier: once this node has raised its floor to this time.
    awaited_floor: Option<HybridTime>,
    /// The pass that is under way.
    pass: Option<Pass>,
    /// The last complete pass, since the fill began.
    last: Option<LastPass>,
    passes: u32,
    /// The owner with which the last transfer has failed.
    failed: Option<NodeId>,
}

fn stand_of(it: RunningMove) -> Stand {
    Stand { planned: it.planned(), configuration: it.configuration, is_joint: it.is_joint }
}

impl Progress {
    pub(super) fn new(it: RunningMove, now: Instant) -> Self {
        Self {
            running: it,
            joint: Joint::new(stand_of(it), now),
            has_restarted: it.is_joint,
            is_trusting: false,
            taken_over: None,
            take_over_since: None,
            asked: None,
            awaited_floor: None,
            pass: None,
            last: None,
            passes: 0,
            failed: None,
        }
    }

    /// Follows the move in a new record. Returns whether its joint configuration was abandoned.
    pub(super) fn follow(&mut self, it: RunningMove, turn: &mut Turn<'_>) -> bool {
        let before = std::mem::replace(&mut self.running, it);
        let is_abandoned = self.joint.follow(stand_of(it), turn);
        if is_abandoned || before.rank != it.rank {
            self.last = None;
        }
        if (before.rank, before.configuration) != (it.rank, it.configuration) {
            self.has_restarted = false;
            self.begin_again(turn.instant());
        }
        is_abandoned
    }

    /// This node has lost data, so nothing counts that it has copied.
    pub(super) fn on_loss(&mut self, now: Instant) {
        (self.last, self.taken_over) = (None, None);
        self.begin_again(now);
    }

    fn begin_again(&mut self, now: Instant) {
        self.take_over_since = None;
        self.asked = None;
        self.joint.next_at = now;
        self.awaited_floor = None;
        self.pass = None;
        self.failed = None;
    }

    /// Whether the next transfer may begin.
    pub(super) fn may_go_on(&self, turn: &Turn<'_>, floors: &RaisedFloors) -> bool {
        let floor = floors.of(self.running.vnode);
        let has_floor = self.awaited_floor.is_some_and(|awaited| floor >= Some(awaited));
        self.joint.next_at <= turn.instant() || has_floor
    }

    /// The placements of tables that use the seat, if any living owner has their data. Ascending.
    fn copied_placements(&self, record: &ClusterRecord) -> Vec<Placement> {
        let is_copied = |placement: &Placement| {
            record.uses_seat(&self.running, *placement)
                && record.primaries(self.running.vnode, *placement).any(|it| !record.is_dead(it))
        };
        record.placements().into_iter().filter(is_copied).collect()
    }

    /// The present owner of the seat. `None` if the owner was declared dead, or if the move opens a new seat: then other
    /// owners complete the copy.
    pub(super) fn living_source(&self, record: &ClusterRecord) -> Option<NodeId> {
        self.running.source.filter(|source| !record.is_dead(*source))
    }

    /// A transfer of this move has ended.
    pub(super) fn on_ended(&mut self, ended: &Ended, now: Instant) {
        let is_fill = ended.purpose == Purpose::Fill;
        let again_ms = if is_fill { FILL_AGAIN_MS } else { COMPLETE_AGAIN_MS };
        let Ok(result) = &ended.result else {
            self.failed = Some(ended.id.peer);
            self.pass = None;
            return self.wait(None, again_ms, now);
        };
        let (is_complete, floor) = match ended.purpose {
            Purpose::Share => (result.is_scattered, None),
            _ => (result.pulled == Pulled::All, result.catches_up_to),
        };
        let is_complete = is_complete && result.is_trusted && floor.is_none();
        if is_fill {
            self.on_filled(ended, *result, is_complete, now);
        } else if !is_complete && result.is_trusted {
            self.wait(floor, again_ms, now);
        }
    }

    /// Waits before the next comparison: until this node has the peer's floor, or `again_ms`.
    fn wait(&mut self, floor: Option<HybridTime>, again_ms: u64, now: Instant) {
        self.awaited_floor = floor;
        self.joint.next_at = now.plus_ms(if floor.is_some() { FLOOR_MS } else { again_ms });
    }

    /// Whether no other move of the virtual node comes first.
    pub(super) fn is_next(&self, record: &ClusterRecord) -> bool {
        record.is_next(self.running.vnode, self.running.seat)
    }

    /// Whether the joint configuration may begin, provided that the store distrusts the virtual node.
    pub(super) fn may_enter(
        &self,
        record: &ClusterRecord,
        rule: &Rule<'_>,
        turn: &Turn<'_>,
    ) -> bool {
        // The comparisons of the fill say nothing about the joint configuration.
        let untried = Ledger::default();
        !self.is_filling()
            && self.is_ready(record)
            && !self.is_outdated(turn.instant())
            && !record.is_joint(self.running.vnode)
            && self.is_next(record)
            && self.steps(record, rule, &untried, turn.cluster).iter().all(|it| is_promising(&it.1))
    }

    /// What is left to do in the joint configuration, for each placement of the tables that use the seat.
    pub(super) fn steps(
        &self,
        record: &ClusterRecord,
        rule: &Rule<'_>,
        ledger: &Ledger,
        cluster: &Cluster,
    ) -> Vec<(Placement, Next)> {
        self.ask(record, rule, ledger, cluster, |it, goal| {
            (it.placement, upgrade_wait(it.vnode, cluster).unwrap_or_else(|| rule.next(it, goal)))
        })
    }

    /// Asks the rule about each placement of the tables that use the seat.
    pub(super) fn ask<T>(
        &self,
        record: &ClusterRecord,
        rule: &Rule<'_>,
        ledger: &Ledger,
        cluster: &Cluster,
        mut question: impl FnMut(Subject<'_>, Goal<'_>) -> T,
    ) -> Vec<T> {
        let RunningMove { vnode, source, .. } = self.running;
        let is_up = &|peer| cluster.liveness.is_connected(peer);
        let used = rule.placements().filter(|it| record.uses_seat(&self.running, *it));
        let ask = |placement| {
            question(Subject { vnode, placement, ledger, is_up }, Goal::TakeSeat(source))
        };
        used.map(ask).collect()
    }

    /// Whether this node may get the seat now.
    pub(super) fn may_finish(&self) -> bool {
        // A handover holds for one joint configuration. After an abandoned one, the source coordinates writes again.
        self.running.is_joint && self.taken_over == Some(self.running.configuration)
    }
}
