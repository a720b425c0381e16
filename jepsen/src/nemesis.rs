//! The nemesis: draws faults from a seed, causes them one after another and heals each, until the time
//! of the test is over.

mod addresses;
mod age;
mod catalog;
mod clock;
mod datacenters;
mod directories;
pub(crate) mod disk;
mod hang;
mod members;
mod packets;
mod partition;
mod power;
mod process;
mod renaming;
mod replication;
mod scene;
mod selection;
mod sequence;
mod slow_join;
pub(crate) mod split;
mod upgrade;

use std::path::PathBuf;
use std::time::Duration;

use quoit_client::{Level, Table};
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::{Cluster, ClusterError, DIRECTORIES, DiskFaults, LOSS_PERCENT_MAX};
use crate::recorder::Recorder;
use crate::relay::Counts;

use self::catalog::Fault;
pub(crate) use self::catalog::Nemesis;
pub(crate) use self::replication::HIGH as REPLICATION_HIGH;
pub(crate) use self::scene::Scene;
use self::selection::{names, shuffled, some_of};
use self::sequence::Loss;

/// Time without a fault between two faults, in milliseconds.
const GAP_MS: std::ops::Range<u64> = 2_000..4_000;
/// Duration of a fault, in milliseconds.
const HOLD_MS: std::ops::Range<u64> = 4_000..9_000;
/// Duration of a last-copy fault, in milliseconds. It is longer than others because a bug only shows
/// after the restarted nodes have collected data from the reachable replicas.
const HOLD_LONG_MS: std::ops::Range<u64> = 11_000..15_000;
/// Duration of a fault after which all nodes run again already, in milliseconds.
const HOLD_SHORT_MS: std::ops::Range<u64> = 1_000..3_000;
/// Minimum age of a disk copy when it is restored. A node may not recognise a copy as older if it is
/// restored within ten seconds, and the product does not promise that it does (`node/docs/guarantees.md`).
const COPY_AGE_MIN: Duration = Duration::from_secs(20);
/// Time that nodes and clients get to notice that other nodes are lost, or that a disk hangs. Requests may fail
/// meanwhile.
const NOTICE: Duration = Duration::from_secs(12);

/// The faults of a test, and what its workload allows.
#[derive(Debug)]
pub(crate) struct Course {
    pub(crate) nemesis: Nemesis,
    /// The name of the workload's table.
    pub(crate) table: &'static str,
    /// Whether acknowledged writes survive the loss of one node.
    pub(crate) survives_loss: bool,
    /// The level of all requests.
    pub(crate) level: Level,
}

/// What the nemesis remembers from one fault to the next.
#[derive(Debug)]
struct State {
    course: Course,
    /// The only node whose disk is ever damaged or replaced by an older copy. A second one could hold
    /// the only other copy of an acknowledged write.
    victim: usize,
    /// A copy of the victim's disk that has not been restored yet, and when it was made.
    copy: Option<(PathBuf, Instant)>,
    /// Clocks to change again and again while the current fault lasts.
    strobes: Vec<clock::Strobe>,
    /// Whether the N of the workload's table was raised.
    is_replication_high: bool,
    /// The table that shows when requests succeed at new addresses; `None` if addresses cannot change.
    probe: Option<Table>,
}

/// Causes and heals faults until `until`. No fault is active when this returns `Ok`. A sequence that has
/// begun is played to its end.
///
/// # Errors
/// [`ClusterError`] if a fault cannot be caused, or the cluster does not recover from one.
pub(crate) async fn run(
    scene: &mut Scene<'_>,
    course: Course,
    until: Instant,
) -> Result<(), ClusterError> {
    let nemesis = course.nemesis;
    let mut relayed = Counts::default();
    let victim = scene.random.usize(..scene.cluster.nodes.len());
    let probe = match scene.cluster.network.has_names() {
        true => Some(addresses::prepare(scene.cluster, scene.client).await?),
        false => None,
    };
    let mut state = State {
        course,
        victim,
        copy: None,
        strobes: Vec::new(),
        is_replication_high: false,
        probe,
    };
    if nemesis.changes_members() {
        scene.cluster.revoke_a_client().await?;
    }
    loop {
        let gap = Duration::from_millis(scene.random.u64(GAP_MS));
        sleep_until((Instant::now() + gap).min(until)).await;
        if Instant::now() >= until {
            return Ok(());
        }
        let faults = nemesis.draw(scene.random);
        let mut descriptions = Vec::new();
        for fault in &faults {
            descriptions.push(begin(scene, *fault, &mut state).await?);
        }
        if faults.is_empty() {
            continue;
        }
        let description = descriptions.join(" and ");
        scene.recorder.fault_begins(&description);
        scene.recorder.clocks(&scene.cluster.clock_offsets());
        hold(scene, &mut state, &faults).await?;
        scene.recorder.nemesis("stop", &description, "healed, recovering");
        // After a failed sync a file may look written although its bytes never reached the disk. Only a
        // power cut shows that.
        if let Some(description) = power::end_failures(scene.cluster, scene.random).await {
            scene.recorder.nemesis("cut", &description, "healed, recovering");
        }
        heal_all(scene.cluster).await?;
        if nemesis.changes_members() {
            scene.cluster.finish_changes(scene.client).await?;
        }
        record_changes(scene.cluster, &mut relayed, scene.recorder);
        if faults.iter().any(|fault| fault.must_be_recovered()) {
            scene.cluster.wait_until_recovered(scene.client).await?;
        }
        if nemesis.changes_members() {
            scene.cluster.check_revocation().await?;
        }
        scene.recorder.nemesis("recovered", "", "");
    }
}

/// Cuts a datacenter off from all others, until the network is healed. Returns a description.
pub(crate) async fn cut_datacenter(
    cluster: &Cluster,
    datacenter: usize,
) -> Result<String, ClusterError> {
    partition::apply(cluster, partition::datacenter(&cluster.places(), datacenter)).await
}

/// Waits for the duration of the faults.
async fn hold(
    scene: &mut Scene<'_>,
    state: &mut State,
    faults: &[Fault],
) -> Result<(), ClusterError> {
    let hold = match faults {
        [Fault::LastCopyWiped | Fault::LastCopyDamaged] => HOLD_LONG_MS,
        [
            Fault::Blink
            | Fault::MoveOne
            | Fault::MoveAll
            | Fault::ChangeReplication
            | Fault::Rename
            | Fault::Split
            | Fault::GrowAndShrink
            | Fault::BurnDatacenter
            | Fault::HangDisk
            | Fault::SlowJoin
            | Fault::FailDirectory
            | Fault::FailDirectoryAndCut
            | Fault::Upgrade,
        ] => HOLD_SHORT_MS,
        _ => HOLD_MS,
    };
    let time = Duration::from_millis(scene.random.u64(hold));
    match std::mem::take(&mut state.strobes).as_slice() {
        [] => sleep(time).await,
        strobes => clock::strobe(scene, strobes, time).await?,
    }
    Ok(())
}

/// Records the clocks' offsets and the relay's counts of disturbed packets, if they have changed.
fn record_changes(cluster: &Cluster, known: &mut Counts, recorder: &Recorder) {
    recorder.clocks(&cluster.clock_offsets());
    let relayed = cluster.network.relayed().unwrap_or_default();
    if known.disturbed() != relayed.disturbed() {
        recorder.nemesis("packets", &relayed.to_string(), "recovering");
    }
    *known = relayed;
}

/// Causes a fault and returns its description.
async fn begin(
    scene: &mut Scene<'_>,
    fault: Fault,
    state: &mut State,
) -> Result<String, ClusterError> {
    let Course { table, survives_loss, level, .. } = state.course;
    let Scene { cluster, random, .. } = scene;
    let count = cluster.nodes.len();
    let one = random.usize(..count);
    Ok(match fault {
        Fault::PartitionOne => partition::apply(cluster, partition::one(count, one)).await?,
        Fault::PartitionHalves => {
            partition::apply(cluster, partition::halves(&shuffled(count, random))).await?
        }
        Fault::PartitionRing => {
            partition::apply(cluster, partition::ring(&shuffled(count, random))).await?
        }
        Fault::PartitionBridge => {
            partition::apply(cluster, partition::bridge(&shuffled(count, random))).await?
        }
        Fault::PartitionOneWay => {
            partition::apply(cluster, partition::one_way(&shuffled(count, random))).await?
        }
        Fault::CutDatacenter => {
            cut_datacenter(cluster, random.usize(cluster.datacenters.all())).await?
        }
        Fault::Loss => {
            let percent = random.u8(5..LOSS_PERCENT_MAX);
            let some = some_of(count, random);
            for at in &some {
                cluster.network.lose(*at, percent).await?;
            }
            format!("{} lose {percent} %", names(&some))
        }
        Fault::Delay => disturb(cluster, packets::slow(count, random)),
        Fault::Reorder => disturb(cluster, packets::out_of_order(count, random)),
        Fault::Duplicate => disturb(cluster, packets::doubled(count, random)),
        Fault::DamagePackets => disturb(cluster, packets::damaged(count, random)),
        Fault::KillOne => process::kill(cluster, &[one]).await,
        Fault::KillSome => {
            let some = some_of(count, random);
            process::kill(cluster, &some).await
        }
        Fault::KillAll => process::kill(cluster, &(0..count).collect::<Vec<_>>()).await,
        Fault::Pause => process::pause(cluster, one),
        Fault::Rolling => process::restart_in_turn(scene).await?,
        Fault::MoveOne | Fault::MoveAll => match &state.probe {
            Some(probe) => {
                addresses::restart_elsewhere(scene, probe, fault == Fault::MoveAll).await?
            }
            None => process::kill(cluster, &[one]).await,
        },
        Fault::ChangeReplication => {
            let is_high = &mut state.is_replication_high;
            replication::change(scene, table, is_high).await?
        }
        Fault::Rename => renaming::there_and_back(scene, table).await?,
        Fault::Split => split::double(scene).await?,
        Fault::Clock => clock::set(cluster, random).await?,
        Fault::ClockJump => clock::jump(cluster, random)?,
        Fault::ClockStrobe => {
            let (strobes, description) = clock::strobes(count, random);
            state.strobes = strobes;
            description
        }
        Fault::DiskFull => {
            let bytes = disk::fill(&cluster.nodes[one].data())?;
            format!("the disk of {} is full ({bytes} bytes)", names(&[one]))
        }
        Fault::Wipe => process::lose_disk(cluster, one).await?,
        Fault::Restore => restore(scene, state).await?,
        Fault::Corrupt => {
            cluster.nodes[state.victim].kill().await;
            cluster.nodes[state.victim].was_damaged = true;
            let what = disk::damage(&cluster.nodes[state.victim].data(), random)?;
            cluster.start(state.victim)?;
            format!("{}: {what}", names(&[state.victim]))
        }
        Fault::SlowSync => power::slow_syncs(cluster, random),
        Fault::FailSync => power::fail_syncs(cluster, random),
        Fault::FailDisk => power::fail_calls(cluster, one, random),
        Fault::CutOne => power::cut(scene, &[one]).await?,
        Fault::CutSome => {
            let some = some_of(count, random);
            power::cut(scene, &some).await?
        }
        Fault::CutAll => power::cut(scene, &(0..count).collect::<Vec<_>>()).await?,
        Fault::Blink => power::blink(scene, one).await?,
        Fault::LastCopyWiped => sequence::last_copy(scene, one, Loss::Wiped).await?,
        Fault::LastCopyDamaged => sequence::last_copy(scene, state.victim, Loss::Damaged).await?,
        Fault::FrozenHints => sequence::frozen_hints(scene).await?,
        Fault::ChangeMembers => members::change(scene, survives_loss).await?,
        Fault::GrowAndShrink => members::grow_and_shrink(scene).await?,
        Fault::BurnDatacenter => {
            let datacenter = random.usize(cluster.datacenters.all());
            members::burn_datacenter(scene, datacenter).await?
        }
        Fault::JoinDatacenter => datacenters::join(scene).await?,
        Fault::LoseDatacenter => datacenters::lose(scene, level).await?,
        Fault::HangDisk => hang::hang(scene, one, level).await?,
        Fault::SlowJoin => slow_join::join(scene).await?,
        Fault::FailDirectory | Fault::FailDirectoryAndCut => {
            let story = directories::Story {
                at: one,
                disk: random.u8(..DIRECTORIES).into(),
                cuts_power: fault == Fault::FailDirectoryAndCut,
                replaces: survives_loss && random.bool(),
                level,
            };
            story.play(scene).await?
        }
        Fault::Upgrade => upgrade::upgrade_in_turn(scene).await?,
        Fault::Leap => age::leap(scene, state.victim).await?,
    })
}

/// Copies the victim's disk at the first call and restores that copy at the next.
async fn restore(scene: &mut Scene<'_>, state: &mut State) -> Result<String, ClusterError> {
    let at = state.victim;
    let Some((copy, made)) = state.copy.take() else {
        let copy = process::copy_disk(scene, at).await?;
        state.copy = Some((copy, Instant::now()));
        return Ok(format!("{} was copied while it was stopped", names(&[at])));
    };
    sleep_until(made + COPY_AGE_MIN).await;
    process::restore_disk(scene.cluster, at, &copy).await?;
    let age = made.elapsed().as_secs();
    Ok(format!("{} has its disk of {age} s ago", names(&[at])))
}

/// Heals every fault: the network, the disks and the clocks. Starts all nodes that are down, and does
/// not wait until they are ready.
pub(crate) async fn heal_all(cluster: &mut Cluster) -> Result<(), ClusterError> {
    cluster.network.heal().await?;
    for at in cluster.inside() {
        let was_full = disk::free(&cluster.nodes[at].data())?;
        let node = &mut cluster.nodes[at];
        node.disks().iter().for_each(|disk| disk.set_faults(DiskFaults::default()));
        let has_failed = node.take_failed();
        node.move_clock(0)?;
        // Restart the node if its clock was set at its start, and if its disk was full or failed: a node
        // that could not write its log asks for a restart.
        if std::mem::take(&mut node.clock_offset_ms) != 0 || was_full || has_failed {
            node.kill().await;
        }
    }
    cluster.start_all()
}

/// Applies a disturbance to its links and returns its description.
fn disturb(cluster: &Cluster, disturbance: packets::Disturbance) -> String {
    for (from, to) in disturbance.directions {
        cluster.network.disturb(from, to, &disturbance.conditions);
    }
    disturbance.description
}
