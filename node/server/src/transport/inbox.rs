//! Received messages that wait for the event loop. The queue is limited by bytes. When it is full, the tasks
//! that read from connections wait, and QUIC's flow control then stops the senders.
//!
//! Each client has a queue of its own. The queues are served in turn, as in FQ-CoDel (RFC 8290), so a client
//! that sends faster than it is served delays only itself. A client whose queue was empty goes first, once in
//! each round. So a client that waits for each answer before it sends the next request does not wait behind a
//! thousand clients that do not.
//!
//! Messages of peers have priority over requests of clients, because they complete operations that have
//! already begun. But they never take all turns, and clients cannot use up their space.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use quoit_core::event::ConnectionId;
use quoit_core::peer::PeerMessage;
use quoit_protocol::ClientRequest;
use quoit_ring::NodeId;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::closing::Fault;
use super::limits::{CLIENT_INBOUND_BYTES_MAX, MESSAGE_COST_BYTES};

/// Maximum number of peers' messages in a row while clients wait.
const PEERS_IN_A_ROW: usize = 4;
/// Number of bytes that a client's queue may deliver in one turn (the quantum of RFC 8290). It counts bytes
/// and not messages, so many small requests cost as much as one large request.
const QUANTUM_BYTES: usize = 16 << 10;

/// An event of the transport: a message from a peer or client, or a change of a connection.
#[derive(Debug, Clone, PartialEq)]
pub enum Inbound {
    /// The peer welcomed the connection that this node dialled. Requests can be sent to the peer.
    PeerConnected {
        /// The peer.
        node: NodeId,
        /// The version of the peer protocol that both nodes use.
        version: u16,
    },
    /// The connection that this node dialled has ended. Requests sent on it will not be answered.
    PeerDisconnected {
        /// The peer.
        node: NodeId,
    },
    /// A request or an answer of a peer. A request may come before this node has connected to the peer.
    Peer {
        /// The peer, according to its certificate.
        from: NodeId,
        /// The request id, chosen by the node that sent the request.
        request: u64,
        /// The message; never part of a handshake.
        message: PeerMessage,
    },
    /// A request of a client. The first one of a connection is its hello.
    Client {
        /// The client's connection.
        connection: ConnectionId,
        /// The client's request id. The answer repeats it.
        request: u64,
        /// The request.
        message: ClientRequest,
    },
    /// The connection of a client that had sent its hello has ended.
    ClientClosed {
        /// The client's connection.
        connection: ConnectionId,
    },
    /// A gossip message.
    Gossip {
        /// The address at which the sender listens, as it says itself.
        from: SocketAddr,
        /// The encoded message, for the gossip library.
        body: Bytes,
    },
}

/// The receiving end of the inbox. A node has one, read by the event loop.
#[derive(Debug)]
pub struct InboundQueue {
    waiting: Arc<Waiting>,
}

/// The queues, shared by both ends of the inbox.
#[derive(Debug)]
struct Waiting {
    queues: Mutex<Queues>,
    ready: Notify,
    peers_room: Semaphore,
    clients_room: Semaphore,
}

#[derive(Debug, Default)]
struct Queues {
    peers: VecDeque<Charged>,
    /// Number of peers' messages that were delivered since the last request of a client.
    peers_in_a_row: usize,
    clients: BTreeMap<ConnectionId, ClientQueue>,
    /// Clients whose queue was empty when their latest request came; served first (the new flows of RFC
    /// 8290).
    new_flows: VecDeque<ConnectionId>,
    /// Clients that have already had a turn in this round (the old flows of RFC 8290). A client whose queue
    /// is empty is removed when its turn comes.
    old_flows: VecDeque<ConnectionId>,
    /// Whether the other end of the inbox was dropped.
    closed: bool,
}

/// The waiting requests of one client.
#[derive(Debug)]
struct ClientQueue {
    /// Each request holds its part of `room`. An empty queue is removed, also while readers wait for its room, so the
    /// part must return to the semaphore that it came from.
    waiting: VecDeque<(Charged, Option<OwnedSemaphorePermit>)>,
    /// Whether the client is in `new_flows` or `old_flows`.
    is_listed: bool,
    room: Arc<Semaphore>,
    /// Number of bytes that the client may still deliver in this turn.
    credit: usize,
}

/// An event of the transport, and when it came.
#[derive(Debug)]
pub struct Arrived {
    /// The event. It is boxed, because it is large, and is moved a dozen times on its way to the core.
    pub inbound: Box<Inbound>,
    /// When the whole message had been received, before it waited for space in the inbox.
    pub at: Instant,
}

/// An event, and the number of bytes for which it takes space in the inbox.
type Charged = (Arrived, u32);

impl InboundQueue {
    /// Waits for the next event. `None` after the transport has ended. Cancel safe.
    pub async fn recv(&mut self) -> Option<Inbound> {
        let mut one = Vec::with_capacity(1);
        self.recv_many(&mut one, 1).await;
        one.pop().map(|arrived| *arrived.inbound)
    }

    /// Waits for at least one event and appends up to `count_max` events to `into`. Returns their number; 0
    /// after the transport has ended. Cancel safe.
    pub async fn recv_many(&mut self, into: &mut Vec<Arrived>, count_max: usize) -> usize {
        loop {
            let before = into.len();
            self.take_ready(into, count_max);
            let taken = into.len() - before;
            if taken > 0 || self.waiting.queues().closed {
                return taken;
            }
            self.waiting.ready.notified().await;
        }
    }

    /// Appends the events that are waiting to `into`, up to `count_max`, without waiting.
    pub fn take_ready(&mut self, into: &mut Vec<Arrived>, count_max: usize) {
        let mut queues = self.waiting.queues();
        let mut peers_bytes = 0;
        let mut clients_bytes = 0;
        for _ in 0..count_max {
            let Some((arrived, bytes)) = queues.take() else { break };
            match *arrived.inbound {
                Inbound::Client { .. } => clients_bytes += bytes as usize,
                _ => peers_bytes += bytes as usize,
            }
            into.push(arrived);
        }
        drop(queues);
        self.waiting.peers_room.add_permits(peers_bytes);
        self.waiting.clients_room.add_permits(clients_bytes);
    }
}

impl Drop for InboundQueue {
    fn drop(&mut self) {
        self.waiting.peers_room.close();
        self.waiting.clients_room.close();
        let mut queues = self.waiting.queues();
        queues.closed = true;
        queues.clients.clear();
    }
}

impl Waiting {
    fn queues(&self) -> MutexGuard<'_, Queues> {
        // No code panics while it holds this lock, so the state is complete even if the lock is poisoned.
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queues {
    /// The free space of a client's queue, as a semaphore.
    fn room(&mut self, connection: ConnectionId) -> Arc<Semaphore> {
        Arc::clone(&self.client_queue(connection).room)
    }

    fn client_queue(&mut self, connection: ConnectionId) -> &mut ClientQueue {
        self.clients.entry(connection).or_insert_with(|| ClientQueue {
            waiting: VecDeque::new(),
            is_listed: false,
            room: Arc::new(Semaphore::new(CLIENT_INBOUND_BYTES_MAX)),
            credit: QUANTUM_BYTES,
        })
    }

    fn push(&mut self, arrived: Arrived, bytes: u32, own_room: Option<OwnedSemaphorePermit>) {
        match *arrived.inbound {
            Inbound::Client { connection, .. } | Inbound::ClientClosed { connection } => {
                // The end of a connection waits here too, so it is delivered after the client's last requests.
                let queue = self.client_queue(connection);
                queue.waiting.push_back(((arrived, bytes), own_room));
                if !std::mem::replace(&mut queue.is_listed, true) {
                    self.new_flows.push_back(connection);
                }
            }
            _ => self.peers.push_back((arrived, bytes)),
        }
    }

    fn take(&mut self) -> Option<Charged> {
        let is_peers_turn = self.peers_in_a_row < PEERS_IN_A_ROW
            || (self.new_flows.is_empty() && self.old_flows.is_empty());
        if is_peers_turn && let Some(charged) = self.peers.pop_front() {
            self.peers_in_a_row += 1;
            return Some(charged);
        }
        self.peers_in_a_row = 0;
        self.take_from_clients()
    }

    fn take_from_clients(&mut self) -> Option<Charged> {
        loop {
            let is_new = !self.new_flows.is_empty();
            let list = if is_new { &mut self.new_flows } else { &mut self.old_flows };
            let connection = *list.front()?;
            let Some(queue) = self.clients.get_mut(&connection) else {
                list.pop_front();
                continue;
            };
            let Some(((_, bytes), _)) = queue.waiting.front() else {
                list.pop_front();
                if is_new {
                    // The client has had its turn as a new flow. If it stayed one, its next request would
                    // overtake the others again in the same round.
                    self.old_flows.push_back(connection);
                } else {
                    self.clients.remove(&connection);
                }
                continue;
            };
            let bytes = *bytes as usize;
            if queue.credit < bytes {
                // The client's turn is over. Its credit adds up over several turns until it suffices for a
                // large request.
                queue.credit += QUANTUM_BYTES;
                list.pop_front();
                self.old_flows.push_back(connection);
                continue;
            }
            queue.credit -= bytes;
            return queue.waiting.pop_front().map(|(charged, _own_room)| charged);
        }
    }
}

/// The sending end of the inbox, shared by all tasks that read from connections.
#[derive(Debug)]
pub(super) struct Inbox {
    waiting: Arc<Waiting>,
}

impl Inbox {
    pub(super) fn new(bytes_max: usize) -> (Self, InboundQueue) {
        let room = || Semaphore::new(bytes_max.min(Semaphore::MAX_PERMITS));
        let waiting = Arc::new(Waiting {
            queues: Mutex::default(),
            ready: Notify::new(),
            peers_room: room(),
            clients_room: room(),
        });
        let queue = InboundQueue { waiting: Arc::clone(&waiting) };
        (Self { waiting }, queue)
    }

    /// Queues an event that came in a frame of `bytes` bytes, and waits for space if necessary. The caller
    /// reads nothing more from its stream meanwhile.
    pub(super) async fn send(&self, inbound: Inbound, bytes: usize) -> Result<(), Fault> {
        self.send_arrived(Arrived { inbound: Box::new(inbound), at: Instant::now() }, bytes).await
    }

    /// As [`Inbox::send`], for a caller that knows when the frame came.
    pub(super) async fn send_arrived(&self, arrived: Arrived, bytes: usize) -> Result<(), Fault> {
        let bytes = u32::try_from(bytes + MESSAGE_COST_BYTES).expect("frames are bounded");
        // First the client's own space, then the space of all clients: a client whose own queue is full must
        // not hold shared space while it waits.
        let own_room = if let Inbound::Client { connection, .. } = *arrived.inbound {
            let own = bytes.min(u32::try_from(CLIENT_INBOUND_BYTES_MAX).unwrap_or(u32::MAX));
            let room = self.waiting.queues().room(connection);
            let own_room = match Arc::clone(&room).try_acquire_many_owned(own) {
                Ok(permit) => permit,
                Err(_) => room.acquire_many_owned(own).await.map_err(|_| Fault::Lost)?,
            };
            acquire(&self.waiting.clients_room, bytes).await?;
            Some(own_room)
        } else {
            acquire(&self.waiting.peers_room, bytes).await?;
            None
        };
        self.put(arrived, bytes, own_room)
    }

    /// Removes the queue of a client that has disconnected. If requests are waiting, the queue stays until
    /// they are delivered.
    pub(super) fn remove_client(&self, connection: ConnectionId) {
        let mut queues = self.waiting.queues();
        if queues.clients.get(&connection).is_some_and(|queue| !queue.is_listed) {
            queues.clients.remove(&connection);
        }
    }

    /// Queues an event about a connection. It never waits for space, because such events are few and must not
    /// be lost.
    pub(super) fn send_event(&self, inbound: Inbound) {
        // Fails only if the receiving end is gone, and then nothing needs the event.
        let _ = self.put(Arrived { inbound: Box::new(inbound), at: Instant::now() }, 0, None);
    }

    fn put(
        &self,
        arrived: Arrived,
        bytes: u32,
        own_room: Option<OwnedSemaphorePermit>,
    ) -> Result<(), Fault> {
        let mut queues = self.waiting.queues();
        if queues.closed {
            return Err(Fault::Lost);
        }
        queues.push(arrived, bytes, own_room);
        drop(queues);
        self.waiting.ready.notify_one();
        Ok(())
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.waiting.queues().closed = true;
        self.waiting.ready.notify_one();
    }
}

async fn acquire(room: &Semaphore, bytes: u32) -> Result<(), Fault> {
    let permit = match room.try_acquire_many(bytes) {
        Ok(permit) => permit,
        Err(_) => room.acquire_many(bytes).await.map_err(|_| Fault::Lost)?,
    };
    permit.forget();
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use quoit_protocol::AskRecord;

    use super::*;

    fn asks(client: u64, request: u64) -> Inbound {
        let connection = ConnectionId(client);
        Inbound::Client { connection, request, message: AskRecord::default().into() }
    }

    fn taken(queue: &mut InboundQueue) -> Vec<(u64, u64)> {
        let mut inbound = Vec::new();
        queue.take_ready(&mut inbound, usize::MAX);
        let names = inbound.into_iter().map(|arrived: Arrived| match *arrived.inbound {
            Inbound::Client { connection, request, .. } => (connection.0, request),
            _ => (0, 0),
        });
        names.collect()
    }

    #[tokio::test]
    async fn a_client_that_sends_much_delays_only_itself_and_large_requests_count_more() {
        let (inbox, mut queue) = Inbox::new(64 << 20);
        for request in 0..400 {
            inbox.send(asks(1, request), 100).await.unwrap();
        }
        for request in 0..3 {
            inbox.send(asks(2, request), 100 << 10).await.unwrap();
            inbox.send(asks(3, request), 100).await.unwrap();
        }
        let order = taken(&mut queue);
        assert_eq!(order.len(), 406);
        let place = |name| order.iter().position(|taken| *taken == name).unwrap();
        assert!(place((3, 2)) < 60, "few wait for no more than a turn of each other");
        assert!(place((2, 0)) > 200, "a large one waits for as many turns as it is worth");
        for client in 1..=3 {
            let requests = order.iter().filter(|(of, _)| *of == client).map(|(_, request)| request);
            assert!(requests.is_sorted(), "of one client all come in their order");
        }
    }

    #[tokio::test]
    async fn a_client_that_waits_for_answers_goes_first_once_a_round() {
        let (inbox, mut queue) = Inbox::new(64 << 20);
        let mut inbound = Vec::new();
        for request in 0..400 {
            for client in 1..=3 {
                inbox.send(asks(client, request), 100).await.unwrap();
            }
        }
        queue.take_ready(&mut inbound, 200);
        inbox.send(asks(9, 0), 100).await.unwrap();
        inbox.send(asks(9, 1), 100).await.unwrap();
        inbound.clear();
        queue.take_ready(&mut inbound, 2);
        let first: Vec<&Inbound> = inbound.iter().map(|one| &*one.inbound).collect();
        assert_eq!(first, [&asks(9, 0), &asks(9, 1)]);
        // Its next request waits for one round of the other clients.
        queue.take_ready(&mut inbound, 1);
        inbox.send(asks(9, 2), 100).await.unwrap();
        inbound.clear();
        queue.take_ready(&mut inbound, 300);
        let place = inbound.iter().position(|one| *one.inbound == asks(9, 2)).unwrap();
        assert!((46..200).contains(&place), "{place}");
    }

    #[tokio::test]
    async fn all_waiting_readers_of_a_client_go_on_although_its_queue_was_empty_in_between() {
        let (inbox, mut queue) = Inbox::new(64 << 20);
        let send = |request| Box::pin(inbox.send(asks(1, request), CLIENT_INBOUND_BYTES_MAX));
        let mut readers: Vec<_> = (0..4).map(send).collect();
        let mut context = Context::from_waker(Waker::noop());
        for request in 0..4 {
            readers.retain_mut(|reader| reader.as_mut().poll(&mut context).is_pending());
            assert_eq!(taken(&mut queue), [(1, request)]);
        }
    }

    #[tokio::test]
    async fn peers_have_priority_but_not_all_turns_and_space_of_their_own() {
        let (inbox, mut queue) = Inbox::new(1 << 20);
        let from = ([127, 0, 0, 1], 1).into();
        for request in 0..2 {
            inbox.send(asks(1, request), 100).await.unwrap();
        }
        for _ in 0..6 {
            let gossip = Inbound::Gossip { from, body: Bytes::new() };
            inbox.send(gossip, 100).await.unwrap();
        }
        let expected = [(0, 0), (0, 0), (0, 0), (0, 0), (1, 0), (0, 0), (0, 0), (1, 1)];
        assert_eq!(taken(&mut queue), expected);
        // Clients that fill their space delay only clients.
        inbox.send(asks(1, 0), 1 << 19).await.unwrap();
        let mut full = Box::pin(inbox.send(asks(2, 0), 1 << 19));
        let waits = tokio::time::timeout(std::time::Duration::ZERO, &mut full).await;
        assert!(waits.is_err(), "there is no room for it");
        inbox.send_event(Inbound::PeerConnected { node: NodeId(1), version: 6 });
        inbox.send(Inbound::Gossip { from, body: Bytes::new() }, 1 << 19).await.unwrap();
        assert_eq!(taken(&mut queue).len(), 3);
        full.as_mut().await.unwrap();
        drop(full);
        assert_eq!(taken(&mut queue), [(2, 0)]);
        drop(inbox);
        assert_eq!(queue.recv().await, None);
    }
}
