//! Clients: the sessions of the client library on simulated connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use quoit_core::random::Random;
use quoit_core::{ConnectionId, Event as CoreEvent};
use quoit_protocol::members::ANNOUNCED_RECORD;
use quoit_protocol::{ClientRequest, ClientResponse, KnownTables, RecordAnswer};
use quoit_ring::{ClusterId, ClusterRecord, HybridTime};
use quoit_session::{
    Configuration, Effect, Event as SessionEvent, Instant, LinkFailure, LinkId, Operation,
    OperationId, Seed, Session,
};

use crate::events::{Event, Task};
use crate::layout::machine_at;
use crate::trace::beginning;
use crate::{At, ClientLayout, SimulatedCluster, Watcher, address_of, stream};

/// Maximum number of operations that a client has in progress.
const IN_FLIGHT_MAX: usize = 256;
/// Maximum time until a client notices that a connection is broken.
const NOTICED_US: u64 = 300_000;

struct Link {
    node: usize,
    connection: ConnectionId,
    open: bool,
    /// Arrival time of the last message to the node, and of the last answer: later ones arrive no
    /// earlier.
    arrived_us: [u64; 2],
    /// When the first packet arrives that acknowledges a request, and of which the session has not heard.
    acknowledged_us: Option<u64>,
    /// The tables that the answers to requests may leave out.
    known: BTreeMap<u64, KnownTables>,
}

pub(crate) struct Client {
    session: Session,
    datacenter: u32,
    links: BTreeMap<LinkId, Link>,
    tick_at: Option<u64>,
    random: Random,
}

impl Client {
    /// The client with this number, in a cluster that begins with this number of machines.
    pub(crate) fn new(
        layout: ClientLayout,
        cluster: ClusterId,
        machines: usize,
        seed: u64,
        number: usize,
    ) -> Self {
        let mut random = stream(seed, "client", number as u64);
        let configuration = Configuration {
            own_node: None,
            cluster,
            contact_points: (0..machines).map(address_of).collect(),
            client: format!("client {number}"),
            in_flight_max: IN_FLIGHT_MAX,
            zone: layout.zone,
            datacenter: None,
        };
        let session = Session::new(configuration, Seed(random.draw(), random.draw()));
        let datacenter = layout.datacenter;
        Self { session, datacenter, links: BTreeMap::new(), tick_at: None, random }
    }

    /// The node at the other end of a connection.
    pub(crate) fn node_of(&self, link: LinkId) -> usize {
        self.links[&link].node
    }
}

impl SimulatedCluster {
    /// Lets all clients begin to connect to the cluster.
    pub fn start_clients(&mut self, watcher: &mut dyn Watcher) {
        (0..self.clients.len()).for_each(|client| self.client(client, SessionEvent::Tick, watcher));
    }

    /// Gives an operation to a client. [`Watcher::on_completed`] gets the result, possibly before this returns.
    pub fn submit(
        &mut self,
        client: usize,
        operation: OperationId,
        what: Operation,
        watcher: &mut dyn Watcher,
    ) {
        self.client(client, SessionEvent::Submitted { operation, what }, watcher);
    }

    /// Cancels an operation, because its caller has stopped waiting.
    pub fn give_up(&mut self, client: usize, operation: OperationId, watcher: &mut dyn Watcher) {
        self.client(client, SessionEvent::GivenUp { operation }, watcher);
    }

    /// The session of a client.
    pub fn session(&self, client: usize) -> &Session {
        &self.clients[client].session
    }

    /// Number of clients.
    pub fn client_count(&self) -> usize {
        self.clients.len()
    }

    /// Whether any client has an operation in progress.
    pub fn has_operations(&self) -> bool {
        self.clients.iter().any(|client| client.session.in_flight() > 0)
    }

    /// Whether a connection belongs to a client, and is open.
    pub fn is_open(&self, connection: ConnectionId) -> bool {
        self.connections.contains_key(&connection)
    }

    /// Sends a request to one node, without a session. The answer is an effect for this connection, which must be none of
    /// a client ([`Watcher::on_effect`]). If the node does not run, there is no answer.
    pub fn ask_node(
        &mut self,
        node: usize,
        (connection, request): (ConnectionId, u64),
        message: &ClientRequest,
        delay_us: u64,
    ) {
        let mut frame = BytesMut::new();
        message.put(request, &mut frame);
        let frame = self.receive(&[node as u64], frame);
        let message = ClientRequest::read(&frame).expect("what is sent can be read");
        let event = self.request_event((connection, request), message);
        self.schedule_task(delay_us, self.first_of(node), Task::Event(Box::new(event)));
    }

    /// The event by which a core gets a request of a client with all rights.
    pub fn request_event(
        &self,
        (connection, request): (ConnectionId, u64),
        message: ClientRequest,
    ) -> CoreEvent {
        CoreEvent::Client { connection, request, message, rights: Arc::clone(&self.rights) }
    }

    /// Gives an event to a client's session, and executes its effects.
    fn client(&mut self, client: usize, event: SessionEvent, watcher: &mut dyn Watcher) {
        let now = Instant(self.time_us);
        let mut effects = std::mem::take(&mut self.session_effects);
        self.clients[client].session.handle(now, event, &mut effects);
        let mut completed = Vec::new();
        for effect in effects.drain(..) {
            match effect {
                Effect::Connect { link, address, .. } => {
                    self.open_link(client, link, machine_at(address));
                }
                Effect::Close { link, .. } => {
                    if let Some(link) = self.clients[client].links.remove(&link) {
                        self.connections.remove(&link.connection);
                    }
                }
                Effect::Send { link, request, message } => {
                    self.send_request(client, link, request, &message);
                }
                Effect::Complete { operation, outcome, service } => {
                    completed.push((operation, outcome, service));
                }
                Effect::RecordChanged(_) => {}
            }
        }
        self.session_effects = effects;
        if let Some(deadline) = self.clients[client].session.next_deadline()
            && self.clients[client].tick_at.is_none_or(|at| deadline.0 < at)
        {
            let at_us = deadline.0.max(self.time_us);
            self.clients[client].tick_at = Some(at_us);
            self.queue.push(at_us, Event::ClientTick { client: client as u16 });
        }
        // Reported last, because the watcher may submit the next operation to the same session.
        for (operation, outcome, service) in completed {
            self.trace.add(&[self.time_us, operation.0, u64::from(outcome.is_ok())]);
            self.log(|| {
                beginning(format_args!("client {client}: {} ends: {outcome:?}", operation.0))
            });
            watcher.on_completed(self, operation, outcome, service);
        }
    }

    pub(crate) fn on_client_tick(&mut self, client: usize, watcher: &mut dyn Watcher) {
        if self.clients[client].tick_at == Some(self.time_us) {
            // As in the library's driver, packets show that a node runs, although it has not answered a probe yet.
            let Client { session, links, .. } = &mut self.clients[client];
            let has_packet = |link: &LinkId| {
                let acknowledged = links.get_mut(link).map(|it| &mut it.acknowledged_us);
                acknowledged.and_then(|it| it.take_if(|at_us| *at_us <= self.time_us)).is_some()
            };
            for link in Vec::from_iter(session.probed_links().filter(has_packet)) {
                self.client(client, SessionEvent::Heard { link }, watcher);
            }
            self.clients[client].tick_at = None;
            self.client(client, SessionEvent::Tick, watcher);
        }
    }

    /// Draws the delay between a client and a node.
    fn hop_us(&mut self, client: usize, node: usize) -> u64 {
        let (layout, client) = (&self.network.layout, &mut self.clients[client]);
        let delay_us = layout.delay_us_min + client.random.below(2 * layout.delay_us_mean + 1);
        let datacenter = client.datacenter;
        delay_us + self.distance_us(datacenter, node)
    }

    fn open_link(&mut self, client: usize, link: LinkId, node: usize) {
        let connection = ConnectionId(self.new_id());
        let entry = Link {
            node,
            connection,
            open: false,
            arrived_us: [0; 2],
            acknowledged_us: None,
            known: BTreeMap::new(),
        };
        self.clients[client].links.insert(link, entry);
        let at_us = self.time_us + 2 * self.hop_us(client, node);
        self.queue.push(at_us, Event::ClientOpened { client: client as u16, link });
    }

    pub(crate) fn on_client_opened(
        &mut self,
        client: usize,
        link: LinkId,
        watcher: &mut dyn Watcher,
    ) {
        let Some(entry) = self.clients[client].links.get_mut(&link) else { return };
        let node = entry.node;
        let runs = self.machines[node].process.is_some() && self.machines[node].client_cuts == 0;
        if runs {
            entry.open = true;
            self.connections.insert(entry.connection, (client, link));
            self.client(client, SessionEvent::Opened { link }, watcher);
        } else if self.clients[client].random.below(2) == 0 {
            self.clients[client].links.remove(&link);
            let failure = LinkFailure::Unreachable("nobody answers".to_owned());
            self.client(client, SessionEvent::Lost { link, failure }, watcher);
        }
        // Otherwise the attempt stays without an answer, until the session gives up.
    }

    fn send_request(&mut self, client: usize, link: LinkId, request: u64, message: &ClientRequest) {
        // Drawn also if the message is not sent, so that the other draws stay the same.
        let node = self.clients[client].links.get(&link).map_or(0, |link| link.node);
        let mut at_us = self.time_us + self.hop_us(client, node);
        let Some(entry) = self.clients[client].links.get_mut(&link) else { return };
        if !entry.open {
            return;
        }
        at_us = at_us.max(entry.arrived_us[0]);
        entry.arrived_us[0] = at_us;
        let mut frame = BytesMut::new();
        message.put(request, &mut frame);
        let connection = entry.connection;
        self.queue.push(at_us, Event::ToNode { at_us, connection, frame });
    }

    /// A request has arrived. Unless the process is paused, its transport acknowledges that after the present event, however long the
    /// request waits for the core.
    pub(crate) fn acknowledge(&mut self, connection: ConnectionId) {
        let Some(&(client, link)) = self.connections.get(&connection) else { return };
        let (node, datacenter) =
            (self.clients[client].node_of(link), self.clients[client].datacenter);
        let machine = &self.machines[node];
        if machine.paused_until_us <= self.time_us {
            let way_us = self.network.layout.delay_us_min + self.distance_us(datacenter, node);
            let at_us = machine.busy_until_us.max(self.time_us) + way_us;
            let entry =
                self.clients[client].links.get_mut(&link).expect("a connection has its link");
            entry.acknowledged_us.get_or_insert(at_us);
        }
    }

    pub(crate) fn on_request(
        &mut self,
        arrived_us: u64,
        connection: ConnectionId,
        frame: BytesMut,
        watcher: &mut dyn Watcher,
    ) {
        let Some(&(client, link)) = self.connections.get(&connection) else { return };
        let node = self.clients[client].links[&link].node;
        let frame = self.receive(&[connection.0], frame);
        let mut message = ClientRequest::read(&frame).expect("what a client sends can be read");
        let entry = self.clients[client].links.get_mut(&link).expect("a connection has its link");
        entry.known.extend(message.take_known_tables().map(|known| (frame.request, known)));
        self.log(|| {
            beginning(format_args!(
                "client {client} -> n{} #{} {message:?}",
                node + 1,
                frame.request
            ))
        });
        let request = (connection, frame.request);
        watcher.on_request(self, node, request, &message);
        // Every other client knows the ports of the shards. The others are like those of earlier releases.
        let process = self.machines[node].running();
        let vnode = message.head().map(|head| head.vnode).filter(|_| client.is_multiple_of(2));
        let shard = vnode.map_or(process.first(), |it| process.of_vnode(it)).core.shard();
        // A paused process does not see when its requests have arrived.
        if self.machines[node].event_us > 0 && message.head().is_some() {
            let (now, waited_us) =
                (self.machines[node].now(self.time_us), self.time_us - arrived_us);
            self.shard_mut(At { node, shard }).core.note_wait(waited_us, now);
        }
        self.handle(At { node, shard }, self.request_event(request, message), watcher);
    }

    pub(crate) fn send_response(
        &mut self,
        connection: ConnectionId,
        request: u64,
        mut message: ClientResponse,
    ) {
        let Some(&(client, link)) = self.connections.get(&connection) else { return };
        let node = self.clients[client].node_of(link);
        let mut at_us = self.time_us + self.hop_us(client, node);
        let entry = self.clients[client].links.get_mut(&link).expect("a connection has its link");
        at_us = at_us.max(entry.arrived_us[1]);
        entry.arrived_us[1] = at_us;
        if let (Some(known), ClientResponse::Record(answer)) =
            (entry.known.remove(&request), &mut message)
        {
            answer.abridge(&known);
        }
        let mut frame = BytesMut::new();
        message.put(request, &mut frame);
        self.queue.push(at_us, Event::ToClient { connection, frame });
    }

    /// Lets a node send its cluster record to all clients that it has answered before.
    pub(crate) fn announce_record(&mut self, node: usize, record: &ClusterRecord) {
        let record = Some(record.clone().into());
        let answer = Box::new(RecordAnswer::new(record, HybridTime::ZERO));
        let message = ClientResponse::Record(answer);
        let of_node = self.connections.iter().filter(|(_, (client, link))| {
            let link = &self.clients[*client].links[link];
            link.node == node && link.arrived_us[1] > 0
        });
        let connections: Vec<ConnectionId> = of_node.map(|(connection, _)| *connection).collect();
        for connection in connections {
            self.send_response(connection, ANNOUNCED_RECORD, message.clone());
        }
    }

    pub(crate) fn on_response(
        &mut self,
        connection: ConnectionId,
        frame: BytesMut,
        watcher: &mut dyn Watcher,
    ) {
        let Some(&(client, link)) = self.connections.get(&connection) else { return };
        let frame = self.receive(&[client as u64], frame);
        let response = ClientResponse::read(&frame).expect("what a node answers can be read");
        self.log(|| beginning(format_args!("client {client} <- #{} {response:?}", frame.request)));
        let request = frame.request;
        self.client(client, SessionEvent::Received { link, request, response }, watcher);
    }

    /// Breaks all connections of clients to a node. Each client notices after a while.
    pub(crate) fn break_clients(&mut self, node: usize) {
        let gone: Vec<(ConnectionId, usize, LinkId)> = self
            .connections
            .iter()
            .filter(|(_, (client, link))| self.clients[*client].links[link].node == node)
            .map(|(connection, (client, link))| (*connection, *client, *link))
            .collect();
        for (connection, client, link) in gone {
            self.connections.remove(&connection);
            self.clients[client].links.remove(&link);
            let at_us = self.time_us + self.clients[client].random.below(NOTICED_US);
            self.queue.push(at_us, Event::ClientLost { client: client as u16, link });
        }
    }

    pub(crate) fn on_client_lost(
        &mut self,
        client: usize,
        link: LinkId,
        watcher: &mut dyn Watcher,
    ) {
        let failure = LinkFailure::Unreachable("the connection broke".to_owned());
        self.client(client, SessionEvent::Lost { link, failure }, watcher);
    }
}
