//! Invariant 17: every queue, buffer and table has a bound and keeps it. Checked here is the number
//! of operations that a node coordinates at the same time. The background jobs of feeds and indexes have
//! as much room again, which clients must not use. A transaction is admitted as a whole, and its
//! releases are never refused. Each try of a call may leave an ending, with a release for each key. A node admits no
//! further call while these fill its room, but any node may get the releases.

use quoit_core::Event;
use quoit_protocol::ClientRequest;

use super::Verdict;
use crate::plan::{STEPS_MAX, Schedule};

/// Maximum number of tries of a call, as the manual states it.
const TRIES_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Bounds {
    pub(crate) verdict: Verdict,
    /// The number of operations before the present event, if that is a client's request for a key.
    before_request: Option<usize>,
}

impl Bounds {
    /// Notes the number of operations that others have asked for, before an event is handled.
    pub(crate) fn on_event(&mut self, event: &Event, operations: usize) {
        use ClientRequest::{ChangeKey, EditKey, Get, Transact, Write};
        let is_for_key = matches!(
            event,
            Event::Client {
                message: Get(_) | Write(_) | ChangeKey(_) | EditKey(_) | Transact(_),
                ..
            }
        );
        self.before_request = is_for_key.then_some(operations);
    }

    /// Checks that number after the event was handled.
    pub(crate) fn on_turn(&mut self, operations: usize, schedule: &Schedule) {
        let of_clients = schedule.rarities.operations_max as usize;
        let (has_calls, has_jobs) = (
            schedule.extras.transactions.is_some()
                || schedule.extras.has_limits
                || schedule.extras.bank.is_some()
                || schedule.extras.stock.is_some()
                || schedule.extras.has_outage,
            schedule.extras.has_tracked_tables(),
        );
        let steps = if schedule.extras.has_limits {
            quoit_protocol::transaction::STEPS_MAX
        } else {
            STEPS_MAX as usize
        };
        let bound = match self.before_request {
            // One export may always go on: with its span, its page, and the read of a key.
            _ if !has_calls && !has_jobs => of_clients.max(3),
            Some(before) if before >= of_clients => before,
            _ if has_calls => (2 + schedule.machines.len() * TRIES_MAX * (1 + steps)) * of_clients,
            Some(_) | None => 2 * of_clients,
        };
        self.verdict.expect(operations <= bound, || {
            format!("{operations} operations at once; the bound is {bound}")
        });
    }
}
