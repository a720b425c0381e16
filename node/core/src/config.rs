//! Settings of a core.

use quoit_protocol::Limits;
use quoit_protocol::seen::TRACE_MS_BITS;
use quoit_ring::{Names, NodeId, ShardCount, ShardId};
use quoit_storage::version::BUCKET_MS_BITS;

use crate::messages::handshake::Genesis;
use crate::messages::parts::SET_BYTES_MAX;
use crate::messages::peer::QUEUED_BYTES_MAX;

/// Default of [`CoreConfig::settle_behind_ms`]. Traces of a deletion are kept at least this long.
const SETTLE_BEHIND_MS: u64 = 70_000;
const _: () = assert!(TRACE_MS_BITS == BUCKET_MS_BITS);
/// Tells the seeds of a node's shards apart. It is unrelated to the step of [`crate::random::Random`], so their sequences do not
/// follow each other.
const SHARD_SEED_STEP: u64 = 0xd1b5_4a32_d192_ed03;

/// Settings of a core. They are fixed at the start, except the limits ([`crate::NodeCore::set_limits`]).
#[derive(Debug, Clone)]
pub struct CoreConfig {
    /// Id of this node.
    pub node: NodeId,
    /// The shard that this core works for. Set it with [`CoreConfig::for_shard`].
    pub shard: ShardId,
    /// The number of shards that a new cluster gets if this node proposes its first record.
    pub first_shards: ShardCount,
    /// Whether that record is [upgraded](quoit_ring::ClusterRecord::is_upgraded), unless a member is known to run the previous release.
    pub begins_upgraded: bool,
    /// The settings from which the first cluster record is made.
    pub genesis: Genesis,
    /// The names and host names that the configuration has for the members of `genesis`.
    pub names: Names,
    /// Number of starts of this node, this one included. The driver must have saved it before it creates the core.
    pub boot_count: u64,
    /// The incarnation that the node takes if it was never confirmed: the one of its data directory (see
    /// [`crate::cluster::continuity`]).
    pub incarnation: u64,
    /// Version of the program, as shown by status requests.
    pub version: String,
    /// Limits for the sizes of keys, values and sets.
    pub limits: Limits,
    /// Maximum number of operations that this node coordinates at once. Further ones are refused with `Overloaded`.
    pub operations_max: usize,
    /// Maximum number of answered writes for which the node still waits for acknowledgements of some replicas. If there
    /// are more, these replicas get their hints at once.
    pub unacknowledged_writes_max: usize,
    /// Maximum number of operations that this node coordinates at once for one client connection.
    pub operations_per_client_max: usize,
    /// Maximum of the expected sizes of the answers to all large reads in progress. Further reads wait.
    pub answers_bytes_max: usize,
    /// Maximum number of unanswered storage requests. Above it, requests of peers are refused.
    pub storage_requests_max: usize,
    /// Maximum time limit of a request; a client's longer one is shortened to it.
    pub deadline_ms_max: u32,
    /// How long a read waits for the replicas that it has asked before it asks all the others. If nearly all recent
    /// answers were faster, it asks one more replica earlier (a hedged read).
    pub read_patience_ms: u64,
    /// Minimum number of bytes that an abridged set leaves out. Fewer are not worth the further round trip if replicas differ.
    pub abridged_bytes_min: usize,
    /// Length of the lease of hybrid time.
    pub lease_ms: u64,
    /// Maximum difference between the node's wall clock and the median of its peers' wall clocks. Above it, the node
    /// coordinates no writes, and no reads of values that expire.
    pub clock_offset_ms_max: u64,
    /// Maximum number of writes with write ids whose results are remembered.
    pub write_ids_max: usize,
    /// Approximate interval between the exchanges with each peer; 0 switches all regular exchanges off.
    pub repair_interval_ms: u64,
    /// Maximum rate of exchanges while no clients are active.
    pub repair_bytes_per_second: u64,
    /// Maximum rate of exchanges while clients are active.
    pub repair_busy_bytes_per_second: u64,
    /// Size of the rows of a repair that the writer merges at a time while clients write.
    pub slice_bytes: usize,
    /// Minimum size of a refill whose rate is kept, for the whole node. Smaller ones mostly wait.
    pub measured_refill_bytes_min: u64,
    /// Background work gets less time while more than one in a hundred requests of clients wait longer than this.
    pub foreground_wait_ms: u64,
    /// Maximum rate at which this node copies the virtual nodes that it is to get, while no clients are active.
    pub copy_bytes_per_second: u64,
    /// The same limit while clients are active. The last part of each virtual node is copied without a limit.
    pub copy_busy_bytes_per_second: u64,
    /// How long a former owner of a virtual node keeps its data after the present owners have everything. Snapshots that
    /// different nodes make meanwhile still contain the data together.
    pub leftover_ms: u64,
    /// A shorter time for the same, which counts while all present owners are up. Otherwise the former owner may have the
    /// only copy.
    pub leftover_beside_owners_ms: u64,
    /// Minimum age of a time before it can be settled. Nearly all writes that have begun before it have ended by then.
    pub settle_behind_ms: u64,
    /// Period in which the scrub reads and verifies all stored data; 0 switches the scrub off.
    pub scrub_period_ms: u64,
    /// Maximum age of a hint. Older hints are dropped, because exchanges repair the same writes. Writes that a
    /// fallback has taken in a sloppy table have no maximum age.
    pub hint_age_ms_max: u64,
    /// Maximum size of all hints together. Above it, no hints are stored.
    pub hint_bytes_max: u64,
    /// Maximum size of a sibling set and its values in one message, at most [`SET_BYTES_MAX`]. Larger sets are sent in
    /// several messages, and a reader gets a part of the siblings.
    pub message_bytes_max: usize,
    /// Seed of all random numbers: actors, the ring key, back-off. Must be a new random number for each start, because
    /// no actor may survive a restart.
    pub seed: u64,
    /// Takes the place of `read_patience_ms` for requests that need nodes of other datacenters, if datacenters count
    /// separately. It must be longer than the distance between them, which would otherwise seem to be slowness.
    pub far_patience_ms: u64,
    /// Takes the place of `repair_interval_ms` for exchanges with nodes of other datacenters, if datacenters count
    /// separately; 0 switches regular exchanges with them off. While this node refills lost data, the shorter of the two
    /// intervals holds.
    pub datacenter_interval_ms: u64,
    /// Maximum rate at which this node sends repairs, hints and copies of moves to other datacenters or gets them from
    /// there, if datacenters count separately. The other limits hold as well.
    pub datacenter_bytes_per_second: u64,
}

impl CoreConfig {
    /// Default settings.
    pub fn new(node: NodeId, genesis: Genesis, seed: u64) -> Self {
        Self {
            node,
            shard: ShardId::WHOLE,
            first_shards: ShardCount::ONE,
            begins_upgraded: true,
            genesis,
            names: Names::default(),
            boot_count: 1,
            incarnation: 1,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            limits: Limits::default(),
            operations_max: 16_384,
            unacknowledged_writes_max: 16_384,
            operations_per_client_max: 16_384,
            answers_bytes_max: QUEUED_BYTES_MAX / 2,
            storage_requests_max: 32_768,
            deadline_ms_max: 60_000,
            read_patience_ms: 40,
            abridged_bytes_min: 256,
            lease_ms: 10_000,
            clock_offset_ms_max: 300_000,
            write_ids_max: 65_536,
            repair_interval_ms: 60_000,
            slice_bytes: 256 << 10,
            repair_bytes_per_second: 256 << 20,
            repair_busy_bytes_per_second: 1 << 20,
            measured_refill_bytes_min: 1 << 30,
            foreground_wait_ms: 5,
            copy_bytes_per_second: 256 << 20,
            copy_busy_bytes_per_second: 16 << 20,
            leftover_ms: 600_000,
            leftover_beside_owners_ms: u64::MAX,
            settle_behind_ms: SETTLE_BEHIND_MS,
            scrub_period_ms: 7 * 86_400_000,
            hint_age_ms_max: 12 * 3_600_000,
            hint_bytes_max: 256 << 20,
            message_bytes_max: SET_BYTES_MAX,
            seed,
            far_patience_ms: 1_000,
            datacenter_interval_ms: 600_000,
            datacenter_bytes_per_second: 8 << 20,
        }
    }

    /// Turns the settings of a whole node into those of one of its shards. The shards divide its limits and rates.
    #[must_use]
    pub fn for_shard(mut self, shard: ShardId) -> Self {
        let count = shard.count().get();
        self.shard = shard;
        // No actor may be used by two shards: a transaction draws its dot in any of them.
        self.seed ^= (shard.index() as u64).wrapping_mul(SHARD_SEED_STEP);
        for limit in [
            &mut self.operations_max,
            &mut self.unacknowledged_writes_max,
            &mut self.answers_bytes_max,
            &mut self.storage_requests_max,
            &mut self.write_ids_max,
        ] {
            *limit = limit.div_ceil(count);
        }
        for limit in [
            &mut self.repair_bytes_per_second,
            &mut self.repair_busy_bytes_per_second,
            &mut self.copy_bytes_per_second,
            &mut self.copy_busy_bytes_per_second,
            &mut self.datacenter_bytes_per_second,
            &mut self.hint_bytes_max,
        ] {
            // The greatest number stands for no limit.
            *limit = if *limit == u64::MAX { u64::MAX } else { limit.div_ceil(count as u64) };
        }
        self
    }
}
