//! Keeps the pages in `node/docs/reference` equal to what their tests generate. The unit tests of the library and of the
//! program include this file too.

use std::fs;

/// The command that rewrites all those pages. The name of each of their tests begins with `the_manual`.
const REWRITE: &str = "`UPDATE_DOCS=1 cargo test -p quoit-node the_manual`";

/// Requires that the file has this text. With `UPDATE_DOCS`, writes the text instead.
#[track_caller]
pub(crate) fn assert_is_current(path: &str, generated: &str) {
    let says_how = generated.lines().take(5).any(|line| line.contains(REWRITE));
    assert!(says_how, "the first lines of {path} must name {REWRITE}");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(path, generated).expect("the page is writable");
    }
    let written = fs::read_to_string(path).unwrap_or_default();
    let difference = written.lines().zip(generated.lines()).find(|(old, new)| old != new);
    assert!(written == generated, "{path} is outdated: run {REWRITE}\n{difference:#?}");
}
