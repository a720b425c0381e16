//! Invariant 9: epochs of the cluster record are totally ordered, each has one content, and no node
//! goes back to an earlier one (FAILURES row 24; Lamport, "Paxos Made Simple", 2001).
//!
//! A configuration number of a virtual node stands for one list of replicas, or for the two lists of
//! one joint configuration. Otherwise, replicas of different lists could count towards one quorum.

use std::collections::BTreeMap;

use quoit_core::handshake::record_hash;
use quoit_ring::{ClusterRecord, ConfigurationNumber, Epoch, NodeId, TableId, VnodeIndex};
use quoit_simulated_cluster::At;

use super::Verdict;
use super::by_shard::ByShard;

#[derive(Default)]
pub(crate) struct Records {
    pub(crate) verdict: Verdict,
    /// The hash of the first record that was seen of each epoch.
    contents: BTreeMap<Epoch, u64>,
    /// The epoch that each node follows.
    followed: BTreeMap<usize, ByShard<Epoch>>,
    /// The replicas for each configuration number of a virtual node and each table.
    replicas: BTreeMap<(VnodeIndex, ConfigurationNumber, TableId), Replicas>,
}

/// The replicas of a virtual node's keys in a table. In a joint configuration there is a second list.
type Replicas = (Vec<NodeId>, Option<Vec<NodeId>>);

impl Records {
    /// Checks a record that a node adopts.
    pub(crate) fn on_followed(&mut self, at: At, record: &ClusterRecord) {
        let hash = record_hash(record);
        let is_new = !self.contents.contains_key(&record.epoch);
        let first = *self.contents.entry(record.epoch).or_insert(hash);
        self.verdict.expect(first == hash, || {
            format!("{at} follows another version {:?} than others", record.epoch)
        });
        if is_new {
            self.check_replicas(record);
        }
        let last = self.followed.entry(at.node).or_default().set(at.shard, record.epoch);
        self.verdict.expect(last <= record.epoch, || {
            format!("{at} goes from version {last:?} back to {:?}", record.epoch)
        });
    }

    /// The epoch that a node follows.
    pub(crate) fn followed_by(&self, at: At) -> Epoch {
        self.followed.get(&at.node).map(|it| it.get(at.shard)).unwrap_or_default()
    }

    fn check_replicas(&mut self, record: &ClusterRecord) {
        for table in &record.tables {
            let placement = table.placement();
            for vnode in record.vnodes.all() {
                let old: Vec<NodeId> = record.primaries(vnode, placement).collect();
                let new = record.joint_lists(vnode, placement).map(|lists| lists.new);
                let (number, now) = (record.configuration(vnode), (old, new));
                let first =
                    self.replicas.entry((vnode, number, table.id)).or_insert_with(|| now.clone());
                self.verdict.expect(*first == now, || {
                    format!(
                        "configuration {number:?} of {vnode} stands for {first:?} and for {now:?}"
                    )
                });
            }
        }
    }

    /// Checks the epoch with which a node starts. It may be lower than before only if the disk was
    /// lost or replaced.
    pub(crate) fn on_start(&mut self, at: At, epoch: Epoch, expects_loss: bool) {
        let last = self.followed.entry(at.node).or_default().set(at.shard, epoch);
        self.verdict.expect(last <= epoch || expects_loss, || {
            format!("{at} followed version {last:?} and starts with {epoch:?}")
        });
    }
}
