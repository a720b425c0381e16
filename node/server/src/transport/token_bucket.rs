//! A token bucket: up to `burst` at once after an idle period, then `per_second`.

use std::time::{Duration, Instant};

/// The rate of a token bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rate {
    /// Number of events per second; 0 counts as 1.
    pub(super) per_second: u32,
    /// Number of events that may happen at once after an idle period.
    pub(super) burst: u32,
}

/// The state of a token bucket: when the next event may happen.
#[derive(Debug)]
pub(super) struct TokenBucket {
    next: Instant,
}

impl TokenBucket {
    pub(super) fn new(now: Instant) -> Self {
        Self { next: now }
    }

    /// When the next event may happen.
    pub(super) fn next_at(&self) -> Instant {
        self.next
    }

    /// Notes that an event happens at `now`.
    pub(super) fn take(&mut self, now: Instant, rate: Rate) {
        let each = Duration::from_secs(1) / rate.per_second.max(1);
        let earliest = now.checked_sub(each * rate.burst).unwrap_or(now);
        self.next = self.next.max(earliest) + each;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_burst_the_rate_limits_events() {
        const RATE: Rate = Rate { per_second: 10, burst: 4 };
        let start = Instant::now();
        let mut bucket = TokenBucket::new(start);
        let mut went = 0;
        while bucket.next_at() <= start {
            bucket.take(start, RATE);
            went += 1;
        }
        // The bucket begins without a burst. A minute without events fills it.
        assert_eq!(went, 1);
        let later = start + Duration::from_secs(60);
        while bucket.next_at() <= later {
            bucket.take(later, RATE);
            went += 1;
        }
        assert_eq!(went, 1 + RATE.burst + 1);
    }
}
