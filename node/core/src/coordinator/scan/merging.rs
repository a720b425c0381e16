//! Merging the replicas' pages of one stretch, key by key.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_protocol::{Got, KeyPage};
use quoit_ring::{ConflictPolicy, HybridTime, NodeId, TableSchema};
use quoit_storage::codec;
use quoit_storage::engine::Direction;
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{Content, Dot, OutOfLineValue, SiblingSet, Version};

use super::super::floors::Floors;
use super::super::portion;
use super::super::{SET_BYTES_MAX, encode_to_send};
use crate::coordinator::abridged::expand_row;
use crate::messages::parts::client_key;
use crate::messages::peer::{WireRow, WireSet, out_of_line_values};
use crate::turn::expiry::rules;

/// A key's merged set, and which replicas hold it.
#[derive(Debug)]
pub(super) struct MergedRow {
    pub(super) key: StoredKey,
    pub(super) set: SiblingSet,
    pub(super) encoded: Bytes,
    /// The out-of-line values that the replicas sent. They include all that the answer needs.
    pub(super) values: Vec<OutOfLineValue>,
    /// The last sibling in the answer, if not all fit into one message.
    pub(super) last_returned: Option<Dot>,
    /// Whether the set and its values are too large for one message.
    pub(super) is_too_large: bool,
    /// Replicas that are known to hold the set.
    pub(super) holders: Vec<NodeId>,
    /// Replicas that hold the set or were asked to.
    pub(super) tried: Vec<NodeId>,
    /// Number of replicas in `tried` that have not answered.
    pub(super) unanswered: usize,
    /// In a `register` table: the answer to a separate read of the key. It takes the place of the merged set.
    pub(super) reading: Option<Got>,
}

impl MergedRow {
    /// Whether the row is an item whose stored expiry follows from an earlier schema.
    pub(super) fn has_outdated_expiry(&self, schema: &TableSchema) -> bool {
        self.set.versions().iter().any(|version| {
            let bytes = match &version.content {
                Content::Value { bytes, .. } => Some(&bytes[..]),
                Content::OutOfLine { .. } | Content::Tombstone => {
                    self.values.iter().find(|it| it.dot == version.dot).map(|it| &it.bytes[..])
                }
            };
            rules::is_outdated(version, bytes, schema)
        })
    }
}

/// A merged row, and the replicas that lack a part of it, with the set that each one holds.
pub(super) type Compared = (MergedRow, Vec<(NodeId, SiblingSet)>);

/// Why pages cannot be merged.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unmerged {
    /// No page contains a value that the answer needs. Ask all replicas for their pages again, with all values.
    #[error("no replica has sent an intact copy of a value")]
    Lacks,
    /// A row cannot be decoded or is too large. The reason, as text for the client.
    #[error("{0}")]
    Trouble(String),
}

/// The parameters of a merge of pages.
pub(super) struct Merging<'a> {
    pub(super) floors: &'a Floors,
    pub(super) policy: ConflictPolicy,
    /// The order of the rows, in the replicas' pages and in the result.
    pub(super) direction: Direction,
    /// Maximum number of items, which are rows with a live value.
    pub(super) items_max: usize,
    /// The time by which values have expired or not.
    pub(super) at: HybridTime,
    /// Maximum size of a key's siblings in the answer. If they are larger, the answer contains the oldest ones.
    pub(super) message_bytes_max: usize,
    /// Whether the answer has the values of its rows.
    pub(super) needs_values: bool,
}

impl Merging<'_> {
    /// Merges pages up to the first end of a page, because the rows after it are not known from all replicas, or
    /// up to the key that fills the answer. The second value is the last key's bytes, if the range goes on after
    /// it.
    pub(super) fn merge(
        &self,
        pages: Vec<(NodeId, Vec<WireRow>, bool)>,
    ) -> Result<(Vec<Compared>, Option<Bytes>), Unmerged> {
        let nodes: Vec<NodeId> = pages.iter().map(|(node, ..)| *node).collect();
        let ends = pages.iter().filter(|(_, _, more)| *more);
        let ends = ends.filter_map(|(_, rows, _)| rows.last()).map(|(key, _)| key.clone());
        let end = ends.min_by(|one, other| self.direction.compare(one, other));
        let mut rows: BTreeMap<Bytes, Vec<(NodeId, WireSet)>> = BTreeMap::new();
        for (node, page, _) in pages {
            for (key, set) in page {
                if end.as_ref().is_none_or(|end| self.direction.compare(&key, end).is_le()) {
                    let set = set.expect("checked when the page came");
                    rows.entry(key).or_default().push((node, set));
                }
            }
        }
        let mut merged: Vec<Compared> = Vec::with_capacity(rows.len());
        let (mut items, mut bytes) = (0, 0);
        for (key, mut held) in self.direction.walk(rows.into_iter()) {
            // Replicas may hold different siblings, so the merged rows may be larger than any replica's page.
            bytes += key.len() + held.iter().map(|(_, set)| wire_bytes(set)).sum::<usize>();
            if let Some((last, _)) = merged.last()
                && (items >= self.items_max || bytes > SET_BYTES_MAX)
            {
                let end = last.key.bytes().clone();
                return Ok((merged, Some(end)));
            }
            if !expand_row(&mut held) {
                return Err(Unmerged::Lacks);
            }
            let (row, behind) = self.merge_row(key, held, &nodes)?;
            items += usize::from(row.set.is_live(self.at));
            merged.push((row, behind));
        }
        Ok((merged, end))
    }

    /// Merges the sets that the replicas hold for a key.
    fn merge_row(
        &self,
        key: Bytes,
        held: Vec<(NodeId, WireSet)>,
        nodes: &[NodeId],
    ) -> Result<Compared, Unmerged> {
        let key =
            StoredKey::from_bytes(key).map_err(|error| Unmerged::Trouble(error.to_string()))?;
        let first = &held[0].1.0;
        let is_unanimous =
            held.len() == nodes.len() && held.iter().all(|(_, (set, _))| set == first);
        let unanimous = is_unanimous.then(|| first.clone());
        let (mut sets, mut values) = (BTreeMap::new(), Vec::new());
        for (node, (encoded, out_of_line)) in held {
            let set = codec::decode(&encoded)
                .map_err(|error| Unmerged::Trouble(format!("{node}: {error}")))?;
            sets.insert(node, set);
            values.extend(out_of_line_values(out_of_line));
        }
        // A replica without the row may have garbage-collected it. So it takes part in the merge, with an empty
        // set and its floor.
        let set_of = |node: &NodeId| sets.get(node).cloned().unwrap_or_default();
        let answers = nodes.iter().map(|node| (self.floors.of(*node), set_of(node)));
        let set = SiblingSet::merge_under_floors(answers, self.policy);
        // Encoding would copy the values.
        let encoded = match unanimous.filter(|_| sets.get(&nodes[0]) == Some(&set)) {
            Some(encoded) => encoded,
            None => encode_to_send(&set).map_err(Unmerged::Trouble)?,
        };
        let last_returned = portion::last_that_fits(&encoded, self.at, self.message_bytes_max);
        let is_too_large = codec::whole_bytes(&set) > self.message_bytes_max;
        // The answer contains no expired values. A large set's replicas are not repaired here either, so its
        // expired values are not needed at all.
        let is_wanted = |version: &&Version| {
            version.is_out_of_line() && (!is_too_large || version.is_live(self.at))
        };
        let mut wanted = portion::siblings_until(&set, last_returned).iter().filter(is_wanted);
        if self.needs_values
            && wanted.any(|version| values.iter().all(|value| value.dot != version.dot))
        {
            return Err(Unmerged::Lacks);
        }
        let (mut tried, mut behind) = (Vec::new(), Vec::new());
        for &node in nodes {
            match sets.remove(&node).unwrap_or_default() {
                other if other.has_same_pairs(&set) => tried.push(node),
                other => behind.push((node, other)),
            }
        }
        let row = MergedRow {
            key,
            set,
            encoded,
            values,
            last_returned,
            is_too_large,
            holders: tried.clone(),
            tried,
            unanswered: 0,
            reading: None,
        };
        Ok((row, behind))
    }
}

/// The keys of the merged rows that are live at the time `at`. The range goes on after the key with the bytes `after`.
pub(super) fn key_page(
    rows: &[Compared],
    after: Option<Bytes>,
    at: HybridTime,
    doubting: Option<&TableSchema>,
) -> KeyPage {
    let live = rows.iter().filter(|(row, _)| {
        row.set.is_live(at) || doubting.is_some_and(|it| row.has_outdated_expiry(it))
    });
    let after = after.and_then(|after| StoredKey::from_bytes(after).ok());
    KeyPage {
        time: HybridTime::ZERO,
        keys: live.map(|(row, _)| client_key(&row.key)).collect(),
        after: after.as_ref().map(client_key),
    }
}

fn wire_bytes((set, values): &WireSet) -> usize {
    set.len() + values.iter().map(|(_, _, bytes)| bytes.len()).sum::<usize>()
}
