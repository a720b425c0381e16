//! The background jobs of all nodes.

use quoit_protocol::status::JobStatus;
use quoit_ring::NodeId;
use serde_json::{Value, json};

use crate::ClusterView;

impl ClusterView {
    /// The jobs of the nodes that have answered. Those that keep failing come first.
    pub fn jobs(&self) -> Vec<(NodeId, &JobStatus)> {
        let mut jobs = Vec::from_iter(
            self.answers.iter().flat_map(|(node, it)| it.jobs.iter().map(|job| (*node, job))),
        );
        jobs.sort_by_key(|&(_, it)| (!it.keeps_failing, &it.job, &it.table));
        jobs
    }

    /// The same for programs and the web page.
    pub fn jobs_json(&self) -> Value {
        let with_node = |(node, job): (NodeId, &JobStatus)| {
            let mut object = json!(job);
            object["node"] = node.to_string().into();
            object
        };
        self.jobs().into_iter().map(with_node).collect()
    }
}
