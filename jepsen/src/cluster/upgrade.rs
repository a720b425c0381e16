//! Nodes that are upgraded from an earlier version, one after another.

use std::time::Duration;

use quoit_client::{Client, KeyCondition, with_sources};

use super::{Cluster, ClusterError, POLL};
use crate::retry::retry;

/// Deadline for the cluster's answer to a change of members, or to a transaction.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// A change of members that is possible in every cluster. It is staged, but never applied.
const CHANGE: [&str; 4] = ["alter", "n1", "--capacity", "2"];
/// What the refusal says about the node that it names.
const REASON: &str = "runs an older version";

impl Cluster {
    /// The nodes whose program does not know changes of members: it lacks the command for them.
    pub(crate) async fn nodes_with_fixed_members(&self) -> Vec<usize> {
        self.nodes_without(CHANGE[0]).await
    }

    /// The nodes whose program lacks a command.
    async fn nodes_without(&self, command: &str) -> Vec<usize> {
        let mut found = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            if !node.runs(&self.program) && !node.program().has_command(command).await {
                found.push(at);
            }
        }
        found
    }

    /// Whether a node still has the program of an earlier version.
    pub(crate) fn has_old_node(&self) -> bool {
        self.nodes.iter().any(|node| !node.runs(&self.program))
    }

    /// Whether a node runs version 0.3.0 with several shards. These end before the first one tells anybody, and leave their last
    /// requests unanswered. No client and no peer can prevent that.
    pub(crate) async fn stops_shards_early(&self, at: usize, client: &Client) -> bool {
        let version = self.nodes[at].program().run(&["--version"], ANSWER_TIMEOUT).await;
        if !version.is_ok_and(|it| it.starts_with("quoit 0.3.0 ")) {
            return false;
        }
        let record = client.members(None).await.ok().and_then(|members| members.record);
        record.is_some_and(|it| it.shard_count().get() > 1)
    }

    /// Restarts a node with the program that is tested, as operators do: it finishes its work first.
    pub(crate) async fn upgrade(&mut self, at: usize) -> Result<(), ClusterError> {
        self.nodes[at].stop_for(&self.program).await?;
        self.start(at)
    }

    /// Checks that the cluster refuses to change its members while the nodes `old` still run a version
    /// without such changes, and that the refusal names one of them. Without such nodes, the change must succeed.
    ///
    /// # Errors
    /// [`ClusterError::Wrong`].
    pub(crate) async fn check_change_of_members(&self, old: &[usize]) -> Result<(), ClusterError> {
        let names_old = |why: &str| {
            old.iter().any(|at| why.contains(&format!("{} {REASON}", self.nodes[*at].id())))
        };
        let change =
            async || self.operate(&CHANGE, ANSWER_TIMEOUT).await.map_err(|it| it.to_string());
        if is_refused("a change of members", change, names_old).await? {
            return Ok(());
        }
        if !old.is_empty() {
            let text = "members were changed although a node runs an earlier version";
            return Err(ClusterError::Wrong(text.to_owned()));
        }
        self.operate(&["cancel"], ANSWER_TIMEOUT).await
    }

    /// Checks that a transaction in this table is refused with the reason while a node runs a version without transactions, and
    /// succeeds otherwise. The transaction changes nothing.
    ///
    /// # Errors
    /// [`ClusterError::Wrong`].
    pub(crate) async fn check_transaction(
        &self,
        client: &Client,
        table: &str,
    ) -> Result<(), ClusterError> {
        let has_old_nodes = !self.nodes_without("transact").await.is_empty();
        let table = client.table(table).await.map_err(ClusterError::program)?;
        let transaction = client.transaction().check(&table, "unused", KeyCondition::Absent);
        let run = async || transaction.run().await.map_err(|error| with_sources(&error));
        let is_expected = |why: &str| has_old_nodes && why.contains(REASON);
        if !is_refused("a transaction", run, is_expected).await? && has_old_nodes {
            let text = "a transaction was done although a node runs an earlier version";
            return Err(ClusterError::Wrong(text.to_owned()));
        }
        Ok(())
    }
}

/// Whether a request is refused with an expected reason; `false` if the request succeeds. After any other failure the request
/// is repeated: nodes that have just started may not have connected yet.
async fn is_refused<T>(
    what: &str,
    request: impl AsyncFn() -> Result<T, String>,
    is_expected: impl Fn(&str) -> bool,
) -> Result<bool, ClusterError> {
    let attempt = async || match request().await {
        Ok(_) => Ok(false),
        Err(why) if is_expected(&why) => Ok(true),
        Err(why) => Err(format!("the answer to {what} is not as expected: {why}")),
    };
    retry(ANSWER_TIMEOUT, POLL, attempt).await.map_err(ClusterError::Wrong)
}
