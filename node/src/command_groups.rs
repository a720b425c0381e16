//! The list of commands in `quoit help`, grouped by task. clap has only one heading for all subcommands.

use std::fmt::Write;

use clap::Command;

/// The headings of `quoit help`, each with the paths of its commands. A test requires that each visible command is in one group.
pub const GROUPS: [(&str, &[&str]); 10] = [
    (
        "Everyday commands",
        &["up", "dev", "status", "tables", "put", "get", "delete", "scan", "import", "export"],
    ),
    ("Update, find and watch items", &["add", "edit", "transact", "keys", "index", "watch"]),
    ("Store files and disks", &["buckets", "buckets ls", "buckets rm", "cp", "volume"]),
    ("Copy and back up data", &["mirror", "snapshot", "backup", "restore"]),
    ("Run nodes", &["serve", "init", "ready", "reload"]),
    ("Monitor and measure", &["top", "jobs", "ring", "durability", "bench"]),
    (
        "Change members",
        &[
            "join", "leave", "replace", "remove", "alter", "plan", "apply", "cancel", "resize",
            "shards",
        ],
    ),
    ("Repair and recover", &["hints", "scrub", "repair", "disks", "recover"]),
    ("Control access", &["ca", "access", "token"]),
    ("Set up the shell", &["completions"]),
];

/// A template for [`Command::help_template`] that lists the commands of `program` in their [`GROUPS`].
pub fn help_template(program: &Command) -> String {
    let (header, literal) = (program.get_styles().get_header(), program.get_styles().get_literal());
    let width = GROUPS.iter().flat_map(|(_, paths)| *paths).map(|it| it.len()).max().unwrap_or(0);
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, paths) in GROUPS {
        let _ = writeln!(text, "\n{header}{heading}:{header:#}");
        for path in paths {
            let summary = find(program, path).map(summary).unwrap_or_default();
            let padding = " ".repeat(width - path.len());
            let _ = writeln!(text, "  {literal}{path}{literal:#}{padding}  {summary}");
        }
    }
    let _ = write!(text, "\n{header}Options:{header:#}\n{{options}}");
    text + "\n\n`quoit help COMMAND` explains one command, with examples."
}

/// The command with a path such as `tables create`.
pub fn find<'a>(program: &'a Command, path: &str) -> Option<&'a Command> {
    path.split(' ').try_fold(program, |parent, name| parent.find_subcommand(name))
}

/// The first sentence of a command's help, and its aliases.
fn summary(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let aliases: Vec<_> = command.get_visible_aliases().collect();
    if aliases.is_empty() { about } else { format!("{about} [alias: {}]", aliases.join(", ")) }
}
