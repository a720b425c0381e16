//! Writes and flushes. A write only appends pieces to the log. One task sends them, and another one advances the cut behind them.

use std::convert::Infallible;
use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quoit_protocol::quota::Exceeded;

use super::log::Queued;
use super::{Device, RETRY_MS, State};
use crate::catalog::Point;
use crate::piece::{Piece, Region, Sectors, WHOLE, bytes_of, split};
use crate::{Error, SECTOR_BYTES};

/// Pause before a piece is offered to a full table again, in milliseconds.
const FULL_RETRY_MS: u64 = 2_000;

/// The place and the value of a piece. The value of zeros is empty.
pub(super) type Part = (Region, Sectors, Bytes);

/// What a write puts into adjacent whole sectors.
#[derive(Debug, Clone, Copy)]
pub enum Content<'a> {
    /// These bytes. Blocks of zeros among them become holes.
    Data(&'a [u8]),
    /// This number of zero bytes, which take no space.
    Hole(u64),
    /// This number of zero bytes, which are stored like data.
    Zeros(u64),
}

impl Device {
    /// Writes whole sectors. With `is_durable` (FUA), a flush follows; otherwise the call waits only for room in the log.
    pub async fn write(&self, offset: u64, data: &[u8], is_durable: bool) -> Result<(), Error> {
        self.write_all(&[(offset, Content::Data(data))], is_durable).await
    }

    /// Like [`Device::write`], for zeros. Their space is freed unless a snapshot or a clone needs it.
    pub async fn write_zeros(
        &self,
        offset: u64,
        length: u64,
        is_durable: bool,
    ) -> Result<(), Error> {
        self.write_all(&[(offset, Content::Hole(length))], is_durable).await
    }

    /// Like [`Device::write`], for several contents at offsets where they do not overlap. A crash leaves all of them or none.
    pub async fn write_all(
        &self,
        contents: &[(u64, Content<'_>)],
        is_durable: bool,
    ) -> Result<(), Error> {
        let mut parts = Vec::new();
        for &(offset, content) in contents {
            parts.extend(self.parts_of(offset, content).await?);
        }
        self.submit(parts, is_durable).await
    }

    /// Waits until all writes that have returned are durable on a quorum, and below the cut.
    pub async fn flush(&self) -> Result<(), Error> {
        let wanted = self.change(|state| state.log.on_flush());
        self.wait_for_log(|state| (state.log.cut >= wanted).then_some(())).await
    }

    async fn parts_of(&self, offset: u64, content: Content<'_>) -> Result<Vec<Part>, Error> {
        let block_sectors = self.tuning.block_sectors;
        Ok(match content {
            Content::Data(mut rest) => {
                let blocks = split(self.check(offset, rest.len() as u64)?, block_sectors);
                with_values(blocks, |bytes| {
                    value_of(rest.split_off(..bytes).expect("the blocks are as long as the data"))
                })
            }
            Content::Hole(length) => {
                let regions = split(self.check(offset, length)?, WHOLE.end);
                with_values(self.with_data(regions).await?, |_| Bytes::new())
            }
            Content::Zeros(length) => {
                // All pieces share one block of memory.
                let zeros = Bytes::from(vec![0; bytes_of(&(0..block_sectors))]);
                let blocks = split(self.check(offset, length)?, block_sectors);
                with_values(blocks, |bytes| zeros.slice(..bytes))
            }
        })
    }

    async fn submit(&self, mut parts: Vec<Part>, is_durable: bool) -> Result<(), Error> {
        if self.source.image.is_snapshot() {
            return Err(Error::ReadOnly);
        }
        if self.state().is_full && parts.iter().any(|(.., value)| !value.is_empty()) {
            return Err(Error::Full);
        }
        let has_room = |state: &State| {
            state.log.has_room() && state.backlog.has_room() && state.log.refused.is_empty()
        };
        self.wait_for_log(|state| {
            has_room(state).then(|| self.append(state, std::mem::take(&mut parts)))
        })
        .await?;
        if is_durable { self.flush().await } else { Ok(()) }
    }

    /// Gives the pieces of one write consecutive numbers. From here on, reads show them.
    pub(super) fn append(&self, state: &mut State, parts: Vec<Part>) {
        let before = state.log.last;
        for (number, (region, sectors, value)) in (before + 1..).zip(parts) {
            let point = Point { generation: self.source.image.generation, number };
            let piece =
                Piece { point, start: sectors.start, end: sectors.end, is_zeros: value.is_empty() };
            state.regions.change(region, |pieces| _ = pieces.insert(piece));
            state.occupancy.mark(region);
            state.backlog.on_written(region);
            state.log.push(Queued { region, piece, value, before });
        }
        state.regions.shrink(self.tuning.cached_keys_max, &state.log);
        state.wake_all();
    }

    /// Like [`Device::wait`], but gives up if the cluster does not take the log's pieces.
    pub(super) async fn wait_for_log(
        &self,
        mut ready: impl FnMut(&mut State) -> Option<()>,
    ) -> Result<(), Error> {
        let (mut progress, mut until) = (None, 0);
        self.wait(|state| {
            // A throttled table is slow, but makes progress.
            if progress.replace((state.log.cut, state.log.acknowledged())) != progress {
                until = state.seconds + self.tuning.patience_s;
            }
            match ready(state) {
                None if !state.log.refused.is_empty() => Some(Err(Error::Full)),
                None if state.seconds > until => Some(Err(Error::Stalled)),
                ready => ready.map(Ok),
            }
        })
        .await?
    }

    pub(super) async fn send_pieces(&self) -> Result<Infallible, Error> {
        let mut sending = FuturesUnordered::new();
        loop {
            let next = poll_fn(|context| {
                let mut state = self.state();
                state.subscribe(context);
                sending.extend(
                    std::iter::from_fn(|| state.log.next_to_send()).map(|queued| self.send(queued)),
                );
                drop(state);
                match sending.poll_next_unpin(context) {
                    Poll::Ready(Some(sent)) => Poll::Ready(sent),
                    Poll::Ready(None) | Poll::Pending => Poll::Pending,
                }
            });
            let number = next.await?;
            self.change(|state| state.log.on_acknowledged(number));
        }
    }

    /// Writes a piece, and returns its number. The attempts have no limit: the write has been answered, and all later ones wait for it.
    async fn send(&self, Queued { region, piece, value, .. }: Queued) -> Result<u64, Error> {
        loop {
            match self.source.volumes.pieces.write(piece.key(region), Some(value.clone())).await {
                Ok(()) => return Ok(piece.point.number),
                Err(error) if error.exceeded() == Some(Exceeded::Bytes) => {
                    self.change(|state| state.log.refused.insert(piece.point.number));
                    self.sleep(FULL_RETRY_MS).await;
                }
                Err(error) if error.is_transient() => self.sleep(RETRY_MS).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Writes the cut whenever a flush waits for it, and every second. So others see that the writer runs, and the writer sees a seal.
    pub(super) async fn advance_cut(&self) -> Result<Infallible, Error> {
        loop {
            let second = self.state().seconds;
            let is_due = |state: &State| state.log.is_cut_wanted() || state.seconds > second;
            let (from, to) = self
                .wait(|state| is_due(state).then(|| (state.log.cut, state.log.durable())))
                .await?;
            match self.source.volumes.advance(self.source.image, Some(from), to).await {
                Ok(cut) => self.change(|state| state.log.on_cut(cut)),
                Err(error) if error.is_transient() => self.sleep(RETRY_MS).await,
                Err(error) => return Err(error),
            }
        }
    }
}

/// Gives each place the value that a function returns for its length in bytes.
fn with_values(places: Vec<(Region, Sectors)>, mut value: impl FnMut(usize) -> Bytes) -> Vec<Part> {
    let part =
        |(region, sectors): (Region, Sectors)| (region, sectors.clone(), value(bytes_of(&sectors)));
    places.into_iter().map(part).collect()
}

/// The value of a piece with these bytes. It is a copy, so that a delayed piece does not keep a large request in memory.
pub(super) fn value_of(data: &[u8]) -> Bytes {
    const ZEROS: [u8; SECTOR_BYTES as usize] = [0; _];
    if data.chunks(ZEROS.len()).all(|sector| sector == ZEROS) {
        Bytes::new()
    } else {
        Bytes::copy_from_slice(data)
    }
}
