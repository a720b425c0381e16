//! What `quoit status` says about the places of replicas: racks that have too many, and levels that lack some.

use quoit_ring::UnmetLevel;
use quoit_ring::layout::RackCount;
use serde_json::{Value, json};

use super::ClusterView;
use crate::command;
use crate::members::growth::Lack;
use crate::problem::Problem;
use crate::text::count_of;

impl ClusterView {
    /// Returns the problems that last while all members are up, until members or tables change.
    pub(super) fn placement_problems(&self) -> Vec<Problem> {
        let quoit = command::client();
        let unmet = |unmet: UnmetLevel| {
            Problem::of_cluster(format!("{unmet}, so requests at this level are refused")).remedied(
                format!(
                    "run `{quoit} tables alter {} --r quorum --w quorum`, or add members",
                    unmet.table
                ),
            )
        };
        let mut problems: Vec<Problem> =
            self.record.unmet_levels().into_iter().map(unmet).collect();
        problems.extend(self.changes.lacks.iter().map(Lack::problem));
        // A running plan spreads the replicas.
        if self.changes.learners().is_empty() {
            let uneven = self.record.rack_counts().into_iter().filter(|count| count.uneven > 0);
            problems.extend(uneven.map(|count| {
                Problem::of_cluster(rack_text(&count)).remedied(format!(
                    "run `{quoit} plan` and `{quoit} apply`; if there is nothing to move, add a member first"
                ))
            }));
            problems.extend(self.crowded_racks());
        }
        problems
    }

    fn crowded_racks(&self) -> Option<Problem> {
        let count = Some(self.record.crowded_vnodes().len() as u64).filter(|count| *count > 0)?;
        let what = format!(
            "in {}, one rack has more fragments than the erasure code of a bucket can lose, so new chunks keep their replicas there",
            count_of(count, "vnode")
        );
        let quoit = command::client();
        let remedy =
            format!("add members in further racks, and run `{quoit} plan` and `{quoit} apply`");
        Some(Problem::of_cluster(what).remedied(remedy))
    }

    /// Returns the counts for each N in use.
    pub(super) fn racks_json(&self) -> Value {
        self.record.rack_counts().iter().map(rack_json).collect()
    }
}

/// Describes the replicas of one N that share racks.
pub(crate) fn rack_text(count: &RackCount) -> String {
    let place = count.datacenter.as_ref().map_or_else(String::new, |name| format!(" in {name}"));
    let vnodes = |count: usize| count_of(count as u64, "vnode");
    let majority =
        format!("one rack holds a majority of the replicas of {}", vnodes(count.majority));
    let text = match count.uneven {
        0 => format!("{majority}, which these {} racks cannot avoid", count.racks),
        uneven => format!(
            "the replicas of {} could be spread better over the racks; {majority}",
            vnodes(uneven)
        ),
    };
    format!("with N={}{place}, {text}", count.replication)
}

pub(crate) fn rack_json(count: &RackCount) -> Value {
    json!({
        "datacenter": count.datacenter,
        "n": count.replication,
        "racks": count.racks,
        "uneven_vnodes": count.uneven,
        "majority_vnodes": count.majority,
    })
}

#[cfg(test)]
mod tests {
    use quoit_ring::{ClusterRecord, Level};

    use super::*;
    use crate::sample;

    fn view(record: ClusterRecord) -> ClusterView {
        ClusterView { record: record.into(), ..sample::view(Vec::new(), &[]) }
    }

    #[test]
    fn replicas_in_one_rack_are_a_problem_only_if_other_racks_could_have_them() {
        let mut record = sample::separate_record();
        record.members[4].zone = record.members[3].zone.clone();
        let view = view(record);
        let whats: Vec<String> = view.placement_problems().into_iter().map(|it| it.what).collect();
        assert_eq!(
            whats,
            [
                "with N=2 in dc2, the replicas of 1 vnode could be spread better over the racks; one rack holds a \
              majority of the replicas of 1 vnode"
            ]
        );
        let unavoidable = &view.racks_json()[2];
        assert_eq!(
            (&unavoidable["uneven_vnodes"], &unavoidable["majority_vnodes"]),
            (&0.into(), &4.into())
        );
    }

    #[test]
    fn a_level_that_asks_for_more_replicas_than_there_are_is_a_problem() {
        let mut record = sample::separate_record();
        record.owners.iter_mut().for_each(|row| drop(row.drain(..3)));
        record.tables[1].options.write_level = Level::Three;
        let problems = view(record).placement_problems();
        assert_eq!(problems.len(), 1);
        assert!(problems[0].what.starts_with("the level three of table carts"), "{problems:?}");
    }
}
