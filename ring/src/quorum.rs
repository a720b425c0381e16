//! The answers that a request needs from the replicas of a key, by its consistency level (Gifford, "Weighted Voting for
//! Replicated Data", 1979).
//!
//! If datacenters count separately ([`ClusterRecord::is_separate`]), some levels need answers from certain datacenters.
//! A [`Quorum`] is therefore a total and any number of parts. Otherwise the total says everything.

use std::collections::BTreeMap;

use crate::{ClusterRecord, Level, LevelError, NodeId, Placement};

/// The answers that a request needs from the replicas of a key: a total, and a least number of some of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    /// Least number of answers in all.
    pub count: usize,
    /// One requirement for each datacenter that matters. Empty unless datacenters count separately, and for levels that
    /// count all replicas.
    pub parts: Vec<QuorumPart>,
}

/// At least `count` of `nodes`, which are the replicas in one datacenter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumPart {
    /// Least number of answers.
    pub count: usize,
    /// The replicas in the datacenter.
    pub nodes: Vec<NodeId>,
}

/// Why a level is not possible for a key.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuorumError {
    /// The level is not possible in the table. The caller must choose another one.
    #[error(transparent)]
    Level(#[from] LevelError),
    /// A local level asks a datacenter that has no replica of the key yet, because the datacenter is being added. The
    /// caller can wait until the plan has ended, choose another level, or ask another datacenter.
    #[error("the key has no replica in this datacenter yet")]
    NoReplicas,
}

impl From<u8> for Quorum {
    fn from(count: u8) -> Self {
        Self::of_count(count.into())
    }
}

impl Quorum {
    /// This number of answers, from any replicas.
    pub fn of_count(count: usize) -> Self {
        Self { count, parts: Vec::new() }
    }

    /// More than half of this number of replicas.
    pub fn majority_of(replicas: usize) -> Self {
        Self::of_count(majority(replicas))
    }

    /// The sum of these parts.
    fn of_parts(parts: Vec<QuorumPart>) -> Self {
        Self { count: parts.iter().map(|part| part.count).sum(), parts }
    }

    /// Whether answers of these nodes, which are distinct, are enough.
    pub fn is_met(&self, nodes: impl Iterator<Item = NodeId> + Clone) -> bool {
        let is_part_met = |part: &QuorumPart| {
            nodes.clone().filter(|node| part.nodes.contains(node)).count() >= part.count
        };
        self.parts.iter().all(is_part_met) && nodes.count() >= self.count
    }

    /// The nodes that must hold what a read with this quorum returns, so that a later read with the same quorum meets one
    /// of them. `replicas` is the number of replicas in all datacenters. `count` is 0 if two such reads may ask different
    /// replicas: then the later one may return an earlier state.
    pub fn for_holders(&self, replicas: usize) -> Self {
        if self.parts.is_empty() {
            let least = majority(replicas);
            return Self::of_count(if self.count >= least { least } else { 0 });
        }
        let is_majority = |part: &&QuorumPart| part.count >= majority(part.nodes.len());
        let held = self.parts.iter().filter(is_majority).map(|part| QuorumPart {
            count: majority(part.nodes.len()),
            nodes: part.nodes.clone(),
        });
        Self::of_parts(held.collect())
    }

    /// Whether merged replicas exclude that the others have acknowledged a write alone. `lost` has no data of its own.
    ///
    /// The others, `lost` among them, must not be able to form this quorum. It is also enough if all replicas are merged
    /// that the quorum counts, but `lost`: then nobody has more.
    pub fn is_excluded(
        &self,
        replicas: &[NodeId],
        lost: Option<NodeId>,
        is_merged: impl Fn(NodeId) -> bool,
    ) -> bool {
        let is_left = |node: NodeId| lost == Some(node) || !is_merged(node);
        if !self.is_met(replicas.iter().copied().filter(|node| is_left(*node))) {
            return true;
        }
        let has_more = |node: &NodeId| lost != Some(*node) && is_left(*node);
        match self.parts.is_empty() {
            true => !replicas.iter().any(has_more),
            false => !self.parts.iter().flat_map(|part| &part.nodes).any(has_more),
        }
    }
}

fn majority(replicas: usize) -> usize {
    replicas / 2 + 1
}

impl ClusterRecord {
    /// What a level requires of `replicas`, which are the [primaries](ClusterRecord::primaries) of a key in tables with
    /// this placement, or one of the lists of a joint configuration. `near` is the datacenter of the coordinator.
    ///
    /// # Errors
    /// [`QuorumError`] says why the level is not possible.
    pub fn quorum(
        &self,
        level: Level,
        placement: impl Into<Placement>,
        replicas: &[NodeId],
        near: &str,
    ) -> Result<Quorum, QuorumError> {
        let placement = placement.into();
        if self.seat_of_placement(placement).is_some() {
            return Ok(level.required(1)?.into());
        }
        if !self.is_separate() {
            // A table that is being rescaled has different numbers of replicas in different lists.
            let count = placement.replicas().unwrap_or_else(|| match self.temporary_placement() {
                Some(temporary) if temporary == placement => {
                    u8::try_from(replicas.len()).unwrap_or(u8::MAX)
                }
                Some(_) | None => self.replicas_max(placement),
            });
            return Ok(level.required(count)?.into());
        }
        let near_part = |count_of: fn(usize) -> usize| {
            let is_near = |node: &NodeId| self.datacenter(*node) == Some(near);
            let nodes: Vec<NodeId> = replicas.iter().copied().filter(is_near).collect();
            match nodes.len() {
                0 => Err(QuorumError::NoReplicas),
                count => Ok(Quorum::of_parts(vec![QuorumPart { count: count_of(count), nodes }])),
            }
        };
        match level {
            Level::One | Level::Two | Level::Three | Level::Exactly(_) => {
                let asked = level.required(self.replicas_max(placement))?;
                if usize::from(asked) > replicas.len() {
                    let replication = u8::try_from(replicas.len()).unwrap_or(u8::MAX);
                    return Err(LevelError::MoreThanReplicas { asked, replication }.into());
                }
                Ok(asked.into())
            }
            Level::Quorum => Ok(Quorum::majority_of(replicas.len())),
            Level::All => Ok(Quorum::of_count(replicas.len())),
            Level::LocalOne => near_part(|_| 1),
            Level::LocalQuorum => near_part(majority),
            Level::EachQuorum => {
                let mut nodes_in: BTreeMap<Option<&str>, Vec<NodeId>> = BTreeMap::new();
                for node in replicas {
                    nodes_in.entry(self.datacenter(*node)).or_default().push(*node);
                }
                let nodes = nodes_in.into_values();
                let parts = nodes.map(|nodes| QuorumPart { count: majority(nodes.len()), nodes });
                Ok(Quorum::of_parts(parts.collect()))
            }
        }
    }
}

#[cfg(test)]
mod tests;
