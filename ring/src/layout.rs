//! Membership changes: which members join and leave, and which owners change for it.
//!
//! The owners of a virtual node are its **row**, and each position in the row is a **seat**. A table uses the first N
//! seats. A **move** transfers one seat from its present owner, the **source**, to a member that is not in the row, the
//! **learner**. The other owners keep their seats.
//!
//! 1. Operators stage changes ([`Change::Stage`]), look at the moves that [`plan`] computes for them, and start this
//!    plan ([`Change::Apply`]).
//! 2. For each move, the learner copies the data. Then it enters a **joint configuration** ([`Change::Enter`]): each
//!    request must reach its level in the old list of replicas and in the new one
//!    ([`ClusterRecord::joint_lists`]). In each virtual node, one seat moves at a time.
//! 3. The learner gets the seat ([`Change::Finish`]), or the source keeps it ([`Change::Abandon`]).
//! 4. A member that is to leave departs when it owns nothing any more ([`Change::Depart`]).
//!
//! [`apply`] computes the next cluster record from a change, or says why the change is not valid. It is a pure
//! function: a proposer that loses a Paxos round applies its change again, to the newer record. This is the joint
//! consensus of Raft (Ongaro, "Consensus: Bridging Theory and Practice", section 4.3) for each virtual node, without a
//! leader.
//!
//! **Configuration numbers.** The number of a virtual node grows by one when a joint configuration begins or ends.
//! Changes of joint configurations name the number, so an outdated one has no effect.
//!
//! **Wide rows.** Each row is as long as the greatest N. So the replicas of a virtual node depend on its own row only, and a move
//! elsewhere cannot change them. [`ClusterRecord::reshaped`] widens the rows of earlier releases.
//!
//! **Racks.** For each N in use, plans and new tables make the first N seats of a row as even over the racks as they can
//! ([`ClusterRecord::rack_counts`]). Moves out of a rack go before moves into it ([`ClusterRecord::is_next`]).
//!
//! **Datacenters.** If they count separately ([`Layout::is_separate`]), a row has owners in each datacenter, and a table
//! uses the first N of each. Then a seat moves only within its datacenter. Two further kinds of moves change the
//! datacenters of a row; [`Move`] describes them. They begin to count separately when a member of a second datacenter
//! joins a cluster whose members were all in one.
//!
//! **Changes of N** use the same joint configurations, for one table at a time ([`Rescaling`]).

mod changes;
mod datacenters;
mod draft;
mod encoding;
mod groups;
mod levelling;
mod losses;
mod marks;
mod numbers;
mod planner;
mod rack_order;
mod racks;
mod recovery;
mod rescaling;
mod rules;
mod running;
mod seating;
mod separate;
mod spreading;
mod staging;
mod voters;
mod widths;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::changes::{MOVES_PER_CHANGE_MAX, Rejected, apply};
pub use self::losses::{Loss, Lost};
pub use self::marks::{Mark, Marks};
pub use self::numbers::changed_without_number;
pub use self::planner::plan;
pub use self::racks::RackCount;
pub use self::recovery::{recover, recover_accepted};
pub use self::rescaling::{Rescaling, Stage, Step, end_rescaling};
pub use self::running::{Closing, RunningMove, apply_valid};
pub(crate) use self::separate::moved_row;
pub use self::separate::{after_moves, planned_owners, rows_after, separated};
pub use self::voters::{choose_voters, dominant_datacenter};
pub use self::widths::{narrow, widen, widen_for_code};
use crate::placement::PLACEMENT_MIN;
use crate::{
    ClusterRecord, ConfigurationNumber, Epoch, Member, NodeId, REPLICAS_MAX, RecordError, Replicas,
    TableId, VnodeIndex, Zone,
};

/// Maximum number of members of a cluster, because owners are stored as 16-bit indexes.
pub const MEMBERS_MAX: usize = 65_535;

/// The state of membership changes. All lists of ids ascend.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
pub struct Layout {
    /// For each recovery from the loss of a majority of the voters: the epoch of the record from which the cluster
    /// continued. Ascending.
    pub recovered: Vec<Epoch>,
    /// The epoch in which members or tables changed last.
    pub roster: Epoch,
    /// Ids of former members. They are never used again: otherwise an old vote or a held write could be taken for one
    /// of the new member.
    pub former: Vec<NodeId>,
    /// Changes that wait for [`Change::Apply`], at most one for each node, ascending by node.
    pub staged: Vec<Staged>,
    /// Members that joined with the present plan. [`Change::Cancel`] lets those leave that own nothing yet.
    pub joining: Vec<NodeId>,
    /// Members that are to leave.
    pub leaving: Vec<NodeId>,
    /// Members that an operator has declared dead. They are to leave too, but cannot help with it.
    pub dead: Vec<NodeId>,
    /// The unfinished moves of the plan, ascending by virtual node and seat.
    pub moves: Vec<Move>,
    /// Whether datacenters count separately: each has N replicas of its own, and local levels ask one of them. Once set,
    /// it stays.
    #[serde(default)]
    pub is_separate: bool,
    /// The changes of tables' N that have not ended, in the order in which they run.
    #[serde(default)]
    pub rescalings: Vec<Rescaling>,
    /// The seats that may lack fragments.
    #[serde(default)]
    pub marks: Marks,
    /// The accepted losses that have not had their whole effect yet, ascending.
    #[serde(default)]
    pub losses: Vec<Loss>,
}

/// The transfer of one seat of one virtual node.
///
/// If datacenters count separately, the member that gets the seat is in the datacenter of its present owner. Other values
/// mean other moves:
/// - **Open**: a `seat` behind the end of the row is a new one, for a datacenter that has fewer owners than its tables
///   use. In the row it comes behind those of its datacenter.
/// - **Close**: if `to` is in another datacenter than the owner of the seat, all owners in the datacenter of this seat lose
///   theirs. `to` is an owner that stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// The seat, as an index into the virtual node's row.
    pub seat: u8,
    /// The learner, as an index into the members.
    pub to: u16,
    /// Whether the virtual node is in a joint configuration for this move.
    pub is_joint: bool,
}

/// What a move does. [`Move`] describes the kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MoveKind {
    Replace,
    Open,
    Close,
}

/// A change that an operator has asked for, and that has no effect before [`Change::Apply`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Staged {
    /// A new member joins.
    Join(Member),
    /// A member gives its seats to others and leaves.
    Leave(NodeId),
    /// A member is dead and never comes back. Others get its seats without its help.
    Remove(NodeId),
    /// A member gets another capacity or zone.
    Set {
        /// The member.
        node: NodeId,
        /// New capacity of the member, at least 1.
        capacity: u32,
        /// New zone of the member.
        zone: Zone,
    },
}

impl Staged {
    /// The node that the change is about.
    pub fn node(&self) -> NodeId {
        match self {
            Self::Join(member) => member.id,
            Self::Leave(node) | Self::Remove(node) | Self::Set { node, .. } => *node,
        }
    }
}

/// What the staged changes lead to.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Plan {
    /// The staged changes for which the plan was computed.
    pub staged: Vec<Staged>,
    /// The moves, ascending by virtual node and seat. Moves of an earlier plan that are not among them end.
    pub moves: Vec<PlannedMove>,
}

/// A move of a plan. It names the learner by its id, because the indexes of members change when others join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMove {
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// The seat, as an index into the virtual node's row.
    pub seat: u8,
    /// The learner.
    pub to: NodeId,
}

/// A change of the cluster record that concerns its members or owners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Stages changes. A node's earlier staged change is replaced.
    Stage(Vec<Staged>),
    /// Discards the staged changes and the rest of the running plan. Finished moves are not undone. Members that were
    /// to join leave again if they own nothing yet. Members that were to leave, or were declared dead, stay if they
    /// still own something. A change of N that has steps left is taken back.
    Cancel,
    /// Performs the staged changes and starts the moves of their plan, which replaces an earlier plan.
    Apply(Plan),
    /// Begins joint configurations: the moves, each with the present configuration number of its virtual node. Proposed
    /// by the learner.
    Enter(Vec<(PlannedMove, ConfigurationNumber)>),
    /// Ends joint configurations (virtual node, present configuration number), so that the learner has the seat.
    /// Proposed by the learner when it has all data.
    Finish(Vec<(VnodeIndex, ConfigurationNumber)>),
    /// Ends joint configurations, so that the source keeps the seat. The learner may enter again later.
    Abandon(Vec<(VnodeIndex, ConfigurationNumber)>),
    /// Takes a member out of the record that is to leave and has no seat, no move and no vote.
    Depart(NodeId),
    /// Chooses the members that vote on the next versions.
    Voters(Vec<NodeId>),
    /// Stages other numbers of replicas for a table. They have no effect before [`Change::Rescale`]. The present numbers
    /// [end the table's growth](ClusterRecord::confirms_replicas).
    StageReplicas(TableId, Replicas),
    /// Starts the staged changes of N, which must be these ([`Layout::staged_replicas`]).
    Rescale(Vec<(TableId, Replicas)>),
    /// Starts the changes of N for all [tables that grow](ClusterRecord::tables_to_grow).
    Grow,
    /// A member has finished its part of the stage of a rescaling that began in this epoch ([`Rescaling::since`]).
    Ready(NodeId, Epoch),
    /// Clears those of these marks that are unchanged, because their fragments are rebuilt.
    Rebuilt(Marks),
    /// Gives up data that cannot be repaired, and interrupts the tracked tables that may lose writes by it.
    AcceptLoss(Vec<Loss>),
    /// Ends accepted losses. Proposed by their member when it needs them no more.
    EndLoss(Vec<Loss>),
}

impl Layout {
    /// The layout of a cluster in one datacenter whose members have never changed.
    pub(crate) const NONE: &Self = &Self {
        recovered: Vec::new(),
        roster: Epoch(0),
        former: Vec::new(),
        staged: Vec::new(),
        joining: Vec::new(),
        leaving: Vec::new(),
        dead: Vec::new(),
        moves: Vec::new(),
        is_separate: false,
        rescalings: Vec::new(),
        marks: Marks::new(),
        losses: Vec::new(),
    };

    /// Whether a member is to leave, alive or dead. Such a member gets no seats.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.leaving.binary_search(&node).is_ok() || self.is_dead(node)
    }

    /// Whether an operator has declared a member dead.
    pub fn is_dead(&self, node: NodeId) -> bool {
        self.dead.binary_search(&node).is_ok()
    }

    /// The move for which a virtual node is in a joint configuration.
    pub fn joint_move(&self, vnode: VnodeIndex) -> Option<&Move> {
        self.moves_of(vnode).iter().find(|it| it.is_joint)
    }

    /// The unfinished moves of a virtual node.
    fn moves_of(&self, vnode: VnodeIndex) -> &[Move] {
        let start = self.moves.partition_point(|it| it.vnode < vnode);
        let end = self.moves.partition_point(|it| it.vnode <= vnode);
        &self.moves[start..end]
    }

    /// What a move of a checked layout does. `record` is the rest of its record.
    fn kind_of(&self, record: &ClusterRecord, it: &Move) -> MoveKind {
        let datacenter = |member: u16| &record.members[usize::from(member)].zone.datacenter;
        match record.owners[it.vnode.0 as usize].get(usize::from(it.seat)) {
            None => MoveKind::Open,
            Some(&owner) if self.is_separate && datacenter(owner) != datacenter(it.to) => {
                MoveKind::Close
            }
            Some(_) => MoveKind::Replace,
        }
    }

    /// Checks that the layout fits the rest of its record, which was checked before.
    pub(crate) fn check(&self, record: &ClusterRecord) -> Result<(), RecordError> {
        let wrong = |what| Err(RecordError(what));
        match self.is_separate {
            true => check_placements(record)?,
            false => check_width(record)?,
        }
        if self.roster > record.epoch || !self.recovered.is_sorted_by(|a, b| a < b) {
            return wrong("its earlier epochs are not in order");
        }
        let lists = [&self.former, &self.joining, &self.leaving, &self.dead];
        if lists.iter().any(|list| !list.is_sorted_by(|a, b| a < b))
            || !self.staged.is_sorted_by(|a, b| a.node() < b.node())
        {
            return wrong("its joining, leaving, former or staged nodes are not in order");
        }
        if self.former.iter().any(|&node| record.member(node).is_some()) {
            return wrong("a former member is a member again");
        }
        let mut present = lists[1..].iter().copied().flatten();
        if present.any(|&node| record.member(node).is_none())
            || self.dead.iter().any(|node| self.leaving.binary_search(node).is_ok())
        {
            return wrong("its joining or leaving nodes are no members or repeated");
        }
        if self.marks.keys().any(|vnode| vnode.0 >= record.vnodes.get()) {
            return wrong("a mark is of an unknown virtual node");
        }
        if !self.losses.is_sorted() || !self.losses.iter().all(|it| it.is_well_formed(record)) {
            return wrong("its accepted losses are not in order");
        }
        self.check_moves(record)?;
        self.check_rescalings(record)
    }

    fn check_moves(&self, record: &ClusterRecord) -> Result<(), RecordError> {
        let wrong = |what| Err(RecordError(what));
        if !self.moves.is_sorted_by(|a, b| (a.vnode, a.seat) < (b.vnode, b.seat)) {
            return wrong("its moves are not in order");
        }
        for moves in self.moves.chunk_by(|a, b| a.vnode == b.vnode) {
            let Some(row) = record.owners.get(moves[0].vnode.0 as usize) else {
                return wrong("a move is of an unknown virtual node");
            };
            if moves.iter().filter(|it| it.is_joint).count() > 1 {
                return wrong("two seats of a virtual node are in a joint configuration");
            }
            if moves.iter().any(|it| usize::from(it.to) >= record.members.len()) {
                return wrong("a learner is not a member");
            }
            let kinds = moves.iter().map(|it| self.kind_of(record, it));
            let kinds: Vec<MoveKind> = kinds.collect();
            let new = kinds.iter().filter(|kind| **kind == MoveKind::Open).count();
            if self.is_separate && row.len() + new > REPLICAS_MAX {
                return wrong("a virtual node would have too many owners");
            }
            for (at, (it, kind)) in moves.iter().zip(&kinds).enumerate() {
                let mut learners = moves[..at].iter().zip(&kinds);
                let is_repeated =
                    learners.any(|(other, kind)| other.to == it.to && *kind != MoveKind::Close);
                let is_wrong = match kind {
                    MoveKind::Close => false,
                    MoveKind::Open if !self.is_separate => true,
                    MoveKind::Open | MoveKind::Replace => row.contains(&it.to) || is_repeated,
                };
                if is_wrong || self.is_leaving(record.members[usize::from(it.to)].id) {
                    return wrong("a seat moves to a member that cannot have it");
                }
            }
            check_closings(record, row, moves, &kinds)?;
        }
        Ok(())
    }
}

/// Checks the moves that remove datacenters from a row. `kinds` has the kind of each move.
fn check_closings(
    record: &ClusterRecord,
    row: &[u16],
    moves: &[Move],
    kinds: &[MoveKind],
) -> Result<(), RecordError> {
    let wrong = |what| Err(RecordError(what));
    let datacenter = |member: u16| record.members[usize::from(member)].zone.datacenter.as_str();
    let with_kinds = || moves.iter().zip(kinds);
    let mut closed = BTreeSet::new();
    for (it, _) in with_kinds().filter(|(_, kind)| **kind == MoveKind::Close) {
        let learns =
            |(other, kind): (&Move, &MoveKind)| other.to == it.to && *kind != MoveKind::Close;
        // The member that carries out the removal may still learn its own seat.
        if !row.contains(&it.to) && !with_kinds().any(learns) {
            return wrong("a seat moves to another datacenter");
        }
        if !closed.insert(datacenter(row[usize::from(it.seat)])) {
            return wrong("a datacenter is removed twice from a virtual node");
        }
    }
    match moves.iter().any(|it| closed.contains(datacenter(it.to))) {
        true => wrong("a datacenter that is being removed gets seats"),
        false => Ok(()),
    }
}

/// Checks that all rows are long enough for the tables, if datacenters do not count separately.
fn check_width(record: &ClusterRecord) -> Result<(), RecordError> {
    let wrong = |what| Err(RecordError(what));
    let width = record.owners.first().map_or(0, Vec::len);
    if record.owners.iter().any(|row| row.len() != width) {
        return wrong("its virtual nodes have different numbers of owners");
    }
    if record.tables.iter().any(|table| usize::from(table.options.replication) > width) {
        return wrong("a table has more replicas than a virtual node has owners");
    }
    if record.tables.iter().any(|table| !table.datacenters.is_empty()) {
        return wrong(
            "a table has numbers of replicas for datacenters that do not count separately",
        );
    }
    Ok(())
}

/// Checks the placements of the tables, if datacenters count separately. Rows may have different lengths then, because
/// seats of a datacenter open one after the other.
fn check_placements(record: &ClusterRecord) -> Result<(), RecordError> {
    let wrong = |what| Err(RecordError(what));
    if record.owners.iter().any(|row| row.len() > REPLICAS_MAX) {
        return wrong("a virtual node has too many owners");
    }
    let mut placements: BTreeMap<u8, &[(String, u8)]> = BTreeMap::new();
    for table in &record.tables {
        let (name, numbers) = (table.options.replication, table.datacenters.as_slice());
        if (name >= PLACEMENT_MIN) == numbers.is_empty() {
            return wrong("a table has a number of replicas and a list, or neither");
        }
        if *placements.entry(name).or_insert(numbers) != numbers {
            return wrong("one placement has different numbers of replicas");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
