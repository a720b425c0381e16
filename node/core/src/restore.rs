//! The merge of a restore: what the folders of all nodes say together about each key. `quoit restore` and the simulator both use it.
//!
//! Each folder has one sorted stream of the keys that the node holds as a replica, and one for each node for which it
//! holds writes as a fallback. All streams are read side by side. The sibling sets that are found under the same key
//! are merged as replicas merge them: a value goes if another replica has seen it replaced or deleted, and concurrent
//! values stay. A primary without the key counts too: it knows that all writes of this key up to its floor are gone.
//! That does not hold where damage has left a gap in its folder.
//!
//! If the latest state of a key has an intent, its decision is looked up in all folders. So the memory does not grow with the number
//! of transactions.

use std::collections::VecDeque;

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_ring::{ClusterRecord, HybridTime, NodeId, TableId};
use quoit_storage::engine::EngineError;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{FrozenRow, FrozenShards, Known, Stream};
use quoit_storage::version::{Content, OutOfLineValue, Version};

use crate::messages::decision::{Decision, committed_pair, key_of};

/// Maximum number of rows that are read from a stream at once.
const ROWS_MAX: usize = 256;
/// Approximate maximum size of these rows, in bytes.
const BYTES_MAX: usize = 1 << 20;

/// The opened folder of one node.
#[derive(Clone)]
pub struct Source {
    /// The node.
    pub node: NodeId,
    /// The record that the node followed when the folder was made.
    pub record: ClusterRecord,
    /// Its stores.
    pub frozen: FrozenShards,
}

/// The tables of a folder cannot be read, although its files are intact.
#[derive(Debug, thiserror::Error)]
#[error("the folder of {node} cannot be read")]
pub struct MergeError {
    node: NodeId,
    source: EngineError,
}

/// The keys of all folders, in their stored order.
pub struct Keys<'a> {
    sources: &'a [Source],
    cursors: Vec<Cursor>,
}

/// The position in a stream, with rows that were read ahead.
struct Cursor {
    source: usize,
    stream: Stream,
    rows: VecDeque<FrozenRow>,
    last: Option<StoredKey>,
    ended: bool,
}

/// All rows of one key.
pub struct Gathered {
    /// The key.
    pub key: StoredKey,
    /// The rows, each with the index of its source.
    pub rows: Vec<(usize, FrozenRow)>,
}

impl<'a> Keys<'a> {
    /// Begins before the first key.
    pub fn new(sources: &'a [Source], record: &ClusterRecord) -> Self {
        let cursors = (0..sources.len()).flat_map(|source| {
            streams(record).map(move |stream| Cursor {
                source,
                stream,
                rows: VecDeque::new(),
                last: None,
                ended: false,
            })
        });
        Self { sources, cursors: cursors.collect() }
    }

    /// Takes all rows of the smallest key that was not taken yet.
    pub fn gather(&mut self) -> Result<Option<Gathered>, MergeError> {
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
    let former = record.layout().former.iter().copied();
    let others = record.members.iter().map(|member| member.id).chain(former);
    std::iter::once(Stream::Own).chain(others.map(Stream::StandInsFor))
}

/// The pairs of a key, with the write of a committed transaction in place of the old value. `None` if the key, or the decision of
/// this transaction, is damaged in all folders.
pub fn pairs(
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
pub fn look_up(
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
pub fn known(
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
            // Only replicas of the virtual node have a floor for it, and it says nothing about what they have lost.
            if !is_primary || (row.is_before_loss && !source.frozen.is_trusted(vnode, placement)) {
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
pub fn bytes_of(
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
pub enum Found {
    /// This value.
    Value(Bytes),
    /// No value.
    Absent,
    /// The value is damaged in every folder.
    Lost,
}

/// The value of a key in a table whose values never expire, and have no siblings.
pub fn value_of(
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
