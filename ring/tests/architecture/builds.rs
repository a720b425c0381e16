//! `cargo run` and `cargo test --workspace` share one build. `node/features` says how.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

/// For each package that Cargo compiles with this selection, the lists of features with which it does so.
fn features(selection: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(crate::top());
    cargo.args(["tree", "--locked", "--prefix=none", "--color=never", "--format={p}|{f}|"]);
    let output = cargo.args(selection).output().expect("Cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        if let [package, features, _] = line.split('|').collect::<Vec<_>>()[..] {
            found.entry(package.to_owned()).or_default().insert(features.to_owned());
        }
    }
    found
}

#[test]
fn the_tests_compile_no_dependency_of_the_program_again() {
    let for_program = features(&["--edges=no-dev"]);
    let for_tests = features(&["--workspace"]);
    assert!(for_program.len() > 100, "the packages were found: {for_program:?}");
    for (package, lists) in &for_program {
        let all = lists | &for_tests[package];
        assert!(
            all.len() == 1,
            "{package} is compiled with each of {all:?}: name all these features in node/features/Cargo.toml",
        );
    }
}
