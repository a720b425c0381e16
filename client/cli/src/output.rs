//! Writes results to standard output, and messages and questions for people to standard error.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};

use quoit_admin::{list_text, safe_json, safe_text};
use quoit_ring::NodeId;
use serde_json::Value;

use crate::failure::CommandError;
use crate::terminal::{self, wrapped};

/// Writes a command's results to standard output, as JSON or as text.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    json: bool,
    is_of_change: bool,
}

impl Output {
    /// Creates an output that writes JSON (for programs) if `json` is true, and text (for people) otherwise.
    pub fn new(json: bool) -> Self {
        Self { json, is_of_change: false }
    }

    /// Returns the output of a command that changes something. If its result cannot be written, the change may be done
    /// nonetheless, so the exit code must not invite to repeat the command.
    pub fn of_change(self) -> Self {
        Self { is_of_change: true, ..self }
    }

    /// Whether results are written as JSON.
    pub fn is_json(self) -> bool {
        self.json
    }

    /// Writes a JSON document on one line.
    pub fn json(self, value: &Value) -> Result<(), CommandError> {
        self.report(&json_line(value))
    }

    /// Reports what a command has done: to programs as a document, and to people as a note.
    pub fn tell(self, json: &Value, text: &str) -> Result<(), CommandError> {
        if self.json {
            return self.json(json);
        }
        note(text);
        Ok(())
    }

    /// With `--json`, writes the document that accompanies the error of a command.
    pub(crate) fn tell_failure(self, json: impl Into<Value>) {
        if self.json {
            // If the output cannot be written, the exit code and the message still say what has happened.
            let _ = self.json(&json.into());
        }
    }

    /// Writes text for people. On a terminal, lines that are too long are broken between words.
    pub fn text(self, text: &str) -> Result<(), CommandError> {
        let text = &safe_lines(text.as_bytes());
        match terminal::output_width() {
            Some(width) => self.report(&wrapped(text, width)),
            None => self.report(text),
        }
    }

    /// A reader that has closed the pipe must not end the command here: the exit code may still have to say that the command failed.
    fn report(self, text: &str) -> Result<(), CommandError> {
        match self.raw(text.as_bytes()) {
            Err(CommandError::OutputClosed) => Ok(()),
            result => result,
        }
    }

    /// Replaces the content of the terminal with a text. Without a terminal, appends the text to the output.
    pub(crate) fn redraw(self, text: &str) -> Result<(), CommandError> {
        let text = &safe_lines(text.as_bytes());
        match terminal::output_size() {
            Some(size) => {
                let screen = terminal::screen(&wrapped(text, size.width), size.height);
                self.raw(screen.as_bytes())
            }
            None => self.bytes(text.as_bytes()),
        }
    }

    /// Writes stored bytes: unchanged to a file or a pipe, and as text to a terminal. Fails with
    /// [`CommandError::OutputClosed`] once nobody reads them, which ends a listing.
    pub(crate) fn bytes(self, bytes: &[u8]) -> Result<(), CommandError> {
        self.raw(&for_stream(bytes, &io::stdout()))
    }

    fn raw(self, bytes: &[u8]) -> Result<(), CommandError> {
        let mut stdout = io::stdout().lock();
        stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(|error| self.failure(error))
    }

    fn failure(self, error: io::Error) -> CommandError {
        match CommandError::output(error) {
            CommandError::NotDone(why) if self.is_of_change => CommandError::Unknown(format!(
                "{why}; the change may be done: check before you repeat it"
            )),
            failure => failure,
        }
    }

    /// Like [`Self::bytes`], for a value. On a terminal, ends the line if the value does not, so that the prompt starts
    /// on a new line.
    pub(crate) fn value(self, value: &[u8]) -> Result<(), CommandError> {
        self.bytes(value)?;
        if io::stdout().is_terminal() && !value.ends_with(b"\n") {
            self.bytes(b"\n")
        } else {
            Ok(())
        }
    }
}

/// Standard output as a stream of stored bytes: see [`for_stream`].
pub(crate) struct StandardOutput;

impl Write for StandardOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut stdout = io::stdout().lock();
        stdout.write_all(&for_stream(bytes, &stdout)).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

/// Returns a JSON document as a line that is safe to show on a terminal.
pub(crate) fn json_line(value: &Value) -> String {
    safe_json(value.to_string()) + "\n"
}

/// Returns stored bytes as they may be written to a stream: unchanged, unless the stream is a terminal.
pub(crate) fn for_stream<'a>(bytes: &'a [u8], stream: &impl IsTerminal) -> Cow<'a, [u8]> {
    if stream.is_terminal() { safe_lines(bytes).into_bytes().into() } else { bytes.into() }
}

/// Returns a key as a cell of a line of standard output. Tabs and line breaks separate cells and lines, so they are always escaped:
/// a script would take the rest of the key for another key. `--json` has the exact keys.
pub(crate) fn key_cell(key: &[u8]) -> Vec<u8> {
    let mut cell = Vec::with_capacity(key.len());
    for &byte in key {
        match byte {
            b'\t' | b'\n' => cell.extend(format!("\\u{byte:04x}").into_bytes()),
            _ => cell.push(byte),
        }
    }
    cell
}

/// Returns a value as the last cell of a line of standard output. Files and pipes get the value unchanged.
pub(crate) fn value_cell(value: &[u8]) -> Cow<'_, [u8]> {
    if io::stdout().is_terminal() { key_cell(value).into() } else { value.into() }
}

/// Escapes all that would control a terminal, except tabs and line ends, and all bytes that are no UTF-8.
pub(crate) fn safe_lines(bytes: &[u8]) -> String {
    let mut safe = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for part in chunk.valid().split_inclusive(['\t', '\n']) {
            let text = part.strip_suffix("\r\n").or_else(|| part.strip_suffix(['\t', '\n']));
            let (text, end) = part.split_at(text.unwrap_or(part).len());
            safe.push_str(&safe_text(text));
            safe.push_str(end);
        }
        safe.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    safe
}

/// Prints a message for people to standard error. On a terminal, lines that are too long are broken between
/// words.
pub fn note(text: &str) {
    let text = safe_lines(text.as_bytes());
    let text = match terminal::notes_width() {
        Some(width) => wrapped(&text, width),
        None => text,
    };
    // If standard error is closed, the message is lost: there is no other place for it.
    let _ = writeln!(io::stderr(), "{text}");
}

/// Names the nodes that have not answered, if there are any.
pub(crate) fn note_silent(nodes: &[NodeId]) {
    if !nodes.is_empty() {
        note(&format!("{} did not answer", list_text(nodes)));
    }
}

/// Prints a line to standard output, and ignores errors: for commands that continue if nobody reads their
/// output.
pub fn say(text: &str) {
    let _ = writeln!(io::stdout(), "{}", safe_lines(text.as_bytes()));
}

/// Like [`say`], for words and lists. On a terminal, lines that are too long are broken between words. Commands that
/// people copy must stay on one line, so print them with [`say`].
pub fn say_words(text: &str) {
    // As in `say`, an error means that nobody reads the output.
    let _ = Output::new(false).text(&format!("{text}\n"));
}

/// Writes a result unchanged to standard output. A reader that has closed the pipe has read enough, which is no error.
///
/// # Errors
/// [`CommandError::NotDone`], for example if the output is a file on a full disk.
pub fn write_out(bytes: &[u8]) -> Result<(), CommandError> {
    match Output::new(false).bytes(bytes) {
        Err(CommandError::OutputClosed) => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tabs_and_line_ends_reach_a_terminal_as_controls() {
        assert_eq!(safe_lines("a\tkäse\r\nb\n".as_bytes()), "a\tkäse\r\nb\n");
        assert_eq!(
            safe_lines(b"\x1b[2J\rover\x07\x9b1m\n"),
            "\\u001b[2J\\u000dover\\u0007\\x9b1m\n"
        );
        assert_eq!(key_cell(b"a\nb\tc\xff"), b"a\\u000ab\\u0009c\xff");
    }

    #[test]
    fn a_change_may_be_done_although_its_result_cannot_be_written() {
        let full = || io::Error::from(io::ErrorKind::StorageFull);
        let output = Output::new(false);
        assert!(matches!(output.failure(full()), CommandError::NotDone(_)));
        assert!(matches!(output.of_change().failure(full()), CommandError::Unknown(_)));
        let closed = output.of_change().failure(io::ErrorKind::BrokenPipe.into());
        assert_eq!(closed, CommandError::OutputClosed);
    }
}
