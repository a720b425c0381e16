//! One connection: its outgoing queues, and when the other side may send its next request.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use quinn::Connection;
use quoit_certificates::bearer::Bearer;
use quoit_core::peer::Class;
use tokio::time::sleep;

use super::admission::Source;
use super::allowance::{Allowance, REFUSAL_COST};
use super::limits::client_receive_window;
use super::outbox::Outbox;

/// One connection, its outgoing queues, and what limits its requests.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) connection: Connection,
    /// The address of the other side. For a peer this is the address where it listens, not the one it
    /// connected from.
    pub(super) address: SocketAddr,
    /// The bearer of a client's certificate; `None` for peers.
    pub(super) bearer: Option<Arc<Bearer>>,
    /// The ports of a peer's further shards, on a connection that this node has dialled.
    pub(super) shard_ports: OnceLock<Vec<u16>>,
    pub(super) foreground: Arc<Outbox>,
    pub(super) background: Arc<Outbox>,
    since: Instant,
    /// When the last request came, in milliseconds after `since`.
    heard_ms: AtomicU64,
    /// Number of requests that were received and not answered yet.
    unanswered: AtomicUsize,
    allowance: Allowance,
    /// Whether a client has sent a key operation yet.
    has_operated: AtomicBool,
}

impl Link {
    pub(super) fn new(
        (connection, address): (Connection, SocketAddr),
        bearer: Option<Arc<Bearer>>,
        foreground: Arc<Outbox>,
        background: Arc<Outbox>,
    ) -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self {
            connection,
            address,
            bearer,
            shard_ports: OnceLock::new(),
            foreground,
            background,
            since: now,
            heard_ms: AtomicU64::new(0),
            unanswered: AtomicUsize::new(0),
            allowance: Allowance::new(now),
            has_operated: AtomicBool::new(false),
        })
    }

    /// Counts a request that has to be answered, and ends the idle time of the connection.
    pub(super) fn on_request(&self, came: Instant) {
        let passed = came.saturating_duration_since(self.since);
        let heard_ms = u64::try_from(passed.as_millis()).unwrap_or(u64::MAX);
        self.heard_ms.fetch_max(heard_ms, Ordering::Relaxed);
        self.unanswered.fetch_add(1, Ordering::Relaxed);
    }

    fn is_client(&self) -> bool {
        self.bearer.is_some()
    }

    /// The name in the certificate of a client; `None` for nodes and their gateways.
    pub(super) fn client_name(&self) -> Option<&str> {
        let Bearer::Client(client) = self.bearer.as_deref()? else { return None };
        Some(&client.name)
    }

    /// Waits until a client may send its next request: its allowance is not used up, and it has read most of
    /// its answers. While this waits, the node reads nothing from the client's stream, and QUIC's flow
    /// control stops the client. Peers never wait here.
    pub(super) async fn wait_until_allowed(&self) {
        if !self.is_client() {
            return;
        }
        loop {
            let wait = self.allowance.wait(Instant::now());
            if wait.is_zero() {
                break;
            }
            sleep(wait).await;
        }
        self.foreground.wait_until_read().await;
    }

    /// Notes a key operation. The first one of a client enlarges its receive window, so clients that only
    /// connect hold little memory. `client_count` is called only for that.
    pub(super) fn on_operation(&self, client_count: impl FnOnce() -> usize) {
        let is_known = !self.is_client() || self.has_operated.load(Ordering::Relaxed);
        if !is_known && !self.has_operated.swap(true, Ordering::Relaxed) {
            self.connection.set_receive_window(client_receive_window(client_count()));
        }
    }

    /// Charges the client's allowance for a control request.
    pub(super) fn charge(&self, cost: Duration) {
        self.allowance.take(cost, Instant::now());
    }

    /// Charges the client's allowance for a refused request.
    pub(super) fn on_refused(&self) {
        self.charge(REFUSAL_COST);
    }

    /// Notes that a request was answered.
    pub(super) fn on_answered(&self) {
        // Never below zero: an answer without a counted request is ignored.
        let one_less = |count: usize| count.checked_sub(1);
        let _ = self.unanswered.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
    }

    /// How long the client has sent nothing; `None` while the node still owes it an answer.
    pub(super) fn idle(&self) -> Option<Duration> {
        let heard = Duration::from_millis(self.heard_ms.load(Ordering::Relaxed));
        let is_idle = self.unanswered.load(Ordering::Relaxed) == 0;
        is_idle.then(|| self.since.elapsed().saturating_sub(heard))
    }

    pub(super) fn source(&self) -> Source {
        Source::of(self.address.ip())
    }

    pub(super) fn outbox(&self, class: Class) -> &Arc<Outbox> {
        match class {
            Class::Foreground => &self.foreground,
            Class::Background => &self.background,
        }
    }

    /// Has the writing tasks end after they have sent all queued messages.
    pub(super) fn finish(&self) {
        self.foreground.finish();
        self.background.finish();
    }

    /// Waits until the other side has received everything, or the connection has ended.
    pub(super) async fn finished(&self) {
        let written = async {
            self.foreground.finished().await;
            if !Arc::ptr_eq(&self.foreground, &self.background) {
                self.background.finished().await;
            }
        };
        tokio::select! {
            () = written => {}
            _ = self.connection.closed() => {}
        }
    }
}
