//! The **history** of a table: the values that writes have replaced, from which the table can be restored as it was at a point in
//! time (`internals/history.md`). Users know it as point-in-time recovery.
//!
//! A history gets the events of its table like a feed, but has a hidden table of its own. So feeds come and go beside it.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Phase, Restore, TrackingError};
use crate::{ConflictPolicy, Epoch, Table, TableId, TableKind, WallTime};

/// How long the publishers may need to learn of a longer period, in milliseconds.
const SPREAD_MS: u64 = 60_000;

/// The history of a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct History {
    /// The hidden table with the replaced values. A history that begins anew has another one.
    pub id: TableId,
    /// The progress, up to [`Phase::Active`].
    pub phase: Phase,
    /// The first epoch whose writes the history has. While it is [`Phase::Preparing`], the epoch in which that began.
    pub first: Epoch,
    /// How far back a restore may go, in milliseconds.
    pub period_ms: u64,
    /// When the history became [`Phase::Active`].
    pub since: WallTime,
    /// The latest time to which a restore has gone. All further writes count as later.
    pub closed: WallTime,
    /// If the period has become longer: the earlier one, and the time up to which values were stored for that one.
    shorter: Option<(u64, WallTime)>,
    /// The table's encoding has it apart, because released clients know only the other fields.
    #[serde(skip)]
    pub breaks: Breaks,
}

/// How accepted losses have broken the chains of batches in a history.
///
/// The state of a lane may go back with a loss, and would give the numbers of stored batches again. So all lanes leap to unused numbers.
/// Nothing leads to the batches before the leap any more: a restore finds them by a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Breaks {
    count: u32,
    /// No value in the batches before the last leap was replaced later; `None` until the voters have dated that leap.
    until: Option<WallTime>,
}

impl Breaks {
    /// The greatest number that a batch before the last leap can have; 0 without one.
    pub fn base(self) -> u64 {
        u64::from(self.count.min(1 << 23)) << 40
    }

    /// Whether a restore to this time needs batches from before the last leap.
    pub fn concern(self, at: WallTime) -> bool {
        self.count > 0 && self.until.is_none_or(|until| at < until)
    }

    pub(super) fn add(&mut self) {
        *self = Self { count: self.count.saturating_add(1), until: None };
    }

    pub(super) fn is_undated(self) -> bool {
        self.count > 0 && self.until.is_none()
    }

    /// Cut times may be ahead of the clocks. A generous time costs only scans.
    pub(super) fn date(&mut self, now: WallTime) {
        if self.is_undated() {
            self.until = Some(WallTime(now.0.saturating_add(History::SPARE_MS)));
        }
    }
}

/// The times to which a table can be restored, both included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// The earliest time.
    pub earliest: WallTime,
    /// The latest time.
    pub latest: WallTime,
}

/// The times at which a key has held a value. The lifetimes of one key's values do not overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lifetime {
    /// The cut time of the write that has stored the value; zero if the value is older than the history.
    pub from: WallTime,
    /// The cut time of the write that has replaced the value (excluded).
    pub until: WallTime,
}

impl Table {
    /// The history, in any phase, if point-in-time recovery is on.
    pub fn history(&self) -> Option<&History> {
        self.tracking.as_ref()?.history.as_ref()
    }

    /// Checks that the table can have a history with this period.
    pub(super) fn check_history(&self, period_ms: u64) -> Result<(), TrackingError> {
        if !matches!(self.kind(), TableKind::Plain | TableKind::Items | TableKind::Ordered) {
            return Err(TrackingError::HistoryKind(self.facts().noun));
        }
        if self.options.policy != ConflictPolicy::Register {
            return Err(TrackingError::HistoryPolicy(self.options.policy));
        }
        if !(History::PERIOD_MS_MIN..=History::PERIOD_MS_MAX).contains(&period_ms) {
            return Err(TrackingError::Period);
        }
        if self.restore.as_deref().is_some_and(Restore::is_incomplete) {
            return Err(TrackingError::Restoring);
        }
        Ok(())
    }
}

impl History {
    /// The shortest period: 1 hour.
    pub const PERIOD_MS_MIN: u64 = 3_600_000;
    /// The longest period: 35 days, as in DynamoDB.
    pub const PERIOD_MS_MAX: u64 = 35 * 24 * Self::PERIOD_MS_MIN;
    /// How much longer than the period values are kept: 6 hours. A restore to the earliest time has this long to read them.
    pub const SPARE_MS: u64 = 6 * Self::PERIOD_MS_MIN;

    pub(super) fn new(id: TableId, phase: Phase, first: Epoch, period_ms: u64) -> Self {
        let (since, closed) = Default::default();
        Self {
            id,
            phase,
            first,
            period_ms,
            since,
            closed,
            shorter: None,
            breaks: Breaks::default(),
        }
    }

    /// Whether the writes of this epoch have cut times, and leave their old values to this history.
    pub fn applies_to(&self, epoch: Epoch) -> bool {
        self.phase != Phase::Preparing && self.first <= epoch
    }

    /// The times to which a restore can go now; `None` until the history is active.
    pub fn window(&self, now: WallTime) -> Option<Window> {
        let before = |period_ms| WallTime(now.0.saturating_sub(period_ms));
        let by_shorter = self.shorter.map(|(period_ms, until)| before(period_ms).min(until));
        let earliest = self.since.max(before(self.period_ms)).max(by_shorter.unwrap_or_default());
        // The writes since the last restore have this cut time, or a later one.
        let latest = now.max(earliest).max(WallTime(self.closed.0.saturating_add(1)));
        (self.phase == Phase::Active).then_some(Window { earliest, latest })
    }

    /// Stored values keep their expiry, so after a longer period is set, the window grows only as time passes.
    pub(super) fn set_period(&mut self, period_ms: u64, now: WallTime) {
        if period_ms > self.period_ms {
            let matters = |(_, until): &(u64, WallTime)| now.0 < until.0 + self.period_ms;
            let former_ms = self.shorter.filter(matters).map_or(u64::MAX, |(ms, _)| ms);
            self.shorter = Some((self.period_ms.min(former_ms), WallTime(now.0 + SPREAD_MS)));
        }
        self.period_ms = period_ms;
    }
}

impl Window {
    /// Whether a restore can go to this time.
    pub fn contains(self, at: WallTime) -> bool {
        (self.earliest..=self.latest).contains(&at)
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {} to {}", self.earliest.utc_text(), self.latest.utc_text())
    }
}

impl Lifetime {
    /// Whether the key has held the value at this time.
    pub fn contains(self, at: WallTime) -> bool {
        self.from <= at && at < self.until
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR_MS: u64 = History::PERIOD_MS_MIN;

    fn active(period_ms: u64) -> History {
        History::new(TableId(2), Phase::Active, Epoch(1), period_ms)
    }

    #[test]
    fn the_window_grows_with_the_time_after_the_period_has_become_longer() {
        let mut history = active(2 * HOUR_MS);
        history.set_period(10 * HOUR_MS, WallTime(100 * HOUR_MS));
        let earliest = |hour: u64| history.window(WallTime(hour * HOUR_MS)).unwrap().earliest.0;
        assert_eq!(earliest(100), 98 * HOUR_MS);
        assert_eq!(earliest(101), 99 * HOUR_MS);
        assert_eq!(earliest(105), 100 * HOUR_MS + SPREAD_MS);
        assert_eq!(earliest(111), 101 * HOUR_MS);
    }

    proptest! {
        #[test]
        fn no_value_that_was_replaced_within_the_window_has_outlived_its_period(
            hours in prop::collection::vec(prop::option::weighted(0.3, 1_u64..20), 1..80)
        ) {
            let (mut history, mut stored) = (active(HOUR_MS), Vec::new());
            for (hour, period) in hours.into_iter().enumerate() {
                let now = WallTime(hour as u64 * HOUR_MS);
                stored.push((now, now.0 + history.period_ms));
                if let Some(period) = period {
                    history.set_period(period * HOUR_MS, now);
                }
                let earliest = history.window(now).unwrap().earliest;
                prop_assert!(stored.iter().all(|(until, kept)| *until <= earliest || *kept >= now.0));
            }
        }
    }
}
