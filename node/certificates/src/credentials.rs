//! The files with a node's certificates and private key, and their check before a start or a reload.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quoit_ring::{ClusterId, NodeId, NodeName};

use crate::authority::file::{read, unusable};
use crate::authority::{AuthorityError, Subject, check, date};

/// `[tls]`: where the node's credentials come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CredentialSource {
    /// Files of `quoit ca`, or of an outside issuer.
    Files(TlsSettings),
    /// The node issues its certificate itself.
    Secret {
        /// `secret_file`: the secret that all nodes share.
        secret_file: PathBuf,
        /// `revoked`: the lists of revoked certificates. `None` if no certificate is revoked.
        revoked: Option<PathBuf>,
    },
}

impl CredentialSource {
    /// The PEM files; `None` for a secret.
    pub fn files(&self) -> Option<&TlsSettings> {
        match self {
            Self::Files(files) => Some(files),
            Self::Secret { .. } => None,
        }
    }

    /// The file with the lists of revoked certificates.
    pub fn revoked(&self) -> Option<&Path> {
        let (Self::Files(TlsSettings { revoked, .. }) | Self::Secret { revoked, .. }) = self;
        revoked.as_deref()
    }
}

/// Paths of a node's PEM files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsSettings {
    /// `authority`: the certificate of the cluster's authority. While one authority replaces another, the file
    /// contains both.
    pub authority: PathBuf,
    /// `certificate`: the node's certificate.
    pub certificate: PathBuf,
    /// `key`: the certificate's private key.
    pub key: PathBuf,
    /// `revoked`: the lists of revoked certificates. `None` if no certificate is revoked.
    pub revoked: Option<PathBuf>,
}

/// Why other nodes would refuse this node's credentials. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// A file cannot be read, or does not contain what its setting is for. Put the right file there.
    #[error(transparent)]
    File(#[from] AuthorityError),
    /// A file does not exist. Put it there, or correct the setting.
    #[error("{} does not exist: issue certificates with `quoit ca issue --node {node}`, or correct [tls] in the configuration", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
        /// The configured node.
        node: NodeId,
    },
    /// The certificate is the right one, but by this host's clock it is not valid yet. Try again later; if the clock
    /// is wrong, set it.
    #[error("{} is not valid before {}, and this host's clock says {}: the node can start once the clock is right", path.display(), date(*not_before), date(*now))]
    NotYetValid {
        /// The certificate's file.
        path: PathBuf,
        /// When the certificate becomes valid.
        not_before: SystemTime,
        /// This host's time.
        now: SystemTime,
    },
    /// The certificate of an outside issuer lacks a name, is not signed by the authority, or has expired.
    #[error("{} does not prove that this is the node {name}: {message}; have it issued for {names}, with the usages server auth and client auth", path.display())]
    NameNotProven {
        /// The certificate's file.
        path: PathBuf,
        /// The configured name.
        name: NodeName,
        /// The DNS names that the certificate needs.
        names: String,
        /// Why the certificate is refused.
        message: String,
    },
    /// The certificate belongs to another node or cluster, is not signed by the authority, or has expired. Issue a
    /// new one.
    #[error("{} does not prove that this is {node} of cluster {cluster}: {message}; issue a certificate with `quoit ca issue --node {node}`", path.display())]
    NotProven {
        /// The certificate's file.
        path: PathBuf,
        /// The configured node.
        node: NodeId,
        /// The configured cluster.
        cluster: ClusterId,
        /// Why the certificate is refused.
        message: String,
    },
}

impl CheckError {
    /// Whether the same files may be accepted later.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::NotYetValid { .. })
    }
}

/// Checks that the files of `[tls]` prove that a node is `node` of `cluster`, at the time `now`
/// (since 1970).
///
/// # Errors
/// See [`CheckError`], which names the file.
pub fn check_credentials(
    tls: &TlsSettings,
    cluster: ClusterId,
    node: NodeId,
    now: Duration,
) -> Result<(), CheckError> {
    let read = |path: &Path| {
        read(path).map_err(|error| match error {
            AuthorityError::NoFile(path) => CheckError::Missing { path, node },
            error => CheckError::File(error),
        })
    };
    let authority_pem = read(&tls.authority)?;
    let certificate_pem = read(&tls.certificate)?;
    let key_pem = read(&tls.key)?;
    let found = check::cluster_of_authority(&authority_pem).map_err(unusable(&tls.authority))?;
    if found != cluster {
        let message = format!("it is the authority of cluster {found}, not of {cluster}");
        return Err(unusable(&tls.authority)(message).into());
    }
    let names = Subject::Node(node).names(cluster);
    let proof = prove(tls, [&authority_pem, &certificate_pem, &key_pem], &names, now)?;
    let path = tls.certificate.clone();
    proof.map_err(|message| CheckError::NotProven { path, node, cluster, message })
}

/// Checks that the files of an outside issuer prove that a node is called `name`. Its authority need not name the cluster.
///
/// # Errors
/// See [`CheckError`], which names the file.
pub fn check_named_credentials(
    tls: &TlsSettings,
    cluster: ClusterId,
    name: &NodeName,
    now: Duration,
) -> Result<(), CheckError> {
    let (authority_pem, certificate_pem) = (read(&tls.authority)?, read(&tls.certificate)?);
    let names = Subject::Named(name.clone(), None).names(cluster);
    let proof = prove(tls, [&authority_pem, &certificate_pem, &read(&tls.key)?], &names, now)?;
    proof.map_err(|message| CheckError::NameNotProven {
        path: tls.certificate.clone(),
        name: name.clone(),
        names: names.join(" and "),
        message,
    })
}

/// Checks that a certificate has all `names`. The inner error says why the certificate proves nothing.
fn prove(
    tls: &TlsSettings,
    [authority_pem, certificate_pem, key_pem]: [&str; 3],
    names: &[String],
    now: Duration,
) -> Result<Result<(), String>, CheckError> {
    check::keys_match(certificate_pem, key_pem).map_err(unusable(&tls.key))?;
    let prove = |at| check::prove(authority_pem, certificate_pem, names, at);
    let Err(message) = prove(now) else { return Ok(Ok(())) };
    // "Not yet valid" is reported only if nothing else is wrong with the certificate: systemd then tries again.
    if let Some(not_before) = check::valid_from(certificate_pem).filter(|start| *start > now)
        && prove(not_before).is_ok()
    {
        let (not_before, now) = (UNIX_EPOCH + not_before, UNIX_EPOCH + now);
        return Err(CheckError::NotYetValid { path: tls.certificate.clone(), not_before, now });
    }
    Ok(Err(message))
}
