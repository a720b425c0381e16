//! Runs the passes that correct the expiry of existing items after a table's time to live was enabled or disabled.
//!
//! A pass reads the whole table, so one node should make it: the one that has answered UpdateTimeToLive. That node may stop,
//! and other clients can change a schema too. So each node also takes over a table that has been pending for long. The nodes
//! wait for different times. Several passes at once only waste work.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quoit_client::{NodeId, TableId, with_sources};
use quoit_gateway::Gateway;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use crate::context::TIMEOUT;
use crate::error::Error;

/// How often the node looks for pending tables, and how much longer each member waits than the one before it.
const LOOK_PAUSE: Duration = Duration::from_secs(30);
/// Pause after a pass has failed. It doubles with each further failure, up to [`LOOK_PAUSE`].
const RETRY_PAUSE_FIRST: Duration = Duration::from_millis(500);
/// How long the answer to UpdateTimeToLive waits for the pass.
const END_TIMEOUT: Duration = Duration::from_secs(1);
/// Operators name targets in `[log] level`, where `quoit_node` stands for the whole node.
const LOG_TARGET: &str = "quoit_node::http::dynamodb";

#[derive(Debug)]
pub(crate) struct ExpiryPasses {
    node: NodeId,
    /// When this node makes the pass of each pending table.
    due: Mutex<BTreeMap<TableId, Instant>>,
    begun: Notify,
    /// Notified when any pass has ended.
    ended: Notify,
}

impl ExpiryPasses {
    pub(crate) fn new(node: NodeId) -> Self {
        Self { node, due: Mutex::default(), begun: Notify::new(), ended: Notify::new() }
    }

    /// Has the pass of a table made at once, and waits a moment for its end. So a small table is never seen as pending.
    pub(crate) async fn begin(&self, table: TableId) {
        self.due().insert(table, Instant::now());
        self.begun.notify_one();
        let deadline = Instant::now() + END_TIMEOUT;
        loop {
            // Before the look, because the pass may end on another thread.
            let ended = self.ended.notified();
            if !self.due().contains_key(&table) || timeout_at(deadline, ended).await.is_err() {
                return;
            }
        }
    }

    /// Makes passes, until the future is dropped.
    pub(crate) async fn run(&self, gateway: &Gateway) {
        let mut retry_pause = None;
        loop {
            let _ = timeout(retry_pause.unwrap_or(LOOK_PAUSE), self.begun.notified()).await;
            let doubled = |pause: Duration| LOOK_PAUSE.min(2 * pause);
            // A node that does not reach its cluster says so elsewhere.
            retry_pause = match self.make_due_passes(gateway).await {
                Ok(true) => None,
                Ok(false) | Err(_) => Some(retry_pause.map_or(RETRY_PAUSE_FIRST, doubled)),
            };
        }
    }

    /// Returns whether all of the passes have succeeded.
    async fn make_due_passes(&self, gateway: &Gateway) -> Result<bool, Error> {
        let began = Instant::now();
        let client = gateway.unchecked_client(began + TIMEOUT).await?;
        let record = client.refresh_record().await?;
        let is_pending = |id: TableId| {
            let schema = record.table_by_id(id).and_then(|table| table.schema.as_ref());
            schema.is_some_and(|schema| schema.is_expiry_pending)
        };
        // A table that has become due meanwhile may be pending only in a newer record.
        self.due().retain(|id, due| is_pending(*id) || (began..=Instant::now()).contains(due));
        let rank = record.members.iter().take_while(|member| member.id != self.node).count();
        let takeover = began + LOOK_PAUSE * u32::try_from(rank).unwrap_or(u32::MAX);
        let mut have_succeeded = true;
        for table in record.tables.iter().filter(|table| is_pending(table.id)) {
            let due = *self.due().entry(table.id).or_insert(takeover);
            if due > Instant::now() {
                continue;
            }
            match client.settle_expiry(&table.name).await {
                // A later change of the setting needs a pass of its own.
                Ok(_) => self.due().retain(|id, latest| (*id, *latest) != (table.id, due)),
                Err(error) => {
                    let (table, error) = (&table.name, with_sources(&error));
                    let text = "the expiry of existing items is not corrected yet";
                    tracing::warn!(target: LOG_TARGET, table, error, "{text}");
                    have_succeeded = false;
                }
            }
            self.ended.notify_waiters();
        }
        Ok(have_succeeded)
    }

    fn due(&self) -> MutexGuard<'_, BTreeMap<TableId, Instant>> {
        self.due.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
