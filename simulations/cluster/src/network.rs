//! The network between nodes: ordered streams with delays, blocks, and connections that break and
//! are opened again.
//!
//! It follows the real transport. Each shard dials the same shard of every other node. Requests use the connection
//! that the sender has dialled, and answers return on the same connection. A connection has two
//! streams in each direction, one for each traffic class; messages keep their order only within a
//! stream. Messages in flight are lost when the connection breaks. A lost packet is sent again by
//! the transport, which delays its message and all later ones of the stream.

use bytes::BytesMut;
use quoit_core::Event as CoreEvent;
use quoit_core::handshake::{self, NamedMember};
use quoit_core::peer::{Class, PeerMessage, QUEUED_BYTES_MAX};
use quoit_core::random::Random;
use quoit_protocol::frame::SHARED_STREAM_BODY_BYTES_MAX;
use quoit_ring::ClusterRecord;

use crate::echoes::Echoes;
use crate::events::Event;
use crate::trace::beginning;
use crate::{At, NetworkLayout, SimulatedCluster, Watcher, address_of, node_id, stream};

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

/// Names the connections that one shard dials to another node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Way {
    pub(crate) from: usize,
    pub(crate) to: usize,
    /// The index of the shard, at both nodes.
    pub(crate) shard: usize,
}

impl Way {
    fn of(from: At, to: usize) -> Self {
        Self { from: from.node, to, shard: from.shard.index() }
    }

    /// The sender and the receiver of the messages in a direction.
    fn ends(self, direction: usize) -> (usize, usize) {
        if direction == 0 { (self.from, self.to) } else { (self.to, self.from) }
    }
}

/// The connection that one shard dialled to another node.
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
    /// Until when the way is busy with small frames, and with large ones. Small frames overtake large ones.
    busy_until_us: [u64; 2],
}

impl Route {
    fn new(seed: u64, at: usize) -> Self {
        Self {
            random: stream(seed, "way", at as u64),
            blocked: 0,
            more_us: 0,
            busy_until_us: [0; 2],
        }
    }
}

/// The connections and routes between all pairs of nodes, by `from * count + to`.
pub(crate) struct Network {
    pub(crate) layout: NetworkLayout,
    /// Number of messages that were sent.
    pub(crate) sent: u64,
    count: usize,
    /// For each pair, by the index of the shard.
    dials: Vec<Vec<Dial>>,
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
            dials: (0..count * count).map(|_| vec![Dial::default()]).collect(),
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
                grown
                    .push(way.unwrap_or_else(|| (vec![Dial::default()], Route::new(seed, number))));
            }
        }
        drop(ways);
        (self.dials, self.routes) = grown.into_iter().unzip();
        self.count = count + 1;
    }

    fn route(&mut self, from: usize, to: usize) -> &mut Route {
        &mut self.routes[from * self.count + to]
    }

    fn dial(&mut self, way: Way) -> &mut Dial {
        let dials = &mut self.dials[way.from * self.count + way.to];
        dials.resize_with(dials.len().max(way.shard + 1), Dial::default);
        &mut dials[way.shard]
    }

    /// The ways from one node to another that any shard has used.
    pub(crate) fn ways(&self, from: usize, to: usize) -> impl Iterator<Item = Way> + use<> {
        (0..self.dials[from * self.count + to].len()).map(move |shard| Way { from, to, shard })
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

    /// Whether a link of limited bandwidth has been busy with a large frame within this time.
    pub fn was_transferring(&self, within_us: u64) -> bool {
        let was_busy =
            |route: &Route| route.busy_until_us[1] > self.time_us.saturating_sub(within_us);
        self.network.layout.bytes_per_second.is_some() && self.network.routes.iter().any(was_busy)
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
        At { node: from, shard }: At,
        to: usize,
        request: u64,
        message: &PeerMessage,
        watcher: &mut dyn Watcher,
    ) {
        assert_ne!(from, to, "a node sends a message to itself: {message:?}");
        let (way, direction) = match (Way { from, to, shard: shard.index() }, message.is_answer()) {
            (way, true) => (Way { from: to, to: from, ..way }, 1),
            (way, false) => (way, 0),
        };
        // A record may name a member that has no machine yet.
        if to >= self.machines.len() || !self.network.dial(way).alive {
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
            let stalled = &mut self.network.dial(way).stalled[direction];
            stalled.push(Stalled { class, frame });
        } else {
            self.transmit(way, direction, class, frame);
        }
    }

    fn transmit(&mut self, way: Way, direction: usize, class: usize, frame: BytesMut) {
        let (from, to) = way.ends(direction);
        let is_large = frame.len() > SHARED_STREAM_BODY_BYTES_MAX;
        let rate = self.network.layout.bytes_per_second.unwrap_or(u64::MAX);
        let sent_us = &mut self.network.route(from, to).busy_until_us[usize::from(is_large)];
        if sent_us.saturating_sub(self.time_us) > QUEUED_BYTES_MAX as u64 * 1_000_000 / rate {
            // The queue is full, and the real transport drops the message too.
            return;
        }
        *sent_us = self.time_us.max(*sent_us) + frame.len() as u64 * 1_000_000 / rate;
        let mut at_us = *sent_us + self.delay_us(from, to);
        let dial = self.network.dial(way);
        // A large frame has a stream of its own and may be overtaken.
        if !is_large {
            let arrived_us = &mut dial.arrived_us[direction][class];
            at_us = at_us.max(*arrived_us);
            *arrived_us = at_us;
        }
        let number = dial.number;
        self.queue
            .push(at_us, Event::Deliver { at_us, way, number, direction: direction as u8, frame });
    }

    /// Gives an arriving message to the core of its receiver.
    pub(crate) fn deliver(
        &mut self,
        way: Way,
        number: u64,
        direction: u8,
        (frame, arrived_us): (BytesMut, u64),
        watcher: &mut dyn Watcher,
    ) {
        let (from, to) = way.ends(direction.into());
        let dial = self.network.dial(way);
        if dial.number != number || !dial.alive || self.machines[to].process.is_none() {
            return;
        }
        let frame = self.receive(&[from as u64, to as u64], frame);
        let message = PeerMessage::read(&frame).expect("what a node sends can be read");
        let at = self.end_of(way, to).expect("a connection ends with its process");
        self.log(|| {
            beginning(format_args!("n{} -> {at} #{:x} {message:?}", from + 1, frame.request))
        });
        if self.network.layout.keeps_merges {
            self.network.echoes.on_delivered((from, to), frame.request, &message);
        }
        watcher.on_delivered((from, at), frame.request, &message);
        if self.machines[to].event_us > 0 {
            let (now, waited_us) = (self.machines[to].now(self.time_us), self.time_us - arrived_us);
            self.shard_mut(at).core.note_peer_wait(waited_us, now);
        }
        let event = CoreEvent::Peer { from: node_id(from), request: frame.request, message };
        self.handle(at, event, watcher);
    }

    /// The shard at one end of a way; `None` unless the node runs, and has this shard.
    fn end_of(&self, way: Way, node: usize) -> Option<At> {
        let shard = self.machines[node].process.as_ref()?.shards.get(way.shard)?;
        Some(At { node, shard: shard.core.shard() })
    }

    /// Delivers merges and accepted states again that `to` has already applied.
    pub(crate) fn echo(&mut self, from: usize, to: usize) {
        for message in self.network.echoes.of((from, to)) {
            let Some(process) = &self.machines[to].process else { return };
            let shard = match &message {
                PeerMessage::Merge(merge) => process.of_vnode(merge.head.vnode),
                PeerMessage::AcceptKey(accept) => process.of_vnode(accept.head.vnode),
                _ => process.first(),
            };
            let at = At { node: to, shard: shard.core.shard() };
            self.notify_shard(at, CoreEvent::Peer { from: node_id(from), request: 0, message });
        }
    }

    /// Connects a shard that has just started to all other nodes.
    pub(crate) fn dial_all(&mut self, from: At) {
        for to in (0..self.machines.len()).filter(|to| *to != from.node) {
            self.redial(Way::of(from, to), 0);
        }
    }

    /// Connects a shard to the new members of its record, and closes its connections to former ones.
    pub(crate) fn dial_members(&mut self, from: At, record: &ClusterRecord) {
        for to in (0..self.machines.len()).filter(|to| *to != from.node) {
            let (way, is_member) = (Way::of(from, to), record.member(node_id(to)).is_some());
            let seems_open = self.network.dial(way).seems_open;
            if is_member && !seems_open {
                self.redial(way, 0);
            } else if !is_member && seems_open {
                self.cut(way, 0);
            }
        }
    }

    fn redial(&mut self, way: Way, least_us: u64) {
        if !std::mem::replace(&mut self.network.dial(way).dialling, true) {
            let random = &mut self.network.route(way.from, way.to).random;
            let delay_us = least_us + random.below(REDIAL_US.1);
            self.queue.push(self.time_us + delay_us, Event::Dial(way));
        }
    }

    pub(crate) fn on_dial(&mut self, way: Way) {
        if self.is_paused(way.from) {
            // Keep the event instead of scheduling it again: the pause may end early.
            return self.machines[way.from].held.push_back(Event::Dial(way));
        }
        self.network.dial(way).dialling = false;
        self.connect_shard(way);
    }

    /// Lets a node try to connect to another one now, and not only at its next attempt. Does nothing if the node does
    /// not run, considers the connection open, or knows that the other one is no member.
    pub fn connect(&mut self, from: usize, to: usize) {
        self.shards_of(from).for_each(|at| self.connect_shard(Way::of(at, to)));
    }

    fn connect_shard(&mut self, way: Way) {
        let Some(from) = self.end_of(way, way.from) else { return };
        let record = self.shard(from).core.record();
        let is_wanted = record.is_none_or(|record| record.member(node_id(way.to)).is_some());
        if !is_wanted || self.network.dial(way).seems_open {
            return;
        }
        let Some(version) = self.shake_hands(from, way) else {
            return self.redial(way, REDIAL_US.0);
        };
        let dial = self.network.dial(way);
        dial.number += 1;
        dial.alive = true;
        dial.seems_open = true;
        dial.arrived_us = Default::default();
        self.notify_shard(from, CoreEvent::PeerConnected { node: node_id(way.to), version });
    }

    /// The version of the protocol on which two shards agree; `None` if they cannot reach or do not accept each other.
    fn shake_hands(&mut self, from: At, way: Way) -> Option<u16> {
        if !self.network.is_open(way.from, way.to) || self.is_paused(way.to) {
            return None;
        }
        let to = self.end_of(way, way.to)?;
        let hello = |at: At| self.shard(at).core.hello(address_of(at.node));
        let (theirs, own) = (hello(to), hello(from));
        for (at, ours, other) in [(from, &own, &theirs), (to, &theirs, &own)] {
            if let Some(count) = handshake::split_needed(ours, other, other.node) {
                self.split_soon(at.node, count);
            }
        }
        handshake::judge(&theirs, &own, node_id(from.node)).ok()?;
        handshake::judge(&own, &theirs, node_id(to.node)).ok()?;
        for (judge, judged) in [(from, &theirs), (to, &own)] {
            let record = self.shard(judge).core.record();
            let named = record.and_then(|it| NamedMember::of(it, judged.node, judged.shard));
            named.map_or(Ok(()), |named| named.judge(judged)).ok()?;
        }
        let limit = |at: At| self.machines[at.node].layout.peer_version;
        Some(own.common_version(&theirs).min(limit(from)).min(limit(to)))
    }

    /// Breaks a connection. The dialler notices at once.
    pub(crate) fn disconnect(&mut self, way: Way) {
        self.cut(way, 0);
        let number = self.network.dial(way).number;
        self.on_noticed(way, number);
    }

    /// Breaks a connection. The dialler notices within `noticed_us`.
    pub(crate) fn cut(&mut self, way: Way, noticed_us: u64) {
        let dial = self.network.dial(way);
        if !std::mem::take(&mut dial.alive) {
            return;
        }
        dial.number += 1;
        dial.stalled = Default::default();
        let number = dial.number;
        let delay_us = self.network.route(way.from, way.to).random.below(noticed_us + 1);
        self.queue.push(self.time_us + delay_us, Event::Noticed { way, number });
    }

    pub(crate) fn on_noticed(&mut self, way: Way, number: u64) {
        let dial = self.network.dial(way);
        if dial.number == number && std::mem::take(&mut dial.seems_open) {
            let from = self.end_of(way, way.from).expect("its end has closed its connections");
            self.notify_shard(from, CoreEvent::PeerDisconnected { node: node_id(way.to) });
            self.redial(way, 0);
        }
    }

    /// Closes all connections of a process that has ended.
    pub(crate) fn hang_up(&mut self, node: usize, noticed_us: u64) {
        for other in (0..self.machines.len()).filter(|other| *other != node) {
            self.network.ways(other, node).for_each(|way| self.cut(way, noticed_us));
            for way in self.network.ways(node, other) {
                let dial = self.network.dial(way);
                *dial = Dial { number: dial.number + 1, ..Dial::default() };
            }
        }
    }

    /// Blocks all messages from one node to another. Several faults may block the same way; it
    /// opens when all of them have ended.
    pub(crate) fn block(&mut self, from: usize, to: usize) {
        let route = self.network.route(from, to);
        route.blocked += 1;
        let idle_us = IDLE_US.0 + route.random.below(IDLE_US.1);
        for way in self.network.ways(from, to).chain(self.network.ways(to, from)) {
            let number = self.network.dial(way).number;
            self.queue.push(self.time_us + idle_us, Event::Idle { way, number });
        }
    }

    pub(crate) fn on_idle(&mut self, way: Way, number: u64) {
        if self.network.dial(way).number == number && !self.network.is_open(way.from, way.to) {
            self.cut(way, 500_000);
        }
    }

    pub(crate) fn unblock(&mut self, from: usize, to: usize) {
        let route = self.network.route(from, to);
        route.blocked = route.blocked.checked_sub(1).expect("only a blocked way is opened");
        if route.blocked > 0 {
            return;
        }
        let (out, back) = (self.network.ways(from, to), self.network.ways(to, from));
        for (way, direction) in out.map(|way| (way, 0)).chain(back.map(|way| (way, 1))) {
            let stalled = std::mem::take(&mut self.network.dial(way).stalled[direction]);
            for Stalled { class, frame } in stalled {
                self.transmit(way, direction, class, frame);
            }
        }
    }
}
