//! What the members report about their disks and their speed. `quoit plan` estimates from it how much data moves, how
//! long that takes, and whether there is space for it. `quoit status` estimates how long a running plan still takes.

use std::collections::{BTreeMap, BTreeSet};

use quoit_client::{Client, SnapshotAction};
use quoit_protocol::members::Members;
use quoit_protocol::status::NodeStatus;
use quoit_ring::NodeId;

use crate::status::{ClusterView, STATUS_PATIENCE};
use crate::survey::{ask_nodes, successes};

/// What the members have reported about their disks.
#[derive(Debug, Clone, Default)]
pub struct Disks {
    /// Mean size of the virtual nodes of each member that has any.
    pub(crate) vnode_bytes: BTreeMap<NodeId, u64>,
    /// Mean size of all these virtual nodes.
    pub(crate) mean_vnode_bytes: Option<u64>,
    pub(crate) free_bytes: BTreeMap<NodeId, u64>,
    /// The names of the snapshots of each member that has answered.
    pub(crate) snapshots: BTreeMap<NodeId, Vec<String>>,
}

/// Maximum rates at which a member copies the data that it is to get, in bytes per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyRates {
    /// The rate while no clients are active.
    pub(super) idle: u64,
    /// The rate while clients are active.
    pub(super) busy: u64,
}

impl Disks {
    /// Asks all members at the same time. Nodes that are still to join are no members, and cannot be asked.
    pub async fn ask(client: &Client) -> Self {
        Self::ask_in(client, &ClusterView::ask_reachable(client).await.0).await
    }

    /// Like [`Disks::ask`], for a caller that has the status of the members already.
    pub async fn ask_in(client: &Client, view: &ClusterView) -> Self {
        let list = |node| client.snapshots(node, SnapshotAction::List);
        let answers = ask_nodes(view.answers.keys().copied(), STATUS_PATIENCE, list).await;
        let mut disks = Self::of(&view.answers);
        for listed in successes(answers).into_values() {
            disks.free_bytes.insert(listed.node, listed.free_bytes);
            let names = listed.snapshots.into_iter().map(|snapshot| snapshot.name);
            disks.snapshots.insert(listed.node, names.collect());
        }
        disks
    }

    /// The names of the snapshots that lose parts if these members go. A member that has not answered may have a part of
    /// each.
    pub(super) fn snapshots_on(&self, going: &[NodeId]) -> Vec<String> {
        let all: Vec<String> = self.snapshots.values().flatten().cloned().collect();
        let names = going.iter().flat_map(|node| self.snapshots.get(node).unwrap_or(&all));
        names.cloned().collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Computes the sizes of virtual nodes from the members' status.
    pub(super) fn of(answers: &BTreeMap<NodeId, NodeStatus>) -> Self {
        let of_member = |(node, status): (&NodeId, &NodeStatus)| {
            let bytes = mean_vnode_bytes([status])?;
            Some((*node, bytes))
        };
        Self {
            vnode_bytes: answers.iter().filter_map(of_member).collect(),
            mean_vnode_bytes: mean_vnode_bytes(answers.values()),
            ..Self::default()
        }
    }

    /// Estimated size of a member's virtual nodes. If the member has not answered, this is the mean of the others.
    pub(super) fn vnode_bytes(&self, node: NodeId) -> Option<u64> {
        self.vnode_bytes.get(&node).copied().or(self.mean_vnode_bytes)
    }
}

impl CopyRates {
    /// The lowest rates of these members; `None` if none has reported any. A node that is still to join cannot be
    /// asked, but usually has the same settings.
    pub fn lowest(members: &BTreeMap<NodeId, Members>) -> Option<Self> {
        let copying = || members.values().map(|members| members.copying);
        let idle = copying().map(|copying| copying.bytes_per_second_max).filter(|rate| *rate > 0);
        let busy =
            copying().map(|copying| copying.busy_bytes_per_second_max).filter(|rate| *rate > 0);
        Some(Self { idle: idle.min()?, busy: busy.min()? })
    }

    /// The time in which a member copies this much data, in seconds: while no clients are active, and while some are.
    pub(super) fn seconds(self, bytes: u64) -> (u64, u64) {
        (bytes / self.idle.max(1), bytes / self.busy.max(1))
    }
}

/// Mean size of the keys and values in a virtual node of these members. The size on disk would not do: it includes the
/// commit log, which is not copied.
pub(crate) fn mean_vnode_bytes<'a>(
    members: impl IntoIterator<Item = &'a NodeStatus>,
) -> Option<u64> {
    let (mut bytes, mut vnodes) = (0_u64, 0_u64);
    for status in members {
        // A member that joins has copied data of virtual nodes before it owns one. That says nothing about their size.
        if status.replica_vnodes > 0 {
            bytes += status.tables.iter().map(|table| table.bytes).sum::<u64>();
            vnodes += u64::from(status.replica_vnodes);
        }
    }
    bytes.checked_div(vnodes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    #[test]
    fn a_member_without_data_has_nothing_to_copy_although_its_log_takes_space() {
        let status = sample::status(1, &[]);
        assert_eq!(mean_vnode_bytes([&status]), Some((2 << 20) / 3));
        let empty = NodeStatus { tables: Vec::new(), ..status };
        assert!(empty.storage.disk_bytes > 0);
        assert_eq!(mean_vnode_bytes([&empty]), Some(0));
    }

    #[test]
    fn what_a_joining_member_has_copied_does_not_enlarge_the_estimate_for_one_that_is_down() {
        let joining = NodeStatus { replica_vnodes: 0, ..sample::status(4, &[2]) };
        let answers = [sample::status(1, &[2]), sample::status(3, &[2]), joining];
        let disks = Disks::of(&answers.map(|status| (status.node, status)).into());
        assert_eq!(disks.vnode_bytes(NodeId(2)), Some((2 << 20) / 3));
        assert_eq!(Disks::default().vnode_bytes(NodeId(2)), None);
    }
}
