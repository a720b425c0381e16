//! The schedule of a run as a plain value: drawn from a seed by [`draw`], or written by hand in a
//! test.
//!
//! A [`Schedule`] contains every operation and every fault. The remaining random choices of a run
//! (delays, lost messages, which unsynced bytes survive a power failure) come from separate random
//! streams, one for each part of the world ([`stream`]). So the rest of a run changes little when
//! something is removed from its schedule, which is what [`crate::shrink`] relies on.

mod alterations;
mod cluster;
mod fault_mix;
pub mod faults;
mod focus;
mod items;
mod kinds;
pub mod levels;
mod load;
mod member_mix;
mod members;
mod moments;
pub(crate) mod objects;
mod profile;
mod swarm;
mod tracking;
pub(crate) mod transactions;
mod volumes;
mod wide;

use quoit_core::random::Random;
use quoit_ring::{ConflictPolicy, ShardCount, TableAlteration};

pub use faults::{Fault, PlannedFault};
pub use items::{ItemOperation, Items};
pub use kinds::Kind;
pub use levels::{Datacenters, Levels, Place};
pub use members::{Command, Membership, PlannedCommand, PlannedTable};
pub use moments::{Moment, MoveFault, Role, Strike};
pub use objects::{Delays, Guard, ObjectAction, ObjectOperation, Objects};
pub use profile::Profile;
pub use quoit_simulated_cluster::stream;
pub use swarm::draw;
pub use tracking::{PlannedQuery, PlannedSwitch, Switch, Tracked, Tracking};
pub(crate) use transactions::STEPS_MAX;
pub use transactions::{Naming, PlannedCall, PlannedStep, Transactions};
pub use volumes::{VolumeAction, VolumeOperation, Volumes};

pub use crate::workloads::Action;

/// Everything that is planned for one run. The default has no cluster, and cannot be played.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Schedule {
    /// The seed of all random streams.
    pub seed: u64,
    /// Number of virtual nodes; a power of two.
    pub vnodes: u32,
    /// Number of racks. Machine `i` (from 0) stands in rack `i % zones`.
    pub zones: u32,
    /// The machines, one node each; the first is node 1.
    pub machines: Vec<Machine>,
    /// Delay and loss of messages.
    pub network: Network,
    /// The tables. They exist when the load begins, unless they are [late](Schedule::is_late).
    pub tables: Vec<Table>,
    /// Number of clients.
    pub clients: u32,
    /// Limits of the nodes, some of them unusually low.
    pub rarities: Rarities,
    /// The operations of the clients, ascending by time.
    pub operations: Vec<Operation>,
    /// The faults, ascending by time.
    pub faults: Vec<PlannedFault>,
    /// Changes of tables while clients use them, ascending by time.
    pub changes: Vec<PlannedChange>,
    /// Changes of the cluster's members.
    pub membership: Membership,
    /// Time from the start of the world to the end of the digests' current time bucket, in
    /// milliseconds. Floors rise to the ends of buckets only, so this decides when the first
    /// deletions can be garbage-collected.
    pub bucket_ends_ms: u64,
    /// Time limits that the checkers apply.
    pub bounds: Bounds,
    /// Whether machines start one after the other, with slow links, until the cluster is formed.
    pub forms_slowly: bool,
    /// Interval between syncs of the commit log in milliseconds, as with `durability = "periodic"`;
    /// 0 if every commit is synced.
    pub periodic_ms: u64,
    /// Whether the faults may destroy more than replication can replace. The checkers then do not
    /// judge missing data.
    pub expects_loss: bool,
    /// The datacenters of the machines, if they count separately; `None` if all machines are in one.
    pub datacenters: Option<Datacenters>,
    /// Features that the other fields do not depend on.
    pub extras: Extras,
}

/// Features that are laid over a schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extras {
    /// When an administrator revokes a certificate, in milliseconds after the start of the load.
    pub revocations_ms: Vec<u64>,
    /// The time that storage reports for each request, in microseconds. Without reports, background work has no share
    /// of time to keep.
    pub step_us: Option<u64>,
    /// The time to live that additions name, in milliseconds. It must outlast the run: the checkers need all additions.
    pub counter_ttl_ms: Option<u64>,
    /// A further table, which has a schema, with its own operations.
    pub items: Option<Items>,
    /// Feeds and indexes, with their watchers and queries.
    pub tracking: Option<Tracking>,
    /// Transactions, and single operations on their keys.
    pub transactions: Option<Transactions>,
    /// Several shards in each node.
    pub shards: Option<Shards>,
    /// A bucket and an ordered table, with their own operations.
    pub objects: Option<Objects>,
    /// The volumes.
    pub volumes: Option<Volumes>,
    /// The rate of a table whose clients offer much more, in units a second.
    pub tenant_rate: Option<u64>,
    /// The other tables that get a quota.
    pub limited: Vec<PlannedTable>,
    /// Whether the nodes' jobs do all background work. Otherwise they run only for a table with a schema.
    pub has_jobs: bool,
    /// Whether nodes are paused in the middle of their jobs.
    pub pauses_jobs: bool,
    /// Whether a program goes to the limits of items, indexes and transactions, in a table of its own.
    pub has_limits: bool,
    /// N and the numbers in each datacenter of a bank with point-in-time recovery, which a program keeps in a table of its own.
    pub bank: Option<(u8, Vec<u8>)>,
    /// The same for the tables of a program whose names go to other tables.
    pub stock: Option<(u8, Vec<u8>)>,
    /// Whether the run ends with a long outage, in tables of its own.
    pub has_outage: bool,
    /// Whether the run ends with too many callers, in tables of its own.
    pub has_overload: bool,
    /// Whether the run ends with one slow member, in tables of its own.
    pub has_slow_node: bool,
    /// Whether the first tables are requested at once, and alterations and drops of one moment go to one node.
    pub has_simultaneous_changes: bool,
}

/// Time in which a job examines all keys of a table, in milliseconds.
pub(crate) const PASS_MS: u64 = 8_000;

impl Extras {
    /// Whether any table has a feed, an index or a history.
    pub(crate) fn has_tracked_tables(&self) -> bool {
        let has_program = self.bank.is_some() || self.stock.is_some();
        self.tracking.is_some() || self.has_limits || self.has_outage || has_program
    }
}

/// The numbers of shards in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shards {
    /// The number before the load.
    pub first: ShardCount,
    /// When the operator asks for a greater number, in milliseconds after the start of the load.
    pub split: Option<(u64, ShardCount)>,
}

/// Usual [`Schedule::bucket_ends_ms`]: early enough for floors to rise during a run of half a
/// minute.
pub const BUCKET_ENDS_MS: u64 = 5_000;

/// Time limits for the checkers; `None` if the clocks and faults of the run permit no such limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Bounds {
    /// Maximum difference between the time to live of a value and the time at which it actually
    /// expires, in milliseconds.
    pub expiry_error_ms: Option<u64>,
    /// Maximum time between the end of a bucket and the moment when all floors have reached it, in
    /// milliseconds.
    pub settles_within_ms: Option<u64>,
    /// Maximum time by which a value of a `register` table expires early, in milliseconds. With `None`,
    /// `expiry_error_ms` holds.
    pub register_early_ms: Option<u64>,
    /// Whether the run ends with a quiet period, in which requests must succeed.
    pub judges_quiet_period: bool,
}

/// A planned change of a table.
#[derive(Debug, Clone, PartialEq)]
pub struct PlannedChange {
    /// Milliseconds after the start of the load.
    pub at_ms: u64,
    /// Number of the client that requests the change.
    pub client: u32,
    /// Index of the table in [`Schedule::tables`].
    pub table: u32,
    /// The change.
    pub action: TableAction,
}

/// Kinds of changes of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableAction {
    /// Creates the table, possibly again after a drop.
    Create,
    /// Drops the table.
    Drop,
    /// Changes the table's default levels or time to live.
    Alter(TableAlteration),
}

/// Clocks and disk speed of one machine.
#[derive(Debug, Clone, PartialEq)]
pub struct Machine {
    /// Error of the wall clock, in milliseconds.
    pub offset_ms: i64,
    /// Drift of both clocks, in parts per million; positive if they run fast.
    pub drift_ppm: i64,
    /// Mean duration of an fsync, in microseconds.
    pub sync_us: u64,
    /// Mean duration of a read, in microseconds; 0 if reads are answered immediately.
    pub read_us: u64,
}

/// Delay and loss of messages between machines.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Network {
    /// Minimum delay of a message, in microseconds.
    pub delay_us_min: u64,
    /// Mean delay above the minimum, in microseconds.
    pub delay_us_mean: u64,
    /// Lost messages per million. The transport sends a lost message again, which also delays the
    /// messages behind it.
    pub loss_ppm: u64,
    /// Bandwidth from each node to each other one; `None` if the size of a message adds no delay.
    pub bytes_per_second: Option<u64>,
}

/// Options of a table.
#[derive(Debug, Clone, PartialEq)]
pub struct Table {
    /// The conflict policy.
    pub policy: ConflictPolicy,
    /// N.
    pub replication: u8,
    /// R.
    pub read: u8,
    /// W.
    pub write: u8,
    /// Default time to live of values, in milliseconds.
    pub ttl_ms: Option<u64>,
    /// Whether quorums are sloppy: fallbacks count for missing primaries.
    pub sloppy: bool,
}

impl Table {
    /// A strict table whose R and W are the majority.
    pub fn majorities(policy: ConflictPolicy, replication: u8) -> Self {
        let majority = replication / 2 + 1;
        Self { policy, replication, read: majority, write: majority, ttl_ms: None, sloppy: false }
    }

    /// Whether read and write quorums always overlap. Only then may the checkers expect a read to
    /// include every write that was acknowledged before the read began.
    pub fn intersects(&self) -> bool {
        self.read + self.write > self.replication && !self.sloppy
    }

    /// Whether two read quorums always overlap. Only then may the checkers expect successive reads
    /// never to go back.
    pub fn is_monotonic(&self) -> bool {
        self.read > self.replication / 2 && !self.sloppy
    }

    /// Whether a write that begins after another was acknowledged always wins. In a `siblings`
    /// table contexts decide this, at any level. In a `latest` table the write quorums must
    /// overlap: otherwise a node with a slow clock can give the later write the smaller dot, and no
    /// replica notices.
    pub fn orders_writes(&self) -> bool {
        let meets_the_one_before = self.write > self.replication / 2 && !self.sloppy;
        self.policy == ConflictPolicy::Siblings || meets_the_one_before
    }
}

/// Limits of the nodes. The swarm sets some of them very low, so that rarely executed branches run
/// often ("buggify" in FoundationDB).
#[derive(Debug, Clone, PartialEq)]
pub struct Rarities {
    /// Whether the first cluster record is upgraded. Otherwise new features wait at the gate, as in a cluster of the previous release.
    pub begins_upgraded: bool,
    /// Whether the first machine speaks the previous protocol until its first crash, which upgrades it.
    pub has_previous_release: bool,
    /// Maximum number of operations that a node coordinates at the same time.
    pub operations_max: u32,
    /// Maximum number of requests that wait for the storage thread.
    pub storage_requests_max: u32,
    /// Time after which a read asks all remaining replicas.
    pub read_patience_ms: u64,
    /// Length of the durable lease of hybrid time.
    pub lease_ms: u64,
    /// Maximum number of write ids that a node remembers.
    pub write_ids_max: u32,
    /// Size of the memtable, in bytes, at which it is closed and flushed.
    pub memory_bytes_max: u64,
    /// Size of a segment of the commit log, in bytes.
    pub segment_bytes: u64,
    /// Maximum number of siblings of a key.
    pub siblings_max: u16,
    /// Maximum number of requests in one batch of the storage thread.
    pub batch_requests_max: u32,
    /// Interval between exchanges of two replicas (anti-entropy); 0 turns exchanges off.
    pub repair_interval_ms: u64,
    /// Minimum distance of settled time from the current time.
    pub settle_behind_ms: u64,
    /// Period in which the scrub verifies all stored data; 0 turns the scrub off.
    pub scrub_period_ms: u64,
    /// Maximum size of all stored hints, in bytes; 0 if no hints are stored.
    pub hint_bytes_max: u64,
    /// Maximum age of a hint.
    pub hint_age_ms_max: u64,
    /// Maximum size of a message with a sibling set and its values, in bytes.
    pub message_bytes_max: u64,
}

impl Default for Rarities {
    fn default() -> Self {
        Self {
            begins_upgraded: false,
            has_previous_release: false,
            operations_max: 16_384,
            storage_requests_max: 32_768,
            read_patience_ms: 40,
            lease_ms: 10_000,
            write_ids_max: 65_536,
            memory_bytes_max: 4 << 20,
            segment_bytes: 1 << 20,
            siblings_max: 32,
            batch_requests_max: 4_096,
            repair_interval_ms: 10_000,
            settle_behind_ms: 70_000,
            scrub_period_ms: 7 * 86_400_000,
            hint_bytes_max: 1 << 20,
            hint_age_ms_max: 12 * 3_600_000,
            message_bytes_max: quoit_core::coordinator::SET_BYTES_MAX as u64,
        }
    }
}

/// An operation that a client is going to make.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// Milliseconds after the start of the load.
    pub at_ms: u64,
    /// Number of the operation. The value that the operation writes begins with this number.
    pub id: u32,
    /// Number of the client.
    pub client: u32,
    /// Index of the table in [`Schedule::tables`].
    pub table: u32,
    /// Number of the key.
    pub key: u32,
    /// What the client does with the key.
    pub action: Action,
}

/// A small number that was drawn, in the type that schedules use.
fn narrow(number: u64) -> u32 {
    u32::try_from(number).expect("small")
}

impl Schedule {
    /// The tables that have planned operations.
    pub(crate) fn all_tables(&self) -> Vec<PlannedTable> {
        let Extras { items, objects, volumes, .. } = &self.extras;
        let further = [
            items.as_ref().map(|_| PlannedTable::Items),
            objects.as_ref().map(|_| PlannedTable::Bucket),
            volumes.as_ref().map(|_| PlannedTable::Volumes),
        ];
        (0..self.tables.len() as u32)
            .map(PlannedTable::Table)
            .chain(further.into_iter().flatten())
            .collect()
    }

    /// The schedule as Rust code for `tests/runs/scenarios.rs`, which imports the names.
    pub fn to_rust(&self) -> String {
        format!("{self:#?}").replace('[', "vec![")
    }

    /// Whether a table is created during the load: its first planned change creates it.
    pub fn is_late(&self, table: usize) -> bool {
        let first = self.changes.iter().find(|change| change.table as usize == table);
        first.is_some_and(|change| change.action == TableAction::Create)
    }

    /// The operations in the table with a schema.
    pub fn item_operations(&self) -> &[ItemOperation] {
        self.extras.items.as_ref().map_or(&[], |items| &items.operations)
    }

    /// Adds an operation. [`Schedule::put_in_order`] assigns its number.
    fn plan(&mut self, at_ms: u64, client: u64, (table, key): (u64, u64), action: Action) {
        let client = narrow(client % u64::from(self.clients));
        let (table, key) = (narrow(table), narrow(key));
        self.operations.push(Operation { at_ms, id: 0, client, table, key, action });
    }

    /// Adds a fault.
    fn plan_fault(&mut self, at_ms: u64, fault: Fault) {
        self.faults.push(PlannedFault { at_ms, fault });
    }

    /// Removes the faults that permanently change or remove stored data.
    fn spare_stored_data(&mut self) {
        self.faults.retain(|planned| !planned.fault.lasts_on_disk());
    }

    /// Adds machines until there are at least `count`.
    fn grow_to(&mut self, count: usize, random: &mut Random) {
        while self.machines.len() < count {
            self.machines.push(cluster::draw_machine(false, random));
        }
    }

    /// Makes all other nodes believe for a while that a node is dead.
    fn plan_rumour(&mut self, about: u32, at_ms: u64, for_ms: u64) {
        for node in (0..narrow(self.machines.len() as u64)).filter(|node| *node != about) {
            self.plan_fault(at_ms, Fault::Rumour { node, about, alive: false });
            self.plan_fault(at_ms + for_ms, Fault::Rumour { node, about, alive: true });
        }
    }

    /// Adds a command of the operator.
    fn plan_command(&mut self, at_ms: u64, command: Command) {
        self.membership.commands.push(PlannedCommand { at_ms, command });
    }

    /// Sorts everything by time. Operation numbers are written into values. They are assigned after sorting, so
    /// that they ascend in time and each is used once.
    fn put_in_order(&mut self) {
        self.operations.sort_by_key(|operation| operation.at_ms);
        for (id, operation) in (0..).zip(&mut self.operations) {
            operation.id = id;
        }
        self.faults.sort_by_key(|planned| planned.at_ms);
        self.changes.sort_by_key(|planned| planned.at_ms);
        self.membership.commands.sort_by_key(|planned| planned.at_ms);
    }
}
