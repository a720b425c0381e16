//! Counters of the transport, and the reasons of refused connections.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quinn::Connection;
use quoit_core::handshake::Twin;
use quoit_ring::NodeId;

/// Number of refused connections whose reasons are kept for [`TransportStats`].
const REFUSALS_KEPT_MAX: usize = 16;
/// Maximum number of addresses whose last reason is remembered, so that the log does not repeat it.
const REFUSED_ADDRESSES_MAX: usize = 256;

/// A connection that was refused, by this node or by the other side.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedConnection {
    /// The address of the other side.
    pub address: SocketAddr,
    /// The reason, for people.
    pub reason: String,
    /// How many times this address was refused for this reason.
    pub times: u64,
}

/// Counters since the start of the node, and gauges of the present state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransportStats {
    /// Number of peers to which this node can send requests.
    pub peers_connected: usize,
    /// Number of peers that can send requests to this node.
    pub peers_accepted: usize,
    /// Number of connected clients.
    pub clients: usize,
    /// Number of bytes that wait to be sent.
    pub queued_bytes: u64,
    /// Number of bytes in frames that were passed to QUIC.
    pub sent_bytes: u64,
    /// Number of received bytes.
    pub received_bytes: u64,
    /// Number of complete frames that were received.
    pub received_messages: u64,
    /// Number of messages that were dropped because there was no connection.
    pub dropped_unconnected: u64,
    /// Number of messages that were dropped because the queue of a peer was full.
    pub dropped_full: u64,
    /// Number of connections that either side refused in the handshake.
    pub refused: u64,
    /// Number of connections that were turned away because there were too many.
    pub turned_away: u64,
    /// Number of handshakes and idle clients that were dropped to make room for others.
    pub shed: u64,
    /// Number of new connections whose sender first had to prove its address.
    pub retried: u64,
    /// Number of connections that were closed because of invalid data.
    pub garbage: u64,
    /// Number of clients that were disconnected because they did not read their answers.
    pub cut_off: u64,
    /// The latest refused connections, the newest last.
    pub refusals: Vec<RefusedConnection>,
    /// The nodes that are being refused because a running node has their id.
    pub twins: Vec<Twin>,
    /// The round-trip time of each connected peer, as estimated by QUIC.
    pub round_trips: Vec<(NodeId, Duration)>,
    /// Number of bytes in UDP packets that were received from each peer and sent to it since the start, also over
    /// connections that have ended.
    pub peer_bytes: BTreeMap<NodeId, (u64, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) queued_bytes: AtomicU64,
    pub(super) sent_bytes: AtomicU64,
    pub(super) received_bytes: AtomicU64,
    pub(super) received_messages: AtomicU64,
    pub(super) dropped_unconnected: AtomicU64,
    pub(super) dropped_full: AtomicU64,
    pub(super) refused: AtomicU64,
    pub(super) turned_away: AtomicU64,
    pub(super) shed: AtomicU64,
    pub(super) retried: AtomicU64,
    pub(super) garbage: AtomicU64,
    pub(super) cut_off: AtomicU64,
}

impl TransportStats {
    /// Adds the figures of another shard's endpoint. A peer counts as connected only if all shards reach it. The round trips stay.
    pub(crate) fn add(&mut self, other: Self) {
        self.peers_connected = self.peers_connected.min(other.peers_connected);
        self.peers_accepted = self.peers_accepted.min(other.peers_accepted);
        self.clients += other.clients;
        for (all, one) in [
            (&mut self.queued_bytes, other.queued_bytes),
            (&mut self.sent_bytes, other.sent_bytes),
            (&mut self.received_bytes, other.received_bytes),
            (&mut self.received_messages, other.received_messages),
            (&mut self.dropped_unconnected, other.dropped_unconnected),
            (&mut self.dropped_full, other.dropped_full),
            (&mut self.refused, other.refused),
            (&mut self.turned_away, other.turned_away),
            (&mut self.shed, other.shed),
            (&mut self.retried, other.retried),
            (&mut self.garbage, other.garbage),
            (&mut self.cut_off, other.cut_off),
        ] {
            *all += one;
        }
        for (peer, (sent, received)) in other.peer_bytes {
            let all = self.peer_bytes.entry(peer).or_default();
            *all = (all.0 + sent, all.1 + received);
        }
    }
}

impl Counters {
    pub(super) fn read(&self) -> TransportStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        TransportStats {
            queued_bytes: read(&self.queued_bytes),
            sent_bytes: read(&self.sent_bytes),
            received_bytes: read(&self.received_bytes),
            received_messages: read(&self.received_messages),
            dropped_unconnected: read(&self.dropped_unconnected),
            dropped_full: read(&self.dropped_full),
            refused: read(&self.refused),
            turned_away: read(&self.turned_away),
            shed: read(&self.shed),
            retried: read(&self.retried),
            garbage: read(&self.garbage),
            cut_off: read(&self.cut_off),
            ..TransportStats::default()
        }
    }
}

/// The connections with peers, and the bytes that earlier ones have exchanged.
#[derive(Debug, Default)]
pub(super) struct PeerTraffic {
    /// By the id that QUIC gives a connection while it exists.
    open: BTreeMap<usize, (NodeId, Connection)>,
    /// Bytes received and sent over connections that have ended.
    ended: BTreeMap<NodeId, (u64, u64)>,
}

impl PeerTraffic {
    pub(super) fn begin(&mut self, node: NodeId, connection: &Connection) {
        self.open.insert(connection.stable_id(), (node, connection.clone()));
    }

    /// A connection with a peer has ended.
    pub(super) fn end(&mut self, connection: &Connection) {
        if let Some((node, connection)) = self.open.remove(&connection.stable_id()) {
            add_bytes(&mut self.ended, node, &connection);
        }
    }

    /// The bytes received from each peer and sent to it over all connections.
    pub(super) fn bytes(&self) -> BTreeMap<NodeId, (u64, u64)> {
        let mut bytes = self.ended.clone();
        for (node, connection) in self.open.values() {
            add_bytes(&mut bytes, *node, connection);
        }
        bytes
    }
}

fn add_bytes(bytes: &mut BTreeMap<NodeId, (u64, u64)>, node: NodeId, connection: &Connection) {
    let stats = connection.stats();
    let (received, sent) = bytes.entry(node).or_default();
    *received += stats.udp_rx.bytes;
    *sent += stats.udp_tx.bytes;
}

/// Increases a counter or gauge.
pub(super) fn add(counter: &AtomicU64, amount: usize) {
    counter.fetch_add(amount as u64, Ordering::Relaxed);
}

/// Decreases a gauge.
pub(super) fn sub(counter: &AtomicU64, amount: usize) {
    counter.fetch_sub(amount as u64, Ordering::Relaxed);
}

#[derive(Debug, Default)]
pub(super) struct RefusalLog {
    recent: VecDeque<RefusedConnection>,
    last: BTreeMap<IpAddr, String>,
}

impl RefusalLog {
    /// Records a refused connection. Returns whether the log should mention it, that is, whether the last
    /// reason for the same IP address was another one.
    pub(super) fn record(&mut self, address: SocketAddr, reason: &str) -> bool {
        let same = |refusal: &&mut RefusedConnection| {
            refusal.address.ip() == address.ip() && refusal.reason == reason
        };
        if let Some(refusal) = self.recent.iter_mut().find(same) {
            refusal.times += 1;
            refusal.address = address;
        } else {
            if self.recent.len() == REFUSALS_KEPT_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back(RefusedConnection { address, reason: reason.into(), times: 1 });
        }
        if self.last.get(&address.ip()).is_some_and(|last| last == reason) {
            return false;
        }
        if self.last.len() == REFUSED_ADDRESSES_MAX {
            self.last.clear();
        }
        self.last.insert(address.ip(), reason.into());
        true
    }

    pub(super) fn recent(&self) -> Vec<RefusedConnection> {
        self.recent.iter().cloned().collect()
    }
}
