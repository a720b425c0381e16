//! What a simulated cluster consists of, and how its machines are named.

use std::net::SocketAddr;

use quoit_ring::{ClusterId, NodeId, WallTime, Zone};
use quoit_storage::store::StoreOptions;

/// The machines, the network and the clients of a cluster.
#[derive(Debug, Clone)]
pub struct Layout {
    /// The id of the cluster, which clients check.
    pub cluster: ClusterId,
    /// The correct wall clock time at which virtual time begins.
    pub born: WallTime,
    /// The machines, one node each. Some of the nodes may join later.
    pub machines: Vec<MachineLayout>,
    /// Delay and loss of messages.
    pub network: NetworkLayout,
    /// The clients. Each has all machines as its contact points.
    pub clients: Vec<ClientLayout>,
}

/// Place, clocks, disk and program of one machine.
#[derive(Debug, Clone)]
pub struct MachineLayout {
    /// Number of the datacenter. It decides the delay of messages only: the node's zone is in the cluster record.
    pub datacenter: u32,
    /// Error of the wall clock, in milliseconds.
    pub offset_ms: i64,
    /// Drift of both clocks, in parts per million; positive if they run fast.
    pub drift_ppm: i64,
    /// Mean duration of an fsync.
    pub sync_us: u64,
    /// Mean duration of a read; 0 if reads are answered immediately.
    pub read_us: u64,
    /// The time that the core is told each storage request took. Without such reports, background work has no share of
    /// time to keep.
    pub reported_step_us: Option<u64>,
    /// The options with which the store is opened at each start.
    pub store: StoreOptions,
    /// Whether each start leaves a note by which the next one tells a crash from a power failure, as a real node's does.
    /// Only periodic durability needs the note, but a machine that changes to it needs the note of the run before.
    pub notes_runs: bool,
    /// Time from a commit until the log is synced, with periodic durability; `None` if the log is never synced then.
    pub sync_interval_us: Option<u64>,
    /// Whether writes wait for a flush when too many memtables are closed, as in a real node. Otherwise they are refused at once, which a
    /// real node does after a second.
    pub waits_for_flushes: bool,
    /// Maximum number of requests in one batch of the storage thread.
    pub batch_requests_max: usize,
    /// The newest peer protocol that new connections of the node use.
    pub peer_version: u16,
}

/// Delay and loss of messages.
#[derive(Debug, Clone, Default)]
pub struct NetworkLayout {
    /// Minimum delay of a message.
    pub delay_us_min: u64,
    /// Mean delay above the minimum. No delay is more than twice as far above it.
    pub delay_us_mean: u64,
    /// Additional delay between two datacenters.
    pub distance_us: u64,
    /// Lost messages between nodes, per million. The transport sends a lost message again.
    pub loss_ppm: u64,
    /// Bandwidth from each node to each other one; `None` if size adds no delay.
    pub bytes_per_second: Option<u64>,
    /// Whether applied merges are kept. Without that, [`Fault::Echo`](crate::Fault::Echo) has no effect.
    pub keeps_merges: bool,
}

/// The place of a client.
#[derive(Debug, Clone)]
pub struct ClientLayout {
    /// Number of the datacenter. It decides the delay of messages only.
    pub datacenter: u32,
    /// The zone in the client's configuration.
    pub zone: Option<Zone>,
}

/// The id of the node on a machine: ids begin at 1.
pub fn node_id(machine: usize) -> NodeId {
    NodeId(machine as u64 + 1)
}

/// The index of the machine on which a node runs.
pub fn index_of(node: NodeId) -> usize {
    node.0 as usize - 1
}

/// The address of the node on a machine.
pub fn address_of(machine: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 1 + machine as u16))
}

/// The index of the machine that has an address.
pub(crate) fn machine_at(address: SocketAddr) -> usize {
    usize::from(address.port()) - 1
}
