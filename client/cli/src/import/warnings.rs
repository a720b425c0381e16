//! Rows that may not be stored as the file means them, such as those whose key a spreadsheet has rounded. Most kinds make the row
//! malformed, unless the user allows them. A row that is stored all the same is counted in a warning. Each kind is reported when it
//! first occurs, since a pipe may never end, and at the end with its count.

use std::collections::{BTreeMap, BTreeSet};

use quoit_admin::count_text;
use serde_json::{Value, json};

use super::malformed::Malformed;

/// Maximum length of a key in a warning.
const SHOWN_CHARACTERS_MAX: usize = 40;
const NAME_ENCODING: &str = "name the file's encoding, such as --encoding windows-1252";

/// The values of `--allow`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Doubt {
    /// Records with the key of an earlier one. The last one stays.
    RepeatedKeys,
    /// Rows with more or fewer columns than the others.
    UnevenColumns,
    /// Keys and numbers that look damaged, such as 1.23E+12; spaces around keys; bytes that are no text; titles and totals.
    OddText,
}

/// A kind of warning about a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Warning {
    Repeated,
    Columns,
    NoText,
    Replaced,
    KeyEncoding,
    LineEncoding,
    Spaces,
    Padding,
    Quotes,
    Invisible,
    /// macOS writes accents in this form (Unicode NFD).
    Accents,
    Spreadsheet,
    Fraction,
    Thousands,
    NoNumber,
    Ruler,
    Names,
}

/// What is said about a kind of warning.
struct Facts {
    /// The value of `kind` in the output of `--json`.
    name: &'static str,
    /// The value of `--allow` without which the row is malformed; `None` if the row is stored as the file has it.
    doubt: Option<Doubt>,
    /// What is wrong, as a predicate of "the line".
    fault: &'static str,
    /// What the user can do.
    remedy: &'static str,
}

impl Warning {
    fn facts(self) -> Facts {
        const AS_TEXT: &str =
            "format the column as text in the spreadsheet, and save the file again";
        let odd = Some(Doubt::OddText);
        let (name, doubt, fault, remedy) = match self {
            Self::Repeated => (
                "repeated_key",
                Some(Doubt::RepeatedKeys),
                "has the key of an earlier line",
                "if the lines differ in a sort key, name it with --sort",
            ),
            Self::Columns => (
                "other_columns",
                Some(Doubt::UnevenColumns),
                "has another number of columns than the others",
                "put quotes around a text that has the delimiter, or leave out a title with --skip-lines",
            ),
            Self::NoText => (
                "nul_bytes",
                odd,
                "has NUL bytes, as archives, workbooks and other binary files have",
                "unpack the file, or save it as CSV; if it is UTF-16, use --encoding utf-16le",
            ),
            Self::Replaced => (
                "invalid_bytes",
                odd,
                "has bytes that are not valid in its encoding",
                NAME_ENCODING,
            ),
            Self::KeyEncoding => {
                ("key_not_utf8", odd, "has a key that is not UTF-8", NAME_ENCODING)
            }
            Self::LineEncoding => ("line_not_utf8", None, "is not UTF-8", NAME_ENCODING),
            Self::Spaces => {
                ("spaces_around_key", odd, "has spaces around its key", "--trim removes them")
            }
            Self::Padding => (
                "space_after_delimiter",
                odd,
                "has attributes that begin with a space",
                "--trim-all removes it",
            ),
            Self::Quotes => (
                "quotes_around_key",
                odd,
                "has quotes around its key that would be stored",
                "CSV leaves out only straight double quotes around a whole column",
            ),
            Self::Invisible => {
                ("invisible_characters", odd, "has invisible characters in its key", "remove them")
            }
            Self::Accents => (
                "separate_accents",
                None,
                "has a key whose accents are characters of their own",
                "`uconv -x nfc FILE` joins them to their letters",
            ),
            Self::Spreadsheet => (
                "changed_by_spreadsheet",
                odd,
                "has a key or a number that a spreadsheet has changed",
                AS_TEXT,
            ),
            Self::Fraction => (
                "whole_number_with_fraction",
                odd,
                "has a whole number with .0 as its key",
                AS_TEXT,
            ),
            Self::Thousands => (
                "separated_thousands",
                odd,
                "has a key or a number with separators between its thousands",
                AS_TEXT,
            ),
            Self::NoNumber => (
                "not_a_number_like_others",
                odd,
                "has a word as its key, as a total or a note below the rows has",
                "if it is a total or a note, remove it",
            ),
            Self::Ruler => {
                ("ruler", odd, "has only dashes", "if it underlines the header, remove it")
            }
            Self::Names => (
                "names_of_columns",
                odd,
                "has the names of the columns",
                "use --header for the first such line, and import joined files one by one",
            ),
        };
        Facts { name, doubt, fault, remedy }
    }

    /// What is wrong with a line, and what the user can do.
    pub(crate) fn cause(self) -> String {
        let Facts { fault, remedy, .. } = self.facts();
        format!("it {fault}: {remedy}")
    }
}

/// The rows with one kind of warning: their number and the first of them.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Occurrences {
    count: u64,
    first_line: u64,
    first_key: String,
}

/// The warnings about the rows of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Warnings(BTreeMap<Warning, Occurrences>);

impl Warnings {
    pub(crate) fn add(&mut self, warning: Warning, line: u64, key: &[u8]) {
        let new = || Occurrences { count: 0, first_line: line, first_key: quoted(key) };
        self.0.entry(warning).or_insert_with(new).count += 1;
    }

    /// Counts a row if the user has `allowed` its kind of warning. `shown` is its key, or else its beginning.
    ///
    /// # Errors
    /// Otherwise the row is malformed.
    pub(crate) fn judge(
        &mut self,
        warning: Warning,
        allowed: &[Doubt],
        line: u64,
        shown: &[u8],
    ) -> Result<(), Malformed> {
        let Facts { doubt, fault, remedy, .. } = warning.facts();
        let Some(doubt) = doubt.filter(|doubt| !allowed.contains(doubt)) else {
            self.add(warning, line, shown);
            return Ok(());
        };
        let option = clap::ValueEnum::to_possible_value(&doubt).expect("no value is hidden");
        Err(Malformed::Doubtful(format!(
            "it {fault} ({}): {remedy}; --allow {} stores such lines",
            quoted(shown),
            option.get_name()
        )))
    }

    /// Adds the warnings of other kinds.
    pub(crate) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Returns a sentence for each kind of warning.
    pub(crate) fn sentences(&self) -> Vec<String> {
        self.0.iter().map(sentence).collect()
    }

    /// Returns a sentence for each kind of warning that is not in `reported`, and adds the kind to `reported`.
    pub(crate) fn new_sentences(&self, reported: &mut BTreeSet<Warning>) -> Vec<String> {
        let new = self.0.iter().filter(|(warning, _)| reported.insert(**warning));
        new.map(sentence).collect()
    }

    pub(crate) fn json(&self) -> Value {
        let one = |(warning, occurrences): (&Warning, &Occurrences)| {
            json!({
                "kind": warning.facts().name,
                "count": occurrences.count,
                "first_line": occurrences.first_line,
                "first_key": occurrences.first_key,
            })
        };
        self.0.iter().map(one).collect()
    }
}

fn sentence((warning, occurrences): (&Warning, &Occurrences)) -> String {
    let Facts { fault, remedy, .. } = warning.facts();
    let Occurrences { count, first_line, first_key } = occurrences;
    let lines = if *count == 1 { "line" } else { "lines: each" };
    format!(
        "warning: {} {lines} {fault} (first: line {first_line}, {first_key}): {remedy}",
        count_text(*count)
    )
}

/// Returns a key for a sentence: in quotes if it has characters that could be overlooked.
fn quoted(key: &[u8]) -> String {
    let text: String = String::from_utf8_lossy(key).chars().take(SHOWN_CHARACTERS_MAX).collect();
    let is_plain =
        text.chars().all(|character| character.is_alphanumeric() || "-_.".contains(character));
    if is_plain { text } else { format!("{text:?}") }
}
