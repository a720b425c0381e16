//! Puts the access rules of the cluster record and of the node's files into force, and answers questions about the files.

use std::sync::Arc;

use quoit_core::operation::not_done;
use quoit_protocol::access::{AccessAnswer, FileQuestion};
use quoit_protocol::status::NodeStatus;
use quoit_protocol::{ClientResponse, Failure, FailureCode};
use quoit_ring::access::{Access, Revocation};
use quoit_ring::{ClusterRecord, with_sources};

use super::EventLoop;

/// Maximum number of revocations in an answer. More might not fit into a message.
const TOLD_REVOKED_MAX: usize = 32_768;

impl EventLoop {
    /// Enforces the rules of the core's record. A request that arrives after this call is judged by them.
    pub(super) fn enforce_record(&mut self) {
        let Some(record) = self.core.record() else { return };
        let has_caught_up = self.core.has_caught_up();
        if self.shard.is_first() && self.recorded_rules.follow(record, has_caught_up) {
            self.follower.on_revocation();
        }
        if !self.shard.is_whole() {
            self.shards.enforce(record);
            self.enforce_latest();
        } else if self.callers.follow(record) {
            self.transport.set_revoked(record.access().revoked.iter().map(Revocation::certificate));
            self.files_report = None;
        }
    }

    /// Enforces the rules of the latest record of any shard, if there is a new one.
    pub(super) fn enforce_latest(&mut self) {
        if self.latest_record.has_changed().unwrap_or(false)
            && let Some(record) = self.latest_record.borrow_and_update().clone()
            && self.callers.follow(&record)
        {
            self.files_report = None;
        }
    }

    /// Enforces the rules of the node's files, if a reload has read them again.
    pub(super) fn enforce_files(&mut self) {
        if self.file_rules.has_changed().unwrap_or(false) {
            let roles = self.file_rules.borrow_and_update().roles.clone();
            let changed = self.callers.set_rules(roles);
            if let Some(record) = self.core.record().filter(|_| self.shard.is_first()) {
                self.announce(record.clone(), changed, None);
            }
            self.files_report = None;
        }
    }

    /// Adds to the node's status what the core does not know: how the node's files compare with the record, which jobs fail, and which pools refuse.
    pub(super) fn report_files(&mut self, status: &mut NodeStatus) {
        let recorded = self.core.record().map_or(Access::NONE, ClusterRecord::access);
        let (fingerprints, problem) = self.files_report.get_or_insert_with(|| {
            let files = self.file_rules.borrow();
            (files.fingerprints(recorded), files.secret_problem(recorded))
        });
        fingerprints.report(status);
        status.problems.extend(problem.clone());
        status.problems.extend(self.metrics.job_problems());
        status.problems.extend(self.metrics.refusals.problems());
        let services = &self.file_rules.borrow().services;
        status
            .counters
            .extend(services.iter().map(|(name, is_on)| ((*name).to_owned(), u64::from(*is_on))));
    }

    pub(super) fn answer_from_files(
        &self,
        question: FileQuestion,
    ) -> Result<ClientResponse, Failure> {
        let (node, files) = (self.node, Arc::clone(&self.file_rules.borrow()));
        let invalid = |reason: String| not_done(FailureCode::Invalid, reason);
        let (rules, token) = match question {
            FileQuestion::Rules if files.written.revoked.len() > TOLD_REVOKED_MAX => {
                return Err(invalid(format!(
                    "[tls] revoked of {node} has more than {TOLD_REVOKED_MAX} entries"
                )));
            }
            FileQuestion::Rules => (files.written.clone(), None),
            FileQuestion::NewToken(name) => {
                let secret = files.secret.as_ref().ok_or_else(|| invalid(format!(
                    "{node} has no readable token secret: put the same file cluster.secret beside the key of each node \
                     (`openssl rand -hex 32` makes one), or name it in [access] secret_file, and reload the nodes"
                )))?;
                let (text, token) =
                    secret.new_token(name).map_err(|error| invalid(with_sources(&error)))?;
                (Access { tokens: vec![token], ..Access::default() }, Some(text))
            }
        };
        Ok(Box::new(AccessAnswer { node, epoch: self.core.epoch(), rules, token }).into())
    }
}
