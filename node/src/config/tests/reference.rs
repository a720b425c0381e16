//! Generates the tables of `node/docs/reference/settings.md`, and compares them with the page.
//!
//! The parser is the only list of the settings. Its errors name the sections, their settings and the allowed values, so
//! this module gives it wrong files and reads the errors. Only the meanings and the order of the rows come from the page.

#[path = "../../../tests/program/generated_page.rs"]
mod generated_page;
mod limits;

use std::fmt::Write;
use std::fs;

use quoit_client::ClientBuilder;
use toml::{Table, Value};

use super::{minimal, parse, with};
use crate::reload::RELOADED;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/settings.md");
/// A name that resembles no section, setting or value, so that an error lists all instead of suggesting one.
const UNKNOWN: &str = "qqq";
/// The values of a setting whose entries are sections, such as `[[cluster.members]]`.
const ENTRIES: &str = "entries, see below";
/// Defaults that depend on other settings, or that `quoit serve --check` does not print.
const DEFAULTS_IN_WORDS: &[(&str, &str)] = &[
    ("node.listen", "the node's address in `cluster.members`"),
    ("node.advertise", "as `listen`"),
    ("node.shard_port", "the port after that of `listen`; on loopback, any free ones"),
    ("node.data_directory", "required without `data_directories`"),
    ("node.data_directories", "none"),
    ("node.distance_ms", "`0`"),
    ("node.name", "required without `id`"),
    ("node.id", "none"),
    ("cluster.id", "the id in the authority's certificate, or that of the secret"),
    ("tls.authority", "required without `secret_file`"),
    ("tls.certificate", "required without `secret_file`"),
    ("tls.key", "required without `secret_file`"),
    ("cluster.members", "none"),
    ("cluster.contacts", "required without `members`"),
    ("access.default_role", "`\"none\"`; `\"admin\"` if only this host reaches the cluster"),
    (
        "access.secret_file",
        "`cluster.secret` beside the node's key, or derived from `tls.secret_file`",
    ),
    ("audit.file", "`audit.jsonl` in the data directory"),
    ("http.listen", "loopback, 100 above the node's port"),
    ("http.page", "`true` on loopback, or with `data`"),
    ("storage.poll_us", "`1000`; `0` with a quota of processor time"),
    (
        "limits.memory_mib",
        "three quarters of the cgroup's limit, or a quarter of a large host, or `0`",
    ),
    ("repair.busy_mib_per_second", "as `mib_per_second`"),
];

#[test]
fn the_manual_has_every_setting_of_a_node() {
    let mut page = fs::read_to_string(PAGE).unwrap();
    for section in sections() {
        let heading = match section.contains('.') {
            true => format!("[[{section}]]"),
            false => format!("[{section}]"),
        };
        let rows = rows_below(&page, &heading);
        let generated = generated_rows(&section, &page[rows.clone()]);
        page.replace_range(rows, &generated);
    }
    generated_page::assert_is_current(PAGE, &page);
    let unexplained = page.lines().find(|line| line.contains("` |  |"));
    assert_eq!(unexplained, None, "write the meaning into {PAGE}");
}

#[test]
fn the_manual_has_every_setting_of_a_client() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("client.toml"), format!("{UNKNOWN} = 0")).unwrap();
    let error = ClientBuilder::from_directory(directory.path()).unwrap_err().to_string();
    let (_, known) = error.split_once("expected one of ").expect("the error lists the settings");
    let page = fs::read_to_string(PAGE).unwrap();
    let listed = meanings(&page[rows_below(&page, "client.toml")]);
    let listed: Vec<_> = listed.iter().map(|(key, _)| format!("`{key}`")).collect();
    assert_eq!(listed.join(", "), known.trim_end(), "{PAGE} is outdated");
}

/// The place of the rows of the first table below a heading.
fn rows_below(page: &str, heading: &str) -> std::ops::Range<usize> {
    let end_of = |text: &str, from: usize| {
        let found = page[from..].find(text);
        from + found.unwrap_or_else(|| panic!("{PAGE} needs a table for {heading}")) + text.len()
    };
    let start = end_of("---|\n", end_of(&format!("## `{heading}`\n"), 0));
    start..end_of("\n\n", start - 1) - 1
}

/// The key and the meaning in each row.
fn meanings(rows: &str) -> Vec<(&str, &str)> {
    let cells = rows.lines().map(|row| row.split('|').map(str::trim).collect::<Vec<_>>());
    cells.map(|cells| (cells[1].trim_matches('`'), cells[2])).collect()
}

fn generated_rows(section: &str, written: &str) -> String {
    let meanings = meanings(written);
    let position = |key: &str| meanings.iter().position(|row| row.0 == key);
    let mut keys = keys(section);
    keys.sort_by_key(|key| position(key).unwrap_or(usize::MAX));
    let mut rows = String::new();
    for key in &keys {
        let name = format!("{section}.{key}");
        let is_reloaded = RELOADED.iter().any(|it| *it == name || *it == section);
        let cells: [&str; 5] = [
            position(key).map_or("", |at| meanings[at].1),
            &default(section, key),
            &values(section, key),
            if is_reloaded { "yes" } else { "no" },
            &variable(&name),
        ];
        let _ = writeln!(rows, "| `{key}` | {} |", cells.join(" | "));
    }
    rows
}

/// All sections, and the lists of entries in them.
fn sections() -> Vec<String> {
    let listed = error_after("the sections are ", UNKNOWN, UNKNOWN, None).expect("a list");
    let mut sections = Vec::new();
    for section in listed.split(", ").map(|name| name.trim_matches(['[', ']'])) {
        sections.push(section.to_owned());
        let lists = keys(section).into_iter().filter(|key| values(section, key) == ENTRIES);
        sections.extend(lists.map(|key| format!("{section}.{key}")));
    }
    sections
}

fn keys(section: &str) -> Vec<String> {
    let hint = error_after(&format!("{UNKNOWN}; "), section, UNKNOWN, Some(true.into()));
    let hint = hint.expect("an unknown setting is refused");
    let (_, listed) = hint.split_once(" has ").expect("the error lists the settings");
    listed.split(", ").map(str::to_owned).collect()
}

fn default(section: &str, key: &str) -> String {
    let name = format!("{section}.{key}");
    if let Some((_, words)) = DEFAULTS_IN_WORDS.iter().find(|it| it.0 == name) {
        return (*words).to_owned();
    }
    if error_after(&format!("{name}: is missing"), section, key, None).is_some() {
        return "required".to_owned();
    }
    // Some settings are printed only for an initial member, and others only for a node that joins.
    let mut joining = initial_member();
    let cluster = section_of(&mut joining, "cluster");
    cluster.remove("members");
    cluster.insert("contacts".to_owned(), vec!["127.0.0.1:7101"].into());
    let printed = [initial_member(), joining].iter().find_map(|file| {
        let mut all: Table = parse(&file.to_string()).unwrap().to_toml().parse().unwrap();
        section_of(&mut all, section).remove(key)
    });
    printed.map_or("none".to_owned(), |value| format!("`{value}`"))
}

fn values(section: &str, key: &str) -> String {
    // No setting takes a fraction.
    let wanted = error_after(&format!("{section}.{key}: write "), section, key, Some(0.5.into()));
    let wanted = wanted.unwrap_or_else(|| panic!("{section}.{key} does not say what it takes"));
    let wanted = wanted.split(", ").next().unwrap();
    if let Some((_, range)) = wanted.split_once(" from ") {
        return range.to_owned();
    }
    match wanted {
        "a text in quotes" => error_after("is none of ", section, key, Some(UNKNOWN.into()))
            .map_or("a text".to_owned(), |words| format!("`{}`", words.replace(", ", "`, `"))),
        "true or false" => "`true`, `false`".to_owned(),
        _ if wanted.starts_with("[[") => ENTRIES.to_owned(),
        _ => wanted.to_owned(),
    }
}

fn variable(name: &str) -> String {
    let variable = format!("QUOIT_{}", name.replace('.', "_").to_uppercase());
    let problems = with(&[(&variable, UNKNOWN)]).err().unwrap_or_default();
    match problems.iter().any(|problem| problem.message.starts_with("unknown setting")) {
        true => "none".to_owned(),
        false => format!("`{variable}`"),
    }
}

/// Sets or removes one setting of a valid file. If an error then contains `words`, returns the rest of this error.
fn error_after(words: &str, section: &str, key: &str, value: Option<Value>) -> Option<String> {
    let mut file = initial_member();
    let settings = section_of(&mut file, section);
    settings.remove(key);
    settings.extend(value.map(|value| (key.to_owned(), value)));
    let problems = parse(&file.to_string()).err()?;
    problems.iter().find_map(|problem| Some(problem.message.split_once(words)?.1.to_owned()))
}

/// A valid file in which the racks have their default too.
fn initial_member() -> Table {
    minimal().replace("rack =", "# rack =").parse().unwrap()
}

/// A section, or the first entry of a list such as `cluster.members`. Either is created if it is missing.
fn section_of<'a>(file: &'a mut Table, name: &str) -> &'a mut Table {
    let empty = Value::Table(Table::new());
    let value = match name.split_once('.') {
        None => file.entry(name).or_insert(empty),
        Some((section, list)) => {
            &mut section_of(file, section).entry(list).or_insert(Value::Array(vec![empty]))[0]
        }
    };
    value.as_table_mut().unwrap()
}
