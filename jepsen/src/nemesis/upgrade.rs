//! A rolling upgrade: nodes of an earlier version are replaced by the program that is tested, one after
//! another.

use super::Scene;
use crate::checker::{AVAILABLE, UNANSWERED};
use crate::cluster::ClusterError;

/// How long each mixture of old and new nodes serves, in milliseconds.
const MIXED_MS: std::ops::Range<u64> = 8_000..16_000;

/// Upgrades every node, and waits after each until the cluster has recovered. In between it checks that
/// members can change exactly if all nodes know such changes. A second call is a rolling restart.
///
/// `transacted` is the table of a workload with transactions, for which the same is checked.
pub(super) async fn upgrade_in_turn(
    scene: &mut Scene<'_>,
    transacted: Option<&str>,
) -> Result<String, ClusterError> {
    for at in 0..scene.cluster.nodes.len() {
        if scene.cluster.has_old_node() {
            scene.sleep(MIXED_MS).await;
        }
        let description = format!("{} is upgraded", scene.cluster.nodes[at].id());
        scene.recorder.fault_begins(&description);
        let is_abrupt = scene.cluster.stops_shards_early(at, scene.client).await;
        let mark = |text| is_abrupt.then(|| scene.recorder.nemesis(UNANSWERED, text, &description));
        mark("an old node with several shards stops");
        scene.cluster.upgrade(at).await?;
        mark("it has stopped");
        scene.cluster.wait_until_recovered(scene.client).await?;
        let old = scene.cluster.nodes_with_fixed_members().await;
        scene.cluster.check_change_of_members(&old).await?;
        if let Some(table) = transacted {
            scene.cluster.check_transaction(scene.client, table).await?;
        }
    }
    if transacted.is_some() {
        scene.recorder.nemesis(AVAILABLE, "no request may fail", "all nodes are upgraded");
    }
    Ok("all were upgraded, one after another".to_owned())
}
