//! Messages between replicas for exchanges ([`super::anti_entropy`]), hinted handoff ([`super::handoff`]) and settle
//! rounds ([`super::settle`]). The replica that answers an exchange keeps no state between requests, so each request
//! contains everything that the answer depends on.

use bytes::Bytes;
use quoit_ring::{ConfigurationNumber, Epoch, HybridTime, Placement, VnodeIndex};
use quoit_storage::journal::LeafChanges;
use quoit_storage::store::KeySpan;
use serde::{Deserialize, Serialize};

use crate::messages::parts::{Refusal, WireSet};

/// Common fields of the requests of an exchange. Versions of the record change every second while members join or leave. So the requests
/// name configuration numbers, and only these must be the same at both replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairHead {
    /// The version of the record that the sender follows.
    pub epoch: Epoch,
    /// N. One request compares only tables with the same N.
    pub placement: Placement,
    /// The sender's hybrid time.
    pub time: HybridTime,
    /// How long the sender waits for the answer, in milliseconds.
    pub deadline_ms: u32,
    /// In requests about a single virtual node: its configuration number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<ConfigurationNumber>,
}

/// Asks a replica to compare the roots of digest trees with its own, for virtual nodes that both replicas hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompareRoots {
    /// Common fields.
    pub head: RepairHead,
    /// Position of the first of these virtual nodes in the ascending list of all shared ones. Only the previous release reads it.
    pub first: u32,
    /// The sender's floor and root for each virtual node.
    pub roots: Vec<(HybridTime, u64)>,
    /// These virtual nodes, with their configuration numbers. Roots
    /// differ if the answering replica has another configuration number.
    #[serde(default)]
    pub vnodes: Vec<(VnodeIndex, ConfigurationNumber)>,
    /// Those of these virtual nodes in which the sender wants to give up damaged blocks after the comparison.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub giving_up: Vec<VnodeIndex>,
}

/// The answer to [`CompareRoots`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootsCompared {
    /// The answering replica's hybrid time.
    pub time: HybridTime,
    /// Which roots differ, or why they were not compared.
    pub result: Result<DifferingRoots, Refusal>,
}

/// The virtual nodes of a [`CompareRoots`] that need a closer look. A position counts from the first root of the
/// request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferingRoots {
    /// Positions of the roots that differ, each with the higher of the two replicas' floors. The comparison continues
    /// under that floor.
    pub differ: Vec<(u32, HybridTime)>,
    /// Positions of the virtual nodes that the answering replica distrusts, because it has lost data there.
    pub distrusted: Vec<u32>,
}

/// Asks a replica to compare nodes of a virtual node's digest tree with its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompareNodes {
    /// Common fields.
    pub head: RepairHead,
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// What may be garbage-collected under this floor is left out of the hashes.
    pub floor: HybridTime,
    /// Depth of the nodes in the tree; 0 is the root.
    pub depth: u8,
    /// Index and hash of each node.
    pub nodes: Vec<(u32, u64)>,
}

/// The answer to [`CompareNodes`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodesCompared {
    /// The answering replica's hybrid time.
    pub time: HybridTime,
    /// Indexes of the nodes that differ.
    pub result: Result<Vec<u32>, Refusal>,
}

/// Asks a replica for the latest changes in leaves that differ (see [`quoit_storage::journal`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListChanges {
    /// Common fields.
    pub head: RepairHead,
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// What may be garbage-collected under this floor is left out of the leaves.
    pub floor: HybridTime,
    /// The leaves, ascending. The first one of the virtual node is 0.
    pub leaves: Vec<u32>,
    /// About how many bytes of changes the answer may have.
    pub bytes_max: u32,
}

/// The answer to [`ListChanges`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesListed {
    /// The answering replica's hybrid time.
    pub time: HybridTime,
    /// Each leaf with its changes, and whether earlier changes were left out.
    pub result: Result<(Vec<LeafChanges>, bool), Refusal>,
}

/// Asks a replica to compare the keys of a range with its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reconcile {
    /// Common fields.
    pub head: RepairHead,
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// What may be garbage-collected under this floor is left out of the digests.
    pub floor: HybridTime,
    /// Stored bytes of the first key (included).
    pub from: Bytes,
    /// Stored bytes of the end (excluded); `None` is the end of the virtual node.
    pub to: Option<Bytes>,
    /// A digest for each key of the range under which the sender holds something.
    pub items: Vec<u64>,
    /// About how many bytes of rows the answer may have.
    pub bytes_max: u32,
    /// Whether the sender refills lost data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_refill: Option<bool>,
    /// If there are any, only these ascending parts of the range are compared. Only together with `is_refill`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<KeySpan>,
    /// If set, only the newest runs are compared, and the rows of the answer have only their keys. Only together with `parts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest: Option<u16>,
}

/// A key's stored bytes, and its sibling set with all out-of-line values.
pub type RepairRow = (Bytes, WireSet);

/// How the answering replica differs from the sender of a [`Reconcile`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeDifferences {
    /// Rows that the answering replica holds and the sender does not, or holds differently.
    pub rows: Vec<RepairRow>,
    /// Positions of the sender's digests that match nothing at the answering replica. For keys at or after `until`
    /// they have no meaning.
    pub unmatched: Vec<u32>,
    /// Key at which the comparison has to continue; `None` if the whole range was compared.
    pub until: Option<Bytes>,
    /// Keys that are incomplete on the answering replica, because it may have lost writes of them.
    pub unknown: Vec<Bytes>,
    /// Whether there may be more such keys, which the answering replica cannot name.
    pub hides_keys: bool,
    /// The answering replica's floor for the virtual node.
    pub floor: HybridTime,
    /// Whether the answering replica trusts its data of the virtual node.
    pub is_trusted: bool,
}

/// The answer to [`Reconcile`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reconciled {
    /// The answering replica's hybrid time.
    pub time: HybridTime,
    /// Whether clients are active at the answering replica: the sender should slow down.
    pub is_busy: bool,
    /// What differs, or why the range was not compared.
    pub result: Result<RangeDifferences, Refusal>,
}

/// Asks a replica to merge rows that an exchange has found missing there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Push {
    /// Common fields.
    pub head: RepairHead,
    /// The virtual node.
    pub vnode: VnodeIndex,
    /// The sender's floor, if the sender trusts its virtual node. A receiver with a lower floor then also
    /// accepts the sender's deletions.
    pub authority: Option<HybridTime>,
    /// The rows, all of this virtual node.
    pub rows: Vec<RepairRow>,
}

/// Asks a replica to merge the sibling sets of keys of which it has missed writes (hinted handoff).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandOver {
    /// Common fields.
    pub head: RepairHead,
    /// The rows. They may belong to different virtual nodes.
    pub rows: Vec<RepairRow>,
}

/// The answer to [`Push`] and to [`HandOver`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pushed {
    /// The answering replica's hybrid time.
    pub time: HybridTime,
    /// Whether clients are active at the answering replica: the sender should slow down.
    pub is_busy: bool,
    /// For each row, whether the row or a later state of its key is durable at the answering replica.
    pub result: Result<Vec<bool>, Refusal>,
}

/// The leader of a settle round asks a node for a promise (see `repair::settle`): to create no dot at or before
/// `until` any more, or, with `is_clear`, that it has handed over the writes that it held for other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskPromise {
    /// The version of the record that the leader follows.
    pub epoch: Epoch,
    /// The leader's hybrid time.
    pub time: HybridTime,
    /// The time that the round settles.
    pub until: HybridTime,
    /// The leader asks this after all nodes have promised to create no older dots: has the node handed over
    /// everything that it had stored for other nodes by the time of the leader's first such request for `until`?
    #[serde(default)]
    pub is_clear: bool,
}

/// The answer to [`AskPromise`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promised {
    /// The answering node's hybrid time.
    pub time: HybridTime,
    /// `Ok` if the node promises, and everything that it has applied is durable; or, with `is_clear`, if everything
    /// was handed over.
    pub result: Result<(), Refusal>,
}

/// The leader of a settle round tells a replica that all replicas of these virtual nodes hold the same up to `until`.
/// The replica has promised for this time, and raises its floors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settle {
    /// The version of the record that the leader follows.
    pub epoch: Epoch,
    /// The leader's hybrid time.
    pub time: HybridTime,
    /// The time up to which the virtual nodes are settled.
    pub until: HybridTime,
    /// The settled virtual nodes.
    pub vnodes: Vec<VnodeIndex>,
    /// The configuration number of each of them. Those with another number at the receiver are not
    /// settled there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub configurations: Vec<ConfigurationNumber>,
}

/// Tells a node that it could not read a fragment. The node removes the fragment if it is damaged, and sends no answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckFragment {
    /// The table of fragments.
    pub table: quoit_ring::TableId,
    /// The key of the chunk.
    pub key: quoit_protocol::Key,
}
