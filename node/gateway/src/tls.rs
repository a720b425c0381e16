//! The TLS settings of HTTPS: TLS 1.2 and 1.3 with the configured certificate and, if configured, client certificates.
//!
//! Client certificates are optional in the handshake. A client without one can read health and metrics; for data it
//! needs a token.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use tokio_rustls::TlsAcceptor;

use crate::HttpTlsSettings;

/// The first byte of a TLS connection: the type of a handshake record.
pub(crate) const FIRST_BYTE: u8 = 22;

/// The files of HTTPS cannot be used. Nothing was started.
#[derive(Debug, thiserror::Error)]
pub enum HttpsError {
    /// A file cannot be read.
    #[error("{} cannot be read (http.{setting})", path.display())]
    Read {
        /// The setting.
        setting: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A file does not contain what its setting names, or does not match the other files.
    #[error("{} cannot be used (http.{setting}): {message}", path.display())]
    Unusable {
        /// The setting.
        setting: &'static str,
        /// The file.
        path: PathBuf,
        /// The mistake.
        message: String,
    },
}

/// Accepts TLS connections.
pub(crate) struct Accepting {
    pub(crate) acceptor: TlsAcceptor,
    /// Verifies client certificates; `None` if they are not configured.
    pub(crate) verifier: Option<Arc<dyn ClientCertVerifier>>,
}

/// Reads the files of the settings. `revoked` has the revocation lists of the authorities.
pub(crate) fn accepting(
    settings: &HttpTlsSettings,
    revoked: &[CertificateRevocationListDer<'static>],
) -> Result<Accepting, HttpsError> {
    let chain = certificates("certificate", &settings.certificate)?;
    let key_pem = read("key", &settings.key)?;
    let wrong_key = |error: String| unusable("key", &settings.key, error);
    let key =
        PrivateKeyDer::from_pem_slice(&key_pem).map_err(|error| wrong_key(error.to_string()))?;
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = rustls::ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
        .map_err(|error| wrong_key(error.to_string()))?;
    let verifier = match &settings.client_authority {
        None => None,
        Some(path) => {
            let wrong = |error: String| unusable("client_authority", path, error);
            let mut roots = RootCertStore::empty();
            for certificate in certificates("client_authority", path)? {
                roots.add(certificate).map_err(|error| wrong(error.to_string()))?;
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
                .with_crls(revoked.iter().cloned())
                // Without this, a client would be refused if its authority has no revocation list.
                .allow_unknown_revocation_status()
                .only_check_end_entity_revocation()
                .allow_unauthenticated()
                .build()
                .map_err(|error| wrong(error.to_string()))?;
            Some(verifier)
        }
    };
    let builder = match &verifier {
        None => builder.with_no_client_auth(),
        Some(verifier) => builder.with_client_cert_verifier(Arc::clone(verifier)),
    };
    let mut config = builder
        .with_single_cert(chain, key)
        .map_err(|error| wrong_key(format!("{error}; is it the key of http.certificate?")))?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Accepting { acceptor: TlsAcceptor::from(Arc::new(config)), verifier })
}

fn certificates(
    setting: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, HttpsError> {
    let pem = read(setting, path)?;
    let found: Vec<_> = CertificateDer::pem_slice_iter(&pem)
        .collect::<Result<_, _>>()
        .map_err(|error| unusable(setting, path, error.to_string()))?;
    if found.is_empty() {
        return Err(unusable(setting, path, "it holds no certificate in PEM format".to_owned()));
    }
    Ok(found)
}

fn read(setting: &'static str, path: &Path) -> Result<Vec<u8>, HttpsError> {
    std::fs::read(path).map_err(|source| HttpsError::Read {
        setting,
        path: path.to_owned(),
        source,
    })
}

fn unusable(setting: &'static str, path: &Path, message: String) -> HttpsError {
    HttpsError::Unusable { setting, path: path.to_owned(), message }
}
