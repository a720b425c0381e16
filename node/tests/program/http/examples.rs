//! Runs the examples in `node/docs/http.md` and compares their output.

use super::*;

const PAGE: &str = include_str!("../../../docs/http.md");
const END: &str = "-- end of an answer --";

/// The commands of a section, each with the documented output.
fn examples(heading: &str) -> Vec<(String, String)> {
    let section = PAGE.split(heading).nth(1).expect("the section is there");
    let section = section.split("\n## ").next().expect("it has an end");
    let mut examples: Vec<(String, String)> = Vec::new();
    for block in section.split("```console\n").skip(1) {
        let block = block.split("```").next().expect("it has an end");
        for line in block.lines() {
            match (line.strip_prefix("$ "), examples.last_mut()) {
                (Some(command), _) => examples.push((command.to_owned(), String::new())),
                (None, Some((command, _))) if command.ends_with('|') => {
                    command.push('\n');
                    command.push_str(line);
                }
                (None, Some((_, printed))) => printed.push_str(&format!("{line}\n")),
                (None, None) => panic!("the block does not begin with a command"),
            }
        }
    }
    examples
}

/// Whether a text matches the expected one, in which `...` stands for any text.
fn matches(text: &str, expected: &str) -> bool {
    let mut parts = expected.split("...");
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(first) else { return false };
    let mut last = None;
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else { return false };
        (rest, last) = (after, Some(part));
    }
    match last {
        None => rest.is_empty(),
        Some(part) => rest.is_empty() || text.ends_with(part),
    }
}

#[test]
fn the_examples_in_the_documentation_print_the_documented_output() {
    if !has_programs("the examples of the HTTP manual", &["curl"]) {
        return;
    }
    let nodes = cluster().start();
    let examples = examples("\n## A session\n");
    assert!(examples.len() > 8, "{examples:?}");
    let script: String =
        examples.iter().map(|(command, _)| format!("{command}\necho '{END}'\n")).collect();
    let script = script.replace("127.0.0.1:7201", &nodes.http_address(0).to_string());
    let printed = succeeds(Command::new("sh").args(["-c", &script]));
    let printed: Vec<_> = printed.split(&format!("{END}\n")).collect();
    assert_eq!(printed.len(), examples.len() + 1, "{printed:?}");
    for ((command, expected), printed) in examples.iter().zip(printed) {
        // Ignore the end of the last line: JSON documents and values have none.
        let printed = printed.trim_end();
        let expected = expected.trim_end();
        assert!(matches(printed, expected), "{command}\nprints {printed}\nand not {expected}");
    }
    nodes.stop();
}
