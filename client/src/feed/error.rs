//! Errors of the reads of a feed.

use quoit_ring::tracking::Phase;
use quoit_session::feed::LaneRefusal;

use crate::ReadError;

/// Why a feed could not be read. No event was skipped: the cursor stays where it was.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WatchError {
    /// The table has no feed, or it was turned off. Turn it on.
    #[error("table {table} has no feed: turn it on with `quoit tables alter {table} --feed on`")]
    NoFeed {
        /// Name of the table.
        table: String,
    },
    /// The feed was just turned on, and may still miss writes. Wait until it is active.
    #[error("the feed is {phase}, and may still miss writes: try again when it is active")]
    NotActive {
        /// The phase of the feed.
        phase: Phase,
    },
    /// The next event is not kept any more, or a loss of data has ended the feed. Copy the table again, and watch from a new cursor.
    #[error(
        "the cursor has expired: its next event is not kept any more; take a new cursor, and read the table again"
    )]
    CursorExpired,
    /// The feed was turned off, and all its events were returned. If it is on again, it is a new feed with new cursors.
    #[error("the feed was turned off, and has no further events")]
    FeedEnded,
    /// The cursor is that of another table or cluster. A table that was created again or restored is another table.
    #[error(
        "the cursor belongs to another table or cluster, or to a table that was created again or restored: take a new cursor"
    )]
    OtherTable,
    /// The cursor is that of one partition key, and lacks lanes that this watch needs.
    #[error(
        "the cursor is that of a watch of another partition key: watch that one, or take a new cursor"
    )]
    OtherScope,
    /// The feed has not reached the cursor: it was made up, or the cluster has lost events.
    #[error(
        "the cursor is beyond the end of the feed, so the cluster may have lost events: take a new cursor, and read the table again"
    )]
    BeyondEnd,
    /// A request has failed. See [`WatchError::is_transient`].
    #[error(transparent)]
    Read(#[from] ReadError),
}

quoit_ring::debug_as_sentence!(WatchError);

impl WatchError {
    /// Whether the same call may succeed later, because nodes were unreachable or overloaded.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Read(error) if error.class().is_transient())
    }
}

impl From<LaneRefusal> for WatchError {
    fn from(refusal: LaneRefusal) -> Self {
        match refusal {
            LaneRefusal::Expired => Self::CursorExpired,
            LaneRefusal::BeyondEnd => Self::BeyondEnd,
        }
    }
}
