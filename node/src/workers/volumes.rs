//! The weekly pass over a table of volumes. It deletes the dead pieces that killed servers and interrupted commands have left.

use std::time::Duration;

use quoit_client::objects::{Chore, Counts};
use quoit_client::rules::Retries;
use quoit_client::{Client, Table, VnodeIndex};
use quoit_gateway::Gateway;
use tokio::time::sleep;

use super::LOOK_PAUSE;
use super::problems::Problems;

const PASS_MS: u64 = 7 * 86_400_000;

/// Never ends. Each virtual node has its time in the week, so another node continues the pass without any stored progress.
pub(super) async fn run(
    client: &Client,
    table: &Table,
    gateway: &Gateway,
    counts: &Counts,
    problems: &Problems,
) {
    let (volumes, vnodes) =
        (quoit_nbd::volumes_of(client, table), u64::from(client.record().vnodes.get()));
    let (step_ms, now_ms) = (PASS_MS / vnodes, || gateway.host().corrected_clock().0);
    let report = problems
        .report(format!("some dead pieces of the volumes in {} are not deleted", table.name()));
    let cluster = table.cluster();
    let mut retries = Retries::default();
    let volumes = &volumes;
    let collect = |vnode| async move {
        let pieces = volumes.collect_vnode(vnode).await.map_err(|error| error.to_string());
        pieces.map(|pieces| counts.add(Chore::Piece, pieces))
    };
    for step in now_ms() / step_ms + 1.. {
        // After a leap of the clock, the pass neither stops nor races.
        let due_ms = cluster.elapsed_ms()
            + (step * step_ms).saturating_sub(now_ms()).clamp(step_ms / 8, step_ms);
        while let left_ms @ 1.. = due_ms.saturating_sub(cluster.elapsed_ms()) {
            report.note(&retries.outcome());
            match retries.due(cluster.elapsed_ms()) {
                Some(vnode) => retries.note(vnode, collect(vnode).await, cluster.elapsed_ms()),
                None => sleep(LOOK_PAUSE.min(Duration::from_millis(left_ms))).await,
            }
        }
        let vnode = VnodeIndex((step % vnodes) as u32);
        retries.note(vnode, collect(vnode).await, cluster.elapsed_ms());
    }
}
