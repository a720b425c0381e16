//! Invariant 8: every virtual node has N distinct owners (or all members, if there are fewer), on
//! distinct racks where possible (FAILURES row 11). Checked for every cluster record that a node
//! adopts.
//!
//! Once members have changed, owners may share racks for a while: a cancelled plan leaves some
//! moves undone. So the racks are checked again at the end, after a plan that balances the ring: for
//! the replicas of each table, in each datacenter. So is the spread of the voters over the datacenters.

use std::collections::BTreeSet;

use quoit_ring::layout::rows_after;
use quoit_ring::{ClusterRecord, Epoch, NodeId, Table};

use super::Verdict;
use crate::plan::Schedule;

#[derive(Default)]
pub(crate) struct Owners {
    pub(crate) verdict: Verdict,
    owners: usize,
    racks: usize,
    judged: BTreeSet<Epoch>,
}

impl Owners {
    pub(crate) fn new(schedule: &Schedule) -> Self {
        let owners = schedule.initial_members().min(3);
        let racks = owners.min(schedule.zones as usize);
        Self { owners, racks, ..Self::default() }
    }

    pub(crate) fn on_record(&mut self, record: &ClusterRecord) {
        if !self.judged.insert(record.epoch) {
            return;
        }
        self.verdict.expect(record.check().is_ok(), || format!("{:?}", record.check()));
        let shown = record.for_clients().check();
        self.verdict.expect(shown.is_ok(), || format!("clients refuse the record: {shown:?}"));
        if record.epoch > Epoch(1) || record.is_separate() {
            return self.check_rows_after_plan(record);
        }
        for owners in &record.owners {
            let distinct: BTreeSet<_> = owners.iter().collect();
            let racks = racks_of(record, owners);
            let holds = distinct.len() == self.owners && racks >= self.racks;
            self.verdict.expect(holds, || format!("owners {owners:?} on {racks} racks"));
        }
    }

    /// Checks the owners as they will be when all moves have ended.
    fn check_rows_after_plan(&mut self, record: &ClusterRecord) {
        let moves = record.layout.iter().flat_map(|layout| &layout.moves);
        for row in &rows_after(record, moves) {
            let distinct: BTreeSet<_> = row.iter().collect();
            // If datacenters count separately, a small one may be the only one that is left.
            // A plan may remove seats that no table uses.
            let used = record.tables.iter().map(Table::replicas_max).max().map_or(1, usize::from);
            let least = if record.is_separate() { 1 } else { used };
            let holds = distinct.len() == row.len() && row.len() >= least;
            self.verdict.expect(holds, || format!("owners {row:?} after the plan"));
        }
    }

    /// Checks the racks and the voters after a plan that balances the ring.
    pub(crate) fn on_balanced(&mut self, record: &ClusterRecord) {
        let everyone: Vec<NodeId> = record.members.iter().map(|member| member.id).collect();
        let datacenters = record.datacenters();
        for datacenter in &datacenters {
            let is_near = |node: &NodeId| record.datacenter(*node) == Some(datacenter);
            let racks = |nodes: &[NodeId]| {
                let members = nodes
                    .iter()
                    .filter(|node| is_near(node))
                    .filter_map(|node| record.member(*node));
                members.map(|member| &member.zone).collect::<BTreeSet<_>>().len()
            };
            // A member gets another seat of a row only by leaving the row first. That needs a member outside of it.
            let near = everyone.iter().filter(|node| is_near(node)).count();
            let uses_all = |table: &Table| usize::from(table.replicas_in(datacenter)) >= near;
            let possible = if record.tables.iter().any(uses_all) { 1 } else { racks(&everyone) };
            for (table, vnode) in record
                .tables
                .iter()
                .flat_map(|it| record.vnodes.all().map(move |vnode| (it, vnode)))
            {
                let replicas = record.primaries(vnode, table.placement());
                let replicas: Vec<NodeId> = replicas.filter(is_near).collect();
                self.verdict.expect(racks(&replicas) >= possible.min(replicas.len()), || {
                    format!(
                        "{replicas:?} of {} are on {} of {possible} racks",
                        table.name,
                        racks(&replicas)
                    )
                });
            }
            let voters = record.voters.iter().filter(|voter| is_near(voter)).count();
            self.verdict.expect(datacenters.len() < 3 || 2 * voters < record.voters.len(), || {
                format!("{datacenter} has a majority of the voters {:?}", record.voters)
            });
        }
    }
}

/// Number of racks of these members.
fn racks_of(record: &ClusterRecord, members: &[u16]) -> usize {
    let zones = members.iter().map(|at| &record.members[usize::from(*at)].zone);
    zones.collect::<BTreeSet<_>>().len()
}
