//! The parts of snapshots: frozen stores, which the merge of the product reads. The simulator itself only says which parts count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quoit_core::decision::key_of;
use quoit_core::restore::{self, Found, Keys, Source};
use quoit_protocol::Key;
use quoit_ring::{ClusterRecord, Companion, Epoch, NodeId, Table, TableId, VnodeIndex};
use quoit_simulated_cluster::{SimulatedCluster, node_id};
use quoit_storage::file_list::{Border, FamilyId};
use quoit_storage::layout::{StoredKey, table_of, vnode_range};
use quoit_storage::store::{Frozen, FrozenShards, PageRange, Reader};
use quoit_storage::twin::engine::TwinTables;

use super::floors::set_of;
use super::tracking::stored_key;
use crate::invariants::snapshots::Restored;

const READABLE: &str = "damage was cut out of the parts";

/// The frozen stores of one node.
pub(super) struct Part {
    source: Source,
    pub(super) frozen_us: u64,
    /// The replicas of buckets and volumes that the node has trusted, and could read as a whole.
    replicas: BTreeSet<(TableId, VnodeIndex)>,
    /// The keys of transactions that it could not read.
    unreadable: BTreeSet<StoredKey>,
}

/// Some parts of one snapshot, at least one.
pub(super) struct Snapshot {
    parts: Vec<Arc<Part>>,
    sources: Vec<Source>,
    /// The newest record of these parts.
    record: ClusterRecord,
}

impl Part {
    pub(super) fn freeze<'a>(
        cluster: &SimulatedCluster,
        at: usize,
        record: &ClusterRecord,
        keys: impl Iterator<Item = &'a StoredKey>,
    ) -> Self {
        let node = node_id(at);
        let process = cluster.machines[at].running();
        let mut replicas = BTreeSet::new();
        let ids =
            record.tables.iter().filter(|it| it.names_data()).flat_map(Table::with_hidden_tables);
        for table in ids.filter_map(|id| record.table_by_id(id)) {
            for vnode in
                record.vnodes.all().filter(|it| record.is_primary(node, *it, table.placement()))
            {
                let reader = process.of_vnode(vnode).worker.reader.for_placement(table.placement());
                let (from, to) = vnode_range(record.vnodes, vnode);
                let page = reader.page(
                    table.id,
                    PageRange::ascending(&from, to.as_deref()),
                    usize::MAX,
                    usize::MAX,
                    false,
                );
                if page.is_some_and(|(rows, _)| {
                    rows.iter().all(|row| set_of(&row.read.found).is_some())
                }) {
                    replicas.insert((table.id, vnode));
                }
            }
        }
        let read = |key: &StoredKey| {
            set_of(
                &process
                    .reader(key.token())
                    .for_placement(record.table_by_id(key.table())?.placement())
                    .read(key),
            )
        };
        let unreadable = keys.filter(|key| read(key).is_none()).cloned().collect();
        let stores = process.shards.iter().zip(&cluster.machines[at].stores);
        let stores = stores.map(|(shard, store)| frozen(&shard.worker.reader, &store.tables));
        let source = Source {
            node,
            record: record.clone(),
            frozen: FrozenShards::new(stores.collect(), record.vnodes),
        };
        Self { source, frozen_us: cluster.time_us(), replicas, unreadable }
    }
}

/// Freezes a running store. Damaged data is reported as gaps, as in a real restore.
fn frozen(reader: &Reader, tables: &TwinTables) -> Frozen {
    let engine = tables.moment();
    let mut gaps = Vec::new();
    for key in tables.damaged() {
        let gap = Border::before(&key)..Border::before(&[&key[..], &[0]].concat());
        gaps.push((table_of(&key).map_or(FamilyId::Shared, FamilyId::Table), gap));
    }
    if !gaps.is_empty() {
        engine.tables().cut_out_damage();
    }
    Frozen::of_running(reader, Arc::new(engine)).with_gaps(gaps)
}

impl Snapshot {
    /// All parts but that with the index `missing`; `None` if none is left.
    pub(super) fn of(parts: &[Arc<Part>], missing: usize) -> Option<Self> {
        let parts = Vec::from_iter(
            parts.iter().enumerate().filter(|(at, _)| *at != missing).map(|(_, it)| it.clone()),
        );
        let sources = Vec::from_iter(parts.iter().map(|part| part.source.clone()));
        let record = sources.iter().map(|it| &it.record).max_by_key(|it| it.epoch)?.clone();
        Some(Self { parts, sources, record })
    }

    /// The same, but also `None` if they are too few for a table, or if owners or N have changed between them.
    pub(super) fn without(missing: usize, parts: &[Arc<Part>], table: &Table) -> Option<Self> {
        Self::of(parts, missing).filter(|it| are_complete(&it.parts, table))
    }

    pub(super) fn nodes(&self) -> Vec<(NodeId, Epoch)> {
        self.sources.iter().map(|it| (it.node, it.record.epoch)).collect()
    }

    /// All keys of a table that have a value.
    pub(super) fn rows(&self, table: TableId) -> BTreeMap<Key, Bytes> {
        let mut all = Keys::new(&self.sources, &self.record);
        let keys = std::iter::from_fn(|| all.gather().expect(READABLE))
            .filter(|it| it.key.table() == table);
        keys.map(|it| name_of(&it.key))
            .filter_map(|key| self.value(table, &key).map(|value| (key, value)))
            .collect()
    }

    pub(super) fn value(&self, table: TableId, key: &Key) -> Option<Bytes> {
        match restore::value_of(&self.sources, &self.record, table, key).expect(READABLE) {
            Found::Value(bytes) => Some(bytes),
            Found::Absent | Found::Lost => None,
        }
    }

    /// What a restore finds of a key; `None` if the key or its decision has too few parts.
    pub(super) fn restored(&self, key: &StoredKey) -> Option<Restored> {
        let Self { sources, record, .. } = self;
        let table = record.table_by_id(key.table()).filter(|_| self.has_majority(key))?;
        let rows = restore::look_up(sources, record, table.id, &name_of(key)).expect(READABLE)?;
        let known = restore::known(sources, record, table, &rows);
        // The tries of a table of decisions that was removed are closed.
        let decision = known
            .set
            .intent()
            .map(|it| &it.owner.decision)
            .filter(|it| !record.has_dropped(it.table));
        if decision.is_some_and(|it| !self.has_majority(&stored_key(record, it.table, &key_of(it))))
        {
            return None;
        }
        let pairs = restore::pairs(sources, record, table, &rows).expect(READABLE)?;
        Some(Restored {
            applies_intent: pairs != known.set.versions(),
            state: known.set,
            floor: known.until,
        })
    }

    /// Whether all parts agree on the replicas of a key, and most of these have a part in which it is readable.
    fn has_majority(&self, key: &StoredKey) -> bool {
        let replicas_by = |record: &ClusterRecord| {
            let placement = record.table_by_id(key.table())?.placement();
            Some(Vec::from_iter(record.primaries(record.vnodes.vnode_of(key.token()), placement)))
        };
        let Some(replicas) = replicas_by(&self.record) else { return false };
        let holders = self
            .parts
            .iter()
            .filter(|it| replicas.contains(&it.source.node) && !it.unreadable.contains(key));
        2 * holders.count() > replicas.len()
            && self.sources.iter().all(|it| replicas_by(&it.record).as_ref() == Some(&replicas))
    }
}

fn name_of(key: &StoredKey) -> Key {
    Key { partition: key.partition(), sort: key.sort() }
}

fn are_complete(parts: &[Arc<Part>], owner: &Table) -> bool {
    let records = Vec::from_iter(parts.iter().map(|part| &part.source.record));
    let first = records[0];
    let data = owner.facts().data.expect("a bucket, or a table of volumes");
    let is_whole = |vnode| {
        let holders = |table| parts.iter().filter(move |it| it.replicas.contains(&(table, vnode)));
        let has_majority = |table| {
            first.table_by_id(table).is_some_and(|it| {
                2 * holders(table).count() > first.replica_count(vnode, it.placement())
            })
        };
        let has_seat = |seat, node| {
            holders(Companion::Fragments(seat).of(owner.id)).any(|it| it.source.node == node)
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
