//! How busy the node is.

use std::time::{Duration, Instant};

/// Whether the node is busy, judged by how fast a counter grows.
#[derive(Debug)]
pub(super) struct Load {
    count: u64,
    since: Instant,
    is_high: bool,
}

impl Load {
    /// Growth per second from which on the node counts as busy.
    const HIGH_PER_SECOND: u128 = 1_000;
    /// How often the growth is measured.
    const LOOK_EVERY: Duration = Duration::from_millis(100);

    pub(super) fn new(count: u64, now: Instant) -> Self {
        Self { count, since: now, is_high: false }
    }

    /// Whether the node is busy. `count` is the present value of the counter.
    pub(super) fn is_high(&mut self, count: u64, now: Instant) -> bool {
        let passed = now.saturating_duration_since(self.since);
        if passed >= Self::LOOK_EVERY {
            let done = u128::from(count.saturating_sub(self.count));
            self.is_high = done * 1_000 >= Self::HIGH_PER_SECOND * passed.as_millis();
            (self.count, self.since) = (count, now);
        }
        self.is_high
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_is_measured_over_the_last_interval() {
        let start = Instant::now();
        let mut load = Load::new(5_000_000, start);
        let at = |milliseconds| start + Duration::from_millis(milliseconds);
        assert!(!load.is_high(5_000_090, at(50)), "too early to tell");
        assert!(load.is_high(5_000_100, at(100)));
        assert!(load.is_high(5_000_100, at(150)));
        assert!(!load.is_high(5_000_199, at(200)));
        assert!(!load.is_high(5_001_000, at(60_000)), "many, but over a minute");
        assert!(load.is_high(5_002_000, at(61_000)));
    }
}
