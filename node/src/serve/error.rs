//! Why `quoit serve` fails.

use std::io;
use std::path::PathBuf;

use quoit_core::enrolment::ResumeError;
use quoit_core::record::StateError;
use quoit_gateway::HttpError;
use quoit_gossip::GossipError;
use quoit_server::audit::AuditError;
use quoit_server::transport::TransportError;
use quoit_storage::small_file::SmallFileError;
use quoit_storage::store::OpenError;
use quoit_storage_files::tables::TablesError;

use super::{DirectoryError, DisksError, JoinClusterError, RelocationError, SecretError};
use crate::credentials::CredentialFileError;
use crate::identity::IdentityError;

/// Why a node did not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The node's folders are a copy of a cluster that runs.
    #[error(transparent)]
    Relocation(#[from] RelocationError),
    /// The node may not use its data directory, or the directory has gone.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The data directories do not fit together.
    #[error(transparent)]
    Disks(#[from] DisksError),
    /// The data could not be divided among more shards. It is unchanged, and the next start tries again.
    #[error(
        "cannot split the data in {} into more shards: free some space, or move the folder `tables` to the file system of the \
         data directory, and start the node again",
        path.display()
    )]
    Split {
        /// The data directory.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The data directory cannot be used: another process uses it, or the system refuses access.
    #[error("cannot use the data directory {path}")]
    DataDirectory {
        /// The directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The data directory does not belong to this node.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Both copies of a small file are damaged: the cluster record, the vote, or what this node remembers of its
    /// peers' lives.
    #[error(transparent)]
    SmallFile(#[from] SmallFileError),
    /// The node cannot join the cluster with its present configuration.
    #[error(transparent)]
    Join(#[from] JoinClusterError),
    /// The data directory of a node with a name belongs to another name, or to a member that was removed.
    #[error(transparent)]
    Resume(#[from] ResumeError),
    /// A small file is intact, but its content is not understood.
    #[error(transparent)]
    State(#[from] StateError),
    /// The tables cannot be opened.
    #[error("cannot open the tables")]
    Tables(#[from] TablesError),
    /// The store cannot be opened.
    #[error("cannot open the store")]
    Store(#[from] OpenError),
    /// A certificate or key file cannot be read.
    #[error(transparent)]
    CredentialFile(#[from] CredentialFileError),
    /// The token secret cannot be used.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The file with the offset of a test clock cannot be used.
    #[error("cannot read clock.offset_file, {}: leave this setting out, it is only for tests", path.display())]
    ClockFile {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// The node cannot listen for peers and clients, or its certificates are refused.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The audit log cannot be opened.
    #[error(transparent)]
    Audit(#[from] AuditError),
    /// The HTTP server cannot start.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// Gossip did not start, or has stopped.
    #[error("gossip does not run")]
    Gossip(#[from] GossipError),
    /// The system refuses a thread, a runtime or signals.
    #[error("the system refuses a thread or a signal handler that the node needs")]
    System(#[source] io::Error),
}

impl ServeError {
    /// Whether the configuration is wrong, so that another start with it would fail too.
    pub fn is_bad_input(&self) -> bool {
        matches!(
            self,
            Self::Join(_)
                | Self::Resume(_)
                | Self::Relocation(RelocationError::Copy { .. } | RelocationError::Unlisted(_))
        )
    }
}
