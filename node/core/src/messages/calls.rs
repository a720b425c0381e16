//! The messages about receipts and fences (`internals/items.md`).

use quoit_ring::{Epoch, HybridTime, NodeId, VnodeIndex};
use serde::{Deserialize, Serialize};

use super::parts::WireSet;
use super::tasks::WireDot;

/// What a request for a promise asks about one call. The answer names the call's fence in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskedCall {
    /// The name of the call.
    pub call: u64,
    /// The attempt for which the replica stores a fence.
    pub fence: Option<u64>,
    /// Whether the answer has the receipts.
    pub wants_receipts: bool,
}

/// What a replica knows about one call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownCall {
    /// The name of the call.
    pub call: u64,
    /// The greatest attempt with a fence.
    pub fence: Option<u64>,
    /// See [`quoit_storage::version::Receipt::ballot`].
    pub receipts: Vec<Option<WireDot>>,
    /// Whether no receipt can be missing.
    pub is_complete: bool,
}

/// What a promise says about calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recollection {
    /// The virtual node of the key.
    pub vnode: VnodeIndex,
    /// The calls that were asked for.
    pub calls: Vec<KnownCall>,
    /// With a new fence: the ballots up to which replicas may skip promises without knowing it, as far as this replica is the reason.
    pub permits: Vec<(NodeId, HybridTime)>,
}

/// The answer to a [`PeerPromise`](super::peer::PeerPromise) with calls, unless it is a refusal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recalled {
    /// The replica's hybrid time.
    pub time: HybridTime,
    /// The state.
    pub found: WireSet,
    /// The floor of the virtual node.
    pub floor: HybridTime,
    /// The calls.
    pub recollection: Recollection,
}

/// A place in the order in which a node has learnt of fences. The default is the beginning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FenceCursor {
    /// Names the start of the node.
    pub run: u64,
    /// Number of earlier fences.
    pub count: u64,
}

/// Asks for the fences of the virtual nodes that the sender has or gets. A node with an earlier record does not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskFences {
    /// The sender's record.
    pub epoch: Epoch,
    /// The sender's hybrid time.
    pub time: HybridTime,
    /// Where the report begins.
    pub from: FenceCursor,
}

/// The answer to [`AskFences`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceReport {
    /// The sender's record.
    pub epoch: Epoch,
    /// As in the question.
    pub from: FenceCursor,
    /// Where the next report begins.
    pub next: FenceCursor,
    /// For each fence: the call, the attempt, the virtual node, and the age in seconds.
    pub fences: Vec<(u64, u64, VnodeIndex, u64)>,
    /// The ballot up to which the receiver may rely on this report; `None` if more fences follow.
    pub permit: Option<HybridTime>,
}
