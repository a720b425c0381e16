//! Counts the answers of replicas towards a quorum. With a strict quorum only primaries count. If R + W > N, every
//! read then meets every acknowledged write (Gifford, "Weighted Voting for Replicated Data", 1979; Dynamo, section
//! 4.5). With a sloppy quorum, a fallback counts in place of the primary that it stands in for.
//!
//! **Joint configurations.** While a seat of a virtual node moves from one member to another (see
//! [`quoit_ring::layout`]), a strict quorum must be reached in the old list of replicas and in the new one. The
//! **staying owners** are in both lists. The **source** is in the old list only, and the **learner** in the new one
//! only. So a request under any configuration number meets the writes that were acknowledged under an earlier one.
//!
//! **Datacenters.** If they count separately, a quorum may have parts: a number of answers from certain datacenters (see
//! [`Quorum`]). `parts` has what only such quorums need.

mod parts;

use quoit_ring::{JointLists, NodeId, Preference, Quorum};
use smallvec::SmallVec;

/// The state of one replica's answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    NotAsked,
    Waiting,
    /// The replica has answered successfully.
    Counted,
    /// The replica has refused or cannot be reached, or its answer no longer counts.
    Refused,
    /// The learner of a joint configuration has no data yet, but has shown that it follows this configuration. Only for
    /// reads.
    Learning,
}

/// The states of a replica that was asked and has not refused.
const ASKED: [Answer; 3] = [Answer::Counted, Answer::Learning, Answer::Waiting];

/// The answers of a preference list's nodes to one round of requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tally {
    /// In the order of the preference list.
    replicas: SmallVec<[(Preference, Answer); 3]>,
    /// The answers that are required; in a joint configuration, from the old list.
    quorum: Quorum,
    /// The replicas that must hold what a read returns; in a joint configuration, of the old list.
    holders: Quorum,
    is_sloppy: bool,
    /// The fallbacks that were asked, each with the primary that it stands in for.
    asked_fallbacks: Vec<(NodeId, NodeId)>,
    joint: Option<Box<Joint>>,
}

/// The requirements of a joint configuration in addition to the quorum in the old list.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Joint {
    lists: JointLists,
    /// The answers that the new list requires. Unlike [`Tally::required`], their number never changes: a read that needs
    /// more data than R replicas have gets it from the old list.
    quorum: Quorum,
    /// The replicas of the new list that must hold what a read returns.
    holders: Quorum,
}

impl Tally {
    /// A strict quorum: this one of the primaries of a preference list must answer. Fallbacks may be asked, but never
    /// count.
    pub fn strict(list: impl Iterator<Item = Preference>, quorum: impl Into<Quorum>) -> Self {
        let replicas: SmallVec<_> = list.map(|preference| (preference, Answer::NotAsked)).collect();
        let is_primary =
            |(preference, _): &&(Preference, Answer)| matches!(preference, Preference::Primary(_));
        let (quorum, count) = (quorum.into(), replicas.iter().filter(is_primary).count());
        let holders = quorum.for_holders(count);
        Self {
            replicas,
            quorum,
            holders,
            is_sloppy: false,
            asked_fallbacks: Vec::new(),
            joint: None,
        }
    }

    /// A strict quorum in a joint configuration: `old` must be reached in the old list, and `new` in the new one. The
    /// lists may differ in length. The order is: the staying owners, the source, the learner.
    pub fn joint(lists: &JointLists, old: impl Into<Quorum>, new: impl Into<Quorum>) -> Self {
        let staying = lists.old.iter().filter(|node| lists.new.contains(node));
        let source = lists.old.iter().filter(|node| !lists.new.contains(node));
        let learner = lists.new.iter().filter(|node| !lists.old.contains(node));
        let replicas = staying.chain(source).chain(learner).map(|node| Preference::Primary(*node));
        let (old, new) = (old.into(), new.into());
        let holders = old.for_holders(lists.old.len());
        let joint =
            Joint { lists: lists.clone(), holders: new.for_holders(lists.new.len()), quorum: new };
        Self { joint: Some(Box::new(joint)), holders, ..Self::strict(replicas, old) }
    }

    /// A sloppy quorum: this one of the nodes of a preference list must answer, primaries or fallbacks.
    pub fn sloppy(list: impl Iterator<Item = Preference>, quorum: impl Into<Quorum>) -> Self {
        Self { is_sloppy: true, ..Self::strict(list, quorum) }
    }

    /// Whether the quorum must be reached in the two lists of a joint configuration.
    pub fn is_joint(&self) -> bool {
        self.joint.is_some()
    }

    /// Whether a node is the learner of a joint configuration.
    pub fn is_learner(&self, node: NodeId) -> bool {
        self.joint.as_deref().is_some_and(|Joint { lists, .. }| {
            lists.new.contains(&node) && !lists.old.contains(&node)
        })
    }

    /// Place of a node in the order in which reads ask the replicas of a joint configuration: 0 for the staying owners,
    /// because they count in both lists; 1 for the source; 2 for the learner, because it may have no data. Always 0
    /// without a joint configuration.
    pub fn rank(&self, node: NodeId) -> u8 {
        match &self.joint {
            Some(_) if self.is_learner(node) => 2,
            Some(joint) => u8::from(!joint.lists.new.contains(&node)),
            None => 0,
        }
    }

    /// All nodes of the list but the learner of a joint configuration. Together they have every acknowledged write.
    pub fn old_list(&self) -> impl Iterator<Item = NodeId> {
        self.nodes().filter(|node| !self.is_learner(*node))
    }

    /// All nodes of the list but the source of a joint configuration.
    pub fn new_list(&self) -> impl Iterator<Item = NodeId> {
        self.nodes().filter(|node| self.joint.as_ref().is_none_or(|it| it.lists.new.contains(node)))
    }

    /// Number of replicas of the key; in a joint configuration, of the old list.
    pub fn replica_count(&self) -> usize {
        match &self.joint {
            Some(joint) => joint.lists.old.len(),
            None => {
                let preferences = self.replicas.iter().map(|(preference, _)| preference);
                preferences.filter(|it| matches!(it, Preference::Primary(_))).count()
            }
        }
    }

    /// More than half of [`Tally::replica_count`].
    pub fn majority(&self) -> usize {
        self.replica_count() / 2 + 1
    }

    /// Number of the given nodes. In a joint configuration each list is counted separately, and the result is the
    /// smaller number.
    pub fn count_nodes(&self, nodes: impl Iterator<Item = NodeId> + Clone) -> usize {
        let Some(Joint { lists, .. }) = self.joint.as_deref() else { return nodes.count() };
        let count_in = |list: &[NodeId]| nodes.clone().filter(|node| list.contains(node)).count();
        count_in(&lists.old).min(count_in(&lists.new))
    }

    /// Whether fallbacks count.
    pub fn is_sloppy(&self) -> bool {
        self.is_sloppy
    }

    /// All nodes of the list, in its order.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.replicas.iter().map(|(preference, _)| preference.node())
    }

    /// Whether the quorum is sloppy and the node is one of the list's fallbacks.
    pub fn is_fallback(&self, node: NodeId) -> bool {
        self.is_sloppy
            && self.replicas.iter().any(|(preference, _)| *preference == Preference::Fallback(node))
    }

    /// Notes that a fallback is asked in place of a primary. Together the two count at most once.
    pub fn stand_in(&mut self, fallback: NodeId, primary: NodeId) {
        self.asked_fallbacks.push((fallback, primary));
    }

    /// The primary that a fallback stands in for.
    pub fn stands_in_for(&self, fallback: NodeId) -> Option<NodeId> {
        self.asked_fallbacks.iter().find(|(node, _)| *node == fallback).map(|(_, primary)| *primary)
    }

    /// Whether a fallback has answered in place of a primary.
    pub fn has_fallback_answered(&self, primary: NodeId) -> bool {
        self.fallbacks_of(primary).any(|node| self.has_counted(node))
    }

    /// Whether a fallback has answered in place of a primary, or may still do so.
    pub fn may_fallback_answer(&self, primary: NodeId) -> bool {
        self.fallbacks_of(primary).any(|node| self.has_counted(node) || self.is_waiting(node))
    }

    /// The fallbacks that were asked in place of a primary.
    fn fallbacks_of(&self, primary: NodeId) -> impl Iterator<Item = NodeId> {
        let asked = self.asked_fallbacks.iter().filter(move |(_, missing)| *missing == primary);
        asked.map(|(fallback, _)| *fallback)
    }

    /// The first fallback that was not asked.
    pub fn unasked_fallback(&self) -> Option<NodeId> {
        self.replicas.iter().find_map(|(preference, answer)| match (preference, answer) {
            (Preference::Fallback(node), Answer::NotAsked) => Some(*node),
            _ => None,
        })
    }

    /// The position of a node in the list.
    pub fn slot(&self, node: NodeId) -> Option<usize> {
        self.replicas.iter().position(|(preference, _)| preference.node() == node)
    }

    /// The node at a position in the list.
    pub fn node(&self, slot: usize) -> Option<NodeId> {
        self.replicas.get(slot).map(|(preference, _)| preference.node())
    }

    /// The primaries, in the list's order.
    pub fn primaries(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.replicas.iter().filter_map(|(preference, _)| match preference {
            Preference::Primary(node) => Some(*node),
            Preference::Fallback(_) => None,
        })
    }

    /// Notes that a replica was asked.
    pub fn ask(&mut self, node: NodeId) {
        self.set(node, &[Answer::NotAsked], Answer::Waiting);
    }

    /// Forgets all answers, for a new round in which all replicas are asked again.
    pub fn restart(&mut self) {
        self.asked_fallbacks.clear();
        for (_, answer) in &mut self.replicas {
            *answer = Answer::NotAsked;
        }
    }

    /// Notes that a replica has answered successfully. Returns whether this is its first such answer.
    pub fn count(&mut self, node: NodeId) -> bool {
        let before = [Answer::NotAsked, Answer::Waiting, Answer::Refused, Answer::Learning];
        self.set(node, &before, Answer::Counted)
    }

    /// Notes that the learner of a joint configuration has no data yet. Returns `false` if the node is not the learner,
    /// or has answered with data before.
    pub fn learn(&mut self, node: NodeId) -> bool {
        let before = [Answer::NotAsked, Answer::Waiting, Answer::Refused, Answer::Learning];
        self.is_learner(node) && self.set(node, &before, Answer::Learning)
    }

    /// Notes that a replica that has refused is asked again.
    pub fn ask_again(&mut self, node: NodeId) {
        self.set(node, &[Answer::Refused], Answer::Waiting);
    }

    /// Notes that a replica has refused or cannot be reached. A successful answer that it gave before still counts.
    pub fn refuse(&mut self, node: NodeId) {
        self.set(node, &[Answer::NotAsked, Answer::Waiting], Answer::Refused);
    }

    /// Notes that a replica no longer counts, even if it had answered successfully, because it may since have lost
    /// what it had acknowledged.
    pub fn lose(&mut self, node: NodeId) {
        self.set(node, &[Answer::NotAsked, Answer::Waiting, Answer::Counted], Answer::Refused);
    }

    fn set(&mut self, node: NodeId, from: &[Answer], to: Answer) -> bool {
        let entry = self.replicas.iter_mut().find(|(preference, _)| preference.node() == node);
        match entry {
            Some((_, answer)) if from.contains(answer) => {
                *answer = to;
                true
            }
            Some(_) | None => false,
        }
    }

    /// Whether a replica was asked and has not answered.
    pub fn is_waiting(&self, node: NodeId) -> bool {
        self.has_answer_in(node, &[Answer::Waiting])
    }

    /// Whether a replica has answered successfully.
    pub fn has_counted(&self, node: NodeId) -> bool {
        self.has_answer_in(node, &[Answer::Counted])
    }

    /// Whether the answer of a node is in one of the given states.
    #[inline]
    fn has_answer_in(&self, node: NodeId, answers: &[Answer]) -> bool {
        let mut replicas = self.replicas.iter();
        replicas.any(|(preference, answer)| preference.node() == node && answers.contains(answer))
    }

    /// Whether a node was not asked and its answer would count.
    pub fn is_unasked(&self, node: NodeId) -> bool {
        self.replicas.iter().any(|(preference, answer)| {
            self.counts(*preference) && preference.node() == node && *answer == Answer::NotAsked
        })
    }

    /// Number of successful answers that count. In a joint configuration, the smaller number of the two lists.
    pub fn counted(&self) -> usize {
        let answers = [Answer::Counted, Answer::Learning];
        let old = self.count_old(&answers);
        self.joint.as_ref().map_or(old, |it| old.min(self.count_in(&it.lists.new, &answers)))
    }

    /// Number of answers that the quorum requires in all. In a joint configuration, this is the number for the old list.
    pub fn required(&self) -> usize {
        self.quorum.count
    }

    /// Requires one answer more than there are, because the present ones do not contain enough. It may come from any
    /// datacenter.
    pub fn require_more(&mut self) {
        self.quorum.count = self.count_old(&[Answer::Counted]) + 1;
    }

    /// Lowers the number of required answers after the loss of a replica: to one more than there are, but not below
    /// `least`. Never raises it.
    pub fn require_less(&mut self, least: usize) {
        let more = self.count_old(&[Answer::Counted]) + 1;
        self.quorum.count = self.quorum.count.min(least.max(more));
    }

    /// Notes that a replica does not count, and requires one answer less.
    pub fn do_without(&mut self, node: NodeId) {
        self.lose(node);
        self.quorum.count = self.quorum.count.saturating_sub(1);
    }

    /// Whether there are enough answers.
    pub fn is_reached(&self) -> bool {
        self.are_enough(&[Answer::Counted, Answer::Learning])
    }

    /// Whether there can still be enough answers.
    pub fn can_be_reached(&self) -> bool {
        self.are_enough(&[Answer::Counted, Answer::Learning, Answer::Waiting, Answer::NotAsked])
    }

    /// In a joint configuration, or if certain datacenters must answer: whether further replicas must be asked, because
    /// those that were asked cannot be enough. Always `false` otherwise.
    pub fn needs_more_requests(&self) -> bool {
        (self.is_joint() || self.has_parts()) && !self.are_enough(&ASKED)
    }

    /// In a joint configuration: whether the old list has enough answers. If the quorum is not reached then, only the
    /// new list lacks answers, and the request may succeed once the move has ended. Always `false` otherwise.
    pub fn is_reached_in_old_list(&self) -> bool {
        let answers = [Answer::Counted];
        self.is_joint() && self.is_met(&self.quorum, self.count_old(&answers), &answers)
    }

    /// Whether any replica was asked and has not answered.
    pub fn has_waiting(&self) -> bool {
        self.replicas.iter().any(|(_, answer)| *answer == Answer::Waiting)
    }

    /// Whether any primary was asked and has not answered.
    pub fn has_waiting_primary(&self) -> bool {
        self.replicas.iter().any(|(preference, answer)| {
            matches!(preference, Preference::Primary(_)) && *answer == Answer::Waiting
        })
    }

    fn counts(&self, preference: Preference) -> bool {
        match preference {
            Preference::Primary(_) => true,
            Preference::Fallback(_) => self.is_sloppy,
        }
    }

    /// Whether the answers in the given states are enough, in both lists of a joint configuration.
    fn are_enough(&self, answers: &[Answer]) -> bool {
        let is_enough_old = self.is_met(&self.quorum, self.count_old(answers), answers);
        let Some(joint) = &self.joint else { return is_enough_old };
        let count_new = self.count_in(&joint.lists.new, answers);
        is_enough_old && self.is_met(&joint.quorum, count_new, answers)
    }

    /// Number of answers that count and are in one of the given states; in a joint configuration, from the old list.
    fn count_old(&self, answers: &[Answer]) -> usize {
        match &self.joint {
            Some(joint) => self.count_in(&joint.lists.old, answers),
            None => self.count_of(answers),
        }
    }

    /// Number of a list's nodes whose answers are in one of the given states.
    fn count_in(&self, list: &[NodeId], answers: &[Answer]) -> usize {
        let counts = |(preference, answer): &&(Preference, Answer)| {
            answers.contains(answer) && list.contains(&preference.node())
        };
        self.replicas.iter().filter(counts).count()
    }

    /// Number of answers that count and are in one of the given states. A primary and its fallback count once.
    fn count_of(&self, answers: &[Answer]) -> usize {
        if self.asked_fallbacks.is_empty() {
            return self
                .replicas
                .iter()
                .filter(|(it, answer)| answers.contains(answer) && self.counts(*it))
                .count();
        }
        let counts = |(preference, answer): &&(Preference, Answer)| match preference {
            _ if !self.counts(*preference) => false,
            // Counted with the primary that it stands in for.
            Preference::Fallback(node) if self.stands_in_for(*node).is_some() => false,
            Preference::Primary(node) if !answers.contains(answer) => {
                self.has_fallback_in(*node, answers)
            }
            Preference::Primary(_) | Preference::Fallback(_) => answers.contains(answer),
        };
        self.replicas.iter().filter(counts).count()
    }
}

#[cfg(test)]
mod tests;
