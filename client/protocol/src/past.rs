//! Reads of the values that a table had at a point in time (`internals/history.md`). Only the job of a restore makes them.

use bytes::Bytes;
use quoit_ring::tracking::Restore;
use quoit_ring::{Epoch, HybridTime, TableId, WallTime};
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};

use crate::facts::{Blank, Describe, Facts, Label, Needs, Part, Repeat, Target};
use crate::{Head, Key};

/// The context with which the job of a restore writes. It fits an absent key while the key's table is being restored, and no
/// other key. So a delayed write of the job never undoes the work of a user.
pub const RESTORING_CONTEXT: &[u8] = b"\xffrestoring\xff";

/// Reads a part of a table's past.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadPast {
    /// Common fields, with the source of the restore. The level does not matter.
    pub head: Head,
    /// [`Restore::at`].
    pub at: WallTime,
    /// [`Restore::began`].
    pub began: Epoch,
    /// [`Restore::history`].
    pub history: TableId,
    /// The part.
    pub part: PastPart,
}

/// Where values of the past are. A value moves from its key to a batch, so the keys must be read first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PastPart {
    /// The keys of the head's virtual node, after this one.
    Keys(Option<Key>),
    /// A key that such a page has left [open](PastPage::open).
    Key(Key),
    /// A batch of a lane's history.
    Batch {
        /// The [partition key](crate::feed::lane_partition) of the lane.
        partition: Bytes,
        /// The number of the batch; `None` for the latest one.
        number: Option<u64>,
    },
    /// The keys of the history's batches in the head's virtual node, after this one. The page leaves them all open. Only for a history
    /// with [breaks](quoit_ring::tracking::Breaks), which no cluster of the previous release has.
    Batches(Option<Key>),
}

impl PastPart {
    /// The batch with a key that [`PastPart::Batches`] has listed, unless its number is above `last`.
    pub fn of_batch(key: &Key, last: u64) -> Option<Self> {
        let number =
            Some(u64::from_be_bytes(key.sort[..].try_into().ok()?)).filter(|it| *it <= last)?;
        // The partition of a batch is that of its lane, and a part of its number.
        let partition = key.partition.slice(..key.partition.len().checked_sub(size_of::<u64>())?);
        Some(Self::Batch { partition, number: Some(number) })
    }
}

/// The answer to [`ReadPast`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PastPage {
    /// The values that keys had at the time.
    pub values: Vec<PastValue>,
    /// The keys that must be read singly, because their state is not decided, or a transaction holds them.
    pub open: Vec<Key>,
    /// The key after which the next page of keys begins; `None` on the last page.
    pub after: Option<Key>,
    /// The number of the batch before this one; `None` if no earlier batch has a value of the time.
    pub earlier: Option<u64>,
    /// Whether the batch has expired.
    pub is_expired: bool,
}

/// The value of a key at a point in time.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct PastValue {
    /// The key.
    pub key: Key,
    /// The value; `None` if it was too large for an event, and is lost.
    pub bytes: Option<Bytes>,
    /// Its end-to-end checksum.
    pub checksum: u64,
    /// When the value expires; `None` if it never does.
    #[serde(default)]
    pub expires: Option<HybridTime>,
}

/// A value that expires is a map, because histories store these bytes for nodes of all versions. A node of protocol 8 would refuse a
/// longer array, but skips an unknown field of a map.
impl Serialize for PastValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { key, bytes, checksum, expires } = self;
        let Some(expires) = expires else { return (key, bytes, checksum).serialize(serializer) };
        let mut fields = serializer.serialize_map(Some(4))?;
        fields.serialize_entry("key", key)?;
        fields.serialize_entry("bytes", bytes)?;
        fields.serialize_entry("checksum", checksum)?;
        fields.serialize_entry("expires", expires)?;
        fields.end()
    }
}

impl ReadPast {
    /// A request for a client's session, which fills in the head.
    pub fn new(restore: &Restore, part: PastPart) -> Box<Self> {
        let Restore { source, at, began, history, .. } = *restore;
        Box::new(Self { head: Head::of(source), at, began, history, part })
    }
}

impl Describe for ReadPast {
    type Answer = Box<PastPage>;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: match &self.part {
                PastPart::Keys(_) | PastPart::Batches(_) => Target::Vnode(&self.head),
                PastPart::Key(Key { partition, .. }) | PastPart::Batch { partition, .. } => {
                    Target::Partition(&self.head, partition)
                }
            },
            needs: Needs::Read(self.head.table),
            repeat: Repeat::InSequence,
            is_write: false,
            label: Some(Label::Export),
            audit: None,
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Head(&mut self.head)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        let bytes = match &self.part {
            PastPart::Keys(key) | PastPart::Batches(key) => key.as_ref().map_or(0, Key::size_bytes),
            PastPart::Key(key) => key.size_bytes(),
            PastPart::Batch { partition, .. } => partition.len(),
        };
        report(Part::Other, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_keeps_its_expiry_and_nodes_of_protocol_8_read_it() {
        #[derive(Debug, PartialEq, Deserialize)]
        struct ReleasedValue {
            key: Key,
            bytes: Option<Bytes>,
            checksum: u64,
        }
        let key = Key { partition: "ann".into(), sort: Bytes::new() };
        let bytes = Some(Bytes::from_static(b"signed in"));
        for expires in [None, Some(HybridTime(7))] {
            let value = PastValue { key: key.clone(), bytes: bytes.clone(), checksum: 3, expires };
            let encoded = rmp_serde::to_vec(&value).expect("plain data");
            assert_eq!(crate::decode::<PastValue>(&encoded).ok(), Some(value));
            let released = ReleasedValue { key: key.clone(), bytes: bytes.clone(), checksum: 3 };
            assert_eq!(crate::decode(&encoded).ok(), Some(released));
        }
    }
}
