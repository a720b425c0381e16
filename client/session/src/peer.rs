//! The nodes that a session is connected to: state of each connection, and penalties for nodes that do not answer.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use quoit_protocol::PROTOCOL_VERSION_MIN;
use quoit_ring::NodeId;

use crate::vigil::Vigil;
use crate::window::Window;
use crate::{Instant, LinkFailure, LinkId};

/// Maximum time until a connection is open and the node has answered the hello.
pub(crate) const CONNECT_TIMEOUT_US: u64 = 3_000_000;
/// First and longest pause between attempts to connect. The pause doubles with each failure.
pub(crate) const RECONNECT_US_MIN: u64 = 100_000;
const RECONNECT_US_MAX: u64 = 10_000_000;
/// Longest pause for a contact point that a name has resolved to. The name says that a node is about to start there.
const RESOLVED_RECONNECT_US_MAX: u64 = 1_000_000;
/// First and longest time for which a node is put last after a timeout. The time doubles with each further timeout.
const AVOID_US_MIN: u64 = 1_000_000;
pub(crate) const AVOID_US_MAX: u64 = 30_000_000;
/// Minimum time without an answer after which a node is silent.
const SILENT_US_MIN: u64 = 100_000;
/// Each answer shortens the remembered longest wait by one part in this number.
const WAIT_DECAY_DIVISOR: u64 = 16;

/// The node that a connection leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PeerId {
    /// A contact point, by its index in the configuration. Its welcome says which node it is.
    Contact(usize),
    /// A member of the cluster.
    Node(NodeId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkState {
    Idle,
    /// The driver is opening the connection.
    Opening {
        link: LinkId,
    },
    /// The connection is open, and the hello was sent as this request.
    Greeting {
        link: LinkId,
        request: u64,
    },
    /// The connection takes requests. Contact points never get here: their connections become those of members.
    Up {
        link: LinkId,
    },
}

#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    pub(crate) state: LinkState,
    /// Client protocol version that was agreed on the last connection.
    pub(crate) version: u16,
    /// Whether a name has resolved to the address since the session began.
    pub(crate) is_resolved: bool,
    /// When opening the connection times out; or, if it is idle, when it is opened again.
    pub(crate) act_at: Instant,
    /// Number of failures to connect since the last success.
    pub(crate) failures: u32,
    /// Why the last connection ended or failed.
    pub(crate) problem: Option<LinkFailure>,
    /// Until then other nodes are preferred.
    pub(crate) avoid_until: Instant,
    /// Number of requests that timed out since the last answer.
    timeouts: u32,
    pub(crate) in_flight: u32,
    /// Since when the session waits for the node's next answer, while requests are in flight.
    pub(crate) waits_since: Instant,
    /// The longest of the recent waits.
    longest_wait_us: u64,
    pub(crate) window: Window,
    pub(crate) vigil: Vigil,
    /// Number of the unanswered request by which the session itself asks for the record, if there is one.
    pub(crate) record_request: Option<u64>,
    /// Number of the unanswered request for the node's hybrid time, if there is one.
    pub(crate) time_request: Option<u64>,
    /// When the last response with the node's hybrid time has arrived.
    pub(crate) time_told_at: Option<Instant>,
    pub(crate) timer: Option<Instant>,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr, act_at: Instant) -> Self {
        Self {
            address,
            state: LinkState::Idle,
            version: PROTOCOL_VERSION_MIN,
            is_resolved: false,
            act_at,
            failures: 0,
            problem: None,
            avoid_until: Instant(0),
            timeouts: 0,
            in_flight: 0,
            waits_since: Instant(0),
            longest_wait_us: 0,
            window: Window::default(),
            vigil: Vigil::default(),
            record_request: None,
            time_request: None,
            time_told_at: None,
            timer: None,
        }
    }

    pub(crate) fn link(&self) -> Option<LinkId> {
        match self.state {
            LinkState::Idle => None,
            LinkState::Opening { link }
            | LinkState::Greeting { link, .. }
            | LinkState::Up { link } => Some(link),
        }
    }

    /// The connection, if it takes requests.
    pub(crate) fn up(&self) -> Option<LinkId> {
        match self.state {
            LinkState::Up { link } => Some(link),
            LinkState::Idle | LinkState::Opening { .. } | LinkState::Greeting { .. } => None,
        }
    }

    /// Whether the node is connected, and speaks an older client protocol than `version`.
    pub(crate) fn is_older_than(&self, version: u16) -> bool {
        self.up().is_some() && self.version < version
    }

    pub(crate) fn is_connecting(&self) -> bool {
        matches!(self.state, LinkState::Opening { .. } | LinkState::Greeting { .. })
    }

    /// Pause before the next attempt to connect, before jitter.
    pub(crate) fn reconnect_us(&self) -> u64 {
        let most = if self.is_resolved { RESOLVED_RECONNECT_US_MAX } else { RECONNECT_US_MAX };
        (RECONNECT_US_MIN << self.failures.saturating_sub(1).min(16)).min(most)
    }

    /// Puts the node last for a while, because a request was not answered in time.
    pub(crate) fn on_timeout(&mut self, now: Instant) {
        let length_us = (AVOID_US_MIN << self.timeouts.min(16)).min(AVOID_US_MAX);
        self.timeouts = self.timeouts.saturating_add(1);
        self.avoid(now, length_us);
    }

    pub(crate) fn avoid(&mut self, now: Instant, length_us: u64) {
        self.avoid_until = self.avoid_until.max(now.plus_us(length_us.min(AVOID_US_MAX)));
    }

    /// Whether the node may be sent one more request.
    pub(crate) fn has_room(&self) -> bool {
        self.window.has_room(self.in_flight)
    }

    /// Updates the window after a refusal for overload. The node wants the next request after `pause_us`. The refused
    /// request must no longer be counted in `in_flight`.
    pub(crate) fn on_refused(&mut self, now: Instant, pause_us: u64) {
        self.window.on_refused(now, self.in_flight + 1, pause_us);
    }

    /// Counts a request in `in_flight`.
    pub(crate) fn on_sent(&mut self, now: Instant) {
        if self.in_flight == 0 {
            self.waits_since = now;
        }
        self.in_flight += 1;
    }

    /// Whether the node has answered none of its requests for much longer than usual. The connection to a node that was killed lasts
    /// for seconds, and each plain write that is sent there ends as unknown.
    pub(crate) fn is_silent(&self, now: Instant) -> bool {
        self.in_flight > 0
            && now.since_us(self.waits_since) > SILENT_US_MIN + 2 * self.longest_wait_us
    }

    /// Ends the node's silence, and its penalty for timeouts.
    pub(crate) fn on_answer(&mut self, now: Instant) {
        if self.in_flight > 0 {
            let earlier_us = self.longest_wait_us - self.longest_wait_us / WAIT_DECAY_DIVISOR;
            self.longest_wait_us = earlier_us.max(now.since_us(self.waits_since));
            self.waits_since = now;
        }
        if self.timeouts > 0 {
            self.timeouts = 0;
            self.avoid_until = Instant(0);
        }
    }

    /// Resets the peer after the end of its connection.
    pub(crate) fn go_idle(&mut self, retry_at: Instant, problem: Option<LinkFailure>) {
        self.state = LinkState::Idle;
        self.act_at = retry_at;
        self.problem = problem;
        self.record_request = None;
        self.time_request = None;
        self.in_flight = 0;
        self.window.reset();
        self.vigil = Vigil::default();
    }
}

/// All peers, and the peer of each connection.
#[derive(Debug)]
pub(crate) struct Peers {
    pub(crate) contacts: Vec<Peer>,
    pub(crate) nodes: BTreeMap<NodeId, Peer>,
    links: BTreeMap<LinkId, PeerId>,
    link_last: u64,
}

impl Peers {
    pub(crate) fn new(contact_points: &[SocketAddr]) -> Self {
        let contacts =
            contact_points.iter().map(|&address| Peer::new(address, Instant(0))).collect();
        Self { contacts, nodes: BTreeMap::new(), links: BTreeMap::new(), link_last: 0 }
    }

    pub(crate) fn get(&self, id: PeerId) -> Option<&Peer> {
        match id {
            PeerId::Contact(at) => self.contacts.get(at),
            PeerId::Node(node) => self.nodes.get(&node),
        }
    }

    pub(crate) fn get_mut(&mut self, id: PeerId) -> Option<&mut Peer> {
        match id {
            PeerId::Contact(at) => self.contacts.get_mut(at),
            PeerId::Node(node) => self.nodes.get_mut(&node),
        }
    }

    pub(crate) fn node_mut(&mut self, node: NodeId) -> Option<&mut Peer> {
        self.nodes.get_mut(&node)
    }

    pub(crate) fn of_link(&self, link: LinkId) -> Option<PeerId> {
        self.links.get(&link).copied()
    }

    pub(crate) fn next_link(&mut self, peer: PeerId) -> LinkId {
        self.link_last += 1;
        let link = LinkId(self.link_last);
        self.links.insert(link, peer);
        link
    }

    pub(crate) fn rebind(&mut self, link: LinkId, peer: PeerId) {
        self.links.insert(link, peer);
    }

    pub(crate) fn unbind(&mut self, link: LinkId) {
        self.links.remove(&link);
    }

    pub(crate) fn ids(&self) -> Vec<PeerId> {
        let contacts = (0..self.contacts.len()).map(PeerId::Contact);
        contacts.chain(self.nodes.keys().map(|&node| PeerId::Node(node))).collect()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (Option<NodeId>, &Peer)> {
        let contacts = self.contacts.iter().map(|peer| (None, peer));
        contacts.chain(self.nodes.iter().map(|(&node, peer)| (Some(node), peer)))
    }

    pub(crate) fn any_node_is_up(&self) -> bool {
        self.nodes.values().any(|peer| peer.up().is_some())
    }

    /// Whether nodes are connected, but all speak an older client protocol than `version`. `false` until each node
    /// has answered or failed to.
    pub(crate) fn are_older_than(&self, version: u16) -> bool {
        let is_older = |peer: &Peer| match peer.up() {
            Some(_) => peer.version < version,
            None => peer.problem.is_some(),
        };
        self.any_node_is_up() && self.nodes.values().all(is_older)
    }

    /// Whether every peer has refused this client for good, so that waiting for one is useless.
    pub(crate) fn have_all_refused(&self) -> bool {
        self.all().all(|(_, peer)| {
            let problem = peer.problem.as_ref();
            let is_final =
                |problem| matches!(problem, &LinkFailure::Refused(_) | &LinkFailure::Forbidden(_));
            peer.state == LinkState::Idle && problem.is_some_and(is_final)
        })
    }

    /// Whether a connection to a contact point with this address is being opened.
    pub(crate) fn is_contacting(&self, address: SocketAddr) -> bool {
        self.contacts.iter().any(|peer| peer.address == address && peer.is_connecting())
    }
}
