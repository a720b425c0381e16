//! The states that were decided in `register` tables: the truth with which feeds, indexes and transactions are compared.
//!
//! A state is **decided** once a majority of its replicas has held it. That follows from the answers of the stores alone, so no
//! publisher and no coordinator has a say in it. The decided states of a key are a part of its line, in the order of their
//! ballots. The line may have further values between them: a round can make several writes, and can continue from a state that
//! only a minority has held.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quoit_protocol::Sibling;
use quoit_ring::{Epoch, HybridTime, NodeId, TableId};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{Content, Dot, Version};

/// Names a value of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Value {
    pub(crate) written: HybridTime,
    pub(crate) checksum: u64,
    pub(crate) expires: Option<HybridTime>,
}

/// A state that a replica was asked to accept.
#[derive(Debug, Clone)]
pub(crate) struct State {
    pub(crate) version: Version,
    /// The value, also an out-of-line one; `None` for a tombstone.
    pub(crate) bytes: Option<Bytes>,
    /// The version of the cluster record under which the round ran.
    pub(crate) epoch: Epoch,
}

/// What is known of the line of one key.
#[derive(Debug, Default)]
pub(crate) struct Line {
    /// The decided states, oldest first, each with the virtual time of its decision.
    decided: Vec<(u64, State)>,
    /// The states above the last decided one, each with the replicas that have held it.
    open: BTreeMap<Dot, (State, BTreeSet<NodeId>)>,
    /// The epoch of each ballot under which a state was sent to a replica.
    proposed: BTreeMap<Dot, Epoch>,
    /// The epoch in which each value was first sent to a replica.
    born: BTreeMap<Value, Epoch>,
    /// The values that have taken effect, as far as decided states show them, by their checksums.
    taken: BTreeMap<u64, Bytes>,
}

/// The lines of all keys that are observed.
#[derive(Default)]
pub(crate) struct Decisions {
    lines: BTreeMap<StoredKey, Line>,
}

impl Decisions {
    /// Records that a replica is asked to accept a state. Returns whether the state is news.
    pub(crate) fn on_proposed(&mut self, key: &StoredKey, state: &State) -> bool {
        let (line, ballot) = (self.lines.entry(key.clone()).or_default(), state.version.dot);
        if line.ballot() >= Some(ballot) || line.open.contains_key(&ballot) {
            return false;
        }
        if let Some(value) = Value::of_version(&state.version) {
            line.born.entry(value).or_insert(state.epoch);
        }
        line.proposed.insert(ballot, state.epoch);
        line.open.insert(ballot, (state.clone(), BTreeSet::new()));
        true
    }

    /// Whether a key has a state that may still be decided.
    pub(crate) fn is_open(&self, key: &StoredKey) -> bool {
        self.lines.get(key).is_some_and(|line| !line.open.is_empty())
    }

    /// Records that a replica holds the state with a ballot. Returns the key's line if that decides the state.
    pub(crate) fn on_held(
        &mut self,
        (key, ballot): (&StoredKey, Dot),
        (node, now_us): (NodeId, u64),
        is_majority: impl FnOnce(&BTreeSet<NodeId>) -> bool,
    ) -> Option<&Line> {
        let line = self.lines.get_mut(key)?;
        let (_, holders) = line.open.get_mut(&ballot)?;
        holders.insert(node);
        if !is_majority(holders) {
            return None;
        }
        line.open = line.open.split_off(&ballot);
        let (state, _) = line.open.remove(&ballot)?;
        let outbox = state.version.extension.iter().flat_map(|extension| &extension.outbox);
        let replaced = outbox.filter_map(|event| event.old.as_ref());
        line.taken.extend(replaced.filter_map(|old| Some((old.checksum, old.bytes.clone()?))));
        line.taken.extend(state.value().map(|value| value.checksum).zip(state.bytes.clone()));
        line.decided.push((now_us, state));
        Some(line)
    }

    pub(crate) fn line(&self, key: &StoredKey) -> Option<&Line> {
        self.lines.get(key)
    }

    /// The keys for which any state was proposed.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &StoredKey> {
        self.lines.keys()
    }

    /// The keys of a table that have a value, each with the value of its last decided state.
    pub(crate) fn values(&self, table: TableId) -> impl Iterator<Item = (&StoredKey, Bytes)> {
        let lines = self.lines.iter().filter(move |(key, _)| key.table() == table);
        lines.filter_map(|(key, line)| Some((key, line.states().next_back()?.bytes.clone()?)))
    }
}

impl Line {
    /// The decided states, oldest first.
    pub(crate) fn states(&self) -> impl DoubleEndedIterator<Item = &State> {
        self.decided.iter().map(|(_, state)| state)
    }

    /// The epoch of the attempt that has made the write with this dot.
    pub(crate) fn proposed_in(&self, dot: Dot) -> Option<Epoch> {
        self.proposed.range(dot..).next().map(|(_, epoch)| *epoch)
    }

    /// The ballot of the last decided state.
    pub(crate) fn ballot(&self) -> Option<Dot> {
        self.states().next_back().map(|state| state.version.dot)
    }

    /// The last decided state, if the key has had its value ever since a time.
    pub(crate) fn unchanged_since(&self, since_us: u64) -> Option<&State> {
        let count = self.decided.partition_point(|(at_us, _)| *at_us < since_us);
        let ((_, first), later) = self.decided[count.checked_sub(1)?..].split_first()?;
        // One round can write an absent key, serve a read, and delete the key again. Only the stamp shows that.
        let stamp = |state: &State| state.version.extension.as_ref().and_then(|it| it.stamp);
        let is_same =
            |state: &State| state.value() == first.value() && stamp(state) == stamp(first);
        later.iter().all(|(_, state)| is_same(state)).then_some(first)
    }

    /// The epoch in which a value was first sent to a replica.
    pub(crate) fn born(&self, value: Value) -> Option<Epoch> {
        self.born.get(&value).copied()
    }

    /// The values that have taken effect.
    pub(crate) fn taken(&self) -> impl Iterator<Item = &Bytes> {
        self.taken.values()
    }
}

impl State {
    /// The value; `None` for a tombstone.
    pub(crate) fn value(&self) -> Option<Value> {
        Value::of_version(&self.version)
    }
}

impl Value {
    pub(crate) fn of(sibling: &Sibling) -> Self {
        Self { written: sibling.written, checksum: sibling.checksum, expires: sibling.expires }
    }

    /// `None` for a tombstone.
    pub(crate) fn of_version(version: &Version) -> Option<Self> {
        let (Content::Value { checksum, .. } | Content::OutOfLine { checksum, .. }) =
            version.content
        else {
            return None;
        };
        Some(Self { written: version.written(), checksum, expires: version.expires })
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::Token;
    use quoit_storage::version::Actor;

    use super::*;

    fn state(time: u64) -> State {
        let dot = Dot { time: HybridTime(time), actor: Actor(1) };
        let bytes = Bytes::from(time.to_string());
        let version =
            Version::new(dot, Content::Value { bytes: bytes.clone(), checksum: time }, None);
        State { version, bytes: Some(bytes), epoch: Epoch(1) }
    }

    #[test]
    fn a_state_is_decided_by_a_majority_and_only_above_the_last_decided_one() {
        let key = StoredKey::new(Token(1), TableId(1), b"k", b"").expect("a short key");
        let mut decisions = Decisions::default();
        for time in [1, 2, 3] {
            assert!(decisions.on_proposed(&key, &state(time)));
        }
        let held = [(1, 1), (2, 2), (2, 2), (3, 1), (2, 3), (1, 3)].map(|(time, node)| {
            let (ballot, holder) = (state(time).version.dot, (NodeId(node), 10));
            decisions.on_held((&key, ballot), holder, |holders| holders.len() > 1).is_some()
        });
        assert_eq!(held, [false, false, false, false, true, false]);
        assert!(!decisions.on_proposed(&key, &state(1)) && decisions.is_open(&key));
        let line = decisions.line(&key).expect("the key has states");
        assert_eq!(Vec::from_iter(line.taken()), ["2"]);
        assert!(line.unchanged_since(11).is_some() && line.unchanged_since(10).is_none());
    }
}
