//! [`Pages`]: reads of many items, page by page, from one partition key or a whole table.

mod export;
mod read_ahead;
mod scan;

use bytes::Bytes;
use quoit_protocol::index::IndexPage;
use quoit_protocol::{ClientResponse, FailureCode, Key};
use quoit_ring::TableKind;
use quoit_ring::VnodeIndex;
use quoit_session::{Answer, Trail};

pub(crate) use self::export::Export;
use self::scan::PartitionScan;
use crate::client::Submission;
use crate::table::ordered::OrderedScan;
use crate::{Context, ReadError, Table, Value};

/// Default for the number of items that a request asks for.
pub(crate) const PAGE_ITEMS: u32 = 500;
/// Greatest number of items that a request asks for. Nodes return no more.
pub(crate) const PAGE_ITEMS_MAX: u32 = 1_000;

/// Range of a partition key's items, or of the keys of an ordered table. The default is all.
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
    /// Least sort key, inclusive.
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
    /// Number of items to ask for in each request.
    page_items: u32,
    state: State,
    /// The key after which the latest page says to continue.
    position: Option<Key>,
}

#[derive(Debug)]
enum State {
    Scan(PartitionScan),
    Export(Export),
    Ordered(OrderedScan),
    /// The caller has asked for something impossible, for this reason.
    Invalid(String),
}

impl Pages {
    pub(crate) fn scan(table: Table, partition: Bytes, range: ScanRange) -> Self {
        Self::new(table, State::Scan(PartitionScan::new(partition, range)))
    }

    pub(crate) fn ordered(table: Table, range: ScanRange) -> Self {
        let state = match table.definition.kind() {
            TableKind::Ordered => State::Ordered(OrderedScan::new(range)),
            TableKind::Bucket => {
                State::Invalid(format!("{} is a bucket: list its objects instead", table.name()))
            }
            TableKind::Plain | TableKind::Items | TableKind::Volumes | TableKind::Hidden { .. } => {
                State::Invalid(table.not_ordered())
            }
        };
        Self::new(table, state)
    }

    fn new(table: Table, state: State) -> Self {
        Self { table, page_items: PAGE_ITEMS, state, position: None }
    }

    /// Reads the range of a scan from its end, descending by sort key. The range stays the same: `from` is its least
    /// sort key, and `to` is excluded. The limit counts from the end, and the items before are not read.
    ///
    /// An export has no such order, so its [`Pages::next`] fails. So does that of a scan, while a replica of the key
    /// runs a version without descending scans.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |diary| {
    /// use quoit_client::ScanRange;
    ///
    /// for day in ["1", "2", "3"] {
    ///     diary.replace(("alice", day), "rain").await?;
    /// }
    /// let one = ScanRange { limit: Some(1), ..ScanRange::default() };
    /// let latest = diary.scan("alice", one).descending().collect().await?;
    /// assert_eq!(latest[0].key.sort, "3");
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn descending(mut self) -> Self {
        match &mut self.state {
            State::Scan(scan) => scan.is_descending = true,
            State::Ordered(scan) => scan.cursor.is_descending = true,
            State::Export(_) => {
                let reason = "an export has no descending order: scan a partition key instead";
                self.state = State::Invalid(reason.to_owned());
            }
            State::Invalid(_) => {}
        }
        self
    }

    /// Sets the number of items to ask for in each request, from 1 to 1,000; the default is 500. Pages may be shorter.
    /// If you will stop after a few items, name their number: an ordered export then also reads less ahead.
    #[must_use]
    pub fn page_items(mut self, items: u32) -> Self {
        self.set_page_items(items);
        self
    }

    /// Sets the number of items that the following requests ask for, with the limits of [`Pages::page_items`].
    pub fn set_page_items(&mut self, items: u32) {
        self.page_items = items.clamp(1, PAGE_ITEMS_MAX);
    }

    /// The virtual node up to which (included) this export has returned all its items; `None` until the first one is
    /// finished, and for a scan. It also holds after a call of [`Pages::next`] that has failed or was dropped, so it tells
    /// how far an export has come that finds no items.
    pub fn finished_vnodes(&self) -> Option<VnodeIndex> {
        match &self.state {
            State::Export(export) => export.finished_vnodes(),
            State::Scan(_) | State::Ordered(_) | State::Invalid(_) => None,
        }
    }

    /// The key up to which a scan or an ordered export has returned all items, if the latest page names one. The key may
    /// have no item. So it tells how far a read has come that finds only deleted and expired items.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |diary| {
    /// for day in ["1", "2", "3"] {
    ///     diary.replace(("alice", day), "rain").await?;
    /// }
    /// let mut pages = diary.scan("alice", Default::default()).page_items(2);
    /// pages.next().await?;
    /// assert_eq!(pages.position().unwrap().sort, "2");
    /// # Ok(()) });
    /// ```
    pub fn position(&self) -> Option<&Key> {
        self.position.as_ref()
    }

    /// Returns the next items, at least one; `None` at the end. No item is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<Option<Vec<Item>>, ReadError> {
        loop {
            let page = match &mut self.state {
                State::Scan(scan) => scan.next(&self.table, self.page_items).await?,
                State::Ordered(scan) => scan.next(&self.table, self.page_items).await?,
                State::Export(export) => {
                    export.next(&self.table, self.page_items).await?.map(|it| it.page)
                }
                State::Invalid(reason) => return Err(invalid(reason)),
            };
            let Some(page) = page else { return Ok(None) };
            self.position = page.after;
            if !page.items.is_empty() {
                return Ok(Some(page.items.into_iter().map(Item::from).collect()));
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

/// Waits for the page that was requested. That of a table has no lag. If the future is dropped before it returns, call this again.
pub(crate) async fn page_with_lag(
    table: &Table,
    submission: &mut Submission,
) -> Result<IndexPage, ReadError> {
    match submission.wait(table.name()).await?.answer {
        Answer::Page(page) => Ok(IndexPage { page, lag_ms: 0 }),
        Answer::Other(ClientResponse::IndexPage(page)) => Ok(page),
        other => unreachable!("the session answers with a page, not {other:?}"),
    }
}

/// The refusal of a read that the client itself has found invalid.
pub(crate) fn invalid(reason: &str) -> ReadError {
    let message = reason.to_owned();
    ReadError::Refused { code: FailureCode::Invalid, message, trail: Trail::default() }
}
