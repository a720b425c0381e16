//! Ordered tables, buckets and tables of volumes (`internals/ordered-tables.md`), and the hidden tables that they need.
//!
//! An **ordered table** is a `register` table whose keys can be read in order. A **bucket** is an ordered table whose values are the
//! manifests of objects. Clients run the protocols of all three, in hidden tables that they may use: the **companions**.
//!
//! Invariant: the companions of a table have the ids that follow its own. So a client knows them from its record, which has no
//! hidden tables.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::{ClusterRecord, Code, ConflictPolicy, Table, TableId, WallTime};

/// A hidden table that clients use with the rights of its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Companion {
    /// The keys of the owner, in order.
    Directory,
    /// The records of a bucket's uploads.
    Uploads,
    /// The bytes of a bucket's objects.
    Chunks,
    /// In a bucket with a code: the keys of the chunks that are still to be coded.
    Backlog,
    /// In a bucket with a code: the fragments of one seat.
    Fragments(u8),
    /// The bytes of volumes.
    Pieces,
}

/// What the record says about a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// When the bucket was created, by the corrected clock.
    pub created: WallTime,
    /// How long the chunks of a replaced object stay for its readers, in milliseconds. All other periods of the bucket follow from it.
    pub grace_ms: u64,
    /// Texts that only endpoints read, by name, such as the rules for CORS.
    pub settings: BTreeMap<String, String>,
    /// The erasure code of its large chunks.
    pub code: Option<Code>,
}

/// Why a table cannot be ordered or a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OrderError {
    /// The table has another policy, or a schema.
    #[error(
        "only register tables without a schema can be ordered, because their directory needs exact conditions"
    )]
    Policy,
    /// The bucket has a feed, an index or a time to live.
    #[error(
        "a bucket has no feed, no index and no time to live: let objects expire by a lifecycle rule instead"
    )]
    BucketOption,
    /// The table of volumes has an option that would destroy them, or would be useless.
    #[error("a table of volumes is a register table without a feed, an index or a time to live")]
    VolumeOption,
    /// The grace period is out of range.
    #[error("the grace period of a bucket is from 1 s to 7 days")]
    Grace,
    /// The settings are too large.
    #[error(
        "the settings of a bucket may have 64 KiB, and those of all buckets 2 MiB: use fewer rules"
    )]
    Settings,
}

impl Companion {
    /// The id of this companion of a table.
    pub fn of(self, owner: TableId) -> TableId {
        TableId(owner.0.saturating_add(self.distance()))
    }

    /// The difference between this companion's id and its owner's.
    fn distance(self) -> u32 {
        match self {
            Self::Directory | Self::Pieces => 1,
            Self::Uploads => 2,
            Self::Chunks => 3,
            Self::Backlog => 4,
            Self::Fragments(seat) => 5 + u32::from(seat),
        }
    }

    pub(crate) fn name(self) -> String {
        match self {
            Self::Directory => "directory".to_owned(),
            Self::Uploads => "uploads".to_owned(),
            Self::Chunks => "chunks".to_owned(),
            Self::Backlog => "backlog".to_owned(),
            Self::Fragments(seat) => format!("fragments/{seat}"),
            Self::Pieces => "pieces".to_owned(),
        }
    }

    pub(crate) fn policy(self) -> ConflictPolicy {
        match self {
            Self::Directory | Self::Uploads => ConflictPolicy::Register,
            // Chunks and pieces never change, so their writes need no order.
            Self::Chunks | Self::Backlog | Self::Fragments(_) | Self::Pieces => {
                ConflictPolicy::Latest
            }
        }
    }
}

impl Bucket {
    /// The default grace period: an hour.
    pub const GRACE_MS: u64 = 3_600_000;
    const GRACE_RANGE_MS: RangeInclusive<u64> = 1_000..=7 * 86_400_000;
    const SETTINGS_BYTES_MAX: usize = 64 << 10;
    const ALL_SETTINGS_BYTES_MAX: usize = 2 << 20;

    fn settings_bytes(&self) -> usize {
        self.settings.iter().map(|(name, text)| name.len() + text.len() + 8).sum()
    }
}

impl Table {
    /// Whether the table is a bucket of objects.
    pub fn is_bucket(&self) -> bool {
        self.bucket.is_some()
    }

    /// Whether the table's keys name data in a companion, as manifests and cuts do. Only their protocol may write such keys, and a
    /// snapshot holds them.
    pub fn names_data(&self) -> bool {
        self.facts().data.is_some()
    }

    /// Whether clients run a protocol for the table, in which nodes take part with a worker.
    pub fn has_companions(&self) -> bool {
        self.is_ordered || self.has_volumes
    }

    /// The companions of this table.
    pub fn companions(&self) -> impl Iterator<Item = Companion> + use<> {
        let count = match self.code() {
            _ if !self.is_ordered => 0,
            Some(code) => 4 + usize::from(code.width()),
            None if self.is_bucket() => 3,
            None => 1,
        };
        let replicated =
            [Companion::Directory, Companion::Uploads, Companion::Chunks, Companion::Backlog];
        let of_order = replicated.into_iter().chain((0..Code::WIDTH_MAX).map(Companion::Fragments));
        of_order.take(count).chain(self.has_volumes.then_some(Companion::Pieces))
    }

    /// Which companion of this table has an id.
    pub fn companion(&self, id: TableId) -> Option<Companion> {
        self.companions().find(|companion| companion.of(self.id) == id)
    }

    /// Checks that the other properties of an ordered table or a bucket fit it.
    pub fn check_order(&self) -> Result<(), OrderError> {
        let is_plain_register =
            self.options.policy == ConflictPolicy::Register && self.schema.is_none();
        if (self.is_ordered && !is_plain_register) || (self.is_bucket() && !self.is_ordered) {
            return Err(OrderError::Policy);
        }
        let has_options = self.tracking.is_some() || self.options.ttl_ms.is_some();
        if self.has_volumes && (has_options || self.is_ordered || !is_plain_register) {
            return Err(OrderError::VolumeOption);
        }
        match &self.bucket {
            Some(_) if has_options => Err(OrderError::BucketOption),
            Some(it) if !Bucket::GRACE_RANGE_MS.contains(&it.grace_ms) => Err(OrderError::Grace),
            Some(it) if it.settings_bytes() > Bucket::SETTINGS_BYTES_MAX => {
                Err(OrderError::Settings)
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl ClusterRecord {
    /// The owner of the companion with this id, and which companion that is. This also works in a client's record.
    pub fn companion(&self, id: TableId) -> Option<(&Table, Companion)> {
        let before = &self.tables[..self.tables.partition_point(|table| table.id < id)];
        let farthest = Companion::Fragments(Code::WIDTH_MAX - 1).distance();
        let mut candidates = before.iter().rev().take(farthest as usize);
        candidates.find_map(|owner| Some((owner, owner.companion(id)?)))
    }

    /// The table with this id, or its owner if it is a companion. The owner has the rights of its companions, and knows their replicas
    /// ([`Table::placement_of`]).
    pub fn table_or_owner(&self, id: TableId) -> Option<&Table> {
        match self.table_by_id(id) {
            Some(table) if !table.is_hidden() => Some(table),
            hidden => self.companion(id).map(|(owner, _)| owner).or(hidden),
        }
    }

    /// The buckets, ascending by id.
    pub fn buckets(&self) -> impl Iterator<Item = &Table> {
        self.tables.iter().filter(|table| table.is_bucket())
    }

    /// Checks all ordered tables and buckets.
    pub fn check_orders(&self) -> Result<(), OrderError> {
        self.tables.iter().try_for_each(Table::check_order)?;
        let buckets = self.tables.iter().filter_map(|table| table.bucket.as_deref());
        match buckets.map(Bucket::settings_bytes).sum() {
            0..=Bucket::ALL_SETTINGS_BYTES_MAX => Ok(()),
            _ => Err(OrderError::Settings),
        }
    }
}
