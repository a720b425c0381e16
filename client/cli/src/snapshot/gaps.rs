//! Finds the snapshots of which the members do not have all parts, and the parts that lack data.

use std::collections::{BTreeMap, BTreeSet};

use quoit_admin::{ask_nodes, count_of, list_text, nodes_json, successes};
use quoit_client::Client;
use quoit_protocol::snapshot::{Origin, PartGaps};
use quoit_ring::NodeId;
use serde_json::{Value, json};

use super::{ANSWER_TIMEOUT, member_ids};
use crate::command;

/// What is wrong with each snapshot that is not whole, by name.
#[derive(Debug, Default)]
pub(super) struct Gaps(BTreeMap<String, Gap>);

#[derive(Debug)]
struct Gap {
    /// The members of that time that have left the cluster, or have answered without a part.
    missing: Vec<NodeId>,
    /// Whether the parts belong to several snapshots with the same name.
    is_mixed: bool,
}

impl Gaps {
    /// Asks these nodes which snapshots they have parts of. No gap is reported for a node that does not answer, or whose
    /// version does not know the request.
    pub(super) async fn ask(client: &Client, nodes: impl Iterator<Item = NodeId>) -> Self {
        let answers = ask_nodes(nodes, ANSWER_TIMEOUT, |node| client.snapshot_origins(node)).await;
        let origins = successes(answers).into_iter().map(|(node, it)| (node, it.snapshots));
        Self::of(&origins.collect(), &member_ids(client))
    }

    fn of(answers: &BTreeMap<NodeId, Vec<Origin>>, members: &[NodeId]) -> Self {
        let names: BTreeSet<&String> = answers.values().flatten().map(|it| &it.name).collect();
        let gap = |name: &String| {
            let parts = || answers.values().flatten().filter(|origin| origin.name == *name);
            let is_missing = |node: &NodeId| match answers.get(node) {
                Some(origins) => origins.iter().all(|origin| origin.name != *name),
                None => !members.contains(node),
            };
            let former: BTreeSet<NodeId> = parts().flat_map(|it| &it.members).copied().collect();
            let missing: Vec<NodeId> = former.into_iter().filter(is_missing).collect();
            let is_mixed = parts().filter_map(|it| it.id).collect::<BTreeSet<_>>().len() > 1;
            (is_mixed || !missing.is_empty()).then(|| (name.clone(), Gap { missing, is_mixed }))
        };
        Self(names.into_iter().filter_map(gap).collect())
    }

    pub(super) fn render(&self) -> String {
        let mut text = String::new();
        for (name, Gap { missing, is_mixed }) in &self.0 {
            if *is_mixed {
                text += &format!(
                    "{name} is the name of different snapshots, whose parts cannot be restored together\n"
                );
            }
            if !missing.is_empty() {
                text += &format!(
                    "{name} is incomplete: the cluster lacks the parts of {}; `{} restore --dry-run` says whether the \
                     folders that you have are enough\n",
                    list_text(missing),
                    command::program()
                );
            }
        }
        text
    }

    pub(super) fn json(&self) -> Value {
        let gap = |(name, gap): (&String, &Gap)| {
            let missing = nodes_json(&gap.missing);
            json!({ "snapshot": name, "missing": missing, "mixed": gap.is_mixed })
        };
        self.0.iter().map(gap).collect()
    }
}

/// Asks these nodes for which replicas their parts of a snapshot do not count.
pub(super) async fn part_gaps(
    client: &Client,
    name: &str,
    nodes: impl Iterator<Item = NodeId>,
) -> Vec<(NodeId, Result<PartGaps, String>)> {
    let answers = ask_nodes(nodes, ANSWER_TIMEOUT, |node| client.snapshot_gaps(node, name)).await;
    let gaps = answers.into_iter().map(|(node, answer)| match answer {
        Some(answer) => (node, answer.map_err(|error| crate::failure::one_line(&error))),
        None => (node, Err(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()))),
    });
    gaps.collect()
}

/// Describes the gaps of a part; `None` if it has none.
pub(super) fn gap_text(name: &str, node: NodeId, gaps: &PartGaps) -> Option<String> {
    let vnodes = BTreeSet::from_iter(gaps.replicas.iter().map(|(vnode, _)| vnode));
    let count = count_of(vnodes.len() as u64, "virtual node");
    (!vnodes.is_empty()).then(|| {
        format!("{name} on {node} does not count in {count}: data was lost, or a disk had failed")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_missing_if_their_nodes_have_left_or_lost_them_but_not_if_these_are_silent() {
        let origin = |name: &str, id, members: u64| Origin {
            name: name.to_owned(),
            id,
            members: (1..=members).map(NodeId).collect(),
        };
        let first = vec![
            origin("left", None, 4),
            origin("lost", None, 3),
            origin("twice", Some(1), 3),
            origin("whole", Some(3), 3),
        ];
        let second =
            vec![origin("left", None, 4), origin("twice", Some(2), 3), origin("whole", None, 3)];
        let answers = [(NodeId(1), first), (NodeId(2), second)].into();
        let gaps = Gaps::of(&answers, &[1, 2, 3].map(NodeId));
        let expected = json!([
            { "snapshot": "left", "missing": ["n4"], "mixed": false },
            { "snapshot": "lost", "missing": ["n2"], "mixed": false },
            { "snapshot": "twice", "missing": [], "mixed": true },
        ]);
        assert_eq!(gaps.json(), expected);
        assert!(gaps.render().starts_with("left is incomplete: the cluster lacks the parts of n4"));
    }
}
