//! The settings of a gateway. The program takes them from the node's configuration.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quoit_ring::{Address, ClusterId, Member, NodeId};

use crate::{TestAccess, TrustedProxies};

/// Where a gateway listens, which credentials it accepts, and its limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewaySettings {
    /// The TCP address. Port 0 means any free port.
    pub listen: SocketAddr,
    /// The TCP address of the S3 endpoint, which has the same credentials and limits.
    pub s3_listen: Option<SocketAddr>,
    /// The credentials for HTTPS. If they are set, only encrypted requests are authenticated.
    pub tls: Option<HttpTlsSettings>,
    /// A file with one token per line.
    pub token_file: Option<PathBuf>,
    /// Whether a client without a certificate must send a token, even before the cluster has one.
    pub require_token: bool,
    /// Maximum number of open connections.
    pub connections_max: usize,
    /// Maximum number of open connections from one address.
    pub connections_per_source_max: usize,
    /// Maximum number of operations in progress.
    pub in_flight_max: usize,
    /// The node's limit on memory, by which the pools are sized.
    pub memory_bytes: Option<u64>,
    /// How long a connection may wait for the head of a request.
    pub idle: Duration,
    /// How long the probes of a stopping node fail before its ports close.
    pub stop_notice: Duration,
    /// The proxies that may name the address of a client.
    pub trusted_proxies: TrustedProxies,
    /// Whether these proxies end TLS, so that their plain connections count as encrypted.
    pub plain_from_proxies: bool,
    /// Number of threads that serve requests.
    pub threads: usize,
    /// Whether the gateway connects to the cluster at its start. Otherwise it connects when a request needs the cluster.
    pub connects_at_once: bool,
    /// What the gateway of a node for tests allows; `None` in a real cluster.
    pub test_access: Option<TestAccess>,
}

/// The certificates of `[http]`: paths of PEM files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpTlsSettings {
    /// `certificate`: the server's certificate, followed by the intermediate certificates up to its authority.
    pub certificate: PathBuf,
    /// `key`: the certificate's private key.
    pub key: PathBuf,
    /// `client_authority`: the authority of clients' certificates. A client with such a certificate needs no token.
    pub client_authority: Option<PathBuf>,
}

/// The cluster of a gateway, as the node's configuration describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSettings {
    /// The cluster that the certificates of nodes must name.
    pub id: ClusterId,
    /// The node in which the gateway runs.
    pub node: NodeId,
    /// The address at which clients reach that node.
    pub advertise: SocketAddr,
    /// The address of that node's socket, at which the gateway reaches it.
    pub listen: SocketAddr,
    /// The configured members, of which some may have moved or left since.
    pub members: Vec<Member>,
    /// Further addresses at which members may answer: the node's contacts, and the host names of the configured members.
    pub contacts: Vec<Address>,
}
