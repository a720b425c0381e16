//! The program `quoit-planted`. The documentation of the library explains it.

use std::num::NonZero;
use std::process::ExitCode;

use clap::Parser;
use quoit_planted::{Bug, BuildError, Catalog, FaultyCopy, Program, search};

/// Exit code if nothing could be searched.
const NOT_RUN: u8 = 2;

/// Plants known bugs in a copy of the workspace, to test the tests.
#[derive(Debug, Parser)]
#[command(name = "quoit-planted", version)]
enum Command {
    /// Check that the simulator and the scenarios find their bugs.
    Find {
        /// Names of bugs, such as skip-sync [default: all].
        #[arg(value_name = "BUG")]
        names: Vec<String>,
        /// Number of searches that run at the same time [default: the number of processors].
        #[arg(long)]
        jobs: Option<NonZero<usize>>,
    },
    /// Print the names and descriptions of all bugs.
    List,
    /// Build the faulty `quoit` program for `quoit-jepsen --quoit`, and print its path.
    BuildNode,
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
        Command::Find { names, jobs } => return find(&catalog, &names, jobs),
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

fn find(
    catalog: &Catalog,
    names: &[String],
    jobs: Option<NonZero<usize>>,
) -> Result<ExitCode, BuildError> {
    let bugs: Vec<&Bug> = match names {
        [] => catalog.bugs().iter().collect(),
        names => names.iter().map(|name| catalog.named(name)).collect::<Result<_, _>>()?,
    };
    let jobs =
        jobs.or_else(|| std::thread::available_parallelism().ok()).unwrap_or(NonZero::<usize>::MIN);
    let missed = Vec::from_iter(search::find(&FaultyCopy::update(catalog)?, &bugs, jobs)?);
    println!("{} of {} bugs were found", bugs.len() - missed.len(), bugs.len());
    if missed.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    println!("NOT FOUND: {}", missed.join(", "));
    Ok(ExitCode::FAILURE)
}
