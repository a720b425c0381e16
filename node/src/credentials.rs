//! Reads the certificates and the private key that a node's configuration names, and says when they expire.

use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quoit_certificates::authority::Parsed;
use quoit_certificates::material::TlsMaterial;

use crate::config::Config;

/// A file of `[tls]` that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot read {path}: issue certificates with `quoit ca issue`, or correct [tls] in the configuration"
)]
pub struct CredentialFileError {
    path: PathBuf,
    source: io::Error,
}

/// Reads the files of `[tls]`, and the authority of HTTP's clients. `check_credentials` says whether they are right.
pub(crate) fn read_credentials(config: &Config) -> Result<TlsMaterial, CredentialFileError> {
    let settings = &config.tls;
    let http_authority = config.http.tls.as_ref().and_then(|tls| tls.client_authority.as_deref());
    let read = |path: &Path| {
        std::fs::read(path).map_err(|source| CredentialFileError { path: path.to_owned(), source })
    };
    Ok(TlsMaterial {
        authority_pem: read(&settings.authority)?,
        certificate_pem: read(&settings.certificate)?,
        key_pem: read(&settings.key)?,
        revoked_pem: settings.revoked.as_deref().map(read).transpose()?.unwrap_or_default(),
        // If this file cannot be read, `Authentication::open` reports it with the name of its setting.
        http_authority_pem: http_authority
            .and_then(|path| std::fs::read(path).ok())
            .unwrap_or_default(),
    })
}

/// When the node's certificate, the cluster's authority and the certificate of HTTPS expire, by the names that the
/// metrics use. Of several certificates in a file, the first to expire counts.
pub(crate) fn expiry_times(config: &Config, tls: &TlsMaterial) -> Vec<(&'static str, SystemTime)> {
    let https = config.http.tls.as_ref().and_then(|tls| std::fs::read(&tls.certificate).ok());
    let files = [
        ("node", Some(&tls.certificate_pem)),
        ("authority", Some(&tls.authority_pem)),
        ("https", https.as_ref()),
    ];
    let expiring = files.into_iter().filter_map(|(name, pem)| {
        let certificates = Parsed::read_pem(pem?).ok()?;
        Some((name, certificates.iter().map(|one| one.not_after).min()?))
    });
    expiring.collect()
}
