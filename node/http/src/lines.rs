//! Splits a request body into lines while it arrives. Each line has a maximum length; a longer one is skipped, and
//! the lines after it are still read.

use std::iter;

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use quoit_gateway::Refusal;

use crate::body::PART_TIMEOUT;
use crate::problem::Problem;

/// The lines of a body.
pub(crate) struct Lines {
    body: Incoming,
    buffer: Buffer,
}

/// The part of a body that has arrived.
#[derive(Default)]
struct Buffer {
    /// The bytes that have arrived and are not returned yet.
    rest: BytesMut,
    /// Length of the beginning of `rest` that is known to contain no end of a line.
    searched: usize,
    line_bytes_max: usize,
    /// Whether `rest` continues a line that is too long and has been reported.
    skipping: bool,
    /// Whether the whole body has arrived.
    ended: bool,
}

/// A line of a body.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Line {
    /// The bytes of the line, without its end.
    Whole(Bytes),
    /// The line was longer than the maximum, and was skipped.
    TooLong,
}

impl Lines {
    pub(crate) fn new(body: Incoming, line_bytes_max: usize) -> Self {
        Self { body, buffer: Buffer { line_bytes_max, ..Buffer::default() } }
    }

    /// Returns the next line, or `None` at the end of the body. Keeps its place if the returned future is dropped. `reserve` gets the
    /// size to which the buffer is about to grow.
    pub(crate) async fn next(
        &mut self,
        mut reserve: impl FnMut(usize) -> Result<(), Refusal>,
    ) -> Result<Option<Line>, Problem> {
        loop {
            if let Some(line) = take_line(&mut self.buffer) {
                return Ok(Some(line));
            }
            if self.buffer.ended {
                return Ok(None);
            }
            let frame = tokio::time::timeout(PART_TIMEOUT, self.body.frame()).await;
            match frame.map_err(|_| Refusal::BodyTooSlow)? {
                Some(frame) => {
                    if let Ok(data) = frame.map_err(Refusal::BodyBroken)?.into_data() {
                        reserve(self.buffer.rest.len() + data.len())?;
                        self.buffer.rest.extend_from_slice(&data);
                    }
                }
                None => self.buffer.ended = true,
            }
        }
    }
}

/// The lines of a body that arrives in pieces of `size` bytes, for tests and for [`crate::decoding`].
pub(crate) fn split_in_pieces(text: &[u8], size: usize, line_bytes_max: usize) -> Vec<Line> {
    let mut buffer = Buffer { line_bytes_max, ..Buffer::default() };
    let mut found = Vec::new();
    for piece in text.chunks(size) {
        buffer.rest.extend_from_slice(piece);
        found.extend(iter::from_fn(|| take_line(&mut buffer)));
        assert!(buffer.rest.len() <= line_bytes_max + 1, "more is held than a line may have");
    }
    buffer.ended = true;
    found.extend(iter::from_fn(|| take_line(&mut buffer)));
    found
}

/// Takes the next line; `None` if more bytes are needed.
fn take_line(buffer: &mut Buffer) -> Option<Line> {
    let Buffer { line_bytes_max, ended, .. } = *buffer;
    let Buffer { rest, searched, skipping, .. } = buffer;
    loop {
        let end = rest[*searched..].iter().position(|byte| *byte == b'\n');
        let end = end.map(|at| *searched + at);
        let was_skipping = *skipping;
        match end {
            Some(end) => {
                let line = rest.split_to(end).freeze();
                rest.advance(1);
                (*searched, *skipping) = (0, false);
                if was_skipping {
                    continue; // This line was reported when it became too long.
                }
                return Some(whole(line, line_bytes_max));
            }
            None if was_skipping => {
                rest.clear();
                *searched = 0;
                return None;
            }
            // One byte more than the maximum is allowed here: it may be the '\r' before the end of the line.
            None if rest.len() > line_bytes_max + 1 => {
                rest.clear();
                (*searched, *skipping) = (0, true);
                return Some(Line::TooLong);
            }
            None if ended && !rest.is_empty() => {
                *searched = 0;
                return Some(whole(rest.split().freeze(), line_bytes_max));
            }
            None => {
                *searched = rest.len();
                return None;
            }
        }
    }
}

/// A complete line, without its end.
fn whole(mut line: Bytes, line_bytes_max: usize) -> Line {
    if line.ends_with(b"\r") {
        line.truncate(line.len() - 1);
    }
    if line.len() > line_bytes_max { Line::TooLong } else { Line::Whole(line) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of a text that comes in pieces of `size`, where a line has at most 4 bytes.
    fn lines(text: &str, size: usize) -> Vec<Line> {
        split_in_pieces(text.as_bytes(), size, 4)
    }

    #[test]
    fn lines_are_the_same_whether_they_arrive_whole_or_in_pieces() {
        let whole = |text: &'static str| Line::Whole(text.into());
        for size in 1..20 {
            assert_eq!(lines("", size), []);
            assert_eq!(
                lines("a\nbb\r\n\ncccc\r\nd", size),
                [whole("a"), whole("bb"), whole(""), whole("cccc"), whole("d"),]
            );
            assert_eq!(
                lines("a\n01234567890123\nb\n", size),
                [whole("a"), Line::TooLong, whole("b")]
            );
            assert_eq!(
                lines("01234\nb\n0123456789", size),
                [Line::TooLong, whole("b"), Line::TooLong]
            );
        }
    }
}
