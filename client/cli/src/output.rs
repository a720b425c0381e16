//! Writes results to standard output, and messages and questions for people to standard error.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};

use quoit_admin::{list_text, safe_json};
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
        self.bytes(json_line(value).as_bytes())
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
        match terminal::output_width() {
            Some(width) => self.bytes(wrapped(text, width).as_bytes()),
            None => self.bytes(text.as_bytes()),
        }
    }

    /// Replaces the content of the terminal with a text. Without a terminal, appends the text to the output.
    pub(crate) fn redraw(self, text: &str) -> Result<(), CommandError> {
        match terminal::output_size() {
            Some(size) => {
                let screen = terminal::screen(&wrapped(text, size.width), size.height);
                self.bytes(screen.as_bytes())
            }
            None => self.bytes(text.as_bytes()),
        }
    }

    /// Writes bytes unchanged.
    pub(crate) fn bytes(self, bytes: &[u8]) -> Result<(), CommandError> {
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

    /// Writes a value unchanged. On a terminal, ends the line if the value does not, so that the prompt starts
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

/// Returns a JSON document as a line that is safe to show on a terminal.
pub(crate) fn json_line(value: &Value) -> String {
    safe_json(value.to_string()) + "\n"
}

/// Prints a message for people to standard error. On a terminal, lines that are too long are broken between
/// words.
pub fn note(text: &str) {
    let text = match terminal::notes_width() {
        Some(width) => Cow::Owned(wrapped(text, width)),
        None => Cow::Borrowed(text),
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

/// Asks the user to type `expected`, and returns whether that was typed. Returns `None` without asking if standard
/// input is not a terminal.
pub fn confirm(question: &str, expected: &str) -> Option<bool> {
    if !io::stdin().is_terminal() {
        return None;
    }
    note(question);
    let mut line = String::new();
    let read = io::stdin().read_line(&mut line);
    Some(read.is_ok() && line.trim() == expected)
}

/// Shows the consequences of a step, and fails unless the user types `word` on a terminal. Programs must pass `--yes` instead.
pub(crate) fn require_word(word: &str, consequences: &str) -> Result<(), CommandError> {
    let refusal = match confirm(&format!("{consequences}; type `{word}` to continue:"), word) {
        Some(true) => return Ok(()),
        Some(false) => format!("the word that was typed is not `{word}`"),
        None => format!("{consequences}; to confirm, add --yes"),
    };
    Err(CommandError::BadInput(refusal))
}

/// Prints a line to standard output, and ignores errors: for commands that continue if nobody reads their
/// output.
pub fn say(text: &str) {
    let _ = writeln!(io::stdout(), "{text}");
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
    fn a_change_may_be_done_although_its_result_cannot_be_written() {
        let full = || io::Error::from(io::ErrorKind::StorageFull);
        let output = Output::new(false);
        assert!(matches!(output.failure(full()), CommandError::NotDone(_)));
        assert!(matches!(output.of_change().failure(full()), CommandError::Unknown(_)));
        let closed = output.of_change().failure(io::ErrorKind::BrokenPipe.into());
        assert_eq!(closed, CommandError::OutputClosed);
    }
}
