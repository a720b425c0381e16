//! Why a copy cannot be completed, and what an operator can do about it.
//!
//! The texts contain no numbers of virtual nodes, so that `quoit status` shows a reason once for all nodes that have it.

use quoit_ring::NodeId;

/// A reason why a refill or a plan cannot go on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// This node's disk has too little room for further copies.
    FreeDisk,
    /// Too few owners are alive to complete a copy.
    AcceptedLoss,
    /// The same, but this dead owner is connected again.
    Returned(NodeId),
    /// No majority of the voters is connected.
    Voters,
    /// This member is needed, and cannot be reached.
    Member(NodeId),
    /// The record is to note a loss, and this member may not be able to read that.
    Upgrade(NodeId),
    /// This owner distrusts its data. It may be this node.
    Refill(NodeId),
    /// This owner has a higher floor, which this node cannot promise.
    Floor(NodeId),
    /// Transfers with this owner end, but some keys stay different.
    Keys(NodeId),
    /// Transfers with this owner fail, for this reason.
    Transfers(NodeId, String),
    /// This node is to leave, but has not handed over the writes that it holds for others.
    HeldWrites,
    /// This node cannot relabel the keys of a table whose N changes, for this reason.
    Relabelling(String),
}

impl Reason {
    /// The reason and its remedy, as the words that follow "waits". `own` is this node.
    pub(crate) fn text(&self, own: NodeId) -> String {
        let accept = |node: NodeId| format!("`quoit repair accept-loss --node {node} --all`");
        match self {
            Self::FreeDisk => "for disk space: less than 10 % of this node's disk is free, so it copies and rewrites no \
                               more data; free some space, or run `quoit cancel`"
                .to_owned(),
            Self::AcceptedLoss => format!(
                "for an operator: too few replicas are left of some virtual nodes; run {} to give up what only the \
                 removed members had",
                accept(own)
            ),
            Self::Returned(node) => format!(
                "for an operator: {node} was removed, but is running again, and may have the only copy of some data; \
                 run `quoit cancel` to keep it, or {} to give this data up",
                accept(own)
            ),
            Self::Voters => "for a majority of the voters, which this node cannot reach: start them; if their data is \
                             lost for good, see `quoit recover --help`"
                .to_owned(),
            Self::Member(node) => format!(
                "for {node}, which this node needs and cannot reach: start {node}, or check the network; if it never \
                 comes back, run `quoit remove {node}`"
            ),
            Self::Upgrade(node) => format!(
                "until {node} runs this version, which the cluster record needs to note a loss: upgrade and start {node}"
            ),
            Self::Refill(node) => format!(
                "until {node} is refilled, which has lost data: start the replicas that are down; if they are lost for \
                 good, run {}",
                accept(*node)
            ),
            Self::Floor(node) => format!(
                "until this node's clock has reached the time up to which {node} has removed deleted data: check the \
                 clocks of both"
            ),
            Self::Keys(node) => format!(
                "for keys that this node and {node} cannot make equal, because they are damaged or need a majority of \
                 their replicas: start the replicas that are down, and see `quoit scrub status`; if that does not help, \
                 run {} and {} to go on with what is left",
                accept(*node),
                accept(own)
            ),
            Self::Transfers(node, reason) => format!(
                "for transfers between this node and {node}, which fail ({reason}): check the disks and the logs of \
                 both, or run `quoit cancel`"
            ),
            Self::HeldWrites => "until this node has handed over the writes that it holds for others: start the members \
                                 that are down, and see `quoit hints`"
                .to_owned(),
            Self::Relabelling(reason) => format!(
                "until this node has rewritten the keys of a table whose N changes, which fails ({reason}): check its \
                 disk, and see `quoit scrub status`"
            ),
        }
    }
}
