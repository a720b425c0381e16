//! Counts the unanswered operations of each client, so that one client cannot use up the node's limit for all.

use std::collections::{BTreeMap, BTreeSet};

use crate::storage::tag::ConnectionId;

/// The ids of all clients' requests for which an operation was begun and that have not been answered.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    of_client: BTreeMap<ConnectionId, BTreeSet<u64>>,
}

impl InFlight {
    /// Number of unanswered operations of a client.
    pub(crate) fn count(&self, connection: ConnectionId) -> usize {
        self.of_client.get(&connection).map_or(0, BTreeSet::len)
    }

    /// Notes that an operation begins. Each operation is answered exactly once, even if its client has
    /// disconnected, so no entry stays behind.
    pub(crate) fn begin(&mut self, connection: ConnectionId, request: u64) {
        self.of_client.entry(connection).or_default().insert(request);
    }

    /// Notes that a request is answered. Returns whether an operation had been begun for it.
    pub(crate) fn end(&mut self, connection: ConnectionId, request: u64) -> bool {
        let Some(requests) = self.of_client.get_mut(&connection) else { return false };
        let had_begun = requests.remove(&request);
        if requests.is_empty() {
            self.of_client.remove(&connection);
        }
        had_begun
    }
}
