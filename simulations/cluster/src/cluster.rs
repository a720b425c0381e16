//! The state of a simulated cluster, and its random streams.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::BytesMut;
use quoit_core::random::Random;
use quoit_core::{ConnectionId, Effect, Event as CoreEvent};
use quoit_protocol::frame::{BODY_BYTES_MAX, Frame, take_frame};
use quoit_protocol::rights::Rights;
use quoit_ring::WallTime;
use quoit_session::LinkId;

use crate::clients::Client;
use crate::events::Event;
use crate::network::Network;
use crate::queue::Queue;
use crate::{At, Layout, Machine, MachineLayout, NetworkLayout, Trace};

/// Nodes and clients in virtual time. See the [front page](crate).
pub struct SimulatedCluster {
    /// The machines. Only [`SimulatedCluster::add_machine`] may add one.
    pub machines: Vec<Machine>,
    /// The hash and the log of all that has happened.
    pub trace: Trace,
    /// The length of all frames that nodes and clients have received.
    pub received_bytes: usize,
    pub(crate) seed: u64,
    born: WallTime,
    pub(crate) time_us: u64,
    pub(crate) queue: Queue<Event>,
    /// Number of events that were taken from the queue.
    pub(crate) events: u64,
    /// Number of alarms that were ever set.
    pub(crate) alarms: u64,
    pub(crate) network: Network,
    pub(crate) clients: Vec<Client>,
    /// The client and its link, for each open connection.
    pub(crate) connections: BTreeMap<ConnectionId, (usize, LinkId)>,
    /// The rights of all clients: everything.
    pub(crate) rights: Arc<Rights>,
    last_id: u64,
    /// Number of shards that were ever started.
    pub(crate) lives: u64,
    /// Number of faults that hold up reads.
    pub(crate) slow_reads: u32,
    /// Events that must be handled before the next one of the queue: answers of reads that take no time.
    pub(crate) immediate: VecDeque<(At, CoreEvent)>,
    /// Empty buffers, which save an allocation for each event.
    pub(crate) effects: Vec<Effect>,
    pub(crate) session_effects: Vec<quoit_session::Effect>,
}

impl SimulatedCluster {
    /// Builds the machines, with empty disks. Neither nodes nor clients run yet.
    pub fn new(layout: Layout, seed: u64) -> Self {
        let Layout { cluster, born, machines, network, clients } = layout;
        let count = machines.len();
        let machines = machines.into_iter().enumerate();
        let clients = clients.into_iter().enumerate();
        Self {
            machines: machines.map(|(at, it)| Machine::new(it, born, seed, at)).collect(),
            trace: Trace::new(),
            received_bytes: 0,
            clients: clients.map(|(at, it)| Client::new(it, cluster, count, seed, at)).collect(),
            seed,
            born,
            time_us: 0,
            queue: Queue::new(),
            events: 0,
            alarms: 0,
            network: Network::new(network, seed, count),
            connections: BTreeMap::new(),
            rights: Arc::new(Rights::all("simulated")),
            last_id: 0,
            lives: 0,
            slow_reads: 0,
            immediate: VecDeque::new(),
            effects: Vec::new(),
            session_effects: Vec::new(),
        }
    }

    /// Adds a machine with an empty disk, and returns its index. Its node does not run yet.
    pub fn add_machine(&mut self, layout: MachineLayout) -> usize {
        let at = self.machines.len();
        self.machines.push(Machine::new(layout, self.born, self.seed, at));
        self.network.add_node(self.seed);
        at
    }

    /// The present time.
    pub fn time_us(&self) -> u64 {
        self.time_us
    }

    /// Delay and loss of messages. A change holds for the messages that are sent afterwards.
    pub fn network_mut(&mut self) -> &mut NetworkLayout {
        &mut self.network.layout
    }

    /// Number of messages that nodes have sent each other.
    pub fn message_count(&self) -> u64 {
        self.network.sent
    }

    /// Number of events so far.
    pub fn event_count(&self) -> u64 {
        self.events
    }

    /// The machines whose nodes run.
    pub fn running_nodes(&self) -> Vec<usize> {
        let runs = |node: &usize| self.machines[*node].process.is_some();
        (0..self.machines.len()).filter(runs).collect()
    }

    /// A number that no earlier call has returned. The connections of clients get their ids in this way.
    pub fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Adds a line to the log of the trace. The text is made only if there is a log.
    pub fn log(&mut self, line: impl FnOnce() -> String) {
        self.trace.line(self.time_us, line);
    }

    /// Adds numbers and a frame to the hash of the trace, and takes the frame apart.
    pub(crate) fn receive(&mut self, numbers: &[u64], mut frame: BytesMut) -> Frame {
        self.trace.add(&[self.time_us]);
        self.trace.add(numbers);
        self.trace.add_frame(&frame);
        self.received_bytes += frame.len();
        let taken = take_frame(&mut frame, BODY_BYTES_MAX);
        taken.expect("the frame is intact").expect("the frame is complete")
    }
}

/// The random stream of one instance (`of`, such as the number of a node) of one subsystem. With separate streams, a
/// change in one part of a run leaves the draws of the other parts as they are.
///
/// The name of the subsystem is part of the seed. Renaming a subsystem therefore changes every run, and old seeds no
/// longer reproduce their failures.
pub fn stream(seed: u64, subsystem: &str, of: u64) -> Random {
    let mut mixed = Random::new(seed).draw();
    for byte in subsystem.bytes() {
        mixed = Random::new(mixed ^ u64::from(byte)).draw();
    }
    Random::new(mixed ^ of.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}
