//! Runs the pieces of work that fall to this node.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quoit_client::objects::Counts;
use quoit_client::runtime::{Instant, Runtime, Task};
use quoit_client::{Client, StatusError, with_sources};
use quoit_ring::{ClusterRecord, NodeId, Table, TableId};
use tokio::sync::watch;

use crate::job::{Context, Host, Job, Piece};
use crate::jobs;
use crate::report::{self, Report};

/// Pause between two looks at the tables and the members.
pub(crate) const LOOK_PAUSE: Duration = Duration::from_secs(2);

/// The supervisor of one node's jobs.
#[derive(Debug, Default)]
pub struct Supervisor {
    counts: Arc<Counts>,
    hastened: watch::Sender<BTreeSet<TableId>>,
}

/// The functions of a [`Job`], without its type.
pub(crate) struct Kind {
    pub(crate) name: &'static str,
    pub(crate) wanted: fn(&ClusterRecord) -> Vec<Piece<'_>>,
    delay: Duration,
    outlasts: fn(&Table, &Table) -> bool,
    work: fn(Context, Duration) -> BoxFuture<'static, ()>,
}

/// The pieces that run, by job and table. Dropping one ends it.
type Pieces = BTreeMap<(&'static str, Option<TableId>), Running>;

struct Running {
    definition: Option<Table>,
    report: Report,
    /// The times of the report are those of this client.
    client: Client,
    _task: Task<()>,
}

impl Supervisor {
    /// Begins the jobs of a table on this node at once, for a caller that waits. They return to their own node at the next look.
    pub fn hasten(&self, table: TableId) {
        self.hastened.send_modify(|tables| _ = tables.insert(table));
    }

    /// Works until the future is dropped.
    pub async fn run(&self, node: NodeId, host: Arc<dyn Host>, runtime: &(dyn Runtime + 'static)) {
        let mut pieces = Pieces::new();
        let mut wishes = self.hastened.subscribe();
        let mut hastened = BTreeMap::new();
        loop {
            let new = self.hastened.send_replace(BTreeSet::new());
            // A piece that runs already may be in a pause.
            pieces.retain(|(_, table), _| !table.is_some_and(|it| new.contains(&it)));
            hastened.retain(|_, since| runtime.since(*since) < LOOK_PAUSE);
            hastened.extend(new.into_iter().map(|table| (table, runtime.now())));
            if host.has_work() || !hastened.is_empty() {
                // A node that does not reach its cluster says so elsewhere. Its pieces go on meanwhile.
                self.assign(node, &host, &hastened, &mut pieces).await;
            } else {
                pieces.clear();
            }
            pieces.values().for_each(|it| it.report.judge(it.client.runtime().now()));
            let reports = pieces.values().map(|it| &it.report);
            host.report(
                reports.clone().map(Report::status).collect(),
                report::problems(reports),
                &self.counts,
            );
            let wish = wishes.wait_for(|tables| !tables.is_empty()).map(drop);
            runtime.within(LOOK_PAUSE, wish).await;
        }
    }

    /// Starts and ends pieces, so that those of this node run.
    async fn assign(
        &self,
        node: NodeId,
        host: &Arc<dyn Host>,
        hastened: &BTreeMap<TableId, Instant>,
        pieces: &mut Pieces,
    ) {
        let Some(client) = host.client().await else { return };
        let Ok(up) = members_up(&client, node).await else { return };
        let record = client.record();
        let mut before = std::mem::take(pieces);
        for kind in jobs::ALL {
            for Piece { table, nodes } in (kind.wanted)(&record) {
                let is_hastened = table.is_some_and(|it| hastened.contains_key(&it.id));
                if !is_hastened && nodes.iter().find(|it| up.contains(it)) != Some(&node) {
                    continue;
                }
                let key = (kind.name, table.map(|it| it.id));
                let kept = before.remove(&key).filter(|it| it.goes_on(kind, table));
                let begin = || {
                    let context = Context {
                        node,
                        client: client.clone(),
                        definition: table.cloned(),
                        host: Arc::clone(host),
                        counts: Arc::clone(&self.counts),
                        report: Report::new(kind.name, table),
                    };
                    Running::begin(kind, context, is_hastened)
                };
                pieces.insert(key, kept.unwrap_or_else(begin));
            }
        }
    }
}

impl Running {
    fn begin(kind: &Kind, context: Context, is_hastened: bool) -> Self {
        let delay = if is_hastened { Duration::ZERO } else { kind.delay };
        Self {
            definition: context.definition.clone(),
            report: context.report.clone(),
            client: context.client.clone(),
            _task: context.client.clone().runtime().begin((kind.work)(context, delay)),
        }
    }

    fn goes_on(&self, kind: &Kind, table: Option<&Table>) -> bool {
        self.definition.as_ref().zip(table).is_none_or(|(before, after)| {
            before.name == after.name && (kind.outlasts)(before, after)
        })
    }
}

impl Kind {
    pub(crate) const fn of<J: Job>() -> Self {
        Self {
            name: J::NAME,
            wanted: J::wanted,
            delay: J::DELAY,
            outlasts: J::outlasts,
            work: |context, delay| work::<J>(context, delay).boxed(),
        }
    }
}

/// The one loop of all jobs.
async fn work<J: Job>(context: Context, mut pause: Duration) {
    let runtime = context.client.runtime();
    let mut job = J::begin(&context);
    loop {
        runtime.sleep(pause).await;
        let began = runtime.now();
        let outcome =
            AssertUnwindSafe(job.step(&context)).catch_unwind().await.unwrap_or_else(|_| {
                // Its position cannot be trusted any more.
                job = J::begin(&context);
                Err("the job has met a bug: see the node's log".into())
            });
        match outcome {
            Ok(()) => context.report.on_success(),
            Err(error) => context.report.on_failure(
                J::consequence(&context),
                with_sources(&*error),
                runtime.now(),
            ),
        }
        pause = job.pause(&context, runtime.since(began));
    }
}

/// The members that a node believes to be up, and the node itself.
pub(crate) async fn members_up(
    client: &Client,
    node: NodeId,
) -> Result<BTreeSet<NodeId>, StatusError> {
    let members = client.status(node).await?.members.into_iter();
    Ok(members.filter(|it| it.up).map(|it| it.node).chain([node]).collect())
}
