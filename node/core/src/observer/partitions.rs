//! The partitions that are costly to read: those that the store has found to be large, and those in which reads pass many dead rows.

use bytes::Bytes;
use quoit_protocol::activity::{DeadRowRead, LargePartition, ShownPartition};
use quoit_ring::{ClusterRecord, NodeId, Table, TableId, Token};
use quoit_storage::layout::{StoredKey, token_of};
use quoit_storage::store::PartitionSize;

use crate::observer::hot_keys::shown;
use crate::observer::peaks::{Peak, Peaks};
use crate::time::Instant;

/// Number of dead rows from which a read is reported: half of the greatest page.
const DEAD_ROWS_MIN: u64 = 500;
/// How long such a read is reported.
const AGE_MS_MAX: u64 = 10 * 60 * 1_000;
/// Maximum number of large partitions that are reported.
const LARGE_MAX: usize = 20;

/// The recent requests for pages that have passed the most dead rows. All exports of a table count as one partition.
#[derive(Debug, Default)]
pub(crate) struct DeadRowReads(Peaks<AGE_MS_MAX>);

impl DeadRowReads {
    /// Notes how many dead rows a request has passed so far. The bounds of its range are stored bytes.
    pub(crate) fn note(
        &mut self,
        table: TableId,
        (from, to): (&Bytes, Option<&Bytes>),
        dead_rows: u64,
        record: &ClusterRecord,
        now: Instant,
    ) {
        // Reads that are not reported must not take the places of the others.
        if dead_rows < DEAD_ROWS_MIN || owner_and_index(table, record).is_none() {
            return;
        }
        let has_one_token = to.is_some_and(|to| token_of(to) == token_of(from));
        let within = StoredKey::from_bytes(from.clone()).ok().filter(|_| has_one_token);
        let key = match &within {
            Some(key) => StoredKey::new(key.token(), table, &key.partition(), b""),
            None => StoredKey::new(Token(0), table, b"", b""),
        };
        if let Ok(key) = key {
            self.0.note(Peak { key, kind: within.is_none(), value: dead_rows, at: now });
        }
    }

    /// The reads, the one with the most dead rows first.
    pub(crate) fn worst(&mut self, record: &ClusterRecord, now: Instant) -> Vec<DeadRowRead> {
        let read = |peak: &Peak| {
            Some(DeadRowRead {
                partition: shown_partition(&peak.key, record)?,
                is_export: peak.kind,
                dead_rows: peak.value,
                age_ms: now.ms_since(peak.at),
            })
        };
        self.0.greatest(now).iter().filter_map(read).collect()
    }
}

/// The largest of the partitions that the store of the node `own` has found, the largest first.
pub(crate) fn largest(
    found: &[(StoredKey, PartitionSize)],
    own: NodeId,
    record: &ClusterRecord,
) -> Vec<LargePartition> {
    let large = |(key, size): &(StoredKey, PartitionSize)| {
        let partition = shown_partition(key, record).filter(|_| is_reported(key, own, record))?;
        Some(LargePartition {
            partition,
            rows: size.rows,
            bytes: size.bytes,
            weight: size.weight(),
        })
    };
    let mut largest = Vec::from_iter(found.iter().filter_map(large));
    largest.sort_by_key(|it| std::cmp::Reverse(it.weight));
    largest.truncate(LARGE_MAX);
    largest
}

/// Whether a node reports the size of a key's partition. A former replica does not, because its copy is outdated.
pub(crate) fn is_reported(key: &StoredKey, own: NodeId, record: &ClusterRecord) -> bool {
    let vnode = record.vnodes.vnode_of(key.token());
    let is_held = |table: &Table| record.is_primary(own, vnode, table.placement());
    owner_and_index(key.table(), record).is_some()
        && record.table_by_id(key.table()).is_some_and(is_held)
}

fn shown_partition(key: &StoredKey, record: &ClusterRecord) -> Option<ShownPartition> {
    let (table, index) = owner_and_index(key.table(), record)?;
    let mut key = shown(key, record.vnodes);
    key.table = table;
    Some(ShownPartition { key, index: index.map(str::to_owned) })
}

/// The table that users know, with the name of the index if `id` is a global one. `None` for dropped tables, and for those whose
/// partitions users do not choose.
fn owner_and_index(id: TableId, record: &ClusterRecord) -> Option<(TableId, Option<&str>)> {
    let owner = record.table_by_id(record.table_by_id(id)?.kind().owner().unwrap_or(id))?;
    let index = owner.indexes().iter().find(|index| index.id == id);
    let is_known = owner.id == id || index.is_some();
    (is_known && !owner.is_hidden() && !owner.is_kept() && owner.facts().data.is_none())
        .then(|| (owner.id, index.map(|it| it.definition.name.as_str())))
}
