//! The gate of an upgrade: what this release has added waits while a member may run the previous one (`internals/compatibility.md`).
//!
//! A new cluster of new nodes is [upgraded](quoit_ring::ClusterRecord::is_upgraded) from its first record on. Any other cluster passes the
//! gate with the first use of a new feature. Until then, members can go back to the previous release.

use quoit_protocol::{Failure, FailureCode};
use quoit_ring::NodeId;

use super::NodeCore;
use crate::cluster::Cluster;
use crate::messages::operation::not_done;

impl Cluster {
    /// A member that ran the previous release when it was last connected. This is enough for what is not stored in the record.
    pub(crate) fn of_previous_release(&self) -> Option<NodeId> {
        self.liveness.of_previous_release().find(|node| self.is_member(*node))
    }

    /// Whether there is [such a member](Self::of_previous_release).
    pub(crate) fn has_previous_release(&self) -> bool {
        self.of_previous_release().is_some()
    }

    /// A member for which the upgrade of the record must wait. One of the previous release could follow no later record, and the release
    /// of one that is away is unknown.
    pub(crate) fn not_upgraded(&self) -> Option<NodeId> {
        let record = self.consensus.current().filter(|record| !record.is_upgraded())?;
        let is_upgraded =
            |node| self.liveness.is_connected(node) && !self.liveness.is_previous(node);
        self.consensus
            .members()
            .find(|it| *it != self.own() && !record.is_dead(*it) && !is_upgraded(*it))
    }
}

impl NodeCore {
    /// Why the record must not be upgraded yet. The texts name the feature, in the plural and in the singular.
    pub(super) fn upgrade_refusal(&self, things: &str, thing: &str) -> Option<Failure> {
        let node = self.cluster.not_upgraded()?;
        Some(if self.cluster.liveness.is_connected(node) {
            let reason = format!(
                "{node} runs an older version, which cannot read {things} in the cluster record: upgrade it first"
            );
            not_done(FailureCode::Invalid, reason)
        } else {
            let reason = format!(
                "{node} cannot be reached, and the first {thing} in the cluster record needs all members: start \
                 {node}, or remove it"
            );
            not_done(FailureCode::Unavailable, reason)
        })
    }
}
