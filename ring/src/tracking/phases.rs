//! How the nodes take feeds and indexes through their phases.
//!
//! A phase ends with a **sweep**, which goes through all keys of the table. The record alone says which sweeps a table needs, so any
//! node can run them. The node that has finished one proposes a [`TrackingStep`].
//!
//! Invariant: a step has an effect only on the feeds and indexes for which it was made, and only once. So it may be proposed
//! late, and by several nodes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Feed, Index, Phase, Tracking, draw_id};
use crate::{ClusterRecord, Epoch, TableId, WallTime};

/// A sweep that a table needs. If the table needs an equal one in a later record, the work so far still counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Sweep {
    /// What the sweep is for.
    pub kind: SweepKind,
    /// The epoch since which the table has needed the sweep without a break.
    pub since: Epoch,
}

/// What a sweep is for. Sweeps of different kinds run beside each other, so a feed does not wait for the backfill of an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SweepKind {
    /// Ends [`Phase::Preparing`]: afterwards no blind write can take effect any more.
    Prepare,
    /// Ends [`Phase::Filling`] of the feed: afterwards no write without an event can take effect, and values that expire are due.
    Feed,
    /// Ends [`Phase::Filling`] of indexes: afterwards all values have their entries.
    Indexes,
    /// Ends [`Phase::Draining`]: afterwards each write that has taken effect in the epochs of the feed is published.
    Drain,
    /// Removes the rows of local indexes that were dropped.
    Rows,
    /// Ends [`Phase::Filling`] of the history, as [`SweepKind::Feed`] does for the feed.
    History,
}

/// A change of a table's feeds and indexes that a node proposes by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrackingStep {
    /// A sweep has gone through all keys.
    Swept {
        /// The sweep.
        sweep: Sweep,
        /// The epoch in which the sweep began. It has not served indexes whose first epoch is later.
        began: Epoch,
        /// For each index that has any: the number of values that are too long for an entry.
        omitted: Vec<(TableId, u64)>,
        /// The corrected clock. For [`SweepKind::History`], no ballot that the sweep has seen is later.
        now: WallTime,
    },
    /// The corrected clock has this reading: removes the feeds whose events have all expired, and dates the end of interrupted ones.
    Age(WallTime),
}

impl Tracking {
    /// The sweeps that the table needs, at most one of each kind.
    pub fn sweeps(&self) -> impl Iterator<Item = Sweep> + use<> {
        let feed_in = |phase| self.feed().filter(|feed| feed.phase == phase);
        let indexes_in = |phase| {
            self.indexes.iter().filter(move |index| index.phase == phase).map(|index| index.first)
        };
        let history_in =
            |phase| self.history.as_ref().filter(|it| it.phase == phase).map(|it| it.first);
        // While the oldest of them exists, the table has been tracked all the time, so no round has been blind.
        let preparing = feed_in(Phase::Preparing).map(|feed| feed.first);
        let preparing =
            indexes_in(Phase::Preparing).chain(preparing).chain(history_in(Phase::Preparing)).min();
        let drained = feed_in(Phase::Draining).and_then(|feed| feed.last);
        let needs = [
            (SweepKind::Prepare, preparing),
            (SweepKind::Feed, feed_in(Phase::Filling).map(|feed| feed.first)),
            (SweepKind::Indexes, indexes_in(Phase::Filling).min()),
            (SweepKind::Drain, drained.map(|last| Epoch(last.0.saturating_add(1)))),
            (SweepKind::Rows, self.rows_dropped),
            (SweepKind::History, history_in(Phase::Filling)),
        ];
        needs.into_iter().filter_map(|(kind, since)| Some(Sweep { kind, since: since? }))
    }

    /// From when on [`TrackingStep::Age`] has an effect; `None` if no feed has ended, and no loss waits for its date.
    pub fn ages_at(&self) -> Option<WallTime> {
        let ended = self.feeds.iter().filter(|feed| feed.phase == Phase::Ended);
        let undated =
            self.history.as_ref().filter(|it| it.breaks.is_undated()).map(|_| WallTime(0));
        ended.map(|feed| feed.expires().unwrap_or_default()).chain(undated).min()
    }

    fn on_swept(&mut self, step: &TrackingStep, epoch: Epoch) {
        let TrackingStep::Swept { sweep, began, omitted, now } = step else { return };
        if !self.sweeps().any(|needed| needed == *sweep) {
            return;
        }
        let feed = self.feeds.last_mut().filter(|feed| feed.phase != Phase::Ended);
        match (sweep.kind, feed) {
            (SweepKind::Prepare, feed) => {
                let indexes = self.indexes.iter_mut().map(|it| (&mut it.phase, &mut it.first));
                let history = self.history.as_mut().map(|it| (&mut it.phase, &mut it.first));
                let all =
                    indexes.chain(history).chain(feed.map(|it| (&mut it.phase, &mut it.first)));
                for (phase, first) in all.filter(|(phase, _)| **phase == Phase::Preparing) {
                    (*phase, *first) = (Phase::Filling, epoch);
                }
            }
            (SweepKind::Feed, Some(feed)) => feed.phase = Phase::Active,
            (SweepKind::Drain, Some(feed)) => (feed.phase, feed.ended) = (Phase::Ended, Some(*now)),
            (SweepKind::Feed | SweepKind::Drain, None) => {}
            (SweepKind::Indexes, _) => {
                for index in self.indexes.iter_mut().filter(|index| index.is_filled_by(*began)) {
                    let count = omitted.iter().find(|(id, _)| *id == index.id);
                    (index.phase, index.omitted) = (Phase::Active, count.map_or(0, |it| it.1));
                }
            }
            (SweepKind::Rows, _) => self.rows_dropped = None,
            (SweepKind::History, _) => {
                let history = self.history.as_mut().expect("it needs the sweep");
                (history.phase, history.since) = (Phase::Active, *now);
            }
        }
    }

    fn age(&mut self, now: WallTime, next_id: &mut TableId) {
        self.history.iter_mut().for_each(|it| it.breaks.date(now));
        let had_feeds = !self.feeds.is_empty();
        for feed in self.feeds.iter_mut().filter(|feed| feed.phase == Phase::Ended) {
            feed.ended.get_or_insert(now);
        }
        self.feeds.retain(|feed| feed.expires().is_none_or(|expires| now < expires));
        // Events from before a shorter retention are still stored. They go with the log, unless an index or the history keeps its progress there.
        let needs_log = |it: &Index| !it.definition.is_local() || it.phase != Phase::Active;
        let is_needed = self.history.is_some() || self.indexes.iter().any(needs_log);
        if had_feeds && self.feeds.is_empty() && !is_needed {
            self.log = draw_id(next_id);
        }
    }
}

impl Feed {
    /// When the last event of an ended feed is older than the retention.
    fn expires(&self) -> Option<WallTime> {
        Some(WallTime(self.ended?.0.saturating_add(self.retention_ms)))
    }
}

impl ClusterRecord {
    /// Takes a step for a table, unless the step is outdated. Call it for a record that has its new epoch already. Returns whether
    /// the record has changed.
    pub fn take_tracking_step(&mut self, table: TableId, step: &TrackingStep) -> bool {
        let Ok(at) = self.tables.binary_search_by_key(&table, |table| table.id) else {
            return false;
        };
        let Some(before) = self.tables[at].tracking.clone() else { return false };
        let mut tracking = Tracking::clone(&before);
        match step {
            // The node proposes the step again once the loss has had its effect.
            TrackingStep::Swept { sweep: Sweep { kind: SweepKind::Prepare, .. }, .. }
                if self.is_losing(&self.tables[at]) => {}
            TrackingStep::Swept { .. } => tracking.on_swept(step, self.epoch),
            TrackingStep::Age(now) => tracking.age(*now, &mut self.table_id_next),
        }
        let has_changed = tracking != *before;
        if has_changed {
            self.tables[at].tracking = Some(Arc::new(tracking));
            self.renew_hidden_tables();
        }
        has_changed
    }
}
