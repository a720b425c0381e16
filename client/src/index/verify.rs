//! Compares an index with its table, while both may change.
//!
//! One pass over each sums the entries into a fixed number of buckets. Only the entries in buckets whose sums differ are then looked
//! up one by one. A local index can only be queried, so each of its entries is looked up. A difference that a lookup finds is a
//! suspect until it has outlasted the lag (see `suspects`).

mod suspects;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use bytes::Bytes;
use quoit_protocol::index::EntryContent;
use quoit_protocol::{Item, Key};
use quoit_ring::HybridTime;
use quoit_session::Trail;

use self::suspects::{Place, Suspects};
use super::{Index, NoEntry};
use crate::{Client, ReadError, Value};

const BUCKETS: usize = 1 << 16;
/// Default for [`Verifier::margin`].
const MARGIN: Duration = Duration::from_secs(3);

/// A comparison of an index with its table that has not begun.
#[derive(Debug, Clone)]
pub struct Verifier {
    index: Index,
    margin: Duration,
}

/// The result of a comparison.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verification {
    /// Number of items in the table.
    pub items: u64,
    /// Number of these items that should have an entry.
    pub indexed: u64,
    /// For each cause: the number of items that rightly have no entry, and the key of one of them.
    pub without_entry: BTreeMap<NoEntry, (u64, Key)>,
    /// The number of faults of each kind. The index is right if this is empty.
    pub faults: BTreeMap<FaultKind, u64>,
    /// Number of entries that were not compared, because they were written again and again.
    pub changing: u64,
}

/// A lasting difference between an index and its table.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fault {
    /// The kind of difference.
    pub kind: FaultKind,
    /// The key of the item, which may be absent if the entry is surplus.
    pub key: Key,
}

/// How an index differs from its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// The index lacks the entry of an item.
    Missing,
    /// The index has an entry that the item's value does not imply.
    Surplus,
    /// The entry has another value or another expiry than its item.
    Wrong,
}

/// What a comparison reports while it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum VerifyEvent {
    /// The number of items and entries that all passes have read.
    Read(u64),
    /// A fault was found.
    Fault(Fault),
}

/// Why a comparison has no result. The faults that it has reported are faults nonetheless.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum VerifyError {
    /// The index differs from its table, but it may still catch up. Compare again when the lag is small.
    #[error("the index lags behind its table by {} s, so their differences prove nothing", .0.as_secs())]
    Lagging(Duration),
    /// The table or the index cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

quoit_ring::debug_as_sentence!(VerifyError);

/// What must be equal in an entry and in the one that its item implies.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Entry {
    key: Key,
    value: Bytes,
    expires: Option<HybridTime>,
}

/// The difference between the table's and the index's entries, by buckets. The hashes have a random key, so no choice of values
/// makes two differences cancel out.
struct Sums {
    hasher: RandomState,
    buckets: Vec<u64>,
}

/// A comparison in progress.
struct Comparison<'a, R> {
    index: &'a Index,
    suspects: Suspects<'a>,
    result: Verification,
    read: u64,
    report: R,
}

impl Index {
    /// Prepares a comparison of this index with its table. It needs only the right to read the table.
    pub fn verifier(&self) -> Verifier {
        Verifier { index: self.clone(), margin: MARGIN }
    }

    /// The entry that an item should have.
    fn implied_entry(&self, key: &Key, value: &Value) -> Result<Entry, NoEntry> {
        let indexed = self.indexed(key, &value.bytes).for_indexes([&*self.definition]);
        let key = indexed.entry_key(&self.definition)?;
        Ok(Entry { key, value: indexed.entry_value(&self.definition), expires: value.expires })
    }
}

impl Verifier {
    /// Sets by how much a difference must outlast the lag to be a fault; the default is 3 s. The margin covers the delay with which
    /// nodes measure the lag.
    #[must_use]
    pub fn margin(self, margin: Duration) -> Self {
        Self { margin, ..self }
    }

    /// Compares the index with its table, in bounded memory. If they are equal and nothing is written, each is read once.
    pub async fn run(&self, report: impl FnMut(VerifyEvent)) -> Result<Verification, VerifyError> {
        Client::of_table(&self.index.table).refresh_record().await?;
        let id = self.index.successor().unwrap_or(self.index.id);
        let index = &Index { id, ..self.index.clone() };
        let suspects = Suspects::new(index, self.margin);
        let mut comparison =
            Comparison { index, suspects, result: Verification::default(), read: 0, report };
        let mut sums = Sums { hasher: RandomState::new(), buckets: vec![0; BUCKETS] };
        if index.definition.is_local() {
            // A query checks each row against its item, so entries can only be missing.
            comparison.walk_table(true, |_| true).await?;
        } else {
            // No entry is doubted before the sums are complete.
            let mut sum_up = |entry: &Entry| {
                sums.toggle(entry);
                false
            };
            comparison.walk_table(true, &mut sum_up).await?;
            comparison.walk_index(&mut sum_up).await?;
            if sums.buckets.iter().any(|sum| *sum != 0) {
                comparison.walk_table(false, |entry| sums.differs_at(entry)).await?;
                comparison.walk_index(|entry| sums.differs_at(entry)).await?;
            }
        }
        comparison.settle().await?;
        Ok(comparison.result)
    }
}

impl<R: FnMut(VerifyEvent)> Comparison<'_, R> {
    /// Reads the table, and looks up the entries for which `is_doubted` holds.
    async fn walk_table(
        &mut self,
        counts: bool,
        mut is_doubted: impl FnMut(&Entry) -> bool,
    ) -> Result<(), VerifyError> {
        let mut pages = self.index.table.export();
        while let Some(items) = pages.next().await? {
            let mut places = Vec::new();
            for item in &items {
                let entry = self.index.implied_entry(&item.key, &item.siblings[0]);
                if counts {
                    self.result.count(&item.key, entry.as_ref().err().copied());
                }
                let entry = entry.ok().filter(&mut is_doubted);
                places
                    .extend(entry.map(|entry| Place { item: item.key.clone(), entry: entry.key }));
            }
            self.look_up(items.len(), places, &[FaultKind::Missing, FaultKind::Wrong]).await?;
        }
        Ok(())
    }

    /// The same for a global index.
    async fn walk_index(
        &mut self,
        mut is_doubted: impl FnMut(&Entry) -> bool,
    ) -> Result<(), VerifyError> {
        let mut pages = self.index.scan();
        while let Some(answer) = pages.next_entries().await? {
            let (count, mut places) = (answer.page.items.len(), Vec::new());
            for entry in answer.page.items.iter().map(Entry::of).filter(&mut is_doubted) {
                let content = EntryContent::decode(entry.value);
                let content = content.ok_or(ReadError::Damaged { trail: Trail::default() })?;
                let implied = self
                    .index
                    .indexed(&content.key, &content.value)
                    .entry_key(&self.index.definition);
                // Earlier releases have written such entries. Each stays right until the next write of its item deletes it.
                if implied != Err(NoEntry::LongAttribute) {
                    places.push(Place { item: content.key, entry: entry.key });
                }
            }
            self.look_up(count, places, &[FaultKind::Surplus]).await?;
        }
        Ok(())
    }

    /// Ends a page with `count` rows. Each kind of fault is left to one of the two walks, so that none is reported twice.
    async fn look_up(
        &mut self,
        count: usize,
        places: Vec<Place>,
        kinds: &[FaultKind],
    ) -> Result<(), VerifyError> {
        self.read += count as u64;
        (self.report)(VerifyEvent::Read(self.read));
        self.suspects.look_up(places, kinds).await?;
        if self.suspects.is_full() { self.settle().await } else { Ok(()) }
    }

    async fn settle(&mut self) -> Result<(), VerifyError> {
        let (faults, changing) = self.suspects.settle().await?;
        self.result.changing += changing;
        for fault in faults {
            *self.result.faults.entry(fault.kind).or_default() += 1;
            (self.report)(VerifyEvent::Fault(fault));
        }
        Ok(())
    }
}

impl Verification {
    fn count(&mut self, key: &Key, cause: Option<NoEntry>) {
        self.items += 1;
        match cause {
            Some(cause) => {
                self.without_entry.entry(cause).or_insert_with(|| (0, key.clone())).0 += 1
            }
            None => self.indexed += 1,
        }
    }
}

impl Entry {
    /// An entry of a page, which the session has checked to have a value.
    fn of(Item { key, siblings, .. }: &Item) -> Self {
        Self { key: key.clone(), value: siblings[0].value.clone(), expires: siblings[0].expires }
    }
}

impl Sums {
    /// Adds an entry, or takes it out again.
    fn toggle(&mut self, entry: &Entry) {
        let bucket = self.bucket_of(entry);
        self.buckets[bucket] ^= self.hasher.hash_one(entry);
    }

    fn differs_at(&self, entry: &Entry) -> bool {
        self.buckets[self.bucket_of(entry)] != 0
    }

    fn bucket_of(&self, entry: &Entry) -> usize {
        self.hasher.hash_one(&entry.key) as usize % BUCKETS
    }
}

impl std::fmt::Display for FaultKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Missing => "missing",
            Self::Surplus => "surplus",
            Self::Wrong => "wrong",
        })
    }
}
