//! Describes the hints that one node stores for another.

use quoit_protocol::status::HintStatus;
use serde_json::{Value, json};

/// Returns the hints that one node stores for another, as JSON.
pub fn hint_json(hints: &HintStatus) -> Value {
    json!({
        "for": hints.target.to_string(),
        "as": hint_kind_text(hints),
        "keys": hints.number,
        "bytes": hints.bytes,
        "oldest_ms": hints.oldest_ms,
        "keys_per_second": hints.per_second,
        "seconds_left": hint_seconds_left(hints),
    })
}

/// Returns `data` if the hints contain the writes themselves, or `reference` if they name only the keys,
/// because the node that stores the hints is a replica of these keys itself.
pub fn hint_kind_text(hints: &HintStatus) -> &'static str {
    if hints.is_data { "data" } else { "reference" }
}

/// Returns the seconds until all these hints are delivered, at the current rate. `None` if none are being
/// delivered.
pub fn hint_seconds_left(hints: &HintStatus) -> Option<u64> {
    (hints.per_second > 0).then(|| hints.number.div_ceil(hints.per_second))
}
