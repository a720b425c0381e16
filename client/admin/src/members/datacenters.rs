//! Datacenters that a plan adds or removes, if they count separately.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::layout::after_moves;
use quoit_ring::{ClusterRecord, NodeId, VnodeIndex};

use crate::command;
use crate::status::tables_text;
use crate::text::{count_of, names_text};

/// What a plan changes for whole datacenters. Empty if they do not count separately.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct DatacenterChanges {
    /// Whether clients must name their datacenter from the start of the plan on, and did not have to before.
    pub(super) is_first: bool,
    /// Datacenters that will have replicas of all keys, and do not have them yet.
    pub(super) added: Vec<String>,
    /// Datacenters that will have no replicas any more.
    pub(super) removed: Vec<String>,
    /// Tables whose reads include all acknowledged writes before the plan, but not after it: their levels are fixed numbers
    /// such as `two`, which do not rise with the number of replicas.
    pub(super) tables: Vec<String>,
}

impl DatacenterChanges {
    /// Returns the changes of a plan. `present` is the cluster record before its start, and `started` the one right after.
    pub(super) fn of(present: &ClusterRecord, started: &ClusterRecord) -> Self {
        if !started.is_separate() {
            return Self::default();
        }
        let after = after_moves(started);
        let (before, future) = (datacenters_of_rows(present), datacenters_of_rows(&after));
        let has_several = |it: &ClusterRecord| it.is_separate() && it.datacenters().len() > 1;
        let rows = started.owners.len();
        let added = future.iter().filter(|(name, count)| {
            **count == rows && before.get(*name).is_none_or(|count| *count < rows)
        });
        let removed = before.keys().filter(|name| !future.contains_key(*name));
        let stop_meeting = present.visible_tables().filter(|table| {
            let options = &table.options;
            let replicas =
                |record: &ClusterRecord| record.replica_count(VnodeIndex(0), table.placement());
            options.do_levels_meet(replicas(present)) && !options.do_levels_meet(replicas(&after))
        });
        Self {
            is_first: !has_several(present) && has_several(started),
            added: added.map(|(name, _)| (*name).to_owned()).collect(),
            removed: removed.map(|name| (*name).to_owned()).collect(),
            tables: stop_meeting.map(|table| table.name.clone()).collect(),
        }
    }

    /// Returns a line for each change; empty if there is none.
    pub(super) fn render(&self) -> String {
        let mut text = String::new();
        for name in &self.added {
            text.push_str(&format!(
                "Datacenter {name} is added. Use local levels there once the plan has ended.\n"
            ));
        }
        if self.is_first {
            text.push_str(
                "From the start of this plan on, requests at local levels fail if their client does not name its \
                 datacenter: set it in all clients before.\n",
            );
        }
        for name in &self.removed {
            text.push_str(&format!(
                "Datacenter {name} is removed. Let its clients use other nodes before.\n"
            ));
        }
        if !self.tables.is_empty() {
            text.push_str(&format!(
                "Afterwards, reads of {} may miss recent writes, because their levels are too low for the new number of \
                 replicas: choose quorum with `{} tables alter TABLE --r quorum --w quorum`.\n",
                tables_text(self.tables.clone()),
                command::client()
            ));
        }
        text
    }
}

/// For each datacenter, the number of virtual nodes that have an owner there. Datacenters without any are left out.
fn datacenters_of_rows(record: &ClusterRecord) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for row in &record.owners {
        let owners = row.iter().map(|owner| &record.members[usize::from(*owner)]);
        let names: BTreeSet<&str> = owners.map(|owner| owner.zone.datacenter.as_str()).collect();
        names.into_iter().for_each(|name| *counts.entry(name).or_default() += 1);
    }
    counts
}

/// The removal of a datacenter from one virtual node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Removal {
    pub(super) vnode: VnodeIndex,
    pub(super) datacenter: String,
    /// The owners of the virtual node. The removal waits for each of them that was not declared dead.
    pub(super) owners: Vec<NodeId>,
}

/// Returns the unfinished removals of datacenters.
pub(super) fn removals(record: &ClusterRecord) -> Vec<Removal> {
    let removal = |it: quoit_ring::layout::Closing| {
        let row = &record.owners[it.vnode.0 as usize];
        let owner = |index: u16| &record.members[usize::from(index)];
        let first = row.get(usize::from(it.seat)).map(|index| owner(*index));
        Removal {
            vnode: it.vnode,
            datacenter: first.map_or_else(String::new, |first| first.zone.datacenter.clone()),
            owners: row.iter().map(|index| owner(*index).id).collect(),
        }
    };
    record.closings().filter(|it| it.only.is_none()).map(removal).collect()
}

/// Returns a line about the removals that are left; empty if there are none.
pub(super) fn removals_text(removals: &[Removal]) -> String {
    if removals.is_empty() {
        return String::new();
    }
    let names: BTreeSet<&str> = removals.iter().map(|it| it.datacenter.as_str()).collect();
    let names: Vec<&str> = names.into_iter().collect();
    let datacenters = if names.len() == 1 { "datacenter" } else { "datacenters" };
    let left = count_of(removals.len() as u64, "vnode");
    format!("  {datacenters} {} to be removed: {left} left\n", names_text(&names))
}

#[cfg(test)]
mod tests {
    use quoit_ring::Level;
    use quoit_ring::layout::{Change, Staged, apply, plan, rows_after};
    use quoit_ring::{Member, Zone};

    use super::*;
    use crate::sample;

    /// The record right after the start of a plan for these changes.
    fn started(record: &ClusterRecord, staged: &[Staged]) -> ClusterRecord {
        let record = apply(record, &Change::Stage(staged.to_vec())).expect("possible changes");
        let plan = plan(&record, staged).expect("possible changes");
        apply(&record, &Change::Apply(plan)).expect("a valid plan")
    }

    fn joins(model: &Member) -> Vec<Staged> {
        let zone = |id: u64| Zone { datacenter: "dc2".to_owned(), rack: format!("r{id}") };
        let join = |id| Staged::Join(Member { id: NodeId(id), zone: zone(id), ..model.clone() });
        (4..=6).map(join).collect()
    }

    #[test]
    fn a_plan_names_datacenters_that_come_and_go_and_tables_whose_levels_become_too_low() {
        let mut record = sample::record();
        record.tables[0].options.read_level = Level::Two;
        record.tables[0].options.write_level = Level::Two;
        let adding = started(&record, &joins(&record.members[0]));
        let changes = DatacenterChanges::of(&record, &adding);
        assert_eq!((&changes.added, &changes.removed), (&vec!["dc2".to_owned()], &Vec::new()));
        assert_eq!(changes.tables, ["unicode"]);
        let text = changes.render();
        assert!(text.starts_with("Datacenter dc2 is added."), "{text}");
        assert!(text.contains("reads of unicode may miss recent writes"), "{text}");
        assert!(text.contains("set it in all clients before"), "{text}");

        // Before the plan has ended, the members of dc2 may leave again.
        let leaving: Vec<Staged> = (4..=6).map(|id| Staged::Leave(NodeId(id))).collect();
        let mut added = adding;
        let layout = added.layout.as_mut().expect("it has one");
        let moves = std::mem::take(&mut layout.moves);
        added.owners = rows_after(&added, moves.iter());
        let removing = started(&added, &leaving);
        let changes = DatacenterChanges::of(&added, &removing);
        assert_eq!((&changes.added, &changes.removed), (&Vec::new(), &vec!["dc2".to_owned()]));
        assert!(!changes.is_first);
        let removals = removals(&removing);
        assert_eq!((removals.len(), removals[0].owners.len()), (4, 6));
        assert_eq!(removals_text(&removals), "  datacenter dc2 to be removed: 4 vnodes left\n");
        assert_eq!(removals_text(&[]), "");
    }

    #[test]
    fn nothing_is_said_in_one_datacenter() {
        let record = sample::record();
        let mut member = joins(&record.members[0]).remove(0);
        if let Staged::Join(member) = &mut member {
            member.zone.datacenter = "local".to_owned();
        }
        let started = started(&record, &[member]);
        assert_eq!(DatacenterChanges::of(&record, &started), DatacenterChanges::default());
        assert_eq!(DatacenterChanges::default().render(), "");
    }
}
