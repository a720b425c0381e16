//! The changes of feeds and indexes that clients request. The nodes take them through the later phases.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    Feed, FeedId, History, Index, IndexDefinition, LaneCount, Phase, Tracking, Window, draw_id,
};
use crate::{ClusterRecord, ConflictPolicy, Epoch, Table, TableId, WallTime};

/// Maximum number of global indexes of a table.
const GLOBAL_MAX: usize = 20;
/// Maximum number of local indexes of a table.
const LOCAL_MAX: usize = 5;
/// Maximum number of logs and global indexes in a cluster. Tables of decisions count with their owners.
const HIDDEN_TABLES_MAX: usize = 8_192;
/// Maximum size of the definitions of all indexes in a cluster. Each version of the cluster record is sent whole.
const DEFINITIONS_BYTES_MAX: usize = 2 << 20;
/// Maximum number of feeds of a table that have ended and can still be read.
pub(super) const ENDED_FEEDS_MAX: usize = 8;
/// Maximum length of [`Feed::label`].
const LABEL_BYTES_MAX: usize = 64;

/// A change of a table's feed or indexes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrackingChange {
    /// Turn the feed on. If it is on, only its retention changes.
    EnableFeed(FeedOptions),
    /// Turn the feed off, if it is on.
    DisableFeed,
    /// Create an index, unless the table has this one.
    CreateIndex(IndexDefinition),
    /// Drop the index with this name.
    DropIndex(String),
    /// Give up all events, published or not: the feeds disappear at once, and the indexes are built anew. This is the way out if a
    /// key whose replicas are lost stops a lane or a sweep.
    DiscardEvents,
    /// Turn point-in-time recovery on. If it is on, only its period changes.
    EnableHistory {
        /// How far back a restore may go, in milliseconds.
        period_ms: u64,
        /// The number of lanes, unless the table has some already.
        lanes: Option<LaneCount>,
    },
    /// Turn point-in-time recovery off, and delete the history.
    DisableHistory,
    /// Only for a new table: fill it with the values that another table had at a point in time.
    Restore {
        /// The other table.
        source: TableId,
        /// The time; `None` for the latest possible one.
        at: Option<WallTime>,
        /// A random id of the call, by which its repetition recognises the table. The client library fills it in.
        call: (u64, u64),
    },
    /// The job that fills this table has ended. For nodes.
    EndRestore {
        /// The table. Another one may have had its name before.
        table: TableId,
        /// Why values are missing, if any are.
        failure: Option<String>,
    },
}

impl TrackingChange {
    /// Whether the change concerns point-in-time recovery.
    pub fn concerns_history(&self) -> bool {
        matches!(
            self,
            Self::EnableHistory { .. }
                | Self::DisableHistory
                | Self::Restore { .. }
                | Self::EndRestore { .. }
        )
    }
}

/// The options of a feed. What is `None` has its default, or stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FeedOptions {
    /// How long events are kept, in milliseconds. Events that exist keep their time.
    pub retention_ms: Option<u64>,
    /// The number of lanes. The first feed or index of a table fixes it.
    pub lanes: Option<LaneCount>,
    /// See [`Feed::label`].
    pub label: String,
}

/// Why a feed or an index cannot be changed as requested. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the texts say it")]
pub enum TrackingError {
    #[error("a feed has 1, 2, 4 and so on up to 256 lanes, not {0}")]
    Lanes(u16),
    #[error("the table has {0} lanes, and their number cannot change: leave it out")]
    OtherLanes(u16),
    #[error("a feed keeps its events for 1 hour to 30 days")]
    Retention,
    #[error("the label of a feed may have {LABEL_BYTES_MAX} bytes")]
    Label,
    #[error(
        "the feed was turned off, and its last events are being published: try again when it has ended"
    )]
    Draining,
    #[error(
        "only register tables can have indexes, because an index needs the exact old values: the table has the policy {0}"
    )]
    Policy(ConflictPolicy),
    #[error("the name of an index is 1 to 255 letters, digits, '_', '-' or '.'")]
    IndexName,
    #[error("a local index needs a field to sort by")]
    LocalWithoutSort,
    #[error(
        "a global index may have 4 partition fields and 4 sort fields, and a local index has one sort field"
    )]
    FieldCount,
    #[error("the keys of the index have the field {0:?} twice: name it once")]
    RepeatedField(String),
    #[error(
        "{0:?} is no JSON pointer: it begins with '/', as in /user/name, has ~0 for '~' and ~1 for '/' in names, and at most 255 bytes"
    )]
    Pointer(String),
    #[error("the name of an attribute has 1 to 255 bytes")]
    AttributeName,
    #[error(
        "the table has a schema, so the fields of its indexes are attributes with a type, such as user:S"
    )]
    NeedsAttributes,
    #[error(
        "the table has no schema, so the fields of its indexes are JSON pointers, such as /user"
    )]
    NeedsPointers,
    #[error("the partition key and the sort key of an index must be different attributes")]
    SameAttributes,
    #[error("the table or another index has the key {0:?}: give the attribute the same type")]
    AttributeType(String),
    #[error("a projection names 1 to 100 fields")]
    Projection,
    #[error("an index {0:?} exists with another definition: drop it first, or choose another name")]
    IndexExists(String),
    #[error("the table has no index {0:?}")]
    UnknownIndex(String),
    #[error("a table may have {GLOBAL_MAX} global and {LOCAL_MAX} local indexes: drop one first")]
    TooManyIndexes,
    #[error(
        "a cluster may have {HIDDEN_TABLES_MAX} feeds and global indexes, and 2 MiB of definitions of indexes: drop one first"
    )]
    Full,
    #[error(
        "only register tables have point-in-time recovery, because it needs the exact old values: the table has the policy {0}; use `quoit backup`"
    )]
    HistoryPolicy(ConflictPolicy),
    #[error("{0} has no point-in-time recovery: use `quoit backup`")]
    HistoryKind(&'static str),
    #[error("the period of point-in-time recovery is 1 hour to 35 days")]
    Period,
    #[error("the restore of the table is not done: turn point-in-time recovery on afterwards")]
    Restoring,
    #[error("the table to restore is gone, and its history with it: use a backup")]
    NoSource,
    #[error(
        "point-in-time recovery of the table {0} is off, so its past is not kept: use a backup, and turn it on with `quoit tables alter {0} --recovery 7d`"
    )]
    NoHistory(String),
    #[error(
        "point-in-time recovery of the table {0} is not active yet, so no time can be restored: `quoit status` shows its progress"
    )]
    HistoryBegins(String),
    #[error("the table {table} can be restored to the times {window}, not to {}", at.utc_text())]
    OutsideWindow { table: String, at: WallTime, window: Window },
    #[error(
        "a restore needs a new table with the kind and the keys of its source, and without point-in-time recovery"
    )]
    Target,
}

impl ClusterRecord {
    /// Changes the feed or the indexes of a table. Call it for a record that has its new epoch already. `is_new` says that the
    /// same record creates the table, so that there are no earlier writes.
    ///
    /// # Panics
    /// If the record lacks the table.
    pub fn change_tracking(
        &mut self,
        table: TableId,
        changes: &[TrackingChange],
        is_new: bool,
        now: WallTime,
    ) -> Result<(), TrackingError> {
        let at = self.tables.iter().position(|it| it.id == table).expect("the table exists");
        for change in changes {
            Draft { record: self, at, is_new, now }.apply(change)?;
        }
        // Without an extension, the record would pass for that of a client, whose feeds and indexes are not checked.
        self.extension_mut();
        self.renew_hidden_tables();
        let indexes = self.tables.iter().flat_map(Table::indexes);
        let size_bytes: usize = indexes.map(|index| index.definition.size_bytes()).sum();
        let hidden = self.tables.iter().filter(|it| it.is_hidden() && !self.is_of_decisions(it));
        let hidden = hidden.filter(|it| self.companion(it.id).is_none());
        match (hidden.count(), size_bytes) {
            (0..=HIDDEN_TABLES_MAX, 0..=DEFINITIONS_BYTES_MAX) => Ok(()),
            _ => Err(TrackingError::Full),
        }
    }
}

/// A table while its feed and indexes are changed.
struct Draft<'a> {
    record: &'a mut ClusterRecord,
    /// The place of the table in the record.
    at: usize,
    is_new: bool,
    now: WallTime,
}

impl Draft<'_> {
    fn apply(&mut self, change: &TrackingChange) -> Result<(), TrackingError> {
        match change {
            TrackingChange::EnableFeed(options) => self.enable_feed(options),
            TrackingChange::DisableFeed => {
                self.disable_feed();
                Ok(())
            }
            TrackingChange::CreateIndex(definition) => self.create_index(definition),
            TrackingChange::DropIndex(name) => {
                let unknown = || TrackingError::UnknownIndex(name.chars().take(80).collect());
                let index = self.table().index(name).ok_or_else(unknown)?;
                let has_rows = index.definition.is_local() && index.phase != Phase::Preparing;
                let (id, dropped) = (index.id, has_rows.then_some(self.record.epoch));
                let tracking = self.tracking(None);
                tracking.indexes.retain(|index| index.id != id);
                tracking.rows_dropped = dropped.or(tracking.rows_dropped);
                Ok(())
            }
            TrackingChange::DiscardEvents => {
                self.discard_events();
                Ok(())
            }
            TrackingChange::EnableHistory { period_ms, lanes } => {
                self.enable_history(*period_ms, *lanes)
            }
            TrackingChange::DisableHistory => {
                if self.table().history().is_some() {
                    self.tracking(None).history = None;
                }
                Ok(())
            }
            TrackingChange::Restore { source, at, call } if self.is_new => {
                self.record.begin_restore(self.at, *source, *at, *call, self.now)
            }
            TrackingChange::Restore { .. } => Err(TrackingError::Target),
            TrackingChange::EndRestore { table, failure } => {
                self.record.end_restore(self.at, *table, failure.as_deref());
                Ok(())
            }
        }
    }

    fn table(&self) -> &Table {
        &self.record.tables[self.at]
    }

    fn enable_history(
        &mut self,
        period_ms: u64,
        lanes: Option<LaneCount>,
    ) -> Result<(), TrackingError> {
        self.table().check_history(period_ms)?;
        let (phase, now) = (self.first_phase(), self.now);
        if let Some(history) = &mut self.tracking(lanes).history {
            history.set_period(period_ms, now);
            return Ok(());
        }
        let id = draw_id(&mut self.record.table_id_next);
        let mut history = History::new(id, phase, self.record.epoch, period_ms);
        history.since = now;
        self.tracking(None).history = Some(history);
        Ok(())
    }

    fn enable_feed(&mut self, options: &FeedOptions) -> Result<(), TrackingError> {
        let FeedOptions { retention_ms, lanes, label } = options.clone();
        let retentions = Feed::RETENTION_MS_MIN..=Feed::RETENTION_MS_MAX;
        if retention_ms.is_some_and(|it| !retentions.contains(&it)) {
            return Err(TrackingError::Retention);
        }
        if label.len() > LABEL_BYTES_MAX {
            return Err(TrackingError::Label);
        }
        let (phase, epoch, now) = (self.first_phase(), self.record.epoch, self.now);
        let tracking = self.tracking(lanes);
        if lanes.is_some_and(|lanes| lanes != tracking.lanes) {
            return Err(TrackingError::OtherLanes(tracking.lanes.get()));
        }
        match tracking.feeds.last_mut().filter(|feed| feed.phase != Phase::Ended) {
            Some(feed) if feed.phase == Phase::Draining => return Err(TrackingError::Draining),
            Some(feed) => feed.retention_ms = retention_ms.unwrap_or(feed.retention_ms),
            None => {
                let surplus = tracking.feeds.len().saturating_sub(ENDED_FEEDS_MAX);
                tracking.feeds.drain(..surplus);
                tracking.feeds.push(Feed {
                    id: FeedId(epoch.0),
                    phase,
                    first: epoch,
                    last: None,
                    retention_ms: retention_ms.unwrap_or(Feed::RETENTION_MS),
                    began: now,
                    ended: None,
                    is_interrupted: false,
                    label,
                });
            }
        }
        Ok(())
    }

    fn disable_feed(&mut self) {
        let Some(phase) = self.table().feed().map(|feed| feed.phase) else { return };
        let last = Epoch(self.record.epoch.0.saturating_sub(1));
        let feeds = &mut self.tracking(None).feeds;
        match (phase, feeds.last_mut()) {
            // The feed has no events.
            (Phase::Preparing, _) => drop(feeds.pop()),
            (Phase::Filling | Phase::Active, Some(feed)) => {
                (feed.phase, feed.last) = (Phase::Draining, Some(last));
            }
            _ => {}
        }
    }

    fn discard_events(&mut self) {
        let tracking = self.record.tables[self.at].tracking.as_mut();
        let Some(tracking) = tracking.map(Arc::make_mut) else { return };
        // Discarded events have values that an active history lacks, so it begins anew too.
        tracking.history.iter_mut().for_each(|it| it.phase = it.phase.min(Phase::Filling));
        tracking.interrupt(self.record.epoch, &mut self.record.table_id_next);
        tracking.feeds.clear();
        // The lost key may be the state of a lane.
        tracking.log = draw_id(&mut self.record.table_id_next);
    }

    fn create_index(&mut self, definition: &IndexDefinition) -> Result<(), TrackingError> {
        if self.table().options.policy != ConflictPolicy::Register {
            return Err(TrackingError::Policy(self.table().options.policy));
        }
        definition.check(self.table())?;
        match self.table().index(&definition.name) {
            Some(index) if index.definition == *definition => return Ok(()),
            Some(_) => return Err(TrackingError::IndexExists(definition.name.clone())),
            None => {}
        }
        let is_alike = |index: &&Index| index.definition.is_local() == definition.is_local();
        let most = if definition.is_local() { LOCAL_MAX } else { GLOBAL_MAX };
        if self.table().indexes().iter().filter(is_alike).count() >= most {
            return Err(TrackingError::TooManyIndexes);
        }
        let (id, phase, first) =
            (draw_id(&mut self.record.table_id_next), self.first_phase(), self.record.epoch);
        self.tracking(None).indexes.push(Index {
            id,
            definition: definition.clone(),
            phase,
            first,
            omitted: 0,
            created: first,
        });
        Ok(())
    }

    /// The phase in which a new feed or index begins. Only blind writes of `register` tables call for a preparation, and a table
    /// whose writes make events has had none since its last one.
    fn first_phase(&self) -> Phase {
        let mut phases = self.table().tracking.iter().flat_map(|tracking| tracking.phases());
        let may_have_blind_writes = self.table().options.policy == ConflictPolicy::Register
            && phases.all(|phase| phase == Phase::Preparing);
        match (self.is_new, may_have_blind_writes) {
            (true, _) => Phase::Active,
            (false, true) => Phase::Preparing,
            (false, false) => Phase::Filling,
        }
    }

    /// The table's feeds and indexes. If it has never had any, it gets its log and its lanes: by default those of the table
    /// from which it is restored.
    fn tracking(&mut self, lanes: Option<LaneCount>) -> &mut Tracking {
        let source =
            self.table().restore.as_ref().and_then(|it| self.record.table_by_id(it.source));
        let lanes = lanes.or(source.and_then(|source| Some(source.tracking.as_ref()?.lanes)));
        let tracking = self.record.tables[self.at].tracking.take().unwrap_or_else(|| {
            let (lanes, log) =
                (lanes.unwrap_or(LaneCount::DEFAULT), draw_id(&mut self.record.table_id_next));
            let (feeds, indexes) = Default::default();
            Arc::new(Tracking { lanes, log, feeds, indexes, rows_dropped: None, history: None })
        });
        Arc::make_mut(self.record.tables[self.at].tracking.insert(tracking))
    }
}
