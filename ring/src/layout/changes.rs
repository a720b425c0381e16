//! The next cluster record after a change of members or owners, or the reason why the change is not valid.

use std::collections::{BTreeMap, BTreeSet};

use super::draft::{Draft, index_of, insert};
use super::numbers::changed_without_number;
use super::rules::Rules;
use super::{Change, MEMBERS_MAX, Move, MoveKind, Plan, PlannedMove, Staged};
use crate::{
    ClusterRecord, ConfigurationNumber, Member, Misspelling, NodeId, REPLICAS_MAX, RecordError,
    UnmetLevel, VOTERS_MAX, VnodeIndex,
};

/// Maximum number of joint configurations that one [`Change::Enter`] begins or one [`Change::Finish`] ends. It limits
/// how many virtual nodes are affected at the same time if a learner dies. [`Change::Abandon`] has no limit.
pub const MOVES_PER_CHANGE_MAX: usize = 64;

/// A change that is not valid for this record. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// Ids are never used again.
    #[error("{0} was a member before, and ids are never used again: give the new node another id")]
    FormerMember(NodeId),
    /// The node that is to join has joined before.
    #[error("{0} is a member already: to replace its host, let a node with another id join")]
    AlreadyMember(NodeId),
    /// The change is about an unknown node.
    #[error("{0} is not a member: choose a member of the cluster")]
    NotMember(NodeId),
    /// The member is to leave, or was declared dead.
    #[error("{0} is to leave already: wait until it has left, or cancel the plan")]
    AlreadyLeaving(NodeId),
    /// A member with capacity 0 would have no share.
    #[error("{0} cannot have capacity 0: choose 1 or more")]
    NoCapacity(NodeId),
    /// The cluster would have more than [`MEMBERS_MAX`] members.
    #[error(
        "the cluster would have {0} members, but at most {max} are possible: let fewer join",
        max = MEMBERS_MAX
    )]
    TooManyMembers(usize),
    /// The members do not fit the erasure code of a bucket.
    #[error("{0}")]
    Code(crate::CodeError),
    /// A table would have fewer replicas than its N.
    #[error(
        "{staying} members would stay, but the tables need {needed}: let others join at the same time, or drop the \
         tables with the most replicas"
    )]
    TooFewMembers {
        /// Number of members that are not to leave.
        staying: usize,
        /// The greatest N of the tables, at least 1.
        needed: usize,
    },
    /// Datacenters count separately, and one of them would have fewer replicas than its tables use now.
    #[error(
        "{staying} members would stay in datacenter {datacenter}, but its tables need {needed} there: let others join \
         there at the same time, or let all its members leave"
    )]
    DatacenterTooSmall {
        /// The datacenter.
        datacenter: String,
        /// Number of its members that are not to leave.
        staying: usize,
        /// Number of owners there that the tables use in each virtual node, at least 1.
        needed: usize,
    },
    /// A table would have fewer replicas than one of its default levels asks for.
    #[error(
        "the level {level} of table {table} asks for more replicas than the {replicas} that would stay: choose other \
         levels first, for example with `quoit tables alter {table} --r quorum --w quorum`",
        table = .0.table, replicas = .0.replicas, level = .0.level
    )]
    UnmetLevel(UnmetLevel),
    /// The member's replicas belong to its present datacenter.
    #[error(
        "{0} cannot change its datacenter, because its replicas belong to the present one: name this datacenter in \
         the zone, or let another node join in the other one, and {0} leave"
    )]
    OtherDatacenter(NodeId),
    /// A node would join a new datacenter whose name is probably a typing error.
    #[error(transparent)]
    Misspelling(#[from] Misspelling),
    /// Positions of replicas have 8 bits in messages.
    #[error(
        "a key would have {0} replicas in all datacenters together, but at most {max} are possible: choose a lower N",
        max = REPLICAS_MAX
    )]
    TooManyReplicas(usize),
    /// The change would leave everything as it is.
    #[error(
        "there is nothing to change: `quoit status` shows the staged changes and the running plan"
    )]
    NothingToDo,
    /// The plan was computed for other staged changes or other owners.
    #[error("the plan does not fit the present cluster, because {0}: compute a new plan")]
    OutdatedPlan(&'static str),
    /// The loss was reported under other members.
    #[error("the members have changed since the loss was reported: run the command again")]
    OutdatedLoss,
    /// A wider row could contain a learner already.
    #[error(
        "the table needs more replicas than others, and members are changing: wait until the plan has ended, or \
         cancel it"
    )]
    PlanRunning,
    /// The table whose N is to change does not exist any more.
    #[error("the table was dropped meanwhile: `quoit tables list` shows the tables")]
    NoTable,
    /// The table cannot have these numbers of replicas.
    #[error("the N of table {table} does not fit: {reason}")]
    Replicas {
        /// The name of the table.
        table: String,
        /// The cause and the remedy.
        reason: String,
    },
    /// Fallbacks hold writes for certain primaries, and take no part in joint configurations.
    #[error(
        "the N of table {0} cannot change, because its quorums are sloppy: create another table, and copy the data with \
         `quoit export --format jsonl` and `quoit import --restore`"
    )]
    Sloppy(String),
    /// A table has one change of N at a time.
    #[error(
        "the N of table {0} is changing already: wait until that has ended, or run `quoit cancel`"
    )]
    Rescaled(String),
    /// The seats that a new N needs depend on the members that stay.
    #[error(
        "members are changing, or such changes are staged: apply them and wait until the plan has ended, or cancel it, \
         and then change N"
    )]
    MembersChanging,
    /// The steps of a change of N are made for the present datacenters.
    #[error(
        "no datacenter can be added while the N of a table is changing: wait until that has ended, or run `quoit cancel`"
    )]
    DatacenterWhileRescaling,
    /// One change would affect too many virtual nodes at the same time.
    #[error("{0} virtual nodes are too many for one change: choose at most {max}", max = MOVES_PER_CHANGE_MAX)]
    TooManyMoves(usize),
    /// The proposer follows an outdated record.
    #[error(
        "virtual node {0} has another configuration number: follow the present record, and decide again"
    )]
    OtherConfiguration(VnodeIndex),
    /// The record has no such move: the seat has moved already, or another member is to get it.
    #[error(
        "seat {} of virtual node {} is not to move to {}: follow the present record", .0.seat, .0.vnode, .0.to
    )]
    NoMove(PlannedMove),
    /// Other moves of the virtual node come first (see [`ClusterRecord::is_next`]).
    #[error("other moves of virtual node {0} come first: wait until they have ended")]
    OutOfOrder(VnodeIndex),
    /// In each virtual node, one seat moves at a time.
    #[error("virtual node {0} is in a joint configuration already: wait until it has ended")]
    Joint(VnodeIndex),
    /// There is no joint configuration to end.
    #[error("virtual node {0} is not in a joint configuration: follow the present record")]
    NotJoint(VnodeIndex),
    /// Only members that are to leave can depart.
    #[error("{0} is not to leave: stage that it leaves, and apply the plan")]
    NotLeaving(NodeId),
    /// Data of the member would be lost.
    #[error("{0} still owns virtual nodes: wait until their moves have ended")]
    StillOwner(NodeId),
    /// The next versions could lack votes.
    #[error("{0} still votes: choose other voters first")]
    StillVoter(NodeId),
    /// An even number of voters survives no more failures than the odd number below it.
    #[error("{0} different voters: choose an odd number, at most {max}", max = VOTERS_MAX)]
    VoterCount(usize),
    /// A member without seats may have joined a moment ago, or be about to leave.
    #[error("{0} cannot vote, because it owns no virtual node: choose a member that owns some")]
    VoterWithoutSeat(NodeId),
    /// The change would break invariant 9. Only a bug leads to this.
    #[error(
        "the change would give virtual node {0} other replicas without a move, which could lose data: report this as \
         a bug"
    )]
    ReplicasWithoutNumber(VnodeIndex),
    /// Epochs or configuration numbers would overflow.
    #[error("the cluster record has used up its numbers: copy the data into a new cluster")]
    NumbersExhausted,
    /// The record was inconsistent before the change.
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// The next version of a record: the same with one change. `record` passed [`ClusterRecord::check`], and so does the
/// result.
///
/// The first change creates the layout and the wide rows (see the [module](super)).
///
/// # Errors
///
/// [`Rejected`] says why the change is not valid for this record, and what to do.
pub fn apply(record: &ClusterRecord, change: &Change) -> Result<ClusterRecord, Rejected> {
    let mut draft = Draft::new(record)?;
    match change {
        Change::Stage(staged) => draft.stage(staged)?,
        Change::Cancel => draft.cancel()?,
        Change::Apply(plan) => draft.start(plan)?,
        Change::Enter(moves) => draft.enter(moves)?,
        Change::Finish(vnodes) => draft.finish(vnodes)?,
        Change::Abandon(vnodes) => draft.abandon(vnodes)?,
        Change::Depart(node) => draft.depart(*node)?,
        Change::Voters(voters) => draft.choose_voters(voters)?,
        Change::StageReplicas(table, replicas) if record.confirms_replicas(*table, replicas) => {
            draft.confirm_replicas(*table)?
        }
        Change::Grow => draft.grow()?,
        Change::StageReplicas(table, replicas) => draft.stage_replicas(*table, replicas)?,
        Change::Rescale(staged) => draft.start_rescalings(staged)?,
        Change::Ready(node, since) => draft.note_ready(*node, *since)?,
        Change::Rebuilt(marks) => draft.clear_marks(marks)?,
        Change::AcceptLoss(losses) => draft.accept_losses(record, losses)?,
        Change::EndLoss(losses) => draft.end_losses(losses)?,
    }
    if let Change::Finish(finished) = change {
        let vnodes: Vec<VnodeIndex> = finished.iter().map(|(vnode, _)| *vnode).collect();
        draft.record.interrupt_after_moves(record, &vnodes);
        draft.mark_after_moves(record, &vnodes);
    }
    let next = draft.into_record()?;
    // No assertion: an operator's request would stop every node that it is sent to.
    match changed_without_number(record, &next) {
        Some(vnode) => Err(Rejected::ReplicasWithoutNumber(vnode)),
        None => Ok(next),
    }
}

impl Draft {
    fn stage(&mut self, staged: &[Staged]) -> Result<(), Rejected> {
        let earlier = std::mem::take(&mut self.layout.staged);
        let all = earlier.iter().chain(staged).map(|change| (change.node(), change.clone()));
        let by_node: BTreeMap<NodeId, Staged> = all.collect();
        self.layout.staged = by_node.into_values().collect();
        if self.layout.staged == earlier {
            return Err(Rejected::NothingToDo);
        }
        let lets_go = |change: &Staged| matches!(change, Staged::Leave(_) | Staged::Remove(_));
        match self.check_staged(&self.layout.staged) {
            // After a recovery, several members may be missing. Each new host stages its own join, so there must be a
            // first one. The plan needs all of them.
            Err(
                Rejected::TooFewMembers { .. }
                | Rejected::DatacenterTooSmall { .. }
                | Rejected::UnmetLevel(_),
            ) if !staged.iter().any(lets_go) => Ok(()),
            checked => checked,
        }
    }

    fn cancel(&mut self) -> Result<(), Rejected> {
        let owning = self.owning();
        let owns = |node: &NodeId| owning.contains(node);
        // After a recovery, lost members own virtual nodes without any moves. One of them may have come back, and the
        // others may be too few without it.
        let may_stay = self.layout.leaving.iter().chain(&self.layout.dead).any(owns);
        if self.layout.staged.is_empty() && self.layout.moves.is_empty() && !may_stay {
            // Only now, because whoever discards a change of members does not mean to take back the steps of a rescaling.
            return if self.cancel_rescalings()? { Ok(()) } else { Err(Rejected::NothingToDo) };
        }
        let before = self.whole();
        self.layout.staged.clear();
        self.layout.leaving.retain(|node| !owns(node));
        self.layout.dead.retain(|node| !owns(node));
        for node in std::mem::take(&mut self.layout.joining) {
            if !owns(&node) && !self.layout.is_leaving(node) {
                insert(&mut self.layout.leaving, node);
            }
        }
        for it in std::mem::take(&mut self.layout.moves).into_iter().filter(|it| it.is_joint) {
            // The members of a datacenter that was being removed stay. So do the fragments of a source that is not dead after all:
            // its learner may be complete without them.
            if self.layout.kind_of(&self.record, &it) == MoveKind::Close
                || before.seat_without_fragments(it.vnode).is_some()
                || self.layout.is_leaving(self.record.members[usize::from(it.to)].id)
            {
                self.advance(it.vnode)?;
            } else {
                self.layout.moves.push(it);
            }
        }
        Ok(())
    }

    fn start(&mut self, plan: &Plan) -> Result<(), Rejected> {
        if plan.staged != self.layout.staged {
            return Err(Rejected::OutdatedPlan("other changes are staged now"));
        }
        if plan.staged.is_empty() && plan.moves.is_empty() && self.layout.moves.is_empty() {
            return Err(Rejected::NothingToDo);
        }
        // The plan may give seats to others, or declare their owners dead.
        self.abandon_steps()?;
        self.perform(&plan.staged)?;
        self.layout.staged.clear();
        if !plan.staged.is_empty() {
            self.layout.roster = self.record.epoch;
        }
        let moves = self.drop_seats_in_the_way(&plan.moves)?;
        self.replace_moves(&moves)?;
        self.check_targets()?;
        self.end_plan_without_moves();
        Ok(())
    }

    /// Replaces the moves of the earlier plan. A joint configuration continues if the new plan has its move, too.
    /// Otherwise it is abandoned, which is always safe.
    fn replace_moves(&mut self, planned: &[PlannedMove]) -> Result<(), Rejected> {
        if !planned.is_sorted_by(|a, b| (a.vnode, a.seat) < (b.vnode, b.seat)) {
            return Err(Rejected::OutdatedPlan("its moves are not in order"));
        }
        let earlier = std::mem::take(&mut self.layout.moves).into_iter();
        let mut joint: BTreeMap<VnodeIndex, Move> =
            earlier.filter(|it| it.is_joint).map(|it| (it.vnode, it)).collect();
        let seats_used = self.seats_used();
        for &PlannedMove { vnode, seat, to } in planned {
            let to = index_of(&self.record.members, to);
            let to = to.ok_or(Rejected::OutdatedPlan("a learner is not a member"))?;
            let row = self.record.owners.get(vnode.0 as usize);
            let row = row.ok_or(Rejected::OutdatedPlan("it has an unknown virtual node"))?;
            let copies = match row.get(usize::from(seat)) {
                None if !self.layout.is_separate => {
                    return Err(Rejected::OutdatedPlan("it has an unknown seat"));
                }
                // The move has finished since the plan was computed.
                None if row.contains(&to) => continue,
                Some(&owner) if owner == to => continue,
                None => true,
                Some(&owner) if !self.may_replace(owner, to) => {
                    if !self.is_closed(owner) {
                        return Err(Rejected::OutdatedPlan("a seat moves to another datacenter"));
                    }
                    true
                }
                Some(_) if row.contains(&to) => {
                    return Err(Rejected::OutdatedPlan("a learner has another seat already"));
                }
                Some(&owner) => self.rank(row, seat) < seats_used[usize::from(owner)],
            };
            let planned = Move { vnode, seat, to, is_joint: false };
            let is_joint = joint.get(&vnode).is_some_and(|it| self.continues(it, &planned));
            if is_joint {
                joint.remove(&vnode);
            }
            if is_joint || copies {
                self.layout.moves.push(Move { vnode, seat, to, is_joint });
            } else {
                // No table uses this seat, so there is no data to copy.
                self.record.owners[vnode.0 as usize][usize::from(seat)] = to;
            }
        }
        joint.into_keys().try_for_each(|vnode| self.advance(vnode))
    }

    /// Checks the rows as they are once all moves have finished.
    fn check_targets(&self) -> Result<(), Rejected> {
        let rows = self.rows_after(self.layout.moves.iter());
        for group in self.groups() {
            let racks = Rules::new(self, &group, group.width);
            for row in &rows {
                let owners = group.seats(row).map(|seat| row[usize::from(seat)]);
                let owners: Option<Vec<u16>> = owners.map(|owner| group.index_of(owner)).collect();
                let owners = owners
                    .ok_or(Rejected::OutdatedPlan("a member that is to leave keeps a seat"))?;
                if owners.iter().collect::<BTreeSet<_>>().len() < owners.len() {
                    return Err(Rejected::OutdatedPlan(
                        "a member gets two seats of a virtual node",
                    ));
                }
                if self.layout.is_separate && owners.len() < group.width {
                    return Err(Rejected::OutdatedPlan("a datacenter would have too few seats"));
                }
                if !racks.accepts(&owners) {
                    return Err(Rejected::OutdatedPlan("owners are not spread over the racks"));
                }
            }
        }
        Ok(())
    }

    fn enter(&mut self, entering: &[(PlannedMove, ConfigurationNumber)]) -> Result<(), Rejected> {
        check_count(entering.len())?;
        for &(it, configuration) in entering {
            let PlannedMove { vnode, seat, to } = it;
            self.check_configuration(vnode, configuration)?;
            if self.layout.joint_move(vnode).is_some() {
                return Err(Rejected::Joint(vnode));
            }
            if self.layout.moves_of(vnode).is_empty() {
                self.enter_step(it)?;
                continue;
            }
            let learner = index_of(&self.record.members, to);
            let moves = &self.layout.moves;
            let at = moves.binary_search_by_key(&(vnode, seat), |it| (it.vnode, it.seat));
            // A newer plan may give the seat to another learner, which has copied nothing yet. The configuration number
            // is still the same then.
            let at = at.ok().filter(|at| Some(moves[*at].to) == learner);
            let at = at.ok_or(Rejected::NoMove(it))?;
            if !self.layout.is_next(&self.record, vnode, seat) {
                return Err(Rejected::OutOfOrder(vnode));
            }
            self.layout.moves[at].is_joint = true;
            self.advance(vnode)?;
        }
        Ok(())
    }

    fn finish(&mut self, vnodes: &[(VnodeIndex, ConfigurationNumber)]) -> Result<(), Rejected> {
        check_count(vnodes.len())?;
        for &(vnode, configuration) in vnodes {
            let Some(at) = self.joint_at(vnode, configuration)? else {
                self.end_step(vnode, true)?;
                continue;
            };
            let it = self.layout.moves.remove(at);
            match self.layout.is_separate {
                true => self.finish_in_datacenters(&it),
                false => self.record.owners[vnode.0 as usize][usize::from(it.seat)] = it.to,
            }
            self.advance(vnode)?;
        }
        self.end_plan_without_moves();
        Ok(())
    }

    fn abandon(&mut self, vnodes: &[(VnodeIndex, ConfigurationNumber)]) -> Result<(), Rejected> {
        if vnodes.is_empty() {
            return Err(Rejected::NothingToDo);
        }
        for &(vnode, configuration) in vnodes {
            let Some(at) = self.joint_at(vnode, configuration)? else {
                self.end_step(vnode, false)?;
                continue;
            };
            self.layout.moves[at].is_joint = false;
            self.advance(vnode)?;
        }
        Ok(())
    }

    fn depart(&mut self, node: NodeId) -> Result<(), Rejected> {
        if self.record.member(node).is_none() {
            return Err(Rejected::NotMember(node));
        }
        // A member that is to leave is never a learner, so without seats it has no moves.
        if !self.layout.is_leaving(node) {
            return Err(Rejected::NotLeaving(node));
        }
        if self.record.owned_vnodes(node) > 0 {
            return Err(Rejected::StillOwner(node));
        }
        if self.record.voters.contains(&node) {
            return Err(Rejected::StillVoter(node));
        }
        let stays = |member: &&Member| member.id != node;
        self.set_members(self.record.members.iter().filter(stays).cloned().collect());
        self.record.incarnations.retain(|(other, _)| *other != node);
        if let Some(extension) = &mut self.record.extension {
            extension.names.on_departure(node, self.layout.is_dead(node));
            extension.shards.on_departure(node);
        }
        self.layout.staged.retain(|change| change.node() != node);
        for nodes in [&mut self.layout.joining, &mut self.layout.leaving, &mut self.layout.dead] {
            nodes.retain(|other| *other != node);
        }
        insert(&mut self.layout.former, node);
        self.layout.roster = self.record.epoch;
        Ok(())
    }

    fn choose_voters(&mut self, voters: &[NodeId]) -> Result<(), Rejected> {
        let voters: BTreeSet<NodeId> = voters.iter().copied().collect();
        if voters.len() > VOTERS_MAX || voters.len().is_multiple_of(2) {
            return Err(Rejected::VoterCount(voters.len()));
        }
        if let Some(&voter) = voters.iter().find(|&&voter| self.record.member(voter).is_none()) {
            return Err(Rejected::NotMember(voter));
        }
        if let Some(&voter) = voters.iter().find(|&&voter| self.record.owned_vnodes(voter) == 0) {
            return Err(Rejected::VoterWithoutSeat(voter));
        }
        let voters: Vec<NodeId> = voters.into_iter().collect();
        if voters == self.record.voters {
            return Err(Rejected::NothingToDo);
        }
        self.record.voters = voters;
        Ok(())
    }

    /// The members that own any virtual node.
    fn owning(&self) -> BTreeSet<NodeId> {
        let owners: BTreeSet<u16> = self.record.owners.iter().flatten().copied().collect();
        owners.into_iter().map(|owner| self.record.members[usize::from(owner)].id).collect()
    }

    /// The position of the move for which a virtual node is in a joint configuration with this number. `None` if there is
    /// no such move: then the joint configuration can only be that of a step.
    fn joint_at(
        &self,
        vnode: VnodeIndex,
        configuration: ConfigurationNumber,
    ) -> Result<Option<usize>, Rejected> {
        self.check_configuration(vnode, configuration)?;
        let start = self.layout.moves.partition_point(|it| it.vnode < vnode);
        let mut of_vnode = self.layout.moves[start..].iter().take_while(|it| it.vnode == vnode);
        let at = of_vnode.position(|it| it.is_joint);
        Ok(at.map(|at| start + at))
    }

    fn check_configuration(
        &self,
        vnode: VnodeIndex,
        configuration: ConfigurationNumber,
    ) -> Result<(), Rejected> {
        match self.record.configurations.get(vnode.0 as usize) {
            Some(present) if *present == configuration => Ok(()),
            _ => Err(Rejected::OtherConfiguration(vnode)),
        }
    }

    /// After the last move, the plan cannot be cancelled any more. Members that got no seat stay, because with few
    /// virtual nodes some members own none.
    pub(super) fn end_plan_without_moves(&mut self) {
        if self.layout.moves.is_empty() {
            self.layout.joining.clear();
        }
    }
}

fn check_count(moves: usize) -> Result<(), Rejected> {
    match moves {
        0 => Err(Rejected::NothingToDo),
        1..=MOVES_PER_CHANGE_MAX => Ok(()),
        _ => Err(Rejected::TooManyMoves(moves)),
    }
}
