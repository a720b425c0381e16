//! Invariant 34: after the faults, outboxes and due lists hold no overdue work, within a bounded time. All feeds and indexes
//! reach a phase in which they can stay.
//!
//! The states are read from the stores, so work that a due list has lost is found too.

use quoit_ring::HybridTime;
use quoit_ring::tracking::{Phase, Tracking};
use quoit_storage::stored::Flag;
use quoit_storage::version::Version;

/// Maximum time from the end of the faults until all work is done, in seconds. A clock that was ahead may have put a due time
/// minutes into the future.
pub(crate) const DONE_WITHIN_S: u32 = 400;

/// Whether a feed or an index still waits for a sweep.
pub(crate) fn is_changing(tracking: &Tracking) -> bool {
    tracking.phases().any(|phase| phase != Phase::Active)
}

/// Whether a state has events, or was due by `now`. With `wants_expiry`, a value that has expired is due in any case.
pub(crate) fn has_work(version: &Version, wants_expiry: bool, now: HybridTime) -> bool {
    let has_events = version.extension.as_ref().is_some_and(|it| !it.outbox.is_empty());
    let expires = version.expires.filter(|_| wants_expiry);
    has_events || [version.due(), expires].into_iter().flatten().any(|time| time <= now)
}

/// Whether the flag of a key in a `latest` or `siblings` table stands for a change, or for an expiry by `now`.
pub(crate) fn is_work(flag: Flag, now: HybridTime) -> bool {
    matches!(flag, Flag::Changed(_)) || flag.due() <= now
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quoit_ring::{Epoch, WallTime};
    use quoit_storage::version::{
        Actor, Content, Dot, EventCause, EventId, Extension, OutboxEvent,
    };

    use super::*;

    #[test]
    fn events_overdue_states_and_expired_values_are_work() {
        let (dot, now) = (Dot { time: HybridTime(1), actor: Actor(1) }, HybridTime(10));
        let value = |end| {
            Version::new(
                dot,
                Content::Value { bytes: "".into(), checksum: 0 },
                Some(HybridTime(end)),
            )
        };
        let with = |extension| Version { extension: Some(Arc::new(extension)), ..value(20) };
        let event = OutboxEvent {
            id: EventId { ballot: dot, position: 0 },
            epoch: Epoch(1),
            time: WallTime(0),
            cause: EventCause::Put,
            stamp: dot,
            old: None,
        };
        let due = |time| with(Extension { due: Some(HybridTime(time)), ..Extension::default() });
        let states = [
            value(20),
            due(20),
            value(5),
            due(5),
            with(Extension { outbox: vec![event], ..Extension::default() }),
        ];
        assert_eq!(
            states.map(|state| has_work(&state, true, now)),
            [false, false, true, true, true]
        );
        assert!(!has_work(&value(5), false, now));
        let flags = [
            Flag::Expires(HybridTime(20)),
            Flag::Expires(HybridTime(5)),
            Flag::Changed(HybridTime(20)),
        ];
        assert_eq!(flags.map(|flag| is_work(flag, now)), [false, true, true]);
    }
}
