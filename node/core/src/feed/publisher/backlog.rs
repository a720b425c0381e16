//! The keys of a lane that wait for a batch, and what the publisher knows of their outboxes.
//!
//! Invariant: the events that [`Backlog::take_batch`] returns for a key are its oldest ones that no batch has trimmed, as long as the
//! lane's state is the one that the publisher knows. There are two ways to be sure of that:
//!
//! - The publisher has **read** the outbox after the trims of all batches with this key.
//! - A coordinator has **offered** the outbox, perhaps long ago, but none of its events can have been in a batch: each was made
//!   after the **horizon**, and the publisher remembers all later events that it has appended. This spares most keys the read.

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::Key;
use quoit_ring::tracking::Tracking;
use quoit_ring::{Epoch, HybridTime};

use super::batch::{BATCH_BYTES_MAX, Room};
use super::parking::Parked;
use crate::messages::lane::LaneState;
use crate::messages::tasks::{LaneEvent, TaskDone, WireEventId};

/// Maximum number of appended events that are remembered, unless more keys wait. An offer that is older than all of them needs a read.
const RECENT_MAX: usize = 2_048;
/// The memory that a key takes beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 256;

/// See the module's docs.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The keys whose events are not known.
    unread: Queue<()>,
    /// The keys with their first events.
    ready: Queue<Known>,
    event_bytes: usize,
    horizon: HybridTime,
    /// The appended events that were made after the horizon.
    recent: BTreeSet<WireEventId>,
}

/// The first events of a key; at least one.
#[derive(Debug)]
struct Known {
    events: Vec<LaneEvent>,
    is_read: bool,
}

impl Backlog {
    /// The memory that the keys and events take.
    pub(super) fn bytes(&self) -> usize {
        self.unread.bytes + self.ready.bytes + self.event_bytes
    }

    /// The size of the known events.
    pub(super) fn event_bytes(&self) -> usize {
        self.event_bytes
    }

    /// All keys, those with known events first.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.ready.places.keys().chain(self.unread.places.keys())
    }

    pub(super) fn has_unread(&self) -> bool {
        !self.unread.places.is_empty()
    }

    /// A key has events: these, if there are any.
    pub(super) fn on_offer(&mut self, key: Key, events: Vec<LaneEvent>) {
        // The trim of the events that are known returns all later ones. If they are in a batch already, the key is read.
        if self.ready.places.contains_key(&key) {
            return;
        }
        match events.is_empty() {
            true => self.unread.push(key, ()),
            false => self.set(key, Known { events, is_read: false }),
        }
    }

    /// The outbox of a key was read, after the trims of all batches with this key.
    pub(super) fn on_read(&mut self, key: Key, done: TaskDone) {
        match done.events.is_empty() {
            true if done.has_more => self.on_offer(key, Vec::new()),
            true => {}
            false => self.set(key, Known { events: done.events, is_read: true }),
        }
    }

    /// The answer to a trim says what is left in the outbox. So the reports that came meanwhile need no read.
    pub(super) fn on_trimmed(&mut self, key: &Key) {
        self.unread.remove(key);
    }

    /// This publisher has appended a batch.
    pub(super) fn on_appended(&mut self, state: &LaneState) {
        self.recent.extend(state.events.iter().map(|(event, _)| event.id));
        while self.recent.len() > RECENT_MAX.max(self.ready.places.len())
            && let Some(oldest) = self.recent.pop_first()
        {
            self.horizon = self.horizon.max(oldest.0.0);
        }
    }

    /// The lane has batches that this publisher does not know. None of their events was made after `made_until`.
    pub(super) fn on_other_batch(&mut self, made_until: HybridTime) {
        self.horizon = made_until;
        self.recent.clear();
        self.ready.entries.values_mut().for_each(|(_, known)| known.is_read = false);
    }

    /// Forgets the offered events that a batch may have had, so that their keys are read. Returns the number of keys to read
    /// for the next batch: none while the events that were read fill one.
    pub(super) fn sort_out(&mut self) -> usize {
        let doubtful = self.ready.entries.values().filter(|(_, known)| !self.is_sure(known));
        for key in doubtful.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.remove(&key);
            self.unread.push(key, ());
        }
        let read = self.ready.entries.values().filter(|(_, known)| known.is_read);
        match read.map(|(_, known)| known.bytes()).sum::<usize>() {
            BATCH_BYTES_MAX.. => 0,
            _ => self.unread.places.len(),
        }
    }

    pub(super) fn take_unread(&mut self) -> Option<Key> {
        let (key, ()) = self.unread.entries.first_key_value()?.1.clone();
        self.unread.remove(&key);
        Some(key)
    }

    /// Takes the events of the batch after `state`, from the keys that have waited longest. It has none that are later than
    /// `epoch`: this node would not know all feeds and indexes that they belong to. It ends the events of a key before the first one that
    /// `is_stuck`, and forgets a key without any others: the due job reports it again.
    pub(super) fn take_batch(
        &mut self,
        state: &LaneState,
        tracking: &Tracking,
        epoch: Epoch,
        parked: &Parked,
        mut is_stuck: impl FnMut(&LaneEvent) -> bool,
    ) -> Vec<LaneEvent> {
        self.sort_out();
        let (mut batch, mut room) = (Vec::new(), Room::after(state, tracking));
        let mut keys = Vec::new();
        for (key, known) in self.ready.entries.values() {
            let known = &known.events[..known.events.partition_point(|it| it.epoch <= epoch)];
            let events = &known[..known.iter().position(&mut is_stuck).unwrap_or(known.len())];
            if !parked.admits(events) {
                keys.extend((!known.is_empty()).then(|| key.clone()));
                continue;
            }
            let before = batch.len();
            for event in events {
                let must_follow = batch.len() > before && parked.has(event);
                if !room.take(event) && !must_follow {
                    break;
                }
                batch.push(event.clone());
            }
            keys.extend((batch.len() > before).then(|| key.clone()));
            if room.is_full() {
                break;
            }
        }
        // The trim of a key returns the events that were left out.
        keys.iter().for_each(|key| self.remove(key));
        batch
    }

    fn is_sure(&self, known: &Known) -> bool {
        let is_new =
            |event: &LaneEvent| event.made_at() > self.horizon && !self.recent.contains(&event.id);
        known.is_read || known.events.iter().all(is_new)
    }

    fn set(&mut self, key: Key, known: Known) {
        self.remove(&key);
        self.unread.remove(&key);
        self.event_bytes += known.bytes();
        self.ready.push(key, known);
    }

    fn remove(&mut self, key: &Key) {
        self.event_bytes -= self.ready.remove(key).map_or(0, |known| known.bytes());
    }
}

impl Known {
    fn bytes(&self) -> usize {
        self.events.iter().map(LaneEvent::size_bytes).sum()
    }
}

/// Keys in the order of their arrival, each once and with a value.
#[derive(Debug)]
struct Queue<T> {
    entries: BTreeMap<u64, (Key, T)>,
    places: BTreeMap<Key, u64>,
    bytes: usize,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), places: BTreeMap::new(), bytes: 0 }
    }
}

impl<T> Queue<T> {
    /// Adds a key at the end, unless the queue has it.
    fn push(&mut self, key: Key, value: T) {
        if !self.places.contains_key(&key) {
            let place = self.entries.last_key_value().map_or(0, |(last, _)| last + 1);
            self.bytes += KEY_OVERHEAD_BYTES + key.size_bytes();
            self.places.insert(key.clone(), place);
            self.entries.insert(place, (key, value));
        }
    }

    fn remove(&mut self, key: &Key) -> Option<T> {
        let place = self.places.remove(key)?;
        self.bytes -= KEY_OVERHEAD_BYTES + key.size_bytes();
        self.entries.remove(&place).map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use quoit_protocol::feed::{EventKind, FeedEvent};
    use quoit_ring::WallTime;

    use super::*;
    use crate::messages::tasks::WireDot;

    /// A key, and its event of a whole batch's size.
    fn large(number: u8) -> (Key, Vec<LaneEvent>) {
        let key = Key { partition: vec![number; BATCH_BYTES_MAX].into(), sort: Default::default() };
        let (kind, time, stamp) = (EventKind::Delete, WallTime(0), Default::default());
        let event = FeedEvent {
            key: key.clone(),
            kind,
            time,
            old: None,
            new: Vec::new(),
            stamp,
            is_cut: false,
        };
        let id = WireEventId(WireDot(HybridTime(number.into()), 1), 0);
        (
            key,
            vec![LaneEvent {
                id,
                epoch: Epoch(1),
                is_refresh: false,
                event,
                published: None,
                lifetime: None,
            }],
        )
    }

    #[test]
    fn keys_are_read_beside_offered_events_but_not_beside_a_batch_that_was_read() {
        let mut backlog = Backlog::default();
        backlog.on_offer(large(1).0, Vec::new());
        let (key, events) = large(2);
        backlog.on_offer(key, events);
        assert_eq!(backlog.sort_out(), 1);
        let (key, events) = large(3);
        backlog.on_read(key, TaskDone { events, ..TaskDone::default() });
        assert_eq!(backlog.sort_out(), 0);
    }

    #[test]
    fn a_parked_key_waits_for_no_event_that_its_outbox_has_lost() {
        let ((key, events), lost) = (large(1), large(2).1[0].id);
        let mut parked = Parked([(key.clone(), lost)].into());
        assert!(!parked.admits(&events));
        let done = TaskDone { events, ..TaskDone::default() };
        parked.on_collected(&key, &done);
        assert!(parked.has(&done.events[0]) && parked.admits(&done.events));
    }
}
