//! The replicas that a rescaled table has in a virtual node, and the step that the virtual node takes next.

use super::{Rescaling, Stage};
use crate::layout::{Closing, Layout, PlannedMove, RunningMove};
use crate::{ClusterRecord, JointLists, NodeId, Placement, VnodeIndex};

/// The next step of a virtual node.
#[derive(Debug, Clone, Copy)]
pub(in crate::layout) struct NextStep {
    vnode: VnodeIndex,
    raises: bool,
    /// The seat that the table begins or ceases to use, as an index into the row.
    seat: u8,
    /// Place of this seat among those of its datacenter.
    rank: u8,
    /// The member that carries the step out: the owner of the seat if it learns, otherwise the first owner of the datacenter.
    pub(in crate::layout) actor: NodeId,
    pub(in crate::layout) is_joint: bool,
}

impl Rescaling {
    /// Number of replicas that the table has in a virtual node and a datacenter. In a joint configuration, the number is that
    /// of the old list.
    fn replicas_in(&self, vnode: VnodeIndex, datacenter: Option<&str>) -> u8 {
        let taken = self.steps.iter().take(self.taken[vnode.0 as usize].into());
        let here = taken.filter(|step| step.datacenter.as_deref() == datacenter);
        here.fold(self.from.in_datacenter(datacenter), |replicas, step| match step.raises {
            true => replicas.saturating_add(1),
            false => replicas.saturating_sub(1).max(1),
        })
    }

    /// Counts the next step of a virtual node as taken.
    pub(super) fn take_step(&mut self, vnode: VnodeIndex) {
        let goal = self.goal();
        let taken = &mut self.taken[vnode.0 as usize];
        *taken = if *taken < goal { *taken + 1 } else { taken.saturating_sub(1).max(goal) };
    }

    pub(super) fn has_steps_in(&self, vnode: VnodeIndex) -> bool {
        self.taken.get(vnode.0 as usize).is_some_and(|taken| *taken != self.goal())
    }

    /// The next step of a virtual node. `None` if none is left, or if the datacenter has no such seat, so that the step changes
    /// nothing. `record` need not have its layout.
    pub(super) fn next_step(&self, record: &ClusterRecord, vnode: VnodeIndex) -> Option<NextStep> {
        let taken = usize::from(*self.taken.get(vnode.0 as usize)?);
        let step = match self.is_cancelled {
            true => self.steps.get(taken.checked_sub(1)?)?,
            false => self.steps.get(taken)?,
        };
        let (datacenter, raises) = (step.datacenter.as_deref(), step.raises != self.is_cancelled);
        let rank = self.replicas_in(vnode, datacenter).checked_sub(u8::from(!raises))?;
        let row = record.owners[vnode.0 as usize].iter();
        let seats = (0..=u8::MAX).zip(row.map(|owner| &record.members[usize::from(*owner)]));
        let mut seats =
            seats.filter(|(_, owner)| datacenter.is_none_or(|name| owner.zone.datacenter == name));
        let (_, first) = seats.clone().next()?;
        let (seat, owner) = seats.nth(rank.into())?;
        let actor = if raises { owner.id } else { first.id };
        let is_joint = self.joint.binary_search(&vnode).is_ok();
        Some(NextStep { vnode, raises, seat, rank, actor, is_joint })
    }
}

impl Layout {
    /// The step that a virtual node may take now. Moves come first, so that a dead owner is replaced before a step needs it.
    /// After a recovery, dead owners have no moves yet. They may come back, so no step may go on without them.
    pub(in crate::layout) fn step_of(
        &self,
        record: &ClusterRecord,
        vnode: VnodeIndex,
    ) -> Option<NextStep> {
        let rescaling = self.rescalings.first().filter(|it| it.stage == Stage::Stepping)?;
        let is_dead = |owner: &u16| self.is_dead(record.members[usize::from(*owner)].id);
        let has_dead = || record.owners[vnode.0 as usize].iter().any(is_dead);
        rescaling
            .next_step(record, vnode)
            .filter(|_| self.moves_of(vnode).is_empty() && !has_dead())
    }
}

impl NextStep {
    pub(in crate::layout) fn planned(self) -> PlannedMove {
        PlannedMove { vnode: self.vnode, seat: self.seat, to: self.actor }
    }

    /// The step as a move to a learner; `None` if it takes a replica away.
    pub(in crate::layout) fn raising(self, record: &ClusterRecord) -> Option<RunningMove> {
        let Self { vnode, seat, rank, actor: learner, is_joint, .. } = self;
        let (configuration, only) = (record.configuration(vnode), record.temporary_placement());
        let source = None;
        self.raises.then_some(RunningMove {
            vnode,
            seat,
            rank,
            source,
            learner,
            is_joint,
            configuration,
            only,
        })
    }

    /// The step as the closing of a seat; `None` if it adds a replica.
    pub(in crate::layout) fn lowering(self, record: &ClusterRecord) -> Option<Closing> {
        let Self { vnode, seat, actor: driver, is_joint, .. } = self;
        let (configuration, only) = (record.configuration(vnode), record.temporary_placement());
        (!self.raises).then_some(Closing { vnode, seat, driver, is_joint, configuration, only })
    }
}

impl ClusterRecord {
    /// The temporary placement of the table that is being rescaled.
    pub fn temporary_placement(&self) -> Option<Placement> {
        self.table_by_id(self.rescaling()?.table)?.temporary_placement
    }

    /// The virtual nodes whose next step makes a member a replica, each with the placement that the member learns there.
    pub fn learned_placements(
        &self,
        node: NodeId,
    ) -> impl Iterator<Item = (VnodeIndex, Placement)> {
        let learned = self.steps().filter(move |step| step.raises && step.actor == node);
        learned.filter_map(|step| Some((step.vnode, self.temporary_placement()?)))
    }

    /// Number of replicas that a placement has in a virtual node and a datacenter, if it is the temporary placement.
    #[inline]
    pub(crate) fn rescaled_replicas(
        &self,
        placement: Placement,
        vnode: VnodeIndex,
        datacenter: Option<&str>,
    ) -> Option<usize> {
        let rescaling = self.rescaling()?;
        let is_meant = self.temporary_placement() == Some(placement);
        is_meant.then(|| rescaling.replicas_in(vnode, datacenter).into())
    }

    /// The step that a virtual node may take now.
    pub(in crate::layout) fn step_of(&self, vnode: VnodeIndex) -> Option<NextStep> {
        self.layout.as_ref()?.step_of(self, vnode)
    }

    /// The step for which a virtual node is in a joint configuration.
    pub(in crate::layout) fn joint_step(&self, vnode: VnodeIndex) -> Option<NextStep> {
        self.rescaling()?.joint.binary_search(&vnode).ok()?;
        self.step_of(vnode)
    }

    /// The steps that may be taken now, ascending by virtual node.
    pub(in crate::layout) fn steps(&self) -> impl Iterator<Item = NextStep> {
        let vnodes = self.rescaling().into_iter().flat_map(|_| self.vnodes.all());
        vnodes.filter_map(|vnode| self.step_of(vnode))
    }

    /// Whether a virtual node has steps left.
    pub(in crate::layout) fn has_steps_in(&self, vnode: VnodeIndex) -> bool {
        self.rescaling().is_some_and(|it| it.has_steps_in(vnode))
    }

    /// Both lists of replicas, if a step of this placement is in a joint configuration.
    pub(crate) fn lists_of_step(
        &self,
        vnode: VnodeIndex,
        placement: Placement,
    ) -> Option<JointLists> {
        let step =
            self.joint_step(vnode).filter(|_| self.temporary_placement() == Some(placement))?;
        let old: Vec<NodeId> = self.primaries(vnode, placement).collect();
        let row = self.owners[vnode.0 as usize].iter();
        let seats = (0..=u8::MAX).zip(row.map(|owner| self.members[usize::from(*owner)].id));
        let is_kept = |(seat, owner): &(u8, NodeId)| match *seat == step.seat {
            true => step.raises,
            false => old.contains(owner),
        };
        let new = seats.filter(is_kept).map(|(_, owner)| owner).collect();
        Some(JointLists { old, new })
    }
}
