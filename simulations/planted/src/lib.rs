//! Planted bugs, with which the simulator, the consistency suite and scenario tests prove that they find bugs.
//!
//! Each bug is a file in `bugs/`, with its edits of the sources and with what must find it ([`Bug`]). The product
//! contains none of this code. [`FaultyCopy`] copies the workspace into `target/planted`, applies the edits of all bugs,
//! and builds the copy once. Each edit has a switch, and the environment variable [`SWITCH`] turns on one bug for a
//! process. The program `quoit-planted` then checks that each bug is found ([`search`]).
//!
//! `node/docs/internals/testing.md` says how to add a bug.

mod bug;
mod catalog;
mod copy;
mod edit;
mod scenario;
pub mod search;

pub use bug::{Bug, Finders, Runs, SuiteTest};
pub use catalog::{Catalog, CatalogError};
pub use copy::{BuildError, FaultyCopy, Program, switch_to_copy};
pub use scenario::Scenario;

/// The environment variable that names the active bug in a program of the copy.
pub const SWITCH: &str = "PLANTED_BUG";
