//! Nodes that were started by hand with `quoit serve`, and not by this `quoit up`.
//!
//! `quoit up` finds them by the lock of their data directory. It shows them, and never stops them.

use std::path::{Path, PathBuf};

use quoit_cli::command;
use quoit_ring::NodeId;
use quoit_storage_files::disk::FileDisk;

use super::error::failed;
use super::{PreparedNode, UpError};

/// A running node that this `quoit up` has not started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManualNode {
    /// The node.
    pub node: NodeId,
    /// The process id; `None` if the lock file does not contain it.
    pub process: Option<u32>,
    /// The node's data directory.
    pub data_directory: PathBuf,
}

impl ManualNode {
    /// The process that uses a node's data directory; `None` if there is none. Do not call this for a node that is
    /// just starting: see [`FileDisk::holder`].
    pub(super) fn find(node: &PreparedNode) -> Result<Option<Self>, UpError> {
        let found = node.config.node.directories().iter().map(|it| Self::find_in(node, it));
        found.filter_map(Result::transpose).reduce(Result::or).transpose()
    }

    fn find_in(node: &PreparedNode, data_directory: &Path) -> Result<Option<Self>, UpError> {
        let holder = FileDisk::holder(data_directory).map_err(failed("read", data_directory))?;
        Ok(holder.map(|holder| Self {
            node: node.id,
            process: holder.process,
            data_directory: data_directory.to_owned(),
        }))
    }

    /// The command that stops the node cleanly.
    pub fn command_to_stop(&self) -> String {
        match self.process {
            Some(process) => format!("kill {process}"),
            None => format!("fuser -k -TERM {}", command::file(&self.data_directory.join("LOCK"))),
        }
    }
}
