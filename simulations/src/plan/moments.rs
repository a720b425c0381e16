//! Faults that begin at a certain moment of a move, whenever that moment comes. Most mistakes in
//! changes of members need such a coincidence, which random times rarely produce.

use super::Fault;

/// A fault that strikes a node at a moment of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoveFault {
    /// The moment.
    pub moment: Moment,
    /// Number of such moments that pass before the first fault.
    pub after: u32,
    /// Maximum number of faults.
    pub times: u32,
    /// The node that is struck.
    pub role: Role,
    /// The fault.
    pub strike: Strike,
}

/// A moment in the move of a seat. If several virtual nodes of one learner reach the same moment with
/// one version of the cluster record, this counts once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Moment {
    /// The first node follows the record in which a joint configuration begins.
    Entered,
    /// The learner has all data: its store trusts the virtual node.
    Completed,
    /// The first node follows the record that gives the seat to the learner.
    Finished,
    /// The first node follows the record that leaves the seat to the source.
    Abandoned,
    /// A former owner gives up the data of a virtual node. The deletion of the keys follows.
    GivenUp,
    /// The first node follows the record without a member that has left.
    Departed,
}

/// The part of a node in a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The member that gets the seat.
    Learner,
    /// The owner that gives up the seat, or the member that has left.
    Source,
    /// Another owner of the virtual node.
    StayingOwner,
    /// A voter that is neither learner nor source.
    Voter,
    /// All members.
    Everyone,
}

/// A fault without its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants and fields are those of `Fault`")]
pub enum Strike {
    Crash { power: bool, for_ms: u64 },
    Pause { for_ms: u64 },
    Isolate { for_ms: u64 },
    FillDisk { for_ms: u64 },
    SlowDisk { more_us: u64, for_ms: u64 },
    Copy,
    Restore { for_ms: u64 },
    Wipe { for_ms: u64 },
}

impl Strike {
    /// The fault at this node, which is numbered from 0.
    pub fn at(self, node: u32) -> Fault {
        match self {
            Self::Crash { power, for_ms } => Fault::Crash { node, power, for_ms },
            Self::Pause { for_ms } => Fault::Pause { node, for_ms },
            Self::Isolate { for_ms } => Fault::Isolate { node, for_ms },
            Self::FillDisk { for_ms } => Fault::FillDisk { node, for_ms },
            Self::SlowDisk { more_us, for_ms } => Fault::SlowDisk { node, more_us, for_ms },
            Self::Copy => Fault::Copy { node },
            Self::Restore { for_ms } => Fault::Restore { node, for_ms },
            Self::Wipe { for_ms } => Fault::Wipe { node, for_ms },
        }
    }
}
