//! The second half of a query of a local index. A row is only a candidate: it may belong to a value that was replaced, or that
//! never takes effect. So its item is read like any key, and is returned if its value has the row's key.
//!
//! Each item is read once for a page, however many rows name it. The page ends after a row that was judged, and the next one begins
//! there. So pages neither skip nor repeat an item that keeps its key in the index.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quoit_protocol::index::{IndexPage, IndexedValue};
use quoit_protocol::{
    ClientResponse, Failure, FailureCode, Get, Item, Key, Page, Seen, Sibling, value_checksum,
};
use quoit_ring::HybridTime;

use super::QueryParts;
use crate::admission;
use crate::messages::operation::{Progress, not_done};
use crate::messages::rows::{RowRange, WireIndexRow};
use crate::replica::PAGE_BYTES_MAX;
use crate::time::Instant;
use crate::turn::Turn;

/// Maximum number of rows whose items are read ahead of the first open row.
const READS_MAX: usize = 16;

/// The merged rows, and the page that is made of them.
#[derive(Debug)]
pub(super) struct Candidates {
    /// The rows that are not judged yet, in the order of the page.
    open: VecDeque<WireIndexRow>,
    /// Whether the range may go on after these rows.
    has_more: bool,
    /// The last row that was judged.
    passed: Option<Bytes>,
    /// The sort keys of the items whose reads have begun. The position is the slot of the read.
    asked: Vec<Bytes>,
    /// The reads, by the sort keys of their items.
    reads: BTreeMap<Bytes, Read>,
    /// Total size of the entries that the reads have brought.
    read_bytes: usize,
    entries: Vec<Item>,
    entries_bytes: usize,
    /// From this time on, the page does not wait for a read unless it has no judged row.
    hurry_at: Instant,
}

#[derive(Debug)]
enum Read {
    Running,
    /// The entry that the item has, until the page takes it.
    Done(Option<Item>),
    Failed(Failure),
}

impl Candidates {
    /// Merges the pages of replicas, up to the first end of a page.
    pub(super) fn merge(
        pages: Vec<(Vec<WireIndexRow>, bool)>,
        range: &RowRange,
        hurry_at: Instant,
    ) -> Self {
        let direction = range.direction();
        let ends = pages.iter().filter_map(|(rows, has_more)| rows.last().filter(|_| *has_more));
        let end = ends.map(|(row, _)| row.clone()).min_by(|a, b| direction.compare(a, b));
        let is_known =
            |row: &Bytes| end.as_ref().is_none_or(|end| direction.compare(row, end).is_le());
        let rows: BTreeMap<Bytes, Bytes> =
            pages.into_iter().flat_map(|(rows, _)| rows).filter(|(row, _)| is_known(row)).collect();
        Self {
            open: direction.walk(rows.into_iter()).collect(),
            has_more: end.is_some(),
            passed: None,
            asked: Vec::new(),
            reads: BTreeMap::new(),
            read_bytes: 0,
            entries: Vec::new(),
            entries_bytes: 0,
            hurry_at,
        }
    }

    pub(super) fn on_read(&mut self, slot: u16, response: ClientResponse, parts: &QueryParts) {
        let Some(sort) = self.asked.get(usize::from(slot)).cloned() else { return };
        let read = match response {
            ClientResponse::Got(got) => {
                let key = Key { partition: parts.range.partition.clone(), sort: sort.clone() };
                let entry = got.siblings.first().map(|value| entry_of(&key, value, parts));
                entry.transpose().map_or_else(Read::Failed, |entry| Read::Done(entry.flatten()))
            }
            ClientResponse::Failure(failure) => Read::Failed(failure),
            other => unreachable!("a read is not answered by {other:?}"),
        };
        if let Read::Done(Some(entry)) = &read {
            self.read_bytes += size_bytes(entry);
        }
        self.reads.insert(sort, read);
    }

    /// Judges the rows whose items are read. Then begins further reads, or answers the client.
    pub(super) fn advance(&mut self, parts: &QueryParts, turn: &mut Turn<'_>) -> Progress {
        self.judge(parts);
        let Some((_, first)) = self.open.front().filter(|_| self.room(parts) > 0) else {
            return self.answer(parts, turn);
        };
        let failure = match self.reads.get(first) {
            Some(Read::Failed(failure)) => Some(failure.clone()),
            _ if turn.instant() >= parts.deadline => Some(not_done(
                FailureCode::Unavailable,
                "an item of the index was not read in time",
            )),
            _ => None,
        };
        let is_spent = self.read_bytes >= PAGE_BYTES_MAX && !self.reads.contains_key(first);
        if self.passed.is_some()
            && (failure.is_some() || is_spent || turn.instant() >= self.hurry_at)
        {
            return self.answer(parts, turn);
        }
        if let Some(failure) = failure {
            turn.refuse(parts.origin, failure);
            return Progress::Done;
        }
        self.begin_reads(parts, turn);
        Progress::Continue
    }

    fn judge(&mut self, parts: &QueryParts) {
        while self.room(parts) > 0
            && let Some((row, sort)) = self.open.front()
            && let Some(Read::Done(entry)) = self.reads.get_mut(sort)
        {
            if let Some(entry) = entry.take_if(|entry| entry.key.sort == *row) {
                self.entries_bytes += size_bytes(&entry);
                self.entries.push(entry);
            }
            self.passed = self.open.pop_front().map(|(row, _)| row);
        }
    }

    /// Number of entries that the page can still take.
    fn room(&self, parts: &QueryParts) -> usize {
        match self.entries_bytes < PAGE_BYTES_MAX {
            true => parts.limit as usize - self.entries.len(),
            false => 0,
        }
    }

    fn begin_reads(&mut self, parts: &QueryParts, turn: &mut Turn<'_>) {
        for (_, sort) in self.open.iter().take(READS_MAX.min(self.room(parts))) {
            if self.read_bytes >= PAGE_BYTES_MAX || self.reads.contains_key(sort) {
                continue;
            }
            // A page that has run out of slots ends when it is time to hurry.
            let Ok(slot) = u16::try_from(self.asked.len()) else { return };
            self.asked.push(sort.clone());
            self.reads.insert(sort.clone(), Read::Running);
            let mut head = admission::forwarded_head(parts.routing, parts.deadline, None, turn);
            head.trace = None;
            let key = Key { partition: parts.range.partition.clone(), sort: sort.clone() };
            turn.outbox.read_for_scan(
                parts.id.request(slot),
                Get { head, key, at_least: Seen::default() },
            );
        }
    }

    fn answer(&mut self, parts: &QueryParts, turn: &mut Turn<'_>) -> Progress {
        let after = self.passed.take().filter(|_| self.has_more || !self.open.is_empty());
        let after = after.map(|sort| Key { partition: parts.range.partition.clone(), sort });
        let page = Page { time: HybridTime::ZERO, items: std::mem::take(&mut self.entries), after };
        turn.reply(parts.origin, IndexPage { page, lag_ms: parts.lag_ms }.into());
        Progress::Done
    }
}

/// The entry of an item, in the form in which a global index stores it.
fn entry_of(key: &Key, item: &Sibling, parts: &QueryParts) -> Result<Option<Item>, Failure> {
    // The entry gets a checksum of its own, so the client cannot verify that of the item.
    let token = parts.ring_key.token(&key.partition);
    if value_checksum(token, &item.value) != item.checksum {
        return Err(not_done(
            FailureCode::NotServing,
            "an item of the index has arrived damaged: ask another node",
        ));
    }
    let indexed = IndexedValue::new(key, &item.value, parts.has_schema, parts.ring_key)
        .for_indexes([&parts.definition]);
    let Ok(key) = indexed.entry_key(&parts.definition) else { return Ok(None) };
    let value = indexed.entry_value(&parts.definition);
    let sibling = Sibling { checksum: value_checksum(token, &value), value, ..*item };
    Ok(Some(Item { key, siblings: vec![sibling], context: Bytes::new() }))
}

fn size_bytes(entry: &Item) -> usize {
    entry.key.size_bytes() + entry.siblings.iter().map(|it| it.value.len()).sum::<usize>()
}
