//! Why a cluster cannot be made or does not recover.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Why a cluster cannot be created or does not recover.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClusterError {
    /// The `quoit` program is missing, is another program or refuses a command. Build it, or name it
    /// with `--quoit`.
    #[error("{0}")]
    Program(String),
    /// The test lacks rights or tools for network namespaces.
    #[error(
        "namespaces need root (and `unshare`, `nsenter`, `ip` and `nft`): {0}; run it as root, or \
         with --network loopback"
    )]
    Rights(String),
    /// FUSE is not available, so no disk of the suite can be mounted.
    #[error(
        "/dev/fuse cannot be opened, and so there is no disk whose power can be cut or whose syncs fail: \
         `modprobe fuse` (as root), or choose another nemesis"
    )]
    NoFuse(#[source] io::Error),
    /// A system command or the `quoit` program failed.
    #[error("`{command}` failed: {message}")]
    Command { command: String, message: String },
    /// A file operation failed.
    #[error("{} cannot be {action}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    /// The relay cannot bind its sockets.
    #[error("the relay between the nodes cannot listen")]
    Relay(#[source] io::Error),
    /// The certificate for HTTPS cannot be made.
    #[error("the certificate for HTTPS cannot be made")]
    Certificate(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// No range of free ports was found.
    #[error("no free ports were found on 127.0.0.1: end what uses them")]
    Ports,
    /// The cluster did what it must not do. The text says what.
    #[error("{0}")]
    Wrong(String),
    /// The nodes are not ready in time. `why` has their reasons.
    #[error("not all nodes are ready after {} s: {why}", after.as_secs())]
    NotReady { after: Duration, why: String },
}

impl ClusterError {
    /// Converts the error of a step without which the test cannot run, for `map_err`.
    pub(crate) fn program(error: impl ToString) -> Self {
        Self::Program(error.to_string())
    }
}

/// Converts an I/O error of an operation on `path`, for `map_err`. `action` is a participle such as
/// "written".
pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ClusterError {
    let path = path.to_owned();
    move |source| ClusterError::File { action, path, source }
}
