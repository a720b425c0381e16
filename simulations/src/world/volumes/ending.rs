//! After the faults: reads all images, collects until no dead piece is left, and restores the snapshots of the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use quoit_objects::table::{Table, in_batches};
use quoit_objects::{Cluster, Frozen};
use quoit_protocol::Key;
use quoit_ring::{ClusterRecord, Companion, TableId};
use quoit_simulated_cluster::SimulatedCluster;
use quoit_volumes::{Error, Restoration, SECTOR_BYTES, Volumes};

use super::TABLE;
use super::user::{User, sector};
use crate::invariants::volumes::{Contents, Copy};
use crate::plan::Delays;
use crate::plan::PASS_MS;
use crate::world::World;
use crate::world::objects::keys_of;
use crate::world::parts::Snapshot;

/// Maximum number of collections. One may miss a piece that only a minority has.
const COLLECTIONS_MAX: u64 = 8;
/// How long the job takes for a virtual node across datacenters, with the rest that follows.
const SLOW_TURN_MS: u64 = 12_000;
/// Number of a backup's images that are read.
const RESTORED_READS: usize = 4;

impl World {
    pub(in crate::world) fn end_volumes(&mut self, cluster: &mut SimulatedCluster) {
        let Some(table) = self.newest_record().table(TABLE).filter(|_| self.are_volumes_judged())
        else {
            return;
        };
        let some = |parts: Vec<_>| {
            let missing = self.schedule.seed as usize % parts.len();
            Snapshot::without(missing, &parts, table)
                .or_else(|| Snapshot::without(parts.len(), &parts, table))
        };
        let backups = Vec::from_iter(self.stored_snapshots().into_iter().filter_map(some));
        let (record, id) = (self.newest_record().clone(), table.id);
        let has_jobs = self.schedule.extras.has_jobs;
        self.begin_user(cluster, 0, Delays::default(), async move |user| {
            _ = user.end(&record, id, backups, has_jobs).await
        });
        self.wait_for_tasks(cluster);
    }
}

impl User {
    async fn end(
        &self,
        record: &ClusterRecord,
        id: TableId,
        backups: Vec<Snapshot>,
        has_jobs: bool,
    ) -> Option<()> {
        let pieces = Table { cluster: self.link.clone(), id: Companion::Pieces.of(id) };
        // The fence of this collection ends the changes of the catalog whose outcome is unknown.
        self.insist(async || self.volumes.collect().await).await?;
        let all = self.insist(async || self.read_all().await).await?;
        let shown = BTreeSet::from_iter(
            all.iter().flat_map(|it| it.iter().enumerate().map(|(at, stamp)| sector(at, *stamp))),
        );
        let is_shown = |value: &Bytes| {
            value.is_empty() || value.chunks(SECTOR_BYTES as usize).any(|it| shown.contains(it))
        };
        self.collect_until(&pieces, record, has_jobs, is_shown).await?;
        self.insist(async || self.read_all().await).await?;
        for backup in backups {
            self.restore(backup, record, id).await?;
        }
        self.insist(async || self.delete_all().await).await?;
        self.collect_until(&pieces, record, false, |_| false).await
    }

    async fn read_all(&self) -> Result<Vec<Contents>, Error> {
        let mut all = Vec::new();
        for (name, image) in self.volumes.images().await? {
            all.push(if image.is_snapshot() {
                self.read_snapshot(&name).await?
            } else {
                self.serve(&name, 0..0, true).await?
            });
        }
        Ok(all)
    }

    async fn delete_all(&self) -> Result<(), Error> {
        for name in self.volumes.images().await?.keys() {
            self.volumes.delete(name, true).await?;
        }
        Ok(())
    }

    /// Invariant 63: only pieces stay whose values are needed.
    async fn collect_until(
        &self,
        pieces: &Table,
        record: &ClusterRecord,
        is_left_to_job: bool,
        is_needed: impl Fn(&Bytes) -> bool,
    ) -> Option<()> {
        let mut dead = usize::MAX;
        let slow_pass_ms =
            if is_left_to_job { u64::from(record.vnodes.get()) * SLOW_TURN_MS } else { 0 };
        for _ in 0..COLLECTIONS_MAX + slow_pass_ms / PASS_MS {
            if dead > 0 {
                if is_left_to_job {
                    self.link.sleep(PASS_MS).await;
                } else {
                    self.link.sleep(1_000).await;
                    self.insist(async || self.volumes.collect().await).await?;
                }
                dead = self
                    .insist(async || values(pieces, record).await)
                    .await?
                    .iter()
                    .filter(|it| !is_needed(it))
                    .count();
            }
        }
        self.history().checks.space.expect(dead == 0, || format!("{dead} dead pieces are left"));
        Some(())
    }

    /// Replaces all images by those of a backup, and reads some of them.
    async fn restore(&self, backup: Snapshot, record: &ClusterRecord, id: TableId) -> Option<()> {
        let rows = backup.rows(Companion::Pieces.of(id));
        let source = Volumes::new(
            Arc::new(Frozen(move |table, key: &Key| Ok(backup.value(table, key)))),
            id,
            record,
        );
        let restore = async || {
            for name in self.volumes.images().await?.keys().filter(|name| !name.contains('@')) {
                self.with_device(name, async |device| device.close().await).await?;
            }
            let restoration =
                Restoration::begin(&source, self.volumes.clone(), (TABLE, TABLE), true).await?;
            let copied = in_batches(&rows, |(key, value)| {
                restoration.copy(key, value.clone()).map(Ok).boxed()
            })
            .await?;
            copied.into_iter().collect::<Result<(), _>>()?;
            restoration.finish().await.and(source.images().await)
        };
        let mut images = Vec::from_iter(self.insist(restore).await?);
        images.sort_by_key(|(_, image)| std::cmp::Reverse(image.generation));
        for (name, image) in images.into_iter().take(RESTORED_READS) {
            let (_, found) = self.insist(async || self.read(&name).await).await?;
            let of_volume = Copy {
                volume: name.clone(),
                generation: None,
                making: 0..u64::MAX,
                readings: Vec::new(),
            };
            let mut copy = self.history().snapshots.get(&name).cloned().unwrap_or(of_volume);
            copy.readings.push(found);
            copy.generation.get_or_insert(image.generation);
            self.history().backups.push(copy);
        }
        Some(())
    }
}

/// The values of all pieces.
async fn values(pieces: &Table, record: &ClusterRecord) -> Result<Vec<Bytes>, Error> {
    let held = in_batches(keys_of(pieces, record).await?, |key| pieces.get(key)).await?;
    Ok(held.iter().filter_map(|held| held.value()).collect())
}
