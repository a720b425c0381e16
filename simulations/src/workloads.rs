//! Workloads: which operations clients make, and which values they write.
//!
//! A value begins with the number of the operation that wrote it, so every value that is read names
//! its write. The data of the workload follows.

pub mod changes;
pub mod counters;
pub mod deletions;
pub(crate) mod indexes;
pub mod items;
pub mod registers;
pub mod scans;
pub mod sets;
pub mod transactions;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_core::random::Random;
use quoit_protocol::Key;

/// Kinds of operations. "The last context" is the context that this client last received for the
/// key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Reads the key.
    Get,
    /// Reads the key at level One in the client's session: the result must include everything that
    /// the client has read or written in this session.
    SessionGet,
    /// Writes without a context.
    Put,
    /// Writes with the last context.
    Replace,
    /// Writes without a context, marked idempotent: the client library may send this write several
    /// times. In a `register` table it counts once.
    PutIdempotent,
    /// Writes to a `register` table as `quoit restore` does: idempotent, and with a value that never expires.
    PutRestored,
    /// Writes a value of this many bytes without a context.
    PutLarge(u32),
    /// Writes a value of this many bytes with the last context.
    ReplaceLarge(u32),
    /// Writes a value with this time to live, in milliseconds.
    PutFor(u32),
    /// Writes on the condition that the key has no value. Only in a `register` table.
    PutIfAbsent,
    /// Writes on the condition that the key has not changed since the last context. Only in a `register` table.
    PutIf,
    /// Deletes with the last context.
    Delete,
    /// Deletes without a context.
    DeleteBlind,
    /// Reads a set, adds one element, and writes the set back.
    Add,
    /// Reads a counter, increases this client's part, and writes the counter back.
    Increment,
    /// Scans all keys with the same partition key.
    Scan,
    /// Reads a key of a `register` table, and writes it on the condition that it still has the same
    /// value, or still none.
    ChangeValue,
    /// Reads a key of a `register` table, and deletes it on the condition that it still has the same
    /// value.
    DeleteIfValue,
    /// Adds 1 to the number that a key of a `register` table holds.
    AddOne,
}

/// The workload of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// See [`registers`].
    Registers,
    /// See [`deletions`].
    Deletions,
    /// See [`sets`].
    Sets,
    /// See [`counters`].
    Counters,
    /// See [`scans`].
    Scans,
}

impl Workload {
    /// Draws a workload. Sets and counters need a `siblings` table, because they merge concurrent
    /// values.
    pub fn draw(siblings: bool, random: &mut Random) -> Self {
        match random.below(if siblings { 6 } else { 4 }) {
            0 | 1 => Self::Registers,
            2 => Self::Deletions,
            3 => Self::Scans,
            4 => Self::Sets,
            _ => Self::Counters,
        }
    }

    /// Draws the next operation.
    pub fn action(self, random: &mut Random) -> Action {
        match self {
            Self::Registers => registers::action(random),
            Self::Deletions => deletions::action(random),
            Self::Sets => sets::action(random),
            Self::Counters => counters::action(random),
            Self::Scans => scans::action(random),
        }
    }
}

/// Number of sort keys for each partition key.
pub(crate) const SORT_KEYS: u32 = 8;

/// The key with this number. Eight keys share a partition key.
pub(crate) fn key(number: u32) -> Key {
    let partition = Bytes::from(format!("p{}", number / SORT_KEYS));
    Key { partition, sort: Bytes::from(format!("{}", number % SORT_KEYS)) }
}

/// The value that an operation writes: its number, followed by `rest`.
pub(crate) fn value(id: u32, rest: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(4 + rest.len());
    out.put_u32_le(id);
    out.put_slice(rest);
    out.freeze()
}

/// Splits a value into the number of its operation and the rest.
pub(crate) fn read_value(mut bytes: &[u8]) -> Option<(u32, &[u8])> {
    (bytes.len() >= 4).then(|| (bytes.get_u32_le(), bytes))
}
