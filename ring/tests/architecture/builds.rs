//! `cargo run` and `cargo test --workspace` share one build (see `node/features`), and `.ci/deep` has the tests that it leaves out.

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

#[test]
fn slow_tests_are_only_in_programs_whose_slow_tests_ci_runs() {
    const RUN_BY_CI: [&str; 9] = [
        "client/tests/cluster",
        "gossip/tests/cluster",
        "node/tests/program",
        "ring/src",
        "simulations/cluster/tests/cluster",
        "simulations/tests/experiments.rs",
        "simulations/tests/runs",
        "storage/files/src",
        "storage/src",
    ];
    let top = crate::top();
    for folder in ["ring", "gossip", "storage", "client", "node", "jepsen", "simulations"] {
        for path in crate::rust_files(&top.join(folder)) {
            let has_any = crate::read(&path).lines().any(|it| it.trim().starts_with("#[ignore"));
            assert!(
                !has_any || RUN_BY_CI.iter().any(|it| path.starts_with(top.join(it))),
                "{}: add its program to the step `scenarios` in .ci/deep, and to this test",
                path.display(),
            );
        }
    }
}

#[test]
fn packages_that_use_debug_assertions_have_them() {
    let workspace = crate::manifest("");
    for (package, folder, _) in crate::ARROWS {
        let profile = workspace["profile"]["dev"]["package"].get(package);
        let has_them = profile.and_then(|it| it.get("debug-assertions")?.as_bool()) == Some(true);
        for path in crate::rust_files(&crate::top().join(folder).join("src")) {
            // A method of clap has this name too.
            let text = crate::read(&path).replace(".debug_assert()", "");
            assert!(
                has_them || !text.contains("debug_assert"),
                "{}: use assert!, or turn debug-assertions on for {package} in Cargo.toml",
                path.display(),
            );
        }
    }
}

/// Looking for examples takes seconds for each package, so those without any have `doctest = false`.
#[test]
fn packages_with_examples_in_their_documentation_test_them() {
    for (_, folder, _) in crate::ARROWS {
        let manifest = crate::manifest(folder);
        if manifest.get("lib").and_then(|it| it.get("doctest")?.as_bool()) != Some(false) {
            continue;
        }
        for path in crate::rust_files(&crate::top().join(folder).join("src")) {
            let text = crate::read(&path);
            let fences = text.lines().filter_map(|line| {
                let line = line.trim();
                line.strip_prefix("///").or(line.strip_prefix("//!"))?.trim().strip_prefix("```")
            });
            let mut languages = fences.step_by(2);
            assert!(
                languages.all(|it| ["console", "json", "text", "toml"].contains(&it))
                    && !text.contains("doc = include_str!"),
                "{}: remove `doctest = false` from its Cargo.toml",
                path.display(),
            );
        }
    }
}
