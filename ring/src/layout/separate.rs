//! Records of clusters whose datacenters count separately: each datacenter has replicas of its own.
//!
//! In such a record, the owners of a virtual node are ordered by datacenter, and all rows begin with the same one. Clients
//! of the first release take the first N owners for the replicas. So they work as if they were in this datacenter.

use std::collections::BTreeMap;

use super::datacenters::adds_datacenter;
use super::{Layout, Move, Plan, Staged, choose_voters};
use crate::assignment::{AssignmentError, assign};
use crate::{ClusterRecord, Epoch, Member, NodeId, REPLICAS_MAX};

/// The first record of a cluster whose members are in several datacenters; any other record as it is.
///
/// Datacenters count separately in the result. [`assign`] chooses the owners in each of them, so its guarantees hold for
/// each datacenter. `replication` is the number of owners there. The voters are spread over the datacenters.
///
/// # Errors
/// [`AssignmentError`] names the argument that is out of range.
pub fn separated(record: ClusterRecord, replication: u8) -> Result<ClusterRecord, AssignmentError> {
    let datacenters = record.datacenters();
    if record.epoch > Epoch(1) || datacenters.len() < 2 {
        return Ok(record);
    }
    let mut owners = vec![Vec::new(); record.owners.len()];
    for datacenter in datacenters {
        let near = (0..=u16::MAX).zip(&record.members);
        let near = near.filter(|(_, member)| member.zone.datacenter == datacenter);
        let (indexes, members): (Vec<u16>, Vec<Member>) =
            near.map(|(index, member)| (index, member.clone())).unzip();
        let rows = assign(&members, record.vnodes, replication)?;
        for (row, near) in owners.iter_mut().zip(rows) {
            row.extend(near.into_iter().map(|owner| indexes[usize::from(owner)]));
        }
    }
    let replicas = owners.first().map_or(0, Vec::len);
    if replicas > REPLICAS_MAX {
        return Err(AssignmentError::TooManyReplicas(replicas));
    }
    let layout = Layout { roster: record.epoch, is_separate: true, ..Layout::default() };
    let mut record = ClusterRecord { owners, layout: Some(layout), voters: Vec::new(), ..record };
    record.voters = choose_voters(&record, |_| true);
    assert_eq!(record.check(), Ok(()), "a new record is consistent");
    Ok(record)
}

/// The record as it will be once its moves have finished, apart from its numbers.
pub fn after_moves(record: &ClusterRecord) -> ClusterRecord {
    let mut after = record.clone();
    if let Some(layout) = &mut after.layout {
        after.owners = rows_after(record, std::mem::take(&mut layout.moves).iter());
    }
    after
}

/// The rows after these moves, which ascend by virtual node and seat. All programs that show or check a plan use it.
pub fn rows_after<'a>(
    record: &ClusterRecord,
    moves: impl Iterator<Item = &'a Move>,
) -> Vec<Vec<u16>> {
    moved_rows(record, record.is_separate(), moves)
}

/// [`rows_after`] for a record whose layout is elsewhere.
pub(super) fn moved_rows<'a>(
    record: &ClusterRecord,
    is_separate: bool,
    moves: impl Iterator<Item = &'a Move>,
) -> Vec<Vec<u16>> {
    let mut rows = record.owners.clone();
    let mut by_vnode: BTreeMap<usize, Vec<&Move>> = BTreeMap::new();
    for it in moves {
        let vnode = it.vnode.0 as usize;
        if is_separate {
            by_vnode.entry(vnode).or_default().push(it);
            continue;
        }
        // An earlier plan may have moved seats that the rows do not have any more.
        let row = rows.get_mut(vnode);
        if let Some(owner) = row.and_then(|row| row.get_mut(usize::from(it.seat))) {
            *owner = it.to;
        }
    }
    for (vnode, moves) in by_vnode {
        if let Some(row) = rows.get_mut(vnode) {
            *row = moved_row(&record.members, row, &moves);
        }
    }
    rows
}

/// A row after some of its moves, which ascend by seat, if datacenters count separately. [`Move`] describes the kinds of
/// moves.
pub(crate) fn moved_row(members: &[Member], row: &[u16], moves: &[&Move]) -> Vec<u16> {
    let datacenter = |member: u16| members[usize::from(member)].zone.datacenter.as_str();
    let mut next = row.to_vec();
    let mut closed = Vec::new();
    for it in moves {
        match row.get(usize::from(it.seat)) {
            Some(&owner) if datacenter(owner) != datacenter(it.to) => {
                closed.push(datacenter(owner));
            }
            Some(_) => next[usize::from(it.seat)] = it.to,
            // The seat was opened since the plan was computed.
            None if next.contains(&it.to) => {}
            None => {
                let last = next.iter().rposition(|owner| datacenter(*owner) == datacenter(it.to));
                next.insert(last.map_or(next.len(), |last| last + 1), it.to);
            }
        }
    }
    next.retain(|owner| !closed.contains(&datacenter(*owner)));
    next
}

/// For each virtual node its owners after a plan, also if the staged changes of the plan were not performed yet.
pub fn planned_owners(record: &ClusterRecord, plan: &Plan) -> Vec<Vec<NodeId>> {
    let is_separate = record.is_separate() || adds_datacenter(&record.members, &plan.staged);
    let joining = plan.staged.iter().filter_map(|change| match change {
        Staged::Join(member) if record.member(member.id).is_none() => Some(member.clone()),
        Staged::Join(_) | Staged::Leave(_) | Staged::Remove(_) | Staged::Set { .. } => None,
    });
    // New members come last, so that the indexes of the others stay. Only their order by id is lost.
    let members: Vec<Member> = record.members.iter().cloned().chain(joining).collect();
    let index_of: BTreeMap<NodeId, u16> =
        (0..=u16::MAX).zip(&members).map(|(index, member)| (member.id, index)).collect();
    let moves = plan.moves.iter().filter_map(|it| {
        let to = *index_of.get(&it.to)?;
        Some(Move { vnode: it.vnode, seat: it.seat, to, is_joint: false })
    });
    let moves: Vec<Move> = moves.collect();
    let record = ClusterRecord { members, ..record.clone() };
    let id = |owner: u16| record.members[usize::from(owner)].id;
    let rows = moved_rows(&record, is_separate, moves.iter()).into_iter();
    rows.map(|row| row.into_iter().map(id).collect()).collect()
}
