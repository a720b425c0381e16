//! The messages that have no file of their own, and the encoding of all messages. `client_message` lists all of them.
//!
//! Messages are MessagePack arrays, without the names of their fields. So fields are only ever added at the end,
//! with a default. The kind of a message is in the frame's header, not in its body.

use bytes::{Bytes, BytesMut};
use quoit_ring::{ConfigurationNumber, HybridTime, Level, TableId, VnodeIndex};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::expiry::Expiry;
use crate::frame::put_frame;
use crate::seen::Seen;
use crate::trace::TraceId;

/// The common fields of all requests for keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The table.
    pub table: TableId,
    /// Virtual node of the partition key, as computed by the client.
    pub vnode: VnodeIndex,
    /// Configuration number of the virtual node, as known to the client. If it differs from the node's, the answer
    /// is [`FailureCode::WrongConfiguration`].
    pub configuration: ConfigurationNumber,
    /// Greatest hybrid time that the client's session has seen.
    pub time: HybridTime,
    /// Time until the client stops waiting for the answer, in milliseconds.
    pub deadline_ms: u32,
    /// Consistency level; `None` for the table's default.
    pub level: Option<Level>,
    /// Trace id. If it is set, a [`Traced`](crate::Traced) is sent before the answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<TraceId>,
}

/// A key. The partition key determines the replicas, and items with the same partition key are ordered by sort key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    /// Partition key.
    pub partition: Bytes,
    /// Sort key; often empty.
    pub sort: Bytes,
}

/// Reads one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Get {
    /// Common fields.
    pub head: Head,
    /// The key.
    pub key: Key,
    /// Versions of the key that the client's session has seen. The answer must include them.
    #[serde(default, skip_serializing_if = "Seen::is_empty")]
    pub at_least: Seen,
}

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
    /// When the value expires, if `ttl_ms` cannot state it (see [`fields`](crate::expiry::fields)). Since client
    /// protocol 6, and in forwarded writes since peer protocol 6.
    #[serde(default, skip_serializing_if = "crate::expiry::is_table_default")]
    pub expiry: Expiry,
}

impl Write {
    /// When the value expires, as the fields `ttl_ms` and `expiry` state it together.
    pub fn stated_expiry(&self) -> Expiry {
        match (self.expiry, self.ttl_ms) {
            (Expiry::TableDefault, Some(ttl_ms)) => Expiry::AfterMs(ttl_ms),
            (expiry, _) => expiry,
        }
    }
}

/// Id of an idempotent write: 128 random bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WriteId(pub u64, pub u64);

/// Reads a page of one partition key's items, ascending by sort key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    /// Common fields.
    pub head: Head,
    /// The partition key.
    pub partition: Bytes,
    /// First sort key, inclusive.
    pub from: Bytes,
    /// End of the sort keys, exclusive; `None` for no end.
    pub to: Option<Bytes>,
    /// Maximum number of items on the page, at least 1. The node may return fewer.
    pub limit: u32,
}

/// Reads a page of one virtual node's part of a table, for exports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// Common fields. The virtual node determines the part of the table.
    pub head: Head,
    /// Last key of the previous page, in the order of the store; `None` for the first page.
    pub after: Option<Key>,
    /// Maximum number of items on the page.
    pub limit: u32,
}

/// Asks a node for its [`NodeStatus`](crate::status::NodeStatus).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskStatus {}

/// Accepts that lost data of a node cannot be restored. The node's replicas count again at once. Acknowledged
/// writes that the other replicas have lost as well are then gone for good. Answered by the node's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptLoss {
    /// The virtual node; `None` for all virtual nodes of the node.
    pub vnode: Option<VnodeIndex>,
}

/// Asks how far a node's replicas have been compared with the others. Answered by the node's status, which then
/// contains a [`RepairStatus`](crate::status::RepairStatus).
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct AskRepair {
    /// Limits the answer to the replicas that hold this table; `None` for all tables.
    pub table: Option<TableId>,
    /// Limits the answer to one virtual node; `None` for all.
    pub vnode: Option<VnodeIndex>,
    /// Whether the node starts a comparison of these replicas. If `false`, it only reports on earlier ones.
    pub run: bool,
}

/// One value of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sibling {
    /// The bytes.
    pub value: Bytes,
    /// [`crate::value_checksum`] of the value, as the first coordinator stored it.
    pub checksum: u64,
    /// When the value expires; `None` if it does not.
    pub expires: Option<HybridTime>,
    /// When the value was written.
    pub written: HybridTime,
}

/// A key's live values and the context that covers them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Got {
    /// The node's hybrid time.
    pub time: HybridTime,
    /// The live values; empty if the key is absent.
    pub siblings: Vec<Sibling>,
    /// Context of all that was read, including deletions; empty if the key was never written. In a
    /// `register` table it is never empty: the context of an absent key has the floor under which the key was read.
    pub context: Bytes,
    /// Number of replicas that answered.
    pub answered: u8,
    /// Whether read repair was needed because replicas differed.
    pub repaired: bool,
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

/// One item of a page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The key.
    pub key: Key,
    /// The live values, at least one.
    pub siblings: Vec<Sibling>,
    /// Context that covers these values.
    pub context: Bytes,
}

/// A page of a scan or an export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The node's hybrid time.
    pub time: HybridTime,
    /// The items, in ascending order.
    pub items: Vec<Item>,
    /// Last key of this page, to continue after; `None` on the last page.
    pub after: Option<Key>,
}

/// Why a node refused a request, or could not complete it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureCode {
    /// The client and the node use different versions of the cluster record. Ask for the record, and try again.
    WrongConfiguration,
    /// The node is overloaded. Try again after `retry_after_ms`, or ask another node.
    Overloaded,
    /// The cluster has no such table.
    UnknownTable,
    /// The request violates a rule or a limit. Every node would refuse it.
    Invalid,
    /// The node cannot serve requests at the moment: it is starting or recovering, or its clock or disk has a
    /// problem. Ask another node.
    NotServing,
    /// Too few replicas answered in time for the level.
    Unavailable,
    /// The key has the maximum number of siblings. Read it, and write with the context.
    TooManySiblings,
    /// The node speaks other protocol versions. The message names them.
    Protocol,
    /// Another change of the cluster record was decided first. Try again.
    ///
    /// For a change of a key, which was not sent before: others have written the key since the change was begun, and the
    /// key does not list these writes any more. Nothing was done. Try again with a new id.
    Conflict,
    /// The client's hybrid time is far ahead of the node's, because a node with a wrong clock has sent it. Adopt
    /// this node's time, and try again.
    TimeAhead,
    /// The client's role does not allow the request; nothing was done. The message names the roles that do.
    Forbidden,
}

/// An answer that says why a request failed, and whether it may have changed data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The reason.
    pub code: FailureCode,
    /// Whether the outcome of a write is unknown: the write may be done already, or be done later. If `false`, the
    /// write is certainly not done. Always `false` for reads.
    pub unknown: bool,
    /// Number of replicas that have answered or acknowledged.
    pub answered: u8,
    /// Number of replicas that the level requires.
    pub required: u8,
    /// When to try again, in milliseconds; 0 if it does not matter.
    pub retry_after_ms: u32,
    /// What happened and what to do, as text for people.
    pub message: String,
    /// The node's hybrid time.
    pub time: HybridTime,
}

/// Defines an enum of messages, with one variant for each kind, and its encoding in frames. Each variant has a
/// number, which is the kind in the frame's header. Used for the messages of clients and for those between nodes.
#[macro_export]
macro_rules! messages {
    ($(#[$doc:meta])* $name:ident { $($variant:ident($body:ty) = $kind:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        #[expect(missing_docs, reason = "each variant is named and documented by its body")]
        pub enum $name { $($variant($body)),+ }

        impl $name {
            /// The kind of the frame.
            pub fn kind(&self) -> u8 {
                match self { $(Self::$variant(_) => $kind),+ }
            }

            /// Appends the message as a frame.
            pub fn put(&self, request: u64, buffer: &mut ::bytes::BytesMut) {
                match self {
                    $(Self::$variant(body) => $crate::put_message(buffer, $kind, request, body)),+
                }
            }

            /// Decodes a frame.
            pub fn read(frame: &$crate::Frame) -> Result<Self, $crate::MessageError> {
                match frame.kind {
                    $($kind => $crate::decode(&frame.body).map(Self::$variant),)+
                    kind => Err($crate::MessageError::Kind(kind)),
                }
            }
        }

        $(impl From<$body> for $name {
            fn from(body: $body) -> Self { Self::$variant(body) }
        })+
    };
}

/// Appends a message's body as a frame.
pub fn put_message(buffer: &mut BytesMut, kind: u8, request: u64, body: &impl Serialize) {
    put_frame(buffer, kind, request, |writer| rmp_serde::encode::write(writer, body))
        .expect("plain data always encodes into memory");
}

/// Why a frame is not a valid message. Close the connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The kind is unknown.
    #[error("message kind {0} is unknown")]
    Kind(u8),
    /// The body cannot be decoded, or has additional bytes.
    #[error("a message does not decode: {0}")]
    Body(String),
}

/// Decodes MessagePack, and fails if bytes are left over.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, MessageError> {
    // `rmp_serde::from_read` would copy each value into a buffer first, which grows several times on the way.
    let mut input = rmp_serde::Deserializer::from_read_ref(body);
    let value =
        T::deserialize(&mut input).map_err(|error| MessageError::Body(error.to_string()))?;
    // Only at the end is there no marker, with which every value begins.
    match bool::deserialize(&mut input) {
        Err(rmp_serde::decode::Error::InvalidMarkerRead(_)) => Ok(value),
        Ok(_) | Err(_) => Err(MessageError::Body("bytes are left over".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_ends_with_its_body() {
        let sibling = Sibling {
            value: Bytes::from(vec![7; 1_000]),
            checksum: 1,
            expires: None,
            written: HybridTime(2),
        };
        let mut body = rmp_serde::to_vec(&sibling).expect("plain data");
        assert_eq!(decode(&body), Ok(sibling));
        for next in 0..=u8::MAX {
            body.push(next);
            assert!(decode::<Sibling>(&body).is_err(), "the byte {next} is left over");
            body.pop();
        }
        body.pop();
        assert!(decode::<Sibling>(&body).is_err(), "a byte is missing");
    }
}
