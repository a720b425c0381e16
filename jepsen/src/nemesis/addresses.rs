//! Nodes that restart with other addresses, as containers do. Only their host names stay.

use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use quoit_client::{Client, Context, Level, Table, TableOptions};
use tokio::time::{Instant, sleep};

use super::selection::{names, shuffled};
use super::{Scene, process};
use crate::cluster::{Cluster, ClusterError, PLACES, READY_TIMEOUT};
use crate::retry::retry;

/// The table in which the time until requests succeed is measured. No workload uses it.
const TABLE: &str = "addresses";
/// Number of keys that are written and read in one attempt: enough to need every set of replicas.
const KEYS: usize = 32;
/// Timeout of these requests. It limits how exact the measurement is.
const TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);
/// How long the others resolve the name of a single node to its old address, in milliseconds.
const STALE_MS: std::ops::Range<u64> = 0..3_000;

/// Creates the table for the measurement. No fault may be active.
pub(super) async fn prepare(cluster: &Cluster, client: &Client) -> Result<Table, ClusterError> {
    let replication = u8::try_from(cluster.nodes_in(0).len().min(3)).expect("it is at most 3");
    let options = TableOptions { replication, ..TableOptions::default() };
    let made = client.create_table(TABLE, options).await;
    made.map_err(ClusterError::program)?;
    let table = client.table(TABLE).await.map_err(ClusterError::program)?;
    Ok(table.with_read_level(Level::Quorum).with_write_level(Level::Quorum).with_timeout(TIMEOUT))
}

/// Kills one node or all, and starts them with other addresses. Returns a description, with the time from the last start
/// until quorum requests succeed. `table` is from [`prepare`], so its client was connected before and must find the nodes
/// again by itself.
pub(super) async fn restart_elsewhere(
    scene: &mut Scene<'_>,
    table: &Table,
    is_all: bool,
) -> Result<String, ClusterError> {
    let count = scene.cluster.nodes.len();
    let is_swap = count > 1 && scene.random.bool();
    let mut moving = shuffled(count, scene.random);
    if !is_all {
        moving.truncate(if is_swap { 2 } else { 1 });
    }
    let places = draw_places(scene.cluster.network.places(), &moving, is_swap, scene.random);
    moving.sort_unstable();
    let kind = if is_swap { "each other's" } else { "new" };
    let description = format!("{} restarted with {kind} addresses", names(&moving));
    scene.recorder.fault_begins(&description);

    process::kill(scene.cluster, &moving).await;
    scene.cluster.network.move_to(places).await?;
    for at in &moving {
        scene.cluster.network.publish_names(Some(*at))?;
        scene.cluster.start(*at)?;
    }
    let started = Instant::now();
    let stale = Duration::from_millis(if is_all { 0 } else { scene.random.u64(STALE_MS) });
    let publish = async {
        sleep(stale).await;
        let mut readers = (0..count).map(Some).chain([None]);
        readers.try_for_each(|reader| scene.cluster.network.publish_names(reader))
    };
    let (published, took) = tokio::join!(publish, until_quorums(table, started));
    published?;
    let took = took.map_err(|error| {
        ClusterError::Wrong(format!(
            "{description}, and after {READY_TIMEOUT:?} requests still fail: {error}"
        ))
    })?;
    let description = format!(
        "{description}; quorum requests succeed {:.1} s after the last start",
        took.as_secs_f64()
    );
    println!("{description}");
    Ok(description)
}

/// Draws new places for the nodes in `moving`. With `is_swap` they exchange their places; otherwise they get unused ones.
fn draw_places(before: &[u8], moving: &[usize], is_swap: bool, random: &mut Rng) -> Vec<u8> {
    let mut taken: Vec<u8>;
    if is_swap {
        taken = moving.iter().map(|at| before[*at]).collect();
        taken.rotate_left(1);
    } else {
        taken = PLACES.filter(|place| !before.contains(place)).collect();
        random.shuffle(&mut taken);
    }
    let mut after = before.to_vec();
    for (at, place) in moving.iter().zip(taken) {
        after[*at] = place;
    }
    after
}

/// The time from `since` to the end of the first attempt in which all requests succeed, or the last error.
async fn until_quorums(table: &Table, since: Instant) -> Result<Duration, String> {
    let write_and_read = async |key: usize| {
        let key = key.to_string();
        table
            .put(key.clone(), "here", &Context::none())
            .await
            .map_err(|error| error.to_string())?;
        table.get(key).await.map(drop).map_err(|error| error.to_string())
    };
    let attempt = async || {
        let results = join_all((0..KEYS).map(write_and_read)).await;
        results.into_iter().find_map(Result::err).map_or(Ok(since.elapsed()), Err)
    };
    retry(READY_TIMEOUT, PAUSE, attempt).await
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn exactly_the_moving_nodes_get_other_places_and_none_is_shared() {
        let mut random = Rng::with_seed(1);
        let mut before = vec![1, 2, 3, 4, 5];
        for _ in 0..200 {
            let (is_swap, mut moving) = (random.bool(), shuffled(5, &mut random));
            moving.truncate(random.usize(2..=5));
            let after = draw_places(&before, &moving, is_swap, &mut random);
            assert_eq!(BTreeSet::from_iter(&after).len(), 5);
            for at in 0..5 {
                assert_eq!(after[at] != before[at], moving.contains(&at));
                assert_eq!(before.contains(&after[at]), is_swap || !moving.contains(&at));
            }
            before = after;
        }
    }
}
