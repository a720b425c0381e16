//! The stories of several datacenters, of backups and of a steady load: what operators and clients do, with real processes in network
//! namespaces. Each step has a check and a deadline.
//!
//! Each story has a cluster of its own. It is played in a process of its own, because the network belongs to the
//! process.

mod archive;
mod backups;
mod creation;
mod cut;
mod levels;
mod replacement;
mod steady;
mod traffic;
mod up;

use std::error::Error;
use std::fmt::Display;
use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quoit_client::{Client, Table, with_sources};
use serde_json::Value as Json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, timeout};

use crate::arguments::{STORIES, StoriesArguments};
use crate::cluster::{
    Cluster, ClusterError, ClusterOptions, DiskKind, NetworkKind, Program, namespaces,
    new_directory,
};
use crate::datacenters::{Datacenters, NODES_EACH};
use crate::retry::retry;

/// What each story is about, in the order of their numbers, which count from 1.
const SUBJECTS: [&str; STORIES as usize] = [
    "clusters over two datacenters are made",
    "each level waits for the datacenters that it names",
    "a datacenter is cut off, burns, and is replaced",
    "writes cross to another datacenter once",
    "backups stay complete under flipped bits, full disks, kills and splits",
    "memory, descriptors, disk space and lag level off under a steady load",
];
/// Deadline for each step.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
/// Deadline for what needs several attempts, because nodes notice changes of others a little later.
const PATIENCE: Duration = Duration::from_secs(90);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// Deadline for a command of an operator.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// Plays one story, or all of them. Returns whether all steps have succeeded.
///
/// # Errors
/// If a story cannot be played.
pub(crate) fn run(options: &StoriesArguments, seed: u64) -> Result<bool, Box<dyn Error>> {
    let Some(number) = options.only else { return play_all(options, seed) };
    if !namespaces::is_inside() {
        namespaces::enter(&[])?;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(play(number, options, seed))
}

/// Plays all stories, each in a process of its own.
fn play_all(options: &StoriesArguments, seed: u64) -> Result<bool, Box<dyn Error>> {
    namespaces::check()?;
    let mut is_valid = true;
    for number in 1..=STORIES {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["stories", "--only", &number.to_string()]);
        command.args(["--time", &options.time.to_string()]);
        command.args(["--seed", &seed.to_string()]);
        if let Some(quoit) = &options.quoit {
            command.arg("--quoit").arg(quoit);
        }
        if let Some(out) = &options.out {
            command.arg("--out").arg(out.join(format!("story-{number}")));
        }
        match command.status()?.code() {
            Some(0) => {}
            Some(1) => is_valid = false,
            _ => return Err(format!("story {number} could not be played").into()),
        }
    }
    Ok(is_valid)
}

async fn play(number: u8, options: &StoriesArguments, seed: u64) -> Result<bool, Box<dyn Error>> {
    let program = Program::find(options.quoit.as_deref()).await?;
    let directory = new_directory(options.out.as_deref(), &format!("story-{number}"))?;
    let subject = SUBJECTS[usize::from(number) - 1];
    println!("story {number}: {subject}, files in {}", directory.display());
    let time = Duration::from_secs(options.time);
    let story = async {
        match number {
            1 => creation::play(&program, &directory).await,
            2 => levels::play(&program, &directory).await,
            3 => cut::play(&program, &directory).await,
            4 => traffic::play(&program, &directory).await,
            5 => backups::play(&program, &directory, time, seed).await,
            _ => steady::play(&program, &directory, time, seed).await,
        }
    };
    let ended = tokio::select! {
        ended = story => ended,
        stopped = interrupted() => {
            stopped?;
            return Err("interrupted".into());
        }
    };
    match ended {
        Ok(()) => {
            // The files help only to find the cause of a failure. Nodes that are just ending may write another one.
            let _ = fs::remove_dir_all(&directory);
            Ok(true)
        }
        Err(
            error @ (ClusterError::Wrong(_)
            | ClusterError::NotReady { .. }
            | ClusterError::Command { .. }),
        ) => {
            eprintln!("quoit-jepsen: {}", with_sources(&error));
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns at SIGINT or SIGTERM. Without it, these would have no effect on process 1 of the namespaces.
async fn interrupted() -> io::Result<()> {
    let mut interrupts = signal(SignalKind::interrupt())?;
    let mut terminations = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = interrupts.recv() => {}
        _ = terminations.recv() => {}
    }
    Ok(())
}

/// Takes one step of a story, and prints how it has ended.
async fn step<T>(
    what: &str,
    work: impl Future<Output = Result<T, ClusterError>>,
) -> Result<T, ClusterError> {
    let began = Instant::now();
    let ended = timeout(STEP_TIMEOUT, work).await.unwrap_or_else(|_| {
        let seconds = STEP_TIMEOUT.as_secs();
        Err(ClusterError::Wrong(format!("a step has not ended after {seconds} s: {what}")))
    });
    let result = if ended.is_ok() { "ok" } else { "FAILED" };
    println!("  {result:6} {what} ({:.1} s)", began.elapsed().as_secs_f64());
    if let Err(error) = &ended {
        println!("         {}", error.to_string().lines().next().unwrap_or_default());
    }
    ended
}

/// Repeats an attempt until it succeeds, or [`PATIENCE`] has passed.
async fn eventually<T>(
    attempt: impl AsyncFnMut() -> Result<T, ClusterError>,
) -> Result<T, ClusterError> {
    retry(PATIENCE, PAUSE, attempt).await
}

/// Starts a cluster with three hosts in each datacenter, and waits until it is ready. Only the hosts in the first two
/// datacenters have a node.
async fn start(
    program: &Program,
    directory: &Path,
    datacenters: Datacenters,
) -> Result<Cluster, ClusterError> {
    let options = cluster_options(program, directory, datacenters, 6);
    step("six nodes in two datacenters start", async {
        let mut cluster = Cluster::prepare(&options).await?;
        cluster.start_and_connect().await?;
        Ok(cluster)
    })
    .await
}

fn cluster_options(
    program: &Program,
    directory: &Path,
    datacenters: Datacenters,
    members: u16,
) -> ClusterOptions {
    ClusterOptions {
        shards: None,
        nodes: NODES_EACH * datacenters.count,
        initial_members: members,
        datacenters,
        network: NetworkKind::Namespaces,
        program: program.clone(),
        old_program: None,
        directory: directory.to_owned(),
        disks: DiskKind::Plain,
        repair_interval_seconds: 5,
        plant: None,
        serves_data: false,
        is_network_disturbed: false,
        has_host_names: false,
        seed: 1,
    }
}

/// Runs a command of an operator, and returns its JSON.
async fn json(
    program: &Program,
    client_directory: &Path,
    arguments: &[&str],
) -> Result<Json, ClusterError> {
    let arguments = [arguments, &["--json"]].concat();
    let text = program.output(client_directory, &arguments, COMMAND_TIMEOUT).await?;
    serde_json::from_str(&text).map_err(wrong)
}

/// A client's handle of a table. Waits until the node that the client asks knows the table.
async fn table(client: &Client, name: &str) -> Result<Table, ClusterError> {
    eventually(async || client.table(name).await.map_err(wrong)).await
}

fn wrong(error: impl Display) -> ClusterError {
    ClusterError::Wrong(error.to_string())
}
