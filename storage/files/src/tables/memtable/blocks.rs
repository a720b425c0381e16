//! The blocks of memory that hold the keys and values of memtables, and their reuse.
//!
//! A flush frees a whole memtable at once, and the next memtable needs as much again. An allocator either returns this
//! memory to the operating system, which must clear it again, or keeps it beside the memory that is in use. So the
//! blocks of a flushed memtable wait here for the next one.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::BytesMut;

/// Size of a block.
const BLOCK_BYTES: usize = 1 << 20;

/// The blocks of one memtable. They become spares when this is dropped.
#[derive(Default)]
pub(super) struct Blocks {
    /// The unused rest of each block, the newest last. Entries own the other parts.
    rests: Vec<BytesMut>,
    /// Shared by all memtables of the tables. At most as many blocks as the last dropped memtable had.
    spares: Arc<Mutex<Vec<BytesMut>>>,
}

impl Blocks {
    /// No blocks yet, for the memtable after this one.
    pub(super) fn next(&self) -> Self {
        Self { rests: Vec::new(), spares: self.spares.clone() }
    }

    /// The unused rest of a block, with room for `bytes`.
    pub(super) fn with_room(&mut self, bytes: usize) -> &mut BytesMut {
        if self.rests.last().is_none_or(|rest| rest.capacity() < bytes) {
            let block = self.take_spare().unwrap_or_else(|| BytesMut::with_capacity(BLOCK_BYTES));
            self.rests.push(block);
        }
        self.rests.last_mut().expect("a block was added if there was none")
    }

    /// Skips blocks whose entries a scan still reads. The scan frees those.
    fn take_spare(&self) -> Option<BytesMut> {
        let mut spares = self.spares();
        std::iter::from_fn(|| spares.pop())
            .find_map(|mut rest| rest.try_reclaim(BLOCK_BYTES).then_some(rest))
    }

    fn spares(&self) -> MutexGuard<'_, Vec<BytesMut>> {
        self.spares.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Blocks {
    fn drop(&mut self) {
        let rests = mem::take(&mut self.rests);
        let unused = mem::replace(&mut *self.spares(), rests);
        // Freed after the lock, which the writer needs.
        drop(unused);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    /// Takes most of a block.
    fn fill(blocks: &mut Blocks, byte: u8) -> Bytes {
        let block = blocks.with_room(BLOCK_BYTES - 1);
        block.resize(BLOCK_BYTES - 1, byte);
        block.split().freeze()
    }

    #[test]
    fn the_next_memtable_gets_the_blocks_that_nobody_reads_any_more() {
        let mut flushed = Blocks::default();
        let mut next = flushed.next();
        let (free, read) = (fill(&mut flushed, 1).as_ptr(), fill(&mut flushed, 2));
        drop(flushed);
        assert_eq!(next.spares().len(), 2);
        assert_eq!(fill(&mut next, 3).as_ptr(), free);
        assert!(next.spares().is_empty());
        fill(&mut next, 4);
        assert!(read.iter().all(|byte| *byte == 2));
    }

    #[test]
    fn only_the_blocks_of_one_memtable_are_kept() {
        let active = Blocks::default();
        let mut flushed = [active.next(), active.next()];
        for blocks in &mut flushed {
            (0..3).for_each(|byte| drop(fill(blocks, byte)));
        }
        drop(flushed);
        assert_eq!(active.spares().len(), 3);
    }
}
