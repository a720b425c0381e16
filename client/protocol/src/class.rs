//! One meaning for each failure. Each error of the client library has a [`Class`], by which callers decide what to do.

use crate::quota::Exceeded;
use crate::{Failure, FailureCode};

/// Why a call has failed, and what that means for the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Class {
    /// Why the call has failed.
    pub cause: Cause,
    /// Whether the call has or may have taken effect nonetheless, wholly or in part, or may still do so. Otherwise it is certainly not
    /// done.
    pub is_unknown: bool,
}

/// The causes of failures, as far as callers must treat them differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The call breaks a rule or a limit. Correct it.
    Invalid,
    /// The client's role does not allow the call.
    Forbidden,
    /// What the call names does not exist, such as a table.
    Missing,
    /// The data does not allow the call: a condition is false, or a name is taken.
    Conflict,
    /// A node runs a release that does not have the call.
    Unsupported,
    /// The client was closed.
    Closed,
    /// Others have changed the same thing first. Try again.
    Contended,
    /// The client or a node has too many requests. Try again later.
    Overloaded,
    /// The table has used up its rate. Try again later.
    Throttled,
    /// The table has reached its maximum size. Delete data.
    Full,
    /// Too few nodes have answered in time. Try again later.
    Unavailable,
    /// Stored data cannot be read. A repair may bring it back.
    Damaged,
}

impl Class {
    /// The call was sent, and its outcome is unknown.
    pub const UNKNOWN: Self = Cause::Unavailable.unknown();

    /// Whether the same call may succeed later. If the outcome is unknown, repeat only a call that may take effect twice.
    pub fn is_transient(self) -> bool {
        use Cause::*;
        match self.cause {
            Invalid | Forbidden | Missing | Conflict | Unsupported | Closed => false,
            Contended | Overloaded | Throttled | Full | Unavailable | Damaged => true,
        }
    }
}

impl Cause {
    /// The cause of a node's refusal.
    pub fn of_refusal(code: FailureCode, message: &str) -> Self {
        match code {
            FailureCode::Invalid => Self::Invalid,
            FailureCode::Forbidden => Self::Forbidden,
            FailureCode::UnknownTable => Self::Missing,
            FailureCode::TooManySiblings => Self::Conflict,
            FailureCode::Protocol => Self::Unsupported,
            FailureCode::Conflict => Self::Contended,
            FailureCode::Overloaded => match Exceeded::of(code, message) {
                None => Self::Overloaded,
                Some(Exceeded::Rate) => Self::Throttled,
                Some(Exceeded::Bytes) => Self::Full,
            },
            FailureCode::WrongConfiguration
            | FailureCode::NotServing
            | FailureCode::Unavailable
            | FailureCode::TimeAhead => Self::Unavailable,
        }
    }

    /// The class of a call that is certainly not done.
    pub const fn not_done(self) -> Class {
        Class { cause: self, is_unknown: false }
    }

    /// The class of a call whose outcome is unknown.
    pub const fn unknown(self) -> Class {
        Class { cause: self, is_unknown: true }
    }
}

impl Failure {
    /// Why the node has refused.
    pub fn cause(&self) -> Cause {
        Cause::of_refusal(self.code, &self.message)
    }
}
