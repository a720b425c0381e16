//! Pinned indexes: the filter of a file, and a short form of its index, in memory.
//!
//! For a get, lsm-tree searches two encoded lists and three blocks of each file, and finds each block through its cache.
//! With a pinned index, a get searches two arrays of numbers, and reads one block. lsm-tree can pin indexes too, but reads
//! them when it opens a file, so that one damaged byte would cost all tables.
//!
//! A file without a pinned index is read through lsm-tree: if its index or filter is damaged, if it was not loaded yet, or
//! if the memory is used up. Filters get the memory first: a get asks the filter of each run, but the index of only one.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::{Block, BlockHandle, BlockOffset, DataBlock, IndexBlock};
use lsm_tree::{Cache, Checksum, CompressionType, DescriptorTable, InternalValue, SeqNo, Table};
use quoit_storage::layout::token_of;
use rustix::io::{ReadWriteFlags, preadv2};

use super::TablesOptions;
use super::blocks::{BlockEntry, entries, read_block};
use super::budget::lock;

/// Maximum number of blocks, or parts of a filter, that a get tries. The items of a large partition key have the same
/// prefix in more of them.
const CANDIDATES_MAX: usize = 2;
/// Maximum size of a block that a get with [`Reach::Memory`] takes from the system's page cache. A larger one takes long to verify.
const QUICK_BLOCK_BYTES_MAX: u32 = 64 << 10;
/// Number of blocks with small rows that are kept.
const RECENT_BLOCKS: usize = 31;
/// lsm-tree's number for these tables in its caches, which no other tables share.
const TREE: u64 = 0;

/// How far a get may go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// To the caches, with the system's page cache. The get fails if it would have to wait for the disk.
    Memory,
    Disk,
}

/// The filter and the index of one file.
pub(super) struct PinnedIndex {
    filters: Parts<FilterBlock>,
    /// `None` if the memory is only enough for the filter.
    blocks: Option<Parts<BlockHandle>>,
}

/// The parts of a file that have ascending ranges of keys.
struct Parts<T> {
    /// The prefix of the last key of each part.
    ends: Box<[u64]>,
    parts: Box<[T]>,
}

/// Reads data blocks, with the open files and the cache of lsm-tree.
pub(super) struct BlockReader {
    files: Arc<DescriptorTable>,
    cache: Arc<Cache>,
    /// The row cache takes keys and values up to this size. Their blocks are not cached.
    row_bytes_max: usize,
    /// The last of these blocks, with their files and offsets. A repair gets neighbouring keys, and would read a block for each.
    recent: [Mutex<Option<(u64, BlockOffset, Block)>>; RECENT_BLOCKS],
}

impl PinnedIndex {
    /// The memory that the list of a file's blocks takes.
    pub(super) fn blocks_bytes(table: &Table) -> u64 {
        table.metadata.data_block_count * (size_of::<u64>() + size_of::<BlockHandle>()) as u64
    }

    /// Reads the filter of a file, and perhaps the list of its blocks; `None` if a part of them cannot be read.
    pub(super) fn load(table: &Table, with_blocks: bool) -> Option<Self> {
        let file = File::open(&*table.path).ok()?;
        let list = |handle| {
            let compression = table.metadata.index_block_compression;
            let block = read_block(&file, handle, BlockType::Index, compression).ok()?;
            Some(entries(&IndexBlock::new(block)))
        };
        let end_of = |part: &BlockEntry| token_of(&part.last_key).0;
        let mut filters = Vec::new();
        for part in list(table.regions.filter_tli?)? {
            let block = read_block(&file, part.handle(), BlockType::Filter, CompressionType::None);
            filters.push((end_of(&part), FilterBlock::new(block.ok()?)));
        }
        if !with_blocks {
            return Some(Self { filters: Parts::new(filters), blocks: None });
        }
        let mut blocks = Vec::new();
        // Without parts, the list would name the data blocks themselves.
        table.regions.index?;
        for part in list(table.regions.tli)? {
            blocks.extend(list(part.handle())?.iter().map(|it| (end_of(it), it.handle())));
        }
        Some(Self { filters: Parts::new(filters), blocks: Some(Parts::new(blocks)) })
    }

    /// The newest version of a key in the file of this index. `hash` is that of lsm-tree's filters.
    pub(super) fn get(
        &self,
        table: &Table,
        reader: &BlockReader,
        (key, hash): (&[u8], u64),
        reach: Reach,
    ) -> lsm_tree::Result<Option<InternalValue>> {
        let prefix = token_of(key).0;
        let lacks = |filter: &FilterBlock| matches!(filter.maybe_contains_hash(hash), Ok(false));
        if self.filters.candidates(prefix).is_some_and(|filters| filters.iter().all(lacks)) {
            return Ok(None);
        }
        let candidates = self.blocks.as_ref().and_then(|blocks| blocks.candidates(prefix));
        let found = candidates.and_then(|it| reader.search(table, it, key, reach));
        // lsm-tree also reports the errors. It reads only the block of the key, which may be intact.
        found.map_or_else(|| reach.get(table, key, hash), Ok)
    }
}

impl Reach {
    /// Gets a key through lsm-tree, which may read the disk at any point.
    pub(super) fn get(
        self,
        table: &Table,
        key: &[u8],
        hash: u64,
    ) -> lsm_tree::Result<Option<InternalValue>> {
        match self {
            Self::Memory => Err(io::Error::from(io::ErrorKind::WouldBlock).into()),
            Self::Disk => table.get(key, SeqNo::MAX, hash),
        }
    }

    /// Reads a data block; `None` if it is out of reach or cannot be read.
    fn read(self, file: &File, handle: BlockHandle, compression: CompressionType) -> Option<Block> {
        if self == Self::Disk {
            return read_block(file, handle, BlockType::Data, compression).ok();
        }
        let size = Some(handle.size()).filter(|size| *size <= QUICK_BLOCK_BYTES_MAX)?;
        let mut bytes = vec![0; size as usize];
        let buffers = &mut [IoSliceMut::new(&mut bytes)];
        let length = preadv2(file, buffers, *handle.offset(), ReadWriteFlags::NOWAIT).ok()?;
        let block = Block::from_reader(&mut &bytes[..length], compression).ok();
        block.filter(|block| block.header.block_type == BlockType::Data)
    }
}

impl BlockReader {
    pub(super) fn new(options: &TablesOptions) -> Self {
        let cache_bytes = options.block_cache_bytes - options.pinned_bytes();
        Self {
            files: Arc::new(DescriptorTable::new(options.open_files_max)),
            cache: Arc::new(Cache::with_capacity_bytes(cache_bytes)),
            row_bytes_max: options.row_bytes_max(),
            recent: Default::default(),
        }
    }

    /// Opens a table's file. Reads its metadata, and the tops of its index and its filter.
    pub(super) fn open(&self, path: PathBuf) -> lsm_tree::Result<Table> {
        let (cache, files) = (self.cache.clone(), Some(self.files.clone()));
        // lsm-tree only keeps the checksum of the whole file. The file list has the real one.
        Table::recover(path, Checksum::from_raw(0), 0, TREE, cache, files, false, false)
    }

    /// Makes later readers of a table use its rewritten file, in which these blocks have changed.
    pub(super) fn renew(&self, table: &Table, blocks: Vec<(BlockOffset, Block)>) {
        let id = (TREE, table.id()).into();
        // Current readers may use both files: all other blocks have the same offsets.
        self.files.remove_for_table(&id);
        blocks.into_iter().for_each(|(offset, block)| self.cache.insert_block(id, offset, block));
    }

    /// Searches some blocks of a file for a key. `None` if the file is not open, or if a block cannot be read.
    fn search(
        &self,
        table: &Table,
        handles: &[BlockHandle],
        key: &[u8],
        reach: Reach,
    ) -> Option<Option<InternalValue>> {
        let id = (TREE, table.id()).into();
        let read = |handle: &BlockHandle| {
            let file = self.files.access_for_table(&id)?;
            reach.read(&file, *handle, table.metadata.data_block_compression)
        };
        for handle in handles {
            let recent = || lock(&self.recent[*handle.offset() as usize % RECENT_BLOCKS]);
            let cached = self.cache.get_block(id, handle.offset()).or_else(|| match &*recent() {
                Some((file, at, block)) if (*file, *at) == (table.id(), handle.offset()) => {
                    Some(block.clone())
                }
                _ => None,
            });
            let is_cached = cached.is_some();
            let block = DataBlock::new(cached.or_else(|| read(handle))?);
            let Some(found) = block.point_read(key, SeqNo::MAX) else { continue };
            if !is_cached && key.len() + found.value.len() > self.row_bytes_max {
                self.cache.insert_block(id, handle.offset(), block.inner);
            } else if !is_cached && reach == Reach::Disk && handle.size() <= QUICK_BLOCK_BYTES_MAX {
                *recent() = Some((table.id(), handle.offset(), block.inner));
            }
            return Some(Some(found));
        }
        Some(None)
    }
}

impl<T> Parts<T> {
    fn new(parts: Vec<(u64, T)>) -> Self {
        let (ends, parts): (Vec<u64>, Vec<T>) = parts.into_iter().unzip();
        Self { ends: ends.into(), parts: parts.into() }
    }

    /// The parts that may have keys with this prefix; `None` if they are more than [`CANDIDATES_MAX`].
    fn candidates(&self, prefix: u64) -> Option<&[T]> {
        let first = self.ends.partition_point(|end| *end < prefix);
        // The prefix may go on in the part behind each one that ends with it.
        let same = self.ends[first..].iter().take(CANDIDATES_MAX).filter(|end| **end == prefix);
        let range = first..(first + same.count() + 1).min(self.parts.len());
        (range.len() <= CANDIDATES_MAX).then(|| &self.parts[range])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_in_the_parts_that_end_with_it_and_in_the_next() {
        let parts = Parts::new([10, 20, 30, 30, 40].into_iter().zip(0..).collect());
        let candidates = [0, 10, 11, 20, 30, 40, 41].map(|prefix| parts.candidates(prefix));
        let expected: [Option<&[u8]>; 7] =
            [Some(&[0]), Some(&[0, 1]), Some(&[1]), Some(&[1, 2]), None, Some(&[4]), Some(&[])];
        assert_eq!(candidates, expected);
    }
}
