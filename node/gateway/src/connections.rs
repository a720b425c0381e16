//! The limits on open HTTP connections, in total and per source address.
//!
//! When a new connection exceeds a limit, the connection that has waited longest for its next request is closed. So a
//! client that opens many connections, and sends nothing on them or sends very slowly, does not lock out others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

/// The address by which connections are counted: see [`quoit_ring::source_of`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Source(IpAddr);

impl Source {
    pub(crate) fn of(address: IpAddr) -> Self {
        Self(quoit_ring::source_of(address))
    }
}

/// All open connections.
#[derive(Debug)]
pub(crate) struct Connections {
    max: usize,
    per_source_max: usize,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    /// Logical clock: the number of connections opened, and of requests begun and ended. Orders those events.
    clock: u64,
    /// By number, which is the clock's value when the connection was opened.
    connections: BTreeMap<u64, Connection>,
}

#[derive(Debug)]
struct Connection {
    source: Source,
    /// When the connection began to wait for a request; `None` while a request is in progress.
    waiting: Option<u64>,
    eviction: Arc<Notify>,
}

/// A connection that counts towards the limits, until this value is dropped.
#[derive(Debug)]
pub(crate) struct OpenConnection {
    connections: Arc<Connections>,
    number: u64,
    eviction: Arc<Notify>,
}

/// A request in progress. Its connection is not closed for a new one until this value is dropped.
#[derive(Debug)]
pub(crate) struct RequestInProgress(Arc<OpenConnection>);

impl Connections {
    pub(crate) fn new(max: usize, per_source_max: usize) -> Arc<Self> {
        Arc::new(Self { max, per_source_max, open: Mutex::default() })
    }

    /// Admits a new connection, and closes a waiting one if a limit is exceeded. Returns `None` if every connection
    /// that could make room has a request in progress.
    pub(crate) fn admit(self: &Arc<Self>, source: Source) -> Option<Arc<OpenConnection>> {
        let mut open = self.open();
        let others = open.connections.values();
        let is_source_full =
            others.filter(|other| other.source == source).count() >= self.per_source_max;
        if is_source_full || open.connections.len() >= self.max {
            // A source that exceeds its own limit must make room itself, not at the cost of others.
            let waiting = |(number, connection): (&u64, &Connection)| {
                let since = connection.waiting?;
                (!is_source_full || connection.source == source).then_some((since, *number))
            };
            let (_, oldest) = open.connections.iter().filter_map(waiting).min()?;
            let connection = open.connections.remove(&oldest)?;
            connection.eviction.notify_one();
        }
        open.clock += 1;
        let (number, eviction) = (open.clock, Arc::new(Notify::new()));
        let connection =
            Connection { source, waiting: Some(number), eviction: Arc::clone(&eviction) };
        open.connections.insert(number, connection);
        Some(Arc::new(OpenConnection { connections: Arc::clone(self), number, eviction }))
    }

    fn open(&self) -> MutexGuard<'_, Open> {
        // No thread panics while it changes the value, so it is whole even if the mutex is poisoned.
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenConnection {
    /// Completes when the connection must close to make room for a new one.
    pub(crate) async fn evicted(&self) {
        self.eviction.notified().await;
    }

    /// Notes that a request has arrived.
    pub(crate) fn begin_request(self: &Arc<Self>) -> RequestInProgress {
        self.set_waiting(false);
        RequestInProgress(Arc::clone(self))
    }

    fn set_waiting(&self, is_waiting: bool) {
        let mut open = self.connections.open();
        open.clock += 1;
        let now = open.clock;
        if let Some(connection) = open.connections.get_mut(&self.number) {
            connection.waiting = is_waiting.then_some(now);
        }
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.connections.open().connections.remove(&self.number);
    }
}

impl Drop for RequestInProgress {
    fn drop(&mut self) {
        self.0.set_waiting(true);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn source(last: u8) -> Source {
        Source::of([192, 0, 2, last].into())
    }

    #[tokio::test]
    async fn a_source_over_its_limit_loses_its_own_oldest_connection() {
        let connections = Connections::new(3, 2);
        let others = connections.admit(source(2)).unwrap();
        let places: Vec<_> = (0..2).map(|_| connections.admit(source(1)).unwrap()).collect();
        let _third = connections.admit(source(1)).unwrap();
        assert!(is_evicted(&places[0]).await);
        assert!(!is_evicted(&others).await && !is_evicted(&places[1]).await);
    }

    async fn is_evicted(connection: &OpenConnection) -> bool {
        // A notification from before the call completes the future at once.
        tokio::time::timeout(Duration::ZERO, connection.evicted()).await.is_ok()
    }

    #[tokio::test]
    async fn the_connection_that_has_waited_longest_is_closed_for_a_new_one() {
        let connections = Connections::new(3, 3);
        let places: Vec<_> = (0..3).map(|_| connections.admit(source(1)).unwrap()).collect();
        // The first has just had another request, so the second has waited longest. The third has one in progress.
        drop(places[0].begin_request());
        let third = places[2].begin_request();
        let fourth = connections.admit(source(1)).unwrap();
        assert!(is_evicted(&places[1]).await);
        assert!(!is_evicted(&places[0]).await && !is_evicted(&places[2]).await);
        // Now all three remaining connections have a request in progress, so none makes room.
        let (_first, _fourth) = (places[0].begin_request(), fourth.begin_request());
        assert!(connections.admit(source(1)).is_none());
        drop(third);
        assert!(connections.admit(source(1)).is_some());
        assert!(is_evicted(&places[2]).await);
    }

    #[test]
    fn a_closed_connection_no_longer_counts() {
        let connections = Connections::new(1, 1);
        let place = connections.admit(source(1)).unwrap();
        let busy = place.begin_request();
        assert!(connections.admit(source(1)).is_none());
        drop((busy, place));
        assert!(connections.admit(source(1)).is_some());
    }
}
