//! The encoding of the digests in a checkpoint.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_ring::{HybridTime, Placement, TableId};

use super::{
    BUCKET_BYTES, Bucket, Digests, GRID_BITS_MAX, GRID_BITS_MIN, Leaves, TableFigures, on_grid,
};

/// Size of a leaf in a checkpoint: its index and its digest.
const LEAF_BYTES: usize = 10;

impl Digests {
    /// Encodes the digests for a checkpoint. Leaves out zeros, so a small store has a small checkpoint.
    ///
    /// ```text
    /// u8 grid bits | u16 placements, for each:
    ///     u8 placement | u32 leaves, for each: u16 index, u64 digest without buckets
    ///     u32 leaves with buckets, for each: u16 index, u32 buckets, for each:
    ///         u64 end, u64 digest, u32 pairs
    /// u32 tables, for each: u32 id, u64 live, u64 tombstones, u64 bytes
    /// ```
    pub fn encode(&self) -> Bytes {
        let held: Vec<_> = self
            .leaves
            .iter()
            .map(|(n, leaves)| (*n, held_leaves(&leaves.permanent), leaves))
            .collect();
        let leaves_bytes = |(_, held, leaves): &(Placement, Vec<_>, &Leaves)| {
            9 + held.len() * LEAF_BYTES + leaves.buckets.len() * 6
        };
        let fixed = 7 + self.tables.len() * 28 + self.bucket_count * BUCKET_BYTES;
        let mut out = BytesMut::with_capacity(fixed + held.iter().map(leaves_bytes).sum::<usize>());
        out.put_u8(u8::try_from(self.grid_bits).expect("at most 63"));
        out.put_u16_le(u16::try_from(held.len()).expect("at most 256 placements"));
        for (placement, held, leaves) in held {
            out.put_u8(placement.to_byte());
            out.put_u32_le(u32::try_from(held.len()).expect("there are 2^16 leaves"));
            for (index, leaf) in held {
                out.put_u16_le(index);
                out.put_u64_le(leaf);
            }
            out.put_u32_le(u32::try_from(leaves.buckets.len()).expect("there are 2^16 leaves"));
            for (index, buckets) in &leaves.buckets {
                out.put_u16_le(*index);
                out.put_u32_le(u32::try_from(buckets.len()).expect("buckets are bounded"));
                for bucket in buckets {
                    out.put_u64_le(bucket.end.0);
                    out.put_u64_le(bucket.digest);
                    out.put_u32_le(bucket.pairs);
                }
            }
        }
        out.put_u32_le(u32::try_from(self.tables.len()).expect("table ids have 32 bits"));
        for (table, figures) in &self.tables {
            out.put_u32_le(table.0);
            out.put_u64_le(figures.live);
            out.put_u64_le(figures.tombstones);
            out.put_u64_le(figures.bytes);
        }
        out.freeze()
    }

    /// Decodes the digests of a checkpoint; `None` if they are damaged.
    pub fn decode(mut input: &[u8]) -> Option<Self> {
        let mut digests = Self { grid_bits: input.try_get_u8().ok()?.into(), ..Self::default() };
        if !(GRID_BITS_MIN..=GRID_BITS_MAX).contains(&digests.grid_bits) {
            return None;
        }
        for _ in 0..input.try_get_u16_le().ok()? {
            let placement = Placement::new(input.try_get_u8().ok()?);
            let leaves = digests.decode_leaves(&mut input)?;
            digests.leaves.insert(placement, leaves);
        }
        for _ in 0..input.try_get_u32_le().ok()? {
            let table = TableId(input.try_get_u32_le().ok()?);
            let figures = TableFigures {
                live: input.try_get_u64_le().ok()?,
                tombstones: input.try_get_u64_le().ok()?,
                bytes: input.try_get_u64_le().ok()?,
            };
            digests.tables.insert(table, figures);
        }
        input.is_empty().then_some(digests)
    }

    fn decode_leaves(&mut self, input: &mut &[u8]) -> Option<Leaves> {
        let mut leaves = Leaves::new();
        let count = input.try_get_u32_le().ok()? as usize;
        if input.len() / LEAF_BYTES < count {
            return None;
        }
        for _ in 0..count {
            let index = usize::from(input.get_u16_le());
            leaves.permanent[index] = input.get_u64_le();
        }
        for _ in 0..input.try_get_u32_le().ok()? {
            let index = input.try_get_u16_le().ok()?;
            let count = input.try_get_u32_le().ok()? as usize;
            if count == 0 || input.len() / BUCKET_BYTES < count {
                return None;
            }
            let buckets: Vec<Bucket> = (0..count)
                .map(|_| Bucket {
                    end: HybridTime(input.get_u64_le()),
                    digest: input.get_u64_le(),
                    pairs: input.get_u32_le(),
                })
                .collect();
            let is_right = |bucket: &Bucket| bucket.end == on_grid(bucket.end, self.grid_bits);
            if !buckets.is_sorted_by(|a, b| a.end < b.end) || !buckets.iter().all(is_right) {
                return None;
            }
            self.bucket_count += count;
            leaves.buckets.insert(index, buckets).is_none().then_some(())?;
        }
        Some(leaves)
    }
}

/// The leaves that are not zero, with their indices.
fn held_leaves(leaves: &[u64]) -> Vec<(u16, u64)> {
    let numbered = (0..=u16::MAX).zip(leaves.iter().copied());
    numbered.filter(|(_, leaf)| *leaf != 0).collect()
}
