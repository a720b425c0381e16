//! What a loss of data means for feeds and indexes.
//!
//! The lost data may include events, index entries and the states of lanes. A lane whose state has gone back would give its numbers
//! a second time. So the loss **interrupts** the table: its feed and its indexes begin anew under other ids. Its history goes on
//! with other numbers, and keeps what is left of the past.
//!
//! Invariant: the record has the interruption before the replicas that are left count as a majority. They do so only after an
//! accepted loss, or after a dead majority has lost its seats. Both are changes of the record, which interrupt the table themselves.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::change::ENDED_FEEDS_MAX;
use super::{Feed, FeedId, History, Phase, Restore, RestoreState, Tracking, draw_id};
use crate::{ClusterRecord, Epoch, Gap, NodeId, Table, TableId, VnodeIndex, WallTime};

impl Tracking {
    /// Whether the feed or an index has begun to get events.
    pub fn is_publishing(&self) -> bool {
        self.phases().any(|phase| phase != Phase::Preparing)
    }

    /// Ends the feeds that may have events, and begins again whatever was on.
    pub(super) fn interrupt(&mut self, epoch: Epoch, next_id: &mut TableId) {
        // A feed that was turned off is interrupted too, because it can still be read.
        let on = self.feed().filter(|feed| feed.phase != Phase::Draining).cloned();
        self.feeds.retain(|feed| feed.phase != Phase::Preparing);
        for feed in &mut self.feeds {
            (feed.phase, feed.is_interrupted) = (Phase::Ended, true);
            feed.last.get_or_insert(Epoch(epoch.0.saturating_sub(1)));
        }
        self.feeds.drain(..self.feeds.len().saturating_sub(ENDED_FEEDS_MAX));
        self.feeds.extend(on.map(|feed| feed.anew(epoch)));
        // What is still preparing has stored nothing, so it keeps its id. But its sweep begins again.
        let mut renewed = |id, phase| if phase == Phase::Preparing { id } else { draw_id(next_id) };
        match &mut self.history {
            Some(history) if history.phase == Phase::Active => history.breaks.add(),
            Some(history) => {
                let id = renewed(history.id, history.phase);
                *history = History::new(id, Phase::Preparing, epoch, history.period_ms);
            }
            None => {}
        }
        for index in &mut self.indexes {
            if index.definition.is_local() && index.phase != Phase::Preparing {
                self.rows_dropped = Some(epoch);
            }
            (index.id, index.phase) = (renewed(index.id, index.phase), Phase::Preparing);
            (index.first, index.omitted) = (epoch, 0);
        }
    }
}

impl Feed {
    /// The feed that takes the place of this one.
    fn anew(self, epoch: Epoch) -> Self {
        if self.phase == Phase::Preparing {
            return Self { first: epoch, ..self };
        }
        // A change of the members has no clock. The time names the stream, so it only has to be another one.
        let began = WallTime(self.began.0.saturating_add(1));
        Self { id: FeedId(epoch.0), phase: Phase::Preparing, first: epoch, began, ..self }
    }
}

impl ClusterRecord {
    /// Interrupts the tracked tables that may have lost writes, and their restores. Call it for a record that has its new epoch already.
    pub(crate) fn interrupt_tables(&mut self, has_lost: impl Fn(&Table) -> bool) {
        let lost =
            BTreeSet::from_iter(self.tables.iter().filter(|it| has_lost(it)).map(|it| it.id));
        for table in &mut self.tables {
            let is_concerned =
                |it: &&Restore| lost.contains(&table.id) || lost.contains(&it.source);
            if let Some(restore) = table.running_restore().filter(is_concerned) {
                let state = RestoreState::Failed("a loss of data has interrupted it".to_owned());
                table.restore = Some(Arc::new(Restore { state, ..restore.clone() }));
            }
        }
        for table in
            self.tables.iter_mut().filter(|it| it.tracking.is_some() && lost.contains(&it.id))
        {
            let tracking = Arc::make_mut(table.tracking.as_mut().expect("it has one"));
            tracking.interrupt(self.epoch, &mut self.table_id_next);
        }
        self.renew_hidden_tables();
    }

    /// Interrupts the tables of which a dead majority is replaced, because the joint configurations that `before` has for these
    /// virtual nodes are finished.
    pub(crate) fn interrupt_after_moves(&mut self, before: &Self, vnodes: &[VnodeIndex]) {
        let lost = |table: &Table| {
            let moved = vnodes
                .iter()
                .copied()
                .filter(|it| before.joint_lists(*it, table.placement()).is_some());
            Vec::from_iter(
                moved.filter(|it| before.is_majority(*it, table, |node| before.is_dead(node))),
            )
        };
        self.interrupt_tables(|table| !lost(table).is_empty());
        if vnodes.iter().any(|it| before.is_upgraded_by_move(*it)) {
            self.upgrade();
        }
        for table in self.tables.iter_mut().filter(|it| it.has_volumes) {
            let lost = lost(table);
            if !lost.is_empty() {
                table.add_gap(Gap::new(self.epoch, self.vnodes, &lost, &[]));
            }
        }
    }

    /// Whether the end of a move in a virtual node [upgrades](Self::is_upgraded) the record, because it leaves a gap or a break.
    pub fn is_upgraded_by_move(&self, vnode: VnodeIndex) -> bool {
        let is_noted = |table: &Table| {
            (table.has_volumes || table.history().is_some())
                && self.is_majority(vnode, table, |node| self.is_dead(node))
        };
        !self.is_upgraded() && !self.layout().dead.is_empty() && self.tables.iter().any(is_noted)
    }

    /// The tables that are interrupted if these members lose their seats without their help, because they are a majority of the
    /// replicas of some keys. Tables that are not tracked are among them too.
    pub fn tables_lost_with(&self, is_lost: impl Fn(NodeId) -> bool) -> Vec<&Table> {
        let has_lost =
            |table: &&Table| self.vnodes.all().any(|it| self.is_majority(it, table, &is_lost));
        self.visible_tables().filter(has_lost).collect()
    }

    fn is_majority(
        &self,
        vnode: VnodeIndex,
        table: &Table,
        is_among: impl Fn(NodeId) -> bool,
    ) -> bool {
        let among = self.primaries(vnode, table.placement()).filter(|it| is_among(*it));
        2 * among.count() > self.replica_count(vnode, table.placement())
    }
}
