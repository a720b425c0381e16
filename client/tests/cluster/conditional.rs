//! Conditional puts.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use quoit_client::{ConditionError, ConflictPolicy, Level, Table};
use quoit_protocol::ClientRequest;
use quoit_protocol::condition::{TRACE_MS_BITS, TRACE_MS_MIN};
use quoit_ring::{HybridTime, WallTime};

use crate::fake::{FakeCluster, Reaction};
use crate::{table_of, with_client, with_table};

/// Time after which the traces of a write and its deletion may be garbage-collected.
const UNTRACED_MS: u64 = (1 << TRACE_MS_BITS) + TRACE_MS_MIN;

#[tokio::test]
async fn a_condition_is_refused_where_the_table_cannot_promise_it() {
    let (_cluster, table) = with_table(1, |_, _| Reaction::Serve).await;
    let error = table.put_if_absent("k", "v").await.unwrap_err();
    assert!(error.to_string().contains("keeps only the latest write"), "{error}");
    assert!(!error.is_unknown());
}

#[tokio::test]
async fn a_conditional_put_raises_levels_at_which_it_would_miss_other_writers() {
    let asked = Arc::new(Mutex::new(Vec::new()));
    let levels = Arc::clone(&asked);
    let (_cluster, client) = with_client(3, move |_, request| {
        if let Some(head) = request.head() {
            levels.lock().unwrap().push((matches!(request, ClientRequest::Write(_)), head.level));
        }
        Reaction::Serve
    })
    .await;
    let names = table_of(&client, ConflictPolicy::Siblings).await;
    // R + W > N holds for both handles, but the read of the first would miss the write of the second.
    let first = names.clone().with_read_level(Level::One).with_write_level(Level::All);
    let second = names.with_read_level(Level::All).with_write_level(Level::One);
    first.put_if_absent("alice", "account 17").await.unwrap();
    second.put_if_absent("bob", "account 18").await.unwrap();
    let (read, write) = (|level| (false, Some(level)), |level| (true, Some(level)));
    let expected = [
        read(Level::Quorum),
        write(Level::All),
        read(Level::Quorum),
        read(Level::All),
        write(Level::Quorum),
        read(Level::All),
    ];
    assert_eq!(*asked.lock().unwrap(), expected);
    // Other requests of the handle keep its level.
    assert_eq!(first.get("alice").await.unwrap().service.level, Level::One);
}

#[tokio::test]
async fn a_key_that_was_never_written_counts_as_unchanged_only_while_deletions_leave_traces() {
    let (_cluster, names, now_ms) = with_clock(0).await;
    let old = names.get("alice").await.unwrap().context;
    assert!(old.is_none());
    // Another client may have written and deleted the key since, and the key would look the same.
    now_ms.fetch_add(UNTRACED_MS, Ordering::Relaxed);
    let late = names.put_if_context("alice", "account 17", &old).await;
    assert!(matches!(late, Err(ConditionError::NotMet(_))), "{late:?}");
    let recent = names.get("alice").await.unwrap().context;
    names.put_if_context("alice", "account 17", &recent).await.unwrap();
}

#[tokio::test]
async fn a_conditional_put_that_outlasts_the_traces_of_deletions_is_not_known_to_be_the_only_one() {
    for (write_ms, is_known) in [(1_000, true), (UNTRACED_MS, false)] {
        let (_cluster, names, _) = with_clock(write_ms).await;
        let outcome = names.put_if_absent("alice", "account 17").await;
        let is_contended = matches!(outcome, Err(ConditionError::Contended(_)));
        assert_eq!((outcome.is_ok(), is_contended), (is_known, !is_known), "{outcome:?}");
    }
}

/// A cluster in which each write takes `write_ms`, a table of siblings, and the time of its reads in milliseconds.
async fn with_clock(write_ms: u64) -> (FakeCluster, Table, Arc<AtomicU64>) {
    let now_ms = Arc::new(AtomicU64::new(1 << TRACE_MS_BITS));
    let clock = Arc::clone(&now_ms);
    let (cluster, client) = with_client(3, move |_, request| match request {
        ClientRequest::Get(_) => {
            Reaction::ServeAt(HybridTime::at(WallTime(clock.load(Ordering::Relaxed))))
        }
        ClientRequest::Write(_) => {
            clock.fetch_add(write_ms, Ordering::Relaxed);
            Reaction::Serve
        }
        _ => Reaction::Serve,
    })
    .await;
    (cluster, table_of(&client, ConflictPolicy::Siblings).await, now_ms)
}
