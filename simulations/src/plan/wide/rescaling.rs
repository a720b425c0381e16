//! Draws changes of a table's N. They meet whatever else the operator does, and are sometimes cancelled.

use super::{Run, pick};
use crate::features::Feature;
use crate::plan::kinds::draw_move_fault;
use crate::plan::{Command, PlannedTable, Table, narrow};

/// Time that the load gets for each change, in milliseconds.
const CHANGE_MS: u64 = 8_000;

/// Plans one or two changes. The tables must have been drawn.
pub(super) fn plan(run: &mut Run) {
    if !run.has(Feature::Rescaling) {
        return;
    }
    let mut random = run.random("rescaling");
    // The checkers go by the planned levels. Only a majority means the same with every N.
    let has_levels = run.schedule.datacenters.is_some();
    let asks_majority = |it: &Table| [it.read, it.write] == [it.replication / 2 + 1; 2];
    let is_fit = |it: &Table| has_levels || asks_majority(it);
    let fit = (0..).zip(&run.schedule.tables).filter(|(_, table)| is_fit(table));
    let mut tables: Vec<PlannedTable> =
        fit.map(|(position, _)| PlannedTable::Table(position)).collect();
    tables.extend(run.has(Feature::Items).then_some(PlannedTable::Items));
    tables.extend(run.has(Feature::Objects).then_some(PlannedTable::Bucket));
    tables.extend(run.has(Feature::Volumes).then_some(PlannedTable::Volumes));
    if tables.is_empty() {
        return;
    }
    let (mut table, mut at_ms) = (pick(&tables, &mut random), 500 + random.below(CHANGE_MS / 2));
    for _ in 0..=random.below(2) {
        let replicas = pick(&[1, 2, 2, 3, 3, 4, 4, 5, 5], &mut random);
        let is_uneven = has_levels && random.below(3) == 0;
        run.schedule.plan_command(at_ms, Command::Rescale { table, replicas, is_uneven });
        if random.below(6) == 0 {
            run.schedule.plan_command(at_ms + random.below(CHANGE_MS / 2), Command::Cancel);
        }
        at_ms += CHANGE_MS / 2 + random.below(CHANGE_MS);
        if random.below(3) == 0 {
            table = pick(&tables, &mut random);
        }
    }
    run.length_ms = run.length_ms.max(at_ms);
    let faults = narrow(random.below(3)) as usize;
    while run.schedule.membership.faults.len() < faults {
        let fault = draw_move_fault(run.has(Feature::LostDisks), &mut random);
        run.schedule.membership.faults.push(fault);
    }
}
