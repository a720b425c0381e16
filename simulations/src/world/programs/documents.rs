//! Writes JSON values in transactions with up to the greatest number of keys. Meanwhile the retention of the feed changes, and its events
//! are discarded. Each transaction must be whole, in the table and in its indexes. Some runs also wait for the end of an idempotency id.

use std::collections::BTreeMap;

use quoit_client::feed::{Scope, Start};
use quoit_client::tracking::{
    Feed, FeedOptions, IndexDefinition, IndexField, IndexKind, IndexProjection, LaneCount,
    TrackingChange,
};
use quoit_client::{Cause, NewKind, NewTable, TableOptions};
use quoit_protocol::transaction::{IDEMPOTENCY_MS, STEPS_MAX};

use super::{Outcome, Program};

const TABLE: &str = "documents";
const INDEX: &str = "by-call";

pub(super) fn table(options: TableOptions) -> NewTable {
    let mut index = IndexDefinition::new(
        INDEX,
        IndexKind::Global(IndexField::Pointer("/call".to_owned())),
        None,
    );
    index.projection = IndexProjection::Keys;
    NewTable::new(TABLE, NewKind::Plain, options)
        .tracked([feed(None), TrackingChange::CreateIndex(index)])
}

fn feed(retention_ms: Option<u64>) -> TrackingChange {
    let mut options = FeedOptions::default();
    options.retention_ms = retention_ms;
    options.lanes = LaneCount::try_from(2).ok();
    TrackingChange::EnableFeed(options)
}

pub(super) async fn run(program: &Program) -> Outcome {
    let Program { client, table, link, .. } = program;
    // For each call, the numbers of keys that it may have written.
    let mut calls = BTreeMap::new();
    while program.goes_on(10_000).await {
        let call = calls.len();
        let keys = if call == 0 { STEPS_MAX } else { link.pick(&[5, 17, STEPS_MAX + 1]) };
        let value = format!(r#"{{"call":{call},"rest":[1,2]}}"#);
        let transaction = (0..keys).fold(client.transaction(), |it, key| {
            it.put(table, format!("{call}/{key}"), value.clone())
        });
        let failure = transaction.run().await.err().map(|error| error.class());
        let is_invalid = failure.is_some_and(|it| it.cause == Cause::Invalid);
        program.expect(
            |it| &mut it.limits,
            is_invalid == (keys > STEPS_MAX),
            format!("{keys} keys get {failure:?}"),
        );
        calls.insert(
            call,
            failure.map_or([keys; 2], |it| [0, if it.is_unknown { keys } else { 0 }]),
        );
        let change = link.pick(&[
            feed(Some(Feed::RETENTION_MS_MIN)),
            feed(Some(Feed::RETENTION_MS_MAX)),
            TrackingChange::DiscardEvents,
        ]);
        let _ = client.change_tracking(TABLE, [change]).await;
    }
    program.after_faults().await?;
    compare_index(program, &calls).await;
    change_feed(program).await?;
    // The discard has built the index anew.
    compare_index(program, &calls).await;
    if program.are_clocks_right && link.below(8) == 0 { outlast_id(program).await } else { Ok(()) }
}

/// Each call has stored one of its possible numbers of keys, and the index has as many rows.
async fn compare_index(program: &Program, calls: &BTreeMap<usize, [usize; 2]>) {
    let table = &program.table;
    // The index may lag.
    let outcome = program
        .insist(async || {
            let items = table.export().collect().await?;
            let rows = table.index(INDEX).await?.scan().collect().await?;
            for (call, possible) in calls {
                let stored = items
                    .iter()
                    .filter(|it| it.key.partition.starts_with(format!("{call}/").as_bytes()))
                    .count();
                let indexed =
                    rows.iter().filter(|it| it.value == format!(r#"{{"call":{call}}}"#)).count();
                if !possible.contains(&stored) || indexed != stored {
                    return Err(format!(
                        "call {call} has {stored} keys and {indexed} rows, not one of {possible:?}"
                    )
                    .into());
                }
            }
            Ok(())
        })
        .await;
    program.expect(|it| &mut it.limits, outcome.is_ok(), format!("{outcome:?}"));
}

/// A cursor outlasts a change of the retention, but not a discard.
async fn change_feed(program: &Program) -> Outcome {
    let Program { client, table, .. } = program;
    let change = async |change: TrackingChange| {
        program.insist(async || Ok(client.change_tracking(TABLE, [change.clone()]).await?)).await
    };
    change(feed(Some(Feed::RETENTION_MS_MAX))).await?;
    let cursor =
        program.insist(async || Ok(table.watch(Scope::Table, Start::Now).await?.cursor())).await?;
    let resume = async || table.watch(Scope::Table, Start::Cursor(cursor.clone())).await;

    change(feed(Some(Feed::RETENTION_MS_MIN))).await?;
    let retention_ms = client.record().table(TABLE).and_then(|it| Some(it.feed()?.retention_ms));
    program.expect(
        |it| &mut it.limits,
        retention_ms == Some(Feed::RETENTION_MS_MIN),
        format!("the retention is {retention_ms:?} after its change"),
    );
    program.insist(async || Ok(table.replace("news", "{}").await?)).await?;
    let await_news = async || {
        let mut watch = resume().await?;
        while watch.next().await?.key.partition != "news" {}
        Ok(())
    };
    program.insist(await_news).await?;

    change(TrackingChange::DiscardEvents).await?;
    let is_refused = async || match resume().await {
        Err(error) if error.class().cause == Cause::Missing => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => Err("a cursor outlasts the discard of its events".into()),
    };
    program.insist(is_refused).await
}

/// An idempotency id holds until shortly before its time, and is free again afterwards.
async fn outlast_id(program: &Program) -> Outcome {
    const MARGIN_MS: u64 = 30_000;
    let Program { client, table, link, .. } = program;
    let payment = client.transaction().add(table, "paid", 1).idempotency_id("payment");
    for (pause_ms, wanted) in [(0, "1"), (IDEMPOTENCY_MS - MARGIN_MS, "1"), (4 * MARGIN_MS, "2")] {
        link.pause_us(pause_ms * 1_000).await;
        program.insist(async || Ok(payment.run().await?)).await?;
        let paid = program.insist(async || Ok(table.get("paid").await?)).await?;
        program.expect(
            |it| &mut it.limits,
            paid.single().is_some_and(|it| it.bytes == wanted),
            format!("{pause_ms} ms later, the id has paid {paid:?}"),
        );
    }
    Ok(())
}
