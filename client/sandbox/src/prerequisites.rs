//! Reports what a test leaves out on this host. `.ci/run` fails on such a report unless it expects it.

use std::env;
use std::io::{self, Write};
use std::path::PathBuf;

/// Prints `NOT TESTED HERE: <what>, because <prerequisite> is missing` as a line of its own.
pub fn not_tested(what: &str, prerequisite: &str) {
    // The test harness hides what `eprintln!` prints in a test that passes. It may also have begun a line.
    let line = format!("\nNOT TESTED HERE: {what}, because {prerequisite} is missing\n");
    io::stderr().write_all(line.as_bytes()).expect("standard error is open");
}

/// Whether all these programs are installed. If one is missing, reports that `what` is [`not_tested`].
#[must_use]
pub fn has_programs(what: &str, programs: &[&str]) -> bool {
    let missing = programs.iter().find(|name| find_program(name).is_none());
    missing.inspect(|name| not_tested(what, name)).is_none()
}

/// The path of a program in `PATH`.
pub fn find_program(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|it| it.join(name)).find(|it| it.is_file())
}
