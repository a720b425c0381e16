//! Copies volumes and their snapshots out of a backup.
//!
//! The pieces get generations that the target has never used, and one write of the catalog publishes all images. So an interrupted restore
//! changes no volume, and snapshots and clones still share their pieces.

use std::ops::Range;

use bytes::Bytes;
use quoit_protocol::Key;

use crate::catalog::{Catalog, Point, check_name};
use crate::piece::Piece;
use crate::{Error, Image, Volumes};

/// A restore in progress. A later one into the same table ends it.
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
        let begun = Self { target, restored, last_copied, reserved: 0..0, is_exact };
        let reserve = async |mut catalog: Catalog, _| {
            begun.check_replaced(&catalog).await?;
            catalog.restoring = catalog.reserve(begun.restored.last_generation)?;
            Ok(catalog)
        };
        Ok(Self { reserved: begun.target.change(reserve).await?.restoring, ..begun })
    }

    /// Writes a key of the backup's pieces.
    pub async fn copy(&self, key: &Key, value: Bytes) -> Result<(), Error> {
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
                return Err(Error::Invalid(
                    "a later restore into the same table has ended this one".to_owned(),
                ));
            }
            for name in self.check_replaced(&catalog).await? {
                self.target.evict(&mut catalog, &name, true).await?;
            }
            for (generation, parent) in &self.restored.parents {
                catalog.parents.insert(self.generation(*generation), self.moved(*parent));
            }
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

    /// The names of the images that the restore replaces or deletes. None of them may be in use.
    async fn check_replaced(&self, catalog: &Catalog) -> Result<Vec<String>, Error> {
        let names = catalog
            .images
            .keys()
            .filter(|name| self.is_exact || self.restored.images.contains_key(*name));
        let names = Vec::from_iter(names.cloned());
        for name in &names {
            self.target.check_unused(name, catalog.images[name]).await?;
        }
        Ok(names)
    }

    fn moved(&self, point: Point) -> Point {
        Point { generation: self.generation(point.generation), ..point }
    }

    fn generation(&self, in_backup: u32) -> u32 {
        in_backup.checked_sub(1).map_or(0, |index| self.reserved.start + index)
    }
}
