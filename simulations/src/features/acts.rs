//! Where and when each feature acts. Two features **have met** only if they acted on the same table, at overlapping times.

use std::ops::Range;

use quoit_ring::ConflictPolicy::{Latest, Register, Siblings};
use quoit_ring::Level;

use super::Feature;
use crate::plan::{Action, Command, PlannedTable, Schedule, Switch, Table, TableAction, Tracked};
use crate::workloads::indexes::INDEXES;

/// Size from which a value is stored out of line, in bytes.
const OUT_OF_LINE_BYTES: u32 = 65_536;
const ALWAYS: Range<u64> = 0..u64::MAX;
/// How long the cluster is at least busy with a fault or a command after its planned end, in milliseconds.
const AFTERMATH_MS: u64 = 2_000;

/// A feature is at work, at the times of the schedule.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Act {
    /// `None` for what happens to nodes, and so to all tables.
    pub(super) table: Option<PlannedTable>,
    pub(super) during_ms: Range<u64>,
}

impl Act {
    pub(super) fn meets(&self, other: &Self) -> bool {
        self.table.zip(other.table).is_none_or(|(one, other)| one == other)
            && self.during_ms.start.max(other.during_ms.start)
                < self.during_ms.end.min(other.during_ms.end)
    }
}

impl Feature {
    /// The acts of a feature that the schedule has.
    pub(super) fn acts(self, schedule: &Schedule) -> Vec<Act> {
        let mut acts = self.events(schedule);
        for table in schedule.all_tables() {
            let times = self.times_in(table, schedule).into_iter();
            acts.extend(times.map(|during_ms| Act { table: Some(table), during_ms }));
        }
        // What is left are the settings of the nodes, which hold throughout.
        if (acts.is_empty() && self.kinds_of_tables().is_none()) || self == Self::Shards {
            acts.push(Act { table: None, during_ms: ALWAYS });
        }
        acts
    }

    /// The planned faults, commands and changes that belong to this feature.
    pub(super) fn events(self, schedule: &Schedule) -> Vec<Act> {
        let after =
            |table, at_ms, for_ms| Act { table, during_ms: at_ms..at_ms + for_ms + AFTERMATH_MS };
        let faults = schedule.faults.iter().filter(|it| Self::of_fault(&it.fault) == Some(self));
        let mut acts = Vec::from_iter(faults.map(|it| after(None, it.at_ms, it.fault.for_ms())));
        for it in schedule
            .membership
            .commands
            .iter()
            .filter(|it| Self::of_command(it.command) == Some(self))
        {
            let table =
                if let Command::Rescale { table, .. } = it.command { Some(table) } else { None };
            acts.push(after(table, it.at_ms, 0));
        }
        for it in &schedule.changes {
            if matches!(
                (self, it.action),
                (Self::DroppedTables, TableAction::Drop)
                    | (Self::AlteredTables, TableAction::Alter(_))
            ) {
                acts.push(after(Some(PlannedTable::Table(it.table)), it.at_ms, 0));
            }
        }
        let split = schedule.extras.shards.and_then(|it| it.split).filter(|_| self == Self::Splits);
        acts.extend(split.map(|(at_ms, _)| after(None, at_ms, 0)));
        acts
    }

    /// When this feature is at work in a table.
    fn times_in(self, table: PlannedTable, schedule: &Schedule) -> Vec<Range<u64>> {
        let between = |on, off| times_on(table, [on, off], schedule);
        match self {
            Self::Feeds => between(Switch::EnableFeed, Switch::DisableFeed),
            Self::Indexes => (0..INDEXES.len() as u32)
                .flat_map(|it| between(Switch::CreateIndex(it), Switch::DropIndex(it)))
                .collect(),
            _ => {
                let first =
                    schedule.changes.iter().find(|it| PlannedTable::Table(it.table) == table);
                let creation = first.filter(|it| it.action == TableAction::Create);
                let from_ms = creation.map_or(0, |it| it.at_ms);
                Vec::from_iter(self.holds_in(table, schedule).then_some(from_ms..u64::MAX))
            }
        }
    }

    /// Whether a table has this property, or gets these operations.
    pub(super) fn holds_in(self, table: PlannedTable, schedule: &Schedule) -> bool {
        let extras = &schedule.extras;
        let position = if let PlannedTable::Table(at) = table { Some(at as usize) } else { None };
        let has =
            |is_it: fn(&Table) -> bool| position.is_some_and(|at| is_it(&schedule.tables[at]));
        let gets = |is_it: fn(Action) -> bool| {
            schedule
                .operations
                .iter()
                .any(|it| Some(it.table as usize) == position && is_it(it.action))
        };
        let (replication, has_numbers) = replicas_of(table, schedule).unwrap_or_default();
        match self {
            Self::Latest => has(|it| it.policy == Latest),
            Self::Siblings => has(|it| it.policy == Siblings),
            Self::Register => position.is_none() || has(|it| it.policy == Register),
            Self::OneReplica => replication == 1,
            Self::TwoReplicas => replication == 2,
            Self::ManyReplicas => replication > 3,
            Self::OwnNumbers => has_numbers,
            Self::OtherLevels => position.is_some_and(|at| has_other_levels(schedule, at)),
            Self::Sloppy => has(|it| it.sloppy),
            Self::Expiry => table == PlannedTable::Items || has(|it| it.ttl_ms.is_some()),
            Self::LateTables => position.is_some_and(|at| schedule.is_late(at)),
            Self::Scans => position.is_none() || gets(|it| it == Action::Scan),
            Self::Sessions => gets(|it| it == Action::SessionGet),
            Self::LargeValues => {
                table == PlannedTable::Items
                    || gets(|it| {
                        matches!(
                            it,
                            Action::PutLarge(OUT_OF_LINE_BYTES..)
                                | Action::ReplaceLarge(OUT_OF_LINE_BYTES..)
                        )
                    })
            }
            Self::ExpiringCounters => gets(|it| it == Action::AddOne),
            Self::Items => table == PlannedTable::Items,
            Self::Objects => table == PlannedTable::Bucket,
            Self::Volumes => table == PlannedTable::Volumes,
            Self::Quotas => extras.limited.contains(&table),
            Self::Transactions => extras
                .transactions
                .iter()
                .flat_map(|it| &it.calls)
                .flat_map(|it| &it.steps)
                .any(|it| is_same(it.table, table)),
            _ => false,
        }
    }

    /// The kinds of tables on which the simulator lets a feature act; `None` if it acts on nodes.
    fn kinds_of_tables(self) -> Option<&'static str> {
        Some(match self {
            Self::Latest => "latest",
            Self::Siblings => "siblings",
            Self::Register => "register items bucket volumes",
            Self::OtherLevels | Self::Sloppy | Self::Sessions => "latest siblings",
            Self::LateTables | Self::DroppedTables | Self::AlteredTables => {
                "latest siblings register"
            }
            Self::Expiry | Self::LargeValues | Self::Feeds => "latest siblings register items",
            Self::ExpiringCounters => "register",
            Self::Transactions => "register items",
            Self::Items | Self::Indexes => "items",
            Self::Objects => "bucket",
            Self::Volumes => "volumes",
            Self::OneReplica
            | Self::TwoReplicas
            | Self::ManyReplicas
            | Self::OwnNumbers
            | Self::Scans
            | Self::Rescaling
            | Self::Quotas => "latest siblings register items bucket volumes",
            _ => return None,
        })
    }

    /// Whether one table can have both features.
    pub(super) fn can_meet(self, other: Self) -> bool {
        use Feature::*;
        // The last phases of a run have tables of their own and no other fault. So they meet only the settings of the nodes.
        let is_setting = |it| matches!(it, Periodic | Racks | Shards | TimedSteps);
        if [self, other].iter().any(|it| matches!(it, SlowNodes | Overload)) {
            return is_setting(self) || is_setting(other);
        }
        let exclusive = [OneReplica, TwoReplicas, ManyReplicas];
        let kinds = self.kinds_of_tables().zip(other.kinds_of_tables());
        kinds.is_none_or(|(one, other)| one.split(' ').any(|kind| other.contains(kind)))
            && !(exclusive.contains(&self) && exclusive.contains(&other))
    }
}

fn has_other_levels(schedule: &Schedule, position: usize) -> bool {
    let Some(datacenters) = &schedule.datacenters else {
        let table = &schedule.tables[position];
        return [table.read, table.write] != [table.replication / 2 + 1; 2];
    };
    let is_majority =
        |level| matches!(level, Level::LocalQuorum | Level::Quorum | Level::EachQuorum);
    datacenters
        .levels
        .get(position)
        .is_some_and(|it| !is_majority(it.read) || !is_majority(it.write))
}

/// N, and whether the table has a number for each datacenter.
fn replicas_of(table: PlannedTable, schedule: &Schedule) -> Option<(u8, bool)> {
    let extras = &schedule.extras;
    match table {
        PlannedTable::Table(at) => {
            let numbers = schedule.datacenters.as_ref().and_then(|it| it.numbers.get(at as usize));
            Some((
                schedule.tables[at as usize].replication,
                numbers.is_some_and(|it| !it.is_empty()),
            ))
        }
        PlannedTable::Items => {
            extras.items.as_ref().map(|it| (it.replication, !it.numbers.is_empty()))
        }
        PlannedTable::Bucket => {
            extras.objects.as_ref().map(|it| (it.replication, !it.numbers.is_empty()))
        }
        PlannedTable::Volumes => {
            extras.volumes.as_ref().map(|it| (it.replicas.0, !it.replicas.1.is_empty()))
        }
    }
}

/// When a feed or an index is on.
fn times_on(table: PlannedTable, [on, off]: [Switch; 2], schedule: &Schedule) -> Vec<Range<u64>> {
    let Some(plan) = &schedule.extras.tracking else { return Vec::new() };
    let initial = plan.initial.iter().map(|(table, switch)| (0, *table, *switch));
    let all = initial.chain(plan.changes.iter().map(|it| (it.at_ms, it.table, it.switch)));
    let times_of = |wanted| {
        all.clone().filter(move |it| is_same(it.1, table) && it.2 == wanted).map(|it| it.0)
    };
    times_of(on)
        .map(|from| from..times_of(off).find(|until| *until >= from).unwrap_or(u64::MAX))
        .collect()
}

fn is_same(tracked: Tracked, table: PlannedTable) -> bool {
    match tracked {
        Tracked::Table(at) => table == PlannedTable::Table(at),
        Tracked::Items => table == PlannedTable::Items,
    }
}
