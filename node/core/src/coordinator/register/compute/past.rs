//! The part of a round in the history of a table: cut times, and reads of the past (`internals/history.md`).

use quoit_protocol::Sibling;
use quoit_ring::tracking::History;
use quoit_ring::{HybridTime, WallTime};

use super::{Basis, Bookkeeping, Computed, Outcome, ValueMissing, Verdict};
use crate::cluster::wall_clocks::CUT_LEAD_MS_MAX;
use crate::coordinator::past::{Past, past_of};

impl Basis<'_> {
    /// The history, if the writes of this round get cut times.
    pub(super) fn history(&self) -> Option<&History> {
        let Bookkeeping::Events { table, epoch, .. } = self.bookkeeping else { return None };
        table.history().filter(|history| history.applies_to(epoch))
    }
}

impl Computed {
    /// The cut time of a write that belongs to no transaction, and the least one of a transaction that has this key; `None` without
    /// a history. It is never after the ballot.
    pub(super) fn cut(&self, basis: &Basis<'_>) -> Option<WallTime> {
        let history = basis.history()?;
        // Unlike clocks, ballots keep the order of a client's writes to different keys.
        let latest = basis.judged_at.plus_ms(CUT_LEAD_MS_MAX);
        let is_timely = basis.ballot.time <= latest;
        // The corrected clock is behind by the delay of pings. By that clock alone, a restore would get writes from after its time.
        let by_clocks = HybridTime::at(basis.wall).clamp(basis.judged_at, latest);
        let time = if is_timely { basis.ballot.time } else { by_clocks };
        // Clocks can go back. The floor stands for the states of this key that were garbage-collected.
        let of_key = self.extension.as_ref().map(|it| it.cut.max(it.read_until));
        let earlier = basis.floor.wall().max(of_key.unwrap_or_default());
        // A restore may have read the key already, so no further write may count as part of its past.
        Some(time.wall().max(earlier).max(WallTime(history.closed.0 + 1)))
    }

    /// The outcome of a read of the value that the key had at a point in time.
    pub(super) fn report_past(&self, at: WallTime) -> Result<Outcome, ValueMissing> {
        let extension = self.extension.as_deref();
        let past = self.version.as_ref().map(|it| past_of(it, extension, self.bytes(), at));
        Ok(match past.unwrap_or(Past::Elsewhere) {
            Past::Elsewhere => Outcome::of(Verdict::Done),
            Past::OutOfLine => return Err(ValueMissing),
            Past::Value(None, ..) => Outcome::of(Verdict::ConditionFalse),
            Past::Value(Some(value), checksum, expires) => {
                let sibling = Sibling { value, checksum, expires, written: HybridTime::ZERO };
                Outcome { value: Some(sibling), ..Outcome::of(Verdict::Done) }
            }
        })
    }
}
