//! The pauses between the attempts of anything that may succeed later.

use std::time::Duration;

/// Pauses that double up to a limit. As an iterator it never ends.
#[derive(Debug, Clone)]
pub struct Backoff {
    next_ms: u64,
    ms_max: u64,
}

impl Backoff {
    /// Pauses from `first_ms` to `ms_max` milliseconds.
    pub const fn new(first_ms: u64, ms_max: u64) -> Self {
        Self { next_ms: first_ms, ms_max }
    }

    /// The next pause.
    pub fn pause(&mut self) -> Duration {
        let pause = Duration::from_millis(self.next_ms);
        self.next_ms = self.next_ms.saturating_mul(2).min(self.ms_max);
        pause
    }
}

impl Iterator for Backoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        Some(self.pause())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_their_limit() {
        let pauses_ms = Backoff::new(3, 20).take(5).map(|it| it.as_millis());
        assert_eq!(Vec::from_iter(pauses_ms), [3, 6, 12, 20, 20]);
    }
}
