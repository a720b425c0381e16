//! The weekly pass over a table of volumes. It deletes the dead pieces that killed servers and interrupted commands have left.

use std::time::Duration;

use quoit_client::objects::{Chore, Counts};
use quoit_client::{Client, Table, VnodeIndex};
use quoit_gateway::Gateway;
use tokio::time::sleep;

use super::LOG_TARGET;

const PASS_MS: u64 = 7 * 86_400_000;

/// Never ends. Each virtual node has its time in the week, so another node continues the pass without any stored progress.
pub(super) async fn run(client: &Client, table: &Table, gateway: &Gateway, counts: &Counts) {
    let (volumes, vnodes) =
        (quoit_nbd::volumes_of(client, table), u64::from(client.record().vnodes.get()));
    let (step_ms, now_ms) = (PASS_MS / vnodes, || gateway.host().corrected_clock().0);
    for step in now_ms() / step_ms + 1.. {
        // After a leap of the clock, the pass neither stops nor races.
        sleep(Duration::from_millis(
            (step * step_ms).saturating_sub(now_ms()).clamp(step_ms / 8, step_ms),
        ))
        .await;
        match volumes.collect_vnode(VnodeIndex((step % vnodes) as u32)).await {
            Ok(pieces) => counts.add(Chore::Piece, pieces),
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, table = table.name(), %error, "dead pieces stay until the next pass")
            }
        }
    }
}
