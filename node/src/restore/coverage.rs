//! Which stored tables a restore reads, and whether the folders have enough intact copies of them.

use std::collections::BTreeMap;

use quoit_admin::shortages_of_parts;
use quoit_cli::Shortage;
use quoit_client::Key;
use quoit_ring::{ClusterRecord, Companion, NodeId, Table, TableId, VnodeIndex};
use quoit_storage::layout::StoredKey;

use super::merge::Source;

/// The stored tables that the restore of one table reads, ascending.
pub(super) fn tables_for(record: &ClusterRecord, table: &Table) -> Vec<TableId> {
    let mut ids: Vec<TableId> = with_contents(table).collect();
    if table.has_transactions() {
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
    for table in record.visible_tables().chain(record.retired_tables()) {
        by_gaps.entry(gaps_of(sources, record, table)).or_default().push(&table.name);
    }
    let mut all = Vec::new();
    for (gaps, names) in by_gaps {
        let records = sources.iter().map(|it| (it.node, &it.record)).collect();
        let found = shortages_of_parts(records, |node, vnode, placement| {
            gaps.binary_search(&(node, vnode)).is_err()
                && sources
                    .iter()
                    .any(|it| it.node == node && it.frozen.is_trusted(vnode, placement))
        });
        all.extend(found.into_iter().filter(|it| names.contains(&it.table.as_str())));
    }
    all
}

/// Whether all replicas of a key have a folder that counts for it.
pub(super) fn has_all_copies(
    sources: &[Source],
    record: &ClusterRecord,
    table: &Table,
    key: &Key,
) -> bool {
    let token = record.token(&key.partition);
    let Ok(key) = StoredKey::new(token, table.id, &key.partition, &key.sort) else { return true };
    let vnode = record.vnodes.vnode_of(token);
    let counts =
        |it: &Source| it.frozen.is_trusted(vnode, table.placement()) && !it.frozen.is_in_gap(&key);
    let mut replicas = record.primaries(vnode, table.placement());
    replicas.all(|node| sources.iter().any(|it| it.node == node && counts(it)))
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
