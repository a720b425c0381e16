//! The question with which dead rows a range begins. Members of the previous release do not know it.

use bytes::Bytes;
use quoit_ring::HybridTime;
use serde::{Deserialize, Serialize};

use super::peer::{PeerHead, Refusal};

/// Asks a replica for a [run of dead rows](quoit_storage::store::DeadRunSearch). Answered by [`DeadRunAnswer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerDeadRun {
    /// Common fields.
    pub head: PeerHead,
    /// Stored bytes of the least key (included).
    pub from: Bytes,
    /// Stored bytes of the upper bound (excluded).
    pub to: Option<Bytes>,
    /// Whether the run begins with the greatest key.
    pub is_descending: bool,
    /// The time by which values have expired or not.
    pub at: HybridTime,
    /// Rows that may be garbage-collected under this floor do not count.
    pub floor: HybridTime,
    /// Maximum number of rows that count.
    pub rows_max: u32,
}

/// A [run of dead rows](quoit_storage::store::DeadRun).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireRun {
    /// Stored bytes of the last key; `None` if the range begins with no dead row.
    pub last: Option<Bytes>,
    /// Number of rows that count.
    pub rows: u32,
    /// The hash of the keys and dots of these rows.
    pub digest: u128,
}

/// The answer to [`PeerDeadRun`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadRunAnswer {
    /// The replica's hybrid time.
    pub time: HybridTime,
    /// The run, or the reason for a refusal.
    pub run: Result<WireRun, Refusal>,
}
