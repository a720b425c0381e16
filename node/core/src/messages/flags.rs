//! The messages about the flag that a replica has for a key of a `latest` or `siblings` table.

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_protocol::Sibling;
use quoit_ring::{HybridTime, TableId};
use quoit_storage::version::SiblingSet;
use serde::{Deserialize, Serialize};

/// What an event says about its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    /// The dots of the key's set, encoded as a set of tombstones.
    pub dots: Bytes,
    /// The time up to which expiries are published.
    pub at: HybridTime,
}

/// Asks a replica about the flag of a key. Answered by [`FlagAnswer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskFlag {
    /// The table.
    pub table: TableId,
    /// The key.
    pub key: Key,
    /// What the replica is to do.
    pub action: FlagAction,
}

/// What a replica is to do with a flag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlagAction {
    /// Return it.
    Read,
    /// Clear it, as far as this event covers the key's set.
    Clear(Published),
    /// Set it, if a value of the key expires after the feed has begun.
    AwaitExpiry,
}

/// The answer to [`AskFlag`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlagAnswer {
    /// The answer to [`FlagAction::Read`].
    Read(ReplicaFlag),
    /// The action is done, and the key has this flag now.
    Changed(Option<WireFlag>),
    /// The replica cannot do it now, or does not know the whole key.
    Refused,
}

/// What a replica knows about the events of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaFlag {
    /// The dots of the key's set, encoded as a set of tombstones.
    pub dots: Bytes,
    /// The flag.
    pub flag: Option<WireFlag>,
    /// The floor of the key's virtual node. Changes up to it get no flag.
    pub floor: HybridTime,
    /// Whether the feed is active at this replica. Otherwise a missing flag says nothing.
    pub is_active: bool,
}

/// A [`Flag`](quoit_storage::stored::Flag) as messages carry it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireFlag {
    /// The due time.
    pub due: HybridTime,
    /// Whether the set may have a change that is not published. Otherwise a value expires at the due time.
    pub is_changed: bool,
}

impl WireFlag {
    /// Whether the key needs an event at this time.
    pub(crate) fn needs_event(self, at: HybridTime) -> bool {
        self.is_changed || self.due <= at
    }
}

/// The result of a read of a key. A majority of the primaries holds the set.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct KeyState {
    /// The set; its values are not needed.
    pub(crate) set: SiblingSet,
    /// The values that are live at the time `at`, as far as they fit into an answer.
    pub(crate) siblings: Vec<Sibling>,
    pub(crate) at: HybridTime,
}
