//! Finds tables that may lack acknowledged writes when some nodes are missing, for example from a snapshot.

mod parts;

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{
    ClusterRecord, Companion, ConflictPolicy, Level, NodeId, Placement, Quorum, Table,
    TableOptions, VnodeIndex,
};

pub use parts::{parts_by_hold, shortages_of_parts};

/// A table that may lack acknowledged writes, because too many of its replicas are missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    /// The table's name.
    pub table: String,
    /// The virtual nodes in which too many replicas are missing.
    pub vnodes: BTreeSet<VnodeIndex>,
    /// The missing nodes, and in how many of these virtual nodes each one is missing.
    pub lacking: BTreeMap<NodeId, u32>,
}

/// Returns the tables that may lack acknowledged writes.
///
/// `is_available` says whether a node's replica of a virtual node is available, for the given
/// table. A write that was acknowledged at the table's level W is still there unless the missing replicas are
/// enough for this level: then they may be the only ones that have it. In a sloppy table, fallbacks may have taken the
/// write instead, so every member is needed. A bucket with a code also needs k seats without a mark.
pub fn shortages(
    record: &ClusterRecord,
    is_available: impl Fn(NodeId, VnodeIndex, &Table) -> bool,
) -> Vec<Shortage> {
    shortages_among((record, &[record]), record.visible_tables(), |_, _, _| true, is_available)
}

/// The same as [`shortages`], if some nodes have become replicas only after the writes that matter. `was_replica` says
/// which ones are not such nodes. The levels of the writes did not count the others. A seat that has a mark in one of `marking` lacks
/// fragments.
fn shortages_among<'a>(
    (record, marking): (&ClusterRecord, &[&ClusterRecord]),
    tables: impl Iterator<Item = &'a Table>,
    was_replica: impl Fn(NodeId, VnodeIndex, &Table) -> bool,
    is_available: impl Fn(NodeId, VnodeIndex, &Table) -> bool,
) -> Vec<Shortage> {
    let mut shortages = Vec::new();
    for table in tables {
        let options = &table.options;
        let was_replica = |node, vnode| was_replica(node, vnode, table);
        let lacking_fragments = |vnode| {
            let has = |seat, node| {
                is_available(
                    node,
                    vnode,
                    &table.hidden_table(Companion::Fragments(seat).of(table.id)),
                )
            };
            table
                .code()
                .map_or(Vec::new(), |code| record.lacking_fragments((vnode, code), marking, has))
        };
        let is_available = |node, vnode| is_available(node, vnode, table);
        let (mut vnodes, mut lacking) = (BTreeSet::new(), BTreeMap::new());
        for vnode in record.vnodes.all() {
            let replicas: Vec<NodeId> = match options.sloppy {
                false => record.primaries(vnode, table.placement()).collect(),
                true => record.members.iter().map(|member| member.id).collect(),
            };
            let replicas: Vec<NodeId> =
                replicas.into_iter().filter(|node| was_replica(*node, vnode)).collect();
            let absent = replicas.iter().copied().filter(|node| !is_available(*node, vnode));
            let absent: Vec<NodeId> = absent.collect();
            let is_short = match options.sloppy {
                false => could_acknowledge(record, table, &replicas, &absent),
                true => !absent.is_empty(),
            };
            let absent = if is_short { absent } else { lacking_fragments(vnode) };
            if !absent.is_empty() {
                vnodes.insert(vnode);
                absent.into_iter().for_each(|node| *lacking.entry(node).or_default() += 1);
            }
        }
        if !vnodes.is_empty() {
            shortages.push(Shortage { table: table.name.clone(), vnodes, lacking });
        }
    }
    shortages
}

/// Whether `some` of the replicas are enough to acknowledge a write at the level of the table.
fn could_acknowledge(
    record: &ClusterRecord,
    table: &Table,
    replicas: &[NodeId],
    some: &[NodeId],
) -> bool {
    let level = counted_level(&table.options, table.options.write_level);
    // The replicas may be those of an earlier N.
    let placement = match u8::try_from(replicas.len()) {
        Ok(count) if table.is_rescaled && !record.is_separate() => Placement::new(count),
        Ok(_) | Err(_) => table.placement(),
    };
    // A local level counts the datacenter of the coordinator, which may be any of them.
    let datacenters: BTreeSet<&str> =
        some.iter().filter_map(|node| record.datacenter(*node)).collect();
    datacenters.into_iter().any(|near| {
        let quorum = record.quorum(level, placement, replicas, near);
        quorum.unwrap_or_else(|_| Quorum::of_count(1)).is_met(some.iter().copied())
    })
}

/// Returns the level that requests at `level` have in this table. `register` tables ignore levels.
pub(crate) fn counted_level(options: &TableOptions, level: Level) -> Level {
    match options.policy {
        ConflictPolicy::Register => Level::Quorum,
        ConflictPolicy::Latest | ConflictPolicy::Siblings => level,
    }
}

/// Returns the names of the tables that may lack acknowledged writes if these nodes are missing.
pub fn tables_at_risk(record: &ClusterRecord, missing: &[NodeId]) -> Vec<String> {
    let shortages = shortages(record, |node, _, _| !missing.contains(&node));
    shortages.into_iter().map(|shortage| shortage.table).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    #[test]
    fn n_minus_w_plus_1_replicas_have_every_acknowledged_write() {
        let record = sample::record();
        let missing = |nodes: &[u64]| {
            let nodes: Vec<_> = nodes.iter().map(|id| NodeId(*id)).collect();
            let shortages = shortages(&record, |node, _, _| !nodes.contains(&node));
            shortages.into_iter().map(|it| (it.table, it.vnodes.len())).collect::<Vec<_>>()
        };
        // N=3, W=quorum; and N=3, W=all.
        assert_eq!(missing(&[]), []);
        assert_eq!(missing(&[2]), []);
        assert_eq!(missing(&[1, 2]), [("unicode".to_owned(), 4)]);
        assert_eq!(missing(&[1, 2, 3]), [("unicode".to_owned(), 4), ("carts".to_owned(), 4)]);
    }

    #[test]
    fn a_sloppy_table_needs_every_node() {
        let mut record = sample::record();
        record.tables[0].options.sloppy = true;
        let found = shortages(&record, |node, vnode, _| node != NodeId(3) || vnode.0 > 0);
        assert_eq!(found.len(), 1);
        assert_eq!((found[0].vnodes.len(), &found[0].lacking), (1, &[(NodeId(3), 1)].into()));
    }

    #[test]
    fn a_datacenter_may_be_the_only_one_that_has_writes_at_local_levels() {
        let mut record = sample::separate_record();
        let mut tables_at_risk = |level, missing: &[u64]| {
            record.tables[0].options.write_level = level;
            let missing: Vec<_> = missing.iter().map(|id| NodeId(*id)).collect();
            tables_at_risk(&record, &missing).contains(&record.tables[0].name)
        };
        // n1 to n3 are in dc1, n4 to n6 in dc2.
        for (level, missing, is_at_risk) in [
            (Level::LocalQuorum, &[5, 6][..], true),
            (Level::LocalQuorum, &[3, 4], false),
            (Level::Quorum, &[4, 5, 6], false),
            (Level::Quorum, &[3, 4, 5, 6], true),
            (Level::EachQuorum, &[3, 4, 5, 6], false),
            (Level::EachQuorum, &[2, 3, 5, 6], true),
        ] {
            assert_eq!(tables_at_risk(level, missing), is_at_risk, "{level}, {missing:?}");
        }
    }

    #[test]
    fn a_node_that_was_no_replica_yet_has_no_writes_of_its_own() {
        let mut record = sample::separate_record();
        record.tables[0].options.write_level = Level::Quorum;
        let is_available = |node: NodeId, _, _: &Table| node.0 <= 2;
        let was_replica = |node: NodeId, _, _: &Table| node.0 <= 3;
        let found = |shortages: Vec<Shortage>| {
            shortages.iter().any(|shortage| shortage.table == record.tables[0].name)
        };
        assert!(found(shortages(&record, |node, _, _| node.0 <= 2)));
        assert!(!found(shortages_among(
            (&record, &[]),
            record.visible_tables(),
            was_replica,
            is_available
        )));
    }
}
