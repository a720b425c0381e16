//! Connected clients with their names and rights, and their requests in flight, for metrics and the audit log.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use quoit_certificates::bearer::Bearer;
use quoit_certificates::roles::AccessRules;
use quoit_core::event::ConnectionId;
use quoit_core::operation::not_done;
use quoit_protocol::Cause;
use quoit_protocol::activity::CostlyPartitions;
use quoit_protocol::facts::Label;
use quoit_protocol::rights::{Need, Rights};
use quoit_protocol::share::SHARE_IS_USED;
use quoit_protocol::status::KEYS_WITHHELD;
use quoit_protocol::{
    ClientRequest, ClientResponse, Failure, FailureCode, KnownTables, SharedRecord, TraceId,
};
use quoit_ring::access::Access;
use quoit_ring::{ClusterRecord, PREVIOUS_VERSION, TableId};

use crate::audit::{AuditLog, AuditOutcome, Entry, Via};
use crate::log_target;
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
    /// The table, if the request reads its feed.
    watched: Option<TableId>,
    is_write: bool,
    /// The table in whose metrics the request counts.
    table: Option<TableId>,
    /// The other tables of a transaction.
    further_tables: Vec<TableId>,
}

/// All connected clients and their requests. The maps are bounded: each request is answered once, and the core
/// limits the number of requests; each closed connection is removed, and the transport limits the number of
/// connections.
pub(crate) struct Callers {
    rules: AccessRules,
    /// The rules of the cluster record; `None` if it has never had any.
    recorded: Option<Access>,
    /// The [version](ClusterRecord::version) of that record.
    version: u16,
    audit: AuditLog,
    connected: HashMap<ConnectionId, Caller>,
    in_flight: HashMap<(ConnectionId, u64), InFlight>,
    /// The tables that the answers to requests may leave out.
    known: HashMap<(ConnectionId, u64), KnownTables>,
}

impl Callers {
    pub(crate) fn new(rules: AccessRules, audit: AuditLog) -> Self {
        Self {
            rules,
            recorded: None,
            version: 0,
            audit,
            connected: HashMap::new(),
            in_flight: HashMap::new(),
            known: HashMap::new(),
        }
    }

    /// Takes the roles of the node's configuration. Returns the [informed](Self::informed) clients that may see further tables now. No new
    /// version of the record tells them of these.
    pub(crate) fn set_rules(&mut self, rules: AccessRules) -> Vec<ConnectionId> {
        let limited = self.connected.iter().filter(|(_, it)| !it.rights.sees_all_tables());
        let before: HashMap<_, _> = limited.map(|(id, it)| (*id, Arc::clone(&it.rights))).collect();
        self.rules = rules;
        self.judge_all();
        let has_changed =
            |id: &ConnectionId| before.get(id).is_some_and(|it| *it != self.connected[id].rights);
        self.informed().filter(has_changed).collect()
    }

    /// Takes the rules of a cluster record. Returns whether they have changed.
    pub(crate) fn follow(&mut self, record: &ClusterRecord) -> bool {
        let recorded = record.extension.as_ref().map(|extension| &extension.access);
        self.version = record.version();
        let has_changed = recorded != self.recorded.as_ref();
        if has_changed {
            self.recorded = recorded.cloned();
            self.judge_all();
        }
        has_changed
    }

    fn judge_all(&mut self) {
        let recorded = self.recorded.as_ref().unwrap_or(Access::NONE);
        for caller in self.connected.values_mut() {
            caller.rights = Arc::new(self.rules.rights_of(recorded, &caller.bearer));
        }
    }

    /// The rights of a client. `find` looks up the client's certificate and address at its first request. `None` if
    /// the client has disconnected.
    pub(crate) fn rights(
        &mut self,
        connection: ConnectionId,
        find: impl FnOnce() -> Option<(Arc<Bearer>, SocketAddr)>,
    ) -> Option<Arc<Rights>> {
        if let Some(caller) = self.connected.get(&connection) {
            return Some(Arc::clone(&caller.rights));
        }
        let (bearer, address) = find()?;
        let recorded = self.recorded.as_ref().unwrap_or(Access::NONE);
        let rights = Arc::new(self.rules.rights_of(recorded, &bearer));
        let caller = Caller { bearer, address, rights: Arc::clone(&rights), version: 0 };
        self.connected.insert(connection, caller);
        Some(rights)
    }

    /// Leaves out of an answer what its client may not see, or would not understand.
    pub(crate) fn adapt(&self, connection: ConnectionId, message: &mut ClientResponse) {
        self.withhold_tables(connection, message);
        let caller = self.connected.get(&connection);
        let is_previous = self.is_previous(connection);
        match message {
            ClientResponse::Welcome(_) | ClientResponse::Members(_) => {
                if is_previous {
                    records_in(message).into_iter().for_each(withhold_unknown);
                }
                self.withhold_rules(connection, message);
            }
            ClientResponse::Access(answer) if is_previous => answer.rules.quotas.clear(),
            ClientResponse::Status(status) => {
                let sees_keys = caller.is_some_and(|it| it.rights.sees_all_keys());
                if let Some(activity) =
                    status.activity.as_mut().filter(|_| is_previous || !sees_keys)
                {
                    activity.partitions = CostlyPartitions::default();
                }
                if let Some(activity) = status.activity.as_mut().filter(|_| !sees_keys) {
                    activity.hot_keys.clear();
                    activity.large_sets.clear();
                    activity.slow_keys.clear();
                    status.counters.push((KEYS_WITHHELD.to_owned(), 1));
                }
            }
            _ => {}
        }
    }

    /// Leaves the tables out of the record for a client in which it has no role.
    fn withhold_tables(&self, connection: ConnectionId, message: &mut ClientResponse) {
        let Some(shown) = record_for_clients(message) else { return };
        let Some(caller) = self.connected.get(&connection) else { return *shown = None };
        if let Some(limited) = shown.as_ref().and_then(|record| caller.rights.limit(record)) {
            *shown = Some(limited.into());
        }
    }

    /// Keeps the tables that a request describes, for [`Self::abridge`].
    pub(crate) fn keep_known(&mut self, asked: (ConnectionId, u64), message: &mut ClientRequest) {
        self.known.extend(message.take_known_tables().map(|known| (asked, known)));
    }

    /// Leaves the tables out of an answer that its request has described.
    pub(crate) fn abridge(&mut self, asked: (ConnectionId, u64), message: &mut ClientResponse) {
        if !self.known.is_empty()
            && let (Some(known), ClientResponse::Record(answer)) =
                (self.known.remove(&asked), message)
        {
            answer.abridge(&known);
        }
    }

    /// Whether a client speaks the protocol of the previous release.
    pub(crate) fn is_previous(&self, connection: ConnectionId) -> bool {
        self.connected.get(&connection).is_none_or(|it| it.version == PREVIOUS_VERSION)
    }

    /// Divides clients into groups of one release for which [`Self::adapt`] gives the same record, so that each form is encoded once. No
    /// group is empty.
    pub(crate) fn with_equal_records(&self, clients: Vec<ConnectionId>) -> Vec<Vec<ConnectionId>> {
        let mut groups: HashMap<_, Vec<ConnectionId>> = HashMap::new();
        for connection in clients {
            let Some(Caller { rights, .. }) = self.connected.get(&connection) else { continue };
            let limited = Some(rights).filter(|it| !it.sees_all_tables());
            groups.entry((limited, self.is_previous(connection))).or_default().push(connection);
        }
        groups.into_values().collect()
    }

    /// Replaces the events of a feed by a refusal, if the client has lost its role while the request waited for them.
    pub(crate) fn withhold_events(
        &self,
        connection: ConnectionId,
        request: u64,
        message: &mut ClientResponse,
        record: Option<&ClusterRecord>,
    ) {
        let refusal = || {
            let table =
                record?.table_by_id(self.in_flight.get(&(connection, request))?.watched?)?;
            self.connected.get(&connection)?.rights.refuse_by_id(table, Need::Read)
        };
        if matches!(message, ClientResponse::Lane(_))
            && let Some(reason) = refusal()
        {
            *message = not_done(FailureCode::Forbidden, reason).into();
        }
    }

    /// Keeps the access rules of the record from all but nodes and administrators.
    fn withhold_rules(&self, connection: ConnectionId, message: &mut ClientResponse) {
        let caller = self.connected.get(&connection);
        let is_older_node =
            |it: &Caller| it.version < self.version && matches!(*it.bearer, Bearer::Node(_));
        let may_see = |it: &Caller| it.rights.refuse(Need::Operate).is_none();
        if caller.is_some_and(is_older_node) {
            // The older node would join, and serve by HTTP, without knowing the rules.
            let reason = "the cluster record has access rules, schemas of tables or other parts which the version of the asking node cannot read: upgrade it";
            *message = not_done(FailureCode::Protocol, reason).into();
        } else if !caller.is_some_and(may_see) {
            for record in records_in(message) {
                // `quoit status` shows the names to everybody who may see the nodes.
                let names = record.extension.take().map(|extension| extension.names);
                if let Some(names) = names.filter(|names| !names.is_empty()) {
                    *record.names_mut() = names;
                }
            }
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
        record: Option<&ClusterRecord>,
    ) {
        let facts = message.facts();
        let Some(label) = facts.label else { return };
        let operation = match label {
            Label::Get => Operation::Get,
            Label::Put => Operation::Put,
            Label::Delete => Operation::Delete,
            Label::Scan | Label::Export | Label::Watch => Operation::Scan,
            Label::Transaction => Operation::Transaction,
            Label::Table => Operation::Table,
            Label::Status => Operation::Status,
        };
        let action = facts
            .audit
            .map(|action| Box::new(self.entry(connection, action, message.audit_target())));
        let head = message.head();
        let watched = head.filter(|_| label == Label::Watch).map(|head| head.table);
        let trace = head.and_then(|head| head.trace);
        let counted = |id: TableId| {
            let table = record?.table_or_owner(id)?;
            (!table.is_hidden() && !table.is_kept()).then_some(table.id)
        };
        let table = head.and_then(|head| counted(head.table));
        let mut further_tables = Vec::new();
        if let ClientRequest::Transact(transact) = message {
            let of_steps = transact.steps.iter().filter_map(|step| counted(step.table));
            further_tables.extend(of_steps.filter(|it| Some(*it) != table));
            further_tables.sort_unstable();
            further_tables.dedup();
        }
        let is_write = facts.is_write;
        let in_flight =
            InFlight { operation, began, trace, action, watched, is_write, table, further_tables };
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
        let Some(InFlight {
            operation,
            began,
            trace,
            action,
            watched,
            is_write,
            table,
            further_tables,
        }) = self.in_flight.remove(&(connection, request))
        else {
            // `Hello` and requests for the record or the time are not tracked. A client that is refused even these has no role at
            // all: audit it as a refused connection.
            return self.note_forbidden(connection, "connect", failure);
        };
        if failure.is_some_and(|it| it.message.ends_with(SHARE_IS_USED))
            && let Some(caller) = self.connected.get(&connection)
        {
            let pool = if watched.is_some() { "watches by QUIC" } else { "operations by QUIC" };
            metrics.refusals.count(pool, caller.rights.name());
        }
        if watched.is_some() {
            // The request has waited for events, so its duration would spoil the latencies.
            return self.note_forbidden(connection, "watch", failure);
        }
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
            tracing::info!(
                target: log_target::CALLERS,
                %trace, ?operation, ?outcome, took_us = took.as_micros(), "traced"
            );
        }
        metrics.request(operation, outcome, took);
        for table in table.into_iter().chain(further_tables) {
            metrics.table_requests.count(table, is_write, outcome, took);
        }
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

/// The records in an answer about the members: the one in force, and the one that this node has accepted.
fn records_in(message: &mut ClientResponse) -> Vec<&mut ClusterRecord> {
    let ClientResponse::Members(members) = message else { return Vec::new() };
    let accepted = members.accepted.iter_mut().map(|accepted| &mut accepted.record);
    members.record.iter_mut().chain(accepted).collect()
}

/// The place of the record for clients, if an answer has one.
fn record_for_clients(message: &mut ClientResponse) -> Option<&mut Option<SharedRecord>> {
    match message {
        ClientResponse::Welcome(welcome) => Some(&mut welcome.record),
        ClientResponse::Record(answer) => Some(&mut answer.record),
        _ => None,
    }
}

/// Leaves out of a record what a client of the previous release would refuse.
fn withhold_unknown(record: &mut ClusterRecord) {
    record.hide_kept_tables();
    record.layout.iter_mut().for_each(|layout| layout.losses.clear());
    if let Some(extension) = &mut record.extension {
        // Nodes then refuse to recover from this record, which lacks what the client cannot decode.
        extension.version = extension.version.min(PREVIOUS_VERSION);
        extension.access.quotas.clear();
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
        FailureCode::Overloaded if failure.cause() == Cause::Overloaded => {
            RequestOutcome::Overloaded
        }
        FailureCode::Unavailable | FailureCode::NotServing => RequestOutcome::Unavailable,
        _ => RequestOutcome::Refused,
    }
}

#[cfg(test)]
mod tests {
    use quoit_certificates::bearer::NamedClient;
    use quoit_protocol::activity::{Activity, LargePartition, ShownKey, ShownPartition};
    use quoit_protocol::members::{AcceptedRecord, Members};
    use quoit_protocol::status::NodeStatus;
    use quoit_protocol::{Limits, RecordAnswer, Welcome};
    use quoit_ring::access::{Grant, Role};
    use quoit_ring::tracking::{FeedOptions, TrackingChange};
    use quoit_ring::{
        ClusterId, HybridTime, Member, NodeId, RingKey, Table, TableId, TableOptions, VnodeCount,
        VnodeIndex, WallTime, assignment,
    };

    use super::*;
    use crate::audit::AuditSettings;

    fn callers() -> Callers {
        let off =
            AuditSettings { enabled: false, file: "audit".into(), file_bytes_max: 0, files: 0 };
        Callers::new(AccessRules::default(), AuditLog::open(&off).unwrap())
    }

    fn welcome(version: u16) -> ClientResponse {
        let (node, time, limits) = (NodeId(1), HybridTime::ZERO, Limits::default());
        let shard_ports = Vec::new();
        Box::new(Welcome { version, node, record: None, time, limits, shard_ports }).into()
    }

    /// A record with an extension, because its table has a feed.
    fn tracked_record(address: SocketAddr) -> ClusterRecord {
        let member = Member { id: NodeId(1), address, zone: "d/r".parse().unwrap(), capacity: 1 };
        let vnodes = VnodeCount::new(8).unwrap();
        let mut record =
            assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 1, vec![member])
                .unwrap();
        let options = TableOptions { replication: 1, ..TableOptions::default() };
        (record.tables, record.table_id_next) =
            (vec![Table::new(TableId(1), "t", options)], TableId(2));
        let feed = [TrackingChange::EnableFeed(FeedOptions::default())];
        record.change_tracking(TableId(1), &feed, true, WallTime(0)).unwrap();
        record
    }

    #[test]
    fn only_nodes_and_administrators_get_rules_and_no_node_that_is_too_old_for_the_record() {
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let mut record = tracked_record(address);
        record.upgrade();
        let client = |role| {
            let grants = Some(vec![Grant { role, tables: Vec::new() }]);
            Bearer::Client(NamedClient { name: "shop".to_owned(), grants })
        };
        for (bearer, version, expected) in [
            (Bearer::Node(NodeId(2)), 9, Some([true; 2])),
            (Bearer::Node(NodeId(2)), 8, None),
            (client(Role::Admin), 9, Some([true; 2])),
            (client(Role::Admin), 8, Some([true; 2])),
            (client(Role::ReadWrite), 9, Some([false; 2])),
        ] {
            let (mut callers, connection) = (callers(), ConnectionId(1));
            callers.follow(&record);
            callers.rights(connection, || Some((Arc::new(bearer.clone()), address)));
            callers.end(connection, 1, &welcome(version), &Metrics::new());
            let accepted = Some(AcceptedRecord { ballot: (1, 1, 1), record: record.clone() });
            let (record, copying) = (Some(record.clone()), Default::default());
            let mut answer =
                Box::new(Members { node: NodeId(1), votes_as: None, record, accepted, copying })
                    .into();
            callers.adapt(connection, &mut answer);
            let records = match answer {
                ClientResponse::Members(it) => {
                    Some([it.record.unwrap(), it.accepted.unwrap().record])
                }
                _ => None,
            };
            for record in records.iter().flatten() {
                assert_eq!((record.tables.len(), record.check()), (2, Ok(())));
            }
            let have_rules = records.map(|records| records.map(|it| it.extension.is_some()));
            assert_eq!(have_rules, expected, "{bearer:?}, version {version}");
        }
    }

    #[test]
    fn a_client_of_any_version_gets_only_the_tables_of_its_role_and_no_quota_that_it_cannot_decode()
    {
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let changes = vec![quoit_ring::QuotaChange::Rate(Some(std::num::NonZeroU64::MIN))];
        let quota = quoit_ring::access::AccessChange::Quota { prefix: "t*".to_owned(), changes };
        let record = tracked_record(address).with_access(&quota, WallTime(0)).unwrap();
        let mut callers = callers();
        let roles = [&["t"][..], &["other"], &[], &["t"]];
        let clients = (1..).map(ConnectionId).zip(roles.into_iter().zip([8, 8, 8, 9]));
        for (connection, (tables, version)) in clients {
            let tables = Vec::from_iter(tables.iter().map(|it| (*it).to_owned()));
            let count = usize::from(tables != ["other"]);
            let grants = Some(vec![Grant { role: Role::Admin, tables }]);
            let bearer = Bearer::Client(NamedClient { name: "shop".to_owned(), grants });
            callers.rights(connection, || Some((Arc::new(bearer), address)));
            callers.end(connection, 1, &welcome(version), &Metrics::new());
            let told = RecordAnswer::new(Some(record.clone().into()), HybridTime::ZERO);
            let mut answer = Box::new(told).into();
            callers.adapt(connection, &mut answer);
            let shown = record_for_clients(&mut answer).unwrap().as_ref().unwrap().for_clients();
            assert_eq!((shown.tables.len(), shown.check_for_clients()), (count, Ok(())));
        }
        let groups = callers.with_equal_records(callers.informed().collect());
        assert_eq!(groups.len(), 4, "only a client of this release can get a delta");
        let mut whole = record.clone();
        withhold_unknown(&mut whole);
        assert_eq!((whole.version(), whole.access().quotas.len()), (8, 0));
    }

    #[test]
    fn only_clients_that_know_costly_partitions_and_may_see_keys_get_them() {
        let key = ShownKey::new(TableId(1), VnodeIndex(0), b"private", b"");
        let partition = ShownPartition { key, index: None };
        let large = vec![LargePartition { partition, rows: 1, bytes: 1, weight: 1 }];
        let partitions = CostlyPartitions { large, dead_row_reads: Vec::new() };
        let activity = Some(Box::new(Activity { partitions, ..Activity::default() }));
        let status = NodeStatus { activity, ..empty_status() };
        for (role, version, expected) in
            [(Role::ReadOnly, 9, 1), (Role::ReadOnly, 8, 0), (Role::Monitor, 9, 0)]
        {
            let (mut callers, connection) = (callers(), ConnectionId(1));
            let grants = Some(vec![Grant { role, tables: Vec::new() }]);
            let bearer = Arc::new(Bearer::Client(NamedClient { name: "shop".to_owned(), grants }));
            callers.rights(connection, || Some((bearer, SocketAddr::from(([127, 0, 0, 1], 1)))));
            callers.end(connection, 1, &welcome(version), &Metrics::new());
            let mut answer = Box::new(status.clone()).into();
            callers.adapt(connection, &mut answer);
            let ClientResponse::Status(told) = answer else { panic!("{answer:?}") };
            assert_eq!(
                told.activity.unwrap().partitions.large.len(),
                expected,
                "{role:?}, {version}"
            );
        }
    }

    fn empty_status() -> NodeStatus {
        NodeStatus {
            node: NodeId(1),
            state: String::new(),
            problems: Vec::new(),
            epoch: quoit_ring::Epoch(1),
            boot_count: 1,
            uptime_ms: 1,
            version: String::new(),
            members: Vec::new(),
            tables: Vec::new(),
            storage: Default::default(),
            counters: Vec::new(),
            incarnation: 1,
            replica_vnodes: 0,
            recovering_vnodes: 0,
            hints: Vec::new(),
            scrub: Default::default(),
            repair: None,
            activity: None,
            jobs: Vec::new(),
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
            callers.end(ConnectionId(connection), 1, &welcome(9), &Metrics::new());
        }
        assert_eq!(callers.informed().collect::<Vec<_>>(), [ConnectionId(2)]);
        callers.closed(ConnectionId(2));
        assert_eq!(callers.informed().count(), 0);
    }
}
