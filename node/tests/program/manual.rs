//! The manual is true: its links lead somewhere, its examples run, and it stays short.

mod deploy;
mod examples;
mod links;
mod page;

use std::path::{Path, PathBuf};

use self::page::Page;

/// Maximum number of words in all pages for users together.
const WORDS_MAX: usize = 26_000;

/// The top of the repository.
fn top() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this package is a folder of the top")
}

/// The pages in one folder below the top.
fn pages_in(folder: &str) -> Vec<Page> {
    let is_page = |path: &PathBuf| path.extension().is_some_and(|it| it == "md");
    entries(&top().join(folder)).into_iter().filter(is_page).map(Page::read).collect()
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let listed = folder.read_dir().expect("the folder is part of the repository");
    let mut paths = Vec::from_iter(listed.map(|entry| entry.expect("it can be listed").path()));
    paths.sort();
    paths
}

#[test]
fn the_manual_stays_short() {
    let words = |page: &Page| page.text.split_whitespace().count();
    let of = |path: &str| Page::read(top().join(path));
    for (what, count, count_max) in [
        ("lines of the README", of("README.md").text.lines().count(), 120),
        ("words of performance.md", words(&of("node/docs/performance.md")), 1_000),
        ("words of the overview", words(&of("node/docs/internals/README.md")), 3_000),
        ("words of the pages for users", pages_in("node/docs").iter().map(words).sum(), WORDS_MAX),
    ] {
        assert!(count <= count_max, "{count} {what}: move details to internals or the reference");
    }
}
