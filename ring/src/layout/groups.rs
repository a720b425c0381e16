//! Groups of members that share seats: all members or, if datacenters count separately, those of each datacenter.
//!
//! A seat moves only within its group. So the owners of each group are planned and checked on their own.

use std::collections::BTreeMap;

use super::Rejected;
use super::draft::Draft;
use crate::{Member, Table};

/// Members that may replace each other.
pub(super) struct Group {
    /// The members that are not to leave, ascending by id.
    pub(super) staying: Vec<Member>,
    /// Number of seats that the group is to have in each row. 0 if all its members are to leave.
    pub(super) width: usize,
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
            return vec![self.group(|_| true)];
        }
        let group = |name: &str| {
            let group = self.group(|member| member.zone.datacenter == name);
            let wanted = self.seats_used_in(name).max(group.present).max(1);
            Group { width: wanted.min(group.staying.len()), ..group }
        };
        let groups = self.record.datacenters().into_iter().map(group);
        groups.filter(|group| group.width > 0 || group.present > 0).collect()
    }

    fn group(&self, belongs: impl Fn(&Member) -> bool) -> Group {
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
        let group = Group { staying, width: 0, present: 0, belongs, indexes };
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
        if !self.layout.is_separate {
            for group in groups {
                self.record.owners.iter_mut().for_each(|row| row.truncate(group.staying.len()));
            }
            return Ok(());
        }
        if groups.is_empty() {
            return Ok(());
        }
        // The last seats of a datacenter may be in the middle of the row. So the seats behind them get other numbers, also
        // in the moves of an earlier plan.
        let is_dropped = |row: &[u16], seat: u8| {
            let mut dropped =
                groups.iter().flat_map(|group| group.seats(row).skip(group.staying.len()));
            dropped.any(|dropped| dropped == seat)
        };
        let kept_of = |row: &Vec<u16>| -> Vec<u8> {
            (0..=u8::MAX).take(row.len()).filter(|seat| !is_dropped(row, *seat)).collect()
        };
        let kept: Vec<Vec<u8>> = self.record.owners.iter().map(kept_of).collect();
        for mut it in std::mem::take(&mut self.layout.moves) {
            let (row, kept) =
                (&self.record.owners[it.vnode.0 as usize], &kept[it.vnode.0 as usize]);
            let seat = match usize::from(it.seat).checked_sub(row.len()) {
                Some(behind) => Some(kept.len() + behind),
                None => kept.iter().position(|seat| *seat == it.seat),
            };
            if let Some(seat) = seat.and_then(|seat| u8::try_from(seat).ok()) {
                it.seat = seat;
                self.layout.moves.push(it);
            } else if it.is_joint {
                self.advance(it.vnode)?;
            }
        }
        for (row, kept) in self.record.owners.iter_mut().zip(kept) {
            *row = kept.into_iter().map(|seat| row[usize::from(seat)]).collect();
        }
        Ok(())
    }
}
