//! The indexes of the workload `index`. The number of a value determines its fields, so the checker can tell from a key and
//! a number which entries an item must have.

use std::ops::Range;

use quoit_client::tracking::{IndexDefinition, IndexField, IndexKind};
use serde_json::{Value as Json, json};

/// Number of keys with the same partition key.
const PARTITION_KEYS: i64 = 4;
/// Number of keys that share the partitions of a global index. It limits the rows of a query, however long a test runs.
const BLOCK_KEYS: i64 = 16;
/// Number of partitions of [`Index::Global`] over which the items of a block are spread.
const GROUPS: i64 = 4;
/// One of this many values has no indexed fields.
const PLAIN_ONE_IN: i64 = 7;

/// An index of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Index {
    /// Each write moves the entry, mostly to another partition.
    Global,
    /// Many items have the same sort value, and an item often returns to an earlier one.
    Local,
    /// Created during the test. A write replaces the entry under the same key.
    LateGlobal,
    /// Created during the test. Each write moves the row.
    LateLocal,
}

/// The place of an item in an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) partition: i64,
    pub(crate) sort: i64,
}

impl Index {
    pub(crate) const ALL: [Self; 4] =
        [Self::Global, Self::Local, Self::LateGlobal, Self::LateLocal];

    /// The name in the cluster and in histories.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Global => "global",
            Self::Local => "local",
            Self::LateGlobal => "late-global",
            Self::LateLocal => "late-local",
        }
    }

    pub(crate) fn is_local(self) -> bool {
        matches!(self, Self::Local | Self::LateLocal)
    }

    /// Whether the index is created while the table has data and takes writes.
    pub(crate) fn is_late(self) -> bool {
        matches!(self, Self::LateGlobal | Self::LateLocal)
    }

    /// Each index has a field of its own name in a [`document`].
    pub(crate) fn definition(self) -> IndexDefinition {
        let field = |part| IndexField::Pointer(format!("/{}/{part}", self.name()));
        let kind = match self.is_local() {
            true => IndexKind::Local,
            false => IndexKind::Global(field("partition")),
        };
        IndexDefinition::new(self.name(), kind, (self != Self::LateGlobal).then(|| field("sort")))
    }

    /// The entry of a key with this value, if it has one.
    pub(crate) fn entry(self, key: i64, value: i64) -> Option<Entry> {
        let block = key / BLOCK_KEYS;
        let (partition, sort) = match self {
            Self::Global => (block * GROUPS + value % GROUPS, value),
            Self::Local => (partition_of(key), value % 3),
            Self::LateGlobal => (block, 0),
            Self::LateLocal => (partition_of(key), value),
        };
        (value % PLAIN_ONE_IN != 0).then_some(Entry { partition, sort })
    }
}

/// The number of a key's partition key.
pub(crate) fn partition_of(key: i64) -> i64 {
    key / PARTITION_KEYS
}

/// The keys with this partition key.
pub(crate) fn keys_of_partition(partition: i64) -> Range<i64> {
    let first = partition.saturating_mul(PARTITION_KEYS);
    first..first.saturating_add(PARTITION_KEYS)
}

/// The JSON that a key stores for a value.
pub(crate) fn document(key: i64, value: i64) -> Json {
    let mut document = json!({ "value": value });
    for index in Index::ALL {
        if let Some(Entry { partition, sort }) = index.entry(key, value) {
            document[index.name()] = json!({ "partition": partition, "sort": sort });
        }
    }
    document
}
