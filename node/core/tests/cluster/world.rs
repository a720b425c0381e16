//! A simulated cluster for the core's tests: cores with real stores on in-memory disks, links with delays and cuts,
//! crashes and restarts. Time is virtual, and one seed determines everything.
//!
//! This file has the queue of events and the driver of the cores. `processes` starts and ends nodes, `network` carries
//! messages, `storage` does the work of the storage worker, and `clients` that of a client's session.

mod clients;
mod network;
mod processes;
mod storage;

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;

use bytes::BytesMut;
use quoit_core::handshake::{Genesis, PEER_VERSION};
use quoit_core::peer::PeerMessage;
use quoit_core::random::Random;
use quoit_core::{CoreConfig, Effect, Event, Instant, NodeCore, Now};
use quoit_protocol::ClientResponse;
use quoit_protocol::frame::{BODY_BYTES_MAX, take_frame};
use quoit_ring::{ClusterId, Member, NodeId, VnodeCount, WallTime, Zone};
use quoit_storage::store::{BootId, Durability};
use quoit_storage::twin::disk::TwinDisk;
use quoit_storage::twin::engine::TwinTables;

pub use clients::*;
use network::Link;
use storage::Worker;

/// The datacenters of a cluster for [`World::placed`]: nodes 1 to 3 are in `west`, and 4 to 6 in `east`.
pub const WEST_AND_EAST: [&str; 6] = ["west", "west", "west", "east", "east", "east"];

const BORN_MS: u64 = 1_700_000_000_000;
const SECOND_US: u64 = 1_000_000;

/// An event of the simulation, in the queue until its time has come.
enum Scheduled {
    /// A message arrives.
    Deliver { link: u64, from: NodeId, to: NodeId, frame: BytesMut },
    /// The pause of a node ends.
    Wake(NodeId),
    /// Process number `life` of a node has something to do. Ignored if this process has ended.
    InProcess { node: NodeId, life: u64, then: Then },
}

/// What a process does at a scheduled time.
enum Then {
    Event(Box<Event>),
    Tick,
    /// The storage worker merges the waiting requests.
    Work,
    /// The storage worker commits the merged requests.
    Commit,
}

/// A machine with its disk, on which one node runs or not.
pub struct Machine {
    pub disk: TwinDisk,
    pub tables: TwinTables,
    /// Error of the wall clock.
    pub skew_ms: i64,
    /// The newest peer protocol that the node speaks.
    pub peer_version: u16,
    /// Duration of an fsync.
    pub sync_us: u64,
    /// When commits count as durable. With `Periodic`, this world never syncs them.
    pub durability: Durability,
    boot: BootId,
    /// End of a pause, during which the process does nothing.
    paused_until_us: u64,
    /// What happened during the pause, in this order.
    held: VecDeque<Scheduled>,
    /// Changes the configuration of the core at each start.
    pub configure: fn(&mut CoreConfig),
    starts: u64,
    process: Option<Process>,
}

impl Machine {
    /// A machine with an empty disk. `seed` determines the faults of the disk.
    fn new(seed: u64, configure: fn(&mut CoreConfig)) -> Self {
        Self {
            disk: TwinDisk::new(seed),
            tables: TwinTables::new(),
            skew_ms: 0,
            peer_version: PEER_VERSION,
            sync_us: 500,
            durability: Durability::Group,
            boot: BootId(1),
            paused_until_us: 0,
            held: VecDeque::new(),
            configure,
            starts: 0,
            process: None,
        }
    }
}

struct Process {
    core: NodeCore,
    worker: Worker,
    life: u64,
    tick_at: Option<u64>,
}

/// The cluster, its network and its time.
pub struct World {
    pub random: Random,
    pub machines: BTreeMap<NodeId, Machine>,
    /// Maximum delay of a message.
    pub delay_us: u64,
    /// Rate at which messages arrive that have a stream of their own; `None` if they take no longer than others.
    pub large_bytes_per_second: Option<u64>,
    genesis: Genesis,
    links: BTreeMap<(NodeId, NodeId), Link>,
    queue: BTreeMap<(u64, u64), Scheduled>,
    next: u64,
    time_us: u64,
    lives: u64,
    answers: BTreeMap<u64, ClientResponse>,
    next_request: u64,
    trace: DefaultHasher,
    /// If set to `Some`, collects all effects with their nodes.
    pub seen: Option<Vec<(NodeId, Effect)>>,
    /// Connections that were closed because of an invalid message: the node, its peer, and the reason.
    pub disconnected: Vec<(NodeId, NodeId, String)>,
}

pub fn node(number: u64) -> NodeId {
    NodeId(number)
}

impl World {
    /// A cluster of `nodes` nodes, all running and connected.
    pub fn new(seed: u64, nodes: u64) -> Self {
        Self::with(seed, nodes, |_| {})
    }

    /// A cluster like that of [`World::new`], with a changed configuration.
    pub fn with(seed: u64, nodes: u64, configure: fn(&mut CoreConfig)) -> Self {
        Self::sized(seed, nodes, 8, configure)
    }

    /// A cluster like that of [`World::with`], with this number of virtual nodes.
    pub fn sized(seed: u64, nodes: u64, vnodes: u32, configure: fn(&mut CoreConfig)) -> Self {
        Self::placed(seed, &vec!["d"; nodes as usize], vnodes, configure)
    }

    /// A cluster like that of [`World::sized`], with a node in each of these datacenters.
    pub fn placed(
        seed: u64,
        datacenters: &[&str],
        vnodes: u32,
        configure: fn(&mut CoreConfig),
    ) -> Self {
        let (mut random, nodes) = (Random::new(seed), datacenters.len() as u64);
        let member = |id: u64| Member {
            id: NodeId(id),
            address: SocketAddr::from(([127, 0, 0, 1], 7_000)),
            zone: Zone {
                datacenter: datacenters[id as usize - 1].to_owned(),
                rack: format!("r{id}"),
            },
            capacity: 1,
        };
        let genesis = Genesis {
            cluster: ClusterId(7),
            vnodes: VnodeCount::new(vnodes).expect("a power of two"),
            replication: u8::try_from(nodes.min(3)).expect("small"),
            members: (1..=nodes).map(member).collect(),
        };
        let ids = (1..=nodes).map(NodeId);
        let machines = ids.map(|id| (id, Machine::new(random.draw(), configure))).collect();
        let mut world = Self {
            machines,
            random,
            delay_us: 2_000,
            large_bytes_per_second: None,
            genesis,
            links: BTreeMap::new(),
            queue: BTreeMap::new(),
            next: 0,
            time_us: 0,
            lives: 0,
            answers: BTreeMap::new(),
            next_request: 0,
            trace: DefaultHasher::new(),
            seen: None,
            disconnected: Vec::new(),
        };
        for id in world.ids() {
            world.start(id);
        }
        world
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.machines.keys().copied().collect()
    }

    pub fn core(&self, id: NodeId) -> &NodeCore {
        &self.machines[&id].process.as_ref().expect("it runs").core
    }

    pub fn core_mut(&mut self, id: NodeId) -> &mut NodeCore {
        let machine = self.machines.get_mut(&id).expect("it is there");
        &mut machine.process.as_mut().expect("it runs").core
    }

    pub fn is_running(&self, id: NodeId) -> bool {
        self.machines[&id].process.is_some()
    }

    /// A hash of all effects so far.
    pub fn trace(&self) -> u64 {
        self.trace.finish()
    }

    fn now(&self, id: NodeId) -> Now {
        let wall =
            (BORN_MS + self.time_us / 1_000).saturating_add_signed(self.machines[&id].skew_ms);
        Now { instant: Instant(self.time_us), wall: WallTime(wall) }
    }

    fn push(&mut self, at_us: u64, scheduled: Scheduled) {
        self.queue.insert((at_us.max(self.time_us), self.next), scheduled);
        self.next += 1;
    }

    fn push_in(&mut self, delay_us: u64, node: NodeId, life: u64, then: Then) {
        self.push(self.time_us + delay_us, Scheduled::InProcess { node, life, then });
    }

    /// Waits for 10 s, and checks that all operations have ended and that no message was invalid.
    pub fn end(&mut self) {
        self.run_ms(10_000);
        assert_eq!(self.disconnected, [], "no node has sent an invalid message");
        for id in self.ids() {
            if self.is_running(id) {
                assert_eq!(self.core(id).operation_count(), 0, "every operation ends at {id}");
            }
        }
    }

    /// The present time.
    pub fn time_us(&self) -> u64 {
        self.time_us
    }

    /// Passes an event to a node, after all earlier ones. Does nothing if the node is not running.
    pub fn pass_event(&mut self, id: NodeId, event: Event) {
        if let Some(process) = &self.machines[&id].process {
            let life = process.life;
            self.push_in(0, id, life, Then::Event(Box::new(event)));
        }
    }

    /// Lets this time pass.
    pub fn run_ms(&mut self, milliseconds: u64) {
        self.run_us(milliseconds * 1_000);
    }

    /// Lets this time pass.
    pub fn run_us(&mut self, microseconds: u64) {
        let until = self.time_us + microseconds;
        while self.queue.first_key_value().is_some_and(|((at, _), _)| *at <= until) {
            self.step();
        }
        self.time_us = until;
    }

    /// Lets time pass until a condition holds, which must be the case within 30 s.
    pub fn run_until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        let limit = self.time_us + 30 * SECOND_US;
        while !holds(self) {
            assert!(self.time_us < limit, "this has not happened within 30 s: {what}");
            self.step();
        }
    }

    fn step(&mut self) {
        let ((at, _), scheduled) = self.queue.pop_first().expect("there is always a next ping");
        self.time_us = at;
        let (Scheduled::Deliver { to: id, .. }
        | Scheduled::InProcess { node: id, .. }
        | Scheduled::Wake(id)) = scheduled;
        let machine = self.machines.get_mut(&id).expect("a node of this world");
        let until = machine.paused_until_us;
        if matches!(scheduled, Scheduled::Wake(_)) {
            if until > at {
                return self.push(until, scheduled);
            }
            for held in std::mem::take(&mut machine.held) {
                self.run_scheduled(held);
            }
        } else if until > at || !machine.held.is_empty() {
            machine.held.push_back(scheduled);
            if machine.held.len() == 1 {
                self.push(until, Scheduled::Wake(id));
            }
        } else {
            self.run_scheduled(scheduled);
        }
    }

    fn run_scheduled(&mut self, scheduled: Scheduled) {
        match scheduled {
            Scheduled::Wake(_) => {}
            Scheduled::Deliver { link, from, to, mut frame } => {
                if self.link(from, to).number == link {
                    let taken = take_frame(&mut frame, BODY_BYTES_MAX);
                    let frame = taken.expect("intact").expect("whole");
                    let message = PeerMessage::read(&frame).expect("what was sent is read");
                    self.handle(to, Event::Peer { from, request: frame.request, message });
                }
            }
            Scheduled::InProcess { node, life, then } => {
                if self.machines[&node].process.as_ref().is_none_or(|it| it.life != life) {
                    return;
                }
                match then {
                    Then::Event(event) => self.handle(node, *event),
                    Then::Tick => {
                        self.process(node).tick_at = None;
                        self.handle(node, Event::Tick);
                    }
                    Then::Work => self.work(node),
                    Then::Commit => self.commit(node),
                }
            }
        }
    }

    fn process(&mut self, id: NodeId) -> &mut Process {
        let machine = self.machines.get_mut(&id).expect("a node of this world");
        machine.process.as_mut().expect("it runs")
    }

    fn handle(&mut self, id: NodeId, event: Event) {
        let now = self.now(id);
        let mut effects = Vec::new();
        self.process(id).core.handle(now, event, &mut effects);
        for effect in effects {
            format!("{} {id} {effect:?}", self.time_us).hash(&mut self.trace);
            if let Some(seen) = &mut self.seen {
                seen.push((id, effect.clone()));
            }
            self.carry_out(id, effect);
        }
        let deadline = self.core(id).next_deadline().expect("there is always a next ping").0;
        let process = self.process(id);
        if process.tick_at.is_none_or(|at| deadline < at) {
            process.tick_at = Some(deadline);
            let life = process.life;
            self.push(deadline, Scheduled::InProcess { node: id, life, then: Then::Tick });
        }
    }

    fn carry_out(&mut self, id: NodeId, effect: Effect) {
        match effect {
            Effect::ToPeer { to, request, message } => self.send_peer(id, to, request, &message),
            Effect::ToClient { request, message, .. } => {
                let before = self.answers.insert(request, message);
                assert_eq!(before, None, "a request is answered once");
            }
            Effect::ToStorage { tag, request, until } => {
                self.ask_storage(id, tag, request, until);
            }
            Effect::Disconnect { node, reason } => self.disconnected.push((id, node, reason)),
            Effect::Publish { .. }
            | Effect::FollowRecord(_)
            | Effect::LeftCluster
            | Effect::Note(_)
            | Effect::Traced(_)
            | Effect::Snapshots { .. }
            | Effect::AccessFiles { .. } => {}
        }
    }
}
