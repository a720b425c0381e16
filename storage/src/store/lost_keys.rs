//! The ranges of keys that a distrusted virtual node may have lost, if they are known.
//!
//! The index of a table file tells between which keys a damaged block lies, so a block that is given up (see `loss`)
//! costs one range of keys. Tables with several replicas do not need to know the range: the other replicas refill
//! the whole virtual node. Nobody can refill tables with N = 1. Their keys in the range are refused until an operator
//! accepts the loss, and their other keys in the virtual node are served as before.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_ring::Placement;

/// The placement of tables that no other replica can refill.
pub(super) const UNREPLICATED: Placement = Placement::new(1);

/// Maximum size of all encoded ranges together, because every checkpoint contains them. A virtual node whose ranges
/// do not fit is distrusted as a whole.
pub(super) const RANGES_BYTES_MAX: usize = 256 << 10;

/// Ranges of stored keys: ascending, none of them empty, with keys between one and the next.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct KeyRanges(Vec<Range<Bytes>>);

impl KeyRanges {
    /// Sorts ranges, joins those that overlap or touch, and drops empty ones.
    pub(super) fn of(ranges: impl IntoIterator<Item = Range<Bytes>>) -> Self {
        let bounds = ranges.into_iter().map(|range| (range.start, range.end));
        let mut bounds: Vec<(Bytes, Bytes)> = bounds.filter(|(start, end)| start < end).collect();
        bounds.sort_unstable();
        let mut joined: Vec<Range<Bytes>> = Vec::new();
        for (start, end) in bounds {
            match joined.last_mut() {
                Some(last) if start <= last.end => {
                    last.end = std::mem::take(&mut last.end).max(end);
                }
                Some(_) | None => joined.push(start..end),
            }
        }
        Self(joined)
    }

    /// The parts of some ranges that lie between `first` (included) and `end` (excluded).
    pub(super) fn within(ranges: &[Range<Bytes>], first: &Bytes, end: Option<&Bytes>) -> Self {
        Self::of(ranges.iter().map(|range| {
            let to = end.map_or(&range.end, |end| end.min(&range.end));
            range.start.clone().max(first.clone())..to.clone()
        }))
    }

    /// The keys of both.
    pub(super) fn and(self, other: Self) -> Self {
        Self::of(self.0.into_iter().chain(other.0))
    }

    pub(super) fn as_slice(&self) -> &[Range<Bytes>] {
        &self.0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contain(&self, key: &[u8]) -> bool {
        self.0.iter().any(|range| range.start[..] <= *key && *key < range.end[..])
    }

    /// Whether any key from `from` (included) up to `to` (excluded; to the end where `None`) may be in a range.
    pub(super) fn overlap(&self, from: &[u8], to: Option<&[u8]>) -> bool {
        let is_before_end = |range: &Range<Bytes>| to.is_none_or(|to| range.start[..] < *to);
        self.0.iter().any(|range| *from < range.end[..] && is_before_end(range))
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        let of_range = |range: &Range<Bytes>| 8 + range.start.len() + range.end.len();
        4 + self.0.iter().map(of_range).sum::<usize>()
    }

    /// ```text
    /// u32 ranges, for each: u32 length | its first key | u32 length | its end (excluded)
    /// ```
    pub(super) fn encode_into(&self, out: &mut BytesMut) {
        let length =
            |length: usize| u32::try_from(length).expect("all ranges together are bounded");
        out.put_u32_le(length(self.0.len()));
        for bound in self.0.iter().flat_map(|range| [&range.start, &range.end]) {
            out.put_u32_le(length(bound.len()));
            out.put_slice(bound);
        }
    }

    /// Reads what [`KeyRanges::encode_into`] wrote; `None` for any other bytes, and for no ranges at all.
    pub(super) fn decode(input: &mut &[u8]) -> Option<Self> {
        let mut ranges = Vec::new();
        for _ in 0..input.try_get_u32_le().ok()? {
            let start = take_key(input)?;
            ranges.push(start..take_key(input)?);
        }
        let decoded = Self::of(ranges.iter().cloned());
        (!ranges.is_empty() && decoded.0 == ranges).then_some(decoded)
    }
}

fn take_key(input: &mut &[u8]) -> Option<Bytes> {
    let length = input.try_get_u32_le().ok()? as usize;
    let (key, rest) = input.split_at_checked(length)?;
    *input = rest;
    Some(Bytes::copy_from_slice(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: &'static str, end: &'static str) -> Range<Bytes> {
        Bytes::from_static(start.as_bytes())..Bytes::from_static(end.as_bytes())
    }

    #[test]
    fn adjacent_and_overlapping_ranges_are_merged() {
        let ranges =
            KeyRanges::of([range("m", "p"), range("a", "c"), range("x", "x"), range("c", "d")]);
        assert_eq!(ranges, KeyRanges(vec![range("a", "d"), range("m", "p")]));
        let inside = KeyRanges::of([range("a", "z"), range("b", "c")]);
        assert_eq!(inside, KeyRanges(vec![range("a", "z")]));
    }

    #[test]
    fn only_the_part_of_a_range_inside_the_virtual_node_is_added() {
        let (first, end) = (Bytes::from_static(b"f"), Bytes::from_static(b"k"));
        let lost = [range("a", "b"), range("c", "g"), range("i", "z")];
        let within = KeyRanges::within(&lost, &first, Some(&end));
        assert_eq!(within, KeyRanges(vec![range("f", "g"), range("i", "k")]));
        let last = KeyRanges::within(&lost, &first, None);
        assert_eq!(last, KeyRanges(vec![range("f", "g"), range("i", "z")]));
        assert!(KeyRanges::within(&lost[..1], &first, None).is_empty());
    }

    #[test]
    fn a_range_has_its_first_key_and_not_its_end() {
        let ranges = KeyRanges::of([range("b", "d"), range("m", "p")]);
        let contained =
            ["a", "b", "c", "d", "l", "m", "p"].map(|key| ranges.contain(key.as_bytes()));
        assert_eq!(contained, [false, true, true, false, false, true, false]);
        let overlaps =
            |from: &str, to: Option<&str>| ranges.overlap(from.as_bytes(), to.map(str::as_bytes));
        assert!(overlaps("a", None) && overlaps("c", Some("e")) && overlaps("a", Some("z")));
        assert!(!overlaps("a", Some("b")) && !overlaps("d", Some("m")) && !overlaps("p", None));
    }

    #[test]
    fn ranges_read_back_and_any_other_bytes_are_refused() {
        let (ranges, mut out) =
            (KeyRanges::of([range("c", "d"), range("x", "yz")]), BytesMut::new());
        ranges.encode_into(&mut out);
        #[rustfmt::skip]
        let golden = [
            2, 0, 0, 0, 1, 0, 0, 0, b'c', 1, 0, 0, 0, b'd', 1, 0, 0, 0, b'x', 2, 0, 0, 0, b'y', b'z',
        ];
        assert_eq!((&out[..], ranges.encoded_bytes()), (&golden[..], golden.len()));
        assert_eq!(KeyRanges::decode(&mut &golden[..]), Some(ranges));
        for length in 0..golden.len() {
            assert_eq!(KeyRanges::decode(&mut &golden[..length]), None);
        }
        // No ranges, a key of 4 GiB, and a range that ends before it begins.
        for (at, wrong) in [(0, 0), (7, 255), (8, b'e')] {
            let mut damaged = golden;
            damaged[at] = wrong;
            assert_eq!(KeyRanges::decode(&mut &damaged[..]), None, "byte {at}");
        }
    }
}
