//! The change feeds and the indexes of a table, as the cluster record has them (`internals/feeds.md`).
//!
//! A table with a feed, an index or a history is **tracked**: its writes make events. Each of them applies to the events of a range
//! of epochs, so all nodes agree on what each event means, whenever they learn of a change.
//!
//! | file | job |
//! |---|---|
//! | this one | feeds, lanes and phases |
//! | `index` | the definitions of indexes |
//! | `history` | point-in-time recovery: its period and its window |
//! | `restore` | the restore of a table to a point in time |
//! | `kept` | dropped tables that can still be restored |
//! | `change` | what clients can change |
//! | `phases` | what nodes change, after their sweeps |
//! | `losses` | what a loss of data changes |
//! | `hidden` | the tables in which nodes keep events and index entries |
//! | `check` | checks a record |

mod change;
mod check;
mod hidden;
mod history;
mod index;
mod kept;
mod losses;
mod phases;
mod restore;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::change::{FeedOptions, TrackingChange, TrackingError};
pub use self::history::{Breaks, History, Lifetime, Window};
pub use self::index::{Index, IndexDefinition, IndexField, IndexKind, IndexProjection};
pub use self::phases::{Sweep, SweepKind, TrackingStep};
pub use self::restore::{Restore, RestoreState};
use crate::{Epoch, Table, TableId, Token, WallTime};

/// Maximum size of a value that is written to a tracked `register` table. A state has room for three such values.
pub const TRACKED_VALUE_BYTES_MAX: usize = 4 << 20;

/// The feeds and indexes of a table that has ever had one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Tracking {
    /// The number of lanes. It never changes.
    pub lanes: LaneCount,
    /// The hidden table with the states of the lanes and the stored batches.
    pub log: TableId,
    /// The feeds, oldest first. All but the last one have ended.
    pub feeds: Vec<Feed>,
    /// The indexes, oldest first.
    pub indexes: Vec<Index>,
    /// The epoch in which a local index was last dropped, as long as items may have rows of it.
    pub rows_dropped: Option<Epoch>,
    /// The history, if point-in-time recovery is on. It is encoded as a field of the table, which released clients skip.
    #[serde(skip)]
    pub history: Option<History>,
}

/// The progress of a feed or an index. The phases follow one another in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Phase {
    /// Writes make no events yet. The nodes make sure that no earlier write can replace an event later.
    Preparing,
    /// Writes make events. The nodes go through the keys that were written before.
    Filling,
    /// The feed has every write, or the index answers queries.
    Active,
    /// The feed was turned off, and its last events are being published.
    Draining,
    /// The feed gets no more events. It can be read until they expire.
    Ended,
}

/// The id of a feed: the epoch in which it was turned on. No other feed of its table has the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FeedId(pub u64);

/// A change feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Feed {
    /// The id, which cursors name.
    pub id: FeedId,
    /// The progress.
    pub phase: Phase,
    /// The first epoch whose writes the feed has. While the feed is [`Phase::Preparing`], the epoch in which that began.
    pub first: Epoch,
    /// The last epoch whose writes the feed has; `None` until the feed is turned off.
    pub last: Option<Epoch>,
    /// How long events are kept, in milliseconds.
    pub retention_ms: u64,
    /// When the feed was turned on.
    pub began: WallTime,
    /// When the feed became [`Phase::Ended`]. An interrupted feed gets this time a moment after its end.
    pub ended: Option<WallTime>,
    /// Whether a loss of data has ended the feed, or came after its end. Then any of its events may be missing.
    pub is_interrupted: bool,
    /// A text that only an endpoint reads, such as the view type of a DynamoDB stream.
    pub label: String,
}

/// The number of a table's lanes: a power of two, up to [`LaneCount::MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u16", into = "u16")]
pub struct LaneCount(u16);

/// One of the equal ranges of tokens whose events are numbered together. Members and moves do not affect lanes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Lane(pub u8);

impl Table {
    /// Whether the table has an index, a history, or a feed that has not ended.
    pub fn is_tracked(&self) -> bool {
        self.tracking.as_ref().is_some_and(|tracking| tracking.phases().next().is_some())
    }

    /// The feed that has not ended, if there is one.
    pub fn feed(&self) -> Option<&Feed> {
        self.tracking.as_ref()?.feed()
    }

    /// The indexes, oldest first.
    pub fn indexes(&self) -> &[Index] {
        self.tracking.as_ref().map_or(&[], |tracking| &tracking.indexes)
    }

    /// The index with this name.
    pub fn index(&self, name: &str) -> Option<&Index> {
        self.indexes().iter().find(|index| index.definition.name == name)
    }
}

impl Tracking {
    /// The feed that has not ended, if there is one.
    pub fn feed(&self) -> Option<&Feed> {
        self.feeds.last().filter(|feed| feed.phase != Phase::Ended)
    }

    /// The feed with this id, also if it has ended.
    pub fn feed_by_id(&self, id: FeedId) -> Option<&Feed> {
        self.feeds.iter().find(|feed| feed.id == id)
    }

    /// The phases of all indexes, of the history, and of the feed that has not ended.
    pub fn phases(&self) -> impl Iterator<Item = Phase> {
        let indexes = self.indexes.iter().map(|index| index.phase);
        let history = self.history.as_ref().map(|history| history.phase);
        self.feed().map(|feed| feed.phase).into_iter().chain(indexes).chain(history)
    }

    /// Whether a feed, a history or a global index needs the events of the writes in this epoch.
    pub fn wants_events(&self, epoch: Epoch) -> bool {
        self.feed().is_some_and(|feed| feed.applies_to(epoch))
            || self.history.as_ref().is_some_and(|history| history.applies_to(epoch))
            || self
                .indexes
                .iter()
                .any(|index| !index.definition.is_local() && index.applies_to(epoch))
    }
}

impl Feed {
    /// How long events are kept unless the feed names another time: 24 hours.
    pub const RETENTION_MS: u64 = 24 * 3_600_000;
    /// The shortest retention: 1 hour.
    pub const RETENTION_MS_MIN: u64 = 3_600_000;
    /// The longest retention: 30 days.
    pub const RETENTION_MS_MAX: u64 = 30 * Self::RETENTION_MS;

    /// Whether an event of this epoch that is published now gets a number in this feed.
    pub fn applies_to(&self, epoch: Epoch) -> bool {
        !matches!(self.phase, Phase::Preparing | Phase::Ended)
            && self.first <= epoch
            && self.last.is_none_or(|last| epoch <= last)
    }
}

impl LaneCount {
    /// The number of lanes unless a table names another one.
    pub const DEFAULT: Self = Self(16);
    /// The greatest number of lanes.
    pub const MAX: Self = Self(256);

    /// The number.
    pub fn get(self) -> u16 {
        self.0
    }

    /// The lane of a partition key with this token.
    pub fn lane_of(self, token: Token) -> Lane {
        let [highest, ..] = token.0.to_be_bytes();
        Lane(highest.unbounded_shr(u8::BITS - self.0.ilog2()))
    }

    /// All lanes, ascending.
    pub fn all(self) -> impl Iterator<Item = Lane> {
        (0..=u8::MAX).take(self.0.into()).map(Lane)
    }

    /// Whether a table with this number of lanes has the lane.
    pub fn contains(self, lane: Lane) -> bool {
        u16::from(lane.0) < self.0
    }
}

impl TryFrom<u16> for LaneCount {
    type Error = TrackingError;

    fn try_from(count: u16) -> Result<Self, TrackingError> {
        let is_possible = count.is_power_of_two() && count <= Self::MAX.0;
        if is_possible { Ok(Self(count)) } else { Err(TrackingError::Lanes(count)) }
    }
}

impl From<LaneCount> for u16 {
    fn from(count: LaneCount) -> Self {
        count.0
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Preparing => "preparing",
            Self::Filling => "filling",
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Ended => "ended",
        })
    }
}

/// Takes the next id of a table, for a log or an index.
fn draw_id(next: &mut TableId) -> TableId {
    std::mem::replace(next, TableId(next.0.saturating_add(1)))
}

#[cfg(test)]
mod tests;
