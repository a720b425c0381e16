//! Cutting out damaged blocks.
//!
//! A damaged block hides keys from every scan that reaches it, and stops every compaction that reads it: the same
//! compaction would be chosen again and again, until files have piled up and the writer has to stop.
//! So the block is cut out: the table's file is rewritten with an intact replacement of the
//! same length, because the table's index contains the offset of every block.
//!
//! The blocks are found where a compaction has failed ([`Tables::prepare_excision`]), or where reads have met damage
//! ([`Tables::prepare_repair`], see `reported`). A file with other damage is replaced as a whole (see `salvage`).
//!
//! **What is lost.** Keys whose newest version was in the block look absent afterwards, or show an older version. So
//! the caller must durably distrust the ranges of [`Excision::lost`] before it calls [`Excision::commit`]. Until then
//! nothing has changed. Nothing is lost with a damaged part of the index or of the filter (see `blocks`).
//!
//! **The replacement** of a data block contains the last key of the damaged block, because the index names this key.
//! The key is removed, and an older version of it fills the length. If there is no room for both, the key gets a value
//! that the store recognises as damaged.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::{Block, BlockOffset, DataBlock};
use lsm_tree::{CompressionType, InternalValue, Table, ValueType};
use quoit_storage::engine::EngineError;
use quoit_storage::file_list::{Border, KeyRange, overlap};
use quoit_storage::layout::token_of;
use xxhash_rust::xxh3::Xxh3Default;

use super::Tables;
use super::blocks::{BlockEntry, DamagedBlock, Unread, damaged_blocks, read_block, write_block};
use super::commit::Memtables;
use super::failure::Failure;
use super::files::{Files, NewFiles};
use super::guard::{Flaw, open_table};
use super::marker::sync_parent;
use super::salvage::{Salvaged, key_span};

/// Prefix of the rewritten files before they replace the originals. The next open removes files with this name.
const BESIDE: &str = ".tmp-excised-";
/// Size of one read when a file is copied.
const COPY_BYTES: u64 = 1 << 20;
/// The restart interval of lsm-tree's own blocks.
const RESTART_INTERVAL: u8 = 16;
/// Number of lengths to try for the value in a replacement. Compression changes the length a little, even of noise.
const LENGTHS_TRIED: usize = 64;
/// Numbers of zeros to try behind the noise. They hardly need space, but move what follows, and LZ4 does not look for
/// repetitions at every place. So other lengths become possible.
const ZEROS_TRIED: usize = 32;

/// Copies of table files without their damaged blocks. They replace the originals with [`Excision::commit`], and are
/// deleted if this is dropped before.
pub struct Excision<'a> {
    tables: &'a Tables,
    copies: Vec<Copy>,
    salvaged: Vec<Salvaged>,
    /// The numbers of the damaged files.
    numbers: Vec<u64>,
    lost: Vec<Range<Bytes>>,
}

/// The damage of a table file.
pub(super) enum Diagnosis {
    /// Only these blocks are damaged.
    Blocks(Vec<DamagedBlock>),
    /// The file must be replaced.
    Broken,
}

struct Copy {
    table: Table,
    beside: PathBuf,
    checksum: u128,
    /// The replacements of data blocks, each with its offset.
    replacements: Vec<(BlockOffset, Block)>,
}

impl Tables {
    /// Searches for the blocks that have stopped the last compaction, and prepares to cut them out; `None` if there are none.
    /// Slow. One thread at a time may cut blocks out.
    ///
    /// # Errors
    /// The files cannot be read or written now.
    pub fn prepare_excision(&self) -> Result<Option<Excision<'_>>, EngineError> {
        self.excision_of(self.damaged_inputs())
    }

    /// Prepares to cut the damaged blocks out of some tables; `None` if there are none.
    pub(super) fn excision_of(
        &self,
        tables: Vec<Table>,
    ) -> Result<Option<Excision<'_>>, EngineError> {
        self.excision_by(tables, Self::diagnose)
    }

    /// Like [`Tables::excision_of`], with a function that finds the damage of a file.
    pub(super) fn excision_by(
        &self,
        tables: Vec<Table>,
        diagnose: fn(&Self, &Table) -> Result<Option<Diagnosis>, EngineError>,
    ) -> Result<Option<Excision<'_>>, EngineError> {
        let mut excision = Excision {
            tables: self,
            copies: Vec::new(),
            salvaged: Vec::new(),
            numbers: Vec::new(),
            lost: Vec::new(),
        };
        // In the order of `reported_damage`, and each file once.
        let tables: BTreeMap<u64, Table> = tables.into_iter().map(|it| (it.id(), it)).collect();
        for (number, table) in tables {
            let Some(diagnosis) = diagnose(self, &table)? else {
                self.reported.forget(number);
                continue;
            };
            let lost = match diagnosis {
                Diagnosis::Blocks(damaged) => match excision.add(&table, &damaged) {
                    Err(EngineError::Damaged(_)) => excision.add_remains(&table),
                    added => added,
                },
                Diagnosis::Broken => excision.add_remains(&table),
            }?;
            excision.numbers.push(number);
            excision.lost.extend_from_slice(&lost);
            self.reported.set_found(number, lost);
        }
        Ok((!excision.numbers.is_empty()).then_some(excision))
    }

    /// Reads a whole table file; `None` if it is intact.
    pub(super) fn diagnose(&self, table: &Table) -> Result<Option<Diagnosis>, EngineError> {
        let damaged = match damaged_blocks(table) {
            Ok(none) if none.is_empty() && !self.differs_from_list(table.id())? => return Ok(None),
            Ok(damaged) => damaged,
            Err(EngineError::Damaged(_)) => Vec::new(),
            Err(error @ EngineError::Io(_)) => return Err(error),
        };
        // A copy would keep damage of the structure, under a checksum that says that all is well.
        match open_table(&self.paths, &self.blocks, table.id()) {
            Ok(_) if !damaged.is_empty() => Ok(Some(Diagnosis::Blocks(damaged))),
            Err(Flaw::Io(_, error)) => Err(EngineError::Io(error.to_string())),
            Ok(_) | Err(_) => Ok(Some(Diagnosis::Broken)),
        }
    }
}

impl Excision<'_> {
    /// The ranges of keys that may have lost versions.
    pub fn lost(&self) -> &[Range<Bytes>] {
        &self.lost
    }

    /// Replaces the tables' files by the copies. The caller has durably distrusted the ranges of [`Excision::lost`].
    ///
    /// # Errors
    /// The disk failed. Some files may have been replaced.
    pub fn commit(mut self) -> io::Result<()> {
        let operations = &*self.tables.operations;
        let _inspection = self.tables.suspects.lock_inspection();
        self.tables.suspect(self.files_with_lost_tokens())?;
        for salvaged in std::mem::take(&mut self.salvaged) {
            self.tables.commit_salvaged(salvaged).map_err(|it| io::Error::other(it.of_write()))?;
        }
        for copy in &mut self.copies {
            let number = copy.table.id();
            let path = self.tables.paths.table(number);
            // First, so that no snapshot after a crash takes the rewritten file for a damaged one.
            self.tables
                .commit(NewFiles::default(), Memtables::Stay, |it| {
                    it.set_checksum(number, copy.checksum)
                })
                .map_err(|failure| io::Error::other(failure.of_write()))?;
            operations.rename(&copy.beside, &path)?;
            // The caches may have the blocks and rows from before the damage. Keys that still seem to be there would not
            // be copied from other replicas.
            self.tables.blocks.renew(&copy.table, std::mem::take(&mut copy.replacements));
            self.tables.rows.clear();
            sync_parent(operations, &path)?;
        }
        self.numbers.iter().for_each(|number| self.tables.reported.forget(*number));
        // A broken file stays if a mask or a compaction has changed one of its pieces meanwhile.
        let is_copied = |number: &u64| self.copies.iter().any(|it| it.table.id() == *number);
        self.tables.reported.doubt(self.numbers.iter().copied().filter(|it| !is_copied(it)));
        Ok(())
    }

    /// The files that may have the set of a lost out-of-line value. Both have the same token.
    fn files_with_lost_tokens(&self) -> Vec<u64> {
        let is_hit = |span: Range<Bytes>| {
            let (first, last) = (token_of(&span.start), token_of(&span.end));
            self.lost.iter().any(|it| token_of(&it.start) <= last && first <= token_of(&it.end))
        };
        let files = self.tables.views.files();
        let hit = files.tables().into_values().filter(|table| is_hit(key_span(table)));
        hit.map(Table::id).collect()
    }

    /// Writes a copy of a file without its damaged blocks. Returns the lost ranges.
    fn add(
        &mut self,
        table: &Table,
        damaged: &[DamagedBlock],
    ) -> Result<Vec<Range<Bytes>>, EngineError> {
        let directory = &self.tables.paths.directory;
        let beside = directory.join(format!("{BESIDE}{}", table.id()));
        let mut copy = Copy { table: table.clone(), beside, checksum: 0, replacements: Vec::new() };
        let compression = table.metadata.data_block_compression;
        let unusable = |unread: Unread| unread.of_table(table);
        copy.checksum =
            write_copy(&table.path, &copy.beside, damaged, compression).map_err(unusable)?;
        copy.replacements =
            read_replacements(&copy.beside, damaged, compression).map_err(unusable)?;
        self.copies.push(copy);
        Ok(lost_ranges(&self.tables.views.files(), table, damaged))
    }

    /// Writes new files with what can be read of a file. Returns the lost ranges.
    fn add_remains(&mut self, table: &Table) -> Result<Vec<Range<Bytes>>, EngineError> {
        let mut lost = Vec::new();
        for remains in self.tables.remains_of(table)? {
            lost.extend(remains.lost.clone());
            self.salvaged
                .push(self.tables.write_remains(table, remains).map_err(Failure::of_write)?);
        }
        Ok(lost)
    }
}

/// Reads the data blocks that have replaced damaged ones in the copy of a file.
fn read_replacements(
    copy: &Path,
    damaged: &[DamagedBlock],
    compression: CompressionType,
) -> Result<Vec<(BlockOffset, Block)>, Unread> {
    let file = File::open(copy).map_err(Unread::Failed)?;
    let data = damaged.iter().filter_map(|block| match block {
        DamagedBlock::Data(block) => Some(block.handle()),
        DamagedBlock::Derived(..) => None,
    });
    data.map(|it| Ok((it.offset(), read_block(&file, it, BlockType::Data, compression)?))).collect()
}

/// The ranges of keys that may lose versions with these blocks of a table. Keys for which the file does not count lose nothing.
pub(super) fn lost_ranges(
    files: &Files,
    table: &Table,
    damaged: &[DamagedBlock],
) -> Vec<Range<Bytes>> {
    let mut lost = Vec::new();
    for range in damaged.iter().filter_map(|block| keys_of(block, table)) {
        let counted = files.ranges_of(table.id()).filter_map(|it| overlap(it, &range));
        lost.extend(counted.filter_map(|it| Some(it.start.key()?.clone()..it.end.key()?.clone())));
    }
    lost
}

/// The keys that a block of a table may have had; `None` for a part of the index or of the filter.
pub(super) fn keys_of(block: &DamagedBlock, table: &Table) -> Option<KeyRange> {
    let DamagedBlock::Data(block) = block else { return None };
    let from = block.after.as_ref().map_or(key_span(table).start, next_key);
    Some(Border::before(&from)..Border::before(&next_key(&block.last_key)))
}

impl Drop for Copy {
    fn drop(&mut self) {
        // After a commit the file is gone. After another error, the next open deletes it.
        let _ = fs::remove_file(&self.beside);
    }
}

pub(super) fn next_key(key: &Bytes) -> Bytes {
    [&key[..], &[0]].concat().into()
}

/// Whether one of these tables has damage. Slow: reads their whole files.
pub(super) fn has_damage<'a>(mut tables: impl Iterator<Item = &'a Table>) -> bool {
    tables.any(|table| match damaged_blocks(table) {
        Ok(blocks) => !blocks.is_empty(),
        Err(error) => matches!(error, EngineError::Damaged(_)),
    })
}

/// Copies a table's file, and replaces its damaged blocks. On return the copy is durable. Returns its checksum.
///
/// Only errors of reading the original count as damage, not errors of writing the copy.
pub(super) fn write_copy(
    from: &Path,
    to: &Path,
    damaged: &[DamagedBlock],
    compression: CompressionType,
) -> Result<u128, Unread> {
    let source = File::open(from).map_err(Unread::of)?;
    let length = source.metadata().map_err(Unread::of)?.len();
    let mut copy = File::create(to).map_err(Unread::Failed)?;
    let mut checksum = Xxh3Default::new();
    let mut write = |bytes: &[u8]| {
        checksum.update(bytes);
        copy.write_all(bytes).map_err(Unread::Failed)
    };
    let mut at = 0;
    let ends = damaged.iter().map(|block| (block.offset(), Some(block)));
    for (end, block) in ends.chain([(length, None)]) {
        while at < end {
            let mut bytes = vec![0; (end - at).min(COPY_BYTES) as usize];
            source.read_exact_at(&mut bytes, at).map_err(Unread::of)?;
            write(&bytes)?;
            at += bytes.len() as u64;
        }
        if let Some(block) = block {
            let replaced;
            let sound = match block {
                DamagedBlock::Derived(_, sound) => sound,
                DamagedBlock::Data(block) => {
                    replaced = replacement(block, compression).ok_or_else(|| {
                        Unread::Damaged("no sound block has the damaged one's length".to_owned())
                    })?;
                    &replaced
                }
            };
            write(sound)?;
            at += sound.len() as u64;
        }
    }
    copy.sync_all().map_err(Unread::Failed)?;
    Ok(checksum.digest128())
}

/// An intact block with the length and the last key of a damaged one; `None` if no content gives this length.
fn replacement(block: &BlockEntry, compression: CompressionType) -> Option<Vec<u8>> {
    let (key, number) = (&block.last_key[..], block.last_number);
    let value =
        |number, value| InternalValue::from_components(key, value, number, ValueType::Value);
    let removed = || InternalValue::new_tombstone(key, number);
    let shapes: [&dyn Fn(Vec<u8>) -> Vec<InternalValue>; 3] = [
        &|bytes| vec![removed(), value(number.saturating_sub(1), bytes)],
        &|bytes| vec![value(number, bytes)],
        &|_| vec![removed()],
    ];
    (0..ZEROS_TRIED).find_map(|zeros| {
        let of_length = |shape: &dyn Fn(Vec<u8>) -> _| fill(shape, zeros, block.size, compression);
        shapes.into_iter().find_map(of_length)
    })
}

/// A block of this shape and size, with a value of noise and then zeros.
fn fill(
    shape: &dyn Fn(Vec<u8>) -> Vec<InternalValue>,
    zeros: usize,
    size: u32,
    compression: CompressionType,
) -> Option<Vec<u8>> {
    let size = size as usize;
    let with_noise = |bytes| {
        let mut value = noise(bytes);
        value.resize(bytes + zeros, 0);
        encode(&shape(value), compression)
    };
    // Compressed noise is a little longer than the noise itself: by one byte for each 255.
    let most = size.checked_sub(with_noise(0)?.len())? + LENGTHS_TRIED / 2;
    let lengths = (most - most.min(most / 200 + LENGTHS_TRIED))..=most;
    lengths.rev().find_map(|bytes| with_noise(bytes).filter(|encoded| encoded.len() == size))
}

fn encode(items: &[InternalValue], compression: CompressionType) -> Option<Vec<u8>> {
    let data = DataBlock::encode_into_vec(items, RESTART_INTERVAL, 0.0).ok()?;
    write_block(&data, BlockType::Data, compression)
}

/// Pseudo-random bytes, which no compression makes shorter: xorshift (Marsaglia 2003).
fn noise(bytes: usize) -> Vec<u8> {
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    let next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    std::iter::repeat_with(next).take(bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_of_any_length_can_be_replaced() {
        let last_key = Bytes::from_static(b"key-00123");
        for compression in [CompressionType::None, CompressionType::Lz4] {
            let least = InternalValue::from_components(&last_key[..], [], 7, ValueType::Value);
            let least = encode(&[least], compression).expect("it is valid").len() as u32;
            for size in (least..3_000).step_by(11) {
                let last_key = last_key.clone();
                let block = BlockEntry { offset: 0, size, after: None, last_key, last_number: 7 };
                let sound = replacement(&block, compression);
                assert_eq!(sound.map(|it| it.len()), Some(size as usize), "{compression:?}");
            }
        }
    }
}
