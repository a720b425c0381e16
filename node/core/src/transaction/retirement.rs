//! Removes the retired tables of decisions from the record. From then on their tries count as closed, so no committed one may have
//! an intent left (invariant 43).
//!
//! Each replica reports the retired tables in which its due list is empty. If half of the replicas of each key do so, the table is
//! **sealed** ([`quoit_ring::holds`]). If they do so again under the seal, the table is removed:
//! - A commit that a majority has accepted is due at one of them, until it is finished.
//! - A commit on a minority never takes effect, because no round can continue from it any more. So replicas that are down, learners
//!   and former owners need not be asked.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::holds::HoldStep;
use quoit_ring::{ClusterRecord, NodeId, ShardId, Table, TableId};

use crate::event::Effect;
use crate::feed::due::DueJob;
use crate::messages::holds::RetirementReport;
use crate::repair::refill::Refill;
use crate::time::Instant;
use crate::turn::Turn;

/// Minimum time between two equal reports, in milliseconds.
const REPEAT_MS: u64 = 400;
/// Time after which any node takes the seals off, so that an unfinished decision can be finished, in milliseconds.
const SEAL_MS_MAX: u64 = 3_000;
/// The node's status names a retired table that has stayed for this time, in milliseconds.
const LONG_WAIT_MS: u64 = 10_000;

/// What a node knows of the retired tables.
#[derive(Default)]
pub(crate) struct Retirement {
    /// The latest report of each member that takes this node for the remover.
    reports: BTreeMap<NodeId, RetirementReport>,
    /// This node's latest report, and when it was sent.
    reported: Option<(RetirementReport, Instant)>,
    /// When this node has first seen each table retired, and each one sealed.
    retired: BTreeMap<TableId, Instant>,
    sealed: BTreeMap<TableId, Instant>,
}

impl Retirement {
    /// Whether the record had a table to remove or to unseal at the last call of [`Retirement::advance`]. A sealed table may have
    /// become a registry, which stays.
    pub(crate) fn is_busy(&self) -> bool {
        !self.retired.is_empty() || !self.sealed.is_empty()
    }

    /// Reports to the **remover**, the first member that is up. Call this when the due lists have just been searched: a refill that
    /// ends later may bring an unfinished decision.
    pub(crate) fn report(&mut self, due: &DueJob, refill: &Refill, turn: &mut Turn<'_>) {
        let (cluster, own, now) = (turn.cluster, turn.own(), turn.instant());
        let Some(record) = cluster.consensus.current() else { return };
        let is_finished = |table: &&Table| {
            let placement = table.placement();
            let mut distrusted = refill.list().scopes().filter(|(_, it)| it.concerns(placement));
            due.is_empty(table.id, record.epoch)
                && !distrusted.any(|(vnode, _)| record.is_primary(own, vnode, placement))
        };
        let finished =
            record.removable_tables().filter(is_finished).map(|table| table.id).collect();
        let report = RetirementReport { epoch: record.epoch, finished };
        let is_repeated =
            |(last, at): &(_, Instant)| *last == report && now.ms_since(*at) < REPEAT_MS;
        if !cluster.continuity.is_confirmed() || self.reported.as_ref().is_some_and(is_repeated) {
            return;
        }
        self.reported = Some((report.clone(), now));
        match cluster.consensus.members().find(|it| *it == own || cluster.is_alive(*it)) {
            Some(to) if to != own => {
                turn.outbox.push(Effect::ToPeer {
                    to,
                    request: 0,
                    message: Box::new(report).into(),
                });
            }
            _ => self.on_report(own, report),
        }
    }

    pub(crate) fn on_report(&mut self, from: NodeId, report: RetirementReport) {
        self.reports.insert(from, report);
    }

    /// The change of the record that this node is to propose.
    pub(crate) fn advance(&mut self, turn: &Turn<'_>) -> Option<HoldStep> {
        let (record, now) = (turn.cluster.consensus.current()?, turn.instant());
        let since = |known: &BTreeMap<_, _>, id| (id, known.get(&id).copied().unwrap_or(now));
        self.retired = record.removable_tables().map(|it| since(&self.retired, it.id)).collect();
        self.sealed = record.holds().sealed().iter().map(|id| since(&self.sealed, *id)).collect();
        self.reports.retain(|_, report| report.epoch >= record.epoch);
        let finished = record
            .removable_tables()
            .filter(|table| self.is_finished(table, record, turn.cluster.shard()));
        let tables: BTreeSet<TableId> = finished.map(|table| table.id).collect();
        let is_stuck = |(id, at): (&TableId, &Instant)| {
            !tables.contains(id) && now.ms_since(*at) >= SEAL_MS_MAX
        };
        if self.sealed.iter().any(is_stuck) {
            return Some(HoldStep::Unseal);
        }
        (!tables.is_empty()).then_some(HoldStep::Retire { checked: record.epoch, tables })
    }

    /// Whether enough replicas of each key of this shard have reported a table under this record. If most are dead, all others are enough: the
    /// table must not keep the operator from removing the dead ones.
    fn is_finished(&self, table: &Table, record: &ClusterRecord, shard: ShardId) -> bool {
        let has_reported = |node: &NodeId| {
            let report = self.reports.get(node).filter(|it| it.epoch == record.epoch);
            report.is_some_and(|it| it.finished.contains(&table.id))
        };
        shard.vnodes(record.vnodes).all(|vnode| {
            let replicas = || record.primaries(vnode, table.placement());
            2 * replicas().filter(has_reported).count() >= replicas().count()
                || replicas().all(|node| has_reported(&node) || record.is_dead(node))
        })
    }

    /// Why a retired table stays, as a text for operators.
    pub(crate) fn long_wait(&self, record: &ClusterRecord, now: Instant) -> Option<String> {
        let (id, _) = self.retired.iter().find(|(_, at)| now.ms_since(**at) >= LONG_WAIT_MS)?;
        let table = record.table_by_id(*id)?;
        let (owner, replicas) = (table.name.split('/').next()?, table.replicas_text());
        Some(format!(
            "the transactions of the dropped table {owner} are not known to have ended, so plans still count its N={replicas}: \
             start or remove each member that is down"
        ))
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::{ConflictPolicy, Epoch};

    use super::*;
    use crate::turn::bench::{Bench, record};

    #[test]
    fn a_sealed_table_that_is_not_to_be_removed_any_more_is_unsealed() {
        let mut record = record(1, Vec::new());
        let owner = record.tables[0].id;
        record.tables[0].options.policy = ConflictPolicy::Register;
        assert!(record.enable_transactions(owner));
        let decisions = record.tables[0].decisions.expect("it was enabled");
        let dropped = record.tables[0].clone();
        let other = Table::new(record.table_id_next, "other", dropped.options.clone());
        record.table_id_next.0 += 1;
        record.tables.push(other.clone());
        let mut record = record.without_table(&dropped).expect("it exists");
        let step = HoldStep::Retire { checked: record.epoch, tables: [decisions].into() };
        record.epoch = Epoch(record.epoch.0 + 1);
        assert!(record.take_hold_step(&step) && record.enable_transactions(other.id));
        assert_eq!(record.removable_tables().count(), 0, "it is the registry");

        let (mut bench, mut retirement) = (Bench::new(record), Retirement::default());
        assert_eq!(bench.call(|_, turn| retirement.advance(turn)), None);
        assert!(retirement.is_busy(), "nothing else looks at the seal again");
        bench.at_ms += SEAL_MS_MAX;
        assert_eq!(bench.call(|_, turn| retirement.advance(turn)), Some(HoldStep::Unseal));
    }
}
