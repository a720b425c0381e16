//! The schedule of an open loop: the intended start of each operation, which is fixed in advance, and a backlog
//! of operations that are due but wait for a free slot.
//!
//! Latency counts from the intended start. So a stall of the cluster lengthens all operations that were due
//! during the stall, not only those that were in flight (Tene's "coordinated omission"). This module reads no
//! clock: times are arguments, in nanoseconds since the start of the run.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::random::Random;

/// The random stream from which arrivals are drawn. Slots use the streams with low numbers.
const ARRIVALS_STREAM: u64 = u64::MAX;
/// Maximum number of arrivals that are added to the backlog while its lock is held, so that slots do not wait
/// long for the lock.
const ADDED_AT_ONCE_MAX: usize = 10_000;

/// How the intended starts of operations are distributed over time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ArrivalKind {
    /// Independent of each other, as the requests of many users are: with exponentially distributed gaps.
    Poisson,
    /// Evenly spaced.
    Uniform,
}

/// The settings of an open loop in one process.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct OpenLoop {
    /// Number of operations per second that this process starts.
    pub(crate) per_second: f64,
    /// How the starts are distributed.
    pub(crate) arrivals: ArrivalKind,
    /// For evenly spaced starts: when the first one is due, as a fraction of the gap. Each process has another
    /// phase, so that their starts alternate.
    pub(crate) phase: f64,
    /// Maximum number of operations that wait for a slot. Operations that are due beyond this number are not
    /// started.
    pub(crate) waiting_max: usize,
}

/// The sequence of intended starts, in ascending order.
#[derive(Debug)]
struct Arrivals {
    kind: ArrivalKind,
    gap_ns: f64,
    next_ns: f64,
    random: Random,
}

impl Arrivals {
    fn new(open_loop: &OpenLoop, seed: u64) -> Self {
        assert!(open_loop.per_second > 0.0, "a rate of nothing has no arrivals");
        let gap_ns = 1e9 / open_loop.per_second;
        let mut random = Random::new(seed, ARRIVALS_STREAM);
        let next_ns = match open_loop.arrivals {
            ArrivalKind::Uniform => gap_ns * open_loop.phase,
            ArrivalKind::Poisson => exponential(&mut random) * gap_ns,
        };
        Self { kind: open_loop.arrivals, gap_ns, next_ns, random }
    }

    fn next_ns(&self) -> u64 {
        self.next_ns as u64
    }

    fn advance(&mut self) {
        self.next_ns += match self.kind {
            ArrivalKind::Uniform => self.gap_ns,
            ArrivalKind::Poisson => exponential(&mut self.random) * self.gap_ns,
        };
    }
}

/// Draws an exponentially distributed gap with mean 1.
fn exponential(random: &mut Random) -> f64 {
    -(1.0 - random.unit()).ln()
}

/// The schedule of a run, and the operations that are due but have not started.
#[derive(Debug)]
pub(crate) struct Backlog {
    arrivals: Arrivals,
    waiting: VecDeque<u64>,
    waiting_max: usize,
    measured_from_ns: u64,
    ends_at_ns: u64,
    refused: u64,
}

/// The result of advancing the schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Due {
    /// Number of operations that were added to the backlog, where they wait for a slot.
    pub(crate) added: usize,
    /// When the schedule must be advanced again. `None` at the end of the schedule.
    pub(crate) next_ns: Option<u64>,
}

impl Backlog {
    /// Creates a schedule from 0 to `ends_at_ns`. The time before `measured_from_ns` is warm-up.
    pub(crate) fn new(
        open_loop: &OpenLoop,
        seed: u64,
        measured_from_ns: u64,
        ends_at_ns: u64,
    ) -> Self {
        Self {
            arrivals: Arrivals::new(open_loop, seed),
            waiting: VecDeque::new(),
            waiting_max: open_loop.waiting_max,
            measured_from_ns,
            ends_at_ns,
            refused: 0,
        }
    }

    /// Advances the schedule to `now_ns`: adds the operations that are due to the backlog, or refuses them if
    /// the backlog is full.
    pub(crate) fn advance(&mut self, now_ns: u64) -> Due {
        let mut added = 0;
        for _ in 0..ADDED_AT_ONCE_MAX {
            let due_ns = self.arrivals.next_ns();
            if due_ns >= self.ends_at_ns {
                // The last operation may be due long before the end. The slots must keep running until then.
                let is_over = now_ns >= self.ends_at_ns;
                return Due { added, next_ns: (!is_over).then_some(self.ends_at_ns) };
            }
            if due_ns > now_ns {
                return Due { added, next_ns: Some(due_ns) };
            }
            self.arrivals.advance();
            if self.waiting.len() < self.waiting_max {
                self.waiting.push_back(due_ns);
                added += 1;
            } else if due_ns >= self.measured_from_ns {
                self.refused += 1;
            }
        }
        Due { added, next_ns: Some(self.arrivals.next_ns()) }
    }

    /// Removes the operation that has waited longest, and returns its intended start.
    pub(crate) fn take(&mut self) -> Option<u64> {
        self.waiting.pop_front()
    }

    /// Returns the number of operations that were refused because the backlog was full, without the warm-up.
    pub(crate) fn refused(&self) -> u64 {
        self.refused
    }

    /// Returns the number of operations that still wait, without the warm-up.
    pub(crate) fn left(&self) -> u64 {
        self.waiting.iter().filter(|due_ns| **due_ns >= self.measured_from_ns).count() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn open_loop(arrivals: ArrivalKind, per_second: f64, waiting_max: usize) -> OpenLoop {
        OpenLoop { per_second, arrivals, phase: 0.0, waiting_max }
    }

    /// Advances to the end at once, and returns all intended starts.
    fn drain(backlog: &mut Backlog) -> Vec<u64> {
        let mut starts = Vec::new();
        while backlog.advance(u64::MAX).next_ns.is_some() {
            starts.extend(std::iter::from_fn(|| backlog.take()));
        }
        starts.extend(std::iter::from_fn(|| backlog.take()));
        starts
    }

    #[test]
    fn evenly_spaced_starts_are_fixed_in_advance_and_processes_take_turns() {
        let first = open_loop(ArrivalKind::Uniform, 4.0, 100);
        let second = OpenLoop { phase: 0.5, ..first };
        let starts = |it: &OpenLoop| drain(&mut Backlog::new(it, 1, 0, SECOND));
        assert_eq!(starts(&first), [0, 250_000_000, 500_000_000, 750_000_000]);
        assert_eq!(starts(&second), [125_000_000, 375_000_000, 625_000_000, 875_000_000]);
    }

    #[test]
    fn poisson_starts_have_the_right_rate_and_distribution() {
        let backlog =
            || Backlog::new(&open_loop(ArrivalKind::Poisson, 1_000.0, 1 << 20), 7, 0, 20 * SECOND);
        let starts = drain(&mut backlog());
        assert!((19_300..20_700).contains(&starts.len()), "{}", starts.len());
        assert!(starts.is_sorted());
        // A gap is longer than its mean with probability 1/e.
        let gaps = starts.windows(2).filter(|pair| pair[1] - pair[0] > 1_000_000).count();
        let share = gaps as f64 / starts.len() as f64;
        assert!((share - 0.3679).abs() < 0.02, "{share}");
        assert_eq!(starts, drain(&mut backlog()), "one seed, one schedule");
    }

    #[test]
    fn a_stall_makes_starts_wait_with_their_intended_times() {
        let mut backlog =
            Backlog::new(&open_loop(ArrivalKind::Uniform, 10.0, 100), 1, 0, 10 * SECOND);
        assert_eq!(backlog.advance(0), Due { added: 1, next_ns: Some(SECOND / 10) });
        assert_eq!(backlog.take(), Some(0));
        assert_eq!(backlog.take(), None);
        // No slot took an operation for a second: ten are due, and keep their intended starts.
        let due = backlog.advance(SECOND);
        assert_eq!(due, Due { added: 10, next_ns: Some(SECOND / 10 * 11) });
        assert_eq!(backlog.take(), Some(SECOND / 10));
        assert_eq!(backlog.left(), 9);
    }

    #[test]
    fn operations_beyond_the_backlog_are_counted_after_the_warm_up() {
        let warm_up = SECOND;
        let mut backlog =
            Backlog::new(&open_loop(ArrivalKind::Uniform, 10.0, 4), 1, warm_up, 2 * SECOND);
        assert_eq!(backlog.advance(SECOND - 1).added, 4);
        assert_eq!(backlog.refused(), 0);
        assert_eq!(backlog.left(), 0, "all that wait were due in the warm-up");
        (0..4).for_each(|_| assert!(backlog.take().is_some()));
        let due = backlog.advance(2 * SECOND);
        assert_eq!(due, Due { added: 4, next_ns: None });
        assert_eq!(backlog.refused(), 6);
        assert_eq!(backlog.left(), 4);
    }
}
