//! Why an operation on an ordered table or a bucket has failed.

use quoit_protocol::change::ChangeId;
use quoit_protocol::quota::Exceeded;
use quoit_protocol::{Cause, Class};
use quoit_protocol::{Failure, FailureCode};
use quoit_session::OperationError;

use crate::Failed;

/// Why an operation has failed. After any error but [`Error::Unknown`], no key and no object has changed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request breaks a rule or a limit. Repeating does not help.
    #[error("{0}")]
    Invalid(String),
    /// The table or the bucket was dropped.
    #[error("the bucket or table does not exist any more")]
    Dropped,
    /// The condition names an ETag, and the key has no object.
    #[error("the key has no object")]
    NoObject,
    /// The object does not meet the condition.
    #[error("the condition is false")]
    ConditionFalse,
    /// The upload is unknown, completed or aborted, or was inactive for too long. Begin another one.
    #[error("the upload does not exist: it was completed, aborted, or inactive for too long")]
    NoUpload,
    /// The part was not uploaded with this ETag.
    #[error("part {0} was not uploaded, or has another ETag")]
    NoPart(u16),
    /// The parts of a completion are not ascending.
    #[error("the parts must be listed in ascending order, each once")]
    PartOrder,
    /// A part that is not the last one is too small.
    #[error("part {0} is too small: each part but the last needs 5 MiB")]
    PartTooSmall(u16),
    /// The bucket that is to be deleted has objects.
    #[error("the bucket is not empty: delete its objects first")]
    NotEmpty,
    /// Others have changed the key again and again, or the bucket is being deleted. Try again later.
    #[error("other clients were faster in each of many attempts: try again later")]
    Contended,
    /// Stored data is missing. A reader was slower than the grace period, or an operator has accepted a loss.
    #[error(
        "{0} is missing: it was replaced longer ago than the grace period, or the cluster has lost data"
    )]
    Missing(&'static str),
    /// Stored data has a format of a later release, or was not written by this library.
    #[error("{0} has an unknown format: upgrade this program")]
    Unreadable(&'static str),
    /// A request has failed. The operation may be repeated.
    #[error("{0}")]
    NotDone(OperationError),
    /// It is unknown whether the write has taken effect, and it may still do so. Read the key to find out.
    #[error("{error}")]
    Unknown {
        /// The failure of this step.
        error: OperationError,
        /// The id of the change, if a repetition could find out its outcome.
        change: Option<ChangeId>,
    },
}

quoit_ring::debug_as_sentence!(Error);

impl Error {
    /// The cause, and whether the outcome is unknown.
    pub fn class(&self) -> Class {
        match self {
            Self::Invalid(_) | Self::NoPart(_) | Self::PartOrder | Self::PartTooSmall(_) => {
                Cause::Invalid.not_done()
            }
            Self::Dropped | Self::NoObject | Self::NoUpload => Cause::Missing.not_done(),
            Self::ConditionFalse | Self::NotEmpty => Cause::Conflict.not_done(),
            Self::Contended => Cause::Contended.not_done(),
            Self::Missing(_) | Self::Unreadable(_) => Cause::Damaged.not_done(),
            Self::NotDone(error) => error.class(),
            Self::Unknown { .. } => Class::UNKNOWN,
        }
    }

    /// Whether the operation may have taken effect despite this error, or may still do so.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown { .. })
    }

    /// The refusal of a node, if that has caused the error.
    pub fn refusal(&self) -> Option<&Failure> {
        match self {
            Self::NotDone(OperationError::Refused { failure, .. }) => Some(failure),
            _ => None,
        }
    }

    /// The limit of the table for which a request was refused, if any.
    pub fn exceeded(&self) -> Option<Exceeded> {
        self.refusal()?.exceeded()
    }

    /// Whether the client or the nodes have too many requests, so that the caller should slow down.
    pub fn is_overload(&self) -> bool {
        matches!(self, Self::Contended | Self::NotDone(OperationError::Overloaded { .. }))
            || self.refusal().is_some_and(|it| it.code == FailureCode::Overloaded)
    }

    /// Whether the same request may succeed soon.
    pub fn is_transient(&self) -> bool {
        // No repair brings back what a majority agrees on.
        self.class().is_transient() && !matches!(self, Self::Missing(_) | Self::Unreadable(_))
    }

    /// The error of an operation that may be done, although this error has ended it.
    pub(crate) fn into_unknown(self) -> Self {
        let trail = match self {
            Self::NotDone(
                OperationError::Timeout { trail }
                | OperationError::Unreachable { trail }
                | OperationError::Refused { trail, .. },
            ) => trail,
            _ => Default::default(),
        };
        Self::Unknown {
            error: OperationError::Unknown { acknowledged: 0, required: 0, trail },
            change: None,
        }
    }

    /// The error of an operation whose last step has failed. That step is the one that others can see.
    pub fn of_last_step(Failed { error, change }: Failed) -> Self {
        match error {
            OperationError::Unknown { .. } => Self::Unknown { error, change },
            OperationError::UnknownTable(_) => Self::Dropped,
            OperationError::Refused { failure, .. }
                if failure.code == FailureCode::UnknownTable =>
            {
                Self::Dropped
            }
            error => Self::NotDone(error),
        }
    }
}

/// The error of an operation whose preparation has failed. Whether this step is done does not matter to the caller.
impl From<Failed> for Error {
    fn from(failed: Failed) -> Self {
        match failed.error {
            OperationError::Unknown { trail, .. } => {
                Self::NotDone(OperationError::Timeout { trail })
            }
            _ => Self::of_last_step(failed),
        }
    }
}
