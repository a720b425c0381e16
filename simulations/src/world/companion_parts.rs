//! What the parts of a snapshot have of buckets and volumes, and what a restore would read from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quoit_protocol::{Key, SharedRecord};
use quoit_ring::{Companion, Epoch, HybridTime, NodeId, Table, TableId, VnodeIndex};
use quoit_simulated_cluster::{SimulatedCluster, node_id};
use quoit_storage::layout::{StoredKey, vnode_range};
use quoit_storage::store::PageRange;
use quoit_storage::version::SiblingSet;

use super::floors::{set_of, value_of};
use super::tracking::stored_key;

/// What the frozen store of one node has of these tables.
pub(super) struct CompanionPart {
    record: SharedRecord,
    /// The replicas that the node has trusted, and could read as a whole.
    replicas: BTreeMap<(TableId, VnodeIndex), Replica>,
    node: NodeId,
}

struct Replica {
    floor: HybridTime,
    sets: BTreeMap<StoredKey, SiblingSet>,
}

/// Some parts of one snapshot, at least one.
pub(super) struct Snapshot(Vec<Arc<CompanionPart>>);

impl CompanionPart {
    pub(super) fn freeze(cluster: &SimulatedCluster, at: usize, record: SharedRecord) -> Self {
        let (node, mut replicas) = (node_id(at), BTreeMap::new());
        let ids = BTreeSet::from_iter(
            record.tables.iter().filter(|it| it.names_data()).flat_map(Table::with_hidden_tables),
        );
        for table in record.tables.iter().filter(|it| ids.contains(&it.id)) {
            for vnode in
                record.vnodes.all().filter(|it| record.is_primary(node, *it, table.placement()))
            {
                let shard = cluster.machines[at].running().of_vnode(vnode);
                let reader = shard.worker.reader.for_placement(table.placement());
                let (from, to) = vnode_range(record.vnodes, vnode);
                let range = PageRange::ascending(&from, to.as_deref());
                let page = reader.page(table.id, range, usize::MAX, usize::MAX, false);
                let sets = page.and_then(|(rows, _)| {
                    rows.into_iter().map(|row| Some((row.key, set_of(&row.read.found)?))).collect()
                });
                replicas.extend(
                    sets.map(|sets| {
                        ((table.id, vnode), Replica { floor: reader.floor(vnode), sets })
                    }),
                );
            }
        }
        Self { record, replicas, node }
    }
}

impl Snapshot {
    /// All parts but that with the index `missing`; `None` if they are too few for a table, or if owners or N have changed between them.
    pub(super) fn without(
        missing: usize,
        parts: &[Arc<CompanionPart>],
        table: &Table,
    ) -> Option<Self> {
        let some = parts.iter().enumerate().filter(|(at, _)| *at != missing);
        Some(Self(some.map(|(_, part)| Arc::clone(part)).collect()))
            .filter(|it| !it.0.is_empty() && it.is_complete(table))
    }

    pub(super) fn nodes(&self) -> Vec<(NodeId, Epoch)> {
        self.0.iter().map(|part| (part.node, part.record.epoch)).collect()
    }

    /// All keys of a table that have a value.
    pub(super) fn rows(&self, table: TableId) -> BTreeMap<Key, Bytes> {
        let replicas =
            self.0.iter().flat_map(|part| &part.replicas).filter(|((id, _), _)| *id == table);
        let keys = replicas
            .flat_map(|(_, it)| it.sets.keys())
            .map(|key| Key { partition: key.partition(), sort: key.sort() });
        keys.filter_map(|key| self.value(table, &key).map(|value| (key, value))).collect()
    }

    fn is_complete(&self, owner: &Table) -> bool {
        let records = Vec::from_iter(self.0.iter().map(|part| &*part.record));
        let first = records[0];
        let data = owner.facts().data.expect("a bucket, or a table of volumes");
        let is_whole = |vnode| {
            let holders =
                |table| self.0.iter().filter(move |it| it.replicas.contains_key(&(table, vnode)));
            let has_majority = |table| {
                first.table_by_id(table).is_some_and(|it| {
                    2 * holders(table).count() > first.replica_count(vnode, it.placement())
                })
            };
            let has_seat = |seat, node| {
                holders(Companion::Fragments(seat).of(owner.id)).any(|it| it.node == node)
            };
            has_majority(owner.id)
                && has_majority(data.of(owner.id))
                && owner.code().is_none_or(|code| {
                    first.lacking_fragments((vnode, code), &records, has_seat).is_empty()
                })
        };
        records.iter().all(|it| it.configurations == first.configurations)
            && first.vnodes.all().all(is_whole)
    }

    pub(super) fn value(&self, table: TableId, key: &Key) -> Option<Bytes> {
        let record = &self.0[0].record;
        let key = stored_key(record, table, key);
        let at = (table, record.vnodes.vnode_of(key.token()));
        let replicas = self.0.iter().filter_map(|part| part.replicas.get(&at));
        let held = replicas.map(|it| (it.floor, it.sets.get(&key).cloned().unwrap_or_default()));
        let merged =
            SiblingSet::merge_under_floors(held, record.table_by_id(table)?.options.policy);
        merged.versions().last().and_then(value_of).map(Bytes::copy_from_slice)
    }
}
