//! The state of the exchanges in which a node and a peer compare their replicas.

use quoit_ring::{HybridTime, NodeId};
use serde::{Deserialize, Serialize};

/// The exchanges with one peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExchangeStatus {
    /// The peer.
    pub peer: NodeId,
    /// When the last exchange ended; 0 if there was none.
    pub ended: HybridTime,
    /// Why the last exchange failed, if it did.
    pub failure: Option<String>,
    /// The running exchange, if there is one.
    pub running: Option<RunningExchange>,
}

/// A running exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningExchange {
    /// When the exchange began.
    pub began: HybridTime,
    /// Number of virtual nodes to compare, counted once for each placement.
    pub vnodes: u32,
    /// Number of these that are not compared yet.
    pub left: u32,
    /// Number of keys that were transferred, in both directions.
    pub keys: u64,
    /// Size of the transferred keys.
    pub bytes: u64,
}
