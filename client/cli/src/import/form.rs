//! Determines how the text of a file is split into rows: from the command line, or else from the file's name
//! and its first lines.

use std::path::Path;

use quoit_admin::{count_of, names_text};
use quoit_client::{SchemaKey, TableSchema};

use super::arguments::{Escapes, Format, ImportArguments};
use super::columns::{Column, ColumnError, KeyFinder};
use super::delimiter::{Delimiter, FirstLines, delimiter_name, named_for_excel};
use super::exported;
use super::header::{self, Header};
use super::items::rows::CsvItems;
use super::json::{JsonLines, is_json, needs_conversion};
use super::reader::{Content, Reader, is_blank};
use super::records::RecordCutter;
use super::scrutiny::Scrutiny;
use super::source::{self, Input, Text};
use super::warnings::{Doubt, Warning};
use crate::definitions::Definitions;
use crate::definitions::text::{LINE_BYTES_MAX, LINE_START};
use crate::failure::CommandError;

/// Maximum length of a record, in bytes. Longer ones are malformed, whatever the limits of the cluster are.
const RECORD_BYTES_MAX: usize = 16 << 20;

/// A file that is ready to be read.
pub(super) struct Prepared {
    pub(super) reader: Reader,
    /// Length of the lines that were already read, in bytes.
    pub(super) header_bytes: u64,
    /// The parts of the file that are not stored, such as "the byte order mark".
    pub(super) left_out: Vec<String>,
    /// Messages about unexpected properties of the file, such as another delimiter.
    pub(super) notes: Vec<String>,
    /// Whether the text has another length than the file, so that the progress cannot be compared with the
    /// file's length.
    pub(super) is_converted: bool,
}

/// The error for a file that is refused before anything is stored.
pub(super) fn refused(text: impl std::fmt::Display) -> CommandError {
    CommandError::BadInput(format!("{text}; nothing was imported"))
}

/// Converts the file to text, leaves out the lines of `--skip-lines`, and takes the definitions that an export may begin with.
pub(super) fn read_text(
    input: Input,
    is_live: bool,
    arguments: &ImportArguments,
) -> Result<Text, CommandError> {
    let mut text = source::text(input, is_live, arguments.encoding)
        .map_err(|error| source::unreadable(&arguments.file, &error))?;
    // Text in UTF-16 shows at once.
    if text.input.sample().iter().take(2).any(|byte| *byte == 0)
        && !arguments.allow.contains(&Doubt::OddText)
    {
        return Err(refused(format_args!("line 1: {}", Warning::NoText.cause())));
    }
    if arguments.skip_lines > 0 {
        let line_end = line_end(text.input.sample(), false);
        let rest = text.input.skip_lines(arguments.skip_lines, line_end, is_live);
        let rest = rest.map_err(|error| source::unreadable(&arguments.file, &error))?;
        (text.input, text.skipped_bytes) =
            rest.ok_or_else(|| refused("the file has fewer lines than --skip-lines leaves out"))?;
        text.left_out.push("the lines of --skip-lines".to_owned());
        text.skipped_lines = arguments.skip_lines;
    }
    let is_csv = arguments.format == Some(Format::Csv)
        || arguments.delimiter.is_some()
        || arguments.has_names();
    if !is_csv && text.input.sample().starts_with(LINE_START.as_bytes()) {
        let taken = text.input.take_line(LINE_BYTES_MAX, is_live);
        let (line, rest) = taken.map_err(|error| source::unreadable(&arguments.file, &error))?;
        let number = text.skipped_lines.saturating_add(1);
        let definitions = Definitions::of_line(&line).map_err(|why| {
            refused(format_args!(
                "{}: line {number} has no valid definition of a table: {why}; --skip-lines {number} leaves it out",
                arguments.file.display()
            ))
        })?;
        (text.input, text.definitions, text.skipped_lines) = (rest, Some(definitions), number);
        text.skipped_bytes += line.len() as u64;
    }
    Ok(text)
}

/// Determines the format of the text, reads the header, if there is one, and finds the columns. With a schema, the text is
/// CSV, and its rows become items.
pub(super) fn prepare(
    text: Text,
    arguments: &ImportArguments,
    schema: Option<&TableSchema>,
    key_bytes_max: usize,
) -> Result<Prepared, CommandError> {
    let format = arguments.format.unwrap_or_else(|| format_of(arguments, text.input.sample()));
    let skipped_bytes = text.skipped_bytes;
    let prepared = match (schema, &arguments.key) {
        (Some(_), _) if !arguments.has_names() => {
            return Err(refused(
                "the table has a schema, and the file is no JSON: to import it as CSV, use --header if its first line has \
                 the names of the attributes, or else name them with --columns",
            ));
        }
        (Some(schema), _) => {
            let column = |key: &SchemaKey| Column::named(&key.name);
            let (key, sort) =
                (column(&schema.keys.partition), schema.keys.sort.as_ref().map(column));
            prepare_csv(text, arguments, (&key, sort.as_ref()), Some(schema), key_bytes_max)?
        }
        (None, _) if arguments.trim_all => {
            return Err(refused(
                "a table without a schema stores whole lines: use --trim for the keys in place of --trim-all",
            ));
        }
        (None, _) if arguments.columns.iter().any(|column| column.kind.is_some()) => {
            return Err(refused(
                "a table without a schema stores whole lines: leave the types out of --columns",
            ));
        }
        (None, None) if !arguments.restore => {
            return Err(refused(
                "name the column or the field that has the key with --key, or use --restore for an export",
            ));
        }
        (None, Some(key)) if format == Format::Csv => {
            prepare_csv(text, arguments, (key, arguments.sort.as_ref()), None, key_bytes_max)?
        }
        (None, _) => prepare_json(text, arguments, key_bytes_max)?,
    };
    Ok(Prepared { header_bytes: prepared.header_bytes + skipped_bytes, ..prepared })
}

/// Whether a file for a table with a schema is CSV. An empty file is the export of an empty table.
pub(super) fn is_csv_of_items(arguments: &ImportArguments, sample: &[u8]) -> bool {
    let may_be_json = || matches!(sample.trim_ascii_start().first(), None | Some(b'{' | b'['));
    match arguments.format {
        Some(format) => format == Format::Csv,
        None => {
            arguments.has_names() || (format_of(arguments, sample) == Format::Csv && !may_be_json())
        }
    }
}

/// Returns the format from the file's name or its first bytes. If the command line has options for columns, the
/// file is CSV, even if the first column contains JSON.
fn format_of(arguments: &ImportArguments, sample: &[u8]) -> Format {
    let extension = extension(&arguments.file);
    let has_columns =
        arguments.delimiter.is_some() || arguments.has_names() || is_of_tabs(&extension);
    let is_named = ["jsonl", "ndjson", "json"].contains(&extension.as_str());
    if is_named || !has_columns && is_json(sample) { Format::Jsonl } else { Format::Csv }
}

fn is_of_tabs(extension: &str) -> bool {
    ["tsv", "tab"].contains(&extension)
}

/// Returns the extension of a file's name, in lower case and without the `.gz` of a packed file.
fn extension(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let name = name.strip_suffix(".gz").unwrap_or(&name);
    name.rsplit_once('.').map_or("", |(_, extension)| extension).to_owned()
}

/// Returns the byte that ends a line: the line feed, unless the first lines end in carriage returns only.
fn line_end(sample: &[u8], quoting: bool) -> u8 {
    let (mut is_quoted, mut returns, mut feeds) = (false, 0, 0);
    for byte in sample {
        is_quoted ^= quoting && *byte == b'"';
        returns += usize::from(*byte == b'\r' && !is_quoted);
        feeds += usize::from(*byte == b'\n' && !is_quoted);
    }
    if returns > 0 && feeds == 0 { b'\r' } else { b'\n' }
}

fn prepare_json(
    text: Text,
    arguments: &ImportArguments,
    key_bytes_max: usize,
) -> Result<Prepared, CommandError> {
    if arguments.has_names() {
        return Err(refused("a file of JSON objects has no --header and no --columns"));
    }
    let Text { input, mut left_out, mut is_converted, is_decoded, skipped_lines, .. } = text;
    let content = match (&arguments.key, &arguments.sort) {
        (None, _) => Content::Items,
        (Some(key), sort)
            if key.name() == "key" && sort.as_ref().is_none_or(|sort| sort.name() == "sort") =>
        {
            Content::ItemsOrValues
        }
        _ => Content::Values,
    };
    let record_bytes_max = match content {
        Content::Values => RECORD_BYTES_MAX,
        Content::Items | Content::ItemsOrValues => exported::LINE_BYTES_MAX,
    };
    let (input, line_end): (Input, u8) = if needs_conversion(input.sample()) {
        left_out.push("the layout of the JSON".to_owned());
        is_converted = true;
        (Box::new(JsonLines::new(input)), b'\n')
    } else {
        let line_end = line_end(input.sample(), false);
        if line_end == b'\r' {
            left_out.push("the line ends".to_owned());
        }
        (Box::new(input), line_end)
    };
    let cutter = RecordCutter::new(input, None, record_bytes_max)
        .with_line_end(line_end)
        .after_lines(skipped_lines);
    let finder = match &arguments.key {
        Some(key) => KeyFinder::json(key, arguments.sort.as_ref()),
        None => KeyFinder::Json { key: "key".to_owned(), sort: None },
    };
    let reader = Reader::new(cutter, finder, key_bytes_max)
        .with_content(content)
        .with_scrutiny(Scrutiny::new(arguments, is_decoded))
        .trimming_keys(arguments.trim);
    Ok(Prepared { reader, header_bytes: 0, left_out, notes: Vec::new(), is_converted })
}

fn prepare_csv(
    text: Text,
    arguments: &ImportArguments,
    (key, sort): (&Column, Option<&Column>),
    schema: Option<&TableSchema>,
    key_bytes_max: usize,
) -> Result<Prepared, CommandError> {
    let Text { input, mut left_out, is_converted, is_decoded, .. } = text;
    let quoting = !arguments.no_quote;
    let line_end = line_end(input.sample(), quoting);
    let sample = input.sample().to_vec();
    let mut first_lines = FirstLines {
        sample: &sample,
        is_whole: input.is_whole(),
        line_end,
        quoting,
        has_escapes: arguments.escapes == Some(Escapes::Backslash),
        has_header: arguments.header,
        columns: [Some(key), sort].into_iter().flatten().collect(),
    };
    let mut notes = Vec::new();
    let delimiter = delimiter(&first_lines, arguments, &mut notes)?;
    if arguments.escapes.is_none() && first_lines.prove_escapes(delimiter) {
        first_lines.has_escapes = true;
        notes.push(
            "backslashes are read as escapes; if they are ordinary characters, use --escapes none"
                .to_owned(),
        );
    }
    let syntax = first_lines.syntax(delimiter);

    let mut cutter = RecordCutter::new(Box::new(input) as Input, Some(syntax), RECORD_BYTES_MAX)
        .with_line_end(line_end)
        .after_lines(arguments.skip_lines);
    let mut header_bytes = 0;
    if named_for_excel(&sample).is_some() {
        let cut = cutter.next().map_err(|error| source::unreadable(&arguments.file, &error))?;
        header_bytes += cut.map_or(0, |cut| cut.file_bytes);
        left_out.push("the first line, which names the delimiter".to_owned());
    }
    let skipped = u64::from(arguments.skip_lines);
    let given = Vec::from_iter(arguments.columns.iter().map(|it| it.name.clone().into_bytes()));
    let mut header = (!given.is_empty()).then_some(given);
    if arguments.header {
        let line = first_lines.only_header_line(delimiter).map(|line| line + skipped);
        let Header { names, file_bytes, titles } =
            header::read(&mut cutter, line.unwrap_or(0), syntax, arguments)?;
        header = Some(names);
        header_bytes += file_bytes;
        if let Some(line) = line.filter(|_| titles > 0) {
            let titles = count_of(titles, "line");
            notes.push(format!(
                "line {line} is taken as the header; left out above it: {titles} with text"
            ));
            left_out.push("the lines above the header".to_owned());
        }
        left_out.push("the header (add it with --header-line)".to_owned());
    }
    if line_end == b'\r' {
        left_out.push("the line ends".to_owned());
    }
    let header = header.as_deref();
    let finder = KeyFinder::csv(syntax, key, sort, header).map_err(|error| {
        refused(no_column(&error, &first_lines.header_lines(delimiter), skipped))
    })?;
    let mut lines = first_lines.lines(delimiter);
    let above = u64::from(named_for_excel(&sample).is_some());
    lines.retain(|(line, record)| *line > above && !is_blank(record, &finder));
    if let KeyFinder::Csv { key: at, .. } = finder
        && (!arguments.header || key.index(None).is_ok())
    {
        header::check(&lines, syntax, at, arguments)?;
    }
    let header_line = first_lines.only_header_line(delimiter).filter(|_| arguments.header);
    let rows = lines.iter().skip(arguments.header.into());
    let rows = rows.filter(|(line, _)| Some(*line) > header_line);
    let rows = Vec::from_iter(rows.map(|(_, record)| Vec::from_iter(syntax.fields(record))));
    let items = schema.zip(header).map(|(schema, names)| {
        CsvItems::new(schema, names, &finder, arguments).map(|items| items.beginning_with(&rows))
    });
    // Some programs end each row with a delimiter, but not the header.
    let is_closed = |names: usize| {
        rows.len() > 1 && rows.iter().all(|row| row.len() == names + 1 && row[names].is_empty())
    };
    let named = header.map(|names| names.len() + usize::from(is_closed(names.len())));
    let mut scrutiny = Scrutiny::new(arguments, is_decoded);
    scrutiny.names = header.map(Vec::from).unwrap_or_default();
    scrutiny.columns = named.or_else(|| first_lines.usual_width(delimiter));
    let reader = Reader::new(cutter, finder, key_bytes_max)
        .with_items(items.transpose().map_err(|why| refused(format_args!("the columns: {why}")))?)
        .with_scrutiny(scrutiny)
        .trimming_keys(arguments.trim || arguments.trim_all);
    Ok(Prepared { reader, header_bytes, left_out, notes, is_converted })
}

/// Returns the delimiter of the columns.
fn delimiter(
    first_lines: &FirstLines<'_>,
    arguments: &ImportArguments,
    notes: &mut Vec<String>,
) -> Result<u8, CommandError> {
    let named = named_for_excel(first_lines.sample);
    match (arguments.delimiter, named) {
        (Some(Delimiter(asked)), Some(named)) if asked != named => Err(refused(format!(
            "the file's first line names {} as the delimiter, and --delimiter {}",
            delimiter_name(named),
            delimiter_name(asked)
        ))),
        (Some(Delimiter(delimiter)), _) | (None, Some(delimiter)) => Ok(delimiter),
        (None, None) => {
            let usual = if is_of_tabs(&extension(&arguments.file)) { b'\t' } else { b',' };
            let found = first_lines.delimiter(usual).map_err(refused)?;
            if found != usual {
                notes.push(format!(
                    "the columns are separated by {}; to use another delimiter, name it with --delimiter",
                    delimiter_name(found)
                ));
            }
            let rare = first_lines.rare_delimiter(found);
            let remedy = if rare.is_none_or(|rare| rare == b' ') && first_lines.is_aligned(found) {
                Some("spaces align several columns, use `awk '{$1=$1}1' FILE | quoit import --delimiter ' ' ... -`".to_owned())
            } else {
                rare.map(delimiter_name)
                    .map(|rare| format!("{rare} separates columns, use --delimiter {rare}"))
            };
            // The first record of a binary file gets a better message.
            if let Some(remedy) = remedy.filter(|_| !first_lines.sample.contains(&0)) {
                return Err(refused(format_args!(
                    "each line is one column: if {remedy}; if each line is a key, use --delimiter {}",
                    delimiter_name(found)
                )));
            }
            Ok(found)
        }
    }
}

/// Describes why a column was not found, and how to name a header that is not the first line. `headers` are the lines
/// that may be the header, counted after the `skipped` ones.
fn no_column(error: &ColumnError, headers: &[u64], skipped: u64) -> String {
    let lines: Vec<u64> = headers.iter().take(3).map(|line| line + skipped).collect();
    match (error, lines.first()) {
        (ColumnError::UnknownName { .. }, Some(first)) => format!(
            "{error}; the names are in line {}: --skip-lines {} begins with line {first}",
            names_text(&lines.iter().map(u64::to_string).collect::<Vec<_>>()),
            first - 1
        ),
        (ColumnError::UnknownName { .. }, None) => {
            format!("{error}; if the header is further down, use --skip-lines")
        }
        _ => error.to_string(),
    }
}
