//! Runs the `quoit` program as its users do, with real clusters (module `cluster`).
//!
//! Everything stays on loopback and in a temporary directory. Tests end only processes that they started, by process
//! id.

mod backup;
mod catching_up;
mod cluster;
mod commands;
mod copies;
mod datacenters;
mod disks;
mod items;
mod library;
mod members;
#[path = "../ports/mod.rs"]
mod ports;
mod registers;
mod up;
