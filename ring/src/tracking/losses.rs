//! What a loss of data means for feeds and indexes.
//!
//! The lost data may include events, index entries and the states of lanes. A lane whose state has gone back would give its numbers
//! a second time. So the loss **interrupts** the table: its feed ends, and its history and its indexes begin anew under other ids.
//!
//! Invariant: the record has the interruption before the replicas that are left count as a majority. This module sees to that if a
//! move replaces a dead majority, and if the cluster is recovered. A node proposes the interruption if an operator lets a replica
//! count that was not refilled, or lets a move give up damaged keys. Until then, no round rebuilds such a key.

use std::sync::Arc;

use super::{History, Phase, Tracking, TrackingStep, draw_id};
use crate::{ClusterRecord, Epoch, Table, TableId, VnodeIndex};

impl Tracking {
    /// Whether the feed or an index has begun to get events.
    pub fn is_publishing(&self) -> bool {
        self.phases().any(|phase| phase != Phase::Preparing)
    }

    /// Whether a loss of data must interrupt the table. A feed that was turned off counts, because it can still be read.
    pub(super) fn relies_on_events(&self) -> bool {
        self.is_publishing()
            || self.feeds.iter().any(|feed| feed.phase == Phase::Ended && !feed.is_interrupted)
    }

    /// Ends the feeds, and begins the history and all indexes again.
    pub(super) fn interrupt(&mut self, epoch: Epoch, next_id: &mut TableId) {
        for feed in &mut self.feeds {
            (feed.phase, feed.is_interrupted) = (Phase::Ended, true);
            feed.last.get_or_insert(Epoch(epoch.0.saturating_sub(1)));
        }
        if let Some(history) = &mut self.history {
            *history = History::new(draw_id(next_id), Phase::Preparing, epoch, history.period_ms);
        }
        for index in &mut self.indexes {
            if index.definition.is_local() {
                self.rows_dropped = Some(epoch);
            }
            (index.id, index.phase) = (draw_id(next_id), Phase::Preparing);
            (index.first, index.omitted) = (epoch, 0);
        }
    }
}

impl Table {
    /// Whether a loss of data in the table, or in its hidden tables, must interrupt it.
    pub fn relies_on_events(&self) -> bool {
        self.tracking.as_deref().is_some_and(Tracking::relies_on_events)
    }
}

impl ClusterRecord {
    /// Interrupts the tables of which a dead majority is replaced, because the joint configurations that `before` has for these
    /// virtual nodes are finished.
    pub(crate) fn interrupt_after_moves(&mut self, before: &Self, vnodes: &[VnodeIndex]) {
        let has_lost = |table: &&Table| {
            let mut lists =
                vnodes.iter().filter_map(|it| before.joint_lists(*it, table.placement()));
            lists.any(|it| {
                2 * it.old.iter().filter(|it| before.is_dead(**it)).count() > it.old.len()
            })
        };
        for table in before.tables.iter().filter(|table| table.tracking.is_some()).filter(has_lost)
        {
            self.take_tracking_step(table.id, &TrackingStep::Interrupt);
        }
    }

    /// Interrupts all tables, because later versions of the record are lost. In these, a feed that is still preparing here may have
    /// had events, and a table may have had blind writes.
    pub(crate) fn interrupt_after_recovery(&mut self) {
        for tracking in self.tables.iter_mut().filter_map(|table| table.tracking.as_mut()) {
            Arc::make_mut(tracking).interrupt(self.epoch, &mut self.table_id_next);
        }
        self.renew_hidden_tables();
    }
}
