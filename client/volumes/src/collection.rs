//! Deletes the pieces that no volume and no snapshot shows (invariant 63).
//!
//! A **survey** reads the catalog, then the cuts, and then **fences**: it writes the same catalog again. A snapshot that has read an
//! earlier cut has also read the catalog earlier, so it is in this catalog or fails. All later points continue from the surveyed ones.
//! So a piece that a survey finds dead stays dead, however long the collector is paused.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use quoit_objects::table::{PAGE_ROWS, RACES_MAX, in_batches, key_of};
use quoit_protocol::Key;
use quoit_protocol::change::KeyCondition;
use quoit_ring::VnodeIndex;

use crate::catalog::Catalog;
use crate::cut::Cut;
use crate::piece::{Piece, Region, WHOLE, resolve};
use crate::reservation::Patience;
use crate::volumes::CATALOG;
use crate::{Error, Volumes};

/// Number of regions or virtual nodes that are collected at the same time.
pub(crate) const AT_ONCE: usize = 8;

/// The points of all images at one moment.
#[derive(Debug)]
pub(crate) struct Survey {
    catalog: Catalog,
    cuts: Vec<Cut>,
}

impl Survey {
    /// The dead ones among some pieces of a region. If pieces are left out, fewer are found, but no wrong one.
    pub(crate) fn dead(&self, pieces: &BTreeSet<Piece>) -> Vec<Piece> {
        // A piece of zeros counts like any other. It hides the older pieces that a late write may bring back.
        let extents =
            |cut: &Cut| resolve(WHOLE, self.catalog.included(cut.point, pieces.iter().rev()));
        let mut shown = BTreeSet::new();
        shown.extend(self.cuts.iter().flat_map(extents).filter_map(|extent| extent.piece));
        pieces.difference(&shown).filter(|piece| !self.may_come(piece)).copied().collect()
    }

    /// Whether a later cut or a later catalog may include a piece.
    fn may_come(&self, Piece { point, .. }: &Piece) -> bool {
        let is_above = |cut: &Cut| {
            !cut.is_sealed && cut.point.generation == point.generation && cut.point < *point
        };
        point.generation > self.catalog.last_generation
            || self.catalog.restoring.contains(&point.generation)
            || self.cuts.iter().any(is_above)
    }
}

type Regions = Vec<(Region, BTreeSet<Piece>)>;

/// The position of a walk over the pieces of a virtual node.
struct Search {
    vnode: VnodeIndex,
    after: Option<Key>,
    /// The last region of a page may have further pieces in the next one.
    unfinished: Option<(Region, BTreeSet<Piece>)>,
    has_ended: bool,
}

impl Search {
    fn of(vnode: VnodeIndex) -> Self {
        Self { vnode, after: None, unfinished: None, has_ended: false }
    }
}

impl Volumes {
    /// Deletes all dead pieces of the table, and returns their number. To repeat this after an error does no harm.
    ///
    /// A restore that has been silent for 10 s loses its pieces too.
    pub async fn collect(&self) -> Result<u64, Error> {
        let mut survey = self.survey().await?;
        if self.release_if_silent(&survey.catalog.restoring, Patience::OF_COMMAND).await? {
            survey = self.survey().await?;
        }
        let collections =
            stream::iter(self.vnodes.all()).map(|vnode| self.collect_by(&survey, vnode));
        // A virtual node that fails must not keep the space of the others.
        let outcomes: Vec<_> = collections.buffer_unordered(AT_ONCE).collect().await;
        outcomes.into_iter().sum()
    }

    /// The same for one virtual node. If a restore has been silent for minutes, the whole table is collected.
    pub async fn collect_vnode(&self, vnode: VnodeIndex) -> Result<u64, Error> {
        let (look, _) = self.look().await?;
        if self.release_if_silent(&look.catalog.restoring, Patience::OF_PASS).await? {
            return self.collect().await;
        }
        // Each fence makes a change of the catalog begin again, so a turn that would delete nothing has none.
        let mut search = Search::of(vnode);
        while let Some(regions) = self.next_regions(&mut search).await? {
            if regions.iter().any(|(_, pieces)| !look.dead(pieces).is_empty()) {
                return self.collect_by(&self.survey().await?, vnode).await;
            }
        }
        Ok(0)
    }

    /// A survey without its fence, which allows no deletion; and the stored catalog.
    async fn look(&self) -> Result<(Survey, Option<Bytes>), Error> {
        let (catalog, held) = self.catalog().await?;
        let images = Vec::from_iter(catalog.images.values().copied());
        let cuts = in_batches(images, |image| self.cut(image).boxed()).await?;
        Ok((Survey { catalog, cuts }, held.value()))
    }

    pub(crate) async fn survey(&self) -> Result<Survey, Error> {
        for race in 0..RACES_MAX {
            let (survey, stored) = self.look().await?;
            let Some(same) = stored else { return Ok(survey) };
            // The condition names the value, so that the collectors of several clones do not fence each other.
            if self
                .keys
                .set_if(key_of(CATALOG), Some(same.clone()), KeyCondition::Value(same))
                .await?
            {
                return Ok(survey);
            }
            self.keys.back_off(race).await;
        }
        Err(quoit_objects::Error::Contended.into())
    }

    async fn collect_by(&self, survey: &Survey, vnode: VnodeIndex) -> Result<u64, Error> {
        let mut search = Search::of(vnode);
        let mut deleted = 0;
        while let Some(regions) = self.next_regions(&mut search).await? {
            for (region, pieces) in regions {
                let dead = survey.dead(&pieces);
                deleted += dead.len() as u64;
                self.delete_pieces(region, dead).await?;
            }
        }
        Ok(deleted)
    }

    /// The regions that the next page of keys completes; `None` after the last page.
    async fn next_regions(&self, search: &mut Search) -> Result<Option<Regions>, Error> {
        if search.has_ended {
            return Ok(None);
        }
        let page = self.pieces.some_keys(search.vnode, search.after.take(), PAGE_ROWS).await?;
        let mut regions = Vec::from_iter(search.unfinished.take());
        for (region, piece) in page.keys.iter().filter_map(Piece::of_key) {
            match regions.last_mut().filter(|(last, _)| *last == region) {
                Some((_, pieces)) => _ = pieces.insert(piece),
                None => regions.push((region, [piece].into())),
            }
        }
        search.has_ended = page.after.is_none();
        search.after = page.after;
        search.unfinished = regions.pop_if(|_| !search.has_ended);
        Ok(Some(regions))
    }

    pub(crate) async fn delete_pieces(
        &self,
        region: Region,
        dead: Vec<Piece>,
    ) -> Result<(), Error> {
        in_batches(dead, |piece| self.pieces.write(piece.key(region), None)).await?;
        Ok(())
    }
}
