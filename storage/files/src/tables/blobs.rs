//! Writing and reading blob files. [`Pointer`] has their format.
//!
//! A blob file is one more numbered file in the folder of the table files, and never changes. So snapshots, backups, splits and
//! moves need not tell the two kinds apart. A read opens the file anew: that costs little beside a large value, and many blob
//! files need no file descriptors.

mod adoption;
mod packing;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use lsm_tree::{CompressionType, InternalValue, ValueType};
use quoit_storage::engine::EngineError;
use quoit_storage::file_list::{BLOB_VALUE_BYTES_MAX, FamilyId, ListedBlob, PAGE_BYTES, Pointer};
use quoit_storage::layout::is_value_key;
use xxhash_rust::xxh3::Xxh3Default;

use super::Tables;
use super::files::Files;
use super::guard::says_damage;
use super::marker::sync_parent;
use super::output::write_behind;
use super::suspects::is_suspicious;
use crate::disk::checksum_of;

/// Number of pairs of a table file and a blob file in the list from which on further values stay in table files. Each commit
/// writes the whole list.
const SHARES_MAX: usize = 200_000;

/// Blob files by their numbers.
pub(super) type BlobFiles = BTreeMap<u64, Arc<BlobFile>>;

/// A blob file. Its last user deletes it if it is marked (see `commit`).
pub(super) struct BlobFile {
    path: PathBuf,
    pub(super) listed: ListedBlob,
    is_deleted: AtomicBool,
}

/// Writes the blob files of one flush or compaction. Each family gets its own, so that the drop of a table frees whole files.
pub(super) struct BlobWriter<'a> {
    tables: &'a Tables,
    /// The blob files whose values are copied.
    evacuated: &'a BlobFiles,
    /// The size of the large values of each family that were announced or seen.
    large_bytes: BTreeMap<FamilyId, u64>,
    is_list_full: bool,
    compresses: bool,
    growing: BTreeMap<FamilyId, Growing>,
    finished: BlobFiles,
    /// No file of this flush or compaction has a lower number.
    first_number: u64,
    /// Whether an entry makes its table file a suspect.
    has_suspicious: bool,
    /// The size of all files so far.
    pub(super) bytes: u64,
}

/// A blob file that is being written.
struct Growing {
    number: u64,
    blob: BlobFile,
    file: File,
    checksum: Xxh3Default,
    /// The system was told to write the file up to this offset.
    advised: u64,
}

impl BlobFile {
    pub(super) fn new(path: PathBuf, listed: ListedBlob) -> Self {
        Self { path, listed, is_deleted: AtomicBool::new(false) }
    }

    /// Sets whether the last user deletes the file.
    pub(super) fn set_deleted(&self, is_deleted: bool) {
        self.is_deleted.store(is_deleted, Ordering::Release);
    }

    /// Whether the file exists, and has the length in the list.
    pub(super) fn seems_whole(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|found| found.len() == self.listed.bytes)
    }

    /// Reads the whole file, and compares it with its checksum.
    pub(super) fn is_intact(&self) -> io::Result<bool> {
        Ok(checksum_of(File::open(&self.path)?, &mut |_| {})? == self.listed.checksum)
    }

    /// Reads and verifies a value.
    pub(super) fn read(&self, pointer: &Pointer) -> io::Result<Vec<u8>> {
        packing::read(&File::open(&self.path)?, pointer)
    }

    /// Reads and verifies some bytes of a value with pages. `None` after any failure, which a read of the whole value then reports.
    pub(super) fn read_part(&self, pointer: &Pointer, bytes: Range<usize>) -> Option<Bytes> {
        let pages = bytes.start / PAGE_BYTES..bytes.end.div_ceil(PAGE_BYTES);
        pointer.pages.get(pages.clone())?;
        let read = packing::read_pages(&File::open(&self.path).ok()?, pointer, pages).ok()?;
        read.get(bytes.start % PAGE_BYTES..)?.get(..bytes.len()).map(Bytes::copy_from_slice)
    }
}

impl Drop for BlobFile {
    fn drop(&mut self) {
        if *self.is_deleted.get_mut() {
            // If this fails, the next open deletes the file.
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl Tables {
    /// Reads the value for a pointer in one of these files. Has a damaged blob file evacuated.
    pub(super) fn follow(&self, files: &Files, pointer: &[u8]) -> Result<Bytes, EngineError> {
        let found =
            Pointer::decode(pointer).and_then(|it| Some((files.blobs.get(&it.number)?, it)));
        let Some((blob, pointer)) = found else {
            return Err(EngineError::Damaged("a pointer names no blob file".to_owned()));
        };
        blob.read(&pointer).map(Bytes::from).map_err(|error| {
            let reason = format!("blob file {}: {error}", pointer.number);
            if !says_damage(&error) {
                return EngineError::Io(reason);
            }
            self.note_damaged_blob(pointer.number);
            EngineError::Damaged(reason)
        })
    }
}

impl<'a> BlobWriter<'a> {
    pub(super) fn new(tables: &'a Tables, evacuated: &'a BlobFiles) -> Self {
        let files = tables.views.files();
        Self {
            tables,
            evacuated,
            large_bytes: BTreeMap::new(),
            is_list_full: files.blob_share_count >= SHARES_MAX,
            compresses: tables.compression_for(&files) != CompressionType::None,
            growing: BTreeMap::new(),
            finished: BlobFiles::new(),
            first_number: tables.next_number.load(Ordering::Relaxed),
            has_suspicious: false,
            bytes: 0,
        }
    }

    /// Whether an entry belongs into a blob file, if its family has enough such entries.
    pub(super) fn is_large(&self, key: &[u8], value: &[u8]) -> bool {
        (self.tables.options.blob_value_bytes_min()..=BLOB_VALUE_BYTES_MAX).contains(&value.len())
            && is_value_key(key)
    }

    /// Announces the size of all large values of a family. Without this, the first ones stay in the table file, until they are
    /// enough for a blob file.
    pub(super) fn announce(&mut self, id: FamilyId, bytes: u64) {
        if bytes >= self.tables.options.blob_bytes_min {
            self.large_bytes.insert(id, bytes);
        }
    }

    /// Writes the value of an entry to a blob file if it belongs there, and changes the entry into what the table file gets.
    pub(super) fn place(&mut self, id: FamilyId, entry: &mut InternalValue) -> io::Result<()> {
        self.has_suspicious |= is_suspicious(entry);
        let pointer = if let Some(pointer) = pointer_of(entry) {
            let Some(blob) = self.evacuated.get(&pointer.number) else { return Ok(()) };
            let value = self.tables.evacuations.read(blob, &pointer).inspect_err(|error| {
                // The file can go only after a rebuild has written the value again.
                if says_damage(error) {
                    self.tables.reported.note_value(&entry.key.user_key);
                }
            })?;
            self.has_suspicious |= value.is_none();
            let packed = value.as_ref().map(|value| {
                packing::repack(&entry.key.user_key, value, &pointer, self.compresses)
            });
            packed.map(|packed| self.append(id, packed)).transpose()?
        } else if self.is_large(&entry.key.user_key, &entry.value) && !self.is_list_full {
            let large_bytes = self.large_bytes.entry(id).or_default();
            *large_bytes += entry.value.len() as u64;
            if *large_bytes < self.tables.options.blob_bytes_min {
                return Ok(());
            }
            Some(
                self.append(id, packing::pack(&entry.key.user_key, &entry.value, self.compresses))?,
            )
        } else {
            return Ok(());
        };
        // A lost value becomes an empty one. The store takes that for damaged, because the set has the true length and checksum.
        let (kind, value) = match pointer {
            Some(pointer) => (ValueType::Indirection, pointer.encode()),
            None => (ValueType::Value, Vec::new()),
        };
        // The key is copied. As a slice of its input's block, it would keep the large value in memory.
        *entry =
            InternalValue::from_components(&entry.key.user_key[..], value, entry.key.seqno, kind);
        Ok(())
    }

    /// Makes the files and their names durable. They are deleted if they are dropped without a commit.
    pub(super) fn finish(mut self) -> io::Result<BlobFiles> {
        while let Some((_, growing)) = self.growing.pop_first() {
            self.finish_file(growing)?;
        }
        if let Some(blob) = self.finished.values().next() {
            sync_parent(&*self.tables.operations, &blob.path)?;
        }
        if self.has_suspicious {
            let end = self.tables.next_number.load(Ordering::Relaxed);
            self.tables.suspects.note_written(self.first_number..end);
        }
        Ok(self.finished)
    }

    fn append(
        &mut self,
        id: FamilyId,
        (stored, pointer): packing::Packed<'_>,
    ) -> io::Result<Pointer> {
        let mut growing = self.growing.remove(&id).map_or_else(|| self.begin_file(), Ok)?;
        let pointer =
            Pointer { number: growing.number, offset: growing.blob.listed.bytes, ..pointer };
        growing.file.write_all(&stored)?;
        growing.checksum.update(&stored);
        growing.blob.listed.bytes += stored.len() as u64;
        self.bytes += stored.len() as u64;
        write_behind(
            &growing.file,
            pointer.offset..growing.blob.listed.bytes,
            &mut growing.advised,
        );
        if growing.blob.listed.bytes >= self.tables.options.file_bytes {
            self.finish_file(growing)?;
        } else {
            self.growing.insert(id, growing);
        }
        Ok(pointer)
    }

    fn begin_file(&self) -> io::Result<Growing> {
        let number = self.tables.next_number.fetch_add(1, Ordering::Relaxed);
        let blob =
            BlobFile::new(self.tables.paths.table(number), ListedBlob { checksum: 0, bytes: 0 });
        blob.set_deleted(true);
        let file = self.tables.operations.create(&blob.path)?;
        Ok(Growing { number, blob, file, checksum: Xxh3Default::new(), advised: 0 })
    }

    fn finish_file(&mut self, growing: Growing) -> io::Result<()> {
        let Growing { number, mut blob, file, checksum, .. } = growing;
        self.tables.operations.sync_file(&blob.path, &file)?;
        blob.listed.checksum = checksum.digest128();
        self.finished.insert(number, Arc::new(blob));
        Ok(())
    }
}

/// Whether an entry of a table file points to a value in a blob file.
pub(super) fn is_pointer(entry: &InternalValue) -> bool {
    entry.key.value_type == ValueType::Indirection
}

/// The pointer in an entry of a table file, if there is one.
pub(super) fn pointer_of(entry: &InternalValue) -> Option<Pointer> {
    is_pointer(entry).then(|| Pointer::decode(&entry.value))?
}
