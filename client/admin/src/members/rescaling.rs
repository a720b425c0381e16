//! Changes of a table's N: the plan that staged ones lead to, and the progress of those that run.

use quoit_client::TableSizes;
use quoit_protocol::members::replicas_name;
use quoit_ring::layout::{Change, Layout, Rejected, Rescaling, Stage, apply};
use quoit_ring::{ClusterRecord, NodeId, Replicas, Table, TableId};
use serde_json::{Value, json};

use crate::command;
use crate::durability::{Durability, RiskChanges};
use crate::json::nodes_json;
use crate::text::{bytes_text, count_of, list_text};

/// The plan for the staged changes of N, which was not started yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaPlan {
    /// Four digits by which `quoit apply` recognises the plan.
    pub name: String,
    /// The staged changes, as they are sent to a node.
    pub staged: Vec<(TableId, Replicas)>,
    record: ClusterRecord,
}

/// The size of one replica of a table, with its feed, indexes, chunks and pieces. Fragments do not depend on N.
fn replica_bytes(table: &Table, sizes: &TableSizes) -> Option<u64> {
    let mut replicated =
        table.with_hidden_tables().filter(|id| table.placement_of(*id) == table.placement());
    replicated.try_fold(0_u64, |sum, id| Some(sum.saturating_add(sizes.get(id)?.bytes)))
}

impl ReplicaPlan {
    /// The plan of a record. `None` if no change of N is staged, or if changes of members come first.
    ///
    /// # Errors
    /// Why the staged changes are not possible any more.
    pub fn of(record: &ClusterRecord) -> Result<Option<Self>, Rejected> {
        let layout = record.layout.as_ref().filter(|layout| layout.are_members_settled());
        let staged = layout.map(Layout::staged_replicas).unwrap_or_default();
        if staged.is_empty() {
            return Ok(None);
        }
        apply(record, &Change::Rescale(staged.clone()))?;
        Ok(Some(Self { name: replicas_name(&staged), staged, record: record.clone() }))
    }

    fn tables(&self) -> impl Iterator<Item = (&Table, &Replicas)> {
        self.staged.iter().filter_map(|(id, to)| Some((self.record.table_by_id(*id)?, to)))
    }

    /// Describes the plan: `plan 7c41: table carts goes from N=3 to N=5`.
    pub fn title(&self) -> String {
        let texts =
            self.tables().map(|(table, to)| goal_text(&table.name, &Replicas::of(table), to));
        format!("plan {}: {}", self.name, texts.collect::<Vec<_>>().join(", "))
    }

    /// Number of steps in all virtual nodes together. Each adds or removes one replica.
    pub fn moves(&self) -> usize {
        let steps = self.tables().map(|(table, to)| self.effect(table, to));
        steps.map(|it| it.added + it.removed).sum::<usize>() * self.record.owners.len()
    }

    /// What a change does to the replicas of a key.
    fn effect(&self, table: &Table, to: &Replicas) -> Effect {
        let (record, from) = (&self.record, Replicas::of(table));
        let mut effect = Effect::default();
        for datacenter in record.seat_groups() {
            let [before, after] = [&from, to].map(|it| record.possible_replicas(it, datacenter));
            effect.before += before;
            effect.added += after.saturating_sub(before);
            effect.removed += before.saturating_sub(after);
        }
        effect
    }

    /// The risks of the plan's tables before and after it.
    pub fn risk_changes(&self, durability: &Durability, sizes: &TableSizes) -> RiskChanges {
        let growth = |(table, to): (&Table, &Replicas)| {
            let effect = self.effect(table, to);
            i128::from(replica_bytes(table, sizes).unwrap_or(0))
                * (effect.added as i128 - effect.removed as i128)
        };
        let record = &self.record;
        let [before, after] =
            [0, self.tables().map(growth).sum()].map(|bytes| durability.model(record, bytes));
        let change = |(table, to): (&Table, &Replicas)| {
            let after = after.risk_with_replicas(record, table, self.effect(table, to).after());
            (table.name.clone(), [before.risk(record, table), after])
        };
        RiskChanges(self.tables().map(change).collect())
    }

    /// Why the plan needs `--force`: reads that see each acknowledged write would stop doing so. `None` if no table has such reads.
    pub fn force_text(&self) -> Option<String> {
        let mut tables = self.tables();
        let (table, _) = tables.find(|(table, to)| self.effect(table, to).parts_levels(table))?;
        Some(stale_reads_text(&table.name))
    }

    /// Says what the plan costs, and what the operator should know before.
    pub fn summary(&self, sizes: &TableSizes) -> String {
        let mut text = String::new();
        for (table, to) in self.tables() {
            let (name, effect) = (&table.name, self.effect(table, to));
            let bytes = |copies: usize| match replica_bytes(table, sizes) {
                Some(once) => {
                    format!(", about {} in all", bytes_text(once.saturating_mul(copies as u64)))
                }
                None => String::new(),
            };
            for (copies, verb) in [(effect.added, "gains"), (effect.removed, "loses")] {
                if copies > 0 {
                    let replicas = count_of(copies as u64, "replica");
                    text.push_str(&format!(
                        "Each key of {name} {verb} {replicas}{}.\n",
                        bytes(copies)
                    ));
                }
            }
            if effect.parts_levels(table) {
                text.push_str(&format!("{}.\n", stale_reads_text(name)));
            }
            if effect.after() == 1 {
                text.push_str(&format!(
                    "With one replica, the loss of a disk loses keys of {name}.\n"
                ));
            }
        }
        text + "Every member takes part, reads all its data twice for each table, and rewrites the table's keys.\n"
    }

    /// Returns the plan as JSON. It has the fields of a plan for members too.
    pub fn json(&self, sizes: &TableSizes) -> Value {
        let table_json = |(table, to): (&Table, &Replicas)| {
            let effect = self.effect(table, to);
            json!({
                "table": table.name,
                "from": table.replicas_text(),
                "to": to.to_string(),
                "bytes_to_copy": replica_bytes(table, sizes).map(|it| it.saturating_mul(effect.added as u64)),
                "reads_may_miss_writes": effect.parts_levels(table),
            })
        };
        let tables: Vec<Value> = self.tables().map(table_json).collect();
        let racks = super::RackChanges::of(&self.record, &self.record).json();
        json!({ "plan": self.name, "staged": [], "moves": self.moves(), "nodes": [], "racks": racks, "tables": tables })
    }
}

/// Numbers of replicas of a key in all datacenters together.
#[derive(Debug, Default, Clone, Copy)]
struct Effect {
    before: usize,
    added: usize,
    removed: usize,
}

impl Effect {
    fn after(self) -> usize {
        self.before + self.added - self.removed
    }

    /// Whether R + W > N holds before the change, but not with the most replicas that a key has during it.
    fn parts_levels(self, table: &Table) -> bool {
        table.options.do_levels_meet(self.before)
            && !table.options.do_levels_meet(self.before + self.added)
    }
}

/// A change of N that is staged or runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaChange {
    /// The name of the table.
    table: String,
    rescaling: Rescaling,
}

impl ReplicaChange {
    /// The changes of a record that has its layout, in the order in which they run.
    pub fn all_of(record: &ClusterRecord) -> Vec<Self> {
        let change = |it: &Rescaling| {
            Some(Self { table: record.table_by_id(it.table)?.name.clone(), rescaling: it.clone() })
        };
        record.layout.iter().flat_map(|layout| &layout.rescalings).filter_map(change).collect()
    }

    /// Whether the change was applied, so that it ends without an operator.
    pub fn is_applied(&self) -> bool {
        self.rescaling.stage > Stage::Staged
    }

    /// The members for which the present stage waits.
    pub(super) fn pending(&self) -> &[NodeId] {
        &self.rescaling.pending
    }

    /// Says in one line what the change is, and how far it has come.
    pub fn text(&self) -> String {
        let Rescaling { from, to, stage, pending, is_cancelled, .. } = &self.rescaling;
        let goal = match is_cancelled {
            true => format!("table {} returns to N={from}", self.table),
            false => goal_text(&self.table, from, to),
        };
        let left = match pending.len() {
            0 => "waits for the moves".to_owned(),
            1..=3 => format!("{} left", list_text(pending)),
            members => format!("{members} members left"),
        };
        let state = match stage {
            Stage::Staged => {
                return format!("staged: {goal}; `{} plan` shows what follows", command::client());
            }
            Stage::Queued => "waits for other changes".to_owned(),
            Stage::Announcing => format!("stage 1 of 5, members prepare: {left}"),
            Stage::Separating => format!("stage 2 of 5, members rewrite its keys: {left}"),
            Stage::Stepping => {
                let moves = count_of(self.rescaling.steps_left() as u64, "move");
                format!("stage 3 of 5, replicas change: {moves} left")
            }
            Stage::Concluding => format!("stage 4 of 5, members prepare: {left}"),
            Stage::Merging => format!("stage 5 of 5, members rewrite its keys: {left}"),
        };
        format!("{goal}; {state}")
    }

    pub(super) fn json(&self) -> Value {
        let Rescaling { from, to, stage, pending, is_cancelled, .. } = &self.rescaling;
        json!({
            "table": self.table,
            "from": from.to_string(),
            "to": to.to_string(),
            "stage": format!("{stage:?}").to_lowercase(),
            "cancelled": is_cancelled,
            "pending": nodes_json(pending),
            "moves_left": self.rescaling.steps_left(),
            "text": self.text(),
        })
    }
}

fn stale_reads_text(table: &str) -> String {
    format!(
        "Afterwards, reads of {table} may miss recent writes, because R + W > N stops holding: choose quorum with \
         `{} tables alter {table} --r quorum --w quorum`",
        command::client()
    )
}

fn goal_text(table: &str, from: &Replicas, to: &Replicas) -> String {
    format!("table {table} goes from N={from} to N={to}")
}
