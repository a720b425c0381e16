//! Groups of members that share seats: all members or, if datacenters count separately, those of each datacenter.
//!
//! A seat moves only within its group. So the owners of each group are planned and checked on their own.

use std::collections::{BTreeMap, BTreeSet};

use super::draft::{Draft, index_of};
use super::{Move, PlannedMove, Rejected};
use crate::{Member, Table, VnodeIndex};

/// Members that may replace each other.
pub(super) struct Group {
    /// The members that are not to leave, ascending by id.
    pub(super) staying: Vec<Member>,
    /// Number of seats that the group is to have in each row. 0 if all its members are to leave.
    pub(super) width: usize,
    /// The numbers of seats that the tables use in the group if it has enough members, ascending, each once.
    pub(super) replications: Vec<usize>,
    /// The greatest number of seats that the group has in a row now.
    present: usize,
    /// For each member of the record whether it belongs to the group.
    belongs: Vec<bool>,
    /// For each member of the record its index in `staying`.
    indexes: Vec<Option<u16>>,
}

impl Group {
    /// The seats of the group in a row.
    pub(super) fn seats(&self, row: &[u16]) -> impl Iterator<Item = u8> {
        let seats = (0..=u8::MAX).zip(row);
        seats.filter(move |(_, owner)| self.has(**owner)).map(|(seat, _)| seat)
    }

    /// Number of seats that the tables use in the group if it has enough members. They are the first ones.
    pub(super) fn seats_used(&self) -> usize {
        self.replications.last().copied().unwrap_or(0)
    }

    /// Whether a member of the record belongs to the group.
    pub(super) fn has(&self, member: u16) -> bool {
        self.belongs[usize::from(member)]
    }

    /// The index of a member in [`Group::staying`]; `None` if the member is to leave or belongs to another group.
    pub(super) fn index_of(&self, member: u16) -> Option<u16> {
        self.indexes[usize::from(member)]
    }
}

impl Draft {
    /// The groups that have seats, or are to have some.
    ///
    /// If datacenters count separately, each has as many seats as its tables use, or as it has members, if these are fewer.
    /// It keeps further seats that it has already.
    pub(super) fn groups(&self) -> Vec<Group> {
        if !self.layout.is_separate {
            return vec![self.group(|_| true, Table::replicas_max)];
        }
        let group = |name: &str| {
            let group = self.group(|it| it.zone.datacenter == name, |it| it.replicas_in(name));
            let wanted = group.seats_used().max(group.present).max(1);
            Group { width: wanted.min(group.staying.len()), ..group }
        };
        let groups = self.record.datacenters().into_iter().map(group);
        groups.filter(|group| group.width > 0 || group.present > 0).collect()
    }

    fn group(&self, belongs: impl Fn(&Member) -> bool, replicas: impl Fn(&Table) -> u8) -> Group {
        let replications: BTreeSet<u8> = self.record.tables.iter().map(replicas).collect();
        let replications = replications.into_iter().map(usize::from).collect();
        let members = &self.record.members;
        let belongs: Vec<bool> = members.iter().map(belongs).collect();
        let (mut staying, mut indexes, mut next) = (Vec::new(), Vec::new(), 0);
        for (member, belongs) in members.iter().zip(&belongs) {
            if *belongs && !self.layout.is_leaving(member.id) {
                staying.push(member.clone());
                indexes.push(Some(next));
                next += 1;
            } else {
                indexes.push(None);
            }
        }
        let group = Group { staying, width: 0, replications, present: 0, belongs, indexes };
        let widths = self.record.owners.iter().map(|row| group.seats(row).count());
        let present = widths.max().unwrap_or(0);
        Group { width: present, present, ..group }
    }

    /// Whether a member may get a seat of another one.
    pub(super) fn may_replace(&self, owner: u16, learner: u16) -> bool {
        let datacenter = |member: u16| &self.record.members[usize::from(member)].zone.datacenter;
        !self.layout.is_separate || datacenter(owner) == datacenter(learner)
    }

    /// Place of a seat among those of its group in the same row.
    pub(super) fn rank(&self, row: &[u16], seat: u8) -> usize {
        match self.layout.is_separate {
            true => self.record.rank(row, seat.into()),
            false => seat.into(),
        }
    }

    /// For each member the number of seats that the tables use in its group. They are the first ones.
    pub(super) fn seats_used(&self) -> Vec<usize> {
        let members = &self.record.members;
        if !self.layout.is_separate {
            return vec![self.record.replication_max().map_or(0, usize::from); members.len()];
        }
        let names = self.record.datacenters().into_iter();
        let used: BTreeMap<&str, usize> =
            names.map(|name| (name, self.seats_used_in(name))).collect();
        members.iter().map(|member| used[member.zone.datacenter.as_str()]).collect()
    }

    /// Number of seats that the tables use in a datacenter that has enough members.
    pub(super) fn seats_used_in(&self, datacenter: &str) -> usize {
        let replicas = |table: &Table| usize::from(table.replicas_in(datacenter));
        self.record.tables.iter().map(replicas).max().unwrap_or(0)
    }

    /// Removes the last seats of groups that have fewer members than seats. No table uses these seats, because each group
    /// keeps as many members as its tables need.
    pub(super) fn drop_seats(&mut self) -> Result<(), Rejected> {
        let mut groups = self.groups();
        groups.retain(|group| (1..group.present).contains(&group.staying.len()));
        self.keep_first_seats(&groups, |group| group.staying.len(), &[]).map(drop)
    }

    /// Removes the seats that no table uses from each group in which the plan needs an owner of such a seat as a learner.
    /// Returns the moves of the plan with the new numbers of their seats.
    pub(super) fn drop_seats_in_the_way(
        &mut self,
        planned: &[PlannedMove],
    ) -> Result<Vec<PlannedMove>, Rejected> {
        let mut groups = self.groups();
        groups.retain(|group| self.has_seats_in_the_way(group, planned));
        self.keep_first_seats(&groups, Group::seats_used, planned)
    }

    /// Whether one of these moves gives a seat that tables use to the owner of a seat that they do not use.
    pub(super) fn has_seats_in_the_way(&self, group: &Group, planned: &[PlannedMove]) -> bool {
        let used = group.seats_used();
        let is_in_the_way = |it: &PlannedMove| {
            let row = self.record.owners.get(it.vnode.0 as usize)?;
            let learner = index_of(&self.record.members, it.to)?;
            let mut unused = group.seats(row).skip(used).map(|seat| row[usize::from(seat)]);
            Some(
                unused.any(|owner| owner == learner)
                    && group.seats(row).take(used).any(|seat| seat == it.seat),
            )
        };
        used < group.present && planned.iter().any(|it| is_in_the_way(it) == Some(true))
    }

    /// Removes all but the first `count` seats of these groups. The last seats of a datacenter may be in the middle of the
    /// row. So the seats behind them get other numbers, also in the moves of an earlier plan. Returns `planned` with these
    /// numbers, and without the moves of removed seats.
    fn keep_first_seats(
        &mut self,
        groups: &[Group],
        count: impl Fn(&Group) -> usize,
        planned: &[PlannedMove],
    ) -> Result<Vec<PlannedMove>, Rejected> {
        if groups.is_empty() {
            return Ok(planned.to_vec());
        }
        let dropped_of = |row: &Vec<u16>| -> Vec<u8> {
            groups.iter().flat_map(|group| group.seats(row).skip(count(group))).collect()
        };
        let dropped: Vec<Vec<u8>> = self.record.owners.iter().map(dropped_of).collect();
        let renumbered = |vnode: VnodeIndex, seat: u8| {
            let dropped = dropped.get(vnode.0 as usize).map_or(&[][..], Vec::as_slice);
            let before = dropped.iter().fold(0, |before, it| before + u8::from(*it < seat));
            (!dropped.contains(&seat)).then(|| seat - before)
        };
        for it in std::mem::take(&mut self.layout.moves) {
            match renumbered(it.vnode, it.seat) {
                Some(seat) => self.layout.moves.push(Move { seat, ..it }),
                None if it.is_joint => self.advance(it.vnode)?,
                None => {}
            }
        }
        for (row, dropped) in self.record.owners.iter_mut().zip(&dropped) {
            let seats = (0..=u8::MAX).zip(row.iter().copied());
            *row = seats.filter(|(seat, _)| !dropped.contains(seat)).map(|(_, it)| it).collect();
        }
        let planned = planned
            .iter()
            .filter_map(|it| Some(PlannedMove { seat: renumbered(it.vnode, it.seat)?, ..*it }));
        Ok(planned.collect())
    }
}
