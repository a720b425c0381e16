//! The space that compactions need on a nearly full disk.
//!
//! A job that has merged a part of wide files frees nothing yet. If the rest could not be merged too, its result would hold
//! space for ever that flushes need.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::file_list::{Family, FileList, KeyRange};

/// Estimates how much the files grow before a reclaim or an evacuation frees anything. A reclaim goes through the keys in order,
/// so it has begun one file of each run at a time. An evacuation copies at most one blob file.
pub fn space_to_work(list: &FileList) -> u64 {
    let of_family = |family: &Family| {
        let runs = family.runs().iter();
        runs.filter_map(|run| run.pieces.iter().map(|piece| piece.file.bytes).max()).sum()
    };
    let blobs = list.blobs().values().map(|blob| blob.bytes);
    list.families().values().map(of_family).chain(blobs).max().unwrap_or(0)
}

/// Estimates the free space that the rest of a job's inputs needs, after the job has written `written_bytes` for a range of keys and
/// of ages. `None` if the job frees as much as it has written.
pub fn space_to_finish(
    family: &Family,
    (range, ages): (&KeyRange, RangeInclusive<u64>),
    written_bytes: u64,
) -> Option<u64> {
    let mut later = family.clone();
    later.add_merge(range, ages, Vec::new());
    let (before, after) = (counting_bytes(family), counting_bytes(&later));
    let (mut freed, mut merged, mut rest) = (0, 0.0, 0.0);
    for (number, file) in family.files() {
        match after.get(&number) {
            None => freed += file.bytes,
            Some(left) if *left < before[&number] => {
                (merged, rest) = (merged + before[&number] - left, rest + left);
            }
            Some(_) => {}
        }
    }
    let growth = written_bytes.checked_sub(freed).filter(|growth| *growth > 0)? as f64;
    Some(((growth / f64::max(merged, growth) * rest) as u64).saturating_sub(freed))
}

/// The estimated size of the keys for which each file counts, by its number.
fn counting_bytes(family: &Family) -> BTreeMap<u64, f64> {
    let mut bytes = BTreeMap::new();
    for piece in family.runs().iter().flat_map(|run| &run.pieces) {
        *bytes.entry(piece.file.number).or_default() +=
            piece.file.bytes_between(&piece.range.start, &piece.range.end);
    }
    bytes
}
