//! Prints the texts of `--help` and of errors in the command line, fitted to the terminal.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};

use clap::{ArgMatches, Command, FromArgMatches};

use crate::buckets::SCHEME;
use crate::terminal::{self, wrapped};

/// Maximum width of help texts, in columns. Longer lines are hard to read.
const HELP_WIDTH_MAX: usize = 100;
/// Width of help texts that go to a pager or a file, in columns.
const HELP_WIDTH_DEFAULT: usize = 80;

/// Parses the arguments of this process. If they ask for help or are invalid, prints the help or the error, and
/// ends the process.
pub fn parse_command_line<Arguments: FromArgMatches>(mut program: Command) -> Arguments {
    let words = Vec::from_iter(std::env::args_os());
    let parsed = parse_words(&mut program, &words).and_then(|mut matches| {
        Arguments::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut program))
    });
    parsed.unwrap_or_else(|error| {
        let text = error.render();
        let styled = |is_styled| if is_styled { text.ansi().to_string() } else { text.to_string() };
        // If the output is closed, the text is lost: there is no other place for it.
        let _ = if error.use_stderr() {
            let text = styled(is_styled(&io::stderr()));
            let text = match terminal::notes_width() {
                Some(width) => fitted(&text, width),
                None => text,
            };
            io::stderr().write_all(text.as_bytes())
        } else {
            let width = terminal::output_width().unwrap_or(HELP_WIDTH_DEFAULT);
            let text = fitted(&styled(is_styled(&io::stdout())), width);
            io::stdout().write_all(text.as_bytes())
        };
        std::process::exit(error.exit_code())
    })
}

/// Parses a command line, whose first word is the name of the program.
///
/// # Errors
/// If the words ask for help or are invalid.
pub fn parse_words(program: &mut Command, words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    program.try_get_matches_from_mut(words).or_else(|error| {
        for_objects(words).map_or(Err(error), |words| program.try_get_matches_from_mut(words))
    })
}

/// `ls` and `rm` are other names of `tables` and `delete`. Followed by the name of an object, they are commands of `buckets`.
fn for_objects(words: &[OsString]) -> Option<Vec<OsString>> {
    let url =
        words.iter().position(|word| word.as_encoded_bytes().starts_with(SCHEME.as_bytes()))?;
    let command = words[..url].iter().position(|word| word == "ls" || word == "rm")?;
    let (before, rest) = words.split_at(command);
    (!before.iter().any(|word| word == "buckets"))
        .then(|| [before, &["buckets".into()], rest].concat())
}

fn fitted(text: &str, width: usize) -> String {
    wrapped(text, width.min(HELP_WIDTH_MAX))
}

/// Whether the text may be bold or coloured: see <https://no-color.org>.
fn is_styled(stream: &impl IsTerminal) -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    stream.is_terminal()
        && !is_set("NO_COLOR")
        && std::env::var_os("TERM").is_some_and(|it| it != "dumb")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_has_lines_that_are_easy_to_read() {
        let text = "  -h, --help             Print help\n      \
                    --json             Print results as JSON, one document on each line, for programs that read them\n";
        let of_80 = "  -h, --help             Print help\n      \
                     --json             Print results as JSON, one document on each line, for\n                         \
                     programs that read them\n";
        assert_eq!(fitted(text, HELP_WIDTH_DEFAULT), of_80);
        assert_eq!(fitted(text, 60).lines().count(), 4);
        assert_eq!(fitted(&"word ".repeat(50), 400).lines().count(), 3);
    }
}
