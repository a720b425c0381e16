//! Determines the delimiter of the columns: from the command line, or from the first lines of the file.
//!
//! The usual delimiter is a comma, or a tab for files named `*.tsv` or `*.tab`. It is used as long as it can be
//! right. Another delimiter replaces it only if that one splits the lines into equal numbers of columns, and
//! the usual one would split the keys. If both can be right, the import stops and asks for `--delimiter`.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::columns::{Column, without_line_end};
use super::records::RecordCutter;
use super::syntax::Syntax;

/// Maximum number of records that are examined.
const RECORDS_MAX: usize = 100;
/// The delimiters that are considered.
const DELIMITERS: [u8; 4] = *b",;\t|";
/// Characters that separate columns in a few files, but belong to the keys in more. The user must choose.
const RARE_DELIMITERS: [u8; 4] = *b"^~: ";

/// A delimiter of columns: one ASCII character.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delimiter(pub u8);

/// A text that is not a delimiter.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} cannot delimit columns: give one ASCII character such as ',' or ';', or 'tab'")]
pub struct ParseDelimiterError(String);

impl FromStr for Delimiter {
    type Err = ParseDelimiterError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.as_bytes() {
            b"tab" | b"\\t" => Ok(Self(b'\t')),
            &[byte] if byte.is_ascii() && !matches!(byte, b'"' | b'\n' | b'\r') => Ok(Self(byte)),
            _ => Err(ParseDelimiterError(text.chars().take(16).collect())),
        }
    }
}

/// Returns the delimiter as it is written on the command line.
pub(crate) fn delimiter_name(delimiter: u8) -> String {
    if delimiter == b'\t' { "tab".to_owned() } else { format!("'{}'", char::from(delimiter)) }
}

/// Error if two delimiters can be right. Nothing was read or written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the columns may be separated by {} or by {}: say which with --delimiter",
    delimiter_name(*.0),
    delimiter_name(*.1)
)]
pub(crate) struct AmbiguousDelimiter(u8, u8);

/// Returns the delimiter that the first line names for Excel: `sep=;`.
pub(crate) fn named_for_excel(sample: &[u8]) -> Option<u8> {
    let line = sample.split(|&byte| matches!(byte, b'\n' | b'\r')).next()?;
    let line = line.strip_prefix(b"\"").and_then(|line| line.strip_suffix(b"\"")).unwrap_or(line);
    match line {
        [s, e, p, b'=', delimiter] if [*s, *e, *p].eq_ignore_ascii_case(b"sep") => Some(*delimiter),
        _ => None,
    }
}

/// The first lines of a file, and the columns to find in them.
pub(crate) struct FirstLines<'a> {
    /// The beginning of the text.
    pub(crate) sample: &'a [u8],
    /// Whether the sample is the whole text.
    pub(crate) is_whole: bool,
    /// The byte that ends a line.
    pub(crate) line_end: u8,
    /// Whether quotes have a meaning.
    pub(crate) quoting: bool,
    /// Whether backslashes begin escapes.
    pub(crate) has_escapes: bool,
    /// Whether the first line names the columns.
    pub(crate) has_header: bool,
    /// The columns that hold the keys.
    pub(crate) columns: Vec<&'a Column>,
}

impl FirstLines<'_> {
    /// Returns the delimiter: the `usual` one, unless only another one can be right.
    pub(crate) fn delimiter(&self, usual: u8) -> Result<u8, AmbiguousDelimiter> {
        let records = self.records(usual);
        if self.has_header && self.header_line(usual).is_some() {
            return Ok(usual);
        }
        let mut best = None;
        for other in DELIMITERS.into_iter().filter(|&other| other != usual) {
            let other_records = self.records(other);
            if self.has_header && self.header_line(other).is_some() {
                return Ok(other);
            }
            let rows = records.get(self.titles(&other_records, other)..).unwrap_or_default();
            if self.splits_keys(rows, usual, other) {
                best = best.max(self.width(&other_records, other).map(|width| (width, other)));
            }
        }
        let Some((_, other)) = best else {
            return Ok(usual);
        };
        if self.width(&records, usual).is_none() || other == b'\t' {
            return Ok(other);
        }
        // Both delimiters split all lines into equal numbers of columns.
        let text = records.join(&b'\n');
        if all_between(&text, usual, |before, behind| {
            before.is_ascii_digit() && behind.is_ascii_digit()
        }) {
            return Ok(other);
        }
        if other == b'|' && !all_between(&text, usual, |_, behind| behind == b' ') {
            return Ok(usual);
        }
        Err(AmbiguousDelimiter(usual, other))
    }

    /// The syntax of the file, if it has this delimiter.
    pub(crate) fn syntax(&self, delimiter: u8) -> Syntax {
        Syntax { delimiter, quoting: self.quoting, has_escapes: self.has_escapes }
    }

    /// Whether the first lines are well-formed with backslash escapes, and have an escaped quote with which they are not otherwise.
    pub(crate) fn prove_escapes(&self, delimiter: u8) -> bool {
        let escaped = Self { has_escapes: true, columns: Vec::new(), ..*self };
        let (records, plain) = (escaped.records(delimiter), self.syntax(delimiter));
        let is_broken = |field: &[u8]| {
            field.windows(2).any(|pair| pair == b"\\\"") && plain.content(field).is_err()
        };
        self.quoting
            && records.iter().all(|record| escaped.syntax(delimiter).is_well_formed(record))
            && records.iter().any(|record| plain.written_fields(record).any(is_broken))
    }

    /// Returns the number of columns of most of the first lines, if it is more than one.
    pub(crate) fn usual_width(&self, delimiter: u8) -> Option<usize> {
        self.width(&self.records(delimiter), delimiter)
    }

    /// Returns a character that may separate the columns, if all lines have only one column with `delimiter`.
    pub(crate) fn rare_delimiter(&self, delimiter: u8) -> Option<u8> {
        let records = self.unsplit_records(delimiter)?;
        RARE_DELIMITERS.into_iter().find(|&rare| self.width(&records, rare).is_some())
    }

    /// Whether spaces seem to align the columns: all lines have only one column with `delimiter`, and most lines have
    /// several spaces in a row.
    pub(crate) fn is_aligned(&self, delimiter: u8) -> bool {
        let records = self.unsplit_records(delimiter).unwrap_or_default();
        let has_gap = |record: &&Vec<u8>| record.trim_ascii().windows(2).any(|pair| pair == b"  ");
        !records.is_empty() && is_most(records.iter().filter(has_gap).count(), records.len())
    }

    /// Returns the first records, if all of them have only one column with `delimiter`.
    fn unsplit_records(&self, delimiter: u8) -> Option<Vec<Vec<u8>>> {
        let records = self.records(delimiter);
        let has_columns = |record: &Vec<u8>| self.syntax(delimiter).count_fields(record) > 1;
        let is_named = self.has_header && self.header_line(delimiter).is_some();
        (!is_named && !records.iter().any(has_columns)).then_some(records)
    }

    /// Returns the number of the line that has the names of the wanted columns.
    pub(crate) fn header_line(&self, delimiter: u8) -> Option<u64> {
        self.header_lines(delimiter).first().copied()
    }

    /// Returns the numbers of all such lines.
    pub(crate) fn header_lines(&self, delimiter: u8) -> Vec<u64> {
        let lines = self.lines(delimiter).into_iter();
        let named = lines.filter(|(_, record)| self.names_columns(record, delimiter));
        named.map(|(line, _)| line).collect()
    }

    /// Returns the number of the header's line, if no other line can be the header. A column
    /// that is given by its number names no header: any row may hold this number.
    pub(crate) fn only_header_line(&self, delimiter: u8) -> Option<u64> {
        let is_named = self.columns.iter().all(|column| column.index(None).is_err());
        match self.header_lines(delimiter)[..] {
            [line] if is_named => Some(line),
            _ => None,
        }
    }

    /// Returns the first complete records that are not blank, with their line numbers.
    pub(crate) fn lines(&self, delimiter: u8) -> Vec<(u64, Vec<u8>)> {
        let mut cutter =
            RecordCutter::new(self.sample, Some(self.syntax(delimiter)), self.sample.len())
                .with_line_end(self.line_end);
        let mut lines = Vec::new();
        while lines.len() < RECORDS_MAX
            && let Ok(Some(cut)) = cutter.next()
        {
            if !self.is_whole && cutter.last_line_is_open() {
                break;
            }
            let record = cut.record.unwrap_or_default();
            if !record.trim_ascii().is_empty() {
                lines.push((cut.line, without_line_end(&record).to_vec()));
            }
        }
        lines
    }

    fn records(&self, delimiter: u8) -> Vec<Vec<u8>> {
        self.lines(delimiter).into_iter().map(|(_, record)| record).collect()
    }

    /// Returns the number of columns, if it is more than one and the same in most lines.
    fn width(&self, records: &[Vec<u8>], delimiter: u8) -> Option<usize> {
        let records = &records[self.titles(records, delimiter)..];
        let mut lines_by_width = BTreeMap::new();
        for record in records {
            *lines_by_width.entry(self.syntax(delimiter).count_fields(record)).or_insert(0) += 1;
        }
        let (&width, &lines) = lines_by_width.iter().max_by_key(|&(_, &lines)| lines)?;
        (width > 1 && is_most(lines, records.len())).then_some(width)
    }

    /// The number of first records that have one column. Fewer than half of all can be titles.
    fn titles(&self, records: &[Vec<u8>], delimiter: u8) -> usize {
        let first = records.iter().take(records.len().saturating_sub(1) / 2);
        first.take_while(|record| self.syntax(delimiter).count_fields(record) == 1).count()
    }

    /// Whether a record has the names of all wanted columns.
    fn names_columns(&self, record: &[u8], delimiter: u8) -> bool {
        let names: Vec<_> = self.syntax(delimiter).fields(record).map(Vec::from).collect();
        self.columns.iter().all(|column| column.index_by_name(&names).is_some())
    }

    /// Whether `usual` seems wrong: in most lines, the key that it gives is missing or contains `other`.
    fn splits_keys(&self, records: &[Vec<u8>], usual: u8, other: u8) -> bool {
        let mut columns = self.columns.iter().filter_map(|column| column.index(None).ok());
        columns.any(|at| {
            let is_split = |record: &&Vec<u8>| {
                let field = self.syntax(usual).fields(record).nth(at);
                field.is_none_or(|field| field.contains(&other))
            };
            is_most(records.iter().filter(is_split).count(), records.len())
        })
    }
}

/// Whether a part is at least three quarters of the whole. The others may be titles and totals.
fn is_most(part: usize, whole: usize) -> bool {
    part * 4 >= whole * 3
}

/// Whether `wanted` holds for the bytes before and after each `byte`.
fn all_between(text: &[u8], byte: u8, wanted: fn(u8, u8) -> bool) -> bool {
    text.windows(3).filter(|window| window[1] == byte).all(|window| wanted(window[0], window[2]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delimiter(text: &str, key: &str, has_header: bool, usual: u8) -> Option<char> {
        let column = key.parse().expect("infallible");
        let lines = FirstLines {
            sample: text.as_bytes(),
            is_whole: true,
            line_end: b'\n',
            quoting: true,
            has_escapes: false,
            has_header,
            columns: vec![&column],
        };
        lines.delimiter(usual).ok().map(char::from)
    }

    #[test]
    fn delimiters_are_single_characters() {
        assert_eq!(";".parse(), Ok(Delimiter(b';')));
        assert_eq!("tab".parse(), Ok(Delimiter(b'\t')));
        for text in ["", "\"", "\n", ";;", "é"] {
            assert!(text.parse::<Delimiter>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_comma_is_kept_if_it_can_be_right() {
        for text in [
            "1001,Zoe\n1002,Anna\n",
            "1001,a;b;c;d\n1002,e;f;g;h\n",
            "1001,a\tb\n1002,c\td\n",
            "tenant|1001,Zoe\ntenant|1002,Anna\n",
            "1001,\"a;b\"\n1002,c,d;e\n",
            "apple\npear\n",
            "1001;Zoe\n1002\n",
            "",
        ] {
            assert_eq!(delimiter(text, "1", false, b','), Some(','), "{text}");
        }
    }

    #[test]
    fn another_delimiter_is_found_if_a_comma_would_split_the_keys() {
        for (text, found) in [
            ("1001;Zoe;12,50\r\n1002;Anna;3,00\r\n", ';'),
            ("1001;Zoe\n1002;\"Lee; B, ob\"\n", ';'),
            ("1001;12,5\n1002;3\n", ';'),
            ("1001\tLee, Bob\n1002\tSmith, Ann\n", '\t'),
            ("1001|Zoe\n1002|Anna\n", '|'),
            ("1001;a\n1002;b\n1003;c\n1004;d\n5 rows\n", ';'),
        ] {
            assert_eq!(delimiter(text, "1", false, b','), Some(found), "{text}");
        }
    }

    #[test]
    fn two_possible_delimiters_are_an_error() {
        assert_eq!(delimiter("1001;Lee, Bob\n1002;Smith, Ann\n", "1", false, b','), None);
        assert_eq!(delimiter("1001|Lee, Bob\n1002|Smith, Ann\n", "1", false, b','), None);
        let why = AmbiguousDelimiter(b',', b'\t').to_string();
        assert!(why.contains("by ',' or by tab: say which with --delimiter"), "{why}");
    }

    #[test]
    fn the_names_in_the_header_decide_between_delimiters() {
        assert_eq!(delimiter("id;name, first\n1;a, b\n", "id", true, b','), Some(';'));
        assert_eq!(delimiter("id,a;b\n1;x,2\n", "id", true, b','), Some(','));
        assert_eq!(delimiter("id;name\n1;a\n", "number", true, b','), Some(','));
    }

    #[test]
    fn a_tsv_file_may_use_commas() {
        assert_eq!(delimiter("1001\tZoe, x\n1002\tAnna, y\n", "1", false, b'\t'), Some('\t'));
        assert_eq!(delimiter("1001,Zoe\n1002,Anna\n", "1", false, b'\t'), Some(','));
    }

    #[test]
    fn the_first_line_for_excel_names_the_delimiter() {
        assert_eq!(named_for_excel(b"sep=;\r\nid;name\r\n"), Some(b';'));
        assert_eq!(named_for_excel(b"\"SEP=\t\"\n"), Some(b'\t'));
        for text in ["sep=\n", "sep=;;\n", "sep,a\n", ""] {
            assert_eq!(named_for_excel(text.as_bytes()), None, "{text}");
        }
    }
}
