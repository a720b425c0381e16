//! Connects the gateway and its endpoints to the server. These packages do not know each other.

use std::sync::Arc;

use futures_util::future::{BoxFuture, OptionFuture};
use quoit_certificates::authority::ClusterSecret;
use quoit_certificates::material::TlsMaterial;
use quoit_dynamodb::{DynamoDb, DynamoDbSettings};
use quoit_gateway::{
    ActionOutcome, AuditedAction, Caller, ClusterSettings, Endpoint, FinishedOperation,
    FinishedRequest, Gateway, GatewayIdentity, GatewaySettings, Health, Host, HttpError,
    HttpRequest, HttpResponse, HttpServer, HttpThread, Refusal, TracedCall,
};
use quoit_http::{Api, ApiSettings};
use quoit_revocation::RevokedSerials;
use quoit_ring::access::Access;
use quoit_ring::{ClusterRecord, TableId};
use quoit_ring::{Epoch, Member, NodeId, WallTime};
use quoit_s3::S3;
use quoit_server::audit::{AuditLog, AuditOutcome, Entry, Via};
use quoit_server::clock::Clock;
use quoit_server::event_loop::RecordFollower;
use quoit_server::health::NodeHealth;
use quoit_server::metrics::Metrics;
use quoit_server::recorded_rules::{RULES_UNKNOWN, RecordedRules};
use quoit_server::telemetry::{self, Served, ServedCall, Telemetry};
use quoit_workers::Supervisor;

use crate::config::Config;
use crate::credentials::read_credentials;
use crate::dev::Announcement;
use crate::dev::publishing::Publishing;
use crate::serve::{Place, ServeError};
use crate::workers::Workers;

/// Opens the server that `[http]` describes, and makes its endpoints. `own` has the node's certificates.
pub(crate) fn open_http(
    config: &Config,
    place: Place,
    own: &TlsMaterial,
    secret: Option<ClusterSecret>,
    host: NodeHost,
) -> Result<(HttpServer, Endpoints), HttpError> {
    let cluster = cluster_settings(config, place);
    let rules = config.access.rules(config.is_local());
    let endpoints = Endpoints::of(config, &host);
    let server = HttpServer::open(config.gateway(), cluster, own, &rules, secret, Arc::new(host))?;
    let announcement = (config.dev.as_ref().zip(server.s3_address()))
        .map(|(dev, s3)| Announcement::new(dev, server.address(), s3));
    Ok((server, Endpoints { announcement, ..endpoints }))
}

/// Starts the server of a process that runs no node. It knows no access rules, so it serves only health and metrics.
pub(crate) fn start_idle_http(
    config: &Config,
    clock: &Clock,
    health: &Arc<NodeHealth>,
) -> Result<HttpThread, ServeError> {
    let host = Arc::new(NodeHost::new(clock.clone(), Arc::clone(health)));
    let gateway = GatewaySettings { connects_at_once: false, ..config.gateway() };
    let unused = config.node.advertise.unresolved();
    let cluster = cluster_settings(config, Place { listen: unused, advertise: unused });
    let (own, rules) = (read_credentials(config)?, config.access.rules(config.is_local()));
    let endpoints = Idle(Endpoints::of(config, &host));
    Ok(HttpServer::open(gateway, cluster, &own, &rules, None, host)?.start(endpoints)?)
}

fn cluster_settings(config: &Config, Place { listen, advertise }: Place) -> ClusterSettings {
    ClusterSettings {
        id: config.cluster.id,
        node: config.node.id,
        advertise,
        listen,
        members: config.cluster.members.clone(),
        contacts: config.known_addresses().collect(),
    }
}

/// The APIs without their work in the background.
struct Idle(Endpoints);

impl Endpoint for Idle {
    async fn serve(
        &self,
        caller: &Caller,
        request: HttpRequest,
        gateway: &Gateway,
    ) -> HttpResponse {
        self.0.serve(caller, request, gateway).await
    }
}

/// The APIs on the node's HTTP ports.
#[derive(Debug)]
pub(crate) struct Endpoints {
    api: Api,
    dynamodb: DynamoDb,
    s3: S3,
    workers: Workers,
    /// What `quoit dev` prints once it serves.
    announcement: Option<Announcement>,
}

impl Endpoints {
    fn of(config: &Config, host: &NodeHost) -> Self {
        let settings = ApiSettings { data: config.http.data, page: config.http.page };
        let dynamodb = DynamoDbSettings {
            is_enabled: config.http.data,
            has_encrypted_disks: config.storage.disks_are_encrypted,
            is_for_tests: config.dev.is_some(),
        };
        Self::new(config.node.id, settings, dynamodb, config.s3.domain.clone(), host)
    }

    fn new(
        node: NodeId,
        settings: ApiSettings,
        dynamodb: DynamoDbSettings,
        domain: Option<String>,
        host: &NodeHost,
    ) -> Self {
        Self {
            api: Api::new(node, settings),
            dynamodb: DynamoDb::new(node, dynamodb),
            announcement: None,
            s3: S3::new(node, domain),
            workers: Workers {
                node,
                metrics: host.metrics.clone(),
                supervisor: host.supervisor.clone(),
            },
        }
    }
}

impl Endpoint for Endpoints {
    async fn serve(
        &self,
        caller: &Caller,
        request: HttpRequest,
        gateway: &Gateway,
    ) -> HttpResponse {
        match DynamoDb::is_addressed(&request) {
            // The future is large, and would make those of all other requests as large.
            _ if caller.is_of_s3() => Box::pin(self.s3.serve(caller, request, gateway)).await,
            true => self.dynamodb.serve(caller, request, gateway).await,
            false => self.api.serve(caller, request, gateway).await,
        }
    }

    async fn run_in_background(&self, gateway: &Gateway) {
        let announcing = OptionFuture::from(self.announcement.as_ref().map(|it| it.make(gateway)));
        tokio::join!(self.api.run_in_background(gateway), self.workers.run(gateway), announcing);
    }
}

/// The parts of the server that the gateway uses.
#[derive(Debug, Clone)]
pub(crate) struct NodeHost {
    pub(crate) clock: Clock,
    pub(crate) health: Arc<NodeHealth>,
    pub(crate) metrics: Arc<Metrics>,
    /// Shared with the event loop, so the gateway enforces new rules before any answer names their epoch.
    pub(crate) rules: RecordedRules,
    pub(crate) audit: AuditLog,
    pub(crate) telemetry: Telemetry,
    pub(crate) supervisor: Arc<Supervisor>,
    pub(crate) publishing: Publishing,
}

impl NodeHost {
    /// A host without an audit log, which exports no spans.
    pub(crate) fn new(clock: Clock, health: Arc<NodeHealth>) -> Self {
        Self {
            clock,
            health,
            metrics: Metrics::new(),
            rules: RecordedRules::default(),
            audit: AuditLog::default(),
            telemetry: Telemetry::default(),
            supervisor: Arc::default(),
            publishing: Publishing::default(),
        }
    }
}

impl Host for NodeHost {
    fn health(&self) -> Health {
        let (isolation, had_majority) = self.health.isolation();
        Health {
            isolation,
            had_majority,
            stuck: self.health.stuck(),
            unready_reasons: self.health.unready_reasons(),
            replica: self.health.replica(),
        }
    }

    fn metrics_text(&self) -> String {
        self.metrics.text()
    }

    fn access(&self) -> Result<Arc<Access>, Refusal> {
        self.rules.get().ok_or(Refusal::RulesUnknown(RULES_UNKNOWN))
    }

    fn revoked(&self) -> &RevokedSerials {
        self.rules.revoked()
    }

    fn corrected_clock(&self) -> WallTime {
        self.clock.corrected()
    }

    fn count_operation(&self, operation: &FinishedOperation) {
        let FinishedOperation { api, name, outcome, took } = *operation;
        self.metrics.api_request(api, name, outcome, took);
    }

    fn count_refusal(&self, pool: &'static str, client: &str) {
        self.metrics.refusals.count(pool, client);
    }

    fn audit(&self, action: &AuditedAction<'_>) {
        let (outcome, reason) = match action.outcome {
            ActionOutcome::Done => (AuditOutcome::Done, None),
            ActionOutcome::NotDone(reason) => (AuditOutcome::NotDone, Some(reason)),
            ActionOutcome::Unknown(reason) => (AuditOutcome::Unknown, Some(reason)),
            ActionOutcome::Forbidden(reason) => (AuditOutcome::Forbidden, Some(reason)),
            ActionOutcome::Unauthenticated(reason) => (AuditOutcome::Unauthenticated, Some(reason)),
        };
        self.audit.note(&Entry {
            who: action.client.to_owned(),
            address: action.address,
            via: Via::Http,
            action: action.name,
            target: action.table.map(str::to_owned),
            outcome,
            reason: reason.map(str::to_owned),
        });
    }

    fn hasten_jobs(&self, table: TableId) {
        self.supervisor.hasten(table);
    }

    fn earlier_writes(&self, table: TableId) -> Option<BoxFuture<'static, ()>> {
        Some(Box::pin(self.publishing.wait(table, &self.clock)?))
    }

    fn exports_spans(&self) -> bool {
        self.telemetry.is_on()
    }

    fn report(&self, request: FinishedRequest) {
        let FinishedRequest { trace, parent, method, route, call, table, status, began, took } =
            request;
        let call = call.map(|TracedCall { service, operation, request_id, error }| ServedCall {
            service,
            operation,
            request_id,
            error,
        });
        let served = Served { trace, parent, method, route, call, table, status, began, took };
        self.telemetry.record(|| telemetry::FinishedRequest::Served(served));
    }
}

/// Passes the changes of the cluster record from the event loop to the gateway's client.
pub(crate) struct GatewayFollower(pub(crate) GatewayIdentity);

impl RecordFollower for GatewayFollower {
    fn set_members(&self, members: &[Member]) {
        self.0.set_members(members);
    }

    fn set_epoch(&self, epoch: Epoch, record: Option<&ClusterRecord>) {
        let needs_workers = record.is_some_and(|it| quoit_workers::wanted(it).next().is_some());
        self.0.set_epoch(epoch, needs_workers);
    }

    fn on_revocation(&self) {
        // The revoked certificate may be that of a node to which the gateway is connected.
        self.0.reconnect();
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use quoit_ring::ClusterId;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use std::net::SocketAddr;

    use super::*;
    use crate::up::fetch;

    const TIMEOUT: Duration = Duration::from_secs(5);

    /// Opens a server that has only health and metrics.
    pub(crate) fn open(
        listen: SocketAddr,
        health: Arc<NodeHealth>,
    ) -> Result<(HttpServer, Endpoints), HttpError> {
        let settings = GatewaySettings {
            listen,
            s3_listen: None,
            tls: None,
            token_file: None,
            require_token: false,
            connections_max: 64,
            connections_per_source_max: 64,
            threads: 2,
            in_flight_max: 1,
            memory_bytes: None,
            idle: TIMEOUT,
            stop_notice: Duration::ZERO,
            trusted_proxies: Default::default(),
            plain_from_proxies: false,
            connects_at_once: false,
            test_access: None,
        };
        let cluster = ClusterSettings {
            id: ClusterId(7),
            node: NodeId(1),
            advertise: listen,
            listen,
            members: Vec::new(),
            contacts: Vec::new(),
        };
        let host = NodeHost::new(Clock::new(0), health);
        let (own, rules) = Default::default();
        let server =
            HttpServer::open(settings, cluster, &own, &rules, None, Arc::new(host.clone()))?;
        Ok((
            server,
            Endpoints::new(
                NodeId(1),
                ApiSettings { data: false, page: false },
                DynamoDbSettings::default(),
                None,
                &host,
            ),
        ))
    }

    async fn get(address: SocketAddr, path: &str) -> (u16, String) {
        let fetched = fetch(address, path, TIMEOUT).await.unwrap();
        (fetched.status, fetched.body)
    }

    #[tokio::test]
    async fn readyz_answers_200_when_ready_and_otherwise_503_with_reasons() {
        let health = NodeHealth::new();
        let (server, api) = open(([127, 0, 0, 1], 0).into(), health.clone()).unwrap();
        let address = server.address();
        let http = server.start(api).unwrap();

        assert_eq!(get(address, "/healthz").await, (200, "alive\n".into()));
        assert_eq!(get(address, "/readyz").await, (503, "starting\n".into()));
        health.set_ready();
        assert_eq!(get(address, "/readyz").await, (200, "ready\n".into()));
        health.set_unready(vec!["disk full".into(), "no record".into()]);
        assert_eq!(get(address, "/readyz").await, (503, "disk full\nno record\n".into()));
        assert_eq!(get(address, "/elsewhere").await.0, 404);
        let (status, text) = get(address, "/v1/tables").await;
        assert!(status == 404 && text.contains("http.data = true"), "{text}");
        let (status, text) = get(address, "/metrics").await;
        assert_eq!(status, 200);
        assert!(text.contains("quoit_requests_total"), "{text}");
        http.stop(quoit_gateway::Stop::Quick).await;
        assert!(fetch(address, "/healthz", TIMEOUT).await.is_err());
    }

    #[tokio::test]
    async fn without_data_a_dynamodb_client_is_told_the_setting() {
        let (server, endpoints) = open(([127, 0, 0, 1], 0).into(), NodeHealth::new()).unwrap();
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        let _http = server.start(endpoints).unwrap();
        let request = "POST / HTTP/1.0\r\nX-Amz-Target: DynamoDB_20120810.ListTables\r\n\r\n";
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.contains("#AccessDeniedException"), "{answer}");
        assert!(answer.contains("http.data = true"), "{answer}");
    }

    #[test]
    fn a_port_in_use_is_named() {
        let (first, _) = open(([127, 0, 0, 1], 0).into(), NodeHealth::new()).unwrap();
        let error = open(first.address(), NodeHealth::new()).unwrap_err();
        assert!(matches!(error, HttpError::InUse(address, _) if address == first.address()));
        assert!(error.to_string().contains("http.listen"), "{error}");
    }
}
