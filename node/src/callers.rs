//! Connected clients with their names and rights, and their requests in flight, for metrics and the audit log.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use quoit_core::access::{Need, Rights};
use quoit_core::event::ConnectionId;
use quoit_protocol::change::EXACT_CHANGES_SINCE;
use quoit_protocol::change::KeyAction;
use quoit_protocol::{ClientRequest, ClientResponse, Failure, FailureCode, Seen, TraceId};
use tokio::sync::watch;

use crate::audit::{AuditLog, AuditOutcome, Entry, Via, administrative};
use crate::bearer::Bearer;
use crate::config::AccessRules;
use crate::metrics::{Indexed as _, Metrics, Operation, RequestOutcome};

/// A connected client.
struct Caller {
    bearer: Arc<Bearer>,
    address: SocketAddr,
    rights: Arc<Rights>,
    /// The version of the protocol that the welcome has named; 0 until the client's hello is answered.
    version: u16,
}

/// A request that has no answer yet.
struct InFlight {
    operation: Operation,
    began: Instant,
    trace: Option<TraceId>,
    /// The line for the audit log, if the request is administrative. The outcome is filled in with the answer.
    action: Option<Box<Entry>>,
}

/// All connected clients and their requests. Both maps are bounded: each request is answered once, and the core
/// limits the number of requests; each closed connection is removed, and the transport limits the number of
/// connections.
pub(crate) struct Callers {
    rules: watch::Receiver<AccessRules>,
    audit: AuditLog,
    connected: HashMap<ConnectionId, Caller>,
    in_flight: HashMap<(ConnectionId, u64), InFlight>,
}

impl Callers {
    pub(crate) fn new(rules: watch::Receiver<AccessRules>, audit: AuditLog) -> Self {
        Self { rules, audit, connected: HashMap::new(), in_flight: HashMap::new() }
    }

    /// The rights of a client. `find` looks up the client's certificate and address at its first request. `None` if
    /// the client has disconnected.
    pub(crate) fn rights(
        &mut self,
        connection: ConnectionId,
        find: impl FnOnce() -> Option<(Arc<Bearer>, SocketAddr)>,
    ) -> Option<Arc<Rights>> {
        if self.rules.has_changed().unwrap_or(false) {
            let rules = self.rules.borrow_and_update();
            for caller in self.connected.values_mut() {
                caller.rights = Arc::new(rules.rights_of(&caller.bearer));
            }
        }
        if let Some(caller) = self.connected.get(&connection) {
            return Some(Arc::clone(&caller.rights));
        }
        let (bearer, address) = find()?;
        let rights = Arc::new(self.rules.borrow().rights_of(&bearer));
        let caller = Caller { bearer, address, rights: Arc::clone(&rights), version: 0 };
        self.connected.insert(connection, caller);
        Some(rights)
    }

    /// Leaves the context of an absent key out of an answer to an older client, which takes every context that is not empty
    /// for that of a key that was written.
    pub(crate) fn adapt(&self, connection: ConnectionId, message: &mut ClientResponse) {
        let context = match message {
            ClientResponse::Got(got) if got.siblings.is_empty() => &mut got.context,
            ClientResponse::Changed(changed) if !changed.is_done => &mut changed.context,
            _ => return,
        };
        let is_older = |caller: &Caller| caller.version < EXACT_CHANGES_SINCE;
        if self.connected.get(&connection).is_some_and(is_older)
            && Seen::of_context(context).is_some_and(|seen| seen.is_of_absent_key())
        {
            context.clear();
        }
    }

    /// The clients that may know the cluster record. A client that has no answer to its hello yet is left out: it would
    /// take any other message for a mistake.
    pub(crate) fn informed(&self) -> impl Iterator<Item = ConnectionId> {
        let connected = self.connected.iter();
        connected
            .filter(|(_, it)| it.version > 0 && it.rights.refuse(Need::Connect).is_none())
            .map(|(connection, _)| *connection)
    }

    /// Forgets a client that has disconnected.
    pub(crate) fn closed(&mut self, connection: ConnectionId) {
        self.connected.remove(&connection);
    }

    /// Records the start of a request.
    pub(crate) fn begin(
        &mut self,
        connection: ConnectionId,
        request: u64,
        message: &ClientRequest,
        began: Instant,
    ) {
        let operation = match message {
            ClientRequest::Get(_) => Operation::Get,
            ClientRequest::Write(write) if write.value.is_some() => Operation::Put,
            ClientRequest::Write(_) => Operation::Delete,
            ClientRequest::ChangeKey(change) => match change.action {
                KeyAction::Put { .. }
                | KeyAction::PutExpiring { .. }
                | KeyAction::Add(_)
                | KeyAction::AddExpiring { .. } => Operation::Put,
                KeyAction::Delete => Operation::Delete,
                KeyAction::Keep => Operation::Get,
            },
            ClientRequest::Scan(_) | ClientRequest::Export(_) => Operation::Scan,
            ClientRequest::ChangeTables(_) => Operation::Table,
            ClientRequest::AskStatus(_)
            | ClientRequest::AcceptLoss(_)
            | ClientRequest::AskRepair(_)
            | ClientRequest::AskActivity(_)
            | ClientRequest::AskSnapshots(_)
            | ClientRequest::AskOrigins(_)
            | ClientRequest::AskMembers(_)
            | ClientRequest::ChangeMembers(_) => Operation::Status,
            ClientRequest::Hello(_) | ClientRequest::AskRecord(_) | ClientRequest::AskTime(_) => {
                return;
            }
        };
        let action = administrative(message)
            .map(|(action, target)| Box::new(self.entry(connection, action, target)));
        let in_flight = InFlight { operation, began, trace: message.trace(), action };
        self.in_flight.insert((connection, request), in_flight);
    }

    /// Counts an answered request in the metrics. Writes it to the audit log if it is administrative or was
    /// forbidden.
    pub(crate) fn end(
        &mut self,
        connection: ConnectionId,
        request: u64,
        message: &ClientResponse,
        metrics: &Metrics,
    ) {
        let failure = match message {
            // The trace comes before the answer itself.
            ClientResponse::Traced(_) => return,
            ClientResponse::Failure(failure) => Some(failure),
            ClientResponse::Welcome(welcome) => {
                if let Some(caller) = self.connected.get_mut(&connection) {
                    caller.version = welcome.version;
                }
                None
            }
            _ => None,
        };
        let Some(InFlight { operation, began, trace, action }) =
            self.in_flight.remove(&(connection, request))
        else {
            // `Hello`, `AskRecord` and `AskTime` are not tracked. A client that is refused even these has no role at
            // all: audit it as a refused connection.
            return self.note_forbidden(connection, "connect", failure);
        };
        match action {
            Some(mut entry) => {
                entry.outcome = failure.map_or(AuditOutcome::Done, audit_outcome);
                entry.reason = failure.map(|failure| failure.message.clone());
                self.audit.note(&entry);
            }
            None => self.note_forbidden(connection, operation.name(), failure),
        }
        if let ClientResponse::Got(got) = message {
            metrics.read(got.siblings.len());
            if got.repaired {
                metrics.read_repair();
            }
        }
        let (outcome, took) = (failure.map_or(RequestOutcome::Done, outcome), began.elapsed());
        if let Some(trace) = trace {
            tracing::info!(%trace, ?operation, ?outcome, took_us = took.as_micros(), "traced");
        }
        metrics.request(operation, outcome, took);
    }

    fn note_forbidden(
        &self,
        connection: ConnectionId,
        action: &'static str,
        failure: Option<&Failure>,
    ) {
        if let Some(failure) = failure.filter(|failure| failure.code == FailureCode::Forbidden) {
            let entry = self.entry(connection, action, None);
            let reason = Some(failure.message.clone());
            self.audit.note(&Entry { outcome: AuditOutcome::Forbidden, reason, ..entry });
        }
    }

    fn entry(
        &self,
        connection: ConnectionId,
        action: &'static str,
        target: Option<String>,
    ) -> Entry {
        let caller = self.connected.get(&connection);
        Entry {
            who: caller.map_or("somebody who is gone", |caller| caller.rights.name()).to_owned(),
            address: caller.map(|caller| caller.address),
            via: Via::Quic,
            action,
            target,
            outcome: AuditOutcome::Done,
            reason: None,
        }
    }
}

fn audit_outcome(failure: &Failure) -> AuditOutcome {
    match failure.code {
        FailureCode::Forbidden => AuditOutcome::Forbidden,
        _ if failure.unknown => AuditOutcome::Unknown,
        _ => AuditOutcome::NotDone,
    }
}

/// The outcome of a failed request, for the metrics.
pub(crate) fn outcome(failure: &Failure) -> RequestOutcome {
    match failure.code {
        _ if failure.unknown => RequestOutcome::Unknown,
        FailureCode::Overloaded => RequestOutcome::Overloaded,
        FailureCode::Unavailable | FailureCode::NotServing => RequestOutcome::Unavailable,
        _ => RequestOutcome::Refused,
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use quoit_protocol::{Got, Limits, Welcome};
    use quoit_ring::{HybridTime, NodeId};

    use super::*;
    use crate::bearer::NamedClient;
    use crate::config::AuditSettings;

    fn callers() -> Callers {
        let (_rules, watched) = watch::channel(AccessRules::default());
        let off =
            AuditSettings { enabled: false, file: "audit".into(), file_bytes_max: 0, files: 0 };
        Callers::new(watched, AuditLog::open(&off).unwrap())
    }

    fn welcome(version: u16) -> ClientResponse {
        let (node, time, limits) = (NodeId(1), HybridTime::ZERO, Limits::default());
        Box::new(Welcome { version, node, record: None, time, limits }).into()
    }

    #[test]
    fn only_an_older_client_gets_the_empty_context_for_an_absent_key_of_a_register_table() {
        let mut context = BytesMut::new();
        Seen::put(HybridTime(1), [].into_iter(), &mut context);
        context.extend_from_slice(&[0; 8]);
        for (version, is_empty) in [(6, true), (7, false)] {
            let (mut callers, connection) = (callers(), ConnectionId(1));
            let found = (Arc::new(Bearer::Node(NodeId(1))), SocketAddr::from(([127, 0, 0, 1], 1)));
            callers.rights(connection, || Some(found));
            callers.end(connection, 1, &welcome(version), &Metrics::new());
            let (time, context) = (HybridTime::ZERO, context.clone().freeze());
            let got = Got { time, siblings: Vec::new(), context, answered: 2, repaired: false };
            let mut answer = got.into();
            callers.adapt(connection, &mut answer);
            assert!(
                matches!(answer, ClientResponse::Got(got) if got.context.is_empty() == is_empty)
            );
        }
    }

    #[test]
    fn only_clients_with_a_role_whose_hello_was_answered_are_informed() {
        let mut callers = callers();
        let without_role = NamedClient { name: "shop".to_owned(), grants: None };
        let bearers =
            [Bearer::Node(NodeId(1)), Bearer::Node(NodeId(2)), Bearer::Client(without_role)];
        for (connection, bearer) in (1..).map(ConnectionId).zip(bearers) {
            let found = (Arc::new(bearer), SocketAddr::from(([127, 0, 0, 1], 1)));
            assert!(callers.rights(connection, || Some(found)).is_some());
        }
        assert_eq!(callers.informed().count(), 0);
        for connection in [2, 3] {
            callers.end(ConnectionId(connection), 1, &welcome(6), &Metrics::new());
        }
        assert_eq!(callers.informed().collect::<Vec<_>>(), [ConnectionId(2)]);
        callers.closed(ConnectionId(2));
        assert_eq!(callers.informed().count(), 0);
    }
}
