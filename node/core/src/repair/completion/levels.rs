//! Which replicas together have every acknowledged write of a placement's tables.

use std::collections::BTreeMap;

use quoit_ring::{ClusterRecord, ConflictPolicy, Level, NodeId, Placement, Quorum, QuorumError};

use super::{Among, Subject};
use crate::shard::synced_tables::is_synced;

/// What the tables of one placement ask of a copy.
pub(super) struct Needs {
    /// The levels at which writes may have been acknowledged.
    levels: Vec<Level>,
    pub(super) has_registers: bool,
    pub(super) is_sloppy: bool,
    /// Whether a power failure takes no write of these tables.
    pub(super) is_always_synced: bool,
}

impl Needs {
    /// The needs of all placements in use.
    pub(super) fn of(record: &ClusterRecord) -> BTreeMap<Placement, Self> {
        let mut all = BTreeMap::new();
        for table in &record.tables {
            let needs = all.entry(table.placement()).or_insert_with(|| Self {
                // What a read at a majority has returned is durable on a majority. If none of these replicas were merged, a later
                // read could return an earlier state.
                levels: vec![Level::Quorum, Level::LocalQuorum],
                has_registers: false,
                is_sloppy: false,
                is_always_synced: true,
            });
            let options = &table.options;
            let is_register = options.policy == ConflictPolicy::Register;
            let levels = match (is_register, table.is_altered) {
                (true, _) => [Level::Quorum; 2],
                // The record has only the present levels. Earlier writes may have been acknowledged at any other one.
                (false, true) => [Level::One; 2],
                // R is included, because requests may name other levels than their table.
                (false, false) => [options.read_level, options.write_level],
            };
            for level in levels {
                if !needs.levels.contains(&level) {
                    needs.levels.push(level);
                }
            }
            needs.has_registers |= is_register;
            needs.is_sloppy |= options.sloppy;
            needs.is_always_synced &= is_register || is_synced(record, table.id);
        }
        all
    }

    /// Whether the replicas of which `copy` `has` everything are enough in place of `lost`, which is `copy` itself or a dead owner. That is
    /// so if the others, `lost` included, cannot form a quorum at any level. At least one must be merged. In one datacenter this is a
    /// number: the greater of N - min(R, W) + 1 and N / 2 rounded up, and at most the number of other replicas.
    ///
    /// In `register` tables, the promises of `lost` are gone too. Others may take part in rounds that rely on them until they `follow`
    /// the record that names the loss. A replica that was compared follows it (`anti_entropy::serve`). So unless all do, all are needed.
    pub(super) fn is_met(
        &self,
        record: &ClusterRecord,
        Subject { vnode, placement, .. }: Subject<'_>,
        (copy, lost): (NodeId, Option<NodeId>),
        follow: bool,
        has: Among<'_>,
    ) -> bool {
        // Nobody else has the fragments of a seat, but they can be rebuilt while k holders live.
        if let Some(seat) = record.seat_of_placement(placement) {
            let mut codes =
                record.coded_buckets().map(|(_, code)| code).filter(|code| seat < code.width());
            return codes.all(|code| {
                record
                    .lacking_fragments((vnode, code), &[], |_, owner| !record.is_dead(owner))
                    .is_empty()
            });
        }
        let replicas: Vec<NodeId> = record.primaries(vnode, placement).collect();
        let is_merged = |node: NodeId| lost != Some(node) && has(node);
        let near = record.datacenter(copy).unwrap_or_default();
        let is_excluded = |level: Level| {
            let quorum = match record.quorum(level, placement, &replicas, near) {
                Ok(quorum) => quorum,
                // Nobody can have acknowledged anything at a local level.
                Err(QuorumError::NoReplicas) => return true,
                // Every level in a valid record is possible with the table's N.
                Err(QuorumError::Level(_)) => Quorum::of_count(1),
            };
            quorum.is_excluded(&replicas, lost, is_merged)
        };
        let for_promises = (self.has_registers && !follow).then_some(Level::One);
        replicas.iter().any(|node| is_merged(*node))
            && self.levels.iter().copied().chain(for_promises).all(is_excluded)
    }
}
