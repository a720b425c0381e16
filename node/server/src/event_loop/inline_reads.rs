//! Which reads run on the event loop's own thread.

use std::time::Duration;

/// Decides whether the next read of a single key runs on the event loop's own thread. A read from memory takes a few
/// microseconds, which is less than waking a reading thread and being woken by it. A read that took long had
/// to go to the disk; the next reads then go to the reading threads.
#[derive(Debug, Default)]
pub(crate) struct InlineReads {
    reads_until_retry: u32,
}

impl InlineReads {
    /// A read that takes longer than this must have gone to the disk.
    const SLOW: Duration = Duration::from_micros(500);
    /// Number of reads that go to the reading threads before this thread tries again.
    const READS_UNTIL_RETRY: u32 = 256;

    /// Whether the next read should run on the event loop's thread.
    pub(super) fn next_is_inline(&mut self) -> bool {
        self.reads_until_retry = self.reads_until_retry.saturating_sub(1);
        self.are_inline()
    }

    /// Whether reads run on the event loop's thread at present.
    pub(super) fn are_inline(&self) -> bool {
        self.reads_until_retry == 0
    }

    /// Notes how long a read on the event loop's thread took.
    pub(super) fn on_read(&mut self, time: Duration) {
        if time > Self::SLOW {
            self.reads_until_retry = Self::READS_UNTIL_RETRY;
        }
    }
}
