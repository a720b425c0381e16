//! The program `quoit`: it reads the configuration, and puts a node together from its packages ([`serve`]). This package
//! also has the commands that work on the files of nodes: `quoit up`, `dev`, `ca`, `backup`, `restore`, `reload` and `ready`.
//!
//! `node/docs/internals/code.md` shows the path of one write through the code, and `node/docs/performance.md` has
//! measurements.

pub mod backup;
pub mod ca;
pub mod command_groups;
pub mod config;
pub mod credentials;
pub mod decoding;
pub mod descriptors;
pub mod dev;
mod disks;
mod endpoints;
pub mod identity;
pub mod log;
pub mod manual;
pub mod memory;
pub mod ready;
pub mod reload;
mod relocation;
pub mod restart;
pub mod restore;
pub mod serve;
mod shard_folders;
pub mod stop;
pub mod up;
mod workers;
