//! Pieces: their keys, and which of them show.
//!
//! A **region** is 4 MiB of a volume, and one partition. The sort key of a piece says all that is needed to lay it over the others,
//! so a list of keys describes a region.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use quoit_protocol::Key;

use crate::catalog::Point;

/// Offsets and lengths are multiples of this number.
pub const SECTOR_BYTES: u64 = 512;
/// The size of a region.
pub const REGION_BYTES: u64 = 4 << 20;
/// All sectors of a region.
pub(crate) const WHOLE: Sectors = 0..(REGION_BYTES / SECTOR_BYTES) as u16;
const SORT_KEY_BYTES: usize = 17;

/// Some sectors of a region.
pub(crate) type Sectors = Range<u16>;

/// The index of a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Region(pub(crate) u32);

/// An immutable write within a region. A greater piece hides a lesser one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Piece {
    pub(crate) point: Point,
    pub(crate) start: u16,
    pub(crate) end: u16,
    /// Whether the piece stands for zeros, and has an empty value.
    pub(crate) is_zeros: bool,
}

/// Adjacent sectors that show the same piece, or none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) sectors: Sectors,
    pub(crate) piece: Option<Piece>,
}

impl Region {
    pub(crate) fn of_key(key: &Key) -> Option<Self> {
        Some(Self(u32::from_be_bytes(key.partition[..].try_into().ok()?)))
    }

    pub(crate) fn partition(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }
}

impl Piece {
    /// Stands for the pieces that an accepted loss may have taken. It has no key.
    pub(crate) const LOST: Self = Self {
        point: Point { generation: 0, number: 0 },
        start: 0,
        end: WHOLE.end,
        is_zeros: false,
    };

    pub(crate) fn key(&self, region: Region) -> Key {
        let mut sort = Vec::with_capacity(SORT_KEY_BYTES);
        sort.put_u32(self.point.generation);
        sort.put_u64(self.point.number);
        sort.put_u16(self.start);
        sort.put_u16(self.end);
        sort.put_u8(self.is_zeros.into());
        Key { partition: region.partition(), sort: sort.into() }
    }

    /// Reverses [`Piece::key`].
    pub(crate) fn of_key(key: &Key) -> Option<(Region, Self)> {
        let region = Region::of_key(key)?;
        let mut sort = Some(&key.sort[..]).filter(|it| it.len() == SORT_KEY_BYTES)?;
        let point = Point { generation: sort.get_u32(), number: sort.get_u64() };
        let (start, end, kind) = (sort.get_u16(), sort.get_u16(), sort.get_u8());
        (start < end && end <= WHOLE.end && kind <= 1)
            .then_some((region, Self { point, start, end, is_zeros: kind == 1 }))
    }
}

impl Extent {
    /// The piece, unless the sectors are zeros.
    pub(crate) fn data(&self) -> Option<Piece> {
        self.piece.filter(|piece| !piece.is_zeros)
    }
}

pub(crate) fn bytes_of(sectors: &Sectors) -> usize {
    sectors.len() * SECTOR_BYTES as usize
}

/// Splits aligned bytes of a volume at each multiple of `step` sectors, which must divide a region.
pub(crate) fn split(bytes: Range<u64>, step: u16) -> Vec<(Region, Sectors)> {
    let (mut at, mut parts) = (bytes.start, Vec::new());
    while at < bytes.end {
        let end = (at + 1).next_multiple_of(u64::from(step) * SECTOR_BYTES).min(bytes.end);
        let [start, count] =
            [at % REGION_BYTES, end - at].map(|bytes| (bytes / SECTOR_BYTES) as u16);
        parts.push((Region((at / REGION_BYTES) as u32), start..start + count));
        at = end;
    }
    parts
}

/// What these sectors show, given the pieces in descending order. The extents ascend, and have no gaps.
pub(crate) fn resolve<'a>(
    sectors: Sectors,
    pieces: impl Iterator<Item = &'a Piece>,
) -> Vec<Extent> {
    let (mut gaps, mut extents) = (vec![sectors], Vec::new());
    for piece in pieces {
        let covered = gaps.partition_point(|gap| gap.end <= piece.start)
            ..gaps.partition_point(|gap| gap.start < piece.end);
        if covered.is_empty() {
            continue;
        }
        let left = [gaps[covered.start].start..piece.start, piece.end..gaps[covered.end - 1].end];
        let filled = gaps.splice(covered, left.into_iter().filter(|gap| !gap.is_empty()));
        extents.extend(filled.map(|gap| Extent {
            sectors: gap.start.max(piece.start)..gap.end.min(piece.end),
            piece: Some(*piece),
        }));
        if gaps.is_empty() {
            break;
        }
    }
    extents.extend(gaps.into_iter().map(|sectors| Extent { sectors, piece: None }));
    extents.sort_unstable_by_key(|extent| extent.sectors.start);
    extents
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_key_of_a_piece_has_fixed_bytes() {
        let piece = Piece {
            point: Point { generation: 2, number: 3 },
            start: 4,
            end: WHOLE.end,
            is_zeros: true,
        };
        let key = piece.key(Region(1));
        assert_eq!(
            [&key.partition[..], &key.sort].concat(),
            b"\0\0\0\x01\0\0\0\x02\0\0\0\0\0\0\0\x03\0\x04\x20\0\x01"
        );
        assert_eq!(Piece::of_key(&key), Some((Region(1), piece)));
        assert_eq!(Piece::of_key(&Key { sort: key.sort.slice(1..), ..key }), None);
    }

    #[test]
    fn bytes_are_split_at_blocks_and_regions() {
        let parts = split(REGION_BYTES - 512..REGION_BYTES + 2_560, 4);
        assert_eq!(parts, [(Region(0), 8_191..8_192), (Region(1), 0..4), (Region(1), 4..5)]);
    }

    proptest! {
        #[test]
        fn each_sector_shows_the_latest_piece_that_covers_it(spans in prop::collection::vec((0_u16..40, 1_u16..12), 0..12), from in 0_u16..30) {
            let piece = |(number, (start, count))| Piece { point: Point { generation: 1, number }, start, end: start + count, is_zeros: false };
            let pieces = Vec::from_iter((1..).zip(spans).map(piece));
            let latest = |sector| (sector, pieces.iter().rfind(|it| (it.start..it.end).contains(&sector)).copied());
            let shown = resolve(from..35, pieces.iter().rev()).into_iter().flat_map(|it| it.sectors.map(move |sector| (sector, it.piece)));
            prop_assert_eq!(Vec::from_iter(shown), Vec::from_iter((from..35).map(latest)));
        }
    }
}
