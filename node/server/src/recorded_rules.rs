//! The access rules of the cluster record, for the event loop and the HTTP server.
//!
//! A starting node could serve clients through other members. But it may have missed any number of revocations. So the
//! rules count as unknown until the node has caught up, unless the node's record has none.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quoit_core::operation::not_done;
use quoit_protocol::facts::Needs;
use quoit_protocol::members::MembersChange;
use quoit_protocol::rights::Need;
use quoit_protocol::snapshot::SnapshotAction;
use quoit_protocol::{ClientRequest, Failure, FailureCode};
use quoit_revocation::RevokedSerials;
use quoit_ring::ClusterRecord;
use quoit_ring::access::{Access, Revocation};
use tokio::sync::watch;

/// Why a request is put off while the rules are unknown.
pub const RULES_UNKNOWN: &str =
    "this node is starting, and does not know the cluster's access rules yet: ask another node";

/// The rules in force. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct RecordedRules {
    /// `None` while the rules are unknown.
    rules: watch::Sender<Option<Arc<Access>>>,
    /// Whether `rules` has a value. Each request asks, and should not take a lock for that.
    are_known: Arc<AtomicBool>,
    revoked: RevokedSerials,
}

impl RecordedRules {
    /// The rules; `None` while they are unknown.
    pub fn get(&self) -> Option<Arc<Access>> {
        self.rules.borrow().clone()
    }

    pub(crate) fn are_known(&self) -> bool {
        self.are_known.load(Ordering::Relaxed)
    }

    /// The refusal of a request that must not be judged by outdated rules. A node that has lost most of its peers never
    /// catches up, so an operator can still look at it, make a snapshot, and recover the cluster.
    pub(crate) fn put_off(&self, request: &ClientRequest) -> Option<Failure> {
        let may_go_on = self.are_known()
            || match request {
                ClientRequest::ChangeMembers(it) => matches!(it.change, MembersChange::Recover(_)),
                ClientRequest::AskSnapshots(it) => {
                    !matches!(it.action, SnapshotAction::Delete { .. })
                }
                other => matches!(other.facts().needs, Needs::Other(Need::Connect | Need::Observe)),
            };
        (!may_go_on).then(|| not_done(FailureCode::NotServing, RULES_UNKNOWN))
    }

    /// The revoked certificates of the latest record, even if that may be outdated.
    pub fn revoked(&self) -> &RevokedSerials {
        &self.revoked
    }

    /// Takes the rules of the node's record. Returns whether a further certificate is revoked.
    pub fn follow(&self, record: &ClusterRecord, has_caught_up: bool) -> bool {
        let rules = record.access();
        let has_revoked = self.revoked.replace(rules.revoked.iter().map(Revocation::certificate));
        if has_caught_up || rules == Access::NONE || self.are_known() {
            self.rules.send_replace(Some(Arc::new(rules.clone())));
            self.are_known.store(true, Ordering::Relaxed);
        }
        has_revoked
    }
}
