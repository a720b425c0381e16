//! Replacing a table file whose damage cannot be cut out block by block: its structure is damaged, it is too short, or it is gone.
//!
//! Open tables have the structure of each file in memory. So each piece of the file is read from both ends as far as possible, and
//! written to new files. Only the keys in between are lost, and often there are none.

use std::ops::Range;

use bytes::Bytes;
use lsm_tree::Table;
use quoit_storage::engine::EngineError;
use quoit_storage::file_list::{Border, FamilyId, KeyRange, Piece, overlap};

use super::Tables;
use super::blobs::{BlobFiles, BlobWriter};
use super::commit::Memtables;
use super::excision::next_key;
use super::failure::{Failure, caught, contained};
use super::merge::{Read, read_through, seek};
use super::output::{Output, Written};

/// What can still be read of one piece of a file.
pub(super) struct Remains {
    family: FamilyId,
    age: u64,
    piece: Piece,
    /// Number of entries that can be read from the beginning.
    front_count: usize,
    /// The keys after the front that can be read from the end.
    back: Option<KeyRange>,
    /// The keys between front and back.
    pub(super) lost: Option<Range<Bytes>>,
}

/// New files with the remains of a piece. They are deleted if this is dropped without a commit.
pub(super) struct Salvaged {
    remains: Remains,
    written: Written,
}

impl Tables {
    /// Finds out what can be read of each piece of a file.
    pub(super) fn remains_of(&self, table: &Table) -> Result<Vec<Remains>, EngineError> {
        let (files, mut all) = (self.views.files(), Vec::new());
        for (id, family) in files.list.families() {
            for run in family.runs() {
                for piece in run.pieces.iter().filter(|it| it.file.number == table.id()) {
                    all.push(Remains::find(table, *id, run.age, piece)?);
                }
            }
        }
        Ok(all)
    }

    /// Writes the remains of a piece to new files.
    pub(super) fn write_remains(
        &self,
        table: &Table,
        remains: Remains,
    ) -> Result<Salvaged, Failure> {
        self.end_doubt()?;
        let (range, evacuated) = (remains.piece.range.clone(), BlobFiles::new());
        let inputs = vec![vec![(table.clone(), range.clone())]];
        let written = caught(|| {
            let back = remains.back.clone().map(|range| (table.clone(), range));
            let back = seek([back.into_iter()].into_iter());
            let entries = read_through(&inputs).take(remains.front_count).chain(back);
            let output = Output {
                family_of: &|_| remains.family,
                compression: table.metadata.data_block_compression,
                bytes_max: u64::MAX,
                blobs: BlobWriter::new(self, &evacuated),
            };
            self.write_files(entries, range, output)
        })?;
        Ok(Salvaged { remains, written })
    }

    /// Replaces a piece by its new files, unless a compaction or a mask has changed the piece meanwhile.
    pub(super) fn commit_salvaged(&self, salvaged: Salvaged) -> Result<(), Failure> {
        let Salvaged { remains: Remains { family: id, age, piece, .. }, mut written } = salvaged;
        let pieces = written.pieces.remove(&id).unwrap_or_default();
        self.commit(written.files, Memtables::Stay, |list| {
            if let Some(family) = list.family_mut(id)
                && family.runs().iter().any(|run| run.age == age && run.pieces.contains(&piece))
            {
                family.add_merge(&piece.range, age..=age, pieces);
            }
        })?;
        // A lost key must not seem to be there.
        self.rows.clear();
        Ok(())
    }
}

impl Remains {
    fn find(table: &Table, family: FamilyId, age: u64, piece: &Piece) -> Result<Self, EngineError> {
        let front = Progress::of(read_through(&vec![vec![(table.clone(), piece.range.clone())]]))?;
        let span = key_span(table);
        let after_front = front.last_key.as_ref().map_or(span.start, next_key);
        let rest = Border::before(&after_front)..Border::before(&span.end);
        let (mut back, mut lost) = (None, None);
        if let Some(rest) = overlap(&piece.range, &rest).filter(|_| front.met_damage) {
            let run = [(table.clone(), rest.clone())].into_iter();
            let read = Progress::of(seek([run].into_iter()).rev())?;
            back = read.last_key.map(|key| Border::before(&key)..rest.end.clone());
            let end = back.as_ref().map_or(&rest.end, |back| &back.start);
            let bounds = rest.start.key().zip(end.key()).filter(|_| read.met_damage);
            lost = bounds.map(|(start, end)| start.clone()..end.clone());
        }
        Ok(Self { family, age, piece: piece.clone(), front_count: front.count, back, lost })
    }
}

/// How far a read has come.
#[derive(Default)]
struct Progress {
    count: usize,
    last_key: Option<Bytes>,
    met_damage: bool,
}

impl Progress {
    fn of(mut entries: impl Iterator<Item = Read>) -> Result<Self, EngineError> {
        let mut progress = Self::default();
        loop {
            match contained(|| entries.next().transpose()) {
                Ok(Some(entry)) => {
                    progress.count += 1;
                    progress.last_key = Some(Bytes::copy_from_slice(&entry.key.user_key));
                }
                Ok(None) => return Ok(progress),
                Err(EngineError::Damaged(_)) => return Ok(Self { met_damage: true, ..progress }),
                Err(error @ EngineError::Io(_)) => return Err(error),
            }
        }
    }
}

/// The range from the least to the greatest key of a file.
pub(super) fn key_span(table: &Table) -> Range<Bytes> {
    let keys = &table.metadata.key_range;
    Bytes::copy_from_slice(keys.min())..next_key(&Bytes::copy_from_slice(keys.max()))
}
