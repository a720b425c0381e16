//! Certificates and TLS 1.3 settings, made from PEM and checked when the node starts.
//!
//! Sessions are not resumed, because each handshake must check again whether the certificates are revoked.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quoit_certificates::bearer::{Bearer, UNNAMED, bearer};
use quoit_certificates::material::{TlsError, TlsMaterial, revocation_lists};
use quoit_core::peer::ALPN_PEER;
use quoit_protocol::ALPN_CLIENT;
use quoit_revocation::RevokedSerials;
use quoit_ring::{ClusterId, NodeId};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, CipherSuite, RootCertStore};

use super::limits::Limits;

/// Checks that a node can use these certificates. It refuses what peers would refuse later.
///
/// # Errors
/// See [`TlsError`].
pub fn check_material(
    material: &TlsMaterial,
    node: NodeId,
    cluster: ClusterId,
) -> Result<(), TlsError> {
    Identity::new(material)?.check(node, cluster)
}

/// The QUIC settings for accepted and dialled connections. Loopback has settings of its own, because it takes
/// larger packets.
pub(super) struct TlsConfigs {
    accept_loopback: Arc<quinn::ServerConfig>,
    accept_elsewhere: Arc<quinn::ServerConfig>,
    dial_loopback: quinn::ClientConfig,
    dial_elsewhere: quinn::ClientConfig,
    /// The PEM texts that these settings were made from.
    pub(super) material: TlsMaterial,
    /// Verifies the certificates of open connections again.
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    /// The certificates that the cluster record revokes. `verifier` does not know them.
    pub(super) revoked: RevokedSerials,
    /// Whether these settings replaced others while the node was running.
    pub(super) has_replaced: bool,
    /// A secret derived from the private key: the same after a restart, and unknown to others.
    pub(super) secret: [u8; 32],
}

impl TlsConfigs {
    /// Reads and checks the certificates of `node`.
    pub(super) fn new(
        material: &TlsMaterial,
        node: NodeId,
        cluster: ClusterId,
        limits: &Limits,
        revoked: RevokedSerials,
    ) -> Result<Self, TlsError> {
        let identity = Identity::new(material)?;
        identity.check(node, cluster)?;
        let server = Arc::new(identity.server(&revoked)?);
        let client = Arc::new(identity.client(&revoked)?);
        let accept = |remote| {
            let mut config = quinn::ServerConfig::with_crypto(Arc::clone(&server) as _);
            config.transport_config(Arc::new(limits.accepted(remote)));
            Limits::set_incoming(&mut config);
            Arc::new(config)
        };
        let dial = |remote| {
            let mut config = quinn::ClientConfig::new(Arc::clone(&client) as _);
            config.transport_config(Arc::new(limits.dialled(remote)));
            config
        };
        Ok(Self {
            accept_loopback: accept(LOOPBACK),
            accept_elsewhere: accept(ELSEWHERE),
            dial_loopback: dial(LOOPBACK),
            dial_elsewhere: dial(ELSEWHERE),
            material: material.clone(),
            verifier: identity.verifier()?,
            revoked,
            has_replaced: false,
            secret: identity.secret(),
        })
    }

    pub(super) fn accept(&self, remote: SocketAddr) -> Arc<quinn::ServerConfig> {
        let near = remote.ip().to_canonical().is_loopback();
        Arc::clone(if near { &self.accept_loopback } else { &self.accept_elsewhere })
    }

    pub(super) fn dial(&self, remote: SocketAddr) -> quinn::ClientConfig {
        let near = remote.ip().to_canonical().is_loopback();
        if near { self.dial_loopback.clone() } else { self.dial_elsewhere.clone() }
    }
}

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const ELSEWHERE: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

struct Identity {
    provider: Arc<CryptoProvider>,
    authority: Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    revoked: Vec<CertificateRevocationListDer<'static>>,
}

impl Identity {
    fn new(material: &TlsMaterial) -> Result<Self, TlsError> {
        const AUTHORITY: &str = "the authority's certificate";
        let mut authority = RootCertStore::empty();
        for certificate in certificates(&material.authority_pem, AUTHORITY)? {
            authority
                .add(certificate)
                .map_err(|error| TlsError::Pem { what: AUTHORITY, why: error.to_string() })?;
        }
        let chain = certificates(&material.certificate_pem, "the node's certificate")?;
        let key = PrivateKeyDer::from_pem_slice(&material.key_pem)
            .map_err(|error| TlsError::Pem { what: "the node's key", why: error.to_string() })?;
        let revoked = revocation_lists(material)?;
        let (provider, authority) = (Arc::new(provider()), Arc::new(authority));
        Ok(Self { provider, authority, chain, key, revoked })
    }

    /// Checks the certificate as a peer would. The errors are written for this node's operator.
    fn check(&self, node: NodeId, cluster: ClusterId) -> Result<(), TlsError> {
        let (first, rest) = self.chain.split_first().expect("an empty chain was refused");
        self.verifier()?
            .verify_client_cert(first, rest, UnixTime::now())
            .map_err(|error| explain_error(&error))?;
        match bearer(first, cluster).map_err(TlsError::Bearer)? {
            Bearer::Node(found) if found == node => Ok(()),
            // Only the configuration knows the name, and only the cluster record its id.
            Bearer::Named(_) => Ok(()),
            Bearer::Node(found) => {
                Err(TlsError::WrongNode { found: format!("node {found}"), wanted: node })
            }
            Bearer::Client(client) => {
                let found = match client.name.as_str() {
                    UNNAMED => "a client".to_owned(),
                    name => format!("the client {name}"),
                };
                Err(TlsError::WrongNode { found, wanted: node })
            }
        }
    }

    fn verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let provider = Arc::clone(&self.provider);
        WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.authority), provider)
            .with_crls(self.revoked.iter().cloned())
            // An authority may have no revocation list.
            .allow_unknown_revocation_status()
            .only_check_end_entity_revocation()
            .build()
            .map_err(|error| TlsError::Unusable(error.to_string()))
    }

    fn server_verifier(&self) -> Result<Arc<WebPkiServerVerifier>, TlsError> {
        let provider = Arc::clone(&self.provider);
        WebPkiServerVerifier::builder_with_provider(Arc::clone(&self.authority), provider)
            .with_crls(self.revoked.iter().cloned())
            .allow_unknown_revocation_status()
            .only_check_end_entity_revocation()
            .build()
            .map_err(|error| TlsError::Unusable(error.to_string()))
    }

    fn server(&self, revoked: &RevokedSerials) -> Result<QuicServerConfig, TlsError> {
        let mut config = rustls::ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| explain_error(&error))?
            .with_client_cert_verifier(revoked.refusing(self.verifier()?))
            .with_single_cert(self.chain.clone(), self.key.clone_key())
            .map_err(|error| explain_error(&error))?;
        config.alpn_protocols = vec![ALPN_PEER.to_vec(), ALPN_CLIENT.to_vec()];
        config.send_tls13_tickets = 0;
        QuicServerConfig::try_from(config).map_err(|error| TlsError::Unusable(error.to_string()))
    }

    fn client(&self, revoked: &RevokedSerials) -> Result<QuicClientConfig, TlsError> {
        let mut config = rustls::ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| explain_error(&error))?
            .dangerous()
            .with_custom_certificate_verifier(revoked.refusing(self.server_verifier()?))
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())
            .map_err(|error| explain_error(&error))?;
        config.alpn_protocols = vec![ALPN_PEER.to_vec()];
        config.resumption = Resumption::disabled();
        QuicClientConfig::try_from(config).map_err(|error| TlsError::Unusable(error.to_string()))
    }

    fn secret(&self) -> [u8; 32] {
        use ::aws_lc_rs::hmac;
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.key.secret_der());
        let tag = hmac::sign(&key, b"quoit stateless reset");
        tag.as_ref().try_into().expect("SHA-256 gives 32 bytes")
    }
}

fn certificates(pem: &[u8], what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|error| TlsError::Pem { what, why: error.to_string() })?;
    if found.is_empty() {
        return Err(TlsError::Pem { what, why: "the PEM text holds no certificate".into() });
    }
    Ok(found)
}

fn explain_error(error: &rustls::Error) -> TlsError {
    let seconds = |from: UnixTime, to: UnixTime| to.as_secs().saturating_sub(from.as_secs());
    match error {
        rustls::Error::InconsistentKeys(_) => TlsError::KeyMismatch,
        rustls::Error::InvalidCertificate(error) => match error {
            CertificateError::ExpiredContext { time, not_after } => {
                TlsError::Expired(human_duration(seconds(*not_after, *time)))
            }
            CertificateError::NotValidYetContext { time, not_before } => {
                TlsError::NotYetValid(human_duration(seconds(*time, *not_before)))
            }
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                TlsError::ForeignAuthority
            }
            CertificateError::Revoked => TlsError::Revoked,
            other => TlsError::Unusable(other.to_string()),
        },
        other => TlsError::Unusable(other.to_string()),
    }
}

/// A duration for people.
fn human_duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} seconds"),
        120..7_200 => format!("{} minutes", seconds / 60),
        7_200..172_800 => format!("{} hours", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// AES-128-GCM comes first: it is the fastest cipher on processors with AES instructions, and strong enough.
fn provider() -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    provider
}
