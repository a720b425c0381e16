//! Request coalescing for watches. All watches that have caught up wait for the same number of a lane, so one request serves them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, WeakShared};
use quoit_protocol::feed::{LaneOutcome, LanePosition, ReadLane};
use quoit_ring::TableId;
use quoit_ring::tracking::{FeedId, Lane};

use super::watch::PageResult;
use crate::ReadError;
use crate::runtime::Runtime;

/// Number of remembered requests from which on those that have ended are removed.
const SWEEP_COUNT_MIN: usize = 64;

/// Lets many watches of one client share their requests; see [`Watch::sharing`](super::Watch::sharing). Cheap to clone.
///
/// Shared requests bring the events of all keys of their lane, and each watch picks its own. So this is for programs with many
/// watches, such as servers. A request has the settings of the watch that begins it.
#[derive(Clone, Default)]
pub struct SharedReads(Arc<Mutex<Requests>>);

#[derive(Default)]
struct Requests {
    /// By table, feed, lane and first number. The watches own the requests, so a request ends with its last watch.
    running:
        BTreeMap<(TableId, FeedId, Lane, LanePosition), WeakShared<BoxFuture<'static, PageResult>>>,
    sweep_count: usize,
}

impl SharedReads {
    /// Joins the request that reads this lane from the same number on, or begins one with `read`.
    pub(super) fn read(
        &self,
        lane: Lane,
        request: ReadLane,
        runtime: &Arc<dyn Runtime>,
        read: impl Fn(ReadLane) -> BoxFuture<'static, PageResult> + Send + 'static,
    ) -> BoxFuture<'static, PageResult> {
        let key = (request.head.table, request.feed, lane, request.from);
        let mut requests = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A page without events, or an error, must not be returned a second time: the watch would never wait.
        let is_useful = |page: &PageResult| page.as_ref().is_ok_and(|page| page.next > page.first);
        let running = requests.running.get(&key).and_then(WeakShared::upgrade);
        if let Some(running) = running.filter(|running| running.peek().is_none_or(is_useful)) {
            return running.boxed();
        }
        if requests.running.len() >= requests.sweep_count {
            requests.running.retain(|_, running| running.upgrade().is_some());
            requests.sweep_count = (2 * requests.running.len()).max(SWEEP_COUNT_MIN);
        }
        // A task repeats the waits that bring nothing. If their ends woke thousands of idle watches, other requests would be delayed.
        let task = runtime.begin(async move {
            loop {
                match read(ReadLane { filter: None, ..request.clone() }).await {
                    Ok(page) if page.outcome == LaneOutcome::Open && page.next == page.first => {}
                    news => return news,
                }
            }
        });
        let running =
            task.map(|page| page.unwrap_or(Err(ReadError::Closed.into()))).boxed().shared();
        requests.running.extend(running.downgrade().map(|weak| (key, weak)));
        running.boxed()
    }
}

impl fmt::Debug for SharedReads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedReads").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use quoit_protocol::feed::LanePage;
    use quoit_ring::{Epoch, HybridTime};

    use super::*;
    use crate::runtime::Tokio;

    #[tokio::test]
    async fn waits_that_bring_nothing_wake_no_watch() {
        let reads = AtomicU64::new(1);
        let read = move |_| {
            let next = reads.fetch_add(1, Ordering::Relaxed) / 10;
            let (time, epoch, outcome) = (HybridTime::ZERO, Epoch(1), LaneOutcome::Open);
            let page = LanePage { time, epoch, first: 0, next, end: next, events: vec![], outcome };
            tokio::task::yield_now().map(|()| Ok(Arc::new(page))).boxed()
        };
        let request = ReadLane::new(TableId(1), FeedId(1), Lane(0), LanePosition::Number(0));
        let runtime: Arc<dyn Runtime> = Arc::new(Tokio::start());
        let mut page = SharedReads::default().read(Lane(0), request, &runtime, read);
        let mut polls = 0;
        let page = std::future::poll_fn(|context| {
            polls += 1;
            page.poll_unpin(context)
        });
        assert_eq!((page.await.unwrap().next, polls), (1, 2));
    }
}
