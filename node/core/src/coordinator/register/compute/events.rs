//! Computes the extension of the next state: its stamp, its events, its rows of local indexes and its due time.
//!
//! An event is a part of the state that its write makes. So both take effect, or neither.

use bytes::Bytes;
use quoit_protocol::index::{IndexedValue, UnfitField};
use quoit_ring::tracking::{Index, Lifetime, Phase, TRACKED_VALUE_BYTES_MAX};
use quoit_ring::{ClusterRecord, Epoch, HybridTime, RingKey, Table, WallTime};
use quoit_storage::version::{
    Actor, ChangeName, Content, Dot, EventCause, EventId, Extension, IndexRow, OldValue,
    OutboxEvent, SiblingSet, Stamp, Version,
};

use super::{Basis, Computed, Outcome, Verdict, has_expired};
use crate::coordinator::register::Upkeep;
use crate::messages::decision::Decision;
use crate::messages::lane::LaneState;

/// A write is refused while the outbox has this many events.
const OUTBOX_EVENTS_MAX: usize = 256;
/// The same for the size of the old values, because each round writes all of them again.
const OUTBOX_BYTES_MAX: usize = 256 << 10;
/// Number of events that an outbox takes whatever their size.
const OUTBOX_EVENTS_MIN: usize = 2;
/// How long the coordinator of a transaction has for its releases before the decision is due, in milliseconds.
const RELEASES_MS: u64 = 1_000;

/// What the states of a key have beside their values.
#[derive(Debug, Clone, Copy)]
pub(in super::super) enum Bookkeeping<'a> {
    /// Nothing but intents. A state that has had an extension keeps its stamp until the next write.
    None,
    /// The key is the state of a lane. It has a stamp, and is due while its batch has events.
    Lane,
    /// The key is the decision of a transaction. It has a stamp, and is due until it is finished.
    Decision { is_retired: bool },
    /// The key is in a tracked table.
    Events { table: &'a Table, epoch: Epoch, ring_key: RingKey },
}

impl<'a> Bookkeeping<'a> {
    /// The bookkeeping for the key with this sort key, under the record of an attempt.
    pub(in super::super) fn of(record: &ClusterRecord, table: &'a Table, sort: &[u8]) -> Self {
        if table.is_tracked() {
            return Self::Events { table, epoch: record.epoch, ring_key: record.ring_key };
        }
        if record.is_of_decisions(table) {
            return Self::Decision { is_retired: record.is_retired(table) };
        }
        let tracking =
            table.kind().owner().and_then(|owner| record.table_by_id(owner)?.tracking.as_ref());
        let is_lane = sort.is_empty() && tracking.is_some_and(|tracking| tracking.log == table.id);
        if is_lane { Self::Lane } else { Self::None }
    }

    /// The extension from which a round continues.
    pub(super) fn extension_of(self, latest: Option<&SiblingSet>) -> Option<Box<Extension>> {
        let held = latest.and_then(|latest| latest.versions().last());
        match (self, held.and_then(|it| it.extension.as_deref())) {
            (Self::None, None) => None,
            (Self::None, Some(Extension { stamp, absent_under, intent, .. })) => {
                let (stamp, absent_under, intent) = (*stamp, *absent_under, intent.clone());
                Some(Box::new(Extension { stamp, absent_under, intent, ..Extension::default() }))
            }
            (_, Some(extension)) => Some(Box::new(extension.clone())),
            (_, None) => {
                let stamp =
                    held.map(|it| Stamp { dot: it.dot, change: ChangeName::of_dot(it.dot) });
                Some(first_extension(stamp, latest))
            }
        }
    }

    fn wants_events(self) -> bool {
        let Self::Events { table, epoch, .. } = self else { return false };
        table.tracking.as_ref().is_some_and(|tracking| tracking.wants_events(epoch))
    }

    /// The indexes that follow the writes of this round.
    pub(super) fn indexes(self) -> impl Iterator<Item = &'a Index> {
        let (indexes, epoch) = match self {
            Self::Events { table, epoch, .. } => (table.indexes(), epoch),
            Self::None | Self::Lane | Self::Decision { .. } => (&[][..], Epoch(0)),
        };
        indexes.iter().filter(move |index| index.applies_to(epoch))
    }
}

impl Computed {
    /// Deletes the value if it has expired, with an event of its own. An intent delays that until its release.
    pub(super) fn expire(&mut self, basis: &Basis<'_>) {
        self.renew_outdated_expiry(basis);
        let value = self.version.as_ref().filter(|it| has_expired(it, basis.judged_at));
        let Some(value) = value.filter(|_| self.intent().is_none()) else { return };
        if let Bookkeeping::Decision { .. } = basis.bookkeeping {
            // The calls that have begun before the commit must not commit again.
            self.listed_since = value.dot.time;
        }
        // No node has drawn this dot, so no earlier context fits it.
        let dot = Dot { actor: Actor(!value.dot.actor.0), ..value.dot };
        if let Some(last) = &mut self.last_change {
            // A repetition of this round's write must not take the tombstone for its result.
            *last = ChangeName::of_dot(dot);
            self.names.push(*last);
        }
        self.note(
            EventCause::Expire,
            Stamp { dot, change: ChangeName::of_dot(dot) },
            Vec::new(),
            self.cut(basis),
            basis,
        );
        (self.version, self.value, self.item) =
            (Some(Version::new(dot, Content::Tombstone, None)), None, None);
        self.is_due = true;
    }

    /// Does the work of the expiry pass for an item that would expire by an earlier attribute. Nothing may refuse that.
    fn renew_outdated_expiry(&mut self, basis: &Basis<'_>) {
        let version = self.version.as_ref().filter(|it| basis.doubts_end_of(it));
        let Some(version) = version.filter(|_| self.intent().is_none()) else { return };
        if self.bytes().is_some_and(|bytes| basis.confirms_past_expiry(version, bytes)) {
            return;
        }
        let expires = self.bytes().and_then(|bytes| basis.expiry_of_value(bytes));
        // No node has drawn this dot. The event needs a stamp of its own.
        let dot = Dot { actor: Actor(version.dot.actor.0.wrapping_add(1)), ..version.dot };
        let renewed = Version::new(dot, version.content.clone(), expires);
        if has_expired(&renewed, basis.judged_at) {
            return;
        }
        let rows = basis.rows_of(self.bytes()).flatten().collect();
        self.note(
            EventCause::Put,
            Stamp { dot, change: ChangeName::of_dot(dot) },
            rows,
            self.cut(basis),
            basis,
        );
        (self.version, self.is_due) = (Some(renewed), true);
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
        if basis.is_restoring {
            // The source had the value, so an index treats it as an existing one.
            rows = basis
                .rows_of(value.filter(|it| it.len() <= TRACKED_VALUE_BYTES_MAX))
                .flatten()
                .collect();
        } else if let Bookkeeping::Events { .. } = basis.bookkeeping {
            let refusal = |reason: String| {
                Box::new(Outcome {
                    reason: Some(reason.into()),
                    ..Outcome::of(Verdict::Untrackable)
                })
            };
            if let Some(length) = value.map(Bytes::len).filter(|it| *it > TRACKED_VALUE_BYTES_MAX) {
                return Err(refusal(format!(
                    "the value has {length} bytes; in a table with a feed, an index or point-in-time recovery it may have {TRACKED_VALUE_BYTES_MAX}"
                )));
            }
            rows = basis
                .rows_of(value)
                .collect::<Result<_, _>>()
                .map_err(|error| refusal(error.to_string()))?;
            if self.is_outbox_full() {
                return Err(Box::new(Outcome::of(Verdict::OutboxFull)));
            }
        }
        self.note(
            if value.is_some() { EventCause::Put } else { EventCause::Delete },
            stamp,
            rows,
            self.cut(basis),
            basis,
        );
        match (&mut self.extension, basis.bookkeeping) {
            (Some(extension), Bookkeeping::Lane) => {
                extension.due =
                    value.is_some_and(|it| LaneState::has_events(it)).then_some(basis.judged_at);
            }
            (Some(extension), Bookkeeping::Decision { .. }) => {
                let is_unfinished = value.is_some_and(|it| Decision::is_unfinished(it));
                extension.due = is_unfinished.then(|| basis.judged_at.plus_ms(RELEASES_MS));
            }
            _ => {}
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
                self.is_due |= self.has_surplus_rows
                    || basis.latest.and_then(|latest| latest.ballot()) != Some(ballot);
            }
            (Upkeep::Refresh, _) => self.refresh(basis),
        }
        Outcome { version: self.version.as_ref().map(|it| it.dot), ..Outcome::of(Verdict::Done) }
    }

    /// The extension of the next state.
    pub(super) fn take_extension(&mut self, basis: &Basis<'_>) -> Option<Extension> {
        let mut extension = *self.extension.take()?;
        if let Bookkeeping::Events { .. } | Bookkeeping::None = basis.bookkeeping {
            let expires = self.version.as_ref().and_then(|version| version.expires);
            let surplus = self.keep_former_rows(&mut extension, basis).then_some(basis.judged_at);
            let oldest =
                extension.outbox.first().map(|event| HybridTime::at(event.time)).or(surplus);
            let is_followed =
                basis.bookkeeping.wants_events() || basis.bookkeeping.indexes().next().is_some();
            extension.due = match &extension.intent {
                Some(intent) => Some(oldest.map_or(intent.due, |it| it.min(intent.due))),
                None => oldest.or(expires.filter(|_| is_followed)),
            };
        }
        Some(extension)
    }

    fn refresh(&mut self, basis: &Basis<'_>) {
        // Also for an absent key: the new ballot must replace every state that was written without an event.
        self.is_due = true;
        let intent = self.extension.as_mut().and_then(|extension| extension.intent.as_mut());
        if let Some(write) = intent.and_then(|intent| intent.write.as_mut()) {
            write.rows =
                basis.rows_of(write.value.as_ref().map(|(bytes, _)| bytes)).flatten().collect();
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

    /// Gives the extension a new stamp, new rows and a cut time, and an event with the value that the key still holds.
    pub(super) fn note(
        &mut self,
        cause: EventCause,
        stamp: Stamp,
        rows: Vec<IndexRow>,
        cut: Option<WallTime>,
        basis: &Basis<'_>,
    ) {
        if self.extension.is_none() {
            return;
        }
        let old = self.old_value();
        let Some(extension) = &mut self.extension else { return };
        (extension.stamp, extension.absent_under) = (Some(stamp), HybridTime::ZERO);
        let rows = std::mem::replace(&mut extension.rows, rows);
        // A transaction without a cut time was prepared before the history began, and counts as older.
        let until =
            basis.history().map_or(WallTime(0), |_| cut.unwrap_or_default().max(extension.cut));
        let from = std::mem::replace(&mut extension.cut, until);
        extension.read_until = WallTime(0);
        // A value is gone from its expiry on, however late a round deletes it.
        let expired =
            old.as_ref().and_then(|old| old.expires).filter(|_| cause == EventCause::Expire);
        let until = expired.map_or(until, |expired| until.min(expired.wall()));
        let lifetime = (from < until).then_some(Lifetime { from, until });
        // The last event of an outbox has no new value of its own. So a further write needs an event, wanted or not.
        let needs_event = basis.bookkeeping.wants_events() || !extension.outbox.is_empty();
        if needs_event && (old.is_some() || cause == EventCause::Put) {
            append(
                extension,
                cause,
                stamp.dot,
                old.map(|old| OldValue { rows, lifetime, ..old }),
                basis,
            );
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
        Some(OldValue {
            bytes,
            checksum,
            written: dot.time,
            expires: *expires,
            rows: Vec::new(),
            lifetime: None,
        })
    }

    pub(super) fn bytes(&self) -> Option<&Bytes> {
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
    pub(super) fn rows_of(
        &self,
        value: Option<&Bytes>,
    ) -> std::vec::IntoIter<Result<IndexRow, UnfitField>> {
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
            // An edit is refused if it sets such an attribute. An item that is older than the index only has no entry.
            Err(_) if table.schema.is_some() => None,
            Err(error) => Some(Err(error)),
        };
        indexes.filter_map(row).collect::<Vec<_>>().into_iter()
    }
}

/// The extension for a state that has had none. Without a stamp, the key is absent.
pub(super) fn first_extension(stamp: Option<Stamp>, latest: Option<&SiblingSet>) -> Box<Extension> {
    let absent_under = latest.filter(|_| stamp.is_none()).map(SiblingSet::absent_under);
    Box::new(Extension {
        stamp,
        absent_under: absent_under.unwrap_or_default(),
        ..Extension::default()
    })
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
