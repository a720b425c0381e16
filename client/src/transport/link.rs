//! The connections behind one link of the session: the main one, and one for each further shard of the node.
//!
//! Every port of a node accepts every request, but the port of the request's shard saves a step between threads of the
//! node. So the connections to shards are only an optimisation, and the session does not know of them: requests use the
//! main connection while that of their shard is not open. This module has no I/O; the driver opens the connections.
//!
//! Invariant: if a connection ends with unanswered requests, the session loses the whole link. The session's rules about
//! unknown outcomes rely on that.

use std::net::SocketAddr;
use std::sync::Arc;

use quoit_protocol::members::ANNOUNCED_RECORD;
use quoit_protocol::{ClientRequest, ClientResponse, Head, Hello, Welcome};
use quoit_ring::{ClusterId, ClusterRecord, NodeId, ShardCount};
use quoit_session::{Instant, LinkId};

use crate::transport::connection::{ConnectionId, Outgoing};

/// The index of the shard that the main connection reaches.
pub(crate) const MAIN: usize = 0;
/// Number of requests for a shard from which its connection is opened. A handshake costs more than a few requests gain,
/// so a short-lived client opens no further connection.
const OPEN_FROM_REQUESTS: u32 = 8;
/// Maximum time until a shard's connection is open and the node has answered the hello.
const GREETING_US_MAX: u64 = 10_000_000;
/// Shortest and longest back-off after a shard's connection has failed. A firewall may block the port for good.
const BACK_OFF_US_MIN: u64 = 1_000_000;
const BACK_OFF_US_MAX: u64 = 60_000_000;
/// The request number of the hello on a shard's connection.
const HELLO_REQUEST: u64 = 1;

/// The connections to one node.
#[derive(Debug)]
pub(crate) struct Link {
    id: LinkId,
    address: SocketAddr,
    main: Arc<Outgoing>,
    /// `None` if the node has one shard, or has not answered the hello yet.
    shards: Option<Shards>,
    /// Number of packets that had arrived at the last call of [`Link::has_new_packets`].
    packets: u64,
}

#[derive(Debug)]
struct Shards {
    count: ShardCount,
    greeting: Greeting,
    /// Shards 1, 2, ...
    further: Vec<Shard>,
    /// A bit for each shard, by index, whose connection has requests that wait for [`Link::flush`].
    unflushed: u64,
}

/// The part of a welcome that must be the same on all connections of a link.
#[derive(Debug, PartialEq, Eq)]
struct Greeting {
    cluster: ClusterId,
    node: NodeId,
    version: u16,
}

/// A connection that the driver must open.
#[derive(Debug)]
pub(crate) struct Opening {
    pub(crate) id: ConnectionId,
    pub(crate) address: SocketAddr,
    pub(crate) outgoing: Arc<Outgoing>,
}

impl Link {
    /// Returns a new link, and its main connection.
    pub(crate) fn new(id: LinkId, address: SocketAddr) -> (Self, Opening) {
        let main = Arc::new(Outgoing::default());
        let opening = Opening { id: ConnectionId::main(id), address, outgoing: Arc::clone(&main) };
        (Self { id, address, main, shards: None, packets: 0 }, opening)
    }

    /// The index of the shard that is to get a request.
    pub(crate) fn shard_of(&self, message: &ClientRequest, record: &ClusterRecord) -> usize {
        let Some(shards) = &self.shards else { return MAIN };
        let of_head = |head: &Head| shards.count.shard_of_vnode(head.vnode, record.vnodes);
        message.head().and_then(of_head).map_or(MAIN, |shard| shard.index())
    }

    /// Queues a request for a shard, to be written after [`Link::flush`]. Returns `false`, and queues nothing, if the
    /// queue is full.
    pub(crate) fn put(&mut self, shard: usize, request: u64, message: &ClientRequest) -> bool {
        let Some(shards) = &mut self.shards else { return self.main.put(request, message) };
        match shards.get_mut(shard).map(|shard| &mut shard.state) {
            Some(State::Open { outgoing, unanswered }) => {
                let is_queued = outgoing.put(request, message);
                *unanswered += u64::from(is_queued);
                shards.unflushed |= 1 << shard;
                is_queued
            }
            Some(State::Closed { .. } | State::Greeting { .. }) | None => {
                shards.unflushed |= 1 << MAIN;
                self.main.put(request, message)
            }
        }
    }

    /// Notes that a shard has got a request. Returns the shard's connection if the time has come to open it.
    pub(crate) fn on_request(
        &mut self,
        now: Instant,
        index: usize,
        hello: &Hello,
    ) -> Option<Opening> {
        let shard = self.shards.as_mut()?.get_mut(index)?;
        let outgoing = shard.on_request(now)?;
        assert!(outgoing.put(HELLO_REQUEST, &hello.clone().into()), "a new queue has room");
        let mut address = self.address;
        address.set_port(shard.port);
        let id = ConnectionId { link: self.id, shard: index, attempt: shard.attempt };
        Some(Opening { id, address, outgoing })
    }

    /// Whether packets have arrived on any connection since the last call.
    pub(crate) fn has_new_packets(&mut self) -> bool {
        let further = self.shards.iter().flat_map(|it| &it.further).filter_map(Shard::outgoing);
        let packets = further.chain([&*self.main]).map(Outgoing::received_packets).sum();
        std::mem::replace(&mut self.packets, packets) != packets
    }

    /// Wakes the tasks that write the queued requests.
    pub(crate) fn flush(&mut self) {
        let Some(shards) = &mut self.shards else { return self.main.flush() };
        while shards.unflushed != 0 {
            let index = shards.unflushed.trailing_zeros() as usize;
            shards.unflushed &= !(1 << index);
            match shards.get_mut(index) {
                Some(shard) => shard.outgoing().into_iter().for_each(Outgoing::flush),
                None => self.main.flush(),
            }
        }
    }

    /// Handles the responses that have arrived on a connection. Returns whether they are for the session.
    pub(crate) fn on_received(
        &mut self,
        now: Instant,
        from: ConnectionId,
        responses: &[(u64, ClientResponse)],
    ) -> bool {
        let Some(shards) = &mut self.shards else {
            if let Some((_, ClientResponse::Welcome(welcome))) = responses.first() {
                self.shards = Shards::of(welcome);
            }
            return true;
        };
        let Some(at) = from.shard.checked_sub(1) else { return true };
        let shard = &mut shards.further[at];
        shard.attempt == from.attempt && shard.on_received(now, responses, &shards.greeting)
    }

    /// Handles the end of a connection, or the failure to open it. Returns whether the whole link is lost.
    pub(crate) fn on_lost(&mut self, now: Instant, lost: ConnectionId) -> bool {
        let shard = self.shards.as_mut().and_then(|shards| shards.get_mut(lost.shard));
        shard.is_none_or(|shard| shard.attempt == lost.attempt && shard.on_lost(now))
    }

    /// Closes all connections. Queued requests are not written.
    pub(crate) fn close(self, reason: String) {
        let further = self.shards.iter().flat_map(|shards| &shards.further);
        further.filter_map(Shard::outgoing).for_each(|outgoing| outgoing.close(reason.clone()));
        self.main.close(reason);
    }
}

impl Shards {
    /// `None` if the node has one shard, or names an impossible number of ports.
    fn of(welcome: &Welcome) -> Option<Self> {
        let count = ShardCount::new(u32::try_from(welcome.shard_ports.len() + 1).ok()?).ok()?;
        let greeting = Greeting::of(welcome).filter(|_| count > ShardCount::ONE)?;
        let further = welcome.shard_ports.iter().map(|port| Shard::new(*port)).collect();
        Some(Self { count, greeting, further, unflushed: 0 })
    }

    /// `None` for [`MAIN`].
    fn get_mut(&mut self, index: usize) -> Option<&mut Shard> {
        self.further.get_mut(index.checked_sub(1)?)
    }
}

impl Greeting {
    fn of(welcome: &Welcome) -> Option<Self> {
        let cluster = welcome.record.as_ref()?.cluster;
        Some(Self { cluster, node: welcome.node, version: welcome.version })
    }
}

/// The connection to a shard other than the first.
#[derive(Debug)]
struct Shard {
    port: u16,
    state: State,
    /// The number of the latest connection. Events of earlier connections have no effect.
    attempt: u32,
    /// The pause after the next failure.
    back_off_us: u64,
}

#[derive(Debug)]
enum State {
    /// There is no connection. `requests` have used the main connection since the last attempt.
    Closed { requests: u32, retry_at: Instant },
    /// The connection is being opened, or the hello has no answer yet.
    Greeting { outgoing: Arc<Outgoing>, until: Instant },
    /// The connection carries the shard's requests.
    Open { outgoing: Arc<Outgoing>, unanswered: u64 },
}

impl Shard {
    fn new(port: u16) -> Self {
        let state = State::Closed { requests: 0, retry_at: Instant(0) };
        Self { port, state, attempt: 0, back_off_us: BACK_OFF_US_MIN }
    }

    /// Returns the queue of a new connection, if one is to be opened. No timer is needed: a shard without requests needs
    /// no connection.
    fn on_request(&mut self, now: Instant) -> Option<Arc<Outgoing>> {
        match &mut self.state {
            State::Closed { requests, retry_at } => {
                *requests = requests.saturating_add(1);
                if *requests >= OPEN_FROM_REQUESTS && now >= *retry_at {
                    let (outgoing, until) = (Arc::default(), now.plus_us(GREETING_US_MAX));
                    self.state = State::Greeting { outgoing: Arc::clone(&outgoing), until };
                    self.attempt = self.attempt.wrapping_add(1);
                    return Some(outgoing);
                }
            }
            State::Greeting { until, .. } if now >= *until => {
                self.back_off(now, "did not answer in time");
            }
            State::Greeting { .. } | State::Open { .. } => {}
        }
        None
    }

    /// Returns whether the responses are for the session.
    fn on_received(
        &mut self,
        now: Instant,
        responses: &[(u64, ClientResponse)],
        expected: &Greeting,
    ) -> bool {
        let mut answers = responses.iter().filter(|(request, response)| {
            *request != ANNOUNCED_RECORD && !matches!(response, ClientResponse::Traced(_))
        });
        match &mut self.state {
            State::Open { unanswered, .. } => {
                *unanswered = unanswered.saturating_sub(answers.count() as u64);
                return true;
            }
            // Address translation may lead the port to another node.
            State::Greeting { outgoing, .. } => match answers.next() {
                Some((HELLO_REQUEST, ClientResponse::Welcome(welcome)))
                    if Greeting::of(welcome).as_ref() == Some(expected) =>
                {
                    self.state = State::Open { outgoing: Arc::clone(outgoing), unanswered: 0 };
                    self.back_off_us = BACK_OFF_US_MIN;
                }
                Some(_) => self.back_off(now, "the expected node has not welcomed the client"),
                None => {}
            },
            State::Closed { .. } => {}
        }
        false
    }

    /// Returns whether the connection had unanswered requests.
    fn on_lost(&mut self, now: Instant) -> bool {
        let unanswered = match self.state {
            State::Closed { .. } => return false,
            State::Greeting { .. } => 0,
            State::Open { unanswered, .. } => unanswered,
        };
        self.back_off(now, "the connection was lost");
        unanswered > 0
    }

    /// Closes the connection, and delays the next attempt.
    fn back_off(&mut self, now: Instant, reason: &str) {
        tracing::debug!(port = self.port, reason, "a shard's requests use the main connection");
        if let Some(outgoing) = self.outgoing() {
            outgoing.close(reason.to_owned());
        }
        self.state = State::Closed { requests: 0, retry_at: now.plus_us(self.back_off_us) };
        self.back_off_us = (2 * self.back_off_us).min(BACK_OFF_US_MAX);
    }

    fn outgoing(&self) -> Option<&Outgoing> {
        match &self.state {
            State::Closed { .. } => None,
            State::Greeting { outgoing, .. } | State::Open { outgoing, .. } => Some(outgoing),
        }
    }
}

#[cfg(test)]
mod tests {
    use quoit_protocol::RecordAnswer;
    use quoit_ring::HybridTime;

    use super::*;

    /// Whether enough requests at this time open a connection.
    fn opens(shard: &mut Shard, now: Instant) -> bool {
        (0..OPEN_FROM_REQUESTS).any(|_| shard.on_request(now).is_some())
    }

    #[test]
    fn a_few_requests_open_no_connection() {
        let mut shard = Shard::new(7);
        assert!((1..OPEN_FROM_REQUESTS).all(|_| shard.on_request(Instant(0)).is_none()));
        assert!(shard.on_request(Instant(0)).is_some());
        assert!(!opens(&mut shard, Instant(0)), "one attempt at a time");
    }

    #[test]
    fn the_pause_between_failed_attempts_doubles_up_to_a_limit() {
        let (mut shard, mut now) = (Shard::new(7), Instant(0));
        for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
            assert!(opens(&mut shard, now));
            assert!(!shard.on_lost(now), "the link stays");
            now = now.plus_us(seconds * 1_000_000);
            assert!(!opens(&mut shard, Instant(now.0 - 1)));
        }
    }

    #[test]
    fn a_hello_without_an_answer_is_given_up() {
        let mut shard = Shard::new(7);
        assert!(opens(&mut shard, Instant(0)));
        assert!(!opens(&mut shard, Instant(GREETING_US_MAX)));
        assert!(opens(&mut shard, Instant(GREETING_US_MAX + BACK_OFF_US_MIN)));
    }

    #[test]
    fn a_lost_connection_ends_the_link_only_if_a_request_has_no_answer() {
        let ends_link = |request| {
            let state = State::Open { outgoing: Arc::default(), unanswered: 1 };
            let mut shard = Shard { state, ..Shard::new(7) };
            let response = Box::new(RecordAnswer::new(None, HybridTime(1))).into();
            let expected = Greeting { cluster: ClusterId(1), node: NodeId(1), version: 7 };
            assert!(shard.on_received(Instant(0), &[(request, response)], &expected));
            shard.on_lost(Instant(0))
        };
        assert!(!ends_link(5));
        assert!(ends_link(ANNOUNCED_RECORD), "an announcement answers no request");
    }
}
