//! Generates `node/docs/reference/commands.md` from the definition of the command line.

#[path = "../../../tests/program/generated_page.rs"]
mod generated_page;

use std::fmt::Write;
use std::fs;

use clap::{Arg, Command, CommandFactory};
use quoit_node::command_groups::{GROUPS, find};

use super::{paths_below, visible};
use crate::Arguments;
use crate::help::{CONNECTING, UNCONNECTED, examples_of, is_for_connecting};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/commands.md");
/// The beginning of the generated part of the page.
const HEAD: &str = "| task | commands |\n|---|---|\n";

#[test]
fn the_manual_has_every_command() {
    let mut program = Arguments::command();
    program.build();
    let written = fs::read_to_string(PAGE).unwrap();
    let (prose, _) = written.split_once(HEAD).expect("the page has the table of tasks");
    let mut page = [prose, HEAD].concat();
    for (heading, paths) in GROUPS {
        let _ = writeln!(page, "| {heading} | {} |", links(paths));
    }
    let _ = writeln!(
        page,
        "\n## {CONNECTING}\n\nThese options may stand before or after the name of a command."
    );
    let _ = writeln!(page, "They have no effect on {}.", links(&UNCONNECTED));
    page += "The exception is `--timeout-ms`, which `mirror` uses.\n";
    page += &table(program.get_arguments().filter(|option| is_for_connecting(option)));
    for (heading, paths) in GROUPS {
        let _ = writeln!(page, "\n## {heading}");
        for path in paths.iter().filter(|path| !path.contains(' ')) {
            page += &section(&program, path);
            for below in paths_below(path, find(&program, path).unwrap()) {
                page += &section(&program, &below);
            }
        }
    }
    generated_page::assert_is_current(PAGE, &page);
}

#[test]
fn only_code_keeps_its_meaning_in_markdown() {
    let text = "`a_*<b>` '_' A_B *.csv <c> ~ [d](e)";
    assert_eq!(escaped(text), r"`a_*<b>` '\_' A_B \*.csv \<c> \~ [d]\(e)");
    assert_eq!(cell("`on|off`\n\na|b"), r"`on\|off` a\|b");
}

fn links(paths: &[impl AsRef<str>]) -> String {
    let link = |path: &str| format!("[{path}](#quoit-{})", path.replace(' ', "-"));
    Vec::from_iter(paths.iter().map(|path| link(path.as_ref()))).join(", ")
}

fn section(program: &Command, path: &str) -> String {
    let command = find(program, path).unwrap();
    let level = if path.contains(' ') { "####" } else { "###" };
    let mut text = format!("\n{level} quoit {path}\n");
    let about = command.get_long_about().or(command.get_about());
    for paragraphs in about.into_iter().chain(command.get_after_help()) {
        let _ = writeln!(text, "\n{}", escaped(&sentence(paragraphs)));
    }
    for alias in command.get_visible_aliases() {
        let _ = writeln!(text, "\nAlias: `{alias}`.");
    }
    if visible(command).next().is_some() {
        let _ = writeln!(text, "\nSubcommands: {}.", links(&paths_below(path, command)));
    }
    let usage = command.clone().render_usage().to_string();
    let forms = usage.trim_start_matches("Usage:").lines().map(|it| format!("`{}`", it.trim()));
    let _ = writeln!(text, "\nUsage: {}", Vec::from_iter(forms).join(" or "));
    let _ = writeln!(text, "\n```sh\n{}\n```", examples_of(path).unwrap_or_default());
    let is_own = |it: &&Arg| !it.is_global_set() && !it.is_hide_set() && it.get_id() != "help";
    let mut own = Vec::from_iter(command.get_arguments().filter(is_own));
    own.sort_by_key(|it| (it.get_help_heading(), !it.is_positional()));
    for group in own.chunk_by(|one, other| one.get_help_heading() == other.get_help_heading()) {
        if let Some(heading) = group[0].get_help_heading() {
            let _ = writeln!(text, "\n{}:", escaped(heading));
        }
        text += &table(group.iter().copied());
    }
    text
}

fn table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let mut text = "\n| argument | meaning |\n|---|---|\n".to_owned();
    for argument in arguments {
        let short = argument.get_short().map(|letter| format!("`-{letter}`, ")).unwrap_or_default();
        let name = cell(&format!("{short}`{argument}`"));
        let _ = writeln!(text, "| {name} | {} |", cell(&meaning(argument)));
    }
    text
}

/// The help of an argument, with what clap adds to it.
fn meaning(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let mut parts = Vec::from_iter(help.map(sentence));
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        for value in values.iter().filter(|it| !it.is_hide_set()) {
            let help = value.get_help().map_or(".".to_owned(), |it| format!(": {}", sentence(it)));
            parts.push(format!("`{}`{help}", value.get_name()));
        }
        let defaults = argument.get_default_values().iter();
        parts.extend(defaults.map(|value| format!("Default: `{}`.", value.display())));
    }
    parts.extend(argument.get_env().map(|name| format!("Variable: `{}`.", name.display())));
    let aliases = argument.get_visible_aliases().unwrap_or_default();
    parts.extend(aliases.iter().map(|alias| format!("Alias: `--{alias}`.")));
    parts.join(" ")
}

/// A help text with the full stop that clap has removed.
fn sentence(help: &impl ToString) -> String {
    let text = help.to_string();
    if text.ends_with('.') { text } else { text + "." }
}

fn cell(text: &str) -> String {
    Vec::from_iter(escaped(text).split_whitespace()).join(" ").replace('|', "\\|")
}

/// Markdown that shows a text as it is, except that backquotes still mark code.
fn escaped(text: &str) -> String {
    assert!(text.matches('`').count().is_multiple_of(2), "a backquote is missing: {text}");
    let mut markdown = String::new();
    let mut is_code = false;
    for character in text.chars() {
        let is_markup = match character {
            '\\' | '*' | '<' | '~' | '&' | '$' => true,
            // After a letter, an underscore cannot begin an emphasis.
            '_' => !markdown.ends_with(char::is_alphanumeric),
            '(' => markdown.ends_with(']'),
            _ => false,
        };
        if is_markup && !is_code {
            markdown.push('\\');
        }
        is_code ^= character == '`';
        markdown.push(character);
    }
    markdown
}
