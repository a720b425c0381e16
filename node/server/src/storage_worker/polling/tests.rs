//! When the two threads poll, and that they stop.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::task::{Context, Wake, Waker};

use super::*;

const LIMIT_US: u64 = 1_000;
/// A limit that no test reaches.
const ENDLESS_US: u64 = u64::MAX;

/// Commits 100 single writes. Each is sent `pause_us` after the end of the commit before, and takes `commit_us`.
/// Returns the end of the last commit.
fn commit_many(polling: &Polling, pause_us: i64, commit_us: u64) -> Instant {
    let mut now = Instant(1_000_000);
    for _ in 0..100 {
        let sent_at = Instant(now.0.saturating_add_signed(pause_us));
        polling.on_submit(sent_at);
        now = Instant(sent_at.0 + commit_us);
        polling.on_commit(Some(sent_at), now);
    }
    now
}

/// A `Polling` that has begun to poll. Its last commit has ended at the start of its clock.
fn begun(limit_us: u64) -> Polling {
    let polling = Polling::new(limit_us, Clock::new(0));
    commit_many(&polling, 300, 200);
    let mut state = polling.state();
    (state.submitted_at, state.committed_at) = (Instant(0), Instant(0));
    drop(state);
    polling
}

#[test]
fn only_single_writes_that_follow_each_other_closely_cause_polling() {
    let polls = |limit_us, pause_us, commit_us| {
        let polling = Polling::new(limit_us, Clock::new(0));
        commit_many(&polling, pause_us, commit_us);
        polling.writer_polls_until().is_some()
    };
    assert!(polls(LIMIT_US, 999, 999));
    assert!(!polls(LIMIT_US, -50, 200), "a write comes during the commit before");
    assert!(!polls(LIMIT_US, 1_000, 200), "rare writes");
    assert!(!polls(LIMIT_US, 300, 1_000), "a slow disk");
    assert!(!polls(0, 0, 0), "turned off");
}

#[test]
fn batches_end_the_polling() {
    let polling = begun(LIMIT_US);
    (1..20).for_each(|number| polling.on_commit(None, Instant(number)));
    assert_eq!(polling.writer_polls_until(), None);
}

#[test]
fn the_event_loop_polls_during_a_commit_and_the_writer_after_it() {
    let polling = begun(LIMIT_US);
    assert_eq!(polling.event_loop_polls_until(), None);
    polling.on_submit(Instant(300));
    assert_eq!(polling.event_loop_polls_until(), Some(Instant(1_300)));
    polling.on_commit(Some(Instant(300)), Instant(500));
    assert_eq!(polling.event_loop_polls_until(), None);
    assert_eq!(polling.writer_polls_until(), Some(Instant(1_500)));
}

#[test]
fn the_writer_gets_its_work_its_timeout_and_the_end_of_the_channel() {
    for polling in [begun(ENDLESS_US), begun(LIMIT_US), Polling::new(0, Clock::new(0))] {
        let (sender, incoming) = channel();
        let receive = |until| polling.receive(&incoming, until);
        let in_an_hour = Instant(0).plus_ms(3_600_000);
        for until in [in_an_hour, Instant(0)] {
            sender.send("work").unwrap();
            assert_eq!(receive(until), Ok("work"));
        }
        let soon = polling.clock.instant().plus_ms(2);
        assert_eq!(receive(soon), Err(RecvTimeoutError::Timeout));
        drop(sender);
        assert_eq!(receive(in_an_hour), Err(RecvTimeoutError::Disconnected));
    }
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Polls a future that is not ready, and returns whether it has asked to be polled again.
fn wakes_itself(future: impl Future) -> bool {
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(woken.clone());
    assert!(pin!(future).poll(&mut Context::from_waker(&waker)).is_pending());
    woken.0.load(Ordering::Relaxed)
}

#[test]
fn the_event_loop_stays_awake_until_the_commit_has_ended() {
    let polling = begun(ENDLESS_US);
    polling.on_submit(Instant(1));
    let mut waiting = pin!(polling.wait_for(std::future::pending()));
    assert!(wakes_itself(&mut waiting) && wakes_itself(&mut waiting));
    polling.on_commit(Some(Instant(1)), Instant(2));
    assert!(!wakes_itself(&mut waiting));
}

#[test]
fn the_event_loop_sleeps_during_a_commit_that_exceeds_the_limit() {
    let polling = begun(LIMIT_US);
    polling.on_submit(Instant(1));
    thread::sleep(Duration::from_micros(2 * LIMIT_US));
    assert!(!wakes_itself(polling.wait_for(std::future::pending())));
}
