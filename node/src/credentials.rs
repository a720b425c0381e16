//! The certificates and the private key of a node: read from the files that its configuration names, or derived from the
//! shared secret. Also checks them, and says when they expire and whether they have changed.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quoit_certificates::authority::{AuthorityError, ClusterSecret, Parsed, SharedSecret, Subject};
use quoit_certificates::credentials::{
    CheckError, CredentialSource, check_credentials, check_named_credentials,
};
use quoit_certificates::material::TlsMaterial;
use quoit_server::file_rules::{SecretError, read_secret};

use crate::config::Config;

/// How often a node looks whether its credentials have changed.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The credentials of `[tls]` cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum CredentialFileError {
    /// A PEM file cannot be read.
    #[error(
        "cannot read {path}: issue certificates with `quoit ca issue`, or correct [tls] in the configuration"
    )]
    File {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The shared secret cannot be used.
    #[error("the secret (tls.secret_file) is unusable")]
    Secret(#[from] AuthorityError),
}

/// Checks that the credentials prove what the configuration says about the node.
///
/// # Errors
/// See [`CheckError`].
pub fn check(config: &Config, now: SystemTime) -> Result<(), CheckError> {
    let now = now.duration_since(UNIX_EPOCH).map_err(|_| AuthorityError::Clock)?;
    let (cluster, node) = (config.cluster.id, config.node.id);
    match (&config.tls, &config.node.name) {
        (CredentialSource::Secret { secret_file, .. }, _) => {
            Ok(SharedSecret::read(secret_file).map(drop)?)
        }
        (CredentialSource::Files(files), None) => check_credentials(files, cluster, node, now),
        (CredentialSource::Files(files), Some(name)) => {
            check_named_credentials(files, cluster, name, now)
        }
    }
}

/// The present credentials of `[tls]`, and the authority of HTTP's clients. [`check`] says whether they are right.
pub(crate) fn read_credentials(config: &Config) -> Result<TlsMaterial, CredentialFileError> {
    let read = |path: &Path| {
        std::fs::read(path)
            .map_err(|source| CredentialFileError::File { path: path.to_owned(), source })
    };
    let [authority_pem, certificate_pem, key_pem] = match &config.tls {
        CredentialSource::Files(files) => {
            [read(&files.authority)?, read(&files.certificate)?, read(&files.key)?]
        }
        CredentialSource::Secret { secret_file, .. } => {
            issue(config, secret_file)?.map(String::into_bytes)
        }
    };
    let http_authority = config.http.tls.as_ref().and_then(|tls| tls.client_authority.as_deref());
    Ok(TlsMaterial {
        authority_pem,
        certificate_pem,
        key_pem,
        revoked_pem: config.tls.revoked().map(read).transpose()?.unwrap_or_default(),
        // If this file cannot be read, `Authentication::open` reports it with the name of its setting.
        http_authority_pem: http_authority
            .and_then(|path| std::fs::read(path).ok())
            .unwrap_or_default(),
    })
}

/// The certificates of the authorities, and the node's own certificate and key.
fn issue(config: &Config, secret_file: &Path) -> Result<[String; 3], AuthorityError> {
    let (secret, cluster) = (SharedSecret::read(secret_file)?, config.cluster.id);
    let subject = match &config.node.name {
        Some(name) => Subject::Named(name.clone(), config.node.known_id()),
        None => Subject::Node(config.node.id),
    };
    let issued = secret.issue_own(cluster, &subject, SystemTime::now())?;
    let authorities = secret.authority(cluster)?.certificate_pem().to_owned();
    Ok([authorities, issued.certificate_pem, issued.key_pem])
}

/// The secret from which the node derives access tokens, if it has one.
pub(crate) fn token_secret(config: &Config) -> Result<Option<ClusterSecret>, SecretError> {
    match &config.tls {
        CredentialSource::Files(files) => read_secret(&config.access, &files.key),
        CredentialSource::Secret { secret_file, .. } if config.access.secret_file.is_some() => {
            read_secret(&config.access, secret_file)
        }
        // `read_credentials` reports a file that cannot be used.
        CredentialSource::Secret { secret_file, .. } => {
            Ok(SharedSecret::read(secret_file).ok().map(|secret| secret.token_secret()))
        }
    }
}

/// A number that changes with the contents of the node's credential files, and with each renewal of a certificate that the
/// node issues itself.
pub(crate) fn fingerprint(config: &Config) -> u64 {
    let https = config.http.tls.as_ref();
    let (source, renewed) = match &config.tls {
        CredentialSource::Files(files) => {
            (vec![&files.authority, &files.certificate, &files.key], None)
        }
        CredentialSource::Secret { secret_file, .. } => {
            (vec![secret_file], issue(config, secret_file).ok())
        }
    };
    let paths = source
        .into_iter()
        .chain(https.into_iter().flat_map(|tls| [&tls.certificate, &tls.key]))
        .chain(https.and_then(|tls| tls.client_authority.as_ref()))
        .chain(&config.http.token_file)
        .chain(&config.access.secret_file)
        .map(PathBuf::as_path)
        // Scripts of `quoit ca` revoke the certificates of running nodes first, and replace them later. The list alone
        // would cut off these nodes.
        .chain(config.tls.revoked().filter(|_| config.node.name.is_some()));
    let mut hasher = DefaultHasher::new();
    // Reading a pipe a second time would wait for ever.
    paths.filter(|path| path.is_file()).for_each(|path| std::fs::read(path).ok().hash(&mut hasher));
    renewed.hash(&mut hasher);
    hasher.finish()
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
