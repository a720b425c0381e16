//! The shards of the members, and their shares of the requests.
//!
//! The numbers come from the members' statuses, because only administrators get the part of the cluster record that has
//! the number of shards.

use std::collections::BTreeMap;

use quoit_protocol::status::{NodeStatus, shard_counter};
use quoit_ring::{NodeId, ShardCount};
use serde_json::{Value, json};

use super::ClusterView;
use crate::text::list_text;

impl ClusterView {
    /// The greatest number of shards that a member runs; `None` if no member has answered.
    pub fn shards(&self) -> Option<u64> {
        self.answers.values().map(NodeStatus::shards).max()
    }

    /// Says how many shards the members run, and names the members that have fewer. `None` if no member has several.
    pub fn shards_text(&self) -> Option<String> {
        let most = self.shards().filter(|most| *most > 1)?;
        let mut fewer = BTreeMap::<u64, Vec<NodeId>>::new();
        for (node, status) in self.answers.iter().filter(|(_, status)| status.shards() < most) {
            fewer.entry(status.shards()).or_default().push(*node);
        }
        let fewer =
            fewer.iter().rev().map(|(count, nodes)| format!("{count} on {}", list_text(nodes)));
        Some(match fewer.collect::<Vec<_>>().join("; ") {
            fewer if fewer.is_empty() => format!("{most} on each member"),
            fewer => format!("{most}, but only {fewer}"),
        })
    }

    /// For each shard, the number of requests that the members have answered since their start. Members with fewer
    /// shards than others are left out, because their shards are other parts of the ring. Empty with one shard.
    pub fn shard_requests(&self) -> Vec<u64> {
        let most = self.shards();
        let statuses = self.answers.values().filter(|status| Some(status.shards()) == most);
        let add = |sums: Vec<u64>, more: Vec<u64>| {
            sums.into_iter().zip(more).map(|(sum, more)| sum.saturating_add(more)).collect()
        };
        statuses.map(requests_of).reduce(add).unwrap_or_default()
    }

    /// Returns the document of `quoit shards --json`.
    pub fn shards_json(&self) -> Value {
        let nodes = self.record.members.iter().map(|member| {
            let status = self.answers.get(&member.id);
            json!({
                "node": member.id.to_string(),
                "state": self.state(member.id),
                "shards": status.map(NodeStatus::shards),
                "requests": status.map(requests_of),
            })
        });
        json!({
            "shards": self.shards(),
            "requests": self.shard_requests(),
            "nodes": nodes.collect::<Vec<_>>(),
        })
    }
}

/// The number of requests that each shard of a node has answered. A node with one shard has no such counters.
fn requests_of(status: &NodeStatus) -> Vec<u64> {
    let indexes = (0..ShardCount::MAX.get()).map(shard_counter);
    indexes.map_while(|name| status.counter(&name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::{sharded_status, status, view};

    #[test]
    fn members_with_fewer_shards_are_named() {
        let text = |answers| view(answers, &[]).shards_text();
        let four = |id| sharded_status(id, &[0; 4]);
        assert_eq!(text(vec![status(1, &[])]), None);
        assert_eq!(text(vec![four(1), four(2)]).unwrap(), "4 on each member");
        let mixed = vec![status(1, &[]), four(2), sharded_status(3, &[0; 2])];
        assert_eq!(text(mixed).unwrap(), "4, but only 2 on n3; 1 on n1");
    }

    #[test]
    fn a_member_that_is_seen_as_down_gets_advice_about_the_ports_of_its_shards() {
        let cut_off = NodeStatus { members: status(1, &[2]).members, ..sharded_status(1, &[0; 2]) };
        let problems = view(vec![cut_off, sharded_status(2, &[0; 2])], &[]).problems();
        let mut remedies = problems.iter().filter_map(|it| it.remedy.as_deref());
        assert!(remedies.any(|it| it.ends_with("the port of each further shard")), "{problems:?}");
    }

    #[test]
    fn the_requests_of_members_with_equal_shards_are_added() {
        let answers = vec![sharded_status(1, &[1, 2]), sharded_status(2, &[10, 20])];
        assert_eq!(
            view(answers, &[3]).shards_json(),
            json!({ "shards": 2, "requests": [11, 22], "nodes": [
                { "node": "n1", "state": "serving", "shards": 2, "requests": [1, 2] },
                { "node": "n2", "state": "serving", "shards": 2, "requests": [10, 20] },
                { "node": "n3", "state": "no answer", "shards": null, "requests": null },
            ] })
        );
        let mixed = vec![sharded_status(1, &[9, 9]), sharded_status(2, &[1, 2, 3, 4])];
        assert_eq!(view(mixed, &[]).shard_requests(), [1, 2, 3, 4]);
    }
}
