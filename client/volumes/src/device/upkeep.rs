//! What a writer does for the regions that it has written: it deletes their dead pieces, and joins scattered blocks.
//!
//! After a crash, dead pieces stay until their region is written again, or until the weekly pass of the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use futures_util::{StreamExt, stream};

use super::writing::value_of;
use super::{Device, State};
use crate::Error;
use crate::collection::{AT_ONCE, Survey};
use crate::piece::{Piece, Region, Sectors, WHOLE, resolve};

/// Number of written pieces at which a collection begins before its time.
const DUE_PIECES: usize = 16_384;
/// Number of written pieces at which writes wait for the collection. Otherwise overwrites could fill the disks.
const PIECES_MAX: usize = 4 * DUE_PIECES;
/// Number of extents with data from which on a block counts as scattered.
const SCATTERED_EXTENTS: usize = 3;
/// For how many seconds a writer that stops goes on collecting.
const CLOSING_S: u64 = 10;

/// The regions that were written since their last collection.
#[derive(Default)]
pub(super) struct Backlog {
    /// Each with its number of written pieces.
    regions: BTreeMap<Region, usize>,
    /// The sum of these numbers, and of those of the running collection.
    pieces: usize,
    is_closing: bool,
}

impl Backlog {
    pub(super) fn has_room(&self) -> bool {
        self.pieces < PIECES_MAX
    }

    pub(super) fn on_written(&mut self, region: Region) {
        *self.regions.entry(region).or_default() += 1;
        self.pieces += 1;
    }

    /// After a failure, the region is tended again in the next round. Failures alone never make a round begin early, or writes wait.
    fn on_tended(&mut self, region: Region, pieces: usize, is_done: bool) {
        self.pieces -= pieces;
        if !is_done && !self.is_closing && self.regions.len() < DUE_PIECES / 2 {
            self.on_written(region);
        }
    }
}

impl Device {
    pub(super) async fn keep_up(&self) -> Result<Infallible, Error> {
        loop {
            let due = self.state().seconds + self.tuning.collect_s;
            let is_due = |State { backlog, seconds, .. }: &State| {
                backlog.pieces > 0
                    && (*seconds >= due || backlog.is_closing || backlog.pieces >= DUE_PIECES)
            };
            let regions = self
                .wait(|state| is_due(state).then(|| std::mem::take(&mut state.backlog.regions)))
                .await?;
            // Only pieces below the cut hide others. If the table is full, the flush fails, and the collection matters all the more.
            let _ = self.flush().await;
            let survey = &self.source.volumes.survey().await;
            let tend = |(region, pieces): (Region, usize)| async move {
                let is_done = match survey {
                    Ok(survey) => self.tend(region, survey).await.is_ok(),
                    Err(_) => false,
                };
                self.change(|state| state.backlog.on_tended(region, pieces, is_done));
            };
            stream::iter(regions).for_each_concurrent(AT_ONCE, tend).await;
        }
    }

    /// Collects what is left, as far as that is quick.
    pub(super) async fn finish_upkeep(&self) -> Result<(), Error> {
        self.change(|state| state.backlog.is_closing = true);
        let until = self.state().seconds + CLOSING_S;
        self.wait(|state| (state.backlog.pieces == 0 || state.seconds > until).then_some(())).await
    }

    async fn tend(&self, region: Region, survey: &Survey) -> Result<(), Error> {
        let dead = self.with_pieces(region, |pieces| survey.dead(pieces)).await?;
        self.source.volumes.delete_pieces(region, dead.clone()).await?;
        // A fenced writer still shows pieces that are dead for everybody else. Its reads of them must fail.
        self.state().regions.change(region, |pieces| {
            let shown = BTreeSet::from_iter(
                resolve(WHOLE, pieces.iter().rev()).into_iter().filter_map(|it| it.piece),
            );
            pieces.retain(|piece| shown.contains(piece) || dead.binary_search(piece).is_err());
        });
        let may_write = |state: &State| !state.is_full && !state.backlog.is_closing;
        for block in self.scattered_blocks(region).await? {
            if may_write(&self.state()) {
                self.rewrite(region, block).await?;
            }
        }
        Ok(())
    }

    /// The blocks of a region that are worth writing again; none unless the region shows many pieces.
    async fn scattered_blocks(&self, region: Region) -> Result<Vec<Sectors>, Error> {
        let (extents, sectors) = (self.extents((region, WHOLE)).await?, self.tuning.block_sectors);
        if BTreeSet::from_iter(extents.iter().filter_map(|it| it.data())).len()
            < self.tuning.rewrite_pieces
        {
            return Ok(Vec::new());
        }
        let starts = Vec::from_iter(
            extents
                .iter()
                .filter(|it| it.data().is_some())
                .map(|it| it.sectors.start / sectors * sectors),
        );
        Ok(starts
            .chunk_by(u16::eq)
            .filter(|it| it.len() >= SCATTERED_EXTENTS)
            .map(|it| it[0]..it[0] + sectors)
            .collect())
    }

    /// Writes the contents of a block as one piece, unless a write comes between. So no write ever waits for this.
    async fn rewrite(&self, region: Region, block: Sectors) -> Result<(), Error> {
        let before = self.extents((region, block.clone())).await?;
        if before.iter().any(|it| it.piece == Some(Piece::LOST)) {
            return Ok(());
        }
        let value = value_of(&self.read_in(region, block.clone()).await?.concat());
        self.wait_for_log(|state| state.log.has_room().then_some(())).await?;
        let mut state = self.state();
        if state
            .regions
            .listed(region)
            .is_some_and(|pieces| resolve(block.clone(), pieces.iter().rev()) == before)
        {
            self.append(&mut state, vec![(region, block, value)]);
        }
        Ok(())
    }
}
