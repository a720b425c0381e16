//! The client's credentials: certificates, the key, and lists of revoked certificates.
//!
//! Credentials from files are read again for each connection. So a program that runs for years uses renewed
//! certificates, and a new authority. Unusable files change nothing: the client keeps its credentials, and errors
//! of failed connections name the files.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quoit_revocation::RevokedSerials;

use crate::transport::tls::ClientTls;
use crate::{ConnectError, Identity, with_sources};

/// The files that credentials are read from; `None` for credentials that were passed as text.
#[derive(Debug, Clone, Default)]
pub(crate) struct CredentialFiles {
    pub(crate) identity: Option<IdentityFiles>,
    pub(crate) revoked: Option<PathBuf>,
}

/// Paths of an identity's PEM files.
#[derive(Debug, Clone)]
pub(crate) struct IdentityFiles {
    pub(crate) authority: PathBuf,
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

impl IdentityFiles {
    pub(crate) fn read(&self) -> Result<Identity, ConnectError> {
        Ok(Identity {
            authority_pem: read(&self.authority)?,
            certificate_pem: read(&self.certificate)?,
            key_pem: read(&self.key)?,
        })
    }
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, ConnectError> {
    std::fs::read(path).map_err(|source| ConnectError::File { path: path.to_owned(), source })
}

/// Names of the credentials in errors, with their paths if there are any.
#[derive(Debug)]
pub(crate) struct Names {
    pub(crate) authority: String,
    pub(crate) certificate: String,
    pub(crate) key: String,
    pub(crate) revoked: String,
}

impl Names {
    fn new(files: &CredentialFiles) -> Self {
        let name = |what: &str, path: Option<&PathBuf>| match path {
            Some(path) => format!("{what} ({})", path.display()),
            None => what.to_owned(),
        };
        let identity = files.identity.as_ref();
        Self {
            authority: name("the authority's certificate", identity.map(|files| &files.authority)),
            certificate: name("the client's certificate", identity.map(|files| &files.certificate)),
            key: name("the client's key", identity.map(|files| &files.key)),
            revoked: name("the list of revoked certificates", files.revoked.as_ref()),
        }
    }
}

/// The credentials for all connections of a client.
#[derive(Debug)]
pub(crate) struct Credentials {
    files: CredentialFiles,
    names: Names,
    serials: RevokedSerials,
    current: Mutex<Current>,
}

/// The credentials in use.
#[derive(Debug)]
struct Current {
    identity: Identity,
    revoked: Vec<u8>,
    tls: ClientTls,
    /// Why the current contents of the files are not used, if they are not.
    problem: Option<String>,
}

impl Credentials {
    /// Checks the credentials. `files` are read again later.
    pub(crate) fn new(
        identity: Identity,
        revoked: Vec<u8>,
        serials: RevokedSerials,
        files: CredentialFiles,
    ) -> Result<Arc<Self>, ConnectError> {
        let names = Names::new(&files);
        let tls = ClientTls::new(&identity, &revoked, &serials, &names)?;
        let current = Mutex::new(Current { identity, revoked, tls, problem: None });
        Ok(Arc::new(Self { files, names, serials, current }))
    }

    /// Reads the files again, and returns the configuration for a connection to `address`.
    pub(crate) async fn client_config(
        self: &Arc<Self>,
        address: SocketAddr,
    ) -> quinn::ClientConfig {
        if self.files.identity.is_some() || self.files.revoked.is_some() {
            let credentials = Arc::clone(self);
            // A blocking thread, because a file may be on a disk that hangs. An error means that the runtime is
            // shutting down.
            let _ = tokio::task::spawn_blocking(move || credentials.reload()).await;
        }
        self.current().tls.config(address)
    }

    /// Name of the certificate that the client presents, for errors.
    pub(crate) fn shown(&self) -> String {
        self.with_problem(&self.names.certificate)
    }

    /// Name of the certificate that the client checks nodes against, for errors.
    pub(crate) fn trusted(&self) -> String {
        self.with_problem(&self.names.authority)
    }

    fn with_problem(&self, name: &str) -> String {
        match &self.current().problem {
            None => name.to_owned(),
            Some(problem) => format!("{name} as it was before: {problem}"),
        }
    }

    /// Reads the files again, and uses their contents if they are valid.
    fn reload(&self) {
        let there = self.read_files();
        let mut current = self.current();
        let reloaded = there.and_then(|(identity, revoked)| {
            let identity = identity.unwrap_or_else(|| current.identity.clone());
            let revoked = revoked.unwrap_or_else(|| current.revoked.clone());
            if identity == current.identity && revoked == current.revoked {
                return Ok(None);
            }
            let tls = ClientTls::new(&identity, &revoked, &self.serials, &self.names)?;
            Ok(Some(Current { identity, revoked, tls, problem: None }))
        });
        match reloaded {
            Ok(None) => current.problem = None,
            Ok(Some(newer)) => *current = newer,
            Err(error) => current.problem = Some(with_sources(&error)),
        }
    }

    fn read_files(&self) -> Result<(Option<Identity>, Option<Vec<u8>>), ConnectError> {
        let identity = self.files.identity.as_ref().map(IdentityFiles::read).transpose()?;
        let revoked = self.files.revoked.as_deref().map(read).transpose()?;
        Ok((identity, revoked))
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        // No code panics while it changes the credentials, so they are consistent even if the lock is poisoned.
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
