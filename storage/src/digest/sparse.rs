//! An array of digests that stores only the blocks which were written.
//!
//! Each flush copies and encodes all arrays of a store. A small table fills few of its leaves, and a shard only those of its own range.

use std::ops::Range;

use super::LEAVES;

/// Number of digests that are allocated together.
const BLOCK: usize = 64;

/// A digest for each of the [`LEAVES`] leaves. An absent block is all zeros.
#[derive(Debug, Clone, Eq)]
pub(super) struct SparseDigests(Vec<Option<Box<[u64; BLOCK]>>>);

impl SparseDigests {
    pub(super) fn new() -> Self {
        Self(vec![None; LEAVES / BLOCK])
    }

    pub(super) fn get(&self, leaf: usize) -> u64 {
        self.0[leaf / BLOCK].as_ref().map_or(0, |block| block[leaf % BLOCK])
    }

    pub(super) fn get_mut(&mut self, leaf: usize) -> &mut u64 {
        &mut self.0[leaf / BLOCK].get_or_insert_with(|| Box::new([0; BLOCK]))[leaf % BLOCK]
    }

    /// The leaves of a range whose digests are not zero, ascending, each with its digest.
    pub(super) fn held(&self, range: Range<usize>) -> impl Iterator<Item = (usize, u64)> {
        let numbers = range.start / BLOCK..range.end.div_ceil(BLOCK);
        let blocks = numbers.filter_map(|number| Some((number * BLOCK, self.0[number].as_ref()?)));
        let leaves = blocks.flat_map(|(first, block)| (first..).zip(block.iter().copied()));
        leaves.filter(move |(leaf, digest)| *digest != 0 && range.contains(leaf))
    }

    /// Sets the digests of a range to zero.
    pub(super) fn clear(&mut self, range: Range<usize>) {
        for (leaf, _) in Vec::from_iter(self.held(range)) {
            *self.get_mut(leaf) = 0;
        }
    }
}

impl PartialEq for SparseDigests {
    /// A block whose digests have become zero again equals an absent one.
    fn eq(&self, other: &Self) -> bool {
        self.held(0..LEAVES).eq(other.held(0..LEAVES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_may_begin_and_end_inside_a_block() {
        let edges = [0, 1, BLOCK - 1, BLOCK, BLOCK + 1, 5 * BLOCK, LEAVES - 1];
        let all = edges.map(|leaf| (leaf, leaf as u64 + 1));
        let mut filled = SparseDigests::new();
        all.iter().for_each(|(leaf, digest)| *filled.get_mut(*leaf) = *digest);
        assert_eq!((filled.get(1), filled.get(2), filled.get(2 * BLOCK)), (2, 0, 0));
        for range in edges.iter().flat_map(|start| edges.map(|last| *start..last + 1)) {
            let (inside, outside): (Vec<_>, Vec<_>) =
                all.into_iter().partition(|(leaf, _)| range.contains(leaf));
            assert_eq!(Vec::from_iter(filled.held(range.clone())), inside, "{range:?}");
            let mut cleared = filled.clone();
            cleared.clear(range.clone());
            assert_eq!(Vec::from_iter(cleared.held(0..LEAVES)), outside, "{range:?}");
            assert_eq!(cleared == SparseDigests::new(), outside.is_empty(), "{range:?}");
        }
    }
}
