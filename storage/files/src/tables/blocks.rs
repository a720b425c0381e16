//! The blocks of a table's file: which of them are damaged, and what can be computed anew.
//!
//! A file has data blocks, an index in several parts, a filter in several parts, and the two lists of these parts.
//!
//! - **A data block** cannot be restored: its keys are lost.
//! - **A part of the index** names the last key of each of its data blocks, so it is computed from them. Its bytes are
//!   then the same as before.
//! - **A part of the filter** is replaced by one that excludes no key. Reads look into more blocks until the next
//!   compaction of the table.
//! - **The lists** are in memory while the tables are open. The next open finds their damage, and rebuilds all tables.

use std::fs::File;
use std::io::{self, BufReader, Seek, SeekFrom};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::filter::standard_bloom::Builder;
use lsm_tree::table::{Block, BlockHandle, BlockOffset, DataBlock, IndexBlock, KeyedBlockHandle};
use lsm_tree::{CompressionType, Slice, Table};
use quoit_storage::engine::EngineError;

use super::guard::says_damage;

/// The entry of a data block in a table's index.
pub(super) struct BlockEntry {
    pub(super) offset: u64,
    pub(super) size: u32,
    /// The last key of the block before.
    pub(super) after: Option<Bytes>,
    pub(super) last_key: Bytes,
    pub(super) last_number: u64,
}

impl BlockEntry {
    pub(super) fn handle(&self) -> BlockHandle {
        BlockHandle::new(BlockOffset(self.offset), self.size)
    }
}

/// A damaged block of a table's file.
pub(super) enum DamagedBlock {
    /// A data block, whose keys are lost.
    Data(BlockEntry),
    /// A part of the index or of the filter at this offset, and an intact block to replace it.
    Derived(u64, Vec<u8>),
}

impl DamagedBlock {
    pub(super) fn offset(&self) -> u64 {
        match self {
            Self::Data(block) => block.offset,
            Self::Derived(offset, _) => *offset,
        }
    }
}

/// Why a file or a block could not be read.
pub(super) enum Unread {
    /// The data is damaged, for this reason.
    Damaged(String),
    /// The disk failed in a way that says nothing about the data.
    Failed(io::Error),
}

impl Unread {
    pub(super) fn of(error: io::Error) -> Self {
        if says_damage(&error) { Self::Damaged(error.to_string()) } else { Self::Failed(error) }
    }

    /// The error if the whole table is useless without this data.
    pub(super) fn of_table(self, table: &Table) -> EngineError {
        match self {
            Self::Damaged(reason) => {
                EngineError::Damaged(format!("table {}: {reason}", table.id()))
            }
            Self::Failed(error) => EngineError::Io(error.to_string()),
        }
    }
}

/// Reads a table's whole file, and returns its damaged blocks, ascending. Fails if damage cannot be limited to single
/// blocks.
pub(super) fn damaged_blocks(table: &Table) -> Result<Vec<DamagedBlock>, EngineError> {
    let read = || -> Result<_, Unread> {
        let file = File::open(&*table.path).map_err(Unread::of)?;
        let (blocks, mut damaged) = data_blocks(table, &file)?;
        let compression = table.metadata.data_block_compression;
        for block in blocks {
            if !is_intact(&file, block.handle(), BlockType::Data, compression)? {
                damaged.push(DamagedBlock::Data(block));
            }
        }
        damaged.extend(damaged_filters(table, &file)?);
        damaged.sort_unstable_by_key(DamagedBlock::offset);
        Ok(damaged)
    };
    read().map_err(|unread| unread.of_table(table))
}

/// The index entries of all data blocks, ascending, and the damaged parts of the index.
fn data_blocks(table: &Table, file: &File) -> Result<(Vec<BlockEntry>, Vec<DamagedBlock>), Unread> {
    let compression = table.metadata.index_block_compression;
    let read = |handle| read_block(file, handle, BlockType::Index, compression);
    let top = IndexBlock::new(read(table.regions.tli)?);
    let (mut blocks, mut damaged) = (Vec::new(), Vec::new());
    if table.regions.index.is_none() {
        add_entries(&top, &mut blocks);
        return Ok((blocks, damaged));
    }
    for part in entries(&top) {
        match read(part.handle()) {
            Ok(block) => add_entries(&IndexBlock::new(block), &mut blocks),
            Err(Unread::Damaged(_)) => {
                let sound = rebuild_index(table, file, &part, &mut blocks)?;
                damaged.push(DamagedBlock::Derived(part.offset, sound));
            }
            Err(failed @ Unread::Failed(_)) => return Err(failed),
        }
    }
    Ok((blocks, damaged))
}

fn add_entries(index: &IndexBlock, blocks: &mut Vec<BlockEntry>) {
    for mut block in entries(index) {
        block.after = blocks.last().map(|before| before.last_key.clone());
        blocks.push(block);
    }
}

/// The entries of a part of an index. [`BlockEntry::after`] is `None` in all of them.
pub(super) fn entries(index: &IndexBlock) -> Vec<BlockEntry> {
    let bytes = index.as_slice();
    let items = index.iter().map(|item| {
        let prefix = item.prefix.as_ref().map_or(&[][..], |prefix| &bytes[prefix.0..prefix.1]);
        let rest = &bytes[item.end_key.0..item.end_key.1];
        BlockEntry {
            offset: *item.offset,
            size: item.size,
            after: None,
            last_key: [prefix, rest].concat().into(),
            last_number: item.seqno,
        }
    });
    items.collect()
}

/// Computes a damaged part of the index from its data blocks, which follow those of the parts before. Adds their
/// entries to `blocks`, and returns the new part.
fn rebuild_index(
    table: &Table,
    file: &File,
    part: &BlockEntry,
    blocks: &mut Vec<BlockEntry>,
) -> Result<Vec<u8>, Unread> {
    let lost = |reason: &str| Unread::Damaged(format!("a part of the index is damaged: {reason}"));
    let mut handles = Vec::new();
    loop {
        let offset = blocks.last().map_or(0, |before| before.offset + u64::from(before.size));
        let block = next_block(file, offset, table.metadata.data_block_compression)?;
        let size = u32::try_from(Header::serialized_len()).expect("a header is short")
            + block.header.data_length;
        let bytes = block.data.clone();
        let data = DataBlock::new(block);
        let last = data.iter().next_back().ok_or_else(|| lost("a block is empty"))?;
        let prefix = last.prefix.as_ref().map_or(&[][..], |prefix| &bytes[prefix.0..prefix.1]);
        let last_key: Bytes = [prefix, &bytes[last.key.0..last.key.1]].concat().into();
        if last_key > part.last_key {
            return Err(lost("its blocks do not end with its last key"));
        }
        let handle = BlockHandle::new(BlockOffset(offset), size);
        handles.push(KeyedBlockHandle::new(Slice::from(&last_key[..]), last.seqno, handle));
        let after = blocks.last().map(|before| before.last_key.clone());
        let is_last = last_key == part.last_key && last.seqno == part.last_number;
        blocks.push(BlockEntry { offset, size, after, last_key, last_number: last.seqno });
        if is_last {
            break;
        }
    }
    let encoded = IndexBlock::encode_into_vec(&handles).ok();
    let compression = table.metadata.index_block_compression;
    encoded
        .and_then(|index| write_block(&index, BlockType::Index, compression))
        .filter(|sound| sound.len() == part.size as usize)
        .ok_or_else(|| lost("the new one has another length"))
}

/// The damaged parts of a table's filter.
fn damaged_filters(table: &Table, file: &File) -> Result<Vec<DamagedBlock>, Unread> {
    let parts: Vec<BlockHandle> = match (table.regions.filter_tli, table.regions.filter) {
        (Some(list), _) => {
            let compression = table.metadata.index_block_compression;
            match read_block(file, list, BlockType::Index, compression) {
                Ok(list) => {
                    entries(&IndexBlock::new(list)).iter().map(BlockEntry::handle).collect()
                }
                // The list is in memory, so reads do without the one in the file.
                Err(Unread::Damaged(_)) => Vec::new(),
                Err(failed @ Unread::Failed(_)) => return Err(failed),
            }
        }
        (None, Some(whole)) => vec![whole],
        (None, None) => Vec::new(),
    };
    let mut damaged = Vec::new();
    for handle in parts {
        if !is_intact(file, handle, BlockType::Filter, CompressionType::None)? {
            let sound = open_filter(handle.size()).ok_or_else(|| {
                Unread::Damaged("a damaged part of the filter has an impossible length".to_owned())
            })?;
            damaged.push(DamagedBlock::Derived(*handle.offset(), sound));
        }
    }
    Ok(damaged)
}

/// A filter block of this size that excludes no key; `None` if there is none.
fn open_filter(size: u32) -> Option<Vec<u8>> {
    let of_bytes = |bytes: usize| Builder::with_bpk(bytes * 8, 1.0).build();
    let header = of_bytes(1).len() - 1;
    let bytes = (size as usize).checked_sub(Header::serialized_len() + header)?;
    let mut filter = of_bytes(bytes.max(1));
    filter[header..].fill(u8::MAX);
    let block = write_block(&filter, BlockType::Filter, CompressionType::None)?;
    (block.len() == size as usize).then_some(block)
}

pub(super) fn write_block(
    data: &[u8],
    kind: BlockType,
    compression: CompressionType,
) -> Option<Vec<u8>> {
    let mut block = Vec::with_capacity(Header::serialized_len() + data.len());
    Block::write_into(&mut block, data, kind, compression).ok()?;
    Some(block)
}

fn is_intact(
    file: &File,
    handle: BlockHandle,
    kind: BlockType,
    compression: CompressionType,
) -> Result<bool, Unread> {
    match read_block(file, handle, kind, compression) {
        Ok(_) => Ok(true),
        Err(Unread::Damaged(_)) => Ok(false),
        Err(failed @ Unread::Failed(_)) => Err(failed),
    }
}

pub(super) fn read_block(
    file: &File,
    handle: BlockHandle,
    kind: BlockType,
    compression: CompressionType,
) -> Result<Block, Unread> {
    verified(kind, || Block::from_file(file, handle, compression))
}

/// Reads the data block at an offset, without knowing its size.
fn next_block(file: &File, offset: u64, compression: CompressionType) -> Result<Block, Unread> {
    let mut reader = BufReader::new(file);
    reader.seek(SeekFrom::Start(offset)).map_err(Unread::of)?;
    verified(BlockType::Data, || Block::from_reader(&mut reader, compression))
}

fn verified(
    kind: BlockType,
    read: impl FnOnce() -> lsm_tree::Result<Block>,
) -> Result<Block, Unread> {
    match catch_unwind(AssertUnwindSafe(read)) {
        Ok(Ok(block)) if block.header.block_type == kind => Ok(block),
        Ok(Ok(_)) => Err(Unread::Damaged("it is of another kind".to_owned())),
        Ok(Err(lsm_tree::Error::Io(error))) => Err(Unread::of(error)),
        Ok(Err(error)) => Err(Unread::Damaged(format!("{error:?}"))),
        Err(_) => Err(Unread::Damaged("lsm-tree panicked".to_owned())),
    }
}
