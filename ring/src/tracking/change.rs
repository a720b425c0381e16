//! The changes of feeds and indexes that clients request. The nodes take them through the later phases.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Feed, FeedId, Index, IndexDefinition, LaneCount, Phase, Tracking, draw_id};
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
const ENDED_FEEDS_MAX: usize = 8;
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
        let (table, next_id) = (&mut self.tables[at], &mut self.table_id_next);
        let mut draft = Draft { table, next_id, epoch: self.epoch, is_new, now };
        changes.iter().try_for_each(|change| draft.apply(change))?;
        if draft.table.tracking.is_some() {
            // Older nodes would drop the feeds and indexes from the records that they pass on.
            self.extension.get_or_insert_default();
        }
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
    table: &'a mut Table,
    next_id: &'a mut TableId,
    epoch: Epoch,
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
                let index = self.table.index(name).ok_or_else(unknown)?;
                let has_rows = index.definition.is_local() && index.phase != Phase::Preparing;
                let (id, dropped) = (index.id, has_rows.then_some(self.epoch));
                let tracking = self.tracking(None);
                tracking.indexes.retain(|index| index.id != id);
                tracking.rows_dropped = dropped.or(tracking.rows_dropped);
                Ok(())
            }
            TrackingChange::DiscardEvents => {
                self.discard_events();
                Ok(())
            }
        }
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
        let (phase, epoch, now) = (self.first_phase(), self.epoch, self.now);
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
        let Some(phase) = self.table.feed().map(|feed| feed.phase) else { return };
        let last = Epoch(self.epoch.0.saturating_sub(1));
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
        let Some(tracking) = self.table.tracking.as_mut().map(Arc::make_mut) else { return };
        tracking.interrupt(self.epoch, self.next_id);
        tracking.feeds.clear();
        // The lost key may be the state of a lane.
        tracking.log = draw_id(self.next_id);
    }

    fn create_index(&mut self, definition: &IndexDefinition) -> Result<(), TrackingError> {
        if self.table.options.policy != ConflictPolicy::Register {
            return Err(TrackingError::Policy(self.table.options.policy));
        }
        definition.check(self.table)?;
        match self.table.index(&definition.name) {
            Some(index) if index.definition == *definition => return Ok(()),
            Some(_) => return Err(TrackingError::IndexExists(definition.name.clone())),
            None => {}
        }
        let is_alike = |index: &&Index| index.definition.is_local() == definition.is_local();
        let most = if definition.is_local() { LOCAL_MAX } else { GLOBAL_MAX };
        if self.table.indexes().iter().filter(is_alike).count() >= most {
            return Err(TrackingError::TooManyIndexes);
        }
        let (id, phase, first) = (draw_id(self.next_id), self.first_phase(), self.epoch);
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
        let mut phases = self.table.tracking.iter().flat_map(|tracking| tracking.phases());
        let may_have_blind_writes = self.table.options.policy == ConflictPolicy::Register
            && phases.all(|phase| phase == Phase::Preparing);
        match (self.is_new, may_have_blind_writes) {
            (true, _) => Phase::Active,
            (false, true) => Phase::Preparing,
            (false, false) => Phase::Filling,
        }
    }

    /// The table's feeds and indexes. If it has never had any, it gets its log and its lanes.
    fn tracking(&mut self, lanes: Option<LaneCount>) -> &mut Tracking {
        let tracking = self.table.tracking.take().unwrap_or_else(|| {
            let (lanes, log) = (lanes.unwrap_or(LaneCount::DEFAULT), draw_id(self.next_id));
            let (feeds, indexes) = Default::default();
            Arc::new(Tracking { lanes, log, feeds, indexes, rows_dropped: None })
        });
        Arc::make_mut(self.table.tracking.insert(tracking))
    }
}
