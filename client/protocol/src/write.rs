//! Writes and deletions of single keys.

use bytes::Bytes;
use quoit_ring::{HybridTime, TableId};
use serde::{Deserialize, Serialize};

use crate::facts::{Blank, Describe, Facts, Label, Needs, Part, Repeat, Target};
use crate::{Expiry, Head, Key, expiry};

/// Writes or deletes one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// Common fields.
    pub head: Head,
    /// The key.
    pub key: Key,
    /// The value, or `None` to delete.
    pub value: Option<Bytes>,
    /// [`crate::value_checksum`] of the value; 0 for a delete.
    pub checksum: u64,
    /// Context of the reading that this write replaces; empty if the writer has read nothing.
    pub context: Bytes,
    /// Time to live of the value, in milliseconds; `None` for the table's default.
    pub ttl_ms: Option<u64>,
    /// Id of an idempotent write. The coordinator recognises repetitions by it.
    pub write_id: Option<WriteId>,
    /// When the value expires, if `ttl_ms` cannot state it (see [`fields`](crate::expiry::fields)).
    #[serde(default, skip_serializing_if = "crate::expiry::is_table_default")]
    pub expiry: Expiry,
}

impl Write {
    /// A write for a client's session, which fills in the head and the checksum. If the write may be done twice, the
    /// session also draws its id, and sends it again when its outcome is unknown.
    pub fn new(
        table: TableId,
        key: Key,
        value: Option<Bytes>,
        context: Bytes,
        expiry: Expiry,
        is_idempotent: bool,
    ) -> Self {
        let (ttl_ms, expiry) = expiry::fields(expiry);
        let write_id = is_idempotent.then_some(WriteId::BLANK);
        Self { head: Head::of(table), key, value, checksum: 0, context, ttl_ms, write_id, expiry }
    }

    /// When the value expires, as the fields `ttl_ms` and `expiry` state it together.
    pub fn stated_expiry(&self) -> Expiry {
        match (self.expiry, self.ttl_ms) {
            (Expiry::TableDefault, Some(ttl_ms)) => Expiry::AfterMs(ttl_ms),
            (expiry, _) => expiry,
        }
    }
}

impl Describe for Write {
    type Answer = Written;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Partition(&self.head, &self.key.partition),
            needs: Needs::Write(self.head.table),
            repeat: if self.write_id.is_some() { Repeat::Hedged } else { Repeat::Never },
            is_write: true,
            label: Some(if self.value.is_some() { Label::Put } else { Label::Delete }),
            audit: None,
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Head(&mut self.head)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        report(Part::Key("the key"), self.key.size_bytes());
        report(Part::Value("the value"), self.value.as_ref().map_or(0, Bytes::len));
        report(Part::Other, self.context.len());
    }
}

/// Id of an idempotent write: 128 random bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WriteId(pub u64, pub u64);

impl WriteId {
    /// Stands for an id that the client's session has still to draw.
    pub(crate) const BLANK: Self = Self(0, 0);
}

/// A successful write. It is durable on as many replicas as its level requires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// The node's hybrid time.
    pub time: HybridTime,
    /// Context that covers what this write has replaced. Without other siblings, it covers the write itself too.
    pub context: Bytes,
    /// The write's dot: its actor and its time.
    pub dot: (u64, HybridTime),
    /// Number of replicas that acknowledged.
    pub acknowledged: u8,
}
