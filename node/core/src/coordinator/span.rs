//! The coordinator of a **span**: a page of a run of virtual nodes, for the export of a table with few items.
//!
//! 1. The first virtual node is read like any page. If it has more than a few items, that is the answer.
//! 2. Each replica is asked once in which of the other virtual nodes it has no keys (see `search`).
//! 3. The virtual nodes that may have keys are read like any page, several at a time. Their items are joined in their order.
//!
//! The answer may end after any virtual node. So a span fails only with its first one, and is answered in half of its time.

mod search;

use std::collections::VecDeque;

use quoit_protocol::index::IndexPage;
use quoit_protocol::{
    ClientResponse, Export, Failure, FailureCode, Head, Item, Key, Page, SpanPage,
};
use quoit_ring::{HybridTime, NodeId, TableId, VnodeIndex};

use self::search::Search;
use crate::event::Fence;
use crate::messages::operation::{OperationId, Origin, Progress, not_done};
use crate::replica::{PAGE_BYTES_MAX, ReplicaAnswer};
use crate::time::Instant;
use crate::turn::Turn;

/// Maximum number of items in the first virtual node with which the span goes on.
const FIRST_ITEMS_MAX: usize = 2;
/// Maximum number of virtual nodes that a span searches.
const VNODES_MAX: u32 = 4_096;
/// Maximum number of virtual nodes after the first one that a span reads.
const READS_MAX: usize = 64;
/// Maximum number of these that are read or wait for their turn.
const WINDOW: usize = 16;

/// The arguments of [`SpanExport::begin`], already checked.
#[derive(Debug)]
pub(crate) struct SpanParts {
    pub(crate) id: OperationId,
    pub(crate) origin: Origin,
    pub(crate) deadline: Instant,
    /// The page of the first virtual node.
    pub(crate) first: Export,
    pub(crate) index: Option<TableId>,
    pub(crate) end: u32,
}

/// A span that has not been answered.
#[derive(Debug)]
pub(crate) struct SpanExport {
    parts: SpanParts,
    /// From this time on, the client gets what there is, once the first virtual node is read.
    hurry_at: Instant,
    step: Step,
    /// The virtual nodes whose pages were asked for and are not in `items` yet, ascending, with the answers.
    reads: VecDeque<(u32, Option<Result<IndexPage, Failure>>)>,
    items: Vec<Item>,
    /// Number of pages in `items`, without an empty first one.
    page_count: usize,
    bytes: usize,
    lag_ms: u64,
}

#[derive(Debug)]
enum Step {
    First,
    Searching(Search),
    /// The virtual nodes that are still to be asked for, and the first one about which nothing is known.
    Reading(VecDeque<u32>, u32),
}

impl SpanExport {
    /// Begins a span with the page of its first virtual node.
    pub(crate) fn begin(parts: SpanParts, turn: &mut Turn<'_>) -> Self {
        let (now, first) = (turn.instant(), parts.first.head.vnode.0);
        let mut export = parts.first.clone();
        export.head.trace = None;
        turn.outbox.export_for_span(parts.id.request(0), export, parts.index);
        Self {
            hurry_at: now.plus_ms(parts.deadline.ms_since(now) / 2),
            parts: SpanParts { end: parts.end.min(first + VNODES_MAX), ..parts },
            step: Step::First,
            reads: VecDeque::from([(first, None)]),
            items: Vec::new(),
            page_count: 0,
            bytes: 0,
            lag_ms: 0,
        }
    }

    /// When [`SpanExport::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Instant {
        match &self.step {
            // The page has the same deadline, and knows better why it has failed.
            Step::First => self.parts.deadline.plus_ms(1),
            Step::Searching(search) => search.ends_at.min(self.hurry_at),
            Step::Reading(..) => self.hurry_at,
        }
    }

    /// What this node's own replica compares with the record again before its answer counts.
    pub(crate) fn fence(&self) -> Option<Fence> {
        let Step::Searching(search) = &self.step else { return None };
        Some(search.fence)
    }

    /// A replica has named its empty virtual nodes.
    pub(crate) fn on_answer(
        &mut self,
        from: NodeId,
        answer: ReplicaAnswer,
        turn: &mut Turn<'_>,
    ) -> Progress {
        if let (Step::Searching(search), ReplicaAnswer::EmptyVnodes(empty)) =
            (&mut self.step, answer)
        {
            search.on_answer(from, empty.as_deref().ok());
        }
        self.advance(turn)
    }

    /// The connection to a peer is lost.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId, turn: &mut Turn<'_>) -> Progress {
        if let Step::Searching(search) = &mut self.step {
            search.on_peer_lost(node);
        }
        self.advance(turn)
    }

    /// The time of [`SpanExport::next_deadline`] has come.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>) -> Progress {
        if let Step::First = self.step {
            turn.refuse(
                self.parts.origin,
                not_done(FailureCode::Unavailable, "the page was not read in time"),
            );
            return Progress::Done;
        }
        self.advance(turn)
    }

    /// The page of a virtual node has been read. The slot is its distance from the first one.
    pub(crate) fn on_page(
        &mut self,
        slot: u16,
        response: ClientResponse,
        turn: &mut Turn<'_>,
    ) -> Progress {
        let vnode = self.parts.first.head.vnode.0 + u32::from(slot);
        if let Some((_, answer)) = self.reads.iter_mut().find(|(it, _)| *it == vnode) {
            *answer = Some(match response {
                ClientResponse::Page(page) => Ok(IndexPage { page, lag_ms: 0 }),
                ClientResponse::IndexPage(page) => Ok(page),
                ClientResponse::Failure(failure) => Err(failure),
                other => unreachable!("an export is not answered by {other:?}"),
            });
        }
        self.advance(turn)
    }

    /// Takes the pages that are next, and then goes on or answers the client.
    fn advance(&mut self, turn: &mut Turn<'_>) -> Progress {
        while let Some((vnode, answer)) = self.reads.front_mut()
            && let Some(answer) = answer.take()
        {
            let (vnode, is_first) = (*vnode, matches!(self.step, Step::First));
            match answer {
                Err(failure) if is_first => {
                    turn.refuse(self.parts.origin, failure);
                    return Progress::Done;
                }
                Ok(IndexPage { page, lag_ms }) if is_first || self.has_room_for(&page.items) => {
                    self.page_count += usize::from(!is_first || !page.items.is_empty());
                    self.bytes += size_bytes(&page.items);
                    self.items.extend(page.items);
                    self.lag_ms = self.lag_ms.max(lag_ms);
                    if page.after.is_some() {
                        return self.answer(vnode, page.after, turn);
                    }
                }
                // The next request begins with this virtual node.
                Ok(_) | Err(_) => return self.answer(vnode, None, turn),
            }
            self.reads.pop_front();
        }
        let second = self.parts.first.head.vnode.0 + 1;
        let is_over = self.room() == 0 || turn.instant() >= self.hurry_at;
        match &self.step {
            Step::First if !self.reads.is_empty() => return Progress::Continue,
            Step::First | Step::Searching(_) if is_over || self.items.len() > FIRST_ITEMS_MAX => {
                return self.answer(second, None, turn);
            }
            Step::First => match Search::begin(&self.parts, turn) {
                Some(search) => self.step = Step::Searching(search),
                None => return self.answer(second, None, turn),
            },
            Step::Searching(_) | Step::Reading(..) => {}
        }
        if let Step::Searching(search) = &self.step {
            let Some(mut open) = search.result(turn) else { return Progress::Continue };
            let unknown = open.get(READS_MAX).copied().unwrap_or(self.parts.end);
            open.truncate(READS_MAX);
            self.step = Step::Reading(open, unknown);
        }
        self.read_on(is_over, turn)
    }

    /// Asks for further pages, or answers the client.
    fn read_on(&mut self, is_over: bool, turn: &mut Turn<'_>) -> Progress {
        let (limit, first) = (self.room(), self.parts.first.head.clone());
        let window = self.window();
        let Step::Reading(open, unknown) = &mut self.step else {
            unreachable!("the search has ended")
        };
        let next = self.reads.front().map(|(vnode, _)| vnode).or(open.front()).copied();
        let (Some(_), false, Some(record)) = (next, is_over, turn.cluster.consensus.current())
        else {
            let next = next.unwrap_or(*unknown);
            return self.answer(next, None, turn);
        };
        let deadline_ms = u32::try_from(self.hurry_at.ms_since(turn.instant())).unwrap_or(u32::MAX);
        while self.reads.len() < window
            && let Some(vnode) = open.pop_front().map(VnodeIndex)
        {
            let configuration = record.configuration(vnode);
            let head = Head { vnode, configuration, deadline_ms, trace: None, ..first };
            let slot = u16::try_from(vnode.0 - first.vnode.0).expect("a span is bounded");
            let export = Export { head, after: None, limit };
            turn.outbox.export_for_span(self.parts.id.request(slot), export, self.parts.index);
            self.reads.push_back((vnode.0, None));
        }
        Progress::Continue
    }

    /// Number of pages that will probably fill the room, if they are like those so far.
    fn window(&self) -> usize {
        let by_items = self.room() as usize * self.page_count / self.items.len().max(1);
        let by_bytes =
            PAGE_BYTES_MAX.saturating_sub(self.bytes) * self.page_count / self.bytes.max(1);
        by_items.min(by_bytes).clamp(1, WINDOW)
    }

    /// Number of items that the page can still take.
    fn room(&self) -> u32 {
        let count = u32::try_from(self.items.len()).unwrap_or(u32::MAX);
        if self.bytes < PAGE_BYTES_MAX { self.parts.first.limit.saturating_sub(count) } else { 0 }
    }

    fn has_room_for(&self, items: &[Item]) -> bool {
        items.len() <= self.room() as usize && size_bytes(items) <= PAGE_BYTES_MAX
    }

    fn answer(&mut self, next: u32, after: Option<Key>, turn: &mut Turn<'_>) -> Progress {
        let page = Page { time: HybridTime::ZERO, items: std::mem::take(&mut self.items), after };
        turn.reply(
            self.parts.origin,
            Box::new(SpanPage { page, next, lag_ms: self.lag_ms }).into(),
        );
        Progress::Done
    }
}

fn size_bytes(items: &[Item]) -> usize {
    let values = |item: &Item| item.siblings.iter().map(|it| it.value.len()).sum::<usize>();
    items.iter().map(|item| item.key.size_bytes() + item.context.len() + values(item)).sum()
}
