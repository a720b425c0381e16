//! Answers in JSON lines that are read page by page while they are sent, so that only a few pages are in memory. If a read
//! fails midway, the last line has the problem, and a cursor with which another request continues.

use std::time::Duration;

use futures_util::stream;
use serde_json::json;

use crate::problem::Problem;
use crate::response::{self, Response};

/// Maximum duration of an answer.
pub(crate) const LIFETIME: Duration = Duration::from_secs(60);

/// A read in progress.
pub(crate) trait Paging: Send + 'static {
    /// Reads the next page, and returns its lines: perhaps none. `None` if the answer ends.
    fn next(&mut self) -> impl Future<Output = Result<Option<String>, Problem>> + Send;

    /// The cursor after the pages that were read.
    fn cursor(&self) -> String;

    /// Whether the answer, which has ended without a problem, needs a last line with the cursor.
    fn needs_cursor(&self) -> bool;
}

/// The answer that begins with the lines of the `first` page. The caller reads that page before the answer begins, so that an
/// error still determines the status.
pub(crate) fn answer(paging: impl Paging, first: String) -> Response {
    response::json_lines(stream::unfold(Some((paging, first)), |state| async move {
        let (mut paging, mut text) = state?;
        let last = loop {
            if !text.is_empty() {
                return Some((text, Some((paging, String::new()))));
            }
            match paging.next().await {
                Ok(Some(lines)) => text = lines,
                Ok(None) if paging.needs_cursor() => break json!({ "cursor": paging.cursor() }),
                Ok(None) => return None,
                Err(problem) => {
                    break json!({ "cursor": paging.cursor(), "problem": problem.document() });
                }
            }
        };
        Some((format!("{last}\n"), None))
    }))
}
