//! Runs the examples of the README and of the pages for users.
//!
//! The `$` lines in the `console` blocks of one page run in one shell, in their order, beside a new cluster of `quoit up`. Each must
//! succeed, unless its comment has `exit code N`. The lines that the page shows below a command must be among those that it prints,
//! in that order, where `...` stands for any text. A comment before a block can name another check:
//!
//! | comment | check |
//! |---|---|
//! | `<!-- from: PATH -->` | The lines are part of that file, which is compiled or run. |
//! | `<!-- run by: PATH -->` | That test or script runs the block. |
//! | `<!-- not run: REASON -->` | None: the block needs root, several hosts or a program that the tests lack. |

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use quoit_sandbox::{Up, has_programs};

use super::page::Block;
use super::{Page, pages_in, top};
use crate::{PROGRAM, cluster};

/// Precedes the exit code of each command in the output of the shell.
const END: &str = "-- the command has ended: ";
/// The languages of blocks that are examples.
const EXAMPLES: [&str; 4] = ["console", "sh", "python", "rust"];
/// The programs that examples may use beside `quoit` and those of every Linux.
const PROGRAMS: [&str; 4] = ["curl", "openssl", "python3", "qemu-img"];
/// The first port of `quoit up`. Its other ports are less than 200 above it.
const BASE_PORT: u16 = 7101;
/// Deadline for the examples of one page, in seconds.
const PAGE_SECONDS_MAX: &str = "900";
/// Ends the jobs of the shell. One signal is not enough: a job that bash has just started can lose it.
const STOP_JOBS: &str = "while kill $(jobs -rp) 2>/dev/null; do sleep 0.1; done";

/// A command, with the lines that the page shows below it.
struct Step {
    command: String,
    shown: Vec<String>,
}

macro_rules! pages {
    ($($test:ident: $path:literal,)+) => {
        const PAGES: &[&str] = &[$($path),+];
        $(#[test] fn $test() { run(&Page::read(top().join($path))); })+
    };
}

pages! {
    readme: "README.md",
    backup: "node/docs/backup.md",
    deploy: "node/docs/deploy.md",
    dynamodb: "node/docs/dynamodb.md",
    native: "node/docs/native.md",
    operate: "node/docs/operate.md",
    runbooks: "node/docs/runbooks.md",
    s3: "node/docs/s3.md",
    security: "node/docs/security.md",
    upgrading: "node/docs/upgrading.md",
    volumes: "node/docs/volumes.md",
}

#[test]
fn each_example_is_checked_or_says_why_not() {
    for page in pages_in("node/docs").into_iter().chain([Page::read(top().join("README.md"))]) {
        let is_run = PAGES.iter().any(|path| page.path == top().join(path));
        for block in page.blocks().iter().filter(|it| EXAMPLES.contains(&it.language.as_str())) {
            let is_right = match block.marker.as_ref().and_then(|marker| marker.split_once(": ")) {
                Some(("from", path)) => is_part_of(block, &top().join(path)),
                Some(("run by", path)) => top().join(path).is_file(),
                Some(("not run", _)) => true,
                _ => is_run && is_session(block),
            };
            assert!(is_right, "{}: {:?}: {:#?}", page.path.display(), block.marker, block.lines);
        }
    }
}

#[test]
fn an_output_needs_the_shown_lines_in_their_order() {
    let fits = |shown: &[&str]| {
        has_lines("one 1\ntwo  2\nthree", &Vec::from_iter(shown.iter().map(|it| it.to_string())))
    };
    assert!(fits(&[]) && fits(&["two 2"]) && fits(&["one ...", "...", "t...ee"]));
    assert!(!fits(&["one"]) && !fits(&["three", "one 1"]) && !fits(&["one 1", "one 1"]));
}

fn is_session(block: &Block) -> bool {
    block.language == "console" && block.marker.as_ref().is_none_or(|it| !it.contains(": "))
}

/// Indentation and the marks of doc comments do not count.
fn is_part_of(block: &Block, path: &Path) -> bool {
    let bare = |line: &str| {
        line.trim().trim_start_matches("///").trim_start_matches("//!").trim().to_owned()
    };
    let file = Vec::from_iter(Page::read(path.to_owned()).text.lines().map(bare));
    let lines = Vec::from_iter(block.lines.iter().map(|line| bare(line)));
    file.windows(lines.len()).any(|window| window == lines)
}

fn run(page: &Page) {
    let steps = Vec::from_iter(page.blocks().iter().filter(|it| is_session(it)).flat_map(steps_of));
    assert!(!steps.is_empty(), "the page begins with the commands of the usual case");
    let is_used = |program: &&str| steps.iter().any(|step| step.command.contains(program));
    if !has_programs(
        "examples of the manual",
        &Vec::from_iter(PROGRAMS.into_iter().filter(is_used)),
    ) {
        return;
    }
    let up = cluster().directory_name("quoit-data").start();
    let mut output = move_ports(&run_in_shell(&steps, &up), up.base_port(), BASE_PORT);
    for Step { command, shown } in steps {
        let ended = output
            .split_once(END)
            .and_then(|(printed, rest)| Some((printed, rest.split_once('\n')?)));
        let (printed, (code, rest)) =
            ended.unwrap_or_else(|| panic!("{command}\nhas not ended: {output}"));
        let wanted = command.split_once("exit code ").map_or("0", |(_, rest)| &rest[..1]);
        assert_eq!(code, wanted, "{command}\nprints {printed}");
        assert!(has_lines(printed, &shown), "{command}\nprints {printed}\nand not {shown:#?}");
        output = rest.to_owned();
    }
}

fn steps_of(block: &Block) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for line in &block.lines {
        let is_open = |step: &Step| {
            step.command.ends_with(['\\', '|'])
                || (step.command.contains("<<") && !step.command.ends_with("\nEOF"))
        };
        match (steps.last_mut(), line.strip_prefix("$ ")) {
            (Some(step), _) if is_open(step) => step.command += &format!("\n{line}"),
            (_, Some(command)) => {
                steps.push(Step { command: command.to_owned(), shown: Vec::new() })
            }
            (Some(step), None) if !line.starts_with("# ") => step.shown.push(line.clone()),
            _ => panic!("a block that runs has only commands with `$`: {line}"),
        }
    }
    steps
}

/// Returns what the commands have printed on both outputs.
fn run_in_shell(steps: &[Step], up: &Up) -> String {
    // The README finds the program where Cargo puts it, and the other pages in the search path.
    let programs = up.path("target/debug");
    fs::create_dir_all(&programs).expect("the folder is ours");
    std::os::unix::fs::symlink(PROGRAM, programs.join("quoit")).expect("the folder is ours");
    let mut script = format!("PATH={programs:?}:$PATH\ntrap '{STOP_JOBS}' EXIT\n");
    for step in steps {
        script += &format!("{}\nprintf '\\n%s\\n' \"{END}$?\"\n", step.command);
    }
    for (node, process) in &up.nodes {
        script = script.replace(&format!("PID_OF_{}", node.to_uppercase()), &process.to_string());
    }
    let output = File::create(up.path("output")).expect("the folder is ours");
    let mut shell = Command::new("timeout");
    shell.args([PAGE_SECONDS_MAX, "bash", "-c", &move_ports(&script, BASE_PORT, up.base_port())]);
    shell.current_dir(up.scratch()).env("HOME", up.scratch()).env_remove("QUOIT_CLIENT");
    shell.env("AWS_EC2_METADATA_DISABLED", "true").stdin(Stdio::null());
    shell.stdout(output.try_clone().expect("a descriptor")).stderr(output);
    let status = shell.status().expect("every Linux has these programs");
    let output = fs::read(up.path("output")).expect("it was made");
    let output = String::from_utf8_lossy(&output).into_owned();
    assert!(status.success(), "the shell has not ended properly ({status}): {output}");
    output
}

/// Moves the ports of a cluster from one base to another.
fn move_ports(text: &str, from: u16, to: u16) -> String {
    let address = |port: u16| format!("127.0.0.1:{port}");
    (0..200).fold(text.to_owned(), |text, offset| {
        text.replace(&address(from + offset), &address(to + offset))
    })
}

/// The number of blanks between words does not count, because the widths of columns vary.
fn has_lines(printed: &str, shown: &[String]) -> bool {
    let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
    let mut printed = printed.lines().map(words);
    let mut shown =
        shown.iter().map(|line| words(line)).filter(|line| !line.is_empty() && line != "...");
    shown.all(|wanted| printed.any(|line| matches(&line, &wanted)))
}

/// Whether a line matches the shown one, in which `...` stands for any text.
fn matches(line: &str, shown: &str) -> bool {
    let Some((first, others)) = shown.split_once("...") else { return line == shown };
    let Some(rest) = line.strip_prefix(first) else { return false };
    (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|rest| matches(rest, others))
}
