//! The names of nodes in the cluster record: when an empty node may claim one.

use quoit_protocol::members::MembersChange;
use quoit_protocol::{Failure, FailureCode};

use super::NodeCore;
use crate::messages::operation::not_done;

impl NodeCore {
    /// The reason to refuse the claim of a name. `None` if the claim may be proposed, or if the change is no claim.
    pub(super) fn claim_refusal(&self, change: &MembersChange) -> Option<Failure> {
        let MembersChange::Claim(applicant) = change else { return None };
        let is_running =
            |node: &_| *node == self.cluster.config.node || self.cluster.liveness.is_up(*node);
        let node = self.record()?.living_member(&applicant.name).filter(is_running)?;
        let reason = format!(
            "the member {} ({node}) is running: stop it if this node is to take its place, or give this node another \
             [node] name",
            applicant.name
        );
        Some(not_done(FailureCode::Invalid, reason))
    }
}
