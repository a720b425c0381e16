//! The messages with which a coordinator reads a replica's rows of a local index.

use bytes::Bytes;
use quoit_ring::{HybridTime, TableId};
use quoit_storage::engine::Direction;
use serde::{Deserialize, Serialize};

use crate::messages::peer::{PeerHead, Refusal};

/// A row of a local index: the sort key of the entry, and that of its item.
pub type WireIndexRow = (Bytes, Bytes);

/// Asks a replica for a page of its rows under one partition key. Answered by [`RowsAnswer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRows {
    /// Common fields. The table is that of the items.
    pub head: PeerHead,
    /// The rows that are wanted.
    pub range: RowRange,
    /// Maximum number of rows.
    pub rows_max: u32,
}

/// A range of the rows of a local index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowRange {
    /// The id of the index.
    pub index: TableId,
    /// The partition key.
    pub partition: Bytes,
    /// The least sort key of an entry, included.
    pub from: Bytes,
    /// The end of these sort keys, excluded; `None` for no end.
    pub to: Option<Bytes>,
    /// Whether the range is read from its end.
    pub is_descending: bool,
}

/// The answer to [`PeerRows`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsAnswer {
    /// The replica's hybrid time.
    pub time: HybridTime,
    /// The rows in the order of the request, and whether the range may go on after them.
    pub rows: Result<(Vec<WireIndexRow>, bool), Refusal>,
}

impl RowRange {
    /// The order in which the range is read.
    pub fn direction(&self) -> Direction {
        if self.is_descending { Direction::Descending } else { Direction::Ascending }
    }

    /// Whether the range has an entry's sort key.
    pub fn contains(&self, row: &Bytes) -> bool {
        self.from <= *row && self.to.as_ref().is_none_or(|to| row < to)
    }
}
