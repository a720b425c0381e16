//! Slows the writers of a lane whose publisher is far behind, so that the lag is bounded.
//!
//! A coordinator sees when the events of its keys are published: by their trims, or as their flags are cleared. While these come late,
//! each one pays for three quarters of a new write, so the backlog shrinks. A lane that publishes nothing slows nobody, because
//! an outage of a feed must not become one of its table.

use std::collections::BTreeMap;

use quoit_protocol::quota::lag_message;
use quoit_protocol::{Failure, FailureCode};
use quoit_ring::tracking::Lane;
use quoit_ring::{TableId, WallTime};
use quoit_storage::layout::StoredKey;

use crate::feed::due::DueJob;
use crate::messages::lane::LaneId;
use crate::messages::operation::not_done;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry::corrected_time;

/// Age from which an event is published late, in milliseconds. The due job replaces a lost offer sooner.
const LATE_MS: u64 = 3_000;
/// How long a lane is slowed after its last late event, in milliseconds. A batch between datacenters takes seconds.
const SLOWED_MS: u64 = 5_000;
/// The credit that a write takes, and that an event in time gives.
const WRITE_CREDIT: i32 = 1_000;
/// The credit that a late event gives.
const LATE_CREDIT: i32 = 750;
/// The credit with which a lane begins.
const CREDIT_FIRST: i32 = 100 * WRITE_CREDIT;
/// Maximum credit of a lane. It bridges the time between two batches.
const CREDIT_MAX: i32 = 500 * WRITE_CREDIT;
/// The pause that a refusal asks for, in milliseconds.
const PAUSE_MS: u32 = 20;

/// The lanes that have published late.
#[derive(Debug, Default)]
pub(crate) struct BackPressure(BTreeMap<LaneId, Slowed>);

#[derive(Debug)]
struct Slowed {
    credit: i32,
    ends: Instant,
}

impl BackPressure {
    /// An event of the time `made` is published. `witnesses` is the number of nodes that see this, and share its credit.
    pub(crate) fn on_published(
        &mut self,
        key: &StoredKey,
        made: WallTime,
        witnesses: u8,
        turn: &Turn<'_>,
    ) {
        let Some(lane) = lane_of(key, turn) else { return };
        let is_late = corrected_time(turn).wall().0.saturating_sub(made.0) >= LATE_MS;
        if is_late {
            let ends = turn.instant().plus_ms(SLOWED_MS);
            self.0.entry(lane).or_insert(Slowed { credit: CREDIT_FIRST, ends }).ends = ends;
        }
        if let Some(Slowed { credit, .. }) = self.0.get_mut(&lane) {
            let earned = if is_late { LATE_CREDIT } else { WRITE_CREDIT };
            *credit = CREDIT_MAX.min(*credit + earned / i32::from(witnesses));
        }
    }

    /// The failure for a write that has to wait. Any other write is charged.
    pub(crate) fn refusal(
        &mut self,
        key: &StoredKey,
        due: &DueJob,
        turn: &Turn<'_>,
    ) -> Option<Failure> {
        let credit = self.credit(key, due, turn)?;
        if *credit < WRITE_CREDIT {
            return throttled(key.table(), turn);
        }
        *credit -= WRITE_CREDIT;
        None
    }

    /// Charges a step of a transaction, also without credit. A refusal would waste the other steps.
    pub(crate) fn charge(&mut self, key: &StoredKey, due: &DueJob, turn: &Turn<'_>) {
        if let Some(credit) = self.credit(key, due, turn) {
            *credit = (*credit - WRITE_CREDIT).max(-CREDIT_MAX);
        }
    }

    /// The failure for a new transaction that writes to a table, while the steps of earlier ones are not paid for.
    pub(crate) fn refusal_of_call(
        &self,
        table: TableId,
        due: &DueJob,
        turn: &Turn<'_>,
    ) -> Option<Failure> {
        let mut lanes =
            self.0.range(LaneId { table, lane: Lane(0) }..=LaneId { table, lane: Lane(u8::MAX) });
        lanes.find(|(lane, it)| it.credit < 0 && it.is_in_force(**lane, due, turn))?;
        throttled(table, turn)
    }

    /// The credit of a key's lane, if that is slowed.
    fn credit(&mut self, key: &StoredKey, due: &DueJob, turn: &Turn<'_>) -> Option<&mut i32> {
        // Also forgets the lanes that nobody writes any more.
        while self.0.values().next()?.ends <= turn.instant() {
            self.0.pop_first();
        }
        let lane = lane_of(key, turn)?;
        Some(&mut self.0.get_mut(&lane).filter(|it| it.is_in_force(lane, due, turn))?.credit)
    }
}

impl Slowed {
    /// The table's lag has to confirm the age of the events, because one about an expiry seems as old as its write.
    fn is_in_force(&self, lane: LaneId, due: &DueJob, turn: &Turn<'_>) -> bool {
        turn.instant() < self.ends && due.lag_ms(lane.table) >= LATE_MS
    }
}

/// For an ordinary overload, clients would hold back their requests to other tables too.
fn throttled(table: TableId, turn: &Turn<'_>) -> Option<Failure> {
    let failure = not_done(FailureCode::Overloaded, lag_message(turn.cluster.table(table)?));
    Some(Failure { retry_after_ms: PAUSE_MS, ..failure })
}

fn lane_of(key: &StoredKey, turn: &Turn<'_>) -> Option<LaneId> {
    LaneId::of_item(key, turn.cluster.consensus.current()?)
}
