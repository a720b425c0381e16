//! Tells the program how it is built, for `quoit --version`.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(not_optimised)");
    let build = if std::env::var("OPT_LEVEL").is_ok_and(|level| level == "0") {
        println!("cargo::rustc-cfg=not_optimised");
        // It names no commit, because each new one would compile this package again, and all tests that use it.
        "not optimised: for full speed, use `cargo run --release`".to_owned()
    } else {
        commit().unwrap_or_else(|| "unknown commit".to_owned())
    };
    println!("cargo::rustc-env=BUILD={build}");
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
