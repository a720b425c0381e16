//! The names of nodes and of their hosts in the cluster record, and how a node with a name gets its id.
//!
//! An orchestrator uses the names of its containers again, but ids are never used again. So a name stands for one id at a
//! time, and the record says for which.
//!
//! Invariant: only a decided version gives an id to an empty node ([`ClusterRecord::with_claim`]). The record that a
//! contact shows may be outdated, and two nodes would compute the same free id from it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::address::LABEL_BYTES_MAX;
use crate::layout::{Change, Rejected, Staged, apply};
use crate::{Address, ClusterRecord, Epoch, Member, NodeId, Zone};

/// Number of ids that each recovery of the cluster skips, because lost versions of the record may have used them.
const IDS_PER_RECOVERY: u64 = 1_000;

/// The name of a node, such as `quoit-0`: one label of a DNS name, in lower case.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeName(String);

/// A text that is not the name of a node.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "a node's name is 1 to {LABEL_BYTES_MAX} letters, digits and inner hyphens, such as quoit-0"
)]
pub struct ParseNodeNameError;

crate::debug_as_sentence!(ParseNodeNameError);

impl NodeName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The beginning, and the length and digits of the number at the end.
    fn sort_key(&self) -> (&str, usize, &str) {
        let stem = self.0.trim_end_matches(|c: char| c.is_ascii_digit());
        let number = &self.0[stem.len()..];
        (stem, number.len(), number)
    }
}

/// `quoit-9` comes before `quoit-10`.
impl Ord for NodeName {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

impl PartialOrd for NodeName {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl FromStr for NodeName {
    type Err = ParseNodeNameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_name = (1..=LABEL_BYTES_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !text.starts_with('-')
            && !text.ends_with('-');
        is_name.then(|| Self(text.to_ascii_lowercase())).ok_or(ParseNodeNameError)
    }
}

impl TryFrom<String> for NodeName {
    type Error = ParseNodeNameError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<NodeName> for String {
    fn from(name: NodeName) -> Self {
        name.0
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// What one node is called.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Naming {
    /// The name that the node's configuration has in place of an id.
    pub name: Option<NodeName>,
    /// The node's address, if it has a host name. [`Member::address`] is what it resolved to last.
    pub host: Option<Address>,
}

/// The names of members and of nodes whose join is staged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Names {
    /// No entry is empty.
    nodes: BTreeMap<NodeId, Naming>,
    /// Former members with a name that have handed over all their data. Only these may empty their stores.
    left: BTreeSet<NodeId>,
}

impl Names {
    /// The names of a record that has none.
    pub const NONE: &Self = &Self { nodes: BTreeMap::new(), left: BTreeSet::new() };

    /// Whether no node has a name or a host name.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// The name of a node.
    pub fn name_of(&self, node: NodeId) -> Option<&NodeName> {
        self.nodes.get(&node)?.name.as_ref()
    }

    /// The address of a node, if it has a host name.
    pub fn host_of(&self, node: NodeId) -> Option<&Address> {
        self.nodes.get(&node)?.host.as_ref()
    }

    /// The address of a member as its operator has written it.
    pub fn address_of(&self, member: &Member) -> Address {
        self.host_of(member.id).cloned().unwrap_or_else(|| member.address.into())
    }

    /// The node with this name. A member that was declared dead may have the name too, but its successor has a greater id.
    pub fn id_of(&self, name: &NodeName) -> Option<NodeId> {
        let mut nodes = self.nodes.iter().rev();
        nodes.find(|(_, naming)| naming.name.as_ref() == Some(name)).map(|(node, _)| *node)
    }

    /// Sets what a node is called.
    pub fn set(&mut self, node: NodeId, naming: Naming) {
        match naming == Naming::default() {
            true => self.nodes.remove(&node),
            false => self.nodes.insert(node, naming),
        };
    }

    /// Forgets a member that departs. A dead one has not handed over its data.
    pub(crate) fn on_departure(&mut self, node: NodeId, is_dead: bool) {
        let had_name = self.nodes.remove(&node).is_some_and(|naming| naming.name.is_some());
        if had_name && !is_dead {
            self.left.insert(node);
        }
    }
}

/// An empty node that has a name, and no id yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applicant {
    /// The node's name.
    pub name: NodeName,
    /// The node's address, if it has a host name.
    pub host: Option<Address>,
    /// The node's present IP address.
    pub address: SocketAddr,
    /// The node's location.
    pub zone: Zone,
    /// The node's share of the ring; at least 1.
    pub capacity: u32,
}

impl Applicant {
    /// The member that this node would be with an id.
    pub fn member(&self, id: NodeId) -> Member {
        Member { id, address: self.address, zone: self.zone.clone(), capacity: self.capacity }
    }

    /// What this node is called.
    pub fn naming(&self) -> Naming {
        Naming { name: Some(self.name.clone()), host: self.host.clone() }
    }
}

/// What a record says about a node that has been a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The node is a member.
    Member,
    /// The node has a name, and has left after it handed over all its data.
    Left,
    /// The node is no member any more, and its disk may hold the only copy of some writes.
    Removed,
}

impl ClusterRecord {
    /// The names of the nodes. A record as clients of data get it has none.
    pub fn names(&self) -> &Names {
        self.extension.as_ref().map_or(Names::NONE, |extension| &extension.names)
    }

    /// The names of the nodes, for a change. The record gets its extension if it has none.
    pub fn names_mut(&mut self) -> &mut Names {
        &mut self.extension.get_or_insert_default().names
    }

    /// What this record says about a node that has been a member.
    pub fn standing(&self, node: NodeId) -> Standing {
        match self.member(node) {
            Some(_) => Standing::Member,
            None if self.names().left.contains(&node) => Standing::Left,
            None => Standing::Removed,
        }
    }

    /// The member with this name, unless it was declared dead.
    pub fn living_member(&self, name: &NodeName) -> Option<NodeId> {
        let node = self.names().id_of(name)?;
        (self.member(node).is_some() && !self.is_dead(node)).then_some(node)
    }

    /// The staged join of a node.
    pub fn staged_join(&self, node: NodeId) -> Option<&Member> {
        self.layout.as_ref()?.staged.iter().find_map(|change| match change {
            Staged::Join(member) if member.id == node => Some(member),
            _ => None,
        })
    }

    /// The next version, in which the name of an empty node stands for an id: that of the member with this name, or else
    /// an unused one, whose join is staged.
    ///
    /// A claim that has no effect gives a new version too. This record may be outdated, and only a decided version proves
    /// that the name has this id.
    ///
    /// # Errors
    /// [`Rejected`], if the join is not possible.
    pub fn with_claim(&self, applicant: &Applicant) -> Result<Self, Rejected> {
        let epoch = Epoch(self.epoch.0.checked_add(1).ok_or(Rejected::NumbersExhausted)?);
        if self.living_member(&applicant.name).is_some() {
            // The member writes its new address itself, once its peers have accepted it.
            return Ok(Self { epoch, ..self.clone() });
        }
        let staged =
            self.names().id_of(&applicant.name).filter(|id| self.staged_join(*id).is_some());
        let id = staged.or_else(|| self.unused_id()).ok_or(Rejected::NumbersExhausted)?;
        let mut next = match apply(self, &Change::Stage(vec![Staged::Join(applicant.member(id))])) {
            Err(Rejected::NothingToDo) => Self { epoch, ..self.clone() },
            staged => staged?,
        };
        // Joins that were cancelled have left their names behind.
        let is_known =
            |node: &NodeId| self.member(*node).is_some() || self.staged_join(*node).is_some();
        next.names_mut().nodes.retain(|node, _| is_known(node));
        next.names_mut().set(id, applicant.naming());
        Ok(next)
    }

    /// An id above all that the cluster has used.
    pub fn unused_id(&self) -> Option<NodeId> {
        let members = self.members.iter().map(|member| member.id);
        let mut greatest = members.chain(self.names().nodes.keys().copied()).max()?.0;
        if let Some(layout) = &self.layout {
            let others =
                layout.former.iter().copied().chain(layout.staged.iter().map(Staged::node));
            let skipped = IDS_PER_RECOVERY * layout.recovered.len() as u64;
            greatest = others.map(|node| node.0).fold(greatest.max(skipped), u64::max);
        }
        greatest.checked_add(1).map(NodeId)
    }
}

#[cfg(test)]
mod tests;
