//! How this node's wall clock compares with those of its peers. `NodeCore::check_clock` updates the result from the
//! readings in [`super::liveness`].

use quoit_ring::{CorrectedClock, HybridTime, WallTime};

use crate::time::{Instant, Now};

/// A peer's clock counts as ahead of this node's only beyond this difference, in milliseconds. Readings are rounded.
const ROUNDING_MS: u64 = 2;
/// How much further than its reading a peer's clock may be ahead, in milliseconds: pings take time to arrive.
const PING_DELAY_MS: u64 = 25;
/// How far a ballot may be ahead of the corrected clock and still be a cut time, in milliseconds. Clocks differ by less. After a
/// restart or a change of coordinators, ballots are up to 10 s ahead, and a restore would miss the writes of these seconds.
pub(crate) const CUT_LEAD_MS_MAX: u64 = 250;
/// How far restarts and changes of coordinators explain a lead of hybrid time, in milliseconds. Their leads can add up.
const HYBRID_LEAD_MS_MAX: u64 = 30_000;

/// The result of the last comparison of wall clocks.
pub(crate) struct WallClocks {
    /// The wall clock, corrected by the clocks of the peers. It decides when values expire.
    pub(crate) corrected: CorrectedClock,
    /// The latest time that the corrected clock has shown before a correction.
    shown: WallTime,
    /// Correction from this node's wall clock to the median of its peers, in ms; 0 while the difference is within
    /// `clock_offset_ms_max`.
    pub(crate) correction_ms: i64,
    /// Why this node coordinates neither writes nor reads of values that expire, as text for people: its clock is
    /// wrong. `None` if it coordinates them.
    pub(crate) problem: Option<String>,
    /// The fastest known wall clock minus this node's monotonic clock, in ms.
    pub(crate) fastest_ahead_ms: i64,
    /// Wall clock minus monotonic clock when the wall clock was last compared with the peers'.
    pub(crate) checked_ahead_ms: i64,
    /// Whether the wall clock was far beyond the last lease at the start. Either the node was down for long, or the
    /// clock is wrong.
    pub(crate) has_started_late: bool,
    /// While hybrid time is far ahead because the clocks were set back: a hybrid time, and when this node had it.
    lead: Option<(HybridTime, Instant)>,
}

impl WallClocks {
    /// The state before the first comparison. `ahead_ms` is this node's wall clock minus its monotonic clock.
    pub(crate) fn new(ahead_ms: i64, has_started_late: bool) -> Self {
        Self {
            corrected: CorrectedClock::new(ahead_ms),
            shown: WallTime(0),
            correction_ms: 0,
            problem: None,
            fastest_ahead_ms: i64::MIN,
            checked_ahead_ms: ahead_ms,
            has_started_late,
            lead: None,
        }
    }

    /// Corrects the corrected clock by these readings: see [`CorrectedClock::correct`].
    pub(crate) fn correct(&mut self, ahead_ms: Vec<i64>, now: Now) {
        self.shown = self.latest_shown(now);
        self.corrected.correct(ahead_ms);
    }

    /// Notes this node's hybrid time. `bound` is the latest one that the clocks explain, and `offset_ms_max` their tolerance.
    pub(crate) fn note_hybrid(
        &mut self,
        time: HybridTime,
        bound: HybridTime,
        offset_ms_max: u64,
        now: Instant,
    ) {
        // Adopted times never exceed the bound in force. So messages cannot move it.
        let in_force = bound.max(self.former_time(now).plus_ms(offset_ms_max));
        if time <= bound {
            self.lead = None;
        } else if time > in_force.plus_ms(HYBRID_LEAD_MS_MAX) {
            self.lead = Some((time, now));
        }
    }

    /// What the clocks would show if they had not been set back, as long as hybrid time is still far ahead. Otherwise zero.
    pub(crate) fn former_time(&self, now: Instant) -> HybridTime {
        self.lead.map_or(HybridTime::ZERO, |(time, at)| time.plus_ms(now.ms_since(at)))
    }

    /// A time after the cut times of all writes so far. Hybrid time is one, but it is often seconds ahead of them.
    pub(crate) fn latest_cut(&self, hybrid: WallTime, now: Now) -> WallTime {
        // The corrected clocks of other nodes may be a little ahead.
        let shown = WallTime(self.latest_shown(now).0.saturating_add(2 * CUT_LEAD_MS_MAX));
        // Then the clocks were set back before this node has started.
        let has_missed_times = hybrid.0.saturating_sub(shown.0) > HYBRID_LEAD_MS_MAX;
        if has_missed_times { hybrid } else { hybrid.min(shown) }
    }

    fn latest_shown(&self, now: Now) -> WallTime {
        self.shown.max(self.corrected.read(now.instant.0 / 1_000))
    }

    /// The latest time that the wall clock of any node may show.
    pub(crate) fn fastest(&self, now: Now) -> HybridTime {
        let ahead_ms = self.fastest_ahead_ms.saturating_sub(now.wall_ahead_ms());
        let ahead_ms = u64::try_from(ahead_ms).ok().filter(|it| *it > ROUNDING_MS);
        HybridTime::at(now.wall).plus_ms(ahead_ms.map_or(0, |it| it + PING_DELAY_MS))
    }
}
