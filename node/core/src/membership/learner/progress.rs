//! What this node has done for one of its moves, and what it has to do next.

mod fill;

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::layout::RunningMove;
use quoit_ring::{
    ClusterRecord, ConfigurationNumber, ConflictPolicy, HybridTime, NodeId, Placement, Table,
};

use self::fill::{FILL_AGAIN_MS, LastPass, Pass};
use crate::repair::anti_entropy::transfer::{Ended, Purpose, TransferId};
use crate::repair::recovery::RequiredMerges;
use crate::shard::raised_floors::RaisedFloors;
use crate::time::Instant;
use crate::turn::Turn;

/// Pause after a failed or incomplete transfer in a joint configuration, in milliseconds. It is short, because clients
/// may wait for the end of the joint configuration.
pub(in crate::membership) const COMPLETE_AGAIN_MS: u64 = 100;
/// How long a comparison waits until this node has raised its floor to the peer's, in milliseconds.
const FLOOR_MS: u64 = 5_000;
/// Maximum duration of a joint configuration, in milliseconds.
pub(in crate::membership) const JOINT_MS_MAX: u64 = 30_000;
/// Maximum duration of a joint configuration after a start of this node, in milliseconds. It is short, because the node
/// does not know how long the joint configuration has lasted already.
pub(in crate::membership) const JOINT_AFTER_START_MS_MAX: u64 = 3_000;
/// Minimum pause between an abandoned joint configuration and the next one, in milliseconds.
pub(in crate::membership) const ENTER_AGAIN_MS: u64 = 30_000;

/// The progress of one move to this node.
#[derive(Debug)]
pub(super) struct Progress {
    /// The move, as the record in force has it.
    pub(super) running: RunningMove,
    /// When this node gives up the joint configuration, unless it can finish.
    pub(super) give_up_at: Instant,
    /// Whether this node was started in the present joint configuration. Then it has forgotten the promises that it made
    /// there for keys of `register` tables.
    pub(super) has_restarted: bool,
    /// Whether the store was asked to trust the virtual node, and has not answered.
    pub(super) is_trusting: bool,
    /// The owners that were found to be refilling a placement in the present joint configuration, so that their data does not count.
    refilling: BTreeSet<(Placement, NodeId)>,
    /// The refilling owners that have compared a placement under this configuration number. A refusal does not show as much: its
    /// sender may be starting, with intact data and an earlier record.
    compared_distrusted: BTreeSet<(Placement, NodeId)>,
    /// The owners that have got all that this node has copied in the present joint configuration.
    shared: BTreeSet<(Placement, NodeId)>,
    /// Whether an operator has accepted that nobody has more data than the owners that are not dead.
    pub(super) is_loss_accepted: bool,
    /// The joint configuration for which the source coordinates no writes any more, or cannot be waited for.
    pub(super) taken_over: Option<ConfigurationNumber>,
    /// When this node first asked for the coordination of writes, in the present joint configuration.
    pub(super) take_over_since: Option<Instant>,
    /// Number of the unanswered request for the coordination of writes.
    pub(super) asked: Option<u64>,
    /// Earliest time of the next step.
    pub(super) next_at: Instant,
    /// If set, the next comparison may begin earlier: once this node has raised its floor to this time.
    awaited_floor: Option<HybridTime>,
    /// Earliest time of the next joint configuration.
    enter_at: Instant,
    /// The pass that is under way.
    pass: Option<Pass>,
    /// The last complete pass, since the fill began.
    last: Option<LastPass>,
    passes: u32,
    /// The owner with which the last transfer has failed.
    failed: Option<NodeId>,
    /// The owners whose data is durable here, by placement, and the configuration number under which it was
    /// copied.
    merged: BTreeMap<(Placement, NodeId), ConfigurationNumber>,
}

impl Progress {
    pub(super) fn new(it: RunningMove, now: Instant) -> Self {
        Self {
            running: it,
            give_up_at: now.plus_ms(JOINT_AFTER_START_MS_MAX),
            has_restarted: it.is_joint,
            is_trusting: false,
            refilling: BTreeSet::new(),
            compared_distrusted: BTreeSet::new(),
            shared: BTreeSet::new(),
            is_loss_accepted: false,
            taken_over: None,
            take_over_since: None,
            asked: None,
            next_at: now,
            awaited_floor: None,
            enter_at: now,
            pass: None,
            last: None,
            passes: 0,
            failed: None,
            merged: BTreeMap::new(),
        }
    }

    /// Follows the move in a new record. Returns whether its joint configuration was abandoned.
    pub(super) fn follow(&mut self, it: RunningMove, now: Instant) -> bool {
        let before = std::mem::replace(&mut self.running, it);
        let identity = |it: RunningMove| (it.rank, it.configuration, it.is_joint);
        if identity(before) == identity(it) {
            return false;
        }
        let is_abandoned = before.is_joint && !it.is_joint;
        if is_abandoned {
            self.enter_at = now.plus_ms(ENTER_AGAIN_MS);
        }
        if is_abandoned || before.rank != it.rank {
            self.last = None;
        }
        self.give_up_at = now.plus_ms(JOINT_MS_MAX);
        self.has_restarted = false;
        self.begin_again(now);
        is_abandoned
    }

    /// This node has lost data, so nothing counts that it has copied.
    pub(super) fn on_loss(&mut self, now: Instant) {
        self.last = None;
        self.merged.clear();
        self.taken_over = None;
        self.begin_again(now);
    }

    fn begin_again(&mut self, now: Instant) {
        self.refilling.clear();
        self.compared_distrusted.clear();
        self.shared.clear();
        self.take_over_since = None;
        self.asked = None;
        self.next_at = now;
        self.awaited_floor = None;
        self.pass = None;
        self.failed = None;
    }

    /// Whether the next transfer may begin.
    fn may_go_on(&self, turn: &Turn<'_>, floors: &RaisedFloors) -> bool {
        let floor = floors.of(self.running.vnode);
        let has_floor = self.awaited_floor.is_some_and(|awaited| floor >= Some(awaited));
        self.next_at <= turn.instant() || has_floor
    }

    /// The placements of tables that use the seat, if any living owner has their data.
    fn copied_kinds(&self, record: &ClusterRecord) -> BTreeSet<Placement> {
        let is_held = |placement: &Placement| {
            record.primaries(self.running.vnode, *placement).any(|node| !record.is_dead(node))
        };
        self.kinds(record).filter(is_held).collect()
    }

    /// The placements of tables that use the seat, with repetitions.
    fn kinds(&self, record: &ClusterRecord) -> impl Iterator<Item = Placement> {
        let kinds = record.tables.iter().map(Table::placement);
        kinds.filter(move |placement| record.uses_seat(&self.running, *placement))
    }

    /// The present owner of the seat. `None` if the owner was declared dead, or if the move opens a new seat: then other
    /// owners complete the copy.
    pub(super) fn living_source(&self, record: &ClusterRecord) -> Option<NodeId> {
        self.running.source.filter(|source| !record.is_dead(*source))
    }

    /// A transfer of this move has ended.
    pub(super) fn on_ended(&mut self, ended: &Ended, now: Instant) {
        let TransferId { placement, peer, .. } = ended.id;
        let is_fill = ended.purpose == Purpose::Fill;
        let again_ms = if is_fill { FILL_AGAIN_MS } else { COMPLETE_AGAIN_MS };
        let is_refilling = match &ended.result {
            Ok(result) => !result.is_trusted,
            Err(failure) => failure.is_of_refill(),
        };
        if is_refilling && !is_fill {
            self.refilling.insert((placement, peer));
            if ended.result.is_ok() && ended.configuration == self.running.configuration {
                self.compared_distrusted.insert((placement, peer));
            }
        }
        let Ok(result) = &ended.result else {
            self.failed = Some(peer);
            self.pass = None;
            return self.wait(None, again_ms, now);
        };
        if ended.purpose == Purpose::Share {
            let is_current = ended.configuration == self.running.configuration;
            if is_current && result.is_scattered && result.is_trusted {
                self.shared.insert((placement, peer));
                return;
            }
            return self.wait(None, again_ms, now);
        }
        // The peer has garbage-collected deletions up to its floor. With a lower floor, this node would accept a
        // deleted item that arrives late (invariant 14). So the copy counts only if this node had the peer's floor.
        let has_floor = result.catches_up_to.is_none();
        let is_complete = result.is_gathered && result.is_trusted && has_floor;
        if is_complete {
            self.merged.insert((placement, peer), ended.configuration);
        }
        if is_fill {
            self.on_filled(ended, *result, is_complete, now);
        } else if !is_complete {
            self.wait(result.catches_up_to, again_ms, now);
        }
    }

    /// Waits before the next comparison: until this node has the peer's floor, or `again_ms`.
    fn wait(&mut self, floor: Option<HybridTime>, again_ms: u64, now: Instant) {
        self.awaited_floor = floor;
        self.next_at = now.plus_ms(if floor.is_some() { FLOOR_MS } else { again_ms });
    }

    /// Whether no other move of the virtual node comes first.
    fn is_next(&self, record: &ClusterRecord) -> bool {
        record.is_next(self.running.vnode, self.running.seat)
    }

    /// Whether the joint configuration may begin, provided that the store distrusts the virtual node.
    pub(super) fn may_enter(&self, record: &ClusterRecord, turn: &Turn<'_>) -> bool {
        let now = turn.instant();
        let is_free = !record.is_joint(self.running.vnode) && self.is_next(record);
        if !is_free || self.is_filling() || self.enter_at > now {
            return false;
        }
        let is_up =
            |node: NodeId| turn.cluster.liveness.is_connected(node) && !record.is_dead(node);
        // Without the source, others have to complete the copy.
        let can_complete = match self.living_source(record) {
            None => self.is_enough(record, |peer, _| is_up(peer)),
            Some(source) => {
                is_up(source) && self.kinds(record).all(|it| self.needed(record, it).all(is_up))
            }
        };
        self.is_ready(record) && !self.is_outdated(now) && can_complete
    }

    /// The owners that are not up, and without which the move cannot end.
    pub(super) fn lacking_owners(
        &self,
        record: &ClusterRecord,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Vec<NodeId> {
        let mut owners: Vec<NodeId> = match self.living_source(record) {
            Some(source) => {
                let needed = self.kinds(record).flat_map(|it| self.needed(record, it));
                needed.chain([source]).collect()
            }
            None if self.is_enough(record, |peer, _| is_up(peer)) => Vec::new(),
            None => self.kinds(record).flat_map(|it| self.others(record, it)).collect(),
        };
        owners.retain(|owner| !is_up(*owner) && !record.is_dead(*owner));
        owners
    }

    /// The transfers that complete the copy in the joint configuration, and are due.
    pub(super) fn to_complete(
        &self,
        record: &ClusterRecord,
        turn: &Turn<'_>,
        floors: &RaisedFloors,
    ) -> Vec<(TransferId, Purpose)> {
        if !self.may_go_on(turn, floors) {
            return Vec::new();
        }
        let vnode = self.running.vnode;
        if self.has_gathered(record) {
            let due =
                self.to_share(record).filter(|id| turn.cluster.liveness.is_connected(id.peer));
            return due.map(|id| (id, Purpose::Share)).collect();
        }
        let mut ids = Vec::new();
        for placement in self.copied_kinds(record) {
            let peers: Vec<NodeId> = match self.living_source(record) {
                None => self.others(record, placement).collect(),
                Some(_) => self.needed(record, placement).collect(),
            };
            let lacking = peers.into_iter().filter(|peer| {
                !self.has_merged(*peer, placement) && turn.cluster.liveness.is_connected(*peer)
            });
            ids.extend(
                lacking.map(|peer| (TransferId { vnode, placement, peer }, Purpose::Complete)),
            );
        }
        ids
    }

    /// Whether the store may trust the copy.
    pub(super) fn is_complete(&self, record: &ClusterRecord) -> bool {
        self.has_gathered(record) && self.to_share(record).next().is_none()
    }

    /// The transfers that a dead owner makes necessary which keeps its seat.
    ///
    /// A cancelled removal brings back its states of `register` tables. One of them may be later than a state that this node has copied
    /// from a minority, and computed without it. So the copy must not give that state a majority. Some living owner has promised the
    /// later ballot: it refuses the copied state, and has a round replace both.
    fn to_share(&self, record: &ClusterRecord) -> impl Iterator<Item = TransferId> {
        let vnode = self.running.vnode;
        let placements = self.copied_kinds(record).into_iter().filter(move |placement| {
            !self.is_loss_accepted
                && has_registers(record, *placement)
                && self.dead_neighbour(record, *placement).is_some()
        });
        let all = placements.flat_map(move |placement| {
            record.primaries(vnode, placement).map(move |peer| TransferId {
                vnode,
                placement,
                peer,
            })
        });
        all.filter(|id| !record.is_dead(id.peer) && !self.shared.contains(&(id.placement, id.peer)))
    }

    /// An owner that was declared dead, and whose seat this move does not take.
    fn dead_neighbour(&self, record: &ClusterRecord, placement: Placement) -> Option<NodeId> {
        self.others(record, placement).find(|owner| record.is_dead(*owner))
    }

    /// Whether everything that the new owner needs is durable here, under the present configuration number.
    fn has_gathered(&self, record: &ClusterRecord) -> bool {
        if self.living_source(record).is_some() {
            return self.kinds(record).all(|placement| {
                self.needed(record, placement).all(|peer| self.has_merged(peer, placement))
            });
        }
        self.is_enough(record, |peer, placement| self.has_merged(peer, placement))
    }

    /// Whether the joint configuration cannot be completed without an owner that is being refilled. It must end at once
    /// then: a joint configuration interrupts the refill.
    pub(super) fn needs_refilling_owner(&self, record: &ClusterRecord) -> bool {
        // With a living source, only owners are asked whose data is needed.
        !self.refilling.is_empty()
            && (self.living_source(record).is_some()
                || !self.is_enough(record, |peer, placement| {
                    !record.is_dead(peer) && !self.refilling.contains(&(placement, peer))
                }))
    }

    /// Whether there is no living source and too few other owners are left to complete the copy. Then an operator has to
    /// accept the loss. Moves that come first may still change that: they remove dead datacenters.
    pub(super) fn needs_accepted_loss(&self, record: &ClusterRecord) -> bool {
        self.is_next(record)
            && self.living_source(record).is_none()
            && !self.is_enough(record, |peer, _| !record.is_dead(peer))
    }

    /// Whether these owners together have every acknowledged write, without the source. It is the same rule as for a
    /// replica that is refilled (`repair::recovery`). If an operator has accepted the loss, all owners that are not dead
    /// are enough. An owner that is only away must not be left out: it may be the only one with a write.
    fn is_enough(
        &self,
        record: &ClusterRecord,
        is_merged: impl Fn(NodeId, Placement) -> bool,
    ) -> bool {
        if self.is_loss_accepted {
            return self.kinds(record).all(|placement| {
                let others = self.others(record, placement);
                let mut living = others.filter(|peer| !record.is_dead(*peer));
                living.all(|peer| is_merged(peer, placement))
            });
        }
        let required = RequiredMerges::of(record);
        let RunningMove { vnode, source, learner, .. } = self.running;
        // An owner that is being refilled waits for the dead source, so this move must end first. The source counts as one more
        // replica that has lost its data: it loses its seat, so no cancelled removal brings its states back.
        let may_skip = source.is_some() && !self.compared_distrusted.is_empty();
        let after_all = may_skip.then(|| RequiredMerges::after_all_comparisons(record));
        self.kinds(record).all(|placement| {
            let is_compared = |peer| {
                is_merged(peer, placement) || self.compared_distrusted.contains(&(placement, peer))
            };
            let rule =
                after_all.as_ref().filter(|_| self.others(record, placement).all(is_compared));
            // No move takes the seat of a dead member whose datacenter leaves. A new seat does without it, as its successor would.
            let lost = source.or_else(|| self.dead_neighbour(record, placement));
            rule.unwrap_or(&required).is_met(record, vnode, placement, learner, lost, &is_merged)
        })
    }

    /// The owners whose data completes the copy while the source is alive.
    ///
    /// The source has every acknowledged write. But in `register` tables it has also made promises, which this node does
    /// not know. If this node held a state that the source would have refused, this state could reach a majority, although
    /// another owner has a later one that was computed without it. So the latest state of all owners is needed. None of
    /// them accepts more states of earlier rounds, because each follows the joint configuration when its data is copied.
    fn needed(&self, record: &ClusterRecord, placement: Placement) -> impl Iterator<Item = NodeId> {
        let needs_all = has_registers(record, placement);
        let others = self.others(record, placement);
        let others = others.filter(move |node| needs_all && !record.is_dead(*node));
        self.running.source.into_iter().chain(others)
    }

    /// The owners in the old list, without the source.
    fn others(&self, record: &ClusterRecord, placement: Placement) -> impl Iterator<Item = NodeId> {
        let source = self.running.source;
        record.primaries(self.running.vnode, placement).filter(move |node| Some(*node) != source)
    }

    fn has_merged(&self, peer: NodeId, placement: Placement) -> bool {
        // A copy under an earlier number does not count: the peer may have acknowledged writes afterwards that did not
        // have to reach this node (invariant 10).
        self.merged.get(&(placement, peer)) == Some(&self.running.configuration)
    }

    /// Whether this node may get the seat now.
    pub(super) fn may_finish(&self) -> bool {
        // A handover holds for one joint configuration. After an abandoned one, the source coordinates writes again.
        self.running.is_joint && self.taken_over == Some(self.running.configuration)
    }
}

fn has_registers(record: &ClusterRecord, placement: Placement) -> bool {
    let mut tables = record.tables.iter();
    tables.any(|it| it.options.policy == ConflictPolicy::Register && it.placement() == placement)
}
