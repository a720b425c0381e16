//! What `quoit status` says about whole datacenters.

use quoit_ring::{Level, NodeId};

use super::ClusterView;
use super::cluster_view::Outage;
use crate::command;
use crate::problem::Problem;
use crate::text::{list_text, names_text};

/// The levels that are shown as possible or impossible while a datacenter cannot be reached.
const LEVELS: [Level; 6] =
    [Level::One, Level::LocalOne, Level::LocalQuorum, Level::Quorum, Level::EachQuorum, Level::All];

impl ClusterView {
    /// Returns the datacenters that have no member which can be reached, if they count separately and others have one.
    /// Datacenters whose members are all to be removed do not count.
    pub(super) fn lost_datacenters(&self, outage: &Outage<'_>) -> Vec<&str> {
        if !self.record.is_separate() || outage.datacenters_up.is_empty() {
            return Vec::new();
        }
        let stays = |name: &str| {
            let mut members = self.record.members.iter();
            members.any(|it| it.zone.datacenter == name && !self.changes.is_removed(it.id))
        };
        let mut lost = self.record.datacenters();
        lost.retain(|name| !outage.datacenters_up.contains(*name) && stays(name));
        lost
    }

    /// Returns the problem that these datacenters cannot be reached, with the levels that work nonetheless.
    pub(super) fn lost_datacenters_problem(
        &self,
        outage: &Outage<'_>,
        lost: &[&str],
    ) -> Option<Problem> {
        if lost.is_empty() {
            return None;
        }
        let members = self.record.members.iter();
        let members = members.filter(|member| lost.contains(&member.zone.datacenter.as_str()));
        let nodes: Vec<NodeId> = members.map(|member| member.id).collect();
        let (possible, impossible): (Vec<Level>, Vec<Level>) =
            LEVELS.into_iter().partition(|level| self.is_possible_everywhere(*level, outage));
        let text = |levels: Vec<Level>| {
            let names: Vec<String> = levels.iter().map(Level::to_string).collect();
            if names.is_empty() { "no level".to_owned() } else { names_text(&names) }
        };
        let word = if lost.len() == 1 { "datacenter" } else { "datacenters" };
        let what = format!(
            "no node of {word} {} can be reached: requests at {} still succeed elsewhere, those at {} do not",
            names_text(lost),
            text(possible),
            text(impossible)
        );
        let ids: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
        Some(Problem::of_nodes(&nodes, what).remedied(format!(
            "check the network between the datacenters, and whether {} run; if their data is lost for good, run \
             `{} remove {}`",
            list_text(&nodes),
            command::client(),
            ids.join(" ")
        )))
    }

    /// Whether a level can be reached for all keys of all tables.
    fn is_possible_everywhere(&self, level: Level, outage: &Outage<'_>) -> bool {
        self.record.placements().into_iter().all(|placement| {
            self.record.vnodes.all().all(|vnode| self.is_possible(level, placement, vnode, outage))
        })
    }

    /// Returns the explanation that several datacenters count as one.
    pub fn shared_datacenters(&self) -> Option<String> {
        let names = self.record.datacenters();
        // Without a table, a client does not know whether datacenters count separately.
        let is_known = !self.record.tables.is_empty();
        if names.len() < 2 || !is_known || self.record.is_separate() {
            return None;
        }
        Some(format!(
            "The datacenters {} count as one: a key may have all its replicas in one of them, and local levels ask any \
             of them. To have replicas in each, copy the data into a new cluster with `{} snapshot create` and `quoit \
             restore`.",
            names_text(&names),
            command::client()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    /// The six nodes of [`sample::separate_record`]. Those that do not answer are down.
    fn view(answering: &[u64]) -> ClusterView {
        let (answering, silent): (Vec<u64>, Vec<u64>) =
            (1..=6).partition(|id| answering.contains(id));
        let answers = answering.iter().map(|id| sample::status(*id, &silent)).collect();
        ClusterView { record: sample::separate_record().into(), ..sample::view(answers, &silent) }
    }

    #[test]
    fn a_datacenter_that_cannot_be_reached_is_one_problem_with_the_levels_that_work() {
        let view = view(&[1, 2, 3]);
        assert_eq!(view.lost_datacenters(&view.outage()), ["dc2"]);
        let problems = view.problems();
        let of_nodes: Vec<&Problem> =
            problems.iter().filter(|problem| !problem.nodes.is_empty()).collect();
        assert_eq!(of_nodes.len(), 1, "{problems:?}");
        // The second table has three of its five replicas in dc1, but the first one only half of them.
        assert_eq!(
            of_nodes[0].what,
            "no node of datacenter dc2 can be reached: requests at one, local-one and local-quorum still succeed \
             elsewhere, those at quorum, each-quorum and all do not"
        );
        let remedy = of_nodes[0].remedy.as_ref().expect("there is something to do");
        assert!(remedy.contains("remove n4 n5 n6`"), "{remedy}");
    }

    #[test]
    fn a_datacenter_with_one_node_left_is_not_lost() {
        let view = view(&[1, 2, 3, 6]);
        assert!(view.lost_datacenters(&view.outage()).is_empty());
        let whats: Vec<String> = view.problems().into_iter().map(|problem| problem.what).collect();
        assert!(whats.iter().any(|what| what.starts_with("n4 and n5 are down")), "{whats:?}");
    }

    #[test]
    fn datacenters_that_count_as_one_are_explained() {
        let mut view = view(&[1, 2, 3, 4, 5, 6]);
        assert_eq!(view.shared_datacenters(), None);
        let mut record = sample::record();
        record.members[2].zone.datacenter = "dc2".to_owned();
        view.record = record.into();
        let text = view.shared_datacenters().expect("there are two datacenters");
        assert!(text.contains("The datacenters dc2 and local count as one: "), "{text}");
        view.record = sample::record().into();
        assert_eq!(view.shared_datacenters(), None);
    }
}
