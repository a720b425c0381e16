//! The reading threads and their queue. There is one queue for each class of reads. The queues are served in
//! turn by weight, so reads for clients come first, but the others are never starved. At least half of the threads
//! serve only reads for clients.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};

use quoit_core::Spent;
use quoit_core::event::ReadClass;
use quoit_storage::store::Reader;
use tokio::sync::mpsc::UnboundedSender;

use super::requests::{Answered, Answers, Request, Requests, us_between};
use crate::clock::Clock;

/// How many turns each class gets while all classes wait. The first class is the foreground, which
/// `State::next` relies on.
const WEIGHTS: [(ReadClass, u32); 5] = [
    (ReadClass::Foreground, 32),
    (ReadClass::Handoff, 4),
    (ReadClass::Bulk, 4),
    (ReadClass::Repair, 2),
    (ReadClass::Scrub, 1),
];
/// Maximum number of foreground reads that a thread takes at once. Each of them is short, and their answers
/// are sent together.
const FOREGROUND_AT_ONCE: usize = 64;

/// The queues of waiting reads, shared by the event loop and the reading threads.
#[derive(Debug)]
pub(super) struct Reads {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    queues: [VecDeque<Request>; WEIGHTS.len()],
    /// A class's claim to the next turn: it grows by the class's weight with every turn that the class waits
    /// (smooth weighted round robin, as in Nginx).
    credit: [i64; WEIGHTS.len()],
    /// Number of threads that may still begin a read of another class than the foreground.
    spare: usize,
    reader_count: usize,
    /// The threads that wait. The last one is woken first, so that few threads keep memory while there are few reads.
    idle: Vec<Thread>,
    closed: bool,
}

/// Reads that a thread has taken. Dropping this tells the queue that they are done.
#[derive(Debug)]
pub(super) struct Taken {
    reads: Arc<Reads>,
    pub(super) requests: Requests,
    is_foreground: bool,
}

impl Reads {
    /// The queues of some threads, of which about `background_count` may serve other classes than the foreground at a time.
    pub(super) fn new(reader_count: usize, background_count: usize) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                queues: std::array::from_fn(|_| VecDeque::new()),
                credit: [0; WEIGHTS.len()],
                spare: background_count.min(reader_count / 2).max(1),
                reader_count,
                idle: Vec::new(),
                closed: false,
            }),
        })
    }

    /// Adds reads to the queues of their classes.
    pub(super) fn push(&self, requests: Requests) {
        let mut state = self.state();
        for request in requests {
            let class = request.request.read_class().expect("only reads are queued here");
            let index = WEIGHTS.iter().position(|(known, _)| *known == class);
            let index = index.expect("each class has a weight");
            state.queues[index].push_back(request);
        }
        wake_if_needed(state);
    }

    /// Waits for the next reads. `None` after [`Reads::close`], once the queues are empty.
    pub(super) fn take(self: &Arc<Self>) -> Option<Taken> {
        let mut state = self.state();
        loop {
            if let Some((requests, is_foreground)) = state.next() {
                wake_if_needed(state);
                let reads = Arc::clone(self);
                return Some(Taken { reads, requests, is_foreground });
            }
            if state.closed {
                return None;
            }
            let own = thread::current();
            state.idle.push(own.clone());
            drop(state);
            thread::park();
            state = self.state();
            // A thread may also wake without a reason.
            state.idle.retain(|other| other.id() != own.id());
        }
    }

    /// Has the threads end when the queues are empty.
    pub(super) fn close(&self) {
        let mut state = self.state();
        state.closed = true;
        state.idle.drain(..).for_each(|thread| thread.unpark());
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No code panics while it changes the state, so the state is complete even if the lock is poisoned.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Wakes one thread if a read may begin. That thread wakes the next one, if it leaves reads behind.
fn wake_if_needed(mut state: MutexGuard<'_, State>) {
    let has_work = state.waiting().next().is_some();
    let thread = state.idle.pop_if(|_| has_work);
    drop(state);
    thread.iter().for_each(Thread::unpark);
}

impl State {
    /// The classes with a read that may begin.
    fn waiting(&self) -> impl Iterator<Item = usize> {
        (0..WEIGHTS.len()).filter(|at| (*at == 0 || self.spare > 0) && !self.queues[*at].is_empty())
    }

    /// Takes the next reads, if this thread may begin any. The second value says whether they are foreground.
    fn next(&mut self) -> Option<(Requests, bool)> {
        let waiting: Vec<usize> = self.waiting().collect();
        for index in &waiting {
            self.credit[*index] += i64::from(WEIGHTS[*index].1);
        }
        let total: i64 = waiting.iter().map(|index| i64::from(WEIGHTS[*index].1)).sum();
        let index = waiting.into_iter().rev().max_by_key(|index| self.credit[*index])?;
        self.credit[index] -= total;
        let is_foreground = index == 0;
        // Most of these reads need the disk, so they are spread over the threads.
        let share = self.queues[0].len().div_ceil(self.reader_count);
        let count = if is_foreground { share.min(FOREGROUND_AT_ONCE) } else { 1 };
        let requests: Requests = self.queues[index].drain(..count).collect();
        if self.queues[index].is_empty() {
            self.credit[index] = 0;
        }
        self.spare -= usize::from(!is_foreground);
        Some((requests, is_foreground))
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        if !self.is_foreground {
            // The same thread takes the next read, so no other is woken.
            self.reads.state().spare += 1;
        }
    }
}

/// Executes reads until the queue is closed and empty.
pub(super) fn read_loop(
    reader: &Reader,
    clock: &Clock,
    reads: &Arc<Reads>,
    answers: &UnboundedSender<Answers>,
) {
    while let Some(mut taken) = reads.take() {
        let mut began = clock.instant();
        let answer = |Request { tag, request, until, sent_at }| {
            let answer = match until.is_some_and(|until| began > until) {
                true => request.too_late(),
                false => request.read(reader),
            };
            let waited_us = us_between(sent_at, began);
            let ended = clock.instant();
            let took_us = us_between(std::mem::replace(&mut began, ended), ended);
            Answered { tag, answer, spent: Some(Spent::Read { waited_us, took_us }) }
        };
        let answered = taken.requests.drain(..).map(answer).collect();
        if answers.send(answered).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use quoit_core::event::{CoreTask, StorageRequest, Tag};
    use quoit_ring::{TableId, Token};
    use quoit_storage::layout::StoredKey;

    use super::*;

    fn read() -> Request {
        let key = StoredKey::new(Token(1), TableId(1), b"k", b"").unwrap();
        let request = StorageRequest::Read { key, placement: 3.into(), values: None };
        Request { tag: Tag::Operation(1), request, until: None, sent_at: quoit_core::Instant(0) }
    }

    fn page() -> Request {
        let request = StorageRequest::Page {
            folders: None,
            table: TableId(1),
            placement: 3.into(),
            from: bytes::Bytes::new(),
            to: None,
            direction: quoit_storage::engine::Direction::Ascending,
            rows_max: 1,
            bytes_max: 1,
            with_values: false,
        };
        let tag = Tag::Core(CoreTask::ScrubRead);
        Request { tag, request, until: None, sent_at: quoit_core::Instant(0) }
    }

    #[test]
    fn foreground_reads_come_first_and_the_others_are_not_starved() {
        let reads = Reads::new(2, 2);
        reads.push((0..4).map(|_| page()).collect());
        reads.push((0..64 * 24).map(|_| read()).collect());
        let mut turns = Vec::new();
        while turns.len() < 24 {
            turns.push(reads.take().unwrap().is_foreground);
        }
        assert!(turns[0]);
        let others = turns.iter().filter(|is_foreground| !**is_foreground).count();
        assert!(
            (2..=4).contains(&others),
            "some, while the foreground was never out of work: {turns:?}"
        );
        assert!(turns.iter().position(|turn| !turn).is_some_and(|at| (4..12).contains(&at)));
    }

    #[test]
    fn one_submission_reaches_as_many_threads_as_it_has_reads() {
        let (reads, all_have_one) = (Reads::new(8, 1), std::sync::Barrier::new(8));
        thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    assert_eq!(reads.take().unwrap().requests.len(), 1);
                    all_have_one.wait();
                });
            }
            while reads.state().idle.len() < 8 {
                thread::yield_now();
            }
            reads.push((0..8).map(|_| read()).collect());
        });
    }

    #[test]
    fn one_thread_serves_only_the_foreground() {
        let reads = Reads::new(2, 2);
        reads.push(vec![page(), page()]);
        let first = reads.take().unwrap();
        assert!(!first.is_foreground);
        reads.push(vec![read()]);
        assert!(reads.take().unwrap().is_foreground, "the second page waits for the first");
        drop(first);
        assert!(!reads.take().unwrap().is_foreground);
        reads.close();
        assert!(reads.take().is_none());
    }
}
