//! The thread that reads a JSON file and sends its items to the writer.

use std::io::{self, Read};
use std::sync::{Arc, Mutex, PoisonError};

use quoit_admin::Notation;
use quoit_client::{ItemRules, Key, TableSchema};
use tokio::sync::mpsc;

use super::objects::{self, Dialect};
use super::splitter::{Content, Piece, Splitter};
use crate::import::malformed::Malformed;
use crate::import::reader::{FileEnd, FromReader, Row, read_on_thread, send};
use crate::import::source::Sampled;
use crate::import::warnings::{KeysSeen, Warning, Warnings};
use crate::restoration::StoredValue;

/// Number of bytes that are read at once. The items that end in them are one batch.
const PIECE_BYTES: usize = 64 << 10;

const MORE_PAGES: &str = "warning: the last page of the file has a LastEvaluatedKey or a NextToken, so the table from which \
     it was read may have more items";

/// Reads the JSON files of one import. Clones share the keys that they have seen, so that a key is noticed that occurs in
/// two files.
#[derive(Clone)]
pub(crate) struct ItemReader {
    schema: Arc<TableSchema>,
    dialect: Dialect,
    first_line: u64,
    seen: Arc<Mutex<(KeysSeen, Warnings)>>,
}

impl ItemReader {
    pub(crate) fn new(schema: &TableSchema, dialect: Dialect, skipped_lines: u32) -> Self {
        let (schema, first_line) = (Arc::new(schema.clone()), u64::from(skipped_lines) + 1);
        Self { schema, dialect, first_line, seen: Arc::default() }
    }

    /// Checks the first item of a text, if it ends within the sample. Returns its line with the fault.
    pub(crate) fn check_first(&self, sample: &[u8]) -> Result<(), (u64, Malformed)> {
        let Some(Piece { line, content, .. }) = self.splitter().take(sample).into_iter().next()
        else {
            return Ok(());
        };
        let checked = match content {
            Content::Object(object) => {
                self.stored(&object, line, &ItemRules::of(&self.schema)).map(drop)
            }
            Content::Page(_) => Ok(()),
            Content::Malformed(why) => Err(why),
        };
        checked.map_err(|why| (line, why))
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
        let mut is_continued = false;
        loop {
            match input.read(&mut buffer) {
                Ok(0) => break,
                Ok(read) => send(self.rows(splitter.take(&buffer[..read]), &mut is_continued))?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        send(self.rows(splitter.finish(), &mut is_continued))?;
        if is_continued {
            send(FromReader::Warnings(vec![MORE_PAGES.to_owned()]))?;
        }
        let warnings = self.seen.lock().unwrap_or_else(PoisonError::into_inner).1.clone();
        Ok(FileEnd { warnings, ..FileEnd::default() })
    }

    /// The rows for some pieces. Sets `is_continued` by the last page among them.
    fn rows(&self, pieces: impl IntoIterator<Item = Piece>, is_continued: &mut bool) -> FromReader {
        let (rules, notation) =
            (ItemRules::of(&self.schema), Notation::from(Arc::clone(&self.schema)));
        let (keys, warnings) = &mut *self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let row = |Piece { line, file_bytes, content }| {
            let item = match content {
                Content::Object(object) => self.stored(&object, line, &rules),
                Content::Page(page) => {
                    Err(objects::is_continued(&page, line).map(|it| *is_continued = it).err()?)
                }
                Content::Malformed(why) => Err(why),
            };
            if let Ok((key, _)) = &item
                && keys.has(&key.partition, &key.sort)
            {
                warnings.add(Warning::Repeated, line, &notation.written_key(key).partition);
            }
            Some(Row { line, file_bytes, item })
        };
        FromReader::Rows(pieces.into_iter().filter_map(row).collect())
    }

    fn stored(
        &self,
        object: &[u8],
        line: u64,
        rules: &ItemRules<'_>,
    ) -> Result<(Key, Vec<StoredValue>), Malformed> {
        let item = objects::item(object, line, &self.schema.keys.partition.name, self.dialect)?;
        super::stored(&item, rules)
    }
}
