//! Completes the help that clap derives from the doc comments of the commands, which are in several packages.
//!
//! Each command gets its examples, and shows the options for connecting apart from its own. Nothing here changes what the
//! parser accepts. The man pages and `node/docs/reference/commands.md` have the same texts.

#[cfg(test)]
mod tests;

use std::fmt::Write;

use clap::{Arg, Command};
use quoit_node::command_groups;

/// A paragraph for each command: its path with a colon, such as `tables create:`, and then lines for a shell.
const EXAMPLES: &str = include_str!("help/examples.txt");
/// The heading of the options that say how to reach the cluster.
const CONNECTING: &str = "Options for connecting";
/// The commands that ignore those options. Only `mirror` uses one of them, the timeout.
const UNCONNECTED: [&str; 13] = [
    "up",
    "dev",
    "serve",
    "ready",
    "reload",
    "mirror",
    "completions",
    "bench compare",
    "ca init",
    "ca secret",
    "ca renew",
    "ca show",
    "ca https",
];

/// Adds the list of commands, the examples and the heading [`CONNECTING`] to the help of the program.
pub(crate) fn completed(program: Command) -> Command {
    let program = program.mut_args(|option| {
        if is_for_connecting(&option) { option.help_heading(CONNECTING) } else { option }
    });
    let connecting = program.get_arguments().filter(|option| is_for_connecting(option));
    let hidden = Vec::from_iter(connecting.map(|option| option.clone().hide(true)));
    let template = command_groups::help_template(&program);
    program.help_template(template).mut_subcommands(|command| completed_below("", command, &hidden))
}

fn is_for_connecting(option: &Arg) -> bool {
    option.is_global_set() && option.get_id() != "json"
}

/// Completes a command and its subcommands. `hidden` has hidden copies of the options for connecting.
fn completed_below(parent: &str, mut command: Command, hidden: &[Arg]) -> Command {
    let path = path_of(parent, &command);
    if UNCONNECTED.contains(&path.as_str()) {
        let is_ignored = |option: &&Arg| path != "mirror" || option.get_id() != "timeout_ms";
        // A command inherits a global option only if it has none with the same id.
        command = command.args(hidden.iter().filter(is_ignored));
    }
    if let Some(examples) = examples_of(&path) {
        let header = command.get_styles().get_header();
        let remark = command.get_after_help().map(|remark| format!("{remark}\n\n"));
        let mut text = format!("{}{header}Examples:{header:#}", remark.unwrap_or_default());
        for line in examples.lines() {
            let _ = write!(text, "\n  {line}");
        }
        command = command.after_help(text);
    }
    command.mut_subcommands(|subcommand| completed_below(&path, subcommand, hidden))
}

/// The words that name a command after `quoit`.
fn path_of(parent: &str, command: &Command) -> String {
    format!("{parent} {}", command.get_name()).trim_start().to_owned()
}

fn examples_of(path: &str) -> Option<&'static str> {
    all_examples().find(|(name, _)| *name == path).map(|(_, lines)| lines)
}

/// The path and the lines of each paragraph of [`EXAMPLES`].
fn all_examples() -> impl Iterator<Item = (&'static str, &'static str)> {
    EXAMPLES.trim_end().split("\n\n").filter_map(|paragraph| paragraph.split_once(":\n"))
}
