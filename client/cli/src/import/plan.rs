//! What an import reads, and how: records, items in JSON, or the files of an export from DynamoDB.

use quoit_admin::{count_of, count_text};
use quoit_client::TableSchema;

use super::arguments::ImportArguments;
use super::destination::Destination;
use super::form::{Prepared, is_csv_of_items, prepare, read_text, refused};
use super::items::folder::{self, DataFile};
use super::items::reader::ItemReader;
use super::reader::FileEnd;
use super::source::{self, Text};
use super::writer::Writer;
use crate::definitions::Definitions;
use crate::failure::CommandError;
use crate::progress::Progress;

/// The input of an import, before its table is known.
pub(super) enum Opened {
    /// The text of a file, and its length if that is known.
    File(Box<Text>, Option<u64>),
    Export(Vec<DataFile>),
}

/// The input of an import, ready to be read.
pub(super) enum Plan {
    /// Lines that are stored as values, or rows of CSV that become items.
    Records(Box<Prepared>),
    Items(ItemReader, Box<Text>),
    Export(ItemReader, Vec<DataFile>),
}

impl Opened {
    pub(super) fn new(arguments: &ImportArguments) -> Result<Self, CommandError> {
        let path = &arguments.file;
        if folder::is_export(path) {
            let files = folder::data_files(path);
            return files
                .map(Self::Export)
                .map_err(|why| refused(format_args!("{}: {why}", path.display())));
        }
        let (input, length) = source::open(path)?;
        let text = read_text(input, length.is_none(), arguments)?;
        let length = length.filter(|_| !text.is_converted);
        Ok(Self::File(Box::new(text), length))
    }

    /// The options, the feed and the indexes that the input names.
    pub(super) fn definitions(&self) -> Option<Definitions> {
        match self {
            Self::File(text, _) => text.definitions.clone(),
            Self::Export(_) => None,
        }
    }

    /// The beginning of the text; `None` for a folder.
    pub(super) fn sample(&self) -> Option<&[u8]> {
        match self {
            Self::File(text, _) => Some(text.input.sample()),
            Self::Export(_) => None,
        }
    }
}

impl Plan {
    /// Returns the plan, and the length of the text that it reads if that is known. A folder needs a schema.
    pub(super) fn new(
        opened: Opened,
        arguments: &ImportArguments,
        schema: Option<&TableSchema>,
        key_bytes_max: usize,
    ) -> Result<(Self, Option<u64>), CommandError> {
        match opened {
            Opened::File(text, length) => {
                let plan = Self::of_text(*text, arguments, schema, key_bytes_max)?;
                let is_converted = matches!(&plan, Self::Records(it) if it.is_converted);
                Ok((plan, length.filter(|_| !is_converted)))
            }
            Opened::Export(files) => {
                let schema = schema.expect("only tables with a schema take folders");
                Ok((Self::Export(ItemReader::new(schema, arguments, None), files), None))
            }
        }
    }

    pub(super) fn of_text(
        text: Text,
        arguments: &ImportArguments,
        schema: Option<&TableSchema>,
        key_bytes_max: usize,
    ) -> Result<Self, CommandError> {
        let Some(schema) = schema.filter(|_| !is_csv_of_items(arguments, text.input.sample()))
        else {
            return Ok(Self::Records(Box::new(prepare(text, arguments, schema, key_bytes_max)?)));
        };
        Ok(Self::Items(ItemReader::new(schema, arguments, Some(&text)), Box::new(text)))
    }

    /// Refuses an input whose first item does not fit. The keys of a table cannot change, so a mistyped key must not leave
    /// a new table behind.
    pub(super) fn check_first_item(&self, arguments: &ImportArguments) -> Result<(), CommandError> {
        let (path, checked) = match self {
            Self::Records(_) => return Ok(()),
            Self::Items(reader, text) => (&arguments.file, reader.check_first(text.input.sample())),
            Self::Export(reader, files) => match files.iter().find(|file| file.item_count > 0) {
                Some(file) => (&file.path, reader.check_first(text_of(file)?.input.sample())),
                None => return Ok(()),
            },
        };
        checked
            .map_err(|(line, why)| refused(format_args!("{}: line {line}: {why}", path.display())))
    }

    /// Reads the input, and writes its rows.
    pub(super) async fn run(
        self,
        writer: &mut Writer<impl Destination>,
        progress: &mut Progress,
    ) -> Result<FileEnd, CommandError> {
        let (reader, files) = match self {
            Self::Records(prepared) => {
                writer.tally.bytes = prepared.header_bytes;
                return writer.run(prepared.reader.start(), progress).await;
            }
            Self::Items(reader, text) => {
                return writer.run(reader.start(text.input), progress).await;
            }
            Self::Export(reader, files) => (reader, files),
        };
        let mut end = FileEnd::default();
        for file in &files {
            let name = file.path.file_name().unwrap_or_default().display().to_string();
            let before = writer.tally.lines;
            writer.file_name = Some(name.clone());
            end = writer.run(reader.start(text_of(file)?.input), progress).await?;
            let found = writer.tally.lines - before;
            if found != file.item_count {
                return Err(CommandError::BadInput(format!(
                    "{name} has {}, and the manifest says {}: the import stopped after this file; copy the export again",
                    count_of(found, "item"),
                    count_text(file.item_count)
                )));
            }
        }
        Ok(end)
    }
}

fn text_of(file: &DataFile) -> Result<Text, CommandError> {
    let (input, _) = source::open(&file.path)?;
    source::text(input, false, None).map_err(|error| source::unreadable(&file.path, &error))
}
