//! Which keys have no majority, as far as this node's connections show it. Work that needs such a key is not begun, so that it holds up
//! no other keys. No safety depends on this.

use quoit_ring::{TableId, VnodeIndex};

use super::Cluster;

impl Cluster {
    /// Whether a member cannot be reached.
    pub(crate) fn misses_member(&self) -> bool {
        self.consensus.members().any(|node| !self.is_reachable(node))
    }

    /// If most replicas of a partition key cannot be reached: the end of a sentence that says so.
    pub(crate) fn outage(&self, table: TableId, partition: &[u8]) -> Option<String> {
        let record = self.consensus.current()?;
        self.outage_in(table, record.vnodes.vnode_of(record.token(partition)))
    }

    /// The same for any key of a table.
    pub(crate) fn any_outage(&self, table: TableId) -> Option<String> {
        self.misses_member()
            .then(|| self.vnode_count().all().find_map(|it| self.outage_in(table, it)))?
    }

    fn outage_in(&self, table: TableId, vnode: VnodeIndex) -> Option<String> {
        let record = self.consensus.current()?;
        let placement = record.table_by_id(table)?.placement();
        // A member whose disk has stopped this shard may still run the others.
        let is_foreign = !self.shard().has(vnode, record.vnodes);
        let serves =
            |node| self.is_reachable(node) || (is_foreign && self.liveness.is_stopped(node));
        let away = || record.primaries(vnode, placement).filter(|node| !serves(*node));
        (2 * away().count() >= record.replica_count(vnode, placement)).then(|| {
            let names: Vec<String> = away().map(|node| node.to_string()).collect();
            format!(
                "has no majority of its replicas while {} cannot be reached",
                names.join(" and ")
            )
        })
    }
}
