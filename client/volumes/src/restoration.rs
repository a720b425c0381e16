//! Copies volumes and their snapshots out of a backup.
//!
//! The pieces get generations that the target has never used, and one write of the catalog publishes all images. So an interrupted restore
//! changes no volume, and snapshots and clones still share their pieces.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_ring::Epoch;

use crate::catalog::{Catalog, Point, check_name};
use crate::losses::Loss;
use crate::piece::Piece;
use crate::reservation::HEARTBEAT_MS;
use crate::{Error, Image, Volumes};

/// A restore in progress. A later one into the same table ends it. So does a collection, unless [`Restoration::heartbeat`] is polled.
#[derive(Debug)]
pub struct Restoration {
    target: Volumes,
    /// The catalog of the backup, in which each volume has a generation without pieces, so that it needs no cut.
    restored: Catalog,
    /// The greatest generation of the backup whose pieces count.
    last_copied: u32,
    /// The generations of the target that stand for those from 1 on.
    reserved: Range<u32>,
    is_exact: bool,
    replaced: Vec<String>,
    /// Whether the reservation is known to be gone.
    has_ended: Arc<AtomicBool>,
}

impl Restoration {
    /// Begins to restore all images of `source`, of which only single keys are read. The volume `renamed.0` and its snapshots get the name
    /// `renamed.1`. If that differs, clones get it as a prefix, so that the names of the originals stay unique.
    ///
    /// Images of the target with the same names will be replaced; with `is_exact`, the others will be deleted.
    pub async fn begin(
        source: &Volumes,
        target: Volumes,
        renamed: (&str, &str),
        is_exact: bool,
    ) -> Result<Self, Error> {
        let (mut restored, _) = source.catalog().await?;
        let last_copied = restored.last_generation;
        restored.note(&source.gaps, source.ring_key)?;
        for (mut name, mut image) in std::mem::take(&mut restored.images) {
            if !image.is_snapshot() {
                image.generation = restored.branch(source.cut(image).await?.point)?;
            }
            if name.split('@').next() == Some(renamed.0) {
                name.replace_range(..renamed.0.len(), renamed.1);
            } else if renamed.0 != renamed.1 {
                name = format!("{}.{name}", renamed.1);
                name.split('@').try_for_each(check_name)?;
            }
            restored = restored.with(&name, image)?;
        }
        let begun = Self {
            target,
            restored,
            last_copied,
            reserved: 0..0,
            is_exact,
            replaced: Vec::new(),
            has_ended: Arc::default(),
        };
        let reserve = async |mut catalog: Catalog, _| {
            begun.check_replaced(&catalog).await?;
            catalog.restoring = catalog.reserve(begun.restored.last_generation)?;
            begun.target.beat(&catalog.restoring).await?;
            Ok(catalog)
        };
        let catalog = begun.target.change(reserve).await?;
        Ok(Self { replaced: begun.replaced_in(&catalog), reserved: catalog.restoring, ..begun })
    }

    /// The names of the images that the restore publishes.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.restored.images.keys().map(String::as_str)
    }

    /// The names of the target's images that the restore replaces or deletes, as of its beginning.
    pub fn replaced(&self) -> &[String] {
        &self.replaced
    }

    /// Keeps the reservation while the future is polled. The future ends when the restore ends or is dropped.
    pub fn heartbeat(&self) -> impl Future<Output = ()> + Send + use<> {
        let target = self.target.clone();
        let reserved = self.reserved.clone();
        let has_ended = Arc::downgrade(&self.has_ended);
        async move {
            while let Some(has_ended) = has_ended.upgrade() {
                // The next heartbeat makes up for one that fails.
                let _ = target.beat(&reserved).await;
                if target.catalog().await.is_ok_and(|(catalog, _)| catalog.restoring != reserved) {
                    has_ended.store(true, Ordering::Relaxed);
                    return;
                }
                target.keys.cluster.sleep(HEARTBEAT_MS).await;
            }
        }
    }

    /// Writes a key of the backup's pieces.
    pub async fn copy(&self, key: &Key, value: Bytes) -> Result<(), Error> {
        if self.has_ended.load(Ordering::Relaxed) {
            return Err(ended());
        }
        let (region, piece) =
            Piece::of_key(key).ok_or(quoit_objects::Error::Unreadable("a piece of the volume"))?;
        if piece.point.generation <= self.last_copied {
            let piece = Piece { point: self.moved(piece.point), ..piece };
            self.target.pieces.write(piece.key(region), Some(value)).await?;
        }
        Ok(())
    }

    /// Publishes the images. Call this after all pieces are copied.
    pub async fn finish(&self) -> Result<(), Error> {
        let publish = async |mut catalog: Catalog, _| {
            if std::mem::take(&mut catalog.restoring) != self.reserved {
                return Err(ended());
            }
            for name in self.check_replaced(&catalog).await? {
                self.target.evict(&mut catalog, &name, true).await?;
            }
            for (generation, parent) in &self.restored.parents {
                catalog.parents.insert(self.generation(*generation), self.moved(*parent));
            }
            for Loss { generations, regions } in self.restored.losses.iter().cloned() {
                let generations =
                    self.generation(generations.start)..self.generation(generations.end);
                catalog.losses.push(Loss { generations, regions });
            }
            // The two fields are stored together.
            catalog.noted = catalog.noted.max(Epoch(u64::from(!catalog.losses.is_empty())));
            for (name, image) in &self.restored.images {
                catalog = catalog.with(
                    name,
                    Image { generation: self.generation(image.generation), ..*image },
                )?;
            }
            Ok(catalog)
        };
        self.target.change(publish).await?;
        // If this fails, the nodes free the space of the replaced images within a week.
        let _ = self.target.collect().await;
        Ok(())
    }

    /// Ends the restore, and deletes the pieces that it has copied. Published images stay.
    pub async fn abandon(&self) -> Result<(), Error> {
        self.target.release(&self.reserved).await?;
        self.target.collect().await.map(drop)
    }

    /// The names of the images that the restore replaces or deletes. None of them may be in use.
    async fn check_replaced(&self, catalog: &Catalog) -> Result<Vec<String>, Error> {
        let names = self.replaced_in(catalog);
        for name in &names {
            self.target.check_unused(name, catalog.images[name]).await?;
        }
        Ok(names)
    }

    fn replaced_in(&self, catalog: &Catalog) -> Vec<String> {
        let is_replaced =
            |name: &&String| self.is_exact || self.restored.images.contains_key(*name);
        catalog.images.keys().filter(is_replaced).cloned().collect()
    }

    fn moved(&self, point: Point) -> Point {
        Point { generation: self.generation(point.generation), ..point }
    }

    fn generation(&self, in_backup: u32) -> u32 {
        in_backup.checked_sub(1).map_or(0, |index| self.reserved.start + index)
    }
}

fn ended() -> Error {
    let text = "a later restore into the same table has ended this one, or a collection has \
                while it was silent: repeat the restore";
    Error::Invalid(text.to_owned())
}
