//! What a plan for changes of members waits for. `quoit apply --wait` shows these problems, and no others.
//!
//! Each node says why its own part of the plan cannot go on. Only the members that are down cannot.

use std::collections::BTreeMap;

use quoit_protocol::status::PLAN_WAITS;
use quoit_ring::NodeId;
use serde_json::Value;

use super::ClusterView;
use crate::command;
use crate::problem::Problem;
use crate::text::list_text;

impl ClusterView {
    /// Returns the problems that keep the running plan from going on, each with its remedy.
    pub fn plan_waits(&self) -> Vec<Problem> {
        let mut reported: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
        for (node, status) in &self.answers {
            // A node that does not serve fully cannot carry out its moves, for example because its disk has failed.
            let is_hindered = status.state != "serving" && self.changes.needs(*node);
            let waits =
                status.problems.iter().filter(|it| is_hindered || it.starts_with(PLAN_WAITS));
            waits.for_each(|what| reported.entry(what).or_default().push(*node));
        }
        let reported = reported.into_iter().map(|(what, nodes)| {
            Problem::of_nodes(&nodes, format!("{}: {what}", list_text(&nodes)))
        });
        let voters = self.lost_voters(&self.outage()).filter(|_| !self.changes.are_over());
        voters.into_iter().chain(self.waiting_moves()).chain(reported).collect()
    }

    /// Returns the changes of members as JSON, with what their plan waits for.
    pub(crate) fn changes_json(&self) -> Value {
        let mut changes = self.changes.json();
        changes["waits"] = self.plan_waits().iter().map(Problem::json).collect();
        changes
    }

    /// Returns the problem that members serve although they were declared dead. Nodes of later versions refuse to, and
    /// report that themselves.
    pub(super) fn returned_members(&self) -> Option<Problem> {
        let serving = self.answers.iter().filter(|(_, status)| status.state == "serving");
        let nodes: Vec<NodeId> =
            serving.map(|(node, _)| *node).filter(|node| self.changes.is_dead(*node)).collect();
        let what =
            format!("removed, but running again: {}; writes there may be lost", list_text(&nodes));
        let remedy =
            format!("stop the process, or run `{} cancel` to keep the member", command::client());
        (!nodes.is_empty()).then(|| Problem::of_nodes(&nodes, what).remedied(remedy))
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::Member;
    use quoit_ring::layout::{Change, Staged, apply, plan};

    use super::*;
    use crate::members::Changes;
    use crate::sample::{self, view};

    /// The changes of a plan with which n4 joins, and n2 leaves or is removed.
    fn replacement(going: fn(NodeId) -> Staged) -> Changes {
        let record = sample::record();
        let joining = Member { id: NodeId(4), ..record.members[1].clone() };
        let staged = vec![going(NodeId(2)), Staged::Join(joining)];
        let record = apply(&record, &Change::Stage(staged.clone())).expect("possible changes");
        let planned = plan(&record, &staged).expect("possible changes");
        Changes::of(&apply(&record, &Change::Apply(planned)).expect("a valid plan"))
    }

    #[test]
    fn a_plan_waits_for_members_that_are_down_and_for_what_its_nodes_report() {
        let mut statuses = [1, 3, 4].map(|id| sample::status(id, &[2]));
        statuses[0].problems =
            vec!["the last reload was refused".into(), format!("{PLAN_WAITS} for x")];
        statuses[2].state = "degraded".into();
        statuses[2].problems = vec!["the disk is full".into()];
        let view =
            ClusterView { changes: replacement(Staged::Leave), ..view(statuses.to_vec(), &[2]) };
        let waits: Vec<String> = view.plan_waits().into_iter().map(|it| it.what).collect();
        assert_eq!(
            waits,
            [
                "n2 is down, and 4 moves wait for it",
                "n4: the disk is full",
                "n1: the plan waits for x"
            ]
        );
        assert_eq!(view.json()["changes"]["waits"][1]["nodes"][0], "n4");
    }

    #[test]
    fn a_removed_member_that_serves_is_a_problem() {
        let statuses = (1..=3).map(|id| sample::status(id, &[])).collect();
        let view = ClusterView { changes: replacement(Staged::Remove), ..view(statuses, &[]) };
        let problems = view.problems();
        assert_eq!(problems[0].nodes, [NodeId(2)]);
        assert!(problems[0].remedy.as_ref().is_some_and(|it| it.contains("quoit cancel")));
    }
}
