//! Works out which data an operator gives up with `quoit disks replace`.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use quoit_admin::{STATUS_PATIENCE, list_text, shortages, tables_text};
use quoit_client::Client;
use quoit_protocol::AskRepair;
use quoit_protocol::disks::{DataDirectory, DisksAction};
use quoit_ring::{ClusterRecord, NodeId, Placement, VnodeIndex};
use tokio::time::timeout;

/// The replicas that do not count, as the members report them.
pub(crate) struct Losses {
    record: ClusterRecord,
    /// For each living member that has answered: the virtual nodes that it distrusts, each with the id of a placement.
    distrusted: BTreeMap<NodeId, BTreeSet<(VnodeIndex, u8)>>,
}

impl Losses {
    pub(crate) async fn ask(client: &Client, record: ClusterRecord) -> Self {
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
            Some((node, lost.map(|it| (it.vnode, it.replication)).collect()))
        };
        let living = record.members.iter().map(|it| it.id).filter(|it| !record.is_dead(*it));
        let distrusted = join_all(living.map(ask)).await.into_iter().flatten().collect();
        Self { record, distrusted }
    }

    /// What is given up with a data directory of a node.
    pub(crate) fn of_directory(&self, node: NodeId, directory: &DataDirectory) -> String {
        self.risk(node, |vnode, _| has_vnode(&self.record, directory, vnode))
    }

    /// Names the tables that may lose writes without these replicas of a node, and the members that could still have the writes.
    fn risk(&self, node: NodeId, is_given_up: impl Fn(VnodeIndex, Placement) -> bool) -> String {
        let found = shortages(&self.record, |replica, vnode, table| {
            let placement = table.placement();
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
