//! The status of all members, and the problems that follow from it.
//!
//! If a member does not answer, the view says how the other members see it. That distinguishes a node that is down from
//! a network failure that affects only this host.

mod backups;
mod cluster_view;
mod datacenters;
mod file_rules;
mod jobs;
mod placement;
mod problems;
mod shards;
mod slowness;
mod tracking;
mod waits;

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::feed::{lag_entry, sweep_entry};
use quoit_protocol::status::NodeStatus;
use serde_json::{Value, json};

use crate::json::nodes_json;

pub use backups::BackupState;
pub use cluster_view::{ClusterView, STATUS_PATIENCE};
pub(crate) use placement::{rack_json, rack_text};
pub use problems::tables_text;
pub use tracking::TrackedTable;

impl ClusterView {
    /// Returns the document of `quoit status --json`.
    pub fn json(&self) -> Value {
        // These entries count nothing. `tracked_tables` has them, under the names of their tables.
        let tracked = self.record.tables.iter().filter(|table| table.tracking.is_some());
        let gauges: BTreeSet<String> =
            tracked.flat_map(|table| [lag_entry(table.id), sweep_entry(table.id)]).collect();
        let nodes = self.record.members.iter().map(|member| {
            let opinion = self.opinion(member.id);
            let status = self.answers.get(&member.id);
            json!({
                "node": member.id.to_string(),
                "name": self.changes.names.name_of(member.id),
                "host": self.changes.names.host_of(member.id),
                "address": member.address.to_string(),
                "datacenter": member.zone.datacenter,
                "rack": member.zone.rack,
                "vnodes_owned": self.record.owned_vnodes(member.id),
                "state": self.state(member.id),
                "up": status.is_some(),
                "silence": self.silent.get(&member.id),
                "seen_up_by": nodes_json(&opinion.up),
                "seen_down_by": nodes_json(&opinion.down),
                "epoch": status.map(|status| status.epoch.0),
                "boot_count": status.map(|status| status.boot_count),
                "incarnation": status.map(|status| status.incarnation),
                "replica_vnodes": status.map(|status| status.replica_vnodes),
                "recovering_vnodes": status.map(|status| status.recovering_vnodes),
                "shards": status.map(NodeStatus::shards),
                "uptime_ms": status.map(|status| status.uptime_ms),
                "version": status.map(|status| &status.version),
                "disk_bytes": status.map(|status| status.storage.disk_bytes),
                "disk_free_bytes": status.and_then(NodeStatus::disk_free_bytes),
                "memory_bytes": status.map(|status| status.storage.memory_bytes),
                "log_sequence": status.map(|status| status.storage.log_sequence),
                "unreadable": status.map(|status| status.storage.unreadable),
                "clock_offsets_ms": status.map(|status| status.members.iter()
                    .map(|member| (member.node.to_string(), member.clock_offset_ms))
                    .collect::<BTreeMap<_, _>>()),
                "counters": status.map(|status| status.counters.iter()
                    .filter(|(name, _)| !gauges.contains(name))
                    .cloned()
                    .collect::<BTreeMap<_, _>>()),
            })
        });
        let problems = self.problems();
        json!({
            "cluster": self.record.cluster.to_string(),
            "epoch": self.record.epoch.0,
            "problems": problems.iter().map(|problem| problem.what.as_str()).collect::<Vec<_>>(),
            "remedies": problems.iter().map(|problem| problem.remedy.as_deref()).collect::<Vec<_>>(),
            "nodes": nodes.collect::<Vec<_>>(),
            "changes": self.changes_json(),
            "racks": self.racks_json(),
            "backups": self.backups().as_ref().map(BackupState::json),
            "tracked_tables": self.tracked_tables_json(),
        })
    }
}
