//! Classifies failed calls of lsm-tree: damage of the tables, or an error that says nothing about stored data.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quoit_storage::engine::EngineError;

use super::guard::says_damage;

/// Why a call into lsm-tree failed.
pub(super) enum Failure {
    Returned(lsm_tree::Error),
    Panicked,
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::Returned(error.into())
    }
}

impl Failure {
    /// Whether stored data may be damaged.
    pub(super) fn may_be_damage(&self) -> bool {
        match self {
            Self::Returned(lsm_tree::Error::Io(error)) => says_damage(error),
            Self::Returned(_) | Self::Panicked => true,
        }
    }

    /// The error of a call that only reads.
    pub(super) fn of_read(self) -> EngineError {
        match self {
            Self::Returned(lsm_tree::Error::Io(error)) if !says_damage(&error) => {
                EngineError::Io(error.to_string())
            }
            Self::Returned(error) => EngineError::Damaged(format!("{error:?}")),
            Self::Panicked => EngineError::Damaged("lsm-tree panicked".into()),
        }
    }

    /// The error of a call that has read no damaged data. A failed write damages nothing that is stored.
    pub(super) fn of_write(self) -> EngineError {
        match self {
            Self::Returned(lsm_tree::Error::Io(error)) => EngineError::Io(error.to_string()),
            Self::Returned(error) => EngineError::Io(format!("{error:?}")),
            Self::Panicked => self.of_read(),
        }
    }
}

/// Runs a call of lsm-tree that reads the disk. A panic counts as damage. The tables stay usable: reads hold no lock
/// while they decode.
pub(super) fn contained<T>(call: impl FnOnce() -> lsm_tree::Result<T>) -> Result<T, EngineError> {
    caught(call).map_err(Failure::of_read)
}

/// Runs a call of lsm-tree, and catches panics. The caller decides what a failure means.
pub(super) fn caught<T>(call: impl FnOnce() -> lsm_tree::Result<T>) -> Result<T, Failure> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(called) => called.map_err(Failure::Returned),
        Err(_) => Err(Failure::Panicked),
    }
}
