//! `GET .../indexes/{index}/keys/{key}/items`: the items with one value in an index, as JSON lines.
//!
//! As for the items of a partition key, only one page is in memory, and the last line may have a cursor and a problem.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, Stream};
use hyper::Request;
use hyper::body::{Frame, Incoming};
use hyper::header::HeaderName;
use quoit_admin::{Notation, WrittenQuery, index_row_json, parse_field_type};
use quoit_client::index::{IndexPages, IndexRow};
use quoit_gateway::Requester;
use serde_json::{Value as Json, json};
use tokio::time::Instant;

use crate::accept;
use crate::listing::{cursor_of, key_of};
use crate::problem::Problem;
use crate::query::{Query, contradiction};
use crate::response::{self, Response};

/// Maximum duration of an answer. After that it ends with a cursor.
const LIFETIME: Duration = Duration::from_secs(60);
/// Header with the lag of the first page, in milliseconds.
const LAG: HeaderName = HeaderName::from_static("quoit-lag-ms");
const PARAMETERS: [&str; 11] = [
    "type",
    "from",
    "above",
    "to",
    "through",
    "prefix",
    "sort_type",
    "order",
    "limit",
    "cursor",
    "timeout",
];

/// An answer in progress.
struct Answer {
    pages: IndexPages,
    notation: Notation,
    until: Instant,
}

pub(super) async fn serve(
    requester: &Requester,
    table: &str,
    index: &str,
    partition: Bytes,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let query = Query::parse(request.uri().query(), &PARAMETERS)?;
    accept::check_json_lines(request.headers())?;
    let (written, limit, is_descending) =
        (written_query(partition, &query)?, query.limit()?, query.is_descending()?);
    let cursor = query.bytes("cursor").filter(|cursor| !cursor.is_empty());
    let position = cursor.map(|cursor| key_of(&cursor)).transpose()?;
    let target = requester.readable_table(table, query.timeout()?).await?;
    let index = target.table_until_deadline().index(index).await?;
    let mut pages = written.pages(&index)?.limit(limit);
    if is_descending {
        pages = pages.descending();
    }
    if let Some(position) = position {
        pages = pages.after(position);
    }
    // Read the first page before the answer begins, so that an error still determines the status.
    let (rows, lag) = pages.next().await?.map(|page| (page.rows, page.lag)).unwrap_or_default();
    let answer = Answer {
        pages,
        notation: Notation::of(index.table().definition()),
        until: Instant::now() + LIFETIME,
    };
    let mut response = response::json_lines(lines(answer, rows));
    response.headers_mut().insert(LAG, u64::try_from(lag.as_millis()).unwrap_or(u64::MAX).into());
    Ok(response)
}

fn written_query(partition: Bytes, query: &Query) -> Result<WrittenQuery, Problem> {
    let bounds = ["from", "above", "to", "through"].map(|bound| (bound, "prefix"));
    for (one, other) in [("from", "above"), ("to", "through")].into_iter().chain(bounds) {
        if query.bytes(one).is_some() && query.bytes(other).is_some() {
            return Err(contradiction(one, other));
        }
    }
    let field_type = |name| {
        let parsed =
            query.bytes(name).map(|text| parse_field_type(&String::from_utf8_lossy(&text)));
        parsed
            .transpose()
            .map_err(|error| Problem::invalid(format!("the parameter {name} is wrong: {error}")))
    };
    Ok(WrittenQuery {
        partition,
        partition_type: field_type("type")?,
        lower: WrittenQuery::bound(query.bytes("from"), query.bytes("above")),
        upper: WrittenQuery::bound(query.bytes("through"), query.bytes("to")),
        prefix: query.bytes("prefix"),
        sort_type: field_type("sort_type")?,
    })
}

impl Answer {
    /// The rows of the next page that has any. The error is the last line, if the answer needs one.
    async fn next(&mut self) -> Result<Vec<IndexRow>, Option<Json>> {
        let problem = loop {
            if Instant::now() >= self.until {
                break None;
            }
            match self.pages.next().await {
                Ok(Some(page)) if page.rows.is_empty() => {}
                Ok(Some(page)) => return Ok(page.rows),
                Ok(None) => break None,
                Err(error) => break Some(Problem::from(error)),
            }
        };
        let cursor = self.pages.position().map(cursor_of).unwrap_or_default();
        Err(match problem {
            Some(problem) => Some(json!({ "cursor": cursor, "problem": problem.document() })),
            None => (!self.pages.is_done()).then(|| json!({ "cursor": cursor })),
        })
    }
}

/// The lines of an answer whose first page has been read already.
fn lines(
    answer: Answer,
    first: Vec<IndexRow>,
) -> impl Stream<Item = Result<Frame<Bytes>, Infallible>> {
    stream::unfold(Some((answer, first)), |state| async move {
        let (mut answer, mut rows) = state?;
        if rows.is_empty() {
            rows = match answer.next().await {
                Ok(rows) => rows,
                Err(last) => return Some((Ok(Frame::data(format!("{}\n", last?).into())), None)),
            };
        }
        let line =
            |row: &IndexRow| format!("{}\n", Json::from(index_row_json(row, &answer.notation)));
        let text: String = rows.iter().map(line).collect();
        Some((Ok(Frame::data(text.into())), Some((answer, Vec::new()))))
    })
}
