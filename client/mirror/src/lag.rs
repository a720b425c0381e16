//! How far the target is behind the source.
//!
//! The API does not tell a reader that it is at the end of an open shard: a page may be empty long before. So a shard counts as
//! settled only after a run of empty pages, and the lag is zero only while all shards are settled. That is an estimate: see `proof.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::shards::Shards;
use crate::stream::SHARDS_IN_FLIGHT_MAX;

/// For how long a shard stays settled without another empty page, in seconds. Many shards are read in turns, and each turn adds a second.
const SETTLED_FOR_S: usize = 5;

#[derive(Default)]
pub(crate) struct Lag {
    /// The latest observation of each unfinished shard that has one.
    shards: BTreeMap<String, Observation>,
    /// Whether the latest list of shards was whole. No list of this run has been so at first.
    pub(crate) is_lineage_whole: bool,
}

struct Observation {
    at: Instant,
    /// The lag at that time.
    behind: Duration,
    is_settled: bool,
}

impl Lag {
    /// The target has the changes of a shard up to a record of this age.
    pub(crate) fn on_record(&mut self, shard: &str, age: Duration) {
        let observation = Observation { at: Instant::now(), behind: age, is_settled: false };
        self.shards.insert(shard.to_owned(), observation);
    }

    pub(crate) fn on_settled(&mut self, shard: &str) {
        let observation =
            Observation { at: Instant::now(), behind: Duration::ZERO, is_settled: true };
        self.shards.insert(shard.to_owned(), observation);
    }

    pub(crate) fn on_finished(&mut self, shard: &str) {
        self.shards.remove(shard);
    }

    pub(crate) fn is_zero(&self, shards: &Shards) -> bool {
        let turns = self.shards.len() / SHARDS_IN_FLIGHT_MAX;
        let settled_for = Duration::from_secs((SETTLED_FOR_S + turns) as u64);
        let is_settled = |id: &str| {
            self.shards
                .get(id)
                .is_some_and(|seen| seen.is_settled && seen.at.elapsed() < settled_for)
        };
        self.is_lineage_whole && shards.are_at_leaves() && shards.unfinished().all(is_settled)
    }

    /// See [`Progress::lag_s`](crate::Progress::lag_s).
    pub(crate) fn seconds(&self, shards: &Shards) -> Option<u64> {
        if self.is_zero(shards) {
            return Some(0);
        }
        let lags = self.shards.values().map(|seen| seen.behind.saturating_add(seen.at.elapsed()));
        lags.max().map(|lag| lag.as_secs().max(1))
    }
}
