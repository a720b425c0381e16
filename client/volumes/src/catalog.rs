//! The catalog: one key that names a table's volumes and snapshots, and says how they descend from each other.
//!
//! A **generation** is the time of one writer. A **point** is a generation and a number. It includes the generation's pieces up to this
//! number, and all that the generation's parent point includes.
//!
//! Invariants: no generation is used twice, and each is greater than its parent. So the order of keys is the order of writes.

use std::collections::BTreeMap;
use std::ops::Range;

use quoit_objects::format::Stored;
use quoit_ring::Epoch;
use serde::{Deserialize, Serialize};

use crate::losses::Loss;
use crate::piece::Piece;
use crate::{Error, SECTOR_BYTES};

const SIZE_BYTES_MAX: u64 = 16 << 40;
const NAME_BYTES_MAX: usize = 64;
/// Maximum number of images in a table: a volume, and 1,024 snapshots and clones.
const IMAGES_MAX: usize = 1 + 1_024;
/// Maximum number of generations that the images of a table include.
const GENERATIONS_MAX: usize = 65_536;
/// A reservation that protects no piece. It keeps a catalog without images from being closed, so that its restore can be repeated.
pub(crate) const KEPT_OPEN: Range<u32> = 0..1;

/// A place in the history of a volume. The default includes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(crate) generation: u32,
    pub(crate) number: u64,
}

/// A volume or a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The size that users of the device see.
    pub size_bytes: u64,
    /// When the image was made, in milliseconds since 1970.
    pub created_ms: u64,
    /// The generation of its point. It grows whenever a volume gets another writer.
    pub generation: u32,
    /// The number of a snapshot's point. A volume has that of its cut.
    pub(crate) number: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Catalog {
    /// By name. That of a snapshot is `VOLUME@NAME`.
    pub(crate) images: BTreeMap<String, Image>,
    /// The parent point of each generation that an image includes.
    pub(crate) parents: BTreeMap<u32, Point>,
    pub(crate) last_generation: u32,
    /// The generations that a restore is writing.
    pub(crate) restoring: Range<u32>,
    /// The epoch of the last gap that is among `losses`. Both are left out until there is one.
    #[serde(default, skip_serializing_if = "is_none")]
    pub(crate) noted: Epoch,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) losses: Vec<Loss>,
}

impl Image {
    /// Whether the image never changes.
    pub fn is_snapshot(&self) -> bool {
        self.number.is_some()
    }
}

impl Catalog {
    pub(crate) fn image(&self, name: &str) -> Result<Image, Error> {
        self.images.get(name).copied().ok_or_else(|| Error::NotFound(name.to_owned()))
    }

    pub(crate) fn volume(&self, name: &str) -> Result<Image, Error> {
        Some(self.image(name)?).filter(|image| !image.is_snapshot()).ok_or(Error::ReadOnly)
    }

    /// The catalog with a further image.
    pub(crate) fn with(mut self, name: &str, image: Image) -> Result<Self, Error> {
        match self.images.insert(name.to_owned(), image) {
            Some(_) => Err(Error::Exists(name.to_owned())),
            None => Ok(self),
        }
    }

    /// Whether all images were deleted. Such a catalog never changes again, so its table can be dropped without a race.
    pub(crate) fn is_closed(&self) -> bool {
        self.images.is_empty() && self.restoring.is_empty() && self.last_generation > 0
    }

    /// Returns generations that were never used.
    pub(crate) fn reserve(&mut self, count: u32) -> Result<Range<u32>, Error> {
        let first = self.last_generation + 1;
        let end = first.checked_add(count).ok_or_else(too_many_generations)?;
        self.last_generation += count;
        Ok(first..end)
    }

    /// Begins a generation that continues from a point.
    pub(crate) fn branch(&mut self, from: Point) -> Result<u32, Error> {
        // A server that has written nothing leaves no trace, unless its writes may be lost.
        let is_whole = !self.losses.iter().any(|it| it.generations.contains(&from.generation));
        let parent = if from.number == 0 && is_whole { self.parent(from) } else { from };
        let generation = self.reserve(1)?.start;
        self.parents.insert(generation, parent);
        Ok(generation)
    }

    fn parent(&self, point: Point) -> Point {
        self.parents.get(&point.generation).copied().unwrap_or_default()
    }

    /// The pieces that a point includes. They must come in descending order.
    pub(crate) fn included<'a>(
        &self,
        mut point: Point,
        pieces: impl Iterator<Item = &'a Piece>,
    ) -> impl Iterator<Item = &'a Piece> {
        pieces.filter(move |piece| {
            while point.generation > piece.point.generation {
                point = self.parent(point);
            }
            piece.point <= point
        })
    }

    /// Forgets the generations that no image includes, and checks the limits. Call this after each change.
    pub(crate) fn finish(&mut self) -> Result<(), Error> {
        if self.restoring == KEPT_OPEN && !self.images.is_empty() {
            self.restoring = 0..0;
        }
        let mut all = std::mem::take(&mut self.parents);
        for mut generation in self.images.values().map(|image| image.generation) {
            while let Some(parent) = all.remove(&generation) {
                self.parents.insert(generation, parent);
                generation = parent.generation;
            }
        }
        self.losses.retain(|loss| {
            self.parents
                .keys()
                .chain([&self.restoring.start])
                .any(|it| loss.generations.contains(it))
        });
        if self.images.len() > IMAGES_MAX {
            return Err(Error::Invalid(
                "a volume may have 1,024 snapshots and clones together: delete one first"
                    .to_owned(),
            ));
        }
        if self.parents.len() > GENERATIONS_MAX { Err(too_many_generations()) } else { Ok(()) }
    }
}

impl Stored for Catalog {
    const NAME: &'static str = "the catalog of the volumes";

    fn is_valid(&self) -> bool {
        self.last_generation < u32::MAX
            && self.losses.iter().all(|it| {
                it.generations.start > 0
                    && it.generations.start <= it.generations.end
                    && it.generations.end <= self.last_generation + 1
            })
            && self
                .parents
                .iter()
                .all(|(child, parent)| parent.generation < *child && *child <= self.last_generation)
            && self.images.values().all(|it| {
                self.parents.contains_key(&it.generation) && check_size(it.size_bytes).is_ok()
            })
            && self
                .images
                .keys()
                .all(|name| name.splitn(2, '@').all(|part| check_name(part).is_ok()))
    }
}

fn is_none(epoch: &Epoch) -> bool {
    *epoch == Epoch::default()
}

fn too_many_generations() -> Error {
    Error::Invalid(
        "the volume was served too often: make a snapshot, serve it, and copy it into a new volume"
            .to_owned(),
    )
}

/// Checks the name of a volume, or the part of a snapshot's name after the `@`.
pub fn check_name(name: &str) -> Result<(), Error> {
    let is_allowed = |it: u8| it.is_ascii_alphanumeric() || b"_-.".contains(&it);
    match (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        true => Ok(()),
        false => Err(Error::Invalid(format!(
            "a name is 1 to 64 letters, digits, '_', '-' or '.', not {:?}",
            format!("{name:.80}")
        ))),
    }
}

/// Checks the size of a volume.
pub fn check_size(bytes: u64) -> Result<(), Error> {
    match bytes {
        1..=SIZE_BYTES_MAX if bytes.is_multiple_of(SECTOR_BYTES) => Ok(()),
        1..=SIZE_BYTES_MAX => Err(Error::Invalid(format!(
            "the size of a volume is a multiple of 512 bytes, such as {}",
            bytes.next_multiple_of(SECTOR_BYTES)
        ))),
        _ => Err(Error::Invalid("a volume has from 512 bytes to 16 TiB".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn serve(catalog: &mut Catalog, written: u64) {
        let generation =
            catalog.branch(Point { generation: catalog.last_generation, number: written }).unwrap();
        catalog.images.insert(
            "v".to_owned(),
            Image { size_bytes: 512, created_ms: 9, generation, number: None },
        );
    }

    #[test]
    fn a_catalog_has_fixed_bytes_and_no_trace_of_servers_that_wrote_nothing() {
        let mut catalog = Catalog::default();
        [0, 7, 0, 0].into_iter().for_each(|written| serve(&mut catalog, written));
        catalog.finish().unwrap();
        let bytes = b"\x01\x94\x81\xa1v\x94\xcd\x02\0\x09\x04\xc0\x82\x01\x92\0\0\x04\x92\x01\x07\x04\x92\0\0";
        assert_eq!(catalog.encode(), &bytes[..]);
        assert_eq!(Catalog::decode(bytes), Ok(catalog));
        assert!((0..bytes.len()).all(|end| Catalog::decode(&bytes[..end]).is_err()));
    }

    #[test]
    fn the_largest_catalog_fits_into_a_value_and_takes_nothing_more() {
        let mut catalog = Catalog::default();
        (0..GENERATIONS_MAX).for_each(|_| serve(&mut catalog, 1 << 40));
        let snapshot = Image { number: Some(1 << 40), ..catalog.images["v"] };
        catalog.images.extend((1..IMAGES_MAX).map(|it| (format!("{it:064}@{it:064}"), snapshot)));
        assert!(catalog.finish().is_ok() && catalog.encode().len() < 2 << 20);
        let mut served = catalog.clone();
        serve(&mut served, 1);
        catalog = catalog.with("v@more", snapshot).unwrap();
        assert!(served.finish().is_err() && catalog.finish().is_err());
    }
}
