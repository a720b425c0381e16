//! The driver: a task that runs the session. It makes no decisions: it passes all waiting events to the session,
//! and executes the effects.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quinn::Endpoint;
use quoit_protocol::{ClientRequest, Hello};
use quoit_ring::{ClusterId, NodeId};
use quoit_session::{
    Answer, Configuration, Effect, Event, Instant, LinkFailure, LinkId, OperationError,
    OperationId, Seed, Service, Session,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Sleep;

use crate::client::metrics::{Kind, Metrics};
use crate::client::{Command, DroppedCount, Ended, Known};
use crate::runtime::{Runtime, Tokio};
use crate::transport::coalescing::{Coalescing, may_wait};
use crate::transport::connection::{self, CLOSE_TIMEOUT, ConnectionId, LinkEvent, Target};
use crate::transport::contacts::Contacts;
use crate::transport::credentials::Credentials;
use crate::transport::link::{Link, MAIN, Opening};
use crate::transport::tls;

/// Maximum number of commands, and of connections' events, that are processed together.
const BATCH_MAX: usize = 512;
/// Maximum number of connections' events that wait for the driver. A connection stops reading while the queue is
/// full.
const LINK_EVENTS_MAX: usize = 1_024;

/// The node in whose process a client runs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OwnNode {
    pub(crate) id: NodeId,
    advertise: SocketAddr,
    /// The address that the client dials instead. Many routers do not lead a host back to its own outer address.
    pub(crate) local: SocketAddr,
}

impl OwnNode {
    pub(crate) fn new(id: NodeId, advertise: SocketAddr, mut listen: SocketAddr) -> Self {
        if listen.ip().is_unspecified() {
            // A host whose nodes use IPv4 may have IPv6 turned off.
            let has_ipv6 = listen.is_ipv6() && advertise.is_ipv6();
            listen.set_ip(if has_ipv6 {
                Ipv6Addr::LOCALHOST.into()
            } else {
                Ipv4Addr::LOCALHOST.into()
            });
        }
        Self { id, advertise, local: listen }
    }
}

/// Owns the session and all connections.
pub(crate) struct Driver {
    session: Session,
    cluster: ClusterId,
    own_node: Option<OwnNode>,
    endpoint: Endpoint,
    credentials: Arc<Credentials>,
    clock: Tokio,
    commands: mpsc::Receiver<Command>,
    known: watch::Sender<Known>,
    link_event_sender: mpsc::Sender<LinkEvent>,
    link_events: mpsc::Receiver<LinkEvent>,
    links: BTreeMap<LinkId, Link>,
    /// The first request on the connection to a shard. The session sends that of a main connection.
    hello: Hello,
    /// Whether the names of the contact points must be resolved again.
    is_cut_off: watch::Sender<bool>,
    coalescing: Coalescing,
    replies: HashMap<OperationId, PendingReply>,
    dropped_count: DroppedCount,
    operation_last: u64,
    /// Fires at the session's next deadline, or earlier: moving the timer whenever the deadline moves to a later
    /// time would cost more.
    alarm: Pin<Box<Sleep>>,
    effects: Vec<Effect>,
    metrics: Metrics,
}

/// What is needed to answer the caller of an operation.
struct PendingReply {
    reply: oneshot::Sender<Ended>,
    since: Instant,
    kind: Kind,
    place: Option<crate::client::gate::Place>,
}

impl Driver {
    pub(crate) fn new(
        configuration: Configuration,
        seed: Seed,
        endpoint: Endpoint,
        credentials: Arc<Credentials>,
        clock: Tokio,
        commands: mpsc::Receiver<Command>,
        known: watch::Sender<Known>,
    ) -> Self {
        let (link_event_sender, link_events) = mpsc::channel(LINK_EVENTS_MAX);
        let hello = quoit_session::hello(configuration.cluster, &configuration.client);
        Self {
            cluster: configuration.cluster,
            own_node: None,
            session: Session::new(configuration, seed),
            endpoint,
            credentials,
            clock,
            commands,
            known,
            link_event_sender,
            link_events,
            links: BTreeMap::new(),
            hello,
            is_cut_off: watch::Sender::new(true),
            coalescing: Coalescing::default(),
            replies: HashMap::new(),
            dropped_count: DroppedCount::default(),
            operation_last: 0,
            alarm: Box::pin(tokio::time::sleep(Duration::ZERO)),
            effects: Vec::new(),
            metrics: Metrics::default(),
        }
    }

    pub(crate) fn inside(self, own_node: Option<OwnNode>) -> Self {
        Self { own_node, ..self }
    }

    /// The counter that callers increase when they drop an operation.
    pub(crate) fn dropped_count(&self) -> DroppedCount {
        Arc::clone(&self.dropped_count)
    }

    /// Runs until the client is closed or its last handle is gone.
    pub(crate) async fn run(mut self, contacts: Contacts) {
        tokio::spawn(
            contacts.follow(self.is_cut_off.subscribe(), self.link_event_sender.downgrade()),
        );
        let mut commands = Vec::with_capacity(BATCH_MAX);
        let mut link_events = Vec::with_capacity(BATCH_MAX);
        let done = loop {
            let has_handles = self.wait(&mut commands, &mut link_events).await;
            if !has_handles {
                break None;
            }
            // Let tasks run that are about to submit requests, so that these share the batch.
            tokio::task::yield_now().await;
            while commands.len() < BATCH_MAX
                && let Ok(command) = self.commands.try_recv()
            {
                commands.push(command);
            }
            while link_events.len() < BATCH_MAX
                && let Ok(link_event) = self.link_events.try_recv()
            {
                link_events.push(link_event);
            }
            if let Some(done) = self.step(&mut commands, &mut link_events) {
                break Some(done);
            }
        };
        self.shut_down().await;
        if let Some(done) = done {
            // An error means that the caller no longer waits.
            let _ = done.send(());
        }
    }

    /// Waits for commands, events or the next deadline. Returns `false` if all handles are gone.
    async fn wait(
        &mut self,
        commands: &mut Vec<Command>,
        link_events: &mut Vec<LinkEvent>,
    ) -> bool {
        let deadlines = [self.session.next_deadline(), self.coalescing.next_deadline()];
        let deadline = deadlines.into_iter().flatten().min();
        if let Some(deadline) = deadline.map(|at| self.clock.timer(at))
            && (deadline < self.alarm.deadline() || self.alarm.is_elapsed())
        {
            self.alarm.as_mut().reset(deadline);
        }
        tokio::select! {
            count = self.commands.recv_many(commands, BATCH_MAX) => count > 0,
            _ = self.link_events.recv_many(link_events, BATCH_MAX) => true,
            () = self.alarm.as_mut(), if deadline.is_some() => true,
        }
    }

    /// Processes a batch of events. Returns the sender to inform if the client is to be closed.
    fn step(
        &mut self,
        commands: &mut Vec<Command>,
        link_events: &mut Vec<LinkEvent>,
    ) -> Option<oneshot::Sender<()>> {
        let mut close = None;
        let mut heard: Vec<LinkId> = self.session.probed_links().collect();
        heard.retain(|link| self.links.get_mut(link).is_some_and(Link::has_new_packets));
        heard.into_iter().for_each(|link| self.handle(Event::Heard { link }));
        self.handle(Event::Tick);
        let now = self.clock.now();
        for link_event in link_events.drain(..) {
            self.on_link_event(now, link_event);
        }
        // Before new operations are submitted, so that dropped ones do not count towards the limit.
        if self.dropped_count.swap(0, Ordering::Acquire) > 0 {
            self.end_dropped();
        }
        for command in commands.drain(..) {
            match command {
                // The caller has dropped the operation before it was sent.
                Command::Submit { reply, .. } if reply.is_closed() => {}
                Command::Submit { operation: what, reply, place } => {
                    self.operation_last += 1;
                    let operation = OperationId(self.operation_last);
                    let kind = Kind::of(&what.request);
                    self.replies.insert(
                        operation,
                        PendingReply { reply, since: self.clock.now(), kind, place },
                    );
                    self.handle(Event::Submitted { operation, what });
                }
                Command::Metrics { reply } => {
                    // An error means that the caller no longer waits.
                    let _ = reply.send(self.metrics.clone());
                }
                Command::Close { done } => close = Some(done),
            }
        }
        let is_cut_off = self.session.is_cut_off();
        if is_cut_off != *self.is_cut_off.borrow() {
            self.is_cut_off.send_replace(is_cut_off);
        }
        let flush = |link| self.links.get_mut(&link).into_iter().for_each(Link::flush);
        self.coalescing.release(self.clock.now(), |link| self.session.in_flight_on(link), flush);
        close
    }

    fn on_link_event(&mut self, now: Instant, link_event: LinkEvent) {
        match link_event {
            LinkEvent::Opened { id } if id.shard == MAIN => {
                self.handle(Event::Opened { link: id.link });
            }
            // The hello of a shard's connection is in its queue already.
            LinkEvent::Opened { .. } => {}
            LinkEvent::Lost { id, failure } => self.on_lost(now, id, failure),
            LinkEvent::Resolved { addresses } => self.handle(Event::Resolved { addresses }),
            LinkEvent::Received { id, responses } => {
                let link = self.links.get_mut(&id.link);
                if link.is_some_and(|link| link.on_received(now, id, &responses)) {
                    for (request, response) in responses {
                        self.handle(Event::Received { link: id.link, request, response });
                    }
                }
            }
        }
    }

    fn on_lost(&mut self, now: Instant, id: ConnectionId, failure: LinkFailure) {
        tracing::debug!(link = ?id.link, shard = id.shard, %failure, "a connection was lost");
        if let Entry::Occupied(mut link) = self.links.entry(id.link)
            && link.get_mut().on_lost(now, id)
        {
            link.remove().close("another connection to the node was lost".to_owned());
            self.handle(Event::Lost { link: id.link, failure });
        }
    }

    /// Ends the operations that their callers have dropped, because they would count towards the limit.
    fn end_dropped(&mut self) {
        let pending = self.replies.iter();
        let dropped = pending.filter(|(_, pending)| pending.reply.is_closed());
        let dropped: Vec<OperationId> = dropped.map(|(operation, _)| *operation).collect();
        for operation in dropped {
            self.handle(Event::GivenUp { operation });
        }
    }

    fn handle(&mut self, event: Event) {
        let mut effects = std::mem::take(&mut self.effects);
        let now = self.clock.now();
        self.session.handle(now, event, &mut effects);
        let mut refused = Vec::new();
        for effect in effects.drain(..) {
            refused.extend(self.execute(now, effect));
        }
        self.effects = effects;
        for event in refused {
            // This recursion is shallow: the session answers a refused request with a pause, not with another one.
            self.handle(event);
        }
    }

    /// Executes an effect. Returns an event if the effect could not be executed.
    fn execute(&mut self, now: Instant, effect: Effect) -> Option<Event> {
        match effect {
            Effect::Connect { link, address, node: _ } => {
                let own = self.own_node.filter(|own| own.advertise == address);
                let (connections, main) = Link::new(link, own.map_or(address, |own| own.local));
                self.links.insert(link, connections);
                self.open(main);
            }
            Effect::Close { link, reason } => {
                if let Some(connections) = self.links.remove(&link) {
                    connections.close(reason);
                }
            }
            Effect::Send { link, request, message } => {
                if !self.send(now, link, request, &message) {
                    return Some(Event::NotSent { link, request });
                }
            }
            Effect::Complete { operation, outcome, service } => {
                if let Some(pending) = self.replies.remove(&operation) {
                    self.reply(now, pending, outcome, service);
                }
            }
            Effect::RecordChanged(record) => {
                let (limits, time) = (self.session.limits(), self.session.time());
                self.known.send_replace(Known { record: Some(record), limits, time });
            }
        }
        None
    }

    /// Queues a request. Returns `false` if the link is closed, or its queue is full.
    fn send(&mut self, now: Instant, link: LinkId, request: u64, message: &ClientRequest) -> bool {
        let Some(connections) = self.links.get_mut(&link) else { return false };
        let record = self.session.record();
        let shard = record.map_or(MAIN, |record| connections.shard_of(message, record));
        if !connections.put(shard, request, message) {
            return false;
        }
        if let ClientRequest::AskTime(_) = message {
            // Only packets after the question count.
            connections.has_new_packets();
        }
        if may_wait(message) {
            self.coalescing.add(link, now);
        } else {
            connections.flush();
            self.coalescing.on_sent(link);
        }
        if let Some(opening) = connections.on_request(now, shard, &self.hello) {
            self.open(opening);
        }
        true
    }

    fn open(&self, Opening { id, address, outgoing }: Opening) {
        let target = Target {
            id,
            address,
            server_name: tls::server_name(self.cluster),
            credentials: Arc::clone(&self.credentials),
            is_inside_node: self.own_node.is_some(),
        };
        let link_events = self.link_event_sender.clone();
        tokio::spawn(connection::run(target, self.endpoint.clone(), outgoing, link_events));
    }

    fn reply(
        &mut self,
        now: Instant,
        pending: PendingReply,
        outcome: Result<Answer, OperationError>,
        service: Service,
    ) {
        let PendingReply { reply, since, kind, place } = pending;
        drop(place);
        let took_us = now.since_us(since);
        self.metrics.count(kind, &outcome, &service, took_us);
        tracing::trace!(?kind, took_us, attempts = service.trail.attempts, coordinator = ?service.coordinator, is_done = outcome.is_ok(), "a request ended");
        // An error means that the caller no longer waits.
        let _ = reply.send(Ended::new(outcome, service, Duration::from_micros(took_us)));
    }

    /// Closes all connections, and waits until their nodes have been informed.
    async fn shut_down(self) {
        let Self { endpoint, links, mut link_events, link_event_sender, replies, .. } = self;
        drop(replies);
        for link in links.into_values() {
            link.close("the client is closed".to_owned());
        }
        // Each connection's task has a sender, and drops it once the node has been informed. This takes a moment,
        // while `Endpoint::wait_idle` would wait another 90 ms to answer late packets.
        drop(link_event_sender);
        let all_closed = async { while link_events.recv().await.is_some() {} };
        // An error means that a connection's task has not finished in time.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, all_closed).await;
        endpoint.close(0_u32.into(), b"the client is closed");
    }
}
