//! The share of the storage threads' time that background work gets while clients are active.
//!
//! A fixed rate in bytes is too slow for a fast disk, and too fast for a slow one. So the driver reports how long each
//! step of background work took, and how long the requests of clients waited. The share is halved while they wait too
//! long, and grows otherwise. A step puts its kind of work into debt, and the next one waits until that is paid.
//!
//! Without such reports there is no debt, and only the limits in bytes count.

use crate::time::Instant;

/// How often the share is recomputed, in milliseconds.
const PERIOD_MS: u64 = 100;
/// Points by which the share grows after a period without long waits.
const GROWTH_PERCENT: u64 = 5;
/// The smallest share.
const PERCENT_MIN: u64 = 5;
/// The smallest share during a refill. Lost replicas matter more than latency.
const REFILL_PERCENT_MIN: u64 = 20;
/// The greatest share.
const PERCENT_MAX: u64 = 80;
/// How long after its last step a kind of work still takes its part of the share, in milliseconds.
const ACTIVE_MS: u64 = 1_000;
/// Debt up to which further steps begin at once, in microseconds. Timers are too coarse for a pause after each step.
const BURST_US: u64 = 10_000;
/// Greatest debt, in microseconds. A step that met a stalled disk must not stop its work for minutes.
const DEBT_US_MAX: u64 = 2_000_000;

/// A kind of background work. The scrub is none: it keeps the rate that its period requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    /// Exchanges of a replica that has lost data.
    Refill,
    /// Steps of the exchanges and moves of peers, which may be refills.
    Serving,
    Hints,
    /// Moves, and the lists of sweeps.
    Moves,
    /// Garbage collection, and the cleanup.
    GarbageCollection,
    AntiEntropy,
    /// The rounds of the due job, of which most delete expired items.
    Expiry,
}

impl Work {
    const ALL: [Self; 7] = [
        Self::Refill,
        Self::Serving,
        Self::Hints,
        Self::Moves,
        Self::GarbageCollection,
        Self::AntiEntropy,
        Self::Expiry,
    ];

    /// The kinds that are active divide the share in the ratio of their weights.
    fn weight(self) -> u64 {
        match self {
            Self::Refill | Self::Serving => 8,
            Self::Hints | Self::Moves | Self::Expiry => 4,
            Self::GarbageCollection | Self::AntiEntropy => 2,
        }
    }
}

/// The share, and the debts of all kinds of work.
#[derive(Debug)]
pub(crate) struct Share {
    percent: u64,
    /// A request that waits longer than this has waited too long.
    wait_us_max: u64,
    period_began: Instant,
    /// Number of waits in this period, and of those that were too long.
    waits: (u64, u64),
    /// Until when this node or a peer counts as being refilled.
    refill_until: Instant,
    /// For each kind of work: when its debt is paid. `None` before its first step.
    paid_at: [Option<Instant>; Work::ALL.len()],
}

impl Share {
    pub(crate) fn new(wait_ms_max: u64) -> Self {
        Self {
            percent: REFILL_PERCENT_MIN,
            wait_us_max: wait_ms_max.saturating_mul(1_000),
            period_began: Instant::default(),
            waits: (0, 0),
            refill_until: Instant::default(),
            paid_at: [None; Work::ALL.len()],
        }
    }

    /// The present share, in percent.
    pub(crate) fn percent(&self) -> u8 {
        u8::try_from(self.percent).unwrap_or(u8::MAX)
    }

    /// Whether the driver reports the time of steps.
    pub(crate) fn is_measured(&self) -> bool {
        self.paid_at.iter().any(Option::is_some)
    }

    /// A request of a client has waited in a queue of this node.
    pub(crate) fn on_wait(&mut self, waited_us: u64, now: Instant) {
        self.end_period_if_due(now);
        self.waits.0 += 1;
        self.waits.1 += u64::from(waited_us > self.wait_us_max);
    }

    /// This node is refilled, or sends data to a peer that is.
    pub(crate) fn on_refill(&mut self, now: Instant) {
        self.refill_until = now.plus_ms(ACTIVE_MS);
    }

    /// A step of background work has kept a storage thread busy. Without active clients, it causes no debt.
    pub(crate) fn on_step(&mut self, work: Work, took_us: u64, is_busy: bool, now: Instant) {
        self.end_period_if_due(now);
        let is_active = |other: &Work| {
            *other == work
                || self.paid_at[*other as usize].is_some_and(|at| now < at.plus_ms(ACTIVE_MS))
        };
        let weights: u64 = Work::ALL.iter().filter(|it| is_active(it)).map(|it| it.weight()).sum();
        let least = if now < self.refill_until { REFILL_PERCENT_MIN } else { PERCENT_MIN };
        let cost_us =
            took_us.saturating_mul(100 * weights) / (self.percent.max(least) * work.weight());
        let owed_us = self.paid_at[work as usize].map_or(0, |at| at.0.saturating_sub(now.0));
        let debt_us = if is_busy { owed_us.saturating_add(cost_us).min(DEBT_US_MAX) } else { 0 };
        self.paid_at[work as usize] = Some(Instant(now.0 + debt_us));
    }

    /// When the next step of a kind of work may begin: `now` or later.
    pub(crate) fn ready_at(&self, work: Work, now: Instant) -> Instant {
        let paid_at = self.paid_at[work as usize].unwrap_or_default();
        Instant(paid_at.0.saturating_sub(BURST_US)).max(now)
    }

    fn end_period_if_due(&mut self, now: Instant) {
        if now.ms_since(self.period_began) < PERIOD_MS {
            return;
        }
        let (all, long) = std::mem::take(&mut self.waits);
        // More than one in a hundred: the p99 is above the limit.
        let percent =
            if long * 100 > all { self.percent / 2 } else { self.percent + GROWTH_PERCENT };
        (self.percent, self.period_began) = (percent.clamp(PERCENT_MIN, PERCENT_MAX), now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Does steps of 1 ms for 10 s, as often as they are allowed, beside clients that wait this long. Returns the percent
    /// of the last 5 s that each kind of work has got.
    fn shares<const N: usize>(works: [Work; N], waited_us: u64, is_busy: bool) -> [u64; N] {
        let (mut share, mut steps) = (Share::new(5), [0; N]);
        for ms in 0..10_000 {
            let now = Instant(0).plus_ms(ms);
            share.on_wait(if ms % 50 == 0 { waited_us } else { 0 }, now);
            for (work, steps) in works.into_iter().zip(&mut steps) {
                if share.ready_at(work, now) <= now {
                    if work == Work::Refill {
                        share.on_refill(now);
                    }
                    share.on_step(work, 1_000, is_busy, now);
                    *steps += u64::from(ms >= 5_000);
                }
            }
        }
        steps.map(|steps| (steps + 25) / 50)
    }

    #[test]
    fn background_work_gets_what_clients_leave_but_a_refill_at_least_a_fifth() {
        assert_eq!(shares([Work::AntiEntropy], 5_000, true), [80]);
        assert_eq!(shares([Work::AntiEntropy], 5_001, true), [5]);
        assert_eq!(shares([Work::Refill], 5_001, true), [20]);
        assert_eq!(shares([Work::AntiEntropy], 5_001, false), [100]);
    }

    #[test]
    fn active_kinds_of_work_divide_the_share_by_their_weights() {
        assert_eq!(shares([Work::Refill, Work::GarbageCollection], 0, true), [64, 16]);
    }
}
