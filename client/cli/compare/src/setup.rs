//! The stores that are compared, and what each of them promises.

use std::fmt;

use crate::load::Mix;

/// A store in one of its configurations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, clap::ValueEnum)]
pub(crate) enum Setup {
    /// Three nodes, a table with the policy `latest`, W=2 and R=2.
    Quoit,
    /// Three nodes, a table with the policy `register`.
    QuoitRegister,
    /// Three nodes.
    Etcd,
    /// Three nodes with commitlog_sync batch, QUORUM.
    Cassandra,
    /// Three nodes with commitlog_sync periodic, which is the default, QUORUM.
    CassandraPeriodic,
    /// Three nodes with metadata_fsync, quorums of 2.
    Garage,
    /// Three nodes without metadata_fsync, which is the default, quorums of 2.
    GarageNoFsync,
    /// One primary with two replicas, and WAIT 1 after each write.
    RedisWait,
    /// Three nodes, W=1 and R=1.
    QuoitOne,
    /// One node.
    QuoitAlone,
    /// One node that syncs before it answers.
    RedisAlways,
    /// One node that syncs every second.
    RedisEverysec,
}

/// Where a write is when the store acknowledges it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Acknowledgement {
    medium: Medium,
    /// Number of nodes that have the write.
    copies: u8,
    /// Number of nodes that will have it.
    nodes: u8,
}

/// What a node has done with a write before it counts as a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Medium {
    /// Written to the log, and synced.
    SyncedLog,
    /// Written to the database and synced, except for the page that makes the transaction valid. The next transaction
    /// of the node syncs this page.
    SyncedPages,
    /// Written to the database, which the operating system writes to the disk later.
    UnsyncedPages,
    /// Written to the log, which the node syncs every second. Redis does not write to the log while it is being synced,
    /// for up to 2 s, but acknowledges nonetheless.
    UnsyncedLog,
    /// Added to a buffer of the log, which the node syncs every 10 s.
    BufferedLog,
}

impl fmt::Display for Acknowledgement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { medium, copies, nodes } = self;
        match medium {
            Medium::SyncedLog => write!(f, "written to {copies} of {nodes} logs, synced"),
            Medium::BufferedLog => {
                write!(f, "in the buffers of {copies} of {nodes} logs, synced within 10 s")
            }
            Medium::SyncedPages => write!(
                f,
                "written to {copies} of {nodes} databases, synced except for the page that makes it valid"
            ),
            Medium::UnsyncedPages => {
                write!(f, "written to {copies} of {nodes} databases, not synced")
            }
            Medium::UnsyncedLog => write!(
                f,
                "written to {copies} of {nodes} logs, not synced; only in memory while an earlier sync runs"
            ),
        }
    }
}

impl Setup {
    /// All setups, in the default order of measurements and reports. Those with the same [`Acknowledgement`] are
    /// neighbours.
    pub(crate) const ALL: [Self; 12] = [
        Self::Quoit,
        Self::QuoitRegister,
        Self::Etcd,
        Self::Cassandra,
        Self::CassandraPeriodic,
        Self::Garage,
        Self::GarageNoFsync,
        Self::RedisWait,
        Self::QuoitOne,
        Self::QuoitAlone,
        Self::RedisAlways,
        Self::RedisEverysec,
    ];

    /// Returns where a write is when it is acknowledged.
    pub(crate) fn acknowledgement(self) -> Acknowledgement {
        let (medium, copies, nodes) = match self {
            Self::Quoit | Self::QuoitRegister | Self::Etcd | Self::Cassandra => {
                (Medium::SyncedLog, 2, 3)
            }
            Self::CassandraPeriodic => (Medium::BufferedLog, 2, 3),
            Self::Garage => (Medium::SyncedPages, 2, 3),
            Self::GarageNoFsync => (Medium::UnsyncedPages, 2, 3),
            Self::RedisWait => (Medium::UnsyncedLog, 2, 3),
            Self::QuoitOne => (Medium::SyncedLog, 1, 3),
            Self::QuoitAlone | Self::RedisAlways => (Medium::SyncedLog, 1, 1),
            Self::RedisEverysec => (Medium::UnsyncedLog, 1, 1),
        };
        Acknowledgement { medium, copies, nodes }
    }

    /// Returns what a read promises.
    pub(crate) fn read_promise(self) -> &'static str {
        match self {
            Self::Quoit
            | Self::Cassandra
            | Self::CassandraPeriodic
            | Self::Garage
            | Self::GarageNoFsync => "asks 2 of 3; includes every acknowledged write",
            Self::QuoitRegister => "is linearizable",
            Self::Etcd => "is linearizable, in one order for all keys",
            Self::QuoitOne => "asks 1 of 3; may be stale",
            Self::RedisWait => "asks the primary",
            Self::QuoitAlone | Self::RedisAlways | Self::RedisEverysec => "asks the only node",
        }
    }

    /// Whether the store has the operations of a mix, and its client here uses them.
    pub(crate) fn supports(self, mix: Mix) -> bool {
        match self {
            Self::QuoitRegister | Self::Etcd => true,
            Self::Cassandra | Self::CassandraPeriodic => mix != Mix::Transactions,
            _ => !mix.is_conditional(),
        }
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Quoit => "Quoit, 3 nodes, W=2 R=2",
            Self::QuoitRegister => "Quoit, 3 nodes, `register` table",
            Self::Etcd => "etcd, 3 nodes",
            Self::Cassandra => "Cassandra, 3 nodes, `QUORUM`, `batch`",
            Self::CassandraPeriodic => "Cassandra, 3 nodes, `QUORUM`, `periodic`",
            Self::Garage => "Garage's K2V, 3 nodes, `metadata_fsync`",
            Self::GarageNoFsync => "Garage's K2V, 3 nodes, default settings",
            Self::RedisWait => "Redis, primary and 2 replicas, `WAIT 1`, `everysec`",
            Self::QuoitOne => "Quoit, 3 nodes, W=1 R=1",
            Self::QuoitAlone => "Quoit, 1 node",
            Self::RedisAlways => "Redis, 1 node, `appendfsync always`",
            Self::RedisEverysec => "Redis, 1 node, `appendfsync everysec`",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgement_says_how_many_logs_have_the_write_and_whether_they_are_synced() {
        for (setup, text) in [
            (Setup::Quoit, "written to 2 of 3 logs, synced"),
            (Setup::Etcd, "written to 2 of 3 logs, synced"),
            (Setup::QuoitOne, "written to 1 of 3 logs, synced"),
            (Setup::RedisAlways, "written to 1 of 1 logs, synced"),
            (Setup::GarageNoFsync, "written to 2 of 3 databases, not synced"),
            (
                Setup::RedisWait,
                "written to 2 of 3 logs, not synced; only in memory while an earlier sync runs",
            ),
        ] {
            assert_eq!(setup.acknowledgement().to_string(), text);
        }
    }

    #[test]
    fn setups_with_the_same_acknowledgement_are_neighbours() {
        let mut groups: Vec<_> = Setup::ALL.map(Setup::acknowledgement).into();
        groups.dedup();
        for (place, group) in groups.iter().enumerate() {
            assert!(!groups[place + 1..].contains(group), "{group}");
        }
    }
}
