//! Which stored tables a restore reads, and whether the folders have enough intact copies of them.

use std::collections::BTreeMap;

use quoit_admin::shortages_of_parts;
use quoit_cli::Shortage;
use quoit_ring::{ClusterRecord, Companion, NodeId, Table, TableId, VnodeIndex};
use quoit_storage::layout::StoredKey;

use super::merge::Source;

/// Judges single keys of the tables that have a shortage. A gap covers only a part of a virtual node, so most of their keys have enough copies.
#[derive(Debug, Clone, Default)]
pub(super) struct Copies {
    /// The names of the tables whose keys are judged.
    tables: Vec<String>,
    /// The shortages of keys that lie in gaps of exactly these nodes.
    judged: BTreeMap<Vec<NodeId>, Vec<Shortage>>,
}

impl Copies {
    pub(super) fn of(tables: Vec<String>) -> Self {
        Self { tables, judged: BTreeMap::new() }
    }

    /// Whether keys of a table may be left out: for their own copies, or for those of a transaction's decision.
    pub(super) fn may_lack(&self, table: &Table) -> bool {
        self.tables.contains(&table.name) || (table.has_transactions() && !self.tables.is_empty())
    }

    /// Whether the folders may lack an acknowledged write of a key.
    pub(super) fn lack(
        &mut self,
        sources: &[Source],
        record: &ClusterRecord,
        key: &StoredKey,
    ) -> bool {
        let Some(stored) = record.table_by_id(key.table()) else { return false };
        let table =
            stored.kind().owner().and_then(|owner| record.table_by_id(owner)).unwrap_or(stored);
        if !self.tables.contains(&table.name) {
            return false;
        }
        let has_gap = |it: &&Source| {
            it.frozen.is_in_gap(key) || (table.options.sloppy && it.frozen.has_gap_in_stand_ins())
        };
        let nodes = sources.iter().filter(has_gap).map(|it| it.node).collect();
        let found = self.judged.entry(nodes).or_insert_with_key(|nodes| {
            shortages_with_gaps(sources, |node, _| nodes.contains(&node))
        });
        let vnode = record.vnodes.vnode_of(key.token());
        found.iter().any(|it| it.table == table.name && it.vnodes.contains(&vnode))
    }
}

/// The stored tables that the restore of these tables reads, ascending.
pub(super) fn tables_for(record: &ClusterRecord, tables: &[Table]) -> Vec<TableId> {
    let mut ids: Vec<TableId> = tables.iter().flat_map(with_contents).collect();
    if tables.iter().any(Table::has_transactions) {
        // The decision about an intent may lie beside any table with transactions.
        ids.extend(record.tables.iter().filter_map(|it| it.decisions));
        ids.extend(record.retired_tables().map(|it| it.id));
    }
    ids.sort_unstable();
    ids.dedup();
    ids
}

/// The tables whose acknowledged writes the folders may lack. A folder does not count where its node distrusted its data, nor where
/// damage has left a gap in this table.
pub(super) fn shortages(sources: &[Source], record: &ClusterRecord) -> Vec<Shortage> {
    // Each judgement passes through all tables. So tables with the same gaps, usually none, are judged together.
    let mut by_gaps = BTreeMap::<_, Vec<&str>>::new();
    for table in record.owning_tables().chain(record.retired_tables()) {
        by_gaps.entry(gaps_of(sources, record, table)).or_default().push(&table.name);
    }
    let mut all = Vec::new();
    for (gaps, names) in by_gaps {
        let found =
            shortages_with_gaps(sources, |node, vnode| gaps.binary_search(&(node, vnode)).is_ok());
        all.extend(found.into_iter().filter(|it| names.contains(&it.table.as_str())));
    }
    all
}

fn shortages_with_gaps(
    sources: &[Source],
    has_gap: impl Fn(NodeId, VnodeIndex) -> bool,
) -> Vec<Shortage> {
    let records = sources.iter().map(|it| (it.node, &it.record)).collect();
    shortages_of_parts(records, |node, vnode, placement| {
        !has_gap(node, vnode)
            && sources.iter().any(|it| it.node == node && it.frozen.is_trusted(vnode, placement))
    })
}

/// The replicas of a table that have a gap, ascending.
fn gaps_of(sources: &[Source], record: &ClusterRecord, table: &Table) -> Vec<(NodeId, VnodeIndex)> {
    let mut gaps = Vec::new();
    for Source { node, frozen, .. } in sources {
        // A fallback may have taken a write of any virtual node.
        let is_everywhere = table.options.sloppy && frozen.has_gap_in_stand_ins();
        let has_gap = |vnode: &VnodeIndex| {
            is_everywhere || with_contents(table).any(|id| frozen.has_gap(id, *vnode))
        };
        gaps.extend(record.vnodes.all().filter(has_gap).map(|vnode| (*node, vnode)));
    }
    gaps.sort_unstable();
    gaps
}

/// A table, and those of its hidden tables that the new writes do not fill again by themselves.
fn with_contents(table: &Table) -> impl Iterator<Item = TableId> {
    let is_read = |it: &Companion| !matches!(it, Companion::Directory | Companion::Backlog);
    let companions = table.companions().filter(is_read).map(|it| it.of(table.id));
    [table.id].into_iter().chain(companions).chain(table.decisions)
}
