//! The stored form of one value in a blob file: in pages or as a whole, compressed or not.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use quoit_storage::file_list::{PAGE_BYTES, Pointer};
use quoit_storage::layout::token_of;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Bytes are stored compressed if that saves their length divided by this.
const SAVING_DIVISOR: usize = 8;
/// Maximum length of a value with pages. Chunks of objects and pieces of volumes are shorter, and nobody reads parts of other values.
const PAGED_BYTES_MAX: usize = 2 << 20;
/// One in this many pages is compressed to see whether that is worth it.
const SAMPLE_STEP: usize = 16;

/// The bytes to store for a value, and their pointer, which lacks the file and the offset.
pub(super) type Packed<'a> = (Cow<'a, [u8]>, Pointer);

pub(super) fn pack<'a>(key: &[u8], value: &'a [u8], compresses: bool) -> Packed<'a> {
    if value.len() > PAGED_BYTES_MAX {
        return pack_whole(value, compresses);
    }
    let compresses = compresses && seems_compressible(value);
    let shorten = |page| if compresses { shortened(page) } else { Cow::Borrowed(page) };
    let stored: Vec<Cow<'_, [u8]>> = value.chunks(PAGE_BYTES).map(shorten).collect();
    let pages = stored.iter().map(|page| (page.len() as u16, xxh3_64(page) as u32)).collect();
    // If this is the client's checksum, the pages were made from intact bytes.
    let checksum = xxh3_64_with_seed(value, token_of(key).0);
    packed(if compresses { stored.concat().into() } else { value.into() }, value, checksum, pages)
}

/// Packs a value for an evacuation, which has room only for its present size.
pub(super) fn repack<'a>(
    key: &[u8],
    value: &'a [u8],
    present: &Pointer,
    compresses: bool,
) -> Packed<'a> {
    let was_compressed = present.stored_bytes < present.value_bytes;
    if was_compressed && present.pages.is_empty() {
        pack_whole(value, true)
    } else {
        pack(key, value, compresses || was_compressed)
    }
}

fn pack_whole(value: &[u8], compresses: bool) -> Packed<'_> {
    let stored = if compresses { shortened(value) } else { value.into() };
    let checksum = xxh3_64(&stored);
    packed(stored, value, checksum, Vec::new())
}

fn packed<'a>(
    stored: Cow<'a, [u8]>,
    value: &[u8],
    checksum: u64,
    pages: Vec<(u16, u32)>,
) -> Packed<'a> {
    let stored_bytes = stored.len() as u32;
    let value_bytes = value.len() as u32;
    (stored, Pointer { number: 0, offset: 0, stored_bytes, value_bytes, checksum, pages })
}

pub(super) fn seems_compressible(value: &[u8]) -> bool {
    value.chunks(PAGE_BYTES).step_by(SAMPLE_STEP).any(|page| shortened(page).len() < page.len())
}

fn shortened(bytes: &[u8]) -> Cow<'_, [u8]> {
    let compressed = lz4_flex::compress(bytes);
    let saves = compressed.len() < bytes.len() - bytes.len() / SAVING_DIVISOR;
    if saves { compressed.into() } else { bytes.into() }
}

/// Reads and verifies a value.
pub(super) fn read(file: &File, pointer: &Pointer) -> io::Result<Vec<u8>> {
    if !pointer.pages.is_empty() {
        return read_pages(file, pointer, 0..pointer.pages.len());
    }
    let mut stored = vec![0; pointer.stored_bytes as usize];
    file.read_exact_at(&mut stored, pointer.offset)?;
    verify(xxh3_64(&stored) == pointer.checksum)?;
    if pointer.stored_bytes == pointer.value_bytes {
        return Ok(stored);
    }
    expanded(&stored, pointer.value_bytes as usize).map(Cow::into_owned)
}

/// Reads and verifies some of the pages that a value has.
pub(super) fn read_pages(
    file: &File,
    pointer: &Pointer,
    pages: Range<usize>,
) -> io::Result<Vec<u8>> {
    let bytes_of = |pages: Range<usize>| -> usize {
        pointer.pages[pages].iter().map(|(bytes, _)| usize::from(*bytes)).sum()
    };
    let mut stored = vec![0; bytes_of(pages.clone())];
    file.read_exact_at(
        &mut stored,
        pointer.offset.saturating_add(bytes_of(0..pages.start) as u64),
    )?;
    let is_compressed = pointer.stored_bytes < pointer.value_bytes;
    let mut value = is_compressed.then(|| Vec::with_capacity(pages.len() * PAGE_BYTES));
    let mut rest = &stored[..];
    for at in pages {
        let (bytes, checksum) = pointer.pages[at];
        let page = rest.split_off(..usize::from(bytes)).expect("all pages were read");
        verify(xxh3_64(page) as u32 == checksum)?;
        if let Some(value) = &mut value {
            let length = PAGE_BYTES.min(pointer.value_bytes as usize - at * PAGE_BYTES);
            value.extend_from_slice(&expanded(page, length)?);
        }
    }
    Ok(value.unwrap_or(stored))
}

fn verify(is_intact: bool) -> io::Result<()> {
    is_intact
        .then_some(())
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "a value has a wrong checksum"))
}

fn expanded(stored: &[u8], length: usize) -> io::Result<Cow<'_, [u8]>> {
    if stored.len() == length {
        return Ok(stored.into());
    }
    lz4_flex::decompress(stored, length)
        .map(Cow::Owned)
        .map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_evacuation_does_not_inflate_a_value_whose_repeats_are_far_apart() {
        let noise = (0..1_024_u64).flat_map(|it| xxh3_64(&it.to_le_bytes()).to_le_bytes());
        let value = Vec::from_iter(noise).repeat(16);
        let (stored, pointer) = pack_whole(&value, true);
        assert!(stored.len() < value.len() / 8);
        assert!(repack(&[7; 12], &value, &pointer, true).0 == stored);
    }

    #[test]
    fn values_and_pages_read_back_unless_their_own_bytes_are_damaged() {
        let noise = (0..1_024_u64).flat_map(|it| xxh3_64(&it.to_le_bytes()).to_le_bytes());
        let mixed = [vec![1; PAGE_BYTES], noise.collect(), vec![2; 900]].concat();
        for value in [mixed, vec![3; PAGED_BYTES_MAX + 1]] {
            for compresses in [false, true] {
                let (stored, pointer) = pack(&[7; 12], &value, compresses);
                assert_eq!(stored.len() < value.len(), compresses);
                let pointer = Pointer::decode(&Pointer { offset: 5, ..pointer }.encode()).unwrap();
                let file = tempfile::tempfile().unwrap();
                file.write_all_at(&stored, 5).unwrap();
                assert!(read(&file, &pointer).unwrap() == value);
                file.write_all_at(&[!stored[0]], 5).unwrap();
                assert_eq!(read(&file, &pointer).unwrap_err().kind(), ErrorKind::InvalidData);
                if value.len() <= PAGED_BYTES_MAX {
                    assert!(read_pages(&file, &pointer, 2..4).unwrap() == value[2 * PAGE_BYTES..]);
                    assert!(read_pages(&file, &pointer, 0..1).is_err());
                }
            }
        }
    }
}
