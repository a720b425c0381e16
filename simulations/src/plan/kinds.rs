//! Special kinds of runs, for bugs that need several rare conditions at once. Example: a value is
//! deleted after its disk was copied, the deletion is garbage-collected, and then the copy replaces
//! the disk.
//!
//! Each kind plans its own load and faults. Sizes, delays and limits are drawn as for mixed runs.

mod codes;
mod coincidences;
mod copies;
mod datacenters;
mod days;
mod expiry;
mod feeds;
mod items;
mod long_values;
mod losses;
mod members;
mod objects;
mod power;
mod recovery;
mod registers;
mod tables;
mod transactions;
mod volumes;

use quoit_core::random::Random;
use quoit_ring::ConflictPolicy;

pub(super) use codes::make_room_for;
pub(super) use members::{REPLICATION_MAX, draw_move_fault, plan_machines};

use super::cluster::{draw_machine, draw_network, draw_rarities};
use super::{BUCKET_ENDS_MS, Rarities, Schedule, Table, narrow, stream};

/// A special kind of run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Values expire while one wall clock is wrong, but within the permitted offset.
    // The number of a kind seeds its runs, and planted bugs name those seeds.
    Expiry = 1,
    /// Tables are altered, dropped and created again under the same names while clients use them.
    Tables,
    /// Several clients write out-of-line values of the same keys at once, and stored values are
    /// damaged.
    LongValues,
    /// Disks are wiped, or replaced by copies that are older than some deletions.
    Copies,
    /// The commit log is synced at intervals only, and machines lose power, one after the other.
    Power,
    /// One to three days with few operations, so that hints, floors and times to live reach their
    /// real limits.
    Days,
    /// Members join, leave, die and are replaced, while faults of all kinds go on.
    Members,
    /// A majority of the voters is lost while members change, and the others continue without it.
    Recovery,
    /// Several clients change the same keys of a `register` table at once, and are interrupted.
    Registers,
    /// Two or three datacenters count separately, and are cut off from each other.
    Datacenters,
    /// SDKs edit a few items of a table with a schema at once, and repeat their calls at any gateway.
    Items,
    /// Tables have feeds and indexes, which come and go, while their publishers are interrupted.
    Feeds,
    /// Transactions compete for a few keys of several tables, with each other and with blind writes.
    Transactions,
    /// Clients that pause and die compete for a few objects and ordered keys, beside the workers.
    Objects,
    /// A bucket has an erasure code, while disks and members are lost, and snapshots are made.
    Codes,
    /// Servers that pause and crash take volumes from each other, beside snapshots, clones and collections.
    Volumes,
    /// Two of five or more nodes stay down. Nothing else fails.
    Outages,
    /// A bank is restored to moments of its transfers, while its coordinators and publishers are interrupted.
    Histories,
    /// Tables are replaced, restored in place, truncated and renamed under load, while their coordinators are interrupted.
    Names,
    /// One member is slow, while tables are created or a node joins. Nothing else fails.
    SlowNodes,
    /// Far too many callers meet weak disks. Nothing else fails.
    Overload,
    /// Data is damaged and disks are lost, while members and datacenters change and tables have feeds.
    Losses,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 22] = [
        Self::Expiry,
        Self::Tables,
        Self::LongValues,
        Self::Copies,
        Self::Power,
        Self::Days,
        Self::Members,
        Self::Recovery,
        Self::Registers,
        Self::Datacenters,
        Self::Items,
        Self::Feeds,
        Self::Transactions,
        Self::Objects,
        Self::Codes,
        Self::Volumes,
        Self::Outages,
        Self::Histories,
        Self::Names,
        Self::SlowNodes,
        Self::Overload,
        Self::Losses,
    ];

    /// The kinds that the swarm draws. Each has the seeds that leave the second number as the remainder
    /// when they are divided by the first. Runs with changes of members take the longest, so there are
    /// fewer of them.
    const IN_SWARM: [(u64, u64, Self); 8] = [
        (32, 2, Self::Expiry),
        (32, 3, Self::Tables),
        (32, 4, Self::LongValues),
        (32, 6, Self::Copies),
        (32, 8, Self::Power),
        (32, 14, Self::Days),
        (64, 18, Self::Members),
        (64, 50, Self::Recovery),
    ];

    pub(super) fn of_seed(seed: u64) -> Option<Self> {
        let mut kinds = Self::IN_SWARM.into_iter();
        kinds.find(|(divisor, rest, _)| seed % divisor == *rest).map(|(_, _, kind)| kind)
    }
}

/// Draws a run of this kind.
pub(super) fn draw(seed: u64, kind: Kind) -> Schedule {
    let mut random = stream(seed, "kind", kind as u64);
    let nodes = 3 + random.below(3);
    let mut schedule = Schedule {
        seed,
        vnodes: 8 << random.below(3),
        zones: 1 + random.below(3) as u32,
        machines: (0..nodes).map(|_| draw_machine(false, &mut random)).collect(),
        network: draw_network(false, &mut random),
        tables: vec![table(ConflictPolicy::Siblings), table(ConflictPolicy::Latest)],
        clients: 3 + random.below(5) as u32,
        rarities: draw_rarities(&mut random),
        bucket_ends_ms: BUCKET_ENDS_MS,
        ..Schedule::default()
    };
    match kind {
        Kind::Expiry => expiry::plan_run(&mut schedule, &mut random),
        Kind::Tables => tables::plan_run(&mut schedule, &mut random),
        Kind::LongValues => long_values::plan_run(&mut schedule, &mut random),
        Kind::Copies => copies::plan_run(&mut schedule, &mut random),
        Kind::Power => power::plan_run(&mut schedule, &mut random),
        Kind::Days => days::plan_run(&mut schedule, &mut random),
        Kind::Members => members::plan_run(&mut schedule),
        Kind::Recovery => recovery::plan_run(&mut schedule),
        Kind::Registers => registers::plan_run(&mut schedule),
        Kind::Datacenters => datacenters::plan_run(&mut schedule),
        Kind::Items => items::plan_run(&mut schedule),
        Kind::Feeds => feeds::plan_run(&mut schedule),
        Kind::Codes => codes::plan_run(&mut schedule, &mut random),
        Kind::Volumes => volumes::plan_run(&mut schedule),
        Kind::Outages => {
            schedule.grow_to(5, &mut random);
            schedule.end_with_outage();
        }
        Kind::SlowNodes | Kind::Overload => {
            schedule.rarities = schedule.rarities.with_usual_queues();
            schedule.extras.has_slow_node = kind == Kind::SlowNodes;
            schedule.extras.has_overload = kind == Kind::Overload;
            schedule.rarities.lease_ms = Rarities::default().lease_ms;
            synchronise_clocks(&mut schedule, &mut random);
        }
        Kind::Histories | Kind::Names => {
            registers::plan_run(&mut schedule);
            schedule.operations.clear();
            let extras = &mut schedule.extras;
            let program = if kind == Kind::Names { &mut extras.stock } else { &mut extras.bank };
            *program = Some((schedule.tables[0].replication, Vec::new()));
            (extras.has_jobs, extras.pauses_jobs) = (true, true);
        }
        Kind::Losses => schedule = losses::draw(seed),
        Kind::Objects => objects::plan_run(&mut schedule),
        Kind::Transactions => transactions::plan_run(&mut schedule),
    }
    schedule.put_in_order();
    schedule
}

impl Schedule {
    pub(super) fn end_with_outage(&mut self) {
        self.rarities = self.rarities.with_usual_queues();
        self.extras.has_outage = true;
    }
}

impl Rarities {
    /// Invariants 68, 71 and 72 need the usual queues. Two dozen requests would be overload for the shortest ones. They would also fill four
    /// small memtables between two flushes, and a simulated node then refuses writes at once, where a real one waits.
    pub(super) fn with_usual_queues(&self) -> Self {
        let Self { operations_max, storage_requests_max, memory_bytes_max, .. } = Self::default();
        Self { operations_max, storage_requests_max, memory_bytes_max, ..*self }
    }
}

/// A strict table with N=3 and R=W=2.
fn table(policy: ConflictPolicy) -> Table {
    Table::majorities(policy, 3)
}

/// Makes all clocks nearly right: wall clocks within 20 ms, drift within 50 parts per million.
pub(super) fn synchronise_clocks(schedule: &mut Schedule, random: &mut Random) {
    for machine in &mut schedule.machines {
        machine.offset_ms = random.below(40) as i64 - 20;
        machine.drift_ppm = random.below(100) as i64 - 50;
    }
}

/// Makes floors rise, and deletions be garbage-collected, within seconds.
fn raise_floors_soon(schedule: &mut Schedule, random: &mut Random) {
    schedule.rarities.repair_interval_ms = 200 + random.below(800);
    schedule.rarities.settle_behind_ms = random.below(500);
}
