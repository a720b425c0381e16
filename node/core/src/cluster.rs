//! What a node knows: its settings, the cluster record, its peers and their clocks, and whether its own disk has lost data.
//!
//! Only the handlers in [`crate::node`] change this knowledge. Coordinators, repair and moves get it read-only, so it
//! stays the same during each of their steps.

pub mod continuity;
pub(crate) mod datacenters;
pub mod enrolment;
mod lag;
pub mod liveness;
mod outages;
pub mod quorum;
pub mod record;
pub(crate) mod remoteness;
pub(crate) mod wall_clocks;

use bytes::Bytes;
use quoit_protocol::{Failure, FailureCode, Limits};
use quoit_ring::{
    ClusterRecord, HybridTime, NodeId, ShardId, Table, TableId, VnodeCount, VnodeIndex, WallTime,
};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::VersionVector;

use self::continuity::Continuity;
use self::lag::Epochs;
use self::liveness::Liveness;
use self::record::RecordConsensus;
use self::wall_clocks::WallClocks;
use crate::config::CoreConfig;
use crate::event::ConnectionId;
use crate::messages::context;
use crate::messages::operation::{Routing, not_done};
use crate::time::{Instant, Now};

/// The connection and the request id of a client's request that is no operation on a key, such as a status request or a
/// change of a table. The answer goes there.
pub(crate) type ClientRequestId = (ConnectionId, u64);

/// What a node knows of the cluster, and of its own place there.
pub(crate) struct Cluster {
    pub(crate) config: CoreConfig,
    /// Keeps the cluster record, and takes part in the decision about its next version.
    pub(crate) consensus: RecordConsensus<ClientRequestId>,
    pub(crate) continuity: Continuity,
    pub(crate) liveness: Liveness,
    pub(crate) epochs: Epochs,
    pub(crate) clocks: WallClocks,
    pub(crate) process: Process,
    /// Whether the store may hold keys with the former placement of their table. Until they are relabelled, this node must not
    /// compare itself with others (`membership::relabelling`).
    pub(crate) is_relabelling: bool,
}

/// The state of this node's process as a member, from its start to its stop.
pub(crate) struct Process {
    pub(crate) started: Instant,
    /// Whether the node was ready once. It then stays ready, whatever happens to its peers.
    pub(crate) was_ready: bool,
    /// Whether the node is about to stop: it finishes operations and begins none.
    pub(crate) draining: bool,
    pub(crate) next_ping: Instant,
    /// When the process has last continued after a pause.
    pub(crate) resumed: Option<Instant>,
    /// Whether a [`StorageRequest::Durable`](crate::StorageRequest::Durable) is unanswered. Pings report its result.
    pub(crate) durable_asked: bool,
    /// Whether the last commits of this shard were slow, or the present one is.
    pub(crate) is_disk_slow: bool,
    pub(crate) remoteness: remoteness::Remoteness,
}

impl Process {
    /// Whether the disk, the processor or the links of this shard are slow.
    pub(crate) fn is_slow(&self) -> bool {
        self.is_disk_slow || self.remoteness.is_remote
    }

    /// When the process has last continued after a pause, which may be now. Pings that are long overdue show a pause.
    pub(crate) fn last_resumed(&self, now: Instant) -> Option<Instant> {
        const OVERDUE_MS: u64 = 1_000;
        (now > self.next_ping.plus_ms(OVERDUE_MS)).then_some(now).or(self.resumed)
    }
}

impl Cluster {
    /// The knowledge of a node that has just started, and has heard of no peer yet.
    pub(crate) fn new(
        config: CoreConfig,
        consensus: RecordConsensus<ClientRequestId>,
        continuity: Continuity,
        clocks: WallClocks,
        now: Instant,
    ) -> Self {
        let process = Process {
            started: now,
            was_ready: false,
            draining: false,
            next_ping: now,
            resumed: None,
            durable_asked: false,
            is_disk_slow: false,
            remoteness: remoteness::Remoteness::default(),
        };
        let liveness = Liveness::default();
        Self {
            config,
            consensus,
            continuity,
            liveness,
            epochs: Epochs::default(),
            clocks,
            process,
            is_relabelling: false,
        }
    }

    /// The id of this node.
    pub(crate) fn own(&self) -> NodeId {
        self.config.node
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.config.shard
    }

    /// This node and this shard, which together are one replica.
    pub(crate) fn replica(&self) -> (NodeId, ShardId) {
        (self.own(), self.shard())
    }

    /// The number of virtual nodes in the whole ring.
    pub(crate) fn vnode_count(&self) -> VnodeCount {
        self.consensus.current().map_or(self.config.genesis.vnodes, |record| record.vnodes)
    }

    /// The virtual nodes of this shard, ascending. The node need not have a seat in them.
    pub(crate) fn vnodes(&self) -> impl Iterator<Item = VnodeIndex> + use<> {
        self.shard().vnodes(self.vnode_count())
    }

    /// Whether a virtual node belongs to this shard.
    pub(crate) fn has(&self, vnode: VnodeIndex) -> bool {
        self.shard().has(vnode, self.vnode_count())
    }

    pub(crate) fn limits(&self) -> Limits {
        self.config.limits
    }

    /// The cluster record in force.
    ///
    /// # Errors
    /// The failure for the client, while this node has no record.
    pub(crate) fn record(&self) -> Result<&ClusterRecord, Failure> {
        self.consensus.current().ok_or_else(|| {
            not_done(
                FailureCode::NotServing,
                "the cluster has no record yet: a majority of its initial members must be up once",
            )
        })
    }

    /// The table with this id in the record in force.
    pub(crate) fn table(&self, id: TableId) -> Option<&Table> {
        self.consensus.current()?.table_by_id(id)
    }

    /// Whether the node is this one, or a connected peer that gossip considers alive.
    pub(crate) fn is_running(&self, node: NodeId) -> bool {
        node == self.own() || self.liveness.is_up(node)
    }

    /// Whether the node is this one or connected to it.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        // A member that was declared dead may be connected, but no move copies what it acknowledges.
        node == self.own() || (self.liveness.is_connected(node) && !self.is_dead(node))
    }

    /// Whether the owners of the virtual node and the table are the same as when the operation began. No request
    /// may be served under an outdated configuration.
    pub(crate) fn is_current(&self, routing: Routing) -> bool {
        self.consensus.current().is_some_and(|record| {
            record.configuration(routing.vnode) == routing.configuration
                && record.table_by_id(routing.table).is_some()
        })
    }

    /// The context that covers the versions in `seen`, for the client's next write of the key.
    pub(crate) fn seal_context(&self, key: &StoredKey, seen: &VersionVector) -> Bytes {
        match self.consensus.current() {
            Some(record) => context::seal(record.cluster, record.ring_key, key, seen),
            None => Bytes::new(),
        }
    }

    /// Whether a node is up and takes part in exchanges. A member that was declared dead may run again, but refuses them.
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        self.liveness.is_up(node) && !self.is_dead(node)
    }

    /// Whether an operator has accepted that a key is rebuilt from the intact copies that are left.
    pub(crate) fn may_salvage(&self, key: &StoredKey) -> bool {
        let record = self.consensus.current().filter(|it| !it.layout().losses.is_empty());
        record.is_some_and(|it| {
            it.table_by_id(key.table()).is_some_and(|table| it.may_salvage(table, key.token()))
        })
    }

    /// Whether the record in force declares a member dead.
    pub(crate) fn is_dead(&self, node: NodeId) -> bool {
        self.consensus.current().is_some_and(|record| record.is_dead(node))
    }

    /// Whether the hybrid time of a message may be adopted. Without this limit, one node with a wrong clock would push
    /// the whole cluster into the future. Ignoring a time is safe: if a replica holds a later dot, it refuses the write
    /// with `Older`.
    ///
    /// Hybrid time never goes back. After the clocks were set back, a node therefore judges by its former clock: otherwise nodes
    /// would refuse each other's times, and those that they have told their clients, until the clocks have caught up.
    pub(crate) fn is_plausible(&self, time: HybridTime, now: Now) -> bool {
        time <= self.time_bound(now)
            || time <= self.clocks.former_time(now.instant).plus_ms(self.config.clock_offset_ms_max)
    }

    /// The latest hybrid time that the clocks explain. It depends on the corrected wall clock only. A bound
    /// relative to the hybrid time seen so far could be pushed further with each message.
    pub(crate) fn time_bound(&self, now: Now) -> HybridTime {
        let wall = WallTime(now.wall.0.saturating_add_signed(self.clocks.correction_ms));
        HybridTime::at(wall).plus_ms(self.config.clock_offset_ms_max)
    }

    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.consensus.members().any(|member| member == node)
    }

    /// The owners in the datacenter that a joint configuration removes from a virtual node, or the replica that it takes from
    /// a table whose N is lowered.
    pub(crate) fn closed_owners(&self, vnode: VnodeIndex) -> Vec<NodeId> {
        let Some(record) = self.consensus.current() else { return Vec::new() };
        record.joint_closing(vnode).map(|it| record.closed_owners(&it)).unwrap_or_default()
    }
}
