//! `quoit bench`: measures throughput and latency of YCSB's core workloads and of six simple ones, in a closed
//! or an open loop.
//!
//! ```console
//! $ quoit bench --workload a                                   # half reads, half writes; ten seconds
//! $ quoit bench --workload a --rate 5000 --output results/a    # an open loop, with logs and plots
//! $ quoit bench --workload b --processes 2 --repeat 5 --output results/b
//! $ quoit bench --workload a --api dynamodb --endpoint http://127.0.0.1:7201
//! $ quoit bench --workload put --index                         # with a global index, and its lag
//! $ quoit bench watch                                          # from the acknowledgement of a put to its event
//! $ quoit bench compare results/old/result.json results/new/result.json
//! ```
//!
//! **Workloads.** `put`, `get`, `add`, `cas` and `update` consist of one kind of operation. The last three are for
//! tables with the policy `register`; with `--keys 1` they measure how many changes a busy key takes. The conditions of
//! `cas` are always true. In `update`, clients that change the same key compete, and the losers try again.
//!
//! `transact` writes two keys like `cas`, in one transaction. With `--accounts 10`, which is another name for `--keys`,
//! nearly all transactions wait for others.
//!
//! `a` to `f` are those of YCSB: see [`Workload`]. Keys that do not exist are loaded first. There are some
//! differences from YCSB. A value is one string of `--value-bytes` bytes, not ten fields. `e` scans items of one
//! partition key (each has `--partition-items`), and stops at the last item. `f` updates a table that keeps siblings,
//! with the context of its read, and starts again if another writer has changed the key. Every run and every
//! repetition inserts the same new keys.
//!
//! **The DynamoDB API.** With `--api dynamodb`, the same workloads are calls of `PutItem`, `GetItem`, `UpdateItem`,
//! `Query` and `TransactWriteItems`, to Quoit or to any other server. `--policy register` measures the same kind of table natively.
//!
//! **Feeds and indexes.** `--feed` and `--index` give the table a feed and a global index. If the table has either, its
//! lag is sampled four times a second. No watcher reads the feed; `quoit bench watch` measures one.
//!
//! **Closed loop.** Each slot starts its next operation as soon as the last one has ended, so a slow cluster
//! receives fewer requests. The percentiles describe the operations that were done, not a steady stream of
//! requests. Each slot is like a client, and the results say what the slowest client has done, compared with the mean.
//!
//! **Open loop** (`--rate`). The start of each operation is fixed in advance, and latency counts from this
//! intended start, so a stall of the cluster is visible. At most `--in-flight` operations run at a time. Others
//! wait in a backlog of limited size. Operations that find the backlog full, or still wait at the end, count as
//! not started. The results also say how late operations started. If they started late although the cluster was
//! idle, the machine was too busy to keep the schedule.
//!
//! **Ctrl-C** ends a run early: operations in flight are finished, and the measurements until then are shown
//! and written.
//!
//! **Output** (`--output DIR`): `result.json` (settings, environment, summary, series, histograms), and for
//! each run `KIND.hgrm` (HdrHistogram's percentile output, in milliseconds), `intervals.hlog` (HdrHistogram's
//! interval log with a tag for each kind, in microseconds), `throughput.svg` and `latency.svg`.
//!
//! If the cluster runs on the same machine, the benchmark takes a part of its processor time. Such figures are
//! only good for comparison with others from the same machine at about the same time, which is what `compare`
//! is for. The page `node/docs/performance.md` has measured figures, also of other stores.

mod arguments;
mod arrivals;
mod compare;
mod document;
mod dynamodb;
mod error_kinds;
mod files;
mod keys;
mod live;
mod measured;
mod operation;
mod parameters;
mod percentiles;
mod plan;
mod plots;
mod processes;
mod random;
mod report;
mod results;
mod shares;
mod slots;
mod stopper;
mod store;
mod tracking;
mod values;
mod watch;
mod worker;
mod workload;
mod zipfian;

use std::process::ExitCode;
use std::time::SystemTime;

use quoit_cli::{CommandError, ConnectionOptions, Output, command, count_text, note, run_to_end};

pub use arguments::BenchArguments;
pub use arrivals::ArrivalKind;
pub use keys::Distribution;
pub use store::Api;
pub use workload::Workload;

use arguments::BenchAction;
use document::{Document, RunDocument};
use files::Files;
use live::Live;
use measured::{Measured, Tally};
use parameters::Parameters;
use plan::Limit;
use results::Results;
use slots::Run;
use stopper::Stopper;
use store::{Servers, Store};
use workload::name_of;

/// Number of keys that are read to check whether the table is loaded.
const PROBES: u64 = 16;

/// Runs `quoit bench` on a new runtime, prints its error to standard error, and returns the exit code, which has the
/// same meaning as for the commands of [`quoit_cli`]. Must not be called inside a runtime.
pub fn run(arguments: &BenchArguments, options: &ConnectionOptions) -> ExitCode {
    run_to_end(arguments.threads(), execute(arguments, options))
}

async fn execute(
    arguments: &BenchArguments,
    options: &ConnectionOptions,
) -> Result<(), CommandError> {
    let output = Output::new(options.json);
    match &arguments.action {
        Some(BenchAction::Compare(arguments)) => compare::run(arguments, output),
        Some(BenchAction::Worker { .. }) => worker::run(options, output).await,
        Some(BenchAction::Watch(arguments)) => {
            let client = options.connect().await?;
            let result = watch::run(&client, arguments, output).await;
            client.close().await;
            result
        }
        None => {
            let parameters = arguments.parameters()?;
            let servers = Servers::connect(&parameters, options).await?;
            let result = benchmark(&servers, parameters, arguments, options).await;
            servers.close().await;
            result
        }
    }
}

async fn benchmark(
    servers: &Servers,
    parameters: Parameters,
    arguments: &BenchArguments,
    options: &ConnectionOptions,
) -> Result<(), CommandError> {
    let output = Output::new(options.json);
    let files = match &arguments.output {
        Some(directory) => Some(Files::prepare(directory, parameters.repeat)?),
        None => None,
    };
    let mut document = Document::new(parameters.clone(), servers.prepare_table(&parameters).await?);
    let table = servers.store(&parameters).await?;
    let needs_keys = parameters.workload.needs_keys();
    if arguments.load && parameters.workload == Workload::Add {
        let text = "workload add needs no --load: a key without a value counts as 0";
        return Err(CommandError::BadInput(text.to_owned()));
    }
    if arguments.load || (needs_keys && !is_loaded(&table, &parameters).await?) {
        load(&table, &parameters).await?;
    }
    let title = describe(&parameters);
    note(&title);
    let stopper = Stopper::on_interrupt();
    for repetition in 0..parameters.repeat {
        let started = SystemTime::now();
        let run = measure(&table, &parameters, options, repetition, &stopper);
        let (parts, lag) = match &table {
            Store::Quoit(client, table) if table.definition().is_tracked() => {
                tracking::sample_lag(client, table.definition().id, run).await
            }
            _ => (run.await, None),
        };
        let results = Results::new(&parts?, parameters.interval_ms, parameters.rate.is_some())
            .map_err(|error| CommandError::NotDone(error.to_string()))?;
        let results = Results { lag, ..results };
        if stopper.is_stopped() {
            if results.kinds.is_empty() {
                return Err(CommandError::NotDone(
                    "stopped before anything was measured".to_owned(),
                ));
            }
            note(&format!("stopped: these are the results of the first {:.1} s", results.seconds));
        }
        if output.is_json() {
            output.json(&report::json(&parameters, &results))?;
        } else {
            output.text(&report::render(&results))?;
        }
        if let Some(files) = &files {
            files.write_run(repetition, &results, started, &title)?;
            document.runs.push(RunDocument::new(&results, started));
        }
        if stopper.is_stopped() {
            break;
        }
    }
    if let Some(files) = &files {
        note(&format!("written: {}", files.write_result(&document)?.display()));
    }
    Ok(())
}

/// Describes the measurement in one line.
fn describe(parameters: &Parameters) -> String {
    let mut text = format!(
        "{} on {}: {} {} keys, {} B values, {} in flight",
        parameters.workload.name(),
        parameters.table,
        parameters.keys,
        name_of(parameters.distribution),
        parameters.value_bytes,
        parameters.in_flight,
    );
    if let (Some(rate), Some(arrivals)) = (parameters.rate, parameters.arrivals) {
        text.push_str(&format!(
            ", {} starts a second ({})",
            count_text(rate.into()),
            name_of(arrivals)
        ));
    }
    if parameters.api == Api::Dynamodb {
        text.push_str(&format!(", by the DynamoDB API at {}", parameters.endpoints.join(" ")));
    }
    if parameters.processes > 1 {
        text.push_str(&format!(", {} processes", parameters.processes));
    }
    text
}

async fn measure(
    table: &Store,
    parameters: &Parameters,
    options: &ConnectionOptions,
    repetition: u16,
    stopper: &Stopper,
) -> Result<Vec<Measured>, CommandError> {
    let plan = parameters.plan(0, repetition);
    let progress = progress("bench", parameters.operations.map_or(plan.limit, Limit::Operations));
    if parameters.processes > 1 {
        return processes::measure(parameters, options, repetition, stopper, progress).await;
    }
    Ok(vec![Run::new(table, plan).await?.measure(stopper, progress).await])
}

/// Returns a function that shows the progress of a run with this limit.
fn progress(label: &'static str, limit: Limit) -> impl FnMut(Tally) + Send + 'static {
    let mut live = Live::new(label, limit);
    move |tally| live.show(tally)
}

/// Whether a sample of the keys, including the first and the last one, have values of the right form and length.
async fn is_loaded(table: &Store, parameters: &Parameters) -> Result<bool, CommandError> {
    let (keys, layout) = (parameters.keys, parameters.layout());
    for probe in 0..PROBES.min(keys) {
        let last_probe = PROBES.min(keys) - 1;
        let number = if probe == last_probe { keys - 1 } else { keys * probe / PROBES };
        if !table.has_value(layout.key(number), parameters.values()).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Writes every key once.
async fn load(table: &Store, parameters: &Parameters) -> Result<(), CommandError> {
    note(&format!("loading {} keys", parameters.keys));
    let run = Run::new(&table.idempotent(), parameters.load_plan()).await?;
    let progress = progress("load", Limit::Operations(parameters.keys));
    let measured = run.measure(&Stopper::new(), progress).await;
    let results = Results::new(&[measured], parameters.interval_ms, false)
        .map_err(|error| CommandError::NotDone(error.to_string()))?;
    let errors = results.errors();
    let failed: u64 = errors.values().sum();
    if failed > 0 {
        let kinds: Vec<_> = errors.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        let advice = match parameters.api {
            Api::Quoit => format!("; see `{} status`", command::client()),
            Api::Dynamodb => String::new(),
        };
        return Err(CommandError::NotDone(format!(
            "the table is not loaded: {failed} of {} writes failed ({}){advice}",
            parameters.keys,
            kinds.join(", "),
        )));
    }
    Ok(())
}
