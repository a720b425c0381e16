//! Passes the commit that is being built to the program, for `quoit --version`.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Each new commit would compile this package again, and all tests that use it.
    let is_for_users = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let commit = match is_for_users {
        true => commit().unwrap_or_else(|| "unknown commit".to_owned()),
        false => "debug build".to_owned(),
    };
    println!("cargo::rustc-env=BUILT_COMMIT={commit}");
}

/// `None` without git, and for sources that are not in a repository of their own.
fn commit() -> Option<String> {
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // Git appends to this log whenever HEAD names another commit.
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    if Path::new(&log).exists() {
        println!("cargo::rerun-if-changed={log}");
    }
    git(&["rev-parse", "--short", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
