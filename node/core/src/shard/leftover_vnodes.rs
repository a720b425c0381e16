//! The virtual nodes of which this node holds data without having a seat there. [`crate::membership`] finds them. Settled
//! time, the scrub and the cleanup must respect them.

use std::collections::BTreeSet;

use quoit_ring::VnodeIndex;

/// The state of this node's leftovers, at the last look at the moves.
#[derive(Debug, Default)]
pub(crate) struct LeftoverVnodes {
    /// Whether the present owners may lack some data of virtual nodes in which this node has no seat any more. Also
    /// `true` while this node still searches for such data.
    pub(crate) has_any: bool,
    /// Whether this node still searches for such data, so that `unsent` may be incomplete.
    pub(crate) is_searching: bool,
    /// Virtual nodes without a seat in which this node has found keys that the present owners may lack.
    pub(crate) unsent: BTreeSet<VnodeIndex>,
    /// Virtual nodes whose keys the cleanup removes: this node has handed them over, or they belong to another shard. Its
    /// store distrusts them.
    pub(crate) to_delete: BTreeSet<VnodeIndex>,
}
