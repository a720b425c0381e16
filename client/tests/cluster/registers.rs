//! Changes in `register` tables.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quoit_client::{Change, ConditionError, ConflictPolicy, Context, Profile, RetryPolicy, Table};
use quoit_protocol::ClientRequest;

use crate::fake::{FakeCluster, Reaction};
use crate::{table_of, with_client};

/// A cluster that loses the answers to the first `lost` changes, and a table with this policy.
async fn losing(lost: usize, policy: ConflictPolicy) -> (FakeCluster, Table) {
    let count = AtomicUsize::new(0);
    let (cluster, client) = with_client(3, move |_, request| match request {
        ClientRequest::ChangeKey(_) if count.fetch_add(1, Ordering::SeqCst) < lost => {
            Reaction::LoseAnswer
        }
        _ => Reaction::Serve,
    })
    .await;
    (cluster, table_of(&client, policy).await)
}

#[tokio::test]
async fn a_write_is_refused_if_its_condition_is_false_and_shows_what_the_key_holds() {
    let (_cluster, seats) = losing(0, ConflictPolicy::Register).await;
    let written = seats.put_if_absent("12A", "ann").await.unwrap();
    match seats.put_if_absent("12A", "ben").await {
        Err(ConditionError::NotMet(reading)) => {
            assert_eq!(reading.single().unwrap().bytes, "ann");
            assert_eq!(reading.context, written.context);
        }
        other => panic!("{other:?}"),
    }
    seats.put_if_context("12A", "ann, paid", &written.context).await.unwrap();
    seats.put_if_value("12A", "ben", "ann, paid").await.unwrap();
    let outdated = [
        seats.put_if_context("12A", "ann", &written.context).await,
        seats.put_if_value("12A", "ann", "ann, paid").await,
        seats.delete_if_value("12A", "ann").await,
        seats.delete_if_context("12A", &written.context).await,
    ];
    for outcome in outdated {
        assert!(matches!(outcome, Err(ConditionError::NotMet(_))), "{outcome:?}");
    }
    seats.delete_if_value("12A", "ben").await.unwrap();
    assert!(seats.get("12A").await.unwrap().is_absent());
}

#[tokio::test]
async fn a_change_whose_answer_is_lost_is_made_once() {
    let (_cluster, counters) = losing(2, ConflictPolicy::Register).await;
    assert_eq!(counters.add("visits", 5).await.unwrap(), 5);
    assert_eq!(counters.add("visits", -7).await.unwrap(), -2);
}

#[tokio::test]
async fn a_change_with_an_unknown_outcome_can_be_repeated_once_under_its_id() {
    let (_cluster, counters) = losing(1, ConflictPolicy::Register).await;
    let counters = counters.with_profile(&Profile::new().retry(RetryPolicy::never()));
    let error = counters.add("visits", 1).await.unwrap_err();
    assert!(error.is_unknown());
    let ConditionError::Unknown { id, .. } = error else { panic!("{error:?}") };
    assert!(error.to_string().ends_with(&format!("repeat it with the id {id}")), "{error}");
    let repeating = counters.repeating(id);
    assert_eq!(repeating.add("visits", 1).await.unwrap(), 1);
    assert_eq!(repeating.add("visits", 1).await.unwrap(), 2, "the second call is a new change");
}

#[tokio::test]
async fn an_addition_whose_sum_was_replaced_before_it_was_known_says_so() {
    let (_cluster, counters) = losing(1, ConflictPolicy::Register).await;
    let once = counters.with_profile(&Profile::new().retry(RetryPolicy::never()));
    let error = once.add("visits", 1).await.unwrap_err();
    let ConditionError::Unknown { id, .. } = error else { panic!("{error:?}") };
    counters.replace("visits", "closed").await.unwrap();
    let error = counters.clone().repeating(id).add("visits", 1).await.unwrap_err();
    assert!(matches!(error, ConditionError::Contended(_)), "{error:?}");
    assert_eq!(counters.get("visits").await.unwrap().single().unwrap().bytes, "closed");
}

#[tokio::test]
async fn a_write_is_sent_as_a_change_because_nodes_recognise_it() {
    let plain_writes = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&plain_writes);
    let (_cluster, client) = with_client(3, move |_, request| {
        if let ClientRequest::Write(_) = request {
            count.fetch_add(1, Ordering::SeqCst);
        }
        Reaction::Serve
    })
    .await;
    let table = table_of(&client, ConflictPolicy::Register).await;
    table.put("k", "v", &Context::none()).await.unwrap();
    let idempotent = table.idempotent(true);
    idempotent.put("k", "w", &Context::none()).await.unwrap();
    assert_eq!(idempotent.get("k").await.unwrap().single().unwrap().bytes, "w");
    idempotent.delete("k", &Context::none()).await.unwrap();
    assert!(idempotent.get("k").await.unwrap().is_absent());
    assert_eq!(plain_writes.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn no_update_of_a_register_is_lost() {
    let (_cluster, table) = losing(0, ConflictPolicy::Register).await;
    let mut writers = tokio::task::JoinSet::new();
    // An update has 16 rounds, and begins a new one only if another update has succeeded. There are 12 others.
    for _ in 0..4 {
        let table = table.clone();
        writers.spawn(async move {
            for _ in 0..4 {
                let append = |values: &[quoit_client::Value]| {
                    let held = values.first().map_or(&b""[..], |value| &value.bytes[..]);
                    Change::Put([held, b"x"].concat().into())
                };
                table.update("k", append).await.unwrap();
            }
        });
    }
    writers.join_all().await;
    assert_eq!(table.get("k").await.unwrap().single().unwrap().bytes, "x".repeat(16));
}

#[tokio::test]
async fn tables_with_other_policies_have_no_exact_conditions() {
    let (_cluster, table) = losing(0, ConflictPolicy::Siblings).await;
    let id = "0".repeat(48).parse().unwrap();
    let errors = [
        table.put_if_value("k", "v", "w").await.unwrap_err(),
        table.delete_if_context("k", &Context::none()).await.unwrap_err(),
        table.add("k", 1).await.unwrap_err(),
        table.clone().repeating(id).put_if_absent("k", "v").await.unwrap_err(),
    ];
    for error in errors {
        assert!(!error.is_unknown());
        let advice = "it has the policy siblings; create a table with the policy register";
        assert!(error.to_string().contains(advice), "{error}");
    }
    assert!(table.get("k").await.unwrap().is_absent());
}
