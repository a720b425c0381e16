mod reference;
mod shell;

use std::fs;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use clap::error::ErrorKind;
use quoit_node::command_groups::GROUPS;

use super::*;
use crate::program;

/// Maximum width of an example. In a pipe, the help indents it by 2 columns and wraps it at 80.
const EXAMPLE_WIDTH_MAX: usize = 78;

#[test]
fn each_command_is_in_one_group_of_the_help() {
    let program = program();
    let mut commands = Vec::from_iter(visible(&program).map(Command::get_name));
    let mut grouped = GROUPS.map(|(_, paths)| paths).concat();
    assert!(grouped.iter().all(|path| command_groups::find(&program, path).is_some()));
    grouped.retain(|path| !path.contains(' '));
    commands.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(commands, grouped, "see GROUPS in command_groups.rs");
}

#[test]
fn the_help_begins_with_the_everyday_commands() {
    let help = help_of("");
    let parts = [
        "<COMMAND>\n\nEveryday commands:\n  up ",
        "Start a cluster",
        "[alias: set]",
        "`quoit ls quoit://",
        "`quoit rm quoit://",
        "--client <DIR>",
    ];
    for part in parts {
        assert!(help.contains(part), "{part}\n{help}");
    }
}

#[test]
fn each_command_has_examples_that_reach_it() {
    let mut program = program();
    let mut paths = paths_below("", &program);
    let mut explained = Vec::from_iter(all_examples().map(|(path, _)| path));
    paths.sort_unstable();
    explained.sort_unstable();
    assert_eq!(paths, explained, "see help/examples.txt");
    for (path, examples) in all_examples() {
        let calls = shell::calls(examples, "");
        assert!(!calls.is_empty(), "no example of {path} calls quoit");
        for words in calls {
            let parsed = parse(&mut program, &words);
            let matches = parsed.unwrap_or_else(|error| panic!("{words:?}: {error}"));
            assert!(reached(&matches).starts_with(&format!("{path} ")), "{path}: {words:?}");
        }
        assert_eq!(examples.lines().find(|line| line.len() > EXAMPLE_WIDTH_MAX), None);
    }
}

#[test]
fn the_help_of_each_command_has_its_options_then_those_for_connecting_then_its_examples() {
    for (path, examples) in all_examples() {
        let help = help_of(path);
        let (options, shown) = help.split_once("\nExamples:\n").expect(path);
        assert!(shown.lines().map(str::trim).eq(examples.lines().map(str::trim)), "{help}");
        let (own, connecting) = options.split_once(CONNECTING).unwrap_or((options, ""));
        assert!(own.contains(" --json") && !own.contains("--client <DIR>"), "{help}");
        assert_eq!(connecting.contains("--client <DIR>"), !UNCONNECTED.contains(&path), "{help}");
    }
    assert_eq!(UNCONNECTED.iter().find(|path| examples_of(path).is_none()), None);
}

#[test]
fn commands_that_do_not_connect_still_accept_the_options_for_connecting() {
    for line in ["quoit --client a ca show b", "quoit ca show b --client a"] {
        let matches = program().try_get_matches_from(line.split(' ')).unwrap();
        assert_eq!(matches.get_one("client_directory"), Some(&PathBuf::from("a")));
    }
}

#[test]
fn man_pages_have_the_examples() {
    let directory = tempfile::tempdir().unwrap();
    quoit_node::manual::write(program(), directory.path()).unwrap();
    let page = fs::read_to_string(directory.path().join("man/quoit-tables-create.1")).unwrap();
    assert!(page.contains("\n  quoit tables create carts\n"), "{page}");
    assert!(page.contains("OPTIONS FOR CONNECTING") && !page.contains('\x1b'), "{page}");
}

/// Unlike the test that runs the examples, this one also checks those that need root or several hosts.
#[test]
fn each_command_line_in_the_pages_for_users_is_valid() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let docs = package.join("docs").read_dir().unwrap().map(|entry| entry.unwrap().path());
    let pages = docs.filter(|path| path.extension().is_some_and(|it| it == "md"));
    let mut faults = String::new();
    let mut count = 0;
    for path in pages.chain([package.join("../README.md")]) {
        let calls = shell::calls_in_page(&fs::read_to_string(&path).unwrap());
        count += calls.len();
        for fault in faults_of(&calls) {
            let _ = writeln!(faults, "{}: {fault}", path.display());
        }
    }
    assert!(faults.is_empty(), "{faults}");
    assert!(count > 100, "only {count} command lines were found");
}

#[test]
fn invalid_command_lines_are_noticed() {
    let script = "quoit get carts\nquoit help put\nquoit shards $count\nquoit get $table a --gone";
    let faults = faults_of(&shell::calls(script, ""));
    let lines = Vec::from_iter(faults.iter().filter_map(|fault| fault.lines().next()));
    assert_eq!(lines, ["quoit get carts", "quoit get $table a --gone"]);
}

/// The calls that the parser refuses, each with the reason.
fn faults_of(calls: &[Vec<String>]) -> Vec<String> {
    let mut program = program();
    let fault_of = |words: &Vec<String>| {
        let error = parse(&mut program, words).err().filter(clap::Error::use_stderr)?;
        // Only the shell knows the value of a variable.
        let has_variable = words.iter().any(|word| word.contains('$'));
        let is_of_value =
            matches!(error.kind(), ErrorKind::InvalidValue | ErrorKind::ValueValidation);
        (!(has_variable && is_of_value)).then(|| format!("{}\n{error}", words.join(" ")))
    };
    calls.iter().filter_map(fault_of).collect()
}

fn parse(program: &mut Command, words: &[String]) -> Result<ArgMatches, clap::Error> {
    quoit_cli::parse_words(program, &Vec::from_iter(words.iter().map(Into::into)))
}

/// The path of the command that was parsed, with a space after each word.
fn reached(matches: &ArgMatches) -> String {
    let below = matches.subcommand().map(|(name, below)| format!("{name} {}", reached(below)));
    below.unwrap_or_default()
}

fn help_of(path: &str) -> String {
    let words = ["quoit", "help"].into_iter().chain(path.split_whitespace());
    program().try_get_matches_from(words).unwrap_err().to_string()
}

/// The paths of all visible commands below a command.
fn paths_below(path: &str, command: &Command) -> Vec<String> {
    let mut paths = Vec::new();
    for subcommand in visible(command) {
        let path = path_of(path, subcommand);
        paths.push(path.clone());
        paths.extend(paths_below(&path, subcommand));
    }
    paths
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help")
}
