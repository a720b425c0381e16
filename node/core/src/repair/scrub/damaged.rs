//! The damaged keys of this replica. Each is read again and rebuilt until it is whole. A key without another replica stays until a
//! client replaces it, or an operator accepts its loss.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{Placement, Table, VnodeIndex};
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{Change, Found, Mutation, Portion, Saving, ScrubStep, Unwanted};

use crate::cluster::Cluster;
use crate::event::{CoreTask, StorageRequest};
use crate::repair::anti_entropy::request_rebuild;
use crate::time::Instant;
use crate::turn::Turn;

/// Maximum number of damaged keys that are remembered. The others are found again.
const DAMAGED_MAX: usize = 4_096;
/// Number of damaged keys that each table may have in the list even if it is full. Otherwise keys that nobody can rebuild could
/// keep those of other tables out.
const OF_TABLE_MIN: usize = 64;
/// How often a damaged key is checked, in milliseconds.
const CHECK_MS: u64 = 1_000;

/// The keys that wait for their rebuild.
#[derive(Default)]
pub(crate) struct DamagedKeys {
    /// When each key is checked again.
    pub(super) keys: BTreeMap<StoredKey, Instant>,
    pub(super) check_at: Option<Instant>,
    /// The key that is being checked.
    checking: Option<StoredKey>,
    pub(super) found: u64,
    pub(super) rebuilt: u64,
}

impl DamagedKeys {
    pub(crate) fn add(&mut self, keys: Vec<StoredKey>, now: Instant) {
        if keys.is_empty() {
            return;
        }
        let mut counts = BTreeMap::<_, usize>::new();
        self.keys.keys().for_each(|key| *counts.entry(key.table()).or_default() += 1);
        for key in keys {
            let count = counts.entry(key.table()).or_default();
            let has_room = self.keys.len() < DAMAGED_MAX || *count < OF_TABLE_MIN;
            if has_room && !self.keys.contains_key(&key) {
                *count += 1;
                self.found += 1;
                self.keys.insert(key, now);
                // The answer to a check names no key, so only one check may run.
                self.check_at = self.checking.is_none().then_some(now);
            }
        }
    }

    /// Scrubs a single key. A refused read does not show damage: the virtual node may be distrusted, or the error may pass.
    pub(crate) fn verify(&self, key: &StoredKey, turn: &mut Turn<'_>) {
        if self.keys.contains_key(key) {
            return;
        }
        let step = ScrubStep {
            from: key.bytes().clone(),
            entries_max: 1,
            bytes_max: usize::MAX,
            unwanted: Unwanted::NOTHING,
            listed: BTreeSet::new(),
        };
        turn.outbox.ask_storage_for_core(CoreTask::ScrubKey, StorageRequest::Scrub(Box::new(step)));
    }

    /// Reads the next damaged key that is due, to see whether it was rebuilt.
    pub(super) fn check_next(&mut self, turn: &mut Turn<'_>) {
        let now = turn.instant();
        self.check_at = None;
        let Some((key, at)) = self.keys.iter_mut().min_by_key(|(_, at)| **at) else { return };
        if *at > now {
            self.check_at = Some(*at);
            return;
        }
        *at = now.plus_ms(CHECK_MS);
        self.checking = Some(key.clone());
        let record = turn.cluster.consensus.current();
        let table = record.and_then(|record| record.table_by_id(key.table()));
        // A key of a dropped table is not replicated any more.
        let placement = table.map_or(Placement::NONE, Table::placement);
        let request =
            StorageRequest::Read { key: key.clone(), placement, values: Some(Portion::ALL) };
        turn.outbox.ask_storage_for_core(CoreTask::ScrubRead, request);
    }

    /// A damaged key was read again. If it is still damaged, another rebuild begins.
    pub(crate) fn on_checked(&mut self, found: &Found, turn: &mut Turn<'_>) {
        let Some(key) = self.checking.take() else { return };
        self.check_at = Some(turn.instant());
        if let Found::Set(_) = found {
            self.rebuilt += u64::from(self.keys.remove(&key).is_some());
        } else if is_replica_of(&key, turn.cluster) {
            request_rebuild(key, turn.own(), turn);
        } else {
            // Nobody asks this node for the key.
            self.keys.remove(&key);
        }
    }

    /// The keys that nobody can rebuild in one virtual node or in any, with their tables. Coders rebuild fragments.
    pub(crate) fn lost<'a>(
        &self,
        wanted: Option<VnodeIndex>,
        cluster: &'a Cluster,
    ) -> Vec<(StoredKey, &'a Table)> {
        let lost = |key: &StoredKey| {
            let record = cluster.consensus.current()?;
            let table = record.table_by_id(key.table()).filter(|it| it.kind().seat().is_none())?;
            let vnode = record.vnodes.vnode_of(key.token());
            let is_alone = record.primaries(vnode, table.placement()).eq([cluster.own()]);
            (is_alone && wanted.is_none_or(|it| it == vnode)).then(|| (key.clone(), table))
        };
        self.keys.keys().filter_map(lost).collect()
    }

    /// Where a key waits for the other replicas, and what to do if they have lost it too: the end of a text for `quoit status`.
    pub(super) fn advice(&self, cluster: &Cluster) -> Option<String> {
        let record = cluster.consensus.current()?;
        self.keys.keys().find_map(|key| {
            let table = record.table_by_id(key.table())?;
            let vnode = record.vnodes.vnode_of(key.token());
            (record.primaries(vnode, table.placement()).count() > 1).then(|| {
                format!(
                    "; one key is of table {} in vnode {}: if it stays while all replicas are up, too many of them have lost it, \
                     and backups may be incomplete until it is written again or deleted",
                    table.name, vnode.0
                )
            })
        })
    }

    /// Deletes the lost keys of a virtual node, or of all. The store keeps a key that is intact again.
    pub(crate) fn give_up(&mut self, vnode: Option<VnodeIndex>, turn: &mut Turn<'_>) {
        let mut mutations = Vec::new();
        for (key, table) in self.lost(vnode, turn.cluster) {
            self.keys.remove(&key);
            mutations.push(Mutation {
                key,
                placement: table.placement(),
                policy: table.options.policy,
                change: Change::DropDamaged,
                values: Vec::new(),
            });
        }
        if !mutations.is_empty() {
            let request = StorageRequest::ApplyMany { mutations, saving: Saving::Synced };
            turn.outbox.ask_storage_for_core(CoreTask::FireAndForget, request);
        }
    }
}

/// Whether this shard is a primary of a key.
pub(crate) fn is_replica_of(key: &StoredKey, cluster: &Cluster) -> bool {
    let Some(record) = cluster.consensus.current() else { return false };
    let vnode = record.vnodes.vnode_of(key.token());
    let is_primary = |table: &Table| record.is_primary(cluster.own(), vnode, table.placement());
    cluster.has(vnode) && record.table_by_id(key.table()).is_some_and(is_primary)
}
