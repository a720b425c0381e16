//! The histories of keys in `register` tables, as [`crate::invariants::lines`] needs them.
//!
//! Values name the operations that wrote them. Counters hold decimal numbers instead, so clients do
//! nothing to these keys but read them and add to them.

use std::collections::BTreeMap;

use quoit_protocol::Sibling;
use quoit_protocol::change::Changed;

use super::{Ledger, TableKey, table_key};
use crate::invariants::lines::{Held, NEVER_US, Step, Sum, find_fault, find_impossible_sum};
use crate::invariants::serial::Moments;
use crate::invariants::{Checks, Verdict};
use crate::plan::{Action, Operation};
use crate::workloads;

/// What the writes of the ledger do not say about keys in `register` tables.
#[derive(Default)]
pub(super) struct Lines {
    /// What each change has required of its key, by the number of the operation.
    required: BTreeMap<u32, Held>,
    readings: BTreeMap<TableKey, Vec<Step>>,
    counters: BTreeMap<TableKey, Counter>,
}

/// A key to which clients only add 1.
#[derive(Default)]
struct Counter {
    /// Begin and end of each addition, by the number of the operation. Additions that were certainly
    /// not made are removed.
    additions: BTreeMap<u32, (u64, u64)>,
    sums: Vec<Sum>,
}

impl Counter {
    /// Records a sum that a client was told.
    fn on_sum(&mut self, siblings: &[Sibling], is_own: bool, step: Step, verdict: &mut Verdict) {
        let total: Option<usize> = match siblings.first() {
            None => Some(0),
            Some(sibling) => {
                std::str::from_utf8(&sibling.value).ok().and_then(|it| it.parse().ok())
            }
        };
        verdict.expect(total.is_some(), || format!("{step:?} finds no sum but {siblings:?}"));
        self.sums.extend(total.map(|total| Sum { total, is_own, step }));
    }
}

/// What a key holds; `None` if its value names no operation.
fn held(siblings: &[Sibling]) -> Option<Held> {
    let Some(sibling) = siblings.first() else { return Some(Held::Nothing) };
    workloads::read_value(&sibling.value).map(|(operation, _)| Held::Value(operation))
}

impl Ledger {
    /// Whether clients add to the number that this key holds.
    pub(crate) fn is_counter(&self, table_key: TableKey) -> bool {
        self.lines.counters.contains_key(&table_key)
    }

    /// Records that a change is sent, with what it requires of the key.
    pub(crate) fn on_change(&mut self, operation: &Operation, required: Option<Held>, now: u64) {
        if operation.action == Action::AddOne {
            let counter = self.lines.counters.entry(table_key(operation)).or_default();
            counter.additions.insert(operation.id, (now, NEVER_US));
            return;
        }
        self.on_write(operation, now);
        self.lines.required.extend(required.map(|required| (operation.id, required)));
    }

    /// Records an addition that was made. The answer lacks the sum if an earlier attempt has added, and
    /// others have done so since.
    pub(crate) fn on_added(
        &mut self,
        operation: &Operation,
        changed: &Changed,
        now: u64,
        checks: &mut Checks,
    ) {
        let counter = self.lines.counters.get_mut(&table_key(operation));
        let counter = counter.expect("the addition was sent");
        let times = counter.additions.get_mut(&operation.id).expect("the addition was sent");
        times.1 = now;
        let step = reading(Some(operation.id), *times);
        if changed.value.is_some() {
            counter.on_sum(changed.value.as_slice(), true, step, &mut checks.register_lines);
        }
    }

    /// Records that the addition of a transaction is done. Only the answer to the request that has made it has the sum.
    pub(super) fn on_step_added(&mut self, operation: &Operation, sum: Option<i64>, now: u64) {
        let counter =
            self.lines.counters.get_mut(&table_key(operation)).expect("the addition was sent");
        let times = counter.additions.get_mut(&operation.id).expect("the addition was sent");
        times.1 = times.1.min(now);
        let step = reading(Some(operation.id), *times);
        counter.sums.extend(sum.map(|sum| Sum {
            total: sum.unsigned_abs() as usize,
            is_own: true,
            step,
        }));
    }

    /// Records that the check of a transaction has found what it required.
    pub(crate) fn on_step_checked(&mut self, operation: &Operation, required: Held, now: u64) {
        let step = Step {
            before: Some(required),
            ..reading(Some(operation.id), (self.began_us(operation.id), now))
        };
        self.lines.readings.entry(table_key(operation)).or_default().push(step);
    }

    /// Records what a key held just before a write, if an answer tells that.
    pub(super) fn note_predecessor(&mut self, id: u32, before: Option<Held>) {
        self.lines.required.extend(before.map(|before| (id, before)));
    }

    /// Records what a client learns of a key when a node finds its condition false. A condition
    /// `by_context` may be false although the key holds the same value: a node may have written the
    /// value again.
    pub(crate) fn on_condition_false(
        &mut self,
        operation: &Operation,
        changed: &Changed,
        by_context: bool,
        now: u64,
        checks: &mut Checks,
    ) {
        let siblings = changed.value.as_slice();
        let required = self.lines.required.get(&operation.id).copied();
        let is_false = required.is_some() && (by_context || held(siblings) != required);
        checks.register_lines.expect(is_false, || {
            format!("{operation:?} was refused for a condition that is true: {changed:?}")
        });
        let Some(write) = self.writes.get(&operation.id) else { return };
        let (began, table_key) = (write.began, write.table_key);
        self.read_of(table_key, siblings, checks);
        self.on_register_read(table_key, siblings, Some(operation.id), (began, now), checks);
    }

    /// Records a change that was certainly not made, and never will be.
    pub(crate) fn on_change_refused(&mut self, operation: &Operation, checks: &mut Checks) {
        if let Some(counter) = self.lines.counters.get_mut(&table_key(operation)) {
            counter.additions.remove(&operation.id);
        }
        self.on_failed(operation, false, checks);
    }

    /// Records what a client has read of a key, if its table is a `register` table. `operation` is
    /// `None` after the load.
    pub(super) fn on_register_read(
        &mut self,
        table_key: TableKey,
        siblings: &[Sibling],
        operation: Option<u32>,
        times: (u64, u64),
        checks: &mut Checks,
    ) {
        if !self.is_register(table_key.0) {
            return;
        }
        let verdict = &mut checks.register_lines;
        verdict.expect(siblings.len() <= 1, || {
            format!("{table_key:?} has several values at once: {siblings:?}")
        });
        let step = reading(operation, times);
        if let Some(counter) = self.lines.counters.get_mut(&table_key) {
            return counter.on_sum(siblings, false, step, verdict);
        }
        // Invariant 5 reports a value that names no operation.
        if let Some(held) = held(siblings) {
            let readings = self.lines.readings.entry(table_key).or_default();
            readings.push(Step { before: Some(held), ..step });
        }
    }

    /// Records a value that a scan has returned, if its table is a `register` table. A scan is not linearizable, so
    /// only this is certain: the value has taken effect by now.
    pub(super) fn on_register_scan(
        &mut self,
        table_key: TableKey,
        siblings: &[Sibling],
        operation: u32,
        now: u64,
    ) {
        let is_register = self.is_register(table_key.0);
        if let Some(held @ Held::Value(_)) =
            held(siblings).filter(|_| is_register && !self.is_counter(table_key))
        {
            let step = Step { before: Some(held), ..reading(Some(operation), (0, now)) };
            self.lines.readings.entry(table_key).or_default().push(step);
        }
    }

    /// Checks the line of each key, after the end of the run. Tables that were dropped meanwhile, or may
    /// have lost writes, are not judged. `moments` replace the times of the steps of transactions.
    pub(crate) fn judge_lines(
        &self,
        is_dropped: impl Fn(u32) -> bool,
        moments: &Moments,
        verdict: &mut Verdict,
    ) {
        let is_left_out = |table| is_dropped(table) || self.may_have_lost(table);
        let mut lines = self.lines.readings.clone();
        lines.values_mut().flatten().for_each(|step| *step = step.narrowed(moments));
        for (id, write) in &self.writes {
            if !self.is_register(write.table_key.0) || write.refused {
                continue;
            }
            let after = if write.deletes() { Held::Nothing } else { Held::Value(*id) };
            let step = Step {
                operation: Some(*id),
                began_us: write.began,
                ended_us: write.acknowledged.unwrap_or(NEVER_US),
                before: self.lines.required.get(id).copied(),
                after: Some(after),
            }
            .narrowed(moments);
            // Invariants 5 and 21 judge the time of an expiry.
            let expiry = Step {
                ended_us: NEVER_US,
                before: Some(after),
                after: Some(Held::Nothing),
                ..step
            };
            let expiry = Some(expiry).filter(|_| write.ttl_ms.is_some() && !write.deletes());
            lines.entry(write.table_key).or_default().extend([step].into_iter().chain(expiry));
        }
        for (table_key, steps) in lines {
            if is_left_out(table_key.0) {
                continue;
            }
            let fault = find_fault(&steps);
            verdict.expect(fault.is_none(), || format!("{table_key:?}: {fault:?}"));
        }
        for (table_key, counter) in &self.lines.counters {
            if is_left_out(table_key.0) {
                continue;
            }
            let additions =
                counter.additions.iter().map(|(id, times)| moments.narrow(Some(*id), *times));
            let sums =
                counter.sums.iter().map(|sum| Sum { step: sum.step.narrowed(moments), ..*sum });
            let fault = find_impossible_sum(&Vec::from_iter(additions), &Vec::from_iter(sums));
            verdict.expect(fault.is_none(), || format!("{table_key:?}: {fault:?}"));
        }
    }
}

/// A step that changes nothing.
fn reading(operation: Option<u32>, (began_us, ended_us): (u64, u64)) -> Step {
    Step { operation, began_us, ended_us, before: None, after: None }
}
