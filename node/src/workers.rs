//! Connects the supervisor of the background jobs with the gateway's client and the node's status.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quoit_client::objects::{Chore, Counts};
use quoit_client::rules::LifecycleRule;
use quoit_client::runtime::Tokio;
use quoit_client::{Client, NodeId, WallTime};
use quoit_gateway::Gateway;
use quoit_protocol::status::JobStatus;
use quoit_server::metrics::Metrics;
use quoit_workers::{Host, Supervisor};

/// How long the supervisor waits for a client.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before the jobs begin again with a new client.
const RESTART_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Workers {
    pub(crate) node: NodeId,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) supervisor: Arc<Supervisor>,
}

struct Node(Gateway, Arc<Metrics>);

impl Workers {
    /// Works until the future is dropped.
    pub(crate) async fn run(&self, gateway: &Gateway) {
        let host = Arc::new(Node(gateway.clone(), Arc::clone(&self.metrics)));
        let runtime = Tokio::start();
        loop {
            tokio::select! {
                // The jobs must not keep a client whose certificates are outdated.
                () = gateway.interruption() => tokio::time::sleep(RESTART_PAUSE).await,
                () = self.supervisor.run(self.node, host.clone(), &runtime) => {}
            }
        }
    }
}

impl Host for Node {
    fn has_work(&self) -> bool {
        self.0.needs_workers()
    }

    fn client(&self) -> BoxFuture<'_, Option<Client>> {
        Box::pin(async { self.0.unchecked_current_client(TIMEOUT).await.ok() })
    }

    fn corrected_clock(&self) -> WallTime {
        self.0.host().corrected_clock()
    }

    fn lifecycle_rules(&self, setting: &str) -> Vec<LifecycleRule> {
        quoit_s3::lifecycle::enabled_rules(setting)
    }

    fn report(&self, jobs: Vec<JobStatus>, problems: Vec<String>, counts: &Counts) {
        for (chore, name) in Chore::ALL {
            self.1.set_chores(name, counts.get(chore));
        }
        self.1.set_jobs(jobs, problems);
    }
}
