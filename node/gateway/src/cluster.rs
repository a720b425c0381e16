//! The connection of the HTTP server to the cluster. It uses the client library, so every node serves all keys by
//! HTTP, with the library's routing, retries and deadlines.
//!
//! The client prefers this node for the keys that it holds, and passes the frames to it through a channel. HTTP has threads of its own,
//! so that TLS and JSON do not delay replication.
//!
//! The gateway connects with the node's certificate, because nodes accept clients with the certificate of a node too.
//! It tries all members that the node knows, so HTTP works before the node itself serves.

use std::sync::Arc;
use std::time::Duration;

use quoit_certificates::material::TlsMaterial;
use quoit_client::{Client, ClientBuilder, Identity, Profile, Throttling};
use quoit_revocation::RevokedSerials;
use quoit_ring::{Address, ClusterId, Epoch, Member, NodeId};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::{ClusterSettings, Refusal, Target, log_target};

/// Pause between two attempts to connect to the cluster.
const CONNECT_PAUSE: Duration = Duration::from_millis(300);
/// Part of a request's time that may go into fetching a newer cluster record: a quarter.
const REFRESH_SHARE: u32 = 4;

/// How the gateway connects to the cluster.
#[derive(Debug, Clone)]
struct ClusterAccess {
    /// The client's certificates, without contact points.
    builder: ClientBuilder,
    settings: ClusterSettings,
    /// The members in the latest cluster record. Empty until the node has a record.
    recorded: Vec<Member>,
    /// The version of that record.
    epoch: Epoch,
    /// Notified when the node begins to follow a record. An attempt to connect from before that may wait for a second, because its
    /// first packet has found no socket, or because the node had no record.
    has_record: Arc<Notify>,
    /// Whether that record has tables that need a worker.
    needs_workers: bool,
    /// The certificates that the cluster record revokes.
    revoked: RevokedSerials,
    /// How often the certificates or the revocations have changed.
    reloads: u64,
}

/// A client of the cluster, and the certificates with which it has connected.
#[derive(Debug, Clone)]
struct Connected {
    client: Client,
    /// [`ClusterAccess::reloads`] at that time.
    reloads: u64,
}

/// The client of the cluster, which a task keeps connected.
#[derive(Debug)]
pub(crate) struct ClusterClient {
    access: watch::Receiver<ClusterAccess>,
    connected: watch::Receiver<Option<Connected>>,
    /// Notified by each request. The first notification starts the connection.
    wanted: Arc<Notify>,
}

impl ClusterClient {
    /// Starts a task that keeps a client connected to the cluster: from now on with `at_once`, otherwise from the
    /// first request on. The task tries until it succeeds, connects again when `identity` changes, and ends when
    /// `stop` is true.
    pub(crate) fn start(
        identity: &GatewayIdentity,
        at_once: bool,
        mut stop: watch::Receiver<bool>,
    ) -> Self {
        let mut access = identity.0.subscribe();
        let (found, connected) = watch::channel(None);
        let wanted = Arc::new(Notify::new());
        if at_once {
            wanted.notify_one();
        }
        let asked = Arc::clone(&wanted);
        let latest_access = access.clone();
        let has_record = Arc::clone(&access.borrow().has_record);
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
                    () = has_record.notified() => continue,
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
        Self { access: latest_access, connected, wanted }
    }

    /// Whether the client is connected. Unlike [`ClusterClient::client`], this does not start the connection.
    pub(crate) fn is_connected(&self) -> bool {
        self.connected.borrow().is_some()
    }

    /// Completes when the present client is replaced by one with other certificates or revocations.
    pub(crate) fn replacement(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut connected = self.connected.clone();
        connected.mark_unchanged();
        // An error means that the gateway stops.
        async move { drop(connected.changed().await) }
    }

    /// The client that has connected with the present certificates. Waits for it until `deadline`. A client with
    /// earlier ones could still be served by a node whose certificate was revoked since.
    pub(crate) async fn client(&self, deadline: Instant) -> Result<Client, Refusal> {
        self.wanted.notify_one();
        let mut connected = self.connected.clone();
        let is_present = |connected: &Option<Connected>| {
            let reloads = self.access.borrow().reloads;
            connected.as_ref().is_some_and(|connected| connected.reloads == reloads)
        };
        match tokio::time::timeout_at(deadline, connected.wait_for(is_present)).await {
            Ok(Ok(connected)) => Ok(connected.as_ref().expect("it was waited for").client.clone()),
            Ok(Err(_)) | Err(_) => Err(Refusal::Unreachable),
        }
    }

    /// The client, with a record that is not older than the node's, for a request that must end within `timeout`.
    pub(crate) async fn current_client(&self, timeout: Duration) -> Result<Client, Refusal> {
        let client = self.client(Instant::now() + timeout).await?;
        if client.record().epoch < self.access.borrow().epoch {
            // A table may have been dropped and created again, so the client needs the newer record. If no node
            // answers in time, the request goes on with the old record.
            let _ = tokio::time::timeout(timeout / REFRESH_SHARE, client.refresh_record()).await;
        }
        Ok(client)
    }

    pub(crate) fn needs_workers(&self) -> bool {
        self.access.borrow().needs_workers
    }

    /// Finds a table, for a request that must end within `timeout`.
    pub(crate) async fn table(&self, name: &str, timeout: Duration) -> Result<Target, Refusal> {
        let deadline = Instant::now() + timeout;
        let client = self.current_client(timeout).await?;
        let found = tokio::time::timeout_at(deadline, client.table_now(name)).await;
        let table = found.map_err(|_| Refusal::TablesTimedOut)??;
        Ok(Target { table, limits: client.limits(), deadline })
    }
}

/// Changes how the gateway connects to the cluster. Each change is in force when its method returns.
#[derive(Debug, Clone)]
pub struct GatewayIdentity(watch::Sender<ClusterAccess>);

impl GatewayIdentity {
    pub(crate) fn new(
        settings: ClusterSettings,
        own: &TlsMaterial,
        revoked: RevokedSerials,
    ) -> Self {
        Self(watch::Sender::new(ClusterAccess::new(settings, own, revoked)))
    }

    /// Connects to the cluster again, with the certificates of `own`. Requests in progress end on the old
    /// connections.
    pub fn set_certificates(&self, own: &TlsMaterial) {
        self.0.send_modify(|access| access.set_certificates(own));
    }

    /// Connects to the cluster again, so that the certificates of all nodes are verified again.
    pub fn reconnect(&self) {
        self.0.send_modify(|access| access.reloads += 1);
    }

    /// Sets the members of the cluster record, for later connections. A connected client follows the record by itself.
    pub fn set_members(&self, members: &[Member]) {
        // Connections stay as they are, unless the client learns its datacenter.
        self.0.send_if_modified(|access| access.set_recorded(members));
    }

    /// Sets the version of the node's cluster record, and whether its tables need workers.
    /// An idle client does not notice a new record by itself.
    pub fn set_epoch(&self, epoch: Epoch, needs_workers: bool) {
        self.0.send_if_modified(|access| {
            if access.epoch == Epoch(0) && epoch > Epoch(0) {
                access.has_record.notify_waiters();
            }
            access.epoch = epoch;
            access.needs_workers = needs_workers;
            false
        });
    }

    /// Connects a further client with the certificates of this node, however many attempts that takes.
    pub async fn connect(&self) -> Client {
        connect(self.0.subscribe()).await.client
    }
}

impl ClusterAccess {
    fn new(settings: ClusterSettings, tls: &TlsMaterial, revoked: RevokedSerials) -> Self {
        let builder = client_builder(settings.id, tls);
        Self {
            builder,
            settings,
            recorded: Vec::new(),
            epoch: Epoch(0),
            has_record: Arc::default(),
            needs_workers: false,
            revoked,
            reloads: 0,
        }
    }

    fn set_certificates(&mut self, tls: &TlsMaterial) {
        self.builder = client_builder(self.settings.id, tls);
        self.reloads += 1;
    }

    /// Sets the members of the cluster record. Returns whether the client must connect again, because it has learned
    /// its datacenter.
    fn set_recorded(&mut self, members: &[Member]) -> bool {
        let former = self.datacenter().map(str::to_owned);
        self.recorded = members.to_vec();
        self.datacenter() != former.as_deref()
    }

    /// The datacenter of the client, which is that of this node. `None` while all members are in one datacenter.
    fn datacenter(&self) -> Option<&str> {
        let members =
            if self.recorded.is_empty() { &self.settings.members } else { &self.recorded };
        let mut datacenters = members.iter().map(|member| member.zone.datacenter.as_str());
        let own = members.iter().find(|member| member.id == self.settings.node)?;
        let own = own.zone.datacenter.as_str();
        datacenters.any(|datacenter| datacenter != own).then_some(own)
    }

    /// The addresses that are tried, this node's first. For a member that is in the configuration too, the address in
    /// the record does not count: a copy of a cluster must not connect to the original nodes.
    fn contact_points(&self) -> Vec<Address> {
        let is_configured = |id: NodeId| self.settings.members.iter().any(|member| member.id == id);
        let recorded = self.recorded.iter().filter(|member| !is_configured(member.id));
        let members =
            self.settings.members.iter().chain(recorded).map(|member| member.address.into());
        let mut contact_points = vec![Address::from(self.settings.advertise)];
        for address in members.chain(self.settings.contacts.iter().cloned()) {
            if !contact_points.contains(&address) && !address.is_unspecified() {
                contact_points.push(address);
            }
        }
        contact_points
    }
}

/// A client of the cluster that shows the certificate of this node.
pub fn client_builder(cluster: ClusterId, tls: &TlsMaterial) -> ClientBuilder {
    let identity = Identity {
        authority_pem: tls.authority_pem.clone(),
        certificate_pem: tls.certificate_pem.clone(),
        key_pem: tls.key_pem.clone(),
    };
    ClientBuilder::new().cluster(cluster).identity(identity).revoked(tls.revoked_pem.clone())
}

/// Connects to the cluster, however many attempts that takes. Each attempt uses the members that are known then.
async fn connect(access: watch::Receiver<ClusterAccess>) -> Connected {
    loop {
        let (builder, reloads) = {
            let access = access.borrow();
            let builder = access
                .builder
                .clone()
                .name(format!("http of {}", access.settings.node))
                .inside(access.settings.node, access.settings.advertise, access.settings.listen)
                // Waiting requests would take the gateway's room from other tables.
                .profile(Profile::new().throttling(Throttling::Fail))
                .contacts(access.contact_points())
                .revoked_serials(access.revoked.clone());
            let builder = match access.datacenter() {
                Some(datacenter) => builder.datacenter(datacenter),
                None => builder,
            };
            (builder, access.reloads)
        };
        match builder.connect().await {
            Ok(client) => return Connected { client, reloads },
            Err(error) => tracing::info!(
                target: log_target::CLUSTER,
                %error, "HTTP cannot reach the cluster yet"
            ),
        }
        tokio::time::sleep(CONNECT_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use quoit_ring::Zone;

    use super::*;

    fn member(id: u16) -> Member {
        Member {
            id: NodeId(id.into()),
            address: SocketAddr::from(([127, 0, 0, 1], 7_100 + id)),
            zone: Zone { datacenter: "local".to_owned(), rack: format!("r{id}") },
            capacity: 1,
        }
    }

    /// The access of a node that has joined its cluster later.
    fn joined() -> ClusterAccess {
        let settings = ClusterSettings {
            id: ClusterId(7),
            node: NodeId(4),
            advertise: member(4).address,
            listen: member(4).address,
            members: vec![member(4)],
            contacts: vec![member(1).address.into(), member(2).address.into()],
        };
        ClusterAccess::new(settings, &TlsMaterial::default(), RevokedSerials::default())
    }

    #[test]
    fn the_gateway_is_in_the_datacenter_of_its_node() {
        let mut access = joined();
        let mut members = [1, 2, 4].map(member);
        assert!(!access.set_recorded(&members));
        assert_eq!(access.datacenter(), None, "there is only one");
        members[2].zone.datacenter = "dc2".to_owned();
        assert!(access.set_recorded(&members), "the client connects again");
        assert_eq!(access.datacenter(), Some("dc2"));
        assert!(!access.set_recorded(&members));
        access.set_certificates(&TlsMaterial::default());
        assert_eq!(access.datacenter(), Some("dc2"));
    }

    #[test]
    fn the_gateway_tries_contacts_and_all_members_of_the_record() {
        let mut access = joined();
        let ports = |access: &ClusterAccess| -> Vec<u16> {
            access.contact_points().iter().map(Address::port).collect()
        };
        assert_eq!(ports(&access), [7104, 7101, 7102]);
        // n1 has left, and n3 and n5 are members that the configuration does not name.
        access.set_recorded(&[2, 3, 4, 5].map(member));
        assert_eq!(ports(&access), [7104, 7102, 7103, 7105, 7101]);
        access.set_certificates(&TlsMaterial::default());
        assert_eq!(ports(&access), [7104, 7102, 7103, 7105, 7101]);
    }
}
