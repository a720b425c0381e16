//! The part of a schedule that uses a bucket and an ordered table. It has a random stream of its own, so the rest of a schedule is the
//! same with and without it.

mod stories;

use quoit_core::random::Random;
use quoit_ring::Code;

use super::transactions::clock_error_ms;
use super::{Schedule, narrow, stream};

/// The keys of both tables, ascending. `a0` is the first key after those that begin with `a/`.
pub(crate) const KEYS: [&str; 12] =
    ["a", "a/1", "a/2", "a/b/1", "a0", "b/1", "b/2", "b0", "c", "c/1", "d", "e"];
/// Number of bytes in a chunk.
pub(crate) const CHUNK_BYTES: u32 = 16;
/// With clocks that are wrong by less, in milliseconds, hybrid time stands still only for a short while.
const CLOCK_ERROR_MS_MAX: u64 = 20_000;
/// Hybrid time leaps by up to a lease when a node takes over a reserved key. Such a lease is short beside each grace period.
pub(super) const STEADY_LEASE_MS: u64 = 100;

/// A bucket, an ordered table, and what clients do with them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Objects {
    /// N of both tables.
    pub replication: u8,
    /// The number of replicas in each datacenter; empty if all have N.
    pub numbers: Vec<u8>,
    /// The erasure code of the bucket.
    pub code: Option<Code>,
    /// When snapshots are made, in milliseconds after the start of the load.
    pub snapshots_ms: Vec<u64>,
    /// The grace period, in milliseconds.
    pub grace_ms: u64,
    /// Time in which a worker examines all keys, in milliseconds.
    pub pass_ms: u64,
    /// Number of entries at which a range is split.
    pub split_entries: usize,
    /// How each worker of a table is delayed.
    pub workers: Vec<Delays>,
    /// Whether hybrid time keeps running, so that grace periods end.
    pub does_time_pass: bool,
    /// Whether hybrid time never leaps, so that no grace period ends early.
    pub is_time_steady: bool,
    /// The operations, ascending by time.
    pub operations: Vec<ObjectOperation>,
}

/// An operation of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectOperation {
    /// Milliseconds after the start of the load.
    pub at_ms: u64,
    /// Number of the operation. The three numbers after it are its own too.
    pub id: u32,
    /// Number of the client.
    pub client: u32,
    /// Index of the key.
    pub key: usize,
    /// What is done.
    pub action: ObjectAction,
    /// How the client is delayed.
    pub delays: Delays,
}

/// What a client does with the bucket or the ordered table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectAction {
    /// Puts an object of this number of bytes.
    Put(u32, Guard),
    /// Uploads an object in parts. Sends one part twice, and repeats the completion later.
    PutInParts,
    /// Deletes an object.
    Delete(Guard),
    /// Reads an object; with `true`, so slowly that this takes longer than the grace period.
    Get(bool),
    /// Lists the bucket; with `true`, only its top folder.
    List(bool),
    /// Deletes the bucket if it is empty.
    Close,
    /// Writes a key of the ordered table.
    Set(Guard),
    /// Deletes a key of the ordered table.
    Unset,
    /// Scans the ordered table; with `true`, from its end.
    Scan(bool),
}

/// The condition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guard {
    /// None.
    Any,
    /// The key holds what the client has just read.
    Unchanged,
}

/// The pauses of a process, between its decision to send a request and the sending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Delays {
    /// One in this number of requests is delayed; 0 for none.
    pub one_in: u64,
    /// The longest delay, in milliseconds.
    pub most_ms: u64,
    /// The process ends after this number of requests.
    pub dies_after: Option<u64>,
    /// The request with this index has the longest delay.
    pub stalls_at: Option<u64>,
}

/// Which table the operations use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Emphasis {
    Both,
    Bucket,
    OrderedTable,
    /// Few keys, so that the bucket is often empty, and can be deleted.
    Deletion,
}

impl Objects {
    /// Draws the operations for a schedule whose faults are planned. Groups of them compete for a key, one group in `every_ms`.
    pub(super) fn draw(
        schedule: &Schedule,
        (replication, numbers): (u8, Vec<u8>),
        (length_ms, every_ms): (u64, u64),
        emphasis: Emphasis,
    ) -> Self {
        let mut random = stream(schedule.seed, "objects", 0);
        let grace_ms = 1_000 + random.below(1_500);
        let keys = match emphasis {
            Emphasis::Deletion => 1,
            Emphasis::Bucket => 3 + random.below(stories::FIRST_KEY as u64 - 2),
            Emphasis::Both | Emphasis::OrderedTable => 3 + random.below(KEYS.len() as u64 - 2),
        };
        let (mut operations, mut at_ms) = (Vec::new(), 0);
        while at_ms < length_ms {
            let (key, spread_ms) = (random.below(keys) as usize, 8 << random.below(6));
            let is_of_bucket = emphasis != Emphasis::OrderedTable
                && (emphasis != Emphasis::Both || random.below(3) > 0);
            for _ in 0..=random.below(4) {
                let action = match emphasis {
                    Emphasis::Deletion if random.below(4) == 0 => ObjectAction::Close,
                    _ => draw_action(is_of_bucket, &mut random),
                };
                let delays = if action == ObjectAction::Get(true) {
                    Delays::default()
                } else {
                    draw_delays(grace_ms, &mut random)
                };
                let (id, client) = (
                    4 * narrow(operations.len() as u64),
                    narrow(1 + random.below(u64::from(schedule.clients) - 1)),
                );
                operations.push(ObjectOperation {
                    at_ms: at_ms + random.below(spread_ms),
                    id,
                    client,
                    key,
                    action,
                    delays,
                });
            }
            at_ms += random.below(2 * every_ms);
        }
        stories::add(&mut operations, emphasis, (length_ms, grace_ms), &mut random);
        operations.sort_by_key(|it| it.at_ms);
        let is_calm = schedule.faults.is_empty()
            && (1..=STEADY_LEASE_MS).contains(&schedule.rarities.lease_ms)
            && !schedule.membership.is_planned()
            && schedule.extras.shards.is_none();
        Self {
            replication,
            numbers,
            code: None,
            snapshots_ms: Vec::new(),
            grace_ms,
            pass_ms: [1_500, 5_000, 600_000][random.below(3) as usize],
            split_entries: 2 + random.below(4) as usize,
            workers: (0..=random.below(2))
                .map(|_| Delays {
                    one_in: 6 * random.below(4),
                    most_ms: 20 << random.below(6),
                    ..Delays::default()
                })
                .collect(),
            does_time_pass: clock_error_ms(schedule) <= CLOCK_ERROR_MS_MAX,
            is_time_steady: is_calm && clock_error_ms(schedule) <= grace_ms / 20,
            operations,
        }
    }
}

fn draw_action(is_of_bucket: bool, random: &mut Random) -> ObjectAction {
    let (guard, flag) =
        (if random.below(3) == 0 { Guard::Unchanged } else { Guard::Any }, random.below(3) == 0);
    match (is_of_bucket, random.below(12)) {
        // Some objects lie in their manifests, and some have more chunks than are announced at first.
        (true, 0..=3) => {
            ObjectAction::Put([0, 5, 16, 40, 40, 70, 170, 170][random.below(8) as usize], guard)
        }
        (true, 4) => ObjectAction::PutInParts,
        (true, 5..=7) => ObjectAction::Delete(guard),
        (true, 8..=10) => ObjectAction::Get(flag),
        (true, _) => ObjectAction::List(flag),
        (false, 0..=4) => ObjectAction::Set(guard),
        (false, 5..=8) => ObjectAction::Unset,
        (false, _) => ObjectAction::Scan(flag),
    }
}

fn draw_delays(grace_ms: u64, random: &mut Random) -> Delays {
    match random.below(12) {
        0 => Delays { dies_after: Some(random.below(16)), ..Delays::default() },
        // Such a writer outlasts the grace period, and perhaps the traces of deletions.
        1 | 2 => Delays { one_in: 6, most_ms: 4 * grace_ms, ..Delays::default() },
        3..=6 => Delays { one_in: 3, most_ms: 30 << random.below(5), ..Delays::default() },
        _ => Delays::default(),
    }
}
