//! Rate limit of the requests of one client that are not key operations.
//!
//! Key operations are limited by their number in progress. Two other things are answered at once, so that
//! limit does not cover them, but they cost the node time as well:
//! - **Control requests** are all requests that are not key operations: status, cluster record (tens of
//!   kilobytes), changes of tables and so on. A question for the time counts like a refusal.
//! - **Refusals** are answers to requests that were rejected before any work was done.
//!
//! So each client has an allowance, measured in time, which refills as time passes. Each control request and
//! each refusal uses up a part of it. While a client has none left, the node reads no more requests from its
//! connection, and QUIC's flow control stops the client.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::token_bucket::Rate;

/// Part of the allowance that a control request uses: 50 per second. One process may legitimately need many,
/// because a client asks for the record whenever it does not know a table.
pub(super) const CONTROL_REQUEST_COST: Duration = Duration::from_millis(20);
/// Rate limit of the control requests of all clients together.
pub(super) const ALL_CONTROL_REQUESTS: Rate = Rate { per_second: 500, burst: 1_000 };
/// Part of the allowance that a refusal uses: 1,000 per second. A client that waits as long as
/// `retry_after_ms` says gets fewer.
pub(super) const REFUSAL_COST: Duration = Duration::from_millis(1);
/// Maximum allowance, reached after an idle period: enough for 400 control requests or 8,000 refusals.
const ALLOWANCE_MAX: Duration = Duration::from_secs(8);

/// The allowance of one client.
#[derive(Debug)]
pub(super) struct Allowance {
    since: Instant,
    /// When the allowance will be full again, in microseconds after `since`. Each use moves this time forward,
    /// and nothing has to be updated as the allowance refills.
    full_us: AtomicU64,
}

impl Allowance {
    /// Creates a full allowance.
    pub(super) fn new(now: Instant) -> Self {
        Self { since: now, full_us: AtomicU64::new(0) }
    }

    /// Uses up a part of the allowance. The allowance may become negative.
    pub(super) fn take(&self, cost: Duration, now: Instant) {
        let (now_us, cost_us) = (self.passed_us(now), microseconds(cost));
        let taken = |full_us: u64| Some(full_us.max(now_us).saturating_add(cost_us));
        let _ = self.full_us.fetch_update(Ordering::Relaxed, Ordering::Relaxed, taken);
    }

    /// How long until the client has an allowance again; zero if it has one.
    pub(super) fn wait(&self, now: Instant) -> Duration {
        let until_us =
            self.full_us.load(Ordering::Relaxed).saturating_sub(microseconds(ALLOWANCE_MAX));
        Duration::from_micros(until_us.saturating_sub(self.passed_us(now)))
    }

    fn passed_us(&self, now: Instant) -> u64 {
        microseconds(now.saturating_duration_since(self.since))
    }
}

fn microseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Number of control requests that a client can send at `now` until its allowance is used up.
    fn requests_allowed(allowance: &Allowance, now: Instant) -> u32 {
        let mut count = 0;
        while allowance.wait(now).is_zero() {
            allowance.take(CONTROL_REQUEST_COST, now);
            count += 1;
        }
        count
    }

    #[test]
    fn a_burst_is_allowed_at_once_and_then_a_fixed_rate() {
        let start = Instant::now();
        let allowance = Allowance::new(start);
        assert_eq!(requests_allowed(&allowance, start), 401);
        assert_eq!(allowance.wait(start), CONTROL_REQUEST_COST);
        assert_eq!(requests_allowed(&allowance, start + CONTROL_REQUEST_COST), 1);
        assert_eq!(requests_allowed(&allowance, start + SECOND), 49);
        assert_eq!(
            requests_allowed(&allowance, start + 60 * SECOND),
            401,
            "a burst, and no more than that"
        );
    }

    #[test]
    fn refusals_use_up_the_allowance_too() {
        let start = Instant::now();
        let allowance = Allowance::new(start);
        for _ in 0..10_000 {
            allowance.take(REFUSAL_COST, start);
        }
        assert_eq!(allowance.wait(start), 2 * SECOND, "as all of them had been taken up before");
        assert_eq!(allowance.wait(start + 2 * SECOND), Duration::ZERO);
    }
}
