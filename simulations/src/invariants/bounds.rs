//! Invariant 17: every queue, buffer and table has a bound and keeps it. Checked here is the number
//! of operations that a node coordinates at the same time. The background jobs of feeds and indexes have
//! as much room again, which clients must not use.

use quoit_core::Event;
use quoit_protocol::ClientRequest;

use super::Verdict;
use crate::plan::Schedule;

#[derive(Default)]
pub(crate) struct Bounds {
    pub(crate) verdict: Verdict,
    /// The number of operations before the present event, if that is a client's request for a key.
    before_request: Option<usize>,
}

impl Bounds {
    /// Notes the number of operations that others have asked for, before an event is handled.
    pub(crate) fn on_event(&mut self, event: &Event, operations: usize) {
        use ClientRequest::{ChangeKey, EditKey, Get, Write};
        let is_for_key = matches!(
            event,
            Event::Client { message: Get(_) | Write(_) | ChangeKey(_) | EditKey(_), .. }
        );
        self.before_request = is_for_key.then_some(operations);
    }

    /// Checks that number after the event was handled.
    pub(crate) fn on_turn(&mut self, operations: usize, schedule: &Schedule) {
        let of_clients = schedule.rarities.operations_max as usize;
        let bound = match self.before_request {
            _ if schedule.extras.tracking.is_none() => of_clients,
            Some(before) if before >= of_clients => before,
            Some(_) | None => 2 * of_clients,
        };
        self.verdict.expect(operations <= bound, || {
            format!("{operations} operations at once; the bound is {bound}")
        });
    }
}
