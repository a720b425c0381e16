//! Placements, and the numbers of replicas that a table has in single datacenters.
//!
//! Tables with the same numbers share a placement: the same keys have the same replicas. Digests, distrust and repair
//! distinguish tables by their placement.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ClusterRecord, REPLICAS_MAX, Table};

/// The least id of a placement with a number of replicas for each datacenter.
pub(crate) const PLACEMENT_MIN: u8 = 128;

/// Names the tables whose keys have the same replicas ([`Table::placement`]).
///
/// A placement is no number of replicas: tables with a number for each datacenter have ids from 128 on, and the others
/// have N replicas in each datacenter. [`ClusterRecord::replica_count`] and [`ClusterRecord::quorum`] count replicas.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Placement(u8);

impl Placement {
    /// The placement of no table.
    pub const NONE: Self = Self(0);

    /// The placement of the tables with this N, or the placement that [`Placement::to_byte`] has encoded.
    pub const fn new(id: u8) -> Self {
        Self(id)
    }

    /// Encodes the placement for files and messages.
    pub const fn to_byte(self) -> u8 {
        self.0
    }

    /// The N of the tables; `None` if they have a number for each datacenter.
    pub fn replicas(self) -> Option<u8> {
        Some(self.0).filter(|id| *id < PLACEMENT_MIN)
    }
}

/// The methods of [`ClusterRecord`] also accept [`TableOptions::replication`](crate::TableOptions::replication), as in
/// earlier releases.
impl From<u8> for Placement {
    fn from(id: u8) -> Self {
        Self(id)
    }
}

impl std::fmt::Debug for Placement {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// Why a table cannot have these numbers of replicas. Most messages end with an example of what to write.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub enum DatacentersError {
    /// A number is for a datacenter without members.
    #[error(
        "the cluster has no datacenter {name:?}: write a number for each that it has, such as {example}"
    )]
    Unknown {
        /// The datacenter.
        name: String,
        /// Numbers that are possible.
        example: String,
    },
    /// A datacenter has no number.
    #[error("the number for datacenter {name} is missing: write one for each, such as {example}")]
    Missing {
        /// The datacenter.
        name: String,
        /// Numbers that are possible.
        example: String,
    },
    /// A datacenter has several numbers.
    #[error("datacenter {name} has several numbers: write one for each, such as {example}")]
    Repeated {
        /// The datacenter.
        name: String,
        /// Numbers that are possible.
        example: String,
    },
    /// The number is not possible in any cluster.
    #[error("datacenter {name} cannot have {replicas} replicas: choose 1 to {max}", max = REPLICAS_MAX)]
    OutOfRange {
        /// The datacenter.
        name: String,
        /// Its number.
        replicas: u8,
    },
    /// A key would have this number of replicas in all datacenters together.
    #[error("a key would have {0} replicas in all datacenters together: choose at most {max}", max = REPLICAS_MAX)]
    TooMany(usize),
    /// The cluster has several datacenters, but its replicas were placed without regard to them.
    #[error(
        "the datacenters of this cluster count as one: write one number of replicas, such as 3"
    )]
    CountAsOne,
}

impl ClusterRecord {
    /// Checks the numbers of replicas that a new table is to have in the datacenters: one for each datacenter, in any
    /// order. Returns the greatest of them and the list, ascending by name. The list is empty if all numbers are equal:
    /// then the table has this number in each datacenter, also in those that are added later.
    ///
    /// # Errors
    /// [`DatacentersError`] says what to write instead.
    pub fn check_datacenters(
        &self,
        numbers: &[(String, u8)],
    ) -> Result<(u8, Vec<(String, u8)>), DatacentersError> {
        let present = self.datacenters();
        let example = || {
            let numbers: Vec<String> = present.iter().map(|name| format!("{name}=3")).collect();
            numbers.join(",")
        };
        let mut by_name: BTreeMap<&str, u8> = BTreeMap::new();
        for (name, replicas) in numbers {
            let (replicas, name) = (*replicas, name.as_str());
            if !present.contains(&name) {
                let (name, example) = (name.to_owned(), example());
                return Err(DatacentersError::Unknown { name, example });
            }
            if !(1..=REPLICAS_MAX).contains(&usize::from(replicas)) {
                let name = name.to_owned();
                return Err(DatacentersError::OutOfRange { name, replicas });
            }
            if by_name.insert(name, replicas).is_some() {
                let (name, example) = (name.to_owned(), example());
                return Err(DatacentersError::Repeated { name, example });
            }
        }
        if let Some(name) = present.iter().find(|name| !by_name.contains_key(*name)) {
            let (name, example) = ((*name).to_owned(), example());
            return Err(DatacentersError::Missing { name, example });
        }
        // Clients get the record without its layout. Until there is a table, only nodes know whether datacenters count
        // separately.
        let may_be_separate =
            self.is_separate() || (self.layout.is_none() && self.tables.is_empty());
        if !may_be_separate && present.len() > 1 {
            return Err(DatacentersError::CountAsOne);
        }
        let replicas = self.total_of(|name| by_name[name].into());
        if replicas > REPLICAS_MAX {
            return Err(DatacentersError::TooMany(replicas));
        }
        let most = by_name.values().copied().max().unwrap_or(1);
        if by_name.values().all(|replicas| *replicas == most) {
            return Ok((most, Vec::new()));
        }
        let numbers = by_name.into_iter().map(|(name, replicas)| (name.to_owned(), replicas));
        Ok((most, numbers.collect()))
    }

    /// The placement for a new table with these numbers of replicas, which ascend by datacenter: that of another table
    /// with the same numbers, or else the lowest one that no table has. `None` if all are in use.
    pub fn placement_for(&self, datacenters: &[(String, u8)]) -> Option<u8> {
        let lasting = self.tables.iter().filter(|table| table.temporary_placement.is_none());
        let mut alike = lasting.filter(|table| table.datacenters == datacenters);
        alike.next().map(Table::placement).or_else(|| self.free_placement()).map(Placement::to_byte)
    }

    /// The lowest placement from 128 on that no table has or is about to get.
    pub(crate) fn free_placement(&self) -> Option<Placement> {
        let mut used = self.placements();
        used.extend(self.rescaling().and_then(|it| it.announced));
        (PLACEMENT_MIN..=u8::MAX).map(Placement::new).find(|it| !used.contains(it))
    }

    /// Number of replicas of a key in all datacenters together, if datacenters count separately. While a datacenter is
    /// being added, some keys have fewer.
    pub fn replicas_in_all(&self, placement: impl Into<Placement>) -> usize {
        let placement = placement.into();
        self.total_of(|name| self.replicas_in(name, placement))
    }

    /// The sum over all datacenters. None has more replicas than members.
    fn total_of(&self, wanted: impl Fn(&str) -> usize) -> usize {
        let replicas = |name: &str| {
            let near = self.members.iter().filter(|member| member.zone.datacenter == name);
            wanted(name).min(near.count())
        };
        self.datacenters().into_iter().map(replicas).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::separated;
    use crate::{ClusterId, Member, NodeId, RingKey, TableId, TableOptions, VnodeCount, Zone};

    /// Three members in dc1 and two in dc2.
    fn record() -> ClusterRecord {
        let member = |id: u64| Member {
            id: NodeId(id),
            address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
            zone: Zone {
                datacenter: if id <= 3 { "dc1" } else { "dc2" }.to_owned(),
                rack: format!("r{id}"),
            },
            capacity: 1,
        };
        let vnodes = VnodeCount::new(8).expect("a power of two");
        let members = (1..=5).map(member).collect();
        crate::assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members)
            .expect("five members")
    }

    fn numbers(numbers: &[(&str, u8)]) -> Vec<(String, u8)> {
        numbers.iter().map(|(name, replicas)| ((*name).to_owned(), *replicas)).collect()
    }

    #[test]
    fn each_datacenter_needs_one_number() {
        let record = separated(record(), 3).expect("five members");
        let check = |wanted: &[(&str, u8)]| record.check_datacenters(&numbers(wanted));
        let sorted = numbers(&[("dc1", 3), ("dc2", 2)]);
        assert_eq!(check(&[("dc2", 2), ("dc1", 3)]), Ok((3, sorted)));
        assert_eq!(check(&[("dc1", 2), ("dc2", 2)]), Ok((2, Vec::new())));
        for (wanted, reason) in [
            (&[("dc1", 3)][..], "the number for datacenter dc2 is missing"),
            (&[("dc1", 3), ("dc3", 2)], "no datacenter \"dc3\""),
            (&[("dc1", 3), ("dc1", 2)], "dc1 has several numbers"),
            (&[("dc1", 3), ("dc2", 0)], "dc2 cannot have 0 replicas: choose 1 to 127"),
            (&[("dc1", 128), ("dc2", 1)], "dc1 cannot have 128 replicas"),
            (&[], "missing: write one for each, such as dc1=3,dc2=3"),
        ] {
            let text = check(wanted).expect_err(reason).to_string();
            assert!(text.contains(reason), "{text}");
        }
        assert_eq!(record.replicas_in_all(3), 5);
        assert_eq!(record.replicas_in_all(1), 2);
    }

    #[test]
    fn a_key_cannot_have_more_replicas_than_fit_into_a_list() {
        let mut record = separated(record(), 3).expect("five members");
        let member = record.members[0].clone();
        for (datacenter, ids) in [("dc1", 10..110), ("dc2", 110..210)] {
            let zone = Zone { datacenter: datacenter.to_owned(), rack: "r".to_owned() };
            let new = ids.map(|id| Member { id: NodeId(id), zone: zone.clone(), ..member.clone() });
            record.members.extend(new);
        }
        let wanted = numbers(&[("dc1", 100), ("dc2", 50)]);
        assert_eq!(record.check_datacenters(&wanted), Err(DatacentersError::TooMany(150)));
    }

    #[test]
    fn datacenters_that_count_as_one_have_one_number() {
        let mut record = record();
        let both = numbers(&[("dc1", 2), ("dc2", 2)]);
        assert_eq!(record.check_datacenters(&both), Ok((2, Vec::new())), "nobody knows yet");
        record.tables.push(Table::new(TableId(1), "t", TableOptions::default()));
        assert_eq!(record.check_datacenters(&both), Err(DatacentersError::CountAsOne));
        record.members.iter_mut().for_each(|member| member.zone.datacenter = "dc1".to_owned());
        assert_eq!(record.check_datacenters(&numbers(&[("dc1", 2)])), Ok((2, Vec::new())));
    }

    #[test]
    fn tables_with_the_same_numbers_share_a_placement_and_dropped_tables_free_theirs() {
        let mut record = separated(record(), 3).expect("five members");
        let (one, other) = (numbers(&[("dc1", 3), ("dc2", 2)]), numbers(&[("dc1", 1), ("dc2", 2)]));
        assert_eq!(record.placement_for(&one), Some(128));
        for (id, datacenters) in [(1, &one), (2, &other)] {
            let replication = record.placement_for(datacenters).expect("most are free");
            let options = TableOptions { replication, ..TableOptions::default() };
            let mut table = Table::new(TableId(id), format!("t{id}"), options);
            table.datacenters = datacenters.clone();
            record.tables.push(table);
        }
        assert_eq!([&one, &other].map(|it| record.placement_for(it)), [Some(128), Some(129)]);
        record.tables.remove(0);
        assert_eq!([&one, &other].map(|it| record.placement_for(it)), [Some(128), Some(129)]);
        let used = record.tables[0].clone();
        for replication in 128..=255 {
            let mut table = used.clone();
            table.options.replication = replication;
            record.tables.push(table);
        }
        assert_eq!(record.placement_for(&one), None);
    }
}
