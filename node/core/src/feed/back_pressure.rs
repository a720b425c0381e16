//! Slows the writers of a lane whose publisher is far behind, so that the lag is bounded.
//!
//! A coordinator sees when the events of its keys are published: by their trims, or as their flags are cleared. While these come late,
//! each one pays for three quarters of a new write, so the backlog shrinks. A lane that publishes nothing slows nobody, because
//! an outage of a feed must not become one of its table.

use std::collections::BTreeMap;

use quoit_protocol::quota::Exceeded;
use quoit_protocol::{Failure, FailureCode};
use quoit_ring::HybridTime;
use quoit_storage::layout::StoredKey;

use crate::messages::lane::LaneId;
use crate::messages::operation::not_done;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry::corrected_time;

/// Age from which an event is published late, in milliseconds. The due job replaces a lost offer sooner.
const LATE_MS: u64 = 3_000;
/// How long a lane is slowed after its last late event, in milliseconds.
const SLOWED_MS: u64 = 2_000;
/// The credit that a write takes.
const WRITE_CREDIT: u32 = 1_000;
/// The credit that a late event gives.
const EVENT_CREDIT: u32 = 750;
/// The credit with which a lane begins, and its maximum. It bridges the time between two batches.
const CREDIT_MAX: u32 = 500 * WRITE_CREDIT;
/// The pause that a refusal asks for, in milliseconds.
const PAUSE_MS: u32 = 20;

/// The lanes that are slowed, each with its credit and the end.
#[derive(Debug, Default)]
pub(crate) struct BackPressure(BTreeMap<LaneId, (u32, Instant)>);

impl BackPressure {
    /// An event of this age is published. `witnesses` is the number of nodes that see this, and share its credit.
    pub(crate) fn on_published(
        &mut self,
        key: &StoredKey,
        age_ms: u64,
        witnesses: u32,
        turn: &Turn<'_>,
    ) {
        let Some(lane) = lane_of(key, turn) else { return };
        if age_ms < LATE_MS {
            self.0.remove(&lane);
            return;
        }
        let credit =
            self.0.get(&lane).map_or(CREDIT_MAX, |(credit, _)| credit + EVENT_CREDIT / witnesses);
        self.0.insert(lane, (credit.min(CREDIT_MAX), turn.instant().plus_ms(SLOWED_MS)));
    }

    /// The failure for a write that has to wait. Any other write takes its credit.
    pub(crate) fn refusal(&mut self, key: &StoredKey, turn: &Turn<'_>) -> Option<Failure> {
        // Also forgets the lanes that nobody writes any more.
        while self.0.first_key_value()?.1.1 <= turn.instant() {
            self.0.pop_first();
        }
        let (credit, _) =
            self.0.get_mut(&lane_of(key, turn)?).filter(|(_, ends)| turn.instant() < *ends)?;
        if *credit >= WRITE_CREDIT {
            *credit -= WRITE_CREDIT;
            return None;
        }
        // For an overload, clients would hold back their requests to other tables too.
        let reason = format!(
            "{}{} is written faster than its feed and its indexes follow: send less, and see the lag in `quoit status`",
            Exceeded::Rate.beginning(),
            turn.cluster.table(key.table())?.name
        );
        Some(Failure { retry_after_ms: PAUSE_MS, ..not_done(FailureCode::Overloaded, reason) })
    }
}

/// How long ago an event was made.
pub(crate) fn age_ms(made: HybridTime, turn: &Turn<'_>) -> u64 {
    corrected_time(turn).wall().0.saturating_sub(made.wall().0)
}

fn lane_of(key: &StoredKey, turn: &Turn<'_>) -> Option<LaneId> {
    LaneId::of_item(key, turn.cluster.consensus.current()?)
}
