//! Why `quoit up` could not start a cluster.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quoit_certificates::authority::AuthorityError;
use quoit_cli::CommandError;
use quoit_ring::NodeId;

use crate::config::ConfigError;

/// Why a cluster could not be started or has ended. Existing data is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum UpError {
    /// An option is out of range.
    #[error("{0}")]
    Option(String),
    /// The directory contains a cluster that was created with other options.
    #[error(
        "{} holds a cluster with {option} {found}, and {option} {asked} was asked for: leave the \
         option out to start the existing cluster, or choose another --dir", directory.display()
    )]
    Contradiction {
        /// The directory.
        directory: PathBuf,
        /// The option.
        option: &'static str,
        /// The value of the existing cluster.
        found: u64,
        /// The requested value.
        asked: u64,
    },
    /// Another `quoit up` uses the directory.
    #[error(
        "another `quoit up` uses {}: stop that one with Ctrl-C and run this command again, or choose another --dir",
        .0.display()
    )]
    Busy(PathBuf),
    /// The directory contains something else.
    #[error(
        "{} is not empty and was not made by `quoit up` (it holds {example}): choose another --dir",
        directory.display()
    )]
    NotOurs {
        /// The directory.
        directory: PathBuf,
        /// The name of a file in the directory.
        example: String,
    },
    /// `up.toml` is not understood.
    #[error("{} is not understood: {message}", path.display())]
    Manifest {
        /// The file.
        path: PathBuf,
        /// The reason.
        message: String,
    },
    /// A port is in use. No node was started.
    #[error("{protocol} port {address} of {node} is in use: {advice}")]
    PortInUse {
        /// `UDP` or `TCP`.
        protocol: &'static str,
        /// The address.
        address: SocketAddr,
        /// The node that needs the port.
        node: NodeId,
        /// What the user can do.
        advice: String,
    },
    /// A configured address cannot be used on this host. No node was started.
    #[error("{node} cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The node that needs the address.
        node: NodeId,
        /// The system's error.
        source: io::Error,
    },
    /// A file cannot be read or written.
    #[error("{} cannot be {action}", path.display())]
    File {
        /// The failed action, as a participle.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The authority or a certificate cannot be created or read.
    #[error("the cluster's certificates cannot be made")]
    Authority(#[from] AuthorityError),
    /// A node's configuration is wrong, perhaps because somebody has edited it.
    #[error("a node's configuration cannot be used")]
    Config(#[from] ConfigError),
    /// A process could not be started.
    #[error("{node} cannot be started ({})", program.display())]
    Start {
        /// The node.
        node: NodeId,
        /// The program.
        program: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A node ended before it was ready.
    #[error("{node} ended before it was ready ({status}); the end of its log, {}:\n{last_lines}", log.display())]
    Died {
        /// The node.
        node: NodeId,
        /// The exit status.
        status: String,
        /// The node's log.
        log: PathBuf,
        /// The log's last lines.
        last_lines: String,
    },
    /// `quoit init` has failed, with this message. The next `quoit up` tries again.
    #[error("the cluster cannot be created: {0}")]
    Init(String),
    /// Not all nodes were ready in time.
    #[error("not ready after {} s: {}", timeout.as_secs(), reasons.join("; "))]
    NotReady {
        /// The time limit.
        timeout: Duration,
        /// For each node that is not ready: the reason, and where its log is.
        reasons: Vec<String>,
    },
    /// The cluster runs, but the plan for the wanted number of nodes was not started, or has not ended. The next
    /// `quoit up` continues.
    #[error("the number of nodes has not changed yet: {0}; run the same command again to continue")]
    Members(CommandError),
    /// No node runs any more.
    #[error("all nodes have died; their logs are log.txt in {}/n1 and so on", .0.display())]
    AllDied(PathBuf),
}

/// Turns an error of the system into that of a file. `action` is a participle.
pub(crate) fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> UpError {
    move |source| UpError::File { action, path: path.to_owned(), source }
}
