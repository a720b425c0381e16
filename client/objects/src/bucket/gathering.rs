//! Reads a chunk from its fragments. The k fragments of data need no decoding, so they are asked for first. If one of them is missing or
//! slow, a **degraded read** asks for the parity too, and takes any k.

use bytes::Bytes;
use futures_util::future::{BoxFuture, Either, pending, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quoit_ring::{Code, Companion};

use super::Bucket;
use super::chunk::{ChunkId, MISSING};
use super::fragment::{self, Fragments};
use crate::Error;
use crate::table::{Pending, Table};

/// How long a reader waits for the fragments of data before it asks for the parity, in milliseconds.
pub(super) const HEDGE_MS: u64 = 100;

/// The request for a fragment, with its seat.
type Asked = BoxFuture<'static, (u8, Result<Option<Bytes>, Error>)>;

impl Bucket {
    /// The table with the fragments of a seat.
    pub(super) fn fragments(&self, seat: u8) -> Table {
        self.directory.keys.companion(Companion::Fragments(seat))
    }

    /// Asks for the fragments of data at once. Ends with [`MISSING`] only if more than m seats have answered that they have none.
    pub(super) fn gather(&self, code: Code, chunk: ChunkId) -> Pending<Bytes> {
        let mut asked = FuturesUnordered::from_iter(
            (0..code.data()).map(|seat| self.ask_for_fragment(chunk, seat)),
        );
        let bucket = self.clone();
        Box::pin(async move {
            let (mut found, mut absent, mut failure) = (Fragments::new(), 0, MISSING);
            let (mut parity, mut hedge) =
                (code.data()..code.width(), bucket.chunks.cluster.sleep(HEDGE_MS));
            while found.len() < code.data().into() {
                let answer = match select(asked.next(), &mut hedge).await {
                    Either::Left((None, _)) => return Err(failure),
                    Either::Left((answer, _)) => answer,
                    Either::Right(_) => None,
                };
                match answer {
                    Some((seat, Ok(Some(value)))) => {
                        found.insert(seat, value);
                        continue;
                    }
                    Some((_, Ok(None))) if absent == code.parity() => return Err(MISSING),
                    Some((_, Ok(None))) => absent += 1,
                    Some((_, Err(error))) => failure = error,
                    None => hedge = pending().boxed(),
                }
                asked.extend(parity.by_ref().map(|seat| bucket.ask_for_fragment(chunk, seat)));
            }
            fragment::decode(code, &found)
        })
    }

    pub(super) fn ask_for_fragment(&self, chunk: ChunkId, seat: u8) -> Asked {
        let asked = self.fragments(seat).get(chunk.key());
        asked.map(move |held| (seat, held.map(|it| it.value()))).boxed()
    }
}
