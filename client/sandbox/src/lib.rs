//! Real clusters for tests, on loopback and in temporary directories.
//!
//! - [`Launcher`] runs `quoit up` for one test, or shares a cluster between tests. [`Up`] is the running cluster.
//! - [`until`] and [`until_async`] wait for a condition, so that no test needs a sleep or a deadline of its own.
//! - [`not_tested`] and [`has_programs`] report a missing prerequisite.
//! - [`with_cluster`] and its relatives run the examples in the documentation of the client library. Cargo builds no
//!   program for these, so their node is a thread.
//!
//! Functions panic instead of returning errors, which fails the test. Only tests may depend on this package.

mod examples;
mod launcher;
mod ports;
mod prerequisites;
mod process;
mod up;
mod waiting;

pub use examples::{
    Cluster, ExampleResult, with_blocking, with_client, with_cluster, with_large_values,
    with_registers, with_table,
};
pub use launcher::Launcher;
pub use ports::Ports;
pub use prerequisites::{find_program, has_programs, not_tested};
pub use process::{Process, Signal, describe, fails, signal, succeeds};
pub use quoit_jepsen::s3_server as s3;
pub use up::{Up, http_get};
pub use waiting::{Attempt, LIMIT, until, until_async, wanted};
