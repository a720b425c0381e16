//! `GET .../keys`: the keys of a table, as JSON lines, in the order of the ring. Those of an ordered table ascend.
//!
//! The table is read page by page while the keys are sent, so only a few pages are in memory. If there may be more keys,
//! the last line has a cursor with which another request continues. The cursor has no line of its own, because programs
//! expect a key in each. If a read fails midway, the last line has the problem and the cursor.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;
use quoit_admin::Notation;
use quoit_client::TableKind;
use quoit_client::{Key, Pages, ScanRange};
use quoit_gateway::Requester;
use serde_json::Value;
use tokio::time::Instant;

use crate::accept;
use crate::items::{from_cursor, just_after};
use crate::paging::{self, LIFETIME, Paging};
use crate::problem::{Kind, Problem};
use crate::query::{Query, with_levels};
use crate::response::Response;

/// A listing in progress.
struct Listing {
    pages: Pages,
    notation: Notation,
    /// Only partition keys whose written form begins with these bytes are listed.
    prefix: Bytes,
    /// Number of keys that may still be sent.
    left: u64,
    until: Instant,
    /// The last key that was read, whether it was wanted or not.
    last: Option<Key>,
}

/// Answers with the keys of a table.
pub(crate) async fn serve(
    requester: &Requester,
    table: &str,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let known = ["prefix", "limit", "cursor", "level", "r", "timeout"];
    let query = Query::parse(request.uri().query(), &known)?;
    accept::check_json_lines(request.headers())?;
    let timeout = query.timeout()?;
    let level = query.level("r")?;
    let left = query.limit()?;
    let prefix = query.bytes("prefix").unwrap_or_default();
    let cursor = query.bytes("cursor").filter(|cursor| !cursor.is_empty());
    let last = cursor.map(|cursor| key_of(&cursor)).transpose()?;
    let target = requester.readable_table(table, timeout).await?;
    target.check_key_length(last.as_ref().map_or(0, |key| key.partition.len() + key.sort.len()))?;
    let table = with_levels(target.table_until_deadline(), level, None);
    // The keys of a bucket are the names of its objects.
    if table.definition().facts().is_bookkeeping {
        crate::keys::require_values(&table)?;
    }
    let until = Instant::now() + LIFETIME;
    let mut listing = Listing {
        pages: match table.definition().kind() == TableKind::Ordered {
            true => table.range(range_of(&prefix, last.as_ref(), left)),
            false => table.export_after(last.clone()),
        },
        notation: Notation::of(table.definition()),
        prefix,
        left,
        until,
        last,
    };
    let first = listing.next().await?.unwrap_or_default();
    Ok(paging::answer(listing, first))
}

/// The keys of an ordered table that begin with a prefix, and follow the key `last`.
fn range_of(prefix: &Bytes, last: Option<&Key>, limit: u64) -> ScanRange {
    let after = last.map(|key| just_after(&key.partition));
    let to = prefix
        .iter()
        .rposition(|byte| *byte < u8::MAX)
        .map(|at| [&prefix[..at], &[prefix[at] + 1]].concat().into());
    ScanRange { from: after.unwrap_or_default().max(prefix.clone()), to, limit: Some(limit) }
}

impl Paging for Listing {
    /// Reads the next page, and returns a line for each key that is wanted: perhaps none. `None` at the end.
    async fn next(&mut self) -> Result<Option<String>, Problem> {
        if self.left == 0 {
            return Ok(None);
        }
        if Instant::now() >= self.until {
            let detail = "the table is too large to list in one request: continue at the cursor";
            return Err(Problem::new(Kind::TimedOut, detail));
        }
        let Some(items) = self.pages.next().await? else { return Ok(None) };
        let mut text = String::new();
        for item in items {
            if self.left > 0
                && self.notation.written_key(&item.key).partition.starts_with(&self.prefix)
            {
                self.left -= 1;
                let mut line = self.notation.key_json(&item.key);
                if self.left == 0 {
                    // There may be no more keys, but only further reads would tell.
                    line.insert("cursor".into(), cursor_of(&item.key).into());
                }
                text.push_str(&format!("{}\n", Value::from(line)));
            }
            self.last = Some(item.key);
        }
        Ok(Some(text))
    }

    fn cursor(&self) -> String {
        self.last.as_ref().map(cursor_of).unwrap_or_default()
    }

    /// The line of the last key has the cursor.
    fn needs_cursor(&self) -> bool {
        false
    }
}

/// The cursor of a listing that continues after a key: the length of its sort key, its sort key and its partition key.
pub(crate) fn cursor_of(key: &Key) -> String {
    let length = u16::try_from(key.sort.len()).expect("a stored key has less than 64 KiB");
    URL_SAFE_NO_PAD.encode([&length.to_be_bytes()[..], &key.sort, &key.partition].concat())
}

/// Reads the text of [`cursor_of`].
pub(crate) fn key_of(cursor: &[u8]) -> Result<Key, Problem> {
    let bytes = from_cursor(cursor)?;
    let end = bytes.first_chunk().map(|length| 2 + usize::from(u16::from_be_bytes(*length)));
    match end.filter(|end| *end < bytes.len()) {
        Some(end) => Ok(Key { partition: bytes.slice(end..), sort: bytes.slice(2..end) }),
        None => Err(Problem::new(Kind::CannotBeHad, "no answer has returned this cursor")),
    }
}

/// Checks the reading of a cursor, for [`crate::decoding`].
pub(crate) fn check_cursor(cursor: &[u8]) {
    if let Ok(key) = key_of(cursor) {
        assert_eq!(cursor_of(&key).as_bytes(), cursor, "a key has one cursor");
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_cursor_names_its_key(partition in prop::collection::vec(any::<u8>(), 1..40), sort: Vec<u8>) {
            let key = Key { partition: partition.into(), sort: sort.into() };
            prop_assert_eq!(key_of(cursor_of(&key).as_bytes()), Ok(key));
        }
    }
}
