//! The next cluster record while a change is applied: staged changes, and indexes of members that others shift.

use std::collections::BTreeMap;

use super::datacenters::adds_datacenter;
use super::separate::moved_rows;
use super::{Layout, Move, Rejected, Staged};
use crate::{ClusterRecord, Epoch, Member, NodeId, REPLICAS_MAX, VnodeIndex};

/// The next version of a record, and apart from it the layout.
pub(super) struct Draft {
    /// The record, with `layout` absent. So [`ClusterRecord::is_separate`] says nothing here; the layout does.
    pub(super) record: ClusterRecord,
    pub(super) layout: Layout,
}

impl Draft {
    /// The next version, still with the content of the present one.
    pub(super) fn new(record: &ClusterRecord) -> Result<Self, Rejected> {
        let mut next = record.clone();
        next.epoch = Epoch(record.epoch.0.checked_add(1).ok_or(Rejected::NumbersExhausted)?);
        let layout = next.layout.take().unwrap_or_else(|| next.first_layout(next.epoch));
        Ok(Self { record: next, layout })
    }

    /// The finished record.
    pub(super) fn into_record(mut self) -> Result<ClusterRecord, Rejected> {
        self.advance_rescalings()?;
        self.end_outdated_losses();
        let record = ClusterRecord { layout: Some(self.layout), ..self.record };
        record.check()?;
        Ok(record)
    }

    /// A copy of the record with its layout, for the questions that depend on the layout.
    pub(super) fn whole(&self) -> ClusterRecord {
        ClusterRecord { layout: Some(self.layout.clone()), ..self.record.clone() }
    }

    /// Performs the staged changes. The owners stay the same; but if fewer members stay than a row has seats, the last
    /// seats go. No table uses these, because each table's N is at most the number of members that stay.
    ///
    /// Datacenters count separately from the moment when the second one joins.
    pub(super) fn perform(&mut self, staged: &[Staged]) -> Result<(), Rejected> {
        self.check_staged(staged)?;
        if !self.layout.is_separate && adds_datacenter(&self.record.members, staged) {
            let replicas = self.record.replication_max().map_or(0, usize::from);
            if replicas > REPLICAS_MAX {
                return Err(Rejected::TooManyReplicas(replicas));
            }
            self.layout.is_separate = true;
        }
        let mut members: BTreeMap<NodeId, Member> =
            self.record.members.iter().map(|member| (member.id, member.clone())).collect();
        for change in staged {
            match change {
                Staged::Join(member) => {
                    members.insert(member.id, member.clone());
                    insert(&mut self.layout.joining, member.id);
                }
                Staged::Leave(node) => insert(&mut self.layout.leaving, *node),
                Staged::Remove(node) => {
                    self.layout.leaving.retain(|leaving| leaving != node);
                    insert(&mut self.layout.dead, *node);
                }
                Staged::Set { node, capacity, zone } => {
                    let member = members.get_mut(node).expect("staged changes were checked");
                    member.capacity = *capacity;
                    member.zone = zone.clone();
                }
            }
        }
        self.set_members(members.into_values().collect());
        self.drop_seats()
    }

    /// Replaces the members, which ascend by id. Those that go have no seat and no move.
    pub(super) fn set_members(&mut self, members: Vec<Member>) {
        let new_index = |old: &Member| index_of(&members, old.id);
        let new_indexes: Vec<Option<u16>> = self.record.members.iter().map(new_index).collect();
        let update = |index: &mut u16| {
            let new = new_indexes[usize::from(*index)];
            *index = new.expect("a member that leaves the record has no seat and no move");
        };
        self.record.owners.iter_mut().flatten().for_each(update);
        self.layout.moves.iter_mut().map(|it| &mut it.to).for_each(update);
        self.record.members = members;
    }

    /// The rows as they are once these moves have finished.
    pub(super) fn rows_after<'a>(&self, moves: impl Iterator<Item = &'a Move>) -> Vec<Vec<u16>> {
        moved_rows(&self.record, self.layout.is_separate, moves)
    }

    /// Begins the next configuration of a virtual node.
    pub(super) fn advance(&mut self, vnode: VnodeIndex) -> Result<(), Rejected> {
        let number = &mut self.record.configurations[vnode.0 as usize].0;
        *number = number.checked_add(1).ok_or(Rejected::NumbersExhausted)?;
        Ok(())
    }
}

/// The index of a member in a list that ascends by id.
pub(super) fn index_of(members: &[Member], node: NodeId) -> Option<u16> {
    let at = members.binary_search_by_key(&node, |member| member.id).ok()?;
    u16::try_from(at).ok()
}

/// Inserts a node into an ascending list, unless the list has it.
pub(super) fn insert(nodes: &mut Vec<NodeId>, node: NodeId) {
    if let Err(at) = nodes.binary_search(&node) {
        nodes.insert(at, node);
    }
}
