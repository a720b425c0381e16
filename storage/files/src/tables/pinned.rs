//! Pinned indexes: the filter of a file, and a short form of its index, in memory.
//!
//! For a get, lsm-tree searches two encoded lists and three blocks of each file, and finds each block through its cache.
//! With a pinned index, a get searches two arrays of numbers, and reads one block. lsm-tree can pin indexes too, but reads
//! them when it opens the tree, so that one damaged byte would cost all tables.
//!
//! A file without a pinned index is read through lsm-tree: if its index or filter is damaged, if it was not loaded yet, or
//! if the memory is used up.

use std::fs::File;
use std::sync::Arc;

use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::{Block, BlockHandle, BlockOffset, DataBlock, IndexBlock};
use lsm_tree::{CompressionType, DescriptorTable, InternalValue, SeqNo, Table};

use super::blocks::{BlockEntry, entries, read_block};
use super::memtable::prefix_of;

/// Maximum number of blocks, or parts of a filter, that a get tries. The items of a large partition key have the same
/// prefix in more of them.
const CANDIDATES_MAX: usize = 2;
/// Maximum size of a block that is read without the cache of blocks. Its rows are small enough for the row cache.
const UNCACHED_BYTES_MAX: u32 = 9 << 10;

/// The filter and the index of one file.
pub(super) struct PinnedIndex {
    filters: Parts<FilterBlock>,
    blocks: Parts<BlockHandle>,
}

/// The parts of a file that have ascending ranges of keys.
struct Parts<T> {
    /// The prefix of the last key of each part.
    ends: Box<[u64]>,
    parts: Box<[T]>,
}

/// The files that lsm-tree has open.
pub(super) struct OpenFiles {
    pub(super) tree: u64,
    pub(super) files: Option<Arc<DescriptorTable>>,
}

impl PinnedIndex {
    /// The memory that the index of a file takes, approximately.
    pub(super) fn bytes_of(table: &Table) -> u64 {
        let per_block = (size_of::<u64>() + size_of::<BlockHandle>()) as u64;
        u64::from(table.filter_size()) + table.metadata.data_block_count * per_block
    }

    /// Reads the filter and the index of a file; `None` if a part of them cannot be read.
    pub(super) fn load(table: &Table) -> Option<Self> {
        let file = File::open(&*table.path).ok()?;
        let list = |handle| {
            let compression = table.metadata.index_block_compression;
            let block = read_block(&file, handle, BlockType::Index, compression).ok()?;
            Some(entries(&IndexBlock::new(block)))
        };
        let end_of = |part: &BlockEntry| prefix_of(&part.last_key);
        let mut filters = Vec::new();
        for part in list(table.regions.filter_tli?)? {
            let block =
                read_block(&file, handle_of(&part), BlockType::Filter, CompressionType::None);
            filters.push((end_of(&part), FilterBlock::new(block.ok()?)));
        }
        let mut blocks = Vec::new();
        // Without parts, the list would name the data blocks themselves.
        table.regions.index?;
        for part in list(table.regions.tli)? {
            blocks.extend(list(handle_of(&part))?.iter().map(|it| (end_of(it), handle_of(it))));
        }
        Some(Self { filters: Parts::new(filters), blocks: Parts::new(blocks) })
    }

    /// The newest version of a key in the file of this index. `hash` is that of lsm-tree's filters.
    pub(super) fn get(
        &self,
        table: &Table,
        open: &OpenFiles,
        key: &[u8],
        hash: u64,
    ) -> lsm_tree::Result<Option<InternalValue>> {
        let prefix = prefix_of(key);
        let lacks = |filter: &FilterBlock| matches!(filter.maybe_contains_hash(hash), Ok(false));
        if self.filters.candidates(prefix).is_some_and(|filters| filters.iter().all(lacks)) {
            return Ok(None);
        }
        let are_small = |all: &&[BlockHandle]| all.iter().all(|it| it.size() <= UNCACHED_BYTES_MAX);
        let handles = self.blocks.candidates(prefix).filter(are_small);
        let id = (open.tree, table.id()).into();
        let file = open.files.as_ref().and_then(|files| files.access_for_table(&id));
        let Some((handles, file)) = handles.zip(file) else {
            return table.get(key, SeqNo::MAX, hash);
        };
        for handle in handles {
            let block = Block::from_file(&file, *handle, table.metadata.data_block_compression)?;
            if block.header.block_type != BlockType::Data {
                return Err(lsm_tree::Error::InvalidHeader("Block"));
            }
            if let Some(found) = DataBlock::new(block).point_read(key, SeqNo::MAX) {
                return Ok(Some(found));
            }
        }
        Ok(None)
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

fn handle_of(entry: &BlockEntry) -> BlockHandle {
    BlockHandle::new(BlockOffset(entry.offset), entry.size)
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
