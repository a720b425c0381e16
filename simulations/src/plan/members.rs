//! Changes of the cluster's members during a run: which machines join later, and what an operator
//! asks for.

use super::{MoveFault, Schedule};

/// The changes of members of a run. By default, all machines are members from the start to the end.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Membership {
    /// Number of machines that begin outside of the cluster: the last ones of the schedule. Each of
    /// them joins when a plan has made it a member.
    pub outside: u32,
    /// What the operator does, ascending by time.
    pub commands: Vec<PlannedCommand>,
    /// Faults that begin at certain moments of moves.
    pub faults: Vec<MoveFault>,
    /// How long a former owner keeps its data, in milliseconds.
    pub leftover_ms: u64,
}

impl Membership {
    /// Whether members, or the N of a table, may change in this run.
    pub fn is_planned(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Whether the N of a table may change in this run.
    pub fn rescales(&self, wanted: PlannedTable) -> bool {
        let is_it = |command| matches!(command, Command::Rescale { table, .. } if table == wanted);
        self.commands.iter().any(|planned| is_it(planned.command))
    }

    /// Whether the operator does anything but change the N of tables.
    pub fn changes_members(&self) -> bool {
        let is_other = |command| !matches!(command, Command::Rescale { .. } | Command::Cancel);
        self.commands.iter().any(|planned| is_other(planned.command))
    }
}

/// A command of the operator, and the time at which it begins. If an earlier one is still under way,
/// it begins after that.
#[derive(Debug, Clone, PartialEq)]
pub struct PlannedCommand {
    /// Milliseconds after the start of the load.
    pub at_ms: u64,
    /// The command.
    pub command: Command,
}

/// What an operator can ask for, and the losses that make it necessary. Nodes are numbered from 0
/// here. Changes of a single node are only staged, and take effect with the next `Apply`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the comments of the variants explain the fields")]
pub enum Command {
    /// `quoit serve` on a new host, which stages its own join.
    Join { node: u32, capacity: u32 },
    /// `quoit leave`.
    Leave { node: u32 },
    /// `quoit alter`, with another capacity.
    Set { node: u32, capacity: u32 },
    /// `quoit alter`, with another rack.
    SetRack { node: u32, rack: u32 },
    /// `quoit remove` of a member that is away, but has its data and comes back later.
    Remove { node: u32 },
    /// The machine is destroyed, and `quoit remove` follows.
    Lose { node: u32 },
    /// `quoit leave` of all members in a datacenter.
    CloseDatacenter { datacenter: u32 },
    /// All machines in a datacenter are destroyed, and `quoit remove` follows.
    BurnDatacenter { datacenter: u32 },
    /// `quoit plan` and `quoit apply`.
    Apply,
    /// `quoit cancel`.
    Cancel,
    /// A majority of the voters is cut off from all others, and lost `after_ms` later. One of them
    /// comes back in the end.
    LoseVoters { after_ms: u64 },
    /// `quoit recover`, which declares all members lost that do not answer.
    Recover,
    /// `quoit tables alter --n` and `quoit apply`. With `is_uneven`, every other datacenter gets half as many replicas.
    Rescale { table: PlannedTable, replicas: u8, is_uneven: bool },
}

/// One of the tables of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlannedTable {
    /// The table at this position of the schedule.
    Table(u32),
    /// The table with a schema.
    Items,
    /// The bucket.
    Bucket,
    /// The table of volumes.
    Volumes,
}

impl Command {
    /// Name of the kind of command, for reports.
    pub fn kind(self) -> &'static str {
        match self {
            Self::Join { .. } => "join",
            Self::Leave { .. } => "leave",
            Self::Set { .. } => "set",
            Self::SetRack { .. } => "change of a rack",
            Self::Remove { .. } => "remove",
            Self::Lose { .. } => "loss of a machine",
            Self::CloseDatacenter { .. } => "end of a datacenter",
            Self::BurnDatacenter { .. } => "loss of a datacenter",
            Self::Apply => "apply",
            Self::Cancel => "cancel",
            Self::LoseVoters { .. } => "loss of most voters",
            Self::Recover => "recover",
            Self::Rescale { .. } => "change of N",
        }
    }

    /// The node that the command is about.
    pub fn node(self) -> Option<u32> {
        match self {
            Self::Join { node, .. }
            | Self::Leave { node }
            | Self::Set { node, .. }
            | Self::SetRack { node, .. }
            | Self::Remove { node }
            | Self::Lose { node } => Some(node),
            Self::CloseDatacenter { .. }
            | Self::BurnDatacenter { .. }
            | Self::Apply
            | Self::Cancel
            | Self::LoseVoters { .. }
            | Self::Rescale { .. }
            | Self::Recover => None,
        }
    }
}

impl Schedule {
    /// Number of machines that are members from the start: the first ones of the schedule.
    pub fn initial_members(&self) -> usize {
        self.machines.len() - self.membership.outside as usize
    }
}

impl PlannedTable {
    pub(crate) fn name(self) -> String {
        match self {
            Self::Table(position) => format!("t{position}"),
            Self::Items => "items".to_owned(),
            Self::Bucket => "bucket".to_owned(),
            Self::Volumes => "disk".to_owned(),
        }
    }
}
