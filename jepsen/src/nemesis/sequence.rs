//! Faults in a fixed sequence: few nodes hold what one node missed, and these are unavailable when they
//! are needed.

use super::selection::{names, shuffled};
use super::{Scene, disk, partition, process};
use crate::cluster::ClusterError;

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
    scene: &mut Scene<'_>,
    loses: usize,
    loss: Loss,
) -> Result<String, ClusterError> {
    let mut others = shuffled(scene.cluster.nodes.len(), scene.random);
    others.retain(|at| *at != loses);
    let [misses, holds, ..] = others[..] else {
        return Ok(process::kill(scene.cluster, &[loses]).await);
    };
    scene.recorder.nemesis("kill", &names(&[misses]), "one misses writes");
    scene.cluster.nodes[misses].kill().await;
    scene.sleep(AWAY_MS).await;
    let is_paused = scene.random.bool();
    if is_paused {
        scene.cluster.nodes[holds].pause();
    } else {
        scene.cluster.nodes[holds].kill().await;
    }
    scene.cluster.nodes[loses].kill().await;
    let what = match loss {
        Loss::Wiped => {
            scene.cluster.nodes[loses].wipe()?;
            "has lost its disk".to_owned()
        }
        Loss::Damaged => {
            scene.cluster.nodes[loses].was_damaged = true;
            disk::damage_everywhere(&scene.cluster.nodes[loses].data(), scene.random)?
        }
    };
    scene.cluster.start(loses)?;
    scene.cluster.start(misses)?;
    let (misses, holds, loses) = (names(&[misses]), names(&[holds]), names(&[loses]));
    let is = if is_paused { "stands still" } else { "is down" };
    Ok(format!("{misses} has missed writes, {holds} {is}, {loses}: {what}"))
}

/// Partitions the cluster into halves. When the partition ends, one node that holds hints for the others
/// (and in sloppy tables data, too) is stopped.
pub(super) async fn frozen_hints(scene: &mut Scene<'_>) -> Result<String, ClusterError> {
    let order = shuffled(scene.cluster.nodes.len(), scene.random);
    let description = partition::apply(scene.cluster, partition::halves(&order)).await?;
    scene.recorder.nemesis("cut", &description, &description);
    scene.sleep(AWAY_MS).await;
    let holder = order[scene.random.usize(..order.len())];
    scene.cluster.nodes[holder].pause();
    scene.cluster.network.heal().await?;
    Ok(format!("{} stands still with its hints, after {description}", names(&[holder])))
}
