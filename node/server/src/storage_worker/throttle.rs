//! Slows the writer down while flushes and compactions are behind.

use std::thread;
use std::time::Duration;

use quoit_storage::engine::Pressure;

use crate::log_target;

/// Delay of a commit while the tables are slightly behind, and the interval at which they are checked while
/// the writer has to stop.
const DELAY: Duration = Duration::from_millis(1);

/// Bytes of values for which a commit waits one [`DELAY`] at the greatest lag of compactions: 16 MiB a second.
const PACED_BYTES: usize = 16 << 10;

/// Delays a commit in proportion to the size of its values and to the lag of compactions, which is between 0 and 1. With one
/// delay for each commit, large commits would bring the tables to a stop, and later writes would be refused.
pub(super) fn pace(bytes: usize, lag: f64, is_needed: impl Fn() -> bool) {
    let delays = (bytes as f64 * lag) as usize / PACED_BYTES;
    (0..delays).take_while(|_| is_needed()).for_each(|_| thread::sleep(DELAY));
}

/// Delays commits while the tables fall behind, and stops them for a limited time if the tables are too far
/// behind. Refusing the writes at once would be worse: a short stall would fail all of them, and their
/// outcome would be unknown if other replicas had stored them.
#[derive(Default)]
pub(super) struct Throttle {
    /// Whether the tables did not catch up in time. Until they have, writes are refused without waiting.
    has_given_up: bool,
}

impl Throttle {
    /// Waits before a commit as long as the tables require. If they require a stop, it waits only as long as
    /// `may_wait` returns true.
    pub(super) fn wait(&mut self, pressure: impl Fn() -> Pressure, may_wait: impl Fn() -> bool) {
        let pressure = loop {
            match pressure() {
                Pressure::Halt if self.has_given_up => return,
                Pressure::Halt if may_wait() => thread::sleep(DELAY),
                Pressure::Halt => {
                    tracing::warn!(
                        target: log_target::STORAGE_WORKER_THROTTLE,
                        "flushes and compactions do not keep up: writes are refused until they do"
                    );
                    self.has_given_up = true;
                }
                acceptable => break acceptable,
            }
        };
        self.has_given_up = false;
        if pressure == Pressure::Slow {
            thread::sleep(DELAY);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn the_writer_waits_for_tables_that_catch_up() {
        let looks = Cell::new(0);
        let pressure = || {
            looks.set(looks.get() + 1);
            if looks.get() < 20 { Pressure::Halt } else { Pressure::Slow }
        };
        let mut throttle = Throttle::default();
        throttle.wait(pressure, || true);
        assert_eq!(looks.get(), 20);
        assert!(!throttle.has_given_up);
    }

    #[test]
    fn large_commits_are_delayed_by_their_size_and_only_while_that_is_needed() {
        let looks = |bytes, lag, needed_max| {
            let looks = Cell::new(0);
            pace(bytes, lag, || looks.replace(looks.get() + 1) < needed_max);
            looks.get()
        };
        assert_eq!([looks(100, 1.0, 9), looks(1 << 30, 1.0, 2)], [0, 3]);
        assert_eq!([0.0, 0.5, 1.0].map(|lag| looks(4 * PACED_BYTES, lag, 9)), [0, 2, 4]);
    }

    #[test]
    fn tables_that_do_not_catch_up_are_waited_for_once() {
        let mut throttle = Throttle::default();
        let looks = Cell::new(0);
        let looked = || {
            looks.set(looks.get() + 1);
            looks.get() <= 5
        };
        throttle.wait(|| Pressure::Halt, looked);
        assert!(throttle.has_given_up && looks.get() == 6);
        throttle.wait(|| Pressure::Halt, looked);
        assert_eq!(looks.get(), 6, "refused at once from now on");
        throttle.wait(|| Pressure::None, looked);
        assert!(!throttle.has_given_up, "and waited for again");
    }
}
