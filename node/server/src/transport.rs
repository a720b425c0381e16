//! The QUIC endpoint of a node's shard, for peers and for clients. It has one UDP port and uses TLS 1.3 with
//! certificates on both sides. ALPN distinguishes peers from clients.
//!
//! **Peers.** Each node dials every other member. A request goes out on the connection that the requesting
//! node dialled, and the answer comes back on the same connection. So there are two connections between two
//! nodes. Each has two long-lived streams, which the dialling node opens: the background stream, which begins
//! with the handshake ([`quoit_core::handshake`]), and the foreground stream, which has priority. A frame
//! with a body above [`quoit_protocol::frame::SHARED_STREAM_BODY_BYTES_MAX`] gets a stream of its own.
//! Messages of one traffic class stay in order, except that such a large frame may be overtaken.
//!
//! **Clients** have one long-lived stream, which begins with the client's hello, and one more stream for each
//! large frame. The transport passes their requests to the core, which decides about them.
//!
//! Invariants:
//! - No message is delivered before the handshake of its connection, or after the event that reports the
//!   connection's end.
//! - Invalid data closes the connection that it came on, and affects no other connection.
//! - Every queue has a limit ([`Limits`]).
//! - Sending never waits. Messages are appended to a buffer, and [`Transport::flush`] wakes the tasks that
//!   write, so one write carries all messages of a batch.
//!
//! `cargo run --release -p quoit-server --example transport_speed` measures two nodes over loopback.
//!
//! **Code map**, in the order in which a request passes through:
//!
//! | module | contents |
//! |---|---|
//! | `accepting`, `dialling` | connections that others open, and connections that this node opens |
//! | `admission` | which waiting connection may begin its handshake next |
//! | `tls`, `revalidation` | certificates: in the handshake, and of open connections after a change |
//! | `connection`, `link` | the tasks of one connection, and its state |
//! | `reading`, `origin` | frames from streams; which messages the other side may send |
//! | `allowance`, `token_bucket`, `load` | rate limits |
//! | `inbox` | received messages that wait for the event loop |
//! | `outbox` | messages that wait to be sent |
//! | `members`, `shared` | which addresses are dialled; the state that all tasks share |
//! | `finding` | the addresses of members that cannot be reached, by host names and contacts |
//! | `waiting_room` | the endpoint of a node that has no id yet |
//! | `closing` | why connections end |
//! | `limits`, `stats` | constants and settings; counters |
//!
//! [`bearer`](quoit_certificates::bearer) reads the names in certificates. No module here makes decisions about requests,
//! time or membership.

mod accepting;
mod admission;
mod allowance;
mod closing;
mod connection;
mod dialling;
mod finding;
mod inbox;
mod limits;
mod link;
mod load;
mod members;
mod origin;
mod outbox;
mod reading;
mod revalidation;
mod shared;
mod stats;
pub mod tls;
mod token_bucket;
mod twins;
mod waiting_room;

#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use aws_lc_rs::hmac;
use bytes::BytesMut;
use quinn::{EndpointConfig, VarInt};
use quinn_proto::HashedConnectionIdGenerator;
use quoit_certificates::bearer::Bearer;
use quoit_certificates::material::{TlsError, TlsMaterial};
use quoit_core::event::ConnectionId;
use quoit_core::peer::{Class, KIND_GOSSIP, PeerHello, PeerMessage};
use quoit_protocol::frame::{SHARED_STREAM_BODY_BYTES_MAX, put_frame};
use quoit_protocol::{ClientResponse, Failure, FailureCode};
use quoit_quic::{Distance, RECEIVED_PACKET_BYTES_MAX};
use quoit_revocation::RevokedSerials;
use quoit_ring::{ClusterId, NodeId, ShardCount, ShardId};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::time::timeout;

pub use finding::Directory;
pub use inbox::{Arrived, Inbound, InboundQueue};
pub use limits::{AcceptLimits, Limits};
pub use stats::{RefusedConnection, TransportStats};
pub use tls::check_material;
pub use waiting_room::{Question, WaitingRoom};

use crate::log_target;
use closing::Close;
use dialling::Dialler;
use finding::Finder;
use inbox::Inbox;
use limits::SMALL_ANSWER_BYTES_MAX;
use outbox::PutResult;
use shared::Shared;
use stats::add;
use tls::TlsConfigs;

/// Configuration of a node's endpoint.
#[derive(Debug, Clone)]
pub struct TransportConfig {
    /// The UDP address to listen on; port 0 takes any free one.
    pub listen: SocketAddr,
    /// The id of this node.
    pub node: NodeId,
    /// The shard that the endpoint belongs to.
    pub shard: ShardId,
    /// The cluster of this node.
    pub cluster: ClusterId,
    /// The certificates and the key that prove `node` and `cluster` to others.
    pub tls: TlsMaterial,
    /// Limits of connections and queues.
    pub limits: Limits,
    /// Delays packets to other datacenters, for tests.
    pub distance: Option<Arc<Distance>>,
}

/// Why the endpoint could not be created. Nothing was started.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// Another program uses the port.
    #[error(
        "UDP address {address} is in use: stop the program that has it (see `ss -ulpn`), or give \
         this node another address"
    )]
    AddressInUse {
        /// The configured address.
        address: SocketAddr,
    },
    /// The address does not belong to this machine.
    #[error("UDP address {address} is not an address of this machine: listen on one that is")]
    AddressNotHere {
        /// The configured address.
        address: SocketAddr,
    },
    /// The operating system refuses for another reason.
    #[error("cannot listen on UDP address {address}")]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The certificates or the key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The endpoint of a node. Clones are handles of one endpoint. When the last one is dropped, the endpoint
/// closes at once; [`Transport::close`] sends the queued messages first. Sending never waits. Any thread may
/// call.
#[derive(Clone)]
pub struct Transport {
    owner: Arc<Owner>,
}

struct Owner {
    shared: Arc<Shared>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        close_endpoint(&self.shared);
    }
}

impl Transport {
    /// Opens the port. The endpoint dials members and welcomes peers only after [`Transport::set_hello`].
    ///
    /// # Panics
    /// Outside a tokio runtime with I/O and time.
    pub fn bind(config: TransportConfig) -> Result<(Self, InboundQueue), TransportError> {
        let TransportConfig { listen, node, shard, cluster, tls, limits, distance } = config;
        let limits = limits.raised_to_minimum();
        let tls = TlsConfigs::new(&tls, node, cluster, &limits, RevokedSerials::default())?;
        let failed = |source| listen_error(listen, source);
        let socket = socket(listen).map_err(failed)?;
        let server = Some((*tls.accept(listen)).clone());
        let config = endpoint_config(&tls.secret);
        let endpoint = match distance {
            None => quoit_quic::endpoint(config, server, socket),
            Some(distance) => quoit_quic::distant_endpoint(config, server, socket, distance),
        }
        .map_err(failed)?;
        let (inbox, queue) = Inbox::new(limits.inbound_bytes_max);
        let shared = Arc::new(Shared::new(endpoint, (node, shard, cluster), tls, limits, inbox));
        tokio::spawn(accepting::accept(Arc::clone(&shared)));
        tokio::spawn(Finder::run(Arc::clone(&shared)));
        Ok((Self { owner: Arc::new(Owner { shared }) }, queue))
    }

    /// The address that the endpoint listens on.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.shared().endpoint.local_addr()
    }

    /// Sets the members to stay connected to; this node itself is skipped. Connections that this node dialled
    /// to other nodes are closed. Connections that such nodes opened stay: the core tells these nodes that they
    /// have left. A member with several possible addresses is listed once for each. Call within the runtime.
    pub fn set_members(&self, members: &[(NodeId, SocketAddr)]) {
        for (node, addresses, reachable, removed) in self.shared().set_members(members) {
            let dialler = Dialler::new(Arc::clone(self.shared()), node, addresses, reachable);
            tokio::spawn(dialler.run(removed));
        }
    }

    /// Sets the names by which members are found and recognised.
    pub fn set_directory(&self, directory: Directory) {
        self.shared().directory.send_replace(directory);
    }

    /// Why names do not resolve that may lead to members without a connection, as texts for operators.
    pub fn unresolved(&self) -> Vec<String> {
        self.shared().unresolved.borrow().clone()
    }

    /// The address at which a connected member listens, as it says itself.
    pub fn address_of(&self, node: NodeId) -> Option<SocketAddr> {
        self.shared().dialled(node).map(|link| link.address)
    }

    /// The addresses of a connected member's shards after the first one.
    pub fn shard_addresses_of(&self, node: NodeId) -> Option<Vec<SocketAddr>> {
        let link = self.shared().dialled(node)?;
        let ip = link.connection.remote_address().ip();
        Some(link.shard_ports.get()?.iter().map(|port| SocketAddr::new(ip, *port)).collect())
    }

    /// The greatest number of shards with which a peer has refused this node because it has fewer.
    pub fn split_needed(&self) -> Option<ShardCount> {
        *self.shared().split_needed.borrow()
    }

    /// Sets what this node says in its next handshakes. Existing connections are not affected.
    pub fn set_hello(&self, hello: PeerHello) {
        self.shared().hello.send_if_modified(|said| {
            let new = said.as_ref() != Some(&hello);
            *said = Some(hello);
            new
        });
    }

    /// Replaces the certificates. Handshakes use the new ones from here on. The connections that this node
    /// dialled are replaced by new ones without a gap. Connections that others opened are closed if the new
    /// authorities or revocation lists no longer accept their certificates. After an error the old
    /// certificates stay in use. Call within the runtime.
    pub fn set_tls(&self, material: &TlsMaterial) -> Result<(), TlsError> {
        let shared = self.shared();
        let revoked = shared.tls().revoked.clone();
        let mut tls =
            TlsConfigs::new(material, shared.node, shared.cluster, &shared.limits, revoked)?;
        tls.has_replaced = true;
        let has_changed = tls.material != shared.tls().material;
        // Stored before the signal, so that the diallers use the new certificates.
        *shared.tls.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(tls);
        if has_changed {
            shared.renewals.send_replace(());
        }
        tokio::spawn(revalidation::revalidate_all(Arc::clone(shared)));
        Ok(())
    }

    /// Sets the issuers and serial numbers of the certificates that the cluster record revokes. Their connections are
    /// closed before this returns.
    pub fn set_revoked<'a>(&self, certificates: impl Iterator<Item = (&'a str, &'a [u8])>) {
        let shared = self.shared();
        if shared.tls().revoked.replace(certificates) {
            shared.links().iter().for_each(|link| revalidation::close_if_revoked(shared, link));
        }
    }

    /// Has refused certificates noted in the audit log, and clients without room in the status.
    pub fn report_to(&self, audit: crate::audit::AuditLog, metrics: Arc<crate::metrics::Metrics>) {
        self.shared().witnesses.get_or_init(|| (audit, metrics));
    }

    /// Sets the limits for connections that are accepted from here on.
    pub fn set_accept_limits(&self, limits: AcceptLimits) {
        *self.shared().accept_limits.lock().unwrap_or_else(PoisonError::into_inner) = limits;
    }

    /// The bearer of a client's certificate and the client's address; `None` if the connection has ended.
    pub fn client(&self, connection: ConnectionId) -> Option<(Arc<Bearer>, SocketAddr)> {
        let link = self.shared().client(connection)?;
        Some((Arc::clone(link.bearer.as_ref()?), link.address))
    }

    /// Queues a message for a peer, to be sent with the next [`Transport::flush`]. An answer goes to the
    /// connection that the peer dialled, any other message to the one that this node dialled. If there is no
    /// such connection, or its queue is full, the message is dropped and counted.
    pub fn send_peer(&self, to: NodeId, request: u64, message: &PeerMessage) {
        let shared = self.shared();
        let link = if message.is_answer() { shared.accepted(to) } else { shared.dialled(to) };
        shared.put_or_drop(link, message.class(), |outbox| {
            outbox.put(|buffer| message.put(request, buffer))
        });
    }

    /// Replaces the large answer to a read by a refusal, if its client has too much to read already.
    pub fn shed_read(&self, connection: ConnectionId, message: &mut ClientResponse) {
        use ClientResponse as R;
        let is_read = matches!(
            message,
            R::Got(_)
                | R::Page(_)
                | R::IndexPage(_)
                | R::SpanPage(_)
                | R::KeyPage(_)
                | R::PastPage(_)
        );
        if is_read
            && message.step_size(0) > SMALL_ANSWER_BYTES_MAX
            && self
                .shared()
                .client(connection)
                .is_some_and(|it| !it.foreground.has_room_for_reads())
        {
            *message = no_room(false).into();
        }
    }

    /// Queues an answer for a client, to be sent with the next [`Transport::flush`]. If the client is gone,
    /// the answer is dropped and counted. If the client's queue is full, a failure takes the place of a large answer.
    pub fn send_client(&self, connection: ConnectionId, request: u64, message: &ClientResponse) {
        let shared = self.shared();
        let Some(link) = shared.client(connection) else {
            return add(&shared.counters.dropped_unconnected, 1);
        };
        link.on_answered();
        if matches!(message, ClientResponse::Failure(failure) if is_refusal(failure.code)) {
            link.on_refused();
        }
        let put = shared.put(&link.foreground, |it| it.put(|buffer| message.put(request, buffer)));
        if put == PutResult::Full {
            // The node reads no further request of this client meanwhile, so these frames are few.
            let mut frame = BytesMut::new();
            message.put(request, &mut frame);
            if frame.len() > SMALL_ANSWER_BYTES_MAX {
                frame.clear();
                ClientResponse::from(no_room(true)).put(request, &mut frame);
            }
            shared.put(&link.foreground, |it| {
                it.put_beyond_limit(|buffer| buffer.extend_from_slice(&frame))
            });
        }
    }

    /// Queues a message for clients that have not asked for it, to be sent with the next [`Transport::flush`]. The
    /// message is encoded once. If a client is gone or does not read, its message is dropped and counted.
    pub fn announce(
        &self,
        connections: impl Iterator<Item = ConnectionId>,
        request: u64,
        message: &ClientResponse,
    ) {
        let shared = self.shared();
        let mut frame = BytesMut::new();
        message.put(request, &mut frame);
        let frame = frame.freeze();
        for connection in connections {
            let link = shared.client(connection);
            shared.put_or_drop(link, Class::Foreground, |outbox| outbox.put_encoded(frame.clone()));
        }
    }

    /// Sends a gossip message at once to the peer at an address. The peer is a member, or a node that has
    /// dialled this one and says that it listens there. The message is dropped and counted if no such peer is
    /// connected, or if the body is too large for a shared stream.
    pub fn send_gossip(&self, to: SocketAddr, body: &[u8]) {
        let shared = self.shared();
        let Some(link) = shared.peer_at(to) else {
            return add(&shared.counters.dropped_unconnected, 1);
        };
        let put = if body.len() > SHARED_STREAM_BODY_BYTES_MAX {
            PutResult::Full
        } else {
            link.background.put(|buffer| {
                put_frame(buffer, KIND_GOSSIP, 0, |writer| io::Write::write_all(writer, body))
                    .expect("memory takes it");
            })
        };
        // Sent at once: gossip does not wait for the event loop, which calls `flush`.
        match put {
            PutResult::QueuedFirst => link.background.wake(),
            // The outbox is already on the list for the next flush.
            PutResult::Queued => {}
            PutResult::Full => add(&shared.counters.dropped_full, 1),
        }
    }

    /// Closes both connections with a peer that sent what no correct node sends. This node then dials the
    /// peer again.
    pub fn refuse_peer(&self, node: NodeId, reason: &str) {
        let shared = self.shared();
        for link in [shared.accepted(node), shared.dialled(node)].into_iter().flatten() {
            Close::Garbage.close(&link.connection, reason);
        }
    }

    /// Wakes the writing tasks of all connections that have new messages since the last flush.
    pub fn flush(&self) {
        self.shared().flush();
    }

    /// Sends the queued messages for at most `limit`, then closes all connections and the port. Nothing can
    /// be sent or received afterwards.
    pub async fn close(&self, limit: Duration) {
        let shared = self.shared();
        let links = shared.start_closing();
        // Accept no more connections.
        shared.endpoint.set_server_config(None);
        shared.flush();
        for link in &links {
            link.finish();
        }
        let all = async {
            for link in &links {
                link.finished().await;
            }
        };
        if timeout(limit, all).await.is_err() {
            tracing::warn!(
                target: log_target::TRANSPORT,
                "some messages were not sent before closing"
            );
        }
        close_endpoint(shared);
        // Wait until the closing packets are out. Peers that do not acknowledge them must not delay the exit.
        let _ = timeout(limits::FAREWELL_TIMEOUT, shared.endpoint.wait_idle()).await;
    }

    /// The counters and gauges of the endpoint.
    pub fn stats(&self) -> TransportStats {
        self.shared().stats()
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.owner.shared
    }
}

/// The index of the shard to whose endpoint a client is connected.
pub(crate) fn shard_of(connection: ConnectionId) -> usize {
    (connection.0 >> shared::SHARD_SHIFT) as usize
}

/// The failure in place of an answer for which the client's queue has no room.
fn no_room(unknown: bool) -> Failure {
    let reason = "more answers wait for this client than it reads in time: ask for fewer at once";
    Failure { unknown, ..quoit_core::operation::not_done(FailureCode::Overloaded, reason) }
}

/// Whether the request was rejected before any work was done for it.
fn is_refusal(code: FailureCode) -> bool {
    match code {
        FailureCode::WrongConfiguration
        | FailureCode::Overloaded
        | FailureCode::UnknownTable
        | FailureCode::Invalid
        | FailureCode::NotServing
        | FailureCode::Protocol
        | FailureCode::TimeAhead
        | FailureCode::Forbidden => true,
        FailureCode::Unavailable | FailureCode::TooManySiblings | FailureCode::Conflict => false,
    }
}

fn close_endpoint(shared: &Shared) {
    shared.start_closing();
    let code = VarInt::from_u32(Close::Stopping as u32);
    shared.endpoint.close(code, b"the node stops");
    shared.forget_members();
}

/// The settings of the endpoint. Connection ids and reset tokens are derived from the node's private key. So
/// a restarted node recognises packets of connections from before the restart, and tells the other side at
/// once that these connections are gone.
fn endpoint_config(secret: &[u8; 32]) -> EndpointConfig {
    let ids = u64::from_le_bytes(secret[..8].try_into().expect("eight bytes"));
    let mut config = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, secret)));
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(ids)));
    config
        .max_udp_payload_size(RECEIVED_PACKET_BYTES_MAX)
        .expect("QUIC allows packets of that size");
    config
}

fn listen_error(address: SocketAddr, source: io::Error) -> TransportError {
    match source.kind() {
        io::ErrorKind::AddrInUse => TransportError::AddressInUse { address },
        io::ErrorKind::AddrNotAvailable => TransportError::AddressNotHere { address },
        _ => TransportError::Listen { address, source },
    }
}

fn socket(listen: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = Socket::new(Domain::for_address(listen), Type::DGRAM, Some(Protocol::UDP))?;
    // The kernel may grant less. Lost packets are sent again, which only costs time.
    let _ = socket.set_recv_buffer_size(limits::SOCKET_BUFFER_BYTES);
    let _ = socket.set_send_buffer_size(limits::SOCKET_BUFFER_BYTES);
    if let Ok(granted) = socket.recv_buffer_size()
        && granted < limits::SOCKET_BUFFER_BYTES
    {
        tracing::info!(
            target: log_target::TRANSPORT,
            granted,
            wanted = limits::SOCKET_BUFFER_BYTES,
            "the kernel grants small socket buffers: raise net.core.rmem_max and wmem_max"
        );
    }
    socket.bind(&listen.into())?;
    Ok(socket.into())
}
