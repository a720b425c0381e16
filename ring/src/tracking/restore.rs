//! The restore of a table to a point in time, as the cluster record has it (`internals/history.md`).
//!
//! The new table carries the restore, so any node can do the work.
//!
//! Invariant: a restore is [`RestoreState::Done`] only if its source has had the same history from its beginning to its end.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::TrackingError;
use crate::{ClusterRecord, Epoch, Table, TableId, WallTime};

/// Maximum length of the reason why a restore has failed, in characters.
const REASON_CHARS_MAX: usize = 500;

/// How a table came to be, if it is the copy of another one at a point in time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Restore {
    /// The other table.
    pub source: TableId,
    /// Its full name.
    pub source_name: String,
    /// Its [history](super::History::id).
    pub history: TableId,
    /// The point in time.
    pub at: WallTime,
    /// The epoch in which the restore began. The writes of this and all later epochs count as after `at`.
    pub began: Epoch,
    /// The id of the call that has begun the restore.
    pub call: (u64, u64),
    /// The progress.
    pub state: RestoreState,
}

/// The progress of a [`Restore`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RestoreState {
    /// A job copies the values. Other clients can neither read nor write the table.
    Copying,
    /// The table is an ordinary one.
    Done,
    /// The table lacks values for this reason, and can only be dropped.
    Failed(String),
}

impl Restore {
    /// Whether the table may lack values.
    pub fn is_incomplete(&self) -> bool {
        self.state != RestoreState::Done
    }

    /// The source, unless it is not among these tables or has lost the history that this restore reads.
    ///
    /// # Errors
    /// The reason why the restore cannot be completed.
    pub fn source_in<'a>(&self, tables: &'a [Table]) -> Result<&'a Table, String> {
        let name = &self.source_name;
        let source = tables.iter().find(|table| table.id == self.source);
        let source = source.ok_or_else(|| format!("the table {name} was dropped meanwhile"))?;
        if source.history().is_none_or(|history| history.id != self.history) {
            return Err(format!(
                "point-in-time recovery of the table {name} was turned off meanwhile"
            ));
        }
        Ok(source)
    }
}

impl Table {
    /// The restore that is filling this table, if there is one.
    pub fn running_restore(&self) -> Option<&Restore> {
        self.restore.as_deref().filter(|restore| restore.state == RestoreState::Copying)
    }

    /// Why clients cannot use the keys of this table, if its restore is not done.
    pub fn refusal_while_restored(&self) -> Option<String> {
        let name = &self.name;
        match &self.restore.as_ref()?.state {
            RestoreState::Done => None,
            RestoreState::Copying => Some(format!(
                "the table {name} is being restored: try again when that is done; `quoit jobs` shows the progress"
            )),
            RestoreState::Failed(reason) => Some(format!(
                "the restore of the table {name} has failed, because {reason}: drop the table"
            )),
        }
    }
}

impl ClusterRecord {
    /// Lets the new table at this place become a copy of `source` at a time, or at the latest possible one.
    pub(super) fn begin_restore(
        &mut self,
        place: usize,
        source: TableId,
        at: Option<WallTime>,
        call: (u64, u64),
        now: WallTime,
    ) -> Result<(), TrackingError> {
        let found = self.tables.iter().position(|it| it.id == source && !it.is_hidden());
        let found = found.ok_or(TrackingError::NoSource)?;
        let (from, into) = (&self.tables[found], &self.tables[place]);
        let source_name = from.full_name().to_owned();
        let history =
            from.history().ok_or_else(|| TrackingError::NoHistory(source_name.clone()))?;
        let window = history.window(now);
        let window = window.ok_or_else(|| TrackingError::HistoryBegins(source_name.clone()))?;
        let at = at.unwrap_or(window.latest);
        if !window.contains(at) {
            return Err(TrackingError::OutsideWindow { table: source_name, at, window });
        }
        let shape = |it: &Table| {
            (it.kind(), it.options.policy, it.schema.as_ref().map(|schema| schema.keys.clone()))
        };
        if shape(from) != shape(into) || into.history().is_some() {
            return Err(TrackingError::Target);
        }
        let (history, began, state) = (history.id, self.epoch, RestoreState::Copying);
        let restore = Restore { source, source_name, history, at, began, call, state };
        self.tables[place].restore = Some(Arc::new(restore));
        let tracking = self.tables[found].tracking.as_mut().map(Arc::make_mut);
        let history = tracking.and_then(|it| it.history.as_mut()).expect("it was just seen");
        history.closed = history.closed.max(at);
        Ok(())
    }

    /// Ends the restore of the table at this place, if that is the table with this id, and its restore is still running.
    pub(super) fn end_restore(&mut self, place: usize, table: TableId, failure: Option<&str>) {
        let running = self.tables[place].running_restore();
        let Some(restore) = running.filter(|_| self.tables[place].id == table) else { return };
        let failure = failure.map(|text| text.chars().take(REASON_CHARS_MAX).collect());
        let failure = restore.source_in(&self.tables).err().or(failure);
        let state = failure.map_or(RestoreState::Done, RestoreState::Failed);
        self.tables[place].restore = Some(Arc::new(Restore { state, ..restore.clone() }));
    }
}
