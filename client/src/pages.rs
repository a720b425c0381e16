//! [`Pages`]: reads of many items, page by page, from one partition key or a whole table.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use quoit_protocol::{Head, Key, Page, Scan};
use quoit_ring::{VnodeCount, VnodeIndex};
use quoit_session::{Answer, Request};

use crate::client::Submission;
use crate::{Context, ReadError, Table, Value};

/// Maximum number of items per page.
const PAGE_ITEMS_MAX: u32 = 500;
/// Number of virtual nodes that an export reads at the same time.
const EXPORT_VNODES_IN_FLIGHT: usize = 8;

/// Range of a partition key's items. The default is all.
///
/// ```
/// # quoit_sandbox::with_table(async |diary| {
/// use quoit_client::ScanRange;
///
/// for day in ["1", "2", "3"] {
///     diary.replace(("alice", day), "rain").await?;
/// }
/// let range = ScanRange { from: "2".into(), ..ScanRange::default() };
/// let days = diary.scan("alice", range).collect().await?;
/// assert_eq!(days.len(), 2);
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScanRange {
    /// First sort key, inclusive.
    pub from: Bytes,
    /// End of the sort keys, exclusive; `None` for no end.
    pub to: Option<Bytes>,
    /// Maximum number of items in total.
    pub limit: Option<u64>,
}

/// One item of a page.
///
/// ```
/// # quoit_sandbox::with_table(async |diary| {
/// use quoit_client::ScanRange;
///
/// diary.replace(("alice", "monday"), "rain").await?;
/// for item in diary.scan("alice", ScanRange::default()).collect().await? {
///     diary.delete(&item.key, &item.context).await?;
/// }
/// assert!(diary.get(("alice", "monday")).await?.is_absent());
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// The key.
    pub key: Key,
    /// The live values, at least one.
    pub siblings: Vec<Value>,
    /// Context that covers these values.
    pub context: Context,
}

impl From<quoit_protocol::Item> for Item {
    fn from(item: quoit_protocol::Item) -> Self {
        Self {
            key: item.key,
            siblings: item.siblings.into_iter().map(Value::from).collect(),
            context: Context::from_bytes(item.context),
        }
    }
}

/// A scan or an export in progress. Call [`Pages::next`] until it returns `None`. After an error it may be called
/// again, and continues at the same position.
///
/// ```
/// # quoit_sandbox::with_table(async |diary| {
/// use quoit_client::ScanRange;
///
/// for day in ["1", "2", "3"] {
///     diary.replace(("alice", day), "rain").await?;
/// }
/// let mut pages = diary.scan("alice", ScanRange::default());
/// let mut days = Vec::new();
/// while let Some(items) = pages.next().await? {
///     days.extend(items.into_iter().map(|item| item.key.sort));
/// }
/// assert_eq!(days, ["1", "2", "3"]);
/// # Ok(()) });
/// ```
#[derive(Debug)]
pub struct Pages {
    table: Table,
    state: State,
}

#[derive(Debug)]
enum State {
    Scan { partition: Bytes, range: ScanRange, done: bool },
    Export(Export),
}

/// The progress of an export. A part moves from `waiting` to `in_flight` and back, until its last page was read.
#[derive(Debug)]
struct Export {
    /// Parts with more pages, and parts whose last request failed.
    waiting: VecDeque<Part>,
    in_flight: VecDeque<(Part, Submission)>,
    vnode_next: u32,
    vnodes: VnodeCount,
    /// Whether each virtual node is returned whole before the next one.
    is_ordered: bool,
}

#[derive(Debug, Clone)]
struct Part {
    vnode: VnodeIndex,
    after: Option<Key>,
}

impl Pages {
    pub(crate) fn scan(table: Table, partition: Bytes, range: ScanRange) -> Self {
        let done = range.limit == Some(0);
        Self { table, state: State::Scan { partition, range, done } }
    }

    pub(crate) fn export(table: Table, vnodes: VnodeCount) -> Self {
        Self { table, state: State::Export(Export::new(vnodes)) }
    }

    /// An export in the order of the ring, which begins after a key in this virtual node.
    pub(crate) fn export_after(
        table: Table,
        vnodes: VnodeCount,
        after: Option<(VnodeIndex, Key)>,
    ) -> Self {
        let mut export = Export { is_ordered: true, ..Export::new(vnodes) };
        if let Some((vnode, key)) = after {
            export.waiting.push_back(Part { vnode, after: Some(key) });
            export.vnode_next = vnode.0 + 1;
        }
        Self { table, state: State::Export(export) }
    }

    /// Returns the next items, at least one; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<Item>>, ReadError> {
        let table = &self.table;
        loop {
            let items = match &mut self.state {
                State::Scan { partition, range, done } => {
                    if *done {
                        return Ok(None);
                    }
                    scan_page(table, partition, range, done).await?
                }
                State::Export(export) => match export.next(table).await? {
                    Some(items) => items,
                    None => return Ok(None),
                },
            };
            if !items.is_empty() {
                return Ok(Some(items));
            }
        }
    }

    /// Reads all remaining items into memory. For small results.
    pub async fn collect(mut self) -> Result<Vec<Item>, ReadError> {
        let mut all = Vec::new();
        while let Some(items) = self.next().await? {
            all.extend(items);
        }
        Ok(all)
    }
}

async fn scan_page(
    table: &Table,
    partition: &Bytes,
    range: &mut ScanRange,
    done: &mut bool,
) -> Result<Vec<Item>, ReadError> {
    let left = range.limit.unwrap_or(u64::MAX);
    let limit = u32::try_from(left).unwrap_or(u32::MAX).clamp(1, PAGE_ITEMS_MAX);
    let request = Request::new(Scan {
        head: Head::of(table.definition().id),
        partition: partition.clone(),
        from: range.from.clone(),
        to: range.to.clone(),
        limit,
    });
    let page = page(table, table.read(request)?).await?;
    let left = left.saturating_sub(page.items.len() as u64);
    match page.after {
        Some(after) if left > 0 => range.from = just_after(&after.sort),
        _ => *done = true,
    }
    if range.limit.is_some() {
        range.limit = Some(left);
    }
    Ok(page.items.into_iter().map(Item::from).collect())
}

/// The smallest byte string that is greater than `sort`.
fn just_after(sort: &[u8]) -> Bytes {
    let mut next = BytesMut::with_capacity(sort.len() + 1);
    next.put_slice(sort);
    next.put_u8(0);
    next.freeze()
}

async fn page(table: &Table, submission: Submission) -> Result<Page, ReadError> {
    match submission.read(table.name()).await?.answer {
        Answer::Page(page) => Ok(page),
        other => unreachable!("the session answers a scan with a page, not {other:?}"),
    }
}

impl Export {
    fn new(vnodes: VnodeCount) -> Self {
        let (waiting, in_flight) = (VecDeque::new(), VecDeque::new());
        Self { waiting, in_flight, vnode_next: 0, vnodes, is_ordered: false }
    }

    /// Returns the next page, which may be empty; `None` at the end of the table.
    async fn next(&mut self, table: &Table) -> Result<Option<Vec<Item>>, ReadError> {
        self.fill(table)?;
        let Some((part, submission)) = self.in_flight.front_mut() else {
            return Ok(None);
        };
        // The submission stays in the queue while it is awaited. So no page is lost if the caller drops this
        // future.
        let outcome = submission.wait(table.name()).await.map(|done| done.answer);
        let part = part.clone();
        self.in_flight.pop_front();
        match outcome {
            Ok(Answer::Page(page)) => {
                if page.after.is_some() {
                    self.waiting.push_front(Part { vnode: part.vnode, after: page.after });
                }
                Ok(Some(page.items.into_iter().map(Item::from).collect()))
            }
            Ok(other) => unreachable!("the session answers an export with a page, not {other:?}"),
            Err(error) => {
                self.waiting.push_front(part);
                Err(error)
            }
        }
    }

    /// Sends requests until [`EXPORT_VNODES_IN_FLIGHT`] are in flight.
    fn fill(&mut self, table: &Table) -> Result<(), ReadError> {
        while self.in_flight.len() < EXPORT_VNODES_IN_FLIGHT {
            let part = match self.waiting.pop_front() {
                Some(part) => part,
                None if self.vnode_next < self.vnodes.get() => {
                    self.vnode_next += 1;
                    Part { vnode: VnodeIndex(self.vnode_next - 1), after: None }
                }
                None => return Ok(()),
            };
            let request = Request::new(quoit_protocol::Export {
                head: Head { vnode: part.vnode, ..Head::of(table.definition().id) },
                after: part.after.clone(),
                limit: PAGE_ITEMS_MAX,
            });
            let place = match self.is_ordered {
                true => self.in_flight.partition_point(|(other, _)| other.vnode < part.vnode),
                false => self.in_flight.len(),
            };
            match table.read(request) {
                Ok(submission) => self.in_flight.insert(place, (part, submission)),
                Err(error) => {
                    self.waiting.push_front(part);
                    // Other requests of this client use up its limit: continue with those that come before this one.
                    let full = matches!(error, ReadError::Overloaded { .. });
                    return if full && place > 0 { Ok(()) } else { Err(error) };
                }
            }
        }
        Ok(())
    }
}
