//! A machine: its clocks, its disk, its sorted tables, and the process that runs on it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quoit_core::{Instant, NodeCore, Now};
use quoit_ring::{ClusterRecord, HybridTime, NodeId, VnodeIndex, WallTime};
use quoit_storage::twin::disk::TwinDisk;
use quoit_storage::twin::engine::TwinTables;
use quoit_storage::version::BUCKET_MS_BITS;

use super::Event;
use super::storage::Worker;
use crate::plan::{self, Schedule, stream};

/// End of the digests' time bucket in which every world begins, in correct wall clock time. The
/// world begins shortly before it, because floors rise only to the ends of buckets, and a bucket
/// lasts 17 minutes.
const BUCKET_END_MS: u64 = 1_621_247 << BUCKET_MS_BITS;

/// The end of the last bucket that had ended `before_ms` before now; `None` if no bucket has ended
/// in this world by then. The first bucket ends `bucket_ends_ms` after the start of the world.
pub(super) fn last_bucket_end(
    now_ms: u64,
    bucket_ends_ms: u64,
    before_ms: u64,
) -> Option<HybridTime> {
    let since_ms = now_ms.checked_sub(bucket_ends_ms + before_ms)?;
    let end_ms = BUCKET_END_MS + (since_ms >> BUCKET_MS_BITS << BUCKET_MS_BITS);
    Some(HybridTime::at(WallTime(end_ms)))
}

const MILLION: i128 = 1_000_000;

/// A copy of a disk and its sorted tables, for [`crate::plan::Fault::Restore`].
pub(crate) struct Copy {
    /// When the copy was made.
    pub(crate) made_us: u64,
    pub(crate) disk: TwinDisk,
    pub(crate) tables: TwinTables,
}

/// Whether a machine runs a node of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The node is no member yet. It waits until a plan makes it one.
    Outside,
    /// The node belongs to the cluster. It runs unless a fault keeps it down.
    Inside,
    /// The node has left, or the machine is destroyed. The node never runs again.
    Gone,
}

pub(crate) struct Machine {
    pub(crate) plan: plan::Machine,
    pub(crate) standing: Standing,
    /// The correct wall clock time at which the world began.
    born_ms: u64,
    pub(crate) disk: TwinDisk,
    pub(crate) tables: TwinTables,
    pub(crate) copy: Option<Copy>,
    /// Offset of the wall clock by faults.
    pub(crate) jumped_ms: i64,
    /// Offset that the wall clock has half of the time, during a strobe.
    pub(crate) strobe_ms: i64,
    /// Additional duration of an fsync on a slow disk.
    pub(crate) more_sync_us: u64,
    /// Number of faults that keep writes to the disk from returning.
    pub(crate) hangs: u32,
    pub(crate) paused_until_us: u64,
    /// Events that wait for the end of a pause, in order.
    pub(crate) held: VecDeque<Event>,
    pub(crate) starts: u64,
    /// Number of times the machine has booted. A power failure adds one, a crash of the process
    /// does not.
    pub(crate) boots: u128,
    /// Number of faults that keep the node down. It can start when there are none.
    pub(crate) down: u32,
    /// Whether the power fails during the next commit.
    pub(crate) tears: bool,
    /// Whether stored data was damaged at any time.
    pub(crate) is_damaged: bool,
    /// Whether the node was to leave at any time. If that was cancelled, it may go on to give away what it held for
    /// members that were down.
    pub(crate) was_leaving: bool,
    /// Whether the disk was wiped or replaced since the last start.
    pub(crate) is_disk_replaced: bool,
    /// When the machine last lost data that it had acknowledged: by a wiped or replaced disk, or by
    /// a power failure before a sync.
    pub(crate) lost_data_us: Option<u64>,
    /// When the machine has last lost data that was synced. `register` tables have no other data.
    pub(crate) lost_synced_us: Option<u64>,
    /// Whether a power failure has taken writes that were not synced, and the node does not count everywhere yet.
    pub(crate) has_lost_unsynced: bool,
    /// For each key, the sibling set that the store last reported as durable.
    pub(crate) durable: BTreeMap<Bytes, Bytes>,
    /// The last known floor of each virtual node.
    pub(crate) floors: BTreeMap<VnodeIndex, HybridTime>,
    /// Virtual nodes that the core has told the store to distrust, and not to trust again since:
    /// the node learns them, or gives them up.
    pub(crate) untrusted: BTreeSet<VnodeIndex>,
    pub(crate) process: Option<Process>,
}

/// A running process of a node.
pub(crate) struct Process {
    pub(crate) core: NodeCore,
    pub(crate) worker: Worker,
    /// Number of this process among all processes of the world.
    pub(crate) life: u64,
    pub(crate) started_us: u64,
    /// Time of the next scheduled tick.
    pub(crate) tick_at: Option<u64>,
    /// Number of hints that the store held at the start.
    pub(crate) hints_recovered: u64,
    /// The last cluster record that the node has begun to save.
    pub(crate) adopting: Option<ClusterRecord>,
    /// Number of recoveries of the cluster in the record that the node follows.
    pub(crate) recoveries: usize,
    /// The members that the node's clients know from it.
    pub(crate) announced: Vec<NodeId>,
}

impl Machine {
    /// The machine with this index in the schedule.
    pub(crate) fn new(schedule: &Schedule, at: usize, standing: Standing) -> Self {
        Self {
            plan: schedule.machines[at].clone(),
            standing,
            born_ms: BUCKET_END_MS - schedule.bucket_ends_ms,
            disk: TwinDisk::new(stream(schedule.seed, "disk", at as u64).draw()),
            tables: TwinTables::new(),
            copy: None,
            jumped_ms: 0,
            strobe_ms: 0,
            more_sync_us: 0,
            hangs: 0,
            paused_until_us: 0,
            held: VecDeque::new(),
            starts: 0,
            boots: 1,
            down: 0,
            tears: false,
            is_damaged: false,
            was_leaving: false,
            is_disk_replaced: false,
            lost_data_us: None,
            lost_synced_us: None,
            has_lost_unsynced: false,
            durable: BTreeMap::new(),
            floors: BTreeMap::new(),
            untrusted: BTreeSet::new(),
            process: None,
        }
    }

    /// Whether requests wait for the storage thread.
    pub(crate) fn is_behind(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.worker.is_behind())
    }

    /// The clocks of the machine at a time of the world. The monotonic clock drifts but never runs
    /// backwards. The wall clock also jumps.
    pub(crate) fn now(&self, at_us: u64) -> Now {
        let drifted = at_us as i128 * (MILLION + self.plan.drift_ppm as i128) / MILLION;
        let local_us = u64::try_from(drifted).expect("time is positive");
        let strobe_ms = if (at_us / 10_000).is_multiple_of(2) { 0 } else { self.strobe_ms };
        let off_ms = self.plan.offset_ms + self.jumped_ms + strobe_ms;
        let wall = (self.born_ms + local_us / 1_000).saturating_add_signed(off_ms);
        Now { instant: Instant(local_us), wall: WallTime(wall) }
    }

    /// The time of the world at which the monotonic clock shows `instant`, rounded up: a tick must
    /// not come before its deadline.
    pub(crate) fn when(&self, instant: Instant) -> u64 {
        let rate = MILLION + self.plan.drift_ppm as i128;
        let at_us = (instant.0 as i128 * MILLION + rate - 1) / rate;
        u64::try_from(at_us).unwrap_or(u64::MAX)
    }
}
