//! The encoding of a pair's extension. All numbers are little-endian, and `optional x` is a byte 0, or a byte 1 and x. `dated x` is
//! the same, or a byte 2, x and the times of a history. So tables without a history have no further byte.
//!
//! ```text
//! extension: if a transaction has left it: byte 3, u64 read until
//!            | dated (dot, u64 change; time: u64 cut) | without this stamp: u64 floor | optional u64 due time | rows
//!            | u16 number of events, then each, ascending by id | optional intent
//! event:     dot of the ballot | u16 position | u64 epoch | u64 time | u8 cause (0: put, 1: delete, 2: expire, 3: refresh)
//!            | dot of the stamp | dated (old value; times: u64 from, u64 until)
//! old value: optional bytes | u64 checksum | u64 written | optional u64 expiry | rows
//! intent:    dot of the try | u32 table | bytes of the id | u64 client | dot of the priority | u64 coordinator | dot | u64 due time
//!            | optional (optional (bytes, u64 checksum) | optional u64 expiry | rows)
//! rows:      u8 number, then for each: u32 index | bytes
//! dot:       u64 time | u64 actor
//! bytes:     u32 length | the bytes
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_ring::tracking::Lifetime;
use quoit_ring::{Epoch, HybridTime, NodeId, TableId, WallTime};

use crate::version::{
    Actor, ChangeName, DecisionKey, Dot, EventCause, EventId, Extension, IndexRow, IntendedWrite,
    Intent, OldValue, OutboxEvent, Stamp, Try,
};

/// The causes of events, in the order of their numbers.
const CAUSES: [EventCause; 4] =
    [EventCause::Put, EventCause::Delete, EventCause::Expire, EventCause::Refresh];

/// The first byte of a part that has times.
const DATED: u8 = 2;
/// The first byte of an extension that begins with [`Extension::read_until`].
const READ: u8 = 3;

/// Where an encoding goes: into a buffer, or into a count of its bytes.
trait Sink: Sized {
    fn put(&mut self, bytes: &[u8]);

    fn number(&mut self, number: u64) {
        self.put(&number.to_le_bytes());
    }

    fn dot(&mut self, dot: Dot) {
        self.number(dot.time.0);
        self.number(dot.actor.0);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.put(&u32::try_from(bytes.len()).expect("values are bounded far below").to_le_bytes());
        self.put(bytes);
    }

    fn optional<T>(&mut self, value: Option<T>, put: impl FnOnce(&mut Self, T)) {
        self.put(&[u8::from(value.is_some())]);
        if let Some(value) = value {
            put(self, value);
        }
    }

    fn dated<T>(&mut self, value: Option<T>, times: &[WallTime], put: impl FnOnce(&mut Self, T)) {
        let Some(value) = value else { return self.put(&[0]) };
        self.put(&[if times.is_empty() { 1 } else { DATED }]);
        put(self, value);
        times.iter().for_each(|time| self.number(time.0));
    }

    fn rows(&mut self, rows: &[IndexRow]) {
        self.put(&[u8::try_from(rows.len()).expect("a table has few local indexes")]);
        for row in rows {
            self.put(&row.index.0.to_le_bytes());
            self.bytes(&row.sort);
        }
    }

    fn event(&mut self, event: &OutboxEvent) {
        self.dot(event.id.ballot);
        self.put(&event.id.position.to_le_bytes());
        self.number(event.epoch.0);
        self.number(event.time.0);
        self.put(&[event.cause as u8]);
        self.dot(event.stamp);
        let times = event.old.as_ref().and_then(|old| old.lifetime).map(|it| [it.from, it.until]);
        self.dated(event.old.as_ref(), times.as_ref().map_or(&[], |it| it), |out, old| {
            out.optional(old.bytes.as_deref(), Self::bytes);
            out.number(old.checksum);
            out.number(old.written.0);
            out.optional(old.expires.map(|time| time.0), Self::number);
            out.rows(&old.rows);
        });
    }

    fn intent(&mut self, intent: &Intent) {
        let Try { id, decision, priority, coordinator } = &intent.owner;
        self.dot(*id);
        self.put(&decision.table.0.to_le_bytes());
        self.bytes(&decision.id);
        self.number(decision.client);
        self.dot(*priority);
        self.number(coordinator.0);
        self.dot(intent.dot);
        self.number(intent.due.0);
        self.optional(intent.write.as_ref(), |out, write| {
            out.optional(write.value.as_ref(), |out, (bytes, checksum)| {
                out.bytes(bytes);
                out.number(*checksum);
            });
            out.optional(write.expires.map(|time| time.0), Self::number);
            out.rows(&write.rows);
        });
    }

    fn extension(&mut self, extension: &Extension) {
        if extension.read_until.0 > 0 {
            self.put(&[READ]);
            self.number(extension.read_until.0);
        }
        let cut = Some(extension.cut).filter(|cut| cut.0 > 0);
        self.dated(extension.stamp, cut.as_slice(), |out, stamp| {
            out.dot(stamp.dot);
            out.number(stamp.change.0);
        });
        if extension.stamp.is_none() {
            self.number(extension.absent_under.0);
        }
        self.optional(extension.due.map(|time| time.0), Self::number);
        self.rows(&extension.rows);
        let count = u16::try_from(extension.outbox.len()).expect("outboxes are bounded far below");
        self.put(&count.to_le_bytes());
        extension.outbox.iter().for_each(|event| self.event(event));
        self.optional(extension.intent.as_deref(), Self::intent);
    }
}

impl Sink for BytesMut {
    fn put(&mut self, bytes: &[u8]) {
        self.put_slice(bytes);
    }
}

impl Sink for usize {
    fn put(&mut self, bytes: &[u8]) {
        *self += bytes.len();
    }
}

pub(super) fn encoded_bytes(extension: &Extension) -> usize {
    let mut count = 0_usize;
    count.extension(extension);
    count
}

pub(super) fn encode_into(extension: &Extension, out: &mut BytesMut) {
    out.extension(extension);
}

pub(super) fn decode(input: &mut Bytes) -> Option<Extension> {
    let mut read_until = WallTime(0);
    if input.first() == Some(&READ) {
        input.advance(1);
        read_until = WallTime(number(input).filter(|time| *time > 0)?);
    }
    let stamp = dated(input, |it, is_dated| {
        let stamp = Stamp { dot: dot(it)?, change: ChangeName(number(it)?) };
        Some((stamp, WallTime(if is_dated { number(it).filter(|cut| *cut > 0)? } else { 0 })))
    })?;
    let (stamp, cut) = (stamp.map(|it| it.0), stamp.map(|it| it.1).unwrap_or_default());
    let absent_under = if stamp.is_none() { time(input)? } else { HybridTime::ZERO };
    let (due, rows) = (optional(input, time)?, rows(input)?);
    let count = input.try_get_u16_le().ok()?;
    let outbox: Vec<OutboxEvent> = (0..count).map(|_| event(input)).collect::<Option<_>>()?;
    let intent = optional(input, intent)?.map(Box::new);
    let is_in_order = outbox.is_sorted_by(|a, b| a.id < b.id);
    is_in_order.then_some(Extension {
        stamp,
        absent_under,
        cut,
        read_until,
        due,
        rows,
        outbox,
        intent,
    })
}

fn intent(input: &mut Bytes) -> Option<Intent> {
    let (id, table) = (dot(input)?, TableId(input.try_get_u32_le().ok()?));
    let decision = DecisionKey { table, id: bytes(input)?, client: number(input)? };
    let owner = Try { id, decision, priority: dot(input)?, coordinator: NodeId(number(input)?) };
    let write = |input: &mut Bytes| {
        Some(IntendedWrite {
            value: optional(input, |it| Some((bytes(it)?, number(it)?)))?,
            expires: optional(input, time)?,
            rows: rows(input)?,
        })
    };
    Some(Intent { owner, dot: dot(input)?, due: time(input)?, write: optional(input, write)? })
}

fn event(input: &mut Bytes) -> Option<OutboxEvent> {
    Some(OutboxEvent {
        id: EventId { ballot: dot(input)?, position: input.try_get_u16_le().ok()? },
        epoch: Epoch(number(input)?),
        time: WallTime(number(input)?),
        cause: *CAUSES.get(usize::from(input.try_get_u8().ok()?))?,
        stamp: dot(input)?,
        old: dated(input, old_value)?,
    })
}

fn old_value(input: &mut Bytes, is_dated: bool) -> Option<OldValue> {
    let lifetime = |it: &mut Bytes| {
        Some(Lifetime { from: WallTime(number(it)?), until: WallTime(number(it)?) })
    };
    Some(OldValue {
        bytes: optional(input, bytes)?,
        checksum: number(input)?,
        written: time(input)?,
        expires: optional(input, time)?,
        rows: rows(input)?,
        lifetime: if is_dated { Some(lifetime(input)?) } else { None },
    })
}

fn rows(input: &mut Bytes) -> Option<Vec<IndexRow>> {
    let count = input.try_get_u8().ok()?;
    let mut row =
        || Some(IndexRow { index: TableId(input.try_get_u32_le().ok()?), sort: bytes(input)? });
    (0..count).map(|_| row()).collect()
}

/// The outer `None` means damage.
fn optional<T>(input: &mut Bytes, read: impl FnOnce(&mut Bytes) -> Option<T>) -> Option<Option<T>> {
    match input.try_get_u8().ok()? {
        0 => Some(None),
        1 => read(input).map(Some),
        _ => None,
    }
}

/// Like [`optional`]. `read` is told whether times follow.
fn dated<T>(
    input: &mut Bytes,
    read: impl FnOnce(&mut Bytes, bool) -> Option<T>,
) -> Option<Option<T>> {
    match input.try_get_u8().ok()? {
        0 => Some(None),
        first @ (1 | DATED) => read(input, first == DATED).map(Some),
        _ => None,
    }
}

fn bytes(input: &mut Bytes) -> Option<Bytes> {
    let length = input.try_get_u32_le().ok()? as usize;
    (length <= input.len()).then(|| input.split_to(length))
}

fn dot(input: &mut Bytes) -> Option<Dot> {
    Some(Dot { time: time(input)?, actor: Actor(number(input)?) })
}

fn time(input: &mut Bytes) -> Option<HybridTime> {
    number(input).map(HybridTime)
}

fn number(input: &mut Bytes) -> Option<u64> {
    input.try_get_u64_le().ok()
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_dot() -> impl Strategy<Value = Dot> {
        any::<(u64, u64)>()
            .prop_map(|(time, actor)| Dot { time: HybridTime(time), actor: Actor(actor) })
    }

    fn any_bytes() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(any::<u8>(), 0..8).prop_map(Bytes::from)
    }

    fn any_rows() -> impl Strategy<Value = Vec<IndexRow>> {
        let row = (any::<u32>(), any_bytes())
            .prop_map(|(id, sort)| IndexRow { index: TableId(id), sort });
        prop::collection::vec(row, 0..3)
    }

    fn any_event() -> impl Strategy<Value = OutboxEvent> {
        let old = (
            prop::option::of(any_bytes()),
            any::<(u64, u64, Option<u64>, Option<(u64, u64)>)>(),
            any_rows(),
        );
        let old = old.prop_map(|(bytes, (checksum, written, expires, times), rows)| {
            let lifetime = times
                .map(|(from, until)| Lifetime { from: WallTime(from), until: WallTime(until) });
            let (written, expires) = (HybridTime(written), expires.map(HybridTime));
            OldValue { bytes, checksum, written, expires, rows, lifetime }
        });
        let parts = (
            any_dot(),
            any::<(u16, u64, u64)>(),
            0..CAUSES.len(),
            any_dot(),
            prop::option::of(old),
        );
        parts.prop_map(|(ballot, (position, epoch, time), cause, stamp, old)| {
            let (id, epoch, time) = (EventId { ballot, position }, Epoch(epoch), WallTime(time));
            OutboxEvent { id, epoch, time, cause: CAUSES[cause], stamp, old }
        })
    }

    fn any_intent() -> impl Strategy<Value = Box<Intent>> {
        let value = prop::option::of((any_bytes(), any::<u64>()));
        let write = (value, any::<Option<u64>>(), any_rows()).prop_map(|(value, expires, rows)| {
            IntendedWrite { value, expires: expires.map(HybridTime), rows }
        });
        let (dots, numbers) = ([any_dot(), any_dot(), any_dot()], any::<(u32, u64, u64, u64)>());
        let parts = (dots, numbers, any_bytes(), prop::option::of(write));
        parts.prop_map(|([id, priority, dot], (table, client, node, due), name, write)| {
            let decision = DecisionKey { table: TableId(table), id: name, client };
            let owner = Try { id, decision, priority, coordinator: NodeId(node) };
            Box::new(Intent { owner, dot, due: HybridTime(due), write })
        })
    }

    pub(in crate::codec) fn any_extension() -> impl Strategy<Value = Extension> {
        let stamp = (any_dot(), any::<u64>())
            .prop_map(|(dot, name)| Stamp { dot, change: ChangeName(name) });
        let events = prop::collection::vec(any_event(), 0..3);
        let (times, intent) = (any::<(u64, Option<u64>)>(), prop::option::of(any_intent()));
        let parts = (prop::option::of(stamp), times, any_rows(), events, intent);
        parts.prop_map(|(stamp, (floor, due), rows, mut outbox, intent)| {
            let absent_under = HybridTime(if stamp.is_none() { floor } else { 0 });
            let cut = WallTime(if stamp.is_some() && floor % 2 == 1 { floor } else { 0 });
            outbox.sort_by_key(|event| event.id);
            let read_until = WallTime(if floor % 3 == 1 { floor } else { 0 });
            Extension {
                stamp,
                absent_under,
                cut,
                read_until,
                due: due.map(HybridTime),
                rows,
                outbox,
                intent,
            }
        })
    }

    #[test]
    fn the_encoding_is_golden() {
        let dot = Dot { time: HybridTime(1), actor: Actor(2) };
        let rows = vec![IndexRow { index: TableId(5), sort: "r".into() }];
        let old = OldValue {
            bytes: Some("v".into()),
            checksum: 9,
            written: HybridTime(10),
            expires: None,
            rows,
            lifetime: None,
        };
        let event = OutboxEvent {
            id: EventId { ballot: dot, position: 6 },
            epoch: Epoch(7),
            time: WallTime(8),
            cause: EventCause::Expire,
            stamp: dot,
            old: Some(old),
        };
        let stamp = Some(Stamp { dot, change: ChangeName(3) });
        let decision = DecisionKey { table: TableId(11), id: "i".into(), client: 12 };
        let owner = Try { id: dot, decision, priority: dot, coordinator: NodeId(13) };
        let write =
            IntendedWrite { value: Some(("w".into(), 15)), expires: None, rows: Vec::new() };
        let intent = Some(Box::new(Intent { owner, dot, due: HybridTime(14), write: Some(write) }));
        let (due, outbox) = (Some(HybridTime(4)), vec![event]);
        let extension = Extension { stamp, due, outbox, intent, ..Extension::default() };
        let n = |number: u64| number.to_le_bytes();
        #[rustfmt::skip]
        let golden = [
            &[1][..], &n(1), &n(2), &n(3), &[1], &n(4), &[0], &[1, 0],
            &n(1), &n(2), &[6, 0], &n(7), &n(8), &[2], &n(1), &n(2),
            &[1, 1, 1, 0, 0, 0, b'v'], &n(9), &n(10), &[0], &[1, 5, 0, 0, 0, 1, 0, 0, 0, b'r'],
            &[1], &n(1), &n(2), &[11, 0, 0, 0, 1, 0, 0, 0, b'i'], &n(12), &n(1), &n(2), &n(13),
            &n(1), &n(2), &n(14), &[1, 1, 1, 0, 0, 0, b'w'], &n(15), &[0, 0],
        ];
        let mut encoded = BytesMut::new();
        encode_into(&extension, &mut encoded);
        assert_eq!(encoded, golden.concat());
    }
}
