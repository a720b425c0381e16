//! The targets of this package's log lines.
//!
//! Operators name targets in `[log] level`, where `quoit_node` stands for the whole node. The default target is the path
//! of the module, which such a filter would miss. So each log line names one of these targets, and they never change.

pub(crate) const CLUSTER: &str = "quoit_node::http::gateway";
pub(crate) const SERVER: &str = "quoit_node::http::server";
