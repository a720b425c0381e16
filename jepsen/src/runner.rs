//! Runs one test: starts a cluster, lets client processes work while the nemesis causes faults, heals
//! everything and reads every key once more.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use quoit_client::{Client, Level, Table, TableError};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

use crate::checker::{self, AVAILABLE, FINAL, REPLICA_READ};
use crate::cluster::{Cluster, ClusterError, ClusterOptions, NetworkKind, Program};
use crate::datacenters::Datacenters;
use crate::history::{Kind, Operation, Process, Value, not_met};
use crate::nemesis::{self, Nemesis};
use crate::recorder::{Details, Recorder};
use crate::sdk::Sdk;
use crate::workload::{Completion, Items, Memory, Plan, ReplicaState, Request, Workload, name};

/// Number of clients that the processes share. Each has connections of its own.
const CLIENTS: usize = 4;
/// Deadline for a new table to be known to the node that a client asks.
const TABLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of final reads at a time.
const FINAL_READS: usize = 16;
/// Interval between checks of the history so far, in a test that ends at the first anomaly.
const FOUND_PAUSE: Duration = Duration::from_secs(2);
/// Maximum number of attempts of a final read, with a pause between two attempts.
const FINAL_TRIES: usize = 20;
const FINAL_PAUSE: Duration = Duration::from_millis(250);
/// Deadline for all final reads together. After it no read is tried again.
const FINAL_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout of a read from a single replica.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(5);
/// Process number of the first final read, above the numbers of all other processes.
const FINAL_PROCESS: i64 = 1_000_000_000;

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
    let mut cluster = Cluster::prepare(&ClusterOptions {
        nodes: options.nodes,
        initial_members: options.initial_members(),
        datacenters: options.datacenters,
        network: options.network,
        program: options.program.clone(),
        old_program: options.old_program.clone(),
        directory: options.directory.clone(),
        disks: options.nemesis.disks(),
        repair_interval_seconds: options.nemesis.repair_interval_seconds(),
        seed: options.seed,
        plant: options.plant.clone(),
        is_network_disturbed: options.nemesis.disturbs_packets(),
        has_host_names: options.nemesis.changes_addresses(),
        serves_dynamodb: options.workload.uses_dynamodb(),
    })
    .await?;
    cluster.start_all()?;
    let client = cluster.client().await?;
    cluster.wait_until_recovered(&client).await?;
    cluster.check_planted_bug()?;
    let plan = Arc::new(make_plan(options, &cluster, &client).await?);
    let recorder = Recorder::start();
    if options.fails_no_request() {
        recorder.nemesis(AVAILABLE, "no request may fail", "");
    }
    let (stop, stopping) = watch::channel(false);
    let workers = start_workers(options, &cluster, &plan, &recorder, &stopping).await?;
    let progress = tokio::spawn(show_progress(recorder.clone(), options.clone()));

    let mut random = Rng::with_seed(options.seed ^ 0x6e65_6d65);
    let until = Instant::now() + options.time;
    let (mut interrupted, mut has_found) = (false, false);
    let course = nemesis::Course {
        nemesis: options.nemesis,
        table: options.workload.name(),
        survives_loss: options.workload.survives_loss(),
        level: options.levels.unwrap_or(Level::Quorum),
    };
    let disturbed = tokio::select! {
        end = nemesis::run(course, &mut cluster, &client, until, &recorder, &mut random) => end,
        _ = interrupt.wait_for(|stop| *stop) => { interrupted = true; Ok(()) }
        () = wait_for_anomaly(options, &recorder) => { has_found = true; Ok(()) }
    };
    // The workers stop first, so that nothing is written during the final reads.
    stop.send_replace(true);
    workers.join_all().await;
    let ended = match disturbed {
        Ok(()) if has_found => Ok(()),
        Ok(()) => read_everything(options, &mut cluster, &client, &plan, &recorder).await,
        Err(error) => Err(error),
    };
    progress.abort();
    println!();
    let counts = plan.items.as_ref().map(|items| items.sdk.take_counts());
    let calls = counts.as_ref().map(ToString::to_string);
    let unexpected = counts
        .and_then(|counts| counts.unexpected)
        .map(|error| ClusterError::Wrong(format!("no fault justifies this answer to {error}")));
    let cluster_error = ended.err().or(unexpected);
    Ok(TestRun { history: recorder.history(), interrupted, calls, cluster_error })
}

/// Creates the table, and the plan of the operations on it.
async fn make_plan(
    options: &TestOptions,
    cluster: &Cluster,
    client: &Client,
) -> Result<Plan, ClusterError> {
    let shares = if options.are_levels_local() { options.datacenters.count } else { 1 };
    let mut plan = Plan::new(options.workload, shares);
    if options.workload.uses_dynamodb() {
        let sdk = Sdk::new(cluster.endpoint().await?, options.sends_invocation_ids, options.seed);
        let items = Items::create(sdk, options.workload).await;
        plan.items = Some(items.map_err(ClusterError::Program)?);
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
    let made = client.create_table(options.workload.name(), table).await;
    made.map(drop).map_err(|error| ClusterError::Program(error.to_string()))
}

/// The table. Waits until the node that this client asks knows it.
async fn table_of(client: &Client, options: &TestOptions) -> Result<Table, ClusterError> {
    let until = Instant::now() + TABLE_TIMEOUT;
    loop {
        match client.table(options.workload.name()).await {
            Ok(table) => return Ok(table),
            Err(error @ TableError::Unknown { .. }) if Instant::now() > until => {
                return Err(ClusterError::Program(error.to_string()));
            }
            Err(TableError::Unknown { .. }) => sleep(FINAL_PAUSE).await,
            Err(error) => return Err(ClusterError::Program(error.to_string())),
        }
    }
}

/// Starts the client processes. Together they do `options.rate` operations a second.
async fn start_workers(
    options: &TestOptions,
    cluster: &Cluster,
    plan: &Arc<Plan>,
    recorder: &Recorder,
    stopping: &watch::Receiver<bool>,
) -> Result<JoinSet<()>, ClusterError> {
    let datacenters = options.client_datacenters();
    let mut tables = Vec::new();
    for at in 0..CLIENTS.max(datacenters).min(options.concurrency.into()) {
        let client = cluster.client_in(at % datacenters).await?;
        tables.push(table_of(&client, options).await?);
    }
    let mut workers = JoinSet::new();
    let pause = Duration::from_secs_f64(f64::from(options.concurrency) / options.rate);
    for number in 0..options.concurrency {
        let client = usize::from(number) % tables.len();
        let worker = Worker {
            table: tables[client].clone(),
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
    Ok(workers)
}

/// A client process, and its successors after unknown outcomes.
struct Worker {
    table: Table,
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
            perform(&self.plan, &request, &self.table, &mut self.memory, &self.recorder).await;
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
    table: &Table,
    memory: &mut Memory,
    recorder: &Recorder,
) -> bool {
    let process = Process::Client(memory.process);
    let record = |kind, value, details| recorder.record(process, kind, request.f, value, details);
    record(Kind::Invoke, request.recorded(), Details::default());
    match plan.perform(request, table, memory).await {
        Completion::Read(found, written) => {
            let details = Details { written, ..Details::default() };
            record(Kind::Ok, Value::pair(request.key, found), details);
            true
        }
        Completion::Written(dot) => {
            let details = Details { dot: Some(dot), ..Details::default() };
            record(Kind::Ok, request.recorded(), details);
            true
        }
        Completion::Done => {
            record(Kind::Ok, request.recorded(), Details::default());
            true
        }
        Completion::NotMet(found) => {
            let details = Details::of("the condition is false".to_owned());
            record(Kind::Fail, not_met(request.key, found), details);
            true
        }
        Completion::Fail(error) => {
            record(Kind::Fail, request.recorded(), Details::of(error));
            false
        }
        Completion::Info(error) => {
            record(Kind::Info, request.recorded(), Details::of(error));
            memory.process = -memory.process;
            false
        }
    }
}

/// Heals all faults, waits until the cluster has recovered, and reads every key: first from each replica alone, then by
/// quorum, in each datacenter. The order matters, because read repair in a quorum read would hide differences between
/// the replicas. Keys of a `register` table are read by quorum only.
async fn read_everything(
    options: &TestOptions,
    cluster: &mut Cluster,
    client: &Client,
    plan: &Arc<Plan>,
    recorder: &Recorder,
) -> Result<(), ClusterError> {
    recorder.nemesis("heal", "all", "waiting until all is whole");
    nemesis::heal_all(cluster).await?;
    if options.nemesis.changes_members() {
        // An anomaly or a signal may have ended the test while members were changing.
        cluster.finish_changes(client).await?;
    }
    cluster.wait_until_recovered(client).await?;
    if options.nemesis.repair_interval_seconds() > 0 {
        cluster.repair().await?;
    }
    if !options.workload.is_register_table() {
        recorder.nemesis("replicas", "each is read alone", "replicas are read");
        for at in cluster.inside() {
            read_single_replica(options, cluster, at, plan, recorder).await?;
        }
        cluster.wait_until_recovered(client).await?;
    }
    recorder.nemesis(FINAL, "everything is read", "final reads");
    let deadline = Instant::now() + FINAL_TIMEOUT;
    let keys = plan.keys_used();
    let mut tables = vec![table_of(client, options).await?];
    let (places, inside) = (cluster.places(), cluster.inside());
    let has_members = |datacenter: &usize| inside.iter().any(|at| places[*at] == *datacenter);
    for datacenter in options.datacenters.all().skip(1).filter(has_members) {
        tables.push(table_of(&cluster.client_in(datacenter).await?, options).await?);
    }
    let mut reads = JoinSet::new();
    let everywhere = tables.iter().flat_map(|table| keys.iter().map(move |key| (table, *key)));
    for (number, (table, key)) in (FINAL_PROCESS..).zip(everywhere) {
        if reads.len() >= FINAL_READS {
            reads.join_next().await;
        }
        let (plan, table, recorder) = (Arc::clone(plan), table.clone(), recorder.clone());
        reads.spawn(async move {
            let mut memory = Memory::new(number);
            for _ in 0..FINAL_TRIES {
                let read = Request::read(key);
                let is_done = perform(&plan, &read, &table, &mut memory, &recorder).await;
                if is_done || Instant::now() > deadline {
                    return;
                }
                sleep(FINAL_PAUSE).await;
            }
        });
    }
    reads.join_all().await;
    Ok(())
}

/// Reads from one node all keys of which it is a primary replica. All other nodes are stopped meanwhile,
/// so no other replica can answer.
async fn read_single_replica(
    options: &TestOptions,
    cluster: &mut Cluster,
    at: usize,
    plan: &Arc<Plan>,
    recorder: &Recorder,
) -> Result<(), ClusterError> {
    let node = cluster.nodes[at].id();
    for other in (0..cluster.nodes.len()).filter(|other| *other != at) {
        cluster.nodes[other].pause();
    }
    // Connect only after the others are stopped, so that this client has no connection to another node.
    let client = cluster.client_of(at).await?;
    let table = table_of(&client, options).await?;
    let record = client.record();
    let replication = table.definition().replicas_max();
    let is_held = |key: &i64| {
        let vnode = record.vnodes.vnode_of(record.token(name(*key).as_bytes()));
        record.is_primary(node, vnode, replication)
    };
    let keys: Vec<i64> = plan.keys_used().into_iter().filter(is_held).collect();
    let table = table.with_read_level(Level::One).with_timeout(REPLICA_TIMEOUT);
    let mut reads = JoinSet::new();
    let number = i64::try_from(at + 1).unwrap_or(i64::MAX);
    // Each node has a range of process numbers of its own, above those of the quorum reads.
    let first = FINAL_PROCESS * (number + 1);
    for (process, key) in (first..).zip(keys) {
        if reads.len() >= FINAL_READS {
            reads.join_next().await;
        }
        let (plan, table, recorder) = (Arc::clone(plan), table.clone(), recorder.clone());
        reads.spawn(async move {
            let record = |kind, value, details| {
                let details = Details { node: Some(number), ..details };
                let process = Process::Client(process);
                recorder.record(process, kind, REPLICA_READ, Value::pair(key, value), details);
            };
            record(Kind::Invoke, Value::Nil, Details::default());
            match plan.replica_state(key, &table).await {
                Ok(ReplicaState { siblings, actors }) => {
                    record(Kind::Ok, siblings, Details { actors, ..Details::default() });
                }
                Err(error) => record(Kind::Fail, Value::Nil, Details::of(error.to_string())),
            }
        });
    }
    reads.join_all().await;
    for node in &mut cluster.nodes {
        node.resume();
    }
    // Wait a little for the connections to close. Dropping the client would close them too, but in the
    // background.
    let _ = timeout(REPLICA_TIMEOUT, client.close()).await;
    Ok(())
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
