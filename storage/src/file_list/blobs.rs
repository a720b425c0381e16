//! Blob files in the list, and the pointers to their values.
//!
//! A **blob file** contains only large (out-of-line) values, one after the other. A table file stores only a **pointer** to
//! each such value, so compactions do not copy the values (Lu et al., "WiscKey", 2016). The pointer has the checksum. So a read also
//! notices intact bytes of another value or of another file.
//!
//! ```text
//! pointer: u8 format | u64 number of the file | u64 offset | u32 stored bytes | u32 bytes of the value | u64 xxh3
//!          | only in format 2, for each page: u16 stored bytes | u32 xxh3 of these
//! ```
//!
//! Format 2 stores a value in **pages** of 4 KiB, so that a part of it can be read and verified alone.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};

const WHOLE_FORMAT: u8 = 1;
const PAGED_FORMAT: u8 = 2;
/// The bytes of a value in each of its pages but the last.
pub const PAGE_BYTES: usize = 4_096;
/// Maximum length of a value in a blob file, and so of the memory that a pointer makes a read allocate.
pub const BLOB_VALUE_BYTES_MAX: usize = 256 << 20;

/// What the list knows about a blob file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedBlob {
    /// The xxh3-128 of the whole file.
    pub checksum: u128,
    /// The length of the file.
    pub bytes: u64,
}

/// How many bytes of each blob file a table file points to.
///
/// A blob file may be named here although it has left the list: a mask has taken all its values while a job copied their pointers.
/// The table file does not count for the keys of these pointers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BlobShares {
    by_number: BTreeMap<u64, u64>,
    bytes: u64,
}

/// The place of a value in a blob file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pointer {
    /// The number of the blob file.
    pub number: u64,
    /// Where the stored bytes begin in the file.
    pub offset: u64,
    /// The length in the file. If this is less than `value_bytes`, the value or some pages are compressed with LZ4.
    pub stored_bytes: u32,
    /// The length of the value; at most [`BLOB_VALUE_BYTES_MAX`].
    pub value_bytes: u32,
    /// The xxh3-64 of the stored bytes. With pages: that of the value, seeded with its token as in its set.
    pub checksum: u64,
    /// The stored length and the checksum of each page; empty if the value is stored as a whole.
    pub pages: Vec<(u16, u32)>,
}

impl BlobShares {
    /// Counts further bytes of the blob file with this number.
    pub fn add(&mut self, number: u64, bytes: u64) {
        *self.by_number.entry(number).or_default() += bytes;
        self.bytes += bytes;
    }

    /// The bytes in each blob file, by its number.
    pub fn by_number(&self) -> &BTreeMap<u64, u64> {
        &self.by_number
    }

    /// The bytes in all blob files.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Pointer {
    /// Encodes the pointer. The checksum of its block protects it.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![if self.pages.is_empty() { WHOLE_FORMAT } else { PAGED_FORMAT }];
        out.put_u64_le(self.number);
        out.put_u64_le(self.offset);
        out.put_u32_le(self.stored_bytes);
        out.put_u32_le(self.value_bytes);
        out.put_u64_le(self.checksum);
        for (bytes, checksum) in &self.pages {
            out.put_u16_le(*bytes);
            out.put_u32_le(*checksum);
        }
        out
    }

    /// Decodes a pointer; `None` if the bytes are no pointer.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (&format, mut input) = bytes.split_first()?;
        let mut pointer = Self {
            number: input.try_get_u64_le().ok()?,
            offset: input.try_get_u64_le().ok()?,
            stored_bytes: input.try_get_u32_le().ok()?,
            value_bytes: input.try_get_u32_le().ok()?,
            checksum: input.try_get_u64_le().ok()?,
            pages: Vec::new(),
        };
        while !input.is_empty() {
            pointer.pages.push((input.try_get_u16_le().ok()?, input.try_get_u32_le().ok()?));
        }
        let paged_bytes: u64 = pointer.pages.iter().map(|(bytes, _)| u64::from(*bytes)).sum();
        let has_its_pages = match (format, pointer.pages.len()) {
            (WHOLE_FORMAT, 0) => true,
            (PAGED_FORMAT, count @ 1..) => {
                count == (pointer.value_bytes as usize).div_ceil(PAGE_BYTES)
                    && paged_bytes == u64::from(pointer.stored_bytes)
            }
            _ => false,
        };
        let is_sound = pointer.stored_bytes <= pointer.value_bytes
            && pointer.value_bytes as usize <= BLOB_VALUE_BYTES_MAX;
        (is_sound && has_its_pages).then_some(pointer)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_pointer_needs_all_its_pages(
            pages in prop::collection::vec((1..=4_096_u16, any::<u32>()), 1..9),
            place: prop::sample::Index,
            noise: u8,
        ) {
            let stored_bytes = pages.iter().map(|(bytes, _)| u32::from(*bytes)).sum();
            let value_bytes = (pages.len() * PAGE_BYTES) as u32;
            let pointer = Pointer { number: 1, offset: 2, stored_bytes, value_bytes, checksum: 3, pages };
            let mut bytes = pointer.encode();
            prop_assert_eq!(Pointer::decode(&bytes), Some(pointer));
            prop_assert_eq!(Pointer::decode(&bytes[..place.index(bytes.len())]), None);
            *place.get_mut(&mut bytes) ^= noise;
            crate::decoding::file_lists(&bytes);
        }

        #[test]
        fn a_pointer_reads_back_unless_it_is_cut_or_its_lengths_are_impossible(
            [number, offset, checksum] in any::<[u64; 3]>(),
            [stored_bytes, value_bytes] in prop::array::uniform2(0..1_u32 << 29),
            place in 0..33_usize,
            noise: u8,
        ) {
            let pointer = Pointer { number, offset, stored_bytes, value_bytes, checksum, pages: Vec::new() };
            let is_sound = stored_bytes <= value_bytes && value_bytes <= 1 << 28;
            let mut bytes = pointer.encode();
            prop_assert_eq!(Pointer::decode(&bytes), is_sound.then_some(pointer));
            prop_assert_eq!(Pointer::decode(&bytes[..place]), None);
            bytes[place] ^= noise;
            crate::decoding::file_lists(&bytes);
        }
    }

    #[test]
    fn a_pointer_has_not_changed_its_bytes() {
        let pointer = Pointer {
            number: 2,
            offset: 3,
            stored_bytes: 4,
            value_bytes: 5,
            checksum: 6,
            pages: Vec::new(),
        };
        let words = [2, 3, 4 | 5 << 32, 6].map(u64::to_le_bytes).concat();
        assert_eq!(pointer.encode(), [&[1], &words[..]].concat());
        let paged = Pointer { pages: vec![(4, 7)], ..pointer };
        assert_eq!(paged.encode(), [&[2], &words[..], &[4, 0, 7, 0, 0, 0]].concat());
    }
}
