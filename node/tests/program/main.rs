//! Runs the `quoit` program as its users do, with real clusters from `quoit_sandbox`.
//!
//! All tests with real nodes are in this one program, so that it is linked once and their waits overlap.
//!
//! Everything stays on loopback and in a temporary directory. Tests end only processes that they started, by process
//! id.

mod advice;
mod answers;
mod backup;
mod bench;
mod buckets;
mod catching_up;
mod clones;
mod codes;
mod commands;
mod copies;
mod corpus;
mod damage;
mod dashboards;
mod datacenters;
mod directories;
mod disks;
mod generated_page;
mod growth;
mod http;
mod items;
mod jobs;
mod kinds;
mod library;
mod manual;
mod members;
mod mirror;
mod modes;
mod named;
mod objects;
mod point_in_time;
mod registers;
mod reload;
mod renaming;
mod replicas;
mod schemas;
mod security;
mod shards;
mod stops;
mod systemd;
mod tracking;
mod transactions;
mod up;
mod volumes;
mod watch;

use std::sync::Arc;

use quoit_sandbox::{Launcher, Up};

const PROGRAM: &str = env!("CARGO_BIN_EXE_quoit");

/// A cluster for one test, which is not started yet.
fn cluster() -> Launcher {
    Launcher::new(PROGRAM)
}

/// The running cluster for tests that only need tables. No two tests may use the same table name.
fn shared_cluster() -> Arc<Up> {
    Launcher::shared(PROGRAM)
}

/// Checks that an output warns of a build that is not optimised, and of no other build.
#[track_caller]
fn assert_names_the_build(output: &str) {
    let warns = output.contains("not optimised") && output.contains("--release");
    assert_eq!(warns, cfg!(not_optimised), "{output}");
}
