//! The access rules of the cluster record, as the event loop passes them to the HTTP server.
//!
//! HTTP reaches the cluster through other members, so it can serve while its own node still starts. But such a node may
//! have missed any number of revocations. So HTTP knows no rules until the node has caught up, unless the node's record
//! has never had any.

use std::sync::Arc;

use quoit_revocation::RevokedSerials;
use quoit_ring::ClusterRecord;
use quoit_ring::access::{Access, Revocation};
use tokio::sync::watch;

/// The rules in force. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct RecordedRules {
    /// `None` while the rules are unknown.
    rules: watch::Sender<Option<Arc<Access>>>,
    revoked: RevokedSerials,
}

impl RecordedRules {
    /// The rules; `None` while they are unknown.
    pub(crate) fn get(&self) -> Option<Arc<Access>> {
        self.rules.borrow().clone()
    }

    pub(crate) fn are_known(&self) -> bool {
        self.rules.borrow().is_some()
    }

    /// The revoked certificates of the latest record, even if that may be outdated.
    pub(crate) fn revoked(&self) -> &RevokedSerials {
        &self.revoked
    }

    /// Takes the rules of the node's record. Returns whether a further certificate is revoked.
    pub(crate) fn follow(&self, record: &ClusterRecord, has_caught_up: bool) -> bool {
        let rules = record.access();
        let has_revoked = self.revoked.replace(rules.revoked.iter().map(Revocation::certificate));
        if has_caught_up || record.extension.is_none() || self.are_known() {
            self.rules.send_replace(Some(Arc::new(rules.clone())));
        }
        has_revoked
    }
}
