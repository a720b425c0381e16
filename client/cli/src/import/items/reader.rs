//! The thread that reads a JSON file and sends its items to the writer.

use std::io::{self, Read};
use std::sync::Arc;

use quoit_admin::safe_text;
use quoit_client::{ItemRules, TableSchema};
use tokio::sync::mpsc;

use super::objects::{self, Dialect, Found};
use super::splitter::{Content, Piece, Splitter};
use crate::import::arguments::{Format, ImportArguments};
use crate::import::malformed::Malformed;
use crate::import::reader::{FileEnd, FromReader, Row, read_on_thread, send};
use crate::import::scrutiny::Scrutiny;
use crate::import::source::{Sampled, Text};
use crate::import::warnings::Warnings;

/// Number of bytes that are read at once. The items that end in them are one batch.
const PIECE_BYTES: usize = 64 << 10;

const MORE_PAGES: &str = "warning: the last page of the file has a LastEvaluatedKey or a NextToken, so the table from which \
     it was read may have more items";

/// Reads the JSON files of one import.
#[derive(Clone)]
pub(crate) struct ItemReader {
    schema: Arc<TableSchema>,
    dialect: Dialect,
    first_line: u64,
    scrutiny: Arc<Scrutiny>,
}

/// What a file shows beside its rows.
#[derive(Default)]
struct Remarks {
    warnings: Warnings,
    notes: Vec<String>,
    /// Whether the last page says that further ones follow.
    is_continued: bool,
}

impl ItemReader {
    /// `text` is the only file; `None` for the files of an export.
    pub(crate) fn new(
        schema: &TableSchema,
        arguments: &ImportArguments,
        text: Option<&Text>,
    ) -> Self {
        let is_ordinary = text.is_some() && arguments.format == Some(Format::Jsonl);
        Self {
            schema: Arc::new(schema.clone()),
            dialect: if is_ordinary { Dialect::Ordinary } else { Dialect::Typed },
            first_line: text.map_or(0, |text| u64::from(text.skipped_lines)) + 1,
            scrutiny: Arc::new(Scrutiny::new(arguments, text.is_some_and(|text| text.is_decoded))),
        }
    }

    /// Checks the first item of a text, if it ends within the sample. Returns its line with the fault.
    pub(crate) fn check_first(&self, sample: &[u8]) -> Result<(), (u64, Malformed)> {
        let first = self.splitter().take(sample).into_iter().take(1);
        match self.rows(first, &mut Remarks::default()).into_iter().next() {
            Some(Row { line, item: Err(why), .. }) => Err((line, why)),
            _ => Ok(()),
        }
    }

    /// Starts the thread. It ends with the file, or when the receiver is dropped.
    pub(crate) fn start(&self, input: Sampled) -> mpsc::Receiver<FromReader> {
        let reader = self.clone();
        read_on_thread(move |sender| reader.send_rows(input, sender))
    }

    fn splitter(&self) -> Splitter {
        Splitter::new(self.first_line, self.dialect == Dialect::Typed)
    }

    fn send_rows(
        &self,
        mut input: Sampled,
        sender: &mpsc::Sender<FromReader>,
    ) -> io::Result<FileEnd> {
        let send = |message| send(sender, message);
        let (mut splitter, mut buffer) = (self.splitter(), vec![0; PIECE_BYTES]);
        let mut remarks = Remarks::default();
        loop {
            match input.read(&mut buffer) {
                Ok(0) => break,
                Ok(read) => {
                    send(FromReader::Rows(self.rows(splitter.take(&buffer[..read]), &mut remarks)))?
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        send(FromReader::Rows(self.rows(splitter.finish(), &mut remarks)))?;
        remarks.notes.extend(remarks.is_continued.then(|| MORE_PAGES.to_owned()));
        send(FromReader::Warnings(remarks.notes))?;
        Ok(FileEnd { warnings: remarks.warnings, ..FileEnd::default() })
    }

    fn rows(&self, pieces: impl IntoIterator<Item = Piece>, remarks: &mut Remarks) -> Vec<Row> {
        let (rules, mut rows) = (ItemRules::of(&self.schema), Vec::new());
        for Piece { line, mut file_bytes, content } in pieces {
            let items =
                self.items(content, line, remarks).unwrap_or_else(|why| vec![(line, Err(why))]);
            rows.extend(items.into_iter().map(|(line, item)| Row {
                line,
                file_bytes: std::mem::take(&mut file_bytes),
                item: item.and_then(|item| super::stored(&item, &rules)),
            }));
        }
        rows
    }

    fn items(
        &self,
        content: Content,
        line: u64,
        remarks: &mut Remarks,
    ) -> Result<objects::Items, Malformed> {
        match content {
            Content::Object(object) => {
                self.scrutiny.check_encoding(line, &object, &mut remarks.warnings)?;
                let (key, table) = (&self.schema.keys.partition.name, &self.schema.full_name);
                let Found { items, left_out } =
                    objects::items(&object, line, key, self.dialect, table);
                if remarks.notes.is_empty() {
                    remarks.notes.extend(left_out.map(|text| safe_text(&text).into_owned()));
                }
                Ok(items)
            }
            Content::Page(page) => {
                remarks.is_continued = objects::is_continued(&page, line)?;
                Ok(Vec::new())
            }
            Content::Malformed(why) => Err(why),
        }
    }
}
