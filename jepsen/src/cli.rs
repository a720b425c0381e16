//! Runs the commands of the command line.
//!
//! | exit code | meaning |
//! |---|---|
//! | 0 | the histories are valid |
//! | 1 | anomalies were found, or the cluster did not recover in time, or it did what it must not do |
//! | 2 | a test could not run: bad input, no rights, no program, or a cluster that never becomes ready |

use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use quoit_client::with_sources;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::arguments::{Arguments, Command, CommonArguments, TestArguments};
use crate::checker::{self, Model};
use crate::cluster::{
    ClusterError, Disk, DiskKind, NetworkKind, Program, namespaces, new_directory,
};
use crate::datacenters::Datacenters;
use crate::history::{edn, json, number};
use crate::nemesis::Nemesis;
use crate::runner::{self, TestOptions, TestRun};
use crate::workload::Workload;
use crate::{matrix, planted, report, stories};

/// Maximum size of a history's file, in bytes.
const HISTORY_BYTES_MAX: u64 = 2 << 30;
/// Exit codes. See the module's docs.
const INVALID: u8 = 1;
const NOT_RUN: u8 = 2;

/// Runs the program.
pub fn run() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Test(arguments) => test(arguments),
        Command::All(mut arguments) => {
            let seed = seed_or_random(arguments.seed);
            // Check the rights before the first test, so that a problem is reported once and not for
            // every test.
            check_rights(&arguments.common)
                .and_then(|()| planted::choose_program(&mut arguments.common))
                .and_then(|_| matrix::run(&arguments, seed))
        }
        Command::Planted(arguments) => {
            check_rights(&arguments.common).and_then(|()| planted::run(&arguments))
        }
        Command::Stories(arguments) => stories::run(&arguments, seed_or_random(arguments.seed)),
        Command::List => {
            list();
            Ok(true)
        }
        Command::Check { history, model } => check(&history, model),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(INVALID),
        Err(error) => {
            eprintln!("quoit-jepsen: {}", with_sources(&*error));
            ExitCode::from(NOT_RUN)
        }
    }
}

fn seed_or_random(seed: Option<u64>) -> u64 {
    seed.unwrap_or_else(|| fastrand::u64(..1 << 32))
}

fn check_rights(common: &CommonArguments) -> Result<(), Box<dyn Error>> {
    match common.network {
        NetworkKind::Namespaces => Ok(namespaces::check()?),
        NetworkKind::Loopback => Ok(()),
    }
}

fn list() {
    fn names<T: ValueEnum>(title: &str) {
        println!("{title}:");
        for value in T::value_variants() {
            if let Some(value) = value.to_possible_value() {
                let help = value.get_help().map(ToString::to_string).unwrap_or_default();
                println!("  {:18} {help}", value.get_name());
            }
        }
    }
    names::<Workload>("workloads");
    names::<Nemesis>("nemeses");
    names::<Model>("models");
    println!("the matrix of `all`, as arguments of `test`:");
    matrix::arguments().for_each(|arguments| println!("  {arguments}"));
}

fn check(path: &Path, model: Model) -> Result<bool, Box<dyn Error>> {
    let wrong = |error: &dyn Error| format!("{}: {error}", path.display());
    let length = fs::metadata(path).map_err(|error| wrong(&error))?.len();
    if length > HISTORY_BYTES_MAX {
        return Err(format!("{} has more than {HISTORY_BYTES_MAX} bytes", path.display()).into());
    }
    let text = fs::read_to_string(path).map_err(|error| wrong(&error))?;
    let is_json = path.extension().is_some_and(|extension| extension == "jsonl");
    let history = if is_json { json::read(&text) } else { edn::read(&text) };
    let mut history = history.map_err(|error| wrong(&error))?;
    number(&mut history);
    let verdict = checker::check(model, &history).map_err(|error| wrong(&error))?;
    report::print(&verdict, &history);
    Ok(verdict.is_valid())
}

fn test(mut arguments: TestArguments) -> Result<bool, Box<dyn Error>> {
    match (arguments.nemesis, &arguments.old) {
        (Nemesis::Upgrade, None) => {
            return Err(
                "upgrade needs a `quoit` program of an earlier version: name it with --old".into(),
            );
        }
        (Nemesis::Upgrade, Some(_)) | (_, None) => {}
        (_, Some(_)) => return Err("--old is only for the nemesis upgrade: leave it out".into()),
    }
    if arguments.no_invocation_ids && !arguments.workload.uses_dynamodb() {
        return Err("--no-invocation-ids is only for the workloads dynamodb-*: leave it out".into());
    }
    let datacenters = arguments.datacenters()?;
    // A build takes minutes, so missing rights are reported before.
    check_rights(&arguments.common)?;
    let faulty_program = planted::choose_program(&mut arguments.common)?;
    let common = &arguments.common;
    let is_outside = !namespaces::is_inside();
    let disks = arguments.nemesis.disks();
    if disks == DiskKind::Volatile {
        Disk::check()?;
    }
    if is_outside && (common.network == NetworkKind::Namespaces || disks != DiskKind::Plain) {
        // Cargo has no network in the namespaces, so the program is built before, and named there.
        let named = faulty_program.into_iter().flat_map(|path| ["--quoit".into(), path.into()]);
        namespaces::enter(&Vec::from_iter(named))?;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(test_inside(arguments, datacenters))
}

async fn test_inside(
    arguments: TestArguments,
    datacenters: Datacenters,
) -> Result<bool, Box<dyn Error>> {
    let interrupt = watch_signals()?;
    let (nodes, common) = (arguments.node_count(), arguments.common);
    let program = Program::find(common.quoit.as_deref()).await?;
    let old_program = match &arguments.old {
        Some(path) => Some(Program::find(Some(path.as_path())).await?),
        None => None,
    };
    let seed = seed_or_random(arguments.seed);
    let name = format!("{}-{}", arguments.workload.name(), arguments.nemesis.name());
    let directory = new_directory(common.out.as_deref(), &format!("{name}-{seed}"))?;
    let options = TestOptions {
        workload: arguments.workload,
        nemesis: arguments.nemesis,
        time: Duration::from_secs(arguments.time),
        nodes,
        datacenters,
        levels: arguments.levels,
        rate: arguments.rate,
        concurrency: arguments.concurrency,
        seed,
        network: common.network,
        program,
        old_program,
        directory: directory.clone(),
        plant: common.plant,
        shards: common.shards,
        until_found: arguments.until_found,
        sends_invocation_ids: !arguments.no_invocation_ids,
    };
    println!("{name}, seed {seed}, results in {}", directory.display());
    let run = runner::run(&options, interrupt).await?;
    finish(&options, run)
}

/// Checks the history and writes the report.
fn finish(options: &TestOptions, run: TestRun) -> Result<bool, Box<dyn Error>> {
    let directory = &options.directory;
    let model = options.workload.model();
    let mut verdict = checker::check(model, &run.history)?;
    verdict.notes.extend(run.calls.clone());
    report::write(directory, options, &run, &verdict)?;
    report::print(&verdict, &run.history);
    if verdict.is_valid() && run.cluster_error.is_none() {
        // The nodes' data helps only to find the cause of an anomaly. Hosts may have had several nodes.
        for entry in fs::read_dir(directory)?.flatten() {
            for part in ["data", "copy"] {
                let _ = fs::remove_dir_all(entry.path().join(part));
            }
        }
    }
    println!("  report: {}", directory.join("report.html").display());
    match run.cluster_error {
        Some(cluster_error @ ClusterError::NotReady { .. }) => {
            eprintln!(
                "quoit-jepsen: after the faults were healed {}",
                with_sources(&cluster_error)
            );
            Ok(false)
        }
        Some(error) if verdict.is_valid() && !matches!(error, ClusterError::Wrong(_)) => {
            Err(error.into())
        }
        Some(cluster_error) => {
            eprintln!("quoit-jepsen: {}", with_sources(&cluster_error));
            Ok(false)
        }
        None if run.interrupted && verdict.is_valid() => {
            println!("  interrupted: what was done until then is valid");
            Ok(true)
        }
        None => Ok(verdict.is_valid()),
    }
}

/// Watches for SIGINT and SIGTERM. The first signal ends the operations, and the final reads still run.
/// A second signal ends the program at once.
fn watch_signals() -> Result<watch::Receiver<bool>, Box<dyn Error>> {
    let (sender, receiver) = watch::channel(false);
    let mut interrupts = signal(SignalKind::interrupt())?;
    let mut terminations = signal(SignalKind::terminate())?;
    tokio::spawn(async move {
        for _ in 0..2 {
            tokio::select! {
                _ = interrupts.recv() => {}
                _ = terminations.recv() => {}
            }
            if sender.send_replace(true) {
                std::process::exit(NOT_RUN.into());
            }
            eprintln!("\ninterrupted: healing and reading everything; once more ends it at once");
        }
    });
    Ok(receiver)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn clap_accepts_the_definition_of_the_arguments() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn invalid_arguments_are_refused() {
        let parse = |line: &str| Arguments::try_parse_from(line.split(' '));
        assert!(parse("j test --workload set --nemesis partition --time 60 --nodes 5").is_ok());
        for wrong in [
            "j test",
            "j test --workload sets",
            "j test --workload set --nemesis lightning",
            "j test --workload set --nodes 0",
            "j test --workload set --rate 0",
            "j all --old",
            "j check history.edn",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_an_upgrade_needs_an_earlier_version() {
        let refusal = |line: &str| {
            let parsed = Arguments::try_parse_from(line.split(' ')).expect("valid arguments");
            let Command::Test(arguments) = parsed.command else { panic!("not a test: {line}") };
            test(arguments).expect_err("refused before anything is started").to_string()
        };
        let missing = refusal("j test --workload set --nemesis upgrade");
        assert!(missing.contains("name it with --old"), "{missing}");
        let surplus = refusal("j test --workload set --nemesis kill --old quoit");
        assert!(surplus.contains("leave it out"), "{surplus}");
    }

    #[test]
    fn history_files_are_checked_and_invalid_ones_refused() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let write = |name: &str, text: &str| {
            let path = scratch.path().join(name);
            fs::write(&path, text).expect("written");
            path
        };
        let edn = "{:process 0, :type :invoke, :f :read, :value nil}\n{:process 0, :type :ok, :f :read, :value 7}";
        let invalid = write("a.edn", edn);
        assert!(!check(&invalid, Model::Register).expect("it is a history"));
        let json = "{\"process\":0,\"type\":\"invoke\",\"f\":\"read\",\"value\":null}\n\
                    {\"process\":0,\"type\":\"ok\",\"f\":\"read\",\"value\":null}";
        let valid = write("a.jsonl", json);
        assert!(check(&valid, Model::Register).expect("it is a history"));
        for (name, text) in [("b.edn", "{"), ("c.jsonl", "{"), ("d.edn", "")] {
            let path = write(name, text);
            let error = check(&path, Model::Register).expect_err("no history").to_string();
            assert!(error.contains(name), "{error}");
        }
        assert!(check(&scratch.path().join("none"), Model::Set).is_err());
    }
}
