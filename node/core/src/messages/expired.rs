//! Expired values do not travel to readers. A request for a key or a page names a time, and the replica sends
//! [traces](quoit_storage::version::Version::is_trace) in place of the values that have expired by then. The coordinator does the same to
//! every answer, so its own replica and older ones compare as equal.
//!
//! Invariant: no such trace is written to a replica. It would destroy the value on the word of one clock. So a coordinator that has to
//! repair a set with a trace reads the replicas again, without a time.

use std::fmt;

use bytes::Bytes;
use quoit_ring::HybridTime;
use quoit_storage::codec;
use quoit_storage::version::{Actor, Dot};
use serde::{Deserializer, Serializer, de};

use super::parts::WireSet;

/// Replaces the values that have expired at `at` by their traces. An abridged set stays as it is.
pub(crate) fn omit_expired((encoded, values): &mut WireSet, at: HybridTime) {
    if codec::may_expire(encoded)
        && let Ok(set) = codec::decode(encoded)
        && set.versions().iter().any(|it| it.expires.is_some_and(|end| end <= at))
    {
        let set = set.without_expired(at);
        values.retain(|&(time, actor, _)| {
            set.out_of_line().any(|it| it.dot == Dot { time, actor: Actor(actor) })
        });
        *encoded = codec::encode(&set);
    }
}

/// Whether an encoded set has a trace.
pub(crate) fn has_trace(encoded: &Bytes) -> bool {
    codec::may_expire(encoded) && codec::decode(encoded).is_ok_and(|set| set.has_trace())
}

/// Encodes the time of a request. The previous release has a flag in its place, and sends its floor only if that is `true`.
pub(super) fn serialize<S: Serializer>(at: &Option<HybridTime>, to: S) -> Result<S::Ok, S::Error> {
    match at {
        Some(at) => to.serialize_u64(at.0),
        None => to.serialize_bool(true),
    }
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<HybridTime>, D::Error> {
    from.deserialize_any(TimeOrFlag)
}

struct TimeOrFlag;

impl de::Visitor<'_> for TimeOrFlag {
    type Value = Option<HybridTime>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a time or a flag")
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_u64<E>(self, time: u64) -> Result<Self::Value, E> {
        Ok(Some(HybridTime(time)))
    }
}
