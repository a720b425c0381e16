//! The checks of staged changes: each one for itself, and the cluster that all of them lead to.
//!
//! Datacenters are judged as they count after the changes. The plan that adds the second datacenter must leave enough
//! members in the first one, because from its start on, no seat moves from one to the other.

use std::collections::{BTreeMap, BTreeSet};

use super::datacenters::adds_datacenter;
use super::draft::Draft;
use super::{MEMBERS_MAX, Rejected, Staged};
use crate::{CodeError, Member, NodeId, Table, check_spelling};

/// A datacenter, if the staged changes are performed.
#[derive(Debug, Default)]
struct Datacenter {
    /// Number of its members that are not to leave.
    staying: usize,
    /// The greatest number of seats that it has in a row now.
    seats: usize,
    /// Whether one of its members is dead.
    has_dead: bool,
}

impl Draft {
    /// Checks that the staged changes are possible together, in this record.
    pub(super) fn check_staged(&self, staged: &[Staged]) -> Result<(), Rejected> {
        staged.iter().try_for_each(|change| self.check_change(change))?;
        let joining = staged.iter().filter(|change| matches!(change, Staged::Join(_))).count();
        let members = self.record.members.len() + joining;
        if members > MEMBERS_MAX {
            return Err(Rejected::TooManyMembers(members));
        }
        self.check_names(staged)?;
        let datacenters = self.datacenters_after(staged);
        if datacenters.len() > 1 && self.record.fragment_seats() > 0 {
            return Err(Rejected::Code(CodeError::Datacenters));
        }
        let is_added = match self.layout.is_separate {
            true => datacenters.len() > self.record.datacenters().len(),
            false => adds_datacenter(&self.record.members, staged),
        };
        if is_added && self.layout.applied_rescalings().next().is_some() {
            return Err(Rejected::DatacenterWhileRescaling);
        }
        if self.layout.is_separate || adds_datacenter(&self.record.members, staged) {
            return self.check_datacenters(&datacenters);
        }
        let staying = datacenters.values().map(|it| it.staying).sum();
        let future = self.layout.applied_rescalings().map(|it| it.target().most);
        let needed = future.chain(self.record.replication_max()).max().map_or(1, usize::from);
        match staying < needed {
            true => Err(Rejected::TooFewMembers { staying, needed }),
            false => Ok(()),
        }
    }

    fn check_change(&self, change: &Staged) -> Result<(), Rejected> {
        let node = change.node();
        let is_member = self.record.member(node).is_some();
        match change {
            Staged::Join(_) if self.layout.former.binary_search(&node).is_ok() => {
                Err(Rejected::FormerMember(node))
            }
            Staged::Join(_) if is_member => Err(Rejected::AlreadyMember(node)),
            Staged::Join(Member { capacity: 0, .. }) | Staged::Set { capacity: 0, .. } => {
                Err(Rejected::NoCapacity(node))
            }
            Staged::Join(_) => Ok(()),
            _ if !is_member => Err(Rejected::NotMember(node)),
            // A member that was to leave may die before it has left.
            Staged::Remove(_) if !self.layout.is_dead(node) => Ok(()),
            _ if self.layout.is_leaving(node) => Err(Rejected::AlreadyLeaving(node)),
            Staged::Set { zone, .. } if !self.may_move_to(node, &zone.datacenter) => {
                Err(Rejected::OtherDatacenter(node))
            }
            Staged::Leave(_) | Staged::Remove(_) | Staged::Set { .. } => Ok(()),
        }
    }

    /// Whether a member may get a zone in this datacenter. Its replicas stay where they are, so a new datacenter would have
    /// none of its own, and neither would any that joins later. If several datacenters count as one already, their members
    /// may be gathered in one of them. The only member of a cluster takes all replicas with it.
    fn may_move_to(&self, node: NodeId, datacenter: &str) -> bool {
        let members = &self.record.members;
        let is_known = || members.iter().any(|member| member.zone.datacenter == datacenter);
        self.record.datacenter(node) == Some(datacenter)
            || (!self.layout.is_separate && (members.len() == 1 || is_known()))
    }

    /// Checks that no new datacenter is a present one in another spelling.
    fn check_names(&self, staged: &[Staged]) -> Result<(), Rejected> {
        let mut known: BTreeSet<&str> = self.record.datacenters().into_iter().collect();
        for change in staged {
            if let Staged::Join(Member { zone, .. }) = change
                && !known.contains(zone.datacenter.as_str())
            {
                check_spelling(&zone.datacenter, known.iter().copied())?;
                known.insert(&zone.datacenter);
            }
        }
        Ok(())
    }

    /// The datacenters of the present and the joining members, by name.
    fn datacenters_after<'a>(&'a self, staged: &'a [Staged]) -> BTreeMap<&'a str, Datacenter> {
        let changes: BTreeMap<NodeId, &Staged> = staged.iter().map(|it| (it.node(), it)).collect();
        let mut datacenters: BTreeMap<&str, Datacenter> = BTreeMap::new();
        let mut names = Vec::with_capacity(self.record.members.len());
        for member in &self.record.members {
            let change = changes.get(&member.id);
            let name = match change {
                Some(Staged::Set { zone, .. }) => zone.datacenter.as_str(),
                _ => member.zone.datacenter.as_str(),
            };
            let is_dead =
                self.layout.is_dead(member.id) || matches!(change, Some(Staged::Remove(_)));
            let leaves =
                self.layout.is_leaving(member.id) || matches!(change, Some(Staged::Leave(_)));
            let datacenter = datacenters.entry(name).or_default();
            datacenter.staying += usize::from(!is_dead && !leaves);
            datacenter.has_dead |= is_dead;
            names.push(name);
        }
        for (name, datacenter) in &mut datacenters {
            let is_near: Vec<bool> = names.iter().map(|other| other == name).collect();
            let seats = |row: &Vec<u16>| row.iter().filter(|it| is_near[usize::from(**it)]).count();
            datacenter.seats = self.record.owners.iter().map(seats).max().unwrap_or(0);
        }
        for change in staged {
            if let Staged::Join(member) = change {
                datacenters.entry(&member.zone.datacenter).or_default().staying += 1;
            }
        }
        datacenters
    }

    /// Checks datacenters that count separately: each keeps enough members or none, and those that stay can serve all
    /// tables.
    fn check_datacenters(&self, datacenters: &BTreeMap<&str, Datacenter>) -> Result<(), Rejected> {
        let used = |name: &str| self.seats_used_in(name).max(1);
        let staying = datacenters.values().map(|it| it.staying).sum();
        let remaining = datacenters.iter().filter(|(_, it)| it.staying > 0);
        let wanted = remaining.map(|(name, _)| used(name)).max().unwrap_or(1);
        // A small datacenter may have fewer replicas than N. If the others are lost, it must be able to go on with these.
        let living = datacenters.iter().filter(|(_, it)| it.staying > 0 || !it.has_dead);
        let living: usize = living.map(|(name, it)| used(name).min(it.seats)).sum();
        let needed = wanted.min(living).max(1);
        if staying < needed {
            return Err(Rejected::TooFewMembers { staying, needed });
        }
        for (name, &Datacenter { staying, seats, .. }) in datacenters {
            let needed = used(name).min(seats);
            if (1..needed).contains(&staying) {
                let datacenter = (*name).to_owned();
                return Err(Rejected::DatacenterTooSmall { datacenter, staying, needed });
            }
        }
        self.record.tables.iter().try_for_each(|table| check_levels(table, datacenters))?;
        // A table whose N changes ends with one of two sets of numbers, and neither is its present one.
        for rescaling in self.layout.applied_rescalings() {
            let Some(table) = self.record.table_by_id(rescaling.table) else { continue };
            for replicas in [&rescaling.from, &rescaling.to] {
                check_levels(&table.with_replicas(replicas), datacenters)?;
            }
        }
        Ok(())
    }
}

/// Checks that a table keeps the replicas that its default levels ask for. A table that has too few already must not block
/// other changes, because these may give it more.
fn check_levels(table: &Table, datacenters: &BTreeMap<&str, Datacenter>) -> Result<(), Rejected> {
    let replicas = |most: fn(&Datacenter) -> usize| -> usize {
        datacenters.iter().map(|(name, it)| most(it).min(table.replicas_in(name).into())).sum()
    };
    let (before, after) = (replicas(|it| it.seats), replicas(|it| it.staying));
    match table.unmet_level(after) {
        Some(unmet) if after < before => Err(Rejected::UnmetLevel(unmet)),
        _ => Ok(()),
    }
}
