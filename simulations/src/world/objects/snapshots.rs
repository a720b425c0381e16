//! Invariant 57: a snapshot that counts as complete has the chunks of its manifests. Each snapshot is read from all its parts, and without
//! each one of them. Snapshots during which owners or N have changed are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quoit_objects::{Condition, Error, Frozen};
use quoit_protocol::{Key, SharedRecord};
use quoit_ring::{Companion, HybridTime, NodeId, Table, TableId, VnodeIndex, WallTime};
use quoit_simulated_cluster::{SimulatedCluster, node_id};
use quoit_storage::layout::{StoredKey, vnode_range};
use quoit_storage::store::PageRange;
use quoit_storage::version::SiblingSet;

use super::user::User;
use super::{BUCKET, NAMES};
use crate::plan::objects::KEYS;
use crate::world::floors::{set_of, value_of};
use crate::world::tracking::stored_key;

/// The key under which objects are restored. No other operation uses it.
const RESTORED: &str = "restored";

/// What the frozen store of one node has of the bucket.
pub(in crate::world) struct BucketPart {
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
struct Snapshot(Vec<Arc<BucketPart>>);

impl BucketPart {
    pub(in crate::world) fn freeze(
        cluster: &SimulatedCluster,
        at: usize,
        record: SharedRecord,
    ) -> Self {
        let (node, mut replicas) = (node_id(at), BTreeMap::new());
        let ids = BTreeSet::from_iter(
            record.table(NAMES[BUCKET]).into_iter().flat_map(Table::with_hidden_tables),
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
    fn is_complete(&self, bucket: &Table) -> bool {
        let records = Vec::from_iter(self.0.iter().map(|part| &*part.record));
        let first = records[0];
        let is_whole = |vnode| {
            let holders =
                |table| self.0.iter().filter(move |it| it.replicas.contains_key(&(table, vnode)));
            let has_majority = |table| {
                first.table_by_id(table).is_some_and(|it| {
                    2 * holders(table).count() > first.replica_count(vnode, it.placement())
                })
            };
            let has_seat = |seat, node| {
                holders(Companion::Fragments(seat).of(bucket.id)).any(|it| it.node == node)
            };
            has_majority(bucket.id)
                && has_majority(Companion::Chunks.of(bucket.id))
                && bucket.code().is_none_or(|code| {
                    first.lacking_fragments((vnode, code), &records, has_seat).is_empty()
                })
        };
        records.iter().all(|it| it.configurations == first.configurations)
            && first.vnodes.all().all(is_whole)
    }

    fn value(&self, table: TableId, key: &Key) -> Option<Bytes> {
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

impl User {
    /// Reads all objects of a snapshot, and restores the largest one into the bucket.
    pub(super) async fn check_snapshot(&self, parts: &[Arc<BucketPart>]) {
        for missing in 0..=parts.len() {
            let some = parts.iter().enumerate().filter(|(at, _)| *at != missing);
            let snapshot = Snapshot(some.map(|(_, part)| Arc::clone(part)).collect());
            if snapshot.0.is_empty() || !snapshot.is_complete(&self.table) {
                continue;
            }
            let nodes =
                Vec::from_iter(snapshot.0.iter().map(|part| (part.node, part.record.epoch)));
            let source =
                self.bucket_in(Frozen(move |table, key: &Key| Ok(snapshot.value(table, key))));
            let mut objects = Vec::new();
            for key in KEYS {
                let outcome = self.verify(&source, key).await;
                self.checks().snapshots.expect(outcome.is_ok(), || {
                    format!("{key} in the parts of {nodes:?}: {outcome:?}")
                });
                objects.extend(outcome.ok().flatten());
            }
            if let Some(object) =
                objects.iter().max_by_key(|it| it.info.size).filter(|_| missing == parts.len())
            {
                let restore = async {
                    self.bucket()
                        .restore(&source, object, RESTORED, WallTime(0), &Condition::default())
                        .await?;
                    self.verify(&self.bucket(), RESTORED).await
                };
                let outcome = restore.await.map(|it| it.is_some_and(|it| it.info == object.info));
                let is_right =
                    outcome.as_ref().map_or_else(Error::is_transient, |is_equal| *is_equal);
                self.checks()
                    .snapshots
                    .expect(is_right, || format!("the restore of {object:?}: {outcome:?}"));
            }
        }
    }
}
