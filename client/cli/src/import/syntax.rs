//! Splits a record of CSV into its fields.
//!
//! Quotes follow RFC 4180. Where that says nothing, a quote in the middle of a field is an ordinary byte, and spaces may surround a
//! quoted field. Backslash escapes are those of `cqlsh`, MySQL and PostgreSQL's text format, and hold inside and outside of quotes.
//!
//! `csv-core` cannot do this work. It knows escapes only inside quotes, reads `\n` as `n`, takes a quote after a space as an ordinary
//! byte, and reports neither an open quote nor text after a closing one. Each of these would store a wrong key without an error.

use std::borrow::Cow;

use super::malformed::Malformed;

/// What databases write for a missing value in a file with backslash escapes.
pub(crate) const NULL: &[u8] = b"\\N";

/// The bytes that have a meaning in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Syntax {
    /// The byte between two columns.
    pub(crate) delimiter: u8,
    /// Whether quotes have a meaning.
    pub(crate) quoting: bool,
    /// Whether a backslash changes the meaning of the next byte.
    pub(crate) has_escapes: bool,
}

/// The state of the parser before the next byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    FieldStart,
    Plain,
    Quoted,
    /// After a quote inside quotes. This quote ends the field, unless another quote follows: a doubled quote
    /// stands for one.
    QuoteInQuoted,
    /// After the closing quote and a space.
    Closed,
    /// After a backslash that begins an escape.
    Escape {
        is_quoted: bool,
    },
}

impl State {
    /// Whether a quoted field has just been closed.
    pub(crate) fn is_after_quote(self) -> bool {
        matches!(self, Self::QuoteInQuoted | Self::Closed)
    }

    /// Whether the next byte belongs to the field, also if it is a delimiter or a line end.
    pub(crate) fn takes_any_byte(self) -> bool {
        matches!(self, Self::Quoted | Self::Escape { .. })
    }
}

impl Syntax {
    /// Returns the state after `byte`.
    pub(crate) fn after(self, state: State, byte: u8) -> State {
        match (state, byte) {
            (State::Escape { is_quoted: false }, _) => State::Plain,
            (State::Escape { is_quoted: true }, _) => State::Quoted,
            (State::FieldStart | State::Plain | State::Quoted, b'\\') if self.has_escapes => {
                State::Escape { is_quoted: state == State::Quoted }
            }
            (State::Quoted, b'"') => State::QuoteInQuoted,
            (State::Quoted, _) => State::Quoted,
            (State::FieldStart | State::QuoteInQuoted, b'"') if self.quoting => State::Quoted,
            (_, byte) if byte == self.delimiter => State::FieldStart,
            (State::FieldStart, b' ') => State::FieldStart,
            (State::QuoteInQuoted | State::Closed, b' ' | b'\r') => State::Closed,
            _ => State::Plain,
        }
    }

    /// Returns the fields of a record as they are written. A record has at least one field.
    pub(crate) fn written_fields(self, record: &[u8]) -> impl Iterator<Item = &[u8]> {
        self.split(record, self.delimiter)
    }

    /// Returns the contents of a record's fields. A field that is not [well-formed](Self::content) stays as it is written.
    pub(crate) fn fields(self, record: &[u8]) -> impl Iterator<Item = Cow<'_, [u8]>> {
        self.written_fields(record).map(move |field| self.content(field).unwrap_or(field.into()))
    }

    /// Returns the number of fields of a record.
    pub(crate) fn count_fields(self, record: &[u8]) -> usize {
        match memchr::memchr2(b'"', b'\\', record) {
            Some(_) => self.written_fields(record).count(),
            None => memchr::memchr_iter(self.delimiter, record).count() + 1,
        }
    }

    /// Whether all fields of a record have a [content](Self::content).
    pub(crate) fn is_well_formed(self, record: &[u8]) -> bool {
        self.written_fields(record).all(|field| self.content(field).is_ok())
    }

    /// Returns the number of columns of each line, if a record consists of several lines that end in carriage returns
    /// alone and have the same number of columns. Carriage returns inside quotes end no line.
    pub(crate) fn columns_of_lines(self, record: &[u8]) -> Option<usize> {
        memchr::memchr(b'\r', record)?;
        let mut columns = self.split(record, b'\r').map(|line| self.count_fields(line));
        let (first, second) = (columns.next()?, columns.next()?);
        (first == second && columns.all(|count| count == first)).then_some(first)
    }

    /// Returns a field without its quotes and escapes.
    pub(crate) fn content(self, field: &[u8]) -> Result<Cow<'_, [u8]>, Malformed> {
        if memchr::memchr2(b'"', b'\\', field).is_none() {
            return Ok(field.into());
        }
        if self.has_escapes && field == NULL {
            return Ok(Cow::default());
        }
        let (mut state, mut bytes) = (State::FieldStart, Vec::with_capacity(field.len()));
        for &byte in field {
            let before = state;
            state = self.after(before, byte);
            match (before, state) {
                (State::Escape { .. }, _) => bytes.push(self.escaped(byte)?),
                (State::FieldStart, State::Quoted) => bytes.clear(),
                (_, State::Escape { .. } | State::QuoteInQuoted | State::Closed) => {}
                (_, State::Plain) if before.is_after_quote() => return Err(Malformed::AfterQuote),
                _ => bytes.push(byte),
            }
        }
        match state {
            State::Quoted => Err(Malformed::OpenQuoteAtEnd),
            State::Escape { .. } => Err(Malformed::Escape(b'\n')),
            _ => Ok(bytes.into()),
        }
    }

    /// Whether a field, read without escapes, has what a program with escapes writes for an ordinary text. A field such as `C:\temp`,
    /// with a drive letter and no further colon, is more likely a path than a tab after a colon, unless tabs are the delimiters.
    pub(crate) fn seems_escaped(self, field: &[u8]) -> bool {
        let text = field.trim_ascii_start();
        let is_path = self.delimiter != b'\t'
            && matches!(text.strip_prefix(b"\"").unwrap_or(text), [drive, b':', b'\\', rest @ ..]
                if drive.is_ascii_alphabetic() && !rest.contains(&b':'));
        let is_sign = |next: &u8| b"\"\\".contains(next) || (!is_path && b"nrt".contains(next));
        let is_escape = |at: usize| field.get(at + 1).is_none_or(is_sign);
        field == NULL || memchr::memchr_iter(b'\\', field).any(is_escape)
    }

    /// The same syntax, with or without escapes.
    pub(crate) fn with_escapes(self, has_escapes: bool) -> Self {
        Self { has_escapes, ..self }
    }

    /// The byte for which a backslash and `byte` stand.
    fn escaped(self, byte: u8) -> Result<u8, Malformed> {
        match byte {
            b'n' => Ok(b'\n'),
            b'r' => Ok(b'\r'),
            b't' => Ok(b'\t'),
            b'0' => Ok(0),
            b'b' => Ok(0x08),
            b'v' => Ok(0x0b),
            b'f' => Ok(0x0c),
            b'Z' => Ok(0x1a),
            b'\\' | b'"' | b'\'' | b'\n' | b'\r' => Ok(byte),
            _ if byte == self.delimiter => Ok(byte),
            _ => Err(Malformed::Escape(byte)),
        }
    }

    /// Splits a record at each `separator` that is neither quoted nor escaped.
    fn split(self, record: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
        let mut state = State::FieldStart;
        record.split(move |&byte| {
            let is_end = byte == separator && !state.takes_any_byte();
            state = if is_end { State::FieldStart } else { self.after(state, byte) };
            is_end
        })
    }
}

#[cfg(test)]
impl Syntax {
    /// RFC 4180, with semicolons.
    pub(crate) const SEMICOLONS: Self = Self { delimiter: b';', quoting: true, has_escapes: false };
}
