//! Direct writes (`O_DIRECT`): appended bytes go to the disk without the page cache.
//!
//! The commit log syncs each batch at once, and reads it only after a restart. In the page cache, a batch would be copied
//! to memory that is not in the processor's caches, and the sync would have to search the pages and write them.
//!
//! A direct write consists of whole blocks. So it repeats the bytes of its first block that were written before, as the
//! page cache does, and fills up its last block with zeros.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

use bytes::BufMut;

/// Alignment of the offset, the length and the memory of a direct write. A multiple of all usual sector sizes.
const BLOCK_BYTES: usize = 4_096;
/// Maximum size of one write. It bounds the buffer.
const WRITE_BYTES_MAX: usize = 2 << 20;

/// The source of all writes of zeros. A new buffer for each write would push everything else out of the processor's cache.
static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; WRITE_BYTES_MAX + BLOCK_BYTES]);

/// The direct writes to one file.
#[derive(Default)]
pub(super) struct DirectWrites {
    flag: DirectFlag,
    /// `None` unless the last access to the file was a direct write.
    last: Cell<Option<LastWrite>>,
    buffer: Vec<u8>,
}

/// The flag `O_DIRECT` of a file's descriptor.
#[derive(Default)]
struct DirectFlag {
    is_on: Cell<bool>,
    /// The file system has no direct writes, or needs another alignment.
    is_refused: bool,
}

/// The file's length and its last partial block after a direct write. With them, the next one need not read the file.
struct LastWrite {
    file_bytes: u64,
    /// Offset after the last byte.
    end: u64,
    /// The bytes from the beginning of the last block to `end`.
    tail: Vec<u8>,
}

impl DirectWrites {
    /// Prepares the file for a read or a write through the page cache.
    pub(super) fn switch_off(&self, file: &File) -> io::Result<()> {
        self.last.set(None);
        self.flag.switch_off(file)
    }

    /// See [`DiskFile::append_at`](quoit_storage::disk::DiskFile::append_at).
    pub(super) fn append(&mut self, file: &File, slices: &[&[u8]], offset: u64) -> io::Result<()> {
        for (offset, part) in parts(slices, offset) {
            if self.flag.is_refused || !self.try_append(file, &part, offset)? {
                self.switch_off(file)?;
                file.write_all_at(&part.concat(), offset)?;
            }
        }
        Ok(())
    }

    /// See [`DiskFile::append_zeros`](quoit_storage::disk::DiskFile::append_zeros).
    pub(super) fn append_zeros(
        &mut self,
        file: &File,
        length: usize,
        offset: u64,
    ) -> io::Result<()> {
        let is_one_write = length <= WRITE_BYTES_MAX
            && length.is_multiple_of(BLOCK_BYTES)
            && offset.is_multiple_of(BLOCK_BYTES as u64);
        self.last.set(None);
        if is_one_write
            && self.flag.write(file, &ZEROS[alignment_of(&ZEROS)..][..length], offset)?
        {
            return Ok(());
        }
        self.append(file, &[&vec![0; length]], offset)
    }

    /// Returns `false` if these bytes cannot be written directly.
    fn try_append(&mut self, file: &File, slices: &[&[u8]], offset: u64) -> io::Result<bool> {
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        let LastWrite { file_bytes, mut tail, .. } = match self.last.take() {
            Some(last) if last.end == offset => last,
            Some(_) | None => self.read_before(file, offset)?,
        };
        let (start, filled) = (offset - tail.len() as u64, tail.len() + bytes);
        let length = filled.next_multiple_of(BLOCK_BYTES);
        if start + length as u64 > file_bytes {
            // The zeros would make the file longer.
            return Ok(false);
        }
        let blocks = aligned(&mut self.buffer, length);
        let mut rest = &mut *blocks;
        rest.put_slice(&tail);
        slices.iter().for_each(|slice| rest.put_slice(slice));
        rest.fill(0);
        if !self.flag.write(file, blocks, start)? {
            return Ok(false);
        }
        tail.clear();
        tail.extend_from_slice(&blocks[filled - filled % BLOCK_BYTES..filled]);
        self.last.set(Some(LastWrite { file_bytes, end: offset + bytes as u64, tail }));
        Ok(true)
    }

    /// Reads the file's length, and the partial block before `end`.
    fn read_before(&self, file: &File, end: u64) -> io::Result<LastWrite> {
        self.switch_off(file)?;
        let file_bytes = file.metadata()?.len();
        let mut tail = vec![0; (end % BLOCK_BYTES as u64) as usize];
        if end <= file_bytes {
            let start = end - tail.len() as u64;
            file.read_exact_at(&mut tail, start)?;
        }
        Ok(LastWrite { file_bytes, end, tail })
    }
}

impl DirectFlag {
    fn switch_off(&self, file: &File) -> io::Result<()> {
        if self.is_on.get() {
            set_direct(file, false)?;
            self.is_on.set(false);
        }
        Ok(())
    }

    /// Writes aligned blocks with `O_DIRECT`. Returns `false` if the file system does not support such a write. All
    /// later calls then return `false` without trying.
    fn write(&mut self, file: &File, blocks: &[u8], offset: u64) -> io::Result<bool> {
        if !self.is_refused {
            let switched = if self.is_on.get() { Ok(()) } else { set_direct(file, true) };
            self.is_on.set(switched.is_ok());
            match switched.and_then(|()| file.write_all_at(blocks, offset)) {
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.is_refused = true,
                written => written?,
            }
        }
        Ok(!self.is_refused)
    }
}

/// Splits an append into writes, each with its offset. Every write but the last ends at the end of a block: after a crash
/// between two writes, the log recognises a torn record only by a sector that is entirely unwritten.
fn parts<'a>(slices: &[&'a [u8]], mut offset: u64) -> Vec<(u64, Vec<&'a [u8]>)> {
    let mut parts: Vec<(u64, Vec<&[u8]>)> = Vec::new();
    let mut room = 0;
    for mut rest in slices.iter().copied() {
        while !rest.is_empty() {
            if room == 0 {
                room = WRITE_BYTES_MAX - (offset % BLOCK_BYTES as u64) as usize;
                parts.push((offset, Vec::new()));
            }
            let (taken, later) = rest.split_at(room.min(rest.len()));
            parts.last_mut().expect("a write has room").1.push(taken);
            room -= taken.len();
            offset += taken.len() as u64;
            rest = later;
        }
    }
    parts
}

/// A part of `buffer` with this length that begins at a multiple of [`BLOCK_BYTES`] in memory.
fn aligned(buffer: &mut Vec<u8>, length: usize) -> &mut [u8] {
    if buffer.len() < length + BLOCK_BYTES {
        *buffer = vec![0; length.next_power_of_two() + BLOCK_BYTES];
    }
    let start = alignment_of(buffer);
    &mut buffer[start..][..length]
}

/// Number of bytes before the first one whose address is a multiple of [`BLOCK_BYTES`].
fn alignment_of(buffer: &[u8]) -> usize {
    let address = buffer.as_ptr().addr();
    address.next_multiple_of(BLOCK_BYTES) - address
}

#[cfg(target_os = "linux")]
fn set_direct(file: &File, is_on: bool) -> io::Result<()> {
    let mut flags = rustix::fs::fcntl_getfl(file)?;
    flags.set(rustix::fs::OFlags::DIRECT, is_on);
    Ok(rustix::fs::fcntl_setfl(file, flags)?)
}

#[cfg(not(target_os = "linux"))]
fn set_direct(_: &File, _: bool) -> io::Result<()> {
    Err(io::ErrorKind::InvalidInput.into())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use quoit_storage::disk::Disk;

    use super::*;
    use crate::disk::FileDisk;

    fn length() -> impl Strategy<Value = usize> {
        prop_oneof![
            8 => 1..3 * BLOCK_BYTES,
            4 => Just(BLOCK_BYTES),
            1 => WRITE_BYTES_MAX - 1..WRITE_BYTES_MAX + BLOCK_BYTES,
        ]
    }

    #[test]
    fn a_long_append_is_interrupted_only_at_the_ends_of_blocks() {
        let bytes = vec![1; 2 * WRITE_BYTES_MAX];
        let ends = parts(&[&bytes[..9], &bytes[9..]], 56)
            .into_iter()
            .map(|(offset, part)| offset as usize + part.concat().len());
        let expected = [WRITE_BYTES_MAX, 2 * WRITE_BYTES_MAX, 2 * WRITE_BYTES_MAX + 56];
        assert_eq!(ends.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn zeros_replace_old_bytes_and_later_appends_do_not_bring_them_back() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = FileDisk::open(directory.path()).unwrap().create("file").unwrap();
        file.write_all_at(&vec![1; 3 * WRITE_BYTES_MAX], 0).unwrap();
        let mut end = 0;
        for length in [BLOCK_BYTES, WRITE_BYTES_MAX, WRITE_BYTES_MAX + BLOCK_BYTES, 7, BLOCK_BYTES]
        {
            file.append_zeros(length, end as u64).unwrap();
            end += length;
        }
        file.append_at(&[2], end as u64).unwrap();
        let bytes = std::fs::read(directory.path().join("file")).unwrap();
        assert_eq!(bytes.iter().position(|byte| *byte != 0), Some(end));
        assert_eq!((bytes[end], bytes.len()), (2, 3 * WRITE_BYTES_MAX));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

        /// The steps append, write through the page cache, read, or open the file again.
        #[test]
        fn appended_bytes_change_neither_earlier_bytes_nor_the_length(
            steps in vec((0..6_u8, length()), 1..12),
            rest in 0..2 * BLOCK_BYTES,
        ) {
            let directory = tempfile::tempdir().unwrap();
            let disk = FileDisk::open(directory.path()).unwrap();
            let mut expected = vec![0; steps.iter().map(|(_, length)| length).sum::<usize>() + rest];
            let mut file = disk.create("file").unwrap();
            file.allocate(expected.len() as u64).unwrap();
            let mut end = 0;
            for (number, (step, length)) in steps.into_iter().enumerate() {
                let bytes = vec![number as u8 + 1; length];
                match step {
                    0 => file.write_all_at(&bytes, end as u64).unwrap(),
                    _ => file.append_at(&bytes, end as u64).unwrap(),
                }
                expected[end..][..length].copy_from_slice(&bytes);
                end += length;
                match step {
                    1 => file = disk.open("file").unwrap(),
                    2 => {
                        let mut last = [0];
                        file.read_exact_at(&mut last, end as u64 - 1).unwrap();
                        prop_assert_eq!(last[0], bytes[0]);
                    }
                    _ => {}
                }
            }
            prop_assert!(std::fs::read(directory.path().join("file")).unwrap() == expected);
        }
    }
}
