//! The rate in each minute of a run, with its warm-up. These rates show when a store has settled, and how noisy the
//! host was.

use std::time::{Duration, Instant};

const MINUTE: Duration = Duration::from_secs(60);

/// Number of operations that ended in each whole minute of a run.
#[derive(Debug)]
pub(crate) struct Minutes {
    started: Instant,
    counts: Vec<u64>,
}

impl Minutes {
    /// The minutes of a run of this length. A last minute that is not whole is left out.
    pub(crate) fn new(started: Instant, length: Duration) -> Self {
        Self { started, counts: vec![0; whole_minutes(length)] }
    }

    /// Counts an operation that ended at this time.
    pub(crate) fn count(&mut self, ended: Instant) {
        if let Some(count) = self.counts.get_mut(whole_minutes(ended - self.started)) {
            *count += 1;
        }
    }

    /// Returns the operations per second of each minute.
    pub(crate) fn rates(&self) -> Vec<f64> {
        self.counts.iter().map(|count| *count as f64 / MINUTE.as_secs_f64()).collect()
    }
}

fn whole_minutes(time: Duration) -> usize {
    (time.as_secs() / MINUTE.as_secs()) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_counts_in_the_whole_minute_in_which_it_ends() {
        let started = Instant::now();
        let mut minutes = Minutes::new(started, Duration::from_secs(150));
        for (second, operations) in [(0, 30), (59, 30), (60, 120), (119, 60), (120, 9), (200, 9)] {
            for _ in 0..operations {
                minutes.count(started + Duration::from_secs(second));
            }
        }
        assert_eq!(minutes.rates(), [1.0, 3.0]);
    }
}
