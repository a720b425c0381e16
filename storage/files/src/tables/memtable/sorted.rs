//! The entries of memtables in the order of their keys, for scans and flushes.
//!
//! A scan sorts the entries since the last scan into a new run. Runs never change, so a scan that holds them sees one
//! moment. Runs of similar length are merged (the logarithmic method of Bentley and Saxe). So there are few of them,
//! and frequent scans do not sort the whole memtable each time.

use std::cmp::Ordering;
use std::sync::Arc;

use quoit_storage::layout::token_of;

use super::Entry;

/// The entries of one memtable, as runs. A run ascends by key, and has each key once.
#[derive(Debug, Clone, Default)]
pub(in super::super) struct SortedRuns {
    /// Oldest first. Each run is more than twice as long as the next one.
    runs: Vec<Arc<Vec<Entry>>>,
}

impl SortedRuns {
    /// Adds entries that are newer than all others. They come oldest first.
    pub(super) fn add(&mut self, mut entries: Vec<Entry>) {
        if entries.is_empty() {
            return;
        }
        // The sort is stable, so the newest entry of each key comes first, and stays.
        entries.reverse();
        entries.sort_by(compare);
        entries.dedup_by(|older, newer| compare(older, newer).is_eq());
        while let Some(older) = self.runs.pop_if(|older| older.len() <= 2 * entries.len()) {
            entries = Merged { rests: vec![&entries, &older] }.cloned().collect();
        }
        entries.shrink_to_fit();
        self.runs.push(Arc::new(entries));
    }
}

/// Iterates over the newest entry of each key in several runs, ascending.
pub(in super::super) struct Merged<'a> {
    /// The entries that are left of each run, the newest run first.
    rests: Vec<&'a [Entry]>,
}

impl<'a> Merged<'a> {
    /// The keys from `from` (included) to `to` (excluded; `None`: the end) in these memtables, which come newest first.
    pub(in super::super) fn new(
        memtables: &'a [SortedRuns],
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Self {
        let within = |run: &'a [Entry]| {
            let run = &run[count_below(run, from)..];
            &run[..to.map_or(run.len(), |to| count_below(run, to))]
        };
        let runs = memtables.iter().flat_map(|memtable| memtable.runs.iter().rev());
        Self { rests: runs.map(|run| within(run)).filter(|rest| !rest.is_empty()).collect() }
    }
}

impl<'a> Iterator for Merged<'a> {
    type Item = &'a Entry;

    fn next(&mut self) -> Option<&'a Entry> {
        // `min_by` returns the first of equal elements, which is the newest.
        let firsts = self.rests.iter().filter_map(|rest| rest.first());
        let least = firsts.min_by(|one, other| compare(one, other))?;
        for rest in &mut self.rests {
            let is_done =
                |first: &Entry| std::ptr::eq(first, least) || compare(first, least).is_eq();
            if rest.first().is_some_and(is_done) {
                *rest = &rest[1..];
            }
        }
        Some(least)
    }
}

impl<'a> DoubleEndedIterator for Merged<'a> {
    fn next_back(&mut self) -> Option<&'a Entry> {
        // `max_by` would return the last of equal elements, which is the oldest.
        let lasts = self.rests.iter().filter_map(|rest| rest.last());
        let greatest = lasts.min_by(|one, other| compare(other, one))?;
        for rest in &mut self.rests {
            if let Some((last, others)) = rest.split_last()
                && (std::ptr::eq(last, greatest) || compare(last, greatest).is_eq())
            {
                *rest = others;
            }
        }
        Some(greatest)
    }
}

fn compare(one: &Entry, other: &Entry) -> Ordering {
    one.prefix.cmp(&other.prefix).then_with(|| one.key().cmp(other.key()))
}

/// Number of entries of a run whose keys are below `key`.
fn count_below(run: &[Entry], key: &[u8]) -> usize {
    let prefix = token_of(key).0;
    run.partition_point(|entry| {
        entry.prefix.cmp(&prefix).then_with(|| entry.key().cmp(key)).is_lt()
    })
}
