//! The simulated cluster as the tests script it: nodes are named by their ids, requests go straight to a node, and each
//! step of a script has happened when its method returns.
//!
//! This file builds the cluster, lets time pass, and collects what the nodes do. `processes` starts and ends nodes,
//! `links` cuts and restores connections, `stores` looks into the stores, and `clients` has requests and answers.
//! `operators` changes tables and members, `peers` sends messages in the name of a node, and `settings` has the
//! configurations that many tests use. `callers` runs load through a session of the client library.

mod callers;
mod clients;
mod links;
mod operators;
mod peers;
mod processes;
mod settings;
mod stores;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use quoit_core::handshake::{Genesis, PEER_VERSION};
use quoit_core::peer::PeerMessage;
use quoit_core::random::Random;
use quoit_core::{CoreConfig, Effect, Event, NodeCore};
use quoit_protocol::ClientResponse;
use quoit_ring::{ClusterId, Member, NodeId, VnodeCount, WallTime, Zone};
use quoit_session::{Answer, OperationError, OperationId, Service};
use quoit_simulated_cluster::{
    At, ClientLayout, Layout, Machine, MachineLayout, NetworkLayout, SimulatedCluster, Watcher,
    address_of, index_of, node_id,
};
use quoit_storage::store::StoreOptions;

pub use callers::*;
pub use clients::*;
pub use peers::merge_of;
pub use settings::*;

/// The datacenters of a cluster for [`World::placed`]: nodes 1 to 3 are in `west`, and 4 to 6 in `east`.
pub const WEST_AND_EAST: [&str; 6] = ["west", "west", "west", "east", "east", "east"];

const BORN: WallTime = WallTime(1_700_000_000_000);
const SECOND_US: u64 = 1_000_000;

/// A cluster, and what its nodes have done.
pub struct World {
    /// For the random choices of a test.
    pub random: Random,
    /// If set to `Some`, collects all effects with their nodes.
    pub seen: Option<Vec<(NodeId, Effect)>>,
    /// Connections that were closed because of an invalid message: the node, its peer, and the reason.
    pub disconnected: Vec<(NodeId, NodeId, String)>,
    cluster: SimulatedCluster,
    pub genesis: Genesis,
    /// Changes the configuration of each core at each start.
    configure: fn(&mut CoreConfig),
    /// All nodes, with the number of starts that each disk remembers. A real node has this number from gossip.
    boot_counts: BTreeMap<NodeId, u64>,
    /// The links that are cut, with the lower id first.
    cuts: BTreeSet<(NodeId, NodeId)>,
    answers: BTreeMap<u64, ClientResponse>,
    /// The requests of [`World::send_as_peer`], each with its answer once there is one.
    peer_answers: BTreeMap<u64, Option<PeerMessage>>,
    next_request: u64,
    /// The operations of the sessions that have ended, and that no caller has taken yet.
    completed: Vec<Completed>,
}

type Completed = (OperationId, Result<Answer, OperationError>);

pub fn node(number: u64) -> NodeId {
    NodeId(number)
}

/// A member with a rack of its own.
pub fn member(id: NodeId, datacenter: &str) -> Member {
    Member {
        id,
        address: address_of(index_of(id)),
        zone: Zone { datacenter: datacenter.to_owned(), rack: format!("r{}", id.0) },
        capacity: 1,
    }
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
        let mut world = Self::built(seed, datacenters, vnodes, configure);
        for id in world.ids() {
            world.start(id);
        }
        world
    }

    /// The machines of [`World::new`], on which no node runs yet.
    pub fn unstarted(seed: u64, nodes: u64) -> Self {
        Self::built(seed, &vec!["d"; nodes as usize], 8, |_| {})
    }

    fn built(seed: u64, datacenters: &[&str], vnodes: u32, configure: fn(&mut CoreConfig)) -> Self {
        let member_at = |(at, datacenter): (usize, &&str)| member(node_id(at), datacenter);
        let genesis = Genesis {
            cluster: ClusterId(7),
            vnodes: VnodeCount::new(vnodes).expect("a power of two"),
            replication: u8::try_from(datacenters.len().min(3)).expect("small"),
            members: datacenters.iter().enumerate().map(member_at).collect(),
        };
        let layout = Layout {
            cluster: genesis.cluster,
            born: BORN,
            machines: vec![machine_layout(genesis.vnodes); datacenters.len()],
            network: NetworkLayout { delay_us_min: 50, delay_us_mean: 1_000, ..Default::default() },
            clients: vec![ClientLayout { datacenter: 0, zone: None }; SESSIONS],
        };
        let mut cluster = SimulatedCluster::new(layout, seed);
        // Scripts use the connections with the lowest ids.
        (0..100).for_each(|_| _ = cluster.new_id());
        Self {
            random: Random::new(seed),
            seen: None,
            disconnected: Vec::new(),
            cluster,
            boot_counts: genesis.members.iter().map(|member| (member.id, 0)).collect(),
            genesis,
            configure,
            cuts: BTreeSet::new(),
            answers: BTreeMap::new(),
            peer_answers: BTreeMap::new(),
            next_request: 0,
            completed: Vec::new(),
        }
    }

    /// Changes the configuration of the nodes that start from now on.
    pub fn set_configuration(&mut self, configure: fn(&mut CoreConfig)) {
        self.configure = configure;
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.boot_counts.keys().copied().collect()
    }

    pub fn running_ids(&self) -> Vec<NodeId> {
        self.ids().into_iter().filter(|id| self.is_running(*id)).collect()
    }

    /// The running node with the lowest id.
    pub fn first_running(&self) -> NodeId {
        *self.running_ids().first().expect("a node runs")
    }

    pub fn machine(&self, id: NodeId) -> &Machine {
        &self.cluster.machines[index_of(id)]
    }

    pub fn machine_mut(&mut self, id: NodeId) -> &mut Machine {
        &mut self.cluster.machines[index_of(id)]
    }

    pub fn core(&self, id: NodeId) -> &NodeCore {
        &self.machine(id).running().first().core
    }

    pub fn core_mut(&mut self, id: NodeId) -> &mut NodeCore {
        &mut self.machine_mut(id).running_mut().first_mut().core
    }

    pub fn is_running(&self, id: NodeId) -> bool {
        self.machine(id).process.is_some()
    }

    /// A hash of all messages so far and of their times, and of the effects in [`World::seen`].
    pub fn trace(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.cluster.trace.hash(), format!("{:?}", self.seen)).hash(&mut hasher);
        hasher.finish()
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
        self.cluster.time_us()
    }

    /// Passes an event to a node, after all earlier ones. Does nothing if the node is not running.
    pub fn pass_event(&mut self, id: NodeId, event: Event) {
        self.cluster.notify(index_of(id), event);
    }

    /// Lets this time pass.
    pub fn run_ms(&mut self, milliseconds: u64) {
        self.run_us(milliseconds * 1_000);
    }

    /// Lets this time pass.
    pub fn run_us(&mut self, microseconds: u64) {
        let until = self.time_us() + microseconds;
        while self.cluster.has_event_by(until) {
            self.watched(SimulatedCluster::step);
        }
        self.cluster.skip_to(until);
    }

    /// Lets time pass until a condition holds, which must be the case within 30 s.
    pub fn run_until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        let limit = self.time_us() + 30 * SECOND_US;
        while !holds(self) {
            assert!(self.time_us() < limit, "this has not happened within 30 s: {what}");
            self.watched(SimulatedCluster::step);
        }
    }

    /// Does something with the cluster, and collects what the nodes do meanwhile.
    fn watched<T>(&mut self, act: impl FnOnce(&mut SimulatedCluster, &mut dyn Watcher) -> T) -> T {
        let Self {
            cluster, boot_counts, answers, peer_answers, seen, disconnected, completed, ..
        } = self;
        let configure = self.configure;
        act(
            cluster,
            &mut Collector {
                configure,
                boot_counts,
                answers,
                peer_answers,
                seen,
                disconnected,
                completed,
            },
        )
    }
}

/// A fast machine with a correct clock.
fn machine_layout(vnodes: VnodeCount) -> MachineLayout {
    MachineLayout {
        datacenter: 0,
        offset_ms: 0,
        drift_ppm: 0,
        sync_us: 500,
        read_us: 120,
        reported_step_us: None,
        // Without dots in memory, damage on the disk has an effect at once.
        store: StoreOptions {
            vnodes,
            segment_bytes: 256 << 10,
            heads_bytes_max: 0,
            ..StoreOptions::default()
        },
        notes_runs: true,
        // With periodic durability, a power failure may take any write.
        sync_interval_us: None,
        waits_for_flushes: true,
        batch_requests_max: usize::MAX,
        peer_version: PEER_VERSION,
    }
}

/// The fields of a [`World`] that its cluster reports to.
struct Collector<'a> {
    configure: fn(&mut CoreConfig),
    boot_counts: &'a BTreeMap<NodeId, u64>,
    answers: &'a mut BTreeMap<u64, ClientResponse>,
    peer_answers: &'a mut BTreeMap<u64, Option<PeerMessage>>,
    seen: &'a mut Option<Vec<(NodeId, Effect)>>,
    disconnected: &'a mut Vec<(NodeId, NodeId, String)>,
    completed: &'a mut Vec<Completed>,
}

impl Watcher for Collector<'_> {
    fn configure(&mut self, node: usize, config: &mut CoreConfig) {
        config.boot_count = self.boot_counts[&node_id(node)];
        // Background repair would hide what a test wants to see, so tests turn on what they need of it.
        config.repair_interval_ms = 0;
        config.hint_bytes_max = 0;
        config.scrub_period_ms = 0;
        (self.configure)(config);
    }

    fn on_completed(
        &mut self,
        _: &mut SimulatedCluster,
        operation: OperationId,
        outcome: Result<Answer, OperationError>,
        _: Service,
    ) {
        self.completed.push((operation, outcome));
    }

    fn on_effect(&mut self, cluster: &mut SimulatedCluster, at: At, effect: &Effect) {
        let id = node_id(at.node);
        if let Some(seen) = self.seen {
            seen.push((id, effect.clone()));
        }
        match effect {
            Effect::ToClient { connection, request, message } if !cluster.is_open(*connection) => {
                let before = self.answers.insert(*request, message.clone());
                assert_eq!(before, None, "a request is answered once");
            }
            Effect::ToPeer { request, message, .. } => {
                if let Some(answer) = self.peer_answers.get_mut(request) {
                    *answer = Some(message.clone());
                }
            }
            Effect::Disconnect { node, reason } => {
                self.disconnected.push((id, *node, reason.clone()));
            }
            _ => {}
        }
    }
}
