//! The state that all tasks of the transport share: the connections and the way to each.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use quinn::{Connection, Endpoint};
use quoit_certificates::bearer::Bearer;
use quoit_core::event::ConnectionId;
use quoit_core::handshake;
use quoit_core::peer::{Class, PeerHello};
use quoit_protocol::share::leaves_room;
use quoit_ring::{ClusterId, Epoch, NodeId, ShardCount, ShardId, canonical};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep_until, timeout};

use super::admission::{RunningHandshakes, Source};
use super::allowance::ALL_CONTROL_REQUESTS;
use super::closing::Close;
use super::finding::Directory;
use super::inbox::Inbox;
use super::limits::{AcceptLimits, CLIENT_IDLE_MIN, LINGER_TIMEOUT, Limits, NAME_CONNECTIONS_MIN};
use super::link::Link;
use super::members::{Members, ToDial};
use super::outbox::{Outbox, PutResult};
use super::stats::{Counters, PeerTraffic, RefusalLog, TransportStats, add};
use super::tls::TlsConfigs;
use super::token_bucket::TokenBucket;
use super::twins::Twins;

#[derive(Default)]
struct State {
    members: Members,
    dialled: BTreeMap<NodeId, Arc<Link>>,
    accepted: BTreeMap<NodeId, Arc<Link>>,
    clients: BTreeMap<ConnectionId, Arc<Link>>,
    connections_made: u64,
    closing: bool,
}

/// The id of a client's connection has the index of its shard in the top 8 bits.
pub(super) const SHARD_SHIFT: u32 = 56;

pub(super) struct Shared {
    pub(super) endpoint: Endpoint,
    pub(super) node: NodeId,
    shard: ShardId,
    pub(super) cluster: ClusterId,
    /// See [`Transport::split_needed`](super::Transport::split_needed).
    pub(super) split_needed: watch::Sender<Option<ShardCount>>,
    pub(super) limits: Limits,
    /// The present value of [`Limits::accept`], which a reload of the configuration may change.
    pub(super) accept_limits: Mutex<AcceptLimits>,
    pub(super) tls: Mutex<Arc<TlsConfigs>>,
    pub(super) inbox: Inbox,
    pub(super) hello: watch::Sender<Option<PeerHello>>,
    pub(super) directory: watch::Sender<Directory>,
    /// The errors of names that were looked up in vain.
    pub(super) unresolved: watch::Sender<Vec<String>>,
    /// Signalled when the certificates have changed: each dialler then replaces its connection.
    pub(super) renewals: watch::Sender<()>,
    pub(super) counters: Arc<Counters>,
    pub(super) handshakes: Arc<RunningHandshakes>,
    /// The rate limit of the control requests of all clients. The tasks wait for the lock in order, so the
    /// clients are served in turn.
    control_requests: tokio::sync::Mutex<TokenBucket>,
    pub(super) large_room: Semaphore,
    state: Mutex<State>,
    refusals: Mutex<RefusalLog>,
    /// Where refused clients are reported.
    pub(super) witnesses:
        std::sync::OnceLock<(crate::audit::AuditLog, Arc<crate::metrics::Metrics>)>,
    twins: Mutex<Twins>,
    peer_traffic: Mutex<PeerTraffic>,
    /// Outboxes that got messages since the last flush.
    unflushed: Mutex<Vec<Arc<Outbox>>>,
}

impl Shared {
    pub(super) fn new(
        endpoint: Endpoint,
        (node, shard, cluster): (NodeId, ShardId, ClusterId),
        tls: TlsConfigs,
        limits: Limits,
        inbox: Inbox,
    ) -> Self {
        Self {
            endpoint,
            node,
            shard,
            cluster,
            split_needed: watch::Sender::default(),
            tls: Mutex::new(Arc::new(tls)),
            inbox,
            hello: watch::Sender::new(None),
            directory: watch::Sender::default(),
            unresolved: watch::Sender::default(),
            renewals: watch::Sender::new(()),
            counters: Arc::default(),
            handshakes: Arc::default(),
            control_requests: tokio::sync::Mutex::new(TokenBucket::new(Instant::now())),
            accept_limits: Mutex::new(limits.accept),
            large_room: Semaphore::new(limits.large_bytes_max.min(Semaphore::MAX_PERMITS)),
            limits,
            state: Mutex::default(),
            refusals: Mutex::default(),
            witnesses: std::sync::OnceLock::new(),
            twins: Mutex::default(),
            peer_traffic: Mutex::default(),
            unflushed: Mutex::default(),
        }
    }

    /// Creates the link for a new connection of a peer, with one outbox for each traffic class.
    pub(super) fn peer_link(&self, connection: Connection, address: SocketAddr) -> Arc<Link> {
        let (foreground, background) = (self.outbox(), self.outbox());
        Link::new((connection, canonical(address)), None, foreground, background)
    }

    /// Creates the link for a new connection of a client. A client has one stream, so both traffic classes
    /// share an outbox.
    pub(super) fn client_link(&self, connection: Connection, bearer: Bearer) -> Arc<Link> {
        let address = canonical(connection.remote_address());
        let (outbox, bearer) = (self.outbox(), Some(Arc::new(bearer)));
        Link::new((connection, address), bearer, Arc::clone(&outbox), outbox)
    }

    fn outbox(&self) -> Arc<Outbox> {
        let Limits { queued_bytes_max, queued_bytes_total_max, .. } = self.limits;
        Outbox::new(Arc::clone(&self.counters), queued_bytes_max, queued_bytes_total_max)
    }

    /// Replaces the list of members. Returns the members that need a new dialler.
    pub(super) fn set_members(&self, wanted: &[(NodeId, SocketAddr)]) -> Vec<ToDial> {
        let mut state = self.state();
        if state.closing {
            return Vec::new();
        }
        state.members.set(wanted, self.node)
    }

    /// Judges the hello of a peer, and notes if this node must split to talk to it.
    pub(super) fn judge(
        &self,
        own: &PeerHello,
        theirs: &PeerHello,
        certified: NodeId,
    ) -> Result<(), String> {
        if let Some(count) = handshake::split_needed(own, theirs, certified) {
            self.split_needed.send_modify(|known| *known = Some(count).max(*known));
        }
        handshake::judge(own, theirs, certified)
    }

    /// Checks that no later process has taken the place of a peer.
    pub(super) fn check_process(&self, theirs: &PeerHello) -> Result<(), String> {
        self.directory.borrow().named.get(&theirs.node).map_or(Ok(()), |named| named.judge(theirs))
    }

    /// The id that a certificate proves for a peer which says that it is `claimed`.
    pub(super) fn certified_id(&self, bearer: &Bearer, claimed: NodeId) -> Result<NodeId, String> {
        match bearer {
            Bearer::Node(node) => Ok(*node),
            _ if self.directory.borrow().certifies(bearer, claimed) => Ok(claimed),
            // One of the two nodes follows an outdated record. The core exchanges only records with a stranger.
            Bearer::Named(_) if !self.state().members.has(claimed) => Ok(claimed),
            _ => Err(format!(
                "a node that calls itself {claimed} has the certificate of {bearer}: give each node its own"
            )),
        }
    }

    /// The members to which this node has no connection.
    pub(super) fn missing_members(&self) -> Vec<NodeId> {
        let state = self.state();
        state.members.ids().filter(|node| !state.dialled.contains_key(node)).collect()
    }

    /// Whether this node or a connected member is at an address.
    pub(super) fn is_occupied(&self, address: SocketAddr) -> bool {
        let is_there = |link: &Arc<Link>| canonical(link.connection.remote_address()) == address;
        self.hello.borrow().as_ref().is_some_and(|own| own.address == address)
            || self.state().dialled.values().any(is_there)
    }

    /// Notes addresses at which a member may be.
    pub(super) fn on_found(&self, node: NodeId, addresses: &[SocketAddr]) {
        self.state().members.on_found(node, addresses);
    }

    /// The addresses of a member that were not set: the one that it has named itself, and those that were found.
    pub(super) fn other_addresses(&self, node: NodeId) -> Vec<SocketAddr> {
        let state = self.state();
        let named = state.accepted.get(&node).map(|link| link.address);
        named.into_iter().chain(state.members.found(node)).collect()
    }

    /// Whether gossip of a peer is passed on. Strangers that are connected must not appear in it as members.
    pub(super) fn may_gossip(&self, node: NodeId) -> bool {
        let may_have_strangers = self.hello.borrow().as_ref().is_some_and(admits_strangers);
        !may_have_strangers || self.state().members.has(node)
    }

    /// Whether a node is a member that this node dials at other addresses only.
    pub(super) fn is_known_elsewhere(&self, node: NodeId, address: SocketAddr) -> bool {
        self.state().members.is_elsewhere(node, address)
    }

    pub(super) fn dialled(&self, node: NodeId) -> Option<Arc<Link>> {
        self.state().dialled.get(&node).cloned()
    }

    pub(super) fn accepted(&self, node: NodeId) -> Option<Arc<Link>> {
        self.state().accepted.get(&node).cloned()
    }

    pub(super) fn client_count(&self) -> usize {
        self.state().clients.len()
    }

    pub(super) fn client(&self, connection: ConnectionId) -> Option<Arc<Link>> {
        self.state().clients.get(&connection).cloned()
    }

    /// The link to the peer at an address, if one is connected. The connection that this node dialled is
    /// preferred. A peer that has moved is found by its new address and by its old ones.
    pub(super) fn peer_at(&self, address: SocketAddr) -> Option<Arc<Link>> {
        let (state, address) = (self.state(), canonical(address));
        let mut links = state.dialled.values().chain(state.accepted.values());
        let listens = links.find(|link| link.address == address);
        let was_there = || {
            let node = state.members.at(address)?;
            state.dialled.get(&node).or_else(|| state.accepted.get(&node))
        };
        listens.or_else(was_there).cloned()
    }

    pub(super) fn add_dialled(&self, node: NodeId, link: &Arc<Link>) {
        let mut state = self.state();
        state.dialled.insert(node, Arc::clone(link));
        state.members.on_connected(node, canonical(link.connection.remote_address()));
    }

    /// Whether the link is the current connection that this node dialled to a peer.
    pub(super) fn is_dialled(&self, link: &Arc<Link>) -> bool {
        self.state().dialled.values().any(|there| Arc::ptr_eq(there, link))
    }

    pub(super) fn remove_dialled(&self, node: NodeId, link: &Arc<Link>) {
        remove(&mut self.state().dialled, node, link);
    }

    /// Registers a connection that a peer opened. It replaces an older one of the same peer.
    pub(super) fn add_accepted(&self, node: NodeId, link: &Arc<Link>) {
        let mut state = self.state();
        let older = state.accepted.insert(node, Arc::clone(link));
        // The peer is reachable, so its dialler need not wait any longer.
        state.members.on_reachable(node);
        drop(state);
        if let Some(older) = older {
            tokio::spawn(async move {
                // Answers to requests on the older connection are still due. The peer closes the connection
                // after them; this timeout is for a peer that is gone.
                if timeout(LINGER_TIMEOUT, older.connection.closed()).await.is_err() {
                    Close::Replaced
                        .close(&older.connection, "a newer connection replaces this one");
                }
            });
        }
    }

    pub(super) fn remove_accepted(&self, node: NodeId, link: &Arc<Link>) {
        remove(&mut self.state().accepted, node, link);
    }

    /// Waits until a control request may pass the rate limit of all clients.
    pub(super) async fn control_request_turn(&self) {
        let mut bucket = self.control_requests.lock().await;
        sleep_until(bucket.next_at().into()).await;
        bucket.take(Instant::now(), ALL_CONTROL_REQUESTS);
    }

    /// Registers a client. If there is no room, the client that has been idle longest is disconnected.
    /// Returns `None` if no client is idle either.
    pub(super) fn add_client(&self, link: &Arc<Link>) -> Option<ConnectionId> {
        let limits = self.accept_limits();
        let mut state = self.state();
        let source = link.source();
        let of_source = state.clients.values().filter(|other| other.source() == source).count();
        let is_source_full = of_source >= limits.connections_per_source_max;
        let name = link.client_name();
        let of_name = state.clients.values().filter(|other| other.client_name() == name).count();
        let free = limits.connections_max.saturating_sub(state.clients.len() + 1);
        let is_name_full =
            name.is_some() && of_name >= NAME_CONNECTIONS_MIN && !leaves_room(of_name + 1, free);
        if is_source_full || is_name_full || state.clients.len() >= limits.connections_max {
            // If this source or this name has used up its share, only another client with the same one may make room.
            let idle = |(id, other): (&ConnectionId, &Arc<Link>)| {
                let idle = other.idle().filter(|idle| *idle >= CLIENT_IDLE_MIN)?;
                let is_alike = (!is_source_full || other.source() == source)
                    && (!is_name_full || other.client_name() == name);
                is_alike.then_some((idle, *id))
            };
            let (_, longest) = state.clients.iter().filter_map(idle).max()?;
            if let Some(other) = state.clients.remove(&longest) {
                add(&self.counters.shed, 1);
                Close::Idle.close(
                    &other.connection,
                    "this client was idle, and another client needs the connection",
                );
            }
        }
        state.connections_made += 1;
        let connection =
            ConnectionId((self.shard.index() as u64) << SHARD_SHIFT | state.connections_made);
        state.clients.insert(connection, Arc::clone(link));
        Some(connection)
    }

    pub(super) fn remove_client(&self, connection: ConnectionId) {
        self.state().clients.remove(&connection);
        self.inbox.remove_client(connection);
    }

    /// The source by which a new connection is counted.
    pub(super) fn source_of(&self, address: SocketAddr) -> Source {
        let is_member = self.state().members.at(address).is_some();
        if is_member { Source::Member } else { Source::of(address.ip()) }
    }

    /// Lets `put` append a frame to an outbox, and puts the outbox on the list for the next flush.
    pub(super) fn put(
        &self,
        outbox: &Arc<Outbox>,
        put: impl FnOnce(&Outbox) -> PutResult,
    ) -> PutResult {
        let result = put(outbox);
        if result == PutResult::QueuedFirst {
            self.unflushed().push(Arc::clone(outbox));
        }
        result
    }

    /// Lets `put` append a frame to an outbox of a connection. Without a connection, or if the outbox is full, the
    /// frame is dropped and counted.
    pub(super) fn put_or_drop(
        &self,
        link: Option<Arc<Link>>,
        class: Class,
        put: impl FnOnce(&Outbox) -> PutResult,
    ) {
        let Some(link) = link else { return add(&self.counters.dropped_unconnected, 1) };
        if self.put(link.outbox(class), put) == PutResult::Full {
            add(&self.counters.dropped_full, 1);
        }
    }

    pub(super) fn flush(&self) {
        for outbox in std::mem::take(&mut *self.unflushed()) {
            outbox.wake();
        }
    }

    /// Counts a refused connection and keeps its reason. Returns whether the log should mention it.
    pub(super) fn record_refusal(&self, address: SocketAddr, reason: &str) -> bool {
        add(&self.counters.refused, 1);
        self.refusals.lock().unwrap_or_else(PoisonError::into_inner).record(address, reason)
    }

    /// Stops dialling and returns all links.
    pub(super) fn start_closing(&self) -> Vec<Arc<Link>> {
        self.state().closing = true;
        self.links()
    }

    /// The links of all peers and clients.
    pub(super) fn links(&self) -> Vec<Arc<Link>> {
        let state = self.state();
        let links = state.dialled.values().chain(state.accepted.values());
        links.chain(state.clients.values()).cloned().collect()
    }

    /// Ends the tasks that dial members.
    pub(super) fn forget_members(&self) {
        self.state().members.clear();
    }

    pub(super) fn is_closing(&self) -> bool {
        self.state().closing
    }

    pub(super) fn stats(&self) -> TransportStats {
        let mut stats = self.counters.read();
        let state = self.state();
        stats.peers_connected = state.dialled.len();
        stats.peers_accepted = state.accepted.len();
        stats.clients = state.clients.len();
        let dialled = state.dialled.iter();
        stats.round_trips = dialled.map(|(node, link)| (*node, link.connection.rtt())).collect();
        drop(state);
        stats.refusals = self.refusals.lock().unwrap_or_else(PoisonError::into_inner).recent();
        stats.twins = self.twins().recent(Instant::now());
        stats.peer_bytes = self.peer_traffic().bytes();
        stats
    }

    pub(super) fn accept_limits(&self) -> AcceptLimits {
        *self.accept_limits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn tls(&self) -> Arc<TlsConfigs> {
        Arc::clone(&self.tls.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn twins(&self) -> MutexGuard<'_, Twins> {
        self.twins.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn peer_traffic(&self) -> MutexGuard<'_, PeerTraffic> {
        self.peer_traffic.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unflushed(&self) -> MutexGuard<'_, Vec<Arc<Outbox>>> {
        self.unflushed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a node with this hello may have connections of nodes that are no members by its record. The core tells such a node the
/// present record, and ignores everything else that it says. Otherwise a node that was away could not find out that it has left the
/// cluster, or that all members that it knows have left.
fn admits_strangers(own: &PeerHello) -> bool {
    own.epoch > Epoch(0)
}

fn remove(links: &mut BTreeMap<NodeId, Arc<Link>>, node: NodeId, link: &Arc<Link>) {
    if links.get(&node).is_some_and(|there| Arc::ptr_eq(there, link)) {
        links.remove(&node);
    }
}
