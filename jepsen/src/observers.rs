//! The observers of a tracked table. Beside the workload they keep the feed and the indexes defined, watch the feed and query
//! the indexes. After the last write they wait until everything has caught up with an export of the table.

mod keeper;
mod queries;
mod watcher;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use quoit_client::{Client, Item, Level, Table, with_sources};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::keeper::Keeper;
pub(crate) use self::keeper::initial_tracking;
use self::queries::Queries;
use self::watcher::Watcher;
use crate::checker::{self, EXPORT};
use crate::cluster::ClusterError;
use crate::history::{Kind, Process, Value};
use crate::indexes::Index;
use crate::recorder::{Details, Recorder};
use crate::workload::{Plan, Workload, held, key_number};

/// Process number of the exports and the scans at the end. The numbers of all observers are above those of the workload, and
/// below those of the final reads.
const EXPORT_PROCESS: i64 = 900_000_000;
/// Process number of the first watcher.
const WATCHER_PROCESS: i64 = EXPORT_PROCESS + 1;
/// Process numbers of the queries. There are several, because a query may wait for its timeout during a fault.
const QUERY_PROCESSES: Range<i64> = EXPORT_PROCESS + 10..EXPORT_PROCESS + 14;
/// The longest pause between two watches, for each watcher. One watcher mostly waits at the end of the lanes, and one falls
/// behind. The last one begins after the last fault, and so needs every stored batch.
const PAUSES_MAX: [Option<Duration>; 3] =
    [Some(Duration::from_millis(100)), Some(Duration::from_secs(5)), None];
/// Deadline for the feed and all indexes to be active and to catch up, once no fault is active.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);
/// Pause between two comparisons with an export.
const CATCH_UP_PAUSE: Duration = Duration::from_secs(1);

/// What the observers of a test need.
pub(crate) struct Setting<'a> {
    pub(crate) workload: Workload,
    pub(crate) client: &'a Client,
    /// The table, through several clients.
    pub(crate) tables: Vec<Table>,
    pub(crate) plan: &'a Arc<Plan>,
    pub(crate) recorder: &'a Recorder,
    /// The duration of the test.
    pub(crate) time: Duration,
    pub(crate) seed: u64,
}

/// The running observers. They end when this is dropped.
pub(crate) struct Observers {
    workload: Workload,
    table: Table,
    recorder: Recorder,
    keeper: Keeper,
    watchers: JoinSet<Watcher>,
    /// The keeper's task, and those of the queries.
    others: JoinSet<()>,
}

impl Observers {
    /// Starts the observers, which work until `stopping` is true. Call this before the first write.
    pub(crate) async fn start(setting: Setting<'_>, stopping: &watch::Receiver<bool>) -> Self {
        let Setting { workload, client, tables, plan, recorder, time, seed } = setting;
        let mut random = Rng::with_seed(seed ^ 0x6f62_7365);
        let keeper = Keeper::new(client.clone(), workload, recorder.clone());
        // Notes the feed of a new table as active. Before an upgrade there is none, and the keeper tries again.
        let _ = keeper.step(false).await;
        let mut others = JoinSet::new();
        // By then the table has keys that are never written again, and further faults will meet the backfill.
        others.spawn(keeper.clone().run(Instant::now() + time / 3, stopping.clone()));
        for process in QUERY_PROCESSES.filter(|_| workload == Workload::Index) {
            let (queries, plan) = (Queries::new(process, recorder.clone()), Arc::clone(plan));
            others.spawn(queries.run(tables.clone(), plan, random.fork(), stopping.clone()));
        }
        let mut watchers = JoinSet::new();
        for (process, pause_max) in (WATCHER_PROCESS..).zip(PAUSES_MAX) {
            let watcher = Watcher::new(process, tables.clone(), recorder.clone(), random.fork());
            watchers.spawn(watcher.run(pause_max, stopping.clone()));
        }
        let (table, recorder) = (tables[0].clone(), recorder.clone());
        Self { workload, table, recorder, keeper, watchers, others }
    }

    /// Compares the feed and the indexes with an export, again and again until they have caught up. What still differs at the
    /// deadline is an anomaly of the history. No fault may be active, and `stopping` must be true.
    ///
    /// Nothing is written to mark the end. Such a write would also publish an event that was stuck, or replace a wrong entry.
    ///
    /// # Errors
    /// [`ClusterError::Wrong`] if there is nothing to compare at the deadline.
    pub(crate) async fn catch_up(mut self) -> Result<(), ClusterError> {
        let mut watchers = std::mem::take(&mut self.watchers).join_all().await;
        std::mem::take(&mut self.others).join_all().await;
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let observed = self.observe(&mut watchers).await;
            let has_caught_up = observed.is_ok()
                && checker::has_caught_up(self.workload.model(), &self.recorder.history());
            if has_caught_up || Instant::now() > deadline {
                let seconds = CATCH_UP_TIMEOUT.as_secs();
                let wrong = |why| format!("{seconds} s after the last fault, {why}");
                return observed.map_err(|why| ClusterError::Wrong(wrong(why)));
            }
            sleep(CATCH_UP_PAUSE).await;
        }
    }

    /// Lets the watchers read what there is, and records an export and a scan of each index.
    async fn observe(&self, watchers: &mut [Watcher]) -> Result<(), String> {
        self.keeper.step(true).await?;
        join_all(watchers.iter_mut().map(Watcher::catch_up)).await;
        self.export().await.map_err(|error| format!("the export fails: {error}"))?;
        let queries = Queries::new(EXPORT_PROCESS, self.recorder.clone());
        for index in Index::ALL.into_iter().filter(|_| self.workload == Workload::Index) {
            let scanned = queries.scan(&self.table, index).await;
            scanned.map_err(|error| format!("index {} cannot be read: {error}", index.name()))?;
        }
        Ok(())
    }

    async fn export(&self) -> Result<(), String> {
        let process = Process::Client(EXPORT_PROCESS);
        self.recorder.record(process, Kind::Invoke, EXPORT, Value::Nil, Details::default());
        // The last event of a key in a `latest` table is what a read at this level returns.
        let items = self.table.clone().with_read_level(Level::All).export().collect().await;
        let row = |item: &Item| Value::pair(key_number(&item.key), held(&item.siblings));
        let rows = items.map(|items| Value::List(items.iter().map(row).collect()));
        complete(&self.recorder, process, EXPORT, rows.map_err(|error| with_sources(&error)))
    }
}

/// Records the completion of an observation, and returns its error.
fn complete(
    recorder: &Recorder,
    process: Process,
    f: &str,
    result: Result<Value, String>,
) -> Result<(), String> {
    let recorded =
        result.map(|value| recorder.record(process, Kind::Ok, f, value, Details::default()));
    recorded.inspect_err(|error| {
        recorder.record(process, Kind::Fail, f, Value::Nil, Details::of(error.clone()));
    })
}

/// A value with these fields.
fn fields<const COUNT: usize>(fields: [(&str, Value); COUNT]) -> Value {
    Value::Map(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

/// A feed's id or an event's number, as a history has it.
fn number(number: u64) -> Value {
    Value::Int(i64::try_from(number).unwrap_or(i64::MAX))
}
