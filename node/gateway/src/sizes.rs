//! The sizes of the tables, for the endpoints. Programs poll the description of a table, so all requests share one
//! question to the members.

use std::sync::Arc;
use std::time::Duration;

use quoit_client::{Client, TableSizes};
use quoit_ring::Epoch;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long the sizes are reused.
const AGE_MAX: Duration = Duration::from_secs(1);
/// How long a member may take to answer. Without its answer, the sizes are estimated from the other replicas.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(500);

/// The sizes that the members have reported last.
#[derive(Debug, Default)]
pub(crate) struct RecentSizes {
    /// Locked while the members are asked.
    last: Mutex<Option<Reported>>,
}

#[derive(Debug)]
struct Reported {
    at: Instant,
    /// The version of the cluster record. A later one may have more tables.
    epoch: Epoch,
    sizes: Arc<TableSizes>,
}

impl RecentSizes {
    /// The sizes of the tables in the client's record. Asks the members if the last ones are too old.
    pub(crate) async fn get(&self, client: &Client) -> Arc<TableSizes> {
        // The epoch is read before the lock: otherwise, while a plan runs, each waiting request would ask again.
        let epoch = client.record().epoch;
        let mut last = self.last.lock().await;
        let reported = match last.take() {
            Some(recent) if recent.at.elapsed() < AGE_MAX && recent.epoch >= epoch => recent,
            Some(_) | None => {
                let epoch = client.record().epoch;
                // The only error is a refusal of the role, and a node's certificate has all rights.
                let sizes = client.table_sizes(MEMBER_TIMEOUT).await.unwrap_or_default();
                Reported { at: Instant::now(), epoch, sizes: Arc::new(sizes) }
            }
        };
        Arc::clone(&last.insert(reported).sizes)
    }
}
