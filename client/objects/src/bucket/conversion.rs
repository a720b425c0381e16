//! Replaces the replicas of large chunks by fragments. A put enters each such chunk in the bucket's **backlog**. A grace period later, a
//! coder takes these steps:
//!
//! 1. Read the chunk, and write all k + m fragments.
//! 2. Wait until no snapshot is being made.
//! 3. Read and verify all fragments.
//! 4. Delete the replicated chunk, and then its key in the backlog.
//!
//! Invariant 56: a chunk has replicas, or a fragment at each seat that has no mark. A fragment that is lost before step 3 stops the
//! conversion. A later loss marks the seat, and the rebuild finds the other fragments.

use futures_util::future::{join_all, try_join_all};
use futures_util::{FutureExt, StreamExt, stream};
use quoit_ring::{Code, Companion, Level, VnodeIndex};

use super::chunk::ChunkId;
use super::{Bucket, fragment};
use crate::table::{Table, key_of};
use crate::worker::skip_unreadable;
use crate::{Chore, Counts, Error};

/// Maximum number of chunks that one coder converts or rebuilds at the same time.
pub(super) const CHUNKS_AT_ONCE: usize = 4;

impl Bucket {
    /// The table with the keys of the chunks that are still to be converted.
    pub(super) fn backlog(&self) -> Table {
        self.directory.keys.companion(Companion::Backlog)
    }

    /// The code, if a chunk with this number of bytes is to be converted.
    pub(super) fn code_for(&self, bytes: u64) -> Option<Code> {
        self.code.filter(|_| bytes >= self.directory.tuning.coded_bytes_min)
    }

    /// Converts the chunks of a virtual node that are due. Goes on after a chunk that fails, and returns the first error.
    pub(crate) async fn convert(
        &self,
        code: Code,
        vnode: VnodeIndex,
        counts: &Counts,
    ) -> Result<(), Error> {
        let chunks = ChunkId::all_in(&self.backlog(), vnode).await?;
        let convert =
            |chunk| self.convert_chunk(code, chunk, counts).map(|it| skip_unreadable(it, counts));
        let mut outcomes = stream::iter(chunks).map(convert).buffer_unordered(CHUNKS_AT_ONCE);
        let mut all = Ok(());
        while let Some(outcome) = outcomes.next().await {
            if outcome.is_err() {
                // While a seat is away, all further chunks would be read and written in vain.
                let ask =
                    |seat| async move { self.fragments(seat).some_keys(vnode, None, 1).await };
                try_join_all(code.seats().map(ask)).await?;
            }
            all = all.and(outcome);
        }
        all
    }

    async fn convert_chunk(
        &self,
        code: Code,
        chunk: ChunkId,
        counts: &Counts,
    ) -> Result<(), Error> {
        // Many young objects are replaced soon, or read often.
        if self.backlog().get(chunk.key()).await?.age_ms() < self.directory.tuning.grace_ms {
            return Ok(());
        }
        // The chunk was durable before it entered the backlog. So an absent one is converted or deleted.
        if let Some(value) =
            self.chunks.get_at(chunk.key(), Some(Level::Quorum)).await?.answer.value()
        {
            let fragments = fragment::encode(code, &value)?;
            let writes = code.seats().map(|seat| {
                self.fragments(seat).write_once(chunk.key(), Some(fragments[&seat].clone()))
            });
            try_join_all(writes).await?;
            self.outlast_snapshot(chunk).await?;
            for (seat, stored) in
                join_all(code.seats().map(|seat| self.ask_for_fragment(chunk, seat))).await
            {
                if stored?.as_ref() != fragments.get(&seat) {
                    return Err(Error::Contended);
                }
            }
            counts.add(Chore::Conversion, 1);
            self.chunks.write(chunk.key(), None).await?;
        }
        self.backlog().write(chunk.key(), None).await
    }

    /// Makes a round among the manifests, for a key that no object can have. The hold of a snapshot stops such rounds. Without this one,
    /// early parts could lack the fragments, and late parts the replicas.
    async fn outlast_snapshot(&self, chunk: ChunkId) -> Result<(), Error> {
        let no_text = [&[0xff][..], &chunk.key().partition].concat();
        self.directory.keys.set(key_of(no_text), None).await
    }
}
