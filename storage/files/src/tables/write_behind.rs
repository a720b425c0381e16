//! Write-behind: makes the system write the output of flushes and compactions to the disk while they run.
//!
//! lsm-tree syncs a file only when it is complete. Then up to 128 MiB go to the disk at once, and the syncs of the
//! commit log have to wait. So a thread watches the growing files, and calls `posix_fadvise` for each new MiB. This
//! starts the write of dirty pages, and lets the page cache drop them first. Durability does not depend on it:
//! lsm-tree syncs the files as before.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::fs::Advice;

/// Minimum size of a write.
const PORTION_BYTES: u64 = 1 << 20;
/// Size of a page. Only whole pages are written, because a part of a page would be written twice.
const PAGE_BYTES: u64 = 4_096;
/// Interval between two checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Number of checks without a new portion after which a file is no longer watched: it is complete, or grows too slowly.
const IDLE_CHECKS_MAX: u32 = 100;
/// Number of file numbers to try for the next file. lsm-tree numbers its files in ascending order, but skips the
/// number of a file that it could not create.
const NUMBERS_AHEAD: u64 = 8;
/// Maximum number of watched files. A compaction writes its files one after the other.
const FILES_MAX: usize = 64;

/// The write-behind thread. It ends when this is dropped.
pub(super) struct WriteBehind {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    work: Mutex<Work>,
    changed: Condvar,
}

#[derive(Default)]
struct Work {
    /// Number of running flushes and compactions.
    running: u32,
    /// Files below this number existed before.
    next_number: u64,
    is_over: bool,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Work> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A flush or a compaction that runs until this is dropped.
pub(super) struct Running<'a>(&'a Shared);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.lock().running -= 1;
    }
}

impl WriteBehind {
    /// Starts the thread for the files in `folder`, whose names are their numbers. It has the priority of the caller's
    /// thread.
    pub(super) fn new(folder: PathBuf) -> Self {
        let shared = Arc::new(Shared::default());
        let seen = shared.clone();
        let thread = thread::Builder::new().name("quoit-behind".to_owned());
        let thread = match thread.spawn(move || run(&seen, &folder)) {
            Ok(thread) => Some(thread),
            Err(error) => {
                tracing::warn!(%error, "cannot start the write-behind thread; flushes may delay commits");
                None
            }
        };
        Self { shared, thread }
    }

    /// Watches the files of a flush or a compaction that begins now. Files below `next_number` existed before.
    pub(super) fn watch(&self, next_number: u64) -> Running<'_> {
        let mut work = self.shared.lock();
        work.running += 1;
        work.next_number = work.next_number.max(next_number);
        self.shared.changed.notify_one();
        Running(&self.shared)
    }
}

impl Drop for WriteBehind {
    fn drop(&mut self) {
        self.shared.lock().is_over = true;
        self.shared.changed.notify_one();
        if let Some(thread) = self.thread.take() {
            // The thread returns no result.
            let _ = thread.join();
        }
    }
}

fn run(shared: &Shared, folder: &Path) {
    let mut growing = Growing { folder: folder.to_owned(), files: Vec::new(), next_number: 0 };
    loop {
        let mut work = shared.lock();
        while work.running == 0 && !work.is_over {
            growing.files.clear();
            work = shared.changed.wait(work).unwrap_or_else(PoisonError::into_inner);
        }
        if work.is_over {
            return;
        }
        growing.next_number = growing.next_number.max(work.next_number);
        drop(work);
        growing.check();
        thread::sleep(CHECK_INTERVAL);
    }
}

/// The files that flushes and compactions are writing.
struct Growing {
    folder: PathBuf,
    files: Vec<GrowingFile>,
    /// The next file has this number, or one soon after it.
    next_number: u64,
}

struct GrowingFile {
    file: File,
    /// The write of the file has been started up to this offset.
    begun: u64,
    idle_checks: u32,
}

impl Growing {
    /// Finds new files, and starts the write of what was added to all files.
    fn check(&mut self) {
        while self.files.len() < FILES_MAX
            && let Some(found) = self.find_next()
        {
            self.files.push(found);
        }
        self.files.retain_mut(GrowingFile::write_new);
    }

    fn find_next(&mut self) -> Option<GrowingFile> {
        let numbers = self.next_number..self.next_number + NUMBERS_AHEAD;
        let mut opened = numbers.filter_map(|number| {
            let file = File::open(self.folder.join(number.to_string())).ok()?;
            Some((number, file))
        });
        let (number, file) = opened.next()?;
        self.next_number = number + 1;
        Some(GrowingFile { file, begun: 0, idle_checks: 0 })
    }
}

impl GrowingFile {
    /// Starts the write of the file's new part. Returns `false` if the file need not be watched any more.
    fn write_new(&mut self) -> bool {
        let Ok(length) = self.file.metadata().map(|metadata| metadata.len()) else {
            return false;
        };
        let new_bytes = length.saturating_sub(self.begun);
        if new_bytes < PORTION_BYTES {
            self.idle_checks += 1;
            return self.idle_checks < IDLE_CHECKS_MAX;
        }
        let portion = std::num::NonZeroU64::new(new_bytes);
        let advised = rustix::fs::fadvise(&self.file, self.begun, portion, Advice::DontNeed);
        self.begun = length - length % PAGE_BYTES;
        self.idle_checks = 0;
        advised.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn growing(folder: &Path, next_number: u64) -> Growing {
        Growing { folder: folder.to_owned(), files: Vec::new(), next_number }
    }

    #[test]
    fn write_behind_finds_new_files_and_drops_those_that_stop_growing() {
        let folder = tempfile::tempdir().unwrap();
        let make = |number: u64| File::create_new(folder.path().join(number.to_string())).unwrap();
        let (_old, mut first) = (make(4), make(5));
        let mut growing = growing(folder.path(), 5);
        growing.check();
        assert_eq!(growing.files.len(), 1);
        first.write_all(&vec![1; PORTION_BYTES as usize - 1]).unwrap();
        growing.check();
        assert_eq!(growing.files[0].begun, 0);
        first.write_all(&[1; 2]).unwrap();
        // One number was left out.
        let mut second = make(7);
        second.write_all(&vec![1; 3 * PORTION_BYTES as usize]).unwrap();
        growing.check();
        let begun: Vec<u64> = growing.files.iter().map(|file| file.begun).collect();
        assert_eq!(begun, [PORTION_BYTES, 3 * PORTION_BYTES]);
        for _ in 0..IDLE_CHECKS_MAX {
            growing.check();
        }
        assert!(growing.files.is_empty());
        assert_eq!(growing.next_number, 8);
    }

    #[test]
    fn write_behind_counts_the_flushes_and_compactions_that_are_running() {
        let folder = tempfile::tempdir().unwrap();
        let behind = WriteBehind::new(folder.path().to_owned());
        let flush = behind.watch(1);
        let compaction = behind.watch(1);
        drop(flush);
        assert_eq!(behind.shared.lock().running, 1);
        drop(compaction);
        assert_eq!(behind.shared.lock().running, 0);
        drop(behind.watch(9));
        assert_eq!(behind.shared.lock().next_number, 9);
    }
}
