//! The unfinished moves of a record, as the nodes see them that take part in them. The next steps of a
//! [rescaling](super::Rescaling) count as moves here, and follow the others in all lists.

use super::{Change, Layout, Move, MoveKind, PlannedMove, apply};
use crate::{ClusterRecord, ConfigurationNumber, NodeId, Placement, VnodeIndex};

/// An unfinished move of a seat to a learner: of a seat that has an owner, or of a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunningMove {
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// The seat, as an index into the virtual node's row.
    pub seat: u8,
    /// Place of the seat among those of its datacenter. Equal to `seat` unless datacenters count separately.
    pub rank: u8,
    /// The present owner of the seat; `None` if the move opens it.
    pub source: Option<NodeId>,
    /// The member that is to get the seat.
    pub learner: NodeId,
    /// Whether the virtual node is in a joint configuration for this move.
    pub is_joint: bool,
    /// The virtual node's configuration number.
    pub configuration: ConfigurationNumber,
    /// For a step of a rescaling, the temporary placement. The learner has the seat already, and learns this table alone.
    pub only: Option<Placement>,
}

impl RunningMove {
    /// The same move, as a plan names it.
    pub fn planned(&self) -> PlannedMove {
        PlannedMove { vnode: self.vnode, seat: self.seat, to: self.learner }
    }
}

/// The removal of a datacenter's owners from a virtual node, or of the last replica of a table whose N is lowered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Closing {
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// The first seat of the datacenter, as an index into the virtual node's row.
    pub seat: u8,
    /// The owner that stays and carries out the removal.
    pub driver: NodeId,
    /// Whether the virtual node is in a joint configuration for this removal.
    pub is_joint: bool,
    /// The virtual node's configuration number.
    pub configuration: ConfigurationNumber,
    /// For a step of a rescaling, the temporary placement. Then this table alone ceases to use `seat`, and no other seat.
    pub only: Option<Placement>,
}

impl Closing {
    /// The same removal, as a plan names it.
    pub fn planned(&self) -> PlannedMove {
        PlannedMove { vnode: self.vnode, seat: self.seat, to: self.driver }
    }
}

impl ClusterRecord {
    /// The unfinished moves with a learner, ascending by virtual node and seat.
    pub fn running_moves(&self) -> impl Iterator<Item = RunningMove> {
        let moves = self.layout_moves().filter_map(|(layout, it)| self.running_move(layout, it));
        moves.chain(self.steps().filter_map(|step| step.raising(self)))
    }

    /// The unfinished moves to this learner, ascending by virtual node and seat. With many moves, this is much faster than
    /// filtering [`ClusterRecord::running_moves`].
    pub fn moves_to(&self, learner: NodeId) -> impl Iterator<Item = RunningMove> {
        let moves = self
            .layout_moves()
            .filter(move |(_, it)| self.members[usize::from(it.to)].id == learner);
        let steps = self.steps().filter(move |step| step.actor == learner);
        let moves = moves.filter_map(move |(layout, it)| self.running_move(layout, it));
        moves.chain(steps.filter_map(|step| step.raising(self)))
    }

    /// The move with a learner for which a virtual node is in a joint configuration.
    pub fn joint_move(&self, vnode: VnodeIndex) -> Option<RunningMove> {
        let layout = self.layout.as_ref()?;
        match layout.joint_move(vnode) {
            Some(it) => self.running_move(layout, it),
            None => self.joint_step(vnode)?.raising(self),
        }
    }

    /// The unfinished removals of datacenters, ascending by virtual node and seat.
    pub fn closings(&self) -> impl Iterator<Item = Closing> {
        let closings = self.layout_moves().filter_map(|(layout, it)| self.closing(layout, it));
        closings.chain(self.steps().filter_map(|step| step.lowering(self)))
    }

    /// The removal of a datacenter for which a virtual node is in a joint configuration.
    pub fn joint_closing(&self, vnode: VnodeIndex) -> Option<Closing> {
        let layout = self.layout.as_ref()?;
        match layout.joint_move(vnode) {
            Some(it) => self.closing(layout, it),
            None => self.joint_step(vnode)?.lowering(self),
        }
    }

    /// For each unfinished move of any kind: the virtual node, the learner or driver, and whether the joint configuration has
    /// begun. Fast also with thousands of moves.
    pub fn movers(&self) -> impl Iterator<Item = (VnodeIndex, NodeId, bool)> {
        let mover = |it: &Move| (it.vnode, self.members[usize::from(it.to)].id, it.is_joint);
        let steps = self.steps().map(|step| (step.planned().vnode, step.actor, step.is_joint));
        self.layout_moves().map(move |(_, it)| mover(it)).chain(steps)
    }

    /// The owners that lose their seats when the joint configuration of a virtual node finishes.
    pub fn parting_owners(&self, vnode: VnodeIndex) -> Vec<NodeId> {
        match self.joint_closing(vnode) {
            Some(closing) => self.closed_owners(&closing),
            None => self.joint_move(vnode).and_then(|it| it.source).into_iter().collect(),
        }
    }

    /// The owners that lose their seats with a removal.
    pub fn closed_owners(&self, it: &Closing) -> Vec<NodeId> {
        let row = &self.owners[it.vnode.0 as usize];
        let owner = |index: u16| &self.members[usize::from(index)];
        let Some(&first) = row.get(usize::from(it.seat)) else { return Vec::new() };
        if it.only.is_some() {
            return vec![owner(first).id];
        }
        let closed = &owner(first).zone.datacenter;
        let owners = row.iter().map(|index| owner(*index));
        owners.filter(|owner| owner.zone.datacenter == *closed).map(|owner| owner.id).collect()
    }

    /// Whether it is the turn of the move of this seat, or of the removal that begins with it. In each virtual node, the
    /// moves out of a rack go before those into it. If datacenters count separately, there is this order too:
    /// 1. Datacenters are removed whose owners are all dead, because `quorum` may be out of reach until then.
    /// 2. Seats move and open. Those of one datacenter open in the order of their numbers. So a table with N = 1 always
    ///    uses the seat that has its data.
    /// 3. Other datacenters are removed. So there are never fewer replicas before the new ones exist.
    pub fn is_next(&self, vnode: VnodeIndex, seat: u8) -> bool {
        self.layout.as_ref().is_some_and(|layout| layout.is_next(self, vnode, seat))
            || self.step_of(vnode).is_some_and(|step| step.planned().seat == seat)
    }

    /// Whether a virtual node is in a joint configuration, whatever changes there.
    pub fn is_joint(&self, vnode: VnodeIndex) -> bool {
        self.layout.as_ref().is_some_and(|layout| layout.joint_move(vnode).is_some())
            || self.joint_step(vnode).is_some()
    }

    /// Whether tables with this placement use the seat that moves. Only their replicas change.
    pub fn uses_seat(&self, it: &RunningMove, placement: impl Into<Placement>) -> bool {
        let placement = placement.into();
        if let Some(only) = it.only {
            return placement == only;
        }
        if let Some(seat) = self.seat_of_placement(placement) {
            return it.seat == seat;
        }
        let datacenter =
            self.is_separate().then(|| self.datacenter(it.learner).unwrap_or_default());
        usize::from(it.rank) < self.seats_used(it.vnode, datacenter, placement)
    }

    /// Whether a virtual node has unfinished moves of any kind.
    pub fn has_moves_in(&self, vnode: VnodeIndex) -> bool {
        self.layout.as_ref().is_some_and(|layout| !layout.moves_of(vnode).is_empty())
            || self.has_steps_in(vnode)
    }

    /// Whether a node is the learner of an unfinished move of a virtual node.
    pub fn is_moving_to(&self, node: NodeId, vnode: VnodeIndex) -> bool {
        let Some(layout) = &self.layout else { return false };
        let moves = layout.moves_of(vnode).iter();
        let step = self.step_of(vnode).and_then(|step| step.raising(self));
        moves
            .filter_map(|it| self.running_move(layout, it))
            .chain(step)
            .any(|it| it.learner == node)
    }

    /// Whether a node has a seat in a virtual node's row. Some seats may be used by no table.
    pub fn has_seat(&self, node: NodeId, vnode: VnodeIndex) -> bool {
        let row = &self.owners[vnode.0 as usize];
        row.iter().any(|&owner| self.members[usize::from(owner)].id == node)
    }

    /// Whether a node stores a virtual node's keys of tables with this placement: as one of [`ClusterRecord::primaries`], or as
    /// the learner of a joint configuration.
    pub fn is_replica(
        &self,
        node: NodeId,
        vnode: VnodeIndex,
        placement: impl Into<Placement>,
    ) -> bool {
        let placement = placement.into();
        let learns = |it: RunningMove| it.learner == node && self.uses_seat(&it, placement);
        self.is_primary(node, vnode, placement) || self.joint_move(vnode).is_some_and(learns)
    }

    /// Whether an operator has declared a member dead.
    pub fn is_dead(&self, node: NodeId) -> bool {
        self.layout.as_ref().is_some_and(|layout| layout.is_dead(node))
    }

    /// The unfinished moves of all kinds, with the layout.
    fn layout_moves(&self) -> impl Iterator<Item = (&Layout, &Move)> {
        let layouts = self.layout.iter();
        layouts.flat_map(|layout| layout.moves.iter().map(move |it| (layout, it)))
    }

    /// The removal with the id of its driver; `None` if the move has a learner.
    fn closing(&self, layout: &Layout, it: &Move) -> Option<Closing> {
        (layout.kind_of(self, it) == MoveKind::Close).then(|| Closing {
            vnode: it.vnode,
            seat: it.seat,
            driver: self.members[usize::from(it.to)].id,
            is_joint: it.is_joint,
            configuration: self.configuration(it.vnode),
            only: None,
        })
    }

    /// The move with the ids of its nodes; `None` if it closes a datacenter, so that nobody learns.
    fn running_move(&self, layout: &Layout, it: &Move) -> Option<RunningMove> {
        let row = &self.owners[it.vnode.0 as usize];
        let source = row.get(usize::from(it.seat)).map(|&owner| &self.members[usize::from(owner)]);
        let learner = &self.members[usize::from(it.to)];
        let mut rank = it.seat;
        if layout.is_separate {
            if source.is_some_and(|source| source.zone.datacenter != learner.zone.datacenter) {
                return None;
            }
            let is_near = |member: u16| {
                self.members[usize::from(member)].zone.datacenter == learner.zone.datacenter
            };
            // New seats come behind the present ones, in the order of their numbers.
            let present = row.iter().take(it.seat.into()).filter(|owner| is_near(**owner)).count();
            let new = layout.moves_of(it.vnode).iter().filter(|other| {
                usize::from(other.seat) >= row.len() && other.seat < it.seat && is_near(other.to)
            });
            rank = u8::try_from(present + new.count()).unwrap_or(u8::MAX);
        }
        Some(RunningMove {
            vnode: it.vnode,
            seat: it.seat,
            rank,
            source: source.map(|source| source.id),
            learner: learner.id,
            is_joint: it.is_joint,
            configuration: self.configuration(it.vnode),
            only: None,
        })
    }
}

/// The next version of a record, with all of these changes that are valid, in their order. `None` if none of them is.
///
/// A node combines its own changes in this way, and computes them again for each new record. So a change that somebody
/// else has made meanwhile is left out.
pub fn apply_valid(record: &ClusterRecord, changes: &[Change]) -> Option<ClusterRecord> {
    let mut next: Option<ClusterRecord> = None;
    for change in changes {
        // All changes are part of one version, so each begins with the present epoch.
        let mut present = next.as_ref().unwrap_or(record).clone();
        present.epoch = record.epoch;
        next = apply(&present, change).ok().or(next);
    }
    next
}
