//! The targets of this package's log lines.
//!
//! Operators name targets in `[log] level`, where `quoit_node` stands for the whole node. The default target is the path
//! of the module, which such a filter would miss. So each log line names one of these targets, and they never change.

pub(crate) const ADDRESSES: &str = "quoit_node::addresses";
pub(crate) const AUDIT: &str = "quoit_node::audit";
pub(crate) const CALLERS: &str = "quoit_node::callers";
pub(crate) const EVENT_LOOP: &str = "quoit_node::event_loop";
pub(crate) const EVENT_LOOP_EFFECTS: &str = "quoit_node::event_loop::effects";
pub(crate) const EVENT_LOOP_OBSERVATION: &str = "quoit_node::event_loop::observation";
pub(crate) const SERVICE_MANAGER: &str = "quoit_node::service_manager";
pub(crate) const SNAPSHOTS: &str = "quoit_node::snapshots";
pub(crate) const STORAGE_WORKER: &str = "quoit_node::storage_worker";
pub(crate) const STORAGE_WORKER_MAINTENANCE: &str = "quoit_node::storage_worker::maintenance";
pub(crate) const STORAGE_WORKER_RECLAIM: &str = "quoit_node::storage_worker::reclaim";
pub(crate) const STORAGE_WORKER_THROTTLE: &str = "quoit_node::storage_worker::throttle";
pub(crate) const STORAGE_WORKER_WRITER: &str = "quoit_node::storage_worker::writer";
pub(crate) const TELEMETRY_EXPORT: &str = "quoit_node::telemetry::export";
pub(crate) const TRANSPORT: &str = "quoit_node::transport";
pub(crate) const TRANSPORT_ACCEPTING: &str = "quoit_node::transport::accepting";
pub(crate) const TRANSPORT_CONNECTION: &str = "quoit_node::transport::connection";
pub(crate) const TRANSPORT_DIALLING: &str = "quoit_node::transport::dialling";
pub(crate) const TRANSPORT_REVALIDATION: &str = "quoit_node::transport::revalidation";
