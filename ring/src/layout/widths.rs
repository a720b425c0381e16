//! The seats of the rows when tables are created and dropped. Only seats change that no other table uses, so no data moves.

use std::collections::BTreeMap;

use super::draft::Draft;
use super::racks::Racks;
use super::{Layout, Rejected};
use crate::{
    ClusterRecord, Code, CodeError, Member, Placement, REPLICAS_MAX, Table, VnodeIndex, Zone,
};

/// Number of seats that a row keeps if tables are dropped. It is the default N, so the next table probably needs them.
const SEATS_KEPT: usize = 3;

/// Gives each row the seats that a new table with this `replication` needs, as even over the racks as the seats of the other
/// tables allow. Call it for the record to which the table was added, as the last one; the epoch stays the same.
///
/// If datacenters count separately, each gets as many seats as the table uses there, or as it has members that are not to
/// leave, if these are fewer. A row stays as it is in a datacenter that lacks seats which other tables use: new owners would
/// lack the data of these tables. A plan opens such seats.
///
/// A record without a layout is returned as it is.
///
/// # Errors
///
/// If rows must become longer: [`Rejected::PlanRunning`] while moves are left, because a longer row could contain a learner
/// already. [`Rejected::TooFewMembers`] if fewer members stay than the table needs. [`Rejected::TooManyReplicas`] if
/// datacenters count separately, and would have too many replicas together.
pub fn widen(record: &ClusterRecord, placement: Placement) -> Result<ClusterRecord, Rejected> {
    let others = match record.tables.split_last() {
        Some((new, others)) if new.placement() == placement => others,
        _ => record.tables.as_slice(),
    };
    widen_beside(record, others, placement)
}

/// As [`widen`], for a bucket with this placement and this code. The record gets a layout if it has none: only then do
/// the seats behind the first owners follow the racks.
///
/// # Errors
///
/// [`Rejected::Code`], or [`Rejected::PlanRunning`] as in [`widen`].
pub fn widen_for_code(
    record: &ClusterRecord,
    bucket: Placement,
    code: Code,
) -> Result<ClusterRecord, Rejected> {
    let mut next = Draft::new(record)?.whole();
    next.epoch = record.epoch;
    next.layout.iter_mut().for_each(|layout| layout.roster = record.epoch);
    let next = widen_beside(&widen(&next, bucket)?, &next.tables, code.width().into())?;
    next.check_codes().map_err(Rejected::Code)?;
    match next.vnodes.all().all(|vnode| next.is_crowded(vnode, code)) {
        true => Err(Rejected::Code(CodeError::Racks(code))),
        false => Ok(next),
    }
}

/// As [`widen`]. The seats that `others` use keep their owners.
pub(super) fn widen_beside(
    record: &ClusterRecord,
    others: &[Table],
    placement: Placement,
) -> Result<ClusterRecord, Rejected> {
    let mut next = record.clone();
    let Some(layout) = &record.layout else { return Ok(next) };
    // Without the layout, the walk around the ring includes the members that own nothing yet.
    let walked = ClusterRecord { layout: None, ..record.clone() };
    let mut is_short = false;
    for datacenter in record.seat_groups() {
        let group = Seats::new(&walked, layout, datacenter);
        let used = seats_used(others, datacenter);
        let wanted = match datacenter {
            Some(name) => record.replicas_in(name, placement).min(group.staying),
            None => record.replicas_max(placement).into(),
        };
        for (vnode, row) in record.vnodes.all().zip(&mut next.owners) {
            let mut owners: Vec<u16> = row.iter().copied().filter(|it| group.has(*it)).collect();
            // A datacenter without seats is being added.
            if datacenter.is_some() && owners.len() < used.min(group.staying).max(1) {
                continue;
            }
            is_short |= owners.len() < wanted;
            if layout.moves.is_empty() && wanted > used && !group.is_even(&owners, wanted) {
                group.choose(vnode, &mut owners, used, wanted);
                group.put(owners, row);
            }
        }
    }
    if !is_short {
        return Ok(next);
    }
    if !layout.moves.is_empty() {
        return Err(Rejected::PlanRunning);
    }
    let staying = record.members.len() - layout.leaving.len() - layout.dead.len();
    let needed = usize::from(record.replicas_max(placement));
    // A datacenter may have left or been lost since a change of N was applied. The change then ends with the members that are left,
    // as it does if that happens at a later stage.
    let is_applied = layout.rescaling().is_some_and(|it| it.announced == Some(placement));
    if staying < needed && !(layout.is_separate && is_applied) {
        return Err(Rejected::TooFewMembers { staying, needed });
    }
    match next.owners.iter().map(Vec::len).max() {
        Some(replicas) if layout.is_separate && replicas > REPLICAS_MAX => {
            Err(Rejected::TooManyReplicas(replicas))
        }
        _ => Ok(next),
    }
}

/// Takes the seats out of each row that only a dropped table has used. Call it for the record from which the table was
/// removed; the epoch stays the same. Plans would otherwise go on balancing seats that hold no data.
///
/// A record without a layout is returned as it is, and so is one with unfinished moves, because these name seats.
pub fn narrow(record: &ClusterRecord, dropped: &Table) -> ClusterRecord {
    let mut next = record.clone();
    if record.layout.as_ref().is_none_or(|layout| !layout.moves.is_empty()) {
        return next;
    }
    for datacenter in record.seat_groups() {
        let kept = seats_used(&record.tables, datacenter).max(SEATS_KEPT);
        let coded = dropped.code().map_or(0, Code::width).into();
        if seats_used(std::slice::from_ref(dropped), datacenter).max(coded) <= kept {
            continue;
        }
        for row in &mut next.owners {
            let mut rank = 0;
            row.retain(|owner| {
                let is_near = is_in(&record.members[usize::from(*owner)], datacenter);
                rank += usize::from(is_near);
                !is_near || rank <= kept
            });
        }
    }
    next
}

impl ClusterRecord {
    /// The datacenters that have seats of their own. `None` stands for all members together.
    pub fn seat_groups(&self) -> Vec<Option<&str>> {
        match self.is_separate() {
            true => self.datacenters().into_iter().map(Some).collect(),
            false => vec![None],
        }
    }
}

fn is_in(member: &Member, datacenter: Option<&str>) -> bool {
    datacenter.is_none_or(|name| member.zone.datacenter == name)
}

fn seats_used(tables: &[Table], datacenter: Option<&str>) -> usize {
    let seats = |table: &Table| datacenter.map_or(table.replicas_max(), |it| table.replicas_in(it));
    tables.iter().map(seats).max().map_or(0, usize::from)
}

/// The seats that the members of one datacenter share, or all members.
struct Seats<'a> {
    /// The record without its layout.
    record: &'a ClusterRecord,
    layout: &'a Layout,
    datacenter: Option<&'a str>,
    /// Number of members that are not to leave, in all and in each rack.
    staying: usize,
    sizes: BTreeMap<&'a Zone, usize>,
    /// For each number of seats their weight if they are even over the racks.
    least: Vec<usize>,
}

impl<'a> Seats<'a> {
    fn new(record: &'a ClusterRecord, layout: &'a Layout, datacenter: Option<&'a str>) -> Self {
        let members = record.members.iter();
        let members = members.filter(|it| is_in(it, datacenter) && !layout.is_leaving(it.id));
        let mut sizes = BTreeMap::new();
        members.clone().for_each(|member| *sizes.entry(&member.zone).or_default() += 1);
        let least = Racks::of(members).least_weights(u8::MAX.into());
        Self { record, layout, datacenter, staying: sizes.values().sum(), sizes, least }
    }

    fn member(&self, index: u16) -> &'a Member {
        &self.record.members[usize::from(index)]
    }

    fn has(&self, member: u16) -> bool {
        is_in(self.member(member), self.datacenter)
    }

    fn stays(&self, member: u16) -> bool {
        self.has(member) && !self.layout.is_leaving(self.member(member).id)
    }

    /// Number of these owners in a rack.
    fn count(&self, owners: &[u16], rack: &Zone) -> usize {
        owners.iter().filter(|owner| self.member(**owner).zone == *rack).count()
    }

    /// Whether there are `width` owners, and these first ones are even over the racks.
    fn is_even(&self, owners: &[u16], width: usize) -> bool {
        let Some(first) = owners.get(..width) else { return false };
        let weight: usize = first.iter().map(|it| self.count(first, &self.member(*it).zone)).sum();
        self.least.get(width).is_none_or(|least| weight <= *least)
    }

    /// Chooses the owners behind the first `used` ones anew, until there are at least `wanted`. Each comes from a rack that
    /// has the fewest so far. Present owners are preferred, and then the members that come first on the ring.
    ///
    /// Lost members keep the seats that tables use until a plan moves them. Other owners would lack the data.
    fn choose(&self, vnode: VnodeIndex, owners: &mut Vec<u16>, used: usize, wanted: usize) {
        let width = wanted.max(owners.len());
        let unused = owners.split_off(used.min(owners.len()));
        while owners.len() < width {
            let staying: Vec<u16> = owners.iter().copied().filter(|it| self.stays(*it)).collect();
            let racks =
                self.sizes.iter().filter(|(rack, size)| self.count(&staying, rack) < **size);
            let fewest =
                racks.map(|(rack, _)| self.count(owners, rack)).min().unwrap_or(usize::MAX);
            let others = self.record.walk_indexes(vnode).filter(|member| self.stays(*member));
            let next = unused.iter().copied().chain(others).find(|member| {
                !owners.contains(member) && self.count(owners, &self.member(*member).zone) <= fewest
            });
            let Some(next) = next else { return };
            owners.push(next);
        }
    }

    /// Gives the group's seats in a row to these owners. New seats come behind the present ones.
    fn put(&self, owners: Vec<u16>, row: &mut Vec<u16>) {
        let end = row.iter().rposition(|owner| self.has(*owner)).map_or(row.len(), |last| last + 1);
        let mut owners = owners.into_iter();
        let seats = row.iter_mut().filter(|owner| self.has(**owner));
        seats.zip(&mut owners).for_each(|(seat, owner)| *seat = owner);
        row.splice(end..end, owners);
    }
}
