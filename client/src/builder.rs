//! [`ClientBuilder`]: settings of a client, set by functions or read from a directory that `quoit ca` has written.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quoit_protocol::{AskRecord, FailureCode};
use quoit_quic::{NameResolver, ResolveError};
use quoit_revocation::RevokedSerials;
use quoit_ring::{Address, ClusterId, NodeId, ParseClusterIdError, Zone, odd_character_hint};
use quoit_session::{Configuration, OperationError, Request, Seed};
use serde::Deserialize;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::client::{Client, Known, trail_of};
use crate::runtime::Tokio;
use crate::transport::connection::{CERTIFICATE_REFUSED, NODE_REFUSED};
use crate::transport::contacts::Contacts;
use crate::transport::credentials::{CredentialFiles, Credentials, IdentityFiles, read};
use crate::transport::driver::{Driver, OwnNode};
use crate::transport::tls;
use crate::{FoundingClient, Profile, Trail, TrailEntry};

/// Default for the maximum number of requests in flight.
const IN_FLIGHT_MAX: usize = 4_096;
/// Default timeout for connecting to the cluster.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of names without an address that an error shows.
const UNRESOLVED_SHOWN_MAX: usize = 3;
/// Name of the configuration file in a client's directory.
const CONFIGURATION_FILE: &str = "client.toml";

/// TLS credentials: the cluster's CA certificate, and this client's certificate and key, as PEM.
///
/// ```
/// # let _cluster = quoit_sandbox::Cluster::start();
/// use quoit_client::Identity;
/// use std::{fs, path::Path};
///
/// let directory = Path::new("../quoit/quoit-data/client");
/// let identity = Identity {
///     authority_pem: fs::read(directory.join("authority.pem"))?,
///     certificate_pem: fs::read(directory.join("client.pem"))?,
///     key_pem: fs::read(directory.join("client.key"))?,
/// };
/// // `Debug` hides the key, so it cannot get into a log.
/// assert_eq!(format!("{identity:?}"), "Identity(..)");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// Certificate of the cluster's CA.
    pub authority_pem: Vec<u8>,
    /// Certificate of the client, followed by the intermediate certificates if there are any.
    pub certificate_pem: Vec<u8>,
    /// Private key of the client's certificate.
    pub key_pem: Vec<u8>,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Identity(..)")
    }
}

/// The settings of a client.
///
/// ```
/// # quoit_sandbox::with_cluster(async || {
/// use quoit_client::ClientBuilder;
/// use std::time::Duration;
///
/// let client = ClientBuilder::from_directory("../quoit/quoit-data/client")?
///     .name("the shop's front")
///     .request_timeout(Duration::from_secs(2))
///     .connect()
///     .await?;
/// assert_eq!(client.table("carts").await?.name(), "carts");
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct ClientBuilder {
    cluster: Option<ClusterId>,
    contacts: Contacts,
    identity: Option<Identity>,
    revoked_pem: Vec<u8>,
    revoked_serials: RevokedSerials,
    /// Files from which the credentials are read again for each connection.
    files: CredentialFiles,
    profile: Profile,
    zone: Option<Zone>,
    own_node: Option<OwnNode>,
    datacenter: Option<String>,
    in_flight_max: usize,
    connect_timeout: Duration,
    name: String,
}

/// Why a client could not be created. Nothing was changed in the cluster.
///
/// ```
/// use quoit_client::{ClientBuilder, ConnectError};
///
/// match ClientBuilder::from_directory("/none") {
///     Err(ConnectError::File { path, .. }) => assert!(path.ends_with("client.toml")),
///     other => panic!("{other:?}"),
/// }
/// ```
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// A file of the client's directory cannot be read. Check the path and its permissions.
    #[error("{} cannot be read", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The reason.
        #[source]
        source: io::Error,
    },
    /// `client.toml` has an error. Correct it.
    #[error("{} is wrong: {message}", path.display())]
    Configuration {
        /// The file.
        path: PathBuf,
        /// The error, and its position in the file.
        message: String,
    },
    /// A required setting is missing.
    #[error("a setting of the client is missing: {0}")]
    Missing(&'static str),
    /// The certificates or the key cannot be used.
    #[error("the client's identity cannot be used: {0}")]
    Identity(String),
    /// The operating system refused to open a UDP socket.
    #[error("no UDP socket can be opened")]
    Socket(#[source] io::Error),
    /// The operating system returned no random numbers.
    #[error("the operating system gives no random numbers: {0}")]
    Randomness(String),
    /// The cluster knows this client, but has given it no role. Ask the operator of the cluster for one.
    #[error("{message}")]
    Forbidden {
        /// The roles that would suffice, and who can assign them, as text for people.
        message: String,
    },
    /// No contact point could be used. The trail gives the reason for each.
    #[error("the cluster cannot be reached ({0})")]
    Unreachable(Trail),
}

impl ConnectError {
    /// Whether all nodes that were tried have answered, and a certificate was refused each time.
    #[doc(hidden)]
    pub fn is_refusal(&self) -> bool {
        let is_refusal = |entry: &TrailEntry| {
            [CERTIFICATE_REFUSED, NODE_REFUSED].iter().any(|text| entry.what.contains(text))
        };
        matches!(self, Self::Unreachable(Trail { entries, .. }) if !entries.is_empty() && entries.iter().all(is_refusal))
    }

    /// Adds the contact points that have no address to the reasons.
    fn with_unresolved(mut self, errors: &[ResolveError]) -> Self {
        if let Self::Unreachable(trail) = &mut self {
            let entry = |error: &ResolveError| TrailEntry { node: None, what: error.to_string() };
            trail.entries.extend(errors.iter().take(UNRESOLVED_SHOWN_MAX).map(entry));
        }
        self
    }

    fn from_session(error: OperationError) -> Self {
        match error {
            OperationError::Refused { failure, .. } if failure.code == FailureCode::Forbidden => {
                Self::Forbidden { message: failure.message }
            }
            error => Self::Unreachable(trail_of(error)),
        }
    }
}

/// The contents of `client.toml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConfigurationFile {
    cluster: String,
    contact_points: Vec<String>,
    authority: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
    revoked: Option<PathBuf>,
    datacenter: Option<String>,
    rack: Option<String>,
}

impl ConfigurationFile {
    /// Refuses an empty path, which would stand for the directory itself.
    fn check_paths(&self) -> Result<(), String> {
        let paths = [
            ("authority", Some(&self.authority)),
            ("certificate", Some(&self.certificate)),
            ("key", Some(&self.key)),
            ("revoked", self.revoked.as_ref()),
        ];
        match paths.iter().find(|(_, path)| path.is_some_and(|path| path.as_os_str().is_empty())) {
            Some((name, _)) => Err(format!("{name} is empty: write the path of the file")),
            None => Ok(()),
        }
    }

    fn addresses(&self) -> Result<Vec<Address>, String> {
        let address =
            |text: &String| text.parse().map_err(|error| format!("contact_points: {error}"));
        self.contact_points.iter().map(address).collect()
    }
}

impl Default for ClientBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl ClientBuilder {
    /// Creates a builder with the defaults: a timeout of 5 s, and 4,096 requests in flight.
    pub fn new() -> Self {
        Self {
            cluster: None,
            contacts: Contacts::default(),
            identity: None,
            revoked_pem: Vec::new(),
            revoked_serials: RevokedSerials::default(),
            files: CredentialFiles::default(),
            profile: Profile::new(),
            zone: None,
            own_node: None,
            datacenter: None,
            in_flight_max: IN_FLIGHT_MAX,
            connect_timeout: CONNECT_TIMEOUT,
            name: format!("quoit-client {}", env!("CARGO_PKG_VERSION")),
        }
    }

    /// Reads `client.toml` in a directory, and the files that it names (relative to the directory). The client
    /// reads the named files again for each connection, so that a running program uses renewed certificates.
    ///
    /// ```toml
    /// cluster = "00112233445566778899aabbccddeeff"
    /// contact_points = ["127.0.0.1:7101", "db2.example.com:7101"]
    /// authority = "authority.pem"
    /// certificate = "client.pem"
    /// key = "client.key"
    /// # Optional: the list of revoked certificates that `quoit ca revoke` writes.
    /// revoked = "revoked.pem"
    /// # Optional: where the client is (see `ClientBuilder::datacenter` and `ClientBuilder::zone`).
    /// datacenter = "dc1"
    /// rack = "r1"
    /// ```
    ///
    /// ```
    /// # quoit_sandbox::with_cluster(async || {
    /// use quoit_client::ClientBuilder;
    ///
    /// let builder = ClientBuilder::from_directory("../quoit/quoit-data/client")?;
    /// let client = builder.connect().await?;
    /// assert_eq!(client.record().members.len(), 1);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`ConnectError::File`] and [`ConnectError::Configuration`], which name the file.
    pub fn from_directory(directory: impl AsRef<Path>) -> Result<Self, ConnectError> {
        let directory = directory.as_ref();
        let path = directory.join(CONFIGURATION_FILE);
        let wrong = |message: String| ConnectError::Configuration { path: path.clone(), message };
        let text = String::from_utf8(read(&path)?)
            .map_err(|_| wrong("it is not UTF-8 text".to_owned()))?;
        let file: ConfigurationFile = toml::from_str(&text).map_err(|error| {
            match error.span().and_then(|span| odd_character_hint(&text, span.start)) {
                Some(hint) => wrong(format!("{}; {hint}", error.to_string().trim_end())),
                None => wrong(error.to_string()),
            }
        })?;
        file.check_paths().map_err(wrong)?;
        let contact_points = file.addresses().map_err(wrong)?;
        let cluster = file
            .cluster
            .parse()
            .map_err(|error: ParseClusterIdError| wrong(format!("cluster: {error}")))?;
        if file.contact_points.is_empty() {
            return Err(wrong("contact_points is empty: name at least one node".to_owned()));
        }
        if file.rack.is_some() && file.datacenter.is_none() {
            return Err(wrong("rack has no datacenter: name the datacenter as well".to_owned()));
        }
        let identity = IdentityFiles {
            authority: directory.join(file.authority),
            certificate: directory.join(file.certificate),
            key: directory.join(file.key),
        };
        let revoked = file.revoked.map(|path| directory.join(path));
        let revoked_pem = revoked.as_deref().map(read).transpose()?.unwrap_or_default();
        let builder = Self::new().cluster(cluster).contacts(contact_points);
        let builder = builder.identity(identity.read()?).revoked(revoked_pem);
        let builder = match (file.datacenter, file.rack) {
            (Some(datacenter), Some(rack)) => builder.zone(datacenter, rack),
            (Some(datacenter), None) => builder.datacenter(datacenter),
            (None, _) => builder,
        };
        let files = CredentialFiles { identity: Some(identity), revoked };
        Ok(Self { files, ..builder })
    }

    /// Id of the cluster. Nodes of another cluster are refused.
    pub fn cluster(mut self, cluster: ClusterId) -> Self {
        self.cluster = Some(cluster);
        self
    }

    /// Addresses of some nodes, from which the client learns the others. If all are IPv4 addresses, the client uses
    /// IPv4 only.
    pub fn contact_points(self, addresses: impl IntoIterator<Item = SocketAddr>) -> Self {
        self.contacts(addresses.into_iter().map(Address::from))
    }

    /// Like [`ClientBuilder::contact_points`], but the addresses may have host names. One name may stand for several
    /// nodes. Whenever no member answers, the client resolves the names again. So it finds a cluster whose addresses have
    /// all changed.
    ///
    /// ```
    /// let builder = quoit_client::ClientBuilder::new().contacts(["quoit.example.com:7101".parse()?]);
    /// # Ok::<(), quoit_client::ParseAddressError>(())
    /// ```
    pub fn contacts(mut self, addresses: impl IntoIterator<Item = Address>) -> Self {
        self.contacts.addresses = addresses.into_iter().collect();
        self
    }

    /// The source of addresses for host names, in place of the system's resolver.
    #[doc(hidden)]
    pub fn resolver(mut self, resolver: NameResolver) -> Self {
        self.contacts.resolver = resolver;
        self
    }

    /// A client for `quoit init`, and the contact points that it is to ask.
    #[doc(hidden)]
    pub fn for_founding(&self) -> Result<(FoundingClient, Vec<Address>), ConnectError> {
        let (cluster, credentials) = self.check()?;
        let client = FoundingClient { cluster, name: self.name.clone(), credentials };
        Ok((client, self.contacts.addresses.clone()))
    }

    /// Checks that no setting is missing, and that the credentials can be used.
    fn check(&self) -> Result<(ClusterId, Arc<Credentials>), ConnectError> {
        let Self { cluster, identity, revoked_pem, revoked_serials, files, .. } = self.clone();
        let cluster = cluster.ok_or(ConnectError::Missing("the id of the cluster"))?;
        let identity = identity.ok_or(ConnectError::Missing("its certificate and key"))?;
        if self.contacts.addresses.is_empty() {
            return Err(ConnectError::Missing("the address of a node"));
        }
        Ok((cluster, Credentials::new(identity, revoked_pem, revoked_serials, files)?))
    }

    /// Credentials of the client.
    pub fn identity(mut self, identity: Identity) -> Self {
        self.identity = Some(identity);
        self.files.identity = None;
        self
    }

    /// Lists of revoked certificates, in PEM, as `quoit ca revoke` writes them. The client does not connect to
    /// nodes with a listed certificate. Without a list of its authority, a certificate is valid until it expires.
    pub fn revoked(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.revoked_pem = pem.into();
        self.files.revoked = None;
        self
    }

    /// Further revoked certificates: those of the cluster record, which only the client inside a node knows.
    #[doc(hidden)]
    pub fn revoked_serials(self, revoked_serials: RevokedSerials) -> Self {
        Self { revoked_serials, ..self }
    }

    /// Timeout of a request (default: 5 s). A [`Table`](crate::Table) may override it.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.profile.timeout = Some(timeout);
        self
    }

    /// Timeout of [`ClientBuilder::connect`] (default: 5 s).
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Defaults for all requests of this client. A [`Table`](crate::Table) may override them.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile.or(&self.profile);
        self
    }

    /// Datacenter and rack of the client. Coordinators in the same rack are preferred, then those in the same
    /// datacenter, as long as they answer in time. Requests at local levels ask only nodes in the datacenter (see
    /// [`ClientBuilder::datacenter`]).
    pub fn zone(mut self, datacenter: impl Into<String>, rack: impl Into<String>) -> Self {
        let zone = Zone { datacenter: datacenter.into(), rack: rack.into() };
        self.datacenter = Some(zone.datacenter.clone());
        self.zone = Some(zone);
        self
    }

    /// Sets the datacenter of the client. Coordinators there are preferred, as long as they answer in time.
    ///
    /// In a cluster whose datacenters count separately, the levels [`LocalOne`](crate::Level::LocalOne) and
    /// [`LocalQuorum`](crate::Level::LocalQuorum) need this setting, and ask only nodes in this datacenter.
    /// [`Profile::other_datacenters`] says what happens while none of them can be reached.
    pub fn datacenter(mut self, name: impl Into<String>) -> Self {
        let name = name.into();
        // The rack of another datacenter says nothing about this one.
        self.zone = self.zone.filter(|zone| zone.datacenter == name);
        self.datacenter = Some(name);
        self
    }

    /// Says that the client runs in the process of this node. It prefers the node, and reaches it without the network.
    #[doc(hidden)]
    pub fn inside(mut self, id: NodeId, advertise: SocketAddr, listen: SocketAddr) -> Self {
        self.own_node = Some(OwnNode::new(id, advertise, listen));
        self
    }

    /// The datacenter that is set, if any.
    #[doc(hidden)]
    pub fn datacenter_name(&self) -> Option<&str> {
        self.datacenter.as_deref().or(self.zone.as_ref().map(|zone| zone.datacenter.as_str()))
    }

    /// Maximum number of requests in flight (default: 4,096). Further requests fail with `Overloaded`.
    pub fn in_flight_max(mut self, count: usize) -> Self {
        self.in_flight_max = count.max(1);
        self
    }

    /// Name of the client in the nodes' logs.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Connects to the cluster, and returns once the client knows the cluster record. A task of the current tokio
    /// runtime then maintains the connections.
    ///
    /// ```
    /// # quoit_sandbox::with_cluster(async || {
    /// use quoit_client::ClientBuilder;
    ///
    /// let builder = ClientBuilder::from_directory("../quoit/quoit-data/client")?;
    /// let client = builder.connect().await?;
    /// assert!(client.record().table("carts").is_some());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`ConnectError`]. Fails after [`ClientBuilder::connect_timeout`], later if names resolve slowly, or at once if all contact points
    /// refuse the client for good, for example because of its certificate.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime with I/O and time enabled.
    pub async fn connect(self) -> Result<Client, ConnectError> {
        let (cluster, credentials) = self.check()?;
        let began = Instant::now();
        let (contact_points, unresolved) = self.contacts.resolve_within(self.connect_timeout).await;
        if contact_points.is_empty() {
            return Err(ConnectError::Unreachable(Trail::default()).with_unresolved(&unresolved));
        }
        let dialled = contact_points.iter().copied().chain(self.own_node.map(|own| own.local));
        let endpoint = tls::endpoint(&Vec::from_iter(dialled)).map_err(ConnectError::Socket)?;
        let configuration = Configuration {
            cluster,
            contact_points,
            client: self.name,
            in_flight_max: self.in_flight_max,
            zone: self.zone,
            own_node: self.own_node.map(|own| own.id),
            datacenter: self.datacenter,
        };
        let clock = Tokio::start();
        let (commands, commands_taken) = mpsc::channel(self.in_flight_max);
        let (known, known_seen) = watch::channel(Known::default());
        let driver = Driver::new(
            configuration,
            seed()?,
            endpoint,
            credentials,
            clock,
            commands_taken,
            known,
        )
        .inside(self.own_node);
        let dropped_count = driver.dropped_count();
        tokio::spawn(driver.run(self.contacts));
        let client =
            Client::driven_by(Arc::new(clock), commands, known_seen, self.profile, dropped_count);
        // A slow resolver must not use up the time for an attempt to connect.
        let timeout =
            self.connect_timeout.saturating_sub(began.elapsed()).max(self.connect_timeout / 2);
        let submission = client
            .driver
            .submit(Request::new(AskRecord::default()), None, &Profile::new().timeout(timeout))
            .map_err(ConnectError::from_session)?;
        match submission.outcome().await {
            Some(Ok(_)) => Ok(client),
            Some(Err(error)) => Err(ConnectError::from_session(error).with_unresolved(&unresolved)),
            None => Err(ConnectError::Unreachable(Trail::default())),
        }
    }
}

fn seed() -> Result<Seed, ConnectError> {
    let draw = || getrandom::u64().map_err(|error| ConnectError::Randomness(error.to_string()));
    Ok(Seed(draw()?, draw()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_in_the_file_is_refused_with_its_cause() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let good = "cluster = \"00112233445566778899aabbccddeeff\"\ncontact_points = [\"127.0.0.1:7101\"]\n\
                    authority = \"a\"\ncertificate = \"c\"\nkey = \"k\"\n";
        for (from, to, cause) in [
            ("\"c\"", "\"\"", "certificate is empty"),
            ("key =", "key\u{a0}=", "U+00A0"),
            ("\"a\"", "“a”", "typographic quote"),
            (":7101", ":", "with a port"),
        ] {
            std::fs::write(directory.path().join(CONFIGURATION_FILE), good.replace(from, to))
                .expect("ours");
            let error = ClientBuilder::from_directory(directory.path()).expect_err("it is wrong");
            assert!(error.to_string().contains(cause), "{error}");
        }
    }

    #[test]
    fn the_place_that_was_named_last_counts() {
        let place = |builder: ClientBuilder| {
            (builder.datacenter, builder.zone.map(|zone| (zone.datacenter, zone.rack)))
        };
        let (dc1, r1) = ("dc1".to_owned(), "r1".to_owned());
        let builder = ClientBuilder::new().zone("dc1", "r1");
        let zone = Some((dc1.clone(), r1));
        assert_eq!(place(builder.clone()), (Some(dc1.clone()), zone.clone()));
        assert_eq!(place(builder.clone().datacenter("dc1")), (Some(dc1.clone()), zone.clone()));
        let elsewhere = builder.datacenter("dc2");
        assert_eq!(place(elsewhere.clone()), (Some("dc2".to_owned()), None));
        assert_eq!(place(elsewhere.zone("dc1", "r1")), (Some(dc1), zone));
    }
}
