//! Rebuilds lost fragments: compares the keys of all seats of a virtual node, and computes what a seat lacks from the replicas or from
//! the other fragments.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join_all, try_join_all};
use futures_util::{FutureExt, StreamExt, stream};
use quoit_ring::{Code, VnodeIndex};

use super::chunk::ChunkId;
use super::conversion::CHUNKS_AT_ONCE;
use super::{Bucket, fragment};
use crate::worker::skip_unreadable;
use crate::{Chore, Counts, Error};

/// The chunks of which the seats of a virtual node have fragments.
pub(crate) struct Inventory {
    /// Only the seats that have answered.
    seats: BTreeMap<u8, BTreeSet<ChunkId>>,
    /// An error if some seat has not answered.
    completeness: Result<(), Error>,
}

impl Inventory {
    /// The chunks of which any seat has a fragment.
    pub(super) fn chunks(&self) -> BTreeSet<ChunkId> {
        self.seats.values().flatten().copied().collect()
    }

    /// The chunks that some seats lack, each with these seats. Those with the fewest fragments come first.
    fn gaps(&self) -> Vec<(ChunkId, Vec<u8>)> {
        let lacking = |chunk| {
            let seats = self.seats.iter().filter(|(_, held)| !held.contains(&chunk));
            (chunk, Vec::from_iter(seats.map(|(seat, _)| *seat)))
        };
        let mut gaps = Vec::from_iter(
            self.chunks().into_iter().map(lacking).filter(|(_, seats)| !seats.is_empty()),
        );
        gaps.sort_by_key(|(_, seats)| std::cmp::Reverse(seats.len()));
        gaps
    }
}

impl Bucket {
    /// Gives the seats of a virtual node the fragments that they lack.
    ///
    /// # Errors
    /// Some seat may still lack a fragment. All others were rebuilt nonetheless: a seat that is away makes that more urgent.
    pub(crate) async fn rebuild(
        &self,
        code: Code,
        vnode: VnodeIndex,
        counts: &Counts,
    ) -> Result<(), Error> {
        let inventory = self.inventory(code, vnode).await;
        let rebuild = |(chunk, seats)| {
            self.rebuild_chunk(code, chunk, seats, counts).map(|it| skip_unreadable(it, counts))
        };
        let mut outcomes =
            stream::iter(inventory.gaps()).map(rebuild).buffer_unordered(CHUNKS_AT_ONCE);
        let mut all = inventory.completeness;
        while let Some(outcome) = outcomes.next().await {
            all = all.and(outcome);
        }
        all
    }

    /// For the pass: deletes the fragments that have outlived their upload, and rebuilds those whose loss no mark names.
    pub(crate) async fn examine_fragments(
        &self,
        vnode: VnodeIndex,
        counts: &Counts,
    ) -> Result<(), Error> {
        let Some(code) = self.code else { return Ok(()) };
        let chunks = self.inventory(code, vnode).await.chunks();
        self.remove_late_chunks(chunks.into_iter().map(ChunkId::key).collect(), counts).await?;
        // A member that is down must not stop the pass.
        counts.add(Chore::Skipped, self.rebuild(code, vnode, counts).await.is_err().into());
        Ok(())
    }

    async fn inventory(&self, code: Code, vnode: VnodeIndex) -> Inventory {
        let list =
            |seat| async move { (seat, ChunkId::all_in(&self.fragments(seat), vnode).await) };
        let mut inventory = Inventory { seats: BTreeMap::new(), completeness: Ok(()) };
        for (seat, listed) in join_all(code.seats().map(list)).await {
            match listed {
                Ok(chunks) => _ = inventory.seats.insert(seat, chunks),
                Err(error) => inventory.completeness = Err(error),
            }
        }
        inventory
    }

    async fn rebuild_chunk(
        &self,
        code: Code,
        chunk: ChunkId,
        seats: Vec<u8>,
        counts: &Counts,
    ) -> Result<(), Error> {
        let value = match self.read_chunk(chunk).await {
            // A deletion leaves too few fragments as well. In both cases, there is nothing to wait for.
            Err(Error::Missing(_) | Error::Unreadable(_)) => {
                if let Some(key) = self.object_key(chunk).await?
                    && self.is_named(&key, chunk).await?
                {
                    counts.add(Chore::LostChunk, 1);
                }
                return Ok(());
            }
            value => value?,
        };
        let mut fragments = fragment::encode(code, &value)?;
        fragments.retain(|seat, _| seats.contains(seat));
        let write = |(seat, value)| self.fragments(seat).write_once(chunk.key(), Some(value));
        try_join_all(fragments.into_iter().map(write)).await?;
        counts.add(Chore::Rebuild, seats.len() as u64);
        Ok(())
    }
}
