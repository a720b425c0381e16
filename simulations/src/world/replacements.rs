//! What the operator does after the faults about members that are lost for good: recovers the cluster, adds machines,
//! lowers levels, and removes the members.
//!
//! The operator does only what the manual requires. So a plan that the cluster refuses without need never ends, and
//! the run fails.

use quoit_ring::layout::{Layout, Staged};
use quoit_ring::{ClusterRecord, Level, NodeId, Table};
use quoit_simulated_cluster::{SimulatedCluster, index_of, node_id};

use super::World;
use super::history::Standing;
use crate::plan::{Command, Datacenters};

impl World {
    /// The command that is needed to end all changes; `None` if the nodes can do that alone.
    pub(super) fn command_left(&mut self, cluster: &mut SimulatedCluster) -> Option<Command> {
        if self.needs_recovery(cluster) {
            return Some(Command::Recover);
        }
        let record = self.record.clone()?;
        let layout = record.layout.clone().unwrap_or_default();
        let is_gone = |node: NodeId| self.histories[index_of(node)].standing == Standing::Gone;
        let is_removed =
            |node: NodeId| layout.is_dead(node) || layout.staged.contains(&Staged::Remove(node));
        let members = || record.members.iter().map(|member| member.id);
        // A member that was to leave may be lost before it has left. It has to be removed too: only a member that runs
        // can leave by itself.
        let lost = members().find(|node| is_gone(*node) && !is_removed(*node));
        let is_whole_datacenter = lost.is_some_and(|lost| {
            let neighbours = self.members_in(self.datacenter_of(lost));
            record.is_separate()
                && neighbours.contains(&lost)
                && neighbours.into_iter().all(is_gone)
        });
        if members().any(|node| is_gone(node) || layout.is_dead(node)) {
            if let Some(datacenter) = self.datacenter_in_need(None) {
                return Some(Command::Join {
                    node: self.spare_machine(cluster, datacenter, &layout),
                    capacity: 1,
                });
            }
            // A table whose N changes ends with one of two sets of numbers.
            let later = layout.applied_rescalings().flat_map(|it| {
                let table = record.table_by_id(it.table);
                [&it.from, &it.to].map(|numbers| Some(table?.with_replicas(numbers)))
            });
            let mut tables = record.visible_tables().cloned().chain(later.flatten());
            if let Some(table) = tables.find(|table| self.needs_lost_replicas(&record, table)) {
                self.lower_levels(cluster, table.id, table.name.clone());
                return None;
            }
        }
        match lost {
            Some(lost) if is_whole_datacenter => {
                Some(Command::BurnDatacenter { datacenter: self.datacenter_of(lost) })
            }
            Some(lost) => Some(Command::Remove { node: index_of(lost) as u32 }),
            None => {
                let owns = |node: &NodeId| record.owned_vnodes(*node) > 0;
                let is_stuck =
                    layout.moves.is_empty() && layout.leaving.iter().chain(&layout.dead).any(owns);
                let is_left_staged =
                    !layout.staged_replicas().is_empty() && layout.are_members_settled();
                (is_stuck || !layout.staged.is_empty())
                    .then_some(Command::Apply)
                    .or(is_left_staged.then_some(Command::Cancel))
            }
        }
    }

    /// Stops the removed nodes that cannot hear of their removal, because all members that they know are gone.
    pub(super) fn stop_stranded_nodes(&mut self, cluster: &mut SimulatedCluster) {
        for at in 0..self.histories.len() {
            let record =
                cluster.machines[at].process.as_ref().and_then(|it| it.first().core.record());
            let is_gone = |node| self.histories[index_of(node)].standing == Standing::Gone;
            let is_stranded = record.is_some_and(|record| {
                record.members.iter().all(|it| it.id == node_id(at) || is_gone(it.id))
            });
            if is_stranded && !self.is_member(at) {
                self.lose(cluster, at);
            }
        }
    }

    /// A datacenter that needs one more member, so that the tables have enough without the members that are lost or are
    /// to leave, and without the machine `going`.
    pub(super) fn datacenter_in_need(&self, going: Option<usize>) -> Option<u32> {
        let record = self.record.as_ref()?;
        let staying = self.staying_datacenters(record, going);
        if staying.is_empty() {
            return Some(0);
        }
        staying.iter().copied().find(|datacenter| {
            let name = Datacenters::name(*datacenter);
            let wanted = record
                .tables
                .iter()
                .map(|table| table.replicas_in(&name))
                .chain(
                    record
                        .layout
                        .iter()
                        .flat_map(Layout::applied_rescalings)
                        .map(|it| it.target().most),
                )
                .max()
                .map_or(1, usize::from);
            let is_near = |member: &&u16| {
                self.datacenter_of(record.members[usize::from(**member)].id) == *datacenter
            };
            let seats = record
                .owners
                .iter()
                .map(|row| row.iter().filter(is_near).count())
                .max()
                .unwrap_or(0);
            // A datacenter keeps the seats that tables use. It may have fewer than N, if the whole cluster has N members.
            let members = staying.iter().filter(|other| *other == datacenter).count();
            members < wanted.min(seats) || staying.len() < wanted
        })
    }

    /// The datacenter of each member that is to stay, and of each machine whose join is staged.
    fn staying_datacenters(&self, record: &ClusterRecord, going: Option<usize>) -> Vec<u32> {
        let layout = record.layout.clone().unwrap_or_default();
        let stays = |at: &usize| {
            let node = node_id(*at);
            let is_meant_to = match layout.staged.iter().find(|staged| staged.node() == node) {
                Some(Staged::Join(_)) => true,
                Some(Staged::Leave(_) | Staged::Remove(_)) => false,
                Some(Staged::Set { .. }) | None => {
                    record.member(node).is_some() && !layout.is_leaving(node)
                }
            };
            is_meant_to && going != Some(*at) && self.histories[*at].standing != Standing::Gone
        };
        (0..self.histories.len()).filter(stays).map(|at| self.datacenter_of(node_id(at))).collect()
    }

    /// Whether a table has a level that is a number, and greater than its N in each datacenter that stays, or than the number
    /// of replicas that stay.
    fn needs_lost_replicas(&self, record: &ClusterRecord, table: &Table) -> bool {
        let mut staying = self.staying_datacenters(record, None);
        staying.sort_unstable();
        let (mut most, mut replicas) = (1, 0);
        for members in staying.chunk_by(u32::eq) {
            let wanted = table.replicas_in(&Datacenters::name(members[0]));
            most = most.max(wanted);
            replicas += wanted.min(members.len() as u8);
        }
        let is_too_high = |level: Level| level.required(most.min(replicas.max(1))).is_err();
        is_too_high(table.options.read_level) || is_too_high(table.options.write_level)
    }

    /// A machine in a datacenter that is outside of the cluster, and whose join is not staged. Adds one if there is none.
    fn spare_machine(
        &mut self,
        cluster: &mut SimulatedCluster,
        datacenter: u32,
        layout: &Layout,
    ) -> u32 {
        let is_spare = |at: &usize| {
            let node = node_id(*at);
            self.histories[*at].standing == Standing::Outside
                && self.datacenter_of(node) == datacenter
                && layout.staged.iter().all(|staged| staged.node() != node)
        };
        let count = self.histories.len();
        let spare = (0..count).find(is_spare).unwrap_or(count);
        if spare == count {
            self.add_machine(cluster, datacenter);
        }
        spare as u32
    }
}
