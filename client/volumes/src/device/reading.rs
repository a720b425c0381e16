//! Reads: lists the keys of a region once, lays its pieces over each other, and gets those that show.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use quoit_objects::table::PAGE_ROWS;
use quoit_protocol::Key;
use quoit_ring::Level;

use super::{Device, RETRY_MS, Source};
use crate::catalog::Point;
use crate::losses::whole_from;
use crate::piece::{Extent, Piece, Region, Sectors, WHOLE, bytes_of, resolve, split};
use crate::{Error, REGION_BYTES};

/// Maximum number of lists or pieces that one request reads at the same time.
pub(super) const AT_ONCE: usize = 32;
/// Number of keys in the first page of a list. The page goes on into other regions, so it is only a little larger than a region that was
/// written once.
const FIRST_PAGE_KEYS: u32 = 48;
/// Maximum number of bytes that one call of [`Device::stretches`] describes.
const DESCRIBED_BYTES_MAX: u64 = 64 * REGION_BYTES;

static ZEROS: [u8; 64 << 10] = [0; _];

/// Adjacent bytes that are all stored, or all not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stretch {
    /// The length.
    pub bytes: u64,
    /// Whether the bytes are zeros that take no space.
    pub is_hole: bool,
}

impl Device {
    /// Reads whole sectors. Their bytes are the returned parts, one after the other.
    pub async fn read(&self, offset: u64, length: u64) -> Result<Vec<Bytes>, Error> {
        let mut parts = Vec::new();
        for (region, sectors) in split(self.check(offset, length)?, WHOLE.end) {
            parts.extend(self.patiently(|| self.read_in(region, sectors.clone())).await?);
        }
        Ok(parts)
    }

    /// Says where the holes are. The stretches begin at `offset`, and may end before `length`.
    pub async fn stretches(&self, offset: u64, length: u64) -> Result<Vec<Stretch>, Error> {
        let end = self.check(offset, length)?.end.min(offset + DESCRIBED_BYTES_MAX);
        let parts = split(offset..end, WHOLE.end);
        self.patiently(|| self.scan_for(&parts)).await?;
        let parts = stream::iter(parts).map(|part| self.extents(part));
        let mut stretches = Vec::<Stretch>::new();
        for extent in parts.buffered(AT_ONCE).try_concat().await? {
            let (bytes, is_hole) = (bytes_of(&extent.sectors) as u64, extent.data().is_none());
            match stretches.last_mut().filter(|last| last.is_hole == is_hole) {
                Some(last) => last.bytes += bytes,
                None => stretches.push(Stretch { bytes, is_hole }),
            }
        }
        Ok(stretches)
    }

    /// Those of these parts of regions that are not all zeros.
    pub(super) async fn with_data(
        &self,
        mut parts: Vec<(Region, Sectors)>,
    ) -> Result<Vec<(Region, Sectors)>, Error> {
        self.patiently(|| self.scan_for(&parts)).await?;
        parts.retain(|(region, _)| !self.is_vacant(*region));
        let checked = stream::iter(parts).map(|part| async move {
            let has_data = self.extents(part.clone()).await?.iter().any(|it| it.data().is_some());
            Ok(Vec::from_iter(has_data.then_some(part)))
        });
        checked.buffered(AT_ONCE).try_concat().await
    }

    pub(super) async fn extents(
        &self,
        (region, sectors): (Region, Sectors),
    ) -> Result<Vec<Extent>, Error> {
        if self.is_vacant(region) {
            return Ok(vec![Extent { sectors, piece: None }]);
        }
        let whole_from = whole_from(&self.source.losses, region);
        let shown = |pieces: &BTreeSet<Piece>| {
            let whole = pieces.iter().rev().take_while(|it| it.point.generation >= whole_from);
            resolve(sectors.clone(), whole.chain((whole_from > 0).then_some(&Piece::LOST)))
        };
        self.patiently(|| self.with_pieces(region, shown)).await
    }

    /// Calls a function with the pieces of a region, which are listed first if need be.
    pub(super) async fn with_pieces<T>(
        &self,
        region: Region,
        look: impl Fn(&BTreeSet<Piece>) -> T,
    ) -> Result<T, Error> {
        // The loop repeats only if the entry is evicted between the end of its listing and this future's turn.
        loop {
            let listing = {
                let state = &mut *self.state();
                if let Some(pieces) = state.regions.listed(region) {
                    return Ok(look(pieces));
                }
                state.regions.shrink(self.tuning.cached_keys_max, &state.log);
                state
                    .regions
                    .listing(region, || Arc::clone(&self.source).list(region).boxed().shared())
            };
            let listed = listing.clone().await;
            self.state().regions.on_listed(region, &listing, listed.as_deref().ok());
            listed?;
        }
    }

    pub(super) async fn read_in(
        &self,
        region: Region,
        sectors: Sectors,
    ) -> Result<Vec<Bytes>, Error> {
        let extents = stream::iter(self.extents((region, sectors)).await?);
        extents.map(|extent| self.read_extent(region, extent)).buffered(AT_ONCE).try_concat().await
    }

    async fn read_extent(&self, region: Region, extent: Extent) -> Result<Vec<Bytes>, Error> {
        let length = bytes_of(&extent.sectors);
        let Some(piece) = extent.data() else {
            let zeros = |at| Bytes::from_static(&ZEROS[..ZEROS.len().min(length - at)]);
            return Ok((0..length).step_by(ZEROS.len()).map(zeros).collect());
        };
        if piece == Piece::LOST {
            return Err(Error::Lost);
        }
        let skipped = bytes_of(&(piece.start..extent.sectors.start));
        let bytes = skipped..skipped + length;
        if let Some(value) = self.state().log.value(piece) {
            return Ok(vec![Bytes::copy_from_slice(&value[bytes])]);
        }
        match self.source.fetch(region, piece, bytes).await? {
            Some(value) => Ok(vec![value]),
            None if self
                .extents((region, extent.sectors))
                .await?
                .iter()
                .any(|it| it.piece == Some(piece)) =>
            {
                self.source.check_protected().await.and(Err(Error::Missing))
            }
            // The piece was overwritten and collected meanwhile, so the read begins again.
            None => Err(quoit_objects::Error::Contended.into()),
        }
    }

    /// Repeats a reading while the cluster is unavailable, for [`Tuning::patience_s`](crate::Tuning::patience_s).
    async fn patiently<T, F: Future<Output = Result<T, Error>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, Error> {
        let elapsed_ms = || self.source.volumes.keys.cluster.elapsed_ms();
        let until_ms = elapsed_ms() + 1_000 * self.tuning.patience_s;
        loop {
            match attempt().await {
                Err(error) if error.is_transient() && elapsed_ms() < until_ms => {
                    self.sleep(RETRY_MS).await
                }
                outcome => return outcome,
            }
        }
    }
}

impl Source {
    /// The pieces of a region that the device's image includes.
    async fn list(self: Arc<Self>, region: Region) -> Result<Vec<Piece>, Error> {
        let (vnode, partition) = (self.volumes.vnode_of(region), region.partition());
        let mut after = Some(Key { partition: partition.clone(), sort: Bytes::new() });
        let point = Point {
            generation: self.image.generation,
            number: self.image.number.unwrap_or(u64::MAX),
        };
        let (mut included, mut limit) = (Vec::new(), FIRST_PAGE_KEYS);
        while after.as_ref().is_some_and(|key| key.partition == partition) {
            let page = self.volumes.pieces.some_keys(vnode, after, limit).await?;
            let own = page.keys.iter().filter(|key| key.partition == partition);
            let pieces: Option<Vec<Piece>> = own.map(|key| Some(Piece::of_key(key)?.1)).collect();
            let pieces = pieces.ok_or(quoit_objects::Error::Unreadable("a piece of the volume"))?;
            included.extend(self.catalog.included(point, pieces.iter().rev()));
            (after, limit) = (page.after, PAGE_ROWS.min(4 * limit));
        }
        // Otherwise the list may lack pieces, and the device would show older data or zeros in their place.
        self.check_protected().await?;
        Ok(included)
    }

    /// A piece never changes, so the nearest replica will do if it has the piece.
    async fn fetch(
        &self,
        region: Region,
        piece: Piece,
        bytes: Range<usize>,
    ) -> Result<Option<Bytes>, Error> {
        let get =
            |level| self.volumes.pieces.get_part(piece.key(region), bytes.clone(), Some(level));
        match get(Level::LocalOne).await {
            Ok(Some(part)) => Ok(Some(part)),
            Ok(None) | Err(_) => Ok(get(Level::Quorum).await?),
        }
    }
}
