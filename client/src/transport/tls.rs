//! TLS and transport settings of connections: mutual TLS 1.3 over QUIC.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Endpoint, EndpointConfig, TransportConfig};
use quoit_quic::RECEIVED_PACKET_BYTES_MAX;
use quoit_revocation::{RevokedSerials, newest_lists};
use quoit_ring::ClusterId;
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::{CipherSuite, RootCertStore};
use socket2::{Domain, Protocol, Socket, Type};

use crate::transport::credentials::Names;
use crate::{ConnectError, Identity};

/// Interval of keep-alive packets on an idle connection.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// Time without any packet after which a connection is lost. It also limits the handshake.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of streams that a node may have open to the client. Each carries one large response.
const INCOMING_STREAMS_MAX: u32 = 128;
/// Size of the buffer for received packets that the kernel is asked for.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// TLS configurations for connections to this host and to other hosts.
#[derive(Debug, Clone)]
pub(crate) struct ClientTls {
    elsewhere: ClientConfig,
    loopback: ClientConfig,
}

impl ClientTls {
    /// `revoked` contains lists of revoked certificates, or nothing.
    pub(crate) fn new(
        identity: &Identity,
        revoked: &[u8],
        serials: &RevokedSerials,
        names: &Names,
    ) -> Result<Self, ConnectError> {
        let crypto = Arc::new(crypto(identity, revoked, serials, names)?);
        let config = |remote: Ipv4Addr| {
            let mut config = ClientConfig::new(Arc::clone(&crypto) as _);
            config.transport_config(Arc::new(transport(remote.into())));
            config
        };
        let (elsewhere, loopback) = (Ipv4Addr::UNSPECIFIED, Ipv4Addr::LOCALHOST);
        Ok(Self { elsewhere: config(elsewhere), loopback: config(loopback) })
    }

    pub(crate) fn config(&self, address: SocketAddr) -> ClientConfig {
        if is_loopback(&address) { self.loopback.clone() } else { self.elsewhere.clone() }
    }
}

fn is_loopback(address: &SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// The name in the certificates of all nodes. Those of an outside issuer have no id, so the welcome says which node has
/// answered. Nodes are trusted with that, as they are with the cluster record.
pub(crate) fn server_name(cluster: ClusterId) -> String {
    format!("node.{cluster}.quoit")
}

/// Opens the UDP socket for all connections.
pub(crate) fn endpoint(contact_points: &[SocketAddr]) -> io::Result<Endpoint> {
    let for_ipv4 = || socket((Ipv4Addr::UNSPECIFIED, 0).into());
    let socket = match contact_points.iter().all(SocketAddr::is_ipv4) {
        true => for_ipv4()?,
        false => match socket((Ipv6Addr::UNSPECIFIED, 0).into()) {
            // A name may have addresses of both kinds on a host without IPv6.
            Err(_) if contact_points.iter().any(SocketAddr::is_ipv4) => for_ipv4()?,
            socket => socket?,
        },
    };
    let mut config = EndpointConfig::default();
    // Nodes elsewhere send no large packets, and the endpoint allocates room for thousands of packets of this size.
    if contact_points.iter().any(is_loopback) {
        config
            .max_udp_payload_size(RECEIVED_PACKET_BYTES_MAX)
            .expect("QUIC allows packets of that size");
    }
    quoit_quic::endpoint(config, None, socket.into())
}

fn socket(any: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(any), Type::DGRAM, Some(Protocol::UDP))?;
    if any.is_ipv6() {
        // If the system refuses this, only IPv6 addresses can be reached.
        let _ = socket.set_only_v6(false);
    }
    // The default buffer drops packets of each large answer. The kernel may grant less.
    let _ = socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES);
    socket.bind(&any.into())?;
    Ok(socket)
}

fn transport(remote: IpAddr) -> TransportConfig {
    let mut transport = quoit_quic::transport(remote);
    transport.keep_alive_interval(Some(KEEP_ALIVE));
    let idle = IDLE_TIMEOUT.try_into().expect("five seconds fit the wire's field");
    transport.max_idle_timeout(Some(idle));
    transport.max_concurrent_bidi_streams(0_u32.into());
    transport.max_concurrent_uni_streams(INCOMING_STREAMS_MAX.into());
    transport
}

fn crypto(
    identity: &Identity,
    revoked: &[u8],
    serials: &RevokedSerials,
    names: &Names,
) -> Result<QuicClientConfig, ConnectError> {
    let wrong = |what: &str, error: String| ConnectError::Identity(format!("{what}: {error}"));
    let mut roots = RootCertStore::empty();
    for certificate in all_of(&identity.authority_pem, &names.authority)? {
        roots.add(certificate).map_err(|error| wrong(&names.authority, error.to_string()))?;
    }
    let chain = all_of(&identity.certificate_pem, &names.certificate)?;
    let key = PrivateKeyDer::from_pem_slice(&identity.key_pem)
        .map_err(|error| wrong(&names.key, error.to_string()))?;
    let lists = match revoked {
        [] => Vec::new(),
        _ => newest_lists(revoked).map_err(|error| wrong(&names.revoked, error))?,
    };
    let provider = Arc::new(provider());
    let verifier =
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
            .with_crls(lists)
            // An authority need not publish a list.
            .allow_unknown_revocation_status()
            .only_check_end_entity_revocation()
            .build()
            .map_err(|error| wrong(&names.revoked, error.to_string()))?;
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| wrong("TLS 1.3", error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(serials.refusing(verifier))
        .with_client_auth_cert(chain, key)
        .map_err(|error| {
            wrong(&format!("{} and {}", names.certificate, names.key), error.to_string())
        })?;
    config.alpn_protocols = vec![quoit_protocol::ALPN_CLIENT.to_vec()];
    QuicClientConfig::try_from(config).map_err(|error| wrong("QUIC", error.to_string()))
}

/// Reads all PEM sections of one kind. Fails if there are none.
fn all_of<T: PemObject>(pem: &[u8], what: &str) -> Result<Vec<T>, ConnectError> {
    let all: Vec<T> = T::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|error| ConnectError::Identity(format!("{what}: {error}")))?;
    if all.is_empty() {
        return Err(ConnectError::Identity(format!("{what}: the PEM text holds none")));
    }
    Ok(all)
}

/// Prefers AES-128-GCM, which is the fastest cipher on processors with AES instructions, and strong enough.
fn provider() -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    provider
}

#[cfg(test)]
mod tests {
    use quoit_quic::LOOPBACK_PACKET_BYTES_MAX;

    use crate::transport::loopback;

    #[tokio::test]
    async fn both_sides_of_a_connection_on_loopback_send_large_packets_from_the_start() {
        let pair = loopback::connect(None).await;
        for side in [pair.client, pair.node] {
            let path = side.stats().path;
            assert_eq!(path.current_mtu, LOOPBACK_PACKET_BYTES_MAX);
            assert_eq!(path.sent_plpmtud_probes, 0);
        }
    }
}
