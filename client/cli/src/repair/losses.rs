//! Works out which data an operator gives up with `quoit repair accept-loss` or `quoit disks replace`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use quoit_admin::{STATUS_PATIENCE, count_of, list_text, shortages, tables_text};
use quoit_client::Client;
use quoit_protocol::AskRepair;
use quoit_protocol::disks::{DataDirectory, DisksAction};
use quoit_ring::{ClusterRecord, NodeId, Placement, Table, VnodeIndex};
use tokio::time::timeout;

/// The replicas that do not count, as the members report them.
pub(crate) struct Losses {
    record: Arc<ClusterRecord>,
    /// For each living member that has answered: the virtual nodes that it distrusts, each with the id of a placement.
    distrusted: BTreeMap<NodeId, BTreeSet<(VnodeIndex, u8)>>,
    /// The number of damaged keys that each of these members has not rebuilt.
    damaged_keys: BTreeMap<NodeId, u64>,
}

impl Losses {
    pub(crate) async fn ask(client: &Client) -> Self {
        let record = client.record();
        let ask = |node| async move {
            let status = timeout(STATUS_PATIENCE, client.repair(node, AskRepair::default()))
                .await
                .ok()?
                .ok()?;
            // A stopped shard has no data, whatever it trusts. Members of earlier releases have no such shards, and refuse.
            let disks = timeout(STATUS_PATIENCE, client.disks(node, DisksAction::List)).await;
            let directories = disks.into_iter().flatten().flat_map(|it| it.directories);
            let failed = Vec::from_iter(directories.filter(|it| it.problem.is_some()));
            let record = client.record();
            let is_stopped = |vnode| failed.iter().any(|it| has_vnode(&record, it, vnode));
            let lost = status
                .repair?
                .vnodes
                .into_iter()
                .filter(|it| !it.is_trusted || is_stopped(it.vnode));
            Some((node, lost.map(|it| (it.vnode, it.replication)).collect(), status.scrub.waiting))
        };
        let living = record.members.iter().map(|it| it.id).filter(|it| !record.is_dead(*it));
        let answers = join_all(living.map(ask)).await;
        let mut losses =
            Self { record, distrusted: BTreeMap::new(), damaged_keys: BTreeMap::new() };
        for (node, distrusted, damaged_keys) in answers.into_iter().flatten() {
            losses.distrusted.insert(node, distrusted);
            losses.damaged_keys.insert(node, damaged_keys);
        }
        losses
    }

    /// What is given up if a node accepts its loss in one virtual node, or in all.
    pub(super) fn of_acceptance(&self, node: NodeId, only: Option<VnodeIndex>) -> String {
        let record = &self.record;
        if !self.distrusted.contains_key(&node) {
            return format!(
                "{node} has not said what it has lost, so writes to any table may be lost for good"
            );
        }
        let driven = record.closings().filter(|it| it.driver == node).map(|it| it.vnode);
        let moving: BTreeSet<_> = record.moves_to(node).map(|it| it.vnode).chain(driven).collect();
        let is_wanted = |vnode| only.is_none_or(|only| only == vnode);
        let is_lost = |vnode, placement| is_wanted(vnode) && !self.counts(node, vnode, placement);
        let lost_vnodes = |table: &Table| {
            Vec::from_iter(record.vnodes.all().filter(|it| is_lost(*it, table.placement())))
        };
        let tables =
            Vec::from_iter(record.visible_tables().filter(|it| !lost_vnodes(it).is_empty()));
        let mut parts = Vec::new();
        if !tables.is_empty() {
            let vnodes = BTreeSet::from_iter(tables.iter().flat_map(|it| lost_vnodes(it)));
            parts.push(format!(
                "{node} ends the refill of {} in {}, and counts there with the data that it has, so reads may miss writes",
                names(tables.iter().copied()),
                count_of(vnodes.len() as u64, "virtual node")
            ));
        }
        if tables.iter().any(|it| it.is_tracked()) {
            let tracked = names(tables.iter().copied().filter(|it| it.is_tracked()));
            parts.push(format!("the feeds of {tracked} end, and their indexes are built anew"));
        }
        if moving.iter().any(|it| is_wanted(*it)) {
            parts.push(format!(
                "the moves to {node} go on without damaged keys and the data of removed members"
            ));
        }
        let damaged = self.damaged_keys.get(&node).filter(|count| **count > 0).map(|count| {
            format!(
                "{node} has {}, and deletes those that no other replica has: the feeds of their tables end, and the indexes are built anew",
                count_of(*count, "damaged key")
            )
        });
        if parts.is_empty() {
            return damaged.unwrap_or_else(|| {
                format!("{node} waits for no lost data of a table there, so nothing is given up")
            });
        }
        let is_concerned = |vnode, placement| {
            is_lost(vnode, placement) || (is_wanted(vnode) && moving.contains(&vnode))
        };
        parts.push(self.risk(node, is_concerned));
        parts.extend(damaged);
        parts.join("; ")
    }

    /// What is given up with a data directory of a node.
    pub(crate) fn of_directory(&self, node: NodeId, directory: &DataDirectory) -> String {
        self.risk(node, |vnode, _| has_vnode(&self.record, directory, vnode))
    }

    /// Names the tables that may lose writes without these replicas of a node, and the members that could still have the writes.
    fn risk(&self, node: NodeId, is_given_up: impl Fn(VnodeIndex, Placement) -> bool) -> String {
        let found = shortages(&self.record, |replica, vnode, placement| {
            !is_given_up(vnode, placement)
                || (replica != node && self.counts(replica, vnode, placement))
        });
        if found.is_empty() {
            return "other members hold the writes that were acknowledged at the levels of their tables".to_owned();
        }
        let lacking = found.iter().flat_map(|it| it.lacking.keys().copied());
        let away = BTreeSet::from_iter(lacking.filter(|it| !self.distrusted.contains_key(it)));
        let tables = tables_text(found.into_iter().map(|it| it.table).collect());
        let text = format!("acknowledged writes to {tables} may be lost for good");
        if away.is_empty() {
            return text;
        }
        format!(
            "{text}; {} (down or removed) may still have them",
            list_text(&Vec::from_iter(away))
        )
    }

    fn counts(&self, node: NodeId, vnode: VnodeIndex, placement: Placement) -> bool {
        self.distrusted.get(&node).is_some_and(|it| !it.contains(&(vnode, placement.to_byte())))
    }
}

fn has_vnode(record: &ClusterRecord, directory: &DataDirectory, vnode: VnodeIndex) -> bool {
    let shard = record.shard_count().shard_of_vnode(vnode, record.vnodes);
    shard.is_some_and(|shard| directory.shards.iter().any(|it| *it as usize == shard.index()))
}

fn names<'a>(tables: impl Iterator<Item = &'a Table>) -> String {
    tables_text(tables.map(|table| table.name.clone()).collect())
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;

    use super::*;

    #[test]
    fn an_acceptance_names_the_tables_that_may_lose_writes_and_the_members_that_have_them() {
        let text = |intact: &[u64], only| {
            let lost = BTreeSet::from([(VnodeIndex(1), Placement::new(3).to_byte())]);
            let intact = intact.iter().map(|id| (NodeId(*id), BTreeSet::new()));
            let distrusted = intact.chain([(NodeId(1), lost)]).collect();
            Losses { record: Arc::new(sample::record()), distrusted, damaged_keys: BTreeMap::new() }
                .of_acceptance(NodeId(1), only)
        };
        assert!(text(&[2, 3], None).contains("in 1 virtual node,"));
        assert!(text(&[2, 3], None).contains("other members hold the writes"));
        assert!(text(&[3], None).contains("writes to unicode may be lost for good; n2 (down"));
        assert!(text(&[3], Some(VnodeIndex(0))).ends_with("nothing is given up"));
    }
}
