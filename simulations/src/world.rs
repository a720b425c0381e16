//! The simulated world: nodes, network, disks, clients and faults around one queue of events.
//!
//! Nodes run the real core on the real store, and clients run the real sessions. Only the layers
//! below are simulated. Every message is encoded and decoded by the real frame codec. Reports about
//! the liveness of nodes replace gossip; they can be late, different for each node, and wrong.
//!
//! The files:
//! - `queue`, `events`: the queue, and the handling of each event in order;
//! - `machine`, `processes`, `storage`, `slow_reads`: clocks and disk of a machine, its process, the
//!   storage thread, and reads that run beside it;
//! - `network`, `clients`: connections between nodes, and connections of clients;
//! - `load`, `requests`, `conditions`, `changes`, `tables`: operations, conditional puts, changes of
//!   keys in `register` tables, and changes of tables;
//! - `access`, `bursts`: changes of the access rules, and requests that only keep nodes busy;
//! - `faults`, `echoes`: faults, and old merges that are repeated;
//! - `members`, `operator`, `moments`, `moves`: machines that join and leave, the commands for that,
//!   faults at certain moments of it, and the checks at the end;
//! - `exposure`, `replacements`: which tables a loss may have harmed, and what the operator does about
//!   lost members;
//! - `recovery`: the loss of most voters, and how the cluster continues without them;
//! - `floors`, `hints`, `learners`, `lists`: what the checkers see when a floor is raised, a hint is
//!   deleted, a learner counts, or a write is acknowledged;
//! - `ending`, `quiet`: the final phase, in which the cluster must recover, and then serve all requests;
//! - `copies`: whether the copies of all disks together have all data;
//! - `datacenters`: the distance between datacenters, and whether local levels go on while one is cut
//!   off;
//! - `trace`: the trace hash and the log of a run.

mod access;
mod bursts;
mod changes;
mod clients;
mod conditions;
mod copies;
mod datacenters;
mod echoes;
mod ending;
mod events;
mod exposure;
mod faults;
mod floors;
mod hints;
mod learners;
mod lists;
mod load;
mod machine;
mod members;
mod moments;
mod moves;
mod network;
mod operator;
mod processes;
mod queue;
mod quiet;
mod recovery;
mod removal;
mod replacements;
mod requests;
mod slow_reads;
mod storage;
mod tables;
mod trace;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quoit_core::handshake::Genesis;
use quoit_core::random::Random;
use quoit_core::{ConnectionId, Effect, Event as CoreEvent};
use quoit_protocol::frame::{BODY_BYTES_MAX, Frame, take_frame};
use quoit_protocol::rights::Rights;
use quoit_ring::{ClusterId, ClusterRecord, Epoch, HybridTime, Member, NodeId, VnodeCount, Zone};
use quoit_session::{Event as SessionEvent, LinkId, OperationError};

use crate::invariants::Checks;
use crate::ledger::Ledger;
use crate::plan::{Datacenters, Fault, PlannedFault, Schedule, stream};
use crate::report::Tally;
use clients::Client;
use events::{Event, Task};
use machine::{Machine, Standing};
use moments::Moments;
use network::Network;
use operator::Operator;
use queue::Queue;
use tables::Tables;
use trace::Trace;

const CLUSTER: ClusterId = ClusterId(7);

/// The state of one run. Times are virtual, in microseconds since the start of the world.
pub(crate) struct World {
    pub(crate) schedule: Schedule,
    pub(crate) checks: Checks,
    pub(crate) ledger: Ledger,
    pub(crate) tally: Tally,
    pub(crate) trace: Trace,
    pub(crate) time_us: u64,
    machines: Vec<Machine>,
    clients: Vec<Client>,
    network: Network,
    /// The random stream of each disk's latency.
    disks: Vec<Random>,
    queue: Queue<Event>,
    genesis: Genesis,
    operator: Operator,
    moments: Moments,
    /// The newest cluster record that any node has begun to save, as the document on its disk.
    saved_record: (Epoch, Bytes),
    /// Number of processes that were ever started. Each process gets the next number as its `life`,
    /// which tells events for an earlier process of the same node apart.
    lives: u64,
    next_connection: u64,
    connections: BTreeMap<ConnectionId, (usize, LinkId)>,
    /// The rights of all clients: everything.
    rights: Arc<Rights>,
    /// For each node, the number of faults that keep clients away.
    cut_clients: Vec<u32>,
    /// Indexes of the faults that have begun and not ended.
    lasting: BTreeSet<usize>,
    /// Events that must be handled before the next one of the queue: answers of reads that take no
    /// time.
    immediate: VecDeque<(usize, CoreEvent)>,
    effects: Vec<Effect>,
    session_effects: Vec<quoit_session::Effect>,
    /// The newest cluster record that any node has adopted.
    record: Option<Box<ClusterRecord>>,
    tables: Tables,
    /// Conditional puts in progress, by operation number.
    conditions: BTreeMap<u32, conditions::Condition>,
    /// Changes of keys in `register` tables without a result, by operation number.
    key_changes: BTreeMap<u32, changes::KeyChange>,
    /// Start of the load: planned times count from here.
    begun_us: u64,
    unanswered_hand_overs: hints::UnansweredHandOvers,
    accepted_hand_overs: hints::AcceptedHandOvers,
    /// Number of messages between nodes.
    sent: u64,
    events: u64,
    /// The greatest floor that any node has ever had.
    floor_max: HybridTime,
    /// The reads of the final phase, by the id of the request.
    final_reads: BTreeMap<u64, ending::FinalRead>,
    cuts: datacenters::Cuts,
    /// Number of faults that hold up reads.
    slow_reads: u32,
    /// The kinds of losses so far.
    losses: Vec<exposure::Loss>,
    /// The error of the planned operation that has failed last.
    last_error: Option<OperationError>,
    /// How far the hybrid time of the last answer to a change was ahead of the first machine's clock.
    lead_ms: u64,
}

/// The id of the node with this index: ids begin at 1.
pub(crate) fn node_id(at: usize) -> NodeId {
    NodeId(at as u64 + 1)
}

/// The index of a node with this id.
fn index_of(node: NodeId) -> usize {
    node.0 as usize - 1
}

/// The member that runs on the machine with this index.
fn member(at: usize, schedule: &Schedule) -> Member {
    let datacenter = match &schedule.datacenters {
        Some(datacenters) => Datacenters::name(datacenters.of(at)),
        None => "d".to_owned(),
    };
    let rack = format!("r{}", at % schedule.zones as usize);
    let zone = Zone { datacenter, rack };
    Member { id: node_id(at), address: address_of(at), zone, capacity: 1 }
}

/// Takes apart a frame that a part of the world has sent.
fn read_frame(mut frame: BytesMut) -> Frame {
    let taken = take_frame(&mut frame, BODY_BYTES_MAX);
    taken.expect("the frame is intact").expect("the frame is complete")
}

fn address_of(at: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 1 + at as u16))
}

fn node_at(address: SocketAddr) -> usize {
    usize::from(address.port()) - 1
}

impl World {
    /// Creates a world. Its machines start with the first events.
    pub(crate) fn new(schedule: Schedule, wants_lines: bool) -> Self {
        let (seed, count) = (schedule.seed, schedule.machines.len());
        let initial = schedule.initial_members();
        let genesis = Genesis {
            cluster: CLUSTER,
            vnodes: VnodeCount::new(schedule.vnodes).expect("a power of two"),
            replication: u8::try_from(initial.min(3)).expect("small"),
            members: (0..initial).map(|at| member(at, &schedule)).collect(),
        };
        let machines = (0..count).map(|at| {
            let standing = if at < initial { Standing::Inside } else { Standing::Outside };
            Machine::new(&schedule, at, standing)
        });
        let clients = u64::from(schedule.clients.max(1));
        let is_echo = |planned: &PlannedFault| matches!(planned.fault, Fault::Echo { .. });
        let has_echoes = schedule.faults.iter().any(is_echo);
        let losses = Vec::from_iter(schedule.expects_loss.then_some(exposure::Loss::Anything));
        let mut world = Self {
            machines: machines.collect(),
            clients: (0..clients).map(|it| Client::new(&schedule, it, CLUSTER)).collect(),
            network: Network::new(seed, count, has_echoes),
            disks: (0..count).map(|at| stream(seed, "latency", at as u64)).collect(),
            queue: Queue::new(),
            checks: Checks::new(&schedule),
            ledger: Ledger::new(&schedule),
            tally: Tally::default(),
            trace: Trace::new(wants_lines),
            schedule,
            genesis,
            operator: Operator::new(seed),
            moments: Moments::default(),
            saved_record: (Epoch(0), Bytes::new()),
            time_us: 0,
            lives: 0,
            next_connection: 0,
            connections: BTreeMap::new(),
            rights: Arc::new(Rights::all("simulated")),
            cut_clients: vec![0; count],
            lasting: BTreeSet::new(),
            immediate: VecDeque::new(),
            effects: Vec::new(),
            session_effects: Vec::new(),
            record: None,
            tables: Tables::default(),
            conditions: BTreeMap::new(),
            key_changes: BTreeMap::new(),
            begun_us: 0,
            unanswered_hand_overs: hints::UnansweredHandOvers::new(),
            accepted_hand_overs: hints::AcceptedHandOvers::new(),
            sent: 0,
            events: 0,
            floor_max: HybridTime::ZERO,
            final_reads: BTreeMap::new(),
            cuts: datacenters::Cuts::default(),
            slow_reads: 0,
            losses,
            last_error: None,
            lead_ms: 0,
        };
        world.begin_forming();
        (0..world.clients.len()).for_each(|client| world.client(client, SessionEvent::Tick));
        world
    }

    /// Schedules a task for the process that a node runs, if there is one. The task is dropped if this
    /// process ends before.
    fn schedule_task(&mut self, delay_us: u64, node: usize, task: Task) {
        if let Some(process) = &self.machines[node].process {
            let event = Event::InProcess { node: node as u16, life: process.life, task };
            self.queue.push(self.time_us + delay_us, event);
        }
    }

    /// Number of messages between nodes, and number of events.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.sent, self.events)
    }

    /// The nodes whose processes run.
    fn running_nodes(&self) -> Vec<usize> {
        let runs = |node: &usize| self.machines[*node].process.is_some();
        (0..self.machines.len()).filter(runs).collect()
    }

    fn is_paused(&self, node: usize) -> bool {
        self.machines[node].paused_until_us > self.time_us
    }

    /// Schedules an event for the core of a running node, after the events that are already
    /// scheduled for this moment.
    fn notify(&mut self, node: usize, event: CoreEvent) {
        self.schedule_task(0, node, Task::Event(Box::new(event)));
    }
}
