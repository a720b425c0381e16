//! The time up to which this node must create no dot, because it may be settled. New dots are later in any case. Only a date that
//! serves as a ballot (`coordinator::register`) has to be checked.

use quoit_ring::{Epoch, HybridTime};

/// See the module's docs.
#[derive(Debug, Default)]
pub(crate) struct ClosedTime {
    until: HybridTime,
    /// The epoch of the last check.
    epoch: Option<Epoch>,
}

impl ClosedTime {
    /// This node has promised to create no dot up to this time.
    pub(crate) fn close(&mut self, until: HybridTime) {
        self.until = self.until.max(until);
    }

    /// Whether a dot may have the time `date`. An earlier process or an earlier owner may have made promises, so the first check
    /// under each epoch closes all times up to `now`.
    pub(crate) fn is_open(&mut self, date: HybridTime, epoch: Epoch, now: HybridTime) -> bool {
        if self.epoch.replace(epoch) != Some(epoch) {
            self.close(now);
        }
        date > self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_a_promise_and_a_new_record_close_the_earlier_dates() {
        let mut closed = ClosedTime::default();
        assert!(!closed.is_open(HybridTime(9), Epoch(1), HybridTime(10)));
        assert!(closed.is_open(HybridTime(11), Epoch(1), HybridTime(30)));
        closed.close(HybridTime(20));
        assert!(!closed.is_open(HybridTime(20), Epoch(1), HybridTime(30)));
        assert!(closed.is_open(HybridTime(21), Epoch(1), HybridTime(30)));
        assert!(!closed.is_open(HybridTime(21), Epoch(2), HybridTime(30)));
    }
}
