//! The file operations of snapshots, of blob files and of the file list, as a trait, so that tests can interrupt them at each step.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use crate::disk::{make_directories, remove_directory};

/// File operations. Every call may fail, and after each one the process may die.
pub(crate) trait FileOperations: Send + Sync {
    /// Durably creates a directory and its missing parents.
    fn make_directory(&self, path: &Path) -> io::Result<()>;

    /// Creates a hard link to a file, or a durable copy if the file system cannot link it.
    fn link_or_copy(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Writes and syncs a file. Its name is not durable yet.
    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()>;

    /// Creates a file that must not exist, for writing. Neither its name nor its content is durable yet.
    fn create(&self, path: &Path) -> io::Result<File> {
        File::create_new(path)
    }

    /// Makes the content of a file durable that was created at this path.
    fn sync_file(&self, _path: &Path, file: &File) -> io::Result<()> {
        file.sync_all()
    }

    /// Renames a file or directory.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Makes the names in a directory durable.
    fn sync_directory(&self, path: &Path) -> io::Result<()>;

    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory with its content. Succeeds if there is no such directory.
    fn remove(&self, path: &Path) -> io::Result<()>;
}

/// The real file system.
pub(crate) struct FileSystem;

impl FileOperations for FileSystem {
    fn make_directory(&self, path: &Path) -> io::Result<()> {
        make_directories(path)
    }

    fn link_or_copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        if fs::hard_link(from, to).is_ok() {
            return Ok(());
        }
        // The target is on another file system, or links are not supported, or there are too many. A copy works in
        // these cases. In all others it fails with a useful error.
        let _ = fs::remove_file(to);
        fs::copy(from, to)?;
        File::open(to)?.sync_all()
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut file = File::create(path)?;
        file.write_all(bytes)?;
        file.sync_all()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        remove_directory(path)
    }
}
