//! The names under which errors are counted.

use quoit_client::{FailureCode, ReadError, WriteError};

/// Returns the name under which a benchmark counts this read error.
pub(crate) fn read_kind(error: &ReadError) -> &'static str {
    match error {
        ReadError::Overloaded { .. } => "overloaded",
        ReadError::TooLarge { .. } => "too large",
        ReadError::Level(_) => "level",
        ReadError::Datacenter(_) => "datacenter",
        ReadError::UnknownTable { .. } => "unknown table",
        ReadError::Timeout { .. } => "timeout",
        ReadError::Unreachable { .. } => "unreachable",
        ReadError::Unavailable { .. } => "unavailable",
        ReadError::Forbidden { .. } => refusal_kind(FailureCode::Forbidden),
        ReadError::Refused { code, .. } => refusal_kind(*code),
        ReadError::Damaged { .. } => "damaged",
        ReadError::Closed => "closed",
        _ => "other",
    }
}

/// Returns the name under which a benchmark counts this write error.
pub(crate) fn write_kind(error: &WriteError) -> &'static str {
    match error {
        WriteError::Overloaded { .. } => "overloaded",
        WriteError::TooLarge { .. } => "too large",
        WriteError::Level(_) => "level",
        WriteError::Datacenter(_) => "datacenter",
        WriteError::UnknownTable { .. } => "unknown table",
        WriteError::Timeout { .. } => "timeout",
        WriteError::Unreachable { .. } => "unreachable",
        WriteError::Unavailable { .. } => "unavailable",
        WriteError::TooManySiblings { .. } => "too many siblings",
        WriteError::Forbidden { .. } => refusal_kind(FailureCode::Forbidden),
        WriteError::Refused { code, .. } => refusal_kind(*code),
        WriteError::Unknown { .. } => "unknown outcome",
        WriteError::Closed => "closed",
        WriteError::Read(error) => read_kind(error),
        _ => "other",
    }
}

fn refusal_kind(code: FailureCode) -> &'static str {
    match code {
        FailureCode::WrongConfiguration => "wrong configuration",
        FailureCode::Overloaded => "overloaded",
        FailureCode::UnknownTable => "unknown table",
        FailureCode::Invalid => "invalid",
        FailureCode::NotServing => "not serving",
        FailureCode::Unavailable => "unavailable",
        FailureCode::TooManySiblings => "too many siblings",
        FailureCode::Protocol => "protocol",
        FailureCode::Conflict => "conflict",
        FailureCode::TimeAhead => "time ahead",
        FailureCode::Forbidden => "forbidden",
    }
}
