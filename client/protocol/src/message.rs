//! What many messages have in common, and the encoding of all messages. `client_message` lists all of them.
//!
//! Messages are MessagePack arrays, without the names of their fields. So fields are only ever added at the end,
//! with a default. The kind of a message is in the frame's header, not in its body.

mod reader;

use bytes::{Bytes, BytesMut};
use quoit_ring::{ConfigurationNumber, HybridTime, Level, TableId, VnodeIndex};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

use crate::frame::put_frame;
use crate::trace::TraceId;

/// The common fields of all requests for keys.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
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
    #[serde(default)]
    pub trace: Option<TraceId>,
    /// Whether the quota of the table does not apply, as for cleaning and rebuilds. Nodes believe only administrators of the whole
    /// cluster. A write of any client with this flag may exceed the limit of siblings, as the copy of a key must. Nodes from before
    /// quotas cannot decode the flag.
    #[serde(default)]
    pub is_exempt: bool,
}

/// Leaves out the last fields while they have their defaults.
impl Serialize for Head {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { table, vnode, configuration, time, deadline_ms, level, trace, is_exempt } = self;
        match (trace, is_exempt) {
            (None, false) => {
                (table, vnode, configuration, time, deadline_ms, level).serialize(serializer)
            }
            (_, false) => {
                (table, vnode, configuration, time, deadline_ms, level, trace).serialize(serializer)
            }
            (_, true) => (table, vnode, configuration, time, deadline_ms, level, trace, true)
                .serialize(serializer),
        }
    }
}

impl Head {
    /// A head for a client's session, which fills in all but the table.
    pub fn of(table: TableId) -> Self {
        Self {
            table,
            vnode: VnodeIndex(0),
            configuration: ConfigurationNumber(0),
            time: HybridTime::ZERO,
            deadline_ms: 0,
            level: None,
            trace: None,
            is_exempt: false,
        }
    }
}

/// A key. The partition key determines the replicas, and items with the same partition key are ordered by sort key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    /// Partition key.
    pub partition: Bytes,
    /// Sort key; often empty.
    pub sort: Bytes,
}

impl Key {
    /// Length of the partition key and the sort key together.
    pub fn size_bytes(&self) -> usize {
        self.partition.len() + self.sort.len()
    }
}

/// Why a node refused a request, or could not complete it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureCode {
    /// The client and the node use different versions of the cluster record. Ask for the record, and try again.
    WrongConfiguration,
    /// The node is overloaded. Try again after `retry_after_ms`, or ask another node. A table that exceeds its quota is refused
    /// with this code too: see [`Exceeded`](crate::quota::Exceeded).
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

/// The body of one kind of the messages `M`.
pub trait Body<M>: Sized {
    /// The kind in the frame's header.
    const KIND: u8;

    /// The body of a message; `None` if the message has another kind.
    fn of_message(message: M) -> Option<Self>;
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
            /// The kinds of all these messages.
            pub const KINDS: &[u8] = &[$($kind),+];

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

        $(impl $crate::Body<$name> for $body {
            const KIND: u8 = $kind;

            fn of_message(message: $name) -> Option<Self> {
                if let $name::$variant(body) = message { Some(body) } else { None }
            }
        })+
    };
}

/// Appends a message's body as a frame.
pub fn put_message(buffer: &mut BytesMut, kind: u8, request: u64, body: &impl Serialize) {
    put_frame(buffer, kind, request, |writer| {
        rmp_serde::encode::write(&mut Roomy(writer.get_mut()), body)
    })
    .expect("plain data always encodes into memory");
}

/// A buffer that leaves room whenever it grows. Otherwise the fields behind a large value would make it grow again, and move the value.
struct Roomy<'a>(&'a mut BytesMut);

impl std::io::Write for Roomy<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if bytes.len() > self.0.capacity() - self.0.len() {
            self.0.reserve(bytes.len() + bytes.len() / 64);
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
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
    let mut reader = reader::Reader::new(body);
    match T::deserialize(&mut reader) {
        Ok(value) if reader.rest.is_empty() => Ok(value),
        Ok(_) => Err(MessageError::Body("bytes are left over".into())),
        Err(error) => Err(MessageError::Body(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sibling;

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
