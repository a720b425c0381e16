//! The delay after which a read is hedged, that is, asks one more replica: the 99th percentile of recent response
//! times (Dean and Barroso, "The Tail at Scale", 2013). So a slow replica delays a read by little more than that,
//! and only about one read in a hundred hedges for each replica that it asks. The response times of all replicas
//! count, including this node's own.
//!
//! This does not help if the coordinator itself does not respond. For that case, clients have
//! `RetryPolicy::hedge_after`.

use hdrhistogram::Histogram;
use quoit_ring::NodeId;

use crate::cluster::quorum::Tally;
use crate::config::CoreConfig;
use crate::time::Instant;
use crate::turn::Turn;

/// Percentage of recent answers that arrived within the delay.
const PERCENTILE: f64 = 99.0;
/// How often the delay is recomputed, if there are enough answers.
const WINDOW_MS: u64 = 1_000;
/// Minimum number of answers from which the delay is computed. Fewer do not show the tail.
const ANSWERS_MIN: u64 = 200;
/// Minimum delay, in microseconds.
const DELAY_US_MIN: u64 = 1_000;
/// Greatest response time that is recorded, in microseconds. Longer ones count as this one.
const RESPONSE_US_MAX: u64 = 10_000_000;

/// Computes the delay from the response times of replicas.
pub(crate) struct HedgeDelay {
    /// Response times in this window, in microseconds.
    response_times: Histogram<u32>,
    /// The earliest time at which the delay is recomputed.
    window_ends: Instant,
    delay_us: u64,
    delay_us_max: u64,
}

impl HedgeDelay {
    /// Begins with the greatest delay, `delay_ms_max`, until there are enough answers.
    pub(crate) fn new(delay_ms_max: u64) -> Self {
        let delay_us_max = delay_ms_max.saturating_mul(1_000);
        let response_times =
            Histogram::new_with_bounds(1, RESPONSE_US_MAX, 2).expect("the bounds are valid");
        Self {
            response_times,
            window_ends: Instant(0).plus_ms(WINDOW_MS),
            delay_us: delay_us_max,
            delay_us_max,
        }
    }

    /// Notes that a replica has answered a read that was sent at `asked`.
    pub(crate) fn on_answer(&mut self, asked: Instant, now: Instant) {
        let took_us = now.0.saturating_sub(asked.0).clamp(1, RESPONSE_US_MAX);
        self.response_times.saturating_record(took_us);
        if now >= self.window_ends && self.response_times.len() >= ANSWERS_MIN {
            let high_us = self.response_times.value_at_percentile(PERCENTILE);
            self.delay_us = high_us.max(DELAY_US_MIN).min(self.delay_us_max);
            self.response_times.reset();
            self.window_ends = now.plus_ms(WINDOW_MS);
        }
    }

    /// When a read that begins now is to be hedged.
    pub(crate) fn hedge_at(&self, now: Instant) -> Instant {
        Instant(now.0.saturating_add(self.delay_us))
    }
}

/// The delays of near and far reads. They are separate, because the distance of another datacenter is no slowness.
pub(crate) struct HedgeDelays {
    near: HedgeDelay,
    /// The delay for reads that need nodes of other datacenters, from the response times of such nodes.
    far: HedgeDelay,
    /// The delay for promises, from the response times of near replicas. Unlike reads, they wait for the syncs of others.
    pub(crate) promises: HedgeDelay,
}

impl HedgeDelays {
    pub(crate) fn new(config: &CoreConfig) -> Self {
        Self {
            near: HedgeDelay::new(config.read_patience_ms),
            far: HedgeDelay::new(config.far_patience_ms),
            promises: HedgeDelay::new(config.read_patience_ms),
        }
    }

    /// When a read that begins at this moment asks a further replica, unless enough have answered.
    pub(crate) fn hedge_at(&self, tally: &Tally, turn: &Turn<'_>) -> Instant {
        match turn.cluster.needs_far_nodes(tally) {
            true => self.far.hedge_at(turn.instant()),
            false => self.near.hedge_at(turn.instant()),
        }
    }

    /// Notes that a replica has answered a read that was sent at `asked`.
    pub(crate) fn on_answer(&mut self, node: NodeId, asked: Instant, turn: &Turn<'_>) {
        match turn.cluster.is_far(node) {
            true => self.far.on_answer(asked, turn.instant()),
            false => self.near.on_answer(asked, turn.instant()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(delay: &mut HedgeDelay, from_ms: u64, took_us: impl Fn(u64) -> u64) -> u64 {
        for number in 0..2_000 {
            let asked = Instant(0).plus_ms(from_ms + number);
            delay.on_answer(asked, Instant(asked.0 + took_us(number)));
        }
        delay.hedge_at(Instant(0)).0
    }

    #[test]
    fn the_delay_follows_the_response_times_within_its_bounds() {
        let mut delay = HedgeDelay::new(40);
        assert_eq!(delay.hedge_at(Instant(7)), Instant(40_007));
        // One in 200 is slow: that is less than one in a hundred.
        let quick = after(&mut delay, 0, |number| if number % 200 == 0 { 90_000 } else { 3_000 });
        assert!((2_900..3_200).contains(&quick), "{quick}");
        assert_eq!(after(&mut delay, 10_000, |_| 20), DELAY_US_MIN);
        assert_eq!(after(&mut delay, 20_000, |_| 900_000), 40_000);
        assert_eq!(after(&mut HedgeDelay::new(0), 0, |_| 5_000), 0);
    }

    #[test]
    fn few_answers_do_not_change_the_delay() {
        let mut delay = HedgeDelay::new(40);
        for number in 0..100 {
            let asked = Instant(0).plus_ms(number * 1_000);
            delay.on_answer(asked, asked);
        }
        assert_eq!(delay.hedge_at(Instant(0)), Instant(40_000));
    }
}
