//! Sibling sets that are too large for one message.
//!
//! Each coordinator checks the limit `set_bytes_max` by itself, so concurrent writes can leave a key with siblings
//! of several times that size. A read then returns a **partial answer**: the oldest siblings that fit, and a
//! context that covers exactly these. Once a client has replaced them, the next read returns the next ones.
//!
//! **A majority of the primaries must have the whole set before a partial answer is sent**, at every level. The
//! reason: let sibling B have replaced an older value A, and let B not fit into the answer. The context covers A.
//! If only one replica had B and was lost, the next write with this context would erase A from the other
//! replicas, and both A and B would be lost.
//!
//! Replicas receive the values first, in several messages, and then the set without values (see
//! [`Change::KeepValues`](quoit_storage::store::Change::KeepValues)).

use std::collections::VecDeque;

use bytes::Bytes;
use quoit_protocol::Seen;
use quoit_ring::{ConflictPolicy, HybridTime};
use quoit_storage::codec;
use quoit_storage::version::{Actor, Dot, OutOfLineValue, SiblingSet, Version, VersionVector};

/// Upper bound of the bytes that an answer has for each sibling in addition to its value.
const SIBLING_BYTES: usize = 64;

/// The last sibling that fits into an answer of `bytes_max` bytes, counted from the oldest; `None` if all fit.
/// The first live sibling always counts as fitting, so that every answer makes progress.
pub(super) fn last_that_fits(set: &Bytes, at: HybridTime, bytes_max: usize) -> Option<Dot> {
    if !codec::has_out_of_line(set) {
        return None;
    }
    let set = codec::decode(set).ok().filter(|set| codec::whole_bytes(set) > bytes_max)?;
    let (mut bytes, mut last) = (0, None);
    for version in set.versions() {
        if version.is_live(at) {
            let is_first = bytes == 0;
            bytes += version.content.value_bytes() + SIBLING_BYTES;
            if bytes > bytes_max && !is_first {
                return last;
            }
        }
        last = Some(version.dot);
    }
    None
}

/// The siblings of a set up to and including `last`; all of them for `None`.
pub(super) fn siblings_until(set: &SiblingSet, last: Option<Dot>) -> &[Version] {
    let count = last.map_or(set.versions().len(), |last| {
        set.versions().partition_point(|version| version.dot <= last)
    });
    &set.versions()[..count]
}

/// The version vector for the context of an answer that ends with the sibling `last`. It covers the siblings up
/// to `last` and none after it, and has the mark [`Seen::MORE`] if there are others.
///
/// The state of a `register` table has one version at most, and the context names this version alone.
pub(super) fn context_until(
    set: &SiblingSet,
    last: Option<Dot>,
    policy: ConflictPolicy,
) -> VersionVector {
    if policy == ConflictPolicy::Register {
        return set.stamp();
    }
    let (returned, others) = set.versions().split_at(siblings_until(set, last).len());
    let Some(next) = others.first() else { return set.vector().clone() };
    let entries = set.vector().entries().iter().map(|&(actor, time)| {
        let next = others.iter().find(|version| version.dot.actor == actor);
        (actor, next.map_or(time, |next| time.min(next.dot.time.previous())))
    });
    let mut seen = VersionVector::new(entries);
    returned.iter().for_each(|version| seen.add(version.dot));
    seen.raise_base(set.vector().base().min(next.dot.time.previous()));
    seen.add(Dot { time: next.dot.time, actor: Actor(Seen::MORE) });
    seen
}

/// A merge that is sent to a replica in one or more messages: first the out-of-line values, then the set with the
/// last of them. Contains the messages that have not been sent.
#[derive(Debug)]
pub(super) struct SplitMerge {
    pub(super) set: Bytes,
    pub(super) rebuild: bool,
    /// The values of each message. The last message has the set too.
    values: VecDeque<Vec<OutOfLineValue>>,
}

/// The contents of one message of a [`SplitMerge`].
#[derive(Debug)]
pub(super) struct Message {
    /// Empty in all messages but the last.
    pub(super) set: Bytes,
    pub(super) values: Vec<OutOfLineValue>,
    pub(super) rebuild: bool,
}

impl SplitMerge {
    /// Distributes the values over messages of at most `bytes_max` bytes each, unless a single value is larger.
    pub(super) fn new(
        set: Bytes,
        values: Vec<OutOfLineValue>,
        rebuild: bool,
        bytes_max: usize,
    ) -> Self {
        let mut portions = VecDeque::from([Vec::new()]);
        let mut bytes = set.len();
        for value in values {
            bytes += value.bytes.len();
            match portions.back_mut() {
                Some(portion) if bytes <= bytes_max || portion.is_empty() => portion.push(value),
                Some(_) | None => {
                    bytes = set.len() + value.bytes.len();
                    portions.push_back(vec![value]);
                }
            }
        }
        Self { set, rebuild, values: portions }
    }

    /// The next message; `None` after the last.
    pub(super) fn next(&mut self) -> Option<Message> {
        let values = self.values.pop_front()?;
        Some(match self.values.is_empty() {
            true => Message { set: self.set.clone(), values, rebuild: self.rebuild },
            false => Message { set: Bytes::new(), values, rebuild: false },
        })
    }

    /// Whether [`SplitMerge::next`] has returned the last message.
    pub(super) fn is_over(&self) -> bool {
        self.values.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use quoit_storage::version::Content;

    use super::*;

    const LONG: u32 = 100_000;

    fn dot(time: u64, actor: u64) -> Dot {
        Dot { time: HybridTime(time), actor: Actor(actor) }
    }

    fn long(time: u64, actor: u64) -> Version {
        let content = Content::OutOfLine { length: LONG, checksum: 7 };
        Version::new(dot(time, actor), content, None)
    }

    fn set(base: u64, entries: &[(u64, u64)], versions: Vec<Version>) -> SiblingSet {
        let entries = entries.iter().map(|&(actor, time)| (Actor(actor), HybridTime(time)));
        let mut vector = VersionVector::new(entries);
        vector.raise_base(HybridTime(base));
        SiblingSet::new(vector, versions).expect("claimed")
    }

    /// Wherever an answer ends, its context covers all siblings in it and none of the others.
    #[test]
    fn the_context_of_a_partial_answer_covers_exactly_its_siblings() {
        let versions = vec![long(10, 1), long(12, 2), long(20, 1), long(20, 3), long(25, 2)];
        for base in [0, 5, 15, 20, 25] {
            let set = set(base, &[(1, 30), (2, 25), (3, 20), (4, 22)], versions.clone());
            for (at, last) in versions.iter().enumerate() {
                let seen = context_until(&set, Some(last.dot), ConflictPolicy::Siblings);
                for (other, version) in versions.iter().enumerate() {
                    assert_eq!(seen.has_seen(version.dot), other <= at, "{base}, {at}: {other}");
                }
                let is_all = at + 1 == versions.len();
                assert_eq!(seen.entries().iter().any(|(actor, _)| actor.0 == Seen::MORE), !is_all);
                if is_all {
                    assert_eq!(seen, *set.vector());
                }
            }
        }
    }

    #[test]
    fn an_answer_has_the_oldest_siblings_that_fit_and_at_least_one_live_one() {
        let expired = |time| Version { expires: Some(HybridTime(90)), ..long(time, 1) };
        let versions = vec![expired(1), long(2, 2), long(3, 3), long(4, 4)];
        let encoded = codec::encode(&set(0, &[(1, 1), (2, 2), (3, 3), (4, 4)], versions));
        let last = |at, bytes_max| last_that_fits(&encoded, HybridTime(at), bytes_max);
        assert_eq!(last(100, 1 << 20), None);
        assert_eq!(last(100, 250_000), Some(dot(3, 3)));
        assert_eq!(last(100, 10), Some(dot(2, 2)));
        assert_eq!(last(80, 250_000), Some(dot(2, 2)));
        assert_eq!(last(80, 10), Some(dot(1, 1)));
        // Expired values need no room.
        assert_eq!(last(100, 310_000), None);
    }

    #[test]
    fn values_are_sent_before_their_set_with_as_many_in_a_message_as_fit() {
        let value = |time| OutOfLineValue { dot: dot(time, 1), bytes: vec![0; 1_000].into() };
        for (count, bytes_max, expected) in
            [(0, 10, vec![0]), (2, 2_500, vec![2]), (5, 2_500, vec![2, 2, 1]), (3, 10, vec![1; 3])]
        {
            let values = (1..=count).map(value).collect();
            let set = Bytes::from_static(b"the set");
            let mut merge = SplitMerge::new(set.clone(), values, true, bytes_max);
            let messages: Vec<Message> = std::iter::from_fn(|| merge.next()).collect();
            assert!(merge.is_over());
            let sizes: Vec<usize> = messages.iter().map(|message| message.values.len()).collect();
            assert_eq!(sizes, expected);
            let (last, others) = messages.split_last().expect("one at least");
            assert!(last.set == set && last.rebuild);
            assert!(others.iter().all(|message| message.set.is_empty() && !message.rebuild));
        }
    }
}
