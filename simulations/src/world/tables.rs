//! The tables of a run. Clients may alter, drop and create them while others use them. A table that
//! is created again is a new table. It gets a new number, under which the ledger keeps the history
//! of its keys.

use std::collections::{BTreeMap, BTreeSet};

use quoit_client::{NewKind, NewTable};
use quoit_protocol::{ChangeTables, TableChange};
use quoit_ring::{
    ClusterRecord, ConflictPolicy, Level, NodeId, Placement, TableAlteration, TableId, TableOptions,
};
use quoit_session::{Answer, OperationError, Request};
use quoit_simulated_cluster::{SimulatedCluster, node_id};

use super::World;
use super::programs::names;
use super::requests::{CHANGES_FROM, PATIENCE_US, RECORDS_FROM};
use super::{objects, recovery, tenant, volumes};
use crate::features::Feature;
use crate::invariants::settling;
use crate::plan::{Datacenters, Levels, PlannedTable, Table, TableAction, Tracked};
use crate::workloads::items;

/// A table that the cluster has created.
struct Made {
    plan: Table,
    id: TableId,
    /// `replication` in the record: N, or the name of a placement with a number for each datacenter.
    placement: Placement,
    /// The levels, if the run has datacenters. They take the place of the numbers in the plan.
    levels: Option<Levels>,
    /// Whether the table's N may change. Then it asks majorities, and not the numbers in the plan.
    is_rescaled: bool,
}

/// The tables that exist or existed.
#[derive(Default)]
pub(super) struct Tables {
    /// The tables by their numbers.
    made: Vec<Made>,
    /// The number of the table that clients use now, by its position in the schedule.
    current: BTreeMap<u32, u32>,
    /// Tables that a node was asked to drop. Their keys are no longer judged, because the drop may
    /// happen at any time.
    dropped: BTreeSet<TableId>,
    /// The owner of each hidden table that has ever existed, and whether the newest record still has the hidden table.
    hidden: BTreeMap<TableId, (TableId, bool)>,
    /// The hidden tables with the chunks or fragments of a bucket, the latter with their seats. All others are `register` tables.
    of_chunks: BTreeMap<TableId, Option<u8>>,
}

impl Tables {
    pub(super) fn len(&self) -> usize {
        self.made.len()
    }

    /// The id of a table.
    pub(super) fn get(&self, number: u32) -> Option<TableId> {
        self.made.get(number as usize).map(|made| made.id)
    }

    /// The number of a table.
    pub(super) fn number_of(&self, id: TableId) -> Option<u32> {
        (0..).zip(&self.made).find(|(_, made)| made.id == id).map(|(number, _)| number)
    }

    /// The planned options of a table.
    pub(super) fn plan(&self, number: u32) -> &Table {
        &self.made[number as usize].plan
    }

    /// What the record and the stores call the replicas of a table.
    pub(super) fn placement(&self, number: u32) -> Placement {
        self.made[number as usize].placement
    }

    /// Follows the placements in the newest record, which change with a table's N, and its hidden tables.
    pub(super) fn follow_placements(&mut self, record: &ClusterRecord) {
        for made in &mut self.made {
            made.placement =
                record.table_by_id(made.id).map_or(made.placement, |it| it.placement());
        }
        self.hidden.values_mut().for_each(|(_, exists)| *exists = false);
        self.hidden.extend(
            record.tables.iter().filter_map(|it| Some((it.id, (it.kind().owner()?, true)))),
        );
        let of_chunks = record
            .tables
            .iter()
            .filter(|it| it.is_hidden() && it.options.policy == ConflictPolicy::Latest);
        self.of_chunks.extend(of_chunks.map(|it| (it.id, it.kind().seat())));
    }

    /// Whether the N of a table may change.
    pub(super) fn is_rescaled(&self, number: u32) -> bool {
        self.made[number as usize].is_rescaled
    }

    /// The label of a table's keys; `None` if they may have several, because the table was dropped while its N changed.
    pub(super) fn label_of(&self, id: TableId) -> Option<Placement> {
        if let Some(seat) = self.seat_of(id) {
            return Some(Placement::of_seat(seat));
        }
        let (id, exists) = self.hidden.get(&id).copied().unwrap_or((id, true));
        let made = &self.made[self.number_of(id)? as usize];
        Some(made.placement)
            .filter(|_| !made.is_rescaled || (exists && !self.dropped.contains(&id)))
    }

    /// The seat, if a table holds fragments.
    pub(super) fn seat_of(&self, id: TableId) -> Option<u8> {
        *self.of_chunks.get(&id)?
    }

    /// The policy of a table, also of a hidden one, unless its drop was requested.
    pub(super) fn policy_of(&self, id: TableId) -> Option<ConflictPolicy> {
        match self.hidden.get(&id) {
            Some((owner, exists)) => self.plan_of(*owner).filter(|_| *exists).map(|_| {
                if self.of_chunks.contains_key(&id) {
                    ConflictPolicy::Latest
                } else {
                    ConflictPolicy::Register
                }
            }),
            None => self.plan_of(id).map(|plan| plan.policy),
        }
    }

    /// The levels of a table, if the run has datacenters.
    pub(super) fn levels(&self, number: u32) -> Option<Levels> {
        self.made[number as usize].levels
    }

    /// The planned options of a table, unless its drop was requested.
    pub(super) fn plan_of(&self, id: TableId) -> Option<&Table> {
        self.number_of(id).filter(|_| !self.dropped.contains(&id)).map(|number| self.plan(number))
    }

    /// The number of the table that clients use now, by its position in the schedule.
    pub(super) fn current(&self, position: u32) -> Option<u32> {
        self.current.get(&position).copied()
    }

    /// The numbers of the tables that clients use now, and whose drop nobody has requested.
    pub(super) fn in_use(&self) -> impl Iterator<Item = u32> {
        self.current.values().copied().filter(|number| !self.is_dropped(*number))
    }

    pub(super) fn is_dropped(&self, number: u32) -> bool {
        self.get(number).is_some_and(|id| self.dropped.contains(&id))
    }

    pub(super) fn ids(&self) -> Vec<TableId> {
        self.made.iter().map(|made| made.id).collect()
    }
}

/// The name of a table, by its position in the schedule.
pub(super) fn name(position: usize) -> String {
    format!("t{position}")
}

/// The options of a `register` table.
pub(super) fn register(replication: u8) -> TableOptions {
    TableOptions { replication, policy: ConflictPolicy::Register, ..TableOptions::default() }
}

impl World {
    /// The change that creates a table.
    pub(super) fn creation(&self, position: usize) -> TableChange {
        let (table, datacenters) =
            (&self.schedule.tables[position], self.schedule.datacenters.as_ref());
        let is_rescaled = self.schedule.membership.rescales(PlannedTable::Table(position as u32));
        let level = |exactly| match table.policy {
            _ if is_rescaled => Level::Quorum,
            ConflictPolicy::Latest | ConflictPolicy::Siblings => Level::Exactly(exactly),
            ConflictPolicy::Register => Level::Quorum,
        };
        let levels = datacenters.and_then(|it| it.levels.get(position));
        let options = TableOptions {
            replication: table.replication,
            read_level: levels.map_or_else(|| level(table.read), |it| it.read),
            write_level: levels.map_or_else(|| level(table.write), |it| it.write),
            policy: table.policy,
            ttl_ms: table.ttl_ms,
            sloppy: table.sloppy,
        };
        let tracking = self.initial_tracking(Tracked::Table(position as u32));
        let table = NewTable::new(&name(position), NewKind::Plain, options).tracked(tracking);
        let numbers =
            datacenters.and_then(|it| it.numbers.get(position)).map_or(&[][..], Vec::as_slice);
        self.creation_of(table, numbers)
    }

    /// Asks two members for all tables that exist from the start, in opposite orders.
    pub(super) fn request_tables_at_once(&mut self, cluster: &mut SimulatedCluster) {
        let mut positions = Vec::from_iter(0..self.schedule.tables.len());
        positions.retain(|at| !self.schedule.is_late(*at));
        for turn in 0..2 {
            for at in &positions {
                let change = ChangeTables::new(self.creation(*at));
                let request = Request::to(Some(self.member_in_turn(turn)), change);
                let id = RECORDS_FROM + cluster.new_id();
                self.ask(cluster, 0, id, request, None, PATIENCE_US);
            }
            positions.reverse();
        }
        self.wait_for_clients(cluster, 2 * PATIENCE_US);
    }

    fn member_in_turn(&self, turn: u64) -> NodeId {
        let members = &self.newest_record().members;
        members[(turn % members.len() as u64) as usize].id
    }

    pub(super) fn creation_of(&self, table: NewTable, numbers: &[u8]) -> TableChange {
        self.placed(table, numbers).into_change(self.newest_record().epoch)
    }

    /// Gives a table its planned numbers of replicas. A request must name exactly the datacenters that the cluster has at this moment.
    pub(super) fn placed(&self, table: NewTable, numbers: &[u8]) -> NewTable {
        let present = self.newest_record().datacenters();
        let named = (0..).map(Datacenters::name).zip(numbers.iter().copied());
        table.in_datacenters(Vec::from_iter(named.filter(|it| present.contains(&&*it.0))))
    }

    /// Gives numbers to the new tables of the newest record, whether a client has heard of them or not.
    /// A table may also be gone without a drop, if only lost voters knew it.
    pub(super) fn note_new_tables(&mut self, cluster: &mut SimulatedCluster) {
        let is_gone = |id: &TableId| {
            self.record.as_ref().is_some_and(|record| record.table_by_id(*id).is_none())
        };
        self.tables.dropped.extend(self.tables.made.iter().map(|made| made.id).filter(is_gone));
        for position in 0..self.schedule.tables.len() {
            let table = self.record.as_ref().and_then(|record| record.table(&name(position)));
            let Some(table) = table.filter(|table| self.tables.number_of(table.id).is_none())
            else {
                continue;
            };
            let plan = self.schedule.tables[position].clone();
            let features = [
                (Feature::OwnNumbers, !table.datacenters.is_empty()),
                (Feature::ManyReplicas, plan.replication > 3),
                (Feature::LateTables, self.begun_us > 0),
            ];
            self.tally.features.extend(features.iter().filter(|it| it.1).map(|it| it.0));
            let levels =
                self.schedule.datacenters.as_ref().and_then(|it| it.levels.get(position).copied());
            self.note_table(cluster, &name(position), plan, levels);
        }
        self.items.table = self.note_further_table(cluster, items::TABLE).or(self.items.table);
        self.volumes.table =
            self.note_further_table(cluster, volumes::TABLE).or(self.volumes.table);
        self.tenant.table = self.note_further_table(cluster, tenant::TABLE).or(self.tenant.table);
        let of_programs = self.newest_record().visible_tables();
        let of_programs =
            of_programs.filter(|it| it.restore.is_some() || it.name.starts_with(names::TABLE));
        let of_programs = Vec::from_iter(of_programs.map(|it| it.name.clone()));
        for name in self.program_tables().into_iter().map(|it| it.name).chain(of_programs) {
            let number = self.note_further_table(cluster, &name);
            self.programs.numbers.extend(number);
            self.programs.tables.extend(number.map(|number| (name, number)));
        }
        for (at, name) in objects::NAMES.into_iter().enumerate() {
            self.objects.tables[at] =
                self.note_further_table(cluster, name).or(self.objects.tables[at]);
        }
    }

    /// Notes a `register` table beside the planned ones, if it is new. Returns its number.
    fn note_further_table(&mut self, cluster: &mut SimulatedCluster, name: &str) -> Option<u32> {
        let table =
            self.newest_record().table(name).filter(|it| self.tables.number_of(it.id).is_none())?;
        let plan = Table::majorities(ConflictPolicy::Register, table.replicas_max());
        let quorum = Levels { read: Level::Quorum, write: Level::Quorum };
        let levels = self.schedule.datacenters.as_ref().map(|_| quorum);
        Some(self.note_table(cluster, name, plan, levels))
    }

    fn note_table(
        &mut self,
        cluster: &mut SimulatedCluster,
        name: &str,
        plan: Table,
        levels: Option<Levels>,
    ) -> u32 {
        let table = self.newest_record().table(name).expect("the caller has found it");
        let planned = self.schedule.all_tables().into_iter().find(|it| it.name() == name);
        let is_rescaled = planned.is_some_and(|it| self.schedule.membership.rescales(it));
        let made = Made { plan, id: table.id, placement: table.placement(), levels, is_rescaled };
        let number = self.tables.len() as u32;
        self.ledger.on_table(made.plan.clone());
        self.tables.made.push(made);
        self.expose_to_earlier_losses(cluster, number);
        number
    }

    /// Lets the clients use a table, after it was created or found. Returns whether it is new to them.
    pub(super) fn on_made(&mut self, position: usize, record: &ClusterRecord) -> bool {
        let number =
            record.table(&name(position)).and_then(|table| self.tables.number_of(table.id));
        number.is_some_and(|number| {
            self.tables.current.insert(position as u32, number) != Some(number)
        })
    }

    /// Lowers the levels of a table to one replica, as an operator must before its other replicas can be given up.
    pub(super) fn lower_levels(
        &mut self,
        cluster: &mut SimulatedCluster,
        id: TableId,
        name: String,
    ) {
        let number =
            self.tables.number_of(id).expect("the tables of the newest record have numbers");
        self.tables.made[number as usize].levels =
            Some(Levels { read: Level::One, write: Level::One });
        let one = Some(Level::One);
        let alteration = TableAlteration { read_level: one, write_level: one, ttl: None };
        let request = Request::new(ChangeTables::new(TableChange::Alter { name, alteration }));
        let id = RECORDS_FROM + cluster.new_id();
        self.ask(cluster, 0, id, request, None, PATIENCE_US);
    }

    /// Sends a planned change of a table.
    pub(super) fn change_table(&mut self, cluster: &mut SimulatedCluster, at: usize) {
        let change = self.schedule.changes[at].clone();
        let position = change.table as usize;
        if position >= self.schedule.tables.len() {
            return;
        }
        let asked = match change.action {
            TableAction::Create => self.creation(position),
            TableAction::Drop => TableChange::Drop { name: name(position) },
            TableAction::Alter(alteration) => {
                TableChange::Alter { name: name(position), alteration }
            }
        };
        // The client that creates a table must adopt the record, which it does only if it chooses the node.
        let shares_node =
            self.schedule.extras.has_simultaneous_changes && change.action != TableAction::Create;
        let node = shares_node.then(|| self.member_in_turn(change.at_ms));
        let request = Request::to(node, ChangeTables::new(asked));
        let client = change.client as usize % cluster.client_count();
        self.ask(cluster, client, CHANGES_FROM + at as u64, request, None, PATIENCE_US);
    }

    pub(super) fn on_changed(
        &mut self,
        cluster: &mut SimulatedCluster,
        at: usize,
        outcome: &Result<Answer, OperationError>,
    ) {
        let change = &self.schedule.changes[at];
        if let (TableAction::Create, Ok(Answer::Record(record))) = (change.action, outcome)
            && self.on_made(change.table as usize, record)
        {
            self.refresh_clients(cluster);
        }
    }

    /// Records a request to drop, replace or rename a table. A name means the table that the node knows by it.
    pub(super) fn note_change(
        &mut self,
        cluster: &SimulatedCluster,
        node: usize,
        change: &TableChange,
    ) {
        let Some(process) = &cluster.machines[node].process else { return };
        let record = process.first().core.decided_record();
        let doomed = match change {
            TableChange::Drop { name } | TableChange::Truncate { name, .. } => {
                Vec::from_iter(record.and_then(|it| it.table(name)).map(|table| table.id))
            }
            TableChange::Purge { table, .. } => vec![*table],
            TableChange::Rename { renamings, .. } => {
                renamings.iter().for_each(|it| self.checks.tables.on_renaming(it));
                renamings.iter().filter_map(|it| it.replaces).collect()
            }
            _ => Vec::new(),
        };
        for id in doomed {
            self.checks.tables.on_drop(id);
            self.tables.dropped.insert(id);
        }
    }

    /// Records that a node begins to save a decided cluster record.
    pub(super) fn note_adopting(&mut self, record: &ClusterRecord) {
        // The record of a recovery is not decided: it counts only once a node follows it.
        let is_decided =
            recovery::count(record) <= self.record.as_deref().map_or(0, recovery::count);
        if is_decided && self.saved_record.as_ref().is_none_or(|saved| record.epoch > saved.epoch) {
            self.saved_record = Some(record.clone());
        }
    }

    /// Checks that all floors have reached the end of the last bucket, in runs with a limit for
    /// that.
    pub(crate) fn check_floors_advance(&mut self, cluster: &SimulatedCluster) {
        let Some(within_ms) = self.schedule.bounds.settles_within_ms else { return };
        let Some(record) = &self.record else { return };
        let least = super::layout::last_bucket_end(
            cluster.time_us() / 1_000,
            self.schedule.bucket_ends_ms,
            within_ms,
        );
        let Some(least) = least else { return };
        for (node, machine) in cluster.machines.iter().enumerate() {
            let Some(process) = &machine.process else { continue };
            let own = node_id(node);
            for vnode in record.vnodes.all().filter(|vnode| record.is_primary(own, *vnode, 3)) {
                let floor = process.of_vnode(vnode).worker.reader.floor(vnode);
                settling::check(&mut self.checks.settling, (node, vnode), floor, least);
            }
        }
    }
}
