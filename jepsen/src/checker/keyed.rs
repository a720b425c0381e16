//! Groups the operations of a history by the key that they use.

use std::collections::BTreeMap;

use crate::history::{Call, HistoryError, Kind, Value};

/// Name of the operation that reads one key from one replica, without a quorum.
pub(crate) const REPLICA_READ: &str = "replica-read";

/// An operation on one key. Operations on other keys do not matter to its check.
#[derive(Debug, Clone, Copy)]
pub(super) struct Keyed<'a> {
    pub(super) call: Call<'a>,
    /// The value that a completed read returned, or the argument of any other operation, without the
    /// key.
    pub(super) value: &'a Value,
}

impl Keyed<'_> {
    pub(super) fn f(&self) -> &str {
        &self.call.invoke.f
    }

    /// The error for an operation that does not belong to the model.
    pub(super) fn malformed(&self, message: &str) -> HistoryError {
        self.call.malformed(message)
    }
}

/// Groups the operations by key, for values of the form `[key value]`. Operations without a key belong
/// to key 0. Reads of single replicas are left out.
pub(super) fn by_key<'a>(calls: &[Call<'a>]) -> BTreeMap<i64, Vec<Keyed<'a>>> {
    let mut keys: BTreeMap<i64, Vec<Keyed<'a>>> = BTreeMap::new();
    for call in calls.iter().filter(|call| call.invoke.f != REPLICA_READ) {
        // `cas [from to]` has no key although it looks like `[key value]`; `cas [key [from to]]` has
        // one.
        let is_keyed = call.invoke.f != "cas"
            || call.value().as_pair().is_some_and(|(_, value)| value.as_list().is_some());
        let (key, value) = match (call.invoke.value.as_pair(), call.value().as_pair()) {
            (Some((key, _)), Some((_, value))) if is_keyed => (key, value),
            _ => (0, call.value()),
        };
        keys.entry(key).or_default().push(Keyed { call: *call, value });
    }
    keys
}

/// Why a read cannot have returned the value of this write, if there is a reason: the name of the anomaly, and the lines of
/// the write. `write` is `None` if the history has no write of the value.
pub(super) fn impossible(
    write: Option<Call<'_>>,
    read: Call<'_>,
) -> Option<(&'static str, Vec<usize>)> {
    let Some(write) = write else { return Some(("never written", Vec::new())) };
    if write.kind() == Kind::Fail {
        return Some(("failed but there", write.lines()));
    }
    (write.began() > read.ended()).then(|| ("read before it was written", write.lines()))
}
