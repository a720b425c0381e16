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

    /// Deletes the fragments of deleted uploads, and rebuilds missing fragments that no member has reported as lost.
    pub(crate) async fn examine_fragments(
        &self,
        vnode: VnodeIndex,
        counts: &Counts,
    ) -> Result<(), Error> {
        let Some(code) = self.code else { return Ok(()) };
        let chunks = self.inventory(code, vnode).await.chunks();
        let removed =
            self.remove_late_chunks(chunks.into_iter().map(ChunkId::key).collect(), counts).await;
        // A member that is down must not stop the pass.
        counts.add(Chore::Skipped, self.rebuild(code, vnode, counts).await.is_err().into());
        removed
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

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use bytes::Bytes;
    use futures_util::future::{BoxFuture, pending};
    use quoit_protocol::{ClientRequest, ClientResponse, KeyPage, Limits};
    use quoit_ring::{Companion, HybridTime, Level, Table, TableId};
    use quoit_session::{Answer, Request};

    use super::*;
    use crate::{Answered, Cluster, Directory, Failed, Id, Tuning};

    const CODE: Code = Code::ALL[0];
    const BUCKET: TableId = TableId(1);
    const VALUE: Bytes = Bytes::from_static(b"\x01\x00\x01kdata");

    /// What each table holds of a single chunk.
    #[derive(Debug)]
    struct OneChunk(Mutex<BTreeMap<TableId, Bytes>>);

    impl Cluster for OneChunk {
        fn perform(
            &self,
            request: Request,
            _: Option<Level>,
        ) -> BoxFuture<'static, Result<Answered, Failed>> {
            let mut held = self.0.lock().unwrap();
            let answered = match request.message() {
                ClientRequest::Get(get) => Answered::of_value(held.get(&get.head.table).cloned()),
                ClientRequest::Write(write) => {
                    Answered::of_value(held.insert(write.head.table, write.value.clone().unwrap()))
                }
                ClientRequest::ExportKeys(export) => {
                    let chunk =
                        ChunkId { upload: Id::default(), attempt: Id::default(), number: 0 };
                    let keys = Vec::from_iter(held.get(&export.0.head.table).map(|_| chunk.key()));
                    let page = ClientResponse::KeyPage(KeyPage {
                        time: HybridTime::ZERO,
                        keys,
                        after: None,
                    });
                    Answered { answer: Answer::Other(page), service: Default::default() }
                }
                other => panic!("a rebuild sends {other:?}"),
            };
            Box::pin(async { Ok(answered) })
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

    /// Rebuilds a chunk of which only the first seat has a fragment. Returns the number of tables that hold something afterwards.
    fn rebuild(has_replicas: bool) -> Result<usize, Error> {
        let first =
            (Companion::Fragments(0).of(BUCKET), fragment::encode(CODE, &VALUE)?[&0].clone());
        let replicas = has_replicas.then_some((Companion::Chunks.of(BUCKET), VALUE));
        let cluster = Arc::new(OneChunk(Mutex::new(replicas.into_iter().chain([first]).collect())));
        let tuning = Tuning::of(&Table::new(BUCKET, "b", Default::default()), &Limits::default());
        let bucket = Bucket::new(
            Directory::new(cluster.clone(), BUCKET, tuning, Default::default()),
            Some(CODE),
        );
        let counts = Counts::default();
        bucket
            .rebuild(CODE, VnodeIndex(0), &counts)
            .now_or_never()
            .expect("all answers are ready")?;
        assert_eq!(counts.get(Chore::LostChunk), 0);
        Ok(cluster.0.lock().unwrap().len())
    }

    /// A coder may have verified the fragments before their loss, and be about to delete the replicas.
    #[test]
    fn a_chunk_that_still_has_replicas_gets_its_fragments_too() {
        assert_eq!(rebuild(true), Ok(7));
    }

    #[test]
    fn a_partly_deleted_chunk_is_neither_lost_nor_in_the_way() {
        assert_eq!(rebuild(false), Ok(1));
    }
}
