//! Computes the owners of each virtual node for a set of members.
//!
//! This is Dynamo's third strategy (section 6.2): all virtual nodes have the same size, and the members share them. A
//! *place* is one owner's position in one virtual node. There are four steps, and each one preserves what the earlier
//! ones have achieved:
//!
//! 1. [`share`] computes the number of places of each member: its fair share, rounded down or up.
//! 2. [`lay_out`] distributes these places around the ring. The owners of a virtual node are distinct then, and even
//!    over the racks.
//! 3. [`mix`] exchanges owners between virtual nodes, so that the load of a failed member goes to many others.
//! 4. [`order`] chooses the first owners, so that all members coordinate equally.
//!
//! The result is a function of the arguments, because the random draws come from a fixed seed. For a change from one
//! set of members to another, see [`reassign`] and [`crate::layout::plan`].

mod order;
mod plan;
mod random;
mod share;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub(crate) use self::plan::nearest_rows;
pub use self::plan::{Plan, reassign};
use self::random::Draws;
use self::share::{PerVnode, even_over_racks};
use crate::{
    ClusterId, ClusterRecord, ConfigurationNumber, Epoch, Member, NodeId, REPLICAS_MAX, RingKey,
    TableId, VnodeCount, Zone, voter_count,
};

/// The configuration number of each virtual node in the first record.
pub(crate) const FIRST_CONFIGURATION: ConfigurationNumber = ConfigurationNumber(1);

/// Number of exchanges that [`mix`] tries for each place. With this many, nothing of the order of [`lay_out`] is left.
const TRADES_PER_PLACE: usize = 16;
/// Maximum number of exchanges that [`mix`] tries.
const TRADES_MAX: usize = 1 << 22;

/// An argument for which there are no owners. The caller must correct it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AssignmentError {
    /// Without members, there are no owners.
    #[error("there are no members: name at least one")]
    NoMembers,
    /// An owner's index would not fit into its 16 bits.
    #[error("{0} members are too many: at most {max} fit a ring", max = u16::MAX)]
    TooManyMembers(usize),
    /// The members do not ascend by id, or this one is listed twice.
    #[error("member {0} is listed twice or out of order: list members once each, ascending by id")]
    Order(NodeId),
    /// A member of capacity 0 would have no share.
    #[error("member {0} has capacity 0: the least is 1")]
    NoCapacity(NodeId),
    /// No member would store any data.
    #[error("a replication of 0 keeps nothing: the least is 1")]
    NoReplicas,
    /// The datacenters together would have more than [`REPLICAS_MAX`] replicas of each key.
    #[error("{0} replicas of each key are too many: all datacenters together can have {max}", max = REPLICAS_MAX)]
    TooManyReplicas(usize),
}

/// For each virtual node its ordered owners, as indexes into `members`, which ascend by id.
///
/// The following holds for every input. N is the lesser of `replication` and the number of members.
///
/// - **Distinct.** Each virtual node has exactly N owners, all different.
/// - **Racks.** If there are at least N racks, the owners are on N different ones. If there are fewer, the owners are
///   as even over the racks as the sizes of the racks allow. The same holds for the first 1, 2, 3, ... owners, and so
///   for tables with a smaller N.
/// - **Shares.** The number of a member's places differs by less than one from its fair share. Fair shares are
///   proportional to capacities as far as the rules above allow: racks have priority over capacity.
/// - **First places.** Of a member's places, one in N (rounded down or up) is a first one.
///
/// Racks of different datacenters are different, whatever their names. Otherwise, datacenters play no role: all owners
/// may be in one of several.
///
/// The members with which a member shares virtual nodes look random, so that the load of a failed member goes to many
/// others. This is not guaranteed for every input.
///
/// # Errors
///
/// [`AssignmentError`] names the argument that is out of range.
pub fn assign(
    members: &[Member],
    vnodes: VnodeCount,
    replication: u8,
) -> Result<Vec<Vec<u16>>, AssignmentError> {
    check(members, replication)?;
    let racks = Racks::of(members);
    let vnodes = vnodes.get() as usize;
    let owners_per_vnode = usize::from(replication).min(members.len());
    let per_vnode = even_over_racks(&racks.sizes(), owners_per_vnode);
    let places = share::places(members, &racks, &per_vnode, vnodes, owners_per_vnode);

    let mut draws = Draws::new();
    let mut owners = lay_out(&racks, &places, vnodes);
    mix(&mut owners, &racks, &per_vnode, &mut draws);
    order::balance_places(&mut owners, &places, &mut draws);
    if racks.members.len() < owners_per_vnode {
        for row in &mut owners {
            order::alternate_racks(row, &racks);
        }
    }
    Ok(owners)
}

/// The first record of a cluster, epoch 1: owners by [`assign`], every configuration number 1, no
/// tables. The members may come in any order.
///
/// The voters are the first members by id. [`voter_count`] says how many.
///
/// # Errors
///
/// As [`assign`].
pub fn initial_record(
    cluster: ClusterId,
    ring_key: RingKey,
    vnodes: VnodeCount,
    replication: u8,
    mut members: Vec<Member>,
) -> Result<ClusterRecord, AssignmentError> {
    members.sort_by_key(|member| member.id);
    let owners = assign(&members, vnodes, replication)?;
    let voters = voter_count(members.len());
    let record = ClusterRecord {
        cluster,
        epoch: Epoch(1),
        ring_key,
        vnodes,
        voters: members[..voters].iter().map(|member| member.id).collect(),
        incarnations: Vec::new(),
        layout: None,
        extension: None,
        configurations: vec![FIRST_CONFIGURATION; owners.len()],
        members,
        owners,
        tables: Vec::new(),
        table_id_next: TableId(1),
    };
    assert_eq!(record.check(), Ok(()), "a new record is consistent");
    Ok(record)
}

/// The rule of [`assign`] for racks, for all owners of a virtual node together.
pub(crate) struct RackRule {
    racks: Racks,
    per_vnode: Vec<PerVnode>,
    /// The racks that must have owners of every virtual node. There are no more of them than owners.
    required: Vec<usize>,
}

impl RackRule {
    /// The rule for rows of `width` owners among these members, which ascend by id.
    pub(crate) fn new(members: &[Member], width: usize) -> Self {
        let racks = Racks::of(members);
        let per_vnode = even_over_racks(&racks.sizes(), width);
        let required = (0..per_vnode.len()).filter(|&rack| per_vnode[rack].least > 0).collect();
        Self { racks, per_vnode, required }
    }
}

/// For each member its number of seats in `vnodes` rows of `width` owners, as in [`assign`]. Fair shares are rounded in favour
/// of the seats that the members have `held` so far.
pub(crate) fn shares(
    members: &[Member],
    vnodes: usize,
    width: usize,
    held: &[usize],
) -> Vec<usize> {
    let rule = RackRule::new(members, width);
    share::places_near(members, &rule.racks, &rule.per_vnode, vnodes, width, held)
}

fn check(members: &[Member], replication: u8) -> Result<(), AssignmentError> {
    if members.is_empty() {
        return Err(AssignmentError::NoMembers);
    }
    if members.len() > usize::from(u16::MAX) {
        return Err(AssignmentError::TooManyMembers(members.len()));
    }
    if let Some(pair) = members.windows(2).find(|pair| pair[0].id >= pair[1].id) {
        return Err(AssignmentError::Order(pair[1].id));
    }
    if let Some(member) = members.iter().find(|member| member.capacity == 0) {
        return Err(AssignmentError::NoCapacity(member.id));
    }
    if replication == 0 {
        return Err(AssignmentError::NoReplicas);
    }
    Ok(())
}

/// The members of each rack. Racks ascend by zone, and their members by id.
struct Racks {
    /// For each rack its members.
    members: Vec<Vec<u16>>,
    /// For each member its rack.
    rack_of: Vec<usize>,
}

impl Racks {
    fn of(members: &[Member]) -> Self {
        let mut by_zone: BTreeMap<&Zone, Vec<u16>> = BTreeMap::new();
        for (index, member) in (0..=u16::MAX).zip(members) {
            by_zone.entry(&member.zone).or_default().push(index);
        }
        let mut rack_of = vec![0; members.len()];
        for (rack, indexes) in by_zone.values().enumerate() {
            for &index in indexes {
                rack_of[usize::from(index)] = rack;
            }
        }
        Self { members: by_zone.into_values().collect(), rack_of }
    }

    fn sizes(&self) -> Vec<usize> {
        self.members.iter().map(Vec::len).collect()
    }

    fn rack_of(&self, member: u16) -> usize {
        self.rack_of[usize::from(member)]
    }

    /// Number of owners in `row` that are on a rack.
    fn count(&self, row: &[u16], rack: usize) -> usize {
        row.iter().filter(|&&member| self.rack_of(member) == rack).count()
    }
}

/// Distributes all places around the ring, one virtual node after the other. The places of a member follow each other,
/// and so do the members of a rack (McNaughton's wrap-around rule).
///
/// The places of a member are at most one turn of the ring, so it gets no virtual node twice. The places of a rack
/// follow each other, so its numbers of owners in any two virtual nodes differ by at most one. All places together are
/// a whole number of turns, so all virtual nodes have the same number of owners.
fn lay_out(racks: &Racks, places: &[usize], vnodes: usize) -> Vec<Vec<u16>> {
    let mut owners = vec![Vec::new(); vnodes];
    let mut vnode = 0;
    for &member in racks.members.iter().flatten() {
        for _ in 0..places[usize::from(member)] {
            owners[vnode].push(member);
            vnode = (vnode + 1) % vnodes;
        }
    }
    owners
}

/// Exchanges owners between random virtual nodes, if the owners of both stay distinct and even over the racks. The
/// number of each member's places stays the same.
///
/// Some exchange is possible between any two different virtual nodes, so nothing stays as [`lay_out`] left it.
fn mix(owners: &mut [Vec<u16>], racks: &Racks, per_vnode: &[PerVnode], draws: &mut Draws) {
    let vnodes = owners.len();
    let owners_per_vnode = owners[0].len();
    if owners_per_vnode == racks.rack_of.len() {
        return;
    }
    for _ in 0..(vnodes * owners_per_vnode * TRADES_PER_PLACE).min(TRADES_MAX) {
        let (one, other) = (draws.below(vnodes), draws.below(vnodes));
        let (from_one, from_other) = (draws.below(owners_per_vnode), draws.below(owners_per_vnode));
        let (leaving, coming) = (owners[one][from_one], owners[other][from_other]);
        if may_replace(&owners[one], leaving, coming, racks, per_vnode)
            && may_replace(&owners[other], coming, leaving, racks, per_vnode)
        {
            owners[one][from_one] = coming;
            owners[other][from_other] = leaving;
        }
    }
}

/// Whether the owners stay distinct and even over the racks if `coming` replaces `leaving`.
fn may_replace(
    row: &[u16],
    leaving: u16,
    coming: u16,
    racks: &Racks,
    per_vnode: &[PerVnode],
) -> bool {
    if row.contains(&coming) {
        return false;
    }
    let (left, entered) = (racks.rack_of(leaving), racks.rack_of(coming));
    left == entered
        || (racks.count(row, left) > per_vnode[left].least
            && racks.count(row, entered) < per_vnode[entered].most)
}
