//! What operators see of a node.

pub(crate) mod counters;
pub(crate) mod hot_keys;
pub(crate) mod large_sets;
pub(crate) mod load;
pub(crate) mod slow_keys;
pub(crate) mod trace;
