//! Splits a file into records, each with the exact bytes between two line ends.
//!
//! A record is a line. In CSV, line ends that are quoted or escaped are a part of the record. The
//! bytes do not change, not even a carriage return before the line end, so that an export can return them. At
//! most one record of the maximum length and one piece of input are in memory.

use std::io::{self, Read};

use memchr::{memchr, memchr_iter, memchr2, memchr3};

use super::columns::MARK;
use super::malformed::Malformed;
use super::syntax::{State, Syntax};

/// Number of bytes that are read at once.
const PIECE_BYTES: usize = 256 << 10;

/// The next part of the file: a record, or bytes that are not one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    /// The line on which this part begins, from 1.
    pub(crate) line: u64,
    /// Number of bytes of the file that this part takes, including the line end.
    pub(crate) file_bytes: u64,
    /// The record without its line end, or what is wrong with it.
    pub(crate) record: Result<Vec<u8>, Malformed>,
}

/// Splits an input into records.
pub(crate) struct RecordCutter<R> {
    input: R,
    buffer: Vec<u8>,
    /// Where the next record begins in `buffer`.
    start: usize,
    /// Index in `buffer` up to which the end of the record has been searched.
    scanned: usize,
    state: State,
    /// Whether text follows a closing quote.
    has_stray_quote: bool,
    /// The syntax, if it can make a line end a part of a record.
    syntax: Option<Syntax>,
    line_end: u8,
    record_bytes_max: usize,
    line: u64,
    at_end: bool,
    last_line_is_open: bool,
}

impl<R: Read> RecordCutter<R> {
    /// Creates a cutter of lines or, with a `syntax`, of CSV records. A record longer
    /// than `record_bytes_max` is malformed.
    pub(crate) fn new(input: R, syntax: Option<Syntax>, record_bytes_max: usize) -> Self {
        Self {
            input,
            buffer: Vec::new(),
            start: 0,
            scanned: 0,
            state: State::FieldStart,
            has_stray_quote: false,
            syntax: syntax.filter(|it| it.quoting || it.has_escapes),
            line_end: b'\n',
            record_bytes_max,
            line: 1,
            at_end: false,
            last_line_is_open: false,
        }
    }

    /// Sets the byte that ends a line. The default is the line feed.
    pub(crate) fn with_line_end(mut self, line_end: u8) -> Self {
        self.line_end = line_end;
        self
    }

    /// Sets the number of lines of the file before the input, so that records have the numbers of the file.
    pub(crate) fn after_lines(mut self, count: u32) -> Self {
        self.line += u64::from(count);
        self
    }

    /// Whether the next record is already in memory. Otherwise a read is needed, which may block for ever.
    pub(crate) fn is_ready(&mut self) -> bool {
        self.find_end().is_some()
    }

    /// Whether the last record had no line end. Known once [`RecordCutter::next`] returned `None`.
    pub(crate) fn last_line_is_open(&self) -> bool {
        self.last_line_is_open
    }

    /// Returns the next record, or `None` at the end of the file.
    pub(crate) fn next(&mut self) -> io::Result<Option<Cut>> {
        loop {
            if let Some(end) = self.find_end() {
                if end - self.start > self.record_bytes_max {
                    return self.skip_too_long(Some(end)).map(Some);
                }
                if self.has_stray_quote
                    && let Some(first_end) = self.first_line_end().filter(|&at| at < end)
                {
                    return Ok(Some(self.take(first_end + 1, 0, Err(Malformed::StrayQuote))));
                }
                let record = Ok(self.buffer[self.start..end].to_vec());
                return Ok(Some(self.take(end + 1, 0, record)));
            }
            if self.buffer.len() - self.start > self.record_bytes_max {
                return self.skip_too_long(None).map(Some);
            }
            if self.at_end {
                return Ok(self.finish());
            }
            self.fill()?;
        }
    }

    /// Returns the index of the line end that ends the record, if it is in the buffer.
    fn find_end(&mut self) -> Option<usize> {
        let Some(syntax) = self.syntax else {
            let rest = &self.buffer[self.scanned..];
            let at = memchr(self.line_end, rest);
            self.scanned = at.map_or(self.buffer.len(), |at| self.scanned + at);
            return at.map(|_| self.scanned);
        };
        if self.scanned == self.start {
            // Files that were joined have byte order marks in the middle, and a quote may follow.
            let record = &self.buffer[self.start..];
            if record.starts_with(MARK) {
                self.scanned += MARK.len();
            } else if MARK.starts_with(record) && !self.at_end {
                return None;
            }
        }
        loop {
            let rest = &self.buffer[self.scanned..];
            // Within a field, only these bytes change the state.
            let skipped = match self.state {
                State::Plain => memchr3(syntax.delimiter, self.line_end, b'\\', rest),
                State::Quoted => memchr2(b'"', b'\\', rest),
                _ => Some(0),
            };
            self.scanned += skipped.unwrap_or(rest.len());
            let byte = *self.buffer.get(self.scanned)?;
            if byte == self.line_end && !self.state.takes_any_byte() {
                return Some(self.scanned);
            }
            let after = syntax.after(self.state, byte);
            self.has_stray_quote |= self.state.is_after_quote() && after == State::Plain;
            self.state = after;
            self.scanned += 1;
        }
    }

    /// Returns the index of the first line end after the start of the record, even if it is inside quotes.
    fn first_line_end(&self) -> Option<usize> {
        let rest = &self.buffer[self.start..];
        memchr(self.line_end, rest).map(|at| self.start + at)
    }

    /// Returns the part of the file before `end`, and starts the next record there. `dropped` is the number of
    /// bytes of this part that were already removed from the buffer.
    fn take(&mut self, end: usize, dropped: u64, record: Result<Vec<u8>, Malformed>) -> Cut {
        let taken = &self.buffer[self.start..end];
        let line_ends = memchr_iter(self.line_end, taken).count();
        let file_bytes = dropped + taken.len() as u64;
        let cut = Cut { line: self.line, file_bytes, record };
        self.line += line_ends as u64;
        self.start = end;
        self.scanned = end;
        self.state = State::FieldStart;
        self.has_stray_quote = false;
        cut
    }

    /// Skips a record that is too long. It ends at `end`, or its end has not been found. If a quote is not
    /// closed, only its first line is skipped, because the next lines are probably correct. Any other record is
    /// skipped to its end.
    fn skip_too_long(&mut self, end: Option<usize>) -> io::Result<Cut> {
        let limit = self.record_bytes_max;
        if let Some(at) = self.first_line_end() {
            let is_whole = end == Some(at);
            let why = if is_whole {
                Malformed::TooLong { limit }
            } else {
                Malformed::OpenQuote { limit }
            };
            return Ok(self.take(at + 1, 0, Err(why)));
        }
        let mut dropped = 0;
        loop {
            dropped += (self.buffer.len() - self.start) as u64;
            self.start = self.buffer.len();
            if self.at_end {
                break;
            }
            self.fill()?;
            if let Some(at) = self.first_line_end() {
                return Ok(self.take(at + 1, dropped, Err(Malformed::TooLong { limit })));
            }
        }
        self.last_line_is_open = true;
        Ok(self.take(self.start, dropped, Err(Malformed::TooLong { limit })))
    }

    /// Returns the rest of the file as the last record.
    fn finish(&mut self) -> Option<Cut> {
        let end = self.buffer.len();
        if self.start == end {
            return None;
        }
        if self.state == State::Quoted {
            let first_end = self.first_line_end();
            self.last_line_is_open |= first_end.is_none();
            let end = first_end.map_or(end, |at| at + 1);
            return Some(self.take(end, 0, Err(Malformed::OpenQuoteAtEnd)));
        }
        let record = &self.buffer[self.start..];
        // DOS programs end a text with Ctrl-Z.
        let text = record.strip_suffix(b"\x1a").unwrap_or(record).to_vec();
        self.last_line_is_open = !text.is_empty();
        Some(self.take(end, 0, Ok(text)))
    }

    /// Reads another piece of the input to the end of the buffer, and removes the records that were already
    /// taken.
    fn fill(&mut self) -> io::Result<()> {
        self.buffer.drain(..self.start);
        self.scanned = self.scanned.saturating_sub(self.start);
        self.start = 0;
        let before = self.buffer.len();
        self.buffer.resize(before + PIECE_BYTES, 0);
        let read = loop {
            match self.input.read(&mut self.buffer[before..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => break other,
            }
        };
        self.buffer.truncate(before + *read.as_ref().unwrap_or(&0));
        self.at_end = read? == 0;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LIMIT: usize = 64;

    fn cut_all(bytes: &[u8], quoted_by: Option<u8>) -> Vec<Cut> {
        let syntax = quoted_by.map(|delimiter| Syntax { delimiter, ..Syntax::SEMICOLONS });
        let mut cutter = RecordCutter::new(bytes, syntax, LIMIT);
        let mut cuts = Vec::new();
        while let Some(cut) = cutter.next().expect("memory reads") {
            cuts.push(cut);
        }
        cuts
    }

    fn records(bytes: &[u8], quoted_by: Option<u8>) -> Vec<(u64, String)> {
        cut_all(bytes, quoted_by)
            .into_iter()
            .map(|cut| {
                let record = cut.record.map_or_else(
                    |why| format!("malformed: {why}"),
                    |bytes| String::from_utf8(bytes).expect("text"),
                );
                (cut.line, record)
            })
            .collect()
    }

    #[test]
    fn carriage_returns_stay_and_the_last_line_may_be_open() {
        let mut cutter = RecordCutter::new(&b"a;1\r\n\r\nb;2"[..], None, LIMIT);
        let mut taken = Vec::new();
        while let Some(cut) = cutter.next().expect("memory reads") {
            taken.push((cut.line, cut.file_bytes, cut.record.expect("whole")));
        }
        assert_eq!(
            taken,
            [(1, 5, b"a;1\r".to_vec()), (2, 2, b"\r".to_vec()), (3, 3, b"b;2".to_vec())]
        );
        assert!(cutter.last_line_is_open());
    }

    #[test]
    fn a_line_end_inside_quotes_belongs_to_the_record() {
        let file = b"1,\"a\nb\"\n2,\"say \"\"hi\"\"\n\",x\n3,pl\"ain\n";
        assert_eq!(
            records(file, Some(b',')),
            [
                (1, "1,\"a\nb\"".to_owned()),
                (3, "2,\"say \"\"hi\"\"\n\",x".to_owned()),
                (5, "3,pl\"ain".to_owned()),
            ]
        );
        assert_eq!(records(file, None).len(), 5);
    }

    #[test]
    fn a_quote_that_never_closes_affects_only_its_line() {
        let found = records(b"1,\"open\n2,b\n3,c", Some(b','));
        assert_eq!(found.len(), 3);
        assert!(found[0].1.starts_with("malformed: a quote"), "{found:?}");
        assert_eq!(found[1..], [(2, "2,b".to_owned()), (3, "3,c".to_owned())]);

        let long = format!("1,\"open\n{}", "2,b\n".repeat(40));
        let found = records(long.as_bytes(), Some(b','));
        assert_eq!(found.len(), 41);
        assert!(found[0].1.starts_with("malformed: a quote"));
        assert_eq!(found[40], (41, "2,b".to_owned()));
    }

    #[test]
    fn an_open_quote_before_a_quoted_row_affects_only_its_line() {
        let found = records(b"1,\"open\n2,b\n3,\"c\"\n4,\"d\ne\" ,x\r\n", Some(b','));
        assert!(found[0].1.starts_with("malformed: a quote"), "{found:?}");
        let rest = [(2, "2,b"), (3, "3,\"c\""), (4, "4,\"d\ne\" ,x\r")];
        assert_eq!(found[1..], rest.map(|(line, record)| (line, record.to_owned())));
    }

    #[test]
    fn lines_may_end_in_carriage_returns_and_the_file_in_ctrl_z() {
        let mut cutter =
            RecordCutter::new(&b"a;\"x\ny\"\rb\r\x1a"[..], Some(Syntax::SEMICOLONS), LIMIT)
                .with_line_end(b'\r');
        let mut next = || cutter.next().expect("memory reads").map(|cut| (cut.line, cut.record));
        assert_eq!(next(), Some((1, Ok(b"a;\"x\ny\"".to_vec()))));
        assert_eq!(next(), Some((2, Ok(b"b".to_vec()))));
        assert_eq!(next(), Some((3, Ok(Vec::new()))));
        assert_eq!(next(), None);
        assert!(!cutter.last_line_is_open());
        assert_eq!(records(b"a\nb\x1a", None)[1], (2, "b".to_owned()));
    }

    #[test]
    fn a_quote_after_a_byte_order_mark_opens_a_field() {
        let text = "1,a\n\u{feff}\"2\nx\",b\n";
        assert_eq!(records(text.as_bytes(), Some(b',')).len(), 2);
    }

    #[test]
    fn a_line_over_the_limit_is_skipped_to_its_end() {
        for length in [LIMIT + 1, 3 * PIECE_BYTES] {
            for ending in ["", "\n", "\nnext\n"] {
                let file = format!("first\n{}{ending}", "x".repeat(length));
                let cuts = cut_all(file.as_bytes(), None);
                assert!(matches!(cuts[1].record, Err(Malformed::TooLong { limit: LIMIT })));
                assert_eq!(cuts.iter().map(|cut| cut.file_bytes).sum::<u64>(), file.len() as u64);
                assert_eq!(cuts.len(), if ending.len() > 1 { 3 } else { 2 });
            }
        }
        assert_eq!(records(&[b'x'; LIMIT], None).len(), 1);
    }

    proptest! {
        #[test]
        fn records_join_to_the_original_file(file in "[ab;\"\r\n]{0,200}", quoted: bool) {
            let cuts = cut_all(file.as_bytes(), quoted.then_some(b';'));
            let bytes: u64 = cuts.iter().map(|cut| cut.file_bytes).sum();
            prop_assert_eq!(bytes, file.len() as u64);
            if cuts.iter().all(|cut| cut.record.is_ok()) {
                let whole: Vec<_> = cuts.iter().filter_map(|cut| cut.record.clone().ok()).collect();
                let mut joined = whole.join(&b'\n');
                if file.ends_with('\n') {
                    joined.push(b'\n');
                }
                prop_assert_eq!(joined, file.as_bytes());
            }
        }

        #[test]
        fn records_and_fields_are_those_of_the_csv_crate(file in "(([ab][ab\"]{0,2}|\"([ab;\n]|\"\"){0,4}\")?[;\n]){0,12}") {
            let cuts = cut_all(file.as_bytes(), Some(b';'));
            let is_good = |cut: &Cut| cut.record.as_ref().is_ok_and(|it| Syntax::SEMICOLONS.is_well_formed(it));
            prop_assume!(cuts.iter().all(is_good));
            let ours: Vec<Vec<Vec<u8>>> = cuts
                .iter()
                .filter_map(|cut| cut.record.as_ref().ok())
                .filter(|record| !record.is_empty())
                .map(|record| {
                    Syntax::SEMICOLONS.fields(record)
                        .map(|field| field.into_owned())
                        .collect()
                })
                .collect();
            let mut reader = csv::ReaderBuilder::new()
                .delimiter(b';')
                .has_headers(false)
                .flexible(true)
                .terminator(csv::Terminator::Any(b'\n'))
                .from_reader(file.as_bytes());
            let theirs: Vec<Vec<Vec<u8>>> = reader
                .byte_records()
                .map(|record| {
                    let record = record.expect("flexible");
                    record.iter().map(<[u8]>::to_vec).collect()
                })
                .collect();
            prop_assert_eq!(ours, theirs);
        }
    }
}
