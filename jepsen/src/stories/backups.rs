//! Story 5: a cluster with small disks and large values is backed up on a schedule, while bits flip, disks become full, nodes are
//! killed and shards are split. At the end, each backup that is listed as complete is restored into a new cluster, and compared
//! with the history.
//!
//! No operator helps the cluster: after each fault, all nodes must take part in a complete backup again by themselves.

mod comparison;
mod faults;
mod writers;

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use fastrand::Rng;

use self::faults::Faults;
use self::writers::Writers;
use super::archive::{Archive, Backup, options_with_archive};
use super::up::Up;
use super::{step, wrong};
use crate::cluster::{Cluster, ClusterError, ClusterOptions, DiskKind, Program, file};
use crate::history::{Call, calls, json};
use crate::recorder::Recorder;

/// Number of scheduled backups in the time of the story, as far as the limits of their interval allow.
const BACKUPS: u32 = 40;
const INTERVAL_MIN: Duration = Duration::from_secs(10);
/// Two such intervals must fit into the wait for a backup after a fault.
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Backups are kept for the time of the story, but at least this long.
const KEEP_MIN: Duration = Duration::from_secs(120);

pub(super) async fn play(
    program: &Program,
    directory: &Path,
    time: Duration,
    seed: u64,
) -> Result<(), ClusterError> {
    println!("  seed {seed}");
    let options =
        ClusterOptions { disks: DiskKind::Small, ..options_with_archive(program, directory) };
    let mut cluster = Cluster::prepare(&options).await?;
    let archive = Archive::start(program, directory)?;
    cluster.add_settings(&archive.settings())?;
    let client = step("three nodes start on small disks", cluster.start_and_connect()).await?;

    let began = SystemTime::now();
    let recorder = Recorder::start();
    let writers = Writers::new(&cluster, client.clone(), recorder.clone()).await?;
    // The oldest backups are deleted during the story, which must not harm the later ones that share their files.
    archive
        .schedule(&cluster, (time / BACKUPS).clamp(INTERVAL_MIN, INTERVAL_MAX), time.max(KEEP_MIN))
        .await?;
    let mut random = Rng::with_seed(seed);
    let mut faults = Faults {
        cluster: &mut cluster,
        client: &client,
        archive: &archive,
        writers: &writers,
        recorder: &recorder,
        random: random.fork(),
    };
    // The backups must be right even if the cluster has not survived a fault, so the story goes on after a failure.
    let survived = tokio::select! {
        ended = faults.play(time) => ended,
        never = writers.keep_writing(&mut random) => match never {},
    };
    for node in &mut cluster.nodes {
        node.kill().await;
    }

    let history = recorder.history();
    let path = directory.join("history.jsonl");
    let lines: Vec<String> = history.iter().map(|line| json::object(line).to_string()).collect();
    fs::write(&path, lines.join("\n")).map_err(file("written", &path))?;
    let writes = calls(&history).map_err(wrong)?;
    let backups = archive.complete_backups().await?;
    let acknowledged = writes.iter().filter(|write| write.is_ok()).count();
    println!(
        "  {acknowledged} of {} writes were acknowledged; {} backups are complete",
        writes.len(),
        backups.len()
    );
    if backups.is_empty() {
        return survived.and(Err(wrong("no backup is listed as complete")));
    }
    for backup in &backups {
        let target = Up::start(program, &directory.join("restored"), &["--nodes", "1"]).await?;
        let what = format!("the backup {} has every write from before its time", backup.name);
        step(&what, check(&archive, backup, &target, began, &writes)).await?;
        target.remove().await?;
    }
    survived
}

/// Restores a backup into an empty cluster, and compares the result with the writes of a history that `began` at this time.
async fn check(
    archive: &Archive,
    backup: &Backup,
    target: &Up,
    began: SystemTime,
    writes: &[Call<'_>],
) -> Result<(), ClusterError> {
    archive.restore(backup, target).await?;
    let restored = writers::read_all(&target.connect().await?).await?;
    let time = backup.time.duration_since(began).map_err(wrong)?;
    match comparison::anomalies(writes, time, &restored).as_slice() {
        [] => Ok(()),
        all @ [first, ..] => Err(wrong(format!("{} keys are wrong; {first}", all.len()))),
    }
}
