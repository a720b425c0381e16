//! Nodes that are upgraded from the previous release, one after another.

use std::time::Duration;

use super::{Cluster, ClusterError, POLL};
use crate::retry::retry;

/// Deadline for the cluster's answer to a change of members.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// A change of members that is possible in every cluster. It is staged, but never applied.
const CHANGE: [&str; 4] = ["alter", "n1", "--capacity", "2"];

impl Cluster {
    /// Whether a node still has the program of the previous release.
    pub(crate) fn has_old_node(&self) -> bool {
        self.nodes.iter().any(|node| !node.runs(&self.program))
    }

    /// Restarts a node with the program that is tested, as operators do: it finishes its work first.
    pub(crate) async fn upgrade(&mut self, at: usize) -> Result<(), ClusterError> {
        self.nodes[at].stop_for(&self.program).await?;
        self.start(at)
    }

    /// Checks that old and new nodes decide records together. Nodes that have just started may not have connected yet.
    pub(crate) async fn check_change_of_members(&self) -> Result<(), ClusterError> {
        let change =
            async || self.operate(&CHANGE, ANSWER_TIMEOUT).await.map_err(|it| it.to_string());
        retry(ANSWER_TIMEOUT, POLL, change).await.map_err(ClusterError::Wrong)?;
        self.operate(&["cancel"], ANSWER_TIMEOUT).await
    }
}
