//! Which other replicas must be merged before a copy counts as a replica. The module's parent explains the rule.

use std::collections::BTreeMap;

use quoit_ring::{
    ClusterRecord, ConflictPolicy, Level, NodeId, Placement, Quorum, QuorumError, VnodeIndex,
};
use quoit_storage::store::{Distrust, PlacementSet};

/// For each placement in use, the levels at which the replicas that were not merged must not be able to
/// acknowledge a write.
pub(crate) struct RequiredMerges(BTreeMap<Placement, Vec<Level>>);

impl RequiredMerges {
    pub(crate) fn of(record: &ClusterRecord) -> Self {
        Self::with_registers_at(record, Level::One)
    }

    /// The rule for a replica that has compared itself with all others, some of which distrust their own data. These
    /// follow the record that names the loss too, so no round relies on a lost promise. What is left to find are the
    /// states of `register` tables, each of which was accepted by a majority.
    pub(crate) fn after_all_comparisons(record: &ClusterRecord) -> Self {
        Self::with_registers_at(record, Level::Quorum)
    }

    fn with_registers_at(record: &ClusterRecord, level: Level) -> Self {
        let mut required: BTreeMap<Placement, Vec<Level>> = BTreeMap::new();
        for table in &record.tables {
            let options = &table.options;
            // The record contains only the present levels. Earlier writes of an altered table may have been
            // acknowledged at any other level: for example by this replica and one of the others, which can be any of
            // them.
            // In a `register` table, the replica has lost its promises as well. Others may take part in rounds that rely
            // on them until they follow the record that names the loss. A replica that was merged follows it (see
            // `anti_entropy::serve`).
            let is_register = options.policy == ConflictPolicy::Register;
            let of_table = match (is_register, table.is_altered) {
                (true, _) => [level; 2],
                (false, true) => [Level::One; 2],
                (false, false) => [options.read_level, options.write_level],
            };
            // What a read has returned is durable on a majority, so some replica that was merged must have it.
            let levels = required
                .entry(table.placement())
                .or_insert(vec![Level::Quorum, Level::LocalQuorum]);
            let new: Vec<Level> =
                of_table.into_iter().filter(|level| !levels.contains(level)).collect();
            levels.extend(new);
        }
        Self(required)
    }

    /// The placements for which a virtual node stays distrusted; `None` if nothing changes.
    pub(super) fn still_distrusted(
        &self,
        record: &ClusterRecord,
        vnode: VnodeIndex,
        own: NodeId,
        distrust: Distrust,
        is_met: impl Fn(Placement) -> bool,
    ) -> Option<PlacementSet> {
        let is_lacking = |placement: &Placement| {
            distrust.concerns(*placement) && record.is_primary(own, vnode, *placement)
        };
        let lacking: Vec<Placement> = self.0.keys().copied().filter(is_lacking).collect();
        let unmet: Vec<Placement> = lacking.iter().copied().filter(|it| !is_met(*it)).collect();
        if !unmet.is_empty() && unmet.len() == lacking.len() {
            return None;
        }
        // Placements that no table uses become trusted too, because tables that are created
        // later have lost nothing.
        PlacementSet::of(unmet)
    }

    /// Whether enough other replicas were merged for this placement.
    ///
    /// `copy` is the replica that merges. `lost` is the replica that has lost its data: `copy` itself, or a dead owner.
    /// `None` if `copy` gets a new seat beside living owners.
    pub(crate) fn is_met(
        &self,
        record: &ClusterRecord,
        vnode: VnodeIndex,
        placement: Placement,
        copy: NodeId,
        lost: Option<NodeId>,
        is_merged: impl Fn(NodeId, Placement) -> bool,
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
        let is_merged = |node: NodeId| lost != Some(node) && is_merged(node, placement);
        if !replicas.iter().any(|node| is_merged(*node)) {
            return false;
        }
        let near = record.datacenter(copy).unwrap_or_default();
        let is_excluded = |level: &Level| {
            let quorum = match record.quorum(*level, placement, &replicas, near) {
                Ok(quorum) => quorum,
                // Nobody can have acknowledged anything at a local level.
                Err(QuorumError::NoReplicas) => return true,
                // Every level in a valid record is possible with the table's N.
                Err(QuorumError::Level(_)) => Quorum::of_count(1),
            };
            quorum.is_excluded(&replicas, lost, is_merged)
        };
        // Without a table, it is unknown at which levels writes were acknowledged.
        self.0.get(&placement).map_or(&[Level::One][..], Vec::as_slice).iter().all(is_excluded)
    }
}
