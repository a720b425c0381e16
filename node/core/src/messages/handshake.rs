//! The handshake of two nodes: decides whether they may exchange messages, and in which version of the protocol.
//!
//! The certificates have already proved that the peer belongs to the cluster's authority, and which node id it has. The
//! handshake compares the rest:
//! - the id of the cluster;
//! - the list of initial members, because nodes with different lists would propose different first records (not needed
//!   once one of them has a record);
//! - the hash of the cluster record, because one version must have one content on all nodes;
//! - the ring key, because clusters that were created with one secret have the same id;
//! - the shard, because each talks only to the same shard of its peers.

use std::net::SocketAddr;

use quoit_ring::{
    ClusterId, ClusterRecord, Epoch, Member, Names, NodeId, NodeName, RingKey, ShardCount, ShardId,
    VnodeCount,
};
use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};
use siphasher::sip::SipHasher13;
use std::hash::Hasher;

/// The newest peer protocol that this program speaks.
///
/// Messages are encoded as arrays, and a node refuses an array with more fields than it knows. So a new field is sent
/// only once no member runs the previous release (`node::upgrade`).
pub const PEER_VERSION: u16 = quoit_ring::VERSION;
/// The oldest peer protocol that this program speaks.
pub const PEER_VERSION_MIN: u16 = quoit_ring::PREVIOUS_VERSION;

/// The settings from which a cluster makes its first record. They must be the same in the configuration of every
/// initial member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Genesis {
    /// Id of the cluster.
    pub cluster: ClusterId,
    /// Number of virtual nodes (Q).
    pub vnodes: VnodeCount,
    /// Number of owners of each virtual node.
    pub replication: u8,
    /// The initial members, ascending by id.
    pub members: Vec<Member>,
}

impl Genesis {
    /// A 64-bit hash of all these settings. Host names count as they are written, because they may resolve to other
    /// addresses at each node.
    pub fn hash(&self, names: &Names) -> u64 {
        if names.is_empty() {
            return hash_of(self);
        }
        let mut written = self.clone();
        written.members.iter_mut().for_each(|it| it.address = names.address_of(it).unresolved());
        hash_of(&(written, names))
    }
}

/// A 64-bit hash of a record's content.
///
/// The notes that tables were altered are left out, as in the previous release, which must get the same hash.
pub fn record_hash(record: &ClusterRecord) -> u64 {
    if !record.tables.iter().any(|table| table.is_altered) {
        return hash_of(record);
    }
    let mut known_to_all = record.clone();
    known_to_all.tables.iter_mut().for_each(|table| table.is_altered = false);
    hash_of(&known_to_all)
}

fn hash_of(value: &impl Serialize) -> u64 {
    let bytes = rmp_serde::to_vec(value).expect("plain data always encodes");
    let mut hasher = SipHasher13::new_with_keys(0x7175_6f69, 0x7421_7269);
    hasher.write(&bytes);
    hasher.finish()
}

/// The first message on a connection between nodes: who the sender is, and which cluster record it follows.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct PeerHello {
    /// The oldest peer protocol that the sender speaks.
    pub version_min: u16,
    /// The newest peer protocol that the sender speaks.
    pub version_max: u16,
    /// Id of the sender's cluster.
    pub cluster: ClusterId,
    /// Id of the sender.
    pub node: NodeId,
    /// Address at which the sender listens.
    pub address: SocketAddr,
    /// Number of starts of the sender.
    pub boot_count: u64,
    /// [`Genesis::hash`] of the sender's configuration.
    pub genesis_hash: u64,
    /// Version of the cluster record that the sender follows; 0 without a record.
    pub epoch: Epoch,
    /// [`record_hash`] of this record; 0 without a record.
    pub record_hash: u64,
    /// `None` without a record. The previous release may leave out this field and the next ones.
    #[serde(default)]
    pub lineage: Option<Lineage>,
    /// The sender's shard.
    #[serde(default)]
    pub shard: ShardId,
    /// In the hello of a first shard: the UDP ports of the sender's other shards. Only the driver knows them.
    #[serde(default)]
    pub shard_ports: Vec<u16>,
}

/// Leaves out the last three fields unless they are needed: see [`PeerHello::readable_by`].
impl Serialize for PeerHello {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let has_shard = !self.shard.is_whole();
        let has_lineage = self.lineage.is_some() || has_shard;
        let count = 9 + usize::from(has_lineage) + 2 * usize::from(has_shard);
        let mut fields = serializer.serialize_struct("PeerHello", count)?;
        fields.serialize_field("version_min", &self.version_min)?;
        fields.serialize_field("version_max", &self.version_max)?;
        fields.serialize_field("cluster", &self.cluster)?;
        fields.serialize_field("node", &self.node)?;
        fields.serialize_field("address", &self.address)?;
        fields.serialize_field("boot_count", &self.boot_count)?;
        fields.serialize_field("genesis_hash", &self.genesis_hash)?;
        fields.serialize_field("epoch", &self.epoch)?;
        fields.serialize_field("record_hash", &self.record_hash)?;
        if has_lineage {
            fields.serialize_field("lineage", &self.lineage)?;
        }
        if has_shard {
            fields.serialize_field("shard", &self.shard)?;
            fields.serialize_field("shard_ports", &self.shard_ports)?;
        }
        fields.end()
    }
}

/// Tells apart clusters that have the same id, and processes that have the same node id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The ring key of the sender's record.
    pub ring_key: RingKey,
    /// The sender's incarnation; `None` until the sender has checked whether it has lost data.
    pub incarnation: Option<u64>,
}

/// What a cluster record says about a member with a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedMember {
    /// The member's name.
    pub name: NodeName,
    /// [`ClusterRecord::incarnation_of`] the member's shard.
    pub incarnation: u64,
}

impl NamedMember {
    /// `None` if the node has no name.
    pub fn of(record: &ClusterRecord, node: NodeId, shard: ShardId) -> Option<Self> {
        let name = record.names().name_of(node)?.clone();
        Some(Self { name, incarnation: record.incarnation_of(node, shard) })
    }

    /// Decides whether a process may act as this member. An empty node may have taken the member's id while the earlier
    /// process was only cut off. That process still takes its data for complete.
    ///
    /// # Errors
    /// The reason for a refusal, as text for the operators of both nodes.
    pub fn judge(&self, theirs: &PeerHello) -> Result<(), String> {
        match theirs.lineage.and_then(|lineage| lineage.incarnation) {
            Some(incarnation) if incarnation < self.incarnation => Err(format!(
                "another process has taken the place of {} ({}) since the one at {} was started: stop that one",
                self.name, theirs.node, theirs.address
            )),
            _ => Ok(()),
        }
    }
}

impl PeerHello {
    /// This hello as the answer to a peer. A peer that is too old would refuse the last fields, and could not show why it is refused.
    #[must_use]
    pub fn readable_by(self, theirs: &Self) -> Self {
        match theirs.version_max < PEER_VERSION_MIN {
            true => Self { lineage: None, shard: ShardId::WHOLE, ..self },
            false => self,
        }
    }

    /// The peer protocol that the two nodes use: the newest one that both speak.
    pub fn common_version(&self, theirs: &Self) -> u16 {
        self.version_max.min(theirs.version_max)
    }
}

/// The answer to [`PeerHello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerWelcome {
    /// The hello of the node that answers.
    pub hello: PeerHello,
    /// The reason if the node refuses the connection. It then closes the connection.
    pub refused: Option<String>,
}

/// A node that is refused, because a running node has the same id. Its text is for the operators of both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Twin {
    /// The id that both nodes have.
    pub node: NodeId,
    /// Address of the node that was there first.
    pub running: SocketAddr,
    /// Address of the node that is refused.
    pub refused: SocketAddr,
}

impl std::fmt::Display for Twin {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { node, running, refused } = self;
        write!(
            formatter,
            "a second node with the id {node} runs at {refused}, and is refused while {node} runs at {running}: stop \
             the wrong one; a new node needs a name of its own"
        )
    }
}

/// Decides whether this node accepts a peer. `own` is this node's hello, `theirs` the peer's, and `certified` the
/// node id in the peer's certificate.
///
/// # Errors
/// The reason for a refusal, as text for the operators of both nodes.
pub fn judge(own: &PeerHello, theirs: &PeerHello, certified: NodeId) -> Result<(), String> {
    judge_member(own, theirs, certified)?;
    let (ours, other) = (own.shard, theirs.shard);
    if ours.count() != other.count() {
        return Err(format!(
            "{} has {} shards and {} has {}: they connect once the one with fewer has split its data",
            theirs.node,
            other.count(),
            own.node,
            ours.count()
        ));
    }
    if ours != other {
        return Err(format!(
            "shard {other} of {} has reached shard {ours} of {}: a translation of addresses must keep the ports of \
             shards",
            theirs.node, own.node
        ));
    }
    Ok(())
}

/// The number of shards into which this node must split its data to talk to a peer; `None` unless that is all that keeps them
/// apart. The number only grows, so a peer's hello is as good as the record, which this node cannot get before.
pub fn split_needed(own: &PeerHello, theirs: &PeerHello, certified: NodeId) -> Option<ShardCount> {
    let count = Some(theirs.shard.count()).filter(|count| *count > own.shard.count())?;
    judge_member(own, theirs, certified).ok().map(|()| count)
}

fn judge_member(own: &PeerHello, theirs: &PeerHello, certified: NodeId) -> Result<(), String> {
    if theirs.cluster != own.cluster {
        return Err(format!(
            "{} belongs to cluster {}, {} to cluster {}",
            theirs.node, theirs.cluster, own.node, own.cluster
        ));
    }
    if theirs.node != certified {
        return Err(format!(
            "a node that calls itself {} has the certificate of {certified}: give each node its own",
            theirs.node
        ));
    }
    if theirs.node == own.node {
        return Err(format!("two nodes call themselves {}: give each its own id", own.node));
    }
    if theirs.version_min > own.version_max || theirs.version_max < own.version_min {
        let remedy = match own.common_version(theirs) < PEER_VERSION_MIN {
            true => "stop all nodes and upgrade them together, or upgrade all nodes to 0.4.0 first",
            false => "upgrade the older program",
        };
        return Err(format!(
            "{} speaks peer protocol {} to {}, {} speaks {} to {}: {remedy}",
            theirs.node,
            theirs.version_min,
            theirs.version_max,
            own.node,
            own.version_min,
            own.version_max
        ));
    }
    if let (Some(ours), Some(other)) = (own.lineage, theirs.lineage)
        && ours.ring_key != other.ring_key
    {
        return Err(format!(
            "{} at {} belongs to another cluster than {} at {}, although both clusters have the id {}: give each cluster \
             its own secret or authority, and its own contacts",
            theirs.node, theirs.address, own.node, own.address, own.cluster
        ));
    }
    // Once a node follows a record, the record defines the members, and the configured lists may differ. Members that joined later have
    // no such list, and an initial member that has lost its disk must be able to come back to them.
    if theirs.epoch == Epoch(0) && own.epoch == Epoch(0) {
        if theirs.genesis_hash != own.genesis_hash {
            return Err(format!(
                "the lists of initial members of {} and {} differ: make [cluster] the same in \
                 the configuration of all initial members",
                theirs.node, own.node
            ));
        }
    } else if theirs.epoch == own.epoch && theirs.record_hash != own.record_hash {
        return Err(format!(
            "{} and {} have different cluster records of version {}: they were not made by one \
             cluster",
            theirs.node, own.node, own.epoch
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(node: u64) -> PeerHello {
        PeerHello {
            version_min: 1,
            version_max: 1,
            cluster: ClusterId(7),
            node: NodeId(node),
            address: SocketAddr::from(([127, 0, 0, 1], 7100)),
            boot_count: 1,
            genesis_hash: 5,
            epoch: Epoch(0),
            record_hash: 0,
            lineage: None,
            shard: ShardId::WHOLE,
            shard_ports: Vec::new(),
        }
    }

    #[test]
    fn a_node_talks_to_the_same_shard_and_splits_to_reach_a_peer_with_more() {
        let four = ShardCount::new(4).expect("a power of two");
        let of = |node, index| PeerHello { shard: four.all().nth(index).unwrap(), ..hello(node) };
        assert_eq!(judge(&of(1, 3), &of(2, 3), NodeId(2)), Ok(()));
        assert!(judge(&of(1, 2), &of(2, 3), NodeId(2)).is_err());
        refused(|theirs| theirs.shard = four.first(), "n2 has 4 shards and n1 has 1");
        assert_eq!(split_needed(&hello(1), &of(2, 0), NodeId(2)), Some(four));
        assert_eq!(split_needed(&of(2, 0), &hello(1), NodeId(1)), None);
        let foreign = PeerHello { cluster: ClusterId(8), ..of(2, 0) };
        assert_eq!(split_needed(&hello(1), &foreign, NodeId(2)), None);
        let bytes = rmp_serde::to_vec(&of(1, 3)).expect("plain data");
        assert_eq!(rmp_serde::from_slice(&bytes).ok(), Some(of(1, 3)));
    }

    #[track_caller]
    fn refused(change: impl FnOnce(&mut PeerHello), because: &str) {
        let mut theirs = hello(2);
        change(&mut theirs);
        let error = judge(&hello(1), &theirs, NodeId(2)).expect_err("must be refused");
        assert!(error.contains(because), "{error}");
    }

    #[test]
    fn nodes_of_one_cluster_accept_each_other() {
        assert_eq!(judge(&hello(1), &hello(2), NodeId(2)), Ok(()));
    }

    #[test]
    fn nodes_speak_the_newest_protocol_that_both_know() {
        let speaks = |min, max| PeerHello { version_min: min, version_max: max, ..hello(2) };
        let own = PeerHello { node: NodeId(1), ..speaks(PEER_VERSION_MIN, PEER_VERSION) };
        for (theirs, version) in [
            (speaks(5, PEER_VERSION_MIN), PEER_VERSION_MIN),
            (speaks(PEER_VERSION_MIN, PEER_VERSION + 1), PEER_VERSION),
        ] {
            assert_eq!(judge(&own, &theirs, NodeId(2)), Ok(()));
            assert_eq!(judge(&theirs, &own, NodeId(1)), Ok(()));
            assert_eq!(
                (own.common_version(&theirs), theirs.common_version(&own)),
                (version, version)
            );
        }
        let too_old = judge(&own, &speaks(5, 7), NodeId(2)).expect_err("no common protocol");
        assert!(too_old.ends_with("upgrade all nodes to 0.4.0 first"), "{too_old}");
        assert!(judge(&own, &speaks(PEER_VERSION + 1, PEER_VERSION + 1), NodeId(2)).is_err());
    }

    #[test]
    fn a_peer_that_does_not_fit_is_refused_with_the_reason() {
        refused(|theirs| theirs.cluster = ClusterId(8), "belongs to cluster");
        refused(|theirs| theirs.node = NodeId(3), "certificate of n2");
        refused(|theirs| theirs.version_min = 2, "peer protocol");
        refused(|theirs| theirs.genesis_hash = 6, "initial members");
    }

    #[test]
    fn nodes_with_different_ring_keys_refuse_each_other_whatever_their_epochs() {
        let of = |node, epoch, key| PeerHello {
            epoch: Epoch(epoch),
            lineage: Some(Lineage { ring_key: RingKey(key, 0), incarnation: None }),
            ..hello(node)
        };
        assert_eq!(judge(&of(1, 3, 7), &of(2, 9, 7), NodeId(2)), Ok(()));
        let error = judge(&of(1, 3, 7), &of(2, 9, 8), NodeId(2)).expect_err("another cluster");
        assert!(error.contains("its own secret"), "{error}");
        assert_eq!(of(2, 9, 8).readable_by(&hello(1)).lineage, None, "old nodes refuse the field");
    }

    #[test]
    fn the_hash_of_a_genesis_has_host_names_and_not_their_addresses() {
        let hash = |host: &str, ip: u8| {
            let (id, address) = (NodeId(1), SocketAddr::from(([10, 0, 0, ip], 1)));
            let members = vec![Member { id, address, zone: "d/r".parse().unwrap(), capacity: 1 }];
            let mut names = Names::default();
            names.set(id, quoit_ring::Naming { name: None, host: host.parse().ok() });
            let vnodes = VnodeCount::DEFAULT;
            Genesis { cluster: ClusterId(7), vnodes, replication: 1, members }.hash(&names)
        };
        assert_eq!(hash("a:1", 1), hash("a:1", 2));
        assert_ne!(hash("a:1", 1), hash("b:1", 1));
        assert_ne!(hash("", 1), hash("", 2));
    }

    #[test]
    fn initial_members_need_not_agree_with_a_node_that_has_a_record() {
        let member = |node| PeerHello { epoch: Epoch(9), genesis_hash: 6, ..hello(node) };
        assert_eq!(judge(&member(1), &hello(2), NodeId(2)), Ok(()));
        assert_eq!(judge(&hello(1), &member(2), NodeId(2)), Ok(()));
    }

    #[test]
    fn a_peer_with_a_different_record_of_the_same_version_is_refused() {
        let decided = |node, hash| {
            let mut hello = hello(node);
            hello.epoch = Epoch(3);
            hello.record_hash = hash;
            hello.genesis_hash = node;
            hello
        };
        assert_eq!(judge(&decided(1, 9), &decided(2, 9), NodeId(2)), Ok(()));
        assert!(judge(&decided(1, 9), &decided(2, 8), NodeId(2)).is_err());
    }
}
