//! Deletes the data of virtual nodes that this node has handed over to other members.
//!
//! [`LeftoverVnodes::to_delete`] has these virtual nodes. A step of the scrub takes time, and
//! meanwhile a new record may give a virtual node back to this node. So the record is checked again before keys are
//! deleted. The storage worker keeps the order of its requests: keys that this node copies later are merged after the
//! deletion.

use std::collections::BTreeSet;
use std::ops::Range;

use quoit_ring::{ClusterRecord, NodeId, Placement, Table, VnodeIndex};
use quoit_storage::digest::first_token;
use quoit_storage::layout::StoredKey;

use crate::event::{CoreTask, StorageRequest};
use crate::shard::leftover_vnodes::LeftoverVnodes;
use crate::turn::Turn;

/// Whether a node has a seat in a virtual node, or is to get one.
pub(super) fn stored_by(record: &ClusterRecord, node: NodeId) -> impl Fn(VnodeIndex) -> bool {
    let learned = record.moves_to(node).map(|it| it.vnode);
    let learned: BTreeSet<VnodeIndex> = learned.collect();
    move |vnode| learned.contains(&vnode) || record.has_seat(node, vnode)
}

/// Deletes entries that the scrub has found in these virtual nodes.
pub(super) fn delete(
    entries: Vec<(StoredKey, Option<Placement>)>,
    turn: &mut Turn<'_>,
    leftover_vnodes: &LeftoverVnodes,
) {
    if entries.is_empty() {
        return;
    }
    let Some(record) = turn.cluster.consensus.current() else { return };
    let keys = deletable(entries, &leftover_vnodes.to_delete, record, turn.own());
    if !keys.is_empty() {
        turn.outbox.ask_storage_for_core(CoreTask::FireAndForget, StorageRequest::Forget { keys });
    }
}

/// The entries that may be deleted under this record, each with N of its table.
fn deletable(
    entries: Vec<(StoredKey, Option<Placement>)>,
    to_delete: &BTreeSet<VnodeIndex>,
    record: &ClusterRecord,
    own: NodeId,
) -> Vec<(StoredKey, Placement)> {
    let is_stored = stored_by(record, own);
    let with_placement = |(key, placement): (StoredKey, Option<Placement>)| {
        let vnode = record.vnodes.vnode_of(key.token());
        let may_go = to_delete.contains(&vnode) && !is_stored(vnode);
        let placement = placement.unwrap_or_else(|| {
            let table = key.owner().map_or(key.table(), |(key, _)| key.table());
            record.table_by_id(table).map_or(Placement::new(1), Table::placement)
        });
        may_go.then_some((key, placement))
    };
    entries.into_iter().filter_map(with_placement).collect()
}

/// Whether all of these leaves are in virtual nodes that this node has handed over. Keys that damage hides there need
/// no repair.
pub(super) fn has_all(
    leaves: &Range<usize>,
    turn: &Turn<'_>,
    leftover_vnodes: &LeftoverVnodes,
) -> bool {
    let to_delete = &leftover_vnodes.to_delete;
    let is_in = |record: &ClusterRecord| {
        let mut vnodes = leaves.clone().map(|leaf| record.vnodes.vnode_of(first_token(leaf)));
        vnodes.all(|vnode| to_delete.contains(&vnode))
    };
    !to_delete.is_empty() && turn.cluster.consensus.current().is_some_and(is_in)
}

#[cfg(test)]
mod tests {
    use quoit_ring::layout::{Layout, Move};
    use quoit_ring::{ClusterId, RingKey, Table, TableId, TableOptions, VnodeCount, assignment};
    use quoit_storage::version::{Actor, Dot};

    use super::*;
    use crate::turn::bench::member;

    /// Four members, and eight virtual nodes with three owners each.
    fn record() -> ClusterRecord {
        let members = (1..=4).map(member).collect();
        let vnodes = VnodeCount::new(8).expect("a power of two");
        let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
        let mut record = record.expect("four members");
        let options = TableOptions { replication: 2, ..TableOptions::default() };
        record.tables = vec![Table::new(TableId(1), "t", options)];
        record.table_id_next = TableId(2);
        record.layout = Some(Layout::default());
        record
    }

    fn key(record: &ClusterRecord, vnode: VnodeIndex) -> StoredKey {
        StoredKey::new(record.vnodes.first_token(vnode), TableId(1), b"k", b"").expect("short")
    }

    #[test]
    fn keys_are_deleted_only_where_the_node_has_no_seat_and_gets_none() {
        let (mut record, own) = (record(), NodeId(4));
        let without_seat: Vec<VnodeIndex> =
            record.vnodes.all().filter(|vnode| !record.has_seat(own, *vnode)).collect();
        let [back, gone, ..] = without_seat[..] else { panic!("{without_seat:?}") };
        let learned = Move { vnode: back, seat: 0, to: 3, is_joint: false };
        record.layout = Some(Layout { moves: vec![learned], ..Layout::default() });
        let entries = || {
            record
                .vnodes
                .all()
                .map(|vnode| (key(&record, vnode), Some(Placement::new(3))))
                .collect()
        };
        let mut to_delete: BTreeSet<VnodeIndex> = record.vnodes.all().collect();
        let deleted = deletable(entries(), &to_delete, &record, own);
        assert!(deleted.contains(&(key(&record, gone), Placement::new(3))));
        assert!(!deleted.contains(&(key(&record, back), Placement::new(3))));
        assert_eq!(deleted.len(), without_seat.len() - 1);
        to_delete.remove(&gone);
        assert!(
            !deletable(entries(), &to_delete, &record, own)
                .contains(&(key(&record, gone), Placement::new(3)))
        );
    }

    #[test]
    fn damaged_keys_and_values_are_deleted_with_the_placement_of_their_table() {
        let (record, own) = (record(), NodeId(4));
        let gone = record.vnodes.all().find(|vnode| !record.has_seat(own, *vnode)).expect("some");
        let key = key(&record, gone);
        let value = key.value_key(Dot { time: quoit_ring::HybridTime(1), actor: Actor(1) });
        let entries = vec![(key.clone(), None), (value.clone(), None)];
        let deleted = deletable(entries, &[gone].into(), &record, own);
        assert_eq!(deleted, [(key, Placement::new(2)), (value, Placement::new(2))]);
    }
}
