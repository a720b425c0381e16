//! The keys whose requests took the longest on this node in the last minute. A fast request costs one comparison.

use quoit_protocol::activity::SlowKey;
use quoit_ring::VnodeCount;
use quoit_storage::layout::StoredKey;

use crate::observer::hot_keys::shown;
use crate::observer::peaks::{Peak, Peaks};
use crate::time::Instant;

/// Minimum duration in microseconds of a request that counts as slow.
const SLOW_US_MIN: u64 = 10_000;
/// How long a slow request is reported.
const AGE_MS_MAX: u64 = 60 * 1_000;

/// The slowest recent requests, at most one read and one write of each key.
#[derive(Debug, Default)]
pub(crate) struct SlowKeys(Peaks<AGE_MS_MAX>);

impl SlowKeys {
    /// Notes that a request that arrived at `began` is answered.
    pub(crate) fn note(&mut self, key: &StoredKey, is_write: bool, began: Instant, now: Instant) {
        let took_us = now.0.saturating_sub(began.0);
        if took_us >= SLOW_US_MIN {
            self.0.note(Peak { key: key.clone(), kind: is_write, value: took_us, at: now });
        }
    }

    /// The slowest requests, the slowest first.
    pub(crate) fn slowest(&mut self, vnodes: VnodeCount, now: Instant) -> Vec<SlowKey> {
        let slow_key = |peak: &Peak| SlowKey {
            key: shown(&peak.key, vnodes),
            is_write: peak.kind,
            took_us: peak.value,
            age_ms: now.ms_since(peak.at),
        };
        self.0.greatest(now).iter().map(slow_key).collect()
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
        assert!(slow.slowest(vnodes, ended).is_empty());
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
