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
mod replication;
mod selection;
mod sequence;
pub(crate) mod split;
mod upgrade;

use std::path::PathBuf;
use std::time::Duration;

use fastrand::Rng;
use quoit_client::{Client, Level, Table};
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::{Cluster, ClusterError, DIRECTORIES, DiskFaults, LOSS_PERCENT_MAX};
use crate::recorder::Recorder;
use crate::relay::Counts;

use self::catalog::Fault;
pub(crate) use self::catalog::Nemesis;
pub(crate) use self::replication::HIGH as REPLICATION_HIGH;
use self::selection::{names, shuffled, some_of};
use self::sequence::Loss;
pub(crate) use self::split::SHARDS_MAX;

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
/// restored within ten seconds, and the product does not promise that it does (`node/docs/promises.md`).
const COPY_AGE_MIN: Duration = Duration::from_secs(20);
/// Time that nodes and clients get to notice that other nodes are lost, or that a disk hangs. Requests may fail
/// meanwhile.
const NOTICE: Duration = Duration::from_secs(12);

/// The faults of a test, and what its workload allows.
pub(crate) struct Course {
    pub(crate) nemesis: Nemesis,
    /// The name of the workload's table.
    pub(crate) table: &'static str,
    /// Whether acknowledged writes survive the loss of one node.
    pub(crate) survives_loss: bool,
    /// Whether the workload has transactions.
    pub(crate) has_transactions: bool,
    /// The level of all requests.
    pub(crate) level: Level,
}

/// What the nemesis remembers from one fault to the next.
#[derive(Debug)]
struct State {
    /// The only node whose disk is ever damaged or replaced by an older copy. A second one could hold
    /// the only other copy of an acknowledged write.
    victim: usize,
    /// A copy of the victim's disk that has not been restored yet, and when it was made.
    copy: Option<(PathBuf, Instant)>,
    /// Clocks to change again and again while the current fault lasts.
    strobes: Vec<clock::Strobe>,
    /// Whether acknowledged writes survive the loss of one node.
    survives_loss: bool,
    /// Whether the workload has transactions.
    has_transactions: bool,
    /// The level of all requests.
    level: Level,
    /// The name of the workload's table, and whether its N was raised.
    table: &'static str,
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
    Course { nemesis, table, survives_loss, has_transactions, level }: Course,
    cluster: &mut Cluster,
    client: &Client,
    until: Instant,
    recorder: &Recorder,
    random: &mut Rng,
) -> Result<(), ClusterError> {
    let mut relayed = Counts::default();
    let victim = random.usize(..cluster.nodes.len());
    let probe = match cluster.network.has_names() {
        true => Some(addresses::prepare(cluster, client).await?),
        false => None,
    };
    let mut state = State {
        victim,
        copy: None,
        strobes: Vec::new(),
        survives_loss,
        has_transactions,
        level,
        table,
        is_replication_high: false,
        probe,
    };
    if nemesis.changes_members() {
        cluster.revoke_a_client().await?;
    }
    loop {
        let gap = Duration::from_millis(random.u64(GAP_MS));
        sleep_until((Instant::now() + gap).min(until)).await;
        if Instant::now() >= until {
            return Ok(());
        }
        let faults = nemesis.draw(random);
        let mut descriptions = Vec::new();
        for fault in &faults {
            descriptions.push(begin(*fault, cluster, client, &mut state, recorder, random).await?);
        }
        if faults.is_empty() {
            continue;
        }
        recorder.nemesis("start", &descriptions.join(" and "), &descriptions.join(" and "));
        recorder.clocks(&cluster.clock_offsets());
        hold(cluster, &mut state, recorder, random, &faults).await?;
        recorder.nemesis("stop", &descriptions.join(" and "), "healed, recovering");
        // After a failed sync a file may look written although its bytes never reached the disk. Only a
        // power cut shows that.
        if let Some(description) = power::end_failures(cluster, random).await {
            recorder.nemesis("cut", &description, "healed, recovering");
        }
        heal_all(cluster).await?;
        if nemesis.changes_members() {
            cluster.finish_changes(client).await?;
        }
        record_changes(cluster, &mut relayed, recorder);
        if faults.iter().any(|fault| fault.must_be_recovered()) {
            cluster.wait_until_recovered(client).await?;
        }
        if nemesis.changes_members() {
            cluster.check_revocation().await?;
        }
        recorder.nemesis("recovered", "", "");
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
    cluster: &mut Cluster,
    state: &mut State,
    recorder: &Recorder,
    random: &mut Rng,
    faults: &[Fault],
) -> Result<(), ClusterError> {
    let hold = match faults {
        [Fault::LastCopyWiped | Fault::LastCopyDamaged] => HOLD_LONG_MS,
        [
            Fault::Blink
            | Fault::MoveOne
            | Fault::MoveAll
            | Fault::ChangeReplication
            | Fault::Split
            | Fault::GrowAndShrink
            | Fault::BurnDatacenter
            | Fault::HangDisk
            | Fault::FailDirectory
            | Fault::FailDirectoryAndCut
            | Fault::Upgrade,
        ] => HOLD_SHORT_MS,
        _ => HOLD_MS,
    };
    let time = Duration::from_millis(random.u64(hold));
    match std::mem::take(&mut state.strobes).as_slice() {
        [] => sleep(time).await,
        strobes => clock::strobe(strobes, time, cluster, recorder, random).await?,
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
    fault: Fault,
    cluster: &mut Cluster,
    client: &Client,
    state: &mut State,
    recorder: &Recorder,
    random: &mut Rng,
) -> Result<String, ClusterError> {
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
        Fault::Rolling => process::restart_in_turn(cluster, recorder, random).await?,
        Fault::MoveOne | Fault::MoveAll => match &state.probe {
            Some(probe) => {
                addresses::restart_elsewhere(
                    cluster,
                    probe,
                    fault == Fault::MoveAll,
                    recorder,
                    random,
                )
                .await?
            }
            None => process::kill(cluster, &[one]).await,
        },
        Fault::ChangeReplication => {
            let is_high = &mut state.is_replication_high;
            replication::change(cluster, client, state.table, is_high, recorder, random).await?
        }
        Fault::Split => split::double(cluster, client, recorder, random).await?,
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
        Fault::Restore => restore(cluster, client, state).await?,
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
        Fault::CutOne => power::cut(cluster, &[one], recorder, random).await?,
        Fault::CutSome => {
            let some = some_of(count, random);
            power::cut(cluster, &some, recorder, random).await?
        }
        Fault::CutAll => {
            power::cut(cluster, &(0..count).collect::<Vec<_>>(), recorder, random).await?
        }
        Fault::Blink => power::blink(cluster, one, recorder, random).await?,
        Fault::LastCopyWiped => {
            sequence::last_copy(cluster, one, Loss::Wiped, recorder, random).await?
        }
        Fault::LastCopyDamaged => {
            sequence::last_copy(cluster, state.victim, Loss::Damaged, recorder, random).await?
        }
        Fault::FrozenHints => sequence::frozen_hints(cluster, recorder, random).await?,
        Fault::ChangeMembers => {
            members::change(cluster, state.survives_loss, recorder, random).await?
        }
        Fault::GrowAndShrink => members::grow_and_shrink(cluster, client, recorder, random).await?,
        Fault::BurnDatacenter => {
            let datacenter = random.usize(cluster.datacenters.all());
            members::burn_datacenter(cluster, client, datacenter, recorder).await?
        }
        Fault::JoinDatacenter => datacenters::join(cluster, client, recorder, random).await?,
        Fault::LoseDatacenter => datacenters::lose(cluster, client, state.level, recorder).await?,
        Fault::HangDisk => hang::hang(cluster, client, one, state.level, recorder, random).await?,
        Fault::FailDirectory | Fault::FailDirectoryAndCut => {
            let story = directories::Story {
                at: one,
                disk: random.u8(..DIRECTORIES).into(),
                cuts_power: fault == Fault::FailDirectoryAndCut,
                replaces: state.survives_loss && random.bool(),
                level: state.level,
            };
            story.play(cluster, client, recorder, random).await?
        }
        Fault::Upgrade => {
            let transacted = state.has_transactions.then_some(state.table);
            upgrade::upgrade_in_turn(cluster, client, transacted, recorder).await?
        }
        Fault::Leap => age::leap(cluster, client, state.victim, recorder, random).await?,
    })
}

/// Copies the victim's disk at the first call and restores that copy at the next.
async fn restore(
    cluster: &mut Cluster,
    client: &Client,
    state: &mut State,
) -> Result<String, ClusterError> {
    let at = state.victim;
    let data = cluster.nodes[at].data();
    let Some((copy, made)) = state.copy.take() else {
        let copy = cluster.nodes[at].directory.join("copy");
        cluster.nodes[at].kill().await;
        disk::wipe(&copy)?;
        disk::copy(&data, &copy)?;
        cluster.start(at)?;
        cluster.wait_until_recovered(client).await?;
        state.copy = Some((copy, Instant::now()));
        return Ok(format!("{} was copied while it was stopped", names(&[at])));
    };
    sleep_until(made + COPY_AGE_MIN).await;
    cluster.nodes[at].kill().await;
    disk::wipe(&data)?;
    disk::copy(&copy, &data)?;
    cluster.start(at)?;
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
