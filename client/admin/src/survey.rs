//! Asks several nodes the same question at the same time.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use quoit_ring::NodeId;

/// Returns the answer of each node, in the order of `nodes`; `None` if the node takes longer than `patience`.
pub async fn ask_nodes<F: Future>(
    nodes: impl IntoIterator<Item = NodeId>,
    patience: Duration,
    ask: impl Fn(NodeId) -> F,
) -> Vec<(NodeId, Option<F::Output>)> {
    let ask_one = async |node| (node, tokio::time::timeout(patience, ask(node)).await.ok());
    join_all(nodes.into_iter().map(ask_one)).await
}

/// Leaves out the nodes that have failed or have not answered in time.
pub fn successes<T, E>(answers: Vec<(NodeId, Option<Result<T, E>>)>) -> BTreeMap<NodeId, T> {
    answers.into_iter().filter_map(|(node, answer)| Some((node, answer?.ok()?))).collect()
}
