//! The program `quoit-simulations`: plays runs, reduces failing ones, and makes experiments. The
//! documentation of the library explains them.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use clap::{Args, Parser, Subcommand, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use quoit_planted::{Catalog, Program, switch_to_copy};
use quoit_simulations::experiments::{Experiment, Setting};
use quoit_simulations::features::{Feature, Pairs};
use quoit_simulations::plan::{self, Profile};
use quoit_simulations::report::{Report, Violation};
use quoit_simulations::run::run;
use quoit_simulations::shrink::shrink;

/// Runs spend much of their time on memory, and this allocator is faster than the system's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulates whole clusters with the real core, store and client. One seed determines a run.
#[derive(Debug, Parser)]
#[command(name = "quoit-simulations", version)]
struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Play one run, or a batch of runs.
    Run(RunOptions),
    /// Reduce a failing run to a short one, and print its schedule.
    Shrink(ShrinkOptions),
    /// Measure the ring at sizes that no single machine could run.
    Experiment(ExperimentOptions),
}

#[derive(Debug, Args)]
struct RunOptions {
    /// Seed of the run.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Write a readable log of all events to this file.
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Play this number of seeds, and stop at the first failure.
    #[arg(long)]
    seeds: Option<u64>,
    /// First seed of the batch.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Distance between two seeds of the batch. With 16, all runs of the swarm have the same focus.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    step: u64,
    /// Number of seeds that are played at the same time.
    #[arg(long, default_value_t = 1)]
    jobs: u64,
    /// Print only the hash of each trace, in the order of the seeds.
    #[arg(long, requires = "seeds")]
    hashes: bool,
    /// Print the number of runs for each pair of features.
    #[arg(long, requires = "seeds")]
    pairs: bool,
    /// Go on after a failure, and print one line for each failing seed.
    #[arg(long, requires = "seeds")]
    keep_going: bool,
    /// Skip the seeds whose runs do not have this feature, such as items or lost-disks.
    #[arg(long, requires = "seeds", conflicts_with = "hashes", value_parser = feature_of)]
    with: Option<Feature>,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Debug, Args)]
struct ShrinkOptions {
    /// Seed of the failing run.
    #[arg(long)]
    seed: u64,
    /// Maximum number of runs that are tried.
    #[arg(long, default_value_t = 2_000)]
    runs: u32,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Debug, Args)]
struct ExperimentOptions {
    /// The experiment.
    #[arg(value_enum)]
    name: Experiment,
    /// Numbers of members, such as 10,100,1000: one row each.
    #[arg(long, value_delimiter = ',')]
    sizes: Vec<usize>,
    /// Seed of the random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write the table to this file as CSV.
    #[arg(long)]
    csv: Option<PathBuf>,
    /// Write a plot to this file as SVG.
    #[arg(long)]
    svg: Option<PathBuf>,
}

// Selects the runs that a seed stands for. This is no doc comment, because clap would show it as the
// help text of each command that has these options.
#[derive(Debug, Args)]
struct Selection {
    /// The profile of the runs.
    #[arg(long, value_enum, default_value_t = ProfileName::Wide)]
    profile: ProfileName,
    /// Play only runs of this special kind, such as registers or long-values.
    #[arg(long = "kind", value_parser = kind_of, conflicts_with = "profile")]
    only: Option<plan::Kind>,
    /// Length of an endurance run, in virtual minutes.
    #[arg(long, default_value_t = 60)]
    minutes: u64,
    /// Plant a known bug, such as skip-sync, to see whether the simulator finds it. This builds a faulty copy
    /// of the simulator.
    #[arg(long, value_parser = bug_of)]
    plant: Option<String>,
}

/// The exact name of a planted bug; the error lists all names.
fn bug_of(name: &str) -> Result<String, String> {
    let exact = Catalog::load().and_then(|catalog| Ok(catalog.named(name)?.name.clone()));
    exact.map_err(|error| error.to_string())
}

/// The kind of runs with this name, regardless of case and hyphens; the error lists all names.
fn kind_of(name: &str) -> Result<plan::Kind, String> {
    let (all, plain) = (plan::Kind::ALL, name.replace('-', ""));
    let kind = all.into_iter().find(|kind| format!("{kind:?}").eq_ignore_ascii_case(&plain));
    kind.ok_or_else(|| format!("the kinds are {all:?}"))
}

/// The feature with this name, regardless of case and hyphens; the error lists all names.
fn feature_of(name: &str) -> Result<Feature, String> {
    let (all, plain) = (Feature::ALL, name.replace('-', ""));
    let feature = all.iter().find(|feature| format!("{feature:?}").eq_ignore_ascii_case(&plain));
    feature.copied().ok_or_else(|| format!("the features are {all:?}"))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ProfileName {
    /// The ordinary runs: each draws its features independently.
    Wide,
    /// Runs that concentrate on one subject each.
    Swarm,
    Small,
    Calm,
    Endurance,
}

impl Selection {
    fn profile(&self) -> Profile {
        if let Some(kind) = self.only {
            return Profile::Only(kind);
        }
        match self.profile {
            ProfileName::Wide => Profile::Wide,
            ProfileName::Swarm => Profile::Swarm,
            ProfileName::Small => Profile::Small,
            ProfileName::Calm => Profile::Calm,
            ProfileName::Endurance => Profile::Endurance { minutes: self.minutes },
        }
    }

    /// Arguments that select the same runs in another command.
    fn arguments(&self) -> String {
        let profile = match self.profile {
            _ if self.only.is_some() => String::new(),
            ProfileName::Wide => String::new(),
            ProfileName::Swarm => " --profile swarm".to_owned(),
            ProfileName::Small => " --profile small".to_owned(),
            ProfileName::Calm => " --profile calm".to_owned(),
            ProfileName::Endurance => format!(" --profile endurance --minutes {}", self.minutes),
        };
        let bug = self.plant.as_ref().map_or(String::new(), |bug| format!(" --plant {bug}"));
        let kind = self.only.map_or(String::new(), |kind| format!(" --kind {kind:?}"));
        profile + &kind + &bug
    }

    /// Plays the run of a seed in this thread.
    fn play(&self, seed: u64, wants_trace: bool) -> Report {
        run(&plan::draw(seed, self.profile()), wants_trace)
    }
}

fn main() -> ExitCode {
    let command = Options::parse().command;
    if let Command::Run(RunOptions { selection, .. })
    | Command::Shrink(ShrinkOptions { selection, .. }) = &command
        && let Some(bug) = &selection.plant
        && let Err(error) = switch_to_copy(Program::Simulator, bug)
    {
        eprintln!("error: {error}");
        return ExitCode::from(2);
    }
    match command {
        Command::Run(options) => match options.seeds {
            Some(seeds) if options.hashes => print_hashes(&options, seeds),
            Some(seeds) => play_batch(&options, seeds),
            None => play_one(&options),
        },
        Command::Shrink(options) => play_shrink(&options),
        Command::Experiment(options) => match run_experiment(&options) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("error: {error}");
                ExitCode::FAILURE
            }
        },
    }
}

fn run_experiment(options: &ExperimentOptions) -> Result<(), String> {
    let (sizes, seed) = (options.sizes.clone(), options.seed);
    let setting = Setting { sizes, seed, seconds: &processor_seconds };
    let table = options.name.make(&setting).map_err(|error| error.to_string())?;
    print!("{table}");
    let write = |path: &PathBuf, text: String| {
        std::fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
    };
    if let Some(path) = &options.csv {
        write(path, table.csv())?;
    }
    if let Some(path) = &options.svg {
        write(path, table.svg().map_err(|error| error.to_string())?)?;
    }
    Ok(())
}

/// Processor time that this thread has used, in seconds, from the kernel.
fn processor_seconds() -> f64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanoseconds = text.split(' ').next().and_then(|it| it.parse::<f64>().ok());
    nanoseconds.unwrap_or(0.0) / 1e9
}

fn play_one(options: &RunOptions) -> ExitCode {
    let before = processor_seconds();
    let report = options.selection.play(options.seed, options.trace.is_some());
    let took = processor_seconds() - before;
    print!("{report}");
    if took > 0.0 {
        println!(
            "\nprocessor   {took:.2} s: {:.0} client operations a second, {:.0} virtual hours an hour",
            report.tally.submitted as f64 / took,
            report.virtual_us as f64 / 1e6 / took
        );
    }
    if let (Some(path), Some(trace)) = (&options.trace, &report.trace)
        && let Err(error) = std::fs::write(path, trace)
    {
        eprintln!("the trace cannot be written to {}: {error}", path.display());
        return ExitCode::from(2);
    }
    if report.violation.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn print_hashes(options: &RunOptions, seeds: u64) -> ExitCode {
    for seed in (options.from..).step_by(options.step as usize).take(seeds as usize) {
        let report = options.selection.play(seed, false);
        println!("{seed} {:016x}", report.trace_hash);
    }
    ExitCode::SUCCESS
}

fn play_batch(options: &RunOptions, seeds: u64) -> ExitCode {
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} seeds, {eta} left {msg}")
        .expect("the template is valid");
    let bar = ProgressBar::new(seeds).with_style(style);
    let next = AtomicU64::new(options.from);
    let stop = AtomicBool::new(false);
    let failed: Mutex<Option<Report>> = Mutex::new(None);
    let operations = AtomicU64::new(0);
    let pairs = Mutex::new(Pairs::default());
    let work = || {
        while !stop.load(Ordering::Relaxed) {
            let seed = next.fetch_add(options.step, Ordering::Relaxed);
            if seed >= options.from + seeds * options.step {
                return;
            }
            bar.inc(1);
            let schedule = plan::draw(seed, options.selection.profile());
            if options.with.is_some_and(|feature| !feature.is_planned(&schedule)) {
                continue;
            }
            let report = run(&schedule, false);
            operations.fetch_add(report.tally.submitted, Ordering::Relaxed);
            let has = |feature: Feature| feature.has_occurred(&report);
            pairs.lock().expect("no thread panics with the lock").add(&schedule, has);
            if let Some(Violation { number, text }) = &report.violation {
                if options.keep_going {
                    bar.suspend(|| println!("seed {seed}: invariant {number}: {text}"));
                }
                stop.store(!options.keep_going, Ordering::Relaxed);
                let mut failed = failed.lock().expect("no thread panics with the lock");
                if failed.as_ref().is_none_or(|other| other.schedule.seed > seed) {
                    *failed = Some(report);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..options.jobs.max(1) {
            scope.spawn(work);
        }
    });
    bar.finish_and_clear();
    let pairs = pairs.into_inner().expect("no thread panics with the lock");
    if options.pairs {
        println!("{pairs}");
    }
    println!("{}", pairs.summary());
    if let Some(feature) = options.with {
        println!("{} runs had the feature {feature:?}", pairs.count(feature, feature));
    }
    let Some(report) = failed.into_inner().expect("no thread panics with the lock") else {
        println!(
            "{seeds} seeds from {} on: every invariant held over {} operations",
            options.from,
            operations.into_inner()
        );
        return ExitCode::SUCCESS;
    };
    print!("{report}");
    println!(
        "\nreplay it:  cargo run --release -p quoit-simulations -- run --seed {}{}",
        report.schedule.seed,
        options.selection.arguments()
    );
    ExitCode::FAILURE
}

fn play_shrink(options: &ShrinkOptions) -> ExitCode {
    std::panic::set_hook(Box::new(|_| {}));
    let schedule = plan::draw(options.seed, options.selection.profile());
    let Some(shrunk) = shrink(&schedule, options.runs) else {
        println!("seed {} does not fail", options.seed);
        return ExitCode::SUCCESS;
    };
    println!("{}", shrunk.report.schedule.to_rust());
    println!("{}after {} runs", shrunk.report, shrunk.runs);
    ExitCode::FAILURE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_profiles_and_kinds_that_planted_bugs_name_exist() {
        for bug in Catalog::load().unwrap_or_else(|error| panic!("{error}")).bugs() {
            for runs in &bug.found_by.simulator {
                let [flag, value] = runs.selection();
                if let Err(error) = Options::try_parse_from(["simulator", "run", flag, value]) {
                    panic!("correct simulations/planted/bugs/{}: {error}", bug.file_name());
                }
            }
        }
    }
}
