//! Clients: the sessions of the client library on simulated connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::BytesMut;
use quoit_core::{ConnectionId, Event as CoreEvent};
use quoit_protocol::members::ANNOUNCED_RECORD;
use quoit_protocol::{ClientRequest, ClientResponse, RecordAnswer};
use quoit_ring::{ClusterId, ClusterRecord, ConflictPolicy, HybridTime, TableId, WallTime, Zone};
use quoit_session::{
    Configuration, Effect, Event as SessionEvent, Instant, LinkFailure, LinkId, Seed, Session,
};

use super::{Event, World, read_frame};
use crate::invariants::Checks;
use crate::invariants::reads;
use crate::plan::{Datacenters, Schedule, stream};
use quoit_core::random::Random;

/// Maximum number of operations that a client has in progress.
const IN_FLIGHT_MAX: usize = 256;
/// Maximum change of a node's corrected clock between an answer and its check, except in the node's
/// first seconds.
const CORRECTION_MS_MAX: u64 = 1_000;

struct Link {
    node: usize,
    connection: ConnectionId,
    open: bool,
    /// Arrival time of the last message to the node, and of the last answer: later ones arrive no
    /// earlier.
    arrived_us: [u64; 2],
    /// The unanswered reads of `register` tables, by their request ids.
    register_reads: BTreeSet<u64>,
}

pub(crate) struct Client {
    pub(crate) session: Session,
    links: BTreeMap<LinkId, Link>,
    tick_at: Option<u64>,
    random: Random,
}

impl Client {
    pub(crate) fn new(schedule: &Schedule, number: u64, cluster: ClusterId) -> Self {
        let mut random = stream(schedule.seed, "client", number);
        let datacenters = schedule.datacenters.as_ref();
        let own = datacenters
            .and_then(|it| it.named_by_client(number as usize, schedule.clients as usize));
        let zone = own.map(|own| Zone { datacenter: Datacenters::name(own), rack: String::new() });
        let configuration = Configuration {
            cluster,
            contact_points: (0..schedule.machines.len()).map(super::address_of).collect(),
            client: format!("client {number}"),
            in_flight_max: IN_FLIGHT_MAX,
            zone,
            datacenter: None,
        };
        let session = Session::new(configuration, Seed(random.draw(), random.draw()));
        Self { session, links: BTreeMap::new(), tick_at: None, random }
    }
}

impl World {
    /// Gives an event to a client's session, and executes its effects.
    pub(super) fn client(&mut self, client: usize, event: SessionEvent) {
        let now = Instant(self.time_us);
        let mut effects = std::mem::take(&mut self.session_effects);
        self.clients[client].session.handle(now, event, &mut effects);
        let mut completed = Vec::new();
        for effect in effects.drain(..) {
            match effect {
                Effect::Connect { link, address, .. } => {
                    let node = super::node_at(address);
                    self.connect(client, link, node);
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
        for (operation, outcome, service) in completed {
            self.note_coordinator(operation, service.coordinator);
            self.on_completed(client, operation, outcome, service.change);
        }
    }

    pub(super) fn on_client_tick(&mut self, client: usize) {
        if self.clients[client].tick_at == Some(self.time_us) {
            self.clients[client].tick_at = None;
            self.client(client, SessionEvent::Tick);
        }
    }

    /// Draws the delay between a client and a node.
    fn hop_us(&mut self, client: usize, node: usize) -> u64 {
        let plan = &self.schedule.network;
        let delay_us = self.clients[client].random.below(2 * plan.delay_us_mean + 1);
        plan.delay_us_min + delay_us + self.distance_of_client_us(client, node)
    }

    fn connect(&mut self, client: usize, link: LinkId, node: usize) {
        self.next_connection += 1;
        let connection = ConnectionId(self.next_connection);
        let register_reads = BTreeSet::new();
        let entry = Link { node, connection, open: false, arrived_us: [0; 2], register_reads };
        self.clients[client].links.insert(link, entry);
        let at_us = self.time_us + 2 * self.hop_us(client, node);
        self.queue.push(at_us, Event::ClientOpened { client: client as u16, link });
    }

    pub(super) fn on_client_opened(&mut self, client: usize, link: LinkId) {
        let Some(entry) = self.clients[client].links.get_mut(&link) else { return };
        let node = entry.node;
        let runs = self.machines[node].process.is_some() && self.cut_clients[node] == 0;
        if runs {
            entry.open = true;
            self.connections.insert(entry.connection, (client, link));
            self.client(client, SessionEvent::Opened { link });
        } else if self.clients[client].random.below(2) == 0 {
            self.clients[client].links.remove(&link);
            let failure = LinkFailure::Unreachable("nobody answers".to_owned());
            self.client(client, SessionEvent::Lost { link, failure });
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
        self.queue.push(at_us, Event::ToNode { connection, frame });
    }

    pub(super) fn on_request(&mut self, connection: ConnectionId, frame: BytesMut) {
        let Some(&(client, link)) = self.connections.get(&connection) else { return };
        let node = self.clients[client].links[&link].node;
        self.trace.add(&[self.time_us, connection.0]);
        self.trace.add_frame(&frame);
        let frame = read_frame(frame);
        let message = ClientRequest::read(&frame).expect("what a client sends can be read");
        let time_us = self.time_us;
        self.trace.line(time_us, || {
            format!("client {client} -> n{} #{} {message:?}", node + 1, frame.request)
        });
        if let ClientRequest::ChangeTables(asked) = &message {
            self.note_change(node, &asked.change);
        }
        if let ClientRequest::Get(get) = &message
            && self.is_register(node, get.head.table)
        {
            let entry =
                self.clients[client].links.get_mut(&link).expect("a connection has its link");
            entry.register_reads.insert(frame.request);
        }
        self.checks.sums.on_request((connection, frame.request), &message);
        let (request, rights) = (frame.request, Arc::clone(&self.rights));
        self.handle(node, CoreEvent::Client { connection, request, message, rights });
    }

    /// Whether a table has the policy `register`, according to the record of a node.
    fn is_register(&self, node: usize, table: TableId) -> bool {
        let record = self.machines[node].process.as_ref().and_then(|it| it.core.record());
        let table = record.and_then(|record| record.table_by_id(table));
        table.is_some_and(|table| table.options.policy == ConflictPolicy::Register)
    }

    pub(super) fn send_response(
        &mut self,
        connection: ConnectionId,
        request: u64,
        message: &ClientResponse,
    ) {
        // A table that has lost an addition makes it again.
        if matches!(message, ClientResponse::Changed(_)) && !self.has_exposed_tables() {
            let Checks { sums, register_lines, .. } = &mut self.checks;
            sums.on_response((connection, request), message, register_lines);
        }
        let Some(&(client, link)) = self.connections.get(&connection) else { return };
        let node = self.clients[client].node_of(link);
        let mut at_us = self.time_us + self.hop_us(client, node);
        let entry = self.clients[client].links.get_mut(&link).expect("a connection has its link");
        let is_register_read =
            !matches!(message, ClientResponse::Traced(_)) && entry.register_reads.remove(&request);
        at_us = at_us.max(entry.arrived_us[1]);
        entry.arrived_us[1] = at_us;
        self.judge_expiry(node, message, is_register_read);
        let mut frame = BytesMut::new();
        message.put(request, &mut frame);
        self.queue.push(at_us, Event::ToClient { connection, frame });
    }

    /// Lets a node send its cluster record to all clients that it has answered before.
    pub(super) fn announce_record(&mut self, node: usize, record: &ClusterRecord) {
        let record = Some(record.clone().into());
        let answer = Box::new(RecordAnswer { record, time: HybridTime::ZERO });
        let message = ClientResponse::Record(answer);
        let of_node = self.connections.iter().filter(|(_, (client, link))| {
            let link = &self.clients[*client].links[link];
            link.node == node && link.arrived_us[1] > 0
        });
        let connections: Vec<ConnectionId> = of_node.map(|(connection, _)| *connection).collect();
        for connection in connections {
            self.send_response(connection, ANNOUNCED_RECORD, &message);
        }
    }

    /// Checks that a node returns no value that has expired by its own corrected clock.
    fn judge_expiry(&mut self, node: usize, message: &ClientResponse, is_register_read: bool) {
        let ClientResponse::Got(got) = message else { return };
        // A round judges expiry before it waits for the replicas. Invariants 21 and 25 cover its answers.
        if got.repaired && is_register_read {
            return;
        }
        let machine = &self.machines[node];
        let Some(process) = &machine.process else { return };
        let corrected = process.core.corrected_wall(machine.now(self.time_us));
        // The clock may have been corrected since the node made the answer.
        let at = HybridTime::at(WallTime(corrected.0 - CORRECTION_MS_MAX));
        let live = got.siblings.iter().all(|it| it.expires.is_none_or(|end| end > at));
        let what = || format!("n{} gives what expired before {at}: {got:?}", node + 1);
        reads::check_origin(&mut self.checks.reads, live, what);
    }

    pub(super) fn on_response(&mut self, connection: ConnectionId, frame: BytesMut) {
        let Some(&(client, link)) = self.connections.get(&connection) else { return };
        self.trace.add(&[self.time_us, client as u64]);
        self.trace.add_frame(&frame);
        let frame = read_frame(frame);
        let response = ClientResponse::read(&frame).expect("what a node answers can be read");
        let time_us = self.time_us;
        self.trace.line(time_us, || format!("client {client} <- #{} {response:?}", frame.request));
        let request = frame.request;
        self.client(client, SessionEvent::Received { link, request, response });
    }

    /// Breaks all connections of clients to a node. Each client notices after a while.
    pub(super) fn break_clients(&mut self, node: usize) {
        let gone: Vec<(ConnectionId, usize, LinkId)> = self
            .connections
            .iter()
            .filter(|(_, (client, link))| self.clients[*client].links[link].node == node)
            .map(|(connection, (client, link))| (*connection, *client, *link))
            .collect();
        for (connection, client, link) in gone {
            self.connections.remove(&connection);
            self.clients[client].links.remove(&link);
            let at_us = self.time_us + self.clients[client].random.below(300_000);
            self.queue.push(at_us, Event::ClientLost { client: client as u16, link });
        }
    }

    pub(super) fn on_client_lost(&mut self, client: usize, link: LinkId) {
        let failure = LinkFailure::Unreachable("the connection broke".to_owned());
        self.client(client, SessionEvent::Lost { link, failure });
    }
}

impl Client {
    /// The node at the other end of a connection.
    pub(crate) fn node_of(&self, link: LinkId) -> usize {
        self.links[&link].node
    }
}
