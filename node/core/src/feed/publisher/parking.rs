//! Keeps a key that cannot be published from stopping its lane.
//!
//! - A batch takes no event with an index entry that has no majority, nor later events of its key.
//! - If the entries or the trim of a key fail all the same, the next state of the lane **parks** the key, with its last event so far.
//!   Its events stay in the outbox. A later batch takes them again, without numbers, and its trim ends the parking.

use std::collections::BTreeMap;

use quoit_protocol::{Failure, FailureCode, Key};

use super::chores::note_entries;
use crate::messages::lane::{LaneId, LaneState};
use crate::messages::operation::not_done;
use crate::messages::tasks::{LaneEvent, TaskDone, WireEventId};
use crate::observer::stalls::Stall;
use crate::turn::Turn;

/// Size of the parked keys from which a lane parks no further batch, and so stops. Each state has all of them.
const PARKED_BYTES_MAX: usize = 256 << 10;
/// The size of a parked key beside its bytes.
const OVERHEAD_BYTES: usize = 32;

/// The parked keys for the next state of a lane.
#[derive(Debug, Default)]
pub(super) struct Parked(pub(super) BTreeMap<Key, WireEventId>);

impl Parked {
    pub(super) fn of(state: &LaneState) -> Self {
        Self(state.parked.iter().cloned().collect())
    }

    pub(super) fn has_room(&self) -> bool {
        self.0.keys().map(|key| OVERHEAD_BYTES + key.size_bytes()).sum::<usize>() < PARKED_BYTES_MAX
    }

    /// Whether an earlier batch has had this event.
    pub(super) fn has(&self, event: &LaneEvent) -> bool {
        self.0.get(&event.event.key).is_some_and(|last| event.id <= *last)
    }

    /// Whether a batch may take these first events of a key: all that are parked, or none. The trim that has failed may still take
    /// effect. After a part of the events, it would leave the entries of an earlier value for ever.
    pub(super) fn admits(&self, events: &[LaneEvent]) -> bool {
        events.last().is_some_and(|it| self.0.get(&it.event.key).is_none_or(|last| it.id >= *last))
    }

    /// The outbox of a key was read. Its events may be gone, because a trim that has seemed to fail has taken effect.
    pub(super) fn on_collected(&mut self, key: &Key, done: &TaskDone) {
        if !done.events.first().map_or(done.has_more, |first| self.has(first)) {
            self.0.remove(key);
        }
        // A read returns all parked events. If the last ones are missing, a loss has taken them, and no batch may wait for them.
        if let Some((parked, last)) = self.0.get_mut(key).zip(done.events.last()) {
            *parked = last.id.min(*parked);
        }
    }
}

/// The cause for an error message, if an index entry of the event has no majority.
pub(super) fn outage_of_entries(
    lane: LaneId,
    event: &LaneEvent,
    turn: &mut Turn<'_>,
) -> Option<String> {
    let record = turn.cluster.consensus.current()?;
    let table = record.table_by_id(lane.table)?;
    let mut entries = BTreeMap::new();
    note_entries(event, table, record.ring_key, &mut entries);
    entries.keys().find_map(|(index, key)| {
        let outage = Stall::Entry.find(table.id, (*index, &key.partition), turn)?;
        let name = &table.indexes().iter().find(|it| it.id == *index)?.definition.name;
        Some(format!("its entry in the index {name} {outage}"))
    })
}

/// The refusal of a write, because the key's outbox is full of these events. During an outage it is no overload, for which clients would
/// hold back their requests for other keys too.
pub(crate) fn full_outbox(lane: LaneId, events: &[LaneEvent], turn: &mut Turn<'_>) -> Failure {
    let log = turn.cluster.table(lane.table).and_then(|table| Some(table.tracking.as_ref()?.log));
    let of_state =
        log.and_then(|log| Stall::Lane.find(lane.table, (log, &lane.state_key().partition), turn));
    let cause = of_state
        .map(|outage| format!("the state of its lane {outage}"))
        .or_else(|| outage_of_entries(lane, events.first()?, turn))
        // Only the publisher knows where the lane's present batch is stored.
        .or_else(|| Some(format!("a part of the table's log {}", turn.cluster.any_outage(log?)?)));
    match cause {
        Some(cause) => not_done(
            FailureCode::Unavailable,
            format!(
                "the key has too many events that are not published, and {cause}: see `quoit status`"
            ),
        ),
        None => not_done(
            FailureCode::Overloaded,
            "the key is written faster than its events are published: try again later, and see the lag in `quoit status`",
        ),
    }
}
