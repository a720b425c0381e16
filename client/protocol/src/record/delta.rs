//! A cluster record without the tables that its receiver has already, so that a change of one table costs that table.
//!
//! The receiver's tables are described by hashes ([`KnownTables`]). A [`RecordDelta`] leaves out the runs of tables whose hashes agree, and
//! has these hashes in their place. So it needs no particular base: any record that has these very tables completes it, and no other does.

use std::fmt;
use std::hash::Hasher as _;

use quoit_ring::{ClusterRecord, Epoch, Table, TableId};
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use siphasher::sip128::{Hasher128 as _, SipHasher24};

/// Maximum number of runs in a request. With more tables than this, a changed table takes its neighbours along.
const ASKED_RUNS_MAX: usize = 64;

/// The tables with ids from `first` to `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    first: TableId,
    last: TableId,
    /// It has 128 bits, because tenants choose parts of their tables. A collision would give nodes different records of one epoch.
    hash: u128,
}

/// The hash of each table of a record, in the order of their ids.
#[derive(Debug)]
pub(super) struct TableHashes(Vec<(TableId, u128)>);

impl TableHashes {
    pub(super) fn of(tables: &[Table]) -> Self {
        let mut bytes = Vec::new();
        let hashed = |table: &Table| {
            bytes.clear();
            rmp_serde::encode::write(&mut bytes, table).expect("plain data always encodes");
            (table.id, SipHasher24::new().hash(&bytes).as_u128())
        };
        Self(tables.iter().map(hashed).collect())
    }

    /// Divides the tables into runs of this length.
    fn runs(&self, length: usize) -> KnownTables {
        KnownTables(self.0.chunks(length).map(run_of).collect())
    }

    /// The positions of a run's tables, if there are any and they have its hash.
    fn find(&self, run: &Run) -> Option<std::ops::Range<usize>> {
        let start = self.0.partition_point(|(id, _)| *id < run.first);
        let end = self.0.partition_point(|(id, _)| *id <= run.last);
        (start < end && run_of(&self.0[start..end]) == *run).then_some(start..end)
    }
}

fn run_of(tables: &[(TableId, u128)]) -> Run {
    let mut hasher = SipHasher24::new();
    tables.iter().for_each(|(_, hash)| hasher.write(&hash.to_le_bytes()));
    let (first, last) = (tables[0].0, tables[tables.len() - 1].0);
    Run { first, last, hash: hasher.finish128().as_u128() }
}

/// Whether each run begins after the end of the one before. Runs that overlap would let a short message cause much work.
fn are_in_order(runs: &[Run]) -> bool {
    runs.iter().all(|run| run.first <= run.last) && runs.is_sorted_by(|a, b| a.last < b.first)
}

/// Describes the tables of a record that somebody has. The default describes none.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KnownTables(Vec<Run>);

impl KnownTables {
    /// Describes each table alone. For a sender that knows which record its receiver has.
    pub fn exactly(record: &ClusterRecord) -> Self {
        TableHashes::of(&record.tables).runs(1)
    }

    /// Describes the tables in less than 2 KiB. For a request.
    pub fn briefly(record: &ClusterRecord) -> Self {
        TableHashes::of(&record.tables).runs(record.tables.len().div_ceil(ASKED_RUNS_MAX).max(1))
    }

    /// Whether no table is described. Only then can a program of the previous release read a message with this field.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A record that may lack tables. One that lacks none has the encoding of a [`ClusterRecord`], which the previous release reads too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordDelta {
    /// The record, without the tables of `kept`.
    rest: ClusterRecord,
    kept: Vec<Run>,
}

impl RecordDelta {
    /// Leaves out the tables of `record` that are known.
    pub fn new(record: &ClusterRecord, known: &KnownTables) -> Self {
        if known.is_empty() {
            return record.clone().into();
        }
        Self::with_hashes(record, &TableHashes::of(&record.tables), known)
    }

    pub(super) fn with_hashes(
        record: &ClusterRecord,
        hashes: &TableHashes,
        known: &KnownTables,
    ) -> Self {
        let runs = if are_in_order(&known.0) { &known.0[..] } else { &[] };
        let (mut tables, mut kept) = (Vec::new(), Vec::new());
        // The tables before this position are in one of the two lists.
        let mut done = 0;
        // Where the last run of `kept` begins, while the next known run may continue it.
        let mut open = None;
        for run in runs {
            let found = hashes.find(run);
            if found.as_ref().is_none_or(|found| found.start > done) {
                kept.extend(open.take().map(|start| run_of(&hashes.0[start..done])));
            }
            if let Some(found) = found {
                tables.extend_from_slice(&record.tables[done..found.start]);
                open.get_or_insert(found.start);
                done = found.end;
            }
        }
        kept.extend(open.map(|start| run_of(&hashes.0[start..done])));
        tables.extend_from_slice(&record.tables[done..]);
        Self { rest: record.with_tables(tables), kept }
    }

    /// The version of the record.
    pub fn epoch(&self) -> Epoch {
        self.rest.epoch
    }

    /// The record, with the tables of `base` that were left out. `None` if `base` lacks one of them, or has another state of it. The result
    /// is not [checked](ClusterRecord::check).
    pub fn complete(&self, base: Option<&ClusterRecord>) -> Option<ClusterRecord> {
        if self.kept.is_empty() {
            return Some(self.rest.clone());
        }
        let base = &base.filter(|_| are_in_order(&self.kept))?.tables;
        let hashes = TableHashes::of(base);
        let mut record = self.rest.clone();
        for run in &self.kept {
            record.tables.extend_from_slice(&base[hashes.find(run)?]);
        }
        record.tables.sort_by_key(|table| table.id);
        Some(record)
    }
}

impl From<ClusterRecord> for RecordDelta {
    fn from(record: ClusterRecord) -> Self {
        Self { rest: record, kept: Vec::new() }
    }
}

/// A whole record is an array, and one that lacks tables is a map with these keys.
const FIELDS: &[&str] = &["rest", "kept"];

impl Serialize for RecordDelta {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.kept.is_empty() {
            return self.rest.serialize(serializer);
        }
        let mut map = serializer.serialize_map(Some(FIELDS.len()))?;
        map.serialize_entry(FIELDS[0], &self.rest)?;
        map.serialize_entry(FIELDS[1], &self.kept)?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for RecordDelta {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_struct("RecordDelta", FIELDS, EitherForm)
    }
}

struct EitherForm;

impl<'de> Visitor<'de> for EitherForm {
    type Value = RecordDelta;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a cluster record, or its changes")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, fields: A) -> Result<RecordDelta, A::Error> {
        ClusterRecord::deserialize(SeqAccessDeserializer::new(fields)).map(RecordDelta::from)
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<RecordDelta, A::Error> {
        #[derive(Deserialize)]
        struct Fields {
            rest: ClusterRecord,
            kept: Vec<Run>,
        }
        let Fields { rest, kept } = Fields::deserialize(MapAccessDeserializer::new(fields))?;
        Ok(RecordDelta { rest, kept })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::btree_map;
    use proptest::prelude::*;
    use quoit_ring::{ClusterId, Member, NodeId, RingKey, TableOptions, VnodeCount, assignment};

    use super::*;
    use crate::decode;

    /// A record with tables of these ids. The second number is the state of the table.
    fn record(tables: impl IntoIterator<Item = (u32, u8)>) -> ClusterRecord {
        let (address, zone) = (([10, 0, 0, 1], 7_100).into(), "d/r".parse().expect("a zone"));
        let members = vec![Member { id: NodeId(1), address, zone, capacity: 1 }];
        let vnodes = VnodeCount::new(2).expect("a power of two");
        let empty = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 1, members);
        let table = |(id, state)| {
            Table::new(TableId(id), format!("t{id}-{state}"), TableOptions::default())
        };
        empty.expect("one member").with_tables(tables.into_iter().map(table).collect())
    }

    fn bytes_of(value: &impl Serialize) -> Vec<u8> {
        rmp_serde::to_vec(value).expect("plain data")
    }

    #[test]
    fn a_whole_record_keeps_its_encoding() {
        let whole = record([(1, 0), (2, 0)]);
        let delta = RecordDelta::new(&whole, &KnownTables::default());
        assert_eq!(bytes_of(&delta), bytes_of(&whole));
        assert_eq!(decode(&bytes_of(&whole)), Ok(delta));
    }

    #[test]
    fn only_the_tables_that_differ_are_sent() {
        let base = record((1..=1_000).map(|id| (id, 0)));
        let next = record((2..=1_001).map(|id| (id, u8::from(id == 500))));
        let exact = RecordDelta::new(&next, &KnownTables::exactly(&base));
        let ids = Vec::from_iter(exact.rest.tables.iter().map(|table| table.id.0));
        assert_eq!((ids, exact.kept.len()), (vec![500, 1_001], 2));
        let brief = KnownTables::briefly(&base);
        assert!(bytes_of(&brief).len() < 2_048);
        assert_eq!(RecordDelta::new(&next, &brief).rest.tables.len(), 15 + 16 + 1);
    }

    #[test]
    fn runs_that_overlap_count_for_nothing() {
        let base = record([(1, 0), (2, 0)]);
        let twice = [KnownTables::exactly(&base).0, KnownTables::exactly(&base).0].concat();
        assert_eq!(RecordDelta::new(&base, &KnownTables(twice.clone())), base.clone().into());
        assert_eq!(RecordDelta { rest: record([]), kept: twice }.complete(Some(&base)), None);
    }

    /// Up to 200 tables, most of them in the same state.
    fn tables() -> impl Strategy<Value = BTreeMap<u32, u8>> {
        btree_map(1..210_u32, prop_oneof![30 => Just(0), 1 => 1..3_u8], 0..200)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::with_cases(64) })]

        #[test]
        fn the_described_base_completes_a_delta_and_no_base_gives_another_record(
            base in tables(),
            changes in btree_map(1..210_u32, prop::option::of(0..3_u8), 0..6),
            other in tables(),
        ) {
            let mut next = base.clone();
            for (id, state) in changes {
                next.remove(&id);
                next.extend(state.map(|state| (id, state)));
            }
            let (base, next, other) = (record(base), record(next), record(other));
            for known in [KnownTables::exactly(&base), KnownTables::briefly(&base)] {
                let bytes = bytes_of(&RecordDelta::new(&next, &known));
                let delta: RecordDelta = decode(&bytes).expect("it was just encoded");
                prop_assert_eq!(delta.complete(Some(&base)), Some(next.clone()));
                for base in [Some(&other), None] {
                    prop_assert!(delta.complete(base).is_none_or(|record| record == next));
                }
                prop_assert!(decode::<RecordDelta>(&bytes[..bytes.len() - 1]).is_err());
            }
        }
    }
}
