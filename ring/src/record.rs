//! The cluster record: members, owners and tables, one immutable version (epoch) at a time.
//!
//! The voters of version e decide version e + 1, once, in a Paxos round (`quoit-core`). This module defines the
//! record and what can be computed from it. Each virtual node has a configuration number of its own. Every request
//! carries this number, so a change of one virtual node's owners does not disturb requests to the others.
//!
//! **Datacenters** count separately in some clusters ([`ClusterRecord::is_separate`]): each datacenter has N replicas of
//! a key. A row then has owners in each of them, and a table uses the first N of each datacenter. In all other clusters,
//! datacenters play no role for the replicas of a key.

mod clients;
mod encoding;
mod upgrade;

use std::collections::BTreeSet;

use serde::Deserialize;

pub use self::upgrade::{PREVIOUS_VERSION, VERSION};
use crate::access::Access;
use crate::backup::Schedule;
use crate::holds::Holds;
use crate::layout::{Layout, moved_row};
use crate::{
    ClusterId, ConfigurationNumber, Epoch, Member, NodeId, Placement, RingKey, Table, TableId,
    Token, VnodeCount, VnodeIndex,
};

/// Maximum number of voters.
pub const VOTERS_MAX: usize = 7;

/// Maximum number of replicas of a key in all datacenters together, if datacenters count separately. Positions in a list
/// of replicas and as many fallbacks have 8 bits.
pub const REPLICAS_MAX: usize = 127;

/// Number of voters if this many members can vote: the greatest odd number that is possible, at most [`VOTERS_MAX`]; 0
/// if no member can. An even number would survive no more failures than the odd number below it, and would need one
/// more vote.
pub fn voter_count(candidates: usize) -> usize {
    let most = candidates.min(VOTERS_MAX);
    if most.is_multiple_of(2) { most.saturating_sub(1) } else { most }
}

/// One version of the cluster: members, owners, tables and voters.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ClusterRecord {
    /// The cluster.
    pub cluster: ClusterId,
    /// The version.
    pub epoch: Epoch,
    /// The key of the token hash.
    pub ring_key: RingKey,
    /// Q, the number of virtual nodes.
    pub vnodes: VnodeCount,
    /// The members, ascending by id.
    pub members: Vec<Member>,
    /// For each virtual node its row: the ordered owners, as indexes into `members`. While a seat moves, this is the
    /// old list of the joint configuration (see [`crate::layout`]).
    pub owners: Vec<Vec<u16>>,
    /// For each virtual node its configuration number, which changes with its owners.
    pub configurations: Vec<ConfigurationNumber>,
    /// The tables, ascending by id. In a node's record, hidden tables are among them.
    pub tables: Vec<Table>,
    /// The id that the next table gets.
    pub table_id_next: TableId,
    /// The members that vote on the next version, ascending.
    pub voters: Vec<NodeId>,
    /// Members that have lost their data, ascending by id, with the incarnation that each has taken since. Such a
    /// member does not know its earlier votes, so it votes again only after a record has its new incarnation.
    #[serde(default)]
    pub incarnations: Vec<(NodeId, u64)>,
    /// The state of membership changes. The records of clients lack it, and so may those that an earlier release has stored.
    #[serde(default)]
    pub layout: Option<Layout>,
    /// What concerns only nodes and operators. It is absent in the same records as the layout may be.
    #[serde(default)]
    pub extension: Option<Box<Extension>>,
}

/// The parts of the cluster record that clients do not get.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
pub struct Extension {
    /// Roles, access tokens and revocations.
    pub access: Access,
    /// The schedule of backups to object storage.
    #[serde(default)]
    pub backups: Option<Schedule>,
    /// The names of nodes and of their hosts.
    #[serde(default)]
    pub names: crate::Names,
    /// What stops the decisions of transactions.
    #[serde(default)]
    pub holds: Holds,
    /// The number of shards, and the incarnations of single ones.
    #[serde(default)]
    pub shards: crate::Shards,
    /// See [`ClusterRecord::version`]. Earlier releases have stored 0.
    #[serde(default)]
    pub version: u16,
    /// The quotas of dropped tables, oldest first. A new table with such a name gets the quota again.
    #[serde(default)]
    pub quotas: Vec<(String, crate::Quota)>,
}

/// One entry of a preference list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preference {
    /// One of the key's N owners: counts towards a strict quorum.
    Primary(NodeId),
    /// A member behind the N owners. It counts in sloppy tables only.
    Fallback(NodeId),
}

impl Preference {
    /// The node of the entry.
    pub fn node(self) -> NodeId {
        match self {
            Self::Primary(node) | Self::Fallback(node) => node,
        }
    }
}

/// The two lists of replicas of a virtual node in a joint configuration. Usually they have the same length, and differ in
/// one seat: the source has it in the old list, and the learner in the new list. If a datacenter is being added or
/// removed, or if a table's N changes, one of them has further replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JointLists {
    /// The replicas before the move; the same as [`ClusterRecord::primaries`].
    pub old: Vec<NodeId>,
    /// The replicas after the move.
    pub new: Vec<NodeId>,
}

/// A record whose parts contradict each other.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the cluster record is inconsistent: {0}")]
pub struct RecordError(pub &'static str);

impl ClusterRecord {
    /// Checks everything that the other methods rely on. Call it for each record from a disk or a peer.
    pub fn check(&self) -> Result<(), RecordError> {
        // A small datacenter may go on alone, with fewer members than a table's N. The cluster had as many before.
        let separate = self.layout.as_ref().filter(|layout| layout.is_separate);
        let replicas_max = self.members.len() + separate.map_or(0, |layout| layout.former.len());
        self.check_with(|table| {
            table.is_well_formed()
                && (table.is_hidden() || table.check(replicas_max).is_ok())
                && table.check_schema().is_ok()
                && table.check_order().is_ok()
        })
    }

    fn check_with(&self, is_valid: impl Fn(&Table) -> bool) -> Result<(), RecordError> {
        let wrong = |what| Err(RecordError(what));
        if self.members.is_empty() || self.members.len() > usize::from(u16::MAX) {
            return wrong("it has no members or too many");
        }
        if !self.members.is_sorted_by(|a, b| a.id < b.id) {
            return wrong("its members are not in order or not distinct");
        }
        if self.members.iter().any(|member| member.capacity == 0) {
            return wrong("a member has no capacity");
        }
        let vnodes = self.vnodes.get() as usize;
        if self.owners.len() != vnodes || self.configurations.len() != vnodes {
            return wrong("its owners are not as many as its virtual nodes");
        }
        for owners in &self.owners {
            let in_range = owners.iter().all(|&index| usize::from(index) < self.members.len());
            let distinct =
                owners.iter().enumerate().all(|(at, index)| !owners[..at].contains(index));
            if owners.is_empty() || !in_range || !distinct {
                return wrong("a virtual node's owners are missing, unknown or repeated");
            }
        }
        if !self.tables.is_sorted_by(|a, b| a.id < b.id)
            || self.tables.last().is_some_and(|table| table.id >= self.table_id_next)
        {
            return wrong("its tables are not in order");
        }
        if !self.tables.iter().all(is_valid) {
            return wrong("a table's options are out of range");
        }
        let names: BTreeSet<&str> = self.tables.iter().map(|table| table.name.as_str()).collect();
        if names.len() != self.tables.len() {
            return wrong("two of its tables have one name");
        }
        self.check_tracking()?;
        self.check_holds()?;
        self.check_shards()?;
        self.check_codes().or(wrong("its members do not fit the erasure codes of its buckets"))?;
        if self.voters.is_empty()
            || self.voters.len() > VOTERS_MAX
            || !self.voters.is_sorted_by(|a, b| a < b)
        {
            return wrong("its voters are missing, too many or not in order");
        }
        if self.voters.iter().any(|&voter| self.member(voter).is_none()) {
            return wrong("a voter is not a member");
        }
        if !self.incarnations.is_sorted_by(|a, b| a.0 < b.0)
            || self.incarnations.iter().any(|(node, _)| self.member(*node).is_none())
        {
            return wrong("its incarnations are not in order or not of members");
        }
        if self.access().check().is_err() {
            return wrong("its access rules have a wrong name or too many entries");
        }
        if self.backup_schedule().is_some_and(|schedule| schedule.policy.check().is_err()) {
            return wrong("its interval of backups is out of range");
        }
        let Some(layout) = &self.layout else {
            let has_numbers = |table: &Table| !table.datacenters.is_empty();
            return match self.tables.iter().all(|table| has_numbers(table) == self.is_separate()) {
                true => Ok(()),
                false => wrong("only some of its tables have numbers of replicas for datacenters"),
            };
        };
        layout.check(self)
    }

    /// A copy with other tables.
    #[must_use]
    pub fn with_tables(&self, tables: Vec<Table>) -> Self {
        Self {
            members: self.members.clone(),
            owners: self.owners.clone(),
            configurations: self.configurations.clone(),
            tables,
            voters: self.voters.clone(),
            incarnations: self.incarnations.clone(),
            layout: self.layout.clone(),
            extension: self.extension.clone(),
            ..*self
        }
    }

    /// The state of membership changes; an empty one if the record has none.
    pub fn layout(&self) -> &Layout {
        self.layout.as_ref().unwrap_or(Layout::NONE)
    }

    /// The state of membership changes of a record that is [in shape](Self::is_in_shape).
    pub fn layout_mut(&mut self) -> &mut Layout {
        self.layout.get_or_insert_default()
    }

    /// Whether datacenters count separately: each has replicas of its own, and local levels ask one of them.
    pub fn is_separate(&self) -> bool {
        match &self.layout {
            Some(layout) => layout.is_separate,
            // Clients get the record without its layout. Then all tables have numbers for datacenters, or none has.
            None => self.tables.first().is_some_and(|table| !table.datacenters.is_empty()),
        }
    }

    /// The datacenter of a member.
    pub fn datacenter(&self, node: NodeId) -> Option<&str> {
        self.member(node).map(|member| member.zone.datacenter.as_str())
    }

    /// The datacenters of the members, ascending, each once.
    pub fn datacenters(&self) -> Vec<&str> {
        let names = self.members.iter().map(|member| member.zone.datacenter.as_str());
        names.collect::<BTreeSet<&str>>().into_iter().collect()
    }

    /// Number of replicas that a placement has in a datacenter if enough members are there. A placement with numbers of
    /// its own that no table has uses all owners.
    pub fn replicas_in(&self, datacenter: &str, placement: impl Into<Placement>) -> usize {
        let placement = placement.into();
        let table = self.table_with_placement(placement);
        table.map_or(placement.to_byte(), |table| table.replicas_in(datacenter)).into()
    }

    /// The greatest number of replicas that a placement has in one datacenter.
    pub(crate) fn replicas_max(&self, placement: Placement) -> u8 {
        self.table_with_placement(placement).map_or(placement.to_byte(), Table::replicas_max)
    }

    /// Number of first seats that a placement uses in a virtual node if the row has enough: in a datacenter, or with `None` in
    /// the whole row. It differs between virtual nodes while a table is rescaled.
    pub(crate) fn seats_used(
        &self,
        vnode: VnodeIndex,
        datacenter: Option<&str>,
        placement: Placement,
    ) -> usize {
        if let Some(replicas) = placement.replicas() {
            return replicas.into();
        }
        self.rescaled_replicas(placement, vnode, datacenter).unwrap_or_else(|| match datacenter {
            Some(datacenter) => self.replicas_in(datacenter, placement),
            None => self.replicas_max(placement).into(),
        })
    }

    /// A table whose placement has numbers of its own. All tables with this placement have the same ones.
    fn table_with_placement(&self, placement: Placement) -> Option<&Table> {
        if placement.replicas().is_some() {
            return None;
        }
        let has_placement = |table: &&Table| {
            let has_numbers = !table.datacenters.is_empty() || table.temporary_placement.is_some();
            table.placement() == placement && has_numbers
        };
        self.tables.iter().find(has_placement)
    }

    /// Sorts the nodes in the datacenter of `node` before the others. Otherwise the order stays. No effect unless
    /// datacenters count separately.
    pub fn near_first(&self, node: NodeId, nodes: &mut [NodeId]) {
        if self.is_separate() {
            let near = self.datacenter(node);
            nodes.sort_by_key(|other| self.datacenter(*other) != near);
        }
    }

    /// The incarnation that a member has taken since it lost its data; 0 if it never lost any. In a member with several shards,
    /// this holds for the first one: see [`Self::incarnation_of`].
    pub fn incarnation(&self, node: NodeId) -> u64 {
        let at = self.incarnations.binary_search_by_key(&node, |(other, _)| *other);
        at.map_or(0, |at| self.incarnations[at].1)
    }

    /// Records the incarnation that a member has taken.
    pub fn set_incarnation(&mut self, node: NodeId, incarnation: u64) {
        match self.incarnations.binary_search_by_key(&node, |(other, _)| *other) {
            Ok(at) => self.incarnations[at].1 = incarnation,
            Err(at) => self.incarnations.insert(at, (node, incarnation)),
        }
    }

    /// The token of a partition key in this cluster.
    pub fn token(&self, partition_key: &[u8]) -> Token {
        self.ring_key.token(partition_key)
    }

    /// The configuration number of a virtual node.
    pub fn configuration(&self, vnode: VnodeIndex) -> ConfigurationNumber {
        self.configurations[vnode.0 as usize]
    }

    /// The replicas of a virtual node's keys in tables with this placement. Their answers count towards a strict quorum.
    ///
    /// Without a layout, a table whose N exceeds the number of owners gets its further replicas from the next virtual
    /// nodes. With a layout, all replicas are owners of this virtual node, because [`ClusterRecord::check`] refuses a
    /// table with a greater N. In a joint configuration, these replicas are the old list.
    ///
    /// If datacenters count separately, these are the first N owners of each datacenter. Fragments have the owner of
    /// their seat alone.
    pub fn primaries(
        &self,
        vnode: VnodeIndex,
        placement: impl Into<Placement>,
    ) -> impl Iterator<Item = NodeId> {
        let placement = placement.into();
        let row = &self.owners[vnode.0 as usize];
        let (is_separate, seat) = (self.is_separate(), self.seat_of_placement(placement));
        let count = match is_separate || seat.is_some() {
            true => row.len(),
            false => self.primary_count(vnode, placement),
        };
        let is_used = move |at: usize| match seat {
            Some(seat) => at == usize::from(seat),
            None => !is_separate || self.is_used(vnode, row, at, placement),
        };
        let of_row = row.iter().copied().enumerate().take(count);
        let of_row = of_row.filter(move |(at, _)| is_used(*at)).map(|(_, index)| index);
        let further = count.saturating_sub(row.len());
        let behind_row =
            (further > 0).then(|| self.walk_indexes(vnode).skip(row.len()).take(further));
        let indexes = of_row.chain(behind_row.into_iter().flatten());
        indexes.map(|index| self.members[usize::from(index)].id)
    }

    /// Number of [`ClusterRecord::primaries`].
    pub fn replica_count(&self, vnode: VnodeIndex, placement: impl Into<Placement>) -> usize {
        let placement = placement.into();
        match self.skips_seats(placement) {
            true => self.primaries(vnode, placement).count(),
            false => self.primary_count(vnode, placement).min(self.members.len()),
        }
    }

    /// Whether the primaries of a placement may be anywhere in a row, and not only at its beginning.
    fn skips_seats(&self, placement: Placement) -> bool {
        self.is_separate() || self.seat_of_placement(placement).is_some()
    }

    /// Whether tables with this placement use a seat of a row, if datacenters count separately.
    fn is_used(&self, vnode: VnodeIndex, row: &[u16], seat: usize, placement: Placement) -> bool {
        let datacenter = &self.members[usize::from(row[seat])].zone.datacenter;
        self.rank(row, seat) < self.seats_used(vnode, Some(datacenter), placement)
    }

    /// Place of a seat among those of its datacenter in the same row.
    pub(crate) fn rank(&self, row: &[u16], seat: usize) -> usize {
        let datacenter = |owner: u16| &self.members[usize::from(owner)].zone.datacenter;
        let own = datacenter(row[seat]);
        row[..seat].iter().filter(|owner| datacenter(**owner) == own).count()
    }

    /// Whether a node is one of [`ClusterRecord::primaries`].
    pub fn is_primary(
        &self,
        node: NodeId,
        vnode: VnodeIndex,
        placement: impl Into<Placement>,
    ) -> bool {
        let placement = placement.into();
        let row = &self.owners[vnode.0 as usize];
        // Repair asks this for all virtual nodes, so the usual case has a short way.
        match placement.replicas().and_then(|count| row.get(..count.into())) {
            Some(first) if !self.is_separate() && self.seat_of_placement(placement).is_none() => {
                first.iter().any(|index| self.members[usize::from(*index)].id == node)
            }
            _ => self.primaries(vnode, placement).any(|primary| primary == node),
        }
    }

    /// Both lists of replicas for tables with this placement, if the virtual node is in a joint configuration. `None` if it is
    /// not, or if such tables do not use the seat that moves: then [`ClusterRecord::primaries`] are all replicas.
    pub fn joint_lists(
        &self,
        vnode: VnodeIndex,
        placement: impl Into<Placement>,
    ) -> Option<JointLists> {
        let placement = placement.into();
        let Some(joint) = self.layout.as_ref()?.joint_move(vnode) else {
            return self.lists_of_step(vnode, placement);
        };
        let old: Vec<NodeId> = self.primaries(vnode, placement).collect();
        if let Some(seat) = self.seat_of_placement(placement) {
            let new = vec![self.members[usize::from(joint.to)].id];
            return (seat == joint.seat).then_some(JointLists { old, new });
        }
        if self.is_separate() {
            let row = moved_row(&self.members, &self.owners[vnode.0 as usize], &[joint]);
            let used = (0..row.len()).filter(|seat| self.is_used(vnode, &row, *seat, placement));
            let new: Vec<NodeId> =
                used.map(|seat| self.members[usize::from(row[seat])].id).collect();
            return (new != old).then_some(JointLists { old, new });
        }
        let mut new = old.clone();
        *new.get_mut(usize::from(joint.seat))? = self.members[usize::from(joint.to)].id;
        Some(JointLists { old, new })
    }

    /// The whole preference list of a virtual node: its N primaries, then the other members as fallbacks, clockwise
    /// (Dynamo, section 4.3). With a layout, members that own nothing are no fallbacks, because they may be about to
    /// leave.
    pub fn preference_list(
        &self,
        vnode: VnodeIndex,
        placement: impl Into<Placement>,
    ) -> impl Iterator<Item = Preference> {
        let placement = placement.into();
        let (primaries, in_front): (Vec<NodeId>, usize) = match self.skips_seats(placement) {
            true => (self.primaries(vnode, placement).collect(), 0),
            false => (Vec::new(), self.primary_count(vnode, placement)),
        };
        let others = self.walk(vnode);
        let first = primaries.clone().into_iter().map(Preference::Primary);
        let others = others.filter(move |node| !primaries.contains(node)).enumerate();
        first.chain(others.map(move |(at, node)| {
            if at < in_front { Preference::Primary(node) } else { Preference::Fallback(node) }
        }))
    }

    fn primary_count(&self, vnode: VnodeIndex, placement: Placement) -> usize {
        let wanted = self.seats_used(vnode, None, placement);
        match self.layout {
            Some(_) => wanted.min(self.owners[vnode.0 as usize].len()),
            None => wanted,
        }
    }

    fn walk(&self, vnode: VnodeIndex) -> impl Iterator<Item = NodeId> {
        self.walk_indexes(vnode).map(|index| self.members[usize::from(index)].id)
    }

    /// A virtual node's own owners, then the other owners clockwise. Without a layout, the members that own nothing
    /// follow, ascending by id. (With few virtual nodes, some members own none.)
    ///
    /// The order must not change for records that exist. Without a layout, the members behind the owners are replicas
    /// too, of tables whose N is greater than the number of owners. They may share a rack with an owner, because only
    /// the owners were chosen by racks.
    pub(crate) fn walk_indexes(&self, vnode: VnodeIndex) -> impl Iterator<Item = u16> {
        let behind_owners = if self.layout.is_none() { self.members.len() } else { 0 };
        let count = self.owners.len();
        let start = vnode.0 as usize;
        let mut seen = Vec::with_capacity(self.members.len().min(16));
        (0..count)
            .flat_map(move |step| self.owners[(start + step) % count].iter().copied())
            .chain((0..).take(behind_owners))
            .filter(move |index| {
                let new = !seen.contains(index);
                if new {
                    seen.push(*index);
                }
                new
            })
            .take(self.members.len())
    }

    /// The member with this id.
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        let at = self.members.binary_search_by_key(&id, |member| member.id).ok()?;
        Some(&self.members[at])
    }

    /// The table with this name. Hidden tables are not found.
    pub fn table(&self, name: &str) -> Option<&Table> {
        self.visible_tables().find(|table| table.name == name)
    }

    /// The table with this id.
    pub fn table_by_id(&self, id: TableId) -> Option<&Table> {
        let at = self.tables.binary_search_by_key(&id, |table| table.id).ok()?;
        Some(&self.tables[at])
    }

    /// Whether a table with this id existed and was dropped. `false` for an id that no table has had yet: a later
    /// record may have such a table.
    pub fn is_dropped(&self, id: TableId) -> bool {
        id < self.table_id_next && self.table_by_id(id).is_none()
    }

    /// The greatest N of the tables; `None` without tables. If datacenters count separately, it is the greatest number of
    /// replicas in one datacenter.
    pub fn replication_max(&self) -> Option<u8> {
        self.tables.iter().map(Table::replicas_max).max()
    }

    /// The placements of the tables, each once.
    pub fn placements(&self) -> BTreeSet<Placement> {
        self.tables.iter().map(Table::placement).collect()
    }

    /// The ids of [`ClusterRecord::placements`]. They are no numbers of replicas.
    pub fn replications(&self) -> BTreeSet<u8> {
        self.tables.iter().map(|table| table.placement().to_byte()).collect()
    }

    /// Number of virtual nodes of which a node is an owner.
    pub fn owned_vnodes(&self, node: NodeId) -> usize {
        let Ok(at) = self.members.binary_search_by_key(&node, |member| member.id) else {
            return 0;
        };
        self.owners
            .iter()
            .filter(|owners| owners.iter().any(|&index| usize::from(index) == at))
            .count()
    }
}

#[cfg(test)]
mod tests;
