//! The load of this node by clients. Repair transfers less while clients are active.

use crate::time::Instant;

/// Length of the window in which client operations are counted, in milliseconds.
const WINDOW_MS: u64 = 100;
/// Number of operations in a window from which on clients count as active.
const BUSY_OPERATIONS: u32 = 8;
/// How long clients count as active after such a window, in milliseconds.
const BUSY_FOR_MS: u64 = 1_000;

/// Detects whether clients are active at this node.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Foreground {
    window: Instant,
    operations: u32,
    busy_until: Instant,
}

impl Foreground {
    /// Counts an operation that a client waits for.
    pub(crate) fn note(&mut self, now: Instant) {
        if now.ms_since(self.window) >= WINDOW_MS {
            self.window = now;
            self.operations = 0;
        }
        self.operations += 1;
        if self.operations >= BUSY_OPERATIONS {
            self.busy_until = now.plus_ms(BUSY_FOR_MS);
        }
    }

    /// Whether clients are active.
    pub(crate) fn is_busy(&self, now: Instant) -> bool {
        now < self.busy_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(milliseconds: u64) -> Instant {
        Instant(0).plus_ms(milliseconds)
    }

    #[test]
    fn clients_count_as_active_after_many_operations_and_for_a_second() {
        let mut foreground = Foreground::default();
        (0..20).for_each(|number| foreground.note(at(number * 50)));
        assert!(!foreground.is_busy(at(1_000)));
        (0..20).for_each(|number| foreground.note(at(2_000 + number)));
        assert!(foreground.is_busy(at(2_500)));
        assert!(!foreground.is_busy(at(3_100)));
    }
}
