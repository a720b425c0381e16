//! The faults of a run: what can go wrong, when, and for how long.

/// Minimum age of a disk copy that replaces a disk, in milliseconds. Nodes tell each other every
/// few seconds what their disks hold, and store what they hear. A younger copy may contain
/// everything that the others remember, so no node could tell that the disk was replaced.
pub(super) const COPY_AGE_MS_MIN: u64 = 13_000;

/// A fault and the time at which it begins.
#[derive(Debug, Clone, PartialEq)]
pub struct PlannedFault {
    /// Milliseconds after the start of the load.
    pub at_ms: u64,
    /// The fault.
    pub fault: Fault,
}

/// A fault. Nodes are numbered from 0 here. Faults with `for_ms` end after that time.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the comments of the variants explain the fields")]
pub enum Fault {
    /// The process ends and starts again later. With `power`, the machine also loses data that was
    /// not synced.
    Crash { node: u32, power: bool, for_ms: u64 },
    /// The power fails in the middle of the next commit, after this number of disk operations.
    Tear { node: u32, operations: u64, for_ms: u64 },
    /// The process is paused; its connections stay open.
    Pause { node: u32, for_ms: u64 },
    /// All machines are paused together. Virtual time passes without any events, so long periods
    /// cost nothing.
    Sleep { for_ms: u64 },
    /// One node cannot communicate with any other node.
    Isolate { node: u32, for_ms: u64 },
    /// The nodes of `side` cannot communicate with the others.
    Split { side: Vec<u32>, for_ms: u64 },
    /// Nodes in different racks cannot communicate.
    SplitZones { for_ms: u64 },
    /// The nodes of a datacenter cannot communicate with those of others.
    SplitDatacenters { datacenter: u32, for_ms: u64 },
    /// Each node can communicate only with its two neighbours.
    Ring { for_ms: u64 },
    /// Two halves of the cluster can communicate only with `node`, and not with each other.
    Bridge { node: u32, for_ms: u64 },
    /// Messages from one node do not reach the other; the opposite direction works.
    OneWay { from: u32, to: u32, for_ms: u64 },
    /// The connections between two nodes break and are opened again.
    Break { one: u32, two: u32 },
    /// Messages between two nodes are held back, and all delivered at the end.
    Clog { one: u32, two: u32, for_ms: u64 },
    /// A receiver gets merges again that it has already applied, like late write-backs of a
    /// coordinator that was paused. Data that was deleted and garbage-collected since must not come
    /// back.
    Echo { from: u32, to: u32 },
    /// Messages between two nodes take `more_us` microseconds longer.
    Slow { one: u32, two: u32, more_us: u64, for_ms: u64 },
    /// Clients lose their connections to a node and cannot open new ones.
    CutClients { node: u32, for_ms: u64 },
    /// The wall clock jumps to `by_ms` milliseconds beside its normal time, and stays there.
    JumpClock { node: u32, by_ms: i64 },
    /// The wall clock jumps back and forth by `by_ms` milliseconds.
    StrobeClock { node: u32, by_ms: i64, for_ms: u64 },
    /// The disk is full.
    FillDisk { node: u32, for_ms: u64 },
    /// Each fsync takes `more_us` microseconds longer.
    SlowDisk { node: u32, more_us: u64, for_ms: u64 },
    /// Some reads of each node are held up between two accesses to the store, while its writer goes on.
    SlowReads { for_ms: u64 },
    /// No write to the disk returns, and none fails. Reads and the process go on.
    HangDisk { node: u32, for_ms: u64 },
    /// The next `count` writes to the disk fail. The node is restarted afterwards.
    FailWrites { node: u32, count: u64, for_ms: u64 },
    /// The next `count` fsyncs fail. The node is restarted afterwards.
    FailSyncs { node: u32, count: u64, for_ms: u64 },
    /// The data directory of one of several shards fails, and the other shards go on. In the end the node is restarted, with the
    /// same disk or, if it `is_replaced`, with an empty one.
    FailDirectory { node: u32, is_replaced: bool, for_ms: u64 },
    /// The next `count` reads of the disk fail.
    FailReads { node: u32, count: u64 },
    /// The next `count` flushes of the sorted tables fail.
    FailFlushes { node: u32, count: u32 },
    /// The memtable is closed and flushed.
    Flush { node: u32 },
    /// The stored sibling set of a key becomes unreadable.
    RotTable { node: u32, table: u32, key: u32 },
    /// The newest out-of-line value of a key becomes unreadable.
    RotValue { node: u32, table: u32, key: u32 },
    /// A read of this key returns the stored bytes of another key.
    Misplace { node: u32, table: u32, key: u32 },
    /// A bit of the commit log flips. `permille` is the position in the log.
    RotLog { node: u32, permille: u64, bit: u8 },
    /// A copy of the disk is made for a later `Restore`.
    Copy { node: u32 },
    /// The disk is replaced by the copy. The node is down meanwhile.
    Restore { node: u32, for_ms: u64 },
    /// The disk is wiped. The node is down meanwhile.
    Wipe { node: u32, for_ms: u64 },
    /// Gossip reports another node as alive or dead, rightly or wrongly.
    /// The death of a node that has never run is not reported.
    Rumour { node: u32, about: u32, alive: bool },
}

impl Fault {
    /// Name of the kind of fault, for reports.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Crash { power: false, .. } => "crash",
            Self::Crash { power: true, .. } => "power cut",
            Self::Tear { .. } => "power cut in a commit",
            Self::Pause { .. } => "pause",
            Self::Sleep { .. } => "sleep",
            Self::Isolate { .. } => "isolation",
            Self::Split { .. } => "split",
            Self::SplitZones { .. } => "split of zones",
            Self::SplitDatacenters { .. } => "cut of a datacenter",
            Self::Ring { .. } => "ring partition",
            Self::Bridge { .. } => "bridge partition",
            Self::OneWay { .. } => "one-way block",
            Self::Break { .. } => "broken connection",
            Self::Clog { .. } => "clogged link",
            Self::Echo { .. } => "late merges",
            Self::Slow { .. } => "slow link",
            Self::CutClients { .. } => "clients cut off",
            Self::JumpClock { .. } => "clock jump",
            Self::StrobeClock { .. } => "clock strobe",
            Self::FillDisk { .. } => "full disk",
            Self::SlowDisk { .. } => "slow disk",
            Self::SlowReads { .. } => "slow reads",
            Self::HangDisk { .. } => "hung disk",
            Self::FailWrites { .. } => "write errors",
            Self::FailSyncs { .. } => "fsync errors",
            Self::FailDirectory { .. } => "failed directory",
            Self::FailReads { .. } => "read errors",
            Self::FailFlushes { .. } => "failed flush",
            Self::Flush { .. } => "flush",
            Self::RotTable { .. } => "rot in a table",
            Self::RotValue { .. } => "rot in an out-of-line value",
            Self::Misplace { .. } => "misplaced read",
            Self::RotLog { .. } => "rot in the log",
            Self::Copy { .. } => "copy of a disk",
            Self::Restore { .. } => "old copy restored",
            Self::Wipe { .. } => "wiped disk",
            Self::Rumour { .. } => "rumour",
        }
    }

    /// Duration in milliseconds; 0 for faults that are over immediately.
    pub fn for_ms(&self) -> u64 {
        match *self {
            Self::Crash { for_ms, .. }
            | Self::Tear { for_ms, .. }
            | Self::Pause { for_ms, .. }
            | Self::Sleep { for_ms }
            | Self::Isolate { for_ms, .. }
            | Self::Split { for_ms, .. }
            | Self::SplitZones { for_ms }
            | Self::SplitDatacenters { for_ms, .. }
            | Self::Ring { for_ms }
            | Self::SlowReads { for_ms }
            | Self::Bridge { for_ms, .. }
            | Self::OneWay { for_ms, .. }
            | Self::Clog { for_ms, .. }
            | Self::Slow { for_ms, .. }
            | Self::CutClients { for_ms, .. }
            | Self::StrobeClock { for_ms, .. }
            | Self::FillDisk { for_ms, .. }
            | Self::SlowDisk { for_ms, .. }
            | Self::HangDisk { for_ms, .. }
            | Self::FailWrites { for_ms, .. }
            | Self::FailSyncs { for_ms, .. }
            | Self::FailDirectory { for_ms, .. }
            | Self::Restore { for_ms, .. }
            | Self::Wipe { for_ms, .. } => for_ms,
            Self::Break { .. }
            | Self::Echo { .. }
            | Self::JumpClock { .. }
            | Self::FailReads { .. }
            | Self::FailFlushes { .. }
            | Self::Flush { .. }
            | Self::RotTable { .. }
            | Self::RotValue { .. }
            | Self::Misplace { .. }
            | Self::RotLog { .. }
            | Self::Copy { .. }
            | Self::Rumour { .. } => 0,
        }
    }

    /// Whether the fault permanently changes or removes stored data.
    pub fn lasts_on_disk(&self) -> bool {
        matches!(
            self,
            Self::FailWrites { .. }
                | Self::FailDirectory { is_replaced: true, .. }
                | Self::RotTable { .. }
                | Self::RotValue { .. }
                | Self::Misplace { .. }
                | Self::RotLog { .. }
                | Self::Copy { .. }
                | Self::Restore { .. }
                | Self::Wipe { .. }
        )
    }

    /// Whether all nodes keep running, communicate with each other, and keep their data during the
    /// fault.
    pub fn leaves_others_alone(&self) -> bool {
        matches!(
            self,
            Self::Slow { .. }
                | Self::Echo { .. }
                | Self::CutClients { .. }
                | Self::SlowDisk { .. }
                | Self::FailReads { .. }
                | Self::FailFlushes { .. }
                | Self::Flush { .. }
                | Self::Rumour { .. }
        )
    }

    /// The greatest node number in the fault: the fault is possible only if the cluster has this
    /// node.
    pub fn greatest_node(&self) -> u32 {
        match self {
            Self::Split { side, .. } => side.iter().copied().max().unwrap_or(0),
            Self::SplitZones { .. }
            | Self::SplitDatacenters { .. }
            | Self::Ring { .. }
            | Self::SlowReads { .. }
            | Self::Sleep { .. } => 0,
            Self::OneWay { from: one, to: two, .. }
            | Self::Echo { from: one, to: two }
            | Self::Break { one, two }
            | Self::Clog { one, two, .. }
            | Self::Slow { one, two, .. }
            | Self::Rumour { node: one, about: two, .. } => *one.max(two),
            Self::Crash { node, .. }
            | Self::Tear { node, .. }
            | Self::Pause { node, .. }
            | Self::Isolate { node, .. }
            | Self::Bridge { node, .. }
            | Self::CutClients { node, .. }
            | Self::JumpClock { node, .. }
            | Self::StrobeClock { node, .. }
            | Self::FillDisk { node, .. }
            | Self::SlowDisk { node, .. }
            | Self::HangDisk { node, .. }
            | Self::FailWrites { node, .. }
            | Self::FailSyncs { node, .. }
            | Self::FailDirectory { node, .. }
            | Self::FailReads { node, .. }
            | Self::FailFlushes { node, .. }
            | Self::Flush { node }
            | Self::RotTable { node, .. }
            | Self::RotValue { node, .. }
            | Self::Misplace { node, .. }
            | Self::RotLog { node, .. }
            | Self::Copy { node }
            | Self::Restore { node, .. }
            | Self::Wipe { node, .. } => *node,
        }
    }
}
