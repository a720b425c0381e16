//! The order of each list, which is its longest read, and the anomalies that single keys show.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::Transactions;
use crate::checker::verdict::Verdict;
use crate::history::{Kind, Step};

/// What is known about one key.
#[derive(Debug, Default)]
pub(super) struct List<'a> {
    /// The elements that were read, in their order.
    pub(super) order: &'a [i64],
    /// The reads that agree with `order`.
    pub(super) reads: Vec<Read<'a>>,
    /// The committed appends that no read has, as their writers and elements. They follow all of `order`.
    pub(super) unread: Vec<(usize, i64)>,
}

/// A read of an acknowledged transaction.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read<'a> {
    pub(super) reader: usize,
    list: &'a [i64],
    /// The list without the reader's own appends: what the key held before the transaction.
    pub(super) before: &'a [i64],
    /// Whether the reader also appends to the key.
    pub(super) is_updating: bool,
}

/// Reports the anomalies that need no cycle, and returns the lists by key. A list with a duplicate has no order, and is left out.
pub(super) fn check<'a>(
    transactions: &'a Transactions<'_>,
    verdict: &mut Verdict,
) -> BTreeMap<i64, List<'a>> {
    let mut checker = Checker { transactions, verdict };
    let mut lists: BTreeMap<i64, List<'a>> = BTreeMap::new();
    for reader in 0..transactions.all.len() {
        for (key, read) in checker.reads_of(reader) {
            lists.entry(key).or_default().reads.push(read);
        }
    }
    let mut seen = HashSet::new();
    lists.retain(|key, list| checker.find_order(*key, list, &mut seen));
    for (writer, transaction) in transactions.all.iter().enumerate() {
        let has_committed = match transaction.call.kind() {
            Kind::Info => transaction.appends().any(|append| seen.contains(&append)),
            kind => kind == Kind::Ok,
        };
        let unread = transaction.appends().filter(|it| has_committed && !seen.contains(it));
        for (key, element) in unread {
            match lists.get_mut(&key) {
                Some(list) => list.unread.push((writer, element)),
                None => checker.verdict.never_read += usize::from(transaction.call.is_ok()),
            }
        }
    }
    for (key, list) in &lists {
        checker.check_reads(*key, list);
        checker.check_unread(*key, list);
    }
    lists
}

struct Checker<'a, 'v> {
    transactions: &'a Transactions<'a>,
    verdict: &'v mut Verdict,
}

impl<'a> Checker<'a, '_> {
    /// The last read of each key in a transaction. Reports reads that contradict the transaction's other steps.
    fn reads_of(&mut self, reader: usize) -> BTreeMap<i64, Read<'a>> {
        let transactions = self.transactions;
        let mut reads: BTreeMap<i64, Read<'a>> = BTreeMap::new();
        let mut appended: HashMap<i64, Vec<i64>> = HashMap::new();
        for step in &transactions.all[reader].steps {
            let (key, own) = (step.key(), appended.entry(step.key()).or_default());
            let list = match step {
                Step::Read { list, .. } => list.as_slice(),
                Step::Append { element, .. } => {
                    own.push(*element);
                    continue;
                }
            };
            let is_own = |element: &i64| transactions.writer(key, *element) == Some(reader);
            let before = list.strip_suffix(own.as_slice()).filter(|before| {
                !before.last().is_some_and(is_own)
                    && reads.get(&key).is_none_or(|earlier| earlier.before == *before)
            });
            match before {
                // A later read replaces an earlier one, because it may show more of the order.
                Some(before) => {
                    _ = reads.insert(key, Read { reader, list, before, is_updating: false })
                }
                None => {
                    let message =
                        format!("a read of {} contradicts its other steps", self.name(reader));
                    self.report("inconsistent transaction", key, message, &[reader]);
                }
            }
        }
        for (key, read) in &mut reads {
            read.is_updating = !appended[key].is_empty();
        }
        reads
    }

    /// Sets the order of a list, removes the reads that contradict it, and adds all elements that were read to `seen`. Returns
    /// whether the list has an order.
    fn find_order(
        &mut self,
        key: i64,
        list: &mut List<'a>,
        seen: &mut HashSet<(i64, i64)>,
    ) -> bool {
        let longest = list.reads.iter().rev().max_by_key(|read| read.list.len());
        let longest = *longest.expect("a list is known by its reads");
        // Most reads are prefixes of the longest, so their elements need no check of their own.
        let has_order = self.check_elements(key, longest, seen);
        list.order = longest.list;
        list.reads.retain(|read| {
            let is_prefix = longest.list.starts_with(read.list);
            if !is_prefix {
                let (one, other) = (self.name(read.reader), self.name(longest.reader));
                let message = format!(
                    "of the lists that {one} and {other} have read, neither begins with the other"
                );
                self.report("incompatible order", key, message, &[read.reader, longest.reader]);
                self.check_elements(key, *read, seen);
            }
            is_prefix
        });
        has_order
    }

    /// Checks where the elements of a read come from. Returns whether they are distinct.
    fn check_elements(&mut self, key: i64, read: Read<'_>, seen: &mut HashSet<(i64, i64)>) -> bool {
        let (reader, name) = (read.reader, self.name(read.reader));
        let mut earlier = HashSet::new();
        for &element in read.list {
            if !earlier.insert(element) {
                self.report(
                    "duplicate element",
                    key,
                    format!("{name} has read {element} twice"),
                    &[reader],
                );
                continue;
            }
            if !seen.insert((key, element)) {
                continue;
            }
            let Some(append) = self.transactions.appends.get(&(key, element)).copied() else {
                let message = format!("{name} has read {element}, which no transaction appends");
                self.report("unknown element", key, message, &[reader]);
                continue;
            };
            let both = [append.writer, reader];
            if self.transactions.writer(key, element).is_none() {
                let message = format!(
                    "{name} has read {element}, although {} has failed",
                    self.name(append.writer)
                );
                self.report("aborted read (G1a)", key, message, &both);
            } else if let Some(previous) = append.previous.filter(|it| !earlier.contains(it)) {
                let writer = self.name(append.writer);
                let message = format!(
                    "{writer} has appended {previous} before {element}, but {name} has not read that"
                );
                self.report("appends out of order", key, message, &both);
            }
        }
        earlier.len() == read.list.len()
    }

    /// Reports reads in the middle of another transaction, and updates of the same state.
    fn check_reads(&mut self, key: i64, list: &List<'_>) {
        let mut updaters = HashMap::new();
        for read in &list.reads {
            if let Some(&last) = read.before.last()
                && let Some(append) = self.transactions.appends.get(&(key, last)).copied()
                && !append.is_last
            {
                let (reader, writer) = (self.name(read.reader), self.name(append.writer));
                let message = format!(
                    "{reader} has read {last}, but not what {writer} has appended after it"
                );
                self.report("intermediate read (G1b)", key, message, &[append.writer, read.reader]);
            }
            if read.is_updating
                && let Some(other) = updaters.insert(read.before.len(), read.reader)
            {
                let (one, two) = (self.name(other), self.name(read.reader));
                let message = format!(
                    "{one} and {two} have read the same list, and both have appended to it"
                );
                self.report("lost update", key, message, &[other, read.reader]);
            }
        }
    }

    /// Reports the acknowledged appends that no read has, although one began afterwards.
    fn check_unread(&mut self, key: i64, list: &List<'_>) {
        let all = &self.transactions.all;
        let reader = list.reads.last().expect("the longest read agrees with the order").reader;
        for &(writer, element) in &list.unread {
            if all[writer].call.ended() < all[reader].call.began() {
                let (one, other) = (self.name(writer), self.name(reader));
                let message = format!(
                    "{one} has appended {element}, but neither {other} nor any other read has it"
                );
                self.report("lost append", key, message, &[writer, reader]);
            } else {
                self.verdict.never_read += usize::from(all[writer].call.is_ok());
            }
        }
    }

    fn name(&self, transaction: usize) -> String {
        self.transactions.name(transaction)
    }

    fn report(&mut self, name: &'static str, key: i64, message: String, transactions: &[usize]) {
        let operations = self.transactions.lines(transactions);
        self.verdict.report(name, key, message, operations);
    }
}
