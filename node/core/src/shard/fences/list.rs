//! The fences in memory: by their calls for rounds, and in the order of their arrival for reports.

use std::collections::{BTreeMap, VecDeque};

use quoit_storage::store::{CALL_SECONDS, CallFence};
use quoit_storage::version::ChangeName;

use crate::messages::calls::FenceCursor;
use crate::time::Instant;

/// Maximum number of fences. They take about 20 MiB. Beyond that the oldest ones end early.
pub(super) const FENCES_MAX: usize = 1 << 18;
/// Maximum number of fences in a report.
const REPORTED_MAX: usize = 2_000;

#[derive(Default)]
pub(super) struct FenceList {
    attempts: BTreeMap<ChangeName, u64>,
    /// Each with the time at which it had its age.
    order: VecDeque<(CallFence, Instant)>,
    /// The place of the first one.
    first: FenceCursor,
}

impl FenceList {
    pub(super) fn new(mut fences: Vec<CallFence>, run: u64, now: Instant) -> Self {
        let mut list = Self { first: FenceCursor { run, count: 0 }, ..Self::default() };
        fences.sort_unstable_by_key(|fence| fence.age_seconds);
        fences.into_iter().rev().for_each(|fence| _ = list.add(fence, now));
        list
    }

    pub(super) fn of(&self, call: ChangeName) -> Option<u64> {
        self.attempts.get(&call).copied()
    }

    /// Returns whether the fence is new.
    pub(super) fn add(&mut self, fence: CallFence, now: Instant) -> bool {
        // Otherwise full lists would report to each other what they have just dropped, and drop new fences for it.
        let oldest = self.order.front().filter(|_| self.order.len() + 1 >= FENCES_MAX);
        let ends_at = oldest.map_or(CALL_SECONDS, |it| aged(it, now).age_seconds / 2 + 1);
        let is_new = self.of(fence.call) < Some(fence.attempt) && fence.age_seconds < ends_at;
        if is_new {
            self.expire(now);
            self.attempts.insert(fence.call, fence.attempt);
            self.order.push_back((fence, now));
        }
        is_new
    }

    /// Forgets the fences that have expired, and makes room for another one.
    pub(super) fn expire(&mut self, now: Instant) {
        while let Some(oldest) = self.order.front().map(|it| aged(it, now))
            && (oldest.age_seconds >= CALL_SECONDS || self.order.len() >= FENCES_MAX)
        {
            if self.of(oldest.call) == Some(oldest.attempt) {
                self.attempts.remove(&oldest.call);
            }
            self.order.pop_front();
            self.first.count += 1;
        }
    }

    pub(super) fn end(&self) -> FenceCursor {
        FenceCursor { count: self.first.count + self.order.len() as u64, ..self.first }
    }

    /// The fences of one report, and where the next one begins.
    pub(super) fn after(
        &self,
        from: FenceCursor,
        now: Instant,
    ) -> (impl Iterator<Item = CallFence>, FenceCursor) {
        let known = if from.run == self.first.run { from.count } else { 0 };
        let start = (known.clamp(self.first.count, self.end().count) - self.first.count) as usize;
        let end = self.order.len().min(start + REPORTED_MAX);
        let next = FenceCursor { count: self.first.count + end as u64, ..self.first };
        (self.order.range(start..end).map(move |it| aged(it, now)), next)
    }
}

fn aged((fence, since): &(CallFence, Instant), now: Instant) -> CallFence {
    CallFence { age_seconds: fence.age_seconds + now.ms_since(*since) / 1_000, ..*fence }
}

#[cfg(test)]
mod tests {
    use quoit_ring::VnodeIndex;

    use super::*;

    const NOW: Instant = Instant(0);

    fn fence(call: u64, attempt: u64, age_seconds: u64) -> CallFence {
        CallFence { call: ChangeName(call), attempt, vnode: VnodeIndex(0), age_seconds }
    }

    #[test]
    fn the_greatest_fence_of_a_call_lasts_for_its_own_time() {
        let mut list = FenceList::new(vec![fence(1, 3, 0), fence(1, 2, 60)], 7, NOW);
        assert!(!list.add(fence(1, 2, 0), NOW));
        for (seconds, attempt) in [(CALL_SECONDS - 1, Some(3)), (CALL_SECONDS, None)] {
            list.expire(NOW.plus_ms(1_000 * seconds));
            assert_eq!(list.of(ChangeName(1)), attempt);
        }
    }

    #[test]
    fn a_full_list_does_not_take_back_what_it_has_dropped() {
        let mut list = FenceList::new(
            (0..FENCES_MAX as u64).map(|call| fence(call, 2, 600)).collect(),
            7,
            NOW,
        );
        let oldest = list.order[0].0;
        assert!((2..4).all(|attempt| list.add(fence(u64::MAX, attempt, 1), NOW)));
        assert!(list.of(oldest.call).is_none() && !list.add(oldest, NOW));
    }

    #[test]
    fn reports_continue_at_their_cursor_unless_the_node_has_restarted() {
        let list = FenceList::new((0..2_005).map(|call| fence(call, 2, 0)).collect(), 7, NOW);
        let report = |from| (list.after(from, NOW).0.count(), list.after(from, NOW).1);
        let (count, next) = report(FenceCursor { run: 6, count: 1_000 });
        assert_eq!((count, report(next)), (REPORTED_MAX, (5, list.end())));
        assert_eq!(report(FenceCursor { run: 7, count: u64::MAX }), (0, list.end()));
    }
}
