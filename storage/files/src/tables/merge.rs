//! The entries of several runs as one sequence, with the newest version of each key. Removals are entries too.

use std::ops::Bound;

use lsm_tree::merge::Merger;
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::{InternalValue, Slice, Table};
use quoit_storage::file_list::KeyRange;

/// An entry of a file, or the reason why it cannot be read.
pub(super) type Read = lsm_tree::Result<InternalValue>;
/// Some keys of a file.
pub(super) type Part = (Table, KeyRange);
/// The ascending parts of each run.
pub(super) type Inputs = Vec<Vec<Part>>;

/// Merges runs in either direction, through the block cache. A file is opened only when the merge reaches it.
pub(super) fn seek(
    runs: impl Iterator<Item = impl DoubleEndedIterator<Item = Part>>,
) -> impl DoubleEndedIterator<Item = Read> {
    MvccStream::new(Merger::new(runs.map(|run| run.flat_map(|it| entries_of(&it))).collect()))
}

/// Merges runs for a compaction. Where possible, files are read in large portions, past the block cache.
pub(super) fn read_through(inputs: &Inputs) -> impl Iterator<Item = Read> {
    let runs = inputs.iter().map(|run| run.iter().flat_map(sequential_entries_of));
    let mut last = None;
    // The newest version of a key comes first.
    Merger::new(runs.collect()).filter(move |entry| {
        let Ok(InternalValue { key, .. }) = entry else { return true };
        last.replace(key.user_key.clone()).is_none_or(|last: Slice| last != key.user_key)
    })
}

fn entries_of((table, range): &Part) -> impl DoubleEndedIterator<Item = Read> + use<> {
    let [from, to] = [&range.start, &range.end].map(|it| it.key().map(|key| Slice::from(&key[..])));
    let from = Bound::Included(from.expect("a range has keys"));
    table.range((from, to.map_or(Bound::Unbounded, Bound::Excluded)))
}

fn sequential_entries_of(part @ (table, range): &Part) -> Box<dyn Iterator<Item = Read> + '_> {
    // lsm-tree's scanner can begin only at the first key of a file.
    if range.start.is_after(table.metadata.key_range.min()) {
        return Box::new(entries_of(part));
    }
    match table.scan() {
        Ok(scanner) => Box::new(scanner.take_while(|entry| {
            entry.as_ref().map_or(true, |entry| range.end.is_after(&entry.key.user_key))
        })),
        Err(error) => Box::new(std::iter::once(Err(error))),
    }
}
