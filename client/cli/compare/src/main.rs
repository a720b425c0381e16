//! Measures Quoit, Cassandra, etcd, Garage and Redis on the same machine. Each store is started, loaded, measured and
//! stopped, one after the other, with the same closed loop of the same operations on the same keys. The README of this
//! package has the commands and the method, and `node/docs/performance.md` has figures.
//!
//! Every store runs each mix of operations for the same time before it is measured. The default warm-up is that long
//! because Garage with `metadata_fsync` writes fewer pages for an operation in its first minutes than later. The
//! default measured time is twice as long, so that the warm-up is checked against one of three times its length.

mod cassandra;
mod garage;
mod load;
mod minutes;
mod report;
mod round;
mod servers;
mod setup;
mod store;
mod turns;
mod usage;
mod ycsb;

use std::collections::HashSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

use load::{Load, Mix};
use report::{Row, render, render_json};
use round::{Round, RoundError};
use setup::Setup;

/// Measure Quoit beside Cassandra, etcd, Garage and Redis, and print tables in Markdown.
#[derive(Debug, Parser)]
struct Arguments {
    /// The quoit program, a release build.
    #[arg(long, value_name = "FILE", default_value = "target/release/quoit")]
    quoit: PathBuf,
    /// How long each mix is measured in a round. The warm-up is checked against one that is longer by this time.
    #[arg(long, default_value_t = 360, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// How long each mix runs before it is measured, in every store.
    #[arg(long, default_value_t = 180, value_parser = clap::value_parser!(u64).range(0..=600))]
    warm_up: u64,
    /// How many times all stores are measured, in turn.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// The number of keys, at least that of the operations in flight. All are used equally often.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    keys: u64,
    /// The size of a value. The bytes are random.
    #[arg(long, default_value_t = 1_024, value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    value_bytes: u32,
    /// The number of operations in flight.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1_024))]
    in_flight: u16,
    /// Measure only this store. May be repeated, in the order of the measurements.
    #[arg(long)]
    only: Vec<Setup>,
    /// Measure only this mix of operations. May be repeated.
    #[arg(long)]
    mix: Vec<Mix>,
    /// Do not check whether the warm-up is long enough. The check takes a second warm-up and 4 to 10 minutes for each
    /// store and mix.
    #[arg(long)]
    no_warm_up_check: bool,
    /// Print the figures of each round as a line of JSON, instead of tables.
    #[arg(long)]
    json: bool,
    /// Instead, measure YCSB's mixes A, B and C in one cluster: as fast as possible, and at this rate a second. Then kill a node. Prints JSON.
    #[arg(long, value_name = "RATE", conflicts_with = "mix", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    ycsb: Option<u32>,
}

/// Why a comparison failed. All processes that were started have been stopped.
#[derive(Debug, thiserror::Error)]
enum CompareError {
    /// There are fewer keys than operations in flight, which need a key each. Nothing was started.
    #[error("--keys {keys} is fewer than --in-flight {in_flight}")]
    FewKeys { keys: u64, in_flight: u16 },
    /// Transactions need two keys for each operation in flight. Nothing was started.
    #[error(
        "transactions need twice as many --keys as --in-flight: raise --keys, or choose another --mix"
    )]
    FewKeysForTransactions,
    /// A store could not be started or used.
    #[error("{setup} {source}")]
    Round {
        setup: Setup,
        #[source]
        source: RoundError,
    },
    /// The runtime could not be created.
    #[error("no runtime could be made: {0}")]
    Runtime(#[source] std::io::Error),
    /// The program was to end. The store that ran was stopped.
    #[error("interrupted")]
    Interrupted,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match compare(&arguments) {
        Ok(rows) if arguments.json || arguments.ycsb.is_some() => {
            print!("{}", render_json(&rows));
            ExitCode::SUCCESS
        }
        Ok(rows) => {
            print!("{}", render(&rows, arguments.warm_up(), arguments.measured()));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("quoit-compare: {error}");
            ExitCode::FAILURE
        }
    }
}

impl Arguments {
    fn warm_up(&self) -> Duration {
        Duration::from_secs(self.warm_up)
    }

    fn measured(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    /// Returns the stores to measure, each once.
    fn setups(&self) -> Vec<Setup> {
        let mut setups = if self.only.is_empty() { Setup::ALL.into() } else { self.only.clone() };
        let mut seen = HashSet::new();
        setups.retain(|setup| seen.insert(*setup));
        setups
    }
}

fn compare(arguments: &Arguments) -> Result<Vec<Row>, CompareError> {
    let (keys, in_flight) = (arguments.keys, arguments.in_flight);
    if keys < in_flight.into() {
        return Err(CompareError::FewKeys { keys, in_flight });
    }
    // One thread runs the client of every store, because the client shares the machine with the store.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(CompareError::Runtime)?;
    let rows = arguments.setups().into_iter();
    let mut rows: Vec<Row> = rows.map(|setup| Row::new(setup, &arguments.mix)).collect();
    rows.retain(|row| !row.mixes.is_empty());
    let has_transactions =
        rows.iter().flat_map(|row| &row.mixes).any(|(mix, _)| *mix == Mix::Transactions);
    if has_transactions && keys < 2 * u64::from(in_flight) {
        return Err(CompareError::FewKeysForTransactions);
    }
    for round in 0..arguments.rounds {
        for row in &mut rows {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    // First, because a signal without a handler ends the process and leaves the servers running.
                    interrupted = interrupted() => Err(interrupted),
                    measured = measure(row, arguments) => measured,
                }
            })?;
            eprintln!("round {}: {}", round + 1, row.last_round());
        }
    }
    Ok(rows)
}

/// Waits until the user or another program wants this one to end.
async fn interrupted() -> CompareError {
    let signals = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
    let (Ok(mut interrupt), Ok(mut terminate)) = signals else {
        // Without handlers, these signals end the process by themselves.
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    CompareError::Interrupted
}

/// Adds a round to each mix of a store.
async fn measure(row: &mut Row, arguments: &Arguments) -> Result<(), CompareError> {
    let setup = row.setup;
    let load = Load {
        keys: arguments.keys,
        value_bytes: arguments.value_bytes as usize,
        in_flight: arguments.in_flight.into(),
        warm_up: arguments.warm_up(),
        measured: arguments.measured(),
        checks_warm_up: !arguments.no_warm_up_check,
    };
    if let Some(rate) = arguments.ycsb {
        let measured = ycsb::run(setup, load, rate, &arguments.quoit).await;
        return measured.map_err(|source| CompareError::Round { setup, source });
    }
    for (mix, rounds) in &mut row.mixes {
        let round = Round::run(setup, *mix, load, &arguments.quoit).await;
        rounds.push(round.map_err(|source| CompareError::Round { setup, source })?);
    }
    Ok(())
}
