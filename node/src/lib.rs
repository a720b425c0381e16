//! The drivers of a Quoit node: they execute the decisions of the core ([`quoit_core`]) with tokio, quinn and the
//! disk. This package also contains the configuration, certificates, identity, HTTP, `quoit up` and the program
//! `quoit`.
//!
//! `node/docs/design.md` shows the path of one write through the code, and `node/docs/performance.md` has
//! measurements.

mod addresses;
pub mod audit;
pub mod authority;
pub mod bearer;
pub mod ca;
mod callers;
pub mod clock;
pub mod command_groups;
pub mod config;
pub mod credentials;
pub mod decoding;
mod disk_space;
mod event_loop;
mod file_rules;
pub mod http;
pub mod identity;
pub mod log;
pub mod manual;
pub mod memory;
pub mod metrics;
pub mod recorded_rules;
pub mod reload;
mod relocation;
pub mod restore;
pub mod serve;
pub mod service_manager;
mod snapshots;
pub mod stop;
pub mod storage_worker;
pub mod telemetry;
pub mod transport;
pub mod up;
