//! The decisions of a node that has a name in place of an id, before its core starts.
//!
//! An empty node gets its id and its first record in one of two ways:
//! - `quoit init` creates a cluster with it ([`quoit_protocol::founding`]).
//! - It finds a cluster at its contacts, and claims its name there ([`ClusterRecord::with_claim`]). With the name of a
//!   member, it starts at once, and is refilled as after any loss of a disk. Otherwise its join is staged, and it waits for
//!   a plan.
//!
//! Invariant: an empty node never makes a record by itself. So nodes that were all wiped create no second cluster.

use quoit_protocol::founding::{Abilities, Found, Vacancy};
use quoit_ring::{
    Applicant, ClusterId, ClusterRecord, Epoch, NodeId, NodeName, ShardCount, Standing,
};

use crate::messages::handshake::PEER_VERSION;

/// Name of the document with the genesis that `quoit init` has offered.
pub const GENESIS_FILE: &str = "genesis";

/// A node with a name and without a cluster record.
#[derive(Debug)]
pub struct EmptyNode {
    cluster: ClusterId,
    applicant: Applicant,
    /// The genesis that is durable.
    genesis: Option<ClusterRecord>,
    /// The id that this process has claimed, and a version that contains the claim.
    claimed: Option<(NodeId, Epoch)>,
}

/// What the driver does about a request of `quoit init`. It handles one request at a time, and then answers with
/// [`EmptyNode::vacancy`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reaction {
    /// Only answer.
    Answer,
    /// Save this as the document [`GENESIS_FILE`], and call [`EmptyNode::on_stored`] before the answer.
    Store(Box<ClusterRecord>),
    /// Start the core after the answer.
    Start(Enrolled),
}

/// What the driver does about the record of a contact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Ask the cluster to decide a claim of [`EmptyNode::applicant`], and call [`EmptyNode::on_claimed`].
    Claim,
    /// Ask again later: the join is staged.
    Wait,
    /// Start the core.
    Start(Enrolled),
}

/// The id and the record with which the core starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enrolled {
    /// The node's id.
    pub node: NodeId,
    /// A record that has the node as a member.
    pub record: Box<ClusterRecord>,
}

impl EmptyNode {
    /// Continues with the `genesis` that the disk holds.
    pub fn new(cluster: ClusterId, applicant: Applicant, genesis: Option<ClusterRecord>) -> Self {
        let mut node = Self { cluster, applicant, genesis: None, claimed: None };
        // The node may have been renamed, or have got the secret of another cluster.
        node.genesis = genesis.filter(|genesis| node.fits(genesis));
        node
    }

    /// This node, as it describes itself to others.
    pub fn applicant(&self) -> &Applicant {
        &self.applicant
    }

    /// The answer to each request of `quoit init`, from a node for which this number of shards fits.
    pub fn vacancy(&self, shards: ShardCount) -> Vacancy {
        let abilities = Abilities { version: PEER_VERSION, shards };
        Vacancy { applicant: self.applicant.clone(), genesis: self.genesis.clone(), abilities }
    }

    /// Handles a request of `quoit init`.
    pub fn on_request(&self, request: Found) -> Reaction {
        match request {
            // A node that has claimed its name belongs to an existing cluster, whose members the command has missed.
            _ if self.claimed.is_some() => Reaction::Answer,
            Found::Offer(genesis) if self.genesis.is_none() && self.fits(&genesis) => {
                Reaction::Store(genesis)
            }
            Found::Start(ring_key) => {
                let genesis = self.genesis.as_ref().filter(|it| it.ring_key == ring_key);
                genesis.and_then(|it| self.enrolled(it)).map_or(Reaction::Answer, Reaction::Start)
            }
            Found::Ask | Found::Offer(_) => Reaction::Answer,
        }
    }

    /// Notes that the genesis of [`Reaction::Store`] is durable.
    pub fn on_stored(&mut self, genesis: ClusterRecord) {
        self.genesis = Some(genesis);
    }

    /// Decides about the checked record of a contact. It may be outdated.
    pub fn on_record(&self, record: &ClusterRecord) -> Step {
        // Another founder has started, so all have stored this genesis. A claim might wait for this node's own vote.
        let founded = self.genesis.as_ref().filter(|genesis| genesis.ring_key == record.ring_key);
        if let Some(enrolled) = founded.and_then(|genesis| self.enrolled(genesis)) {
            return Step::Start(enrolled);
        }
        let Some((node, epoch)) = self.claimed else { return Step::Claim };
        if record.epoch < epoch {
            return Step::Wait;
        }
        let is_staged = record.names().id_of(&self.applicant.name) == Some(node)
            && record.staged_join(node).is_some();
        match self.enrolled(record) {
            Some(enrolled) if enrolled.node == node => Step::Start(enrolled),
            _ if is_staged => Step::Wait,
            // An operator has cancelled the join.
            _ => Step::Claim,
        }
    }

    /// Notes that the claim is decided. `record` is the version that contains it, or a later one.
    pub fn on_claimed(&mut self, record: &ClusterRecord) {
        self.claimed = record.names().id_of(&self.applicant.name).map(|node| (node, record.epoch));
    }

    /// Whether this node can be a founder by a genesis.
    fn fits(&self, genesis: &ClusterRecord) -> bool {
        genesis.check().is_ok()
            && (genesis.cluster, genesis.epoch) == (self.cluster, Epoch(1))
            && self.enrolled(genesis).is_some()
    }

    fn enrolled(&self, record: &ClusterRecord) -> Option<Enrolled> {
        let node = record.living_member(&self.applicant.name)?;
        Some(Enrolled { node, record: Box::new(record.clone()) })
    }
}

/// Why a node with a name must not use its data directory.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResumeError {
    /// The volumes of two nodes were mixed up.
    #[error(
        "the data directory belongs to {found} ({node}), and this node is called {name}: correct node.name or \
         node.data_directory"
    )]
    OtherName {
        /// The id in the directory.
        node: NodeId,
        /// The name that the record has for this id.
        found: NodeName,
        /// The configured name.
        name: NodeName,
    },
    /// The node was declared dead, and has not handed over its data.
    #[error(
        "{name} ({node}) was removed from the cluster, so its data directory may hold the only copy of some writes: move \
         the directory away or empty it, and {name} joins as a new node"
    )]
    Removed {
        /// The id in the directory.
        node: NodeId,
        /// The configured name.
        name: NodeName,
    },
}

/// What a node with a name does with a data directory that has a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resumption {
    /// Start the core with the directory's id.
    Continue,
    /// Empty the directory, and go on as an [`EmptyNode`].
    BeginAnew,
}

/// Decides about a data directory of the id `node`. `record` is the newest one that is known.
///
/// # Errors
/// See [`ResumeError`].
pub fn resume(
    name: &NodeName,
    node: NodeId,
    record: &ClusterRecord,
) -> Result<Resumption, ResumeError> {
    match (record.standing(node), record.names().name_of(node)) {
        (Standing::Member, Some(found)) if found != name => {
            Err(ResumeError::OtherName { node, found: found.clone(), name: name.clone() })
        }
        // A member without a name has been given one. It writes the name into the record itself.
        (Standing::Member, _) => Ok(Resumption::Continue),
        (Standing::Left, _) => Ok(Resumption::BeginAnew),
        (Standing::Removed, _) => Err(ResumeError::Removed { node, name: name.clone() }),
    }
}
