//! Finds rows that have the key of an earlier row, in limited memory.
//!
//! The first keys are remembered by their hashes, so a repetition is found before it is written. Further keys are sorted in temporary
//! files, which shows their repetitions only at the end.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::io;

use quoit_client::Key;

use crate::export::sorter::{Line, Sorter};
use crate::order::Order;

/// Maximum number of keys that are remembered. They take about 40 MB.
pub(super) const KEYS_REMEMBERED_MAX: usize = 3_500_000;
/// Memory for sorting the other keys, in bytes.
const SORTER_BYTES_MAX: usize = 64 << 20;

pub(super) struct Repeats {
    hashes: HashSet<u64>,
    hashes_max: usize,
    hasher: RandomState,
    /// The keys beyond the remembered ones, each with the number of its line.
    later: Sorter,
}

impl Repeats {
    pub(super) fn new(hashes_max: usize) -> Self {
        let later = Sorter::new(Order::Key, SORTER_BYTES_MAX);
        Self { hashes: HashSet::new(), hashes_max, hasher: RandomState::new(), later }
    }

    /// Adds the key of a row. Returns whether an earlier row is known to have it.
    pub(super) fn add(&mut self, key: &Key, line: u64) -> io::Result<bool> {
        let hash = self.hasher.hash_one(key);
        if self.hashes.len() < self.hashes_max {
            return Ok(!self.hashes.insert(hash));
        }
        if self.hashes.contains(&hash) {
            return Ok(true);
        }
        let (partition, sort) = (key.partition.to_vec(), key.sort.to_vec());
        self.later.push(Line { partition, sort, text: line.to_le_bytes().into() })?;
        Ok(false)
    }

    /// Calls `found` with the key and the line of each repetition that [`Repeats::add`] has not noticed.
    pub(super) fn finish(self, mut found: impl FnMut(Key, u64)) -> io::Result<()> {
        let mut previous = None;
        for line in self.later.finish()? {
            let Line { partition, sort, text } = line?;
            let key = Key { partition: partition.into(), sort: sort.into() };
            if previous.replace(key.clone()).as_ref() == Some(&key) {
                found(
                    key,
                    u64::from_le_bytes(text.try_into().expect("it is the number of a line")),
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_repetition_is_found_at_once_or_at_the_end() {
        let keys = [("a", ""), ("a", "b"), ("ab", ""), ("c", ""), ("a", "b"), ("d", ""), ("c", "")];
        for (hashes_max, expected) in [(10, (vec![5, 7], vec![])), (2, (vec![5], vec![7]))] {
            let (mut repeats, mut found) = (Repeats::new(hashes_max), (Vec::new(), Vec::new()));
            for (line, (partition, sort)) in (1..).zip(keys) {
                let key = Key { partition: partition.into(), sort: sort.into() };
                found.0.extend(repeats.add(&key, line).unwrap().then_some(line));
            }
            repeats.finish(|_, line| found.1.push(line)).unwrap();
            assert_eq!(found, expected);
        }
    }
}
