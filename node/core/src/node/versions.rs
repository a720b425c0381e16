//! Which features the members' versions allow.
//!
//! A new cluster has the [version](quoit_ring::ClusterRecord::version) of its founders, and with it all their features. An upgraded
//! cluster gets a later version with the first use of one of its features. Until then, members can go back to their former release.

use quoit_protocol::{Failure, FailureCode};
use quoit_ring::{NodeId, ShardCount};

use super::NodeCore;
use crate::messages::handshake::EXTENSION_SINCE;
use crate::messages::operation::not_done;
use crate::time::Now;

/// How long a founder waits for the other members, in milliseconds. An older member that starts later must be upgraded.
const FOUNDERS_WAIT_MS: u64 = 3_000;

impl NodeCore {
    /// Lets a new cluster begin with the configured version and shards, unless a member is known to be too old for them.
    pub(super) fn plan_first_record(&mut self, now: Now) {
        if self.record().is_some() {
            return;
        }
        let cluster = &self.cluster;
        let config = &cluster.config;
        let shards = if cluster.has_none_before(EXTENSION_SINCE) {
            config.first_shards
        } else {
            ShardCount::ONE
        };
        let waits = config.first_version > 0
            && cluster.misses_member()
            && now.instant.ms_since(cluster.process.started) < FOUNDERS_WAIT_MS;
        let version = (0..=config.first_version).rfind(|it| cluster.has_none_before(*it));
        self.cluster.consensus.first_shards = shards;
        self.cluster.consensus.first_version = version.filter(|_| !waits);
    }

    /// [`Self::feature_refusal`] for what needs the record's extension.
    pub(super) fn extension_refusal(&self, things: &str, thing: &str) -> Option<Failure> {
        self.feature_refusal(EXTENSION_SINCE, things, thing)
    }

    /// Why the record must not get a version yet. An older member could follow no later record, and the version of a member that is
    /// away is unknown. The texts name the feature, in the plural and in the singular.
    pub(super) fn feature_refusal(
        &self,
        version: u16,
        things: &str,
        thing: &str,
    ) -> Option<Failure> {
        let record = self.record().filter(|record| record.version() < version)?;
        let liveness = &self.cluster.liveness;
        let is_upgraded = |node: NodeId| {
            node == self.cluster.config.node
                || (liveness.is_connected(node) && liveness.speaks(node, version))
        };
        let mut members = self.cluster.consensus.members();
        let node = members.find(|node| !record.is_dead(*node) && !is_upgraded(*node))?;
        Some(if liveness.is_connected(node) {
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
