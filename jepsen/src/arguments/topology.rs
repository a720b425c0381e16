//! The datacenters and nodes that the arguments of a test ask for, and the combinations that make no sense.

use quoit_client::Level;

use super::{CommonArguments, TestArguments};
use crate::cluster::{DIRECTORIES, DiskKind, MEMBERS_MIN, NetworkKind};
use crate::datacenters::{Datacenters, NODES_EACH};
use crate::nemesis::{Nemesis, REPLICATION_HIGH};
use crate::workload::Workload;

/// Distance of several datacenters unless the command line has one, in milliseconds.
const DISTANCE_MS: u16 = 40;
/// Number of nodes that the code of `s3-coded` needs.
const CODED_NODES: u16 = 6;

impl CommonArguments {
    /// Whether a nemesis works with this number of shards. On loopback, the relay can disturb only the first shard's packets.
    pub(crate) fn allows_shards_with(&self, nemesis: Nemesis) -> bool {
        self.network != NetworkKind::Loopback
            || self.shards <= Some(1)
            || !nemesis.disturbs_packets()
    }
}

impl TestArguments {
    /// The datacenters that these arguments name.
    ///
    /// # Errors
    /// A text that says which argument to change.
    pub(crate) fn datacenters(&self) -> Result<Datacenters, String> {
        let Self { workload, nemesis, datacenters, distance, levels, nodes, .. } = self;
        let count = *datacenters;
        self.check_nemesis()?;
        if count == 1 && distance.is_some() {
            return Err(
                "--distance is the time between datacenters: add --datacenters 2".to_owned()
            );
        }
        if count == 1 && (*nemesis == Nemesis::DatacenterCut || nemesis.changes_last_datacenter()) {
            return Err(format!(
                "{} needs several datacenters: add --datacenters 2",
                nemesis.name()
            ));
        }
        if nemesis.is_story() && matches!(workload, Workload::Session | Workload::Sloppy) {
            let (nemesis, workload) = (nemesis.name(), workload.name());
            return Err(format!(
                "{nemesis} checks promises of quorums: choose another workload than {workload}"
            ));
        }
        if nemesis.excludes(*workload) {
            let (nemesis, workload) = (nemesis.name(), workload.name());
            return Err(format!(
                "with {nemesis} requests must succeed, but {workload} spoils some on purpose: choose another workload"
            ));
        }
        if *nemesis == Nemesis::DatacenterBurn {
            // Otherwise most of the voters could be lost.
            if count < 3 {
                return Err(
                    "datacenter-burn needs three datacenters: add --datacenters 3".to_owned()
                );
            }
            if *levels == Some(Level::LocalQuorum) {
                return Err("a datacenter that burns takes local writes with it: choose another level than \
                            local-quorum"
                    .to_owned());
            }
        }
        let is_for_one = matches!(
            nemesis,
            Nemesis::Members
                | Nemesis::GrowShrink
                | Nemesis::Upgrade
                | Nemesis::Replication
                | Nemesis::SlowJoin
        );
        if count > 1 && is_for_one {
            let nemesis = nemesis.name();
            return Err(format!("{nemesis} is for one datacenter: leave --datacenters out"));
        }
        if let Some(nodes) = nodes.filter(|nodes| *nodes < count) {
            return Err(format!("{nodes} nodes in {count} datacenters: choose more --nodes"));
        }
        if let Some(level) = levels.filter(|level| !workload.holds_at(*level)) {
            let workload = workload.name();
            return Err(format!(
                "{workload} cannot be checked at the level {level}: choose local-quorum, quorum, each-quorum or all \
                 with set, insert, scan, blind, register, delete, latest, counter or watch-latest"
            ));
        }
        Ok(Datacenters { count, distance_ms: distance.unwrap_or(DISTANCE_MS) })
    }

    /// Refuses a network, a table or a number of nodes with which addresses or N cannot change, and shards that cannot work.
    fn check_nemesis(&self) -> Result<(), String> {
        match self.nemesis {
            Nemesis::Addresses if self.common.network == NetworkKind::Loopback => {
                Err("addresses needs a host for each node: leave --network out".to_owned())
            }
            Nemesis::Replication if self.workload.table().sloppy => {
                Err("the N of a sloppy table cannot change: choose another workload".to_owned())
            }
            Nemesis::Replication if self.node_count() < REPLICATION_HIGH.into() => {
                Err(format!("replication raises N to {REPLICATION_HIGH}: choose more --nodes"))
            }
            Nemesis::SlowJoin if self.node_count() <= MEMBERS_MIN => {
                Err(format!("slow-join adds a node to {MEMBERS_MIN} members: choose more --nodes"))
            }
            nemesis
                if self.workload == Workload::S3Coded
                    && (!nemesis.allows_codes()
                        || self.datacenters > 1
                        || self.node_count() < CODED_NODES) =>
            {
                Err(format!("s3-coded needs {CODED_NODES} members in one datacenter throughout"))
            }
            nemesis if !self.common.allows_shards_with(nemesis) => {
                let name = nemesis.name();
                Err(format!("on loopback, {name} works with one shard only: leave --shards out"))
            }
            nemesis
                if nemesis.disks() == DiskKind::Several
                    && self.common.shards.is_some_and(|it| it < DIRECTORIES) =>
            {
                Err(format!(
                    "each of the {DIRECTORIES} data directories needs a shard: choose more --shards"
                ))
            }
            _ => Ok(()),
        }
    }

    /// Number of nodes in all datacenters together.
    pub(crate) fn node_count(&self) -> u16 {
        self.nodes.unwrap_or(match self.datacenters {
            1 if self.workload == Workload::S3Coded => CODED_NODES,
            1 => self.nemesis.default_nodes(),
            count => NODES_EACH * count,
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::arguments::{Arguments, Command};

    fn datacenters(line: &str) -> Result<Datacenters, String> {
        let line = format!("j test --workload {line}");
        let parsed = Arguments::try_parse_from(line.split(' ')).expect("valid arguments");
        let Command::Test(arguments) = parsed.command else { panic!("not a test: {line}") };
        arguments.datacenters()
    }

    #[test]
    fn arguments_that_contradict_each_other_are_refused() {
        let both = "insert --datacenters 2 --nemesis datacenter-cut --levels local-quorum";
        assert_eq!(datacenters(both), Ok(Datacenters { count: 2, distance_ms: DISTANCE_MS }));
        assert!(datacenters("set --nemesis kill --network loopback --shards 2").is_ok());
        for (line, remedy) in [
            ("set --distance 40", "add --datacenters 2"),
            ("set --nemesis datacenter-cut", "add --datacenters 2"),
            ("set --datacenters 2 --nemesis members", "leave --datacenters out"),
            ("set --datacenters 2 --nemesis datacenter-burn", "add --datacenters 3"),
            (
                "set --datacenters 3 --nemesis datacenter-burn --levels local-quorum",
                "choose another level",
            ),
            ("set --datacenters 3 --nodes 2", "choose more --nodes"),
            ("cas --nemesis datacenter-join", "add --datacenters 2"),
            ("session --datacenters 2 --nemesis datacenter-loss", "another workload"),
            ("dynamodb-add --nemesis disk-hang", "another workload"),
            ("set --nemesis addresses --network loopback", "leave --network out"),
            ("cas --nemesis slow-join --nodes 3", "choose more --nodes"),
            ("sloppy --nemesis replication", "another workload"),
            ("set --nemesis replication --nodes 4", "choose more --nodes"),
            ("set --nemesis delay --network loopback --shards 2", "leave --shards out"),
            ("set --levels one", "choose local-quorum"),
            ("cas --levels quorum", "choose local-quorum"),
        ] {
            let refusal = datacenters(line).expect_err(line);
            assert!(refusal.contains(remedy), "{line}: {refusal}");
        }
    }
}
