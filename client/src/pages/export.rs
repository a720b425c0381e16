//! Exports: reads of a whole table or of a part of it, virtual node by virtual node.
//!
//! While few items are found, one request names all virtual nodes that are left, and the node skips the empty ones.

use std::collections::VecDeque;
use std::ops::Range;

use quoit_protocol::index::{ExportIndex, IndexPage};
use quoit_protocol::{ClientResponse, ExportSpan, Head, Key, SpanPage};
use quoit_ring::{TableId, VnodeCount, VnodeIndex};
use quoit_session::{Answer, Request};

use super::read_ahead::ReadAhead;
use super::{Pages, State, page_with_lag};
use crate::client::Submission;
use crate::{ReadError, Table};

/// Minimum number of requests in flight in an export without an order, whose caller wants the whole table.
const UNORDERED_REQUESTS_MIN: usize = 8;
/// Reading ahead takes at most one of this many equal shares of the client's limit on requests in flight.
const CLIENT_SHARES: usize = 8;
/// Number of virtual nodes for each item from which on one request names many of them.
const SPARSE_VNODES_PER_ITEM: u64 = 2;

impl Table {
    /// Reads the whole table, several virtual nodes at a time. Each item is read at the read level. The result is
    /// not a snapshot of one point in time.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// for name in ["alice", "bob", "carol"] {
    ///     carts.replace(name, "3 apples").await?;
    /// }
    /// assert_eq!(carts.export().collect().await?.len(), 3);
    /// # Ok(()) });
    /// ```
    pub fn export(&self) -> Pages {
        let vnodes = 0..self.driver.record().vnodes.get();
        Pages::new(self.clone(), State::Export(Export::new(vnodes, false)))
    }

    /// As [`Table::export`], but in an order that never changes: that of the ring. So a later export can continue after
    /// the last key of this one, which need not exist any more. `None` begins with the first item.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// for name in ["alice", "bob", "carol"] {
    ///     carts.replace(name, "3 apples").await?;
    /// }
    /// let all = carts.export_after(None).collect().await?;
    /// let rest = carts.export_after(Some(all[0].key.clone())).collect().await?;
    /// assert_eq!(rest, all[1..]);
    /// # Ok(()) });
    /// ```
    pub fn export_after(&self, after: Option<Key>) -> Pages {
        self.export_part(0, 1, after)
    }

    /// As [`Table::export_after`], but only one of `parts` equal runs of virtual nodes, so that several workers can share
    /// an export. `part` counts from 0; [`Pages::next`] fails unless it is less than `parts`. If there are more parts than
    /// virtual nodes, some parts are empty. A key `after` before the part skips nothing, and one after the part skips all.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// carts.replace("alice", "3 apples").await?;
    /// let part = carts.part_of(b"alice", 2);
    /// assert_eq!(carts.export_part(part, 2, None).collect().await?.len(), 1);
    /// assert_eq!(carts.export_part(1 - part, 2, None).collect().await?.len(), 0);
    /// # Ok(()) });
    /// ```
    pub fn export_part(&self, part: u32, parts: u32, after: Option<Key>) -> Pages {
        if part >= parts {
            let reason =
                format!("an export in {parts} parts has no part {part}: parts count from 0");
            return Pages::new(self.clone(), State::Invalid(reason));
        }
        Pages::new(self.clone(), State::Export(Export::of_part(self, None, (part, parts), after)))
    }

    /// As [`Table::export_after`], for a run of virtual nodes.
    pub(crate) fn export_vnodes(&self, vnodes: Range<u32>) -> Pages {
        Pages::new(self.clone(), State::Export(Export::new(vnodes, true)))
    }

    /// The part in which [`Table::export_part`] returns the items of a partition key, if there are `parts` parts.
    pub fn part_of(&self, partition: &[u8], parts: u32) -> u32 {
        part_with(self.vnode_of(partition), parts, self.driver.record().vnodes)
    }

    /// The virtual node of a partition key. It never changes, and is the same in all tables of a cluster.
    pub fn vnode_of(&self, partition: &[u8]) -> VnodeIndex {
        let record = self.driver.record();
        record.vnodes.vnode_of(record.token(partition))
    }
}

/// The virtual nodes of a part, which must be less than `parts`.
fn vnodes_of(part: u32, parts: u32, vnodes: VnodeCount) -> Range<u32> {
    let first = |part: u32| {
        let first = u64::from(part) * u64::from(vnodes.get()) / u64::from(parts);
        u32::try_from(first).expect("at most the number of virtual nodes")
    };
    first(part)..first(part + 1)
}

/// The inverse of [`vnodes_of`]: the last part that begins at this virtual node or before it.
fn part_with(vnode: VnodeIndex, parts: u32, vnodes: VnodeCount) -> u32 {
    let end = u64::from(vnode.0 + 1) * u64::from(parts);
    u32::try_from(end.saturating_sub(1) / u64::from(vnodes.get())).expect("less than `parts`")
}

/// An export in progress. A virtual node moves from `unasked` to `in_flight`, and between that and `waiting`, until its
/// last page was returned.
#[derive(Debug)]
pub(crate) struct Export {
    /// The id of a global index, if the export reads its entries instead of the table's items.
    index: Option<TableId>,
    /// The first virtual node of the export.
    first: u32,
    unasked: Range<u32>,
    /// Virtual nodes with more pages, and those whose last request failed.
    waiting: VecDeque<Position>,
    in_flight: VecDeque<(Position, Submission)>,
    /// The request for all of `unasked`. No other one is in flight meanwhile.
    span: Option<Submission>,
    /// Whether each virtual node is returned whole before the next one.
    is_ordered: bool,
    read_ahead: ReadAhead,
}

/// Where the next page of a virtual node begins.
#[derive(Debug)]
struct Position {
    vnode: VnodeIndex,
    after: Option<Key>,
}

impl Position {
    fn request(&self, table: &Table, limit: u32) -> quoit_protocol::Export {
        let head = Head { vnode: self.vnode, ..Head::of(table.definition().id) };
        quoit_protocol::Export { head, after: self.after.clone(), limit }
    }
}

impl Export {
    fn new(vnodes: Range<u32>, is_ordered: bool) -> Self {
        Self {
            index: None,
            first: vnodes.start,
            unasked: vnodes,
            waiting: VecDeque::new(),
            in_flight: VecDeque::new(),
            span: None,
            is_ordered,
            read_ahead: ReadAhead::default(),
        }
    }

    /// An ordered export of a part, which must be less than `parts`.
    pub(crate) fn of_part(
        table: &Table,
        index: Option<TableId>,
        (part, parts): (u32, u32),
        after: Option<Key>,
    ) -> Self {
        let vnodes = vnodes_of(part, parts, table.driver.record().vnodes);
        let mut export = Self { index, ..Self::new(vnodes, true) };
        if let Some(key) = after {
            export.skip_to(table.vnode_of(&key.partition), key);
        }
        export
    }

    /// Lets a new export begin after a key, which is in this virtual node.
    fn skip_to(&mut self, vnode: VnodeIndex, key: Key) {
        if self.unasked.contains(&vnode.0) {
            self.waiting.push_back(Position { vnode, after: Some(key) });
        }
        self.first = vnode.0.clamp(self.unasked.start, self.unasked.end);
        self.unasked.start = (vnode.0 + 1).clamp(self.unasked.start, self.unasked.end);
    }

    /// See [`Pages::finished_vnodes`].
    pub(crate) fn finished_vnodes(&self) -> Option<VnodeIndex> {
        let open = self.waiting.iter().chain(self.in_flight.iter().map(|(position, _)| position));
        let first_open = open.map(|position| position.vnode.0).min().unwrap_or(self.unasked.start);
        (first_open > self.first).then(|| VnodeIndex(first_open - 1))
    }

    /// Returns the next page, which may be empty; `None` at the end.
    pub(crate) async fn next(
        &mut self,
        table: &Table,
        page_items: u32,
    ) -> Result<Option<IndexPage>, ReadError> {
        if self.is_sparse() && self.waiting.is_empty() && self.in_flight.is_empty() {
            return self.next_span(table, page_items).await.map(Some);
        }
        self.fill(table, page_items)?;
        let Some((_, submission)) = self.in_flight.front_mut() else { return Ok(None) };
        // The submission stays in the queue while it is awaited. So no page is lost if the caller drops this
        // future.
        let outcome = page_with_lag(table, submission).await;
        let (position, _) = self.in_flight.pop_front().expect("it was awaited");
        match outcome {
            Ok(IndexPage { page, lag_ms }) => {
                if page.after.is_some() {
                    self.waiting.push_front(Position { after: page.after.clone(), ..position });
                }
                self.read_ahead.note(&page.items);
                Ok(Some(IndexPage { page, lag_ms }))
            }
            Err(error) => {
                self.waiting.push_front(position);
                Err(error)
            }
        }
    }

    /// Whether most virtual nodes that are left are probably empty.
    fn is_sparse(&self) -> bool {
        let finished = self.finished_vnodes().map_or(0, |last| last.0 + 1 - self.first);
        !self.unasked.is_empty()
            && (self.read_ahead.items() * SPARSE_VNODES_PER_ITEM <= finished.into()
                || self.read_ahead.has_lone_page())
    }

    /// Reads on through the virtual nodes that were not asked yet, with one request.
    async fn next_span(&mut self, table: &Table, page_items: u32) -> Result<IndexPage, ReadError> {
        let submission = match &mut self.span {
            Some(submission) => submission,
            unsent => {
                let position = Position { vnode: VnodeIndex(self.unasked.start), after: None };
                let (export, index) = (position.request(table, page_items), self.index);
                let span = Box::new(ExportSpan { export, index, end: self.unasked.end });
                unsent.insert(table.read(Request::new(span))?)
            }
        };
        let outcome = submission.wait(table.name()).await;
        self.span = None;
        let SpanPage { page, next, lag_ms } = match outcome?.answer {
            Answer::Other(ClientResponse::SpanPage(answer)) => *answer,
            other => unreachable!("the session answers with a page, not {other:?}"),
        };
        self.unasked.start = next + u32::from(page.after.is_some());
        if page.after.is_some() {
            self.waiting.push_back(Position { vnode: VnodeIndex(next), after: page.after.clone() });
        }
        self.read_ahead.note(&page.items);
        Ok(IndexPage { page, lag_ms })
    }

    /// Sends the requests of all waiting virtual nodes, and as many others as [`ReadAhead`] allows.
    fn fill(&mut self, table: &Table, page_items: u32) -> Result<(), ReadError> {
        let least = if self.is_ordered { 1 } else { UNORDERED_REQUESTS_MIN };
        let share = table.driver.in_flight_max / CLIENT_SHARES;
        let requests = self.read_ahead.requests(page_items).min(share).max(least);
        // A span follows once the requests in flight have ended.
        let requests = if self.is_sparse() { 0 } else { requests };
        // A waiting virtual node is asked even if too many requests are in flight: its page may be the next to return.
        while let Some(position) = self.waiting.pop_front().or_else(|| self.begin_vnode(requests)) {
            let export = position.request(table, page_items);
            let request = match self.index {
                Some(index) => Request::new(Box::new(ExportIndex { export, index })),
                None => Request::new(export),
            };
            let place = match self.is_ordered {
                true => self.in_flight.partition_point(|(other, _)| other.vnode < position.vnode),
                false => self.in_flight.len(),
            };
            match table.read(request) {
                Ok(submission) => self.in_flight.insert(place, (position, submission)),
                Err(error) => {
                    self.waiting.push_front(position);
                    // Other requests of this client use up its limit: continue with those that come before this one.
                    let full = matches!(error, ReadError::Overloaded { .. });
                    return if full && place > 0 { Ok(()) } else { Err(error) };
                }
            }
        }
        Ok(())
    }

    /// Takes the next virtual node that was not asked yet, if fewer than `requests` are in flight.
    fn begin_vnode(&mut self, requests: usize) -> Option<Position> {
        if self.in_flight.len() >= requests {
            return None;
        }
        Some(Position { vnode: VnodeIndex(self.unasked.next()?), after: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_virtual_node_is_in_exactly_one_part() {
        for vnodes in [1, 8, 1_024, VnodeCount::MAX].map(|count| VnodeCount::new(count).unwrap()) {
            for parts in [1, 2, 3, 7, 1_000, 1_024, 1_025, 1_000_000, u32::MAX] {
                for vnode in vnodes.all() {
                    let part = part_with(vnode, parts, vnodes);
                    assert!(part < parts && vnodes_of(part, parts, vnodes).contains(&vnode.0));
                }
            }
            let all = (0..1_025).flat_map(|part| vnodes_of(part, 1_025, vnodes));
            assert!(all.eq(0..vnodes.get()));
        }
    }
}
