//! Reads of one lane of a feed. A read may wait for the next event (a long poll), so a reader that does not ask is paused.

use bytes::Bytes;
use quoit_ring::tracking::{FeedId, Lane};
use quoit_ring::{Epoch, HybridTime, TableId};
use serde::{Deserialize, Serialize};

use super::{FeedEvent, lane_partition};
use crate::facts::{Blank, Describe, Facts, Label, Needs, Part, Repeat, Target};
use crate::{Head, Key};

/// Reads events of one lane. Any node answers; the lane's publisher does so soonest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadLane {
    /// Common fields, with the tracked table. The level does not matter.
    pub head: Head,
    /// The [`lane_partition`] of the lane.
    pub partition: Bytes,
    /// The feed.
    pub feed: FeedId,
    /// Where the page begins.
    pub from: LanePosition,
    /// The keys whose events are wanted; `None` for all.
    pub filter: Option<KeyFilter>,
    /// Maximum number of events on the page. With 0, the answer has only numbers.
    pub limit: u32,
    /// Maximum size of the events on the page, unless the first one is larger.
    pub bytes_max: u32,
    /// How long the node waits if the lane has no such event yet, in milliseconds.
    pub wait_ms: u32,
}

/// A place in a lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LanePosition {
    /// The oldest event that is not about to expire.
    Oldest,
    /// The event with this number, from 1 on.
    Number(u64),
    /// The next event that is published.
    End,
}

/// The keys of one partition key, or one of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFilter {
    /// The partition key.
    pub partition: Bytes,
    /// The sort key; `None` for all.
    pub sort: Option<Bytes>,
}

/// The events of a lane from number `first` to `next` (excluded) that pass the request's filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LanePage {
    /// The node's hybrid time.
    pub time: HybridTime,
    /// The version of the node's cluster record.
    pub epoch: Epoch,
    /// The number at the requested position.
    pub first: u64,
    /// The number at which the next page begins.
    pub next: u64,
    /// The number after the latest event that the node knows. It is at least `next`, unless the outcome is a refusal.
    pub end: u64,
    /// The events with their numbers, ascending.
    pub events: Vec<(u64, FeedEvent)>,
    /// What follows.
    pub outcome: LaneOutcome,
}

/// What a reader finds at the end of a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LaneOutcome {
    /// Further events may follow.
    Open,
    /// The feed has ended, and the lane has no further event.
    Ended,
    /// A refusal: the requested event has expired, or the cluster record has dropped its feed.
    Expired,
    /// A refusal: the lane has not reached the requested number, so no reader can have got there.
    BeyondEnd,
}

impl ReadLane {
    /// The greatest `limit` that nodes follow.
    pub const LIMIT_MAX: u32 = 1_000;
    /// The greatest `bytes_max` that nodes follow.
    pub const BYTES_MAX: u32 = 1 << 20;
    /// The greatest `wait_ms` that nodes follow.
    pub const WAIT_MS_MAX: u32 = 20_000;

    /// A request for a full page of all keys, which does not wait. For a client's session, which fills in the head.
    pub fn new(table: TableId, feed: FeedId, lane: Lane, from: LanePosition) -> Self {
        Self {
            head: Head::of(table),
            partition: lane_partition(table, lane),
            feed,
            from,
            filter: None,
            limit: Self::LIMIT_MAX,
            bytes_max: Self::BYTES_MAX,
            wait_ms: 0,
        }
    }

    /// The lane; `None` if the request names no lane of its table.
    pub fn lane(&self) -> Option<Lane> {
        let lane = Lane(*self.partition.last()?);
        (self.partition == lane_partition(self.head.table, lane)).then_some(lane)
    }
}

impl Describe for ReadLane {
    type Answer = LanePage;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Partition(&self.head, &self.partition),
            needs: Needs::Read(self.head.table),
            repeat: Repeat::Hedged,
            is_write: false,
            label: Some(Label::Watch),
            audit: None,
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Head(&mut self.head)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        report(Part::Key("the key"), self.filter.as_ref().map_or(0, KeyFilter::size_bytes));
    }
}

impl KeyFilter {
    /// Whether the events of a key pass.
    pub fn admits(&self, key: &Key) -> bool {
        self.partition == key.partition && self.sort.as_ref().is_none_or(|sort| *sort == key.sort)
    }

    /// Length of the partition key and the sort key together.
    pub fn size_bytes(&self) -> usize {
        self.partition.len() + self.sort.as_ref().map_or(0, Bytes::len)
    }
}
