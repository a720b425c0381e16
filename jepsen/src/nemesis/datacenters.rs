//! A datacenter that joins, and one that is lost for good and removed, while clients in the others work.
//!
//! It is always the last datacenter. Both stories can be played again and again: each begins by undoing its previous
//! round, with a plan during which no request may fail either.

use std::time::Duration;

use quoit_client::{Level, NodeId};
use tokio::time::sleep;

use super::{NOTICE, Scene, process};
use crate::checker::{AVAILABLE, EXCUSED};
use crate::cluster::{Cluster, ClusterError, Standing};

/// N of the tables, in each datacenter.
const REPLICATION: usize = 3;
/// Time from the start of a plan to a kill, and from the kill to the next start of the node, in milliseconds.
const AROUND_KILL_MS: std::ops::Range<u64> = 500..3_000;
/// How long clients work before the operator removes a datacenter whose loss the nodes have noticed.
const BEFORE_REMOVAL: Duration = Duration::from_secs(4);

/// The last datacenter joins. If it is there already, it leaves first, and in half of these rounds a node is killed
/// while it joins again.
pub(super) async fn join(scene: &mut Scene<'_>) -> Result<String, ClusterError> {
    let (name, hosts) = last(scene.cluster);
    let has_joined = is_inside(scene.cluster, &hosts);
    if has_joined {
        scene.recorder.fault_begins(&format!("{name} leaves"));
        scene.cluster.let_leave(&hosts).await?;
        scene.cluster.apply().await?;
        scene.cluster.finish_changes(scene.client).await?;
    }
    begin_join(scene).await?;
    if has_joined && scene.random.bool() {
        scene.sleep(AROUND_KILL_MS).await;
        let inside = scene.cluster.inside();
        let any = inside[scene.random.usize(..inside.len())];
        scene.recorder.nemesis(EXCUSED, "requests to a node that is killed may fail", "");
        let killed = process::kill(scene.cluster, &[any]).await;
        scene.recorder.fault_begins(&format!("{name} joins, {killed}"));
        scene.sleep(AROUND_KILL_MS).await;
        scene.cluster.start(any)?;
        scene.cluster.wait_until_recovered(scene.client).await?;
        scene.recorder.nemesis(AVAILABLE, "no request may fail", "all nodes are up");
    }
    scene.cluster.finish_changes(scene.client).await?;
    Ok(format!("{name} has joined"))
}

/// All nodes of the last datacenter are lost for good, and removed. If the datacenter is gone already, new nodes join
/// there first. `level` is that of all requests.
pub(super) async fn lose(scene: &mut Scene<'_>, level: Level) -> Result<String, ClusterError> {
    let (name, hosts) = last(scene.cluster);
    if !is_inside(scene.cluster, &hosts) {
        begin_join(scene).await?;
        scene.cluster.finish_changes(scene.client).await?;
        scene.cluster.wait_until_recovered(scene.client).await?;
    }
    let lost: Vec<NodeId> = hosts.iter().map(|at| scene.cluster.nodes[*at].id()).collect();
    let voters = scene.cluster.voters(scene.client).await?;
    let can_decide = 2 * voters.iter().filter(|it| !lost.contains(it)).count() > voters.len();
    let sizes: Vec<usize> =
        scene.cluster.datacenters.all().map(|it| scene.cluster.nodes_in(it).len()).collect();

    scene.recorder.nemesis(EXCUSED, "requests may fail until the loss is noticed", "");
    scene.recorder.fault_begins(&format!("{name} is lost for good"));
    for at in &hosts {
        scene.cluster.lose(*at).await;
    }
    sleep(NOTICE).await;
    if is_served_without_last(level, &sizes) {
        scene.recorder.nemesis(AVAILABLE, "no request may fail", "the loss is noticed");
    }
    sleep(BEFORE_REMOVAL).await;
    scene.recorder.fault_begins(&format!("{name} is removed"));
    if can_decide {
        scene.cluster.remove(&hosts).await?;
    } else {
        scene.cluster.recover_without(&hosts).await?;
    }
    scene.cluster.apply().await?;
    scene.cluster.finish_changes(scene.client).await?;
    scene.recorder.nemesis(AVAILABLE, "no request may fail", "the removal has ended");
    Ok(format!("{name} was lost and removed"))
}

/// The name and the hosts of the last datacenter.
fn last(cluster: &Cluster) -> (String, Vec<usize>) {
    let datacenter = cluster.datacenters.all().end - 1;
    (cluster.datacenters.name(datacenter), cluster.nodes_in(datacenter))
}

fn is_inside(cluster: &Cluster, hosts: &[usize]) -> bool {
    hosts.iter().any(|at| cluster.nodes[*at].standing != Standing::Outside)
}

/// Starts new nodes on all hosts of the last datacenter, and one plan for all of them.
async fn begin_join(scene: &mut Scene<'_>) -> Result<(), ClusterError> {
    let (name, hosts) = last(scene.cluster);
    scene.recorder.fault_begins(&format!("{name} joins"));
    for at in hosts {
        scene.cluster.invite(at).await?;
    }
    scene.cluster.apply().await
}

/// Whether clients in the other datacenters reach this level while the last one is away. `sizes` has the number of
/// nodes in each datacenter.
fn is_served_without_last(level: Level, sizes: &[usize]) -> bool {
    let replicas = |sizes: &[usize]| sizes.iter().map(|size| REPLICATION.min(*size)).sum::<usize>();
    match level {
        Level::LocalQuorum => true,
        Level::Quorum => 2 * replicas(&sizes[..sizes.len() - 1]) > replicas(sizes),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_must_go_on_where_their_level_needs_no_lost_replica() {
        assert!(is_served_without_last(Level::Quorum, &[3, 3, 3]));
        assert!(is_served_without_last(Level::Quorum, &[3, 2]));
        assert!(!is_served_without_last(Level::Quorum, &[3, 3]));
        assert!(!is_served_without_last(Level::Quorum, &[4, 3]));
        assert!(is_served_without_last(Level::LocalQuorum, &[3, 3]));
        assert!(!is_served_without_last(Level::EachQuorum, &[3, 3, 3]));
    }
}
