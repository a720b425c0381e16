//! Wall clocks that are wrong: from a restart on, by a jump while the node runs, or by many jumps.
//!
//! The host's clock stays as it is: a node adds an offset from its configuration and from a file to its
//! own reading (`[clock] offset_ms` and `offset_file`).

use std::time::Duration;

use fastrand::Rng;
use tokio::time::{Instant, sleep};

use super::Scene;
use super::selection::{names, some_of};
use crate::cluster::{Cluster, ClusterError};

/// Maximum offset of a wall clock, in milliseconds.
const OFFSET_MS_MAX: u64 = 2 * 60 * 60 * 1_000;
/// Interval between the jumps of a strobing clock.
const STROBE: Duration = Duration::from_millis(100);

/// Draws an offset. Its order of magnitude is drawn first, so that small offsets are as frequent as
/// large ones.
fn offset(random: &mut Rng) -> i64 {
    let bound = OFFSET_MS_MAX >> random.u32(..16);
    let offset = i64::try_from(random.u64(1..=bound)).unwrap_or(0);
    if random.bool() { offset } else { -offset }
}

/// Restarts some nodes with wrong clocks.
pub(super) async fn set(cluster: &mut Cluster, random: &mut Rng) -> Result<String, ClusterError> {
    let mut descriptions = Vec::new();
    for at in some_of(cluster.nodes.len(), random) {
        let offset = offset(random);
        cluster.nodes[at].kill().await;
        cluster.nodes[at].clock_offset_ms = offset;
        cluster.start(at)?;
        descriptions.push(format!("{} {offset:+} ms", names(&[at])));
    }
    Ok(format!("clocks are off: {}", descriptions.join(", ")))
}

/// Sets clocks of some nodes forward or back while they run.
pub(super) fn jump(cluster: &mut Cluster, random: &mut Rng) -> Result<String, ClusterError> {
    let mut descriptions = Vec::new();
    for at in some_of(cluster.nodes.len(), random) {
        let offset = offset(random);
        cluster.nodes[at].move_clock(offset)?;
        descriptions.push(format!("{} {offset:+} ms", names(&[at])));
    }
    Ok(format!("clocks jump: {}", descriptions.join(", ")))
}

/// A clock that jumps back and forth.
#[derive(Debug, Clone, Copy)]
pub(super) struct Strobe {
    /// Index of the node.
    at: usize,
    /// Greatest offset in both directions, in milliseconds.
    reach_ms: i64,
}

/// Draws the clocks to strobe, and describes them.
pub(super) fn strobes(count: usize, random: &mut Rng) -> (Vec<Strobe>, String) {
    let some = some_of(count, random);
    let strobe = |at| Strobe { at, reach_ms: offset(random).abs() };
    let strobes: Vec<Strobe> = some.into_iter().map(strobe).collect();
    let descriptions: Vec<String> = strobes
        .iter()
        .map(|Strobe { at, reach_ms }| format!("{} {reach_ms} ms", names(&[*at])))
        .collect();
    (strobes, format!("clocks go to and fro by up to {}", descriptions.join(", ")))
}

/// Lets the clocks jump for the duration `time`.
pub(super) async fn strobe(
    scene: &mut Scene<'_>,
    strobes: &[Strobe],
    time: Duration,
) -> Result<(), ClusterError> {
    let until = Instant::now() + time;
    while Instant::now() < until {
        for Strobe { at, reach_ms } in strobes {
            scene.cluster.nodes[*at].move_clock(scene.random.i64(-reach_ms..=*reach_ms))?;
        }
        scene.recorder.clocks(&scene.cluster.clock_offsets());
        sleep(STROBE).await;
    }
    Ok(())
}
