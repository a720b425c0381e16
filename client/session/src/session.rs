//! [`Session`]: its events and effects, its timers, and how an operation begins and ends.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use quoit_protocol::{ClientRequest, ClientResponse, Limits};
use quoit_ring::{ClusterId, ClusterRecord, Epoch, HybridTime, NodeId, Zone};

use crate::idempotent::Reform;
use crate::peer::{Peer, PeerId, Peers};
use crate::pending::{Attempt, Pending, Phase};
use crate::random::Random;
use crate::throttling::{Line, LineId};
use crate::{Answer, Instant, Operation, OperationError, OperationId, Seed, Service};

/// Settings of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Configuration {
    /// The cluster. Nodes of another cluster are refused.
    pub cluster: ClusterId,
    /// Addresses of nodes that are asked for the cluster record. At least one must answer.
    pub contact_points: Vec<SocketAddr>,
    /// The client's name in the nodes' logs.
    pub client: String,
    /// Maximum number of operations in flight. Further ones fail with [`OperationError::Overloaded`]. Reads of feeds are counted
    /// apart, against the same number.
    pub in_flight_max: usize,
    /// Datacenter and rack of the client. Of equally suitable nodes, those in the same rack are asked first, then
    /// those in the same datacenter.
    pub zone: Option<Zone>,
    /// The node in whose process the client runs. It is preferred to equally near ones.
    pub own_node: Option<NodeId>,
    /// Datacenter of the client; `None` for that of `zone`. If datacenters count separately, requests at local levels are
    /// sent only to nodes there.
    pub datacenter: Option<String>,
}

/// Identifies a connection between the session and its driver. A number is never used twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// Why a connection could not be opened, or ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkFailure {
    /// Trying again will not help: wrong certificate, other cluster, or other protocol version.
    #[error("{0}")]
    Refused(String),
    /// The node accepts the client's certificate, but the client has no role.
    #[error("{0}")]
    Forbidden(String),
    /// Trying again may help: no answer, or a closed or broken connection.
    #[error("{0}")]
    Unreachable(String),
}

/// An input of the session.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a box would cost each operation an allocation")]
pub enum Event {
    /// Time has passed. Due at the start, and whenever [`Session::next_deadline`] is reached.
    Tick,
    /// The caller wants an operation. Exactly one [`Effect::Complete`] follows.
    Submitted {
        /// The operation's id.
        operation: OperationId,
        /// The operation.
        what: Operation,
    },
    /// The caller has dropped the operation. It ends at once and makes room for others, but a request that was
    /// already sent may still be carried out.
    GivenUp {
        /// The operation's id.
        operation: OperationId,
    },
    /// The driver has opened a connection that [`Effect::Connect`] asked for.
    Opened {
        /// The connection.
        link: LinkId,
    },
    /// A connection could not be opened, or ended. Not reported for connections that the session closed.
    Lost {
        /// The connection.
        link: LinkId,
        /// The reason.
        failure: LinkFailure,
    },
    /// A node has sent a response.
    Received {
        /// The connection.
        link: LinkId,
        /// Number of the request.
        request: u64,
        /// The message.
        response: ClientResponse,
    },
    /// Packets have arrived on one of the [`Session::probed_links`] since this was last reported. So its node runs, although a large
    /// frame may hold up its responses.
    Heard {
        /// The connection.
        link: LinkId,
    },
    /// The host names of the contact points have resolved to these addresses. The driver keeps resolving them while
    /// [`Session::is_cut_off`].
    Resolved {
        /// The addresses of all contact points.
        addresses: Vec<SocketAddr>,
    },
    /// The driver did not send a request, for example because the connection's queue is full.
    NotSent {
        /// The connection.
        link: LinkId,
        /// Number of the request.
        request: u64,
    },
}

/// An output of the session, for the driver to execute. Only the order of sends on the same connection matters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Open a connection, and report [`Event::Opened`] or [`Event::Lost`].
    Connect {
        /// The new connection's id.
        link: LinkId,
        /// Address of the node.
        address: SocketAddr,
        /// The node that is expected there; `None` for a contact point. The session checks which node answers.
        node: Option<NodeId>,
    },
    /// Close a connection, or stop opening it. The driver reports nothing more about it.
    Close {
        /// The connection.
        link: LinkId,
        /// Reason, for logs.
        reason: String,
    },
    /// Send a request.
    Send {
        /// The connection.
        link: LinkId,
        /// Number of the request; the response repeats it.
        request: u64,
        /// The message.
        message: ClientRequest,
    },
    /// An operation has completed.
    Complete {
        /// The operation.
        operation: OperationId,
        /// The answer or the error.
        outcome: Result<Answer, OperationError>,
        /// Which node answered, and after how many attempts.
        service: Service,
    },
    /// The session has adopted a newer cluster record.
    RecordChanged(Arc<ClusterRecord>),
}

/// What a timer belongs to. Each peer, operation and line has at most one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    Peer(PeerId),
    Operation(OperationId),
    Line(LineId),
    Vigil,
}

/// The state of one client: cluster record, connections and operations.
#[derive(Debug)]
pub struct Session {
    pub(crate) configuration: Configuration,
    pub(crate) random: Random,
    pub(crate) record: Option<Arc<ClusterRecord>>,
    /// The description of `record`, once a request has needed it.
    pub(crate) described: Option<Arc<crate::record::Described>>,
    pub(crate) limits: Option<Limits>,
    /// Greatest hybrid time in any response.
    pub(crate) time: HybridTime,
    /// When the last response with a time has arrived, apart from those with records or with the time alone.
    pub(crate) time_observed_at: Instant,
    pub(crate) peers: Peers,
    pub(crate) operations: BTreeMap<OperationId, Box<Pending>>,
    /// Number of operations that read a lane of a feed.
    watching: usize,
    /// Number of operations in [`Phase::Queued`].
    pub(crate) queued: usize,
    /// The operations in [`Phase::WaitingForTime`], and some that have left it since.
    pub(crate) waiting_for_time: BTreeSet<OperationId>,
    /// Unanswered requests of operations, by request number.
    pub(crate) attempts: BTreeMap<u64, Attempt>,
    /// The last request number that was used.
    request_last: u64,
    /// The lines of the tables that exceed their rates.
    pub(crate) lines: BTreeMap<LineId, Line>,
    pub(crate) timers: BTreeSet<(Instant, Timer)>,
    /// Whether [`Timer::Vigil`] is set.
    pub(crate) is_vigilant: bool,
    /// The mean time until the recent plain writes to `register` tables were done.
    pub(crate) plain_write_us: u64,
}

impl Session {
    /// A session without connections. Hand in an [`Event::Tick`] at once: it opens the first one.
    pub fn new(configuration: Configuration, seed: Seed) -> Self {
        let mut session = Self {
            peers: Peers::new(&configuration.contact_points),
            configuration,
            random: Random::new(seed),
            record: None,
            described: None,
            limits: None,
            time: HybridTime::ZERO,
            time_observed_at: Instant(0),
            operations: BTreeMap::new(),
            watching: 0,
            queued: 0,
            waiting_for_time: BTreeSet::new(),
            attempts: BTreeMap::new(),
            request_last: 0,
            lines: BTreeMap::new(),
            timers: BTreeSet::new(),
            is_vigilant: false,
            plain_write_us: 0,
        };
        session.arm_peers();
        session
    }

    /// Processes an event that happened at `now`, and appends the effects. `now` must never go backwards.
    pub fn handle(&mut self, now: Instant, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Tick => {}
            Event::Submitted { operation, what } => {
                self.on_submitted(now, operation, what, effects);
            }
            Event::GivenUp { operation } => self.on_given_up(operation, effects),
            Event::Opened { link } => self.on_opened(now, link, effects),
            Event::Heard { link } => self.on_heard(link),
            Event::Lost { link, failure } => self.on_lost(now, link, failure, effects),
            Event::Received { link, request, response } => {
                self.on_received(now, link, request, response, effects);
            }
            Event::Resolved { addresses } => self.on_resolved(now, &addresses, effects),
            Event::NotSent { link, request } => self.on_not_sent(now, link, request, effects),
        }
        self.fire_timers(now, effects);
        // After each event, because an answer, a new connection or a failed operation may have made room at a node.
        self.dispatch_queued(now, effects);
    }

    /// When the next [`Event::Tick`] is due; `None` if no timer is set.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// The newest cluster record that the session knows.
    pub fn record(&self) -> Option<&Arc<ClusterRecord>> {
        self.record.as_ref()
    }

    /// Whether no member is connected. Then the session tries its contact points.
    pub fn is_cut_off(&self) -> bool {
        !self.peers.any_node_is_up()
    }

    /// Limits on keys and values, as reported by the node that was connected last.
    pub fn limits(&self) -> Option<Limits> {
        self.limits
    }

    /// Greatest hybrid time in any response.
    pub fn time(&self) -> HybridTime {
        self.time
    }

    /// Number of operations in flight.
    pub fn in_flight(&self) -> usize {
        self.operations.len()
    }

    /// Number of operations' requests that were sent on a connection, and are not answered yet.
    pub fn in_flight_on(&self, link: LinkId) -> u32 {
        self.peers.of_link(link).and_then(|id| self.peers.get(id)).map_or(0, |peer| peer.in_flight)
    }

    fn on_submitted(
        &mut self,
        now: Instant,
        id: OperationId,
        what: Operation,
        effects: &mut Vec<Effect>,
    ) {
        let in_flight_max = self.configuration.in_flight_max;
        let is_watch = what.request.is_watch();
        let alike = if is_watch { self.watching } else { self.operations.len() - self.watching };
        if alike >= in_flight_max {
            let (error, service) =
                what.request.unsent(OperationError::Overloaded { in_flight_max });
            effects.push(Effect::Complete { operation: id, outcome: Err(error), service });
            return;
        }
        self.watching += usize::from(is_watch);
        let deadline = what.deadline;
        let epoch = self.record.as_ref().map_or(Epoch(0), |record| record.epoch);
        let old = self.operations.insert(id, Box::new(Pending::new(now, epoch, what)));
        assert!(old.is_none(), "the driver used an operation id twice");
        // `set_operation_timer` only moves a timer, so each operation needs one from its beginning.
        self.timers.insert((deadline, Timer::Operation(id)));
        self.begin(now, id, effects);
    }

    fn on_given_up(&mut self, id: OperationId, effects: &mut Vec<Effect>) {
        // The operation may have completed before the driver learned that the caller has dropped it.
        if let Some(pending) = self.operations.get(&id) {
            let trail = pending.trail.clone();
            self.fail(id, OperationError::Timeout { trail }, effects);
        }
    }

    fn fire_timers(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        while let Some(&(at, timer)) = self.timers.first() {
            if at > now {
                return;
            }
            // The loop ends: each handler moves the timer to a later time or removes it.
            match timer {
                Timer::Peer(peer) => self.on_peer_timer(now, peer, effects),
                Timer::Operation(id) => self.on_operation_timer(now, id, effects),
                Timer::Line(line) => self.on_line_timer(now, line, effects),
                Timer::Vigil => self.on_look(now, at, effects),
            }
            let unchanged = self.timers.first() == Some(&(at, timer));
            assert!(!unchanged, "a timer that fired is still set");
        }
    }

    fn on_operation_timer(&mut self, now: Instant, id: OperationId, effects: &mut Vec<Effect>) {
        let pending = self.operations.get(&id).expect("an operation's timer ends with it");
        if now >= pending.operation.deadline {
            self.on_deadline(now, id, effects);
            return;
        }
        match pending.phase {
            Phase::WaitingForNode => {
                unreachable!("an operation that waits for a node has no timer but its deadline")
            }
            Phase::WaitingForTime | Phase::BackingOff { .. } | Phase::Queued => {
                self.dispatch(now, id, effects)
            }
            Phase::Throttled { .. } => self.stop_retrying(id, effects),
            Phase::InFlight => self.on_second_node_due(now, id, effects),
        }
    }

    /// Moves an operation's timer. It exceeds the deadline only while the operation waits in a line.
    pub(crate) fn set_operation_timer(&mut self, id: OperationId, at: Instant) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let may_outlast = matches!(pending.phase, Phase::Throttled { .. });
        let at = if may_outlast { at } else { at.min(pending.operation.deadline) };
        if at != pending.timer {
            self.timers.remove(&(pending.timer, Timer::Operation(id)));
            self.timers.insert((at, Timer::Operation(id)));
            pending.timer = at;
        }
    }

    /// Moves, sets or removes a peer's timer.
    pub(crate) fn set_peer_timer(&mut self, id: PeerId, at: Option<Instant>) {
        let peer = self.peers.get_mut(id).expect("the peer is known");
        if at == peer.timer {
            return;
        }
        if let Some(old) = std::mem::replace(&mut peer.timer, at) {
            self.timers.remove(&(old, Timer::Peer(id)));
        }
        if let Some(at) = at {
            self.timers.insert((at, Timer::Peer(id)));
        }
    }

    /// Completes an operation. Later responses to its attempts are ignored.
    pub(crate) fn complete(
        &mut self,
        id: OperationId,
        coordinator: Option<NodeId>,
        outcome: Result<Answer, OperationError>,
        effects: &mut Vec<Effect>,
    ) {
        self.dequeue(id);
        let is_queued = |peer: &Peer| peer.window.queue.contains(&id);
        debug_assert!(
            !self.peers.nodes.values().any(is_queued),
            "a completed operation is in no queue"
        );
        let pending = self.operations.remove(&id).expect("an operation completes once");
        self.timers.remove(&(pending.timer, Timer::Operation(id)));
        self.waiting_for_time.remove(&id);
        self.watching -= usize::from(pending.operation.request.is_watch());
        for request in pending.open {
            self.forget_attempt(request);
        }
        // Only this session knows when a plain write may be repeated.
        let change = pending.change_id.filter(|_| pending.reform != Some(Reform::Plain));
        let (trail, stages) = (pending.trail, pending.stages);
        let is_forgotten = pending.is_forgotten;
        let transaction = pending.operation.request.transaction_id(change);
        let service = Service { coordinator, trail, stages, change, transaction, is_forgotten };
        effects.push(Effect::Complete { operation: id, outcome, service });
    }

    /// Removes an attempt that was answered, or whose operation has completed.
    pub(crate) fn forget_attempt(&mut self, request: u64) -> Option<Attempt> {
        let attempt = self.attempts.remove(&request)?;
        if let Some(peer) = self.peers.node_mut(attempt.node) {
            peer.in_flight = peer.in_flight.saturating_sub(attempt.is_counted.into());
        }
        Some(attempt)
    }

    pub(crate) fn next_request(&mut self) -> u64 {
        self.request_last += 1;
        self.request_last
    }
}

#[cfg(test)]
mod tests;
