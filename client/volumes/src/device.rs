//! An open volume or snapshot.
//!
//! | file | job |
//! |---|---|
//! | `log` | the pieces that are not durable yet, and the flushes that wait for them |
//! | `regions` | the cached keys of pieces |
//! | `occupancy` | which regions have no data |
//! | `reading` | reads, and the lists that they need |
//! | `writing` | writes and flushes; the tasks that send pieces and advance the cut |
//! | `upkeep` | collects and rewrites the regions that were written |

mod log;
mod occupancy;
mod reading;
mod regions;
mod upkeep;
mod writing;

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use futures_util::future::{try_join, try_join5};

use quoit_ring::Gap;

use self::log::Log;
use self::occupancy::Occupancy;
pub use self::reading::Stretch;
use self::regions::Regions;
use self::upkeep::Backlog;
pub use self::writing::Content;
use crate::catalog::Catalog;
use crate::losses::Loss;
use crate::{Error, Image, SECTOR_BYTES, Tuning, Volumes};

/// Pause before a failed request is made again, in milliseconds. The session has made its quick attempts by then.
const RETRY_MS: u64 = 200;
/// Seconds between two looks of a writer for accepted losses.
const WATCH_S: u64 = 2;

/// An open volume or snapshot. Its methods may be called concurrently, and make progress only while [`Device::run`] is polled.
///
/// A write that has returned shows in all later reads. After a crash, the volume has a prefix of the writes, each as a whole. This
/// prefix includes all writes that had returned before a successful flush began (invariant 60).
pub struct Device {
    source: Arc<Source>,
    tuning: Tuning,
    state: Mutex<State>,
}

/// What a device has opened.
struct Source {
    volumes: Volumes,
    name: String,
    image: Image,
    /// The catalog at that time. The parents of a generation never change.
    catalog: Catalog,
    /// The losses of the catalog that concern the image.
    losses: Vec<Loss>,
}

#[derive(Default)]
struct State {
    size_bytes: u64,
    is_full: bool,
    log: Log,
    regions: Regions,
    occupancy: Occupancy,
    backlog: Backlog,
    /// Seconds since the device was opened.
    seconds: u64,
    /// The error that has made the device useless.
    end: Option<Error>,
    /// The futures that wait for a change of this state.
    waiting: Vec<Waker>,
}

impl Device {
    pub(crate) fn new(volumes: Volumes, name: &str, catalog: Catalog, tuning: Tuning) -> Self {
        let image = catalog.images[name];
        let state = Mutex::new(State { size_bytes: image.size_bytes, ..State::default() });
        let losses = if tuning.salvages { Vec::new() } else { catalog.losses_of(image.generation) };
        Self {
            source: Arc::new(Source { volumes, name: name.to_owned(), image, catalog, losses }),
            tuning,
            state,
        }
    }

    /// The image, with the size that the device knows.
    pub fn image(&self) -> Image {
        Image { size_bytes: self.state().size_bytes, ..self.source.image }
    }

    /// Learns whether the volume has grown.
    pub async fn refresh_size(&self) -> Result<(), Error> {
        let size_bytes = self.source.present_image().await?.size_bytes;
        self.change(|state| state.size_bytes = state.size_bytes.max(size_bytes));
        Ok(())
    }

    /// Says whether the table has reached its quota. The device then refuses data, but still writes zeros, which make room.
    pub fn set_full(&self, is_full: bool) {
        self.state().is_full = is_full;
    }

    /// Sends pieces, advances the cut, and collects. To drop this future is like a crash.
    pub async fn run(&self) -> Infallible {
        let Err(error) = match self.source.image.is_snapshot() {
            true => self.count_seconds().await,
            false => try_join5(
                self.count_seconds(),
                self.watch_losses(),
                self.send_pieces(),
                self.advance_cut(),
                self.keep_up(),
            )
            .await
            .map(|it| it.0),
        };
        self.change(|state| state.end = Some(error));
        pending().await
    }

    /// Waits until the device has become useless, as by [`Error::Fenced`]. All requests then fail with the same error.
    pub async fn ended(&self) -> Error {
        let Err(error) = self.wait(|_| None::<Infallible>).await;
        error
    }

    /// Flushes, frees the space of overwritten data, and seals the cut. So the next writer need not take over.
    pub async fn close(&self) -> Result<(), Error> {
        if self.source.image.is_snapshot() {
            return Ok(());
        }
        self.flush().await?;
        self.finish_upkeep().await?;
        self.source.volumes.seal(self.source.image).await?;
        Ok(())
    }

    async fn count_seconds(&self) -> Result<Infallible, Error> {
        loop {
            self.sleep(1_000).await;
            self.change(|state| state.seconds += 1);
        }
    }

    /// Ends the writer after an accepted loss. What its generation writes would count as lost.
    async fn watch_losses(&self) -> Result<Infallible, Error> {
        loop {
            let due = self.state().seconds + WATCH_S;
            self.wait(|state| (state.seconds >= due).then_some(())).await?;
            if self.source.check_whole().await == Err(Error::Interrupted) {
                return Err(Error::Interrupted);
            }
        }
    }

    /// Checks the place of a request, and returns it.
    fn check(&self, offset: u64, length: u64) -> Result<Range<u64>, Error> {
        let state = self.state();
        state.end.clone().map_or(Ok(()), Err)?;
        let end = offset
            .checked_add(length)
            .filter(|end| *end <= state.size_bytes)
            .ok_or(Error::BeyondEnd)?;
        match length > 0 && (offset | length).is_multiple_of(SECTOR_BYTES) {
            true => Ok(offset..end),
            false => Err(Error::Invalid("a request covers whole sectors of 512 bytes".to_owned())),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a device is not used after a panic")
    }

    /// Changes something that other futures may wait for.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state();
        state.wake_all();
        change(&mut state)
    }

    /// Waits until a function of the state returns something, or the device ends.
    async fn wait<T>(&self, mut ready: impl FnMut(&mut State) -> Option<T>) -> Result<T, Error> {
        poll_fn(|context| {
            let mut state = self.state();
            let outcome = state.end.clone().map(Err).or_else(|| ready(&mut state).map(Ok));
            if outcome.is_none() {
                state.subscribe(context);
            }
            outcome.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    async fn sleep(&self, ms: u64) {
        self.source.volumes.keys.cluster.sleep(ms).await;
    }
}

impl Source {
    /// The image as the catalog has it at present.
    async fn present_image(&self) -> Result<Image, Error> {
        let is_same = |it: &Image| Image { size_bytes: self.image.size_bytes, ..*it } == self.image;
        self.volumes.images().await?.remove(&self.name).filter(is_same).ok_or(Error::Fenced)
    }

    /// Fails if a collection, or a loss that the device does not know, may have deleted pieces that it shows.
    async fn check_protected(&self) -> Result<(), Error> {
        let is_kept = async {
            match self.image.is_snapshot() {
                true => self.present_image().await.map(drop),
                false if self.volumes.cut(self.image).await?.is_sealed => Err(Error::Fenced),
                false => Ok(()),
            }
        };
        try_join(is_kept, self.check_whole()).await.map(drop)
    }

    async fn check_whole(&self) -> Result<(), Error> {
        let is_new = |gap: &Gap| gap.epoch > self.catalog.noted;
        if self.volumes.present_gaps().await?.iter().any(is_new) {
            Err(Error::Interrupted)
        } else {
            Ok(())
        }
    }
}

impl State {
    fn subscribe(&mut self, context: &Context<'_>) {
        if !self.waiting.iter().any(|waker| waker.will_wake(context.waker())) {
            self.waiting.push(context.waker().clone());
        }
    }

    fn wake_all(&mut self) {
        self.waiting.drain(..).for_each(Waker::wake);
    }
}
