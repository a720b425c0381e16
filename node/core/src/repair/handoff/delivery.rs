//! The state of the delivery of one hint queue.

use quoit_ring::HybridTime;

use super::pass::Pass;
use crate::repair::window::RoundTrip;
use crate::time::Instant;

/// Pause after a failed pass, in milliseconds: the first one, and the longest. It doubles with each failure.
pub(super) const BACK_OFF_MS: (u64, u64) = (100, 60_000);
/// Length of the period over which the rate of delivery is measured, in milliseconds.
const RATE_MS: u64 = 2_000;

/// The delivery of one hint queue.
pub(super) struct Delivery {
    pub(super) state: State,
    /// Time of the hint at which the next pass begins.
    pub(super) from: HybridTime,
    /// Time of the first hint that was kept since the passes last began at the front of the queue.
    pub(super) first_kept: Option<HybridTime>,
    pub(super) not_before: Instant,
    pub(super) back_off_ms: u64,
    /// Until when the target is assumed to be busy with clients.
    pub(super) busy_until: Instant,
    pub(super) rate: Rate,
    pub(super) round_trip: RoundTrip,
}

pub(super) enum State {
    Idle,
    /// The storage worker reads the next hints of the queue.
    Reading,
    /// The hints that were read are being delivered.
    Passing(Box<Pass>),
    /// Hints that were delivered or dropped are being deleted from the store.
    Deleting,
}

impl Delivery {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            state: State::Idle,
            from: HybridTime::ZERO,
            first_kept: None,
            not_before: now,
            back_off_ms: BACK_OFF_MS.0,
            busy_until: now,
            rate: Rate::default(),
            round_trip: RoundTrip::default(),
        }
    }

    /// Allows the next pass at `at`, whatever has failed before.
    pub(super) fn reset_back_off(&mut self, at: Instant) {
        (self.not_before, self.back_off_ms) = (at, BACK_OFF_MS.0);
    }

    /// Postpones the next pass after a failure.
    pub(super) fn back_off(&mut self, now: Instant) {
        self.not_before = now.plus_ms(self.back_off_ms);
        self.back_off_ms = (2 * self.back_off_ms).min(BACK_OFF_MS.1);
    }

    pub(super) fn pass(&mut self) -> Option<&mut Pass> {
        match &mut self.state {
            State::Passing(pass) => Some(pass),
            State::Idle | State::Reading | State::Deleting => None,
        }
    }
}

/// Hints delivered per second.
#[derive(Default)]
pub(super) struct Rate {
    since: Instant,
    count: u64,
    pub(super) last: u64,
}

impl Rate {
    pub(super) fn add(&mut self, count: usize, now: Instant) {
        self.turn_over(now);
        self.count += count as u64;
    }

    pub(super) fn turn_over(&mut self, now: Instant) {
        let passed_ms = now.ms_since(self.since);
        if passed_ms >= RATE_MS {
            self.last = self.count * 1_000 / passed_ms;
            (self.since, self.count) = (now, 0);
        }
    }
}
