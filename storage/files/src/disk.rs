//! The real disk: a directory of the file system that one process owns.
//!
//! [`FileDisk`] implements `quoit_storage::disk::Disk` on Linux. `fallocate` reserves space, `fdatasync` makes bytes
//! durable, and a sync of the directory makes names durable. A lock on the file `LOCK` keeps out a second process,
//! which would overwrite the log.

mod direct;

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quoit_storage::disk::{Disk, DiskFile};
use quoit_storage::small_file::SmallFile;
use rustix::fs::{FallocateFlags, FlockOperation};
use xxhash_rust::xxh3::Xxh3Default;

use direct::DirectWrites;

/// Name of the lock file. No file of the store may have this name.
const LOCK: &str = "LOCK";
/// Maximum number of bytes that are read of the lock file, which has a process id and a line end.
const LOCK_BYTES_MAX: u64 = 32;
/// Size of one read when a whole file is verified.
const PIECE_BYTES: usize = 1 << 20;

/// A directory as a [`Disk`]. Clones share the lock. It is released when the last clone is dropped, or when the
/// process ends for any reason.
#[derive(Debug, Clone)]
pub struct FileDisk {
    root: PathBuf,
    _lock: Option<Arc<File>>,
}

/// The process that has locked a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder {
    /// The process id; `None` if the lock file does not contain it.
    pub process: Option<u32>,
}

impl FileDisk {
    /// Locks the directory `root`, and creates it if it is missing. Fails with `WouldBlock` if another process, or
    /// another part of this one, has locked it.
    pub fn open(root: impl Into<PathBuf>) -> io::Result<FileDisk> {
        let root = root.into();
        make_directories(&root)?;
        let lock =
            OpenOptions::new().create(true).truncate(false).write(true).open(root.join(LOCK))?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {
                // Only operators and `holder` need the process id, so an error (a full disk for instance) is harmless.
                let _ = write_process(&lock);
                Ok(FileDisk { root, _lock: Some(Arc::new(lock)) })
            }
            Err(rustix::io::Errno::WOULDBLOCK) => Err(io::Error::new(
                io::ErrorKind::WouldBlock,
                format!(
                    "another process uses the directory {}: stop it first, or choose another one",
                    root.display()
                ),
            )),
            Err(error) => Err(error.into()),
        }
    }

    /// The process that has locked the directory `root`; `None` if it is free or does not exist.
    ///
    /// This locks a free directory for an instant, and a process that opens it in this instant fails. So do not call
    /// this repeatedly for a directory that another process may open.
    pub fn holder(root: &Path) -> io::Result<Option<Holder>> {
        let lock = match File::open(root.join(LOCK)) {
            Ok(lock) => lock,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockShared) {
            Ok(()) => Ok(None),
            Err(rustix::io::Errno::WOULDBLOCK) => {
                let mut bytes = Vec::new();
                lock.take(LOCK_BYTES_MAX).read_to_end(&mut bytes)?;
                let text = String::from_utf8_lossy(&bytes);
                let process = text.lines().next().and_then(|line| line.parse().ok());
                Ok(Some(Holder { process }))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Reads a document in a directory that another process may open or remove at any time. Neither locks nor writes.
    pub fn peek(root: &Path, document: &str) -> Option<Bytes> {
        SmallFile::new(Arc::new(Self { root: root.to_owned(), _lock: None }), document).peek()
    }

    /// The directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Converts a path of the store. Refuses paths outside the root, and the lock file.
    fn inside(&self, path: &str) -> io::Result<PathBuf> {
        let relative = Path::new(path);
        let mut components = relative.components();
        let plain = components.all(|component| matches!(component, Component::Normal(_)));
        if !plain || path == LOCK || path.contains('\0') {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{path:?} is no path inside the store's directory"),
            ));
        }
        Ok(self.root.join(relative))
    }

    /// As [`FileDisk::inside`], for a file, which cannot be the root.
    fn file(&self, path: &str) -> io::Result<PathBuf> {
        if path.is_empty() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        self.inside(path)
    }
}

impl Disk for FileDisk {
    fn open(&self, path: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(self.file(path)?)?;
        Ok(Box::new(OpenFile { file, direct: DirectWrites::default() }))
    }

    fn create(&self, path: &str) -> io::Result<Box<dyn DiskFile>> {
        let file =
            OpenOptions::new().read(true).write(true).create_new(true).open(self.file(path)?)?;
        Ok(Box::new(OpenFile { file, direct: DirectWrites::default() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.file(from)?, self.file(to)?)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        std::fs::remove_file(self.file(path)?)
    }

    /// Unlike names of files, a new directory is durable when this returns. A root that has gone is not made again: it
    /// would lie under the mount point of its disk, and keep an operator from replacing that disk.
    fn create_directory(&self, path: &str) -> io::Result<()> {
        let path = self.inside(path)?;
        let missing = path.ancestors().take_while(|it| *it != self.root && !it.is_dir());
        Vec::from_iter(missing).into_iter().rev().try_for_each(make_directory)
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let entries = match std::fs::read_dir(self.inside(directory)?) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            // The store uses only Unicode names, so this file is not part of it.
            let Ok(name) = entry.file_name().into_string() else {
                continue;
            };
            let is_lock = directory.is_empty() && name == LOCK;
            if entry.file_type()?.is_file() && !is_lock {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn sync_directory(&self, directory: &str) -> io::Result<()> {
        File::open(self.inside(directory)?)?.sync_all()
    }

    fn full_path(&self, path: &str) -> Option<PathBuf> {
        self.file(path).ok()
    }

    fn free_bytes(&self) -> Option<u64> {
        free_bytes(&File::open(&self.root).ok()?)
    }
}

/// Writes the id of this process into the lock file. Cuts the file afterwards, not before, so it always begins with a
/// whole id.
fn write_process(lock: &File) -> io::Result<()> {
    let line = format!("{}\n", std::process::id());
    lock.write_all_at(line.as_bytes(), 0)?;
    lock.set_len(line.len() as u64)
}

/// Durably creates a directory and its missing parents.
pub(crate) fn make_directories(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), make_directories)?;
    make_directory(path)
}

/// Durably creates a directory whose parent exists.
fn make_directory(path: &Path) -> io::Result<()> {
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    match std::fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        Ok(()) | Err(_) => {}
    }
    File::open(parent)?.sync_all()
}

/// Removes a directory with its content, if it exists.
pub(crate) fn remove_directory(path: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Reads a whole file, and returns its xxh3-128. Calls `on_bytes` with the length of each piece.
pub(crate) fn checksum_of(mut file: File, on_bytes: &mut dyn FnMut(u64)) -> io::Result<u128> {
    let mut checksum = Xxh3Default::new();
    let mut piece = vec![0; PIECE_BYTES];
    while let read @ 1.. = file.read(&mut piece)? {
        checksum.update(&piece[..read]);
        on_bytes(read as u64);
    }
    Ok(checksum.digest128())
}

struct OpenFile {
    file: File,
    direct: DirectWrites,
}

impl DiskFile for OpenFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.direct.switch_off(&self.file)?;
        self.file.read_exact_at(buffer, offset)
    }

    fn write_all_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.direct.switch_off(&self.file)?;
        self.file.write_all_at(bytes, offset)
    }

    fn append_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.append_slices_at(&[bytes], offset)
    }

    fn append_slices_at(&mut self, slices: &[&[u8]], offset: u64) -> io::Result<()> {
        self.direct.append(&self.file, slices, offset)
    }

    fn append_zeros(&mut self, length: usize, offset: u64) -> io::Result<()> {
        self.direct.append_zeros(&self.file, length, offset)
    }

    /// If the file system cannot reserve space, this only sets the file's length. A later write may then find the
    /// disk full, as on a copy-on-write file system.
    fn allocate(&mut self, length: u64) -> io::Result<()> {
        let length_before = self.len()?;
        if length_before >= length {
            return Ok(());
        }
        // On a full disk, ext4 reserves all the space that is left before it fails. Until that is given back, flushes
        // and other programs find none. So do not even try.
        if free_bytes(&self.file).is_some_and(|free| free < length - length_before) {
            return Err(rustix::io::Errno::NOSPC.into());
        }
        let allocate = || rustix::fs::fallocate(&self.file, FallocateFlags::empty(), 0, length);
        // Repeat the call after a signal: on some file systems it writes zeros, and so takes long enough to be
        // interrupted.
        match rustix::io::retry_on_intr(allocate) {
            Ok(()) => Ok(()),
            Err(rustix::io::Errno::OPNOTSUPP) => self.file.set_len(length),
            Err(error) => {
                // Give back the part that was reserved. If that fails too, the caller still learns of the first error.
                let _ = self.file.set_len(length_before);
                Err(error.into())
            }
        }
    }

    fn sync_data(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }
}

/// The space that this process may still use on a file's disk; `None` if the system does not report it.
pub(crate) fn free_bytes(file: &File) -> Option<u64> {
    usable_bytes(&rustix::fs::fstatvfs(file).ok()?)
}

/// As [`free_bytes`], from the system's figures.
pub(crate) fn usable_bytes(space: &rustix::fs::StatVfs) -> Option<u64> {
    // Some file systems reserve blocks for the superuser.
    let is_superuser = rustix::process::geteuid().is_root();
    let blocks = if is_superuser { space.f_bfree } else { space.f_bavail };
    (space.f_blocks > 0).then(|| blocks.saturating_mul(space.f_frsize))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quoit_storage::disk::is_full;
    use quoit_storage::engine::Sequence;
    use quoit_storage::log::{Log, LogOptions, RecoveredEntry, Tail};

    use super::*;

    #[test]
    fn a_directory_is_used_by_one_process_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let first = FileDisk::open(directory.path()).unwrap();
        let second = FileDisk::open(directory.path()).unwrap_err();
        assert_eq!(second.kind(), io::ErrorKind::WouldBlock);
        assert!(second.to_string().contains("another process"));
        drop(first);
        FileDisk::open(directory.path()).unwrap();
    }

    #[test]
    fn a_directory_that_has_gone_is_not_made_again() {
        let scratch = tempfile::tempdir().unwrap();
        let mounted = scratch.path().join("mounted");
        let disk = FileDisk::open(mounted.join("shard")).unwrap();
        std::fs::rename(&mounted, scratch.path().join("away")).unwrap();
        assert!(disk.create_directory("").and_then(|()| disk.create("record")).is_err());
        assert!(disk.create_directory("log/deep").is_err());
        assert!(!mounted.exists());
    }

    #[test]
    fn the_process_that_uses_a_directory_is_known() {
        let directory = tempfile::tempdir().unwrap();
        let holder = || FileDisk::holder(directory.path()).unwrap();
        assert_eq!(holder(), None);
        // What a process with a longer id has left.
        std::fs::write(directory.path().join(LOCK), "4294967295\n").unwrap();
        assert_eq!(holder(), None);
        let disk = FileDisk::open(directory.path()).unwrap();
        assert_eq!(holder(), Some(Holder { process: Some(std::process::id()) }));
        std::fs::write(directory.path().join(LOCK), "").unwrap();
        assert_eq!(holder(), Some(Holder { process: None }));
        drop(disk);
        assert_eq!(holder(), None);
    }

    #[test]
    fn paths_that_leave_the_root_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(directory.path()).unwrap();
        for path in ["../up", "/etc/passwd", "log/../../up", "", ".", "LOCK", "./LOCK", "a\0b"] {
            let refused = disk.create(path).err().map(|error| error.kind());
            assert_eq!(refused, Some(io::ErrorKind::InvalidInput), "{path:?}");
        }
    }

    #[test]
    fn files_are_made_listed_renamed_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(directory.path()).unwrap();
        assert!(disk.list("log").unwrap().is_empty());
        disk.create_directory("log/deep").unwrap();
        let mut file = disk.create("log/b").unwrap();
        disk.create("log/a").unwrap();
        assert_eq!(disk.create("log/a").err().unwrap().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(disk.list("log").unwrap(), ["a", "b"]);
        assert!(disk.list("").unwrap().is_empty());
        file.allocate(8192).unwrap();
        file.write_all_at(b"hello", 4090).unwrap();
        file.sync_data().unwrap();
        disk.rename("log/b", "log/a").unwrap();
        disk.sync_directory("log").unwrap();
        let file = disk.open("log/a").unwrap();
        assert_eq!(file.len().unwrap(), 8192);
        let mut bytes = [1; 7];
        file.read_exact_at(&mut bytes, 4089).unwrap();
        assert_eq!(&bytes, b"\0hello\0");
        let past = file.read_exact_at(&mut bytes, 8190).unwrap_err();
        assert_eq!(past.kind(), io::ErrorKind::UnexpectedEof);
        disk.remove("log/a").unwrap();
        assert!(disk.list("log").unwrap().is_empty());
    }

    #[test]
    fn a_file_that_the_disk_has_no_space_for_keeps_its_length() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(directory.path()).unwrap();
        let mut file = disk.create("file").unwrap();
        file.allocate(8192).unwrap();
        let error = file.allocate(1 << 55).unwrap_err();
        assert!(is_full(&error), "{error}");
        assert_eq!(file.len().unwrap(), 8192);
    }

    #[test]
    fn a_log_and_a_small_file_are_read_from_a_directory_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let options = LogOptions { segment_bytes: 64 << 10, ..LogOptions::default() };
        {
            let disk = Arc::new(FileDisk::open(directory.path()).unwrap());
            SmallFile::new(disk.clone(), "identity").save(b"me").unwrap();
            let (mut log, _) = Log::open(disk, options.clone(), &mut |_| {}).unwrap();
            for round in 0..100_u64 {
                log.append([vec![7; 1000], round.to_le_bytes().to_vec()]).unwrap();
                log.sync().unwrap();
            }
            assert!(log.segment_count() > 1);
        }
        let disk = Arc::new(FileDisk::open(directory.path()).unwrap());
        let document = SmallFile::new(disk.clone(), "identity").load().unwrap().unwrap();
        assert_eq!(&document.bytes[..], b"me");
        let mut rounds = Vec::new();
        let (_, recovery) = Log::open(disk, options, &mut |entry| match entry {
            RecoveredEntry::Intact { payload, .. } if payload.len() == 8 => {
                rounds.push(u64::from_le_bytes(payload[..].try_into().unwrap()));
            }
            RecoveredEntry::Intact { .. } => {}
            RecoveredEntry::Damaged { sequence, .. } => panic!("{sequence:?} is damaged"),
        })
        .unwrap();
        assert_eq!(rounds, (0..100).collect::<Vec<_>>());
        assert_eq!(recovery.next_sequence, Sequence(201));
        assert_eq!(recovery.tail, Tail::Clean);
        assert!(recovery.lost.is_empty() && recovery.harmless.is_empty());
    }
}
