//! Runs one test: starts a cluster, lets client processes work while the nemesis causes faults, heals
//! everything and reads every key once more.

mod final_reads;
mod points_in_time;
mod snapshot;

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use quoit_client::{Client, Level, QuotaChange, Table, TableError};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

use self::final_reads::read_everything;
use crate::checker::{self, AVAILABLE};
use crate::cluster::{Api, Cluster, ClusterError, ClusterOptions, NetworkKind, Program};
use crate::datacenters::Datacenters;
use crate::history::{Kind, Operation, Process, REFUSED, not_met};
use crate::nemesis::{self, Nemesis, Scene};
use crate::observers::{Observers, Setting, initial_tracking};
use crate::recorder::{Details, Recorder};
use crate::sdk::{Sdk, doubts};
use crate::workload::{
    Completion, Connection, Items, Memory, Objects, Plan, Request, Volume, Workload, create_tables,
};

/// Number of clients that the processes share. Each has connections of its own.
const CLIENTS: usize = 4;
/// Deadline for a new table to be known to the node that a client asks.
const TABLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two questions for such a table.
const TABLE_PAUSE: Duration = Duration::from_millis(250);
/// The quota of [`Workload::Throttled`].
const THROTTLED_RATE: QuotaChange = QuotaChange::Rate(std::num::NonZeroU64::new(60));
/// Timeout of transactions that must succeed. They wait for each other, so on a slow machine the default would be too short.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between checks of the history so far, in a test that ends at the first anomaly.
const FOUND_PAUSE: Duration = Duration::from_secs(2);

/// The parameters of a test.
#[derive(Debug, Clone)]
pub(crate) struct TestOptions {
    pub(crate) workload: Workload,
    pub(crate) nemesis: Nemesis,
    pub(crate) time: Duration,
    pub(crate) nodes: u16,
    pub(crate) datacenters: Datacenters,
    /// The level of all reads and writes; `None` for the default of tables.
    pub(crate) levels: Option<Level>,
    /// Operations a second, of all processes together.
    pub(crate) rate: f64,
    pub(crate) concurrency: u16,
    pub(crate) seed: u64,
    pub(crate) network: NetworkKind,
    pub(crate) program: Program,
    /// The program of an earlier version with which the nodes begin.
    pub(crate) old_program: Option<Program>,
    pub(crate) directory: PathBuf,
    pub(crate) plant: Option<String>,
    pub(crate) shards: Option<u8>,
    /// End the test at the first anomaly.
    pub(crate) until_found: bool,
    /// Whether calls of the DynamoDB endpoint have invocation ids.
    pub(crate) sends_invocation_ids: bool,
}

impl TestOptions {
    /// Whether requests are answered by the client's datacenter alone. A read in another one may then miss a write, so
    /// each key belongs to one datacenter.
    fn are_levels_local(&self) -> bool {
        self.levels == Some(Level::LocalQuorum)
    }

    fn cluster(&self) -> ClusterOptions {
        ClusterOptions {
            nodes: self.nodes,
            initial_members: self.initial_members(),
            datacenters: self.datacenters,
            network: self.network,
            program: self.program.clone(),
            old_program: self.old_program.clone(),
            directory: self.directory.clone(),
            disks: self.nemesis.disks(),
            repair_interval_seconds: self.nemesis.repair_interval_seconds(),
            // On a large host, the default is more than the ports that a relay forwards.
            shards: self.shards.or(self.nemesis.disturbs_packets().then_some(1)),
            seed: self.seed,
            plant: self.plant.clone(),
            is_network_disturbed: self.nemesis.disturbs_packets(),
            has_host_names: self.nemesis.changes_addresses(),
            serves_data: self.workload.uses_endpoint(),
        }
    }

    fn initial_members(&self) -> u16 {
        self.nemesis.initial_members(self.nodes, self.datacenters)
    }

    /// Number of datacenters in which clients work: the first ones.
    fn client_datacenters(&self) -> usize {
        usize::from(self.datacenters.count) - usize::from(self.nemesis.changes_last_datacenter())
    }

    /// Whether all requests must succeed, because the faults concern no node that a request needs.
    fn fails_no_request(&self) -> bool {
        let is_served_nearby = self.nemesis == Nemesis::DatacenterCut && self.are_levels_local();
        self.nemesis.fails_no_request() || is_served_nearby
    }
}

/// What a test has recorded.
#[derive(Debug)]
pub(crate) struct TestRun {
    pub(crate) history: Vec<Operation>,
    /// Whether a signal ended the test early.
    pub(crate) interrupted: bool,
    /// The counts of the calls of the DynamoDB endpoint, as a line for the verdict.
    pub(crate) calls: Option<String>,
    /// Why the cluster did not recover, or a fault could not be caused. The history is checked all the
    /// same.
    pub(crate) cluster_error: Option<ClusterError>,
}

/// Runs a test.
///
/// # Errors
/// [`ClusterError`] if the test cannot begin.
pub(crate) async fn run(
    options: &TestOptions,
    mut interrupt: watch::Receiver<bool>,
) -> Result<TestRun, ClusterError> {
    let mut cluster = Cluster::prepare(&options.cluster()).await?;
    let client = cluster.start_and_connect().await?;
    cluster.check_planted_bug()?;
    let plan = Arc::new(make_plan(options, &cluster, &client).await?);
    let recorder = start_recorder(options);
    let (stop, stopping) = watch::channel(false);
    let connections = connect_clients(options, &cluster).await?;
    let mut observers = None;
    if options.workload.is_tracked() {
        let TestOptions { workload, time, seed, .. } = *options;
        let tables = connections.iter().map(|connection| connection.table.clone()).collect();
        let (client, plan, recorder) = (&client, &plan, &recorder);
        let setting = Setting { workload, client, tables, plan, recorder, time, seed };
        observers = Some(Observers::start(setting, &stopping).await);
    }
    // Beside old nodes, a restore to a point in time or in place is refused. With clocks that jump, this process does not know the times of the nodes.
    let is_restored =
        options.workload == Workload::Bank && options.old_program.is_none() && !plan.moves_clocks;
    if is_restored {
        points_in_time::begin(&client, &recorder).await?;
    }
    let workers = start_workers(options, connections, &plan, &recorder, &stopping);
    let progress = tokio::spawn(show_progress(recorder.clone(), options.clone()));

    let random = &mut Rng::with_seed(options.seed ^ 0x6e65_6d65);
    let until = Instant::now() + options.time;
    let (mut interrupted, mut has_found) = (false, false);
    let course = nemesis::Course {
        nemesis: options.nemesis,
        table: options.workload.name(),
        survives_loss: options.workload.survives_loss(),
        level: options.levels.unwrap_or(Level::Quorum),
    };
    let mut scene = Scene { cluster: &mut cluster, client: &client, recorder: &recorder, random };
    let mut disturbed = tokio::select! {
        end = nemesis::run(&mut scene, course, until) => end,
        _ = interrupt.wait_for(|stop| *stop) => { interrupted = true; Ok(()) }
        () = wait_for_anomaly(options, &recorder) => { has_found = true; Ok(()) }
    };
    if options.workload == Workload::Bank && disturbed.is_ok() && !interrupted && !has_found {
        disturbed = snapshot::audit(&mut cluster, &client, &plan, &recorder).await;
        if is_restored && disturbed.is_ok() {
            disturbed = points_in_time::audit(&cluster, &client, &plan, &recorder, random).await;
        }
    }
    // The workers stop first, so that nothing is written during the final reads.
    stop.send_replace(true);
    workers.join_all().await;
    let logs: Vec<_> = cluster.nodes.iter().map(|node| node.log()).collect();
    let end = async {
        read_everything(options, &mut cluster, &client, &plan, &recorder).await?;
        match observers {
            Some(observers) => observers.catch_up().await,
            None => Ok(()),
        }
    };
    let ended = match disturbed {
        Ok(()) if has_found => Ok(()),
        Ok(()) => end.await,
        Err(error) => Err(error),
    };
    progress.abort();
    println!();
    let counts = plan.items.as_ref().map(|items| items.sdk.take_counts());
    let logs: String = logs.iter().filter_map(|path| std::fs::read_to_string(path).ok()).collect();
    let doubts: Vec<u64> = doubts::logged(&logs).collect();
    let calls = counts.as_ref().map(|counts| format!("{counts}, {} were in doubt", doubts.len()));
    let unexpected = counts
        .and_then(|counts| counts.unexpected)
        .map(|error| ClusterError::Wrong(format!("no fault justifies this answer to {error}")));
    let cluster_error = ended.err().or(unexpected);
    Ok(TestRun {
        history: recorder.history_with_doubts(&doubts),
        interrupted,
        calls,
        cluster_error,
    })
}

fn start_recorder(options: &TestOptions) -> Recorder {
    let recorder = Recorder::start();
    if options.fails_no_request() && !options.workload.spoils_requests() {
        recorder.nemesis(AVAILABLE, "no request may fail", "");
    }
    recorder
}

/// Creates the table, and the plan of the operations on it.
async fn make_plan(
    options: &TestOptions,
    cluster: &Cluster,
    client: &Client,
) -> Result<Plan, ClusterError> {
    let shares = if options.are_levels_local() { options.datacenters.count } else { 1 };
    let mut plan = Plan::new(options.workload, shares);
    plan.moves_clocks = options.nemesis.moves_clocks();
    if options.workload.uses_dynamodb() {
        let mut sdk = Sdk::new(
            cluster.endpoint(Api::DynamoDb).await?,
            options.sends_invocation_ids,
            options.seed,
        );
        // Nodes of earlier releases have no fences.
        sdk.sends_late = options.old_program.is_none();
        let items = Items::create(sdk, options.workload, options.old_program.is_some()).await;
        plan.items = Some(items.map_err(ClusterError::Program)?);
    } else if options.workload.uses_endpoint() {
        let sdk = Sdk::new(cluster.endpoint(Api::S3).await?, false, options.seed);
        plan.objects = Some(
            Objects::create(client, sdk, options.workload).await.map_err(ClusterError::Program)?,
        );
    } else {
        make_table(client, options).await?;
    }
    Ok(plan)
}

/// Waits until the history so far has an anomaly. Waits forever unless an anomaly is to end the test.
async fn wait_for_anomaly(options: &TestOptions, recorder: &Recorder) {
    if !options.until_found {
        return std::future::pending().await;
    }
    let model = options.workload.model();
    loop {
        sleep(FOUND_PAUSE).await;
        let history = recorder.history();
        let checked = tokio::task::spawn_blocking(move || checker::check(model, &history)).await;
        if matches!(checked, Ok(Ok(verdict)) if !verdict.is_valid()) {
            return;
        }
    }
}

async fn make_table(client: &Client, options: &TestOptions) -> Result<(), ClusterError> {
    let table = options.workload.table();
    let members = options.initial_members();
    let replication = table.replication.min(u8::try_from(members).unwrap_or(u8::MAX));
    let (read_level, write_level) = match options.levels {
        Some(level) => (level, level),
        None => (table.read_level, table.write_level),
    };
    let table = quoit_client::TableOptions { replication, read_level, write_level, ..table };
    let (workload, name) = (options.workload, options.workload.name());
    if workload == Workload::Volume {
        return Volume::create(client, name, table).await.map_err(ClusterError::program);
    }
    let made = if workload.has_transactions() {
        create_tables(client, workload, table).await
    } else if workload.is_tracked() {
        client.create_tracked_table(name, table, initial_tracking(workload)).await.map(drop)
    } else {
        client.create_table(name, table).await.map(drop)
    };
    let made = match made {
        Ok(()) if workload == Workload::Throttled => {
            table_of(client, name).await?.change_quota([THROTTLED_RATE]).await.map(drop)
        }
        made => made,
    };
    made.map_err(ClusterError::program)
}

/// The table. Waits until the node that this client asks knows it.
async fn table_of(client: &Client, name: &str) -> Result<Table, ClusterError> {
    let until = Instant::now() + TABLE_TIMEOUT;
    loop {
        match client.table(name).await {
            Err(TableError::Unknown { .. }) if Instant::now() <= until => sleep(TABLE_PAUSE).await,
            ended => return ended.map_err(ClusterError::program),
        }
    }
}

async fn connect(client: Client, options: &TestOptions) -> Result<Connection, ClusterError> {
    let mut table = table_of(&client, options.workload.name()).await?;
    if options.workload.has_transactions() && options.fails_no_request() {
        table = table.with_timeout(PATIENT_TIMEOUT);
    }
    Ok(Connection { client, table })
}

/// The table through each of the clients that the processes share. The clients are in the datacenters in turn.
async fn connect_clients(
    options: &TestOptions,
    cluster: &Cluster,
) -> Result<Vec<Connection>, ClusterError> {
    let datacenters = options.client_datacenters();
    let mut connections = Vec::new();
    for at in 0..CLIENTS.max(datacenters).min(options.concurrency.into()) {
        let client = cluster.client_in(at % datacenters).await?;
        connections.push(connect(client, options).await?);
    }
    Ok(connections)
}

/// Starts the client processes. Together they do `options.rate` operations a second.
fn start_workers(
    options: &TestOptions,
    connections: Vec<Connection>,
    plan: &Arc<Plan>,
    recorder: &Recorder,
    stopping: &watch::Receiver<bool>,
) -> JoinSet<()> {
    let datacenters = options.client_datacenters();
    let mut workers = JoinSet::new();
    let pause = Duration::from_secs_f64(f64::from(options.concurrency) / options.rate);
    for number in 0..options.concurrency {
        let client = usize::from(number) % connections.len();
        let worker = Worker {
            connection: connections[client].clone(),
            datacenter: client % datacenters,
            plan: Arc::clone(plan),
            recorder: recorder.clone(),
            random: Rng::with_seed(options.seed.wrapping_mul(1_000_003) ^ u64::from(number)),
            memory: Memory::new(i64::from(number) + 1),
            concurrency: options.concurrency.into(),
            pause,
        };
        workers.spawn(worker.run(stopping.clone()));
    }
    workers
}

/// A client process, and its successors after unknown outcomes.
struct Worker {
    connection: Connection,
    /// The datacenter of the client, counted from 0.
    datacenter: usize,
    plan: Arc<Plan>,
    recorder: Recorder,
    random: Rng,
    memory: Memory,
    concurrency: i64,
    pause: Duration,
}

impl Worker {
    async fn run(mut self, mut stopping: watch::Receiver<bool>) {
        let mut next = Instant::now() + self.pause.mul_f64(self.random.f64());
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(next) => {}
                _ = stopping.wait_for(|stop| *stop) => return,
            }
            // On average one operation in `pause`. A late process does not catch up, or a fault would be
            // followed by a burst.
            next = next.max(Instant::now()) + self.pause.mul_f64(2.0 * self.random.f64());
            let request = self.plan.next(self.datacenter, &self.memory, &mut self.random);
            perform(&self.plan, &request, &self.connection, &mut self.memory, &self.recorder).await;
            // Successors get the numbers `concurrency` apart, so no two processes ever share one.
            if self.memory.process < 0 {
                self.memory = Memory::new(-self.memory.process + self.concurrency);
            }
        }
    }
}

/// Does one operation, records it, and returns whether it was answered. After an unknown outcome the
/// process must not do another operation: its number becomes negative, which tells the worker to replace
/// it. (Numbers begin at 1.)
async fn perform(
    plan: &Plan,
    request: &Request,
    connection: &Connection,
    memory: &mut Memory,
    recorder: &Recorder,
) -> bool {
    let process = Process::Client(memory.process);
    let record = |kind, value, details| recorder.record(process, kind, request.f, value, details);
    let argument = plan.recorded(request, request.value.clone());
    record(Kind::Invoke, argument.clone(), Details::default());
    let (completion, name) = doubts::with_name(plan.perform(request, connection, memory)).await;
    name.into_iter().for_each(|name| recorder.note_repeated(process, name));
    match completion {
        Completion::Read(found, written) => {
            let details = Details { written, ..Details::default() };
            record(Kind::Ok, plan.recorded(request, found), details);
            true
        }
        Completion::Written(dot) => {
            let details = Details { dot: Some(dot), ..Details::default() };
            record(Kind::Ok, argument, details);
            true
        }
        Completion::Done => {
            record(Kind::Ok, argument, Details::default());
            true
        }
        Completion::NotMet(found) => {
            let details = Details::of("the condition is false".to_owned());
            record(Kind::Fail, not_met(request.key, found), details);
            true
        }
        Completion::Refused(reason) => {
            record(Kind::Fail, argument, Details::of(format!("{REFUSED}{reason}")));
            false
        }
        Completion::Fail(error) => {
            record(Kind::Fail, argument, Details::of(error));
            false
        }
        Completion::Info(error) => {
            record(Kind::Info, argument, Details::of(error));
            memory.process = -memory.process;
            false
        }
    }
}

/// Prints the progress once a second on a terminal, and every 10 s elsewhere.
async fn show_progress(recorder: Recorder, options: TestOptions) {
    let is_terminal = std::io::stdout().is_terminal();
    let mut ticks = interval(Duration::from_secs(if is_terminal { 1 } else { 10 }));
    loop {
        ticks.tick().await;
        let (counts, fault) = recorder.progress();
        let count = |name| counts.get(name).copied().unwrap_or(0);
        let seconds = recorder.now_ns() / 1_000_000_000;
        let line = format!(
            "{seconds:4} s  {} + {}: {} begun, {} ok, {} fail, {} info  [{fault}]",
            options.workload.name(),
            options.nemesis.name(),
            count("invoke"),
            count("ok"),
            count("fail"),
            count("info"),
        );
        if is_terminal {
            print!("\r\x1b[K{line}");
            let _ = std::io::stdout().flush();
        } else {
            println!("{line}");
        }
    }
}
