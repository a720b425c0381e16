//! Invariant 37: the events of `latest` and `siblings` tables report states that never go back, and miss no acknowledged write.
//!
//! 1. An event has only values that clients have written, and none whose write was certainly not done.
//! 2. A value that one event has and a later one lacks never returns. In a `latest` table, no value follows a later one.
//! 3. Each write that was acknowledged while the feed was active is followed by an event that has it, unless it was replaced.
//! 4. Once writes have stopped, the last event has what the replicas hold. So an expiry has an event too.
//!
//! Limits: if the corrected clock goes back, an expired value is live again, for reads and for events alike. Rule 4 does not hold
//! for a key that was written only before the feed was active: a replica that had not heard of the feed has set no flag.

use std::collections::BTreeSet;

use quoit_protocol::feed::{EventKind, FeedEvent};
use quoit_ring::{ConflictPolicy, HybridTime};

use super::events::shown;
use crate::decisions::Value;
use crate::ledger::PastWrite;
use crate::workloads;

/// Looks for a violation of the rules 1 to 3 in the events of a key. `is_promised` tells whether the feed was active from the
/// beginning of a write until its acknowledgement.
pub(crate) fn find_fault(
    events: &[&FeedEvent],
    (policy, are_clocks_right): (ConflictPolicy, bool),
    writes: &[PastWrite],
    is_promised: impl Fn(&PastWrite) -> bool,
) -> Option<String> {
    let (mut held, mut gone, mut writers) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    let mut latest = HybridTime::ZERO;
    for event in events {
        if event.old.is_some() || (event.kind == EventKind::Delete && !event.new.is_empty()) {
            return Some(format!("{} has the wrong kind, or an old value", shown(event)));
        }
        for sibling in &event.new {
            let id = workloads::read_value(&sibling.value).map(|(id, _)| id);
            if !writes.iter().any(|write| Some(write.id) == id && !write.is_refused) {
                return Some(format!("{} has the write {id:?}, which was not done", shown(event)));
            }
            if gone.contains(&Value::of(sibling))
                || (policy.keeps_one() && sibling.written < latest)
            {
                return Some(format!("{} goes back to the write {id:?}", shown(event)));
            }
            latest = latest.max(sibling.written);
            writers.extend(id);
        }
        // An event that is cut says nothing about the values that it lacks.
        if !event.is_cut {
            let before = std::mem::replace(&mut held, event.new.iter().map(Value::of).collect());
            gone.extend(
                before
                    .difference(&held)
                    .copied()
                    .filter(|it| are_clocks_right || it.expires.is_none()),
            );
        }
    }
    let is_reported = |write: &PastWrite| {
        let last = events.last().copied();
        let may_be_replaced = match policy.keeps_one() {
            true => latest >= write.written || last.is_some_and(|last| last.new.is_empty()),
            false => write.may_be_gone || last.is_some_and(|last| last.is_cut),
        };
        writers.contains(&write.id) || (last.is_some() && may_be_replaced)
    };
    let missed = writes.iter().find(|write| is_promised(write) && !is_reported(write));
    missed.map(|write| format!("none of {} events follows {write:?}", events.len()))
}

/// Looks for a violation of rule 4. `stored` are the values of the replicas. By the clock of some node they may have expired at
/// `may_expire`, and all nodes have had time to report those that have expired by `has_expired`.
pub(crate) fn find_difference(
    last: &FeedEvent,
    stored: &BTreeSet<Value>,
    (has_expired, may_expire): (HybridTime, HybridTime),
) -> Option<String> {
    let reported: BTreeSet<Value> = last.new.iter().map(Value::of).collect();
    let outlives = |value: &Value, time| value.expires.is_none_or(|end| end > time);
    let is_surplus = |value: &Value| {
        !outlives(value, has_expired) || (outlives(value, may_expire) && !stored.contains(value))
    };
    let is_missing = |value: &Value| outlives(value, may_expire) && !reported.contains(value);
    (reported.iter().any(is_surplus) || (!last.is_cut && stored.iter().any(is_missing)))
        .then(|| format!("the last event is {}, but the replicas hold {stored:?}", shown(last)))
}

#[cfg(test)]
mod tests {
    use super::super::events::tests::{event, sibling};
    use super::*;

    /// Write 2 is acknowledged, write 4 refused, and the others have an unknown outcome.
    fn is_wrong(policy: ConflictPolicy, states: &[&[u32]]) -> bool {
        let write = |id: u32| PastWrite {
            id,
            written: HybridTime(id.into()),
            is_refused: id == 4,
            ..PastWrite::default()
        };
        let events: Vec<FeedEvent> = states.iter().map(|ids| event(None, ids)).collect();
        find_fault(&Vec::from_iter(&events), (policy, true), &[1, 2, 3, 4].map(write), |it| {
            it.id == 2
        })
        .is_some()
    }

    #[test]
    fn values_may_be_skipped_and_events_repeated() {
        assert!(!is_wrong(ConflictPolicy::Latest, &[&[1], &[3], &[3]]));
        assert!(!is_wrong(ConflictPolicy::Siblings, &[&[3], &[1, 2, 3], &[2]]));
    }

    #[test]
    fn states_that_go_back_or_miss_a_write_are_found() {
        for states in [&[&[3][..], &[2]][..], &[&[2], &[], &[2]], &[&[1]], &[], &[&[4]], &[&[5]]] {
            assert!(is_wrong(ConflictPolicy::Latest, states), "{states:?}");
        }
        for states in [&[&[1, 2][..], &[2], &[1, 2]][..], &[&[3]]] {
            assert!(is_wrong(ConflictPolicy::Siblings, states), "{states:?}");
        }
    }

    #[test]
    fn the_last_event_has_the_stored_values_that_have_not_expired() {
        let times = (HybridTime(10), HybridTime(20));
        let differs = |reported: &[u32], stored: &[u32], end: u64| {
            let expires = Some(HybridTime(end));
            let mut last = event(None, reported);
            last.new.iter_mut().for_each(|it| it.expires = expires);
            let stored = stored.iter().map(|id| Value { expires, ..Value::of(&sibling(*id)) });
            find_difference(&last, &stored.collect(), times).is_some()
        };
        assert!(!differs(&[1], &[1], 30) && !differs(&[], &[1], 15) && !differs(&[1], &[], 15));
        assert!(differs(&[1], &[1, 2], 30) && differs(&[1], &[], 30) && differs(&[1], &[1], 5));
    }
}
