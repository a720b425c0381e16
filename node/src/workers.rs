//! Runs the workers of ordered tables, buckets and volumes, the lifecycle rules of buckets, the expiry passes, and the
//! measurement of sizes for quotas.
//!
//! A node works for a table if it is the first replica of the table's name that it believes to be up. Nodes may disagree about that for a
//! while. Two workers at once only waste work, and a pause without one only delays it.
//!
//! A cluster without such tables pays nothing: the gateway's client does not even connect.

mod coding;
mod problems;
mod rules;
mod sizes;
mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quoit_client::objects::{Chore, Counts, DELETION_SETTING, ObjectError, Worker};
use quoit_client::{Client, Profile, Table, TableId, Throttling};
use quoit_gateway::{Gateway, TableDefinition};
use quoit_ring::NodeId;
use quoit_server::metrics::Metrics;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use self::problems::Problems;

/// Pause between two looks at the tables and the members.
const LOOK_PAUSE: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Operators name targets in `[log] level`, where `quoit_node` stands for the whole node.
const LOG_TARGET: &str = "quoit_node::workers";

#[derive(Debug)]
pub(crate) struct Workers {
    node: NodeId,
    metrics: Arc<Metrics>,
    counts: Arc<Counts>,
    problems: Problems,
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
        Self { node, metrics, counts: Arc::default(), problems: Problems::default() }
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
            self.metrics.set_job_problems(self.problems.lasting(Instant::now()));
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
            // If all replicas of the name are away, most keys of the table may still need their work.
            let stand_ins = record.members.iter().map(|member| member.id);
            (table.has_companions()
                || table.schema.as_ref().is_some_and(|it| it.needs_expiry_pass()))
                && record.primaries(vnode, table.placement()).chain(stand_ins).find(is_up)
                    == Some(self.node)
        };
        while running.tasks.try_join_next().is_some() {}
        let coder =
            coding::run(client.clone(), self.node, Arc::clone(&self.counts), self.problems.clone());
        keep_one(&mut running.coding, (record.fragment_seats() > 0).then_some(coder));
        let measures = record.tables.iter().any(|table| table.quota.bytes_max.is_some())
            && record.members.iter().map(|member| member.id).find(is_up) == Some(self.node);
        keep_one(
            &mut running.sizes,
            measures.then(|| sizes::run(client.clone(), self.problems.clone())),
        );
        running.tables.retain(|id, (definition, task)| {
            let stays = !task.is_finished()
                && record
                    .table_by_id(*id)
                    .is_some_and(|it| has_same_work(it, definition) && is_own(it));
            if !stays {
                task.abort();
            }
            stays
        });
        for definition in record.tables.iter().filter(|it| is_own(it)) {
            if !running.tables.contains_key(&definition.id) {
                let table = client.table_now(&definition.name).await.ok();
                let Some(table) = table.filter(|it| it.definition() == definition) else {
                    continue;
                };
                let task =
                    running.tasks.spawn(self.task_of(&table, client.clone(), gateway.clone()));
                running.tables.insert(definition.id, (definition.clone(), task));
            }
        }
        Some(())
    }

    /// All work for one table.
    fn task_of(
        &self,
        table: &Table,
        client: Client,
        gateway: Gateway,
    ) -> impl Future<Output = ()> + use<> {
        let table = table.with_profile(&Profile::new().throttling(Throttling::Exempt));
        let counts = Arc::clone(&self.counts);
        let problems = self.problems.clone();
        async move {
            if table.schema().is_some() {
                return rules::correct_expiry(&table, &problems).await;
            }
            let Some(worker) = table.worker(Arc::clone(&counts)) else {
                return volumes::run(&client, &table, &gateway, &counts, &problems).await;
            };
            tokio::select! {
                () = work(worker, &client, &table, &problems) => {}
                () = rules::follow_lifecycle(&table, &gateway, &counts, &problems) => {}
            }
        }
    }
}

/// Whether the task for one definition of a table may go on under another one. An expiry pass would otherwise lose its position.
fn has_same_work(one: &TableDefinition, other: &TableDefinition) -> bool {
    match (&one.schema, &other.schema) {
        (Some(one), Some(other)) => one.has_expiry_of(other),
        _ => one == other,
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

async fn work(mut worker: Worker, client: &Client, table: &Table, problems: &Problems) {
    let report = problems.report(format!("a part of the table {} is not tidied", table.name()));
    let is_being_deleted = table
        .definition()
        .bucket
        .as_ref()
        .is_some_and(|it| it.settings.contains_key(DELETION_SETTING));
    loop {
        match worker.tick(&client.record()).await {
            // The client that has closed the bucket may have stopped before it could drop it.
            Err(ObjectError::Dropped) if is_being_deleted => {
                return drop(client.drop_exactly(table.definition()).await);
            }
            Err(ObjectError::Dropped) => {}
            outcome => report.note(&outcome),
        }
        sleep(Duration::from_millis(worker.tick_ms())).await;
    }
}
