//! The status of all members, as each member reports it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use quoit_client::{Client, StatusError};
use quoit_protocol::status::NodeStatus;
use quoit_ring::{ClusterRecord, Member, NodeId};
use tokio::time::{Instant, timeout_at};

use crate::members::Changes;
use crate::text::list_text;

/// How long a member may take to answer.
pub const STATUS_PATIENCE: Duration = Duration::from_millis(1_500);
/// How long a member may take to answer if the other members cannot reach it. This is not 0, because the member may
/// have been started a moment ago.
const UNREACHABLE_PATIENCE: Duration = Duration::from_millis(200);

/// The cluster record, and the status of each member that answered.
pub struct ClusterView {
    /// The cluster record that the client had when it asked.
    pub record: std::sync::Arc<ClusterRecord>,
    /// The status of each member that answered.
    pub answers: BTreeMap<NodeId, NodeStatus>,
    /// The reason why each other member did not answer.
    pub silent: BTreeMap<NodeId, String>,
    /// The changes of members. Empty unless [`KnownChanges`](crate::members::KnownChanges) has added them.
    pub changes: Changes,
}

/// The other members that see a member as up, and those that see it as down.
#[derive(PartialEq, Eq)]
pub(super) struct Opinion {
    pub(super) up: Vec<NodeId>,
    pub(super) down: Vec<NodeId>,
}

/// The members that are down, and the datacenters in which others are up.
pub(super) struct Outage<'a> {
    pub(super) down: Vec<NodeId>,
    pub(super) datacenters_up: BTreeSet<&'a str>,
}

impl ClusterView {
    /// Asks all members for their status at the same time. Also returns an error text if this client's role
    /// does not allow the request.
    pub async fn ask(client: &Client, patience: Duration) -> (Self, Option<String>) {
        Self::ask_with(client, patience, patience, |node| client.status(node)).await
    }

    /// Like [`Self::ask`], but hardly waits for members that the others cannot reach: for commands that can do without
    /// their answers.
    pub async fn ask_reachable(client: &Client) -> (Self, Option<String>) {
        Self::ask_with(client, STATUS_PATIENCE, UNREACHABLE_PATIENCE, |node| client.status(node))
            .await
    }

    /// Like [`Self::ask`], but the answers also include the node's current activity.
    pub(crate) async fn ask_activity(
        client: &Client,
        patience: Duration,
    ) -> (Self, Option<String>) {
        Self::ask_with(client, patience, patience, |node| client.activity(node)).await
    }

    /// `unreachable_patience` is for members that the others cannot reach.
    async fn ask_with<F>(
        client: &Client,
        patience: Duration,
        unreachable_patience: Duration,
        ask: impl Fn(NodeId) -> F,
    ) -> (Self, Option<String>)
    where
        F: Future<Output = Result<NodeStatus, StatusError>>,
    {
        let (record, began) = (client.record(), Instant::now());
        let asked = record.members.iter().map(|member| {
            let (node, answer) = (member.id, ask(member.id));
            async move { (node, answer.await) }
        });
        let mut asked: FuturesUnordered<_> = asked.collect();
        let (answers, silent) = (BTreeMap::new(), BTreeMap::new());
        let mut view = Self { record, answers, silent, changes: Changes::default() };
        let mut forbidden = None;
        loop {
            let is_shorter = unreachable_patience < patience && view.lacks_only_unreachable();
            let patience = if is_shorter { unreachable_patience } else { patience };
            match timeout_at(began + patience, asked.next()).await {
                Ok(Some((node, Ok(status)))) => drop(view.answers.insert(node, status)),
                Ok(Some((node, Err(error)))) => {
                    if matches!(error, StatusError::Forbidden { .. }) {
                        forbidden = Some(error.to_string());
                    }
                    let member = view.record.member(node).expect("only members are asked");
                    view.silent.insert(node, silence_text(member, &error));
                }
                Ok(None) => return (view, forbidden),
                Err(_) => {
                    let why = format!("no answer within {} ms", patience.as_millis());
                    let missing: Vec<NodeId> = view.missing().collect();
                    view.silent.extend(missing.into_iter().map(|node| (node, why.clone())));
                    return (view, forbidden);
                }
            }
        }
    }

    /// The members that have not answered.
    pub fn silent_nodes(&self) -> Vec<NodeId> {
        self.silent.keys().copied().collect()
    }

    /// For each value that members report under this entry of their status, the names of these members.
    pub(super) fn groups_by(&self, entry: &str) -> Vec<String> {
        let mut groups = BTreeMap::<u64, Vec<NodeId>>::new();
        for (node, status) in &self.answers {
            if let Some(value) = status.counter(entry) {
                groups.entry(value).or_default().push(*node);
            }
        }
        BTreeSet::from_iter(groups.values()).into_iter().map(|nodes| list_text(nodes)).collect()
    }

    /// The members that may still answer.
    fn missing(&self) -> impl Iterator<Item = NodeId> {
        let members = self.record.members.iter().map(|member| member.id);
        members.filter(move |id| !self.answers.contains_key(id) && !self.silent.contains_key(id))
    }

    /// Whether the others cannot reach any of the members that may still answer.
    fn lacks_only_unreachable(&self) -> bool {
        self.missing().all(|id| {
            let opinion = self.opinion(id);
            opinion.up.is_empty() && !opinion.down.is_empty()
        })
    }

    /// Returns how the members that answered see another member.
    pub(super) fn opinion(&self, of: NodeId) -> Opinion {
        let mut opinion = Opinion { up: Vec::new(), down: Vec::new() };
        for (&observer, status) in &self.answers {
            if observer == of {
                continue;
            }
            if let Some(member) = status.members.iter().find(|member| member.node == of) {
                if member.up { &mut opinion.up } else { &mut opinion.down }.push(observer);
            }
        }
        opinion
    }

    /// Whether a member answers neither this client nor, as far as is known, any other member.
    pub fn is_down(&self, id: NodeId) -> bool {
        !self.answers.contains_key(&id) && self.opinion(id).up.is_empty()
    }

    /// Returns which members are down, as [`Self::is_down`] says.
    pub(super) fn outage(&self) -> Outage<'_> {
        let mut outage = Outage { down: Vec::new(), datacenters_up: BTreeSet::new() };
        for member in &self.record.members {
            if self.is_down(member.id) {
                outage.down.push(member.id);
            } else {
                outage.datacenters_up.insert(member.zone.datacenter.as_str());
            }
        }
        outage
    }

    /// Returns a member's state in one or two words. A member that does not answer is `down` only if no other
    /// member can reach it.
    pub fn state(&self, id: NodeId) -> String {
        if let Some(status) = self.answers.get(&id) {
            return status.state.clone();
        }
        if self.is_down(id) { "down" } else { "no answer" }.to_owned()
    }
}

/// Says why a member gave no answer, without its name and address: members with the same reason share one problem.
fn silence_text(member: &Member, error: &StatusError) -> String {
    let StatusError::Unreachable { trail, .. } = error else { return error.to_string() };
    let place = format!("at {}: ", member.address);
    let mut of_member = trail.entries.iter().rev().filter(|entry| entry.node == Some(member.id));
    let reason = of_member.find_map(|entry| entry.what.strip_prefix(&place));
    reason.map_or_else(|| error.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use quoit_client::{Trail, TrailEntry};

    use super::*;
    use crate::sample::{self, status, view};

    #[test]
    fn members_that_cannot_be_reached_for_the_same_reason_have_the_same_text() {
        for member in &sample::record().members {
            let what = format!("at {}: did not answer in time", member.address);
            let entries = vec![TrailEntry { node: Some(member.id), what }];
            let trail = Trail { attempts: 0, entries };
            let error = StatusError::Unreachable { node: member.id, trail };
            assert_eq!(silence_text(member, &error), "did not answer in time");
        }
    }

    #[test]
    fn a_member_that_the_others_cannot_reach_is_hardly_waited_for() {
        assert!(view(vec![status(1, &[3]), status(2, &[3])], &[]).lacks_only_unreachable());
        assert!(!view(vec![status(1, &[3]), status(2, &[])], &[]).lacks_only_unreachable());
        assert!(!view(vec![status(1, &[3])], &[]).lacks_only_unreachable(), "n2 may answer");
        assert!(!view(Vec::new(), &[]).lacks_only_unreachable());
    }
}
