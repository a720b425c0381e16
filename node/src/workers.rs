//! Runs the workers of ordered tables, buckets and volumes, the lifecycle rules of buckets, and the
//! measurement of sizes for quotas.
//!
//! A node works for a table if it is the first replica of the table's name that it believes to be up. Nodes may disagree about that for a
//! while. Two workers at once only waste work, and a pause without one only delays it.
//!
//! A cluster without such tables pays nothing: the gateway's client does not even connect.

mod coding;
mod sizes;
mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quoit_client::objects::{Bucket, Chore, Counts, DELETION_SETTING, ObjectError, Worker};
use quoit_client::{Client, Profile, Table, TableId, Throttling};
use quoit_gateway::{Gateway, TableDefinition};
use quoit_ring::NodeId;
use quoit_s3::lifecycle;
use quoit_server::metrics::Metrics;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

/// Pause between two looks at the tables and the members.
const LOOK_PAUSE: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Longest pause between two applications of a bucket's lifecycle rules. It is 24 grace periods if those are shorter.
const LIFECYCLE_PAUSE_MAX: Duration = Duration::from_secs(86_400);
/// Operators name targets in `[log] level`, where `quoit_node` stands for the whole node.
const LOG_TARGET: &str = "quoit_node::workers";

#[derive(Debug)]
pub(crate) struct Workers {
    node: NodeId,
    metrics: Arc<Metrics>,
    counts: Arc<Counts>,
}

/// The tasks that work, each with the definition of its table. Dropping this value ends them.
#[derive(Default)]
struct Running {
    tasks: JoinSet<()>,
    tables: BTreeMap<TableId, (TableDefinition, AbortHandle)>,
    /// Has a task while a bucket has an erasure code.
    coding: JoinSet<()>,
    /// Has a task while the size of a table is limited, if this is the first member that is up.
    sizes: JoinSet<()>,
}

impl Workers {
    pub(crate) fn new(node: NodeId, metrics: Arc<Metrics>) -> Self {
        Self { node, metrics, counts: Arc::default() }
    }

    /// Works until the future is dropped.
    pub(crate) async fn run(&self, gateway: &Gateway) {
        loop {
            tokio::select! {
                // The tasks must not keep a client whose certificates are outdated.
                () = gateway.interruption() => sleep(LOOK_PAUSE).await,
                () = self.supervise(gateway) => {}
            }
        }
    }

    async fn supervise(&self, gateway: &Gateway) {
        let mut running = Running::default();
        loop {
            match gateway.needs_workers() {
                // A node that does not reach its cluster says so elsewhere.
                true => _ = self.assign(gateway, &mut running).await,
                false => running = Running::default(),
            }
            for (chore, name) in Chore::ALL {
                self.metrics.set_chores(name, self.counts.get(chore));
            }
            sleep(LOOK_PAUSE).await;
        }
    }

    /// Starts and ends tasks, so that there is one for each table of this node.
    async fn assign(&self, gateway: &Gateway, running: &mut Running) -> Option<()> {
        let client = gateway.unchecked_current_client(TIMEOUT).await.ok()?;
        let (members, record) = (client.status(self.node).await.ok()?.members, client.record());
        let is_up = |node: &NodeId| {
            *node == self.node || members.iter().any(|it| it.node == *node && it.up)
        };
        let is_own = |table: &TableDefinition| {
            let vnode = record.vnodes.vnode_of(record.token(table.name.as_bytes()));
            table.has_companions()
                && record.primaries(vnode, table.placement()).find(is_up) == Some(self.node)
        };
        while running.tasks.try_join_next().is_some() {}
        let coder = coding::run(client.clone(), self.node, Arc::clone(&self.counts));
        keep_one(&mut running.coding, (record.fragment_seats() > 0).then_some(coder));
        let measures = record.tables.iter().any(|table| table.quota.bytes_max.is_some())
            && record.members.iter().map(|member| member.id).find(is_up) == Some(self.node);
        keep_one(&mut running.sizes, measures.then(|| sizes::run(client.clone())));
        running.tables.retain(|id, (definition, task)| {
            let stays = !task.is_finished()
                && record.table_by_id(*id).is_some_and(|it| it == definition && is_own(it));
            if !stays {
                task.abort();
            }
            stays
        });
        for definition in record.tables.iter().filter(|it| is_own(it)) {
            if !running.tables.contains_key(&definition.id) {
                let table = client
                    .table_now(&definition.name)
                    .await
                    .ok()
                    .filter(|it| it.definition() == definition)?
                    .with_profile(&Profile::new().throttling(Throttling::Exempt));
                let (worker, client, gateway, counts) = (
                    table.worker(Arc::clone(&self.counts)),
                    client.clone(),
                    gateway.clone(),
                    Arc::clone(&self.counts),
                );
                let task = running.tasks.spawn(async move {
                    let Some(worker) = worker else {
                        return volumes::run(&client, &table, &gateway, &counts).await;
                    };
                    tokio::select! {
                        () = work(worker, &client, &table) => {}
                        () = follow_lifecycle(&table, &gateway, &counts) => {}
                    }
                });
                running.tables.insert(definition.id, (definition.clone(), task));
            }
        }
        Some(())
    }
}

/// Starts a task unless one runs already; with `None`, ends it.
fn keep_one(running: &mut JoinSet<()>, wanted: Option<impl Future<Output = ()> + Send + 'static>) {
    running.try_join_next();
    match wanted {
        Some(task) if running.is_empty() => drop(running.spawn(task)),
        Some(_) => {}
        None => running.abort_all(),
    }
}

async fn work(mut worker: Worker, client: &Client, table: &Table) {
    let is_being_deleted = table
        .definition()
        .bucket
        .as_ref()
        .is_some_and(|it| it.settings.contains_key(DELETION_SETTING));
    loop {
        match worker.tick(&client.record()).await {
            Ok(()) => {}
            // The client that has closed the bucket may have stopped before it could drop it.
            Err(ObjectError::Dropped) if is_being_deleted => {
                return drop(client.drop_exactly(table.definition()).await);
            }
            Err(ObjectError::Dropped) => {}
            Err(error) if error.is_transient() => {
                tracing::debug!(target: LOG_TARGET, table = table.name(), %error, "the worker is delayed")
            }
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, table = table.name(), %error, "the worker cannot go on")
            }
        }
        sleep(Duration::from_millis(worker.tick_ms())).await;
    }
}

/// Never ends. A change of the rules is one of the table's definition, and so starts the task again.
async fn follow_lifecycle(table: &Table, gateway: &Gateway, counts: &Counts) {
    let (Ok(bucket), Some(options)) = (Bucket::try_from(table.clone()), &table.definition().bucket)
    else {
        return std::future::pending().await;
    };
    let grace = Duration::from_millis(options.grace_ms);
    loop {
        let outcome = lifecycle::apply(&bucket, gateway.host().corrected_clock(), &|| {
            counts.add(Chore::Expiry, 1)
        })
        .await;
        if let Err(error) = &outcome {
            tracing::warn!(target: LOG_TARGET, bucket = bucket.name(), %error, "the lifecycle rules are applied again later");
        }
        sleep(LIFECYCLE_PAUSE_MAX.min(if outcome.is_ok() { 24 * grace } else { grace })).await;
    }
}
