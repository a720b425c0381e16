//! Change feeds: every change of a table, once and in the order of its key.
//!
//! ```no_run
//! # async fn follow(orders: quoit_client::Table, saved: Option<String>) -> Result<(), Box<dyn std::error::Error>> {
//! use quoit_client::feed::{Scope, Start};
//!
//! let start = match saved {
//!     Some(text) => Start::Cursor(text.parse()?),
//!     None => Start::Oldest,
//! };
//! let mut watch = orders.watch(Scope::Table, start).await?;
//! loop {
//!     let event = watch.next().await?;
//!     // Store the cursor together with the results, and each event is processed once.
//!     println!("{:?} {:?}, continue from {}", event.kind, event.key, watch.cursor());
//! }
//! # }
//! ```
//!
//! [`Client::change_tracking`](crate::Client::change_tracking) turns a feed on. A table's events are spread over its lanes by
//! their partition keys, and each lane numbers its events without gaps. [`Table::watch`](crate::Table::watch) reads all lanes
//! that it needs; [`Table::read_lane`](crate::Table::read_lane) reads one.

mod error;
mod lanes;
mod opening;
mod sharing;
mod watch;

use std::str::FromStr;

use bytes::Bytes;
use quoit_protocol::Key;
pub use quoit_protocol::feed::{Cursor, EventKind, ParseCursorError};
use quoit_protocol::feed::{FeedEvent, KeyFilter};
use quoit_ring::WallTime;
use quoit_ring::tracking::Lane;

pub use self::error::WatchError;
pub use self::lanes::{LaneBounds, LaneEvents};
pub use self::sharing::SharedReads;
pub use self::watch::Watch;
use crate::{Dot, Value};

/// The keys whose events a watch returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// All keys.
    Table,
    /// All keys with this partition key.
    Partition(Bytes),
    /// This key.
    Key(Key),
}

/// Where a watch begins. Its text is `now`, `oldest` or a cursor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// The watch misses no write that begins after it was opened. It may also return writes of the moments before.
    Now,
    /// At the oldest events of the table's latest feed that are kept for another minute.
    Oldest,
    /// Where an earlier watch was. The cursor of a whole table fits any scope.
    Cursor(Cursor),
}

/// A write of a `register` table, or the state of a key in another table. The checksums of its values have been verified.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The key.
    pub key: Key,
    /// What has happened.
    pub kind: EventKind,
    /// When it has happened, by the clock of a node. The order of events does not follow from their times.
    pub time: WallTime,
    /// The value before the event; `None` if the key was absent. Only `register` tables know it.
    pub old: Option<Value>,
    /// The values after the event. Only keys of `siblings` tables can have several.
    pub new: Vec<Value>,
    /// The dot of the write, as in [`Written::dot`](crate::Written::dot).
    pub stamp: Dot,
    /// The lane of the partition key.
    pub lane: Lane,
    /// The number in the lane, from 1 on.
    pub number: u64,
    /// Whether values were left out, because they are too large for an event. Read the key to get its present values.
    pub is_cut: bool,
}

impl Scope {
    fn into_filter(self) -> Option<KeyFilter> {
        match self {
            Self::Table => None,
            Self::Partition(partition) => Some(KeyFilter { partition, sort: None }),
            Self::Key(Key { partition, sort }) => Some(KeyFilter { partition, sort: Some(sort) }),
        }
    }
}

impl FromStr for Start {
    type Err = ParseCursorError;

    fn from_str(text: &str) -> Result<Self, ParseCursorError> {
        match text {
            "now" => Ok(Self::Now),
            "oldest" => Ok(Self::Oldest),
            cursor => cursor.parse().map(Self::Cursor),
        }
    }
}

impl Event {
    fn new(lane: Lane, number: u64, event: FeedEvent) -> Self {
        let FeedEvent { key, kind, time, old, new, stamp: (actor, written), is_cut } = event;
        let (old, new) = (old.map(Value::from), new.into_iter().map(Value::from).collect());
        let stamp = Dot { actor, time: written };
        Self { key, kind, time, old, new, stamp, lane, number, is_cut }
    }
}
