//! Finds the partitions with the most requests, with the space-saving sketch (Metwally, Agrawal and El Abbadi, "Efficient
//! Computation of Frequent and Top-k Elements in Data Streams", 2005) over a sample of the requests.
//!
//! The sketch has a limited number of counters. A new key takes the counter with the lowest count, and begins with
//! that count as its possible error. The reported number is the count minus the error, so it is a lower bound. All
//! counts are halved every [`HALF_LIFE_MS`], so that keys disappear that are no longer hot. Under load, only about
//! one request in [`SAMPLED_BUSY`] is sampled and counts as that many. The other requests cost one subtraction. A
//! counter shares the bytes of the request's key, so nothing is allocated or copied.

use quoit_protocol::activity::{HotKey, ShownKey};
use quoit_ring::{Token, VnodeCount};
use quoit_storage::layout::StoredKey;

use crate::time::Instant;

/// Number of counters.
const COUNTED_MAX: usize = 128;
/// Maximum number of keys that are reported.
const REPORTED_MAX: usize = 20;
/// How often the counts are halved.
const HALF_LIFE_MS: u64 = 10_000;
/// Under load, one in this many requests is sampled, on average.
const SAMPLED_BUSY: u32 = 16;
/// Number of requests within [`LOAD_PERIOD_MS`] that count as load.
const BUSY_REQUESTS: u32 = 1_000;
/// The period over which requests are counted to detect load.
const LOAD_PERIOD_MS: u64 = 1_000;
/// Minimum number of sampled requests for a key that is reported.
const SAMPLES_MIN: u64 = 3;

/// The sketch and the state of the sampling.
#[derive(Debug)]
pub(crate) struct HotKeys {
    /// Number of requests to skip before the next one is sampled.
    skip: u32,
    /// One in this many requests is sampled, on average.
    every: u32,
    /// State of the random numbers that decide how many requests are skipped. With a fixed number, a key that is
    /// requested at regular intervals could be missed.
    random: u32,
    /// Estimated number of requests since `load_period_began`.
    recent: u32,
    load_period_began: Instant,
    halved: Instant,
    /// The period that the counts cover, in microseconds, up to `halved`. It is halved with them, so their
    /// quotient is a rate.
    window_us: u64,
    /// The token of each counted key. They are in a list of their own, because each sampled request searches them.
    tokens: Vec<Token>,
    counted: Vec<Counted>,
}

#[derive(Debug)]
struct Counted {
    /// The first key of the partition that was counted.
    key: StoredKey,
    /// Whether other keys of the partition were requested too.
    has_others: bool,
    /// Number of requests, including those of other keys that had this counter before.
    count: u64,
    /// How much of `count` may belong to other keys.
    error: u64,
    writes: u64,
}

impl Default for HotKeys {
    fn default() -> Self {
        Self {
            skip: 0,
            every: 1,
            random: 1,
            recent: 0,
            load_period_began: Instant(0),
            halved: Instant(0),
            window_us: 0,
            tokens: Vec::with_capacity(COUNTED_MAX),
            counted: Vec::with_capacity(COUNTED_MAX),
        }
    }
}

impl HotKeys {
    /// Notes a client's request for a key.
    pub(crate) fn note(&mut self, key: &StoredKey, is_write: bool, now: Instant) {
        match self.skip.checked_sub(1) {
            Some(skip) => self.skip = skip,
            None => self.sample(key, is_write, now),
        }
    }

    /// Counts a sampled request.
    fn sample(&mut self, key: &StoredKey, is_write: bool, now: Instant) {
        let stands_for = u64::from(self.every);
        self.age(now);
        self.adjust_sampling(now);
        self.skip = self.draw_skip();
        let token = key.token();
        let same = |(at, known): (usize, &Token)| {
            *known == token && self.counted[at].key.table() == key.table()
        };
        let at = match self.tokens.iter().enumerate().position(same) {
            Some(at) => at,
            None => self.begin(token, key),
        };
        let counted = &mut self.counted[at];
        counted.has_others |= counted.key != *key;
        counted.count += stands_for;
        counted.writes += stands_for * u64::from(is_write);
    }

    /// Gives a key a counter, if necessary the one with the lowest count. Returns the counter's position.
    fn begin(&mut self, token: Token, key: &StoredKey) -> usize {
        if self.counted.len() < COUNTED_MAX {
            self.tokens.push(token);
            self.counted.push(Counted {
                key: key.clone(),
                has_others: false,
                count: 0,
                error: 0,
                writes: 0,
            });
            return self.counted.len() - 1;
        }
        let least = self.counted.iter().enumerate().min_by_key(|(_, counted)| counted.count);
        let at = least.expect("it is full").0;
        let counted = &mut self.counted[at];
        self.tokens[at] = token;
        counted.key = key.clone();
        counted.has_others = false;
        counted.error = counted.count;
        counted.writes = 0;
        at
    }

    /// Halves the counts once for each period that has passed.
    fn age(&mut self, now: Instant) {
        let half_life_us = HALF_LIFE_MS * 1_000;
        while now.0.saturating_sub(self.halved.0) >= half_life_us {
            self.halved = self.halved.plus_ms(HALF_LIFE_MS);
            self.window_us = (self.window_us + half_life_us) / 2;
            for counted in &mut self.counted {
                counted.count /= 2;
                counted.error /= 2;
                counted.writes /= 2;
            }
            if self.counted.iter().all(|counted| counted.count == 0) {
                // After a long pause nothing is left to halve, so the other periods can be skipped.
                self.tokens.clear();
                self.counted.clear();
                self.halved = now;
            }
        }
    }

    /// Samples fewer requests under load, and all of them otherwise.
    fn adjust_sampling(&mut self, now: Instant) {
        self.recent = self.recent.saturating_add(self.every);
        if now.ms_since(self.load_period_began) >= LOAD_PERIOD_MS || self.recent >= BUSY_REQUESTS {
            self.every = if self.recent >= BUSY_REQUESTS { SAMPLED_BUSY } else { 1 };
        }
        if now.ms_since(self.load_period_began) >= LOAD_PERIOD_MS {
            self.recent = 0;
            self.load_period_began = now;
        }
    }

    /// Draws the number of requests to skip. All numbers from 0 to `2 * every - 2` are equally likely, so on average one
    /// in `every` requests is sampled.
    fn draw_skip(&mut self) -> u32 {
        if self.every == 1 {
            return 0;
        }
        // A linear congruential generator (Numerical Recipes). Its high bits are random enough for this.
        self.random = self.random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (self.random >> 16) % (2 * self.every - 1)
    }

    /// The keys with the most requests, by the lower bound of their number.
    pub(crate) fn hottest(&mut self, vnodes: VnodeCount, now: Instant) -> Vec<HotKey> {
        self.age(now);
        let window_us = (self.window_us + now.0.saturating_sub(self.halved.0)).max(1_000_000);
        let least = SAMPLES_MIN * u64::from(self.every);
        let lower_bound = |counted: &Counted| counted.count - counted.error;
        let mut hottest: Vec<&Counted> =
            self.counted.iter().filter(|counted| lower_bound(counted) >= least).collect();
        hottest.sort_by_key(|counted| std::cmp::Reverse(lower_bound(counted)));
        hottest.truncate(REPORTED_MAX);
        let hot_key = |counted: &Counted| HotKey {
            key: counted.shown(vnodes),
            per_second: lower_bound(counted).saturating_mul(1_000_000).div_ceil(window_us),
            writes_permille: u16::try_from(counted.writes * 1_000 / lower_bound(counted).max(1))
                .unwrap_or(u16::MAX)
                .min(1_000),
        };
        hottest.into_iter().map(hot_key).collect()
    }
}

impl Counted {
    /// The partition, with the sort key if all requests were for one key.
    fn shown(&self, vnodes: VnodeCount) -> ShownKey {
        let Self { key, has_others, .. } = self;
        let sort = if *has_others { Default::default() } else { key.sort() };
        ShownKey::new(key.table(), vnodes.vnode_of(key.token()), &key.partition(), &sort)
    }
}

/// A key as status reports show it.
pub(crate) fn shown(key: &StoredKey, vnodes: VnodeCount) -> ShownKey {
    ShownKey::new(key.table(), vnodes.vnode_of(key.token()), &key.partition(), &key.sort())
}

#[cfg(test)]
mod tests {
    use quoit_ring::TableId;

    use super::*;

    fn key(number: u64) -> StoredKey {
        // Tokens as a hash would give them.
        let token = Token(number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        StoredKey::new(token, TableId(1), number.to_string().as_bytes(), b"").unwrap()
    }

    fn vnodes() -> VnodeCount {
        VnodeCount::new(64).unwrap()
    }

    fn names(hottest: &[HotKey]) -> Vec<String> {
        let name = |hot: &HotKey| String::from_utf8(hot.key.key.partition.to_vec()).unwrap();
        hottest.iter().map(name).collect()
    }

    #[test]
    fn a_few_requests_are_all_counted() {
        let mut hot = HotKeys::default();
        for number in 0..20 {
            hot.note(&key(number % 4), number % 4 == 0, Instant(number * 1_000));
        }
        let hottest = hot.hottest(vnodes(), Instant(1_000_000));
        assert_eq!(hottest.len(), 4);
        assert!(hottest.iter().all(|hot| hot.per_second == 5), "{hottest:?}");
        let zero = hottest.iter().find(|hot| &hot.key.key.partition[..] == b"0").unwrap();
        assert_eq!(zero.writes_permille, 1_000);
    }

    #[test]
    fn a_partition_is_hot_although_none_of_its_keys_is() {
        let mut hot = HotKeys::default();
        for number in 0..20_000_u64 {
            let row = StoredKey::new(Token(7), TableId(1), b"queue", &number.to_be_bytes());
            hot.note(&row.unwrap(), true, Instant(number * 100));
            hot.note(&key(number + 1), false, Instant(number * 100));
        }
        let hottest = hot.hottest(vnodes(), Instant(2_000_000));
        assert_eq!(names(&hottest), ["queue"]);
        assert!(hottest[0].key.key.sort.is_empty(), "{hottest:?}");
    }

    #[test]
    fn hot_keys_are_found_among_a_million_and_their_rates_are_near() {
        let mut hot = HotKeys::default();
        // 100,000 a second for 20 s; keys 1, 2 and 3 get 10, 5 and 2.5 % of them.
        for number in 0..2_000_000_u64 {
            let which = match number % 40 {
                0..4 => 1,
                4 | 5 => 2,
                6 => 3,
                _ => 1_000 + number,
            };
            hot.note(&key(which), false, Instant(number * 10));
        }
        let hottest = hot.hottest(vnodes(), Instant(20_000_000));
        assert_eq!(names(&hottest)[..3], ["1", "2", "3"], "{hottest:?}");
        for (hot, true_rate) in hottest.iter().zip([10_000, 5_000, 2_500]) {
            let rate = hot.per_second;
            assert!((true_rate / 2..true_rate * 5 / 4).contains(&rate), "{rate} of {true_rate}");
        }
        // All other keys were requested only once.
        assert_eq!(hottest.len(), 3, "{hottest:?}");
    }

    #[test]
    fn keys_without_further_requests_are_forgotten() {
        let mut hot = HotKeys::default();
        for number in 0..1_000 {
            hot.note(&key(7), true, Instant(number));
        }
        assert_eq!(hot.hottest(vnodes(), Instant(1_000_000)).len(), 1);
        assert!(hot.hottest(vnodes(), Instant(3_600_000_000)).is_empty());
        assert!(hot.counted.is_empty());
    }

    #[test]
    fn the_number_of_counters_is_bounded() {
        let mut hot = HotKeys::default();
        for number in 0..10_000 {
            hot.note(&key(number), false, Instant(number * 2_000));
        }
        assert_eq!((hot.counted.len(), hot.tokens.len()), (COUNTED_MAX, COUNTED_MAX));
    }
}
