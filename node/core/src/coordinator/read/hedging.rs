//! Hedged reads (Dean and Barroso, "The Tail at Scale", 2013): if replicas are slow, others are asked too, and the
//! first answers count. [`crate::shard::hedge_delay`] computes how long a read waits before it hedges.

use super::{Phase, ReadOperation};
use crate::turn::Turn;

impl ReadOperation {
    /// Asks more replicas, or writes back to more of them, because those that were asked are slow.
    pub(super) fn hedge(&mut self, turn: &mut Turn<'_>) {
        if let Some(at) = turn.outbox.costly().hedge_at(self.origin, turn.instant()) {
            self.wake_at = at;
            return;
        }
        self.wake_at = self.deadline;
        turn.observer.counters.hedged_reads += 1;
        let ask_all_at = self.began.plus_ms(turn.cluster.patience_ms(&self.tally));
        match &mut self.phase {
            // Hedge with one extra replica first. Asking all of them at once would multiply the load exactly when
            // replicas are slow; that is left for `read_patience_ms`.
            // In a joint configuration, one extra replica is not enough: only the source and the learner together
            // replace a staying owner.
            Phase::Collecting | Phase::Fetching { .. }
                if turn.instant() < ask_all_at && !self.tally.is_joint() =>
            {
                self.ask_next(turn);
                self.wake_at = ask_all_at;
            }
            Phase::Collecting | Phase::Fetching { .. } => while self.ask_next(turn) {},
            Phase::WritingBack { asked, .. } => {
                let slow = asked.len();
                self.write_back_to_others(slow, turn);
            }
            Phase::Answered { .. } => {}
        }
    }
}
