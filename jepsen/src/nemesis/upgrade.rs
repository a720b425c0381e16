//! A rolling upgrade: nodes of the previous release are replaced by the program that is tested, one after
//! another.

use super::Scene;
use crate::cluster::ClusterError;

/// How long each mixture of old and new nodes serves, in milliseconds.
const MIXED_MS: std::ops::Range<u64> = 8_000..16_000;

/// Upgrades every node, and waits after each until the cluster has recovered. In between it checks that
/// members can change. A second call is a rolling restart.
pub(super) async fn upgrade_in_turn(scene: &mut Scene<'_>) -> Result<String, ClusterError> {
    for at in 0..scene.cluster.nodes.len() {
        if scene.cluster.has_old_node() {
            scene.sleep(MIXED_MS).await;
        }
        let description = format!("{} is upgraded", scene.cluster.nodes[at].id());
        scene.recorder.fault_begins(&description);
        scene.cluster.upgrade(at).await?;
        scene.cluster.wait_until_recovered(scene.client).await?;
        scene.cluster.check_change_of_members().await?;
    }
    Ok("all were upgraded, one after another".to_owned())
}
