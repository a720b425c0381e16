//! Benchmarks of tables with a feed or an index: turns these on, and samples their lag.

use std::pin::pin;
use std::time::Duration;

use quoit_cli::{CommandError, note};
use quoit_client::tracking::{
    Awaited, FeedOptions, IndexDefinition, IndexField, IndexKind, TrackingChange, lag_entry,
};
use quoit_client::{Client, TableId};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::values::INDEXED_FIELD;

/// The name of the index of `--index`.
const INDEX: &str = "by-user";
/// Pause between two samples of the lag.
const SAMPLE_PAUSE: Duration = Duration::from_millis(250);

/// The feed and the index that a benchmark's table must have.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wanted {
    pub(crate) feed: bool,
    pub(crate) index: bool,
}

impl Wanted {
    pub(crate) fn changes(self) -> Vec<TrackingChange> {
        let feed = self.feed.then(|| TrackingChange::EnableFeed(FeedOptions::default()));
        let kind = IndexKind::Global(IndexField::Pointer(INDEXED_FIELD.to_owned()));
        let index = TrackingChange::CreateIndex(IndexDefinition::new(INDEX, kind, None));
        feed.into_iter().chain(self.index.then_some(index)).collect()
    }

    /// Gives an existing table what it lacks, and waits until that is active.
    pub(crate) async fn turn_on(self, client: &Client, name: &str) -> Result<(), CommandError> {
        let table = client.table(name).await?;
        let lacks_feed = self.feed && table.definition().feed().is_none();
        let lacks_index = self.index && table.definition().index(INDEX).is_none();
        if lacks_feed || lacks_index {
            note(&format!("turning on the feed or the index of the table {name}"));
            let lacking = Self { feed: lacks_feed, index: lacks_index };
            client.change_tracking(name, lacking.changes()).await?;
        }
        let awaited =
            [self.feed.then_some(Awaited::Feed), self.index.then_some(Awaited::Index(INDEX))];
        for awaited in awaited.into_iter().flatten() {
            let waited = client.wait_for(name, awaited, |_| ()).await;
            waited.map_err(|error| CommandError::NotDone(error.to_string()))?;
        }
        Ok(())
    }
}

/// The lag of a table during a run with its warm-up, at the node where it is greatest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lag {
    pub(crate) max_ms: u64,
    /// The last sample. If the lag grows as long as the load lasts, this is the greatest one too.
    pub(crate) last_ms: u64,
}

/// Samples the lag of a table until `run` has ended. There is no lag if no node has told one.
pub(crate) async fn sample_lag<T>(
    client: &Client,
    table: TableId,
    run: impl Future<Output = T>,
) -> (T, Option<Lag>) {
    let (mut run, mut lag) = (pin!(run), None::<Lag>);
    loop {
        let sample = async {
            sleep(SAMPLE_PAUSE).await;
            greatest_lag_ms(client, table).await
        };
        tokio::select! {
            result = &mut run => return (result, lag),
            sample = sample => if let Some(last_ms) = sample {
                let max_ms = lag.map_or(last_ms, |lag| lag.max_ms.max(last_ms));
                lag = Some(Lag { max_ms, last_ms });
            }
        }
    }
}

async fn greatest_lag_ms(client: &Client, table: TableId) -> Option<u64> {
    let mut statuses = JoinSet::new();
    for member in &client.record().members {
        let (client, node) = (client.clone(), member.id);
        statuses.spawn(async move { client.status(node).await });
    }
    let entry = lag_entry(table);
    statuses.join_all().await.into_iter().flatten().filter_map(|it| it.counter(&entry)).max()
}
