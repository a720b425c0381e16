//! The keys whose requests took the longest on this node in the last minute. A fast request costs one comparison.

use quoit_protocol::activity::SlowKey;
use quoit_ring::VnodeCount;
use quoit_storage::layout::StoredKey;

use crate::observer::hot_keys::shown;
use crate::time::Instant;

/// Maximum number of keys that are kept and reported.
const KEPT_MAX: usize = 10;
/// Minimum duration in microseconds of a request that counts as slow.
const SLOW_US_MIN: u64 = 10_000;
/// How long a slow request is reported.
const AGE_MS_MAX: u64 = 60 * 1_000;

/// The slowest recent requests, at most one read and one write of each key.
#[derive(Debug, Default)]
pub(crate) struct SlowKeys {
    kept: Vec<Kept>,
}

#[derive(Debug)]
struct Kept {
    key: StoredKey,
    is_write: bool,
    took_us: u64,
    ended: Instant,
}

impl SlowKeys {
    /// Notes that a request that arrived at `began` is answered.
    pub(crate) fn note(&mut self, key: &StoredKey, is_write: bool, began: Instant, now: Instant) {
        let took_us = now.0.saturating_sub(began.0);
        if took_us < SLOW_US_MIN {
            return;
        }
        self.kept.retain(|kept| now.ms_since(kept.ended) < AGE_MS_MAX);
        match self.kept.iter().position(|kept| kept.key == *key && kept.is_write == is_write) {
            Some(at) if self.kept[at].took_us > took_us => return,
            Some(at) => drop(self.kept.swap_remove(at)),
            None if self.kept.len() < KEPT_MAX => {}
            None => {
                let quickest = self.kept.iter().enumerate().min_by_key(|(_, kept)| kept.took_us);
                let (at, quickest) = quickest.expect("it is full");
                if quickest.took_us >= took_us {
                    return;
                }
                self.kept.swap_remove(at);
            }
        }
        self.kept.push(Kept { key: key.clone(), is_write, took_us, ended: now });
    }

    /// The slowest requests, the slowest first.
    pub(crate) fn slowest(&mut self, vnodes: VnodeCount, now: Instant) -> Vec<SlowKey> {
        self.kept.retain(|kept| now.ms_since(kept.ended) < AGE_MS_MAX);
        self.kept.sort_by_key(|kept| std::cmp::Reverse(kept.took_us));
        let slow_key = |kept: &Kept| SlowKey {
            key: shown(&kept.key, vnodes),
            is_write: kept.is_write,
            took_us: kept.took_us,
            age_ms: now.ms_since(kept.ended),
        };
        self.kept.iter().map(slow_key).collect()
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::{TableId, Token};

    use super::*;

    #[test]
    fn the_slowest_keys_are_listed_once_each_and_for_a_minute() {
        let key =
            |name: u64| StoredKey::new(Token(name), TableId(1), &name.to_be_bytes(), b"").unwrap();
        let (mut slow, vnodes) = (SlowKeys::default(), VnodeCount::new(4).unwrap());
        let ended = Instant(10_000_000);
        let note = |slow: &mut SlowKeys, name, took_ms: u64| {
            slow.note(&key(name), false, Instant(ended.0 - took_ms * 1_000), ended);
        };
        note(&mut slow, 0, 9);
        assert!(slow.kept.is_empty());
        for name in 0..30 {
            note(&mut slow, name, 10 + name);
            note(&mut slow, name, 10);
        }
        let slowest = slow.slowest(vnodes, ended.plus_ms(5));
        let times: Vec<_> = slowest.iter().map(|slow| slow.took_us / 1_000).collect();
        assert_eq!(times, (30..40).rev().collect::<Vec<_>>());
        assert_eq!(slowest[0].age_ms, 5);
        assert!(slow.slowest(vnodes, ended.plus_ms(AGE_MS_MAX)).is_empty());
    }
}
