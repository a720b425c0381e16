//! A QUIC connection between a client and a simple server in this process, for unit tests.

use std::net::Ipv4Addr;
use std::sync::Arc;

use quinn::crypto::rustls::QuicServerConfig;
use quinn::{Connection, Endpoint, EndpointConfig, ServerConfig, TransportConfig};
use quoit_quic::RECEIVED_PACKET_BYTES_MAX;
use quoit_ring::ClusterId;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::Identity;
use crate::transport::credentials::Names;
use crate::transport::tls::{self, ClientTls};

/// Both ends of a connection.
pub(crate) struct Pair {
    pub(crate) client: Connection,
    pub(crate) node: Connection,
}

/// Connects with the client's settings, or with another transport configuration.
pub(crate) async fn connect(transport: Option<TransportConfig>) -> Pair {
    let name = tls::server_name(ClusterId(7));
    let identity = identity(&name);
    let node = node(&identity);
    let address = node.local_addr().unwrap();
    let accepted = tokio::spawn(async move { node.accept().await.unwrap().await.unwrap() });

    let names = Names {
        authority: "authority".to_owned(),
        certificate: "certificate".to_owned(),
        key: "key".to_owned(),
        revoked: "revoked".to_owned(),
    };
    let mut config =
        ClientTls::new(&identity, &[], &Default::default(), &names).unwrap().config(address);
    if let Some(transport) = transport {
        config.transport_config(Arc::new(transport));
    }
    let endpoint = tls::endpoint(&[address]).unwrap();
    let client = endpoint.connect_with(config, address, &name).unwrap().await.unwrap();
    Pair { client, node: accepted.await.unwrap() }
}

/// A certificate for the server. The client uses the same one, since the server does not ask for it.
fn identity(name: &str) -> Identity {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority_key = KeyPair::generate().unwrap();
    let authority_pem = params.self_signed(&authority_key).unwrap().pem();
    let issuer = Issuer::new(params, authority_key);
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    Identity {
        authority_pem: authority_pem.into(),
        certificate_pem: params.signed_by(&key, &issuer).unwrap().pem().into(),
        key_pem: key.serialize_pem().into(),
    }
}

fn node(identity: &Identity) -> Endpoint {
    let certificate = CertificateDer::from_pem_slice(&identity.certificate_pem).unwrap();
    let key = PrivateKeyDer::from_pem_slice(&identity.key_pem).unwrap();
    let mut tls = rustls::ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    tls.alpn_protocols = vec![quoit_protocol::ALPN_CLIENT.to_vec()];
    let mut server = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).unwrap()));
    server.transport_config(Arc::new(quoit_quic::transport(Ipv4Addr::LOCALHOST.into())));
    let mut config = EndpointConfig::default();
    config.max_udp_payload_size(RECEIVED_PACKET_BYTES_MAX).unwrap();
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    quoit_quic::endpoint(config, Some(server), socket).unwrap()
}
