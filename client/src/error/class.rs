//! The [`Class`] of each error. No match has a wildcard, so a new variant needs a line here.

use crate::transaction::{Obstacle, Reason};
use crate::{Cause, Class};

macro_rules! classes {
    ($($error:path { $($variant:pat => $class:expr,)* })*) => {$(
        impl $error {
            /// The cause, and whether the call may have taken effect.
            pub fn class(&self) -> Class {
                match self { $($variant => $class,)* }
            }
        }
    )*};
}

classes! {
    crate::ReadError {
        Self::Overloaded { .. } => Cause::Overloaded.not_done(),
        Self::TooLarge { .. } | Self::Level(_) => Cause::Invalid.not_done(),
        Self::Datacenter(error) => error.class(),
        Self::UnknownTable { .. } => Cause::Missing.not_done(),
        Self::Timeout { .. } | Self::Unreachable { .. } | Self::Unavailable { .. } => Cause::Unavailable.not_done(),
        Self::Forbidden { .. } => Cause::Forbidden.not_done(),
        Self::Refused { code, message, .. } => Cause::of_refusal(*code, message).not_done(),
        Self::Damaged { .. } => Cause::Damaged.not_done(),
        Self::Closed => Cause::Closed.not_done(),
    }
    crate::WriteError {
        Self::Overloaded { .. } => Cause::Overloaded.not_done(),
        Self::TooLarge { .. } | Self::Level(_) => Cause::Invalid.not_done(),
        Self::Datacenter(error) => error.class(),
        Self::UnknownTable { .. } => Cause::Missing.not_done(),
        Self::Timeout { .. } | Self::Unreachable { .. } | Self::Unavailable { .. } => Cause::Unavailable.not_done(),
        Self::Forbidden { .. } => Cause::Forbidden.not_done(),
        Self::Refused { code, message, .. } => Cause::of_refusal(*code, message).not_done(),
        Self::Context { .. } => Cause::Invalid.not_done(),
        Self::TooManySiblings { .. } => Cause::Conflict.not_done(),
        Self::Unknown { .. } => Class::UNKNOWN,
        Self::Closed => Cause::Closed.unknown(),
        Self::Read(error) => error.class(),
    }
    crate::TableError {
        Self::Unknown { .. } => Cause::Missing.not_done(),
        Self::Record(error) => error.class(),
    }
    crate::TableChangeError {
        Self::Options(_) | Self::Datacenters(_) | Self::Schema(_) | Self::Full => Cause::Invalid.not_done(),
        Self::Exists => Cause::Conflict.not_done(),
        Self::SchemaChanged => Cause::Contended.not_done(),
        Self::Forbidden { .. } => Cause::Forbidden.not_done(),
        Self::Refused { code, message, .. } => Cause::of_refusal(*code, message).not_done(),
        Self::UnknownTable { .. } => Cause::Missing.not_done(),
        Self::NotSent(error) => error.class(),
        Self::Unknown { .. } => Class::UNKNOWN,
        Self::Closed => Cause::Closed.unknown(),
    }
    crate::StatusError {
        Self::UnknownNode(_) => Cause::Missing.not_done(),
        Self::Unreachable { .. } => Class::UNKNOWN,
        Self::Forbidden { .. } => Cause::Forbidden.not_done(),
        Self::Refused { error, .. } => error.class(),
        Self::Closed => Cause::Closed.unknown(),
    }
    crate::MembersError {
        Self::UnknownNode(_) => Cause::Missing.not_done(),
        Self::Forbidden { .. } => Cause::Forbidden.not_done(),
        Self::Refused { code, message, .. } => Cause::of_refusal(*code, message).not_done(),
        Self::NotDone(error) => error.class(),
        Self::Unknown { .. } => Class::UNKNOWN,
        Self::Closed => Cause::Closed.unknown(),
    }
    crate::ConnectError {
        Self::File { .. } | Self::Configuration { .. } | Self::Missing(_) | Self::Identity(_) => Cause::Invalid.not_done(),
        Self::Forbidden { .. } => Cause::Forbidden.not_done(),
        Self::Socket(_) | Self::Randomness(_) | Self::Unreachable(_) => Cause::Unavailable.not_done(),
    }
    crate::blocking::BlockingError {
        Self::Thread(_) => Cause::Unavailable.not_done(),
        Self::Connect(error) => error.class(),
    }
    crate::ConditionError {
        Self::NotPromised { .. } => Cause::Invalid.not_done(),
        Self::NotMet(_) => Cause::Conflict.not_done(),
        Self::Contended(_) => Cause::Contended.unknown(),
        Self::Write(error) => error.class(),
        Self::Unknown { .. } => Class::UNKNOWN,
    }
    crate::EditError {
        Self::ConditionFalse { .. } | Self::ItemsLost { is_done: false } => Cause::Conflict.not_done(),
        Self::ItemsLost { is_done: true } => Cause::Missing.unknown(),
        Self::Invalid { .. } => Cause::Invalid.not_done(),
        Self::Unknown { .. } => Class::UNKNOWN,
        Self::Write(error) => error.class(),
    }
    crate::DeletePartitionError {
        Self { error, deleted: 0 } => error.class(),
        Self { error, .. } => error.class().cause.unknown(),
    }
    crate::UpdateError {
        Self::Latest { .. } => Cause::Invalid.not_done(),
        Self::Read(error) => error.class(),
        Self::Write(error) => error.class(),
        Self::Contended { .. } => Cause::Contended.unknown(),
        Self::Overtaken { .. } => Cause::Contended.not_done(),
    }
    crate::TypedError {
        Self::Read(error) => error.class(),
        Self::Write(error) => error.class(),
        Self::Update(error) => error.class(),
        Self::Decode { .. } | Self::Encode { .. } => Cause::Invalid.not_done(),
    }
    crate::transaction::TransactionError {
        Self::Refused(reasons) => cause_of(reasons).not_done(),
        Self::Unfit(_) | Self::NotRegister { .. } | Self::Invalid { .. } | Self::Mismatch => Cause::Invalid.not_done(),
        Self::Overtaken { .. } => Cause::Contended.not_done(),
        Self::Unknown { .. } => Class::UNKNOWN,
        Self::Write(error) => error.class(),
        Self::Read(error) => error.class(),
    }
    crate::SettleExpiryError {
        Self::Table(error) => error.class(),
        Self::Read(error) => error.class(),
        Self::Edit(error) => error.class(),
        Self::Schema(error) => error.class(),
        Self::MembersBehind => Cause::Unavailable.not_done(),
    }
    crate::feed::WatchError {
        Self::NoFeed { .. } | Self::CursorExpired | Self::FeedEnded => Cause::Missing.not_done(),
        Self::NotActive { .. } => Cause::Unavailable.not_done(),
        Self::OtherTable | Self::OtherScope | Self::BeyondEnd => Cause::Invalid.not_done(),
        Self::Read(error) => error.class(),
    }
    crate::index::IndexError {
        Self::Unknown { .. } => Cause::Missing.not_done(),
        Self::NotActive { .. } => Cause::Unavailable.not_done(),
        Self::Read(error) => error.class(),
    }
    crate::index::VerifyError {
        Self::Lagging(_) => Cause::Unavailable.not_done(),
        Self::Read(error) => error.class(),
    }
    crate::tracking::WaitError {
        Self::Withdrawn(_) => Cause::Missing.not_done(),
        Self::Record(error) => error.class(),
    }
    crate::objects::BucketError {
        Self::Table(error) => error.class(),
        Self::NoBucket { .. } => Cause::Missing.not_done(),
        Self::Change(error) => error.class(),
        Self::Read(error) => error.class(),
        Self::Objects(error) => error.class(),
    }
    crate::objects::PutError {
        Self::Body(_) => Cause::Invalid.not_done(),
        Self::Object(error) => error.class(),
    }
    crate::large::LargeTablesError {
        Self::Same { .. } | Self::Siblings { .. } => Cause::Invalid.not_done(),
    }
    crate::large::LargeReadError {
        Self::Read(error) => error.class(),
        Self::NotLarge { .. } => Cause::Invalid.not_done(),
        Self::Gone { .. } => Cause::Contended.not_done(),
    }
    crate::large::LargeWriteError {
        Self::Input(_) | Self::TooLong => Cause::Invalid.not_done(),
        Self::Part { error, .. } => error.class().cause.not_done(),
        Self::Manifest(error) => error.class(),
        Self::Random(_) => Cause::Unavailable.not_done(),
    }
    crate::large::SweepError {
        Self::Read(error) => error.class(),
        Self::Write(error) => error.class(),
    }
}

/// The cause of a refused transaction is its most lasting obstacle.
fn cause_of(reasons: &[Reason]) -> Cause {
    let mut obstacles = reasons.iter().filter_map(|reason| reason.obstacle.as_ref());
    if obstacles.clone().any(|it| *it == Obstacle::ConditionFalse) {
        Cause::Conflict
    } else if obstacles.any(|it| matches!(it, Obstacle::Unfit(_))) {
        Cause::Invalid
    } else {
        Cause::Contended
    }
}
