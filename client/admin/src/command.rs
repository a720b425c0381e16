//! Commands that messages suggest, written so that a shell runs them as they are.
//!
//! Such a command begins as the user has called this process, because `quoit` may not be in the search path.

use std::borrow::Cow;
use std::path::Path;
use std::sync::OnceLock;

/// The program, unless [`suggest_program`] was called.
const PROGRAM: &str = "quoit";
/// The first word of each suggested command.
static CALLED: OnceLock<String> = OnceLock::new();
/// The beginning of each suggested command that connects to the cluster of this process.
static CLIENT: OnceLock<String> = OnceLock::new();

/// Characters that mean nothing to a shell within a word, besides letters and digits.
const PLAIN: &str = "_-./:=@%+,";

/// Sets the path with which the user has called this program. Only the first call counts.
pub fn suggest_program(called: &Path) {
    CALLED.get_or_init(|| file(called));
}

/// Sets how a command reaches the cluster of this process. A process connects to one cluster, so only the first call
/// counts.
pub fn suggest_client(client: String) {
    CLIENT.get_or_init(|| client);
}

/// Returns this program, as the first word of a command.
pub fn program() -> &'static str {
    CALLED.get().map_or(PROGRAM, String::as_str)
}

/// Returns this program with the option that leads to the cluster of this process, if one is necessary.
pub fn client() -> &'static str {
    CLIENT.get().map_or_else(program, String::as_str)
}

/// Returns this program with the option that leads to the cluster of this client directory.
pub fn client_in(directory: &Path) -> String {
    format!("{} {}", program(), option("--client", &directory.to_string_lossy()))
}

/// Returns the command that starts a node with this configuration file.
pub fn serve(config: &Path) -> String {
    format!("{} serve --config {}", program(), file(config))
}

/// Returns a text as one word of a shell command, in quotes if necessary.
pub fn word(text: &str) -> Cow<'_, str> {
    let is_plain = |letter: char| letter.is_alphanumeric() || PLAIN.contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.into();
    }
    format!("'{}'", text.replace('\'', r"'\''")).into()
}

/// Returns an option with its value. If the value begins with a hyphen, as names of tables can, `=` joins the two,
/// so that the value is not taken for another option.
pub fn option(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!("{name}{separator}{}", word(value))
}

/// Returns a path as an argument. If the path begins with a hyphen, it gets the prefix `./`, so that it is not taken
/// for an option.
pub fn file(path: &Path) -> String {
    let text = path.to_string_lossy();
    let folder = if text.starts_with('-') { "./" } else { "" };
    word(&format!("{folder}{text}")).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_each_word_as_it_was_meant() {
        for (text, expected) in [
            ("carts", "carts"),
            ("a.b-c_d", "a.b-c_d"),
            ("", "''"),
            ("my file", "'my file'"),
            ("$HOME", "'$HOME'"),
            ("it's", r"'it'\''s'"),
        ] {
            assert_eq!(word(text), expected);
        }
    }

    #[test]
    fn names_that_begin_with_a_hyphen_are_not_taken_for_options() {
        assert_eq!(option("--table", "carts"), "--table carts");
        assert_eq!(option("--table", "-old"), "--table=-old");
        assert_eq!(file(Path::new("-old")), "./-old");
        assert_eq!(file(Path::new("my carts.jsonl")), "'my carts.jsonl'");
    }

    #[test]
    fn a_path_with_a_space_is_one_word_of_a_command() {
        let directory = Path::new("my cluster");
        assert_eq!(client_in(directory), "quoit --client 'my cluster'");
        let config = directory.join("n2/quoit.toml");
        assert_eq!(serve(&config), "quoit serve --config 'my cluster/n2/quoit.toml'");
    }
}
