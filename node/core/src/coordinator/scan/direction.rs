//! What depends on the direction of a scan, apart from the order of rows: where it continues.

use bytes::Bytes;
use quoit_ring::NodeId;
use quoit_storage::engine::Direction;

use super::ScanParts;
use crate::cluster::Cluster;

impl ScanParts {
    /// Narrows the range to the keys that come after this one in the direction of the scan.
    pub(super) fn continue_after(&mut self, key: &Bytes) {
        match self.direction {
            // The key with a zero byte appended is the least key after it.
            Direction::Ascending => self.from = [&key[..], &[0]].concat().into(),
            Direction::Descending => self.to = Some(key.clone()),
        }
    }

    /// Whether a replica can be asked for a page.
    pub(super) fn can_ask(&self, node: NodeId, cluster: &Cluster) -> bool {
        cluster.is_reachable(node) && self.is_closed_at(node, cluster)
    }
}
