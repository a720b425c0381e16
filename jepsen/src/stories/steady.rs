//! Story 6: one cluster serves a steady load of all features, and makes backups. The live data has a constant size, so whatever keeps
//! growing is a leak.
//!
//! Two nodes take turns in being restarted. The first node runs throughout, because a restart would hide a leak of memory.

mod levels;
mod users;

use std::fs;
use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use tokio::time::{Instant, sleep};

use self::levels::Levels;
use self::users::Users;
use super::archive::{Archive, options_with_archive};
use super::up::Up;
use super::{COMMAND_TIMEOUT, step, wrong};
use crate::cluster::{Cluster, ClusterError, ClusterOptions, Program, file};

/// Time between two restarts. A short story has at least two.
const RESTART_INTERVAL: Duration = Duration::from_secs(600);
/// Time between two readings of the levels.
const READING_INTERVAL: Duration = Duration::from_secs(5);
/// Number of backups between two restarts, and number of backups that are kept.
const BACKUPS_PER_RESTART: u32 = 3;
const BACKUPS_KEPT: u32 = 4;
/// With these caches full, memory must not grow any more. The default ones would take days to fill.
const SETTINGS: &str = "[limits]\nmemory_mib = 256\n";

pub(super) async fn play(
    program: &Program,
    directory: &Path,
    time: Duration,
    seed: u64,
) -> Result<(), ClusterError> {
    println!("  seed {seed}");
    let options = ClusterOptions {
        shards: Some(2),
        serves_data: true,
        repair_interval_seconds: 60,
        ..options_with_archive(program, directory)
    };
    let mut cluster = Cluster::prepare(&options).await?;
    let archive = Archive::start(program, directory)?;
    cluster.add_settings(&[SETTINGS, &archive.settings()].join("\n"))?;
    let client = step("three nodes start", cluster.start_and_connect()).await?;
    let users = step("tables and a bucket are made", Users::new(&cluster, client, seed)).await?;
    let interval = RESTART_INTERVAL.min(time / 3);
    let every = (interval / BACKUPS_PER_RESTART).max(READING_INTERVAL);
    archive.schedule(&cluster, every, BACKUPS_KEPT * every).await?;

    let mut levels = Levels::default();
    let served = tokio::select! {
        ended = operate(&mut cluster, &archive, &mut levels, time, interval) => ended,
        error = users.work(Rng::with_seed(seed)) => Err(error),
    };
    let path = directory.join("levels.csv");
    fs::write(&path, levels.csv()).map_err(file("written", &path))?;
    println!("{}\n{}", users.counts(), levels.table());
    served?;
    step("the accounts have their total", users::check_total(users.client())).await?;
    for index in users::INDEXES {
        let arguments = ["index", "verify", users::ORDERS, index];
        let what = format!("the index {index} equals its table");
        step(&what, cluster.operate(&arguments, 4 * COMMAND_TIMEOUT)).await?;
    }
    let what = "the newest backup is recent, and has the total of the accounts";
    step(what, check_backup(&archive, program, directory, 3 * every)).await?;
    if time < levels::JUDGED_FROM {
        println!("  the story was too short to judge the levels");
        return Ok(());
    }
    step("all levels have stopped rising", async { levels.check().map_err(wrong) }).await
}

/// Reads the levels until the time is over, and restarts a node after each `interval`: twice by SIGTERM, then twice by SIGKILL.
async fn operate(
    cluster: &mut Cluster,
    archive: &Archive,
    levels: &mut Levels,
    time: Duration,
    interval: Duration,
) -> Result<(), ClusterError> {
    let token = cluster.create_token("levels", "monitor").await?;
    let began = Instant::now();
    let mut restarts = 0;
    while began.elapsed() < time {
        sleep(READING_INTERVAL).await;
        if let Some(at) = cluster.nodes.iter_mut().position(|node| !node.is_running()) {
            return Err(wrong(format!("n{} has ended by itself", at + 1)));
        }
        levels.read(cluster, &token, archive, began.elapsed()).await;
        // The first restart comes early, so that none falls on the end.
        if began.elapsed() < interval / 2 + interval * restarts {
            continue;
        }
        let at = 1 + restarts as usize % 2;
        if restarts % 4 < 2 {
            cluster.upgrade(at).await?;
        } else {
            cluster.nodes[at].kill().await;
            cluster.start(at)?;
        }
        restarts += 1;
    }
    println!("  {restarts} restarts in {} s", time.as_secs());
    Ok(())
}

async fn check_backup(
    archive: &Archive,
    program: &Program,
    directory: &Path,
    age_max: Duration,
) -> Result<(), ClusterError> {
    let backups = archive.complete_backups().await?;
    let newest = backups.iter().max_by_key(|it| it.time).ok_or_else(|| wrong("there is none"))?;
    let age = newest.time.elapsed().unwrap_or_default();
    if age > age_max + COMMAND_TIMEOUT {
        return Err(wrong(format!("it is {} s old", age.as_secs())));
    }
    let target = Up::start(program, &directory.join("restored"), &["--nodes", "1"]).await?;
    archive.restore(newest, &target).await?;
    users::check_total(&target.connect().await?).await?;
    target.remove().await
}
