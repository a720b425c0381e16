//! The volumes and snapshots of one table. Each operation is one conditional write of the catalog, and copies no data.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join;
use quoit_objects::Cluster;
use quoit_objects::format::Stored;
use quoit_objects::table::{Held, RACES_MAX, Table, key_of};
use quoit_protocol::change::KeyAction;
use quoit_ring::{ClusterRecord, Companion, Gap, RingKey, TableId, VnodeCount, VnodeIndex};

use crate::catalog::{Catalog, Point};
use crate::losses::gaps_of;
use crate::piece::Region;
use crate::{Device, Error, Image, Tuning, check_name, check_size};

pub(crate) const CATALOG: Bytes = Bytes::from_static(b"catalog");

/// A table of volumes.
#[derive(Debug, Clone)]
pub struct Volumes {
    /// The catalog and the cuts.
    pub(crate) keys: Table,
    pub(crate) pieces: Table,
    pub(crate) vnodes: VnodeCount,
    pub(crate) ring_key: RingKey,
    /// The gaps in the record with which this was made. A backup has no later one.
    pub(crate) gaps: Vec<Gap>,
}

impl Volumes {
    /// The volumes in a table that was created for them.
    pub fn new(cluster: Arc<dyn Cluster>, table: TableId, record: &ClusterRecord) -> Self {
        let keys = Table { cluster, id: table };
        Self {
            pieces: keys.companion(Companion::Pieces),
            keys,
            vnodes: record.vnodes,
            ring_key: record.ring_key,
            gaps: gaps_of(record, table),
        }
    }

    /// All volumes and snapshots, by name. That of a snapshot is `VOLUME@NAME`.
    pub async fn images(&self) -> Result<BTreeMap<String, Image>, Error> {
        Ok(self.catalog().await?.0.images)
    }

    /// Fails if any volume seems to have a writer.
    pub async fn check_all_unused(&self) -> Result<(), Error> {
        for (name, image) in self.images().await? {
            self.check_unused(&name, image).await?;
        }
        Ok(())
    }

    /// Creates a volume of zeros. If one with this name and this size exists, nothing changes.
    pub async fn create(&self, name: &str, size_bytes: u64) -> Result<Image, Error> {
        check_name(name).and(check_size(size_bytes))?;
        let edit = |mut catalog: Catalog, created_ms| async move {
            if catalog.volume(name).is_ok_and(|image| image.size_bytes == size_bytes) {
                return Ok(catalog);
            }
            let generation = catalog.branch(Point::default())?;
            catalog.with(name, Image { size_bytes, created_ms, generation, number: None })
        };
        self.change(edit).await?.image(name)
    }

    /// Makes the snapshot `VOLUME@NAME`. It has what a crash of the writer would leave: at least all flushed writes.
    pub async fn snapshot(&self, volume: &str, name: &str) -> Result<Image, Error> {
        check_name(volume).and(check_name(name))?;
        let name = &format!("{volume}@{name}");
        let edit = |catalog: Catalog, created_ms| async move {
            let image = catalog.volume(volume)?;
            let number = Some(self.cut(image).await?.point.number);
            catalog.with(name, Image { created_ms, number, ..image })
        };
        self.change(edit).await?.image(name)
    }

    /// Creates a volume with the contents of a snapshot, or with those that a snapshot of a volume would have.
    pub async fn clone_image(&self, source: &str, name: &str) -> Result<Image, Error> {
        check_name(name)?;
        let edit = |mut catalog: Catalog, created_ms| async move {
            let source = catalog.image(source)?;
            let generation = catalog.branch(self.cut(source).await?.point)?;
            catalog.with(name, Image { created_ms, generation, number: None, ..source })
        };
        self.change(edit).await?.image(name)
    }

    /// Lets a volume grow. An open device keeps its size until [`Device::refresh_size`].
    pub async fn resize(&self, name: &str, size_bytes: u64) -> Result<Image, Error> {
        check_size(size_bytes)?;
        let edit = |mut catalog: Catalog, _| async move {
            let image = catalog.volume(name)?;
            if size_bytes < image.size_bytes {
                return Err(Error::Invalid(format!(
                    "a volume can only grow, and {name} has {} bytes",
                    image.size_bytes
                )));
            }
            catalog.images.insert(name.to_owned(), Image { size_bytes, ..image });
            Ok(catalog)
        };
        self.change(edit).await?.image(name)
    }

    /// Deletes a volume or a snapshot. Its snapshots and clones stay. Returns whether nothing is left, so that the caller should drop the
    /// table. Otherwise [`Volumes::collect`] frees the space.
    pub async fn delete(&self, name: &str, takes_over: bool) -> Result<bool, Error> {
        let edit = |mut catalog: Catalog, _| async move {
            self.evict(&mut catalog, name, takes_over).await?;
            Ok(catalog)
        };
        Ok(self.change(edit).await?.is_closed())
    }

    /// Opens a snapshot, or becomes the only writer of a volume. Without `takes_over`, a volume that is in use is refused.
    pub async fn open(
        &self,
        name: &str,
        takes_over: bool,
        tuning: Tuning,
    ) -> Result<Device, Error> {
        let (mut catalog, _) = self.catalog().await?;
        if catalog.image(name)?.is_snapshot() {
            catalog.note(&self.present_gaps().await?, self.ring_key)?;
            return Ok(Device::new(self.clone(), name, catalog, tuning));
        }
        let begin = |mut catalog: Catalog, _| async move {
            let (image, reached) = self.evict(&mut catalog, name, takes_over).await?;
            let generation = catalog.branch(reached)?;
            catalog.with(name, Image { generation, ..image })
        };
        let catalog = self.change(begin).await?;
        self.advance(catalog.image(name)?, None, 0).await?;
        Ok(Device::new(self.clone(), name, catalog, tuning))
    }

    /// Fences the writer of an image, and takes the image out of a catalog. Returns it with its last point.
    pub(crate) async fn evict(
        &self,
        catalog: &mut Catalog,
        name: &str,
        takes_over: bool,
    ) -> Result<(Image, Point), Error> {
        let image = catalog.image(name)?;
        if !takes_over {
            self.check_unused(name, image).await?;
        }
        catalog.images.remove(name);
        Ok((image, self.seal(image).await?))
    }

    pub(crate) async fn catalog(&self) -> Result<(Catalog, Held), Error> {
        let held = self.keys.get(key_of(CATALOG)).await?;
        Ok((held.decode()?.unwrap_or_default(), held))
    }

    /// Edits the catalog, given the time in milliseconds. The edit is made again if anybody has written the catalog since it was read.
    /// That includes the fence of a collection, so a cut that the edit has read still has all its pieces.
    pub(crate) async fn change<F: Future<Output = Result<Catalog, Error>>>(
        &self,
        edit: impl Fn(Catalog, u64) -> F,
    ) -> Result<Catalog, Error> {
        for race in 0..RACES_MAX {
            let ((mut catalog, held), gaps) = try_join(self.catalog(), self.present_gaps()).await?;
            if catalog.is_closed() {
                return Err(Error::Closed);
            }
            catalog.note(&gaps, self.ring_key)?;
            let mut catalog = edit(catalog, held.now_ms()).await?;
            catalog.finish()?;
            let sent = self.keys.send_change(
                key_of(CATALOG),
                held.unchanged(),
                KeyAction::put(catalog.encode()),
                None,
            );
            if sent.await.map_err(quoit_objects::Error::of_last_step)?.answer.is_done {
                return Ok(catalog);
            }
            self.keys.back_off(race).await;
        }
        Err(quoit_objects::Error::Contended.into())
    }

    pub(crate) fn vnode_of(&self, region: Region) -> VnodeIndex {
        self.vnodes.vnode_of(self.ring_key.token(&region.partition()))
    }
}
