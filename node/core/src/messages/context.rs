//! Contexts. A context lists the versions of a key that a client has read. The client sends it with its next write,
//! which replaces exactly these versions.
//!
//! The layout is that of [`Seen`], followed by a SipHash-1-3 that is keyed with the cluster's ring key. The hash
//! covers the cluster, the table, the key and the versions. So a node refuses a context that is damaged or belongs
//! to another key. A context that claimed too much would erase versions that its client has never read.

use std::hash::Hasher;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_protocol::seen::CONTEXT_HASH_BYTES;
use quoit_protocol::{Failure, FailureCode, Seen};
use quoit_ring::{ClusterId, HybridTime, RingKey};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{Actor, Dot, VersionVector};
use siphasher::sip::SipHasher13;

use crate::messages::operation::not_done;

/// The context was made for another key, or is damaged. The client should read the key and use the new context.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the context is not one of this key: read the key and write with the context that the read gives"
)]
pub struct ContextError;

/// Makes the context that covers the versions in `seen`. It is empty if there are none.
pub fn seal(cluster: ClusterId, ring_key: RingKey, key: &StoredKey, seen: &VersionVector) -> Bytes {
    if seen.is_empty() {
        return Bytes::new();
    }
    let mut out = BytesMut::with_capacity(19 + 16 * seen.entries().len());
    let entries = seen.entries().iter().map(|&(actor, time)| (actor.0, time));
    Seen::put(seen.base(), entries, &mut out);
    with_hash(cluster, ring_key, key, out)
}

/// Appends the hash to the encoded versions of a context.
pub(crate) fn with_hash(
    cluster: ClusterId,
    ring_key: RingKey,
    key: &StoredKey,
    mut encoded: BytesMut,
) -> Bytes {
    let hash = hash(cluster, ring_key, key, &encoded);
    encoded.put_u64_le(hash);
    encoded.freeze()
}

/// Checks a context for a key, and returns the versions that it covers. Empty bytes are a context that covers none.
pub fn open(
    cluster: ClusterId,
    ring_key: RingKey,
    key: &StoredKey,
    context: &Bytes,
) -> Result<VersionVector, ContextError> {
    if context.is_empty() {
        return Ok(VersionVector::default());
    }
    let end = context.len().checked_sub(CONTEXT_HASH_BYTES).ok_or(ContextError)?;
    let mut tail = &context[end..];
    if tail.get_u64_le() != hash(cluster, ring_key, key, &context[..end]) {
        return Err(ContextError);
    }
    Seen::of_context(context).map(vector_of).ok_or(ContextError)
}

/// Checks the versions that a client's session claims to have seen. No hash protects them, so any content is
/// possible.
pub(crate) fn of_session(seen: Seen) -> Result<VersionVector, Failure> {
    let ascends = seen.entries.windows(2).all(|pair| pair[0].0 < pair[1].0);
    if !ascends || seen.entries.len() > codec::ENTRIES_MAX {
        let message = "the versions that the session has seen are malformed: begin a new session";
        return Err(not_done(FailureCode::Invalid, message));
    }
    Ok(writes_of(&vector_of(seen)))
}

/// The versions that a context covers, without the mark [`Seen::MORE`] for further siblings.
pub(crate) fn writes_of(seen: &VersionVector) -> VersionVector {
    let entries = seen.entries().iter().filter(|(actor, _)| actor.0 != Seen::MORE);
    let mut writes = VersionVector::new(entries.copied());
    writes.raise_base(seen.base());
    writes
}

/// What the context of a key in a `register` table covers: the present version or, if the key is absent, the floor under
/// which it was read. Without the floor, the context would fit again once the key has been written, deleted and
/// garbage-collected.
pub(crate) fn of_register(version: Option<Dot>, floor: HybridTime) -> VersionVector {
    let mut seen = VersionVector::new(version.map(|dot| (dot.actor, dot.time)));
    if version.is_none() {
        // The time after the floor, so that the context is never empty (see [`Seen::is_of_absent_key`]).
        seen.raise_base(floor.next().unwrap_or(floor));
    }
    seen
}

/// Converts the versions of a message into a version vector.
fn vector_of(seen: Seen) -> VersionVector {
    let entries = seen.entries.into_iter().map(|(actor, time)| (Actor(actor), time));
    let mut vector = VersionVector::new(entries);
    vector.raise_base(seen.base);
    vector
}

fn hash(cluster: ClusterId, ring_key: RingKey, key: &StoredKey, sealed: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(ring_key.0, ring_key.1);
    hasher.write(&cluster.0.to_le_bytes());
    hasher.write(&(key.bytes().len() as u64).to_le_bytes());
    hasher.write(key.bytes());
    hasher.write(sealed);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoit_ring::{TableId, Token};

    const CLUSTER: ClusterId = ClusterId(7);
    const RING_KEY: RingKey = RingKey(1, 2);

    fn key(table: u32, sort: &[u8]) -> StoredKey {
        StoredKey::new(Token(3), TableId(table), b"p", sort).expect("short")
    }

    fn seen() -> VersionVector {
        VersionVector::new([(Actor(1), HybridTime(10)), (Actor(9), HybridTime(4))])
    }

    fn seen_with_base() -> VersionVector {
        let mut seen = seen();
        seen.raise_base(HybridTime(5));
        seen
    }

    #[test]
    fn a_context_opens_for_its_own_key_only() {
        for seen in [seen(), seen_with_base()] {
            let context = seal(CLUSTER, RING_KEY, &key(1, b"s"), &seen);
            assert_eq!(open(CLUSTER, RING_KEY, &key(1, b"s"), &context), Ok(seen));
            assert_eq!(open(CLUSTER, RING_KEY, &key(1, b"t"), &context), Err(ContextError));
            assert_eq!(open(CLUSTER, RING_KEY, &key(2, b"s"), &context), Err(ContextError));
            assert_eq!(open(ClusterId(8), RING_KEY, &key(1, b"s"), &context), Err(ContextError));
        }
    }

    #[test]
    fn damaged_and_truncated_contexts_are_refused() {
        for seen in [seen(), seen_with_base()] {
            let context = seal(CLUSTER, RING_KEY, &key(1, b"s"), &seen);
            for bit in 0..context.len() * 8 {
                let mut damaged = context.to_vec();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert!(open(CLUSTER, RING_KEY, &key(1, b"s"), &damaged.into()).is_err());
            }
            for length in 1..context.len() {
                assert!(open(CLUSTER, RING_KEY, &key(1, b"s"), &context.slice(..length)).is_err());
            }
        }
    }

    #[test]
    fn a_context_that_covers_nothing_is_empty() {
        let context = seal(CLUSTER, RING_KEY, &key(1, b""), &VersionVector::default());
        assert!(context.is_empty());
        assert_eq!(open(CLUSTER, RING_KEY, &key(1, b""), &context), Ok(VersionVector::default()));
    }
}
