//! Version vectors of what a session has seen of a key. A later read can demand at least that.
//!
//! They are read from contexts, which have this format:
//! ```text
//! u8 format: 1, or 2 with a base | u64 the base, in format 2 | u16 entries, then for each: u64 actor, u64 time | u64 hash
//! ```
//! All numbers are little endian. Only nodes can check the hash. They check each vector that a client sends, and do
//! not answer a read that demands more than they have.

use bytes::{Buf, BufMut, BytesMut};
use quoit_ring::HybridTime;
use serde::{Deserialize, Serialize};

/// Length of the intervals at whose ends nodes garbage-collect traces of deleted values: 2 to the power of this, in
/// milliseconds.
pub const TRACE_MS_BITS: u32 = 20;
const FORMAT: u8 = 1;
const FORMAT_BASE: u8 = 2;
/// Length of the hash at the end of a context.
pub const CONTEXT_HASH_BYTES: usize = 8;
/// Maximum number of entries in a context.
const ENTRIES_MAX: usize = u16::MAX as usize;

/// A version vector: for each actor, the time up to which its writes were seen.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Seen {
    /// All writes up to this time were seen, from any actor.
    pub base: HybridTime,
    /// Pairs of actor and time, ascending by actor. Each actor occurs once.
    pub entries: Vec<(u64, HybridTime)>,
}

impl Seen {
    /// A reserved actor, which no node draws. Its entry stands for no writes: it says that the key has more
    /// siblings than the read returned.
    pub const MORE: u64 = u64::MAX;

    /// Whether the read returned only some of the siblings.
    pub fn is_partial(&self) -> bool {
        self.entries.last().is_some_and(|(actor, _)| *actor == Self::MORE)
    }

    /// Whether nothing was seen.
    pub fn is_empty(&self) -> bool {
        self.base == HybridTime::ZERO && self.entries.is_empty()
    }

    /// Whether this is the context of an absent key in a `register` table. It covers no version. Its base is the time
    /// directly after the floor under which the key was read, whereas other bases are floors.
    pub fn is_of_absent_key(&self) -> bool {
        let floor = self.base.previous();
        let is_floor = floor == HybridTime::at(floor.wall())
            && floor.wall().0.trailing_zeros() >= TRACE_MS_BITS;
        self.entries.is_empty() && self.base > floor && is_floor
    }

    /// Reads the version vector of a context, without checking the hash; `None` if the bytes are not a context.
    pub fn of_context(context: &[u8]) -> Option<Self> {
        if context.is_empty() {
            return Some(Self::default());
        }
        let end = context.len().checked_sub(CONTEXT_HASH_BYTES)?;
        let mut input = context.get(..end)?;
        let base = match input.try_get_u8().ok()? {
            FORMAT => HybridTime::ZERO,
            FORMAT_BASE => HybridTime(input.try_get_u64_le().ok()?),
            _ => return None,
        };
        let count = usize::from(input.try_get_u16_le().ok()?);
        if input.len() != count * 16 {
            return None;
        }
        let entries = (0..count).map(|_| (input.get_u64_le(), HybridTime(input.get_u64_le())));
        Some(Self { base, entries: entries.collect() })
    }

    /// Appends a version vector in the format of a context, without the hash.
    ///
    /// # Panics
    /// With more than 65,535 entries. The limit on siblings keeps vectors far below that.
    pub fn put(
        base: HybridTime,
        entries: impl ExactSizeIterator<Item = (u64, HybridTime)>,
        out: &mut BytesMut,
    ) {
        if base > HybridTime::ZERO {
            out.put_u8(FORMAT_BASE);
            out.put_u64_le(base.0);
        } else {
            out.put_u8(FORMAT);
        }
        out.put_u16_le(
            u16::try_from(entries.len()).expect("sibling sets are limited to far fewer entries"),
        );
        for (actor, time) in entries {
            out.put_u64_le(actor);
            out.put_u64_le(time.0);
        }
    }

    /// Whether this vector includes everything in `other`.
    pub fn covers(&self, other: &Self) -> bool {
        let has_seen = |(actor, time): &(u64, HybridTime)| {
            *time <= self.base
                || self
                    .entries
                    .binary_search_by_key(actor, |&(actor, _)| actor)
                    .is_ok_and(|at| self.entries[at].1 >= *time)
        };
        other.base <= self.base && other.entries.iter().all(has_seen)
    }

    /// Merges `other` into this vector. Entries beyond the maximum number are left out.
    pub fn join(&mut self, other: &Self) {
        self.base = self.base.max(other.base);
        self.entries.retain(|(_, time)| *time > self.base);
        let news =
            other.entries.iter().filter(|(actor, time)| *time > self.base && *actor != Self::MORE);
        for &(actor, time) in news {
            match self.entries.binary_search_by_key(&actor, |&(actor, _)| actor) {
                Ok(at) => self.entries[at].1 = self.entries[at].1.max(time),
                Err(at) if self.entries.len() < ENTRIES_MAX => {
                    self.entries.insert(at, (actor, time));
                }
                Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(base: u64, entries: &[(u64, u64)]) -> Seen {
        let entries = entries.iter().map(|&(actor, time)| (actor, HybridTime(time))).collect();
        Seen { base: HybridTime(base), entries }
    }

    fn context(seen: &Seen) -> BytesMut {
        let mut context = BytesMut::new();
        Seen::put(seen.base, seen.entries.iter().copied(), &mut context);
        context.put_u64_le(0);
        context
    }

    #[test]
    fn seen_versions_are_read_from_complete_contexts_only() {
        for seen in [seen(0, &[(1, 10), (9, 4)]), seen(5, &[(1, 10)]), seen(5, &[])] {
            let context = context(&seen);
            assert_eq!(Seen::of_context(&context), Some(seen));
            for length in 1..context.len() {
                assert_eq!(Seen::of_context(&context[..length]), None, "{length}");
            }
        }
        assert_eq!(Seen::of_context(&[]), Some(Seen::default()));
        assert_eq!(Seen::of_context(&[3; 30]), None);
    }

    #[test]
    fn the_context_of_an_absent_key_differs_from_that_of_a_value_below_a_floor() {
        let floor = HybridTime::ZERO.plus_ms(3 << TRACE_MS_BITS).0;
        assert!(seen(1, &[]).is_of_absent_key() && seen(floor + 1, &[]).is_of_absent_key());
        for other in [seen(0, &[]), seen(floor, &[]), seen(floor + 1, &[(1, floor + 9)])] {
            assert!(!other.is_of_absent_key(), "{other:?}");
        }
    }

    #[test]
    fn joined_version_vectors_cover_exactly_both() {
        let mut both = seen(0, &[(1, 10), (9, 4)]);
        both.join(&seen(3, &[(1, 7), (5, 6), (9, 8)]));
        assert_eq!(both, seen(3, &[(1, 10), (5, 6), (9, 8)]));
        for part in [seen(0, &[(1, 10), (9, 4)]), seen(3, &[(1, 7), (9, 8)]), seen(2, &[(7, 3)])] {
            assert!(both.covers(&part), "{part:?}");
        }
        for more in [seen(4, &[]), seen(0, &[(1, 11)]), seen(0, &[(7, 4)])] {
            assert!(!both.covers(&more), "{more:?}");
        }
        both.join(&seen(9, &[(2, 9)]));
        assert_eq!(both, seen(9, &[(1, 10)]));
    }
}
