//! Invariant 9: a configuration number of a virtual node stands for one list of replicas, or for the two lists of one joint
//! configuration.
//!
//! Replicas that change without the number would get no data and fence no request, so acknowledged writes could be lost.
//! [`apply`](super::apply) therefore checks each record that it has computed.

use crate::{ClusterRecord, Placement, Table, VnodeIndex};

/// The first virtual node in which a table of both records has other replicas under the same configuration number. Both
/// records are checked ones of one cluster.
pub fn changed_without_number(before: &ClusterRecord, after: &ClusterRecord) -> Option<VnodeIndex> {
    let kept = before.tables.iter().filter(|table| after.table_by_id(table.id).is_some());
    let mut placements: Vec<Placement> = kept.map(Table::placement).collect();
    placements.sort_unstable();
    placements.dedup();
    // Most changes concern a few rows. The lists of the other rows need not be computed.
    let rows_decide = before.members == after.members
        && before.layout.is_some()
        && before.is_separate() == after.is_separate();
    let is_untouched = |vnode: VnodeIndex| {
        let joint = |record: &ClusterRecord| record.layout.as_ref()?.joint_move(vnode).copied();
        let at = vnode.0 as usize;
        rows_decide && before.owners[at] == after.owners[at] && joint(before) == joint(after)
    };
    let differs = |vnode: VnodeIndex, placement: Placement| {
        !before.primaries(vnode, placement).eq(after.primaries(vnode, placement))
            || before.joint_lists(vnode, placement) != after.joint_lists(vnode, placement)
    };
    before.vnodes.all().find(|&vnode| {
        before.configuration(vnode) == after.configuration(vnode)
            && !is_untouched(vnode)
            && placements.iter().any(|placement| differs(vnode, *placement))
    })
}
