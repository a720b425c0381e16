//! Combines what the shards of a member want of the cluster record into the proposals of the member.
//!
//! Most changes concern some virtual nodes, and need only the shard that has them. A **statement about the whole member** needs
//! all its shards: that it holds nothing for others, has relabelled its keys, has swept a table, or has no unfinished decision.

use std::collections::BTreeSet;

use quoit_ring::holds::HoldStep;
use quoit_ring::layout::Change;
use quoit_ring::tracking::{Sweep, TrackingStep};
use quoit_ring::{Epoch, NodeId, TableId};

use crate::cluster::record::WantedSteps;

/// All that one shard wants of the record.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Wishes {
    /// The version that the shard follows.
    pub(crate) epoch: Epoch,
    /// The incarnation that the record must name; `None` while the shard does not know whether it has lost data.
    pub(crate) incarnation: Option<u64>,
    /// Changes of members and owners, and the version under which they were found.
    pub(crate) changes: (Epoch, Vec<Change>),
    pub(crate) steps: WantedSteps,
}

/// The changes of members and owners that the member `own` proposes on top of the version `epoch`.
pub(crate) fn changes(shards: &[Wishes], own: NodeId, epoch: Epoch) -> Vec<Change> {
    let are_all = |wants: &dyn Fn(&Wishes) -> bool| shards.iter().all(wants);
    let mut changes = Vec::new();
    for (index, shard) in shards.iter().enumerate() {
        let is_proposed = |change: &&Change| match change {
            // Under an earlier version, a shard may not have known of all that it holds for others.
            Change::Depart(node) if *node == own => {
                index == 0 && are_all(&|it| it.changes.0 == epoch && it.changes.1.contains(change))
            }
            Change::Ready(..) | Change::EndLoss(_) => {
                index == 0 && are_all(&|it| it.changes.1.contains(change))
            }
            // The shards may see different peers as up, and would undo each other's choice.
            Change::Depart(_) | Change::Voters(_) | Change::Grow => index == 0,
            _ => true,
        };
        changes.extend(shard.changes.1.iter().filter(is_proposed).cloned());
    }
    changes
}

/// The steps of sweeps, transactions, holds and marks that the member proposes.
pub(crate) fn steps(shards: &[Wishes]) -> WantedSteps {
    let mut steps = WantedSteps::default();
    // A shard that may have lost data wants nothing.
    let sound: Vec<&WantedSteps> =
        shards.iter().filter(|it| it.incarnation.is_some()).map(|it| &it.steps).collect();
    let all = (sound.len() == shards.len()).then_some(&sound[..]);
    for (index, shard) in sound.iter().enumerate() {
        let all = all.filter(|_| index == 0);
        steps.tracking.extend(shard.tracking.iter().filter_map(|(table, step)| match step {
            TrackingStep::Swept { sweep, .. } => {
                Some((*table, swept_by_all(all?, *table, *sweep)?))
            }
            TrackingStep::Age(_) => Some((*table, step.clone())),
        }));
        steps.holds.extend(shard.holds.iter().filter_map(|step| match step {
            HoldStep::Retire { checked, .. } => finished_in_all(all?, *checked),
            HoldStep::Begin { .. } | HoldStep::End { .. } | HoldStep::Unseal => Some(step.clone()),
        }));
        steps.transactions.extend(&shard.transactions);
        steps.marks.extend(&shard.marks);
    }
    steps
}

/// The end of a sweep, if each shard has gone through its keys.
fn swept_by_all(shards: &[&WantedSteps], table: TableId, sweep: Sweep) -> Option<TrackingStep> {
    let is_end = |(of, step): &&(TableId, TrackingStep)| {
        *of == table && matches!(step, TrackingStep::Swept { sweep: done, .. } if *done == sweep)
    };
    let ends = shards.iter().map(|shard| Some(&shard.tracking.iter().find(is_end)?.1));
    crate::feed::sweep::swept_together(ends.collect::<Option<Vec<_>>>()?)
}

/// The step for the retired tables in which no shard has found an unfinished decision under the version `epoch`.
fn finished_in_all(shards: &[&WantedSteps], epoch: Epoch) -> Option<HoldStep> {
    let finished = |shard: &&WantedSteps| {
        let tables = shard.holds.iter().find_map(|step| match step {
            HoldStep::Retire { checked, tables } if *checked == epoch => Some(tables.clone()),
            _ => None,
        });
        tables.unwrap_or_default()
    };
    let tables: BTreeSet<TableId> = shards.iter().map(finished).reduce(|all, one| &all & &one)?;
    (!tables.is_empty()).then_some(HoldStep::Retire { checked: epoch, tables })
}

#[cfg(test)]
mod tests {
    use quoit_ring::tracking::SweepKind;
    use quoit_ring::{ConfigurationNumber, VnodeIndex, WallTime};

    use super::*;

    const OWN: NodeId = NodeId(1);
    const SWEEP: Sweep = Sweep { kind: SweepKind::Indexes, since: Epoch(3) };

    fn wanting(epoch: u64, changes: &[Change]) -> Wishes {
        Wishes { changes: (Epoch(epoch), changes.to_vec()), ..Wishes::default() }
    }

    fn stepping(tracking: Vec<TrackingStep>, holds: Vec<HoldStep>) -> Wishes {
        let tracking = tracking.into_iter().map(|step| (TableId(1), step)).collect();
        let steps = WantedSteps { tracking, holds, ..WantedSteps::default() };
        Wishes { incarnation: Some(0), steps, ..Wishes::default() }
    }

    fn swept(began: u64, omitted: u64) -> TrackingStep {
        let (began, omitted) = (Epoch(began), vec![(TableId(2), omitted)]);
        TrackingStep::Swept { sweep: SWEEP, began, omitted, now: WallTime(9) }
    }

    #[test]
    fn a_member_departs_only_when_all_shards_are_clear_under_the_present_version() {
        let depart = [Change::Depart(OWN)];
        let proposed = |other| changes(&[wanting(5, &depart), other], OWN, Epoch(5));
        assert_eq!(proposed(wanting(5, &[])), []);
        assert_eq!(proposed(wanting(4, &depart)), []);
        assert_eq!(proposed(wanting(5, &depart)), depart);
    }

    #[test]
    fn a_move_needs_only_its_shard_and_the_next_stage_needs_all() {
        let finish = Change::Finish(vec![(VnodeIndex(7), ConfigurationNumber(2))]);
        let ready = Change::Ready(OWN, Epoch(2));
        let both = wanting(4, &[finish.clone(), ready.clone()]);
        let proposed = |first| changes(&[first, both.clone()], OWN, Epoch(5));
        assert_eq!(proposed(wanting(5, &[])), std::slice::from_ref(&finish));
        assert_eq!(proposed(wanting(5, std::slice::from_ref(&ready))), [ready.clone(), finish]);
        assert_eq!(changes(&[wanting(5, &[ready]), wanting(5, &[])], OWN, Epoch(5)), []);
    }

    #[test]
    fn a_sweep_ends_when_all_shards_are_through_and_counts_from_the_earliest() {
        let first = stepping(vec![swept(7, 1)], Vec::new());
        let proposed = |other| steps(&[first.clone(), other]).tracking;
        let age = stepping(vec![TrackingStep::Age(WallTime(1))], Vec::new());
        assert_eq!(proposed(age), [(TableId(1), TrackingStep::Age(WallTime(1)))]);
        let done = stepping(vec![swept(5, 2)], Vec::new());
        assert_eq!(proposed(Wishes { incarnation: None, ..done.clone() }), []);
        assert_eq!(proposed(done), [(TableId(1), swept(5, 3))]);
    }

    #[test]
    fn decisions_are_removed_only_if_no_shard_has_an_unfinished_one() {
        let retire = |checked, tables: &[u32]| HoldStep::Retire {
            checked: Epoch(checked),
            tables: tables.iter().copied().map(TableId).collect(),
        };
        let first = stepping(Vec::new(), vec![retire(5, &[1, 2])]);
        let proposed = |other| steps(&[first.clone(), stepping(Vec::new(), vec![other])]).holds;
        assert_eq!(proposed(retire(4, &[1, 2])), []);
        assert_eq!(proposed(HoldStep::Unseal), [HoldStep::Unseal]);
        assert_eq!(proposed(retire(5, &[2, 3])), [retire(5, &[2])]);
    }
}
