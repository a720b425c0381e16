//! Replacements in memory for the disk and the sorted tables, for the simulator and for tests. They keep the same
//! contract, and produce faults on demand.

pub mod contract;
pub mod disk;
pub mod engine;
mod sectors;
mod state;
