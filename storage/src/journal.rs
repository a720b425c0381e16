//! The journal: the latest changes of keys, in memory. It tells which keys make a leaf of the digests differ between two replicas. A
//! leaf may have gigabytes, and without the journal both would have to read it.
//!
//! [`differing_keys`] goes back through the changes of both replicas, by the time of their writes. For each key that it meets, it
//! guesses by which hashes the replicas differ. It stops once the guesses add up to the difference of the two leaves.
//!
//! **The digests remain the proof.** A guess consists of hashes of its own key, so it cannot stand in for another key. If the sum is
//! right, each guess is, and all other keys are equal. A journal that lacks changes only fails to find the sum. The replicas need not
//! list their changes at the same moment, so writes may continue.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quoit_ring::{HybridTime, Placement};

use crate::digest::{Delta, LEAVES, item_digest, leaf_of};
use crate::layout::{StoredKey, token_of};
use crate::version::SiblingSet;

/// Number of adjacent leaves whose changes are kept together.
const STRIP_LEAVES: usize = 256;
/// Maximum number of strips that get more room, because they are being moved.
const MOVING_MAX: usize = 16;
/// How many times as much room such a strip gets. It must remember the writes of a whole pass over its virtual node.
const MOVING_FACTOR: usize = 64;

/// A change: the stored key, the time of its latest write, the key's digest afterwards, and the XOR of that with the digest before.
pub type KeyChange = (Bytes, HybridTime, u64, u64);
/// The digest of a leaf, and the changes that have led to it, the latest first.
pub type LeafChanges = (u64, Vec<KeyChange>);

/// The latest changes of a store.
pub(crate) struct Journal {
    strips: Vec<Strip>,
    moving: VecDeque<usize>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Default, Clone)]
struct Strip {
    notes: Vec<Note>,
    /// The keys of the notes, one after the other.
    keys: Vec<u8>,
}

/// A [`KeyChange`] without its key.
#[derive(Clone, Copy)]
pub(crate) struct Note {
    time: HybridTime,
    after: u64,
    flipped: u64,
    key_bytes: u32,
    placement: Placement,
}

impl Note {
    /// Describes the change that has led to a set; `None` if a comparison under the floor does not see it.
    pub(crate) fn of(
        key: &StoredKey,
        placement: Placement,
        set: &SiblingSet,
        delta: &Delta,
        floor: HybridTime,
    ) -> Option<Self> {
        let counted = delta.buckets.iter().filter(|bucket| bucket.end > floor);
        let flipped = counted.fold(delta.permanent, |sum, bucket| sum ^ bucket.digest);
        let time = set.versions().iter().map(|version| version.dot.time).max()?;
        let (after, key_bytes) = (item_digest(key, set, floor), key.bytes().len() as u32);
        (flipped != 0).then_some(Self { time, after, flipped, key_bytes, placement })
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.key_bytes as usize
    }
}

impl Journal {
    /// The journal for a store with memtables of this size. With the spare room of its lists, it takes up to a quarter of one.
    pub(crate) fn new(memtable_bytes: u64) -> Self {
        let strips = vec![Strip::default(); LEAVES / STRIP_LEAVES];
        Self { strips, moving: VecDeque::new(), bytes: 0, bytes_max: (memtable_bytes / 8) as usize }
    }

    /// Adds a change that the digests have got. If the journal is full, its largest strip forgets half.
    pub(crate) fn add(&mut self, key: &StoredKey, note: Note) {
        self.strips[leaf_of(key.token()) / STRIP_LEAVES].push(key.bytes(), note);
        self.bytes += note.bytes();
        while self.bytes > self.bytes_max {
            let mut loads: Vec<usize> = self.strips.iter().map(Strip::bytes).collect();
            self.moving.iter().for_each(|at| loads[*at] = loads[*at].div_ceil(MOVING_FACTOR));
            let largest = self.strips.iter_mut().zip(loads).max_by_key(|(_, load)| *load);
            let (largest, _) = largest.expect("there are strips");
            let half = largest.later_half();
            self.bytes -= largest.bytes() - half.bytes();
            *largest = half;
        }
    }

    /// Gives more room to the changes of these leaves, until others take it.
    pub(crate) fn prefer(&mut self, leaves: std::ops::Range<usize>) {
        for strip in leaves.start / STRIP_LEAVES..leaves.end.div_ceil(STRIP_LEAVES) {
            self.moving.retain(|other| *other != strip);
            self.moving.push_front(strip);
            self.moving.truncate(MOVING_MAX);
        }
    }

    /// The latest changes of each of these ascending leaves, up to `bytes_max` in all, and whether there are earlier ones.
    pub(crate) fn latest(
        &self,
        placement: Placement,
        leaves: &[usize],
        bytes_max: usize,
    ) -> (Vec<Vec<KeyChange>>, bool) {
        let mut found = Vec::new();
        for neighbours in leaves.chunk_by(|one, next| one / STRIP_LEAVES == next / STRIP_LEAVES) {
            let notes = self.strips[neighbours[0] / STRIP_LEAVES].iter();
            found.extend(notes.filter(|(_, note)| note.placement == placement).filter_map(
                |(key, note)| {
                    Some((leaves.binary_search(&leaf_of(token_of(key))).ok()?, key, note))
                },
            ));
        }
        found.sort_by_key(|(.., note)| note.time);
        let (mut changes, mut bytes) = (vec![Vec::new(); leaves.len()], 0);
        while bytes < bytes_max
            && let Some((at, key, note)) = found.pop()
        {
            bytes += note.bytes();
            changes[at].push((Bytes::copy_from_slice(key), note.time, note.after, note.flipped));
        }
        (changes, !found.is_empty())
    }
}

impl Strip {
    fn push(&mut self, key: &[u8], note: Note) {
        self.keys.extend_from_slice(key);
        self.notes.push(note);
    }

    fn bytes(&self) -> usize {
        size_of_val(&self.notes[..]) + self.keys.len()
    }

    fn iter(&self) -> impl Iterator<Item = (&[u8], &Note)> {
        let mut keys = &self.keys[..];
        self.notes.iter().map_while(move |it| Some((keys.split_off(..it.key_bytes as usize)?, it)))
    }

    /// Goes by the times of the writes, not by their arrival. So the old data of a refill does not displace the writes of clients.
    fn later_half(&self) -> Self {
        let mut times: Vec<HybridTime> = self.notes.iter().map(|note| note.time).collect();
        let median = *times.select_nth_unstable(self.notes.len() / 2).1;
        let mut half = Self::default();
        let later = self.iter().filter(|(_, note)| note.time > median);
        later.for_each(|(key, note)| half.push(key, *note));
        half
    }
}

/// The keys in which two replicas of a leaf differ, ascending; `None` if their changes do not go back far enough.
pub fn differing_keys(replicas: [&LeafChanges; 2]) -> Option<Vec<Bytes>> {
    let of_side = |side: usize| replicas[side].1.iter().map(move |change| (side, change));
    let mut changes: Vec<_> = of_side(0).chain(of_side(1)).collect();
    changes.sort_by_key(|(_, (_, time, ..))| Reverse(*time));
    let mut changes = changes.into_iter();
    let mut unexplained = replicas[0].0 ^ replicas[1].0;
    let mut guesses = BTreeMap::<&Bytes, (u64, [Option<u64>; 2])>::new();
    while unexplained != 0 {
        let (side, (key, _, after, flipped)) = changes.next()?;
        let (guess, present) = guesses.entry(key).or_default();
        present[side].get_or_insert(*after);
        let better = match *present {
            [Some(one), Some(other)] => one ^ other,
            // The other replica probably still has what this one had before.
            _ => *guess ^ flipped,
        };
        unexplained ^= std::mem::replace(guess, better) ^ better;
    }
    let differing = guesses.into_iter().filter(|(_, (guess, _))| *guess != 0);
    Some(differing.map(|(key, _)| key.clone()).collect())
}
