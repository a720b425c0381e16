//! Writes the rows of an import, a limited number at the same time, and counts the results.
//!
//! Rows with the same key are written one after the other, so that the last one in the file stays if the user allows such rows. All writes
//! are marked idempotent, so the library repeats a write if its outcome is unknown.

use std::collections::HashSet;
use std::io;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use quoit_admin::Notation;
use quoit_client::{FailureCode, Key, ReadError, WriteError};
use tokio::sync::mpsc;

use super::arguments::OnError;
use super::destination::Destination;
use super::malformed::Malformed;
use super::reader::{FileEnd, FromReader, Row};
use super::repeats::{KEYS_REMEMBERED_MAX, Repeats};
use super::warnings::{Doubt, Warning, Warnings};
use crate::failure::CommandError;
use crate::progress::Progress;

/// Maximum total size of the values in flight, in bytes. A single larger row is written alone.
const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// Maximum number of malformed lines that are shown.
const EXAMPLES_MAX: usize = 20;

/// Counts of the rows, by result.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// Records that were read.
    pub(crate) lines: u64,
    /// Records that were stored.
    pub(crate) written: u64,
    /// Records that cannot be stored.
    pub(crate) malformed: u64,
    /// Items of an export that have expired since the export, and were skipped.
    pub(crate) expired: u64,
    /// Bytes of the file whose records are finished.
    pub(crate) bytes: u64,
    /// The first malformed lines, with the reasons.
    pub(crate) examples: Vec<(u64, String)>,
    /// The malformed line at which the import stopped. The returned error has the reason.
    pub(crate) stopped_at: Option<u64>,
}

impl Tally {
    /// Counts a malformed line, and says whether it is one of the examples.
    fn malformed(&mut self, line: u64, why: &str) -> bool {
        self.malformed += 1;
        let is_example = self.examples.len() < EXAMPLES_MAX;
        if is_example {
            self.examples.push((line, why.to_owned()));
        }
        is_example
    }
}

/// The result of writing one row.
struct FinishedWrite {
    line: u64,
    file_bytes: u64,
    key: Key,
    value_bytes: usize,
    result: Result<(), WriteError>,
}

/// Why the import ends early.
enum StopReason {
    /// A line is malformed, and `--on-error` is `stop`. The line is in [`Tally::examples`].
    Malformed,
    Failed(CommandError),
}

/// Writes an import's rows.
pub(crate) struct Writer<D> {
    destination: D,
    in_flight_max: usize,
    on_error: OnError,
    in_flight: FuturesUnordered<BoxFuture<'static, FinishedWrite>>,
    keys_in_flight: HashSet<Key>,
    bytes_in_flight: usize,
    /// Whether malformed lines and warnings are printed as they occur.
    pub(crate) prints_notes: bool,
    /// Whether the table is dropped if the import fails.
    pub(super) is_staged: bool,
    /// How far the clock of this machine is ahead of the nodes.
    pub(super) lead_ms: u64,
    /// The name of the present file, if the import has several.
    pub(crate) file_name: Option<String>,
    /// The kinds of doubtful rows that are stored.
    pub(super) allowed: Vec<Doubt>,
    /// How keys are shown.
    pub(super) notation: Notation,
    /// The keys of all files of the import.
    pub(super) repeats: Repeats,
    /// The rows that have replaced others.
    repeated: Warnings,
    /// The line of the last row of the present file.
    last_line: u64,
    /// The counts so far.
    pub(crate) tally: Tally,
}

impl<D: Destination> Writer<D> {
    pub(crate) fn new(destination: D, in_flight_max: usize, on_error: OnError) -> Self {
        Self {
            destination,
            in_flight_max,
            on_error,
            in_flight: FuturesUnordered::new(),
            keys_in_flight: HashSet::new(),
            bytes_in_flight: 0,
            prints_notes: false,
            is_staged: false,
            lead_ms: 0,
            file_name: None,
            allowed: Vec::new(),
            notation: Notation::default(),
            repeats: Repeats::new(KEYS_REMEMBERED_MAX),
            repeated: Warnings::default(),
            last_line: 0,
            tally: Tally::default(),
        }
    }

    /// Writes all rows. When this returns an error, no write is in flight. All rows before the failed one are
    /// stored, and possibly some after it.
    pub(crate) async fn run(
        &mut self,
        mut rows: mpsc::Receiver<FromReader>,
        progress: &mut Progress,
    ) -> Result<FileEnd, CommandError> {
        self.last_line = 0;
        let result = self.write_all(&mut rows, progress).await;
        let drained = self.drain(progress).await;
        // Writes finish in any order, so the first malformed line may not be the first in the list.
        self.tally.examples.sort();
        match result.and_then(|end| drained.map(|()| end)) {
            Ok(end) => Ok(end),
            Err(StopReason::Failed(error)) => Err(error),
            Err(StopReason::Malformed) => {
                let (line, why) = &self.tally.examples[0];
                self.tally.stopped_at = Some(*line);
                let stored =
                    if self.is_staged { "" } else { ", and the good lines before it are stored" };
                Err(CommandError::BadInput(format!(
                    "line {line}: {why}; the import stopped there{stored}; correct the line, or count such lines with --on-error count"
                )))
            }
        }
    }

    /// Ends an import whose files have been written: looks for repeated keys among those that were too many to remember.
    pub(super) fn conclude(&mut self, mut end: FileEnd) -> Result<FileEnd, CommandError> {
        let mut first = Ok(());
        let finished = std::mem::replace(&mut self.repeats, Repeats::new(0)).finish(|key, line| {
            if first.is_ok() {
                first = self.judge_repetition(&key, line).map_err(|why| (line, why));
            }
        });
        finished.map_err(|error| unsorted(&error))?;
        first.map_err(|(line, why)| {
            CommandError::BadInput(format!("line {line} has replaced another one, because {why}"))
        })?;
        end.warnings.extend(std::mem::take(&mut self.repeated));
        Ok(end)
    }

    fn judge_repetition(&mut self, key: &Key, line: u64) -> Result<(), Malformed> {
        let shown = self.notation.written_key(key).partition;
        self.repeated.judge(Warning::Repeated, &self.allowed, line, &shown)
    }

    async fn write_all(
        &mut self,
        rows: &mut mpsc::Receiver<FromReader>,
        progress: &mut Progress,
    ) -> Result<FileEnd, StopReason> {
        loop {
            // Writes must finish while the reader waits for more input, for example from a pipe.
            let message = tokio::select! {
                biased;
                Some(write) = self.in_flight.next() => {
                    self.on_write_finished(write, progress)?;
                    continue;
                }
                message = rows.recv() => message,
            };
            match message {
                Some(FromReader::Rows(rows)) => {
                    for row in rows {
                        self.start_write(row, progress).await?;
                    }
                }
                Some(FromReader::Warnings(warnings)) => {
                    if self.prints_notes {
                        warnings.iter().for_each(|sentence| progress.note(sentence));
                    }
                }
                Some(FromReader::End(end)) => return Ok(end),
                Some(FromReader::Failed(error)) => {
                    let why = format!(
                        "{} cannot be read beyond line {}: {error}",
                        self.file_name.as_deref().unwrap_or("the file"),
                        self.last_line
                    );
                    return Err(StopReason::Failed(if is_of_the_file(&error) {
                        CommandError::BadInput(why)
                    } else {
                        CommandError::NotDone(why)
                    }));
                }
                None => {
                    let why = "the file's reader has died".to_owned();
                    return Err(StopReason::Failed(CommandError::NotDone(why)));
                }
            }
        }
    }

    /// Starts to write a row. Waits first until the limits allow it and no write of the same key is in flight.
    async fn start_write(&mut self, row: Row, progress: &mut Progress) -> Result<(), StopReason> {
        self.tally.lines += 1;
        self.last_line = row.line;
        let is_repeated = match &row.item {
            Ok((key, _)) => {
                self.repeats.add(key, row.line).map_err(|it| StopReason::Failed(unsorted(&it)))?
            }
            Err(_) => false,
        };
        let item = row.item.and_then(|(key, mut values)| {
            if is_repeated {
                self.judge_repetition(&key, row.line)?;
            }
            values.retain(|value| !value.has_expired(self.lead_ms));
            match values.len() {
                0 | 1 => Ok((key, values)),
                _ if self.destination.keeps_siblings() => Ok((key, values)),
                siblings => Err(Malformed::Siblings(siblings)),
            }
        });
        let (key, values) = match item {
            Ok((_, values)) if values.is_empty() => {
                self.tally.bytes += row.file_bytes;
                self.tally.expired += 1;
                return Ok(());
            }
            Ok(item) => item,
            Err(why) => {
                self.tally.bytes += row.file_bytes;
                return self.malformed(row.line, &why, progress);
            }
        };
        let value_bytes = values.iter().map(|value| value.bytes.len()).sum();
        while !self.in_flight.is_empty() && self.must_wait(&key, value_bytes) {
            self.wait_for_write(progress).await?;
        }
        self.bytes_in_flight += value_bytes;
        self.keys_in_flight.insert(key.clone());
        let write = self.destination.write(key.clone(), values);
        let Row { line, file_bytes, .. } = row;
        self.in_flight.push(Box::pin(async move {
            FinishedWrite { line, file_bytes, key, value_bytes, result: write.await }
        }));
        Ok(())
    }

    fn must_wait(&self, key: &Key, value_bytes: usize) -> bool {
        self.in_flight.len() >= self.in_flight_max
            || self.bytes_in_flight + value_bytes > IN_FLIGHT_BYTES_MAX
            || self.keys_in_flight.contains(key)
    }

    /// Waits for one write to finish.
    async fn wait_for_write(&mut self, progress: &mut Progress) -> Result<(), StopReason> {
        match self.in_flight.next().await {
            Some(write) => self.on_write_finished(write, progress),
            None => Ok(()),
        }
    }

    /// Counts a finished write. Returns an error if the import must stop.
    fn on_write_finished(
        &mut self,
        write: FinishedWrite,
        progress: &mut Progress,
    ) -> Result<(), StopReason> {
        // The key and the bytes are free again, whatever the result.
        self.keys_in_flight.remove(&write.key);
        self.bytes_in_flight -= write.value_bytes;
        let result = match write.result {
            Ok(()) => {
                self.tally.written += 1;
                Ok(())
            }
            Err(error) if is_refused(&error) => {
                self.malformed(write.line, &Malformed::Refused(error.to_string()), progress)
            }
            Err(error) => {
                let line = format!("line {}", write.line);
                Err(StopReason::Failed(CommandError::from(error).prefixed(&line)))
            }
        };
        if result.is_ok() {
            self.tally.bytes += write.file_bytes;
            progress.set(self.tally.bytes, self.tally.written);
        }
        result
    }

    /// Waits for all writes in flight, and returns the first error.
    async fn drain(&mut self, progress: &mut Progress) -> Result<(), StopReason> {
        let mut result = Ok(());
        while !self.in_flight.is_empty() {
            let finished = self.wait_for_write(progress).await;
            result = result.and(finished);
        }
        result
    }

    fn malformed(
        &mut self,
        line: u64,
        why: &Malformed,
        progress: &Progress,
    ) -> Result<(), StopReason> {
        let why = match &self.file_name {
            Some(name) => format!("in {name}, {why}"),
            None => why.to_string(),
        };
        let is_example = self.tally.malformed(line, &why);
        match self.on_error {
            OnError::Stop => Err(StopReason::Malformed),
            OnError::Count => {
                if self.prints_notes && is_example {
                    progress.note(&format!("line {line}: {why}"));
                }
                Ok(())
            }
        }
    }
}

fn unsorted(error: &io::Error) -> CommandError {
    CommandError::NotDone(format!(
        "the search for repeated keys cannot use its temporary files: {error}; see TMPDIR"
    ))
}

/// Whether the content of the file is wrong, so that reading it again would fail again.
fn is_of_the_file(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, UnexpectedEof};
    matches!(error.kind(), InvalidData | InvalidInput | UnexpectedEof)
}

/// Whether the cluster refuses this row for its content, so that other rows may still succeed.
fn is_refused(error: &WriteError) -> bool {
    match error {
        WriteError::TooLarge { .. }
        | WriteError::TooManySiblings { .. }
        // A table that keeps siblings is read before it is written.
        | WriteError::Read(ReadError::TooLarge { .. }) => true,
        WriteError::Refused { code, .. } | WriteError::Read(ReadError::Refused { code, .. }) => {
            *code == FailureCode::Invalid
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests;
