//! The nemeses that a test can choose, and the faults that each of them draws.

use fastrand::Rng;

use crate::cluster::{DiskKind, MEMBERS_MIN};
use crate::datacenters::Datacenters;
use crate::workload::Workload;

/// One kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    PartitionOne,
    PartitionHalves,
    PartitionRing,
    PartitionBridge,
    PartitionOneWay,
    CutDatacenter,
    Loss,
    Delay,
    Reorder,
    Duplicate,
    DamagePackets,
    KillOne,
    KillSome,
    KillAll,
    Pause,
    Rolling,
    MoveOne,
    MoveAll,
    ChangeReplication,
    Rename,
    Split,
    Clock,
    ClockJump,
    ClockStrobe,
    DiskFull,
    Wipe,
    Restore,
    Corrupt,
    SlowSync,
    FailSync,
    FailDisk,
    CutOne,
    CutSome,
    CutAll,
    Blink,
    LastCopyWiped,
    LastCopyDamaged,
    FrozenHints,
    ChangeMembers,
    GrowAndShrink,
    BurnDatacenter,
    JoinDatacenter,
    LoseDatacenter,
    HangDisk,
    SlowJoin,
    FailDirectory,
    FailDirectoryAndCut,
    Upgrade,
    Leap,
}

/// The kind of faults that a test draws.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Nemesis {
    /// Nothing.
    None,
    /// Partitions of every kind: one alone, halves, majority ring, bridge, one way.
    Partition,
    /// One node is cut off from the others, both ways.
    PartitionOne,
    /// Some nodes receive the packets of the others, whose packets are dropped in the other direction.
    PartitionOneWay,
    /// The nodes of one datacenter are cut off from all others (with --datacenters).
    DatacenterCut,
    /// All nodes of one datacenter are lost for good and removed, and new ones join there (with --datacenters 3).
    DatacenterBurn,
    /// The last datacenter joins, leaves and joins again, and no request may fail (with --datacenters).
    DatacenterJoin,
    /// The last datacenter is lost for good and removed. Requests must go on if their level allows that (with
    /// --datacenters).
    DatacenterLoss,
    /// Nodes lose a part of the packets that are sent to them.
    Loss,
    /// Packets on some links, or in one direction only, take 5 to 600 ms and keep their order.
    Delay,
    /// Up to 60 % of the packets between some nodes are delayed, so that later ones overtake them.
    Reorder,
    /// Up to 80 % of the packets between some nodes are duplicated.
    Duplicate,
    /// Bits are flipped in up to 30 % of the packets between some nodes.
    CorruptPackets,
    /// SIGKILL of one, some or all nodes, and restart.
    Kill,
    /// SIGKILL of all nodes at once.
    KillAll,
    /// SIGSTOP of one node for seconds, and SIGCONT.
    Pause,
    /// Each node in turn is killed and started again.
    Rolling,
    /// One node or all restart with new addresses, or with each other's. Their host names stay. Prints how long it takes
    /// until quorum requests succeed.
    Addresses,
    /// The table's N changes from 3 to 5 and back, while a node is killed, stands still or is cut off.
    Replication,
    /// The table gets another name and its own again, while a node is killed, stands still or is cut off.
    Names,
    /// The number of shards doubles up to 8, while nodes are killed or lose their power.
    Split,
    /// Restarts with wall clocks that are off by up to two hours.
    Clock,
    /// Wall clocks of some nodes jump while they run, by up to two hours, and back.
    ClockJump,
    /// Wall clocks of some nodes are set forward and back ten times a second, for seconds.
    ClockStrobe,
    /// The disk of one node is full for seconds.
    DiskFull,
    /// One node loses its data directory. The next fault waits until the node has all its data again.
    Wipe,
    /// The data directory of one node is replaced by an older copy.
    Restore,
    /// Bits are flipped and pages zeroed in files of one node.
    Corrupt,
    /// Syncs (fsync) of some or all nodes take up to seconds.
    SlowFsync,
    /// Syncs (fsync) of some or all nodes fail, one each or all. Then the power of these nodes is cut.
    FailFsync,
    /// A part of the reads and writes on one node's disk fails.
    DiskErrors,
    /// Syncs (fsync) of one node do not return for 20 s or more. Requests must go on, and the node must report it.
    DiskHang,
    /// Each sync (fsync) of one node takes 0.4 s while another node joins, and no request may fail.
    SlowJoin,
    /// One of the four data directories of a node fails. Requests must go on, and the node must report it. Then the disk works
    /// again, or is replaced.
    Directory,
    /// Like `directory`, while some or all nodes lose their power, and start again.
    DirectoryCut,
    /// The power of one, some or all nodes is cut, which loses what they had not synced.
    PowerCut,
    /// The power of one node is cut while its syncs are slow, and is back at once.
    PowerBlink,
    /// One node misses writes. When it is back, a second node with these writes is stopped and a third
    /// has lost its disk.
    LastCopy,
    /// Like `last-copy`, but the third node's tables are damaged in every block instead.
    LastCopyRot,
    /// A node with hints is stopped when the nodes that the hints are for become reachable. Anti-entropy
    /// is off, so only the hints can make the replicas equal.
    Hints,
    /// The clocks of all nodes jump ahead, tombstones are garbage-collected, and an old copy of a disk
    /// is restored.
    Age,
    /// Three nodes are members at first. Nodes join, leave, die for good and are replaced, and plans are
    /// cancelled, while nodes are killed, stand still, are cut off or lose their disks.
    Members,
    /// The cluster grows from three members to all nodes and shrinks to three again, while every ten
    /// seconds a node is killed and starts again.
    GrowShrink,
    /// The nodes of an earlier version (`--old`) are replaced by this one, one after another, and no
    /// request may fail. Members cannot change before all nodes are upgraded.
    Upgrade,
    /// Partitions, losses, delays, kills, power cuts, pauses, clocks, lost disks and new addresses, often two at a
    /// time.
    Mix,
}

const PARTITIONS: [Fault; 5] = [
    Fault::PartitionOne,
    Fault::PartitionHalves,
    Fault::PartitionRing,
    Fault::PartitionBridge,
    Fault::PartitionOneWay,
];
const PACKETS: [Fault; 4] = [Fault::Delay, Fault::Reorder, Fault::Duplicate, Fault::DamagePackets];
const PROCESSES: [Fault; 10] = [
    Fault::KillOne,
    Fault::KillSome,
    Fault::KillAll,
    Fault::CutSome,
    Fault::CutAll,
    Fault::Pause,
    Fault::Rolling,
    Fault::Clock,
    Fault::ClockJump,
    Fault::ClockStrobe,
];

impl Nemesis {
    /// Whether the cluster keeps its size, and needs only one datacenter.
    pub(crate) fn allows_codes(self) -> bool {
        !self.changes_members() && !self.changes_last_datacenter() && self != Self::DatacenterCut
    }

    pub(crate) fn name(self) -> String {
        let value = <Self as clap::ValueEnum>::to_possible_value(&self);
        value.map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Whether this nemesis delays, reorders, duplicates or damages packets, which needs a relay between
    /// the nodes.
    pub(crate) fn disturbs_packets(self) -> bool {
        matches!(
            self,
            Self::Delay | Self::Reorder | Self::Duplicate | Self::CorruptPackets | Self::Mix
        )
    }

    /// The kind of disk that the nodes need for these faults.
    pub(crate) fn disks(self) -> DiskKind {
        match self {
            Self::DiskFull => DiskKind::Small,
            Self::Directory | Self::DirectoryCut => DiskKind::Several,
            Self::SlowFsync
            | Self::FailFsync
            | Self::DiskErrors
            | Self::DiskHang
            | Self::SlowJoin
            | Self::PowerCut
            | Self::PowerBlink
            | Self::Split
            | Self::Mix => DiskKind::Volatile,
            _ => DiskKind::Plain,
        }
    }

    /// Number of nodes that are members from the start, of this number of nodes. The others join later.
    pub(crate) fn initial_members(self, nodes: u16, datacenters: Datacenters) -> u16 {
        match self {
            Self::DatacenterJoin => datacenters.nodes_before_last(nodes),
            Self::Members | Self::GrowShrink => nodes.min(MEMBERS_MIN),
            Self::SlowJoin => nodes - 1,
            _ => nodes,
        }
    }

    /// Whether nodes restart with other addresses. That needs namespaces; on loopback, a node is killed instead.
    pub(crate) fn changes_addresses(self) -> bool {
        matches!(self, Self::Addresses | Self::Mix)
    }

    pub(crate) fn moves_clocks(self) -> bool {
        matches!(self, Self::Clock | Self::ClockJump | Self::ClockStrobe | Self::Age | Self::Mix)
    }

    /// Whether nodes join and leave.
    pub(crate) fn changes_members(self) -> bool {
        matches!(self, Self::Members | Self::GrowShrink | Self::DatacenterBurn | Self::SlowJoin)
            || self.changes_last_datacenter()
    }

    /// Whether the last datacenter comes and goes. No client works there then.
    pub(crate) fn changes_last_datacenter(self) -> bool {
        matches!(self, Self::DatacenterJoin | Self::DatacenterLoss)
    }

    /// Whether this nemesis tells a story: it says in the history when requests must succeed.
    pub(crate) fn is_story(self) -> bool {
        self.changes_last_datacenter()
            || matches!(self, Self::DiskHang | Self::SlowJoin | Self::Directory)
    }

    /// Number of nodes unless the command line has one.
    pub(crate) fn default_nodes(self) -> u16 {
        match self {
            Self::GrowShrink => 9,
            Self::SlowJoin => MEMBERS_MIN + 1,
            Self::Upgrade | Self::DiskHang | Self::Directory | Self::DirectoryCut => 3,
            _ => 5,
        }
    }

    /// Whether all requests must succeed, but for the times that a story excuses.
    pub(crate) fn fails_no_request(self) -> bool {
        self == Self::Upgrade || self.is_story()
    }

    /// Whether the workload spoils requests that must succeed. An upgrade checks only the effects of calls of an endpoint.
    pub(crate) fn excludes(self, workload: Workload) -> bool {
        let is_excepted = self == Self::Upgrade && workload.uses_endpoint();
        self.fails_no_request() && workload.spoils_requests() && !is_excepted
    }

    /// Interval of anti-entropy between the replicas, in seconds; 0 turns it off.
    pub(crate) fn repair_interval_seconds(self) -> u8 {
        match self {
            Self::Hints => 0,
            // A long interval, so that anti-entropy does not restore what the power cut lost before the
            // test can notice.
            Self::PowerBlink => 60,
            Self::Age => 1,
            _ => 5,
        }
    }

    /// Draws the faults that are active at the same time.
    pub(super) fn draw(self, random: &mut Rng) -> Vec<Fault> {
        let draw = random.u8(..9);
        let mut one = |faults: &[Fault]| vec![faults[random.usize(..faults.len())]];
        match self {
            Self::None => Vec::new(),
            Self::Partition => one(&PARTITIONS),
            Self::PartitionOne => one(&[Fault::PartitionOne]),
            Self::PartitionOneWay => one(&[Fault::PartitionOneWay]),
            Self::DatacenterCut => one(&[Fault::CutDatacenter]),
            Self::DatacenterBurn => one(&[Fault::BurnDatacenter]),
            Self::DatacenterJoin => one(&[Fault::JoinDatacenter]),
            Self::DatacenterLoss => one(&[Fault::LoseDatacenter]),
            Self::DiskHang => one(&[Fault::HangDisk]),
            Self::SlowJoin => one(&[Fault::SlowJoin]),
            Self::Directory => one(&[Fault::FailDirectory]),
            Self::DirectoryCut => one(&[Fault::FailDirectoryAndCut]),
            Self::Loss => one(&[Fault::Loss]),
            Self::Delay => one(&[Fault::Delay]),
            Self::Reorder => one(&[Fault::Reorder]),
            Self::Duplicate => one(&[Fault::Duplicate]),
            Self::CorruptPackets => one(&[Fault::DamagePackets]),
            Self::Kill => one(&[Fault::KillOne, Fault::KillSome, Fault::KillAll]),
            Self::KillAll => one(&[Fault::KillAll]),
            Self::Pause => one(&[Fault::Pause]),
            Self::Rolling => one(&[Fault::Rolling]),
            Self::Addresses => one(&[Fault::MoveOne, Fault::MoveAll]),
            Self::Replication => one(&[Fault::ChangeReplication]),
            Self::Names => one(&[Fault::Rename]),
            Self::Split => one(&[Fault::Split]),
            Self::Clock => one(&[Fault::Clock]),
            Self::ClockJump => one(&[Fault::ClockJump]),
            Self::ClockStrobe => one(&[Fault::ClockStrobe]),
            Self::DiskFull => one(&[Fault::DiskFull]),
            Self::Wipe => one(&[Fault::Wipe]),
            Self::Restore => one(&[Fault::Restore]),
            Self::Corrupt => one(&[Fault::Corrupt]),
            Self::SlowFsync => one(&[Fault::SlowSync]),
            Self::FailFsync => one(&[Fault::FailSync]),
            Self::DiskErrors => one(&[Fault::FailDisk]),
            Self::PowerCut => one(&[Fault::CutOne, Fault::CutSome, Fault::CutAll]),
            Self::PowerBlink => one(&[Fault::Blink]),
            Self::LastCopy => one(&[Fault::LastCopyWiped]),
            Self::LastCopyRot => one(&[Fault::LastCopyDamaged]),
            Self::Hints => one(&[Fault::FrozenHints]),
            Self::Age => one(&[Fault::Leap]),
            Self::Members => one(&[Fault::ChangeMembers]),
            Self::GrowShrink => one(&[Fault::GrowAndShrink]),
            Self::Upgrade => one(&[Fault::Upgrade]),
            Self::Mix if draw == 0 => vec![Fault::Wipe],
            Self::Mix if draw == 8 => one(&[Fault::MoveOne, Fault::MoveAll]),
            Self::Mix => {
                let network = one(&[&PARTITIONS[..], &[Fault::Loss], &PACKETS[..]].concat());
                let process = one(&PROCESSES);
                match draw {
                    1 | 2 => network,
                    3 | 4 => process,
                    _ => [network, process].concat(),
                }
            }
        }
    }
}

impl Fault {
    /// Whether the next fault must wait until every node has recovered. A second loss before that could
    /// destroy the last copy of an acknowledged write, which no replicated store can survive.
    pub(super) fn must_be_recovered(self) -> bool {
        matches!(
            self,
            Self::Wipe
                | Self::MoveOne
                | Self::MoveAll
                | Self::ChangeReplication
                | Self::Split
                | Self::Restore
                | Self::Corrupt
                | Self::Clock
                | Self::ClockJump
                | Self::ClockStrobe
                | Self::DiskFull
                | Self::FailSync
                | Self::FailDisk
                | Self::LastCopyWiped
                | Self::LastCopyDamaged
                | Self::ChangeMembers
                | Self::GrowAndShrink
                | Self::BurnDatacenter
                | Self::JoinDatacenter
                | Self::LoseDatacenter
                | Self::HangDisk
                | Self::SlowJoin
                | Self::FailDirectory
                | Self::FailDirectoryAndCut
                | Self::Upgrade
                | Self::Leap
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::ValueEnum;

    #[test]
    fn the_same_seed_draws_the_same_faults() {
        let draw = |seed| {
            let mut random = Rng::with_seed(seed);
            (0..40).map(|_| Nemesis::Mix.draw(&mut random)).collect::<Vec<_>>()
        };
        assert_eq!(draw(3), draw(3));
        assert_ne!(draw(3), draw(4));
    }

    #[test]
    fn only_nemeses_that_disturb_packets_need_a_relay() {
        let mut random = Rng::with_seed(1);
        for nemesis in Nemesis::value_variants() {
            let disturbs = (0..50)
                .flat_map(|_| nemesis.draw(&mut random))
                .any(|fault| PACKETS.contains(&fault));
            assert_eq!(disturbs, nemesis.disturbs_packets(), "{nemesis:?}");
        }
    }
}
