//! A rolling upgrade: nodes of an earlier version are replaced by the program that is tested, one after
//! another.

use quoit_client::Client;

use crate::cluster::{Cluster, ClusterError};
use crate::recorder::Recorder;

/// Upgrades every node, and waits after each until the cluster has recovered. In between it checks that
/// members can change exactly if all nodes know such changes. A second call is a rolling restart.
pub(super) async fn upgrade_in_turn(
    cluster: &mut Cluster,
    client: &Client,
    recorder: &Recorder,
) -> Result<String, ClusterError> {
    for at in 0..cluster.nodes.len() {
        let description = format!("{} is upgraded", cluster.nodes[at].id());
        recorder.nemesis("start", &description, &description);
        cluster.upgrade(at).await?;
        cluster.wait_until_recovered(client).await?;
        cluster.check_change_of_members(&cluster.nodes_with_fixed_members().await).await?;
    }
    Ok("all were upgraded, one after another".to_owned())
}
