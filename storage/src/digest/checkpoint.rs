//! The encoding of the digests in a checkpoint.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_ring::{HybridTime, Placement, TableId, VnodeCount};

use super::leaves::{Bucket, Leaves};
use super::separate::Separate;
use super::{
    BUCKET_BYTES, Digests, GRID_BITS_MAX, GRID_BITS_MIN, LEAVES, TableFigures, index_of, on_grid,
};
use crate::file_list::FamilyId;

/// Size of a leaf in a checkpoint: its index and its digest.
const LEAF_BYTES: usize = 10;
const COUNTED: u8 = 1;
const SHARED_BUCKETS: u8 = 2;
const MASKED_DUE: u8 = 4;

impl Digests {
    /// Encodes the digests for a checkpoint. Leaves out zeros, so a small store has a small checkpoint.
    ///
    /// ```text
    /// u8 grid bits | the shared leaves | u32 tables, for each: u32 id, figures
    /// to the end, for each separate table, ascending:
    ///     u32 id | u8 flags (1: counted, 2: has shared its buckets, 4: masked keys are due)
    ///     | unless counted: u16 length, the key at which the count goes on | its leaves
    ///     | u32 Q | u32 virtual nodes, for each: u32 index, figures
    ///
    /// leaves: u16 placements, for each:
    ///     u8 placement | u32 leaves, for each: u16 index, u64 digest without buckets
    ///     u32 leaves with buckets, for each: u16 index, u32 buckets, for each:
    ///         u64 end, u64 digest, u32 pairs
    /// figures: u64 live, u64 tombstones, u64 bytes
    /// ```
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(u8::try_from(self.grid_bits).expect("at most 63"));
        self.put_part(FamilyId::Shared, &mut out);
        put_figures(self.tables.iter().map(|(table, it)| (table.0, *it)).collect(), &mut out);
        for (table, separate) in &self.separate {
            out.put_u32_le(table.0);
            let flags = [
                (COUNTED, separate.counted_until.is_none()),
                (SHARED_BUCKETS, separate.has_shared_buckets),
                (MASKED_DUE, separate.has_masked_due),
            ];
            out.put_u8(flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).sum());
            if let Some(key) = &separate.counted_until {
                out.put_u16_le(u16::try_from(key.len()).expect("keys are bounded by their layout"));
                out.put_slice(key);
            }
            self.put_part(FamilyId::Table(*table), &mut out);
            out.put_u32_le(u32::try_from(separate.figures.len()).expect("it is Q"));
            let figures = (0..).zip(separate.figures.iter().copied());
            put_figures(
                figures.filter(|(_, it)| *it != TableFigures::default()).collect(),
                &mut out,
            );
        }
        out.freeze()
    }

    fn put_part(&self, id: FamilyId, out: &mut BytesMut) {
        let parts: Vec<_> = self.leaves.iter().filter(|((_, of), _)| *of == id).collect();
        out.put_u16_le(u16::try_from(parts.len()).expect("at most 256 placements"));
        for ((placement, _), leaves) in parts {
            let held = Vec::from_iter(leaves.permanent.held(0..LEAVES));
            out.reserve(held.len() * LEAF_BYTES + leaves.bucket_count() * BUCKET_BYTES);
            out.put_u8(placement.to_byte());
            out.put_u32_le(u32::try_from(held.len()).expect("there are 2^16 leaves"));
            for (leaf, digest) in held {
                out.put_u16_le(index_of(leaf));
                out.put_u64_le(digest);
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
    }

    /// Decodes the digests of a checkpoint; `None` if they are damaged.
    pub fn decode(mut input: &[u8]) -> Option<Self> {
        let input = &mut input;
        let mut digests = Self { grid_bits: input.try_get_u8().ok()?.into(), ..Self::default() };
        if !(GRID_BITS_MIN..=GRID_BITS_MAX).contains(&digests.grid_bits) {
            return None;
        }
        digests.decode_part(FamilyId::Shared, input)?;
        digests.tables =
            take_figures(input)?.into_iter().map(|(id, it)| (TableId(id), it)).collect();
        while !input.is_empty() {
            let table = TableId(input.try_get_u32_le().ok()?);
            let separate = digests.decode_separate(table, input)?;
            digests.separate.insert(table, separate).is_none().then_some(())?;
        }
        Some(digests)
    }

    fn decode_separate(&mut self, table: TableId, input: &mut &[u8]) -> Option<Separate> {
        let flags = input.try_get_u8().ok()?;
        (flags & !(COUNTED | SHARED_BUCKETS | MASKED_DUE) == 0).then_some(())?;
        let mut counted_until = None;
        if flags & COUNTED == 0 {
            let length = input.try_get_u16_le().ok()?;
            counted_until = Some(Bytes::copy_from_slice(input.split_off(..length.into())?));
        }
        self.decode_part(FamilyId::Table(table), input)?;
        let vnodes = VnodeCount::new(input.try_get_u32_le().ok()?).ok()?;
        let mut figures = vec![TableFigures::default(); vnodes.get() as usize];
        for (vnode, held) in take_figures(input)? {
            *figures.get_mut(vnode as usize)? = held;
        }
        Some(Separate {
            counted_until,
            figures,
            has_shared_buckets: flags & SHARED_BUCKETS != 0,
            has_masked_due: flags & MASKED_DUE != 0,
        })
    }

    fn decode_part(&mut self, id: FamilyId, input: &mut &[u8]) -> Option<()> {
        for _ in 0..input.try_get_u16_le().ok()? {
            let placement = Placement::new(input.try_get_u8().ok()?);
            let leaves = self.decode_leaves(input)?;
            self.leaves.insert((placement, id), leaves).is_none().then_some(())?;
        }
        Some(())
    }

    fn decode_leaves(&mut self, input: &mut &[u8]) -> Option<Leaves> {
        let mut leaves = Leaves::new();
        let count = input.try_get_u32_le().ok()? as usize;
        if input.len() / LEAF_BYTES < count {
            return None;
        }
        for _ in 0..count {
            let index = usize::from(input.get_u16_le());
            *leaves.permanent.get_mut(index) = input.get_u64_le();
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

fn put_figures(numbered: Vec<(u32, TableFigures)>, out: &mut BytesMut) {
    out.put_u32_le(u32::try_from(numbered.len()).expect("the numbers have 32 bits"));
    for (number, figures) in numbered {
        out.put_u32_le(number);
        out.put_u64_le(figures.live);
        out.put_u64_le(figures.tombstones);
        out.put_u64_le(figures.bytes);
    }
}

fn take_figures(input: &mut &[u8]) -> Option<Vec<(u32, TableFigures)>> {
    let take = |input: &mut &[u8]| {
        let number = input.try_get_u32_le().ok()?;
        let [live, tombstones, bytes] = [(); 3].map(|()| input.try_get_u64_le().ok());
        Some((number, TableFigures { live: live?, tombstones: tombstones?, bytes: bytes? }))
    };
    (0..input.try_get_u32_le().ok()?).map(|_| take(input)).collect()
}
