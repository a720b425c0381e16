//! The faults of the story, and what the cluster must do after each.

use std::time::{Duration, SystemTime};

use fastrand::Rng;
use quoit_client::Client;
use tokio::time::{Instant, sleep};

use super::writers::Writers;
use crate::cluster::{Cluster, ClusterError, DISK_BYTES, SHARDS_MAX, file};
use crate::nemesis::{Scene, disk, split};
use crate::recorder::Recorder;
use crate::stories::archive::Archive;
use crate::stories::{COMMAND_TIMEOUT, PATIENCE, PAUSE, eventually, step, table, wrong};

/// Duration of a fault, in milliseconds.
const HOLD_MS: std::ops::Range<u64> = 2_000..12_000;
/// Pause between two listings of the backups, each of which reads all manifests.
const LISTING_PAUSE: Duration = Duration::from_secs(3);
/// Size of the values that fill the disks.
const BALLAST_BYTES: usize = 1 << 20;
/// Number of writes in a row that must fail before the disks count as full.
const REFUSALS: u32 = 5;
/// Size of a value that is written in order to be damaged.
const VICTIM_BYTES: usize = 100_000;

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    FlippedBits,
    FullDisk,
    Split,
    Flood,
    LastCopy,
}

pub(super) struct Faults<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) client: &'a Client,
    pub(super) archive: &'a Archive,
    pub(super) writers: &'a Writers,
    pub(super) recorder: &'a Recorder,
    pub(super) random: Rng,
}

impl Faults<'_> {
    /// Plays rounds of faults until the time is over, and then the two faults that occur once. Returns the first failure.
    pub(super) async fn play(&mut self, time: Duration) -> Result<(), ClusterError> {
        let began = Instant::now();
        let mut survived = Ok(());
        let mut splits = 0;
        while survived.is_ok() && began.elapsed() < time {
            let mut round = vec![Fault::Kill, Fault::FlippedBits, Fault::FullDisk];
            // Only a few splits are possible, so they are spread over the time.
            if began.elapsed() >= time * splits / SHARDS_MAX.ilog2() {
                round.push(Fault::Split);
                splits += 1;
            }
            self.random.shuffle(&mut round);
            for fault in round {
                survived = survived.and(self.cause(fault).await);
            }
        }
        survived.and(self.cause(Fault::Flood).await).and(self.cause(Fault::LastCopy).await)
    }

    async fn cause(&mut self, fault: Fault) -> Result<(), ClusterError> {
        let at = self.random.usize(..self.cluster.nodes.len());
        let node = self.cluster.nodes[at].id();
        let what = match fault {
            Fault::Kill => format!("{node} is killed"),
            Fault::FlippedBits => format!("bits flip in the files of {node}"),
            Fault::FullDisk => {
                format!("another program fills the disk of {node}, and {node} restarts")
            }
            Fault::Split => "nodes are killed after `quoit shards`".to_owned(),
            Fault::Flood => "clients fill all disks, and delete their values".to_owned(),
            Fault::LastCopy => "a bit flips in the only copy of a value".to_owned(),
        };
        self.recorder.fault_begins(&what);
        step(&what, async {
            match fault {
                Fault::Kill => self.kill(at).await?,
                Fault::FlippedBits => self.flip_bits(at).await?,
                Fault::FullDisk => self.fill_disk(at).await?,
                Fault::Split => {
                    let Self { cluster, client, recorder, random, .. } = self;
                    split::double(&mut Scene { cluster, client, recorder, random }).await?;
                }
                Fault::Flood => self.flood().await?,
                Fault::LastCopy => return self.damage_last_copy().await,
            }
            self.wait_for_backup().await
        })
        .await
    }

    async fn hold(&mut self) {
        sleep(Duration::from_millis(self.random.u64(HOLD_MS))).await;
    }

    /// Waits until the nodes have recovered, and all have a part in a new backup that is complete.
    async fn wait_for_backup(&mut self) -> Result<(), ClusterError> {
        self.cluster.wait_until_recovered(self.client).await?;
        let since = SystemTime::now();
        eventually(async || {
            sleep(LISTING_PAUSE).await;
            let backups = self.archive.complete_backups().await?;
            let is_made =
                backups.iter().any(|it| it.time > since && it.parts == self.cluster.nodes.len());
            is_made
                .then_some(())
                .ok_or_else(|| wrong("no new backup is complete with the parts of all nodes"))
        })
        .await
    }

    async fn kill(&mut self, at: usize) -> Result<(), ClusterError> {
        self.cluster.nodes[at].kill().await;
        self.hold().await;
        self.cluster.start(at)
    }

    /// Damages a new value, which only the next upload reads, and any other place in the tables of a running node.
    async fn flip_bits(&mut self, at: usize) -> Result<(), ClusterError> {
        let key = self.random.u32(..);
        let value =
            eventually(async || self.writers.write("latest", key, Some(VICTIM_BYTES)).await)
                .await?;
        self.damage_value(&[at], &value).await?;
        let place = disk::damage_table(&self.cluster.nodes[at].data(), &mut self.random)?;
        self.recorder.nemesis("damage", &place, &place);
        self.wait_for_backup().await?;
        // Damage that nothing has read would add up over the rounds, until a key has no copy left. Earlier releases lack the command.
        if self.cluster.operate(&["scrub", "run", "--help"], COMMAND_TIMEOUT).await.is_ok() {
            eventually(async || self.cluster.operate(&["scrub", "run", "--wait"], PATIENCE).await)
                .await?;
        }
        Ok(())
    }

    /// Flips a bit of a value on the first of these nodes that has it.
    async fn damage_value(&self, nodes: &[usize], value: &[u8]) -> Result<(), ClusterError> {
        eventually(async || {
            // A snapshot brings the value from memory into a file. If it fails, the value is not found.
            for command in
                [&["snapshot", "create", "flush"][..], &["snapshot", "delete", "flush", "--yes"]]
            {
                let _ = self.cluster.operate(command, COMMAND_TIMEOUT).await;
            }
            for at in nodes {
                if disk::damage_value(&self.cluster.nodes[*at].data(), value)? {
                    return Ok(());
                }
            }
            Err(wrong("no file has the value that is to be damaged"))
        })
        .await
    }

    async fn fill_disk(&mut self, at: usize) -> Result<(), ClusterError> {
        let data = self.cluster.nodes[at].data();
        disk::fill(&data)?;
        self.hold().await;
        self.cluster.nodes[at].kill().await;
        self.cluster.start(at)?;
        let started = eventually(async || {
            let status = self.client.status(self.cluster.nodes[at].id()).await.map_err(wrong)?;
            let has_started = status.state != "starting";
            has_started
                .then_some(())
                .ok_or_else(|| wrong(format!("the node does not start: {:?}", status.problems)))
        })
        .await;
        disk::free(&data)?;
        started
    }

    /// Writes until the cluster refuses, and deletes these values again. Their space must return, although a node restarts.
    async fn flood(&mut self) -> Result<(), ClusterError> {
        self.create_table("ballast", "3").await?;
        let before = self.least_free_bytes()?;
        // The other clients write meanwhile, and a part of each file may stay unused.
        let wanted = before * 2 / 3;
        let mut last = 0;
        let mut refusals = 0;
        // On a busy host, writes also fail while there is room.
        while refusals < REFUSALS || self.least_free_bytes()? >= wanted {
            if last as usize * BALLAST_BYTES > 2 * DISK_BYTES {
                return Err(wrong("the cluster acknowledges more than its disks can hold"));
            }
            if self.writers.write("ballast", last, Some(BALLAST_BYTES)).await.is_ok() {
                last += 1;
                refusals = 0;
            } else {
                refusals += 1;
                sleep(PAUSE).await;
            }
        }
        for key in 0..=last {
            eventually(async || self.writers.write("ballast", key, None).await).await?;
        }
        self.kill(0).await?;
        eventually(async || match self.least_free_bytes()? {
            free if free >= wanted => {
                self.writers.write("ballast", 0, Some(BALLAST_BYTES)).await.map(drop)
            }
            free => Err(wrong(format!(
                "a disk has {free} free bytes; before the deleted values, each had {before}"
            ))),
        })
        .await
    }

    fn least_free_bytes(&self) -> Result<u64, ClusterError> {
        self.cluster.nodes.iter().try_fold(u64::MAX, |least, node| {
            let space = rustix::fs::statvfs(node.data())
                .map_err(|error| file("measured", &node.data())(error.into()))?;
            Ok(least.min(space.f_bavail * space.f_frsize))
        })
    }

    /// Loses a value for good. A later backup may be complete only if the archive still has the value.
    async fn damage_last_copy(&mut self) -> Result<(), ClusterError> {
        self.create_table("single", "1").await?;
        let value =
            eventually(async || self.writers.write("single", 0, Some(VICTIM_BYTES)).await).await?;
        self.wait_for_backup().await?;
        self.damage_value(&self.cluster.inside(), &value).await?;
        if let Ok(reading) = table(self.client, "single").await?.get("0").await
            && reading.single().is_none_or(|it| it.bytes != value)
        {
            return Err(wrong("a read of the damaged value succeeds without the value"));
        }
        for _ in 0..2 {
            self.hold().await;
            // The comparison at the end of the story judges these backups.
            let _ = self.cluster.operate(&["backup", "now"], COMMAND_TIMEOUT).await;
        }
        Ok(())
    }

    async fn create_table(&self, name: &str, replicas: &str) -> Result<(), ClusterError> {
        let create = ["tables", "create", name, "--n", replicas];
        eventually(async || self.cluster.operate(&create, COMMAND_TIMEOUT).await).await?;
        table(self.client, name).await.map(drop)
    }
}
