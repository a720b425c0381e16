//! The pages of an index and its comparison with the table, against a node whose entries the tests write.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quoit_client::index::{
    FaultKind, Index, IndexError, IndexRow, NoEntry, SortRange, Verification, VerifyEvent,
};
use quoit_client::tracking::{IndexDefinition, IndexField, IndexKind};
use quoit_client::{Context, IntoKey};
use quoit_protocol::ClientRequest;
use tokio::sync::Semaphore;

use crate::fake::{FakeCluster, Reaction};
use crate::with_table;

fn order(day: u32, note: &str) -> Bytes {
    format!(r#"{{"user":"ann","day":{day},"note":"{note}"}}"#).into()
}

/// A table with the items `k0` to `k9` and their entries. The semaphore gets a permit for each query.
async fn start() -> (FakeCluster, Index, Arc<Semaphore>) {
    let queries = Arc::new(Semaphore::new(0));
    let counted = Arc::clone(&queries);
    let (cluster, table) = with_table(1, move |_, request| {
        counted.add_permits(matches!(request, ClientRequest::QueryIndex(_)).into());
        Reaction::Serve
    })
    .await;
    assert!(matches!(table.index("by-user").await, Err(IndexError::Unknown { .. })));
    let field = |pointer: &str| IndexField::Pointer(pointer.to_owned());
    cluster.add_index(IndexDefinition::new(
        "by-user",
        IndexKind::Global(field("/user")),
        Some(field("/day")),
    ));
    for day in 0..10 {
        table.put(format!("k{day}"), order(day, ""), &Context::none()).await.expect("written");
        cluster.add_entry(&format!("k{day}").into_key(), &order(day, ""));
    }
    (cluster, table.index("by-user").await.expect("the client asks for the new record"), queries)
}

fn days(rows: &[IndexRow]) -> String {
    rows.iter().map(|row| char::from(row.key.partition[1])).collect()
}

/// The result of a comparison, and its faults as text.
async fn verify(index: &Index) -> (Verification, Vec<String>) {
    let mut faults = Vec::new();
    let report = |event| {
        if let VerifyEvent::Fault(fault) = event {
            faults.push(format!("{} {}", fault.kind, fault.key.partition.escape_ascii()));
        }
    };
    let result =
        index.verifier().margin(Duration::ZERO).run(report).await.expect("the node answers");
    faults.sort();
    (result, faults)
}

#[tokio::test]
async fn a_query_or_a_scan_continues_after_the_position_of_any_item() {
    let (_cluster, index, _) = start().await;
    let query = || index.query("ann", SortRange::of(2..8)).page_items(2);
    for (day, ascending, descending) in [(0, "234567", ""), (4, "567", "32"), (9, "", "765432")] {
        let position =
            query().position_of(&format!("k{day}").into_key(), &order(day, "other")).unwrap();
        assert_eq!(days(&query().after(position.clone()).collect().await.unwrap()), ascending);
        assert_eq!(
            days(&query().after(position).descending().collect().await.unwrap()),
            descending
        );
    }
    let mut limited = query().limit(3);
    while limited.next().await.unwrap().is_some() {}
    assert!(!limited.is_done());
    let position = limited.position().unwrap().clone();
    assert_eq!(days(&query().after(position.clone()).collect().await.unwrap()), "567");
    assert!(index.query("bob", SortRange::All).after(position).next().await.is_err());

    let first = index.scan().limit(4).collect().await.unwrap();
    let rest = index.scan().after(first[3].position.clone()).collect().await.unwrap();
    assert_eq!((days(&first), days(&rest)), ("0123".to_owned(), "456789".to_owned()));
}

#[tokio::test]
async fn a_comparison_names_each_fault_once_and_looks_nothing_up_in_a_right_index() {
    let (cluster, index, queries) = start().await;
    let put = async |key: &str, value: Bytes| {
        drop(index.table().put(key, value, &Context::none()).await.unwrap())
    };
    put("text", "no JSON".into()).await;
    let (result, faults) = verify(&index).await;
    assert_eq!(
        (result.items, result.indexed, faults.len(), queries.available_permits()),
        (11, 10, 0, 0)
    );
    assert_eq!(result.without_entry[&NoEntry::NoDocument], (1, "text".into_key()));

    put("k1", order(1, "changed")).await;
    put("k2", order(22, "")).await;
    cluster.add_entry(&"gone".into_key(), &order(3, ""));
    let (result, faults) = verify(&index).await;
    assert_eq!(faults, ["missing k2", "surplus gone", "surplus k2", "wrong k1"]);
    assert_eq!(result.faults[&FaultKind::Surplus], 2);
}

#[tokio::test]
async fn a_difference_is_no_fault_while_the_lag_explains_it() {
    let (cluster, index, queries) = start().await;
    cluster.set_lag_ms(3_600_000);
    index.table().put("late", order(1, ""), &Context::none()).await.unwrap();
    // The entry arrives after the comparison has looked for it twice and has asked for the lag twice.
    let catch_up = async {
        drop(queries.acquire_many(4).await);
        cluster.add_entry(&"late".into_key(), &order(1, ""));
        std::future::pending().await
    };
    let (result, faults) =
        tokio::select! { verified = verify(&index) => verified, never = catch_up => never };
    assert_eq!((result.indexed, result.changing, faults.len()), (11, 0, 0));
}
