//! The reasons for which hints are dropped, and their counters.

use crate::observer::counters::HintCounters;

/// Why a hint is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DropReason {
    Expired,
    Full,
    Unreadable,
    Absent,
    TooLarge,
    TableDropped,
    NotAReplica,
}

impl HintCounters {
    pub(crate) fn drop_for(&mut self, reason: DropReason, number: u64) {
        let counter = match reason {
            DropReason::Expired => &mut self.expired,
            DropReason::Full => &mut self.full,
            DropReason::Unreadable => &mut self.unreadable,
            DropReason::Absent => &mut self.absent,
            DropReason::TooLarge => &mut self.too_large,
            DropReason::TableDropped => &mut self.table_dropped,
            DropReason::NotAReplica => &mut self.not_a_replica,
        };
        *counter += number;
    }
}
