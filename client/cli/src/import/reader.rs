//! The thread that reads a file and sends its rows to the writer, in small batches.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::thread;

use quoit_client::{Expiry, Key};
use tokio::sync::mpsc;

use super::columns::{KeyFinder, MARK, without_line_end};
use super::exported;
use super::items::rows::CsvItems;
use super::malformed::Malformed;
use super::records::{Cut, RecordCutter};
use super::scrutiny::Scrutiny;
use super::warnings::{Warning, Warnings};
use crate::order::{Order, OrderWatch};
use crate::restoration::StoredValue;

/// Maximum number of batches that wait for the writer.
const BATCHES_WAITING_MAX: usize = 4;
/// Maximum number of rows in a batch.
const BATCH_ROWS_MAX: usize = 128;
/// Size of a batch, in bytes, at which it is sent even if it has few rows.
const BATCH_BYTES: u64 = 1 << 20;

/// A message from the reader to the writer.
#[derive(Debug)]
pub(crate) enum FromReader {
    /// The next rows, in the file's order.
    Rows(Vec<Row>),
    /// A sentence for each kind of warning that first occurred in the rows before.
    Warnings(Vec<String>),
    /// The file was read to its end.
    End(FileEnd),
    /// The file cannot be read any further.
    Failed(io::Error),
}

/// A record, ready to be written or malformed.
#[derive(Debug)]
pub(crate) struct Row {
    /// The line on which the record begins.
    pub(crate) line: u64,
    /// Number of bytes of the file that the record takes.
    pub(crate) file_bytes: u64,
    /// The key and its values, or the reason why the record cannot be stored.
    pub(crate) item: Result<(Key, Vec<StoredValue>), Malformed>,
}

/// The content of the lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// Each line is a value.
    Values,
    /// Each line is an exported item, with its key and its values.
    Items,
    /// The first line determines which of the two the lines are.
    ItemsOrValues,
}

/// The properties of a file that was read to its end.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FileEnd {
    /// The order in which an export writes the rows as they were in the file, if there is one.
    pub(crate) restoring: Option<Order>,
    /// Whether the last line had no line end.
    pub(crate) last_line_is_open: bool,
    /// Number of blank lines, which are not stored.
    pub(crate) blank_lines: u64,
    /// Whether the lines were items of an export.
    pub(crate) is_export: bool,
    /// The warnings about the rows.
    pub(crate) warnings: Warnings,
    /// The warnings that were already sent before the end.
    pub(crate) reported: Vec<String>,
}

/// Reads a file and turns its records into rows.
pub(crate) struct Reader {
    cutter: RecordCutter<Box<dyn Read + Send>>,
    finder: KeyFinder,
    key_bytes_max: usize,
    content: Content,
    /// Converts the rows, if the table has a schema.
    items: Option<CsvItems>,
    trims_keys: bool,
    scrutiny: Scrutiny,
    watch: OrderWatch,
    /// The kinds of warnings that were already sent.
    reported: BTreeSet<Warning>,
    end: FileEnd,
}

impl Reader {
    pub(crate) fn new(
        cutter: RecordCutter<Box<dyn Read + Send>>,
        finder: KeyFinder,
        key_bytes_max: usize,
    ) -> Self {
        Self {
            cutter,
            finder,
            key_bytes_max,
            content: Content::Values,
            items: None,
            trims_keys: false,
            scrutiny: Scrutiny::default(),
            watch: OrderWatch::default(),
            reported: BTreeSet::new(),
            end: FileEnd::default(),
        }
    }

    /// Sets the content of the lines.
    pub(crate) fn with_content(self, content: Content) -> Self {
        Self { content, ..self }
    }

    /// Sets the conversion of the rows into items with attributes.
    pub(crate) fn with_items(self, items: Option<CsvItems>) -> Self {
        Self { items, ..self }
    }

    /// If the rows become items: gives the columns that are keys of these indexes their types.
    pub(crate) fn type_index_keys(&mut self, indexes: &[quoit_client::tracking::Index]) {
        self.items.iter_mut().for_each(|items| items.type_index_keys(indexes));
    }

    /// Whether the lines are exported items, or may be.
    pub(crate) fn may_be_export(&self) -> bool {
        self.content != Content::Values
    }

    /// Sets whether spaces around keys are removed.
    pub(crate) fn trimming_keys(self, trims_keys: bool) -> Self {
        Self { trims_keys, ..self }
    }

    /// Sets the checks of the records.
    pub(super) fn with_scrutiny(self, scrutiny: Scrutiny) -> Self {
        Self { scrutiny, ..self }
    }

    /// Starts the thread: see [`read_on_thread`].
    pub(crate) fn start(self) -> mpsc::Receiver<FromReader> {
        read_on_thread(|sender| self.send_rows(sender))
    }

    fn send_rows(mut self, sender: &mpsc::Sender<FromReader>) -> io::Result<FileEnd> {
        let (mut rows, mut bytes) = (Vec::with_capacity(BATCH_ROWS_MAX), 0);
        loop {
            // The next read may block for ever, for example if a pipe stays open. So send the rows that are
            // ready before it.
            let is_full = rows.len() == BATCH_ROWS_MAX || bytes >= BATCH_BYTES;
            if !rows.is_empty() && (is_full || !self.cutter.is_ready()) {
                let batch = std::mem::replace(&mut rows, Vec::with_capacity(BATCH_ROWS_MAX));
                bytes = 0;
                send(sender, FromReader::Rows(batch))?;
                let warnings = self.new_warnings();
                if !warnings.is_empty() {
                    send(sender, FromReader::Warnings(warnings))?;
                }
            }
            let Some(cut) = self.cutter.next()? else {
                return Ok(self.end());
            };
            bytes += cut.file_bytes;
            rows.extend(self.row(cut));
        }
    }

    /// Returns sentences about the kinds of warnings that first occurred since the last call.
    fn new_warnings(&mut self) -> Vec<String> {
        let sentences = self.end.warnings.new_sentences(&mut self.reported);
        self.end.reported.extend_from_slice(&sentences);
        sentences
    }

    fn end(self) -> FileEnd {
        FileEnd {
            restoring: self.watch.restoring(),
            last_line_is_open: self.cutter.last_line_is_open(),
            is_export: self.content == Content::Items,
            ..self.end
        }
    }

    /// Returns the row, or `None` if the line is blank.
    fn row(&mut self, cut: Cut) -> Option<Row> {
        let Cut { line, file_bytes, record } = cut;
        if record.as_ref().is_ok_and(|record| is_blank(record, &self.finder)) {
            self.end.blank_lines += 1;
            return None;
        }
        let item = record.and_then(|record| {
            self.scrutiny.check_encoding(line, &record, &mut self.end.warnings)?;
            if self.content == Content::ItemsOrValues {
                let is_item = exported::item(&record).is_some();
                self.content = if is_item { Content::Items } else { Content::Values };
            }
            let item = match self.content {
                Content::Items => exported::item(&record).ok_or(Malformed::NotExported)?,
                Content::Values | Content::ItemsOrValues => self.value(line, record)?,
            };
            let Key { partition, sort } = &item.0;
            self.watch.observe(partition, sort);
            match &self.items {
                Some(items) => items.stored(&item.0, &item.1[0].bytes),
                None => Ok(item),
            }
        });
        Some(Row { line, file_bytes, item })
    }

    /// Returns the line as a value, with the key that it contains.
    fn value(
        &mut self,
        line: u64,
        mut record: Vec<u8>,
    ) -> Result<(Key, Vec<StoredValue>), Malformed> {
        // Files that were joined have byte order marks in the middle.
        if record.starts_with(MARK) {
            record.drain(..MARK.len());
        }
        if let KeyFinder::Csv { syntax, key, sort } = self.finder {
            let is_stored = |column| self.items.is_some() || column == key || Some(column) == sort;
            let (record, warnings) = (without_line_end(&record), &mut self.end.warnings);
            self.scrutiny.check_record(line, record, syntax, is_stored, warnings)?;
        }
        let (mut partition, mut sort) = self.finder.keys(&record, self.key_bytes_max)?;
        if self.trims_keys {
            (partition, sort) = (trimmed(&partition), trimmed(&sort));
            if partition.is_empty() {
                return Err(Malformed::EmptyKey);
            }
        }
        let warnings = &mut self.end.warnings;
        // JSON says exactly what its keys are.
        if let KeyFinder::Csv { .. } = self.finder {
            let are_texts = self.items.as_ref().map_or([true; 2], CsvItems::are_keys_texts);
            self.scrutiny.check_keys(line, [&partition, &sort], are_texts, warnings)?;
        }
        for (warning, number) in self.items.iter().flat_map(|it| it.doubtful_numbers(&record)) {
            warnings.judge(warning, &self.scrutiny.allowed, line, &number)?;
        }
        match &self.items {
            Some(items) if items.keeps_padding(&record) => {
                warnings.judge(Warning::Padding, &self.scrutiny.allowed, line, &partition)?;
            }
            None if std::str::from_utf8(&record).is_err() => {
                warnings.add(Warning::LineEncoding, line, &partition)
            }
            Some(_) | None => {}
        }
        let key = Key { partition: partition.into(), sort: sort.into() };
        Ok((key, vec![StoredValue { bytes: record.into(), expiry: Expiry::TableDefault }]))
    }
}

/// Starts a thread that reads a file. It ends with the file, or when the receiver is dropped. A separate thread is
/// necessary, because a blocking read of standard input cannot be cancelled.
pub(super) fn read_on_thread(
    read: impl FnOnce(&mpsc::Sender<FromReader>) -> io::Result<FileEnd> + Send + 'static,
) -> mpsc::Receiver<FromReader> {
    let (sender, receiver) = mpsc::channel(BATCHES_WAITING_MAX);
    thread::spawn(move || {
        // If the import has stopped, nothing receives this message.
        let _ = send(&sender, read(&sender).map_or_else(FromReader::Failed, FromReader::End));
    });
    receiver
}

/// Passes a message to the writer. Fails if the import has stopped.
pub(super) fn send(sender: &mpsc::Sender<FromReader>, message: FromReader) -> io::Result<()> {
    sender.blocking_send(message).map_err(|_| io::ErrorKind::BrokenPipe.into())
}

/// Whether a line has no content: only spaces, the padding bytes of DOS files and of files from machines that
/// crashed, or only delimiters, as spreadsheets write empty rows.
pub(crate) fn is_blank(record: &[u8], finder: &KeyFinder) -> bool {
    let is_empty = |text: &[u8]| {
        text.iter().all(|&byte| byte.is_ascii_whitespace() || matches!(byte, 0 | 0x1a))
    };
    match *finder {
        KeyFinder::Csv { syntax, .. }
            if record.first().is_some_and(|first| [syntax.delimiter, b'"'].contains(first)) =>
        {
            syntax.fields(record).all(|field| is_empty(&field))
        }
        _ => is_empty(record),
    }
}

/// Returns a key without the spaces around it.
fn trimmed(key: &[u8]) -> Vec<u8> {
    std::str::from_utf8(key).map_or(key.trim_ascii(), |text| text.trim().as_bytes()).to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::syntax::Syntax;

    #[test]
    fn rows_arrive_in_order_and_the_end_has_the_order_of_an_export() {
        let text: String = (1..=1_000).map(|number| format!("{number};x\n")).collect();
        let length = text.len() as u64;
        let input: Box<dyn Read + Send> = Box::new(io::Cursor::new(text));
        let finder = KeyFinder::Csv { syntax: Syntax::SEMICOLONS, key: 0, sort: None };
        let mut receiver =
            Reader::new(RecordCutter::new(input, Some(Syntax::SEMICOLONS), 1 << 20), finder, 64)
                .start();
        let (mut rows, mut end) = (Vec::new(), None);
        while let Some(message) = receiver.blocking_recv() {
            match message {
                FromReader::Rows(more) => rows.extend(more),
                FromReader::Warnings(warnings) => panic!("no row deserves a warning: {warnings:?}"),
                FromReader::End(found) => end = Some(found),
                FromReader::Failed(error) => panic!("memory reads: {error}"),
            }
        }
        assert_eq!(rows.len(), 1_000);
        assert!(rows.iter().zip(1..).all(|(row, line)| row.line == line));
        assert_eq!(rows.iter().map(|row| row.file_bytes).sum::<u64>(), length);
        let (key, value) = rows[41].item.as_ref().expect("a good row");
        assert_eq!((&key.partition[..], &value[0].bytes[..]), (&b"42"[..], &b"42;x"[..]));
        let restoring = Some(Order::Length);
        assert_eq!(end, Some(FileEnd { restoring, ..FileEnd::default() }));
    }

    /// Returns its text at the first read. The next read reports itself on `asked` and blocks until
    /// `closed` is dropped.
    struct OpenPipe {
        text: Option<&'static [u8]>,
        asked: std::sync::mpsc::Sender<()>,
        closed: std::sync::mpsc::Receiver<()>,
    }

    impl Read for OpenPipe {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            if let Some(mut text) = self.text.take() {
                return text.read(buffer);
            }
            let _ = self.asked.send(());
            let _ = self.closed.recv();
            Ok(0)
        }
    }

    #[test]
    fn rows_and_warnings_of_an_open_pipe_arrive_before_the_next_read() {
        let (asked, was_asked) = std::sync::mpsc::channel();
        let (close, closed) = std::sync::mpsc::channel();
        let input = OpenPipe { text: Some(b"1;a\n2;\xe9\n\n3;op"), asked, closed };
        let finder = KeyFinder::Csv { syntax: Syntax::SEMICOLONS, key: 0, sort: None };
        let cutter = RecordCutter::new(Box::new(input) as _, Some(Syntax::SEMICOLONS), 1 << 20);
        let mut receiver = Reader::new(cutter, finder, 64).start();
        was_asked.recv().expect("the reader wants more");
        let first = receiver.try_recv().expect("the first rows are there before the next read");
        assert!(matches!(first, FromReader::Rows(rows) if rows.len() == 2), "two rows are whole");
        let second = receiver.try_recv().expect("so is what may be wrong with them");
        let FromReader::Warnings(warnings) = &second else { panic!("{second:?}") };
        assert!(warnings[0].starts_with("warning: 1 line is not UTF-8 (first: line 2"));
        drop(close);
    }
}
