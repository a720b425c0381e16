//! The changes of members that are staged or in progress, for `quoit status`, `quoit top` and the web page.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use quoit_client::Client;
use quoit_protocol::members::CopyingStatus;
use quoit_protocol::status::RING_PARTS;
use quoit_ring::layout::{RunningMove, Staged};
use quoit_ring::{ClusterRecord, Epoch, Names, NodeId, VnodeCount};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::datacenters::{Removal, removals, removals_text};
use super::disks::Disks;
use super::growth::Lack;
use super::rescaling::ReplicaChange;
use crate::command;
use crate::json::nodes_json;
use crate::problem::Problem;
use crate::status::ClusterView;
use crate::text::{bytes_text, count_text, list_text, uptime_text};

/// Time in which [`CopyingStatus::recent_bytes`] were copied, in seconds.
const RECENT_SECONDS: u64 = 10;
/// Minimum time that is shown as the time left, in seconds. The estimate considers only how long data is copied, and
/// the other steps of the moves take some seconds.
const SECONDS_LEFT_MIN: u64 = 30;
/// Maximum number of members whose names are listed as the sources of a learner.
const SOURCES_LISTED_MAX: usize = 3;

/// The changes of members that are staged or in progress. Empty if there are none.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// Version of the cluster record that has these changes.
    pub epoch: Epoch,
    /// The names of the nodes in this record.
    pub names: Names,
    staged: Vec<Staged>,
    /// Members that have joined with the running plan.
    joining: Vec<NodeId>,
    leaving: Vec<NodeId>,
    /// Members that an operator has declared dead.
    dead: Vec<NodeId>,
    moves: Vec<RunningMove>,
    /// The virtual nodes from which a datacenter is to be removed.
    removals: Vec<Removal>,
    /// The changes of tables' N. Their steps are not among the moves.
    replicas: Vec<ReplicaChange>,
    /// The tables with fewer replicas than they should have.
    pub(crate) lacks: Vec<Lack>,
    /// What each learner has copied, if it has answered.
    copying: BTreeMap<NodeId, CopyingStatus>,
    /// The sizes of the virtual nodes that move. Empty unless [`KnownChanges`] has added them.
    disks: Disks,
}

/// A member that still has to copy data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Learner {
    /// The member that gets the data.
    pub node: NodeId,
    /// Number of virtual nodes that are to move to this member.
    pub moves_left: u64,
    /// Number of bytes that the member has copied since it was started; 0 if it has not answered.
    pub copied_bytes: u64,
    /// Recent rate of copying.
    pub bytes_per_second: u64,
}

impl Changes {
    /// Returns the changes in a record that has its layout. Clients of data get the record without it.
    pub fn of(record: &ClusterRecord) -> Self {
        let Some(layout) = &record.layout else {
            return Self { epoch: record.epoch, names: record.names().clone(), ..Self::default() };
        };
        Self {
            epoch: record.epoch,
            names: record.names().clone(),
            staged: layout.staged.clone(),
            joining: layout.joining.clone(),
            leaving: layout.leaving.clone(),
            dead: layout.dead.clone(),
            moves: record.running_moves().filter(|it| it.only.is_none()).collect(),
            removals: removals(record),
            replicas: ReplicaChange::all_of(record),
            lacks: Lack::all_of(record),
            copying: BTreeMap::new(),
            disks: Disks::default(),
        }
    }

    /// Asks any node for the changes, and the learners for their progress. `None` if no node answers within
    /// `patience`, or if all nodes run a version without changes of members.
    pub async fn ask(client: &Client, patience: Duration) -> Option<Self> {
        let deadline = Instant::now() + patience;
        let mut changes = Self::fetch(client, deadline).await?;
        changes.ask_learners(client, deadline, |_| false).await;
        Some(changes)
    }

    /// Fetches the whole cluster record from any node.
    async fn fetch(client: &Client, deadline: Instant) -> Option<Self> {
        let answer = timeout_at(deadline, client.members(None)).await.ok()?.ok()?;
        Some(Self::of(&answer.record?))
    }

    /// Asks the learners for their progress, and stores the answers. Learners for which `is_silent` is true are not
    /// asked. The stored progress of a learner that is not asked, or does not answer before `deadline`, stays as it is.
    async fn ask_learners(
        &mut self,
        client: &Client,
        deadline: Instant,
        is_silent: impl Fn(NodeId) -> bool,
    ) {
        let asked = self.learners_except(is_silent).into_iter().map(|learner| async move {
            let answer = timeout_at(deadline, client.members(Some(learner))).await.ok()?.ok()?;
            Some((learner, answer.copying))
        });
        self.copying.extend(join_all(asked).await.into_iter().flatten());
    }

    fn learners_except(&self, is_silent: impl Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
        self.moves.iter().map(|it| it.learner).filter(|learner| !is_silent(*learner)).collect()
    }

    /// The learners whose progress is unknown.
    pub fn silent_learners(&self) -> BTreeSet<NodeId> {
        self.learners_except(|node| self.copying.contains_key(&node))
    }

    /// Takes the progress of each learner that has not answered from `earlier`, so that it does not fall back to 0.
    pub fn with_progress_of(mut self, earlier: &Self) -> Self {
        for (node, copying) in &earlier.copying {
            self.copying.entry(*node).or_insert(*copying);
        }
        self
    }

    /// Whether these changes come from a cluster record. Otherwise no node has sent one yet, and the lists are empty
    /// although members may be joining or leaving.
    pub(crate) fn is_known(&self) -> bool {
        self.epoch != Epoch::default()
    }

    /// Whether no move is left.
    pub fn are_over(&self) -> bool {
        self.moves.is_empty() && self.removals.is_empty()
    }

    /// The changes of tables' N that are staged or run.
    pub fn replica_changes(&self) -> &[ReplicaChange] {
        &self.replicas
    }

    /// Number of moves that are left, those that remove datacenters included.
    pub fn moves_left(&self) -> usize {
        self.moves.len() + self.removals.len()
    }

    /// Returns how many replicas still have to move in each of [`RING_PARTS`] equal parts of the ring.
    pub(crate) fn moves_by_part(&self, vnodes: VnodeCount) -> Vec<u64> {
        let mut parts = vec![0; RING_PARTS];
        let moving = self.moves.iter().map(|it| it.vnode);
        for vnode in moving.chain(self.removals.iter().map(|it| it.vnode)) {
            let part = vnode.0 as usize * RING_PARTS / vnodes.get() as usize;
            parts[part.min(RING_PARTS - 1)] += 1;
        }
        parts
    }

    /// The members that still have to copy data, ascending by id.
    pub fn learners(&self) -> Vec<Learner> {
        let mut moves_left = BTreeMap::<NodeId, u64>::new();
        for it in &self.moves {
            *moves_left.entry(it.learner).or_default() += 1;
        }
        let learner = |(node, moves_left): (NodeId, u64)| {
            let copying = self.copying.get(&node).copied().unwrap_or_default();
            Learner {
                node,
                moves_left,
                copied_bytes: copying.bytes,
                bytes_per_second: copying.recent_bytes / RECENT_SECONDS,
            }
        };
        moves_left.into_iter().map(learner).collect()
    }

    /// The members whose virtual nodes a learner gets, ascending by id.
    fn sources_of(&self, learner: NodeId) -> Vec<NodeId> {
        let moves = self.moves.iter().filter(|it| it.learner == learner);
        let sources: BTreeSet<NodeId> = moves.filter_map(|it| it.source).collect();
        sources.into_iter().collect()
    }

    /// Describes the members whose virtual nodes a learner gets: `n1 and n2`, or their number if there are many. Empty if
    /// all its seats are new.
    pub fn sources_text(&self, learner: NodeId) -> String {
        match self.sources_of(learner) {
            sources if sources.is_empty() => String::new(),
            sources if sources.len() <= SOURCES_LISTED_MAX => list_text(&sources),
            sources => format!("{} members", sources.len()),
        }
    }

    /// Estimated time until all learners have copied their data, in seconds. `None` if it is short, or if a learner has
    /// copied nothing recently.
    fn seconds_left(&self) -> Option<u64> {
        let of_learner = |learner: Learner| {
            let moves = self.moves.iter().filter(|it| it.learner == learner.node);
            let bytes = |source: Option<NodeId>| match source {
                Some(source) => self.disks.vnode_bytes(source),
                None => self.disks.mean_vnode_bytes,
            };
            let left: Option<u64> = moves.map(|it| bytes(it.source)).sum();
            left?.checked_div(learner.bytes_per_second)
        };
        let seconds: Option<Vec<u64>> = self.learners().into_iter().map(of_learner).collect();
        seconds?.into_iter().max().filter(|seconds| *seconds >= SECONDS_LEFT_MIN)
    }

    /// Whether an operator has declared this member dead. It must not start again.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.dead.contains(&node) || self.staged.contains(&Staged::Remove(node))
    }

    /// Whether a plan that declares this member dead was started.
    pub(crate) fn is_dead(&self, node: NodeId) -> bool {
        self.dead.contains(&node)
    }

    /// Whether this member takes part in a move that is left, and was not declared dead.
    pub(crate) fn needs(&self, node: NodeId) -> bool {
        let moves = self.moves.iter().any(|it| it.learner == node || it.source == Some(node));
        let is_pending = self.replicas.iter().any(|it| it.pending().contains(&node));
        !self.is_dead(node)
            && (moves || is_pending || self.removals.iter().any(|it| it.owners.contains(&node)))
    }

    /// Returns a line for the staged changes, one for the plan, and one for each learner. Empty without changes.
    pub fn render(&self) -> String {
        let mut text = String::new();
        if !self.staged.is_empty() {
            let (staged, quoit) = (staged_text(&self.staged), command::client());
            text.push_str(&format!("staged: {staged}; `{quoit} plan` shows what follows\n"));
        }
        let members = members_text(&[
            (&self.joining, "joins", "join"),
            (&self.leaving, "leaves", "leave"),
            (&self.dead, "is removed", "are removed"),
        ]);
        if !self.are_over() || !members.is_empty() {
            let members =
                if members.is_empty() { "the ring is balanced".to_owned() } else { members };
            let left = count_text(self.moves_left() as u64);
            let until = self.seconds_left().map_or_else(String::new, |seconds| {
                format!("; time left: about {}", uptime_text(1_000 * seconds))
            });
            text.push_str(&format!("running plan: {members}; moves left: {left}{until}\n"));
        }
        for learner in self.learners() {
            let (node, left) = (learner.node, count_text(learner.moves_left));
            let (sources, copied) = (self.sources_text(node), learner.copied_text());
            let line = match sources.is_empty() {
                true => format!("  new seats of {node}: {left} left, {copied}\n"),
                false => format!("  moves from {sources} to {node}: {left} left, {copied}\n"),
            };
            text.push_str(&line);
        }
        text.push_str(&self.removals_text());
        text.extend(self.replicas.iter().map(|change| change.text() + "\n"));
        text
    }

    /// Returns a line about the removals of datacenters that are left; empty if there are none.
    pub fn removals_text(&self) -> String {
        removals_text(&self.removals)
    }

    /// Returns the staged changes and the progress of the plan as JSON.
    pub fn json(&self) -> Value {
        let learners = self.learners().into_iter().map(|learner| {
            json!({
                "node": learner.node.to_string(),
                "from": nodes_json(&self.sources_of(learner.node)),
                "moves_left": learner.moves_left,
                "copied_bytes": learner.copied_bytes,
                "bytes_per_second": learner.bytes_per_second,
            })
        });
        json!({
            "staged": self.staged.iter().map(staged_json).collect::<Vec<_>>(),
            "joining": nodes_json(&self.joining),
            "leaving": nodes_json(&self.leaving),
            "removed": nodes_json(&self.dead),
            "moves_left": self.moves_left(),
            "seconds_left_estimate": self.seconds_left(),
            "learners": learners.collect::<Vec<_>>(),
            "tables": self.replicas.iter().map(ReplicaChange::json).collect::<Vec<_>>(),
        })
    }

    /// Returns the problem that moves wait for members that are down, if there are such moves.
    pub fn problem(&self, is_down: impl Fn(NodeId) -> bool) -> Option<Problem> {
        let needed = self.moves.iter().flat_map(|it| it.source.into_iter().chain([it.learner]));
        let owners = self.removals.iter().flat_map(|it| it.owners.iter().copied());
        let mut down: BTreeSet<NodeId> = needed.chain(owners).collect();
        // Other owners help out for a member that was declared dead.
        down.retain(|node| !self.dead.contains(node) && is_down(*node));
        let waiting = self.moves.iter();
        let is_down = |node: &NodeId| down.contains(node);
        let waiting =
            waiting.filter(|it| it.source.as_ref().is_some_and(is_down) || is_down(&it.learner));
        let removals = self.removals.iter().filter(|it| it.owners.iter().any(is_down));
        let wait = match (waiting.count() + removals.count()) as u64 {
            0 => return None,
            1 => "1 move waits".to_owned(),
            moves => format!("{} moves wait", count_text(moves)),
        };
        let nodes: Vec<NodeId> = down.into_iter().collect();
        let ids = list_text(&nodes);
        let quoit = command::client();
        let (what, remedy) = if nodes.len() == 1 {
            (
                format!("{ids} is down, and {wait} for it"),
                format!("start {ids}. If it never comes back, run `{quoit} remove {ids}`"),
            )
        } else {
            (
                format!("{ids} are down, and {wait} for them"),
                format!("start them. If one never comes back, run `{quoit} remove` with its name"),
            )
        };
        Some(Problem::of_nodes(&nodes, what).remedied(remedy))
    }
}

/// The changes of members, for a view of the cluster that is refreshed again and again. The cluster record is large, so
/// it is fetched only if its epoch has changed.
#[derive(Debug, Clone, Default)]
pub struct KnownChanges(Changes);

impl KnownChanges {
    /// Adds the present changes of members to a view.
    pub async fn add_to(
        &mut self,
        view: ClusterView,
        client: &Client,
        patience: Duration,
    ) -> ClusterView {
        let deadline = Instant::now() + patience;
        let newest = view.answers.values().map(|status| status.epoch).max().unwrap_or_default();
        self.update(newest, || Changes::fetch(client, deadline)).await;
        self.0.ask_learners(client, deadline, |node| view.silent.contains_key(&node)).await;
        let changes = Changes { disks: Disks::of(&view.answers), ..self.0.clone() };
        ClusterView { changes, ..view }
    }

    /// Replaces the known changes by the result of `fetch`, if they come from a cluster record before epoch `newest`.
    /// Otherwise `fetch` is not called.
    async fn update<F>(&mut self, newest: Epoch, fetch: impl FnOnce() -> F)
    where
        F: Future<Output = Option<Changes>>,
    {
        if self.0.epoch < newest
            && let Some(changes) = fetch().await
        {
            self.0 = changes.with_progress_of(&self.0);
        }
    }
}

impl Learner {
    /// Says how much the member has copied, and how fast.
    pub fn copied_text(&self) -> String {
        let (copied, rate) = (bytes_text(self.copied_bytes), bytes_text(self.bytes_per_second));
        format!("{copied} copied, {rate}/s")
    }
}

/// Returns the staged changes of a record.
pub fn staged_in(record: &ClusterRecord) -> &[Staged] {
    match &record.layout {
        Some(layout) => &layout.staged,
        None => &[],
    }
}

/// Describes staged changes: `n4 and n5 join, n2 leaves`.
pub fn staged_text(staged: &[Staged]) -> String {
    let (mut joining, mut leaving) = (Vec::new(), Vec::new());
    let (mut removed, mut altered) = (Vec::new(), Vec::new());
    for change in staged {
        let nodes = match change {
            Staged::Join(_) => &mut joining,
            Staged::Leave(_) => &mut leaving,
            Staged::Remove(_) => &mut removed,
            Staged::Set { .. } => &mut altered,
        };
        nodes.push(change.node());
    }
    members_text(&[
        (&joining, "joins", "join"),
        (&leaving, "leaves", "leave"),
        (&removed, "is removed", "are removed"),
        (&altered, "changes its capacity or zone", "change their capacity or zone"),
    ])
}

/// Joins sentences about members. Each has the nodes, and the verb for one and for several of them.
fn members_text(sentences: &[(&Vec<NodeId>, &str, &str)]) -> String {
    let sentences = sentences.iter().filter(|(nodes, ..)| !nodes.is_empty());
    let texts = sentences.map(|(nodes, one, several)| {
        format!("{} {}", list_text(nodes), if nodes.len() == 1 { one } else { several })
    });
    texts.collect::<Vec<_>>().join(", ")
}

/// Returns a staged change as JSON.
pub(super) fn staged_json(change: &Staged) -> Value {
    let node = change.node().to_string();
    let (name, place) = match change {
        Staged::Join(member) => ("join", Some((member.capacity, &member.zone))),
        Staged::Leave(_) => ("leave", None),
        Staged::Remove(_) => ("remove", None),
        Staged::Set { capacity, zone, .. } => ("alter", Some((*capacity, zone))),
    };
    json!({
        "node": node,
        "change": name,
        "capacity": place.map(|(capacity, _)| capacity),
        "datacenter": place.map(|(_, zone)| &zone.datacenter),
        "rack": place.map(|(_, zone)| &zone.rack),
    })
}

#[cfg(test)]
mod tests;
