//! The limits on open HTTP connections, in total and per source address.
//!
//! When a new connection exceeds a limit, the client with the most idle connections loses its oldest one. A connection counts as idle
//! until its request is authenticated and admitted. So a client that opens many connections, and sends nothing on them or sends very
//! slowly, does not lock out others, also behind a proxy.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quoit_protocol::share::Tenant;
use tokio::sync::Notify;

use crate::pool::Share;

/// All open connections.
#[derive(Debug)]
pub(crate) struct Connections {
    max: usize,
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
    /// See [`quoit_ring::source_of`].
    source: IpAddr,
    /// The client of the latest request.
    tenant: Option<Tenant>,
    used_at: u64,
    /// The place of the admitted request; `None` while the connection is idle.
    request: Option<Share>,
    /// Whether the answer has memory of its own.
    is_exempt: bool,
    eviction: Arc<Notify>,
}

/// A connection that counts towards the limits, until this value is dropped.
#[derive(Debug)]
pub(crate) struct OpenConnection {
    connections: Arc<Connections>,
    number: u64,
    eviction: Arc<Notify>,
}

/// A request in progress. Its connection is idle again when this value is dropped.
#[derive(Debug)]
pub(crate) struct RequestInProgress(Arc<OpenConnection>);

impl Connections {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, open: Mutex::default() })
    }

    /// Admits a new connection, and closes an idle one if a limit is exceeded. Returns `None` if every connection
    /// that could make room has a request in progress.
    pub(crate) fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        source_max: usize,
    ) -> Option<Arc<OpenConnection>> {
        let source = quoit_ring::source_of(address);
        let mut open = self.open();
        let is_source_full = open.connections.len() >= source_max
            && open.connections.values().filter(|it| it.source == source).count() >= source_max;
        if is_source_full || open.connections.len() >= self.max {
            // A source that exceeds its own limit must make room itself, not at the cost of others.
            let evicted = open.most_dispensable(is_source_full.then_some(source))?;
            open.connections.remove(&evicted)?.eviction.notify_one();
        }
        open.clock += 1;
        let (number, eviction) = (open.clock, Arc::new(Notify::new()));
        let connection = Connection {
            source,
            tenant: None,
            used_at: number,
            request: None,
            is_exempt: false,
            eviction: Arc::clone(&eviction),
        };
        open.connections.insert(number, connection);
        Some(Arc::new(OpenConnection { connections: Arc::clone(self), number, eviction }))
    }

    fn open(&self) -> MutexGuard<'_, Open> {
        // No thread panics while it changes the value, so it is whole even if the mutex is poisoned.
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Open {
    /// The oldest idle connection of the client that has most. Clients without a name are told apart by their addresses.
    fn most_dispensable(&self, only: Option<IpAddr>) -> Option<u64> {
        let mut clients = BTreeMap::new();
        for (number, it) in &self.connections {
            if it.request.is_none() && only.is_none_or(|source| it.source == source) {
                let (count, oldest) =
                    clients.entry(it.tenant.ok_or(it.source)).or_insert((0, (u64::MAX, 0)));
                *count += 1;
                *oldest = (it.used_at, *number).min(*oldest);
            }
        }
        let (_, (_, number)) = clients
            .into_values()
            .min_by_key(|(count, oldest)| (std::cmp::Reverse(*count), *oldest))?;
        Some(number)
    }
}

impl OpenConnection {
    /// Completes when the connection must close to make room for a new one.
    pub(crate) async fn evicted(&self) {
        self.eviction.notified().await;
    }

    /// Notes that a request has arrived.
    pub(crate) fn begin_request(self: &Arc<Self>) -> RequestInProgress {
        self.touch(|it| it.is_exempt = false);
        RequestInProgress(Arc::clone(self))
    }

    /// Notes the client of the request, and its place if it has got one.
    pub(crate) fn claim(&self, tenant: Tenant, place: Option<Share>) {
        self.touch(|it| {
            it.tenant = Some(tenant);
            it.request = place;
        });
    }

    pub(crate) fn exempt_answer(&self) {
        self.touch(|it| it.is_exempt = true);
    }

    /// The client against which the answer counts.
    pub(crate) fn payer(&self) -> Option<Tenant> {
        self.touch(|it| it.tenant.filter(|_| it.request.is_some() && !it.is_exempt))?
    }

    fn touch<T>(&self, change: impl FnOnce(&mut Connection) -> T) -> Option<T> {
        let Open { clock, connections } = &mut *self.connections.open();
        let connection = connections.get_mut(&self.number)?;
        *clock += 1;
        connection.used_at = *clock;
        Some(change(connection))
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.connections.open().connections.remove(&self.number);
    }
}

impl Drop for RequestInProgress {
    fn drop(&mut self) {
        self.0.touch(|it| it.request = None);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::pool::Pool;

    fn open(
        connections: &Arc<Connections>,
        host: u8,
        source_max: usize,
    ) -> Option<Arc<OpenConnection>> {
        connections.admit([192, 0, 2, host].into(), source_max)
    }

    fn is_evicted(connection: &Arc<OpenConnection>) -> bool {
        connection.evicted().now_or_never().is_some()
    }

    fn request(connection: &Arc<OpenConnection>, name: &str) -> RequestInProgress {
        let request = connection.begin_request();
        connection
            .claim(Tenant::of(name), Pool::new("connections", 1).take(Tenant::of(name).into(), 1));
        request
    }

    #[test]
    fn a_source_over_its_limit_loses_its_own_oldest_connection() {
        let connections = Connections::new(9);
        let all = [2, 2, 1, 1, 1].map(|host| open(&connections, host, 2).unwrap());
        assert_eq!(all.each_ref().map(is_evicted), [false, false, true, false, false]);
    }

    #[test]
    fn behind_a_proxy_the_client_with_most_idle_connections_loses_its_oldest() {
        let connections = Connections::new(3);
        let all = [1; 3].map(|host| open(&connections, host, 9).unwrap());
        for (at, name) in [(0, "quiet"), (2, "greedy"), (1, "greedy")] {
            request(&all[at], name);
        }
        open(&connections, 1, 9).unwrap();
        assert_eq!(all.each_ref().map(is_evicted), [false, false, true]);
    }

    #[test]
    fn only_an_admitted_request_keeps_its_connection() {
        let connections = Connections::new(1);
        let first = open(&connections, 1, 9).unwrap();
        let _unauthenticated = first.begin_request();
        let second = open(&connections, 1, 9).unwrap();
        let admitted = request(&second, "shop");
        assert!(is_evicted(&first) && open(&connections, 1, 9).is_none());
        drop(admitted);
        assert!(open(&connections, 1, 9).is_some());
    }
}
