//! Authorisation and audit of HTTP requests, after `authentication`: checks rights before a request starts, and logs
//! refusals and administrative actions.

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::Method;
use quoit_protocol::rights::{Need, Rights};
use quoit_server::audit::{AuditLog, AuditOutcome, Entry, Via};

use super::problem::{Kind, Problem, WriteOutcome};
use super::route::DataRoute;

/// The authenticated client that has sent a request.
#[derive(Debug, Clone)]
pub(super) struct Requester {
    pub(super) rights: Arc<Rights>,
    pub(super) address: Option<SocketAddr>,
    pub(super) audit: AuditLog,
}

/// The right that a request needs. Each line of a batch that writes needs the right to write as well.
pub(super) fn need<'a>(route: &'a DataRoute, method: &Method) -> Need<'a> {
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    match route {
        DataRoute::Tables => Need::Connect,
        DataRoute::Table { table } if !is_read => Need::Change(table),
        DataRoute::Key { table, .. } | DataRoute::Items { table, .. } if !is_read => {
            Need::Write(table)
        }
        DataRoute::Add { table, .. } => Need::Write(table),
        DataRoute::Table { table }
        | DataRoute::Keys { table }
        | DataRoute::Key { table, .. }
        | DataRoute::Items { table, .. }
        | DataRoute::Owners { table, .. }
        | DataRoute::Batch { table } => Need::Read(table),
    }
}

/// The audit log's name for a change of a table.
fn change(method: &Method) -> &'static str {
    if *method == Method::PATCH { "alter_table" } else { "create_table" }
}

impl Requester {
    /// Refuses an action for which the client lacks the right, and notes the refusal in the audit log. For a change
    /// of a table, use [`Requester::check_request`].
    pub(super) fn check(&self, need: Need<'_>) -> Result<(), Problem> {
        self.check_request(need, &Method::PUT)
    }

    /// Like [`Requester::check`]; the method tells the audit log whether a table was to be created or altered.
    pub(super) fn check_request(&self, need: Need<'_>, method: &Method) -> Result<(), Problem> {
        let Some(reason) = self.rights.refuse(need) else { return Ok(()) };
        let (action, target) = match need {
            Need::Connect => ("connect", None),
            Need::Read(table) => ("get", Some(table)),
            Need::Write(table) => ("put", Some(table)),
            Need::Change(table) => (change(method), Some(table)),
            Need::Observe | Need::Operate => ("status", None),
        };
        self.note(action, target, AuditOutcome::Forbidden, Some(&reason));
        let problem = Problem::new(Kind::Forbidden, reason).closing();
        match need {
            Need::Write(_) | Need::Change(_) => Err(problem.with_outcome(WriteOutcome::NotDone)),
            Need::Connect | Need::Read(_) | Need::Observe | Need::Operate => Err(problem),
        }
    }

    /// Notes the result of creating or altering a table in the audit log.
    pub(super) fn note_change<T>(&self, method: &Method, table: &str, result: &Result<T, Problem>) {
        let (outcome, reason) = match result {
            Ok(_) => (AuditOutcome::Done, None),
            Err(problem) if problem.is_unknown() => (AuditOutcome::Unknown, Some(problem.detail())),
            Err(problem) => (AuditOutcome::NotDone, Some(problem.detail())),
        };
        self.note(change(method), Some(table), outcome, reason);
    }

    fn note(
        &self,
        action: &'static str,
        target: Option<&str>,
        outcome: AuditOutcome,
        reason: Option<&str>,
    ) {
        self.audit.note(&Entry {
            who: self.rights.name().to_owned(),
            address: self.address,
            via: Via::Http,
            action,
            target: target.map(str::to_owned),
            outcome,
            reason: reason.map(str::to_owned),
        });
    }
}
