//! Datacenters that count separately: where the machines are, and what each level promises.
//!
//! The promises are written by hand, as in the table of `node/docs/guarantees.md`. They must not use `quoit_ring::Quorum`,
//! which the runs are to check.

use quoit_ring::Level;

/// The datacenters of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Datacenters {
    /// The datacenter of each machine, as a number from 0 on.
    pub of_machines: Vec<u32>,
    /// Additional delay of each message between two datacenters, in microseconds.
    pub distance_us: u64,
    /// The levels of each table. They take the place of the numbers in [`Table`](super::Table).
    pub levels: Vec<Levels>,
    /// For each table its number of replicas in each datacenter; empty or missing if N holds in all of them.
    pub numbers: Vec<Vec<u8>>,
    /// Whether operations at local levels must go on while a datacenter is cut off, because nothing else disturbs them.
    pub judges_cuts: bool,
    /// Whether the last client does not say in which datacenter it is.
    pub has_client_without_zone: bool,
}

/// The levels of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Levels {
    /// R.
    pub read: Level,
    /// W.
    pub write: Level,
}

impl Datacenters {
    /// Number of datacenters.
    pub fn count(&self) -> u32 {
        self.of_machines.iter().max().map_or(1, |last| last + 1)
    }

    /// The datacenter of a machine.
    pub fn of(&self, machine: usize) -> u32 {
        self.of_machines.get(machine).copied().unwrap_or(0)
    }

    /// The datacenter to which a client belongs.
    pub fn of_client(&self, client: usize) -> u32 {
        client as u32 % self.count()
    }

    /// The datacenter that one of `clients` clients names as its own.
    pub fn named_by_client(&self, client: usize, clients: usize) -> Option<u32> {
        let names_none = self.has_client_without_zone && client + 1 == clients;
        (!names_none).then(|| self.of_client(client))
    }

    /// The name of a datacenter.
    pub fn name(datacenter: u32) -> String {
        format!("dc{}", datacenter + 1)
    }
}

/// The level of an operation, and the datacenter of the node that has coordinated it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The level.
    pub level: Level,
    /// The datacenter.
    pub datacenter: u32,
}

/// The replicas of a key in one datacenter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Held {
    /// The datacenter.
    pub datacenter: u32,
    /// Number of replicas that have a write.
    pub count: usize,
    /// Number of replicas.
    pub of: usize,
}

impl Place {
    /// Whether a read that begins after a write was acknowledged is sure to include it, or a write that has replaced it.
    /// `self` is the place of the write.
    pub fn is_seen_by(self, read: Self) -> bool {
        match (self.level, read.level) {
            (Level::All, _) | (_, Level::All) => true,
            (Level::EachQuorum, Level::LocalQuorum | Level::Quorum | Level::EachQuorum) => true,
            (Level::Quorum, Level::Quorum | Level::EachQuorum) => true,
            (Level::LocalQuorum, Level::EachQuorum) => true,
            (Level::LocalQuorum, Level::LocalQuorum) => self.datacenter == read.datacenter,
            _ => false,
        }
    }

    /// Whether a later write at `later` is sure to replace this one in a `latest` table. Otherwise the greater timestamp
    /// wins, and the clocks decide.
    pub fn is_replaced_by(self, later: Self) -> bool {
        self.is_seen_by(later)
    }

    /// The reads at the same level of which none returns an earlier state than one that ended before it began: those of one
    /// datacenter, or all of them (inner `None`). The outer `None` means that reads at this level may go back.
    pub fn ordered_reads(self) -> Option<Option<u32>> {
        match self.level {
            Level::LocalQuorum => Some(Some(self.datacenter)),
            Level::Quorum | Level::EachQuorum | Level::All => Some(None),
            _ => None,
        }
    }

    /// Whether a write may be acknowledged if these replicas have it.
    pub fn allows(self, held: &[Held]) -> bool {
        let is_majority = |it: &Held| 2 * it.count > it.of;
        let sum = held.iter().fold((0, 0), |sum, it| (sum.0 + it.count, sum.1 + it.of));
        let mut here = held.iter().filter(|it| it.datacenter == self.datacenter);
        match self.level {
            Level::All => sum.0 == sum.1,
            Level::EachQuorum => held.iter().all(is_majority),
            Level::Quorum => 2 * sum.0 > sum.1,
            Level::LocalQuorum => here.all(is_majority),
            Level::LocalOne => here.any(|it| it.count > 0),
            Level::One => sum.0 >= 1,
            Level::Two => sum.0 >= 2,
            Level::Three => sum.0 >= 3,
            Level::Exactly(count) => sum.0 >= count.into(),
        }
    }

    /// Whether a replica in a datacenter must have the write when it counts again after a loss. Writes at the local levels
    /// of others arrive there later.
    pub fn concerns(self, datacenter: u32) -> bool {
        !matches!(self.level, Level::LocalOne | Level::LocalQuorum) || self.datacenter == datacenter
    }
}
