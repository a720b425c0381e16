//! Cutting out damaged blocks.
//!
//! A damaged block hides keys from every scan that reaches it, and stops every compaction that reads it: the same
//! compaction would be chosen again and again, until files have piled up and the writer has to stop.
//! So the block is cut out: the table's file is rewritten with an intact replacement of the
//! same length, because the table's index contains the offset of every block.
//!
//! The blocks are found where a compaction has failed ([`Tables::prepare_excision`]), or where reads have met damage
//! ([`Tables::prepare_repair`], see `reported`).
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
use quoit_storage::file_list::{Border, overlap};
use xxhash_rust::xxh3::Xxh3Default;

use super::Tables;
use super::blocks::{BlockEntry, DamagedBlock, Unread, damaged_blocks, read_block, write_block};
use super::commit::Memtables;
use super::files::{Files, NewFiles};
use super::marker::sync_parent;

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
    lost: Vec<Range<Bytes>>,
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
    /// After [`EngineError::Damaged`], the damage cannot be cut out: rebuild all tables ([`Tables::condemn`]). After
    /// [`EngineError::Io`], the copies cannot be written now.
    pub fn prepare_excision(&self) -> Result<Option<Excision<'_>>, EngineError> {
        self.excision_of(self.damaged_inputs())
    }

    /// Prepares to cut the damaged blocks out of some tables; `None` if there are none.
    pub(super) fn excision_of(
        &self,
        tables: Vec<Table>,
    ) -> Result<Option<Excision<'_>>, EngineError> {
        let mut excision = Excision { tables: self, copies: Vec::new(), lost: Vec::new() };
        // In the order of `reported_damage`, and each file once.
        let tables: BTreeMap<u64, Table> = tables.into_iter().map(|it| (it.id(), it)).collect();
        for table in tables.into_values() {
            let damaged = damaged_blocks(&table)?;
            if !damaged.is_empty() {
                excision.add(&table, &damaged)?;
            }
        }
        Ok((!excision.copies.is_empty()).then_some(excision))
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
            self.tables.reported.forget(number);
        }
        Ok(())
    }

    fn add(&mut self, table: &Table, damaged: &[DamagedBlock]) -> Result<(), EngineError> {
        let directory = &self.tables.paths.directory;
        let beside = directory.join(format!("{BESIDE}{}", table.id()));
        let (checksum, replacements) = (0, Vec::new());
        self.copies.push(Copy { table: table.clone(), beside, checksum, replacements });
        let copy = self.copies.last_mut().expect("one was just added");
        let compression = table.metadata.data_block_compression;
        let unusable = |unread: Unread| unread.of_table(table);
        copy.checksum =
            write_copy(&table.path, &copy.beside, damaged, compression).map_err(unusable)?;
        copy.replacements =
            read_replacements(&copy.beside, damaged, compression).map_err(unusable)?;
        self.lost.extend(lost_ranges(&self.tables.views.files(), table, damaged));
        Ok(())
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
    let first_key = Bytes::copy_from_slice(table.metadata.key_range.min());
    let range = |block: &DamagedBlock| match block {
        DamagedBlock::Data(block) => {
            let from = block.after.as_ref().map_or(first_key.clone(), next_key);
            Some(Border::before(&from)..Border::before(&next_key(&block.last_key)))
        }
        DamagedBlock::Derived(..) => None,
    };
    let mut lost = Vec::new();
    for range in damaged.iter().filter_map(range) {
        let counted = files.ranges_of(table.id()).filter_map(|it| overlap(it, &range));
        lost.extend(counted.filter_map(|it| Some(it.start.key()?.clone()..it.end.key()?.clone())));
    }
    lost
}

impl Drop for Excision<'_> {
    fn drop(&mut self) {
        for copy in &self.copies {
            // After a commit the file is gone. After another error, the next open deletes it.
            let _ = fs::remove_file(&copy.beside);
        }
    }
}

fn next_key(key: &Bytes) -> Bytes {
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
