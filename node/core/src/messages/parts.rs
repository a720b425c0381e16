//! What several messages between nodes contain: keys, sibling sets with their out-of-line values, and refusals.

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_protocol::frame::BODY_BYTES_MAX;
use quoit_ring::HybridTime;
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{Actor, Dot, OutOfLineValue};
use serde::{Deserialize, Serialize};

/// Maximum size in bytes of a sibling set and its values in one message, which must also have room for the key
/// and a context. Larger sets are sent in several messages (see `coordinator::portion`).
pub const SET_BYTES_MAX: usize = BODY_BYTES_MAX - (512 << 10);

/// An out-of-line value: time and actor of its dot, and its bytes.
pub type WireValue = (HybridTime, u64, Bytes);

/// An encoded set, and its out-of-line values if the request asked for them.
pub type WireSet = (Bytes, Vec<WireValue>);

/// How much of a key a replica is to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "Option<bool>", into = "Option<bool>")]
pub enum Detail {
    /// The set, which the replica may [abridge](quoit_storage::codec::abridge).
    Abridged,
    /// The set.
    Set,
    /// The set and its out-of-line values.
    Values,
}

impl From<Option<bool>> for Detail {
    fn from(with_values: Option<bool>) -> Self {
        match with_values {
            None => Self::Abridged,
            Some(false) => Self::Set,
            Some(true) => Self::Values,
        }
    }
}

impl From<Detail> for Option<bool> {
    fn from(detail: Detail) -> Self {
        (detail != Detail::Abridged).then_some(detail == Detail::Values)
    }
}

/// Converts out-of-line values to the form in which messages carry them.
pub fn wire_values(values: impl IntoIterator<Item = OutOfLineValue>) -> Vec<WireValue> {
    values.into_iter().map(|value| (value.dot.time, value.dot.actor.0, value.bytes)).collect()
}

/// Converts the out-of-line values of a message to the form in which the store takes them.
pub fn out_of_line_values(values: impl IntoIterator<Item = WireValue>) -> Vec<OutOfLineValue> {
    let value =
        |(time, actor, bytes)| OutOfLineValue { dot: Dot { time, actor: Actor(actor) }, bytes };
    values.into_iter().map(value).collect()
}

/// One row of a page: the stored bytes of the key, and its set; `None` if the key is incomplete on the replica.
pub type WireRow = (Bytes, Option<WireSet>);

/// The reason why a replica refused a coordinator's request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The replica has another configuration number for the virtual node.
    WrongConfiguration,
    /// The replica does not know the table.
    UnknownTable,
    /// A dot in the request is too old, and the request has changed nothing. Only a dot above this time can succeed.
    ///
    /// - In `latest` and `register` tables: the replica holds a greater dot.
    /// - In `register` tables: the replica has promised or accepted a ballot that rules out the one of the request, or
    ///   may have done so before it was restarted.
    /// - In all tables: the dot is not above the replica's floor, so the replica would take it for deleted.
    Older(HybridTime),
    /// The key may have lost writes on this replica, so the replica does not count for it. A promise was made all the
    /// same, and a state that was to be accepted is stored.
    ///
    /// In `register` tables also the answer to a merge that a promise forbids: the replica has promised to accept only
    /// greater ballots, and has not stored the state.
    Unreadable,
    /// The replica lacks an out-of-line value of the set. The coordinator must send the set with all values.
    Lacks,
    /// The queues of the replica are full.
    Overloaded,
    /// The disk of the replica is full, has failed, or is too slow.
    Storage(String),
    /// The request is invalid.
    Invalid,
    /// The replica does not know yet whether its disk has lost data.
    Recovering,
    /// The replica is the learner of a joint configuration, and does not have all data yet. Only for reads. Such an
    /// answer counts in the new list of replicas, because it shows that the replica follows the configuration.
    Learning,
}

/// A stored key in the form that clients and messages use: without its token and its table.
pub(crate) fn client_key(key: &StoredKey) -> Key {
    Key { partition: key.partition(), sort: key.sort() }
}
