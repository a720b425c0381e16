//! Computes a plan: which virtual nodes would move, and what that means for each member.
//!
//! The sizes are estimates: the keys and values of a member, divided by the number of its virtual nodes (`disks`).

mod racks;

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::members::plan_name;
use quoit_ring::layout::{Change, Plan, Rejected, Staged, after_moves, apply, plan, rows_after};
use quoit_ring::{ClusterRecord, Member, NodeId, Table};
use serde_json::{Value, json};

pub use self::racks::RackChanges;
use super::changes::{staged_in, staged_json, staged_text};
use super::datacenters::DatacenterChanges;
use super::disks::{CopyRates, Disks};
use crate::command;
use crate::durability::{Durability, RiskChanges};
use crate::interruption_text;
use crate::shortage::tables_at_risk;
use crate::status::tables_text;
use crate::text::{bytes_text, count_of, list_text, names_text, uptime_text};

/// A plan that was computed, and not started yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    /// Four digits by which `quoit apply` recognises the plan.
    pub name: String,
    /// The staged changes and their moves, as they are sent to a node.
    pub plan: Plan,
    /// The present cluster record.
    record: ClusterRecord,
    /// The cluster record right after the start of the plan. Its moves are those that copy data: seats that no table
    /// uses change at once.
    pub started: ClusterRecord,
}

/// How a plan changes one member.
pub struct PlanRow<'a> {
    /// The member, with the zone and capacity that the plan gives it.
    pub member: &'a Member,
    /// Number of virtual nodes that the member owns before the plan.
    pub vnodes_before: usize,
    /// Number of virtual nodes that the member owns once all moves have finished.
    pub vnodes_after: usize,
    /// Number of virtual nodes whose data the member copies.
    pub moves: u64,
    /// Estimated size of this data; `None` if no member has reported its size.
    pub to_copy: Option<u64>,
    /// Free disk space; `None` if the member has not reported it.
    pub free_bytes: Option<u64>,
}

impl PlanRow<'_> {
    /// The free space that the member needs: during compactions, the files take up to 1.9 times the data.
    fn needed_bytes(&self) -> Option<u64> {
        self.to_copy.map(|bytes| bytes.saturating_add(bytes - bytes / 10))
    }

    /// Whether the member has too little free space; `None` if the data or the free space is unknown.
    fn lacks_space(&self) -> Option<bool> {
        Some(self.needed_bytes()? > self.free_bytes?)
    }
}

impl Proposal {
    /// Computes the plan for the staged changes of a record.
    pub fn of(record: &ClusterRecord) -> Result<Self, Rejected> {
        let plan = plan(record, staged_in(record))?;
        let started = apply(record, &Change::Apply(plan.clone()))?;
        let name = plan_name(record, &plan);
        Ok(Self { name, plan, record: record.clone(), started })
    }

    /// Number of moves that copy data, and of virtual nodes from which a datacenter is removed.
    pub fn moves(&self) -> usize {
        self.started.layout.as_ref().map_or(0, |layout| layout.moves.len())
    }

    /// Whether this plan runs already, so that there is nothing to start.
    fn is_running(&self) -> bool {
        let moves = |record: &ClusterRecord| {
            let moves = record.running_moves().map(|it| it.planned());
            moves.chain(record.closings().map(|it| it.planned())).collect::<Vec<_>>()
        };
        self.plan.staged.is_empty() && moves(&self.record) == moves(&self.started)
    }

    /// Describes the plan: `plan 7c41: n4 joins, n2 leaves`.
    pub fn title(&self) -> String {
        let is_running = self.record.layout.as_ref().is_some_and(|layout| !layout.moves.is_empty());
        let what = match (staged_text(&self.plan.staged), staged_text(&self.unplanned())) {
            (staged, _) if !staged.is_empty() => staged,
            (_, unplanned) if !unplanned.is_empty() => unplanned,
            _ if is_running => "the running plan continues".to_owned(),
            _ => "the ring is balanced".to_owned(),
        };
        format!("plan {}: {what}", self.name)
    }

    /// The members that are to go, but would keep seats without this plan. `quoit recover` leaves such members.
    fn unplanned(&self) -> Vec<Staged> {
        let Some(layout) = &self.record.layout else { return Vec::new() };
        let after = after_moves(&self.record);
        let leaving = layout.leaving.iter().copied().map(Staged::Leave);
        let going = leaving.chain(layout.dead.iter().copied().map(Staged::Remove));
        going.filter(|change| after.owned_vnodes(change.node()) > 0).collect()
    }

    /// Why the plan starts only with `--force`, if it does.
    pub fn force_text(&self) -> Option<String> {
        self.racks().force_text()
    }

    /// The risks of the tables at the start of the plan, when removed members count as lost, and at its end.
    pub fn risk_changes(&self, durability: &Durability) -> RiskChanges {
        let ended = after_moves(&self.started);
        let both = durability.risks(&self.started).into_iter().zip(durability.risks(&ended));
        RiskChanges(
            both.map(|((table, before), (_, after))| (table.name.clone(), [before, after]))
                .collect(),
        )
    }

    fn racks(&self) -> RackChanges {
        RackChanges::of(&self.record, &self.started)
    }

    /// Number of virtual nodes of each member once all moves have finished.
    fn vnodes_after(&self) -> BTreeMap<NodeId, usize> {
        let moves = self.started.layout.iter().flat_map(|layout| &layout.moves);
        let mut vnodes = BTreeMap::new();
        for owner in rows_after(&self.started, moves).into_iter().flatten() {
            let member = &self.started.members[usize::from(owner)];
            *vnodes.entry(member.id).or_default() += 1;
        }
        vnodes
    }

    /// Returns a row for each member, including those that join or leave.
    pub fn rows(&self, disks: &Disks) -> Vec<PlanRow<'_>> {
        let after = self.vnodes_after();
        let mut sources = BTreeMap::<NodeId, Vec<NodeId>>::new();
        for it in self.started.running_moves().filter(|it| it.only.is_none()) {
            // A new seat has no owner yet, and copies the data of any other one.
            let other = || self.started.primaries(it.vnode, u8::MAX).next();
            sources.entry(it.learner).or_default().extend(it.source.or_else(other));
        }
        let members = self.started.members.iter();
        let rows = members.map(|member| {
            let sources = sources.get(&member.id).map_or(&[][..], Vec::as_slice);
            PlanRow {
                member,
                vnodes_before: self.record.owned_vnodes(member.id),
                vnodes_after: after.get(&member.id).copied().unwrap_or(0),
                moves: sources.len() as u64,
                to_copy: sources.iter().map(|source| disks.vnode_bytes(*source)).sum(),
                free_bytes: disks.free_bytes.get(&member.id).copied(),
            }
        });
        rows.collect()
    }

    /// The members that are given up, with this plan or before.
    fn removed(&self) -> Vec<NodeId> {
        let dead = self.started.layout.iter().flat_map(|layout| &layout.dead);
        dead.copied().collect()
    }

    /// The tables of which only removed members may have some acknowledged writes.
    fn tables_at_risk(&self) -> Vec<String> {
        tables_at_risk(&self.record, &self.removed())
    }

    /// Returns what the plan changes for whole datacenters.
    fn datacenters(&self) -> DatacenterChanges {
        DatacenterChanges::of(&self.record, &self.started)
    }

    /// Says how much data moves, how long that takes, what the risks are, and how to start the plan.
    pub fn summary(&self, disks: &Disks, rates: Option<CopyRates>) -> String {
        let rows = self.rows(disks);
        let copied = match total(&rows) {
            Some(0) => "no data to copy".to_owned(),
            Some(sum) => format!("{} to copy", bytes_text(sum)),
            None => "and the members do not say how much data that is".to_owned(),
        };
        let next = if self.is_running() {
            format!("This plan runs already: `{} status` shows its progress", command::client())
        } else {
            let force = if self.force_text().is_some() { " --force" } else { "" };
            format!("To start this plan: {} apply {}{force}", command::client(), self.name)
        };
        format!(
            "{}, {copied}. {}\n{}{}{}{}{}{next}\n",
            count_of(self.moves() as u64, "move"),
            self.replicas_text(),
            self.datacenters().render(),
            self.racks().render(),
            time_text(copy_seconds(&rows, rates)),
            space_text(&rows),
            self.snapshots_text(disks).map_or_else(String::new, |text| text + ".\n"),
        )
    }

    /// The members that leave or are removed, with this plan or before.
    pub fn going(&self) -> Vec<NodeId> {
        let layouts = self.started.layout.iter();
        let going = layouts.flat_map(|layout| layout.leaving.iter().chain(&layout.dead));
        going.copied().collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Says which snapshots lose parts with the members that go, if any does.
    pub fn snapshots_text(&self, disks: &Disks) -> Option<String> {
        let names = disks.snapshots_on(&self.going());
        (!names.is_empty()).then(|| {
            format!(
                "Snapshots do not move, so these become incomplete without {}: {}. Keep a copy of their folders, and \
                 make a new snapshot after the plan",
                list_text(&self.going()),
                names_text(&names)
            )
        })
    }

    /// Says whether keys have fewer replicas while the plan runs, and whether data may be lost.
    fn replicas_text(&self) -> String {
        let removed = self.removed();
        if removed.is_empty() {
            let tables = self.record.tables.iter().map(Table::replicas_max);
            let replications: Vec<u8> = tables.collect::<BTreeSet<_>>().into_iter().collect();
            if !self.datacenters().removed.is_empty() {
                return "Each key keeps all its replicas in the other datacenters.".to_owned();
            }
            return match replications[..] {
                [replicas] if replicas > 1 && !self.started.is_separate() => {
                    format!("Each key keeps {replicas} replicas throughout.")
                }
                _ => "Each key keeps all its replicas throughout.".to_owned(),
            };
        }
        let nodes = list_text(&removed);
        let text = format!("Keys of {nodes} have fewer replicas until their moves have ended.");
        match self.loss_text() {
            Some(loss) => format!("{text}\n{loss}."),
            None => text,
        }
    }

    /// Says which data is given up together with the removed members, if there may be any.
    fn loss_text(&self) -> Option<String> {
        let (nodes, tables) = (list_text(&self.removed()), self.tables_at_risk());
        let is_any = !tables.is_empty();
        is_any.then(|| {
            let tables = tables_text(tables);
            let interrupted = self.started.tables_lost_with(|node| self.started.is_dead(node));
            let tracking = interruption_text(&interrupted).map(|text| format!("; {text}"));
            format!(
                "Only {nodes} may have some writes to {tables}: these are lost{}",
                tracking.unwrap_or_default()
            )
        })
    }

    /// Says which data is given up together with the removed members, if the loss begins with this plan. Members that an
    /// earlier plan has removed do not count.
    pub fn new_loss_text(&self) -> Option<String> {
        let mut staged = self.plan.staged.iter();
        let removes = staged.any(|change| matches!(change, Staged::Remove(_)));
        self.loss_text().filter(|_| removes)
    }

    /// Returns the document of `quoit plan --json`.
    pub fn json(&self, disks: &Disks, rates: Option<CopyRates>) -> Value {
        let rows = self.rows(disks);
        let seconds = copy_seconds(&rows, rates);
        let nodes = rows.iter().map(|row| {
            json!({
                "node": row.member.id.to_string(),
                "datacenter": row.member.zone.datacenter,
                "rack": row.member.zone.rack,
                "capacity": row.member.capacity,
                "vnodes": row.vnodes_before,
                "vnodes_after": row.vnodes_after,
                "bytes_to_copy_estimate": row.to_copy,
                "free_bytes": row.free_bytes,
                "lacks_space": row.lacks_space(),
            })
        });
        let mut json = json!({
            "plan": self.name,
            "staged": self.plan.staged.iter().map(staged_json).collect::<Vec<_>>(),
            "moves": self.moves(),
            "bytes_to_copy_estimate": total(&rows),
            "copy_seconds_estimate": seconds.map(|(idle, _)| idle),
            "busy_copy_seconds_estimate": seconds.map(|(_, busy)| busy),
            "nodes": nodes.collect::<Vec<_>>(),
            "tables_at_risk": self.tables_at_risk(),
            "snapshots_at_risk": disks.snapshots_on(&self.going()),
            "racks": self.racks().json(),
            "needs_force": self.force_text().is_some(),
        });
        if self.started.is_separate() {
            let DatacenterChanges { added, removed, tables, .. } = self.datacenters();
            json["datacenters_added"] = json!(added);
            json["datacenters_removed"] = json!(removed);
            json["tables_with_low_levels"] = json!(tables);
        }
        json
    }
}

/// The sum of all data to copy.
fn total(rows: &[PlanRow<'_>]) -> Option<u64> {
    rows.iter().map(|row| row.to_copy).sum()
}

/// Minimum time until all members have copied their data, in seconds: while no clients are active, and while some are.
/// Members copy at the same time, so this is the time of the member with the most data to copy.
fn copy_seconds(rows: &[PlanRow<'_>], rates: Option<CopyRates>) -> Option<(u64, u64)> {
    let to_copy: Option<Vec<u64>> = rows.iter().map(|row| row.to_copy).collect();
    Some(rates?.seconds(to_copy?.into_iter().max()?))
}

/// Says how long copying takes, unless that is too short to matter.
fn time_text(seconds: Option<(u64, u64)>) -> String {
    let Some((idle, busy)) = seconds.filter(|(_, busy)| *busy > 0) else { return String::new() };
    let (idle, busy) = (uptime_text(idle.max(1) * 1_000), uptime_text(busy * 1_000));
    if idle == busy {
        return format!("Copying takes at least {idle}, and longer while clients are active.\n");
    }
    format!(
        "At the set speed, copying takes at least {idle}, or {busy} while clients are active.\n"
    )
}

/// Names the members that have too little free space, each on its own line.
fn space_text(rows: &[PlanRow<'_>]) -> String {
    let lacking = rows.iter().filter(|row| row.lacks_space() == Some(true));
    let line = |row: &PlanRow<'_>| {
        let bytes = |bytes: Option<u64>| bytes_text(bytes.unwrap_or(0));
        format!(
            "{} has too little free disk space: it has {}, and needs {} for the data and for compactions.\n",
            row.member.id,
            bytes(row.free_bytes),
            bytes(row.needed_bytes())
        )
    };
    lacking.map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::{self, disks, join_of, staged};

    #[test]
    fn a_plan_tells_how_long_copying_takes_and_who_lacks_space() {
        let mut record = sample::record();
        record.tables.iter_mut().for_each(|table| table.options.replication = 2);
        // Member 1 copies one virtual node, and member 3 copies two.
        let record = apply(&record, &Change::Stage(vec![Staged::Leave(NodeId(2))]));
        let proposal = Proposal::of(&record.expect("a possible change")).expect("a possible plan");
        let rates = Some(CopyRates { idle: 256 << 20, busy: 16 << 20 });
        let of_all = |bytes: u64| (1..=3).map(|id| (NodeId(id), bytes)).collect();
        let (vnode_bytes, free_bytes) = (of_all(8 << 30), of_all(31 << 30));
        let mut disks = Disks { vnode_bytes, free_bytes, ..Disks::default() };
        let text = proposal.summary(&disks, rates);
        assert!(text.contains("takes at least 1m4s, or 17m4s while clients are active."), "{text}");
        assert!(!text.contains("too little"), "{text}");
        let json = proposal.json(&disks, rates);
        assert_eq!(json["copy_seconds_estimate"], 64);
        assert_eq!(json["nodes"][2]["lacks_space"], false);

        disks.free_bytes.insert(NodeId(3), 23 << 30);
        let text = proposal.summary(&disks, rates);
        let line = "n3 has too little free disk space: it has 23.0 GiB, and needs 30.4 GiB for";
        assert!(text.contains(line), "{text}");
        assert_eq!(proposal.json(&disks, rates)["nodes"][2]["lacks_space"], true);
    }

    #[test]
    fn a_removal_names_the_tables_that_may_lose_writes() {
        let mut record = sample::record();
        record.tables[0].options.write_level = quoit_ring::Level::One;
        let changes = vec![Staged::Remove(NodeId(2)), join_of(4)];
        let record = apply(&record, &Change::Stage(changes)).expect("possible changes");
        let proposal = Proposal::of(&record).expect("a possible plan");
        let text = proposal.summary(&Disks::default(), None);
        assert!(proposal.title().ends_with("n4 joins, n2 is removed"), "{proposal:?}");
        assert!(
            text.contains("Only n2 may have some writes to unicode: these are lost."),
            "{text}"
        );
        assert!(text.contains("the members do not say how much data that is"), "{text}");
        assert!(proposal.new_loss_text().is_some());
        let continued = Proposal::of(&proposal.started).expect("the plan runs");
        assert!(continued.loss_text().is_some());
        assert_eq!(continued.new_loss_text(), None, "the loss was accepted with the first plan");
    }

    #[test]
    fn the_plan_after_a_recovery_names_the_members_that_it_removes() {
        let mut record = sample::record();
        record.tables.iter_mut().for_each(|table| table.options.replication = 2);
        let recovered = quoit_ring::layout::recover(&record, &[NodeId(2)], &[]);
        let proposal = Proposal::of(&recovered.expect("two are left")).expect("a possible plan");
        assert_eq!(proposal.title(), format!("plan {}: n2 is removed", proposal.name));
    }

    #[test]
    fn a_running_plan_continues_and_a_balanced_ring_needs_none() {
        assert_eq!(Proposal::of(&sample::record()), Err(Rejected::NothingToDo));
        let record = staged(vec![Staged::Leave(NodeId(2)), join_of(4)]);
        let started = Proposal::of(&record).expect("a possible plan").started;
        let continued = Proposal::of(&started).expect("the plan runs");
        assert!(continued.title().ends_with("the running plan continues"), "{continued:?}");
        assert_eq!(continued.moves(), 4);
        assert!(continued.summary(&disks(), None).ends_with("`quoit status` shows its progress\n"));
    }
}
