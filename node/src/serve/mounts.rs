//! Keeps a known member whose disks are not mounted from being refilled below their mount points (see [`provisional`]).

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quoit_server::clock::Clock;
use quoit_server::health::NodeHealth;
use quoit_server::service_manager::ServiceManager;
use tokio::time::sleep;

use super::ServeError;
use super::data::{Data, empty_directory};
use super::lobby::idle;
use crate::config::Config;
use crate::disks::provisional::{self, MARK_FILE, is_marked};
use crate::disks::{DISKS_FILE, failed_in};
use crate::shard_folders::copies_of;

/// How often a node with provisional directories looks at its health, or at the marks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Whether the node may serve only if no member remembers it. Removes the marks in the background once the node serves.
pub(super) fn must_be_new(data: &Data, health: &Arc<NodeHealth>) -> bool {
    let tops = data.directories.working().map(|(top, _)| top.to_owned());
    let marked: Vec<PathBuf> = tops.filter(|top| is_marked(top)).collect();
    if marked.is_empty() {
        return false;
    }
    let health = Arc::clone(health);
    tokio::spawn(async move {
        while !health.is_ready() {
            sleep(CHECK_INTERVAL).await;
        }
        if let Ok(Err(error)) =
            tokio::task::spawn_blocking(move || provisional::unmark(&marked)).await
        {
            tracing::warn!(%error, "cannot delete {MARK_FILE} in a data directory");
        }
    });
    let mut lives = data.shards.iter().filter_map(|shard| shard.recovered.continuity.as_ref());
    lives.all(|life| life.incarnation == 0)
}

/// Deletes the empty stores of the provisional directories, and waits until no directory has a mark.
pub(super) async fn wait(
    config: &Config,
    clock: &Clock,
    service: &Arc<ServiceManager>,
) -> Result<(), ServeError> {
    let marked = || config.node.directories().iter().filter(|top| is_marked(top));
    marked().try_for_each(|top| take_back(top))?;
    let status = format!(
        "waits for its disks: the data directories were missing, but the other members remember this node; mount the disks, \
         or, if they are new, delete the file {MARK_FILE} in each data directory to have the node refilled"
    );
    tracing::error!("this node {status}");
    let _http = idle(config, status, clock, service)?;
    while marked().next().is_some() {
        sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

/// Leaves a directory empty, so that the node can also start with only some of its disks.
fn take_back(top: &Path) -> Result<(), ServeError> {
    // The real disk may be mounted at any moment. A path through an open descriptor stays in the directory that has the mark.
    let directory = File::open(top).map_err(failed_in(top))?;
    let top = &PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()));
    if !is_marked(top) {
        return Ok(());
    }
    empty_directory(top)?;
    copies_of(top, DISKS_FILE).try_for_each(std::fs::remove_file).map_err(failed_in(top))
}
