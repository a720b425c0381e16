//! How `quoit init` creates a cluster from empty nodes that have names: the messages, and the decisions of the command.
//!
//! The first cluster record is called the **genesis**. The command offers it to the nodes in the order of their names. A
//! node stores the first genesis that it is offered, and never another one. The command continues with any genesis that
//! it finds, and tells the nodes to start once all of them have stored the same one.
//!
//! Invariant: nodes start only with a genesis that all its members have stored. So commands that compete, or that are
//! interrupted and repeated, create one cluster.
//!
//! An empty node answers a [`Hello`](crate::Hello) with [`FailureCode::Unavailable`](crate::FailureCode::Unavailable), and
//! then takes one [`Found`]. Nodes that run a core never get these messages.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use quoit_ring::layout::separated;
use quoit_ring::{
    Applicant, ClusterId, ClusterRecord, NodeId, NodeName, RingKey, ShardCount, VnodeCount,
    assignment, check_spelling,
};
use serde::{Deserialize, Serialize};

/// Maximum number of nodes that a message names.
const SHOWN_MAX: usize = 8;

crate::messages! {
    /// A message between `quoit init` and an empty node.
    FoundingMessage {
        Found(Found) = 30,
        Vacancy(Box<Vacancy>) = 85,
        Forbidden(String) = 86,
    }
}

/// A request to an empty node. Answered by [`Vacancy`], or by [`FoundingMessage::Forbidden`] with the reason if the client
/// is no administrator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    /// Changes nothing.
    Ask,
    /// Store this genesis, unless one is stored.
    Offer(Box<ClusterRecord>),
    /// Start with the stored genesis, if it has this ring key. All its members have stored it.
    Start(RingKey),
}

/// The state of an empty node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vacancy {
    /// The node.
    pub applicant: Applicant,
    /// The genesis that is durable at the node.
    pub genesis: Option<ClusterRecord>,
    /// What the node can run.
    pub abilities: Abilities,
}

/// What an empty node can run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Abilities {
    /// The newest peer protocol.
    pub version: u16,
    /// The number of shards that fits its cores and disks.
    pub shards: ShardCount,
}

/// What the command has found at one address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// No usable answer has come, for this reason.
    Silent(String),
    /// A certificate was refused, for this reason. The node may belong to another cluster.
    Foreign(String),
    /// An empty node.
    Empty(Box<Vacancy>),
    /// A node that has a cluster record.
    Member(NodeId),
}

/// The cluster that a command wants to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Founder {
    /// The id that the certificates name.
    pub cluster: ClusterId,
    /// Number of members.
    pub nodes: usize,
    /// Q, the number of virtual nodes.
    pub vnodes: VnodeCount,
    /// Number of owners of each virtual node.
    pub replication: u8,
    /// Number of shards; `None` for the number that fits the smallest node.
    pub shards: Option<ShardCount>,
    /// A random key. It also tells this command's genesis from all others.
    pub ring_key: RingKey,
}

/// What the command does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Nothing: the cluster exists.
    Exists,
    /// Ask all addresses again after a pause. The text says why.
    Wait(String),
    /// Give up. The text says what the operator must correct.
    Refuse(String),
    /// Send [`Found::Offer`] to this address, and decide again with the answer.
    Offer(SocketAddr, Box<ClusterRecord>),
    /// Send [`Found::Start`] to all addresses.
    Start(RingKey),
}

/// The empty nodes by their names, each with an address at which it has answered.
type Empty<'a> = BTreeMap<&'a NodeName, (SocketAddr, &'a Vacancy)>;

impl Founder {
    /// Decides by the latest finding at each address of the contacts.
    pub fn decide(&self, findings: &BTreeMap<SocketAddr, Finding>) -> Decision {
        if findings.values().any(|finding| matches!(finding, Finding::Member(_))) {
            return Decision::Exists;
        }
        // A single foreign node may have got an address that a name still has.
        if findings.values().all(|finding| matches!(finding, Finding::Foreign(_)))
            && let Some((address, Finding::Foreign(reason))) = findings.first_key_value()
        {
            return Decision::Refuse(format!("{address}: {reason}"));
        }
        self.empty_nodes(findings).and_then(|nodes| self.proceed(&nodes)).unwrap_or_else(|it| it)
    }

    /// The empty nodes, if exactly the wanted number has answered.
    fn empty_nodes<'a>(
        &self,
        findings: &'a BTreeMap<SocketAddr, Finding>,
    ) -> Result<Empty<'a>, Decision> {
        let mut nodes = Empty::new();
        for (&address, finding) in findings {
            match finding {
                // The node there may have a record. Then the others must join its cluster, and not create a second one.
                Finding::Silent(reason) | Finding::Foreign(reason) => {
                    return Err(Decision::Wait(format!("{address}: {reason}")));
                }
                Finding::Member(_) => {}
                Finding::Empty(vacancy) => {
                    let Applicant { name, address: own, .. } = &vacancy.applicant;
                    // A node may answer at several addresses.
                    if let Some((_, other)) = nodes.insert(name, (address, vacancy))
                        && other.applicant.address != *own
                    {
                        return Err(Decision::Refuse(format!(
                            "the nodes at {} and {own} are both called {name}: give each its own [node] name",
                            other.applicant.address
                        )));
                    }
                }
            }
        }
        if nodes.len() != self.nodes {
            let (count, names) = (nodes.len(), listed(nodes.keys().copied()));
            return Err(Decision::Wait(format!(
                "the cluster is to have {} nodes, and the contacts lead to {count} ({names})",
                self.nodes
            )));
        }
        Ok(nodes)
    }

    fn proceed(&self, nodes: &Empty<'_>) -> Result<Decision, Decision> {
        let mut stored =
            nodes.iter().filter_map(|(name, (_, it))| Some((*name, it.genesis.as_ref()?)));
        let genesis = match stored.next() {
            None => self.genesis(nodes).map_err(Decision::Refuse)?,
            Some((holder, genesis)) => {
                if let Some((other, _)) = stored.find(|(_, other)| *other != genesis) {
                    return Err(Decision::Refuse(format!(
                        "{holder} and {other} were promised to different clusters by earlier commands: stop the nodes, \
                         empty their data directories, which hold no data, and start them again"
                    )));
                }
                check_members(holder, genesis, nodes)?;
                genesis.clone()
            }
        };
        // The order makes competing commands meet at the first node, before any other one has stored a genesis.
        Ok(match nodes.values().find(|(_, vacancy)| vacancy.genesis.is_none()) {
            Some((address, _)) => Decision::Offer(*address, Box::new(genesis)),
            None => Decision::Start(genesis.ring_key),
        })
    }

    /// The first record. The nodes get their ids in the order of their names.
    fn genesis(&self, nodes: &Empty<'_>) -> Result<ClusterRecord, String> {
        let numbered = || (1..).map(NodeId).zip(nodes.values().map(|(_, it)| &it.applicant));
        let mut datacenters: Vec<&str> = Vec::new();
        for (_, Applicant { zone, .. }) in numbered() {
            if !datacenters.contains(&zone.datacenter.as_str()) {
                check_spelling(&zone.datacenter, datacenters.iter().copied())
                    .map_err(|misspelling| misspelling.to_string())?;
                datacenters.push(&zone.datacenter);
            }
        }
        let members = numbered().map(|(id, applicant)| applicant.member(id)).collect();
        let Self { cluster, ring_key, vnodes, replication, .. } = *self;
        let mut record =
            assignment::initial_record(cluster, ring_key, vnodes, replication, members)
                .and_then(|record| separated(record, replication))
                .map_err(|error| error.to_string())?;
        numbered().for_each(|(id, applicant)| record.names_mut().set(id, applicant.naming()));
        let abilities = || nodes.values().map(|(_, vacancy)| vacancy.abilities);
        let fitting = abilities().map(|it| it.shards).min();
        record.begin_with_shards(self.shards.or(fitting).unwrap_or(ShardCount::ONE));
        if abilities().all(|it| it.version >= quoit_ring::VERSION) {
            record.upgrade();
        }
        Ok(record.reshaped())
    }
}

/// Checks that the members of a genesis, which `holder` has stored, are the nodes that have answered.
fn check_members(
    holder: &NodeName,
    genesis: &ClusterRecord,
    nodes: &Empty<'_>,
) -> Result<(), Decision> {
    let names = || genesis.members.iter().filter_map(|member| genesis.names().name_of(member.id));
    if names().eq(nodes.keys().copied()) {
        return Ok(());
    }
    Err(Decision::Refuse(format!(
        "an earlier command has begun a cluster of {}: run this one for the same nodes, or stop {holder}, empty its \
         data directory, which holds no data, and start it again",
        listed(names())
    )))
}

fn listed<'a>(names: impl Iterator<Item = &'a NodeName>) -> String {
    let mut names: Vec<&str> = names.map(NodeName::as_str).take(SHOWN_MAX + 1).collect();
    if let Some(further) = names.get_mut(SHOWN_MAX) {
        *further = "and others";
    }
    names.join(", ")
}
