//! Erasure codes, and the places of their fragments (`internals/erasure-coding.md`).
//!
//! A bucket with the code k+m stores a chunk as k **fragments** of data and m of parity. Fragment i lies in a hidden table whose only
//! replica is the owner of seat i in the chunk's virtual node. So the fragments of a chunk are on distinct members, and ordinary moves
//! carry them.
//!
//! Invariant: while a bucket has a code, all members are in one datacenter, and each row has k + m seats.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{ClusterRecord, Companion, NodeId, Placement, Table, TableId, VnodeIndex, Zone};

/// The placement of the fragments of seat 0. Those of the other seats follow it.
const FIRST_PLACEMENT: u8 = 240;

/// A Reed-Solomon code: 4+2, 6+3 or 8+3.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "(u8, u8)")]
pub struct Code(u8, u8);

/// Why a bucket cannot have a code, or why a cluster with such a bucket cannot be changed in some way.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodeError {
    /// There is no such code.
    #[error("the erasure codes are 4+2, 6+3 and 8+3")]
    Unknown,
    /// The cluster has several datacenters, or would have.
    #[error(
        "buckets with an erasure code need all members in one datacenter: use replicated buckets in several datacenters"
    )]
    Datacenters,
    /// Too few members stay in the cluster.
    #[error("the code {0} needs {width} members, one for each fragment: let further nodes join first", width = .0.width())]
    Members(Code),
    /// The fragments of no virtual node would survive the loss of a rack.
    #[error("with the code {0}, a rack may hold {parity} fragments of a chunk, and the members are in too few racks for that: spread them over more racks", parity = .0.parity())]
    Racks(Code),
    /// A table has a placement that fragments need.
    #[error(
        "erasure codes are not possible beside a table with 240 or more replicas: drop that table first"
    )]
    Placements,
}

impl Code {
    /// All codes, the narrowest first.
    pub const ALL: [Self; 3] = [Self(4, 2), Self(6, 3), Self(8, 3)];
    /// The greatest [`Code::width`].
    pub const WIDTH_MAX: u8 = 11;

    /// k, the number of fragments that are enough to read a chunk.
    pub fn data(self) -> u8 {
        self.0
    }

    /// m, the number of fragments that may be lost.
    pub fn parity(self) -> u8 {
        self.1
    }

    /// k + m.
    pub fn width(self) -> u8 {
        self.0 + self.1
    }

    /// The seats that hold fragments, those of data first.
    pub fn seats(self) -> Range<u8> {
        0..self.width()
    }

    /// The least N with which manifests and small chunks keep a majority after the loss of m members.
    pub fn replication(self) -> u8 {
        2 * self.1 + 1
    }
}

impl TryFrom<(u8, u8)> for Code {
    type Error = CodeError;

    fn try_from((data, parity): (u8, u8)) -> Result<Self, CodeError> {
        Some(Self(data, parity)).filter(|it| Self::ALL.contains(it)).ok_or(CodeError::Unknown)
    }
}

impl FromStr for Code {
    type Err = CodeError;

    fn from_str(text: &str) -> Result<Self, CodeError> {
        Self::ALL.into_iter().find(|it| it.to_string() == text).ok_or(CodeError::Unknown)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.0, self.1)
    }
}

impl Placement {
    /// The placement of the fragments of a seat.
    pub fn of_seat(seat: u8) -> Self {
        Self::new(FIRST_PLACEMENT.saturating_add(seat))
    }
}

impl Table {
    /// The code, if the table is a bucket that has one.
    pub fn code(&self) -> Option<Code> {
        self.bucket.as_ref()?.code
    }

    /// The placement of this table or of one of its hidden tables. This also works in a client's record.
    pub fn placement_of(&self, id: TableId) -> Placement {
        match self.code().and_then(|_| self.companion(id)) {
            Some(Companion::Fragments(seat)) => Placement::of_seat(seat),
            Some(_) | None => self.placement(),
        }
    }
}

impl ClusterRecord {
    /// The buckets that have a code, each with this code.
    pub fn coded_buckets(&self) -> impl Iterator<Item = (&Table, Code)> {
        self.tables.iter().filter_map(|table| Some((table, table.code()?)))
    }

    /// Number of first seats of each row that hold fragments.
    pub fn fragment_seats(&self) -> u8 {
        self.coded_buckets().map(|(_, code)| code.width()).max().unwrap_or(0)
    }

    /// The seat whose fragments have this placement. In a cluster without codes, other tables may have the same id.
    pub fn seat_of_placement(&self, placement: Placement) -> Option<u8> {
        let seat = placement.to_byte().checked_sub(FIRST_PLACEMENT)?;
        self.coded_buckets().any(|(_, code)| seat < code.width()).then_some(seat)
    }

    /// The seats of a row, each with its owner.
    pub fn seats(&self, vnode: VnodeIndex) -> impl Iterator<Item = (u8, NodeId)> {
        let row = self.owners[vnode.0 as usize].iter();
        (0..=u8::MAX).zip(row.map(|owner| self.members[usize::from(*owner)].id))
    }

    /// Whether one rack has more than m of the seats of a code, so that its loss would destroy coded chunks. That does not count if all
    /// members are in one rack, because replicas would not survive it either.
    pub fn is_crowded(&self, vnode: VnodeIndex, code: Code) -> bool {
        let mut counts = BTreeMap::<&Zone, u8>::new();
        for owner in self.owners[vnode.0 as usize].iter().take(code.width().into()) {
            *counts.entry(&self.members[usize::from(*owner)].zone).or_default() += 1;
        }
        counts.values().any(|count| *count > code.parity())
            && self.members.iter().any(|member| member.zone != self.members[0].zone)
    }

    /// The virtual nodes that are [crowded](Self::is_crowded) for the code of some bucket.
    pub fn crowded_vnodes(&self) -> Vec<VnodeIndex> {
        let is_used = |code: &Code| self.coded_buckets().any(|(_, used)| used == *code);
        let codes = Vec::from_iter(Code::ALL.into_iter().filter(is_used));
        self.vnodes
            .all()
            .filter(|it| codes.iter().any(|code| self.is_crowded(*it, *code)))
            .collect()
    }

    /// Checks the invariant of this module.
    pub fn check_codes(&self) -> Result<(), CodeError> {
        let codes = self.coded_buckets().map(|(_, code)| code);
        let Some(widest) = codes.max_by_key(|code| code.width()) else { return Ok(()) };
        let is_in_the_way =
            |it: &Table| it.seat.is_none() && it.placement() >= Placement::of_seat(0);
        if self.datacenters().len() > 1 {
            Err(CodeError::Datacenters)
        } else if self.owners.iter().any(|row| row.len() < widest.width().into()) {
            Err(CodeError::Members(widest))
        } else if self.tables.iter().any(is_in_the_way) {
            Err(CodeError::Placements)
        } else {
            Ok(())
        }
    }
}
