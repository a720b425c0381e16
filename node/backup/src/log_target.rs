//! The target of this package's log lines. Operators name it in `[log] level`, where `quoit_node` stands for the whole node.

pub(crate) const BACKUPS: &str = "quoit_node::backups";
