//! Checks the links of all pages, and each mention of a page in messages, comments, units, alerts and scripts.

use std::fs;
use std::path::{Path, PathBuf};

use super::{Page, entries, pages_in, top};

/// The folders at the top that have files of the repository.
const FOLDERS: [&str; 8] =
    [".ci", "client", "gossip", "jepsen", "node", "ring", "simulations", "storage"];
/// Folders with what builds, installers and fuzzers have made.
const SKIPPED: [&str; 4] = ["target", "node_modules", ".venv", "corpus"];
/// Where the Debian package puts the manual.
const INSTALLED: &str = "/usr/share/doc/quoit/";
/// Pages of other projects.
const FOREIGN: [&str; 1] = ["proto.md"];

#[test]
fn all_links_and_all_mentions_of_pages_lead_somewhere() {
    let mut files = vec![top().join("README.md")];
    FOLDERS.iter().for_each(|folder| collect(&top().join(folder), &mut files));
    let mut faults = Vec::new();
    for path in files.into_iter().filter(|path| !path.ends_with(file!())) {
        let Ok(text) = fs::read_to_string(&path) else { continue };
        let file = Page { path, text };
        let is_page = file.path.extension().is_some_and(|it| it == "md");
        let broken = if is_page { broken_links(&file) } else { broken_mentions(&file) };
        let name = file.path.strip_prefix(top()).expect("it is below the top").display();
        faults.extend(broken.into_iter().map(|target| format!("{name}: {target}")));
    }
    assert!(faults.is_empty(), "these lead nowhere:\n{}", faults.join("\n"));
}

#[test]
fn an_index_leads_to_each_page() {
    for (index, folder) in [("", ""), ("", "reference/"), ("internals/", "internals/")] {
        let links = Page::read(top().join(format!("node/docs/{index}README.md"))).links();
        for page in pages_in(&format!("node/docs/{folder}")) {
            let name = page.path.file_name().expect("it is a file").to_string_lossy();
            let target = format!("{}{name}", &folder[index.len()..]);
            assert!(name == "README.md" || links.contains(&target), "no link to {folder}{name}");
        }
    }
}

#[test]
fn wrong_files_and_anchors_are_noticed() {
    let file = |name: &str, text: &str| Page { path: top().join(name), text: text.to_owned() };
    let links = "[a](LICENSE) [b](gone.md) [c](README.md#quoit) [d](README.md#gone) `ring/src/{lib,gone}.rs`";
    assert_eq!(
        broken_links(&file("README.md", links)),
        ["gone.md", "README.md#gone", "ring/src/gone.rs"]
    );
    let mentions = "see backup.md, `internals/ring.md`, node/docs/gone.md or backup.md#gone.";
    assert_eq!(
        broken_mentions(&file("node/a.rs", mentions)),
        ["node/docs/gone.md", "backup.md#gone"]
    );
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    for path in entries(folder) {
        if !path.is_dir() {
            files.push(path);
        } else if !SKIPPED.iter().any(|name| path.ends_with(name)) {
            collect(&path, files);
        }
    }
}

/// The links of a page that lead nowhere, and the paths of source files between backquotes that do not exist.
fn broken_links(page: &Page) -> Vec<String> {
    let mut broken = page.links();
    broken.retain(|link| match link.strip_prefix('#') {
        Some(anchor) => !page.anchors().contains(anchor),
        None => !link.contains("://") && !leads_somewhere(folder_of(page), link),
    });
    let is_source = |span: &String| {
        let begins = span.split_once('/').is_some_and(|(first, _)| FOLDERS.contains(&first));
        // Capitals stand for a name that the reader chooses.
        begins
            && !span
                .contains(|it: char| it.is_whitespace() || it.is_uppercase() || "*:".contains(it))
    };
    let sources = page.code_spans().into_iter().filter(is_source).flat_map(|span| expand(&span));
    broken.extend(sources.filter(|source| !top().join(source).exists()));
    broken
}

/// The paths that `a/{b,c}.rs` stands for.
fn expand(path: &str) -> Vec<String> {
    let Some((before, rest)) = path.split_once('{') else { return vec![path.to_owned()] };
    let (choices, after) = rest.split_once('}').unwrap_or((rest, ""));
    choices.split(',').flat_map(|choice| expand(&format!("{before}{choice}{after}"))).collect()
}

/// The names of pages in any other file that lead nowhere: from the manual, from the top, or from the file itself.
fn broken_mentions(file: &Page) -> Vec<String> {
    let words = file.text.split(|it: char| !it.is_alphanumeric() && !"./#-_".contains(it));
    let is_page = |word: &&str| {
        let path = word.split('#').next().unwrap_or_default();
        path.strip_suffix(".md").is_some_and(|stem| stem.ends_with(char::is_alphanumeric))
    };
    let is_found = |word: &str| {
        let target =
            word.split_once(INSTALLED).map_or(word, |(_, rest)| rest).trim_start_matches('/');
        let folders = [&top().join("node/docs"), &top().join("node"), top(), folder_of(file)];
        FOREIGN.contains(&target) || folders.iter().any(|folder| leads_somewhere(folder, target))
    };
    let mentions = words.map(|word| word.trim_end_matches('.')).filter(is_page);
    mentions.filter(|word| !is_found(word)).map(str::to_owned).collect()
}

fn folder_of(file: &Page) -> &Path {
    file.path.parent().expect("a file is in a folder")
}

fn leads_somewhere(folder: &Path, target: &str) -> bool {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = folder.join(path);
    path.exists() && (anchor.is_empty() || Page::read(path).anchors().contains(anchor))
}
