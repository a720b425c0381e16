//! Nodes that lag behind the cluster record, or that would after its next change.
//!
//! A node follows a record only once it has saved it, and replicas refuse the requests of other records. So a node with a slow disk can
//! coordinate nothing for seconds after each change. Such a node is **left behind**, and the others coordinate in its place.

use std::collections::VecDeque;

use quoit_protocol::{Failure, FailureCode};
use quoit_ring::{Epoch, NodeId};

use super::Cluster;
use super::quorum::Tally;
use crate::messages::operation::{Routing, not_done};
use crate::time::Instant;

/// How long a node may take to follow a record that another one follows. To pass over it sooner would take keys from their
/// coordinators at each change.
const LAG_MS_MAX: u64 = 250;

/// The latest epochs that any node is known to follow, each with the time since when. They ascend, and only the first one may be old.
#[derive(Debug, Default)]
pub(crate) struct Epochs(VecDeque<(Epoch, Instant)>);

impl Epochs {
    /// Notes that this node or a peer follows an epoch.
    pub(crate) fn note(&mut self, epoch: Epoch, now: Instant) {
        if self.0.back().is_none_or(|(latest, _)| *latest < epoch) {
            self.0.push_back((epoch, now));
        }
        while self.0.get(1).is_some_and(|(_, since)| now.ms_since(*since) >= LAG_MS_MAX) {
            self.0.pop_front();
        }
    }

    /// The latest epoch that some node has followed for at least [`LAG_MS_MAX`]. A node with an earlier one lags.
    fn due(&self, now: Instant) -> Epoch {
        let old = self.0.iter().rev().find(|(_, since)| now.ms_since(*since) >= LAG_MS_MAX);
        old.map_or(Epoch(0), |(epoch, _)| *epoch)
    }
}

impl Cluster {
    /// Whether a node lags, and a majority of these replicas has gone on without it. If all nodes are slow, none is left behind.
    pub(crate) fn is_left_behind(
        &self,
        node: NodeId,
        replicas: impl Iterator<Item = NodeId>,
        now: Instant,
    ) -> bool {
        let epoch_of =
            |it| if it == self.own() { self.consensus.epoch() } else { self.liveness.epoch(it) };
        let epoch = epoch_of(node);
        // A peer that has just connected has announced no epoch yet.
        if epoch == Epoch(0) || epoch >= self.epochs.due(now) {
            return false;
        }
        is_majority(replicas, |it| epoch_of(it) > epoch)
    }

    /// Whether most members have left this node behind.
    pub(crate) fn lags(&self, now: Instant) -> bool {
        self.is_left_behind(self.own(), self.consensus.members(), now)
    }

    /// Whether a node is slow in any way, and a majority of these replicas can be reached and is not.
    pub(crate) fn is_slower_than_most(
        &self,
        node: NodeId,
        replicas: impl Iterator<Item = NodeId>,
    ) -> bool {
        let is_slow = |it| {
            if it == self.own() { self.process.is_slow() } else { self.liveness.is_slow(it) }
        };
        is_slow(node) && is_majority(replicas, |it| self.is_reachable(it) && !is_slow(it))
    }

    /// The failure for a write, if another replica follows a record that changes the key's owners, and this node is still saving it. That
    /// may take seconds, and no other node could finish a write that this one has begun.
    pub(crate) fn outdated_owners_refusal(
        &self,
        routing: Routing,
        tally: &Tally,
    ) -> Option<Failure> {
        let decided = self.consensus.newest()?;
        let is_outdated = decided.configuration(routing.vnode) != routing.configuration
            && tally.old_list().any(|it| self.liveness.epoch(it) > self.consensus.epoch());
        let reason =
            "the owners of the key are changing, and this node does not follow yet: ask another";
        is_outdated.then(|| not_done(FailureCode::WrongConfiguration, reason))
    }

    /// The failure for what this node cannot do, if these replicas have left it behind.
    pub(crate) fn lag_refusal(
        &self,
        replicas: impl Iterator<Item = NodeId>,
        now: Instant,
    ) -> Option<Failure> {
        self.is_left_behind(self.own(), replicas, now).then(|| {
            not_done(
                FailureCode::NotServing,
                "this node does not follow the latest cluster record yet: ask another",
            )
        })
    }
}

fn is_majority(nodes: impl Iterator<Item = NodeId>, counts: impl Fn(NodeId) -> bool) -> bool {
    nodes.map(|node| if counts(node) { 1 } else { -1 }).sum::<i32>() > 0
}
