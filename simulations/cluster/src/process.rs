//! A running process of a node, and its shards.

use std::fmt;

use quoit_core::NodeCore;
use quoit_ring::{Epoch, NodeId, ShardCount, ShardId, Token, VnodeIndex};
use quoit_storage::store::{Reader, Scope};

use crate::Worker;

/// Names one shard of the node on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct At {
    /// The index of the machine.
    pub node: usize,
    /// The shard.
    pub shard: ShardId,
}

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.shard.is_whole() {
            true => write!(f, "n{}", self.node + 1),
            false => write!(f, "n{}/{}", self.node + 1, self.shard),
        }
    }
}

/// A running process of a node.
pub struct Process {
    /// The shards, by their index.
    pub shards: Vec<Shard>,
    /// When the process started.
    pub started_us: u64,
    /// The members that the node's clients know from it.
    pub(crate) announced: Vec<NodeId>,
    /// The number of shards into which the process is about to split; otherwise its present number.
    pub(crate) splits_into: ShardCount,
}

/// One shard of a process.
pub struct Shard {
    /// The shard's core.
    pub core: NodeCore,
    /// The shard's store and storage thread.
    pub worker: Worker,
    /// Number of this shard among all that were ever started in the cluster. It tells events for an earlier process of the same
    /// node apart.
    pub life: u64,
    /// Number of hints that the store held at the start.
    pub hints_recovered: u64,
    /// Time of the next scheduled tick.
    pub(crate) tick_at: Option<u64>,
    /// When the last letter to each shard arrives. Later ones arrive no earlier.
    pub(crate) letters_us: Vec<u64>,
}

impl Process {
    /// The number of shards.
    pub fn count(&self) -> ShardCount {
        self.first().core.shard().count()
    }

    /// The shard that acts for the whole member. Usually there is no other one.
    pub fn first(&self) -> &Shard {
        &self.shards[0]
    }

    /// Like [`Process::first`], for changes.
    pub fn first_mut(&mut self) -> &mut Shard {
        &mut self.shards[0]
    }

    /// The shard that has the keys with a token.
    pub fn of(&self, token: Token) -> &Shard {
        &self.shards[self.count().shard_of(token).index()]
    }

    /// The shard that has a virtual node.
    pub fn of_vnode(&self, vnode: VnodeIndex) -> &Shard {
        self.of(self.first().worker.writer.vnode_count().first_token(vnode))
    }

    /// Reads the store that has the keys with a token.
    pub fn reader(&self, token: Token) -> &Reader {
        &self.of(token).worker.reader
    }

    /// The cores of all shards.
    pub fn cores(&self) -> impl Iterator<Item = &NodeCore> + Clone {
        self.shards.iter().map(|shard| &shard.core)
    }

    /// The latest version of the record that all shards follow.
    pub fn epoch(&self) -> Epoch {
        self.cores().map(NodeCore::epoch).min().unwrap_or_default()
    }

    /// Whether any shard does not count yet in a virtual node of which it is a replica.
    pub fn is_recovering(&self) -> bool {
        self.cores().any(|core| core.recovering().1 > 0)
    }

    /// The virtual nodes that the store of their shard distrusts.
    pub fn distrusted(&self) -> impl Iterator<Item = (VnodeIndex, Scope)> {
        self.shards.iter().flat_map(Shard::distrusted)
    }
}

impl Shard {
    /// The shard's own virtual nodes that its store distrusts. It always distrusts those of other shards.
    pub fn distrusted(&self) -> Vec<(VnodeIndex, Scope)> {
        let (mut all, count) = (self.worker.reader.distrusted(), self.worker.writer.vnode_count());
        all.retain(|(vnode, _)| self.core.shard().has(*vnode, count));
        all
    }
}
