//! The node's clocks. Only this module reads the clocks of the system.
//!
//! To test wrong clocks, an offset can be added to the wall clock: a fixed one from the settings, and one from a file
//! that is read continually. With the file, the clock of one node can jump while the node runs, and the host's clock
//! stays right.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quoit_core::Now;
use quoit_ring::WallTime;

/// Maximum offset: a year, in milliseconds.
pub const OFFSET_MS_LIMIT: i64 = 365 * 24 * 3_600 * 1_000;
/// Time between two reads of the file with the offset.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum length of this file, in bytes. The rest is ignored.
const FILE_BYTES_MAX: u64 = 32;
const UNCORRECTED: i64 = i64::MIN;

/// Reads the wall clock and the monotonic clock. Clones share the offset and the correction.
#[derive(Debug, Clone)]
pub struct Clock {
    started: Instant,
    offset_ms: Arc<AtomicI64>,
    /// How far the corrected clock is ahead of the monotonic clock, in milliseconds; [`UNCORRECTED`] before the core runs.
    corrected_ahead_ms: Arc<AtomicI64>,
}

impl Clock {
    /// A clock whose wall time differs from the system's by `offset_ms`.
    pub fn new(offset_ms: i64) -> Self {
        let shared = |ms| Arc::new(AtomicI64::new(ms));
        Self {
            started: Instant::now(),
            offset_ms: shared(offset_ms),
            corrected_ahead_ms: shared(UNCORRECTED),
        }
    }

    /// Also adds the number of milliseconds in a file, until the last clone is dropped. A change of the file takes
    /// effect within a few milliseconds. If the file no longer contains a number, the last offset stays.
    ///
    /// # Errors
    /// The file cannot be read, or contains no number within a year; or the system refuses a thread.
    pub fn follow(&self, path: PathBuf) -> io::Result<()> {
        let own = self.offset_ms.load(Ordering::Relaxed);
        self.offset_ms.store(own + read_offset(&path)?, Ordering::Relaxed);
        let offset = Arc::downgrade(&self.offset_ms);
        let thread = thread::Builder::new().name("clock".to_owned());
        thread.spawn(move || follow(&offset, own, &path)).map(drop)
    }

    /// The time of both clocks.
    pub fn now(&self) -> Now {
        Now { instant: self.instant(), wall: self.wall() }
    }

    /// The time of the monotonic clock, since this clock was created.
    pub fn instant(&self) -> quoit_core::Instant {
        self.instant_of(Instant::now())
    }

    /// Converts a time of the system's monotonic clock.
    pub fn instant_of(&self, moment: Instant) -> quoit_core::Instant {
        let since = moment.saturating_duration_since(self.started);
        quoit_core::Instant(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
    }

    /// The time of the wall clock, with the offset.
    pub fn wall(&self) -> WallTime {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let ms = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
        WallTime(ms.saturating_add_signed(self.offset_ms.load(Ordering::Relaxed)))
    }

    /// The core's corrected clock, for other threads. Until the core runs, it is the wall clock.
    pub fn corrected(&self) -> WallTime {
        match self.corrected_ahead_ms.load(Ordering::Relaxed) {
            UNCORRECTED => self.wall(),
            ahead_ms => WallTime((self.instant().0 / 1_000).saturating_add_signed(ahead_ms)),
        }
    }

    /// Notes what the core's corrected clock has read at `instant`.
    pub(crate) fn set_corrected(&self, instant: quoit_core::Instant, corrected: WallTime) {
        let ahead_ms = corrected.0.wrapping_sub(instant.0 / 1_000).cast_signed();
        self.corrected_ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }
}

fn follow(offset_ms: &Weak<AtomicI64>, own: i64, path: &Path) {
    while let Some(offset_ms) = offset_ms.upgrade() {
        if let Ok(offset) = read_offset(path) {
            offset_ms.store(own + offset, Ordering::Relaxed);
        }
        drop(offset_ms);
        thread::sleep(FOLLOW_INTERVAL);
    }
}

fn read_offset(path: &Path) -> io::Result<i64> {
    let mut text = String::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_string(&mut text)?;
    let offset = text.trim().parse().ok();
    offset.filter(|offset: &i64| offset.abs() <= OFFSET_MS_LIMIT).ok_or_else(|| {
        let message = format!("it holds no number of milliseconds up to {OFFSET_MS_LIMIT}");
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Unit of the offsets in the test: longer than the test takes.
    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn a_clock_follows_the_offset_in_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("offset");
        std::fs::write(&path, "0\n").unwrap();
        let (right, clock) = (Clock::new(0), Clock::new(-5 * HOUR_MS));
        let hours =
            || (clock.wall().0 as i64 - right.wall().0 as i64 + HOUR_MS / 2).div_euclid(HOUR_MS);
        clock.follow(path.clone()).unwrap();
        assert_eq!(hours(), -5);
        for moved in [3, -2] {
            std::fs::write(&path, (moved * HOUR_MS).to_string()).unwrap();
            while hours() != moved - 5 {
                thread::yield_now();
            }
        }
        std::fs::write(&path, "soon").unwrap();
        assert_eq!(hours(), -7, "what is no number changes nothing");
    }

    #[test]
    fn the_corrected_clock_is_the_wall_clock_until_the_core_corrects_it() {
        let (right, clock) = (Clock::new(0), Clock::new(5 * HOUR_MS));
        let shared = clock.clone();
        let hours = || {
            (shared.corrected().0 as i64 - right.wall().0 as i64 + HOUR_MS / 2).div_euclid(HOUR_MS)
        };
        assert_eq!(hours(), 5);
        clock.set_corrected(clock.instant(), right.wall());
        assert_eq!(hours(), 0);
    }

    #[test]
    fn a_file_without_an_offset_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("offset");
        for wrong in ["", "noon", "99999999999999"] {
            std::fs::write(&path, wrong).unwrap();
            let error = Clock::new(0).follow(path.clone()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{wrong:?}");
        }
        let missing = Clock::new(0).follow(directory.path().join("none")).unwrap_err();
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    }
}
