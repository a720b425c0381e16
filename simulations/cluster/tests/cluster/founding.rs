//! `quoit init`: competing and interrupted commands create one cluster, whatever happens to messages and nodes.
//!
//! Empty nodes and commands exchange their messages over a network of this file, which loses, repeats and reorders them. A
//! node that has got its id starts in the simulated cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use quoit_core::enrolment::{EmptyNode, Enrolled, Reaction, Step};
use quoit_protocol::founding::{Decision, Finding, Found, Founder};
use quoit_ring::{ClusterId, ClusterRecord, ConflictPolicy, NodeId, RingKey, VnodeCount};

use crate::names::applicant;
use crate::world::{World, node, options, put};

/// Number of steps of a run with faults. Afterwards, nothing fails any more.
const FAULTY_STEPS: usize = 300;
/// Maximum number of steps of a run.
const STEPS_MAX: usize = 5_000;

/// The host of a node with a name.
struct Host {
    empty: EmptyNode,
    /// The genesis on the disk.
    stored: Option<ClusterRecord>,
    /// The id under which the core was started.
    started: Option<NodeId>,
}

/// A running `quoit init`.
struct Command {
    founder: Founder,
    findings: BTreeMap<SocketAddr, Finding>,
}

/// A message on its way between a command and a host, each by its index.
#[derive(Clone)]
enum Message {
    Request(usize, usize, Found),
    Answer(usize, usize, Finding),
}

struct Run {
    world: World,
    hosts: Vec<Host>,
    commands: [Command; 2],
    messages: Vec<Message>,
}

fn address_of(host: usize) -> SocketAddr {
    // The order of the addresses is not that of the names.
    ([10, 0, 0, 1], 100 - host as u16).into()
}

fn empty_node(host: usize, genesis: Option<ClusterRecord>) -> EmptyNode {
    let mut applicant = applicant(&format!("q-{}", host + 8));
    applicant.address = address_of(host);
    EmptyNode::new(ClusterId(7), applicant, genesis)
}

fn command(nodes: usize, key: u64) -> Command {
    let vnodes = VnodeCount::new(8).expect("a power of two");
    let ring_key = RingKey(key, key);
    let founder =
        Founder { cluster: ClusterId(7), nodes, vnodes, replication: 3, shards: None, ring_key };
    let silent = |host| (address_of(host), Finding::Silent("no answer".to_owned()));
    Command { founder, findings: (0..nodes).map(silent).collect() }
}

impl Run {
    fn new(seed: u64, nodes: usize) -> Self {
        let host = |at| Host { empty: empty_node(at, None), stored: None, started: None };
        Self {
            world: World::unstarted(seed, nodes as u64),
            hosts: (0..nodes).map(host).collect(),
            commands: [command(nodes, 1), command(nodes, 2)],
            messages: Vec::new(),
        }
    }

    fn pick(&mut self, count: usize) -> usize {
        self.world.random.below(count as u64) as usize
    }

    fn step(&mut self, has_faults: bool) {
        let (command, host) = (self.pick(2), self.pick(self.hosts.len()));
        match self.pick(if has_faults { 24 } else { 20 }) {
            0..4 => self.act(command, host),
            4 => self.ask_contact(host),
            5..20 if !self.messages.is_empty() => {
                let at = self.pick(self.messages.len());
                let message = self.messages.swap_remove(at);
                self.deliver(message, has_faults);
            }
            20 if self.pick(3) == 0 => {
                self.commands[command] = self::command(self.hosts.len(), self.world.random.draw());
            }
            21 => self.restart(host),
            22 => drop(self.messages.pop()),
            23 => self.messages.extend(self.messages.first().cloned()),
            _ => {}
        }
    }

    /// A command sends what its findings call for, and asks one host again.
    fn act(&mut self, at: usize, host: usize) {
        let Command { founder, findings } = &self.commands[at];
        let host_at = |address| (0..self.hosts.len()).find(|it| address_of(*it) == address);
        let (host, request) = match founder.decide(findings) {
            Decision::Exists => return,
            Decision::Refuse(reason) => panic!("{reason}"),
            Decision::Wait(_) => (host, Found::Ask),
            Decision::Offer(address, genesis) => {
                (host_at(address).expect("a host"), Found::Offer(genesis))
            }
            Decision::Start(ring_key) => (host, Found::Start(ring_key)),
        };
        self.messages.push(Message::Request(at, host, request));
    }

    fn deliver(&mut self, message: Message, has_faults: bool) {
        match message {
            Message::Answer(command, host, finding) => {
                self.commands[command].findings.insert(address_of(host), finding);
            }
            Message::Request(command, host, request) => {
                let finding = match self.hosts[host].started {
                    Some(node) => Finding::Member(node),
                    None => self.serve(host, request),
                };
                match has_faults && self.pick(10) == 0 {
                    true => self.restart(host),
                    false => self.messages.push(Message::Answer(command, host, finding)),
                }
            }
        }
    }

    fn serve(&mut self, at: usize, request: Found) -> Finding {
        match self.hosts[at].empty.on_request(request) {
            Reaction::Answer => {}
            Reaction::Store(genesis) => {
                self.hosts[at].stored = Some(*genesis.clone());
                self.hosts[at].empty.on_stored(*genesis);
            }
            Reaction::Start(enrolled) => self.start(at, &enrolled),
        }
        Finding::Empty(Box::new(self.hosts[at].empty.vacancy(quoit_ring::ShardCount::ONE)))
    }

    /// An empty node looks at the record of a node that has started.
    fn ask_contact(&mut self, at: usize) {
        let contact = self.hosts.iter().find_map(|host| host.started);
        if let (None, Some(contact)) = (self.hosts[at].started, contact) {
            let step = self.hosts[at].empty.on_record(self.world.record(contact));
            let Step::Start(enrolled) = step else { panic!("a founder needs no claim: {step:?}") };
            self.start(at, &enrolled);
        }
    }

    fn start(&mut self, at: usize, enrolled: &Enrolled) {
        let is_stored = |host: &Host| host.stored.as_ref() == Some(&enrolled.record);
        assert!(
            self.hosts.iter().all(is_stored),
            "all nodes have stored the genesis of a node that starts"
        );
        assert_eq!(enrolled.node, node(at as u64 + 1), "q-9 comes before q-10");
        self.hosts[at].started = Some(enrolled.node);
        self.world.start_with(enrolled.node, &enrolled.record);
    }

    fn restart(&mut self, at: usize) {
        let Some(node) = self.hosts[at].started else {
            self.hosts[at].empty = empty_node(at, self.hosts[at].stored.clone());
            return;
        };
        let time_ms = self.world.random.below(1_500);
        self.world.run_ms(time_ms);
        self.world.restart(node, true);
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn two_commands_create_one_cluster_although_messages_are_lost_and_nodes_crash() {
    for seed in 0..30 {
        let mut run = Run::new(seed, 3 + seed as usize % 3);
        let is_over = |run: &Run| run.hosts.iter().all(|host| host.started.is_some());
        for step in 0.. {
            assert!(step < STEPS_MAX, "seed {seed}: all nodes start");
            run.step(step < FAULTY_STEPS);
            if is_over(&run) {
                break;
            }
        }
        let world = &mut run.world;
        world.run_ms(2_000);
        let table = world.table("t", options(ConflictPolicy::Latest));
        world.put(node(3), table, put("k", "v")).expect("the cluster serves");
        assert_eq!(world.read(node(2), table, "k"), ["v"], "seed {seed}");
    }
}

/// What a command for three nodes decides about these hosts, after a change of its findings.
fn decision(
    hosts: &[EmptyNode],
    change: impl FnOnce(&mut BTreeMap<SocketAddr, Finding>),
) -> Decision {
    let finding = |(at, host): (usize, &EmptyNode)| {
        (address_of(at), Finding::Empty(Box::new(host.vacancy(quoit_ring::ShardCount::ONE))))
    };
    let mut findings = hosts.iter().enumerate().map(finding).collect();
    change(&mut findings);
    command(3, 1).founder.decide(&findings)
}

#[test]
fn a_command_waits_for_exactly_its_nodes_and_for_every_address() {
    let hosts = [0, 1, 2, 3].map(|at| empty_node(at, None));
    let waits =
        |decision, text| matches!(decision, Decision::Wait(reason) if reason.contains(text));
    assert!(waits(decision(&hosts[..2], |_| {}), "lead to 2 (q-8, q-9)"));
    assert!(waits(decision(&hosts, |_| {}), "lead to 4"));
    let further = |finding| decision(&hosts[..3], |it| drop(it.insert(address_of(9), finding)));
    assert!(waits(further(Finding::Silent("no answer".to_owned())), "no answer"));
    assert_eq!(further(Finding::Member(node(1))), Decision::Exists);
    // A node may have two addresses.
    let again = further(Finding::Empty(Box::new(hosts[1].vacancy(quoit_ring::ShardCount::ONE))));
    assert!(matches!(again, Decision::Offer(address, _) if address == address_of(0)), "{again:?}");
}

#[test]
fn a_command_refuses_nodes_that_cannot_form_one_cluster() {
    let refusal = |hosts: &[EmptyNode]| match decision(hosts, |_| {}) {
        Decision::Refuse(reason) => reason,
        other => panic!("{other:?}"),
    };
    let with_third = |name, zone: &str| {
        let mut third = applicant(name);
        third.zone = zone.parse().expect("a zone");
        [empty_node(0, None), empty_node(1, None), EmptyNode::new(ClusterId(7), third, None)]
    };
    assert!(refusal(&with_third("q-8", "d/r")).contains("both called q-8"));
    assert!(refusal(&with_third("x", "D/r")).contains("\"D\""));

    let Decision::Offer(_, begun) = decision(&with_third("x", "d/r"), |_| {}) else {
        panic!("an offer")
    };
    let hosts = [empty_node(0, Some(*begun)), empty_node(1, None), empty_node(2, None)];
    assert!(refusal(&hosts).contains("has begun a cluster of q-8, q-9, x"));
}

#[test]
fn nodes_in_two_datacenters_create_a_cluster_in_which_these_count_separately() {
    let mut far = applicant("far");
    far.zone.datacenter = "east".to_owned();
    let hosts = [empty_node(0, None), empty_node(1, None), EmptyNode::new(ClusterId(7), far, None)];
    let Decision::Offer(_, genesis) = decision(&hosts, |_| {}) else { panic!("an offer") };
    assert_eq!((genesis.check(), genesis.is_separate()), (Ok(()), true));
}
