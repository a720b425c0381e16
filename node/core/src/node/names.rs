//! The names of nodes in the cluster record: when this node writes its own, and when an empty node may claim one.

use quoit_protocol::members::MembersChange;
use quoit_protocol::{Failure, FailureCode};

use super::NodeCore;
use crate::event::Effects;
use crate::messages::operation::not_done;
use crate::time::Now;

impl NodeCore {
    /// Lets this node write its name or host name into a record without an extension, once all members can read one.
    /// Until then, they find this node by its IP address and by their contacts.
    pub(super) fn offer_names(&mut self, now: Now, effects: &mut Effects) {
        if self.cluster.config.names.is_empty() || !self.shard().is_first() || self.has_extension()
        {
            return;
        }
        let may_extend = self.extension_refusal("names", "name").is_none();
        self.cluster.consensus.set_may_extend(may_extend, now.instant, effects);
        self.on_record_events(now, effects);
    }

    /// The reason to refuse the claim of a name. `None` if the claim may be proposed, or if the change is no claim.
    pub(super) fn claim_refusal(&self, change: &MembersChange) -> Option<Failure> {
        let MembersChange::Claim(applicant) = change else { return None };
        let is_running =
            |node: &_| *node == self.cluster.config.node || self.cluster.liveness.is_up(*node);
        let Some(node) = self.record()?.living_member(&applicant.name).filter(is_running) else {
            return self.extension_refusal("names of nodes", "name of a node");
        };
        let reason = format!(
            "the member {} ({node}) is running: stop it if this node is to take its place, or give this node another \
             [node] name",
            applicant.name
        );
        Some(not_done(FailureCode::Invalid, reason))
    }
}
