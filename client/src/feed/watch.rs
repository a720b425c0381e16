//! [`Watch`]: does the I/O of a follower, which `quoit-session` has.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quoit_protocol::feed::{LanePage, ReadLane};
use quoit_ring::tracking::Lane;
use quoit_session::feed::Follower;

use super::{Cursor, Event, SharedReads, WatchError};
use crate::Table;

/// Default for how long the reads of a lane may fail before a watch reports it.
const PATIENCE: Duration = Duration::from_secs(30);

/// The result of a read of a lane.
pub(super) type PageResult = Result<Arc<LanePage>, WatchError>;

/// The events of a table, from [`Table::watch`]. It goes on by itself when nodes fail or data moves.
///
/// The events of a lane, and so those of a key, come in their order. Events of different lanes come in any order. A watch reads
/// at most one page of each lane ahead, so a caller that is slow only falls behind.
pub struct Watch {
    table: Table,
    follower: Follower,
    reads: FuturesUnordered<BoxFuture<'static, (Lane, PageResult)>>,
    patience: Duration,
    shared: Option<SharedReads>,
}

impl Watch {
    pub(super) fn new(table: Table, follower: Follower) -> Self {
        Self { table, follower, reads: FuturesUnordered::new(), patience: PATIENCE, shared: None }
    }

    /// Sets how long the reads of a lane may fail before [`Watch::next`] reports it. The default is 30 s; with [`Duration::MAX`],
    /// the watch waits for the cluster for ever.
    #[must_use]
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// Sets the size of the events that the watch reads ahead, in all lanes together. The default is 16 MiB. It reads at least one
    /// event of each lane.
    #[must_use]
    pub fn read_ahead(mut self, bytes: usize) -> Self {
        self.follower.set_read_ahead(bytes);
        self
    }

    /// Lets this watch share its requests with the other watches that use `shared`.
    #[must_use]
    pub fn sharing(mut self, shared: &SharedReads) -> Self {
        self.shared = Some(shared.clone());
        self
    }

    /// The position after the last event that [`Watch::next`] has returned. While `next` waits, the cursor also passes the events
    /// of keys that are out of scope. So store it from time to time even without events, and it does not expire.
    pub fn cursor(&self) -> Cursor {
        self.follower.cursor().clone()
    }

    /// Whether the watch knows that its feed has ended, and has returned all events.
    pub fn has_ended(&self) -> bool {
        self.follower.has_ended()
    }

    /// Waits for the next event. No event is lost if the future is dropped.
    ///
    /// # Errors
    /// See [`WatchError`]. After an error the watch may be used again, and continues at the same position.
    pub async fn next(&mut self) -> Result<Event, WatchError> {
        poll_fn(|context| self.poll_next(context)).await
    }

    /// Frees the events that were read ahead, and ends the requests in progress. For a caller that will take no event for long.
    /// The next call of [`Watch::next`] continues at the cursor.
    pub fn pause(&mut self) {
        self.reads.clear();
        self.follower.reset();
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Event, WatchError>> {
        loop {
            // Before an event is returned, so that the other lanes are read while the caller works on it.
            while let Some((lane, request)) = self.follower.next_request() {
                self.reads.push(self.read(lane, request).map(move |page| (lane, page)).boxed());
            }
            let Poll::Ready(Some((lane, page))) = self.reads.poll_next_unpin(context) else {
                break;
            };
            let page = page.inspect_err(|_| self.follower.on_failure(lane))?;
            self.follower.on_page(lane, page)?;
        }
        match self.follower.take_event() {
            Some((lane, number, event)) => Poll::Ready(Ok(Event::new(lane, number, event))),
            None if self.follower.has_ended() => Poll::Ready(Err(WatchError::FeedEnded)),
            None => Poll::Pending,
        }
    }

    fn read(&self, lane: Lane, request: ReadLane) -> BoxFuture<'static, PageResult> {
        let (table, patience) = (self.table.clone(), self.patience);
        let read = move |request| {
            let table = table.clone();
            async move { table.lane_page_patiently(request, patience).await.map(Arc::new) }.boxed()
        };
        match &self.shared {
            Some(shared) => shared.read(lane, request, &self.table.driver.runtime, read),
            None => read(request),
        }
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Watch({}, {:?})", self.table.name(), self.follower.cursor())
    }
}
