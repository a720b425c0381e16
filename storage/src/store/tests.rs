//! Helpers of the store's tests: a store on a simulated disk and simulated tables.

mod cleanup;
mod compare;
mod damage;
mod dead_runs;
mod derived;
mod distrust;
mod faults;
mod figures;
mod flags;
mod floors;
mod frozen;
mod full_disk;
mod heads;
mod hints;
mod ingestion;
pub(super) mod interleavings;
mod labels;
mod loss;
mod model;
mod moves;
mod out_of_line;
mod registers;
mod rules;
mod runs;
mod stand_ins;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, HybridTime, Placement, TableId, Token, VnodeCount, VnodeIndex};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::checkpoint::*;
use super::*;
use crate::codec;
use crate::digest::{self, Delta, Digests, LEAVES};
use crate::engine::Sequence;
use crate::layout::StoredKey;
use crate::stored::Stored;
use crate::twin::disk::TwinDisk;
use crate::twin::engine::TwinTables;
use crate::version::{Actor, Content, Dot, SiblingSet, Version, VersionVector};

/// Number of keys that the tests use. They belong to two tables, and two of them are in one leaf of the digests.
const KEYS: u64 = 7;

fn key(number: u64) -> StoredKey {
    let token = Token((number / 2 + 1) << 60 | number);
    let table = TableId(1 + (number % 2) as u32);
    StoredKey::new(token, table, format!("key {number}").as_bytes(), b"").unwrap()
}

fn policy(key: &StoredKey) -> ConflictPolicy {
    if key.table() == TableId(1) { ConflictPolicy::Latest } else { ConflictPolicy::Siblings }
}

fn placement(key: &StoredKey) -> Placement {
    if key.table() == TableId(1) { Placement::new(3) } else { Placement::new(1) }
}

fn options() -> StoreOptions {
    StoreOptions {
        vnodes: VnodeCount::new(8).unwrap(),
        memory_bytes_max: 4 << 10,
        // Room for a few keys.
        heads_bytes_max: 200,
        segment_bytes: 4 << 10,
        siblings_max: 4,
        set_bytes_max: 4 << 10,
        ..StoreOptions::default()
    }
}

/// Options without a cache of heads, so that every write reads the tables.
fn without_heads() -> StoreOptions {
    StoreOptions { heads_bytes_max: 0, ..options() }
}

fn version(key: &StoredKey, time: u64, actor: u64, value: &str) -> Version {
    let bytes = Bytes::copy_from_slice(value.as_bytes());
    let checksum = xxh3_64_with_seed(&bytes, key.token().0);
    Version::new(
        Dot { time: HybridTime(time), actor: Actor(actor) },
        Content::Value { bytes, checksum },
        None,
    )
}

fn set(key: &StoredKey, time: u64, value: &str) -> SiblingSet {
    SiblingSet::of(version(key, time, 1, value))
}

fn mutation(key: &StoredKey, change: Change) -> Mutation {
    Mutation {
        key: key.clone(),
        placement: placement(key),
        policy: policy(key),
        change,
        values: Vec::new(),
    }
}

/// A write with an empty context.
fn write(key: &StoredKey, time: u64, value: &str) -> Mutation {
    let version = version(key, time, 1, value);
    mutation(key, Change::Write { context: VersionVector::default(), version, is_copy: false })
}

fn merge(key: &StoredKey, set: SiblingSet) -> Mutation {
    mutation(key, Change::Merge { set, rebuild: false, authority: None })
}

fn rebuild(key: &StoredKey, set: SiblingSet) -> Mutation {
    mutation(key, Change::Merge { set, rebuild: true, authority: None })
}

/// All tables but these are dropped, and these virtual nodes are handed over.
fn all_but(tables: &[TableId], vnodes: &[VnodeIndex]) -> Unwanted {
    let (tables, vnodes) = (tables.iter().copied().collect(), vnodes.iter().copied().collect());
    Unwanted { tables, table_id_next: TableId(100), vnodes }
}

fn is_merged(outcome: &MutationOutcome) -> bool {
    matches!(outcome, MutationOutcome::Merged(_))
}

/// An open store, with its simulated disk and tables.
struct Rig {
    disk: TwinDisk,
    tables: TwinTables,
    options: StoreOptions,
    writer: Writer,
    reader: Reader,
    maintainer: Maintainer,
    report: StoreReport,
}

fn try_open(
    disk: &TwinDisk,
    tables: &TwinTables,
    options: &StoreOptions,
    tables_lost: Option<String>,
) -> Result<Rig, OpenError> {
    let (twin_disk, engine) = (Arc::new(disk.clone()), Arc::new(tables.open()));
    let Opened { writer, reader, maintainer, report } =
        open(twin_disk, engine, options.clone(), tables_lost, 7)?;
    let (disk, tables, options) = (disk.clone(), tables.clone(), options.clone());
    Ok(Rig { disk, tables, options, writer, reader, maintainer, report })
}

impl Rig {
    fn new(seed: u64) -> Self {
        Self::with(seed, options())
    }

    fn with(seed: u64, options: StoreOptions) -> Self {
        try_open(&TwinDisk::new(seed), &TwinTables::new(), &options, None).unwrap()
    }

    /// Opens the store again, from what the disk and the tables hold now.
    fn open_again(&self) -> Self {
        try_open(&self.disk, &self.tables, &self.options, None).unwrap()
    }

    fn kill(&self) -> Self {
        self.disk.kill();
        self.open_again()
    }

    fn crash(&self) -> Self {
        self.disk.crash();
        self.open_again()
    }

    /// An independent copy of the data that a killed process leaves.
    fn copy_killed(&self) -> (TwinDisk, TwinTables) {
        let disk = self.disk.copy();
        disk.kill();
        (disk, self.tables.copy())
    }

    fn apply(&mut self, mutation: Mutation) -> MutationOutcome {
        let outcome = self.writer.prepare(mutation);
        self.writer.commit().unwrap();
        outcome
    }

    fn flush(&mut self) {
        self.writer.rotate();
        self.maintainer.flush().unwrap();
    }

    fn read(&self, key: &StoredKey) -> Found {
        self.reader.read(key)
    }

    fn is_clean(&self) -> bool {
        self.report.damage.is_empty() && self.report.distrusted == 0
    }

    /// Checks that the digests match the readable sets and the marks.
    fn check_digests(&self, held: &BTreeMap<StoredKey, SiblingSet>) {
        let folded = self.with_marks(fold(held));
        assert_eq!(figures_and_leaves(self.writer.digests()), figures_and_leaves(&folded));
        let figures: BTreeMap<_, _> = self.reader.figures().tables.into_iter().collect();
        assert_eq!(&figures, self.writer.digests().tables());
    }

    /// Adds the marks of incomplete keys to digests.
    fn with_marks(&self, mut digests: Digests) -> Digests {
        self.writer.engine.scan(&[], None, &mut |entry| {
            let (key, sealed) = entry.unwrap();
            let key = StoredKey::from_bytes(key).unwrap();
            if !key.is_out_of_line()
                && Stored::open(key.bytes(), &sealed).unwrap().standing.incomplete
            {
                let delta = Delta { permanent: digest::mark_digest(&key), ..Delta::default() };
                digests.apply(&key, placement(&key), &delta);
            }
            true
        });
        digests
    }
}

fn fold(held: &BTreeMap<StoredKey, SiblingSet>) -> Digests {
    let mut digests = Digests::default();
    for (key, set) in held {
        let delta = digest::delta(key, &SiblingSet::default(), set);
        digests.apply(key, placement(key), &delta);
    }
    digests
}

/// The figures and leaves of digests that are not zero.
type Counted = (Vec<(TableId, TableFigures)>, Vec<(Placement, usize, u64)>);

fn figures_and_leaves(digests: &Digests) -> Counted {
    let leaves = [1, 3].map(Placement::new).into_iter().flat_map(|placement| {
        let leaves = digests.leaves(placement, 0..LEAVES, HybridTime::ZERO).into_iter().enumerate();
        leaves.map(move |(index, leaf)| (placement, index, leaf))
    });
    let figures = digests.tables().iter().map(|(id, figures)| (*id, *figures));
    (
        figures.filter(|(_, figures)| *figures != TableFigures::default()).collect(),
        leaves.filter(|(.., leaf)| *leaf != 0).collect(),
    )
}

fn found(set: &SiblingSet) -> Found {
    Found::Set(codec::encode(set))
}

fn value(text: &str, key: &StoredKey, time: u64) -> Found {
    found(&SiblingSet::of(version(key, time, 1, text)))
}

fn absent() -> Found {
    Found::Set(Bytes::new())
}
