//! The arguments of `quoit bench`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quoit_cli::{CommandError, LevelArguments, parse_whole_seconds};
use quoit_client::ConflictPolicy;

use crate::arrivals::ArrivalKind;
use crate::compare::CompareArguments;
use crate::keys::Distribution;
use crate::parameters::{Parameters, SECONDS_DEFAULT};
use crate::store::Api;
use crate::watch::WatchArguments;
use crate::workload::Workload;

/// Default of `--warm-up`, in seconds.
const WARM_UP_DEFAULT: u64 = 2;
/// Maximum number of intervals without `--interval-ms`. An interval is a second, or longer in runs that would
/// exceed this number.
const INTERVALS_DEFAULT_MAX: u64 = 1_000;

/// Measure throughput, response times and errors.
///
/// Ctrl-C ends the measurement early and prints the results until then.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct BenchArguments {
    #[command(subcommand)]
    pub(crate) action: Option<BenchAction>,
    /// The workload; a to f are YCSB's core workloads.
    #[arg(long, required = true)]
    workload: Option<Workload>,
    /// The table, which is created if it does not exist [default: bench, bench-scans for workload e,
    /// bench-siblings for f, bench-counters for add, bench-registers for cas, update and transact; with another
    /// --policy, its name is added, and so are -feed and -index; with --api dynamodb: bench-items, bench-items-scans or bench-items-counters].
    #[arg(long, value_name = "NAME")]
    table: Option<String>,
    /// The conflict policy of the table: latest, siblings or register [default: register for add, cas, update, transact and --index, siblings
    /// for f, otherwise latest].
    #[arg(long, value_name = "POLICY")]
    policy: Option<ConflictPolicy>,
    /// Turn the table's feed on, and report its lag.
    #[arg(long)]
    feed: bool,
    /// Give the table a global index of the field /user, and report its lag. Implies --documents.
    #[arg(long)]
    index: bool,
    /// Write JSON documents with a random field "user", instead of random bytes.
    #[arg(long)]
    documents: bool,
    /// The API by which requests are sent.
    #[arg(long, default_value = "quoit")]
    api: Api,
    /// The URL of the DynamoDB API. Several, separated by commas, share the connections. Requests are signed with
    /// AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, if these are set.
    #[arg(long = "endpoint", value_name = "URL", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// The number of keys.
    #[arg(
        long,
        visible_alias = "accounts",
        value_name = "COUNT",
        default_value_t = 100_000,
        value_parser = clap::value_parser!(u64).range(1..=1_000_000_000_000)
    )]
    keys: u64,
    /// How keys are chosen [default: uniform for put, get, add, cas, update and transact, latest for d, otherwise zipfian].
    #[arg(long)]
    distribution: Option<Distribution>,
    /// Items with the same partition key, in workload e.
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 1_000,
        value_parser = clap::value_parser!(u64).range(1..=1_000_000)
    )]
    partition_items: u64,
    /// The size of a value. The bytes are random, so they do not compress.
    #[arg(
        long,
        visible_alias = "value-size",
        value_name = "BYTES",
        default_value_t = 1_024,
        value_parser = clap::value_parser!(u32).range(0..=16 << 20)
    )]
    value_bytes: u32,
    /// The maximum number of operations in progress, in all processes together.
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 128,
        value_parser = clap::value_parser!(u16).range(1..=4_096)
    )]
    in_flight: u16,
    /// Start this many operations per second, in all processes together, whether or not the cluster keeps up (an
    /// open loop). Response times count from the intended start.
    #[arg(
        long,
        value_name = "PER_SECOND",
        conflicts_with = "operations",
        value_parser = clap::value_parser!(u32).range(1..=10_000_000)
    )]
    rate: Option<u32>,
    /// How the starts of an open loop are distributed [default: poisson].
    #[arg(long, requires = "rate")]
    arrivals: Option<ArrivalKind>,
    /// The maximum number of waiting operations in an open loop. Further ones are not started, but counted
    /// [default: 100000].
    #[arg(
        long,
        value_name = "COUNT",
        requires = "rate",
        value_parser = clap::value_parser!(u32).range(1..=10_000_000)
    )]
    backlog: Option<u32>,
    /// How long to measure [default: 10].
    #[arg(
        long,
        value_name = "SECONDS",
        value_parser = clap::value_parser!(u64).range(1..=86_400)
    )]
    seconds: Option<u64>,
    /// How long to run before measuring [default: 2].
    #[arg(
        long,
        value_name = "SECONDS",
        conflicts_with = "operations",
        value_parser = |text: &str| parse_whole_seconds(text, 0..=3_600)
    )]
    warm_up: Option<u64>,
    /// Measure this many operations, instead of a time. There is no warm-up then.
    #[arg(
        long,
        value_name = "COUNT",
        conflicts_with = "seconds",
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    operations: Option<u64>,
    /// How many times to measure. `quoit bench compare` shows the spread.
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..=100)
    )]
    repeat: u16,
    /// Write all keys first, even if they exist.
    #[arg(long)]
    pub(crate) load: bool,
    /// Determines the values and the order of the keys.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Mark writes as idempotent: the library repeats those whose outcome is unknown.
    #[arg(long)]
    idempotent: bool,
    /// The number of threads of each client. One is fastest if the cluster is on the same machine.
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..=256)
    )]
    threads: u16,
    /// The number of processes, each with a client of its own.
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..=64)
    )]
    processes: u16,
    /// The length of the intervals in the results [default: 1000, longer in runs of more than 1000 s].
    #[arg(
        long,
        value_name = "MS",
        value_parser = clap::value_parser!(u64).range(10..=3_600_000)
    )]
    interval_ms: Option<u64>,
    /// Write result.json, HdrHistogram logs and plots into this directory.
    #[arg(long, value_name = "DIR")]
    pub(crate) output: Option<PathBuf>,
    #[command(flatten)]
    levels: LevelArguments,
}

/// Subcommands of `quoit bench`.
#[derive(Debug, Subcommand)]
pub(crate) enum BenchAction {
    Compare(CompareArguments),
    Watch(WatchArguments),
    /// One of several measuring processes. Reads its plan from standard input.
    #[command(hide = true)]
    Worker {
        #[arg(long, default_value_t = 1)]
        threads: u16,
    },
}

impl BenchArguments {
    /// Whether another `quoit bench` has started this one.
    pub fn is_worker(&self) -> bool {
        matches!(self.action, Some(BenchAction::Worker { .. }))
    }

    /// Returns the number of threads of the runtime.
    pub(crate) fn threads(&self) -> usize {
        match &self.action {
            Some(BenchAction::Worker { threads }) => usize::from(*threads).max(1),
            // The worker processes measure. This process only starts them.
            None if self.processes > 1 => 1,
            _ => self.threads.into(),
        }
    }

    /// Returns the default of `--table`.
    fn default_table(&self, workload: Workload) -> String {
        let name =
            match (self.api, self.policy().filter(|policy| *policy != workload.default_policy())) {
                (Api::Quoit, None) => workload.default_table().to_owned(),
                (Api::Quoit, Some(policy)) => format!("{}-{policy}", workload.default_table()),
                // A table of items has a schema, so these names must differ from those above.
                (Api::Dynamodb, _) if workload.scans() => "bench-items-scans".to_owned(),
                (Api::Dynamodb, _) if workload == Workload::Add => {
                    "bench-items-counters".to_owned()
                }
                (Api::Dynamodb, _) => "bench-items".to_owned(),
            };
        // A feed or an index stays, and would slow down later runs that do not ask for it.
        name + if self.feed { "-feed" } else { "" } + if self.index { "-index" } else { "" }
    }

    /// Returns the conflict policy that the table must have; `None` if the workload decides.
    fn policy(&self) -> Option<ConflictPolicy> {
        self.policy.or(self.index.then_some(ConflictPolicy::Register))
    }

    /// Returns all settings, with defaults for those that the command line leaves out.
    pub(crate) fn parameters(&self) -> Result<Parameters, CommandError> {
        let workload = self.workload.ok_or_else(|| {
            CommandError::BadInput("--workload says what is to be measured".to_owned())
        })?;
        let (write, read) = self.levels.asked();
        let seconds = match self.operations {
            Some(_) => None,
            None => Some(self.seconds.unwrap_or(SECONDS_DEFAULT)),
        };
        let interval_default = seconds.unwrap_or(1).div_ceil(INTERVALS_DEFAULT_MAX) * 1_000;
        let parameters = Parameters {
            workload,
            api: self.api,
            endpoints: self.endpoints.clone(),
            policy: self.policy().map(|policy| policy.to_string()),
            feed: self.feed,
            index: self.index,
            documents: self.documents || self.index,
            table: self.table.clone().unwrap_or_else(|| self.default_table(workload)),
            keys: self.keys,
            distribution: self.distribution.unwrap_or(workload.default_distribution()),
            partition_items: workload.scans().then_some(self.partition_items),
            value_bytes: self.value_bytes,
            in_flight: self.in_flight,
            rate: self.rate,
            arrivals: self.rate.map(|_| self.arrivals.unwrap_or(ArrivalKind::Poisson)),
            backlog: self.rate.map(|_| self.backlog.unwrap_or(100_000)),
            seconds,
            warm_up: seconds.map(|_| self.warm_up.unwrap_or(WARM_UP_DEFAULT)),
            operations: self.operations,
            repeat: self.repeat,
            seed: self.seed,
            idempotent: self.idempotent,
            threads: self.threads,
            processes: self.processes,
            interval_ms: self.interval_ms.unwrap_or(interval_default),
            w: write.map(|level| level.to_string()),
            r: read.map(|level| level.to_string()),
        };
        parameters.check()?;
        Ok(parameters)
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};
    use quoit_cli::ConnectionOptions;

    use super::*;

    #[derive(Debug, Parser)]
    #[command(name = "quoit")]
    struct Program {
        #[command(flatten)]
        connection: ConnectionOptions,
        #[command(subcommand)]
        command: ProgramCommand,
    }

    #[derive(Debug, Subcommand)]
    enum ProgramCommand {
        Bench(BenchArguments),
    }

    fn parse(line: &str) -> Result<Program, clap::Error> {
        Program::try_parse_from(line.split_whitespace())
    }

    #[test]
    fn valid_lines_parse() {
        for line in [
            "quoit bench --workload a --distribution zipfian --keys 10 --value-bytes 1 --seconds 2",
            "quoit bench --workload put --operations 100 --load --seed 7 --w 1 --threads 2",
            "quoit bench --workload e --rate 500 --arrivals uniform --backlog 10 --partition-items 50",
            "quoit bench --workload d --processes 2 --repeat 3 --warm-up 0 --output results --value-size 9",
            "quoit bench --workload add --keys 1 --in-flight 64",
            "quoit bench --workload cas --value-bytes 100",
            "quoit bench --workload update --keys 1 --in-flight 64",
            "quoit bench --workload transact --accounts 10 --in-flight 64",
            "quoit bench --workload put --feed --index --documents",
            "quoit bench watch --operations 10 --pause-ms 0",
            "quoit bench compare a.json b.json c.json --json",
        ] {
            if let Err(error) = parse(line) {
                panic!("{line}: {error}");
            }
        }
    }

    #[test]
    fn wrong_lines_are_refused_with_a_reason() {
        for (line, reason) in [
            ("quoit bench --workload a --in-flight 0", "0 is not in 1.."),
            ("quoit bench", "--workload"),
            ("quoit bench --workload gett", "a similar value exists: 'get'"),
            ("quoit bench --workload a --rate 0", "0 is not in 1.."),
            ("quoit bench --workload a --rate 99999999999", "is not in 1..=10000000"),
            ("quoit bench --workload a --rate 5 --operations 9", "cannot be used with"),
            ("quoit bench --workload a --backlog 5", "--rate"),
            ("quoit bench --workload a --keys 0", "0 is not in 1.."),
            ("quoit bench --workload a compare a.json b.json", "cannot be used with"),
            ("quoit bench compare a.json", "OTHER.json"),
        ] {
            let error = parse(line).expect_err(line).to_string();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }

    #[test]
    fn the_command_says_what_it_does() {
        let program = Program::command();
        let command = program.find_subcommand("bench").expect("it is a subcommand");
        let about = command.get_about().expect("it says what it does").to_string();
        assert!(about.starts_with("Measure throughput"), "{about}");
    }
}
