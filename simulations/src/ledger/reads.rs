//! Results of reads: each one is recorded, and compared with the history by the checkers that apply
//! to it.

use std::collections::BTreeSet;

use quoit_protocol::{Got, Key, Page, Seen, Sibling};
use quoit_ring::{HybridTime, Level};

use super::{LastContext, Ledger, TableKey, table_key};
use crate::invariants::contexts::{self, Truth};
use crate::invariants::{Checks, reads, refused};
use crate::plan::{Operation, Place};
use crate::workloads::{self, counters, scans, sets};

impl Ledger {
    /// Checks the result of a read.
    pub(crate) fn on_got(
        &mut self,
        operation: &Operation,
        got: &Got,
        now: u64,
        checks: &mut Checks,
        truth: &Truth,
    ) {
        let began = self.began_us(operation.id);
        let table_key = table_key(operation);
        let read = self.read_of(table_key, &got.siblings, checks);
        let vector =
            contexts::check(&mut checks.contexts, truth, table_key, &got.siblings, &got.context);
        self.on_register_read(table_key, &got.siblings, Some(operation.id), (began, now), checks);
        let table = self.tables[table_key.0 as usize].clone();
        let extent = Extent::of(&got.siblings, &got.context);
        // A partial answer has a vector without the omitted siblings, which says nothing about the
        // order of reads.
        let place = self.place(operation.id);
        let ordered = match place {
            Some(place) => place.ordered_reads(),
            None => table.is_monotonic().then_some(None),
        };
        if let Some(group) = ordered.filter(|_| !self.exposed.contains_key(&table_key.0))
            && extent == Extent::All
        {
            let history = self.keys.get_mut(&table_key).expect("the operation has begun");
            let (times, floor) = ((began, now), truth.floor);
            history.seen.entry(group).or_default().on_read(
                &mut checks.monotonic,
                table.policy,
                times,
                floor,
                &vector,
                || format!("read {} of {table_key:?}", operation.id),
            );
        }
        self.judge_expiry(table_key, &read, began, &mut checks.expiry);
        // If the quorums do not overlap, a read may miss anything. If a later write may lose, its
        // acknowledgement says nothing about the next read.
        let is_judged = place.is_some() || (table.intersects() && table.orders_writes());
        if is_judged {
            let (times, siblings) = ((began, now), (&got.siblings[..], extent));
            self.judge(table_key, (&read, extent), (times, place), &mut checks.reads);
            self.judge_elements(table_key, siblings, (began, place), &mut checks.reads);
        }
        let history = self.keys.get_mut(&table_key).expect("the operation has begun");
        let given = LastContext { context: got.context.clone(), covers: read, at_us: now };
        history.contexts.insert(operation.client, given);
    }

    /// Returns the writes that the siblings come from. Each write must exist, belong to this key,
    /// and not have been reported as certainly not done.
    pub(super) fn read_of(
        &mut self,
        table_key: TableKey,
        siblings: &[Sibling],
        checks: &mut Checks,
    ) -> Vec<u32> {
        let mut read = Vec::with_capacity(siblings.len());
        if self.is_counter(table_key) {
            return read;
        }
        let may_return = self.may_forget_refusals(table_key.0);
        for sibling in siblings {
            let id = workloads::read_value(&sibling.value).map(|(id, _)| id);
            let write =
                id.and_then(|id| self.writes.get_mut(&id)).filter(|it| it.table_key == table_key);
            reads::check_origin(&mut checks.reads, write.is_some(), || {
                format!("{id:?} under {table_key:?}")
            });
            let (Some(id), Some(write)) = (id, write) else { continue };
            write.seen = true;
            refused::check(&mut checks.refused, may_return || !write.refused, || {
                format!("{id}: {write:?}")
            });
            read.push(id);
        }
        read
    }

    /// Checks the result of a scan. A page counts as a read of each key of the partition, up to the
    /// last key that the page reaches.
    pub(crate) fn on_page(
        &mut self,
        operation: &Operation,
        page: &Page,
        now: u64,
        checks: &mut Checks,
        truth: &Truth,
    ) {
        let began = self.began_us(operation.id);
        let first = operation.key / workloads::SORT_KEYS * workloads::SORT_KEYS;
        let table = self.tables[operation.table as usize].clone();
        let place = self.place(operation.id);
        for key in first..first + workloads::SORT_KEYS {
            let table_key = (operation.table, key);
            let name: Key = workloads::key(key);
            let item = page.items.iter().find(|item| item.key == name);
            let siblings = item.map_or(&[][..], |item| &item.siblings);
            let read = self.read_of(table_key, siblings, checks);
            self.on_register_scan(table_key, siblings, operation.id, now);
            let extent = item.map_or(Extent::All, |item| Extent::of(siblings, &item.context));
            if let Some(item) = item.filter(|item| !item.context.is_empty()) {
                contexts::check(&mut checks.contexts, truth, table_key, siblings, &item.context);
            }
            let reached =
                page.after.as_ref().is_none_or(|after| match scans::is_descending(operation) {
                    true => name.sort >= after.sort,
                    false => name.sort <= after.sort,
                });
            if reached
                && self.keys.contains_key(&table_key)
                && (place.is_some() || (table.intersects() && table.orders_writes()))
            {
                self.judge(table_key, (&read, extent), ((began, now), place), &mut checks.reads);
            }
        }
    }

    /// Checks the result of a read at level All after the end of all faults. Reads of `register`
    /// tables ask a majority, whatever their level is.
    pub(crate) fn on_final_got(
        &mut self,
        table_key: TableKey,
        got: &Got,
        (began, now): (u64, u64),
        checks: &mut Checks,
        truth: &Truth,
    ) {
        contexts::check(&mut checks.contexts, truth, table_key, &got.siblings, &got.context);
        let read = self.read_of(table_key, &got.siblings, checks);
        self.on_register_read(table_key, &got.siblings, None, (began, now), checks);
        let table = self.tables[table_key.0 as usize].clone();
        // All replicas were read, so no acknowledged write may be missing, whatever the levels of
        // the table are.
        let place = self.is_over_datacenters.then_some(Place { level: Level::All, datacenter: 0 });
        if table.orders_writes() || place.is_some() {
            let extent = Extent::of(&got.siblings, &got.context);
            let (times, siblings) = ((now, now), (&got.siblings[..], extent));
            self.judge(table_key, (&read, extent), (times, place), &mut checks.acknowledged);
            self.judge_elements(table_key, siblings, (now, place), &mut checks.acknowledged);
        }
        if table.policy.keeps_one() && !self.may_have_lost(table_key.0) {
            self.judge_session(table_key, &read, &mut checks.acknowledged);
        }
    }

    /// The set that a read returned, with the element of this operation added.
    pub(crate) fn with_element(&self, operation: &Operation, got: &Got) -> Vec<u8> {
        let (mut elements, _) = union(&got.siblings);
        elements.insert(operation.id);
        sets::encode(&elements)
    }

    /// The counter that a read returned, with this client's part replaced by the number of its
    /// current increment.
    pub(crate) fn with_increment(&mut self, operation: &Operation, got: &Got) -> Vec<u8> {
        let (_, mut parts) = union(&got.siblings);
        let history = self.keys.get_mut(&table_key(operation)).expect("the operation has begun");
        let count = history.counts.entry(operation.client).or_default();
        *count += 1;
        parts.insert(operation.client, *count);
        counters::encode(&parts)
    }
}

/// How many of the siblings a read returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// All siblings.
    All,
    /// The siblings were too large for one answer. The read returned the oldest ones, up to this
    /// time.
    Until(HybridTime),
}

impl Extent {
    pub(super) fn of(siblings: &[Sibling], context: &[u8]) -> Self {
        let is_all = Seen::of_context(context).is_some_and(|seen| !seen.is_partial())
            && (siblings.is_empty() || !context.is_empty());
        let last = siblings.iter().map(|sibling| sibling.written).max().unwrap_or_default();
        if is_all { Self::All } else { Self::Until(last) }
    }

    /// Whether the answer must contain a live write of this time.
    pub(super) fn reaches(self, time: HybridTime) -> bool {
        match self {
            Self::All => true,
            Self::Until(last) => time < last,
        }
    }
}

/// The union of all siblings, as a set and as a counter.
pub(super) fn union(siblings: &[Sibling]) -> (BTreeSet<u32>, counters::Parts) {
    let (mut elements, mut parts) = (BTreeSet::new(), counters::Parts::new());
    for sibling in siblings {
        let rest = workloads::read_value(&sibling.value).map_or(&[][..], |(_, rest)| rest);
        elements.extend(sets::elements(rest));
        counters::merge(&mut parts, rest);
    }
    (elements, parts)
}
