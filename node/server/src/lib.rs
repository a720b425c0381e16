//! The drivers of a Quoit node: they execute the decisions of the core ([`quoit_core`]) with tokio, quinn and the disk,
//! and report what happens in metrics, spans and the audit log.
//!
//! Begin with [`event_loop`], which connects the core to [`transport`] and [`storage_worker`]. `node/docs/internals/code.md` shows
//! the path of one write through the code. A node with several [`shards`] has these three parts for each.
//!
//! **Absent by design:** the configuration file, the client library and the endpoints. The program passes settings in, and
//! connects the gateway through [`event_loop::RecordFollower`].

mod addresses;
pub mod audit;
mod callers;
pub mod clock;
pub mod directories;
mod disk_space;
pub mod event_loop;
pub mod file_rules;
pub mod health;
mod log_target;
mod memory;
pub mod metrics;
pub mod recorded_rules;
pub mod relocation;
pub mod service_manager;
pub mod shards;
pub mod snapshots;
pub mod storage_worker;
pub mod telemetry;
pub mod transport;
