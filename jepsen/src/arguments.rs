//! The arguments of the command line.

mod topology;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use quoit_admin::{parse_duration, parse_whole_seconds};
use quoit_client::Level;

use crate::checker::Model;
use crate::cluster::{NODES_MAX, NetworkKind, SHARDS_MAX};
use crate::datacenters::{DATACENTERS_MAX, DISTANCE_MS_MAX};
use crate::nemesis::Nemesis;
use crate::workload::Workload;

/// Maximum number of client processes in a test.
const CONCURRENCY_MAX: u16 = 1_000;
/// Maximum number of operations a second.
const RATE_MAX: f64 = 100_000.0;
/// Maximum duration of a test or a matrix, in seconds.
const TIME_MAX: u64 = 24 * 60 * 60;
/// Number of stories.
pub(crate) const STORIES: u8 = 6;

/// Test real clusters of Quoit under faults, and check the consistency of their answers.
#[derive(Debug, Parser)]
#[command(name = "quoit-jepsen", version, max_term_width = 100)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Test(TestArguments),
    /// Run the matrix of workloads and nemeses within a given time.
    All(AllArguments),
    Planted(PlantedArguments),
    Stories(StoriesArguments),
    /// List the workloads, nemeses, models, and the tests that `all` runs.
    List,
    /// Check a history in a file: EDN, or JSON lines if the name ends with .jsonl.
    Check {
        /// The file with the history.
        history: PathBuf,
        /// The consistency model that the history must satisfy (see `list`).
        #[arg(long)]
        model: Model,
    },
}

/// Run one test.
#[derive(Debug, Args)]
pub(crate) struct TestArguments {
    /// The operations that clients do (see `list`).
    #[arg(long)]
    pub(crate) workload: Workload,
    /// The faults that occur (see `list`).
    #[arg(long, default_value = "none")]
    pub(crate) nemesis: Nemesis,
    /// Duration of the test in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = |text: &str| parse_whole_seconds(text, 1..=TIME_MAX))]
    pub(crate) time: u64,
    /// Number of nodes [default: 9 for grow-shrink, 4 for slow-join, 3 for upgrade, disk-hang and failing directories, 3 in each of several datacenters, otherwise 5].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    pub(crate) nodes: Option<u16>,
    /// Number of datacenters, over which the nodes and the clients are divided.
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=i64::from(DATACENTERS_MAX)))]
    pub(crate) datacenters: u16,
    /// What is added to each round trip between datacenters, in milliseconds [default: 40].
    #[arg(long, value_name = "MS", value_parser = parse_distance)]
    pub(crate) distance: Option<u16>,
    /// The level of all reads and writes [default: quorum]. At local-quorum, each key belongs to one datacenter.
    #[arg(long, value_name = "LEVEL")]
    pub(crate) levels: Option<Level>,
    /// Operations a second, for all client processes together.
    #[arg(long, value_name = "COUNT", default_value_t = 200.0, value_parser = parse_rate)]
    pub(crate) rate: f64,
    /// Number of client processes that work at the same time.
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=i64::from(CONCURRENCY_MAX)))]
    pub(crate) concurrency: u16,
    /// Seed of all random choices of operations and faults [default: random, and printed].
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// End the test at the first anomaly.
    #[arg(long)]
    pub(crate) until_found: bool,
    /// Send calls of the DynamoDB endpoint without invocation ids. Repeated calls are then made twice, and the checker
    /// must notice that.
    #[arg(long)]
    pub(crate) no_invocation_ids: bool,
    /// The `quoit` program of an earlier version, with which the nodes begin in `upgrade`.
    #[arg(long, value_name = "PATH")]
    pub(crate) old: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) common: CommonArguments,
}

#[derive(Debug, Args)]
pub(crate) struct AllArguments {
    /// Duration of all tests together, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 3_600, value_parser = |text: &str| parse_whole_seconds(text, 1..=TIME_MAX))]
    pub(crate) time: u64,
    /// Run only the first tests of the matrix, which find most bugs.
    #[arg(long, value_name = "COUNT")]
    pub(crate) first: Option<usize>,
    /// Run only the tests in which members, datacenters or N change, datacenters are cut off, or a disk hangs or fails.
    #[arg(long)]
    pub(crate) changes: bool,
    /// Run only the workloads with feeds and indexes, but with every nemesis.
    #[arg(long)]
    pub(crate) tracked: bool,
    /// Run only the workloads with transactions, but with every nemesis.
    #[arg(long, conflicts_with = "tracked")]
    pub(crate) transactions: bool,
    /// Run only the workloads s3-object and s3-coded, each with every nemesis that it allows.
    #[arg(long, conflicts_with_all = ["tracked", "transactions"])]
    pub(crate) objects: bool,
    /// The `quoit` program of an earlier version. Without it no test upgrades nodes.
    #[arg(long, value_name = "PATH")]
    pub(crate) old: Option<PathBuf>,
    /// Seed of the first test; every further test adds one [default: random, and printed].
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    #[command(flatten)]
    pub(crate) common: CommonArguments,
}

/// Plant bugs in a faulty build of the node, one at a time, and check that each is found.
#[derive(Debug, Args)]
pub(crate) struct PlantedArguments {
    /// Maximum duration of the search for each bug, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 90, value_parser = |text: &str| parse_whole_seconds(text, 1..=TIME_MAX))]
    pub(crate) time: u64,
    /// Plant only this bug (may be repeated).
    #[arg(long, value_name = "BUG")]
    pub(crate) only: Vec<String>,
    /// Seed of each test.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    #[command(flatten)]
    pub(crate) common: CommonArguments,
}

/// Play the stories of several datacenters (1 to 4), of backups (5) and of a steady load (6), and check each step. Needs root.
#[derive(Debug, Args)]
pub(crate) struct StoriesArguments {
    /// Play only this story.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(1..=i64::from(STORIES)))]
    pub(crate) only: Option<u8>,
    /// Duration of the stories 5 and 6, in seconds. Each fault occurs at least once. The use of resources is judged from 8400 on.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = |text: &str| parse_whole_seconds(text, 1..=TIME_MAX))]
    pub(crate) time: u64,
    /// Seed of the random choices in the stories 5 and 6 [default: random, and printed].
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// The `quoit` program [default: the one beside this program].
    #[arg(long, value_name = "PATH")]
    pub(crate) quoit: Option<PathBuf>,
    /// Folder for the files of the nodes, which must be new or empty. Only a story that fails leaves them [default: a
    /// new one in target/jepsen].
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct CommonArguments {
    /// How the nodes are connected: each in a network namespace (needs root), or all on loopback with a
    /// relay.
    #[arg(long, value_enum, default_value_t = NetworkKind::Namespaces)]
    pub(crate) network: NetworkKind,
    /// The `quoit` program [default: the one beside this program].
    #[arg(long, value_name = "PATH")]
    pub(crate) quoit: Option<PathBuf>,
    /// Folder for the results, which must be new or empty [default: a new one in target/jepsen].
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
    /// The planted bug to activate, such as SkipSync. Without --quoit, this builds a faulty copy of the program.
    #[arg(long, value_name = "BUG")]
    pub(crate) plant: Option<String>,
    /// Number of shards with which the nodes begin: 1, 2, 4 or 8 [default: as the nodes choose].
    #[arg(long, value_name = "COUNT", value_parser = parse_shards)]
    pub(crate) shards: Option<u8>,
}

fn parse_shards(text: &str) -> Result<u8, String> {
    let count = text.parse().ok().filter(|it: &u8| it.is_power_of_two() && *it <= SHARDS_MAX);
    count.ok_or(format!("a power of two, up to {SHARDS_MAX}"))
}

fn parse_rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "a number".to_owned())?;
    if rate > 0.0 && rate <= RATE_MAX {
        Ok(rate)
    } else {
        Err(format!("choose from above 0 to {RATE_MAX}"))
    }
}

/// Parses a duration or a bare number of milliseconds, and returns milliseconds.
fn parse_distance(text: &str) -> Result<u16, String> {
    let ms = text.parse().ok().or_else(|| parse_duration(text).ok()?.as_millis().try_into().ok());
    ms.filter(|ms| *ms <= DISTANCE_MS_MAX)
        .ok_or_else(|| format!("write milliseconds from 0ms to {DISTANCE_MS_MAX}ms, such as 40ms"))
}
