//! Writing the new files of a flush or a compaction.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::num::NonZeroU64;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use lsm_tree::table::Writer;
use lsm_tree::{CompressionType, InternalValue, Slice};
use quoit_storage::compaction::cut_between;
use quoit_storage::file_list::{BlobShares, Border, FamilyId, KeyRange, ListedFile, Piece};
use rustix::fs::Advice;

use super::Tables;
use super::blobs::{BlobWriter, pointer_of};
use super::commit::set_deleted;
use super::files::{NewFiles, TableFile, describe};
use super::space::SpaceGuard;

/// Approximate size of an entry in a file, without its key and its value.
const ENTRY_BYTES: u64 = 8;
/// Size of a value that fills a block.
const LARGE_VALUE_BYTES: usize = 4_096;
/// The system is told to write a file each time it has grown by this much.
const PORTION_BYTES: u64 = 1 << 20;
/// Size of a page. Only whole pages are written early, because a part of a page would be written twice.
const PAGE_BYTES: u64 = 4_096;

/// The result of a flush or a compaction.
pub(super) struct Written {
    /// The keys that the files stand for.
    pub(super) range: KeyRange,
    /// The ascending pieces of each family that has got entries.
    pub(super) pieces: BTreeMap<FamilyId, Vec<Piece>>,
    pub(super) files: NewFiles,
}

/// How new files are written.
pub(super) struct Output<'a> {
    /// The family that gets the entry with a key.
    pub(super) family_of: &'a dyn Fn(&[u8]) -> FamilyId,
    pub(super) compression: CompressionType,
    /// Once the files have this size, the range ends with the present file. Only for the output of a single family.
    pub(super) bytes_max: u64,
    pub(super) blobs: BlobWriter<'a>,
}

/// A file that is being written.
struct Growing {
    /// Where the file's piece begins.
    start: Border,
    writer: Writer,
    path: Unfinished,
    /// The same file as that of `writer`.
    file: File,
    last_key: Slice,
    blobs: BlobShares,
    /// Size of the entries before compression.
    bytes: u64,
    /// The system was told to write the file up to this offset.
    advised: u64,
}

/// The path of a file that is deleted when this is dropped, unless the path was taken.
struct Unfinished(Option<PathBuf>);

impl Tables {
    /// Writes ascending entries of a range to new files.
    pub(super) fn write_files(
        &self,
        entries: impl Iterator<Item = lsm_tree::Result<InternalValue>>,
        range: KeyRange,
        Output { family_of, compression, bytes_max, mut blobs }: Output<'_>,
    ) -> lsm_tree::Result<Written> {
        let mut written =
            Written { range: range.clone(), pieces: BTreeMap::new(), files: NewFiles::default() };
        let mut growing = BTreeMap::<FamilyId, Growing>::new();
        let mut guard = SpaceGuard::new(self);
        let mut add =
            |file: &mut Growing, blobs: &mut BlobWriter<'_>, id, mut entry: InternalValue| {
                let bytes = (entry.key.user_key.len() + entry.value.len()) as u64;
                guard.admit(bytes + ENTRY_BYTES)?;
                let before = blobs.bytes;
                blobs.place(id, &mut entry)?;
                // An evacuation copies more than the entry has. The next value is probably as large.
                guard.admit((blobs.bytes - before).saturating_sub(bytes))?;
                // A job can end only where a table file does. So the values that it moves out of table files count for the cut.
                if bytes_max < u64::MAX {
                    file.bytes += blobs.bytes - before;
                }
                file.add(entry)
            };
        for entry in entries {
            let entry = entry?;
            let id = family_of(&entry.key.user_key);
            let mut start = None;
            if let Some(file) = growing.get_mut(&id) {
                let keys = (&*file.last_key, &*entry.key.user_key);
                start = cut_between((&file.start, file.bytes), keys, self.options.file_bytes);
                if start.is_none() {
                    add(file, &mut blobs, id, entry)?;
                    continue;
                }
            }
            if let Some((file, border)) = growing.remove(&id).zip(start.as_ref()) {
                self.finish_file(id, file, border, &mut written)?;
                if written.bytes() + blobs.bytes >= bytes_max {
                    written.range.end = border.clone();
                    break;
                }
            }
            let file =
                self.begin_file(start.unwrap_or_else(|| range.start.clone()), compression)?;
            add(growing.entry(id).or_insert(file), &mut blobs, id, entry)?;
        }
        for (id, file) in growing {
            self.finish_file(id, file, &range.end, &mut written)?;
        }
        written.files.blobs = blobs.finish()?;
        Ok(written)
    }

    fn begin_file(&self, start: Border, compression: CompressionType) -> lsm_tree::Result<Growing> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let path = self.paths.table(number);
        // An open reads only the tops of a partitioned index and filter, so damage in the rest costs only some keys.
        let writer = Writer::new(path.clone(), number, 0)?
            .use_partitioned_index()
            .use_partitioned_filter()
            .use_data_block_compression(compression);
        let (file, path) = (File::open(&path), Unfinished(Some(path)));
        Ok(Growing {
            start,
            writer,
            path,
            file: file?,
            last_key: Slice::empty(),
            blobs: BlobShares::default(),
            bytes: 0,
            advised: 0,
        })
    }

    /// Syncs a file and its name, and opens it for reading.
    fn finish_file(
        &self,
        id: FamilyId,
        Growing { start, writer, mut path, file, blobs, .. }: Growing,
        end: &Border,
        written: &mut Written,
    ) -> lsm_tree::Result<()> {
        let (number, checksum) = writer.finish()?.expect("a file begins with an entry");
        let table = self.blocks.open(self.paths.table(number))?;
        set_deleted(&table, true);
        path.0 = None;
        let listed = describe(&table, checksum.into_u128(), file.metadata()?.len());
        let piece =
            Piece { file: Arc::new(ListedFile { blobs, ..listed }), range: start..end.clone() };
        written.pieces.entry(id).or_default().push(piece);
        written.files.tables.push(TableFile::of(table));
        Ok(())
    }
}

impl Written {
    /// The size of the files.
    pub(super) fn bytes(&self) -> u64 {
        let blobs = self.files.blobs.values().map(|blob| blob.listed.bytes);
        self.pieces.values().flatten().map(|piece| piece.file.bytes).chain(blobs).sum()
    }
}

impl Growing {
    fn add(&mut self, mut entry: InternalValue) -> lsm_tree::Result<()> {
        if entry.value.len() >= LARGE_VALUE_BYTES {
            // The index keeps the last keys of many blocks. A key that is a slice of its input's block would keep that too.
            entry.key.user_key = Slice::from(&entry.key.user_key[..]);
        }
        if let Some(pointer) = pointer_of(&entry) {
            self.blobs.add(pointer.number, pointer.stored_bytes.into());
        }
        let before = self.bytes;
        self.bytes += (entry.key.user_key.len() + entry.value.len()) as u64 + ENTRY_BYTES;
        self.last_key = entry.key.user_key.clone();
        self.writer.write(entry)?;
        write_behind(&self.file, before..self.bytes, &mut self.advised);
        Ok(())
    }
}

/// Makes the system begin to write a file from the offset `advised` on, if the bytes `added` complete a portion. Otherwise the whole
/// file would go to the disk with its sync, and the syncs of the commit log would have to wait. Durability does not depend on this,
/// so errors are ignored.
pub(super) fn write_behind(file: &File, added: Range<u64>, advised: &mut u64) {
    if added.start / PORTION_BYTES == added.end / PORTION_BYTES {
        return;
    }
    let length = file.metadata().map_or(0, |found| found.len());
    let end = length - length % PAGE_BYTES;
    if let Some(portion) = NonZeroU64::new(end.saturating_sub(*advised)) {
        let _ = rustix::fs::fadvise(file, *advised, Some(portion), Advice::DontNeed);
        *advised = end;
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        // If this fails, the next open deletes the file.
        self.0.iter().for_each(|path| drop(fs::remove_file(path)));
    }
}
