//! A family: the runs of one separate table, or those that all other tables share.
//!
//! A **run** has the files of one **age**. A flush with entries of the family adds a run with the next age. A file counts only for
//! the keys of its **pieces**, and the pieces of a run do not overlap. The newest run that has a key decides about it.
//!
//! A merge replaces all pieces in a range of keys and of ages by new files. Its inputs lose this range and keep their other
//! keys. So a merge may choose any range, however wide its inputs are. A file leaves the list with its last piece.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::{BlobShares, Border, KeyRange, overlap};

/// The age of the **base**: the run that is older than all others, and so needs no removals.
pub const BASE: u64 = 0;

/// The runs of one family. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Family {
    /// From this border on, the shared family may have older entries of this family's table. [`Border::END`] if it has none.
    pub shared_from: Border,
    /// The age of the last flush. No run is newer.
    pub(super) newest_age: u64,
    /// Ascending by age. None is empty.
    pub(super) runs: Vec<Arc<Run>>,
}

/// The files of one age.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// A greater age is newer.
    pub age: u64,
    /// Ascending, without overlaps.
    pub pieces: Vec<Piece>,
}

/// A range of keys for which a file counts. Reads and merges skip the file's other keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// Several pieces of a run may have the same file.
    pub file: Arc<ListedFile>,
    /// May reach beyond the first and the last key of the file.
    pub range: KeyRange,
}

/// What the list knows about a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedFile {
    /// The name of the file.
    pub number: u64,
    /// The xxh3-128 of the whole file.
    pub checksum: u128,
    /// The length of the file.
    pub bytes: u64,
    /// The mean size of a block. A merge holds one block of each run in memory.
    pub block_bytes: u64,
    /// The border before the file's least key.
    pub first: Border,
    /// The border before the file's greatest key.
    pub last: Border,
    /// The values in blob files to which the file points.
    pub blobs: BlobShares,
}

impl Default for Family {
    fn default() -> Self {
        Self { shared_from: Border::END, newest_age: BASE, runs: Vec::new() }
    }
}

impl Family {
    /// A family of existing runs, which come oldest first. The oldest one becomes the base, although it may have removals.
    pub fn of_runs(runs: Vec<Vec<Piece>>) -> Self {
        let runs: Vec<_> =
            (BASE..).zip(runs).map(|(age, pieces)| Arc::new(Run { age, pieces })).collect();
        // The runs may be large. Later flushes share no tier with them, which would rewrite them again and again.
        let newest_age = (runs.len() as u64).next_multiple_of(1 << 21);
        Self { newest_age, runs, ..Self::default() }
    }

    /// The runs, the oldest first.
    pub fn runs(&self) -> &[Arc<Run>] {
        &self.runs
    }

    /// The age of the last flush.
    pub fn newest_age(&self) -> u64 {
        self.newest_age
    }

    /// All files, by their numbers.
    pub fn files(&self) -> BTreeMap<u64, &Arc<ListedFile>> {
        self.pieces().map(|piece| (piece.file.number, &piece.file)).collect()
    }

    /// The pieces of all runs.
    pub fn pieces(&self) -> impl Iterator<Item = &Piece> {
        self.runs.iter().flat_map(|run| &run.pieces)
    }

    /// Whether the shared family has no entries of this family's table.
    pub fn is_separate(&self) -> bool {
        self.shared_from == Border::END
    }

    /// Adds the files of a flush as the newest run.
    pub fn add_flush(&mut self, pieces: Vec<Piece>) {
        self.newest_age += 1;
        self.insert(self.newest_age, pieces);
    }

    /// Replaces everything in a range of keys and of ages by the files that were merged from it. These get the first of the ages.
    pub fn add_merge(&mut self, range: &KeyRange, ages: RangeInclusive<u64>, pieces: Vec<Piece>) {
        assert!(*ages.end() <= self.newest_age, "a merge must not hide later flushes");
        let is_inside = |it: &Piece| range.start <= it.range.start && it.range.end <= range.end;
        assert!(pieces.iter().all(is_inside), "a merge writes only its own range");
        for run in self.runs.iter_mut().filter(|run| ages.contains(&run.age)) {
            let hit = run.indexes_in(range);
            if !hit.is_empty() {
                let (first, last) = (&run.pieces[hit.start], &run.pieces[hit.end - 1]);
                let before = first.part(first.range.start.clone()..range.start.clone());
                let after = last.part(range.end.clone()..last.range.end.clone());
                Arc::make_mut(run).pieces.splice(hit, before.into_iter().chain(after));
            }
        }
        self.runs.retain(|run| !run.pieces.is_empty());
        self.insert(*ages.start(), pieces);
    }

    /// Takes ascending ranges out of all runs.
    pub fn mask(&mut self, ranges: &[KeyRange]) {
        for run in &mut self.runs {
            *run = Arc::new(Run { age: run.age, pieces: outside(&run.pieces, ranges) });
        }
        self.runs.retain(|run| !run.pieces.is_empty());
    }

    /// Notes that a file was rewritten in place. Does nothing if the file has left the list.
    pub(super) fn set_checksum(&mut self, number: u64, checksum: u128) {
        let is_it = |piece: &Piece| piece.file.number == number;
        for run in self.runs.iter_mut().filter(|run| run.pieces.iter().any(is_it)) {
            for piece in Arc::make_mut(run).pieces.iter_mut().filter(|piece| is_it(piece)) {
                Arc::make_mut(&mut piece.file).checksum = checksum;
            }
        }
    }

    /// Adds ascending pieces to a run that has none between the first and the last of them.
    fn insert(&mut self, age: u64, pieces: Vec<Piece>) {
        let Some(first) = pieces.first() else { return };
        match self.runs.binary_search_by_key(&age, |run| run.age) {
            Ok(index) => {
                let run = Arc::make_mut(&mut self.runs[index]);
                let at = run.pieces.partition_point(|it| it.range.start < first.range.start);
                run.pieces.splice(at..at, pieces);
            }
            Err(index) => self.runs.insert(index, Arc::new(Run { age, pieces })),
        }
    }
}

impl Run {
    /// The indexes of the pieces that overlap a range.
    pub fn indexes_in(&self, range: &KeyRange) -> std::ops::Range<usize> {
        let first = self.pieces.partition_point(|piece| piece.range.end <= range.start);
        first..first + self.pieces[first..].partition_point(|piece| piece.range.start < range.end)
    }

    /// The index of the piece whose file may have a key.
    pub fn index_of(&self, key: &[u8]) -> Option<usize> {
        let index = self.pieces.partition_point(|piece| !piece.range.end.is_after(key));
        let Piece { file, range } = self.pieces.get(index)?;
        let is_outside = range.start.is_after(key) || file.first.is_after(key);
        (!is_outside && !file.last.is_below(key)).then_some(index)
    }
}

impl Piece {
    /// The part of the piece in a range; `None` if the file cannot have a key there.
    pub fn part(&self, range: KeyRange) -> Option<Self> {
        let range = overlap(&self.range, &range)?;
        let has_keys = self.file.first < range.end && range.start <= self.file.last;
        has_keys.then(|| Self { file: self.file.clone(), range })
    }
}

impl ListedFile {
    /// The size of the file together with its values in blob files.
    pub fn weight(&self) -> u64 {
        self.bytes + self.blobs.bytes()
    }

    /// The [weight](Self::weight) for each byte of the file.
    pub fn weight_per_byte(&self) -> f64 {
        1.0 + self.blobs.bytes() as f64 / self.bytes.max(1) as f64
    }

    /// Estimates the bytes of the file between two borders, as if its keys were spread evenly. The estimates of ranges that
    /// cover the file add up to its size.
    pub fn bytes_between(&self, from: &Border, to: &Border) -> f64 {
        let share_before = |border: &Border| border.share_between(&self.first, &self.last);
        self.bytes as f64 * (share_before(to) - share_before(from))
    }
}

/// The parts of pieces that lie in none of some ranges. Both ascend.
pub fn outside(pieces: &[Piece], ranges: &[KeyRange]) -> Vec<Piece> {
    let mut kept = Vec::with_capacity(pieces.len());
    for piece in pieces {
        let first = ranges.partition_point(|range| range.end <= piece.range.start);
        let mut start = &piece.range.start;
        for hole in ranges[first..].iter().take_while(|range| range.start < piece.range.end) {
            kept.extend(piece.part(start.clone()..hole.start.clone()));
            start = &hole.end;
        }
        kept.extend(piece.part(start.clone()..piece.range.end.clone()));
    }
    kept
}
