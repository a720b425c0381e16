//! Computes the extension of the next state: its stamp, its events, its rows of local indexes and its due time.
//!
//! An event is a part of the state that its write makes. So both take effect, or neither.

use bytes::Bytes;
use quoit_protocol::index::{IndexedValue, UnfitField};
use quoit_ring::tracking::{Index, Phase, TRACKED_VALUE_BYTES_MAX};
use quoit_ring::{ClusterRecord, Epoch, HybridTime, RingKey, Table};
use quoit_storage::version::{
    Actor, ChangeName, Content, Dot, EventCause, EventId, Extension, IndexRow, OldValue,
    OutboxEvent, Stamp, Version,
};

use super::{Basis, Computed, Outcome, Verdict, has_expired};
use crate::coordinator::register::Upkeep;
use crate::feed::lane::LaneState;

/// A write is refused while the outbox has this many events.
const OUTBOX_EVENTS_MAX: usize = 256;
/// The same for the size of the old values, because each round writes all of them again.
const OUTBOX_BYTES_MAX: usize = 256 << 10;
/// Number of events that an outbox takes whatever their size.
const OUTBOX_EVENTS_MIN: usize = 2;

/// What the states of a key have beside their values.
#[derive(Debug, Clone, Copy)]
pub(in super::super) enum Bookkeeping<'a> {
    /// Nothing. An extension from the time when the table was tracked is discarded.
    None,
    /// The key is the state of a lane. It has a stamp, and is due while its batch has events.
    Lane,
    /// The key is in a tracked table.
    Events { table: &'a Table, epoch: Epoch, ring_key: RingKey },
}

impl<'a> Bookkeeping<'a> {
    /// The bookkeeping for the key with this sort key, under the record of an attempt.
    pub(in super::super) fn of(record: &ClusterRecord, table: &'a Table, sort: &[u8]) -> Self {
        if table.is_tracked() {
            return Self::Events { table, epoch: record.epoch, ring_key: record.ring_key };
        }
        let tracking = table.owner.and_then(|owner| record.table_by_id(owner)?.tracking.as_ref());
        let is_lane = sort.is_empty() && tracking.is_some_and(|tracking| tracking.log == table.id);
        if is_lane { Self::Lane } else { Self::None }
    }

    /// The extension from which a round continues.
    pub(super) fn extension_of(self, held: Option<&Version>) -> Option<Box<Extension>> {
        if let Self::None = self {
            return None;
        }
        let first = || {
            let stamp = held.map(|it| Stamp { dot: it.dot, change: ChangeName::of_dot(it.dot) });
            Extension { stamp, ..Extension::default() }
        };
        Some(Box::new(held.and_then(|it| it.extension.as_deref().cloned()).unwrap_or_else(first)))
    }

    fn wants_events(self) -> bool {
        let Self::Events { table, epoch, .. } = self else { return false };
        table.tracking.as_ref().is_some_and(|tracking| tracking.wants_events(epoch))
    }

    /// The indexes that follow the writes of this round.
    fn indexes(self) -> impl Iterator<Item = &'a Index> {
        let (indexes, epoch) = match self {
            Self::Events { table, epoch, .. } => (table.indexes(), epoch),
            Self::None | Self::Lane => (&[][..], Epoch(0)),
        };
        indexes.iter().filter(move |index| index.applies_to(epoch))
    }
}

impl Computed {
    /// Deletes the value if it has expired, with an event of its own.
    pub(super) fn expire(&mut self, basis: &Basis<'_>) {
        let Some(value) = self.version.as_ref().filter(|it| has_expired(it, basis.judged_at))
        else {
            return;
        };
        // No node has drawn this dot, so no earlier context fits it.
        let dot = Dot { actor: Actor(!value.dot.actor.0), ..value.dot };
        self.note(
            EventCause::Expire,
            Stamp { dot, change: ChangeName::of_dot(dot) },
            Vec::new(),
            basis,
        );
        (self.version, self.value, self.item) =
            (Some(Version::new(dot, Content::Tombstone, None)), None, None);
        self.is_due = true;
    }

    /// Notes in the extension that a write is about to replace the value. `value` is the new one.
    ///
    /// # Errors
    /// The outcome of the write, which must not be made.
    pub(super) fn track(
        &mut self,
        stamp: Stamp,
        value: Option<&Bytes>,
        basis: &Basis<'_>,
    ) -> Result<(), Box<Outcome>> {
        let mut rows = Vec::new();
        if let Bookkeeping::Events { .. } = basis.bookkeeping {
            let refusal = |reason: String| {
                Box::new(Outcome {
                    reason: Some(reason.into()),
                    ..Outcome::of(Verdict::Untrackable)
                })
            };
            if let Some(length) = value.map(Bytes::len).filter(|it| *it > TRACKED_VALUE_BYTES_MAX) {
                return Err(refusal(format!(
                    "the value has {length} bytes; in a table with a feed or an index it may have {TRACKED_VALUE_BYTES_MAX}"
                )));
            }
            rows = basis
                .rows_of(value)
                .collect::<Result<_, _>>()
                .map_err(|error| refusal(error.to_string()))?;
            if self.is_outbox_full() {
                return Err(Box::new(Outcome::of(Verdict::OutboxFull)));
            }
            // An earlier request of this round may have written a value that had expired already.
            self.expire(basis);
        }
        self.note(
            if value.is_some() { EventCause::Put } else { EventCause::Delete },
            stamp,
            rows,
            basis,
        );
        if let Some(extension) = &mut self.extension
            && let Bookkeeping::Lane = basis.bookkeeping
        {
            extension.due =
                value.is_some_and(|it| LaneState::has_events(it)).then_some(basis.judged_at);
        }
        Ok(())
    }

    /// Carries out a background task. It changes neither the value nor the stamp.
    pub(super) fn keep_up(&mut self, upkeep: Upkeep, basis: &Basis<'_>) -> Outcome {
        match (upkeep, &mut self.extension) {
            (Upkeep::Collect, _) | (Upkeep::Trim(_), None) => {}
            (Upkeep::Trim(last), Some(extension)) => {
                let count = extension.outbox.partition_point(|event| event.id <= last);
                extension.outbox.drain(..count);
                self.is_due |= count > 0;
            }
            // With another ballot, the replica is behind or holds a state that was not decided. A new state replaces both.
            (Upkeep::Settle(ballot), _) => {
                self.is_due |= basis.latest.and_then(|latest| latest.ballot()) != Some(ballot);
            }
            (Upkeep::Refresh, _) => self.refresh(basis),
        }
        Outcome { version: self.version.as_ref().map(|it| it.dot), ..Outcome::of(Verdict::Done) }
    }

    /// The extension of the next state.
    pub(super) fn take_extension(&mut self, basis: &Basis<'_>) -> Option<Extension> {
        let mut extension = *self.extension.take()?;
        if let Bookkeeping::Events { .. } = basis.bookkeeping {
            let expires = self.version.as_ref().and_then(|version| version.expires);
            let oldest = extension.outbox.first().map(|event| HybridTime::at(event.time));
            extension.due = oldest.or(expires.filter(|_| basis.bookkeeping.wants_events()));
        }
        Some(extension)
    }

    fn refresh(&mut self, basis: &Basis<'_>) {
        // Also for an absent key: the new ballot must replace every state that was written without an event.
        self.is_due = true;
        self.expire(basis);
        // In a table that is not tracked any more, the stamp stays, because contexts name it.
        let held =
            basis.latest.and_then(|latest| latest.versions().last()?.extension.as_ref()?.stamp);
        if let Some(stamp) =
            held.filter(|it| self.version.as_ref().is_some_and(|now| now.dot == it.dot))
        {
            self.extension.get_or_insert_with(|| {
                Box::new(Extension { stamp: Some(stamp), ..Extension::default() })
            });
        }
        let value = self.bytes().filter(|it| it.len() <= TRACKED_VALUE_BYTES_MAX).cloned();
        let Some(extension) = self.extension.as_mut().filter(|_| value.is_some()) else { return };
        // A value that is older than an index may have fields that are too long. It has no entry then.
        extension.rows = basis.rows_of(value.as_ref()).flatten().collect();
        let is_filled =
            |index: &&Index| !index.definition.is_local() && index.phase == Phase::Filling;
        let newest = basis.bookkeeping.indexes().filter(is_filled).map(|index| index.first).max();
        // An event that all indexes follow writes the entries anyway. So repeated sweeps do not fill the outbox.
        let is_covered = extension.outbox.last().map(|event| event.epoch) >= newest;
        if let Some(stamp) = extension.stamp.filter(|_| !is_covered) {
            append(extension, EventCause::Refresh, stamp.dot, None, basis);
        }
    }

    /// Gives the extension a new stamp and new rows, and an event with the value that the key still holds.
    fn note(&mut self, cause: EventCause, stamp: Stamp, rows: Vec<IndexRow>, basis: &Basis<'_>) {
        if self.extension.is_none() {
            return;
        }
        let old = self.old_value();
        let Some(extension) = &mut self.extension else { return };
        extension.stamp = Some(stamp);
        let rows = std::mem::replace(&mut extension.rows, rows);
        // The last event of an outbox has no new value of its own. So a further write needs an event, wanted or not.
        let needs_event = basis.bookkeeping.wants_events() || !extension.outbox.is_empty();
        if needs_event && (old.is_some() || cause == EventCause::Put) {
            append(extension, cause, stamp.dot, old.map(|old| OldValue { rows, ..old }), basis);
        }
    }

    /// The value that the key holds, without its rows.
    fn old_value(&self) -> Option<OldValue> {
        let Version { dot, content, expires, .. } = self.version.as_ref()?;
        let (Content::Value { checksum, .. } | Content::OutOfLine { checksum, .. }) = *content
        else {
            return None;
        };
        let bytes = self.bytes().filter(|bytes| bytes.len() <= TRACKED_VALUE_BYTES_MAX).cloned();
        Some(OldValue { bytes, checksum, written: dot.time, expires: *expires, rows: Vec::new() })
    }

    fn bytes(&self) -> Option<&Bytes> {
        bytes_of(self.version.as_ref()?, self.value.as_ref())
    }

    fn is_outbox_full(&self) -> bool {
        let outbox = self.extension.as_ref().map_or(&[][..], |extension| &extension.outbox);
        let values = outbox.iter().filter_map(|event| event.old.as_ref()?.bytes.as_ref());
        outbox.len() >= OUTBOX_EVENTS_MAX
            || (outbox.len() >= OUTBOX_EVENTS_MIN
                && values.map(Bytes::len).sum::<usize>() > OUTBOX_BYTES_MAX)
    }
}

impl Basis<'_> {
    /// The rows of a value in the local indexes, and an error for each index, local or global, that its fields do not fit.
    fn rows_of(&self, value: Option<&Bytes>) -> std::vec::IntoIter<Result<IndexRow, UnfitField>> {
        let mut indexes = self.bookkeeping.indexes().peekable();
        let (Bookkeeping::Events { table, ring_key, .. }, Some(value), Some(_)) =
            (self.bookkeeping, value, indexes.peek())
        else {
            return Vec::new().into_iter();
        };
        let value = IndexedValue::new(self.key, value, table.schema.is_some(), ring_key)
            .for_indexes(self.bookkeeping.indexes().map(|index| &index.definition));
        let row = |index: &Index| match value.entry(&index.definition) {
            Ok(Some(entry)) if index.definition.is_local() => {
                Some(Ok(IndexRow { index: index.id, sort: entry.key.sort }))
            }
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        };
        indexes.filter_map(row).collect::<Vec<_>>().into_iter()
    }
}

fn append(
    extension: &mut Extension,
    cause: EventCause,
    stamp: Dot,
    old: Option<OldValue>,
    basis: &Basis<'_>,
) {
    let Bookkeeping::Events { epoch, .. } = basis.bookkeeping else { return };
    let last = extension.outbox.last().map(|event| event.id).filter(|id| id.ballot == basis.ballot);
    let id = EventId { ballot: basis.ballot, position: last.map_or(0, |id| id.position + 1) };
    extension.outbox.push(OutboxEvent {
        id,
        epoch,
        time: basis.judged_at.wall(),
        cause,
        stamp,
        old,
    });
}

/// The bytes of a version's value; `None` for a tombstone. `out_of_line` is its out-of-line value, if it has one.
pub(super) fn bytes_of<'a>(
    version: &'a Version,
    out_of_line: Option<&'a Bytes>,
) -> Option<&'a Bytes> {
    match &version.content {
        Content::Value { bytes, .. } => Some(bytes),
        Content::OutOfLine { .. } => out_of_line,
        Content::Tombstone => None,
    }
}
