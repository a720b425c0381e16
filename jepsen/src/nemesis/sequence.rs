//! Faults in a fixed sequence: few nodes hold what one node missed, and these are unavailable when they
//! are needed.

use std::time::Duration;

use fastrand::Rng;
use tokio::time::sleep;

use super::selection::{names, shuffled};
use super::{disk, partition, process};
use crate::cluster::{Cluster, ClusterError};
use crate::recorder::Recorder;

/// How long a node or half of the cluster misses writes, in milliseconds.
const AWAY_MS: std::ops::Range<u64> = 3_000..6_000;

/// How a node loses its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    /// The disk of the node is empty.
    Wiped,
    /// Every block of its tables is damaged.
    Damaged,
}

/// One node is down and misses writes. When it is back, a second node that has these writes is stopped
/// or down, and a third, `loses`, has lost its disk. The only remaining copy of some writes is then
/// unreachable. No node may conclude from that that these writes do not exist.
pub(super) async fn last_copy(
    cluster: &mut Cluster,
    loses: usize,
    loss: Loss,
    recorder: &Recorder,
    random: &mut Rng,
) -> Result<String, ClusterError> {
    let mut others = shuffled(cluster.nodes.len(), random);
    others.retain(|at| *at != loses);
    let [misses, holds, ..] = others[..] else { return Ok(process::kill(cluster, &[loses]).await) };
    recorder.nemesis("kill", &names(&[misses]), "one misses writes");
    cluster.nodes[misses].kill().await;
    sleep(Duration::from_millis(random.u64(AWAY_MS))).await;
    let is_paused = random.bool();
    if is_paused {
        cluster.nodes[holds].pause();
    } else {
        cluster.nodes[holds].kill().await;
    }
    cluster.nodes[loses].kill().await;
    let what = match loss {
        Loss::Wiped => {
            cluster.nodes[loses].wipe()?;
            "has lost its disk".to_owned()
        }
        Loss::Damaged => {
            cluster.nodes[loses].was_damaged = true;
            disk::damage_everywhere(&cluster.nodes[loses].data(), random)?
        }
    };
    cluster.start(loses)?;
    cluster.start(misses)?;
    let (misses, holds, loses) = (names(&[misses]), names(&[holds]), names(&[loses]));
    let is = if is_paused { "stands still" } else { "is down" };
    Ok(format!("{misses} has missed writes, {holds} {is}, {loses}: {what}"))
}

/// Partitions the cluster into halves. When the partition ends, one node that holds hints for the others
/// (and in sloppy tables data, too) is stopped.
pub(super) async fn frozen_hints(
    cluster: &mut Cluster,
    recorder: &Recorder,
    random: &mut Rng,
) -> Result<String, ClusterError> {
    let order = shuffled(cluster.nodes.len(), random);
    let description = partition::apply(cluster, partition::halves(&order)).await?;
    recorder.nemesis("cut", &description, &description);
    sleep(Duration::from_millis(random.u64(AWAY_MS))).await;
    let holder = order[random.usize(..order.len())];
    cluster.nodes[holder].pause();
    cluster.network.heal().await?;
    Ok(format!("{} stands still with its hints, after {description}", names(&[holder])))
}
