//! Reduces a failing schedule to a short one that violates the same invariant: delta debugging
//! (Zeller and Hildebrandt, 2002) over operations, faults, changes of tables and members, tables,
//! keys and machines.

use std::collections::BTreeSet;

use crate::plan::Schedule;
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
        let before = shrinker.size();
        shrinker.cut_tail();
        shrinker.cut_faults();
        shrinker.cut_changes();
        shrinker.cut_commands();
        shrinker.cut_tables();
        shrinker.cut_keys();
        shrinker.cut_operations();
        shrinker.cut_item_operations();
        shrinker.cut_tracking();
        shrinker.cut_transactions();
        shrinker.cut_objects();
        shrinker.cut_volumes();
        shrinker.cut_machines();
        if shrinker.size() == before || shrinker.runs >= runs_max {
            return Some(Shrunk { report: shrinker.best, runs: shrinker.runs });
        }
    }
}

impl Shrinker {
    fn schedule(&self) -> &Schedule {
        &self.best.schedule
    }

    fn size(&self) -> usize {
        let schedule = self.schedule();
        schedule.operations.len()
            + schedule.item_operations().len()
            + schedule.faults.len()
            + schedule.changes.len()
            + schedule.membership.commands.len()
            + schedule.membership.faults.len()
            + schedule.extras.tracking.as_ref().map_or(0, |it| it.changes.len() + it.queries.len())
            + schedule
                .extras
                .transactions
                .as_ref()
                .map_or(0, |it| it.calls.len() + it.operations.len())
            + schedule.extras.objects.as_ref().map_or(0, |it| it.operations.len())
            + schedule.extras.volumes.as_ref().map_or(0, |it| it.operations.len())
            + schedule.machines.len()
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
        get: impl Fn(&Schedule) -> Vec<T>,
        set: impl Fn(&mut Schedule, Vec<T>),
    ) {
        let mut part = get(self.schedule()).len().div_ceil(2);
        while part > 0 {
            let mut at = 0;
            while at < get(self.schedule()).len() {
                let mut list = get(self.schedule());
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

    fn cut_faults(&mut self) {
        self.cut(|it| it.faults.clone(), |it, faults| it.faults = faults);
    }

    fn cut_changes(&mut self) {
        self.cut(|it| it.changes.clone(), |it, changes| it.changes = changes);
    }

    fn cut_commands(&mut self) {
        self.cut(
            |it| it.membership.commands.clone(),
            |it, commands| it.membership.commands = commands,
        );
        self.cut(|it| it.membership.faults.clone(), |it, faults| it.membership.faults = faults);
    }

    fn cut_operations(&mut self) {
        self.cut(|it| it.operations.clone(), |it, operations| it.operations = operations);
    }

    fn cut_item_operations(&mut self) {
        self.cut(
            |it| it.item_operations().to_vec(),
            |it, left| it.extras.items.iter_mut().for_each(|it| it.operations.clone_from(&left)),
        );
    }

    fn cut_tracking(&mut self) {
        self.cut(
            |it| it.extras.tracking.as_ref().map_or(Vec::new(), |it| it.changes.clone()),
            |it, left| it.extras.tracking.iter_mut().for_each(|it| it.changes.clone_from(&left)),
        );
        self.cut(
            |it| it.extras.tracking.as_ref().map_or(Vec::new(), |it| it.queries.clone()),
            |it, left| it.extras.tracking.iter_mut().for_each(|it| it.queries.clone_from(&left)),
        );
    }

    fn cut_transactions(&mut self) {
        self.cut(
            |it| it.extras.transactions.as_ref().map_or(Vec::new(), |it| it.calls.clone()),
            |it, left| it.extras.transactions.iter_mut().for_each(|it| it.calls.clone_from(&left)),
        );
        self.cut(
            |it| it.extras.transactions.as_ref().map_or(Vec::new(), |it| it.operations.clone()),
            |it, left| {
                it.extras.transactions.iter_mut().for_each(|it| it.operations.clone_from(&left))
            },
        );
    }

    fn cut_objects(&mut self) {
        self.cut(
            |it| it.extras.objects.as_ref().map_or(Vec::new(), |it| it.operations.clone()),
            |it, left| it.extras.objects.iter_mut().for_each(|it| it.operations.clone_from(&left)),
        );
    }

    fn cut_volumes(&mut self) {
        self.cut(
            |it| it.extras.volumes.as_ref().map_or(Vec::new(), |it| it.operations.clone()),
            |it, left| it.extras.volumes.iter_mut().for_each(|it| it.operations.clone_from(&left)),
        );
    }

    fn cut_tables(&mut self) {
        let used = |it: &Schedule| {
            let tables: BTreeSet<u32> = it.operations.iter().map(|it| it.table).collect();
            tables.into_iter().collect::<Vec<u32>>()
        };
        self.cut(used, |it, tables| it.operations.retain(|it| tables.contains(&it.table)));
    }

    fn cut_keys(&mut self) {
        let used = |it: &Schedule| {
            let keys: BTreeSet<u32> = it.operations.iter().map(|it| it.key).collect();
            keys.into_iter().collect::<Vec<u32>>()
        };
        self.cut(used, |it, keys| it.operations.retain(|it| keys.contains(&it.key)));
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
