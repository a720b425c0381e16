//! Merges the folders of all nodes, key by key.
//!
//! Each folder has one sorted stream of the keys that the node holds as a replica, and one for each node for which it
//! holds writes as a fallback. All streams are read side by side. The sibling sets that are found under the same key
//! are merged as replicas merge them: a value goes if another replica has seen it replaced or deleted, and concurrent
//! values stay. A primary without the key counts too: it knows that all writes of this key up to its floor are gone.
//! That does not hold where damage has left a gap in its folder.
//!
//! If the latest state of a key has an intent, its decision is looked up in all folders. So the memory does not grow with the number
//! of transactions.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use quoit_cli::{StoredValue, note};
use quoit_client::objects::ObjectInfo;
use quoit_client::{Key, NodeId};
use quoit_core::decision::{Decision, committed_pair, key_of};
use quoit_ring::TableKind;
use quoit_ring::{ClusterRecord, HybridTime, TableId};
use quoit_storage::engine::EngineError;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{FrozenRow, Known, Stream};
use quoit_storage::version::{Content, OutOfLineValue, Version};
use quoit_storage_files::snapshot::FrozenShards;

use super::coverage::Copies;
use super::expiry::Expiries;
use super::write::key_text;

/// Maximum number of rows that are read from a stream at once.
const ROWS_MAX: usize = 256;
/// Approximate maximum size of these rows, in bytes.
const BYTES_MAX: usize = 1 << 20;
/// Maximum number of lost keys that are named, and of keys that are left out. All are counted.
const NAMED_MAX: u64 = 100;

/// The opened folder of one node.
pub(super) struct Source {
    pub(super) node: NodeId,
    /// The record that the node followed when the folder was made.
    pub(super) record: ClusterRecord,
    pub(super) frozen: FrozenShards,
}

/// A key to restore, with at least one value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) table: TableId,
    pub(super) key: Key,
    pub(super) values: Vec<StoredValue>,
    /// In a bucket: the size of the object, whose manifest is the value.
    pub(super) object_bytes: Option<u64>,
}

/// Counts of what the merge has found and does not restore.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct MergeCounts {
    /// Keys without a live value: deleted or expired.
    pub(super) gone: u64,
    /// Those of these keys whose values have expired.
    pub(super) expired: u64,
    /// Keys with a value that is damaged or missing in all folders, or that depends on such a decision. This value is not restored.
    pub(super) lost: u64,
    /// The tables of the lost keys.
    pub(super) lost_in: BTreeSet<TableId>,
    /// Keys with too few intact copies. Keys of which no row is left are unknown, and not counted.
    pub(super) left_out: u64,
    /// Rows that were damaged on their node before the snapshot. The rows of other nodes are used instead.
    pub(super) damaged: u64,
}

/// The tables of a folder cannot be read, although its files are intact.
#[derive(Debug, thiserror::Error)]
#[error("the folder of {node} cannot be read")]
pub(super) struct MergeError {
    node: NodeId,
    source: EngineError,
}

/// The position in a stream, with rows that were read ahead.
struct Cursor {
    source: usize,
    stream: Stream,
    rows: VecDeque<FrozenRow>,
    last: Option<StoredKey>,
    ended: bool,
}

/// Merges all streams of all folders.
pub(super) struct Merge<'a> {
    sources: &'a [Source],
    record: &'a ClusterRecord,
    expiries: &'a Expiries,
    copies: Copies,
    cursors: Vec<Cursor>,
    pub(super) counts: MergeCounts,
}

/// All rows of one key, each with the index of its source.
struct Gathered {
    key: StoredKey,
    rows: Vec<(usize, FrozenRow)>,
}

impl<'a> Merge<'a> {
    pub(super) fn new(
        sources: &'a [Source],
        record: &'a ClusterRecord,
        expiries: &'a Expiries,
    ) -> Self {
        let cursors = (0..sources.len()).flat_map(|source| {
            streams(record).map(move |stream| Cursor {
                source,
                stream,
                rows: VecDeque::new(),
                last: None,
                ended: false,
            })
        });
        Self {
            sources,
            record,
            expiries,
            copies: Copies::default(),
            cursors: cursors.collect(),
            counts: MergeCounts::default(),
        }
    }

    /// Leaves out the keys that have too few copies. What is left of them may be an outdated or deleted value.
    pub(super) fn requiring(self, copies: Copies) -> Self {
        Self { copies, ..self }
    }

    /// The next key to restore, with the values that are live at `now`. Skips tables that `wants` refuses.
    pub(super) fn next(
        &mut self,
        now: HybridTime,
        wants: &dyn Fn(TableId) -> bool,
    ) -> Result<Option<Row>, MergeError> {
        while let Some(gathered) = self.gather()? {
            let table = self.record.table_by_id(gathered.key.table());
            let Some(table) = table.filter(|table| !table.facts().is_bookkeeping) else { continue };
            // The rows of a table of volumes are its pieces.
            let id = self
                .record
                .table_or_owner(table.id)
                .filter(|owner| owner.facts().is_bookkeeping)
                .unwrap_or(table)
                .id;
            if !wants(id) {
                continue;
            }
            let damaged = gathered.rows.iter().filter(|(_, row)| row.is_damaged).count();
            self.counts.damaged += damaged as u64;
            let key = Key { partition: gathered.key.partition(), sort: gathered.key.sort() };
            if self.copies.may_lack(table) && self.lacks_copies(table, &gathered) {
                self.counts.left_out += 1;
                if self.counts.left_out <= NAMED_MAX {
                    let key = key_text(table, &key);
                    note(&format!("{key} of {} has too few intact copies", table.name));
                }
                continue;
            }
            let pairs = pairs(self.sources, self.record, table, &gathered)?;
            let (mut values, mut is_lost) = (Vec::new(), pairs.is_none());
            for version in pairs.iter().flatten() {
                if !self.expiries.may_be_live(id, version, now) {
                    continue;
                }
                let Some(bytes) = bytes_of(self.sources, &gathered, version)? else {
                    is_lost = true;
                    continue;
                };
                let expiry = self.expiries.of(id, version, &bytes, now);
                values.extend(expiry.map(|expiry| StoredValue { bytes, expiry }));
            }
            if is_lost {
                self.counts.lost += 1;
                self.counts.lost_in.insert(id);
                if self.counts.lost <= NAMED_MAX {
                    note(&format!(
                        "{} of {} has a value that is damaged in every folder",
                        key_text(table, &key),
                        table.name
                    ));
                }
            }
            if values.is_empty() {
                self.counts.gone += u64::from(!is_lost);
                let had_value = pairs.iter().flatten().any(|it| it.content != Content::Tombstone);
                self.counts.expired += u64::from(had_value && !is_lost);
                continue;
            }
            let object_bytes = (table.kind() == TableKind::Bucket)
                .then(|| ObjectInfo::of_manifest(&values[0].bytes).map_or(0, |it| it.size));
            return Ok(Some(Row { table: id, key, values, object_bytes }));
        }
        Ok(None)
    }

    /// Whether a key, or the decision about its intent, has too few copies.
    fn lacks_copies(&mut self, table: &quoit_ring::Table, gathered: &Gathered) -> bool {
        let Self { sources, record, copies, .. } = self;
        let state = known(sources, record, table, gathered).set;
        let decision = state.intent().filter(|it| it.write.is_some()).and_then(|intent| {
            let Key { partition, sort } = key_of(&intent.owner.decision);
            StoredKey::new(record.token(&partition), intent.owner.decision.table, &partition, &sort)
                .ok()
        });
        decision.iter().chain([&gathered.key]).any(|key| copies.lack(sources, record, key))
    }

    /// Takes all rows of the smallest key that was not taken yet.
    fn gather(&mut self) -> Result<Option<Gathered>, MergeError> {
        for cursor in &mut self.cursors {
            cursor.fill(self.sources)?;
        }
        let first = self.cursors.iter().filter_map(|cursor| cursor.rows.front());
        let Some(key) = first.map(|row| &row.key).min().cloned() else { return Ok(None) };
        let mut rows = Vec::new();
        for cursor in &mut self.cursors {
            if cursor.rows.front().is_some_and(|row| row.key == key)
                && let Some(row) = cursor.rows.pop_front()
            {
                rows.push((cursor.source, row));
            }
        }
        Ok(Some(Gathered { key, rows }))
    }
}

impl Gathered {
    /// Whether the key has rows, but no intact one.
    fn is_damaged(&self) -> bool {
        !self.rows.is_empty() && self.rows.iter().all(|(_, row)| row.is_damaged)
    }
}

impl Cursor {
    fn fill(&mut self, sources: &[Source]) -> Result<(), MergeError> {
        if self.ended || !self.rows.is_empty() {
            return Ok(());
        }
        let Source { node, frozen, .. } = &sources[self.source];
        let rows = frozen
            .rows(self.stream, self.last.as_ref(), ROWS_MAX, BYTES_MAX)
            .map_err(|source| MergeError { node: *node, source })?;
        match rows.last() {
            Some(last) => self.last = Some(last.key.clone()),
            None => self.ended = true,
        }
        self.rows = rows.into();
        Ok(())
    }
}

/// The streams that a folder may have: the node's own rows, and those that it holds as a fallback for each present or
/// former member.
fn streams(record: &ClusterRecord) -> impl Iterator<Item = Stream> {
    let former = record.layout.iter().flat_map(|layout| layout.former.iter().copied());
    let others = record.members.iter().map(|member| member.id).chain(former);
    std::iter::once(Stream::Own).chain(others.map(Stream::StandInsFor))
}

/// The pairs of a key, with the write of a committed transaction in place of the old value. `None` if the key, or the decision of
/// this transaction, is damaged in all folders.
fn pairs(
    sources: &[Source],
    record: &ClusterRecord,
    table: &quoit_ring::Table,
    gathered: &Gathered,
) -> Result<Option<Vec<Version>>, MergeError> {
    if gathered.is_damaged() {
        return Ok(None);
    }
    let state = known(sources, record, table, gathered).set;
    let unchanged = || Ok(Some(state.versions().to_vec()));
    let Some(intent) = state.intent().filter(|intent| intent.write.is_some()) else {
        return unchanged();
    };
    // A retired table is removed only after all its commits are released.
    let Some(decisions) = record.table_by_id(intent.owner.decision.table) else {
        return unchanged();
    };
    let found = look_up(sources, record, decisions.id, &key_of(&intent.owner.decision))?;
    let Some(found) = found else { return unchanged() };
    let latest = known(sources, record, decisions, &found).set;
    let value = match latest.versions().last() {
        None if found.rows.iter().any(|(_, row)| row.is_damaged) => None,
        Some(pair) if pair.content != Content::Tombstone => bytes_of(sources, &found, pair)?,
        Some(_) | None => return unchanged(),
    };
    let Some(decision) = value.as_deref().and_then(Decision::decode) else { return Ok(None) };
    let key = Key { partition: gathered.key.partition(), sort: gathered.key.sort() };
    committed_pair(table.id, &key, intent, &decision)
        .map_or_else(unchanged, |pair| Ok(Some(vec![pair])))
}

/// The rows of a key in all folders; `None` if the key is too long to be stored.
fn look_up(
    sources: &[Source],
    record: &ClusterRecord,
    table: TableId,
    key: &Key,
) -> Result<Option<Gathered>, MergeError> {
    let token = record.token(&key.partition);
    let Ok(key) = StoredKey::new(token, table, &key.partition, &key.sort) else { return Ok(None) };
    let mut rows = Vec::new();
    for (index, source) in sources.iter().enumerate() {
        for stream in streams(record) {
            let row = source.frozen.row(stream, &key);
            let row = row.map_err(|error| MergeError { node: source.node, source: error })?;
            rows.extend(row.map(|row| (index, row)));
        }
    }
    Ok(Some(Gathered { key, rows }))
}

/// Merges what all nodes knew of a key.
fn known(
    sources: &[Source],
    record: &ClusterRecord,
    table: &quoit_ring::Table,
    gathered: &Gathered,
) -> Known {
    let (policy, token) = (table.options.policy, gathered.key.token());
    let vnode = record.vnodes.vnode_of(token);
    let mut all = Known::default();
    for (index, source) in sources.iter().enumerate() {
        // A folder from before a change of N knows the table by its former placement. If its node was no replica then, it
        // has the floor of its other tables, and yet lacks the keys of this one.
        let placement = source.record.table_by_id(table.id).unwrap_or(table).placement();
        let is_primary = record.is_primary(source.node, vnode, table.placement())
            && source.record.is_replica(source.node, vnode, placement);
        let mut own = false;
        for (_, row) in gathered.rows.iter().filter(|(of, _)| *of == index) {
            let mut known = row.known.clone();
            // Only replicas of the virtual node have a floor for it.
            if !is_primary {
                known.until = HybridTime::ZERO;
            }
            own |= row.is_own;
            all = all.merge(&known, policy);
        }
        if is_primary && !own && !source.frozen.is_in_gap(&gathered.key) {
            all = all.merge(&source.frozen.absent(token, placement), policy);
        }
    }
    all
}

/// The bytes of a value, from any folder in which they are intact.
fn bytes_of(
    sources: &[Source],
    gathered: &Gathered,
    version: &Version,
) -> Result<Option<Bytes>, MergeError> {
    let key = &gathered.key;
    if let Content::Value { bytes, .. } = &version.content {
        return Ok(version.is_intact(key.token()).then(|| bytes.clone()));
    }
    for (_, row) in &gathered.rows {
        let is_it = |value: &&OutOfLineValue| {
            value.dot == version.dot && version.is_value(&value.bytes, key.token())
        };
        if let Some(value) = row.values.iter().find(is_it) {
            return Ok(Some(value.bytes.clone()));
        }
    }
    // A folder that has lost the row may still have the value.
    let others = sources.iter().filter(|source| source.frozen.is_in_gap(key));
    for Source { node, frozen, .. } in
        gathered.rows.iter().map(|(of, _)| &sources[*of]).chain(others)
    {
        let found =
            frozen.value(key, version).map_err(|source| MergeError { node: *node, source })?;
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// What the folders have under a key.
pub(super) enum Found {
    Value(Bytes),
    Absent,
    /// The value is damaged in every folder.
    Lost,
}

/// The value of a key in a table whose values never expire, and have no siblings.
pub(super) fn value_of(
    sources: &[Source],
    record: &ClusterRecord,
    table: TableId,
    key: &Key,
) -> Result<Found, MergeError> {
    let Some((table, gathered)) =
        record.table_by_id(table).zip(look_up(sources, record, table, key)?)
    else {
        return Ok(Found::Absent);
    };
    let state = known(sources, record, table, &gathered).set;
    Ok(match state.versions().iter().rfind(|it| it.content != Content::Tombstone) {
        Some(version) => bytes_of(sources, &gathered, version)?.map_or(Found::Lost, Found::Value),
        None if gathered.is_damaged() => Found::Lost,
        None => Found::Absent,
    })
}

/// Whether the snapshot has a live value for a key.
pub(super) fn is_live(
    sources: &[Source],
    record: &ClusterRecord,
    table: &quoit_ring::Table,
    key: &Key,
    expiries: &Expiries,
    now: HybridTime,
) -> Result<bool, MergeError> {
    let Some(gathered) = look_up(sources, record, table.id, key)? else { return Ok(false) };
    // If the snapshot's value is lost, the key counts as live, so that the restore does not delete its present value.
    let Some(pairs) = pairs(sources, record, table, &gathered)? else { return Ok(true) };
    let mut versions = pairs.iter();
    let Some(version) = versions.find(|it| expiries.may_be_live(table.id, it, now)) else {
        return Ok(false);
    };
    // Tables whose values expire by their contents have one value for each key.
    let bytes = match expiries.needs_bytes(table.id) {
        true => bytes_of(sources, &gathered, version)?,
        false => None,
    };
    Ok(bytes.is_none_or(|bytes| expiries.of(table.id, version, &bytes, now).is_some()))
}

#[cfg(test)]
mod tests;
