//! What a plan means for the racks: which replicas share one afterwards, and whether more do meanwhile.

use quoit_ring::ClusterRecord;
use quoit_ring::layout::{RackCount, after_moves};
use serde_json::Value;

use crate::status::{rack_json, rack_text};
use crate::text::count_of;

/// The racks of the replicas before and after a plan.
pub struct RackChanges {
    before: Vec<RackCount>,
    after: Vec<RackCount>,
    /// Number of virtual nodes in which a rack may have more replicas during the plan than before and after it.
    cycles: usize,
    /// Number of virtual nodes in which one rack has more fragments than the code can lose after the plan, but not before.
    crowded: usize,
}

impl RackChanges {
    /// `present` is the cluster record before the start of the plan, and `started` the one right after.
    pub fn of(present: &ClusterRecord, started: &ClusterRecord) -> Self {
        let (ended, crowded) = (after_moves(started), present.crowded_vnodes());
        Self {
            crowded: ended
                .crowded_vnodes()
                .iter()
                .filter(|it| crowded.binary_search(it).is_err())
                .count(),
            before: present.rack_counts(),
            after: ended.rack_counts(),
            cycles: started.rack_cycles().len(),
        }
    }

    /// Why the plan starts only with `--force`, if it does.
    pub(super) fn force_text(&self) -> Option<String> {
        if self.crowded > 0 {
            return Some(format!(
                "In {}, one rack gets more fragments than the erasure code of a bucket can lose",
                count_of(self.crowded as u64, "vnode")
            ));
        }
        (self.cycles > 0).then(|| {
            format!(
                "In {}, racks exchange seats, so one rack may hold more replicas during the plan than before and after it",
                count_of(self.cycles as u64, "vnode")
            )
        })
    }

    /// Returns a line for each N whose replicas share racks after the plan; empty if there is nothing to say. In a single
    /// rack, that goes without saying.
    pub fn render(&self) -> String {
        let is_uneven = |counts: &[RackCount]| counts.iter().any(|count| count.uneven > 0);
        let shared =
            self.after.iter().filter(|it| it.uneven > 0 || (it.majority > 0 && it.racks > 1));
        let mut lines: Vec<String> =
            shared.map(|it| format!("Racks: {}.", rack_text(it))).collect();
        if is_uneven(&self.after) {
            lines.push(
                "A member cannot move to another seat of a vnode that it owns. Further plans spread the rest, if there are \
                 more members than the greatest N."
                    .to_owned(),
            );
        } else if is_uneven(&self.before) {
            lines.push(
                "Afterwards, all replicas are as even over the racks as they can be.".to_owned(),
            );
        }
        lines.extend(self.force_text().map(|text| text + "."));
        lines.into_iter().map(|line| line + "\n").collect()
    }

    /// The counts after the plan.
    pub fn json(&self) -> Value {
        self.after.iter().map(rack_json).collect()
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::layout::{Layout, Move};
    use quoit_ring::{Member, NodeId, VnodeIndex};

    use super::*;
    use crate::sample;

    #[test]
    fn a_plan_names_the_replicas_that_share_a_rack_and_the_racks_that_exchange_seats() {
        let mut record = sample::record();
        assert_eq!(RackChanges::of(&record, &record).render(), "");

        // n4 is in the rack of n1, and n5 in that of n2.
        let twin = |at: usize, id| Member { id: NodeId(id), ..record.members[at].clone() };
        record.members.extend([twin(0, 4), twin(1, 5)]);
        record.owners = vec![vec![0, 1, 2], vec![0, 1, 2], vec![0, 1, 2], vec![0, 3, 2]];
        let to = |seat, to| Move { vnode: VnodeIndex(0), seat, to, is_joint: false };
        record.layout = Some(Layout { moves: vec![to(0, 4), to(1, 3)], ..Layout::default() });
        let changes = RackChanges::of(&record, &record);
        let text = changes.render();
        assert!(text.starts_with("Racks: with N=3, the replicas of 1 vnode could be"), "{text}");
        assert!(
            changes.force_text().is_some_and(|it| it.starts_with("In 1 vnode, racks exchange"))
        );
        assert_eq!(changes.json()[0]["majority_vnodes"], 1);
    }
}
