//! The background jobs of a node: work that has no caller, and needs only the client library.
//!
//! Each job is one file in `jobs`. It says which pieces of work a cluster record asks for, and does one step at a time. The
//! [`Supervisor`] alone chooses the node, starts, pauses and stops, counts failures and reports. The simulator runs all of this.
//!
//! Nodes may disagree for a while about who works. Two at once only waste work, and a pause without any only delays it.

mod job;
mod jobs;
mod report;
mod supervisor;

pub use job::Host;
pub use jobs::lifecycle::LifecyclePass;
pub use jobs::{names, wanted};
pub use supervisor::Supervisor;

/// Operators name targets in `[log] level`, where `quoit_node` stands for the whole node.
const LOG_TARGET: &str = "quoit_node::workers";
