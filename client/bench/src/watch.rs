//! `quoit bench watch`: the time from the acknowledgement of a put to its event, with one put at a time.

use std::time::{Duration, Instant};

use clap::Args;
use hdrhistogram::Histogram;
use quoit_cli::{CommandError, Grid, Output, default_table_options, note};
use quoit_client::feed::{Scope, Start, Watch, WatchError};
use quoit_client::{Client, ConflictPolicy, Context, Table, TableError, TableOptions};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::document::latencies;
use crate::keys::Layout;
use crate::measured::histogram;
use crate::random::Random;
use crate::report::latency_text;
use crate::results::Summary;
use crate::tracking::Wanted;

/// Number of keys, which are written in turn. They are enough to reach all lanes.
const KEYS: u64 = 1_000;
/// Number of puts before the measurement, unless fewer are measured.
const WARM_UP_PUTS: u64 = 100;
/// Deadline for the event of a put.
const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Measure how long a watcher waits for the event of a put, after the put was acknowledged.
///
/// One put is made at a time, and a pause follows each event, so that the cluster is idle. An event that comes before the
/// acknowledgement counts as 0.
#[derive(Debug, Args)]
pub(crate) struct WatchArguments {
    /// The table, which is created with the policy register if it does not exist. Its feed is turned on.
    #[arg(long, value_name = "NAME", default_value = "bench-watch")]
    table: String,
    /// The number of puts that are measured.
    #[arg(long, value_name = "COUNT", default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    operations: u64,
    /// The size of a value.
    #[arg(long, value_name = "BYTES", default_value_t = 1_024, value_parser = clap::value_parser!(u32).range(8..=1 << 20))]
    value_bytes: u32,
    /// The pause after each event.
    #[arg(long, value_name = "MS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(0..=60_000))]
    pause_ms: u64,
}

pub(crate) async fn run(
    client: &Client,
    arguments: &WatchArguments,
    output: Output,
) -> Result<(), CommandError> {
    let table = prepare_table(client, &arguments.table).await?;
    let mut watch = table.watch(Scope::Table, Start::Now).await.map_err(not_done)?;
    note(&format!("watch on {}: {} puts, one at a time", table.name(), arguments.operations));
    // The watch may begin with events of an earlier run. Another seed keeps them from passing as those of this one.
    let mut random = Random::new(client.time_of_record().0, u64::from(std::process::id()));
    let (mut puts, mut events) = (histogram(), histogram());
    let warm_up = WARM_UP_PUTS.min(arguments.operations);
    for number in 0..warm_up + arguments.operations {
        let value = random.bytes(arguments.value_bytes as usize);
        let put = async {
            let began = Instant::now();
            table.put(Layout::Plain.key(number % KEYS), value.clone(), &Context::none()).await?;
            Ok((began, Instant::now()))
        };
        let ((began, acknowledged), seen) = tokio::try_join!(put, event_of(&mut watch, &value))?;
        if number >= warm_up {
            record(&mut puts, acknowledged - began);
            record(&mut events, seen.saturating_duration_since(acknowledged));
        }
        sleep(Duration::from_millis(arguments.pause_ms)).await;
    }
    if output.is_json() {
        let (put_us, event_us) = (latencies(&puts), latencies(&events));
        return output.json(&json!({ "done": puts.len(), "put_us": put_us, "event_us": event_us }));
    }
    let mut grid = Grid::new(&["", "p50", "p95", "p99", "max"], &[1, 2, 3, 4]);
    for (name, times) in [("put", &puts), ("from acknowledgement to event", &events)] {
        let Summary { p50_us, p95_us, p99_us, max_us, .. } = Summary::new(times);
        let times = [p50_us, p95_us, p99_us, max_us].map(latency_text);
        grid.row([name.to_owned()].into_iter().chain(times).collect::<Vec<_>>());
    }
    output.text(&grid.render())
}

async fn prepare_table(client: &Client, name: &str) -> Result<Table, CommandError> {
    let wanted = Wanted { feed: true, index: false };
    if let Err(TableError::Unknown { .. }) = client.table(name).await {
        let defaults = default_table_options(client.record().members.len());
        let options = TableOptions { policy: ConflictPolicy::Register, ..defaults };
        let table = quoit_client::NewTable::new(name, quoit_client::NewKind::Plain, options);
        client.create(table.growing(true).tracked(wanted.changes())).await?;
    }
    wanted.turn_on(client, name).await?;
    Ok(client.table(name).await?)
}

/// Waits for the event with this value, and returns when it came.
async fn event_of(watch: &mut Watch, value: &[u8]) -> Result<Instant, CommandError> {
    let wait = async {
        while !watch.next().await.map_err(not_done)?.new.iter().any(|new| new.bytes == value) {}
        Ok(Instant::now())
    };
    timeout(EVENT_TIMEOUT, wait).await.unwrap_or_else(|_| {
        let seconds = EVENT_TIMEOUT.as_secs();
        Err(CommandError::NotDone(format!("a put has no event after {seconds} s: see the status")))
    })
}

fn record(times: &mut Histogram<u64>, time: Duration) {
    times.saturating_record(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
}

fn not_done(error: WatchError) -> CommandError {
    CommandError::NotDone(error.to_string())
}
