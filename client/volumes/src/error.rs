//! Why an operation on a volume has failed.

use quoit_protocol::{Cause, Class};

/// Why an operation has failed. Unless a variant says otherwise, nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request breaks a rule or a limit. Repeating does not help.
    #[error("{0}")]
    Invalid(String),
    /// The table has no volume or snapshot with this name.
    #[error("there is no volume or snapshot {0}")]
    NotFound(String),
    /// The name is taken.
    #[error("{0} exists already: delete it first, or choose another name")]
    Exists(String),
    /// The volume has a writer that has not stopped.
    #[error("{0} is being served, or was within the last 10 s")]
    InUse(String),
    /// The last volume and snapshot of the table were deleted. Drop the table.
    #[error("the table of the volume is being dropped")]
    Closed,
    /// A snapshot cannot be written.
    #[error("a snapshot is read-only: write to a clone of it")]
    ReadOnly,
    /// The request reaches beyond the end of the volume.
    #[error("the request reaches beyond the end of the volume")]
    BeyondEnd,
    /// The device is useless for good. Writes since its last flush may be lost.
    #[error("another server has taken over, or the volume or snapshot was deleted")]
    Fenced,
    /// The table has reached its quota. Earlier writes are stored, at the latest once there is room.
    #[error("the table is full: raise its --max-bytes, or trim the volume and delete snapshots")]
    Full,
    /// The cluster has not taken earlier writes for too long. They are kept in memory, and may still be stored.
    #[error("the cluster does not take the writes: see `quoit status`")]
    Stalled,
    /// A piece was listed, but cannot be found.
    #[error("a piece of the volume is missing: the cluster has lost data")]
    Missing,
    /// An accepted loss may have taken these sectors. They can be written again.
    #[error(
        "the cluster has given up data of this part of the volume: write it again, restore the volume, or read what is left with --salvage"
    )]
    Lost,
    /// The device is useless for good. Writes since its last flush may be lost.
    #[error(
        "the cluster has given up data of the volume since this server has started: start it again"
    )]
    Interrupted,
    /// A request has failed. The error says whether its outcome is unknown.
    #[error(transparent)]
    Request(#[from] quoit_objects::Error),
}

impl Error {
    /// The cause, and whether the outcome is unknown.
    pub fn class(&self) -> Class {
        match self {
            Self::Invalid(_) | Self::ReadOnly | Self::BeyondEnd => Cause::Invalid.not_done(),
            Self::NotFound(_) => Cause::Missing.not_done(),
            Self::Exists(_) => Cause::Conflict.not_done(),
            Self::InUse(_) => Cause::Contended.not_done(),
            Self::Closed | Self::Fenced => Cause::Closed.not_done(),
            Self::Full => Cause::Full.not_done(),
            Self::Stalled => Cause::Unavailable.not_done(),
            Self::Missing | Self::Lost | Self::Interrupted => Cause::Damaged.not_done(),
            Self::Request(error) => error.class(),
        }
    }

    /// Whether the same operation may succeed soon.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Request(error) if error.is_transient())
    }
}
