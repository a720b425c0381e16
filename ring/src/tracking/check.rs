//! Checks the feeds and indexes in a record from a disk or a peer.

use std::collections::BTreeSet;

use super::{Feed, History, Index, Phase, Tracking};
use crate::{ClusterRecord, ConflictPolicy, RecordError, Table};

impl ClusterRecord {
    /// Checks what nodes rely on. The record that clients get has neither an extension nor hidden tables, and clients only show
    /// what it says about feeds and indexes.
    pub(crate) fn check_tracking(&self) -> Result<(), RecordError> {
        let wrong = |what| Err(RecordError(what));
        if self.extension.is_none() {
            return Ok(());
        }
        let mut ids: BTreeSet<_> = self.owning_tables().map(|table| table.id).collect();
        for table in &self.tables {
            if table.decisions.is_some_and(|id| id >= self.table_id_next || !ids.insert(id)) {
                return wrong("a table of decisions has an id that is not its own");
            }
            let mut companions = table.companions().map(|it| it.of(table.id));
            if !companions.all(|id| id < self.table_id_next && ids.insert(id)) {
                return wrong("a companion of an ordered table has an id that is not its own");
            }
            let Some(tracking) = &table.tracking else { continue };
            let history = tracking.history.as_ref();
            let is_right = |it: &History| {
                table.check_history(it.period_ms).is_ok()
                    && it.phase <= Phase::Active
                    && it.first <= self.epoch
            };
            if !history.is_none_or(is_right) {
                return wrong("the history of a table does not fit it");
            }
            let indexes = tracking.indexes.iter().map(|index| index.id);
            let mut drawn = indexes.chain([tracking.log]).chain(history.map(|it| it.id));
            if !drawn.all(|id| id < self.table_id_next && ids.insert(id)) {
                return wrong("an index or a log has an id that is not its own");
            }
            if !tracking.are_feeds_right(self) {
                return wrong("the feeds of a table are not in order or out of range");
            }
            if !tracking.are_indexes_right(self, table) {
                return wrong("the indexes of a table do not fit it");
            }
        }
        self.check_hidden_tables()
    }
}

impl Tracking {
    fn are_feeds_right(&self, record: &ClusterRecord) -> bool {
        let is_right = |feed: &Feed| {
            feed.id.0 <= feed.first.0
                && feed.first <= record.epoch
                && feed.last.is_some() == (feed.phase >= Phase::Draining)
                && feed.last.is_none_or(|last| last < record.epoch)
                && (feed.ended.is_none() || feed.phase == Phase::Ended)
                && (Feed::RETENTION_MS_MIN..=Feed::RETENTION_MS_MAX).contains(&feed.retention_ms)
        };
        self.feeds.iter().all(is_right)
            && self.feeds.is_sorted_by(|a, b| a.id < b.id && a.phase == Phase::Ended)
    }

    fn are_indexes_right(&self, record: &ClusterRecord, table: &Table) -> bool {
        let mut names = BTreeSet::new();
        self.indexes.iter().all(|Index { definition, phase, first, .. }| {
            table.options.policy == ConflictPolicy::Register
                && definition.check(table).is_ok()
                && names.insert(&definition.name)
                && *phase <= Phase::Active
                && *first <= record.epoch
        })
    }
}
