//! The numbers of replicas of a table, apart from the table.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{ClusterRecord, Placement, Table};

/// The N of a table: one number, or a number for each datacenter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replicas {
    /// N, or the greatest of the numbers in `datacenters`.
    pub most: u8,
    /// As [`Table::datacenters`]: empty if N holds in each datacenter.
    pub datacenters: Vec<(String, u8)>,
}

impl Replicas {
    /// The numbers that a table has.
    pub fn of(table: &Table) -> Self {
        Self { most: table.replicas_max(), datacenters: table.datacenters.clone() }
    }

    /// The number in a datacenter; with `None`, in a cluster whose datacenters count as one.
    pub fn in_datacenter(&self, datacenter: Option<&str>) -> u8 {
        let listed = self.datacenters.iter().find(|(name, _)| Some(name.as_str()) == datacenter);
        listed.map_or(self.most, |(_, replicas)| *replicas)
    }

    /// For each datacenter the number that `choose` takes from these numbers and the others.
    pub(crate) fn combined(&self, other: &Self, choose: fn(u8, u8) -> u8) -> Self {
        let listed = self.datacenters.iter().chain(&other.datacenters);
        let number = |(name, _): &(String, u8)| {
            (name.clone(), choose(self.in_datacenter(Some(name)), other.in_datacenter(Some(name))))
        };
        let mut datacenters: Vec<(String, u8)> = listed.map(number).collect();
        datacenters.sort_unstable();
        datacenters.dedup();
        let most = datacenters.iter().map(|(_, replicas)| *replicas).max();
        Self { most: most.unwrap_or(choose(self.most, other.most)), datacenters }
    }
}

impl Table {
    /// The table as it would be with these numbers, to check its levels. Its placement means nothing.
    pub fn with_replicas(&self, replicas: &Replicas) -> Self {
        let mut table = self.clone();
        table.set_replicas(replicas.clone(), Placement::NONE);
        table
    }

    /// Gives the table these numbers. `placement` names them if there is one for each datacenter.
    pub(crate) fn set_replicas(&mut self, replicas: Replicas, placement: Placement) {
        let is_plain = replicas.datacenters.is_empty();
        self.options.replication = if is_plain { replicas.most } else { placement.to_byte() };
        self.datacenters = replicas.datacenters;
    }
}

impl ClusterRecord {
    /// Number of replicas that a table with these numbers gets in a datacenter, or with `None` in the whole cluster. It gets no
    /// more than there are members.
    pub fn possible_replicas(&self, replicas: &Replicas, datacenter: Option<&str>) -> usize {
        let members = self.members.iter();
        let near = members.filter(|it| datacenter.is_none_or(|name| it.zone.datacenter == name));
        near.count().min(replicas.in_datacenter(datacenter).into())
    }
}

impl From<u8> for Replicas {
    fn from(most: u8) -> Self {
        Self { most, datacenters: Vec::new() }
    }
}

/// `3`, or `dc1=3,dc2=2` if the numbers differ.
impl fmt::Display for Replicas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.datacenters.iter().all(|(_, replicas)| *replicas == self.most) {
            return write!(f, "{}", self.most);
        }
        let numbers = self.datacenters.iter().map(|(name, replicas)| format!("{name}={replicas}"));
        f.write_str(&numbers.collect::<Vec<_>>().join(","))
    }
}
