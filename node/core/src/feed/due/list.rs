//! The passes over the due list of one table.
//!
//! A pass goes through the keys that were overdue at its beginning, so it ends, and a key that stays due hides no other one.
//!
//! - A **short pass** begins where the last pass ended, so it reports each key once. Only the key's first replica reports, and it
//!   only offers events: if a publisher is merely behind, a round for each key would slow the publisher down further.
//! - A **full pass** begins at the front. It has a round settle each key that is still there. The other replicas report too, a
//!   little later, because only they may hold the state. Full passes take at most a quarter of the time.
//!   In a long list, it too only offers the events of a lane that **advances**, which means that its first key changes. A key that is
//!   stuck becomes the first one.
//!
//! The flag of a change is due at the hybrid time of the change, which a fast clock can put minutes ahead. So a full pass also takes the
//! changes up to the hybrid time at which the last one began.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quoit_ring::tracking::Lane;
use quoit_ring::{HybridTime, Placement, TableId, VnodeIndex, WallTime};
use quoit_storage::layout::due_prefix;
use quoit_storage::store::{DueKey, DueKeys, DueSearch};

use crate::time::Instant;

/// How long a key is due before its first replica reports it, in milliseconds.
pub(crate) const OVERDUE_MS: u64 = 1_000;
/// How much longer the other replicas wait, in milliseconds.
const OTHERS_WAIT_MS: u64 = 2_000;
/// Shortest and longest pause between two full passes, in milliseconds.
const FULL_PAUSE_MS: (u64, u64) = (1_000, 30_000);
/// A pass is busy if this replica is the first one of more keys. The other replicas are then probably busy too.
const BUSY_KEYS: usize = 256;
/// Maximum number of successive full passes that leave the keys of other first replicas alone, because they are busy.
const BUSY_PASSES_MAX: u8 = 3;

/// Number of overdue keys above which a list is long.
const LONG_KEYS: usize = 32;
/// How long the first key of a lane may stay while the lane still advances, in milliseconds. A batch between datacenters takes seconds.
const ADVANCE_MS: u64 = 5_000;

/// The due list of a table, as the job knows it.
pub(super) struct List {
    placement: Placement,
    /// The virtual nodes of which this node is a primary. The keys of others belong to their owners.
    vnodes: Arc<BTreeSet<VnodeIndex>>,
    /// See [`List::earliest`].
    earliest: Option<HybridTime>,
    progress: Progress,
}

/// What a list keeps when the record changes.
#[derive(Default)]
struct Progress {
    lag_ms: u64,
    pass: Option<Pass>,
    /// The keys that are due up to this time were reported once.
    reported: HybridTime,
    full_at: Instant,
    hybrid_times: HybridTimes,
    /// Number of successive full passes that were busy.
    busy_passes: u8,
    /// The lanes of the last full pass.
    fronts: Fronts,
    /// Whether that pass has found a long list.
    is_long: bool,
}

/// For each lane: the due time of its first key with events, and since when that is so.
type Fronts = BTreeMap<Lane, (HybridTime, Instant)>;

/// The hybrid times at which the last three full passes began, the latest first. They are zero in a table without flags.
type HybridTimes = [HybridTime; 3];

struct Pass {
    /// Where the next step begins.
    from: Bytes,
    /// The latest due time, by the corrected clock.
    until: HybridTime,
    /// Those before this pass; zero in a short one.
    hybrid_times: HybridTimes,
    is_full: bool,
    began: Instant,
    /// Number of keys so far of which this replica is the first one.
    own_keys: usize,
    /// Number of all keys so far.
    keys: usize,
    fronts: Fronts,
}

/// What is done for a key that is overdue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Report {
    Nothing,
    /// The key is offered to its publisher.
    Offer,
    /// The replicas are brought to agree on the key, which is then offered if it has events.
    Settle,
}

impl List {
    pub(super) fn new(
        placement: Placement,
        vnodes: Arc<BTreeSet<VnodeIndex>>,
        former: Option<Self>,
    ) -> Self {
        let progress = former.map(|list| list.progress).unwrap_or_default();
        Self { placement, vnodes, earliest: Some(HybridTime::ZERO), progress }
    }

    pub(super) fn lag_ms(&self) -> u64 {
        self.progress.lag_ms
    }

    /// The earliest due time; zero while that is unknown, and `None` if the list is empty.
    pub(super) fn earliest(&self) -> Option<HybridTime> {
        self.earliest
    }

    pub(super) fn is_passing(&self) -> bool {
        self.progress.pass.is_some()
    }

    /// Begins a pass, unless one is under way. `time` is the corrected clock. A table with flags has the hybrid time too.
    pub(super) fn begin_pass(
        &mut self,
        time: HybridTime,
        hybrid: Option<HybridTime>,
        now: Instant,
    ) {
        if self.is_passing() {
            return;
        }
        let progress = &mut self.progress;
        let is_full = progress.full_at <= now;
        let mut hybrid_times = HybridTimes::default();
        if let Some(hybrid) = hybrid.filter(|_| is_full) {
            hybrid_times = progress.hybrid_times;
            progress.hybrid_times = [hybrid, hybrid_times[0], hybrid_times[1]];
        }
        progress.pass = Some(Pass {
            from: Bytes::new(),
            until: before(time, OVERDUE_MS),
            hybrid_times,
            is_full,
            began: now,
            own_keys: 0,
            keys: 0,
            fronts: Fronts::new(),
        });
    }

    /// The next step of the pass.
    pub(super) fn search(&self, table: TableId, keys_max: usize) -> DueSearch {
        let Progress { pass, reported, .. } = &self.progress;
        let (from, until) = match pass {
            Some(Pass { from, until, is_full: false, .. }) if from.is_empty() => {
                let first = reported.0.saturating_add(1).to_be_bytes();
                ([&due_prefix(table)[..], &first].concat().into(), *until)
            }
            Some(pass) => (pass.from.clone(), pass.until.max(pass.hybrid_times[0])),
            None => (Bytes::new(), HybridTime::ZERO),
        };
        let (placement, vnodes) = (self.placement, self.vnodes.clone());
        DueSearch { table, placement, vnodes, from, until, keys_max }
    }

    /// Decides what is done for a key of the pass. `is_first`: this replica is the key's first one.
    pub(super) fn report(&mut self, key: &DueKey, lane: Option<Lane>, is_first: bool) -> Report {
        let Progress { pass, reported, busy_passes, fronts, is_long, .. } = &mut self.progress;
        let Some(pass) = pass else { return Report::Nothing };
        let [taken, taken_before, left] =
            if key.is_flagged_change { pass.hybrid_times } else { HybridTimes::default() };
        if key.due > pass.until.max(taken) {
            return Report::Nothing;
        }
        pass.own_keys += usize::from(is_first);
        pass.keys += 1;
        let advances = lane.filter(|_| key.has_events).is_some_and(|lane| {
            let same = fronts.get(&lane).copied().filter(|(due, _)| *due == key.due);
            let (_, since) =
                pass.fronts.entry(lane).or_insert(same.unwrap_or((key.due, pass.began)));
            pass.began.ms_since(*since) < ADVANCE_MS
        });
        if advances && (*is_long || pass.keys > LONG_KEYS) {
            return if is_first { Report::Offer } else { Report::Nothing };
        }
        let is_new = key.due > taken_before.max(*reported);
        let left = left.max(before(pass.until, OTHERS_WAIT_MS));
        let is_left = pass.is_full && *busy_passes == 0 && key.due <= left;
        match is_first {
            true if is_new && key.has_events => Report::Offer,
            true => Report::Settle,
            false if is_left && !is_new => Report::Settle,
            false => Report::Nothing,
        }
    }

    /// A step has ended.
    pub(super) fn on_step(&mut self, found: DueKeys, time: HybridTime, now: Instant) {
        let progress = &mut self.progress;
        progress.lag_ms = found.earliest.map_or(0, |it| time.wall().0.saturating_sub(it.wall().0));
        self.earliest = if found.is_complete { found.earliest } else { Some(HybridTime::ZERO) };
        let Some(pass) = progress.pass.take() else { return };
        if let Some(from) = found.next {
            progress.pass = Some(Pass { from, ..pass });
            return;
        }
        progress.reported = pass.until;
        if pass.is_full {
            let pause_ms = (3 * now.ms_since(pass.began)).clamp(FULL_PAUSE_MS.0, FULL_PAUSE_MS.1);
            progress.full_at = now.plus_ms(pause_ms);
            let is_busy = pass.own_keys > BUSY_KEYS && progress.busy_passes < BUSY_PASSES_MAX;
            progress.busy_passes = if is_busy { progress.busy_passes + 1 } else { 0 };
            progress.is_long = pass.keys > LONG_KEYS;
            progress.fronts = pass.fronts;
        }
    }
}

fn before(time: HybridTime, ms: u64) -> HybridTime {
    HybridTime::at(WallTime(time.wall().0.saturating_sub(ms)))
}
