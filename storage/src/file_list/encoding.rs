//! The bytes of a file list. Numbers are little-endian.
//!
//! ```text
//! list:   "QTFILES" | u8 format | u64 generation | u64 sequence | u64 sequence of the last mask
//!         | the shared family | u32 count, tables | [u32 count, blob files] | u64 xxh3
//! table:  u32 id | the border from which on the shared family has entries of it | family
//! family: u64 newest age | u32 count, files | u32 count, runs
//! file:   u64 number | u128 checksum | u64 bytes | u64 bytes of a block | first border | last border
//!         | [u32 count, shares]
//! share:  u64 number of a blob file | u64 bytes
//! blob file: u64 number | u128 checksum | u64 bytes
//! run:    u64 age | u32 count, pieces
//! piece:  u64 number of its file | two borders
//! border: u32 length | key; or 2^32 - 1 for the end
//! ```
//!
//! A list in which the parts in brackets would all be empty lacks them, and has format 1. Formats 2 and 3 are alike, but only the files of
//! format 3 may have [pointers](super::Pointer) with pages.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use quoit_ring::TableId;
use xxhash_rust::xxh3::xxh3_64;

use super::{BlobShares, Border, Family, FamilyId, FileList, ListedBlob, ListedFile, Piece, Run};
use crate::engine::Sequence;

const MAGIC: &[u8; 7] = b"QTFILES";
const FORMAT_WITHOUT_BLOBS: u8 = 1;
const FORMAT_WITHOUT_PAGES: u8 = 2;
const FORMAT: u8 = 3;
const END: u32 = u32::MAX;
/// No counter of a real list reaches this. Below it, no computation with a counter overflows.
const COUNTER_LIMIT: u64 = 1 << 60;
/// The same for the size of a file, of which a list has fewer than 2^24.
const BYTES_LIMIT: u64 = 1 << 40;

/// Why bytes are no file list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// The bytes are damaged. Use another copy.
    #[error("the file list is damaged")]
    Damaged,
    /// A newer program wrote the list. Use that program.
    #[error("the file list has format {0}, and this program knows {FORMAT}")]
    Newer(u8),
}

impl FileList {
    /// Encodes the list, with a checksum.
    pub fn encode(&self) -> Vec<u8> {
        let format = self.format();
        let mut out = [&MAGIC[..], &[format]].concat();
        for counter in [self.generation, self.sequence.0, self.masked.0] {
            out.put_u64_le(counter);
        }
        put_family(self.shared(), format, &mut out);
        out.put_u32_le(self.families.len() as u32 - 1);
        for (id, family) in &self.families {
            if let FamilyId::Table(table) = id {
                out.put_u32_le(table.0);
                put_borders([&family.shared_from], &mut out);
                put_family(family, format, &mut out);
            }
        }
        if format != FORMAT_WITHOUT_BLOBS {
            out.put_u32_le(self.blobs.len() as u32);
            for (number, blob) in self.blobs() {
                out.put_u64_le(*number);
                out.put_u128_le(blob.checksum);
                out.put_u64_le(blob.bytes);
            }
        }
        out.put_u64_le(xxh3_64(&out));
        out
    }

    /// Decodes a list.
    ///
    /// # Errors
    /// [`ListError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, ListError> {
        let (content, checksum) = bytes.split_last_chunk().ok_or(ListError::Damaged)?;
        let is_intact = xxh3_64(content) == u64::from_le_bytes(*checksum);
        match content.strip_prefix(MAGIC).filter(|_| is_intact) {
            Some([format @ FORMAT_WITHOUT_BLOBS..=FORMAT, input @ ..]) => {
                take_list(input, *format).ok_or(ListError::Damaged)
            }
            Some([format, ..]) if *format > FORMAT => Err(ListError::Newer(*format)),
            Some(_) | None => Err(ListError::Damaged),
        }
    }

    fn format(&self) -> u8 {
        let mut pieces = self.families.values().flat_map(Family::pieces);
        let has_shares = pieces.any(|piece| !piece.file.blobs.by_number().is_empty());
        if !has_shares && self.blobs.is_empty() {
            FORMAT_WITHOUT_BLOBS
        } else if self.has_only_old_blobs {
            FORMAT_WITHOUT_PAGES
        } else {
            FORMAT
        }
    }
}

fn put_family(family: &Family, format: u8, out: &mut Vec<u8>) {
    out.put_u64_le(family.newest_age);
    let files = family.files();
    out.put_u32_le(files.len() as u32);
    for file in files.values() {
        out.put_u64_le(file.number);
        out.put_u128_le(file.checksum);
        out.put_u64_le(file.bytes);
        out.put_u64_le(file.block_bytes);
        put_borders([&file.first, &file.last], out);
        if format != FORMAT_WITHOUT_BLOBS {
            out.put_u32_le(file.blobs.by_number().len() as u32);
            for (number, bytes) in file.blobs.by_number() {
                out.put_u64_le(*number);
                out.put_u64_le(*bytes);
            }
        }
    }
    out.put_u32_le(family.runs.len() as u32);
    for run in &family.runs {
        out.put_u64_le(run.age);
        out.put_u32_le(run.pieces.len() as u32);
        for Piece { file, range } in &run.pieces {
            out.put_u64_le(file.number);
            put_borders([&range.start, &range.end], out);
        }
    }
}

fn put_borders<const N: usize>(borders: [&Border; N], out: &mut Vec<u8>) {
    for key in borders.map(Border::key) {
        out.put_u32_le(key.map_or(END, |key| key.len() as u32));
        out.put_slice(key.map_or(&[], |key| key));
    }
}

fn take_list(mut input: &[u8], format: u8) -> Option<FileList> {
    let input = &mut input;
    let generation = take_below(input, COUNTER_LIMIT)?;
    let sequence = Sequence(take_below(input, COUNTER_LIMIT)?);
    let masked = Sequence(take_below(input, COUNTER_LIMIT)?);
    let mut families = vec![(FamilyId::Shared, take_family(input, Border::END, format)?)];
    families.extend(take_many(input, |input| {
        let (table, shared_from) = (TableId(input.try_get_u32_le().ok()?), take_border(input)?);
        Some((FamilyId::Table(table), take_family(input, shared_from, format)?))
    })?);
    let is_ascending = families.is_sorted_by(|one, next| one.0 < next.0);
    let file_count: usize = families.iter().map(|(_, family)| family.files().len()).sum();
    let blobs = Arc::new(take_by_blob(input, format, |input| {
        let checksum = input.try_get_u128_le().ok()?;
        Some(ListedBlob { checksum, bytes: take_below(input, BYTES_LIMIT)? })
    })?);
    let list = FileList {
        generation,
        sequence,
        masked,
        families: families.into_iter().collect(),
        blobs,
        has_only_old_blobs: format == FORMAT_WITHOUT_PAGES,
    };
    let are_numbers_unique = list.checksums().len() == file_count + list.blobs.len();
    (input.is_empty() && is_ascending && are_numbers_unique && list.format() == format)
        .then_some(list)
}

fn take_family(input: &mut &[u8], shared_from: Border, format: u8) -> Option<Family> {
    let newest_age = take_below(input, COUNTER_LIMIT)?;
    let files = take_many(input, |input| take_file(input, format))?;
    files.is_sorted_by(|one, next| one.number < next.number).then_some(())?;
    let files: BTreeMap<_, _> = files.into_iter().map(|it| (it.number, Arc::new(it))).collect();
    let runs = take_many(input, |input| take_run(input, &files).map(Arc::new))?;
    let family = Family { shared_from, newest_age, runs };
    let is_sound = family.runs.is_sorted_by(|one, next| one.age < next.age)
        && family.runs.last().is_none_or(|run| run.age <= newest_age)
        && family.files().len() == files.len();
    is_sound.then_some(family)
}

fn take_file(input: &mut &[u8], format: u8) -> Option<ListedFile> {
    let mut file = ListedFile {
        number: take_below(input, COUNTER_LIMIT)?,
        checksum: input.try_get_u128_le().ok()?,
        bytes: take_below(input, BYTES_LIMIT)?,
        block_bytes: take_below(input, BYTES_LIMIT)?,
        first: take_border(input)?,
        last: take_border(input)?,
        blobs: BlobShares::default(),
    };
    for (number, bytes) in take_by_blob(input, format, |input| take_below(input, BYTES_LIMIT))? {
        file.blobs.add(number, bytes);
    }
    (file.first <= file.last && file.last < Border::END).then_some(file)
}

/// Takes ascending numbers of blob files, each with an item.
fn take_by_blob<T>(
    input: &mut &[u8],
    format: u8,
    take: impl Fn(&mut &[u8]) -> Option<T>,
) -> Option<BTreeMap<u64, T>> {
    if format == FORMAT_WITHOUT_BLOBS {
        return Some(BTreeMap::new());
    }
    let items = take_many(input, |input| Some((take_below(input, COUNTER_LIMIT)?, take(input)?)))?;
    items.is_sorted_by(|one, next| one.0 < next.0).then(|| items.into_iter().collect())
}

fn take_run(input: &mut &[u8], files: &BTreeMap<u64, Arc<ListedFile>>) -> Option<Run> {
    let age = input.try_get_u64_le().ok()?;
    let pieces = take_many(input, |input| {
        let file = files.get(&input.try_get_u64_le().ok()?)?.clone();
        let range = take_border(input)?..take_border(input)?;
        (range.start < range.end).then_some(Piece { file, range })
    })?;
    let is_ascending = pieces.is_sorted_by(|one, next| one.range.end <= next.range.start);
    (is_ascending && !pieces.is_empty()).then_some(Run { age, pieces })
}

fn take_border(input: &mut &[u8]) -> Option<Border> {
    match input.try_get_u32_le().ok()? {
        END => Some(Border::END),
        length => input.split_off(..length as usize).map(Border::before),
    }
}

fn take_below(input: &mut &[u8], limit: u64) -> Option<u64> {
    input.try_get_u64_le().ok().filter(|number| *number < limit)
}

fn take_many<T>(input: &mut &[u8], take: impl Fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    (0..input.try_get_u32_le().ok()?).map(|_| take(input)).collect()
}
