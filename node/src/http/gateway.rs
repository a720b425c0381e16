//! The connection of the HTTP server to the cluster. It uses the client library, so every node serves all keys by
//! HTTP, with the library's routing, retries and deadlines.
//!
//! Requests for keys of this node go through QUIC as well. A direct path into the event loop would be faster for
//! those, but would need its own retries and deadlines. Also, HTTP has a thread of its own, so that TLS and JSON do
//! not delay replication.
//!
//! The gateway connects with the node's certificate, because nodes accept clients with the certificate of a node too.
//! It tries all members that the node knows, so HTTP works before the node itself serves.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quoit_certificates::material::TlsMaterial;
use quoit_client::{Client, ClientBuilder, Key, Level, Limits, Profile, Reading, Table, TraceId};
use quoit_revocation::RevokedSerials;
use quoit_ring::{Epoch, Member, NodeId};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

use super::body::BodyMemory;
use super::problem::{Kind, Problem};
use crate::config::Config;
use crate::credentials::client_builder;

/// Pause between two attempts to connect to the cluster.
const CONNECT_PAUSE: Duration = Duration::from_millis(300);
/// Part of a request's time that may go into fetching a newer cluster record: a quarter.
const REFRESH_SHARE: u32 = 4;

/// How the gateway connects to the cluster.
#[derive(Debug, Clone)]
pub(super) struct ClusterAccess {
    /// The client's name and certificates, without contact points.
    builder: ClientBuilder,
    node: NodeId,
    own: SocketAddr,
    /// The members in the configuration, of which some may have moved or left since.
    configured: Vec<Member>,
    contacts: Vec<SocketAddr>,
    /// The members in the latest cluster record. Empty until the node has a record.
    recorded: Vec<Member>,
    /// The version of that record.
    pub(super) epoch: Epoch,
    /// The certificates that the cluster record revokes.
    pub(super) revoked: RevokedSerials,
    /// How often the certificates or the revocations have changed.
    pub(super) reloads: u64,
}

/// A client of the cluster, and the certificates with which it has connected.
#[derive(Debug, Clone)]
struct Connected {
    client: Client,
    /// [`ClusterAccess::reloads`] at that time.
    reloads: u64,
}

/// The client of the cluster, with the limits on requests in progress and on memory. Clones share all of these.
#[derive(Debug, Clone)]
pub(super) struct Gateway {
    access: watch::Receiver<ClusterAccess>,
    connected: watch::Receiver<Option<Connected>>,
    /// Notified by each request. The first notification starts the connection.
    wanted: Arc<Notify>,
    in_flight: Arc<Semaphore>,
    pub(super) body_memory: BodyMemory,
    /// The trace to which the operations of a request belong.
    trace: Option<TraceId>,
}

/// The table of a request, and the deadline of the request.
pub(super) struct Target {
    pub(super) table: Table,
    pub(super) limits: Limits,
    deadline: Instant,
}

impl Gateway {
    /// Starts a task that keeps a client connected to the cluster: from now on with `at_once`, otherwise from the
    /// first request on. The task tries until it succeeds, connects again when `access` changes, and ends when
    /// `stop` is true.
    pub(super) fn start(
        mut access: watch::Receiver<ClusterAccess>,
        in_flight_max: usize,
        at_once: bool,
        mut stop: watch::Receiver<bool>,
    ) -> Self {
        let (found, connected) = watch::channel(None);
        let wanted = Arc::new(Notify::new());
        if at_once {
            wanted.notify_one();
        }
        let asked = Arc::clone(&wanted);
        let latest_access = access.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = asked.notified() => {}
                _ = stop.wait_for(|stopping| *stopping) => return,
            }
            loop {
                access.mark_unchanged();
                let connected = tokio::select! {
                    connected = connect(access.clone()) => connected,
                    Ok(()) = access.changed() => continue,
                    _ = stop.wait_for(|stopping| *stopping) => break,
                };
                // Requests in progress have a clone of the old client, whose connections close after the last of
                // them.
                found.send_replace(Some(connected));
                tokio::select! {
                    Ok(()) = access.changed() => {}
                    _ = stop.wait_for(|stopping| *stopping) => break,
                }
            }
            if let Some(connected) = found.send_replace(None) {
                connected.client.close().await;
            }
        });
        let in_flight = Arc::new(Semaphore::new(in_flight_max));
        let body_memory = BodyMemory::new();
        Self { access: latest_access, connected, wanted, in_flight, body_memory, trace: None }
    }

    /// A clone for a request that belongs to this trace.
    pub(super) fn traced(&self, trace: TraceId) -> Self {
        Self { trace: Some(trace), ..self.clone() }
    }

    /// Admits a request, or refuses it if too many are in progress. Keep the permit until the answer has been sent.
    pub(super) fn admit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.in_flight).try_acquire_owned().map_err(|_| {
            let detail = "this node has the maximum number of requests in progress: try again later, or ask another node";
            Problem::new(Kind::Overloaded, detail).closing()
        })
    }

    /// Whether the client is connected. Unlike [`Gateway::client`], this does not start the connection.
    pub(super) fn is_connected(&self) -> bool {
        self.connected.borrow().is_some()
    }

    /// The client that has connected with the present certificates. Waits for it until `deadline`. A client with
    /// earlier ones could still be served by a node whose certificate was revoked since.
    pub(super) async fn client(&self, deadline: Instant) -> Result<Client, Problem> {
        self.wanted.notify_one();
        let mut connected = self.connected.clone();
        let is_present = |connected: &Option<Connected>| {
            let reloads = self.access.borrow().reloads;
            connected.as_ref().is_some_and(|connected| connected.reloads == reloads)
        };
        match tokio::time::timeout_at(deadline, connected.wait_for(is_present)).await {
            Ok(Ok(connected)) => Ok(connected.as_ref().expect("it was waited for").client.clone()),
            Ok(Err(_)) | Err(_) => {
                let detail = "this node does not reach its cluster (see its log): nothing was done";
                Err(Problem::new(Kind::Unavailable, detail))
            }
        }
    }

    /// Finds a table, for a request that must end within `timeout`.
    pub(super) async fn table(&self, name: &str, timeout: Duration) -> Result<Target, Problem> {
        let deadline = Instant::now() + timeout;
        let client = self.client(deadline).await?;
        if client.record().epoch < self.access.borrow().epoch {
            // The table may have been dropped and created again, so the client needs the newer record. If no node
            // answers in time, the request goes on with the old record.
            let _ = tokio::time::timeout(timeout / REFRESH_SHARE, client.refresh_record()).await;
        }
        let table =
            tokio::time::timeout_at(deadline, client.table_now(name)).await.map_err(|_| {
                Problem::new(
                    Kind::TimedOut,
                    "the list of tables was not available in time; nothing was done",
                )
            })??;
        let table = match self.trace {
            Some(trace) => table.with_profile(&Profile::new().trace(trace)),
            None => table,
        };
        Ok(Target { table, limits: client.limits(), deadline })
    }
}

impl Target {
    /// Refuses a key that is longer than the cluster stores. `bytes` is the length of the partition key and the sort
    /// key together.
    pub(super) fn check_key_length(&self, bytes: usize) -> Result<(), Problem> {
        let bytes_max = self.limits.key_bytes_max as usize;
        if bytes <= bytes_max {
            return Ok(());
        }
        let detail =
            format!("the key has {bytes} bytes, its sort key included; the limit is {bytes_max}");
        Err(Problem::new(Kind::KeyTooLong, detail))
    }

    /// Sets a new deadline, `timeout` from now.
    pub(super) fn with_timeout(self, timeout: Duration) -> Self {
        Self { deadline: Instant::now() + timeout, ..self }
    }

    /// The table, for an operation that must end before the deadline of the request.
    pub(super) fn table_until_deadline(&self) -> Table {
        let left = self.deadline.saturating_duration_since(Instant::now());
        self.table.clone().with_timeout(left)
    }

    /// Reads a key, until the deadline of the request.
    pub(super) async fn read(&self, key: &Key, level: Option<Level>) -> Result<Reading, Problem> {
        let mut table = self.table_until_deadline();
        if let Some(level) = level {
            table = table.with_read_level(level);
        }
        Ok(table.get(key).await?)
    }
}

impl ClusterAccess {
    pub(super) fn new(config: &Config, tls: &TlsMaterial) -> Self {
        let name = format!("http of {}", config.node.id);
        Self {
            builder: client_builder(config.cluster.id, tls).name(name),
            node: config.node.id,
            own: config.node.advertise,
            configured: config.cluster.members.clone(),
            contacts: config.cluster.contacts.clone(),
            recorded: Vec::new(),
            epoch: Epoch(0),
            revoked: RevokedSerials::default(),
            reloads: 0,
        }
    }

    /// Changes the certificates and the configuration. Keeps the members of the cluster record.
    pub(super) fn configure(&mut self, config: &Config, tls: &TlsMaterial) {
        let recorded = std::mem::take(&mut self.recorded);
        *self = Self {
            recorded,
            epoch: self.epoch,
            revoked: self.revoked.clone(),
            reloads: self.reloads + 1,
            ..Self::new(config, tls)
        };
    }

    /// Sets the members of the cluster record. Returns whether the client must connect again, because it has learned
    /// its datacenter.
    pub(super) fn set_recorded(&mut self, members: &[Member]) -> bool {
        let former = self.datacenter().map(str::to_owned);
        self.recorded = members.to_vec();
        self.datacenter() != former.as_deref()
    }

    /// The datacenter of the client, which is that of this node. `None` while all members are in one datacenter.
    fn datacenter(&self) -> Option<&str> {
        let members = if self.recorded.is_empty() { &self.configured } else { &self.recorded };
        let mut datacenters = members.iter().map(|member| member.zone.datacenter.as_str());
        let own = members.iter().find(|member| member.id == self.node)?;
        let own = own.zone.datacenter.as_str();
        datacenters.any(|datacenter| datacenter != own).then_some(own)
    }

    /// The addresses that are tried, this node's first. For a member that is in the configuration too, the address in
    /// the record does not count: a copy of a cluster must not connect to the original nodes.
    fn contact_points(&self) -> Vec<SocketAddr> {
        let is_configured = |id: NodeId| self.configured.iter().any(|member| member.id == id);
        let recorded = self.recorded.iter().filter(|member| !is_configured(member.id));
        let members = self.configured.iter().chain(recorded).map(|member| member.address);
        let mut contact_points = vec![self.own];
        for address in members.chain(self.contacts.iter().copied()) {
            if !contact_points.contains(&address) {
                contact_points.push(address);
            }
        }
        contact_points
    }
}

/// Connects to the cluster, however many attempts that takes. Each attempt uses the members that are known then.
async fn connect(access: watch::Receiver<ClusterAccess>) -> Connected {
    loop {
        let (builder, reloads) = {
            let access = access.borrow();
            let builder = access
                .builder
                .clone()
                .contact_points(access.contact_points())
                .revoked_serials(access.revoked.clone());
            let builder = match access.datacenter() {
                Some(datacenter) => builder.datacenter(datacenter),
                None => builder,
            };
            (builder, access.reloads)
        };
        match builder.connect().await {
            Ok(client) => return Connected { client, reloads },
            Err(error) => tracing::info!(%error, "HTTP cannot reach the cluster yet"),
        }
        tokio::time::sleep(CONNECT_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use quoit_ring::Zone;

    use super::*;

    /// A node that has joined a cluster later.
    const JOINED: &str = r#"
        [node]
        id = "n4"
        data_directory = "data"
        listen = "127.0.0.1:7104"
        [tls]
        authority = "authority.pem"
        certificate = "node.pem"
        key = "node.key"
        [cluster]
        id = "9f86d081884c7d659a2feaa0c55ad015"
        contacts = ["127.0.0.1:7101", "127.0.0.1:7102"]
    "#;

    fn member(id: u16) -> Member {
        Member {
            id: NodeId(id.into()),
            address: SocketAddr::from(([127, 0, 0, 1], 7_100 + id)),
            zone: Zone { datacenter: "local".to_owned(), rack: format!("r{id}") },
            capacity: 1,
        }
    }

    fn joined() -> (Config, TlsMaterial, ClusterAccess) {
        let config = Config::parse(JOINED, Path::new("/srv/n4"), &BTreeMap::new()).unwrap();
        let tls = TlsMaterial {
            authority_pem: Vec::new(),
            certificate_pem: Vec::new(),
            key_pem: Vec::new(),
            revoked_pem: Vec::new(),
            http_authority_pem: Vec::new(),
        };
        let access = ClusterAccess::new(&config, &tls);
        (config, tls, access)
    }

    #[test]
    fn the_gateway_is_in_the_datacenter_of_its_node() {
        let (config, tls, mut access) = joined();
        let mut members = [1, 2, 4].map(member);
        assert!(!access.set_recorded(&members));
        assert_eq!(access.datacenter(), None, "there is only one");
        members[2].zone.datacenter = "dc2".to_owned();
        assert!(access.set_recorded(&members), "the client connects again");
        assert_eq!(access.datacenter(), Some("dc2"));
        assert!(!access.set_recorded(&members));
        access.configure(&config, &tls);
        assert_eq!(access.datacenter(), Some("dc2"));
    }

    #[test]
    fn the_gateway_tries_contacts_and_all_members_of_the_record() {
        let (config, tls, mut access) = joined();
        let ports = |access: &ClusterAccess| -> Vec<u16> {
            access.contact_points().iter().map(SocketAddr::port).collect()
        };
        assert_eq!(ports(&access), [7104, 7101, 7102]);
        // n1 has left, and n3 and n5 are members that the configuration does not name.
        access.set_recorded(&[2, 3, 4, 5].map(member));
        assert_eq!(ports(&access), [7104, 7102, 7103, 7105, 7101]);
        access.configure(&config, &tls);
        assert_eq!(ports(&access), [7104, 7102, 7103, 7105, 7101]);
    }
}
