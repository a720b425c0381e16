//! Invariant 19: the same seed gives the same trace, also in another process.

use std::process::Command;

/// The trace hashes of the first seeds, from a process of their own.
fn hashes(runs: &str, seeds: u64) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_quoit-simulations"))
        .args(["run", "--hashes", "--seeds", &seeds.to_string()])
        .args(runs.split(' '))
        .output()
        .expect("the simulator runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("it prints text")
}

/// Plays the same seeds in two processes and compares the traces.
#[track_caller]
fn check(runs: &str, seeds: u64) {
    let (one, two) = (hashes(runs, seeds), hashes(runs, seeds));
    let count = usize::try_from(seeds).expect("a small number");
    assert_eq!(one.lines().count(), count);
    assert_eq!(one, two, "{runs}");
    let distinct: std::collections::BTreeSet<&str> =
        one.lines().filter_map(|line| line.split(' ').nth(1)).collect();
    assert_eq!(distinct.len(), count, "each seed has its own trace");
}

#[test]
fn one_seed_gives_one_trace_in_two_processes() {
    check("--profile small", 20);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn each_of_many_seeds_gives_one_trace_in_two_processes() {
    check("--profile small", 200);
    check("--profile wide", 10);
    for kind in quoit_simulations::plan::Kind::ALL {
        check(&format!("--kind {kind:?}"), 1);
    }
}
