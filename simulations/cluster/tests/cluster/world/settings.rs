//! Configurations of the nodes, and conflict policies, that many tests use.

use quoit_core::CoreConfig;
use quoit_ring::ConflictPolicy;

/// The policies whose reads and writes have levels: all except `register`.
pub const POLICIES: [ConflictPolicy; 2] = [ConflictPolicy::Latest, ConflictPolicy::Siblings];

pub fn repair_often(config: &mut CoreConfig) {
    config.repair_interval_ms = 2_000;
}

pub fn repair_seldom(config: &mut CoreConfig) {
    config.repair_interval_ms = 20_000;
}

pub fn keep_hints(config: &mut CoreConfig) {
    config.hint_bytes_max = 1 << 20;
}
