//! Chooses the keys of a benchmark's operations.
//!
//! The distributions are those of YCSB (Cooper et al., 2010, and its repository). Zipfian ranks are drawn as in
//! Gray et al., "Quickly Generating Billion-Record Synthetic Databases" (1994), with theta 0.99. `zipfian`
//! draws ranks below ten billion and maps them to keys by a hash (FNV-1a). So the popular keys are spread over
//! all keys, and their popularity hardly depends on the number of keys. `latest` counts ranks backwards from
//! the key that was inserted last.
//!
//! Differences from YCSB: `uniform` and `zipfian` choose only among the keys that were loaded, not among keys
//! that were inserted later. If several processes insert keys, each knows only its own.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use quoit_client::Key;
use serde::{Deserialize, Serialize};

use crate::random::Random;
use crate::zipfian::Zipfian;

/// How keys are chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Distribution {
    /// Each key as often as any other.
    Uniform,
    /// A few keys very often: YCSB's scrambled zipfian, theta 0.99.
    Zipfian,
    /// The keys that were inserted last very often: zipfian by age.
    Latest,
}

/// Number of ranks from which YCSB draws for its scrambled distribution, whatever the number of keys.
const SCRAMBLED_RANKS: u64 = 10_000_000_000;

/// The keys of a run, as one process sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeySpace {
    /// Number of keys that were loaded, at least one. They have the numbers below this one.
    pub(crate) loaded: u64,
    /// How keys are chosen for operations.
    pub(crate) distribution: Distribution,
    /// Number of this process, from 0.
    pub(crate) worker: u64,
    /// Number of processes that insert keys at the same time.
    pub(crate) workers: u64,
    /// How a record's number becomes its key.
    pub(crate) layout: Layout,
}

/// How the number of a record becomes its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Layout {
    /// Each record has a partition key of its own, and no sort key.
    Plain,
    /// Consecutive records go to different partitions, in turn, so that inserts reach all partitions.
    Partitions {
        /// Number of partitions, at least one.
        count: u64,
    },
}

impl Layout {
    /// Returns the key of a record. All keys have the same length.
    pub(crate) fn key(self, number: u64) -> Key {
        match self {
            Self::Plain => Key { partition: format!("key{number:012}").into(), sort: Bytes::new() },
            Self::Partitions { count } => Key {
                partition: format!("list{:012}", number % count).into(),
                sort: format!("{:012}", number / count).into(),
            },
        }
    }
}

/// Chooses existing keys, and creates new ones for inserts.
#[derive(Debug)]
pub(crate) struct Keys {
    space: KeySpace,
    chooser: Chooser,
    inserts: Mutex<Inserts>,
}

#[derive(Debug)]
enum Chooser {
    Uniform,
    Scrambled(Zipfian),
    // The number of ranks grows with the inserts.
    Latest(Mutex<Zipfian>),
}

/// A record that is being inserted. Pass it to [`Keys::end_insert`] when the insert has ended, even if it
/// failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Insert {
    ordinal: u64,
    /// The record's number.
    pub(crate) number: u64,
}

/// The inserts of this process. Each has an ordinal, counted from 0.
#[derive(Debug, Default)]
struct Inserts {
    begun: u64,
    /// All inserts with lower ordinals have ended.
    ended: u64,
    /// Inserts that have ended although one with a lower ordinal has not. There are never more than operations
    /// in flight.
    ended_beyond: BTreeSet<u64>,
}

impl Keys {
    /// Prepares to choose keys. Summing the zipfian weights may take some milliseconds.
    pub(crate) fn new(space: KeySpace) -> Self {
        assert!(space.loaded > 0 && space.workers > 0, "there is a key to choose");
        let chooser = match space.distribution {
            Distribution::Uniform => Chooser::Uniform,
            Distribution::Zipfian => Chooser::Scrambled(Zipfian::new(SCRAMBLED_RANKS)),
            Distribution::Latest => Chooser::Latest(Mutex::new(Zipfian::new(space.loaded))),
        };
        Self { space, chooser, inserts: Mutex::new(Inserts::default()) }
    }

    /// Chooses an existing record, and returns its number.
    pub(crate) fn choose(&self, random: &mut Random) -> u64 {
        let loaded = self.space.loaded;
        match &self.chooser {
            Chooser::Uniform => random.below(loaded),
            Chooser::Scrambled(zipfian) => fnv1a(zipfian.rank(random)) % loaded,
            Chooser::Latest(zipfian) => {
                let inserted = self.inserts().ended;
                let count = loaded + inserted;
                let mut zipfian = zipfian.lock().expect("nobody panics while drawing");
                zipfian.grow(count);
                // Another slot may have added ranks after `count` was read.
                let age = zipfian.rank(random).min(count - 1);
                let position = count - 1 - age;
                // Positions after the loaded keys belong to the inserts of this process.
                match position.checked_sub(loaded) {
                    Some(ordinal) => self.inserted_number(ordinal),
                    None => position,
                }
            }
        }
    }

    /// Chooses an existing record other than `first`. There must be two.
    pub(crate) fn choose_other(&self, first: u64, random: &mut Random) -> u64 {
        // A second draw could fail again and again if one key is very popular.
        let (number, loaded) = (self.choose(random), self.space.loaded);
        if number == first { (first + 1 + random.below(loaded - 1)) % loaded } else { number }
    }

    /// Starts to insert a new record.
    pub(crate) fn begin_insert(&self) -> Insert {
        let mut inserts = self.inserts();
        let ordinal = inserts.begun;
        inserts.begun += 1;
        Insert { ordinal, number: self.inserted_number(ordinal) }
    }

    /// Ends an insert. As in YCSB, the record counts as existing then, even if the insert failed. [`Keys::choose`] may
    /// return it once all earlier inserts have ended too.
    pub(crate) fn end_insert(&self, insert: Insert) {
        let mut inserts = self.inserts();
        inserts.ended_beyond.insert(insert.ordinal);
        loop {
            let next = inserts.ended;
            if !inserts.ended_beyond.remove(&next) {
                return;
            }
            inserts.ended += 1;
        }
    }

    /// Returns the key of a record.
    pub(crate) fn key(&self, number: u64) -> Key {
        self.space.layout.key(number)
    }

    fn inserted_number(&self, ordinal: u64) -> u64 {
        self.space.loaded + ordinal * self.space.workers + self.space.worker
    }

    fn inserts(&self) -> MutexGuard<'_, Inserts> {
        self.inserts.lock().expect("nobody panics while counting")
    }
}

/// Returns YCSB's hash of a number: FNV-1a of its eight bytes, in little-endian order.
fn fnv1a(number: u64) -> u64 {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    number.to_le_bytes().iter().fold(0xcbf2_9ce4_8422_2325, mix)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(distribution: Distribution, loaded: u64) -> KeySpace {
        KeySpace { loaded, distribution, worker: 0, workers: 1, layout: Layout::Plain }
    }

    #[test]
    fn only_existing_keys_are_chosen() {
        for distribution in [Distribution::Uniform, Distribution::Zipfian, Distribution::Latest] {
            for count in [1, 2, 3, 10] {
                let keys = Keys::new(space(distribution, count));
                let mut random = Random::new(1, 1);
                assert!((0..1_000).all(|_| keys.choose(&mut random) < count));
            }
        }
    }

    #[test]
    fn the_hash_is_fnv1a() {
        // FNV-1 multiplies before it mixes a byte in, and differs in the second.
        assert_eq!(fnv1a(0), 0xa8c7_f832_281a_39c5);
        assert_eq!(fnv1a(1), 0x89cd_3129_1d2a_efa4);
    }

    #[test]
    fn scrambling_spreads_the_popular_ranks_and_keeps_their_weight() {
        let keys = Keys::new(space(Distribution::Zipfian, 100_000));
        let mut random = Random::new(3, 0);
        let (mut low_half, mut first) = (0, 0);
        let popular = fnv1a(0) % 100_000;
        for _ in 0..50_000 {
            let key = keys.choose(&mut random);
            low_half += u32::from(key < 50_000);
            first += u32::from(key == popular);
        }
        assert!((10_000..40_000).contains(&low_half), "{low_half}");
        // Rank 0 of ten billion has 1 / 26.47 of all draws.
        assert!((1_700..2_100).contains(&first), "{first}");
    }

    #[test]
    fn the_latest_insert_is_chosen_most_often_once_all_before_it_have_ended() {
        let space = KeySpace { worker: 1, workers: 2, ..space(Distribution::Latest, 1_000) };
        let keys = Keys::new(space);
        let most_often = |stream| {
            let mut random = Random::new(9, stream);
            let mut seen = std::collections::BTreeMap::<u64, u32>::new();
            (0..5_000).for_each(|_| *seen.entry(keys.choose(&mut random)).or_default() += 1);
            seen.into_iter().max_by_key(|(_, count)| *count).expect("some").0
        };
        assert_eq!(most_often(0), 999);
        let inserts = [keys.begin_insert(), keys.begin_insert(), keys.begin_insert()];
        assert_eq!(inserts.map(|insert| insert.number), [1_001, 1_003, 1_005]);
        keys.end_insert(inserts[1]);
        assert_eq!(most_often(1), 999);
        keys.end_insert(inserts[0]);
        assert_eq!(most_often(2), 1_003);
        keys.end_insert(inserts[2]);
        assert_eq!(most_often(3), 1_005);
    }

    #[test]
    fn records_are_dealt_out_to_partitions() {
        let layout = Layout::Partitions { count: 10 };
        let key = layout.key(1_234);
        assert_eq!(key.partition.as_ref(), b"list000000000004");
        assert_eq!(key.sort.as_ref(), b"000000000123");
        assert_eq!(Layout::Plain.key(7).partition.as_ref(), b"key000000000007");
    }
}
