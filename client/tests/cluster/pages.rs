//! Descending scans, and exports in the order of the ring.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use quoit_client::{Context, FailureCode, Item, Key, ReadError, ScanRange, Table, VnodeIndex};
use quoit_protocol::ClientRequest;

use crate::fake::{FakeCluster, Reaction, failure};
use crate::with_table;

/// Starts one node with the table `t`, and notes the limit of each request for a page.
async fn start_counting() -> (FakeCluster, Table, Arc<Mutex<Vec<u32>>>) {
    let limits = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&limits);
    let (cluster, table) = with_table(1, move |_, request| {
        seen.lock().expect("no holder panics").extend(match request {
            ClientRequest::ScanDescending(scan) => Some(scan.0.limit),
            ClientRequest::Export(export) => Some(export.limit),
            ClientRequest::ExportSpan(span) => Some(span.export.limit),
            _ => None,
        });
        Reaction::Serve
    })
    .await;
    (cluster, table, limits)
}

async fn put_keys(table: &Table, count: u32) {
    for number in 0..count {
        table
            .put(format!("k{number}"), "v", &Context::none())
            .await
            .expect("the node takes writes");
    }
}

fn sorts(items: &[Item]) -> String {
    items.iter().map(|item| char::from(item.key.sort[0])).collect()
}

#[tokio::test]
async fn a_descending_scan_asks_for_no_more_than_it_returns() {
    let (_cluster, table, limits) = start_counting().await;
    for sort in "abcdefg".chars() {
        table.put(("p", sort.to_string()), "v", &Context::none()).await.unwrap();
    }
    let all = ScanRange::default;
    for (range, expected, requests) in [
        (all(), "gfedcba", vec![3, 3, 3]),
        (ScanRange { limit: Some(1), ..all() }, "g", vec![1]),
        (ScanRange { from: "b".into(), to: Some("g".into()), limit: Some(4) }, "fedc", vec![3, 1]),
        (ScanRange { from: "e".into(), ..all() }, "gfe", vec![3]),
    ] {
        let items = table.scan("p", range).descending().page_items(3).collect().await.unwrap();
        assert_eq!(sorts(&items), expected);
        assert_eq!(std::mem::take(&mut *limits.lock().unwrap()), requests);
    }
}

#[tokio::test]
async fn the_parts_of_an_export_have_each_item_once_and_continue_after_any_key() {
    let (_cluster, table) = with_table(1, |_, _| Reaction::Serve).await;
    put_keys(&table, 60).await;
    let all = table.export_after(None).collect().await.unwrap();
    assert_eq!(all.len(), 60);
    assert!(all.is_sorted_by_key(|item| table.vnode_of(&item.key.partition)));
    for parts in [1, 3, 40] {
        for skipped in [0, 1, 31, 60] {
            let after: Option<Key> = all[..skipped].last().map(|item| item.key.clone());
            let mut joined = Vec::new();
            for part in 0..parts {
                let items = table.export_part(part, parts, after.clone()).collect().await.unwrap();
                assert!(items.iter().all(|it| table.part_of(&it.key.partition, parts) == part));
                joined.extend(items);
            }
            assert_eq!(joined, all[skipped..], "{parts} parts");
        }
    }
    for pages in
        [table.export_part(2, 2, None), table.export_part(0, 0, None), table.export().descending()]
    {
        let error = pages.collect().await.unwrap_err();
        assert!(matches!(error, ReadError::Refused { code: FailureCode::Invalid, .. }), "{error}");
    }
}

#[tokio::test]
async fn the_first_items_of_a_large_table_take_one_request() {
    let (_cluster, table, limits) = start_counting().await;
    put_keys(&table, 200).await;
    let mut pages = table.export_after(None).page_items(2);
    assert_eq!(pages.next().await.unwrap().unwrap().len(), 2);
    // Requests arrive in order, so all requests of the export have arrived before this one.
    table.get("k0").await.unwrap();
    assert_eq!(*limits.lock().unwrap(), [2]);
}

#[tokio::test]
async fn an_export_that_fails_tells_how_far_it_has_come_and_continues_there() {
    let broken = Arc::new(AtomicU32::new(5));
    let refused = Arc::clone(&broken);
    let (_cluster, table) = with_table(1, move |_, request| match request {
        ClientRequest::ExportSpan(it)
            if it.export.head.vnode.0 == refused.load(Ordering::Relaxed) =>
        {
            Reaction::Refuse(failure(FailureCode::Invalid, false, "not now"))
        }
        _ => Reaction::Serve,
    })
    .await;
    let mut pages = table.export_after(None);
    assert_eq!(pages.finished_vnodes(), None);
    pages.next().await.unwrap_err();
    assert_eq!(pages.finished_vnodes(), Some(VnodeIndex(4)));
    broken.store(u32::MAX, Ordering::Relaxed);
    assert_eq!(pages.next().await, Ok(None));
    assert_eq!(pages.finished_vnodes(), Some(VnodeIndex(15)));
}

#[tokio::test]
async fn an_export_skips_empty_virtual_nodes() {
    let (_cluster, table, limits) = start_counting().await;
    put_keys(&table, 1).await;
    assert_eq!(table.export().collect().await.unwrap().len(), 1);
    let requests = limits.lock().unwrap().len();
    assert!(requests <= 5, "{requests} requests for 16 virtual nodes");
}
