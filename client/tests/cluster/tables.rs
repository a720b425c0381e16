//! Changes of a table's options.

use quoit_client::{DefaultTtl, Level, NodeId, TableAlteration, TableChangeError, TableOptions};
use quoit_protocol::ClientRequest;
use quoit_protocol::change::RULES_LEASE_MS;

use crate::fake::Reaction;
use crate::with_client;

#[tokio::test]
async fn an_alteration_keeps_other_options_and_existing_handles_use_it() {
    let (_cluster, client) = with_client(3, |_, _| Reaction::Serve).await;
    let table = client.table("t").await.unwrap();
    let before = table.definition().options.clone();
    let alteration = TableAlteration {
        read_level: Some(Level::One),
        ttl: Some(DefaultTtl::Milliseconds(9)),
        ..TableAlteration::default()
    };
    let record = client.alter_table("t", alteration).await.unwrap();
    let expected = TableOptions { read_level: Level::One, ttl_ms: Some(9), ..before.clone() };
    assert_eq!(record.table("t").unwrap().options, expected);
    assert_eq!(table.levels(), (Level::One, before.write_level));
    assert_eq!(table.with_read_level(Level::All).levels().0, Level::All);
}

#[tokio::test]
async fn an_impossible_alteration_is_not_sent() {
    let (_cluster, client) = with_client(3, |_, _| Reaction::Serve).await;
    let epoch = client.record().epoch;
    let four = TableAlteration { write_level: Some(Level::Exactly(4)), ..Default::default() };
    let error = client.alter_table("t", four).await.unwrap_err();
    assert!(matches!(error, TableChangeError::Options(_)), "{error}");
    assert_eq!(client.refresh_record().await.unwrap().epoch, epoch);
}

#[tokio::test]
async fn a_change_of_the_time_to_live_outlasts_the_lease_of_a_silent_member_and_names_it() {
    let (_cluster, client) = with_client(3, |node, request| match (node, request) {
        (NodeId(3), ClientRequest::AskRecord(_)) => Reaction::Ignore,
        _ => Reaction::Serve,
    })
    .await;
    let endless = TableAlteration { ttl: Some(DefaultTtl::Forever), ..Default::default() };
    let began = tokio::time::Instant::now();
    let (_, unconfirmed) = client.alter_table_and_confirm("t", endless).await.unwrap();
    assert_eq!(unconfirmed, [NodeId(3)]);
    assert!(began.elapsed().as_millis() > RULES_LEASE_MS.into());
}
