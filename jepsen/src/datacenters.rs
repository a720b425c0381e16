//! Clusters over several datacenters: where the nodes and the clients of a test are, and how far apart.

use quoit_client::Level;

use crate::arguments::TestArguments;
use crate::nemesis::Nemesis;
use crate::workload::Workload;

/// Maximum number of datacenters: each should have three nodes.
pub(crate) const DATACENTERS_MAX: u16 = 5;
/// Maximum distance, in milliseconds. Nodes refuse a greater one.
pub(crate) const DISTANCE_MS_MAX: u16 = 2_000;
/// Distance of several datacenters unless the command line has one, in milliseconds.
const DISTANCE_MS: u16 = 40;
/// Number of nodes in each of several datacenters, unless the command line has a number of nodes.
const NODES_EACH: u16 = 3;

/// The datacenters of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Datacenters {
    /// Number of datacenters, at least 1.
    pub(crate) count: u16,
    /// What is added to each round trip between two of them, in milliseconds.
    pub(crate) distance_ms: u16,
}

impl Datacenters {
    /// The datacenters that the arguments of a test name.
    ///
    /// # Errors
    /// A text that says which argument to change.
    pub(crate) fn of(arguments: &TestArguments) -> Result<Self, String> {
        let TestArguments { workload, nemesis, datacenters, distance, levels, nodes, .. } =
            arguments;
        let count = *datacenters;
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
        let is_for_one =
            matches!(nemesis, Nemesis::Members | Nemesis::GrowShrink | Nemesis::Upgrade);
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
                 with set, insert, scan, blind, register, delete, latest or counter"
            ));
        }
        Ok(Self { count, distance_ms: distance.unwrap_or(DISTANCE_MS) })
    }

    /// Number of nodes unless the command line has one.
    pub(crate) fn default_nodes(self, nemesis: Nemesis) -> u16 {
        match self.count {
            1 => nemesis.default_nodes(),
            count => NODES_EACH * count,
        }
    }

    /// All datacenters, counted from 0.
    pub(crate) fn all(self) -> std::ops::Range<usize> {
        0..usize::from(self.count)
    }

    /// The datacenter of a node, both counted from 0. The nodes are divided evenly, in their order.
    pub(crate) fn of_node(self, at: usize, nodes: u16) -> usize {
        at * usize::from(self.count) / usize::from(nodes)
    }

    /// Number of nodes in all datacenters but the last, of this number of nodes.
    pub(crate) fn nodes_before_last(self, nodes: u16) -> u16 {
        (nodes * (self.count - 1)).div_ceil(self.count)
    }

    /// The line that sets the distance in the section `[node]`. Empty with one datacenter: programs of earlier versions
    /// refuse the setting.
    pub(crate) fn distance_line(self) -> String {
        match self.count {
            1 => String::new(),
            _ => format!("distance_ms = {}\n", self.distance_ms),
        }
    }

    /// The name of a datacenter, which is counted from 0.
    pub(crate) fn name(self, datacenter: usize) -> String {
        match self.count {
            1 => "local".to_owned(),
            _ => format!("dc{}", datacenter + 1),
        }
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
        Datacenters::of(&arguments)
    }

    #[test]
    fn nodes_are_divided_evenly_over_the_datacenters() {
        let places = |line: &str, nodes: u16| -> Vec<usize> {
            let datacenters = datacenters(line).expect("they are possible");
            (0..usize::from(nodes)).map(|at| datacenters.of_node(at, nodes)).collect()
        };
        assert_eq!(places("set", 3), [0, 0, 0]);
        assert_eq!(places("set --datacenters 2", 6), [0, 0, 0, 1, 1, 1]);
        assert_eq!(places("set --datacenters 2", 5), [0, 0, 0, 1, 1]);
        assert_eq!(places("set --datacenters 3", 3), [0, 1, 2]);
    }

    #[test]
    fn the_nodes_before_the_last_datacenter_are_those_of_all_others() {
        for (count, nodes) in
            (2..=DATACENTERS_MAX).flat_map(|count| (count..16).map(move |it| (count, it)))
        {
            let datacenters = Datacenters { count, distance_ms: 0 };
            let is_before = |at: &u16| datacenters.of_node((*at).into(), nodes) + 1 < count.into();
            let before = (0..nodes).filter(is_before).count();
            assert_eq!(
                usize::from(datacenters.nodes_before_last(nodes)),
                before,
                "{count}, {nodes}"
            );
        }
    }

    #[test]
    fn arguments_that_contradict_each_other_are_refused() {
        let both = "insert --datacenters 2 --nemesis datacenter-cut --levels local-quorum";
        assert_eq!(datacenters(both), Ok(Datacenters { count: 2, distance_ms: DISTANCE_MS }));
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
            ("set --levels one", "choose local-quorum"),
            ("cas --levels quorum", "choose local-quorum"),
        ] {
            let refusal = datacenters(line).expect_err(line);
            assert!(refusal.contains(remedy), "{line}: {refusal}");
        }
    }
}
