//! The rack rule: for each N in use, the first N seats of a row are as even over the racks as the sizes of the racks allow.
//! If datacenters count separately, the rule holds for the seats of each.
//!
//! The **weight** of some seats is the sum of the squares of their numbers in each rack. Seats are even if no other choice of
//! members has a lower weight. Unlike a yes or no, the weight also says which of two uneven choices is the better one.

use std::collections::{BTreeMap, BTreeSet};

use crate::{ClusterRecord, Member, NodeId, Placement, Table, Zone};

/// How the replicas of the tables with one N are spread over the racks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RackCount {
    /// The datacenter whose replicas are counted; `None` unless datacenters count separately.
    pub datacenter: Option<String>,
    /// N, in this datacenter.
    pub replication: usize,
    /// Number of racks with members that own anything.
    pub racks: usize,
    /// Number of virtual nodes whose replicas could be more even over these racks.
    pub uneven: usize,
    /// Number of virtual nodes in which one rack has more than half of the replicas, and at least two. With few racks, that
    /// cannot be avoided.
    pub majority: usize,
}

impl ClusterRecord {
    /// The counts for each N above 1 that a table has, ascending by datacenter and N. Unfinished moves do not count.
    pub fn rack_counts(&self) -> Vec<RackCount> {
        let datacenters = match self.is_separate() {
            true => self.datacenters().into_iter().map(Some).collect(),
            false => vec![None],
        };
        datacenters.into_iter().flat_map(|name| self.rack_counts_in(name)).collect()
    }

    fn rack_counts_in(&self, datacenter: Option<&str>) -> Vec<RackCount> {
        let is_near = |member: &&Member| datacenter.is_none_or(|it| member.zone.datacenter == it);
        let owning: BTreeSet<u16> = self.owners.iter().flatten().copied().collect();
        // A member that stays counts also without a seat. A plan may have taken it out of all rows, so that the next plan can
        // give it earlier seats.
        let is_in_transit = |node: NodeId| {
            self.layout.as_ref().is_some_and(|it| it.is_leaving(node) || it.joining.contains(&node))
        };
        let members = (0..=u16::MAX).zip(&self.members);
        let members = members.filter(|(at, it)| owning.contains(at) || !is_in_transit(it.id));
        let members: Vec<&Member> = members.map(|(_, member)| member).filter(is_near).collect();
        let racks = Racks::of(members.iter().copied());

        let in_datacenter = |placement: Placement| match datacenter {
            Some(name) => (self.replicas_in(name, placement), placement),
            None => (usize::from(self.replicas_max(placement)), placement),
        };
        let replicated = self.tables.iter().filter(|it| it.seat.is_none()).map(Table::placement);
        let placements: BTreeMap<usize, Placement> = BTreeSet::from_iter(replicated)
            .into_iter()
            .map(in_datacenter)
            .filter(|(n, _)| *n > 1)
            .collect();
        let count = |(replication, placement): (usize, Placement)| {
            let (datacenter, least) =
                (datacenter.map(str::to_owned), racks.least_weights(replication));
            let mut count =
                RackCount { datacenter, replication, racks: racks.count(), uneven: 0, majority: 0 };
            for vnode in self.vnodes.all() {
                let member = |node: NodeId| self.member(node);
                let replicas = self.primaries(vnode, placement).filter_map(member).filter(is_near);
                let mut numbers: BTreeMap<&Zone, usize> = BTreeMap::new();
                replicas.for_each(|replica| *numbers.entry(&replica.zone).or_default() += 1);
                let (all, most) = (numbers.values().sum::<usize>(), numbers.values().max());
                let weight: usize = numbers.values().map(|number| number * number).sum();
                count.uneven += usize::from(least.get(all).is_some_and(|least| weight > *least));
                count.majority += usize::from(most.is_some_and(|&most| most > 1 && 2 * most > all));
            }
            count
        };
        placements.into_iter().map(count).collect()
    }
}

/// The racks of some members. Both are numbered from 0: members in their given order, and racks ascending by zone.
pub(super) struct Racks<'a> {
    zones: Vec<&'a Zone>,
    rack_of: Vec<usize>,
    /// For each rack its members.
    pub(super) members: Vec<Vec<u16>>,
}

impl<'a> Racks<'a> {
    pub(super) fn of(members: impl Iterator<Item = &'a Member>) -> Self {
        let mut by_zone: BTreeMap<&Zone, Vec<u16>> = BTreeMap::new();
        for (index, member) in (0..=u16::MAX).zip(members) {
            by_zone.entry(&member.zone).or_default().push(index);
        }
        let mut rack_of = vec![0; by_zone.values().map(Vec::len).sum()];
        for (rack, members) in by_zone.values().enumerate() {
            members.iter().for_each(|member| rack_of[usize::from(*member)] = rack);
        }
        let (zones, members) = by_zone.into_iter().unzip();
        Self { zones, rack_of, members }
    }

    /// Number of racks.
    pub(super) fn count(&self) -> usize {
        self.zones.len()
    }

    pub(super) fn rack_of(&self, member: u16) -> usize {
        self.rack_of[usize::from(member)]
    }

    /// The rack with this zone, if it has members.
    pub(super) fn rack_in(&self, zone: &Zone) -> Option<usize> {
        self.zones.binary_search(&zone).ok()
    }

    /// The weight of even seats, for each number of them from 0 to `width`, as far as there are members.
    pub(super) fn least_weights(&self, width: usize) -> Vec<usize> {
        // The first member of each rack adds 1 to the weight, the second one 3, and so on.
        let added = (0..width).flat_map(|before| {
            self.members.iter().filter(move |rack| rack.len() > before).map(move |_| 2 * before + 1)
        });
        sums(added.take(width))
    }

    /// The weights of the first 0, 1, 2, ... seats. A seat without an owner adds nothing.
    pub(super) fn weights(&self, row: &[impl Copy + Into<Option<u16>>]) -> Vec<usize> {
        let rack = |at: usize| row[at].into().map(|owner| self.rack_of(owner));
        sums((0..row.len()).map(|at| match rack(at) {
            None => 0,
            own => 2 * (0..at).filter(|before| rack(*before) == own).count() + 1,
        }))
    }
}

/// The sums of the first 0, 1, 2, ... numbers.
fn sums(numbers: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut sums = vec![0];
    numbers.for_each(|number| sums.push(sums[sums.len() - 1] + number));
    sums
}
