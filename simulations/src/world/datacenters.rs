//! Datacenters that count separately: the place of each operation, and the check that operations at local
//! levels go on while a datacenter is cut off. Also which datacenter may burn.

use std::collections::BTreeMap;

use quoit_ring::{Level, NodeId};
use quoit_session::OperationId;
use quoit_simulated_cluster::{SimulatedCluster, index_of, node_id};

use super::World;
use super::history::Standing;
use super::requests::{TABLES_FROM, WRITE};
use crate::invariants::cuts;
use crate::plan::{Action, Datacenters, Operation, Place};

/// Time from the beginning of a cut until operations are judged. Those that have begun before may have asked a node that
/// cannot be reached any more.
const JUDGED_AFTER_US: u64 = 2_000_000;
/// Minimum number of operations that are judged together. All of a few could fail for other reasons.
const OPERATIONS_MIN: u32 = 10;

/// The operations at local levels during the present cut, by the datacenter of their clients.
#[derive(Default)]
pub(super) struct Cuts {
    /// When the cut began; `None` if datacenters can reach each other.
    since_us: Option<u64>,
    operations: BTreeMap<u32, Counts>,
}

#[derive(Default)]
struct Counts {
    begun: u32,
    succeeded: u32,
}

impl World {
    /// The number of a node's datacenter; 0 if all nodes are in one.
    pub(super) fn datacenter_of(&self, node: NodeId) -> u32 {
        self.schedule.datacenters.as_ref().map_or(0, |it| it.of(index_of(node)))
    }

    /// The members in a datacenter that are not to leave.
    pub(super) fn members_in(&self, datacenter: u32) -> Vec<NodeId> {
        let Some(record) = &self.record else { return Vec::new() };
        let is_leaving =
            |node: NodeId| record.layout.as_ref().is_some_and(|layout| layout.is_leaving(node));
        let members = record.members.iter().map(|member| member.id);
        let stays = |node: &NodeId| self.datacenter_of(*node) == datacenter && !is_leaving(*node);
        members.filter(stays).collect()
    }

    /// Whether a datacenter may be destroyed now: other datacenters stay, and have lost nothing that is not refilled. If
    /// all machines of the datacenter are lost already, only the removal is left.
    pub(super) fn may_burn(&self, cluster: &SimulatedCluster, datacenter: u32) -> bool {
        let members = self.members_in(datacenter);
        let is_lost = |node: &NodeId| self.histories[index_of(*node)].standing == Standing::Gone;
        if members.is_empty() || members.iter().all(is_lost) {
            return !members.is_empty();
        }
        let is_elsewhere = |node: &NodeId| self.datacenter_of(*node) != datacenter;
        let Some(record) = &self.record else { return false };
        let mut others = record.members.iter().map(|member| member.id).filter(is_elsewhere);
        // A cluster whose only members with data are lost has ended.
        others.any(|node| self.knows_own_seat(cluster, node))
            && !self.is_removing()
            && self.are_intact(cluster, |node| is_elsewhere(&node_id(node)))
    }

    /// Whether a node runs, and has a seat in the record that it follows.
    fn knows_own_seat(&self, cluster: &SimulatedCluster, node: NodeId) -> bool {
        let followed = cluster.machines[index_of(node)]
            .process
            .as_ref()
            .and_then(|it| it.first().core.record());
        followed.is_some_and(|record| record.owned_vnodes(node) > 0)
    }

    /// The level of a part of an operation, if datacenters count separately.
    fn level_of(&self, operation: &Operation, is_write: bool) -> Option<Level> {
        let levels = self.tables.levels(operation.table)?;
        Some(match operation.action {
            // Whatever their levels are, sloppy tables promise no more than this one.
            _ if self.tables.plan(operation.table).sloppy => Level::One,
            Action::SessionGet => Level::One,
            _ if is_write => levels.write,
            _ => levels.read,
        })
    }

    /// Tells the ledger where a part of a planned operation was coordinated.
    pub(super) fn note_coordinator(&mut self, id: OperationId, coordinator: Option<NodeId>) {
        if id.0 >= TABLES_FROM {
            return;
        }
        let (Some(datacenters), Some(node)) = (&self.schedule.datacenters, coordinator) else {
            return;
        };
        let datacenter = datacenters.of(index_of(node));
        let number = (id.0 >> 2) as u32;
        let operation = self.ledger.operation(number).clone();
        let Some(level) = self.level_of(&operation, id.0 & 3 == WRITE) else { return };
        self.ledger.note_place(number, Place { level, datacenter });
        let is_judged = self.is_judged(&operation, self.ledger.began_us(number));
        if is_judged && let Some(counts) = self.cuts.operations.get_mut(&datacenter) {
            counts.succeeded += 1;
        }
    }

    /// Counts an operation that begins.
    pub(super) fn note_submitted(
        &mut self,
        cluster: &SimulatedCluster,
        client: usize,
        operation: &Operation,
    ) {
        let Some(datacenters) = &self.schedule.datacenters else { return };
        let datacenter = datacenters.of_client(client);
        if self.is_judged(operation, cluster.time_us()) {
            self.cuts.operations.entry(datacenter).or_default().begun += 1;
        }
    }

    /// Whether an operation must succeed during the present cut: it needs nodes of one datacenter only.
    fn is_judged(&self, operation: &Operation, began_us: u64) -> bool {
        let is_local = |is_write| {
            let level = self.level_of(operation, is_write);
            matches!(level, Some(Level::LocalOne | Level::LocalQuorum))
        };
        let is_late = self.cuts.since_us.is_some_and(|since| began_us >= since + JUDGED_AFTER_US);
        is_late && is_local(false) && is_local(true)
    }

    pub(super) fn begin_cut(&mut self, cluster: &SimulatedCluster) {
        self.cuts = Cuts { since_us: Some(cluster.time_us()), operations: BTreeMap::new() };
    }

    /// Checks that clients in all datacenters could work.
    pub(super) fn end_cut(&mut self) {
        let cuts = std::mem::take(&mut self.cuts);
        if !self.schedule.datacenters.as_ref().is_some_and(|it| it.judges_cuts) {
            return;
        }
        for (datacenter, Counts { begun, succeeded }) in cuts.operations {
            if begun >= OPERATIONS_MIN {
                cuts::check(&mut self.checks.cuts, succeeded > 0, || {
                    format!("none of {begun} in {}", Datacenters::name(datacenter))
                });
            }
        }
    }
}
