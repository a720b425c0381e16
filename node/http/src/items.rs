//! `GET .../items`: the items of one partition key, ascending or descending by sort key, as JSON lines.
//!
//! The items are read page by page while they are sent, so only one page is in memory. If there may be more items,
//! the last line has a cursor with which another request continues. If a read fails midway, the last line also has
//! the problem.

use std::convert::Infallible;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures_util::stream::{self, Stream};
use hyper::Request;
use hyper::body::{Frame, Incoming};
use quoit_admin::Notation;
use quoit_client::{Item, ScanRange, Table};
use quoit_gateway::Requester;
use serde_json::json;
use tokio::time::Instant;

use crate::accept;
use crate::problem::{Kind, Problem};
use crate::query::{Query, contradiction};
use crate::representation::item_json;
use crate::response::{self, Response};

/// Maximum duration of an answer. After that it ends with a cursor.
const LIFETIME: Duration = Duration::from_secs(60);

/// A scan in progress.
struct Scan {
    table: Table,
    partition: Bytes,
    /// Least sort key that has not been read. It rises in an ascending scan.
    from: Bytes,
    /// End of the sort keys that have not been read, exclusive. It falls in a descending scan.
    to: Option<Bytes>,
    is_descending: bool,
    /// Number of items that may still be sent.
    left: u64,
    until: Instant,
}

/// Answers with the items of a partition key.
pub(crate) async fn serve(
    requester: &Requester,
    table: &str,
    partition: Bytes,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let known = ["from", "to", "order", "limit", "cursor", "level", "r", "timeout"];
    let query = Query::parse(request.uri().query(), &known)?;
    accept::check_json_lines(request.headers())?;
    let timeout = query.timeout()?;
    let level = query.level("r")?;
    let limit = query.limit()?;
    let is_descending = query.is_descending()?;
    let cursor = cursor(&query, if is_descending { "to" } else { "from" })?;
    let target = requester.readable_table(table, timeout).await?;
    crate::keys::require_values(&target.table)?;
    let notation = Notation::of(target.table.definition());
    let partition = notation.stored_partition(partition)?;
    let bound = |name| query.bytes(name).map(|written| notation.stored_bound(written)).transpose();
    let (from, to) = match is_descending {
        true => (bound("from")?, cursor.or(bound("to")?)),
        false => (cursor.or(bound("from")?), bound("to")?),
    };
    let from = from.unwrap_or_default();
    if to.as_ref().is_some_and(|to| *to < from) {
        return Err(Problem::new(Kind::CannotBeHad, "the range ends before it begins"));
    }
    target.check_key_length(partition.len() + from.len().max(to.as_ref().map_or(0, Bytes::len)))?;
    let mut table = target.table_until_deadline();
    if let Some(level) = level {
        table = table.with_read_level(level);
    }
    let until = Instant::now() + LIFETIME;
    let mut scan = Scan { table, partition, from, to, is_descending, left: limit, until };
    // Read the first page before the answer begins, so that an error still determines the status.
    let first = scan.next().await?;
    Ok(response::json_lines(lines(scan, first)))
}

/// The stored bound at which the scan continues, if a cursor takes the place of the parameter `name`.
fn cursor(query: &Query, name: &str) -> Result<Option<Bytes>, Problem> {
    match (query.bytes(name), query.bytes("cursor")) {
        (Some(_), Some(_)) => Err(contradiction(name, "cursor")),
        (None, Some(cursor)) => from_cursor(&cursor).map(Some),
        (_, None) => Ok(None),
    }
}

impl Scan {
    /// Reads the next page; empty at the end. After an error, the same page can be read again.
    async fn next(&mut self) -> Result<Vec<Item>, Problem> {
        let range =
            ScanRange { from: self.from.clone(), to: self.to.clone(), limit: Some(self.left) };
        let pages = self.table.scan(self.partition.clone(), range);
        let mut pages = if self.is_descending { pages.descending() } else { pages };
        let items = pages.next().await?.unwrap_or_default();
        self.left = self.left.saturating_sub(items.len() as u64);
        match items.last() {
            Some(last) if self.is_descending => self.to = Some(last.key.sort.clone()),
            Some(last) => self.from = just_after(&last.key.sort),
            None => {}
        }
        Ok(items)
    }

    /// The cursor after the items that were read, which are at least one.
    fn cursor(&self) -> String {
        match &self.to {
            Some(to) if self.is_descending => cursor_of(to),
            _ => cursor_of(&self.from),
        }
    }

    /// Whether the answer must end here, although there may be more.
    fn is_over(&self) -> bool {
        self.left == 0 || Instant::now() >= self.until
    }
}

/// The cursor for a scan that continues at this bound of its range.
pub(crate) fn cursor_of(from: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(from)
}

/// The bound at which a scan with this cursor continues.
pub(crate) fn from_cursor(cursor: &[u8]) -> Result<Bytes, Problem> {
    URL_SAFE_NO_PAD
        .decode(cursor)
        .map(Bytes::from)
        .map_err(|_| Problem::invalid("the cursor is not valid: use one that a scan has returned"))
}

/// The smallest sort key that is greater than `sort`.
fn just_after(sort: &[u8]) -> Bytes {
    [sort, &[0]].concat().into()
}

/// The lines of an answer whose first page has been read already.
fn lines(scan: Scan, first: Vec<Item>) -> impl Stream<Item = Result<Frame<Bytes>, Infallible>> {
    stream::unfold(Some((scan, first)), |page| async move {
        let (mut scan, items) = page.filter(|(_, items)| !items.is_empty())?;
        let (mut text, notation) = (String::new(), Notation::of(scan.table.definition()));
        for item in &items {
            text.push_str(&item_json(item, &notation).to_string());
            text.push('\n');
        }
        let mut next = None;
        let mut last = None;
        if scan.is_over() {
            // There may be no more items, but only another read would tell.
            last = Some(json!({ "cursor": scan.cursor() }));
        } else {
            match scan.next().await {
                Ok(items) => next = Some((scan, items)),
                Err(problem) => {
                    let problem = problem.document();
                    last = Some(json!({ "cursor": scan.cursor(), "problem": problem }));
                }
            }
        }
        if let Some(last) = last {
            text.push_str(&format!("{last}\n"));
        }
        Some((Ok(Frame::data(text.into())), next))
    })
}
