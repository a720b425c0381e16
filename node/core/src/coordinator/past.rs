//! Finds in the state of a key the value that the key had at a point in time (`internals/history.md`).

use bytes::Bytes;
use quoit_ring::{HybridTime, WallTime};
use quoit_storage::version::{Content, Extension, Version};

/// What a state says about a point in time.
pub(super) enum Past {
    /// The key was absent, or the history has its value.
    Elsewhere,
    /// The value with its checksum and its expiry. The bytes are missing if they were too large for an event.
    Value(Option<Bytes>, u64, Option<HybridTime>),
    /// The key still has the value, but its bytes are not at hand.
    OutOfLine,
}

/// Looks at the present content of a key, and at the old values in its outbox. `out_of_line` are the bytes of an out-of-line value.
pub(super) fn past_of(
    version: &Version,
    extension: Option<&Extension>,
    out_of_line: Option<&Bytes>,
    at: WallTime,
) -> Past {
    if let Some(extension) = extension.filter(|extension| extension.cut > at) {
        let mut replaced = extension.outbox.iter().filter_map(|event| event.old.as_ref());
        let found = replaced.find(|old| old.lifetime.is_some_and(|it| it.contains(at)));
        return found.map_or(Past::Elsewhere, |old| {
            Past::Value(old.bytes.clone(), old.checksum, old.expires)
        });
    }
    match (&version.content, out_of_line) {
        (Content::Tombstone, _) => Past::Elsewhere,
        (Content::Value { bytes, checksum }, _)
        | (Content::OutOfLine { checksum, .. }, Some(bytes)) => {
            Past::Value(Some(bytes.clone()), *checksum, version.expires)
        }
        (Content::OutOfLine { .. }, None) => Past::OutOfLine,
    }
}
