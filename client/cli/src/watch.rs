//! `quoit watch`: prints the events of a table's feed.

mod bookmark;
mod lines;

use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures_util::FutureExt;
use quoit_admin::Notation;
use quoit_client::feed::{Start, Watch, WatchError};
use quoit_client::{Client, ReadError};
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use tokio::time::timeout;

use self::bookmark::Bookmark;
use self::lines::Lines;
use crate::arguments::to_bytes;
use crate::failure::{CommandError, one_line, refuses_certificate};
use crate::output::{Output, note};
use crate::tables;

/// How long the command waits for an event before it records how far it has come without one.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Size from which on the lines of events that have arrived together are written.
const CHUNK_BYTES: usize = 64 << 10;
/// How long reads may fail before the command says so. It goes on trying.
const PATIENCE: Duration = Duration::from_secs(5);

/// Print the changes of a table as they happen.
///
/// The table needs a feed: `quoit tables alter TABLE --feed on`. Each line has the kind of the event (put, delete or
/// expire), the key, and the values. The events of a key come in their order. The command goes on when nodes fail, and
/// ends when the feed is turned off.
///
/// After Ctrl-C it prints a cursor, from which --from continues without a gap. With --json, each line has its cursor.
#[derive(Debug, Args)]
pub struct WatchArguments {
    /// The table.
    table: String,
    /// Only the events of this key, with any sort key.
    #[arg(long, alias = "key", value_name = "KEY", allow_negative_numbers = true)]
    partition: Option<OsString>,
    /// Only the events of this sort key.
    #[arg(long, value_name = "SORTKEY", requires = "partition", allow_negative_numbers = true)]
    sort: Option<OsString>,
    /// Where to begin: now, oldest, or a cursor.
    #[arg(long, value_name = "START", default_value = "now")]
    from: Start,
    /// Keep the cursor in this file. If the file exists, continue from its cursor, whatever --from says.
    #[arg(long, value_name = "FILE")]
    cursor_file: Option<PathBuf>,
    /// End after this number of events. With 0, only print the cursor.
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
}

pub(crate) async fn run(
    client: &Client,
    arguments: &WatchArguments,
    output: Output,
) -> Result<(), CommandError> {
    let table = tables::find(client, &arguments.table).await?;
    let [partition, sort] =
        [&arguments.partition, &arguments.sort].map(|it| it.clone().map(to_bytes));
    let scope = Notation::of(table.definition()).scope(partition, sort)?;
    let saved = arguments.cursor_file.as_deref().map(bookmark::read).transpose()?.flatten();
    let start = saved.map_or_else(|| arguments.from.clone(), Start::Cursor);
    let mut watch = table.watch(scope, start).await?.patience(PATIENCE);

    let lines = Lines::new(table.definition(), output.is_json());
    let bookmark = Bookmark::new(watch.cursor(), arguments.cursor_file.clone())?;
    if arguments.limit == Some(0) && !output.is_json() {
        return output.bytes(format!("{}\n", watch.cursor()).as_bytes());
    }
    output.bytes(lines.progress(&watch.cursor()).as_bytes())?;
    let ended = tokio::select! {
        ended = follow(&mut watch, arguments.limit, &lines, &bookmark, output) => ended,
        () = output_closed() => Err(CommandError::OutputClosed),
    };
    match ended {
        Ok(None) if output.is_json() => Ok(()),
        Ok(None) => {
            note(&bookmark.advice());
            Ok(())
        }
        Ok(Some(end @ WatchError::FeedEnded)) => {
            note(&end.to_string());
            Ok(())
        }
        Ok(Some(error @ WatchError::Read(_))) => {
            Err(CommandError::from(error).advised(&bookmark.advice()))
        }
        Ok(Some(error)) => Err(error.into()),
        Err(error) => Err(error.advised(&bookmark.advice())),
    }
}

/// Prints events up to the limit. Returns the error that has ended the watch before, if any.
async fn follow(
    watch: &mut Watch,
    limit: Option<u64>,
    lines: &Lines,
    bookmark: &Bookmark,
    output: Output,
) -> Result<Option<WatchError>, CommandError> {
    let (mut left, mut is_failing) = (limit.unwrap_or(u64::MAX), false);
    while left > 0 {
        let mut next = timeout(PROGRESS_INTERVAL, watch.next()).await.ok();
        let mut text = String::new();
        while let Some(Ok(event)) = &next {
            text.push_str(&lines.event(event, || watch.cursor()));
            (left, is_failing) = (left - 1, false);
            let has_room = left > 0 && text.len() < CHUNK_BYTES;
            next = has_room.then(|| watch.next().now_or_never()).flatten();
        }
        let cursor = watch.cursor();
        if text.is_empty() && cursor != bookmark.cursor() {
            text = lines.progress(&cursor);
        }
        bookmark.advance(cursor, || output.bytes(text.as_bytes()))?;
        match next {
            Some(Err(error)) if !error.is_transient() || is_locked_out(&error) => {
                return Ok(Some(error));
            }
            Some(Err(error)) if !std::mem::replace(&mut is_failing, true) => {
                note(&format!("quoit: {}; the watch goes on trying", one_line(&error)));
            }
            _ => {}
        }
    }
    Ok(None)
}

/// Whether the nodes refuse the certificate of this client, so that waiting does not help.
fn is_locked_out(error: &WatchError) -> bool {
    matches!(error, WatchError::Read(ReadError::Unreachable { trail }) if refuses_certificate(trail))
}

/// Completes when the reader of a pipe has gone. Otherwise `quoit watch | head -1` would wait for another event.
async fn output_closed() {
    // Files cannot be polled, and have no reader. The checked constructor would make standard output non-blocking.
    let stdout = io::stdout().as_fd().try_clone_to_owned();
    if let Ok(stdout) = stdout.and_then(Sender::from_owned_fd_unchecked)
        && stdout.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}
