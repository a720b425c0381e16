//! Finds a record's keys: columns of CSV, or fields of a JSON object.

use std::convert::Infallible;
use std::str::FromStr;

use super::json::json_keys;
use super::malformed::Malformed;
use super::syntax::{NULL, Syntax};

/// The byte order mark, which some programs put before a text in UTF-8.
pub(crate) const MARK: &[u8] = "\u{feff}".as_bytes();

/// Maximum length of the names that a message lists.
const KNOWN_CHARACTERS_MAX: usize = 400;

/// A partition key and a sort key. The sort key is empty if there is none.
pub(crate) type KeyPair = (Vec<u8>, Vec<u8>);

/// Which column or field holds a key: its name, or a column's number, from 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column(String);

impl FromStr for Column {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.to_owned()))
    }
}

impl Column {
    /// The column with this name.
    pub(crate) fn named(name: &str) -> Self {
        Self(name.to_owned())
    }

    /// Returns the name.
    pub(crate) fn name(&self) -> &str {
        &self.0
    }

    /// Returns the number, if the text is one. It counts only if no column has this text as its name.
    fn number(&self) -> Option<usize> {
        self.0.parse().ok().filter(|_| self.0.bytes().all(|byte| byte.is_ascii_digit()))
    }

    /// Returns the index of the column with this name, from 0. Spaces around a name and its case are ignored,
    /// unless two columns differ only in them.
    pub(crate) fn index_by_name(&self, names: &[Vec<u8>]) -> Option<usize> {
        let wanted = self.0.as_bytes();
        names.iter().position(|name| name == wanted).or_else(|| {
            let wanted = wanted.trim_ascii();
            let is_like = |at: &usize| names[*at].trim_ascii().eq_ignore_ascii_case(wanted);
            let mut like_it = (0..names.len()).filter(is_like);
            like_it.next().filter(|_| like_it.next().is_none())
        })
    }

    /// Returns the index of the column, from 0: by its name in the header, if there is one, otherwise by its
    /// number.
    pub(crate) fn index(&self, header: Option<&[Vec<u8>]>) -> Result<usize, ColumnError> {
        let names = header.unwrap_or_default();
        if let Some(at) = self.index_by_name(names) {
            let count = names.iter().filter(|name| **name == names[at]).count();
            if count > 1 {
                return Err(ColumnError::RepeatedName {
                    name: self.0.clone(),
                    count,
                    first: at + 1,
                });
            }
            return Ok(at);
        }
        match self.number() {
            Some(0) => Err(ColumnError::Zero),
            Some(number) => Ok(number - 1),
            None if header.is_none() => Err(ColumnError::NameWithoutHeader(self.0.clone())),
            None => {
                let known = names.iter().map(|name| String::from_utf8_lossy(name));
                Err(ColumnError::UnknownName {
                    name: self.0.clone(),
                    known: known
                        .collect::<Vec<_>>()
                        .join(", ")
                        .chars()
                        .take(KNOWN_CHARACTERS_MAX)
                        .collect(),
                })
            }
        }
    }
}

/// Why a column cannot be found. Nothing was read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ColumnError {
    /// Columns are counted from 1.
    #[error("columns are counted from 1; there is no column 0")]
    Zero,
    /// A name needs a header line.
    #[error(
        "{0:?} is no column number; a name needs a header line in the file and --header, or --columns"
    )]
    NameWithoutHeader(String),
    /// The header has no such name.
    #[error("the header has no column {name:?}; it has {known}")]
    UnknownName {
        /// The requested name.
        name: String,
        /// The names in the header.
        known: String,
    },
    /// Several columns have the name.
    #[error(
        "the header has {count} columns with the name {name:?}: give the number of the right one \
         (the first is column {first})"
    )]
    RepeatedName {
        /// The requested name.
        name: String,
        /// Number of columns with this name.
        count: usize,
        /// The number of the first of them, from 1.
        first: usize,
    },
}

/// Finds the keys in records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KeyFinder {
    /// Columns of CSV, counted from 0.
    Csv {
        /// How the records are written.
        syntax: Syntax,
        /// The partition key's column.
        key: usize,
        /// The sort key's column.
        sort: Option<usize>,
    },
    /// Fields of JSON objects.
    Json {
        /// The partition key's field.
        key: String,
        /// The sort key's field.
        sort: Option<String>,
    },
}

impl KeyFinder {
    /// Creates a finder of CSV columns, which may have `names`.
    pub(crate) fn csv(
        syntax: Syntax,
        key: &Column,
        sort: Option<&Column>,
        names: Option<&[Vec<u8>]>,
    ) -> Result<Self, ColumnError> {
        let find = |column: &Column| column.index(names);
        Ok(Self::Csv { syntax, key: find(key)?, sort: sort.map(find).transpose()? })
    }

    /// Creates a finder of JSON fields.
    pub(crate) fn json(key: &Column, sort: Option<&Column>) -> Self {
        let name = |column: &Column| column.name().to_owned();
        Self::Json { key: name(key), sort: sort.map(name) }
    }

    /// Returns the keys of a record.
    pub(crate) fn keys(&self, record: &[u8], key_bytes_max: usize) -> Result<KeyPair, Malformed> {
        let record = without_line_end(without_mark(record));
        if record.is_empty() {
            return Err(Malformed::Empty);
        }
        let (partition, sort) = match self {
            Self::Csv { syntax, key, sort } => csv_keys(record, *syntax, *key, *sort)?,
            Self::Json { key, sort } => json_keys(record, key, sort.as_deref())?,
        };
        if partition.is_empty() {
            return Err(Malformed::EmptyKey);
        }
        let bytes = partition.len() + sort.len();
        if bytes > key_bytes_max {
            return Err(Malformed::KeyTooLong { bytes, limit: key_bytes_max });
        }
        Ok((partition, sort))
    }
}

fn csv_keys(
    record: &[u8],
    syntax: Syntax,
    key: usize,
    sort: Option<usize>,
) -> Result<KeyPair, Malformed> {
    let last = key.max(sort.unwrap_or(0));
    let (mut partition, mut sort_key, mut found) = (Vec::new(), Vec::new(), 0);
    for (at, field) in syntax.written_fields(record).take(last + 1).enumerate() {
        found = at + 1;
        if at == key && field == NULL {
            return Err(Malformed::NullKey);
        }
        if at == key {
            partition = syntax.content(field)?.into_owned();
        }
        if Some(at) == sort {
            sort_key = syntax.content(field)?.into_owned();
        }
    }
    if found <= last {
        return Err(Malformed::TooFewColumns { found, wanted: last + 1 });
    }
    Ok((partition, sort_key))
}

/// Returns a record without the carriage return of a line end CR LF. Some programs write two of them.
pub(crate) fn without_line_end(mut record: &[u8]) -> &[u8] {
    while let Some(shorter) = record.strip_suffix(b"\r") {
        record = shorter;
    }
    record
}

/// Returns a record without the byte order mark that some programs write at the start of a file.
pub(crate) fn without_mark(record: &[u8]) -> &[u8] {
    record.strip_prefix(MARK).unwrap_or(record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LIMIT: usize = 16;

    fn csv(key: &str, sort: Option<&str>, header: Option<&str>) -> Result<KeyFinder, ColumnError> {
        let column = |text: &str| text.parse::<Column>().expect("infallible");
        let sort = sort.map(column);
        let names =
            |it: &str| Vec::from_iter(Syntax::SEMICOLONS.fields(it.as_bytes()).map(Vec::from));
        KeyFinder::csv(
            Syntax::SEMICOLONS,
            &column(key),
            sort.as_ref(),
            header.map(names).as_deref(),
        )
    }

    fn keys(finder: &KeyFinder, record: &str) -> Result<(String, String), Malformed> {
        let (partition, sort) = finder.keys(record.as_bytes(), LIMIT)?;
        Ok((String::from_utf8(partition).expect("text"), String::from_utf8(sort).expect("text")))
    }

    fn pair(partition: &str, sort: &str) -> Result<(String, String), Malformed> {
        Ok((partition.to_owned(), sort.to_owned()))
    }

    #[test]
    fn columns_are_found_by_number() {
        let finder = csv("1", Some("3"), None).expect("numbers need no header");
        assert_eq!(keys(&finder, "0041;LATIN CAPITAL LETTER A;Lu;0"), pair("0041", "Lu"));
        assert_eq!(keys(&finder, "\"a;\"\"b\";x;\"c\"\r"), pair("a;\"b", "c"));
        assert_eq!(keys(&finder, "\u{feff}a;b;c"), pair("a", "c"));
        assert_eq!(keys(&finder, "a;b;c\r\r"), pair("a", "c"));
    }

    #[test]
    fn columns_are_found_by_name_in_the_header() {
        let finder = csv("code", None, Some("name;\"code\"")).expect("it is there");
        assert_eq!(keys(&finder, "x;7"), pair("7", ""));
        assert_eq!(
            csv("id", None, Some("name;code")),
            Err(ColumnError::UnknownName { name: "id".into(), known: "name, code".into() })
        );
        assert_eq!(csv("id", None, None), Err(ColumnError::NameWithoutHeader("id".into())));
        assert_eq!(csv("0", None, None), Err(ColumnError::Zero));
    }

    #[test]
    fn a_malformed_line_says_what_is_wrong() {
        let finder = csv("2", None, None).expect("a number");
        for (record, why) in [
            ("", Malformed::Empty),
            ("\r", Malformed::Empty),
            ("a", Malformed::TooFewColumns { found: 1, wanted: 2 }),
            ("a;;b", Malformed::EmptyKey),
            ("a;\\N", Malformed::NullKey),
            ("a;12345678901234567", Malformed::KeyTooLong { bytes: 17, limit: LIMIT }),
        ] {
            assert_eq!(keys(&finder, record), Err(why), "{record:?}");
        }
    }

    #[test]
    fn json_keys_may_be_strings_or_numbers() {
        let id = Column("id".into());
        let finder = KeyFinder::json(&id, Some(&Column("at".into())));
        assert_eq!(
            keys(&finder, r#"{"id":"a\u0041\n","at":12.50,"x":[1]}"#),
            pair("aA\n", "12.50")
        );
        assert_eq!(keys(&finder, r#"{"id":"a"}"#), Err(Malformed::MissingField("at".into())));
        assert_eq!(keys(&finder, r#"{"id":null,"at":1}"#), Err(Malformed::FieldKind("id".into())));
        assert!(matches!(keys(&finder, r#"{"id":1,"#), Err(Malformed::Json(_))));
        assert!(matches!(keys(&finder, "[1]"), Err(Malformed::Json(_))));
    }

    #[test]
    fn a_number_is_a_name_if_a_column_has_it() {
        let index = |key: &str, header| match csv(key, None, header).expect("it is there") {
            KeyFinder::Csv { key, .. } => key,
            KeyFinder::Json { .. } => panic!("it was to find columns"),
        };
        assert_eq!(index("2024", Some("id;2023;2024")), 2);
        assert_eq!(index("02", Some("01;02;2")), 1);
        assert_eq!(index("2", Some("01;02;03")), 1);
        assert_eq!(index("2", None), 1);
    }

    #[test]
    fn case_and_spaces_of_a_name_matter_only_if_columns_differ_in_them_alone() {
        let find = |key: &str, header| match csv(key, None, Some(header)) {
            Ok(KeyFinder::Csv { key, .. }) => Some(key),
            _ => None,
        };
        assert_eq!(find("id", "name; ID "), Some(1));
        assert_eq!(find("id", "ID;id"), Some(1));
        assert_eq!(find("id", "ID;Id"), None);
    }

    #[test]
    fn spaces_may_surround_a_quoted_field() {
        let finder = csv("2", Some("3"), None).expect("numbers need no header");
        assert_eq!(keys(&finder, "1; \"a;b\"; c"), pair("a;b", " c"));
        assert_eq!(keys(&finder, "1;\"a;b\" ;c"), pair("a;b", "c"));
    }

    proptest! {
        #[test]
        fn no_record_panics(record: Vec<u8>, quoting: bool, has_escapes: bool) {
            let finder = KeyFinder::Csv { syntax: Syntax { delimiter: b';', quoting, has_escapes }, key: 0, sort: Some(1) };
            let _ = finder.keys(&record, LIMIT);
            let _ = KeyFinder::json(&Column("1".into()), None).keys(&record, LIMIT);
        }
    }
}
