//! The network between nodes: ordered streams with delays, blocks, and connections that break and
//! are opened again.
//!
//! It follows the real transport. Each node dials every other node. Requests use the connection
//! that the sender has dialled, and answers return on the same connection. A connection has two
//! streams in each direction, one for each traffic class; messages keep their order only within a
//! stream. Messages in flight are lost when the connection breaks. A lost packet is sent again by
//! the transport, which delays its message and all later ones of the stream.

use bytes::BytesMut;
use quoit_core::Event as CoreEvent;
use quoit_core::handshake;
use quoit_core::peer::{Class, PeerMessage};
use quoit_core::random::Random;
use quoit_protocol::frame::SHARED_STREAM_BODY_BYTES_MAX;
use quoit_ring::ClusterRecord;

use crate::echoes::Echoes;
use crate::events::Event;
use crate::{NetworkLayout, SimulatedCluster, Watcher, address_of, node_id, stream};

/// Idle timeout of a connection on which nothing arrives: minimum, and maximum random addition.
const IDLE_US: (u64, u64) = (1_500_000, 5_000_000);
/// Pause before the next attempt to connect: after a failure, and maximum random addition.
const REDIAL_US: (u64, u64) = (20_000, 200_000);
/// Additional delay of a message that is lost and sent again.
const RETRANSMIT_US: u64 = 150_000;

/// A message that waits until a block ends.
struct Stalled {
    class: usize,
    frame: BytesMut,
}

/// The connection that one node dialled to another.
#[derive(Default)]
struct Dial {
    /// Number of the current connection. Messages of earlier connections never arrive.
    number: u64,
    /// Whether the connection works.
    alive: bool,
    /// Whether the dialler considers the connection open. It notices a break only after a while.
    seems_open: bool,
    /// Whether an attempt to connect is scheduled.
    dialling: bool,
    /// For each direction (0: from the dialler) and traffic class, the arrival time of the last
    /// message: later messages arrive no earlier.
    arrived_us: [[u64; 2]; 2],
    stalled: [Vec<Stalled>; 2],
}

/// The way from one node to another: its random stream, the number of faults that block it, and its
/// additional delay.
struct Route {
    random: Random,
    blocked: u32,
    more_us: u64,
}

impl Route {
    fn new(seed: u64, at: usize) -> Self {
        Self { random: stream(seed, "way", at as u64), blocked: 0, more_us: 0 }
    }
}

/// The connections and routes between all pairs of nodes, by `from * count + to`.
pub(crate) struct Network {
    pub(crate) layout: NetworkLayout,
    /// Number of messages that were sent.
    pub(crate) sent: u64,
    count: usize,
    dials: Vec<Dial>,
    routes: Vec<Route>,
    buffer: BytesMut,
    echoes: Echoes,
}

impl Network {
    pub(crate) fn new(layout: NetworkLayout, seed: u64, count: usize) -> Self {
        Self {
            layout,
            sent: 0,
            count,
            dials: (0..count * count).map(|_| Dial::default()).collect(),
            routes: (0..count * count).map(|at| Route::new(seed, at)).collect(),
            buffer: BytesMut::new(),
            echoes: Echoes::default(),
        }
    }

    /// Connects one more node to the network.
    pub(crate) fn add_node(&mut self, seed: u64) {
        let count = self.count;
        let mut ways = std::mem::take(&mut self.dials).into_iter().zip(self.routes.drain(..));
        let mut grown = Vec::with_capacity((count + 1) * (count + 1));
        for from in 0..=count {
            for to in 0..=count {
                let way = if from < count && to < count { ways.next() } else { None };
                let number = count * count + grown.len();
                grown.push(way.unwrap_or_else(|| (Dial::default(), Route::new(seed, number))));
            }
        }
        drop(ways);
        (self.dials, self.routes) = grown.into_iter().unzip();
        self.count = count + 1;
    }

    fn route(&mut self, from: usize, to: usize) -> &mut Route {
        &mut self.routes[from * self.count + to]
    }

    fn dial(&mut self, from: usize, to: usize) -> &mut Dial {
        &mut self.dials[from * self.count + to]
    }

    fn is_open(&self, one: usize, two: usize) -> bool {
        self.routes[one * self.count + two].blocked == 0
            && self.routes[two * self.count + one].blocked == 0
    }

    pub(crate) fn slow(&mut self, one: usize, two: usize, more_us: u64) {
        self.route(one, two).more_us = more_us;
        self.route(two, one).more_us = more_us;
    }
}

impl SimulatedCluster {
    fn delay_us(&mut self, from: usize, to: usize) -> u64 {
        let layout = &self.network.layout;
        let (least, mean, loss) = (layout.delay_us_min, layout.delay_us_mean, layout.loss_ppm);
        let distance_us = self.distance_us(self.machines[from].layout.datacenter, to);
        let route = self.network.route(from, to);
        // The sum of two uniform numbers: most delays are near the mean, a few are twice as long.
        let mut delay_us = least + route.random.below(mean + 1) + route.random.below(mean + 1);
        if loss > 0 && route.random.below(1_000_000) < loss {
            delay_us += RETRANSMIT_US;
        }
        delay_us + route.more_us + distance_us
    }

    /// Additional delay of a message between a datacenter and a node.
    pub(crate) fn distance_us(&self, datacenter: u32, node: usize) -> u64 {
        let is_near = self.machines[node].layout.datacenter == datacenter;
        if is_near { 0 } else { self.network.layout.distance_us }
    }

    /// Sends a message to another node. Without a connection the message is lost, as in the real
    /// transport.
    pub(crate) fn send_peer(
        &mut self,
        from: usize,
        to: usize,
        request: u64,
        message: &PeerMessage,
        watcher: &mut dyn Watcher,
    ) {
        assert_ne!(from, to, "a node sends a message to itself: {message:?}");
        let (dialler, acceptor, direction) =
            if message.is_answer() { (to, from, 1) } else { (from, to, 0) };
        // A record may name a member that has no machine yet.
        if to >= self.machines.len() || !self.network.dial(dialler, acceptor).alive {
            return;
        }
        watcher.on_sent(self, (from, to), request, message);
        if let PeerMessage::MergeAnswer(answer) = message {
            self.network.echoes.on_answered((to, from), request, answer.merged.is_ok());
        }
        let mut buffer = std::mem::take(&mut self.network.buffer);
        buffer.reserve(256);
        message.put(request, &mut buffer);
        let frame = buffer.split();
        self.network.buffer = buffer;
        let class = match message.class() {
            Class::Foreground => 0,
            Class::Background => 1,
        };
        self.network.sent += 1;
        if self.network.route(from, to).blocked > 0 {
            let stalled = &mut self.network.dial(dialler, acceptor).stalled[direction];
            stalled.push(Stalled { class, frame });
        } else {
            self.transmit((dialler, acceptor), direction, class, frame);
        }
    }

    fn transmit(&mut self, pair: (usize, usize), direction: usize, class: usize, frame: BytesMut) {
        let (from, to) = if direction == 0 { pair } else { (pair.1, pair.0) };
        let mut at_us = self.time_us + self.delay_us(from, to);
        let large_bytes_per_second = self.network.layout.large_bytes_per_second;
        let dial = self.network.dial(pair.0, pair.1);
        // A large frame has a stream of its own and may be overtaken.
        if frame.len() <= SHARED_STREAM_BODY_BYTES_MAX {
            let arrived_us = &mut dial.arrived_us[direction][class];
            at_us = at_us.max(*arrived_us);
            *arrived_us = at_us;
        } else if let Some(rate) = large_bytes_per_second {
            at_us += frame.len() as u64 * 1_000_000 / rate;
        }
        let number = dial.number;
        let pair = (pair.0 as u16, pair.1 as u16);
        self.queue.push(at_us, Event::Deliver { pair, number, direction: direction as u8, frame });
    }

    /// Gives an arriving message to the core of its receiver.
    pub(crate) fn deliver(
        &mut self,
        pair: (usize, usize),
        number: u64,
        direction: u8,
        frame: BytesMut,
        watcher: &mut dyn Watcher,
    ) {
        let (from, to) = if direction == 0 { pair } else { (pair.1, pair.0) };
        let dial = self.network.dial(pair.0, pair.1);
        if dial.number != number || !dial.alive || self.machines[to].process.is_none() {
            return;
        }
        let frame = self.receive(&[from as u64, to as u64], frame);
        let message = PeerMessage::read(&frame).expect("what a node sends can be read");
        self.log(|| format!("n{} -> n{} #{:x} {message:?}", from + 1, to + 1, frame.request));
        if self.network.layout.keeps_merges {
            self.network.echoes.on_delivered((from, to), frame.request, &message);
        }
        watcher.on_delivered((from, to), frame.request, &message);
        let event = CoreEvent::Peer { from: node_id(from), request: frame.request, message };
        self.handle(to, event, watcher);
    }

    /// Delivers merges and accepted states again that `to` has already applied.
    pub(crate) fn echo(&mut self, from: usize, to: usize) {
        for message in self.network.echoes.of((from, to)) {
            let event = CoreEvent::Peer { from: node_id(from), request: 0, message };
            self.notify(to, event);
        }
    }

    /// Connects a node that has just started to all others.
    pub(crate) fn dial_all(&mut self, from: usize) {
        for to in (0..self.machines.len()).filter(|to| *to != from) {
            self.redial(from, to, 0);
        }
    }

    /// Connects a node to the new members of its record, and closes its connections to former ones.
    pub(crate) fn dial_members(&mut self, from: usize, record: &ClusterRecord) {
        for to in (0..self.machines.len()).filter(|to| *to != from) {
            let is_member = record.member(node_id(to)).is_some();
            let seems_open = self.network.dial(from, to).seems_open;
            if is_member && !seems_open {
                self.redial(from, to, 0);
            } else if !is_member && seems_open {
                self.cut(from, to, 0);
            }
        }
    }

    fn redial(&mut self, from: usize, to: usize, least_us: u64) {
        let dial = self.network.dial(from, to);
        if !std::mem::replace(&mut dial.dialling, true) {
            let delay_us = least_us + self.network.route(from, to).random.below(REDIAL_US.1);
            self.queue
                .push(self.time_us + delay_us, Event::Dial { from: from as u16, to: to as u16 });
        }
    }

    pub(crate) fn on_dial(&mut self, from: usize, to: usize) {
        if self.is_paused(from) {
            // Keep the event instead of scheduling it again: the pause may end early.
            let event = Event::Dial { from: from as u16, to: to as u16 };
            return self.machines[from].held.push_back(event);
        }
        self.network.dial(from, to).dialling = false;
        self.connect(from, to);
    }

    /// Lets a node try to connect to another one now, and not only at its next attempt. Does nothing if the node does
    /// not run, considers the connection open, or knows that the other one is no member.
    pub fn connect(&mut self, from: usize, to: usize) {
        let Some(own) = self.machines[from].process.as_ref() else { return };
        let is_wanted = own.core.record().is_none_or(|record| record.member(node_id(to)).is_some());
        if !is_wanted || self.network.dial(from, to).seems_open {
            return;
        }
        let Some(version) = self.shake_hands(from, to) else {
            return self.redial(from, to, REDIAL_US.0);
        };
        let dial = self.network.dial(from, to);
        dial.number += 1;
        dial.alive = true;
        dial.seems_open = true;
        dial.arrived_us = Default::default();
        self.notify(from, CoreEvent::PeerConnected { node: node_id(to), version });
    }

    /// The version of the protocol on which two nodes agree; `None` if they cannot reach or do not accept each other.
    fn shake_hands(&self, from: usize, to: usize) -> Option<u16> {
        if !self.network.is_open(from, to) || self.is_paused(to) {
            return None;
        }
        let hello =
            |at: usize| Some(self.machines[at].process.as_ref()?.core.hello(address_of(at)));
        let (theirs, own) = (hello(to)?, hello(from)?);
        handshake::judge(&theirs, &own, node_id(from)).ok()?;
        handshake::judge(&own, &theirs, node_id(to)).ok()?;
        for (judge, judged) in [(from, &theirs), (to, &own)] {
            let record = self.machines[judge].running().core.record();
            let named = record.and_then(|record| handshake::NamedMember::of(record, judged.node));
            named.map_or(Ok(()), |named| named.judge(judged)).ok()?;
        }
        let limit = |at: usize| self.machines[at].layout.peer_version;
        Some(own.common_version(&theirs).min(limit(from)).min(limit(to)))
    }

    /// Breaks the connection that `from` has dialled. The dialler notices at once.
    pub(crate) fn disconnect(&mut self, from: usize, to: usize) {
        self.cut(from, to, 0);
        let number = self.network.dial(from, to).number;
        self.on_noticed(from, to, number);
    }

    /// Breaks the connection that `from` has dialled. The dialler notices within `noticed_us`.
    pub(crate) fn cut(&mut self, from: usize, to: usize, noticed_us: u64) {
        let dial = self.network.dial(from, to);
        if !std::mem::take(&mut dial.alive) {
            return;
        }
        dial.number += 1;
        dial.stalled = Default::default();
        let number = dial.number;
        let delay_us = self.network.route(from, to).random.below(noticed_us + 1);
        let event = Event::Noticed { from: from as u16, to: to as u16, number };
        self.queue.push(self.time_us + delay_us, event);
    }

    pub(crate) fn on_noticed(&mut self, from: usize, to: usize, number: u64) {
        let dial = self.network.dial(from, to);
        if dial.number == number && std::mem::take(&mut dial.seems_open) {
            self.notify(from, CoreEvent::PeerDisconnected { node: node_id(to) });
            self.redial(from, to, 0);
        }
    }

    /// Closes all connections of a process that has ended.
    pub(crate) fn hang_up(&mut self, node: usize, noticed_us: u64) {
        for other in (0..self.machines.len()).filter(|other| *other != node) {
            self.cut(other, node, noticed_us);
            let dial = self.network.dial(node, other);
            dial.number += 1;
            dial.alive = false;
            dial.seems_open = false;
            dial.dialling = false;
            dial.stalled = Default::default();
        }
    }

    /// Blocks all messages from one node to another. Several faults may block the same way; it
    /// opens when all of them have ended.
    pub(crate) fn block(&mut self, from: usize, to: usize) {
        let route = self.network.route(from, to);
        route.blocked += 1;
        let idle_us = IDLE_US.0 + route.random.below(IDLE_US.1);
        for (from, to) in [(from, to), (to, from)] {
            let number = self.network.dial(from, to).number;
            let event = Event::Idle { from: from as u16, to: to as u16, number };
            self.queue.push(self.time_us + idle_us, event);
        }
    }

    pub(crate) fn on_idle(&mut self, from: usize, to: usize, number: u64) {
        if self.network.dial(from, to).number == number && !self.network.is_open(from, to) {
            self.cut(from, to, 500_000);
        }
    }

    pub(crate) fn unblock(&mut self, from: usize, to: usize) {
        let route = self.network.route(from, to);
        route.blocked -= 1;
        if route.blocked > 0 {
            return;
        }
        for (pair, direction) in [((from, to), 0), ((to, from), 1)] {
            let dial = self.network.dial(pair.0, pair.1);
            for Stalled { class, frame } in std::mem::take(&mut dial.stalled[direction]) {
                self.transmit(pair, direction, class, frame);
            }
        }
    }
}
