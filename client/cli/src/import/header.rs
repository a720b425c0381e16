//! The names and the types of the columns of CSV: from the header, or from `--columns`.

use std::borrow::Cow;
use std::str::FromStr;

use quoit_client::SchemaKeyType;

use super::arguments::ImportArguments;
use super::columns::{KeyFinder, without_line_end};
use super::form::refused;
use super::malformed::Malformed;
use super::reader::is_blank;
use super::records::RecordCutter;
use super::source::{self, Input};
use super::syntax::Syntax;
use super::warnings::{Doubt, Warning};
use crate::failure::CommandError;

/// A column of `--columns`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamedColumn {
    pub(super) name: String,
    pub(super) kind: Option<ColumnType>,
}

/// What the text of a column becomes in an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ColumnType {
    String,
    Number,
    Binary,
    Bool,
    /// Ordinary JSON, such as a list or a map.
    Json,
}

impl ColumnType {
    /// The type of a key with this text; `None` if a key cannot have it.
    pub(super) fn key_type(self) -> Option<SchemaKeyType> {
        match self {
            Self::String => Some(SchemaKeyType::String),
            Self::Number => Some(SchemaKeyType::Number),
            Self::Binary => Some(SchemaKeyType::Binary),
            Self::Bool | Self::Json => None,
        }
    }
}

impl FromStr for NamedColumn {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let Some((name, kind)) = text.rsplit_once(':') else {
            return Ok(Self { name: text.trim().to_owned(), kind: None });
        };
        let kind = match kind.trim().to_ascii_uppercase().as_str() {
            "S" => ColumnType::String,
            "N" => ColumnType::Number,
            "B" => ColumnType::Binary,
            "BOOL" => ColumnType::Bool,
            "JSON" => ColumnType::Json,
            _ => {
                return Err(
                    "the types are S (string), N (number), B (binary, in base64), BOOL and JSON",
                );
            }
        };
        Ok(Self { name: name.trim().to_owned(), kind: Some(kind) })
    }
}

/// The line with the names of the columns.
pub(super) struct Header {
    pub(super) names: Vec<Vec<u8>>,
    /// Number of bytes that were read up to its end.
    pub(super) file_bytes: u64,
    /// Number of lines above it that are not blank.
    pub(super) titles: u64,
}

/// Reads the first line from `line_min` on that is not blank.
pub(super) fn read(
    cutter: &mut RecordCutter<Input>,
    line_min: u64,
    syntax: Syntax,
    arguments: &ImportArguments,
) -> Result<Header, CommandError> {
    let any = KeyFinder::Csv { syntax, key: 0, sort: None };
    let (mut file_bytes, mut titles) = (0, 0);
    loop {
        let cut = cutter.next().map_err(|error| source::unreadable(&arguments.file, &error))?;
        let cut = cut.ok_or_else(|| refused("the file is empty: it has no header"))?;
        file_bytes += cut.file_bytes;
        if cut.line < line_min {
            titles += u64::from(!cut.record.is_ok_and(|record| is_blank(&record, &any)));
            continue;
        }
        let wrong = |why: &dyn std::fmt::Display| refused(format!("the header: {why}"));
        let record = cut.record.map_err(|why| wrong(&why))?;
        if is_blank(&record, &any) {
            continue;
        }
        let record = without_line_end(&record);
        if record.contains(&0) {
            return Err(wrong(&Warning::NoText.cause()));
        }
        // Otherwise the rows on the line of the header would be lost with it.
        if syntax.columns_of_lines(record).is_some_and(|columns| columns > 1) {
            return Err(wrong(&Malformed::MixedLineEnds));
        }
        let names = syntax.fields(record).map(Vec::from).collect();
        return Ok(Header { names, file_bytes, titles });
    }
}

/// Refuses a file whose first `lines` do not fit what the user has said of its header. `key` is the column of the key.
pub(super) fn check(
    lines: &[(u64, Vec<u8>)],
    syntax: Syntax,
    key: usize,
    arguments: &ImportArguments,
) -> Result<(), CommandError> {
    let Some((first_line, first)) = lines.first().filter(|_| !arguments.no_header) else {
        return Ok(());
    };
    let is_name = |(field, column): (Cow<'_, [u8]>, &NamedColumn)| {
        field.trim_ascii().eq_ignore_ascii_case(column.name.as_bytes())
    };
    // The records of a binary file get a better message.
    if lines.iter().any(|(_, it)| it.contains(&0)) && !arguments.allow.contains(&Doubt::OddText) {
        return Ok(());
    }
    let named = syntax.fields(first).zip(&arguments.columns).any(is_name).then_some(*first_line);
    let Some(line) = named.or_else(|| suspect(lines, syntax, key)) else { return Ok(()) };
    let number = line + u64::from(arguments.skip_lines);
    let remedy = match (line > *first_line, arguments.header) {
        (false, true) => return Ok(()),
        (_, false) if !arguments.columns.is_empty() => format!("--no-header --skip-lines {number}"),
        (false, false) => "--header".to_owned(),
        (true, _) => format!("--header --skip-lines {}", number - 1),
    };
    let otherwise = if arguments.header {
        format!("--no-header --skip-lines {}", number - 1)
    } else {
        "--no-header".to_owned()
    };
    Err(refused(format_args!(
        "line {number} may have the names of the columns: use {remedy} if it has, and {otherwise} if it is a record"
    )))
}

/// Returns the line that may have the names of the columns, among the first `lines` of a file.
///
/// Such a line has no field that [is data](is_data), or only ascending years beside its words, unless its `key` and the next line have
/// digits at the same places, as in `k1,v1` and `k2,v2`. Or one of its words stands above a column of numbers. Titles may precede it.
fn suspect(lines: &[(u64, Vec<u8>)], syntax: Syntax, key: usize) -> Option<u64> {
    let rows = Vec::from_iter(lines.iter().map(|(_, it)| Vec::from_iter(syntax.fields(it))));
    let filled = |row: &Vec<_>| row.iter().filter(|it: &&Cow<'_, [u8]>| !it.is_empty()).count();
    let at = rows.iter().position(|row| filled(row) > 1).unwrap_or(0);
    let (first, later) = rows[at..].split_first()?;
    let has_digit = |field: &[u8]| field.iter().any(u8::is_ascii_digit);
    let is_like_next = first.get(key).is_some_and(|field| has_digit(field))
        && later
            .first()
            .is_none_or(|next| first.iter().zip(next).all(|(a, b)| has_digit(a) == has_digit(b)));
    let others = Vec::from_iter(first.iter().filter(|it| shape(it) != Shape::Word));
    let has_years = others.len() > 1
        && others.iter().all(|it| is_year(it))
        && others.is_sorted_by(|a, b| a < b);
    let below = |column: usize| {
        Vec::from_iter(later.iter().map(|row| row.get(column).map_or(&[][..], AsRef::as_ref)))
    };
    let mut fields = first.iter().enumerate();
    let has_data = fields.clone().any(|(column, field)| is_data(field, &below(column)));
    let heads_numbers = fields.any(|(column, field)| {
        let is_word = shape(field) == Shape::Word && has_letter(field) && !has_digit(field);
        is_word && later.len() > 1 && below(column).into_iter().all(is_number)
    });
    let is_suspect = ((!has_data || has_years) && !is_like_next) || heads_numbers;
    is_suspect.then_some(lines[at].0)
}

/// Whether a field is no name of a column. Names such as `2fa` and `2024-01` differ from data only by the fields `below` them.
fn is_data(field: &[u8], below: &[&[u8]]) -> bool {
    match shape(field) {
        Shape::Word => false,
        _ if below.is_empty() => true,
        Shape::Value => !is_year(field) || below.iter().any(|it| it.len() == field.len()),
        own @ (Shape::Code | Shape::Figures(_)) => below.iter().any(|it| shape(it) == own),
    }
}

/// What a field looks like.
#[derive(PartialEq, Eq)]
enum Shape {
    /// A text without digits, or one such as `address1`.
    Word,
    /// A number, an address of mail or of the web, a path, or JSON.
    Value,
    /// Digits and letters, such as `5kg`.
    Code,
    /// Digits with these signs, such as a date or a percentage.
    Figures(String),
}

fn shape(field: &[u8]) -> Shape {
    let text = String::from_utf8_lossy(field);
    let text = text.trim();
    let has_digit = text.contains(|it: char| it.is_ascii_digit());
    let is_address = text.rfind('@').is_some_and(|at| at > 0) || text.contains("://");
    let is_decimal = has_digit && text.replace(',', ".").parse::<f64>().is_ok();
    let begins_as_word = text.starts_with(|it: char| it.is_alphabetic() || "_#".contains(it));
    if is_address || is_decimal || text.contains(['\\', '\0', '{']) {
        Shape::Value
    } else if !has_digit || (begins_as_word && !text.contains(':')) {
        Shape::Word
    } else if has_letter(field) {
        Shape::Code
    } else {
        Shape::Figures(text.replace(|it: char| it.is_ascii_digit() || "., ".contains(it), ""))
    }
}

fn has_letter(field: &[u8]) -> bool {
    String::from_utf8_lossy(field).contains(char::is_alphabetic)
}

fn is_year(field: &[u8]) -> bool {
    matches!(field, [b'1', b'9', rest @ ..] | [b'2', b'0', rest @ ..] if rest.len() == 2 && rest.iter().all(u8::is_ascii_digit))
}

fn is_number(field: &[u8]) -> bool {
    field.iter().any(u8::is_ascii_digit)
        && field.iter().all(|byte| b"0123456789+-.,: ".contains(byte))
}
