//! Members that join, leave, die and are replaced, while nodes are killed, stand still, are cut off or lose
//! their disks.

use std::time::Duration;

use fastrand::Rng;
use tokio::time::{Instant, sleep};

use super::selection::names;
use super::{Scene, partition, process};
use crate::cluster::{Cluster, ClusterError, MEMBERS_MIN, Standing};

/// Time from the start of a plan to the fault, in milliseconds. The moves of a small cluster take a few
/// seconds.
const BEFORE_FAULT_MS: std::ops::Range<u64> = 0..5_000;
/// Time from the fault to the end of a plan that is cancelled, in milliseconds.
const BEFORE_CANCEL_MS: std::ops::Range<u64> = 0..2_000;
/// Interval between two kills while the cluster grows and shrinks.
const KILL_INTERVAL: Duration = Duration::from_secs(10);
/// How long such a node is down.
const KILLED: Duration = Duration::from_secs(1);
/// Deadline for a plan with such kills. After it the plan must end without them.
const KILLS_TIMEOUT: Duration = Duration::from_secs(300);
/// Pause between two questions whether the plan has ended.
const POLL: Duration = Duration::from_millis(500);

/// A change of one member, and the hosts of the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Join(usize),
    Leave(usize),
    /// The second node takes the place of the first one, which runs.
    Replace(usize, usize),
    /// The node dies for good, and is removed.
    Remove(usize),
    /// The first node dies for good, and the second one takes its place.
    ReplaceDead(usize, usize),
}

impl Change {
    /// Draws a change that leaves enough members. `None` if there is none, because all hosts are needed.
    /// `may_lose_nodes`: whether a node may die for good.
    fn draw(
        members: &[usize],
        free: &[usize],
        may_lose_nodes: bool,
        random: &mut Rng,
    ) -> Option<Self> {
        let any = members[random.usize(..members.len())];
        let mut changes = Vec::new();
        if !free.is_empty() {
            let new = free[random.usize(..free.len())];
            changes.extend([Self::Join(new), Self::Replace(any, new)]);
            changes.extend(may_lose_nodes.then_some(Self::ReplaceDead(any, new)));
        }
        if members.len() > usize::from(MEMBERS_MIN) {
            changes.push(Self::Leave(any));
            changes.extend(may_lose_nodes.then_some(Self::Remove(any)));
        }
        (!changes.is_empty()).then(|| changes[random.usize(..changes.len())])
    }

    /// Stages the change with the commands of an operator, and returns its description.
    async fn stage(self, cluster: &mut Cluster) -> Result<String, ClusterError> {
        Ok(match self {
            Self::Join(new) => {
                cluster.invite(new).await?;
                format!("{} joins", cluster.nodes[new].id())
            }
            Self::Leave(old) => {
                cluster.let_leave(&[old]).await?;
                format!("{} leaves", cluster.nodes[old].id())
            }
            Self::Replace(old, new) => {
                cluster.invite(new).await?;
                cluster.replace(old, new).await?;
                format!("{} replaces {}", cluster.nodes[new].id(), cluster.nodes[old].id())
            }
            Self::Remove(old) => {
                cluster.lose(old).await;
                cluster.remove(&[old]).await?;
                format!("{} is dead and removed", cluster.nodes[old].id())
            }
            Self::ReplaceDead(old, new) => {
                cluster.lose(old).await;
                cluster.invite(new).await?;
                cluster.replace(old, new).await?;
                let (new, old) = (cluster.nodes[new].id(), cluster.nodes[old].id());
                format!("{new} replaces {old}, which is dead")
            }
        })
    }

    /// Whether a node has died for good.
    fn has_lost_node(self) -> bool {
        matches!(self, Self::Remove(_) | Self::ReplaceDead(..))
    }
}

/// All nodes of a datacenter are lost for good and removed. When that has ended, new nodes join there.
pub(super) async fn burn_datacenter(
    scene: &mut Scene<'_>,
    datacenter: usize,
) -> Result<String, ClusterError> {
    let hosts = scene.cluster.nodes_in(datacenter);
    let description = format!("all nodes on the hosts {} are lost", names(&hosts));
    scene.recorder.fault_begins(&description);
    for at in &hosts {
        scene.cluster.lose(*at).await;
    }
    scene.cluster.remove(&hosts).await?;
    scene.cluster.apply().await?;
    scene.cluster.finish_changes(scene.client).await?;
    for at in &hosts {
        scene.cluster.invite(*at).await?;
    }
    scene.cluster.apply().await?;
    scene.cluster.finish_changes(scene.client).await?;
    Ok(format!("{description}, and new ones have joined"))
}

/// Changes the members, and causes a fault while data moves. Some plans are cancelled then; the others
/// continue when the fault is healed.
///
/// `may_lose_nodes`: whether acknowledged writes survive the loss of a node. A second node never loses its
/// data before the cluster has recovered from the first loss.
pub(super) async fn change(
    scene: &mut Scene<'_>,
    may_lose_nodes: bool,
) -> Result<String, ClusterError> {
    let members = scene.cluster.nodes_with(Standing::Member);
    let free = scene.cluster.nodes_with(Standing::Outside);
    let Some(change) = Change::draw(&members, &free, may_lose_nodes, scene.random) else {
        let any = members[scene.random.usize(..members.len())];
        return Ok(process::kill(scene.cluster, &[any]).await);
    };
    let mut description = change.stage(scene.cluster).await?;
    scene.cluster.apply().await?;
    scene.recorder.fault_begins(&description);
    scene.sleep(BEFORE_FAULT_MS).await;
    let inside = scene.cluster.inside();
    let any = inside[scene.random.usize(..inside.len())];
    let fault = match scene.random.u8(..8) {
        0 | 1 => process::pause(scene.cluster, any),
        2 | 3 => {
            partition::apply(scene.cluster, partition::one(scene.cluster.nodes.len(), any)).await?
        }
        4 => process::kill(scene.cluster, &inside).await,
        5 if may_lose_nodes && !change.has_lost_node() => {
            process::lose_disk(scene.cluster, any).await?
        }
        _ => process::kill(scene.cluster, &[any]).await,
    };
    description = format!("{description}, {fault}");
    if scene.random.u8(..4) == 0 {
        scene.recorder.nemesis("cancel", &description, &description);
        scene.sleep(BEFORE_CANCEL_MS).await;
        if scene.cluster.cancel().await {
            description.push_str(", and the plan is cancelled");
        }
    }
    Ok(description)
}

/// Lets nodes join on all free hosts, and then as many members leave that [`MEMBERS_MIN`] stay. Meanwhile
/// nodes are killed one after another.
pub(super) async fn grow_and_shrink(scene: &mut Scene<'_>) -> Result<String, ClusterError> {
    let before = scene.cluster.nodes_with(Standing::Member).len();
    for new in scene.cluster.nodes_with(Standing::Outside) {
        scene.cluster.invite(new).await?;
    }
    let mut members = scene.cluster.nodes_with(Standing::Member);
    let most = members.len();
    let growth = format!("from {before} to {most} members");
    move_and_kill(scene, &growth).await?;
    scene.random.shuffle(&mut members);
    let leaving = members.split_off(members.len().min(MEMBERS_MIN.into()));
    for old in leaving {
        scene.cluster.let_leave(&[old]).await?;
    }
    let shrinkage = format!("from {most} to {} members", members.len());
    move_and_kill(scene, &shrinkage).await?;
    Ok(format!("{growth}, and {shrinkage}"))
}

/// Starts the plan for the staged changes, and kills a node every [`KILL_INTERVAL`] until the plan has
/// ended.
async fn move_and_kill(scene: &mut Scene<'_>, description: &str) -> Result<(), ClusterError> {
    scene.cluster.apply().await?;
    scene.recorder.fault_begins(description);
    let began = Instant::now();
    let mut next_kill = began + KILL_INTERVAL;
    while began.elapsed() < KILLS_TIMEOUT && scene.cluster.is_changing(scene.client).await {
        if Instant::now() >= next_kill {
            let inside = scene.cluster.inside();
            let any = inside[scene.random.usize(..inside.len())];
            let killed = process::kill(scene.cluster, &[any]).await;
            scene.recorder.nemesis("kill", &killed, description);
            sleep(KILLED).await;
            scene.cluster.start(any)?;
            next_kill = Instant::now() + KILL_INTERVAL - KILLED;
        }
        sleep(POLL).await;
    }
    scene.cluster.finish_changes(scene.client).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_change_leaves_fewer_members_than_the_tables_need() {
        let mut random = Rng::with_seed(1);
        let mut draw = |members: &[usize], free: &[usize]| {
            let changes = (0..100).map(|_| Change::draw(members, free, true, &mut random));
            changes.collect::<Vec<_>>()
        };
        assert!(draw(&[0, 1, 2], &[]).iter().all(Option::is_none));
        let shrinks =
            |change: &Option<Change>| matches!(change, Some(Change::Leave(_) | Change::Remove(_)));
        assert!(!draw(&[0, 1, 2], &[3, 4]).iter().any(shrinks));
        assert!(draw(&[0, 1, 2, 3], &[]).iter().all(shrinks));
    }

    #[test]
    fn no_node_dies_for_good_if_that_would_lose_writes() {
        let mut random = Rng::with_seed(1);
        let mut loses = |may_lose_nodes| {
            (0..100)
                .filter_map(|_| Change::draw(&[0, 1, 2, 3], &[4], may_lose_nodes, &mut random))
                .any(Change::has_lost_node)
        };
        assert!(!loses(false));
        assert!(loses(true));
    }
}
