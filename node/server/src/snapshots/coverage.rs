//! What a part counts for. A part must not count as a copy of data that it lacks.
//!
//! Each gap becomes distrust in the part's state of the virtual nodes, which restores and backups of all releases respect. The running
//! store keeps its trust, because it refuses the lost keys one by one.

use std::collections::BTreeSet;
use std::path::Path;

use quoit_protocol::snapshot::PartGaps;
use quoit_ring::{ClusterRecord, NodeId, ShardId, Table, with_sources};
use quoit_storage::engine::Sequence;
use quoit_storage::store::{distrusting, trusting_nothing, vnodes_of};
use quoit_storage_files::snapshot::Snapshot;

use crate::storage_worker::{Freezer, FrozenStore};

/// What becomes of a part.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The part keeps its links to the node's files, with their damage.
    Snapshot,
    /// The part counts only if the bucket gets, or already has, an intact copy of each file.
    Backup,
}

/// The store of a stopped shard in a part: it has no files, and counts for no key.
pub(super) fn of_stopped(
    freezer: &Freezer,
    shard: ShardId,
    node: NodeId,
    record: &ClusterRecord,
) -> Result<FrozenStore, String> {
    // Distrust shows only where the node is a replica, but a fallback may hold writes for any key.
    let is_replica = |table: &Table| {
        let mut own =
            record.vnodes.all().filter(|it| shard.has_token(record.vnodes.first_token(*it)));
        own.any(|vnode| record.is_primary(node, vnode, table.placement()))
    };
    if let Some(table) = record.tables.iter().find(|it| it.options.sloppy && !is_replica(it)) {
        let name = &table.name;
        return Err(format!("it is stopped, and may hold writes to {name} for other nodes"));
    }
    let tables = freezer.tables().hold_nothing();
    Ok(FrozenStore { sequence: Sequence(0), flushed: trusting_nothing(record.vnodes), tables })
}

/// Makes a frozen store distrust the replicas in which its files lack keys.
pub(super) fn leave_out_gaps(
    store: &mut FrozenStore,
    freezer: &Freezer,
    record: &ClusterRecord,
    purpose: Purpose,
) -> Result<(), String> {
    // The tables of a stopped shard may wait for their disk for ever.
    if store.tables.tables.is_empty() {
        return Ok(());
    }
    let mut gaps = freezer.tables().gaps(&store.tables).map_err(|error| error.to_string())?;
    if purpose == Purpose::Snapshot {
        gaps.ranges.append(&mut gaps.damaged);
    }
    let mut replicas = BTreeSet::new();
    for key in gaps.keys {
        let vnode = record.vnodes.vnode_of(key.token());
        replicas.extend(record.table_by_id(key.table()).map(|table| (vnode, table.placement())));
    }
    for vnode in vnodes_of(&gaps.ranges, record.vnodes) {
        replicas.extend(record.tables.iter().map(|table| (vnode, table.placement())));
    }
    store.flushed = distrusting(&store.flushed, &replicas).map_err(|error| error.to_string())?;
    Ok(())
}

/// The replicas of a node for which the part in a folder does not count.
pub(super) fn gaps_in(folder: &Path, node: NodeId) -> Result<PartGaps, String> {
    let snapshot = Snapshot::open(folder).map_err(|error| with_sources(&error))?;
    let is_trusted = snapshot.trust().map_err(|error| with_sources(&error))?;
    let (record, mut gaps) = (&snapshot.manifest.record, PartGaps::default());
    for placement in BTreeSet::from_iter(record.tables.iter().map(Table::placement)) {
        let distrusted = record.vnodes.all().filter(|vnode| !is_trusted(*vnode, placement));
        let own = distrusted.filter(|vnode| record.is_primary(node, *vnode, placement));
        gaps.replicas.extend(own.map(|vnode| (vnode, placement.to_byte())));
    }
    Ok(gaps)
}
