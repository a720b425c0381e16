//! `GET .../items`: the items of one partition key, ascending or descending by sort key, as JSON lines.
//!
//! The items are read page by page while they are sent, so only one page is in memory. If there may be more items,
//! the last line has a cursor with which another request continues. If a read fails midway, the last line also has
//! the problem.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;
use quoit_admin::Notation;
use quoit_client::{Pages, ScanRange};
use quoit_gateway::Requester;
use tokio::time::Instant;

use crate::accept;
use crate::paging::{self, LIFETIME, Paging};
use crate::problem::{Kind, Problem};
use crate::query::{Query, contradiction, with_levels};
use crate::representation::item_json;
use crate::response::Response;

/// A scan in progress.
struct Scan {
    pages: Pages,
    notation: Notation,
    is_descending: bool,
    /// The sort key of the last item that was read.
    last: Bytes,
    /// Number of items that may still be sent.
    left: u64,
    until: Instant,
    /// Whether a read has shown that the range has no more items.
    is_done: bool,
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
    let left = query.limit()?;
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
    let table = with_levels(target.table_until_deadline(), level, None);
    let pages = table.scan(partition, ScanRange { from, to, limit: Some(left) });
    let pages = if is_descending { pages.descending() } else { pages };
    let until = Instant::now() + LIFETIME;
    let mut scan =
        Scan { pages, notation, is_descending, last: Bytes::new(), left, until, is_done: false };
    let first = scan.next().await?.unwrap_or_default();
    Ok(paging::answer(scan, first))
}

/// The stored bound at which the scan continues, if a cursor takes the place of the parameter `name`.
fn cursor(query: &Query, name: &str) -> Result<Option<Bytes>, Problem> {
    match (query.bytes(name), query.bytes("cursor")) {
        (Some(_), Some(_)) => Err(contradiction(name, "cursor")),
        (None, Some(cursor)) => from_cursor(&cursor).map(Some),
        (_, None) => Ok(None),
    }
}

impl Paging for Scan {
    async fn next(&mut self) -> Result<Option<String>, Problem> {
        if self.left == 0 || Instant::now() >= self.until {
            // There may be no more items, but only another read would tell.
            return Ok(None);
        }
        let Some(items) = self.pages.next().await? else {
            self.is_done = true;
            return Ok(None);
        };
        self.left = self.left.saturating_sub(items.len() as u64);
        let mut text = String::new();
        for item in items {
            text.push_str(&item_json(&item, &self.notation).to_string());
            text.push('\n');
            self.last = item.key.sort;
        }
        Ok(Some(text))
    }

    fn cursor(&self) -> String {
        if self.is_descending { cursor_of(&self.last) } else { cursor_of(&just_after(&self.last)) }
    }

    fn needs_cursor(&self) -> bool {
        !self.is_done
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

/// The smallest key that is greater than `key`.
pub(crate) fn just_after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}
