//! Counts the unanswered operations of each client, so that one client cannot use up the node's limit for all.

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::share::{Tenant, leaves_room};

use crate::storage::tag::ConnectionId;

/// A pool with fewer places is too small to be divided.
const SHARED_MIN: usize = 32;

/// The ids of all clients' requests for which an operation was begun and that have not been answered.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    of_client: BTreeMap<ConnectionId, (Tenant, BTreeSet<u64>)>,
}

impl InFlight {
    /// Number of unanswered operations of a client.
    pub(crate) fn count(&self, connection: ConnectionId) -> usize {
        self.of_client.get(&connection).map_or(0, |(_, requests)| requests.len())
    }

    /// Whether a tenant may begin one more, on all its connections together, if `used` of `most` places are taken.
    pub(crate) fn has_room_for(&self, tenant: Tenant, used: usize, most: usize) -> bool {
        let free = most.saturating_sub(used + 1);
        let own = self.of_client.values().filter(|(it, _)| *it == tenant);
        // Mostly all tenants together hold less than one may, and nothing need be counted.
        leaves_room(used + 1, free)
            || most < SHARED_MIN
            || leaves_room(own.map(|(_, requests)| requests.len()).sum::<usize>() + 1, free)
    }

    /// Forgets the requests of a connection, and returns them.
    pub(crate) fn take(&mut self, connection: ConnectionId) -> BTreeSet<u64> {
        self.of_client.remove(&connection).unwrap_or_default().1
    }

    /// Notes that an operation begins. Each operation is answered exactly once, even if its client has
    /// disconnected, so no entry stays behind.
    pub(crate) fn begin(&mut self, tenant: Tenant, connection: ConnectionId, request: u64) {
        self.of_client.entry(connection).or_insert((tenant, BTreeSet::new())).1.insert(request);
    }

    /// Notes that a request is answered. Returns whether an operation had been begun for it.
    pub(crate) fn end(&mut self, connection: ConnectionId, request: u64) -> bool {
        let Some((_, requests)) = self.of_client.get_mut(&connection) else { return false };
        let had_begun = requests.remove(&request);
        if requests.is_empty() {
            self.of_client.remove(&connection);
        }
        had_begun
    }
}
