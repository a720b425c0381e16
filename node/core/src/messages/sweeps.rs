//! The messages with which a sweep asks the members.

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_ring::tracking::Sweep;
use quoit_ring::{ConfigurationNumber, Epoch, TableId, VnodeIndex};
use serde::{Deserialize, Serialize};

use super::tasks::WireDot;

/// A question of a sweep. Answered by [`SweepAnswer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SweepQuestion {
    /// Follow this version of the record or a later one, and finish all writes that were admitted under earlier ones. The table is
    /// that of the sweep.
    Fence(Epoch, TableId),
    /// List keys.
    List(KeyRange),
}

/// The keys of a table in some virtual nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    /// The table.
    pub table: TableId,
    /// The sweep, which decides the keys that need a round.
    pub sweep: Sweep,
    /// The epoch in which the sweep began. The replica must follow this one or a later one.
    pub began: Epoch,
    /// The virtual nodes, ascending, each with the configuration number that the replica must have.
    pub vnodes: Vec<(VnodeIndex, ConfigurationNumber)>,
    /// Stored bytes of the first key (included).
    pub from: Bytes,
    /// The virtual nodes of which this replica sends the [entries](ListedKey::entries), ascending.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entries_of: Vec<VnodeIndex>,
}

/// The answer to a [`SweepQuestion`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SweepAnswer {
    /// The earlier writes are durable.
    Fenced {
        /// The virtual nodes of which the member has keys that the present owners may lack.
        leftovers: Vec<VnodeIndex>,
    },
    /// The first keys of the range.
    Listed {
        /// The keys.
        list: KeyList,
        /// The share of the replica's time that background work may take, in percent.
        share_percent: u8,
    },
    /// The member cannot answer now.
    Refused(Obstacle),
}

/// The first keys of a [`KeyRange`] at one replica.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeyList {
    /// The keys, ascending.
    pub keys: Vec<ListedKey>,
    /// Stored bytes at which the list ends (excluded); `None` if it has the whole range.
    pub until: Option<Bytes>,
}

/// What a replica holds under a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedKey {
    /// Stored bytes of the key.
    pub key: Bytes,
    /// The ballot of the state; `None` if the key is damaged or incomplete.
    pub ballot: Option<WireDot>,
    /// Whether the state needs a round for this sweep even if all replicas hold it.
    pub needs_round: bool,
    /// The indexes of this sweep for which the value is too long.
    pub omitted_from: Vec<TableId>,
    /// The entries of global indexes, each with its key and value, if the state needs its round for nothing else.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<(TableId, Key, Bytes)>,
}

/// Why a member cannot answer a [`SweepQuestion`] now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// The member follows another version of the record.
    OtherRecord,
    /// The member is starting, or data of the range is lost or damaged there.
    Untrusted,
    /// The member is searching for data that it has to hand over, or holds writes as a fallback.
    Leftovers,
    /// The feed of a `latest` or `siblings` table is draining, and the replica has changes that are not published.
    Flags,
    /// The member's disk is overloaded or has failed.
    Disk,
}
