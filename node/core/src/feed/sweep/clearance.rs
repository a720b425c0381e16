//! Decides in which virtual nodes a sweep may list keys.
//!
//! A state from before the sweep can take effect as long as any node holds it that may still give it to a replica. So the lists of the
//! replicas are enough only if no other node has such a state: no learner, and no former owner. The members are asked for that
//! before the replicas are asked for their lists. Otherwise a former owner could hand a state over in between.
//!
//! The end of a `register` table's feed needs only majorities. They have each write that has taken effect, and let no round of an earlier
//! epoch succeed. A state that only absent replicas hold takes effect after the end, if ever, and publishers drop its event.

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::SharedRecord;
use quoit_ring::{ClusterRecord, NodeId, TableId, VnodeIndex};

use super::waits::Wait;

/// What the members have answered to the question `Fence`.
pub(super) struct Clearance {
    /// The version of the record that they follow at least.
    record: SharedRecord,
    /// The virtual nodes of which a member has keys that the owners may lack, each with such a member.
    leftovers: BTreeMap<VnodeIndex, NodeId>,
    /// The members that were not asked. They list no keys, even if they are back by then.
    pub(super) absent: BTreeSet<NodeId>,
}

impl Clearance {
    pub(super) fn new(record: SharedRecord, absent: BTreeSet<NodeId>) -> Self {
        Self { record, leftovers: BTreeMap::new(), absent }
    }

    pub(super) fn add(&mut self, member: NodeId, leftovers: &[VnodeIndex]) {
        let known = leftovers.iter().filter(|vnode| vnode.0 < self.record.vnodes.get());
        self.leftovers.extend(known.map(|vnode| (*vnode, member)));
    }

    /// Why the keys of a table must not be listed in a virtual node under the record `present`; `None` if they may be.
    ///
    /// A move that has begun since the fence does no harm until its joint configuration: so far its learner only has copies.
    pub(super) fn hindrance(
        &self,
        table: TableId,
        vnode: VnodeIndex,
        present: &ClusterRecord,
    ) -> Option<Wait> {
        // The learner of a step that was taken back keeps its keys until the change of N ends.
        let is_rescaled = self.record.rescaling().is_some_and(|it| it.table == table);
        let has_moved = self.record.configuration(vnode) != present.configuration(vnode);
        if is_rescaled || has_moved || self.record.has_moves_in(vnode) {
            return Some(Wait::Moves);
        }
        let placement = present.table_by_id(table)?.placement();
        let absent = present.primaries(vnode, placement).filter(|it| self.absent.contains(it));
        let absent: Vec<NodeId> = absent.collect();
        if 2 * absent.len() >= present.replica_count(vnode, placement) {
            return Some(Wait::Majority(absent));
        }
        self.leftovers.get(&vnode).copied().map(Wait::Leftovers)
    }
}
