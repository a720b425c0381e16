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

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures_util::future::{BoxFuture, pending, ready};
    use quoit_protocol::{ClientRequest, ClientResponse, Key, KeyPage, Limits};
    use quoit_ring::{HybridTime, TableId};
    use quoit_session::{Answer, OperationError, Request};

    use super::*;
    use crate::{Answered, Cluster, Directory, Failed, Id, Tuning};

    /// More than any pass works on at once.
    const CHUNKS: u32 = 40;

    fn keys() -> Vec<Key> {
        let chunk = |number| ChunkId { upload: Id::default(), attempt: Id::default(), number };
        (0..CHUNKS).map(chunk).map(ChunkId::key).collect()
    }

    /// Lists the chunks in every table. Counts all other requests, which fail.
    #[derive(Debug, Default)]
    struct Unreadable(AtomicU32);

    impl Cluster for Unreadable {
        fn perform(
            &self,
            request: Request,
            _: Option<Level>,
        ) -> BoxFuture<'static, Result<Answered, Failed>> {
            if let ClientRequest::ExportKeys(_) = request.message() {
                let page = KeyPage { time: HybridTime::ZERO, keys: keys(), after: None };
                let answer = Answer::Other(ClientResponse::KeyPage(page));
                return ready(Ok(Answered { answer, service: Default::default() })).boxed();
            }
            self.0.fetch_add(1, Ordering::Relaxed);
            let error = OperationError::Timeout { trail: Default::default() };
            ready(Err(Failed { error, change: None })).boxed()
        }

        fn sleep(&self, _: u64) -> BoxFuture<'static, ()> {
            pending().boxed()
        }

        fn elapsed_ms(&self) -> u64 {
            0
        }

        fn random(&self) -> u128 {
            0
        }
    }

    #[test]
    fn conversion_and_tidying_try_every_chunk_although_earlier_ones_fail() {
        let cluster = Arc::new(Unreadable::default());
        let table = quoit_ring::Table::new(TableId(1), "b", Default::default());
        let tuning = Tuning::of(&table, &Limits::default());
        let directory = Directory::new(cluster.clone(), table.id, tuning, Default::default());
        let bucket = Bucket::new(directory, Some(Code::ALL[0]));
        let counts = Counts::default();
        let check = |outcome: Option<Result<(), Error>>| {
            assert!(matches!(outcome, Some(Err(Error::NotDone(_)))), "{outcome:?}");
            assert_eq!(cluster.0.swap(0, Ordering::Relaxed), CHUNKS);
        };
        check(bucket.convert(Code::ALL[0], VnodeIndex(0), &counts).now_or_never());
        check(bucket.remove_late_chunks(keys(), &counts).now_or_never());
    }
}
