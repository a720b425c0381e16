//! Compares the lists of all replicas, and decides which keys get a round.
//!
//! A key whose replicas differ gets a round under a ballot above all of theirs. So each state that only a minority holds has either
//! taken effect when the round ends, or never will. A key that all replicas hold alike is left alone, unless its state needs work.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_ring::tracking::SweepKind;
use quoit_ring::{ClusterRecord, ConflictPolicy, HybridTime, NodeId, Table, TableId};
use quoit_storage::layout::StoredKey;

use crate::messages::parts::client_key;
use crate::messages::sweeps::{KeyList, ListedKey};
use crate::messages::tasks::{KeyTask, WireDot};

/// The lists that have arrived.
pub(super) struct Comparison {
    /// Stored bytes up to which all lists are complete (excluded); `None` for the end of the shard.
    until: Option<Bytes>,
    keys: BTreeMap<Bytes, Held>,
    /// The members that send no list.
    absent: BTreeSet<NodeId>,
}

/// What the replicas hold under a key.
struct Held {
    /// The state with the greatest ballot. It needs a round if that of any replica does.
    latest: ListedKey,
    /// Number of replicas that hold this state.
    holders: usize,
}

/// What follows from the lists.
pub(super) struct Compared {
    /// Where the next lists begin; `None` at the end of the shard.
    pub(super) until: Option<Bytes>,
    /// An index for each value that is too long for it.
    pub(super) omitted: Vec<TableId>,
}

/// A key that needs a round.
pub(super) struct Need {
    pub(super) key: Key,
    pub(super) task: KeyTask,
    /// If there are any, it is enough to write these entries of global indexes (see `dates`).
    pub(super) entries: Vec<(TableId, Key, Bytes)>,
}

impl Comparison {
    /// The comparison of lists that are to end at `until`.
    pub(super) fn new(until: Option<Bytes>, absent: BTreeSet<NodeId>) -> Self {
        Self { until, keys: BTreeMap::new(), absent }
    }

    pub(super) fn add(&mut self, list: KeyList) {
        self.until = self.until.take().into_iter().chain(list.until).min();
        for listed in list.keys {
            let Some(held) = self.keys.get_mut(&listed.key) else {
                self.keys.insert(listed.key.clone(), Held { latest: listed, holders: 1 });
                continue;
            };
            let needs_round = held.latest.needs_round || listed.needs_round;
            held.holders += usize::from(listed.ballot == held.latest.ballot);
            if listed.ballot > held.latest.ballot {
                *held = Held { latest: listed, holders: 1 };
            } else if held.latest.entries.is_empty() {
                held.latest.entries = listed.entries;
            }
            held.latest.needs_round = needs_round;
        }
    }

    /// The tasks for the keys that all lists cover.
    pub(super) fn conclude(
        mut self,
        kind: SweepKind,
        table: &Table,
        record: &ClusterRecord,
    ) -> (Compared, Vec<Need>) {
        // Some replicas have not listed these keys yet.
        drop(self.until.as_ref().map(|until| self.keys.split_off(until)));
        let (mut tasks, mut omitted) = (Vec::new(), Vec::new());
        for (bytes, Held { latest, holders }) in self.keys {
            let Ok(key) = StoredKey::from_bytes(bytes) else { continue };
            let replicas = record.primaries(record.vnodes.vnode_of(key.token()), table.placement());
            let replicas = replicas.filter(|it| !self.absent.contains(it)).count();
            let differs = holders < replicas || latest.ballot.is_none();
            let task = task_for(&latest, differs, kind, table.options.policy);
            let entries = if differs { Vec::new() } else { latest.entries };
            tasks.extend(task.map(|task| Need { key: client_key(&key), task, entries }));
            omitted.extend(latest.omitted_from);
        }
        (Compared { until: self.until, omitted }, tasks)
    }
}

fn task_for(
    latest: &ListedKey,
    differs: bool,
    kind: SweepKind,
    policy: ConflictPolicy,
) -> Option<KeyTask> {
    let ballot = latest.ballot.unwrap_or(WireDot(HybridTime::ZERO, 0));
    if policy != ConflictPolicy::Register {
        // A replica flags whatever it merges later, so replicas may differ.
        return latest.needs_round.then_some(KeyTask::Refresh(ballot.0));
    }
    let is_needed = latest.needs_round || differs;
    match kind {
        SweepKind::Prepare | SweepKind::Drain => is_needed.then_some(KeyTask::Settle(ballot)),
        // The round may continue from a state that no list has.
        SweepKind::Feed | SweepKind::History | SweepKind::Indexes => {
            is_needed.then_some(KeyTask::Refresh(ballot.0))
        }
        // Rows that are left only take space.
        SweepKind::Rows => latest.needs_round.then_some(KeyTask::Refresh(ballot.0)),
    }
}
