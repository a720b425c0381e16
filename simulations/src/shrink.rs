//! Reduces a failing schedule to a short one that violates the same invariant: delta debugging
//! (Zeller and Hildebrandt, 2002) over operations, faults, changes of tables and members, tables,
//! keys and machines.

use std::collections::BTreeSet;

use crate::plan::{Operation, Schedule};
use crate::report::Report;
use crate::run::run;

/// A reduced schedule.
#[derive(Debug, Clone, PartialEq)]
pub struct Shrunk {
    /// The report of the shortest failing schedule that was found.
    pub report: Report,
    /// Number of runs that were played.
    pub runs: u32,
}

/// The shortest failing run so far, the number of the invariant that it violates, and the number of
/// runs.
struct Shrinker {
    number: u8,
    best: Report,
    runs: u32,
    runs_max: u32,
}

/// Reduces a schedule, with at most `runs_max` runs. Returns `None` if the schedule does not fail.
pub fn shrink(schedule: &Schedule, runs_max: u32) -> Option<Shrunk> {
    let best = run(schedule, false);
    let number = best.violation.as_ref()?.number;
    let mut shrinker = Shrinker { number, best, runs: 1, runs_max };
    loop {
        let before = shrinker.schedule().clone();
        shrinker.cut_tail();
        shrinker.cut_list(|it| Some(&mut it.faults));
        shrinker.cut_list(|it| Some(&mut it.changes));
        shrinker.cut_list(|it| Some(&mut it.membership.commands));
        shrinker.cut_list(|it| Some(&mut it.membership.faults));
        shrinker.cut_groups(|operation| operation.table);
        shrinker.cut_groups(|operation| operation.key);
        shrinker.cut_list(|it| Some(&mut it.operations));
        shrinker.cut_list(|it| Some(&mut it.extras.items.as_mut()?.operations));
        shrinker.cut_list(|it| Some(&mut it.extras.tracking.as_mut()?.changes));
        shrinker.cut_list(|it| Some(&mut it.extras.tracking.as_mut()?.queries));
        shrinker.cut_list(|it| Some(&mut it.extras.transactions.as_mut()?.calls));
        shrinker.cut_list(|it| Some(&mut it.extras.transactions.as_mut()?.operations));
        shrinker.cut_list(|it| Some(&mut it.extras.objects.as_mut()?.operations));
        shrinker.cut_list(|it| Some(&mut it.extras.volumes.as_mut()?.operations));
        shrinker.cut_machines();
        if *shrinker.schedule() == before || shrinker.runs >= runs_max {
            return Some(Shrunk { report: shrinker.best, runs: shrinker.runs });
        }
    }
}

impl Shrinker {
    fn schedule(&self) -> &Schedule {
        &self.best.schedule
    }

    /// Plays a schedule, and keeps it if it violates the same invariant. Another violation does not
    /// count: it could be a second bug.
    fn fails(&mut self, schedule: &Schedule) -> bool {
        if self.runs >= self.runs_max {
            return false;
        }
        self.runs += 1;
        let report = run(schedule, false);
        let same = report.violation.as_ref().is_some_and(|it| it.number == self.number);
        if same {
            self.best = report;
        }
        same
    }

    /// Removes the second half of the run repeatedly. Whatever follows the violation is not needed.
    fn cut_tail(&mut self) {
        let mut schedule = self.schedule().clone();
        let half = schedule.operations.len() / 2;
        schedule.operations.truncate(half);
        let until = schedule.operations.last().map_or(0, |it| it.at_ms);
        schedule.faults.retain(|fault| fault.at_ms <= until);
        schedule.changes.retain(|change| change.at_ms <= until);
        schedule.membership.commands.retain(|command| command.at_ms <= until);
        if half > 0 && self.fails(&schedule) {
            self.cut_tail();
        }
    }

    /// Removes parts of a list while the schedule still fails: first halves, then ever smaller
    /// parts.
    fn cut<T: Clone>(
        &mut self,
        get: impl Fn(&mut Schedule) -> Vec<T>,
        set: impl Fn(&mut Schedule, Vec<T>),
    ) {
        let mut part = get(&mut self.best.schedule).len().div_ceil(2);
        while part > 0 {
            let mut at = 0;
            while at < get(&mut self.best.schedule).len() {
                let mut list = get(&mut self.best.schedule);
                list.drain(at..(at + part).min(list.len()));
                let mut schedule = self.schedule().clone();
                set(&mut schedule, list);
                if !self.fails(&schedule) {
                    at += part;
                }
            }
            part = if part == 1 { 0 } else { part.div_ceil(2) };
        }
    }

    /// Removes entries of a list, if the schedule has that list.
    fn cut_list<T: Clone>(&mut self, list: fn(&mut Schedule) -> Option<&mut Vec<T>>) {
        self.cut(
            |it| list(it).cloned().unwrap_or_default(),
            |it, left| *list(it).expect("the list has had entries") = left,
        );
    }

    /// Removes all operations of some groups, such as tables or keys.
    fn cut_groups(&mut self, group_of: fn(&Operation) -> u32) {
        self.cut(
            |it| BTreeSet::from_iter(it.operations.iter().map(group_of)).into_iter().collect(),
            |it, left| it.operations.retain(|operation| left.contains(&group_of(operation))),
        );
    }

    /// Removes the last machine, and the faults and commands that name it.
    fn cut_machines(&mut self) {
        let mut schedule = self.schedule().clone();
        schedule.machines.pop();
        if let Some(datacenters) = &mut schedule.datacenters {
            datacenters.of_machines.truncate(schedule.machines.len());
        }
        let left = schedule.machines.len();
        schedule.faults.retain(|it| (it.fault.greatest_node() as usize) < left);
        let membership = &mut schedule.membership;
        membership.outside = membership.outside.saturating_sub(1);
        membership.commands.retain(|it| it.command.node().is_none_or(|at| (at as usize) < left));
        let initial = schedule.initial_members();
        let fits = schedule.tables.iter().all(|table| usize::from(table.replication) <= initial);
        if left > 0 && fits && self.fails(&schedule) {
            self.cut_machines();
        }
    }
}
