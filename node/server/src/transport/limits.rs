//! Limits of the transport, and the settings of QUIC that follow from them.

use std::net::IpAddr;
use std::time::Duration;

use quinn::VarInt;
use quoit_core::peer::{LINK_BYTES_PER_SECOND_MIN, QUEUED_BYTES_MAX};
use quoit_protocol::frame::{BODY_BYTES_MAX, HEADER_BYTES};

/// Approximate memory that a queued message uses beside its bytes.
pub(super) const MESSAGE_COST_BYTES: usize = 256;
/// Number of long-lived streams of a connection: one for each traffic class. A client uses only one.
const BIDIRECTIONAL_STREAMS_MAX: u32 = 2;
/// Maximum number of large frames that a client may send at the same time, each on a stream of its own. A
/// frame that waits for memory here keeps its unread bytes in the connection's receive window. Two such
/// frames could fill the window of a client, and neither of them would ever be complete.
///
/// A client sends its large frames one after the other on this stream.
const CLIENT_LARGE_STREAMS_MAX: u32 = 1;
/// Maximum number of large frames that a peer may send at the same time. The assertion below checks that the
/// peer's receive window has room for all of them.
pub(super) const PEER_LARGE_STREAMS_MAX: u32 = 4;
const _: () = assert!(
    (PEER_LARGE_STREAMS_MAX + BIDIRECTIONAL_STREAMS_MAX) * STREAM_RECEIVE_WINDOW_BYTES
        < PEER_RECEIVE_WINDOW_BYTES
);
/// Maximum number of bytes in incomplete large frames of one connection.
pub(super) const LARGE_BYTES_PER_CONNECTION_MAX: usize = 2 * (BODY_BYTES_MAX + HEADER_BYTES);
/// Time limit for each part of a large frame. The connection is closed after it, because an incomplete frame
/// holds memory.
pub(super) const LARGE_FRAME_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit of the TLS handshake, and again of the first frame and its answer.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new connection may wait for its handshake. After that its sender has probably given up, so no
/// handshake is begun.
pub(super) const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(2);
/// Number of running and waiting handshakes above which a new connection must first prove its address (a QUIC
/// retry).
pub(super) const HANDSHAKES_UNVALIDATED_MAX: usize = 32;
/// Number of connections that may exist beyond [`AcceptLimits::connections_max`] and the handshakes. So peers
/// can connect while there is the maximum number of clients, and connections that have just ended do not take
/// the place of new ones.
pub(super) const CONNECTIONS_SPARE: usize = 256;
/// Maximum number of new connections that QUIC holds before this module takes them. They move to
/// [`super::admission::HandshakeQueue`] at once, whose limits are the effective ones.
const INCOMING_MAX: usize = 1 << 16;
/// Maximum number of bytes that QUIC holds for a new connection before its handshake, and for all of them.
const INCOMING_BYTES: u64 = 16 << 10;
const INCOMING_BYTES_TOTAL: u64 = 4 << 20;
/// Receive window of a client's connection before its first key operation, in bytes.
const HELLO_RECEIVE_WINDOW_BYTES: u32 = 64 << 10;
/// Number of connections that one name may have, however few are free.
pub(super) const NAME_CONNECTIONS_MIN: usize = 32;
/// How long a client must have been idle before it may be disconnected to make room for another client.
pub(super) const CLIENT_IDLE_MIN: Duration = Duration::from_secs(5);
/// Maximum number of bytes of one client in the inbox. A single larger message is allowed.
pub(super) const CLIENT_INBOUND_BYTES_MAX: usize = 1 << 20;
/// The node stops reading from a client when more than [`Limits::queued_bytes_max`] divided by this wait to
/// be sent to it. The client has to read its answers first.
pub(super) const UNREAD_SHARE: usize = 16;
/// Default of `unread_ms_max`.
const UNREAD_MS_MAX: u64 = 30_000;
/// Maximum size of an answer that is queued for a client although its queue is full.
pub(super) const SMALL_ANSWER_BYTES_MAX: usize = 1 << 10;
/// How long the other side may take to read why it was refused.
pub(super) const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a replaced connection stays open, so that the requests on it can still be answered.
pub(super) const LINGER_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum receive window of a client's connection after its first key operation, in bytes.
const CLIENT_RECEIVE_WINDOW_BYTES: usize = 1 << 20;
/// Sum of the receive windows of all clients, in bytes; but no client has less than
/// [`HELLO_RECEIVE_WINDOW_BYTES`]. All clients send to the same socket. If they could fill its buffer,
/// packets of peers would be lost.
const CLIENTS_RECEIVE_WINDOWS_BYTES: usize = 64 << 20;
/// Receive window of a peer's connection, in bytes.
pub(super) const PEER_RECEIVE_WINDOW_BYTES: u32 = 16 << 20;
/// Receive window of a single stream, in bytes. It counts towards the connection's window.
pub(super) const STREAM_RECEIVE_WINDOW_BYTES: u32 = 2 << 20;
/// Maximum number of bytes that were sent and not yet acknowledged.
const SEND_WINDOW_BYTES: u64 = 8 << 20;
/// Initial estimate of the round trip between nodes. QUIC repeats a lost first packet after three times this,
/// and the first packet is often lost because the peer is just starting.
const PEER_ROUND_TRIP_GUESS: Duration = Duration::from_millis(100);
/// Size of the socket buffers that the kernel is asked for. It may grant less.
pub(super) const SOCKET_BUFFER_BYTES: usize = 4 << 20;

/// How many connections a node accepts, and how fast. These limits can be changed while the node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcceptLimits {
    /// Maximum number of connected clients. Above it, a new client replaces the one that has been idle
    /// longest. If no client is idle, the new one is turned away.
    pub connections_max: usize,
    /// Maximum number of connected clients from one IP address (IPv6: from one /64 network).
    pub connections_per_source_max: usize,
    /// Maximum number of running handshakes (TLS and the first frame). Above it, the oldest one is dropped.
    /// The same number of members may wait. At least 1.
    pub handshakes_max: usize,
    /// Maximum number of running handshakes from one IP address. The same number may wait. At least 1.
    pub handshakes_per_source_max: usize,
    /// Number of handshakes that may begin in one second, after a small burst. A busy node begins a tenth of
    /// them.
    pub handshakes_per_second: u32,
}

impl Default for AcceptLimits {
    fn default() -> Self {
        Self {
            connections_max: 4_096,
            connections_per_source_max: 4_096,
            handshakes_max: 256,
            handshakes_per_source_max: 64,
            handshakes_per_second: 1_000,
        }
    }
}

/// How much a node accepts from others and holds for them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Limits of accepted connections.
    pub accept: AcceptLimits,
    /// Maximum number of bytes that wait for one receiver (for a peer: in each traffic class). A client above
    /// the limit gets failures in place of large answers. A message for a peer above the limit is dropped,
    /// as if the connection had been lost. One message may exceed the limit.
    pub queued_bytes_max: usize,
    /// Number of bytes that wait for all receivers, above which each receiver may have only a hundredth of
    /// it.
    pub queued_bytes_total_max: usize,
    /// Maximum number of bytes of clients' messages that wait in [`super::InboundQueue`], and again of peers'
    /// messages. Above it nothing more is read, and flow control stops the senders. Never less than the
    /// largest frame.
    pub inbound_bytes_max: usize,
    /// Maximum number of bytes in incomplete large frames of all connections. Never less than the largest
    /// frame.
    pub large_bytes_max: usize,
    /// How long a client's connection may be silent before it is closed.
    pub client_idle_ms_max: u64,
    /// How long a paused client may go without reading anything. Then it is disconnected, because its answers
    /// hold memory.
    pub unread_ms_max: u64,
    /// How long a peer may be silent before its connection counts as lost.
    pub peer_idle_ms_max: u64,
    /// How often an idle connection to a peer sends a packet to stay alive.
    pub peer_keep_alive_ms: u64,
    /// Minimum pause before a peer is dialled again.
    pub redial_ms_min: u64,
    /// Maximum pause before a peer is dialled again.
    pub redial_ms_max: u64,
    /// Pause after a refused connection. Somebody has to correct the cause first.
    pub redial_refused_ms: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            accept: AcceptLimits::default(),
            queued_bytes_max: QUEUED_BYTES_MAX,
            queued_bytes_total_max: 1 << 30,
            inbound_bytes_max: 64 << 20,
            large_bytes_max: 256 << 20,
            client_idle_ms_max: 30_000,
            unread_ms_max: UNREAD_MS_MAX,
            peer_idle_ms_max: 2_500,
            peer_keep_alive_ms: 500,
            redial_ms_min: 50,
            redial_ms_max: 2_000,
            redial_refused_ms: 5_000,
        }
    }
}

impl Limits {
    /// Raises limits that are too small for the largest frame.
    pub(super) fn raised_to_minimum(mut self) -> Self {
        let frame = BODY_BYTES_MAX + HEADER_BYTES + MESSAGE_COST_BYTES;
        self.inbound_bytes_max = self.inbound_bytes_max.max(frame);
        self.large_bytes_max = self.large_bytes_max.max(frame);
        self
    }

    /// Sets what QUIC holds for new connections before their handshake.
    pub(super) fn set_incoming(config: &mut quinn::ServerConfig) {
        config.max_incoming(INCOMING_MAX);
        config.incoming_buffer_size(INCOMING_BYTES);
        config.incoming_buffer_size_total(INCOMING_BYTES_TOTAL);
    }

    /// The settings of connections that others open. They are those of a client, until the certificate and
    /// ALPN have shown that the other side is a peer.
    pub(super) fn accepted(&self, remote: IpAddr) -> quinn::TransportConfig {
        let mut transport = common(remote);
        transport.max_concurrent_bidi_streams(BIDIRECTIONAL_STREAMS_MAX.into());
        transport.max_concurrent_uni_streams(CLIENT_LARGE_STREAMS_MAX.into());
        transport.receive_window(HELLO_RECEIVE_WINDOW_BYTES.into());
        transport.max_idle_timeout(idle(self.client_idle_ms_max));
        transport
    }

    /// The settings of connections that this node opens. QUIC uses the smaller idle timeout of the two sides.
    pub(super) fn dialled(&self, remote: IpAddr) -> quinn::TransportConfig {
        let mut transport = common(remote);
        transport.max_concurrent_bidi_streams(0_u32.into());
        transport.max_concurrent_uni_streams(PEER_LARGE_STREAMS_MAX.into());
        transport.receive_window(PEER_RECEIVE_WINDOW_BYTES.into());
        transport.max_idle_timeout(idle(self.peer_idle_ms_max));
        transport.keep_alive_interval(Some(Duration::from_millis(self.peer_keep_alive_ms)));
        transport.initial_rtt(PEER_ROUND_TRIP_GUESS);
        transport
    }
}

/// The receive window of a client after its first key operation, if `clients` clients are connected.
pub(super) fn client_receive_window(clients: usize) -> VarInt {
    let own = CLIENTS_RECEIVE_WINDOWS_BYTES / clients.max(1);
    let bytes = own.min(CLIENT_RECEIVE_WINDOW_BYTES);
    u32::try_from(bytes).unwrap_or(u32::MAX).max(HELLO_RECEIVE_WINDOW_BYTES).into()
}

/// Time limit for the body of a large frame from a peer. At the minimum rate of a link between nodes, the whole
/// frame arrives in this time. So repair does not fail over a slow link.
pub(super) fn peer_frame_timeout(bytes: usize) -> Duration {
    LARGE_FRAME_TIMEOUT + Duration::from_secs(bytes as u64 / LINK_BYTES_PER_SECOND_MIN)
}

fn common(remote: IpAddr) -> quinn::TransportConfig {
    let mut transport = quoit_quic::transport(remote);
    transport.stream_receive_window(STREAM_RECEIVE_WINDOW_BYTES.into());
    transport.send_window(SEND_WINDOW_BYTES);
    transport
}

fn idle(milliseconds: u64) -> Option<quinn::IdleTimeout> {
    let milliseconds = VarInt::from_u64(milliseconds).unwrap_or(VarInt::MAX);
    Some(quinn::IdleTimeout::from(milliseconds))
}
