//! The extension: what the state of a key in a `register` table has beside its value, for feeds, indexes and transactions
//! (`internals/feeds.md`, `internals/transactions.md`).
//!
//! The extension is a part of the pair, so it travels with the state through rounds, repair and moves. Digests hash only the key
//! and the dot. So only a new ballot may change an extension.

use bytes::Bytes;
use quoit_ring::tracking::Lifetime;
use quoit_ring::{Epoch, HybridTime, TableId, WallTime};

use super::{ChangeName, Dot, Intent, SiblingSet, Version};

/// The optional part of a state's pair.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Extension {
    /// The write that the key holds; `None` if the state is only the trace of rounds that have left the key absent.
    pub stamp: Option<Stamp>,
    /// Without a stamp: the floor under which the first of these rounds has found the key absent. Otherwise zero.
    pub absent_under: HybridTime,
    /// The cut time of the write that the key holds (`internals/history.md`); zero unless the table had a history then.
    pub cut: WallTime,
    /// The latest cut time of the transactions that have only read the key since that write; zero if there is none.
    pub read_until: WallTime,
    /// From this time on the state needs work: it has events or an intent, or its value has expired. Such a state is never
    /// garbage-collected.
    pub due: Option<HybridTime>,
    /// The keys of the present value in the local indexes.
    pub rows: Vec<IndexRow>,
    /// The events that are not trimmed yet, oldest first.
    pub outbox: Vec<OutboxEvent>,
    /// The transaction that holds the key.
    pub intent: Option<Box<Intent>>,
}

/// Names the write that a key holds. Unlike the ballot, it stays when a background round writes the state again, so contexts
/// name the stamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// The dot of the request.
    pub dot: Dot,
    /// The name of the change. By it, a repeated change knows that the key still holds its result.
    pub change: ChangeName,
}

/// The key of a value in a local index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexRow {
    /// The id of the index.
    pub index: TableId,
    /// The bytes by which the rows of a partition key are ordered. No two items have the same ones.
    pub sort: Bytes,
}

/// Names an event. Ids grow along the line of a key, also after the key was garbage-collected, and no two keys have the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventId {
    /// The ballot under which the event was made.
    pub ballot: Dot,
    /// The position among the events of that ballot.
    pub position: u16,
}

/// What has made an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventCause {
    /// A value was written.
    Put,
    /// A value was deleted.
    Delete,
    /// A value has expired.
    Expire,
    /// A sweep has asked for the index entries of the value, which stays.
    Refresh,
}

/// An event in an outbox. Its new value is the old one of the next write in the outbox or, if there is none, that of the pair.
/// So a state has each value once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboxEvent {
    /// The id.
    pub id: EventId,
    /// The epoch of the round, which decides the feeds and indexes that get the event.
    pub epoch: Epoch,
    /// The corrected clock of the coordinator.
    pub time: WallTime,
    /// What has made the event.
    pub cause: EventCause,
    /// The stamp of the key after the event.
    pub stamp: Dot,
    /// The value that was replaced; `None` if the key was absent, and for [`EventCause::Refresh`].
    pub old: Option<OldValue>,
}

/// A value that a write has replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldValue {
    /// The value; `None` if it was written before the table was tracked, and is too large for an event.
    pub bytes: Option<Bytes>,
    /// Its end-to-end checksum.
    pub checksum: u64,
    /// When it was written.
    pub written: HybridTime,
    /// When it expires.
    pub expires: Option<HybridTime>,
    /// Its keys in the local indexes.
    pub rows: Vec<IndexRow>,
    /// When the key has held it; `None` unless the table's history needs the value.
    pub lifetime: Option<Lifetime>,
}

impl Extension {
    /// The keys in local indexes of all values in the state. A key may occur twice.
    ///
    /// The old values count too: the state may be undecided, and may have replaced the decided one on the only replica that a
    /// query has in common with it.
    pub fn all_rows(&self) -> impl Iterator<Item = &IndexRow> {
        let old = self.outbox.iter().filter_map(|event| event.old.as_ref());
        let intended = self.intent.iter().flat_map(|intent| &intent.write);
        let others = old.flat_map(|old| &old.rows).chain(intended.flat_map(|write| &write.rows));
        self.rows.iter().chain(others)
    }

    /// Whether the store derives other entries from the state: a place on the due list, or rows of local indexes.
    pub fn has_derived_entries(&self) -> bool {
        self.due.is_some() || self.all_rows().next().is_some()
    }
}

impl Version {
    /// The dot that contexts name: that of the stamp or, without an extension, the pair's own. `None` if the pair stands for an
    /// absent key.
    pub fn stamp(&self) -> Option<Dot> {
        match &self.extension {
            Some(extension) => extension.stamp.map(|stamp| stamp.dot),
            None => Some(self.dot),
        }
    }

    /// When the value was written.
    pub fn written(&self) -> HybridTime {
        self.stamp().unwrap_or(self.dot).time
    }

    /// See [`Extension::due`].
    pub fn due(&self) -> Option<HybridTime> {
        self.extension.as_ref()?.due
    }
}

impl SiblingSet {
    /// For the state of an absent key: the time up to which it may have had values that were deleted and garbage-collected. A key
    /// without a pair must have the floor as its base.
    pub fn absent_under(&self) -> HybridTime {
        match self.versions.last() {
            Some(pair) => pair.extension.as_ref().map_or(HybridTime::ZERO, |it| it.absent_under),
            None => self.vector.base(),
        }
    }
}
