//! Rate limit of repair traffic: a token bucket of bytes, which fills more slowly while clients are active.
//!
//! If datacenters count separately, a second bucket limits what exchanges, hints and copies of moves send to other
//! datacenters and ask from there. All of them share it, because they share the line.

use crate::config::CoreConfig;
use crate::time::Instant;

/// Capacity of the bucket, in milliseconds of its rate. It must outlast a round trip, during which nothing is charged.
const BURST_MS: u64 = 250;

/// The token bucket. Transfers are charged after the fact, so one large transfer may overdraw the bucket.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TokenBucket {
    idle_rate: u64,
    busy_rate: u64,
    /// Bytes that may be transferred at once; negative while the bucket is overdrawn.
    level: i64,
    at: Instant,
}

impl TokenBucket {
    /// A bucket with the rates of repairs.
    pub(crate) fn new(config: &CoreConfig, now: Instant) -> Self {
        let rates = (config.repair_bytes_per_second, config.repair_busy_bytes_per_second);
        Self::with_rates(rates, now)
    }

    /// A bucket with the rates at which a node copies the virtual nodes that it is to get.
    pub(super) fn of_copies(config: &CoreConfig, now: Instant) -> Self {
        let rates = (config.copy_bytes_per_second, config.copy_busy_bytes_per_second);
        Self::with_rates(rates, now)
    }

    /// The bucket for transfers between datacenters. Its rate does not depend on clients.
    pub(crate) fn of_distance(config: &CoreConfig) -> Self {
        let rate = config.datacenter_bytes_per_second;
        Self::with_rates((rate, rate), Instant::default())
    }

    /// A bucket with these rates: while no clients are active, and while some are.
    fn with_rates((idle_rate, busy_rate): (u64, u64), now: Instant) -> Self {
        let idle_rate = idle_rate.max(1);
        Self { idle_rate, busy_rate: busy_rate.clamp(1, idle_rate), level: 0, at: now }
    }

    /// The rate in bytes per second.
    pub(crate) fn rate(&self, is_busy: bool) -> u64 {
        if is_busy { self.busy_rate } else { self.idle_rate }
    }

    /// When the next transfer may begin: `now`, or the time at which the bucket is no longer overdrawn.
    pub(crate) fn ready_at(&mut self, is_busy: bool, now: Instant) -> Instant {
        let rate = self.rate(is_busy);
        let whole = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let gained = whole(rate.saturating_mul(now.ms_since(self.at)) / 1_000);
        if gained > 0 {
            self.at = now;
            self.level = self.level.saturating_add(gained).min(whole(rate * BURST_MS / 1_000));
        }
        let lacking = u64::try_from(-self.level).unwrap_or(0);
        now.plus_ms(lacking.saturating_mul(1_000).div_ceil(rate))
    }

    /// Subtracts the size of a transfer.
    pub(crate) fn charge(&mut self, bytes: usize) {
        self.level = self.level.saturating_sub_unsigned(bytes as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::handshake::Genesis;
    use quoit_ring::{ClusterId, NodeId, VnodeCount};

    fn at(milliseconds: u64) -> Instant {
        Instant(0).plus_ms(milliseconds)
    }

    fn config() -> CoreConfig {
        let genesis = Genesis {
            cluster: ClusterId(1),
            vnodes: VnodeCount::DEFAULT,
            replication: 1,
            members: Vec::new(),
        };
        let mut config = CoreConfig::new(NodeId(1), genesis, 1);
        config.repair_bytes_per_second = 1_000_000;
        config.repair_busy_bytes_per_second = 10_000;
        config.datacenter_bytes_per_second = 1_000;
        config
    }

    fn bucket() -> TokenBucket {
        TokenBucket::new(&config(), at(0))
    }

    #[test]
    fn a_transfer_delays_the_next_one_at_the_rate_of_the_moment() {
        let mut bucket = bucket();
        assert_eq!(bucket.ready_at(false, at(0)), at(0));
        bucket.charge(100_000);
        assert_eq!(bucket.ready_at(false, at(0)), at(100));
        assert_eq!(bucket.ready_at(true, at(0)), at(10_000));
        assert_eq!(bucket.ready_at(false, at(100)), at(100));
    }

    #[test]
    fn an_idle_period_saves_no_more_than_a_burst() {
        let mut bucket = bucket();
        bucket.ready_at(false, at(60_000));
        bucket.charge(250_000);
        assert_eq!(bucket.ready_at(false, at(60_000)), at(60_000));
        bucket.charge(1_000);
        assert_eq!(bucket.ready_at(false, at(60_000)), at(60_001));
    }

    #[test]
    fn the_limit_between_datacenters_does_not_depend_on_clients() {
        for is_busy in [false, true] {
            let mut bucket = TokenBucket::of_distance(&config());
            assert_eq!(bucket.ready_at(is_busy, at(5_000)), at(5_000));
            bucket.charge(10_250);
            assert_eq!(bucket.ready_at(is_busy, at(5_000)), at(15_000));
        }
    }
}
