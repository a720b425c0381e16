//! What tells a cluster from its clones, so that each has backups of its own.
//!
//! A clone begins with the same record and the same files as its original. Two things set it apart:
//!
//! - **Claims.** Before a cluster writes into a series, it adds a random id to its record, puts this id into the series, and lists the
//!   ids there. An id that the record lacks is that of another history. So of two histories at most one goes on in the series.
//! - **Sites** decide which one. The record has a fingerprint of each member's data directory. If most members find theirs changed, the
//!   cluster is a copy, and claims nothing.
//!
//! A cluster that must not go on begins a new **branch**, which has its own series.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::BackupTime;
use crate::{ClusterRecord, NodeId};

/// Number of claims that are kept for each place. The present place has two more for each member, because all may claim at once.
const CLAIMS_MAX: usize = 8;
/// Number of places whose claims are kept.
const PLACES_MAX: usize = 8;

/// The history of a cluster, as far as its backups need it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Lineage {
    /// Enters the name of the series. It is 0 in a cluster that has never had to leave a series, and otherwise random.
    pub branch: u64,
    /// Oldest first.
    claims: Vec<Claim>,
    /// The fingerprint of each member's data directory.
    sites: BTreeMap<NodeId, u64>,
    /// The new fingerprints of members, until a member confirms them whose directory is the same as before.
    moved: BTreeMap<NodeId, u64>,
    /// Whether the schedule is stopped, and stays in the record only for this lineage.
    pub(super) is_stopped: bool,
}

/// The right to write into a series, unless that has a claim of another history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// A hash of the destination and the series.
    pub place: u64,
    /// Random.
    pub id: u64,
    /// The backup that is to be uploaded, if any.
    pub backup: Option<BackupTime>,
}

/// A change that a node asks for. Each may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LineageChange {
    /// States the fingerprint of a member's data directory.
    Site {
        /// The member.
        node: NodeId,
        /// The fingerprint.
        site: u64,
        /// The new branch, in case that the cluster turns out to be a copy.
        branch: u64,
    },
    /// Adds a claim.
    Claim(Claim),
    /// Begins a new branch, unless the node's record was only outdated.
    Leave {
        /// The branch whose series has the claim.
        from: u64,
        /// The id of a claim that the node does not know.
        foreign: u64,
        /// The new branch.
        to: u64,
    },
}

impl Lineage {
    /// The lineage of a cluster whose nodes have not changed it yet.
    pub const NONE: &'static Self = &Self {
        branch: 0,
        claims: Vec::new(),
        sites: BTreeMap::new(),
        moved: BTreeMap::new(),
        is_stopped: false,
    };

    /// The latest claims of this history, oldest first.
    pub fn claims(&self) -> &[Claim] {
        &self.claims
    }

    /// Whether this history has made the claim with this id.
    pub fn has_claimed(&self, id: u64) -> bool {
        self.claims.iter().any(|claim| claim.id == id)
    }

    /// Whether a member with this fingerprint may claim a series.
    pub fn has_site(&self, node: NodeId, site: u64) -> bool {
        self.sites.get(&node) == Some(&site)
    }

    /// Whether [`LineageChange::Site`] of this member would have an effect.
    pub fn awaits_site(&self, node: NodeId, site: u64) -> bool {
        if self.has_site(node, site) {
            !self.moved.is_empty()
        } else {
            self.moved.get(&node) != Some(&site)
        }
    }

    pub(super) fn apply(&mut self, change: &LineageChange, record: &ClusterRecord) {
        match *change {
            LineageChange::Site { node, site, branch } => {
                let is_living = |it: NodeId| record.member(it).is_some() && !record.is_dead(it);
                self.sites.retain(|other, _| is_living(*other));
                self.moved.retain(|other, _| is_living(*other));
                if is_living(node) {
                    self.note_site(node, site, branch);
                }
            }
            LineageChange::Claim(claim) if !self.has_claimed(claim.id) => {
                self.claims.push(claim);
                self.forget_claims(claim.place, 2 * record.members.len());
            }
            LineageChange::Leave { from, foreign, to }
                if from == self.branch && !self.has_claimed(foreign) =>
            {
                self.branch = to;
            }
            LineageChange::Claim(_) | LineageChange::Leave { .. } => {}
        }
    }

    fn note_site(&mut self, node: NodeId, site: u64, branch: u64) {
        match self.sites.get(&node) {
            // A new member proves nothing: a copy can have new members too.
            None => _ = self.sites.insert(node, site),
            Some(known) if *known == site => {
                self.moved.remove(&node);
                self.sites.append(&mut self.moved);
            }
            Some(_) => {
                self.moved.insert(node, site);
                if 2 * self.moved.len() > self.sites.len() {
                    self.branch = branch;
                    self.sites = std::mem::take(&mut self.moved);
                }
            }
        }
    }

    fn forget_claims(&mut self, present: u64, further: usize) {
        let mut counts = BTreeMap::<u64, usize>::new();
        self.claims.reverse();
        self.claims.retain(|claim| {
            if counts.len() == PLACES_MAX && !counts.contains_key(&claim.place) {
                return false;
            }
            let count = counts.entry(claim.place).or_default();
            *count += 1;
            *count <= CLAIMS_MAX + if claim.place == present { further } else { 0 }
        });
        self.claims.reverse();
    }
}

/// One line for the audit log.
impl fmt::Display for LineageChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Site { node, .. } => write!(f, "note the data directory of {node}"),
            Self::Claim(_) => f.write_str("claim the series of backups"),
            Self::Leave { .. } => f.write_str("leave the series of backups to another cluster"),
        }
    }
}
