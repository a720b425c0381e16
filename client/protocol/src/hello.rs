//! The first messages on a connection: a client and a node agree on a protocol version, and the client learns the
//! cluster record and the limits.

use quoit_ring::{ClusterId, HybridTime, NodeId};
use serde::{Deserialize, Serialize};

use crate::facts::{Describe, Facts, Needs, Repeat, Target};
use crate::record::SharedRecord;
use crate::rights::Need;
use crate::version::{PROTOCOL_VERSION, PROTOCOL_VERSION_MIN};

/// The first message of a client on a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The oldest protocol version that the client speaks.
    pub version_min: u16,
    /// The newest protocol version that the client speaks.
    pub version_max: u16,
    /// The cluster that the client wants to reach, if it knows its id.
    pub cluster: Option<ClusterId>,
    /// Name of the client, for the node's logs. At most 64 bytes are kept.
    pub client: String,
}

impl Hello {
    /// Why a node of this release cannot talk to the client, and what to do; `None` if they have a protocol in common.
    pub fn mismatch(&self) -> Option<String> {
        let Self { version_min, version_max, .. } = *self;
        (version_min > PROTOCOL_VERSION || version_max < PROTOCOL_VERSION_MIN).then(|| {
            format!(
                "this node speaks client protocol {PROTOCOL_VERSION_MIN} to {PROTOCOL_VERSION}, the client {version_min} to \
                 {version_max}: use the command or the library of this node's version"
            )
        })
    }
}

impl Describe for Hello {
    type Answer = Box<Welcome>;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Node,
            needs: Needs::Other(Need::Connect),
            repeat: Repeat::Never,
            is_write: false,
            label: None,
            audit: None,
        }
    }
}

/// The node's answer to [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The protocol version of this connection.
    pub version: u16,
    /// The node that answers.
    pub node: NodeId,
    /// The cluster record; `None` while the node has none.
    pub record: Option<SharedRecord>,
    /// The node's hybrid time.
    pub time: HybridTime,
    /// The node's limits.
    pub limits: Limits,
    /// The UDP ports of the node's shards 1, 2, ...; empty if the node has one shard. Every port accepts every request, but the port
    /// of the request's shard saves a step inside the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shard_ports: Vec<u16>,
}

/// Limits on the size and the number of values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Maximum length of a partition key and its sort key together.
    pub key_bytes_max: u32,
    /// Maximum length of a value.
    pub value_bytes_max: u32,
    /// Maximum number of siblings of a key. Only coordinators of writes enforce it.
    pub siblings_max: u16,
    /// Maximum size of all siblings of a key together.
    pub set_bytes_max: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            key_bytes_max: 4 << 10,
            value_bytes_max: 4 << 20,
            siblings_max: 32,
            set_bytes_max: 16 << 20,
        }
    }
}
