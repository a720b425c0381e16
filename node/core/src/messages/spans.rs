//! The question in which virtual nodes a replica has no keys of a table.

use std::ops::Range;

use quoit_ring::{Epoch, HybridTime};
use serde::{Deserialize, Serialize};

use super::peer::{PeerHead, Refusal};

/// Asks a replica about a run of virtual nodes. Answered by [`EmptyVnodesAnswer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerEmptyVnodes {
    /// Common fields, with the first virtual node.
    pub head: PeerHead,
    /// Version of the coordinator's record, which stands for the configuration numbers of all virtual nodes.
    pub epoch: Epoch,
    /// The virtual node at which the run ends (excluded).
    pub end: u32,
}

/// The answer to [`PeerEmptyVnodes`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmptyVnodesAnswer {
    /// The replica's hybrid time.
    pub time: HybridTime,
    /// Ascending runs of virtual nodes for which the replica would answer with an empty page.
    pub empty: Result<Vec<Range<u32>>, Refusal>,
}
