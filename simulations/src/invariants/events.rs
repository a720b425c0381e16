//! Invariant 32: in a `register` table, the events of a key are the writes of its line: each once, in order, and with the right
//! values and kind.
//!
//! Three sources must agree, of which only the first comes from the publisher:
//! 1. The events that a reader gets form a chain: the old value of each is the new value of the one before it.
//! 2. The values of the key's decided states ([`crate::decisions`]) are in this chain, in their order.
//! 3. Each write that was acknowledged while the feed was active has one event, a refused write none, and any other at most one.
//!    A write that began after the acknowledgement of another one has the later event.

use quoit_protocol::feed::{EventKind, FeedEvent};
use quoit_ring::{HybridTime, WallTime};

use crate::decisions::Value;
use crate::ledger::PastWrite;

/// What a key has held while a feed applied to its table.
#[derive(Debug, Clone, Default)]
pub(crate) struct Decided {
    /// The values of the decided states, oldest first; `None` for a tombstone.
    pub(crate) values: Vec<Option<Value>>,
    /// Whether the first of these values was written under the feed, so that it needs an event.
    pub(crate) is_first_new: bool,
    /// Whether the key has had no write since the last of these states.
    pub(crate) is_last_final: bool,
    /// The stamps of the events that releases have made.
    pub(crate) releases: Vec<(u64, HybridTime)>,
    /// When an expiry attribute of the table has first ended.
    pub(crate) rule_ended: Option<WallTime>,
}

/// Looks for an event that does not follow from the one before it, and for a decided value without an event.
pub(crate) fn find_gap(events: &[&FeedEvent], decided: &Decided) -> Option<String> {
    let mut values = decided.values.clone();
    values.dedup();
    let first = events.first().map(|event| event.old.as_ref().map(Value::of));
    let mut chain = Vec::from_iter(first.or(values.first().copied()));
    for event in events {
        if chain.last() != Some(&event.old.as_ref().map(Value::of)) {
            return Some(format!("{} follows the value {:?}", shown(event), chain.last()));
        }
        if !has_right_kind(event, decided) {
            return Some(format!("{} has the wrong kind", shown(event)));
        }
        chain.push(event.new.first().map(Value::of));
    }
    let mut rest = chain.iter().skip(decided.is_first_new.into());
    if let Some(missing) = values.iter().find(|value| !rest.any(|other| other == *value)) {
        return Some(format!("{missing:?} was decided, and has no event in its place: {chain:?}"));
    }
    let (last, end) = (values.last().copied().flatten(), chain.last().copied().flatten());
    (decided.is_last_final && last != end)
        .then(|| format!("the events end with {end:?}, but the key holds {last:?}"))
}

/// Whether the kind of an event fits its values. A value that has expired is replaced only by the event of its expiry,
/// or by a release: no value expires under an intent. Its expiry may also be renewed, if its attribute had ended before.
fn has_right_kind(event: &FeedEvent, decided: &Decided) -> bool {
    let is_release = decided.releases.contains(&event.stamp);
    let expires = event.old.as_ref().and_then(|old| old.expires).map(|time| time.wall());
    let was_live = is_release || expires.is_none_or(|end| end >= event.time);
    let is_renewal = event.old.iter().zip(&event.new).any(|(old, new)| {
        (old.written, old.checksum) == (new.written, new.checksum) && old.expires != new.expires
    });
    // A value that was written after the end of a rule does not expire by it, however early its expiry is.
    let written = event.old.as_ref().map(|old| old.written.wall());
    let is_outdated = decided.rule_ended.is_some() && decided.rule_ended <= expires.max(written);
    match event.kind {
        EventKind::Put => event.new.len() == 1 && (was_live || (is_renewal && is_outdated)),
        EventKind::Delete => event.new.is_empty() && event.old.is_some() && was_live,
        EventKind::Expire => event.new.is_empty() && expires.is_some_and(|end| end <= event.time),
    }
}

/// Compares the writers of a key's events, in their order, with the writes of the clients. `is_promised` tells whether the feed
/// was active from the beginning of a write until its acknowledgement.
pub(crate) fn find_wrong_write(
    writers: &[u32],
    writes: &[PastWrite],
    is_promised: impl Fn(&PastWrite) -> bool,
) -> Option<String> {
    for write in writes {
        let count = writers.iter().filter(|id| **id == write.id).count();
        let most = if write.is_excused { usize::MAX } else { usize::from(!write.is_refused) };
        if !(usize::from(is_promised(write))..=most).contains(&count) {
            return Some(format!("{write:?} has {count} events"));
        }
    }
    // Of the writes so far, the one that began last.
    let mut earlier: Option<&PastWrite> = None;
    for id in writers {
        let Some(write) = writes.iter().find(|write| write.id == *id) else {
            return Some(format!("no client has made the write {id}"));
        };
        let ended_us = write.acknowledged_us.filter(|_| !write.is_excused).unwrap_or(u64::MAX);
        if let Some(earlier) = earlier.filter(|earlier| ended_us < earlier.began_us) {
            return Some(format!("{write:?} ended before {earlier:?} began, but comes after it"));
        }
        earlier = earlier.into_iter().chain([write]).max_by_key(|write| write.began_us);
    }
    None
}

/// Looks for an event of a counter that does not add 1.
pub(crate) fn find_wrong_sum(events: &[&FeedEvent]) -> Option<String> {
    let number = |value: Option<&quoit_protocol::Sibling>| -> Option<u64> {
        value.map_or(Some(0), |it| std::str::from_utf8(&it.value).ok()?.parse().ok())
    };
    let adds_one = |event: &FeedEvent| {
        number(event.old.as_ref()).is_some_and(|old| number(event.new.first()) == Some(old + 1))
    };
    events.iter().find(|event| !adds_one(event)).map(|event| format!("{event:?} does not add 1"))
}

/// An event without the bytes of its values, which may be long.
pub(crate) fn shown(event: &FeedEvent) -> String {
    let (old, new) =
        (event.old.as_ref().map(Value::of), Vec::from_iter(event.new.iter().map(Value::of)));
    format!("{:?} of {:?} at {:?} from {old:?} to {new:?}", event.kind, event.key, event.time)
}

#[cfg(test)]
pub(super) mod tests {
    use quoit_protocol::Sibling;

    use super::*;
    use crate::workloads;

    /// The value of a write, which is made at the time of its number.
    pub(crate) fn sibling(id: u32) -> Sibling {
        let (checksum, written) = (id.into(), HybridTime(id.into()));
        Sibling { value: workloads::value(id, &[]), checksum, expires: None, written }
    }

    /// An event at 100 ms, with the values of some writes.
    pub(crate) fn event(old: Option<u32>, new: &[u32]) -> FeedEvent {
        FeedEvent {
            key: workloads::key(0),
            kind: if new.is_empty() { EventKind::Delete } else { EventKind::Put },
            time: WallTime(100),
            old: old.map(sibling),
            new: new.iter().copied().map(sibling).collect(),
            stamp: (1, HybridTime::ZERO),
            is_cut: false,
        }
    }

    fn gap(events: &[FeedEvent], ids: &[Option<u32>]) -> bool {
        let values = ids.iter().map(|id| id.map(|id| Value::of(&sibling(id)))).collect();
        let decided =
            Decided { values, is_first_new: true, is_last_final: true, ..Decided::default() };
        find_gap(&Vec::from_iter(events), &decided).is_some()
    }

    #[test]
    fn a_chain_may_have_values_that_no_decided_state_has() {
        let events =
            [event(None, &[1]), event(Some(1), &[2]), event(Some(2), &[]), event(None, &[3])];
        assert!(!gap(&events, &[Some(2), Some(2), Some(3)]));
    }

    #[test]
    fn missing_repeated_and_invented_events_are_found() {
        let [one, two, three] = [event(None, &[1]), event(Some(1), &[2]), event(Some(2), &[3])];
        assert!(gap(&[one.clone(), three], &[Some(3)]));
        assert!(gap(&[one.clone(), two.clone(), two.clone()], &[Some(2)]));
        assert!(gap(&[one.clone(), two.clone()], &[Some(1)]));
        assert!(gap(&[one], &[Some(1), None]));
        assert!(gap(&[two], &[Some(1), Some(2)]));
        assert!(gap(&[], &[Some(1)]));
    }

    #[test]
    fn only_an_expiry_replaces_an_expired_value() {
        let is_right = |kind, end_ms| {
            let old = Sibling { expires: Some(HybridTime::at(WallTime(end_ms))), ..sibling(1) };
            has_right_kind(
                &FeedEvent { kind, old: Some(old), ..event(None, &[]) },
                &Decided::default(),
            )
        };
        assert!(is_right(EventKind::Expire, 99) && is_right(EventKind::Delete, 101));
        assert!(!is_right(EventKind::Delete, 99) && !is_right(EventKind::Expire, 101));
    }

    #[test]
    fn events_are_counted_and_ordered_by_what_clients_were_told() {
        let write = |id, acknowledged_us| PastWrite {
            id,
            began_us: 10 * u64::from(id),
            acknowledged_us,
            ..Default::default()
        };
        let refused = PastWrite { is_refused: true, ..write(4, None) };
        let writes = [write(1, Some(15)), write(2, Some(25)), write(3, None), refused];
        let is_wrong = |writers: &[u32]| {
            find_wrong_write(writers, &writes, |it| it.acknowledged_us.is_some()).is_some()
        };
        assert!(!is_wrong(&[1, 2]) && !is_wrong(&[1, 2, 3]));
        for writers in [&[1][..], &[2, 1], &[1, 2, 3, 3], &[1, 2, 4], &[1, 2, 5]] {
            assert!(is_wrong(writers), "{writers:?}");
        }
    }

    #[test]
    fn each_event_of_a_counter_adds_one() {
        let sum = |text: &'static str| Sibling { value: text.into(), ..sibling(1) };
        let added =
            |new| FeedEvent { old: Some(sum("1")), new: vec![sum(new)], ..event(None, &[]) };
        assert_eq!(["2", "3"].map(|new| find_wrong_sum(&[&added(new)]).is_some()), [false, true]);
    }
}
