//! Problems of a cluster and its nodes, with advice.

use quoit_ring::NodeId;
use serde_json::{Value, json};

use crate::json::nodes_json;

/// A problem that `quoit status` and `quoit top` report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The nodes that have this problem. Empty if the problem concerns the whole cluster.
    pub nodes: Vec<NodeId>,
    /// Description of the problem.
    pub what: String,
    /// Advice on what to do. `None` if the description says it, or if there is nothing to do.
    pub remedy: Option<String>,
}

impl Problem {
    pub(crate) fn of_nodes(nodes: &[NodeId], what: String) -> Self {
        Self { nodes: nodes.to_vec(), what, remedy: None }
    }

    pub(crate) fn of_cluster(what: String) -> Self {
        Self { nodes: Vec::new(), what, remedy: None }
    }

    pub(crate) fn remedied(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    /// Returns the text for a terminal: the description, and the advice on the next line.
    pub fn render(&self) -> String {
        let remedy = self
            .remedy
            .as_ref()
            .map_or_else(String::new, |remedy| format!("         -> {remedy}\n"));
        format!("PROBLEM  {}\n{remedy}", self.what)
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "node": self.nodes.first().map(|node| node.to_string()),
            "nodes": nodes_json(&self.nodes),
            "what": self.what,
            "remedy": self.remedy,
        })
    }
}
