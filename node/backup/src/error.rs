//! Why an operation on backups has failed.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use quoit_ring::with_sources;
use rustix::io::Errno;

/// Why an operation on backups has failed. No variant contains a secret. Every operation may be repeated.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A setting, a key or a file with credentials is missing or wrong. The text says how to correct it.
    #[error("{0}")]
    Settings(String),
    /// The object store does not accept the credentials, or they lack a permission.
    #[error(
        "{place} refuses the credentials ({answer}): check the access key and its secret, the region, this host's clock, \
         and that the key may list, read, write and delete objects there"
    )]
    Denied {
        /// The destination and its server.
        place: String,
        /// The status and the error code of the answer.
        answer: String,
    },
    /// The object store has no such bucket.
    #[error(
        "the bucket of {0} does not exist: create it, or correct its name, the endpoint or the region"
    )]
    NoBucket(String),
    /// The object store has not answered, or has failed. The request may still take effect.
    #[error("a request to {place} has failed: {reason}")]
    Unavailable {
        /// The destination and its server.
        place: String,
        /// The cause.
        reason: String,
    },
    /// The bucket lacks an object.
    #[error("the object {0} is missing")]
    Missing(String),
    /// An object differs from what was uploaded.
    #[error("the object {object} is damaged: {reason}")]
    Damaged {
        /// The object's path below the destination.
        object: String,
        /// The kind of damage.
        reason: &'static str,
    },
    /// The server keeps failing to deliver an object, although it answers other requests.
    #[error("the server does not deliver the object {object}: {reason}")]
    Undelivered {
        /// The object's path below the destination.
        object: String,
        /// The cause of the last failure.
        reason: String,
    },
    /// A newer program has written an object.
    #[error("the object {0} has a format that this program does not know: use a newer program")]
    Newer(String),
    /// The bucket has no backup that fits. The text says what it has.
    #[error("{0}")]
    NoBackup(String),
    /// A file of this host cannot be used.
    #[error("{} cannot be {action}", path.display())]
    Io {
        /// The operation, as a participle.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A snapshot of this node cannot be made or read, or one of its files is damaged.
    #[error("{0}")]
    Snapshot(String),
    /// The node cannot make sure that the series is its own cluster's, and not that of an original or a clone. Nothing was written.
    #[error("the node cannot make sure that no copy of this cluster uses the same backups: {0}")]
    Unclaimed(String),
    /// The operation was given up, because nobody waits for it any more.
    #[error("nobody waits for the result any more")]
    Abandoned,
}

impl BackupError {
    /// Whether the operator has to change something before another attempt can succeed.
    pub fn is_bad_input(&self) -> bool {
        !matches!(
            self,
            Self::Unavailable { .. }
                | Self::Undelivered { .. }
                | Self::Io { .. }
                | Self::Snapshot(_)
                | Self::Unclaimed(_)
                | Self::Abandoned
        )
    }

    /// Whether the error concerns one object, so that others may still be good.
    pub(crate) fn is_of_object(&self) -> bool {
        matches!(
            self,
            Self::Missing(_) | Self::Damaged { .. } | Self::Undelivered { .. } | Self::Newer(_)
        )
    }

    /// The error for a snapshot's file that cannot be read. A lack of descriptors or memory passes, and is no damage.
    pub(crate) fn unreadable(path: &Path, error: &(dyn Error + 'static)) -> Self {
        let mut causes = std::iter::successors(Some(error), |error| (*error).source());
        match causes.find_map(|cause| Errno::from_io_error(cause.downcast_ref()?)) {
            Some(code @ (Errno::MFILE | Errno::NFILE | Errno::NOMEM)) => {
                Self::io("read", path)(code.into())
            }
            _ => Self::Snapshot(format!(
                "{} cannot be read: {}",
                path.display(),
                with_sources(error)
            )),
        }
    }

    pub(crate) fn io(action: &'static str, path: &Path) -> impl Fn(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::Io { action, path: path.clone(), source }
    }
}
