//! The program `quoit-planted`. The documentation of the library explains it.

use std::num::NonZero;
use std::process::ExitCode;

use clap::{Args, Parser};
use quoit_planted::{Bug, BuildError, Catalog, FaultyCopy, Program, search};

/// Exit code if nothing could be searched.
const NOT_RUN: u8 = 2;

/// Plants known bugs in a copy of the workspace, to test the tests.
#[derive(Debug, Parser)]
#[command(name = "quoit-planted", version)]
enum Command {
    /// Check that the simulator and the scenarios find their bugs.
    Find(FindOptions),
    /// Print the names and descriptions of all bugs.
    List,
    /// Build the faulty `quoit` program for `quoit-jepsen --quoit`, and print its path.
    BuildNode,
}

#[derive(Debug, Args)]
struct FindOptions {
    /// Names of bugs, such as skip-sync [default: all].
    #[arg(value_name = "BUG")]
    names: Vec<String>,
    /// Number of searches that run at the same time [default: the number of processors].
    #[arg(long)]
    jobs: Option<NonZero<usize>>,
    /// If a stored seed misses its bug, play later ones, and store the first that finds it. Otherwise such a bug counts as not found.
    #[arg(long)]
    update: bool,
}

fn main() -> ExitCode {
    run(Command::parse()).unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(NOT_RUN)
    })
}

fn run(command: Command) -> Result<ExitCode, BuildError> {
    let catalog = Catalog::load()?;
    match command {
        Command::Find(options) => return find(&catalog, options),
        Command::List => {
            for Bug { name, description, .. } in catalog.bugs() {
                println!("{name:28} {}", description.trim().replace('\n', " "));
            }
        }
        Command::BuildNode => {
            println!("{}", FaultyCopy::update(&catalog)?.build(Program::Node)?.display());
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn find(catalog: &Catalog, options: FindOptions) -> Result<ExitCode, BuildError> {
    let FindOptions { names, jobs, update } = options;
    let bugs: Vec<&Bug> = match &names[..] {
        [] => catalog.bugs().iter().collect(),
        names => names.iter().map(|name| catalog.named(name)).collect::<Result<_, _>>()?,
    };
    let jobs =
        jobs.or_else(|| std::thread::available_parallelism().ok()).unwrap_or(NonZero::<usize>::MIN);
    let seeds = if update { search::SEEDS_MAX } else { 1 };
    let findings = search::find(&FaultyCopy::update(catalog)?, &bugs, jobs, seeds)?;
    findings.later_seeds.iter().try_for_each(|seed| catalog.store(seed))?;
    let missed = Vec::from_iter(findings.missed);
    println!("{} of {} bugs were found", bugs.len() - missed.len(), bugs.len());
    if missed.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    println!("NOT FOUND: {}", missed.join(", "));
    if !update {
        println!(
            "if a change has given these bugs' seeds other runs, look for new ones with --update"
        );
    }
    Ok(ExitCode::FAILURE)
}
