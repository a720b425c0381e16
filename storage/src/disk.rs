//! The interface between the log, the small files and the disk.
//!
//! `quoit-storage-files` implements it for real files. [`crate::twin`] has a disk in memory whose crashes, damage and
//! lack of space come from a seed. Paths are relative to the disk's root, with `/` between names.

use std::borrow::Cow;
use std::io;
use std::path::PathBuf;

/// A directory tree with files. Cheap to share; every call may fail.
pub trait Disk: Send + Sync {
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Creates an empty file; fails with `AlreadyExists` if it exists. The name is durable only after
    /// [`Disk::sync_directory`].
    fn create(&self, path: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Renames a file, and replaces an existing one. Durable after [`Disk::sync_directory`].
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. Durable after [`Disk::sync_directory`].
    fn remove(&self, path: &str) -> io::Result<()>;

    /// Creates a directory and its parents, if they are missing.
    fn create_directory(&self, path: &str) -> io::Result<()>;

    /// The names of the files (not the directories) in a directory, in ascending order; empty for
    /// a directory that does not exist.
    fn list(&self, directory: &str) -> io::Result<Vec<String>>;

    /// Makes the names in a directory durable.
    fn sync_directory(&self, directory: &str) -> io::Result<()>;

    /// The space that files may still take, in bytes; `None` if it is unknown or unlimited. Others may take it at any
    /// moment.
    fn free_bytes(&self) -> Option<u64>;

    /// The path of a file for others, who may give it a second name; `None` if the disk is no file system.
    fn full_path(&self, _path: &str) -> Option<PathBuf> {
        None
    }
}

/// An open file. Offsets and lengths are in bytes.
pub trait DiskFile: Send {
    /// The file's length.
    fn len(&self) -> io::Result<u64>;

    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Reads exactly `buffer.len()` bytes at `offset`; `UnexpectedEof` past the end.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all of `bytes` at `offset`, growing the file where needed. Not durable before
    /// [`DiskFile::sync_data`].
    fn write_all_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// As [`DiskFile::write_all_at`], for a caller that fills a file from front to back, syncs after each write, and does
    /// not read it soon. May wait for the disk, and may overwrite the next bytes of the file with zeros. As with any write, a
    /// crash leaves each sector written completely or not at all.
    fn append_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    /// As [`DiskFile::append_at`], with these slices one after the other.
    fn append_slices_at(&mut self, slices: &[&[u8]], offset: u64) -> io::Result<()> {
        self.append_at(&joined(slices), offset)
    }

    /// As [`DiskFile::append_at`], with `length` zeros.
    fn append_zeros(&mut self, length: usize, offset: u64) -> io::Result<()> {
        self.append_at(&vec![0; length], offset)
    }

    /// Extends the file to `length` with zeros, and reserves the space. Later writes inside it then need no space,
    /// and change no metadata. After an error the file has its old length, and takes no more space than before.
    fn allocate(&mut self, length: u64) -> io::Result<()>;

    /// Makes all written bytes and the length durable. After an error it stays unknown which unsynced bytes are
    /// durable: do not try again, and acknowledge nothing that depends on them.
    fn sync_data(&mut self) -> io::Result<()>;
}

/// Whether an error means that the disk is full, and not that it has failed.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The bytes of some slices, one after the other.
pub(crate) fn joined<'a>(slices: &[&'a [u8]]) -> Cow<'a, [u8]> {
    if let [only] = slices { Cow::Borrowed(only) } else { Cow::Owned(slices.concat()) }
}

/// Removes a file, if it exists.
pub(crate) fn remove_if_there(disk: &dyn Disk, path: &str) -> io::Result<()> {
    match disk.remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}
