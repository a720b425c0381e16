//! Quorums with parts, which need answers from certain datacenters, and the replicas that must hold what a read returns.
//! See [`Quorum`].
//!
//! Only clusters whose datacenters count separately have such quorums. Without parts, any replica helps, and the number
//! of answers says everything.
//!
//! In a sloppy quorum, a fallback counts in the datacenter of the primary that it stands in for. A fallback that stands in
//! for nobody can fill any part.

use quoit_ring::{NodeId, Preference, Quorum, QuorumPart};

use super::{ASKED, Answer, Tally};

/// The states of a replica that has answered successfully.
const ANSWERED: [Answer; 2] = [Answer::Counted, Answer::Learning];

impl Tally {
    /// Whether certain datacenters must answer.
    pub(super) fn has_parts(&self) -> bool {
        self.quorums().any(|quorum| !quorum.parts.is_empty())
    }

    /// The quorum of each list: one, or two in a joint configuration.
    fn quorums(&self) -> impl Iterator<Item = &Quorum> {
        std::iter::once(&self.quorum).chain(self.joint.as_ref().map(|joint| &joint.quorum))
    }

    /// Whether the answers in the given states are enough for a quorum. `count` is their number.
    pub(super) fn is_met(&self, quorum: &Quorum, count: usize, answers: &[Answer]) -> bool {
        let parts = &quorum.parts;
        count >= quorum.count
            && (parts.is_empty()
                || self.count_lacking(parts, answers) <= self.count_free_fallbacks(answers))
    }

    /// Whether the answer of a node can still fill a part of the quorum, or its total. Without parts, every answer helps.
    pub fn helps(&self, node: NodeId) -> bool {
        self.lacks(node, &ANSWERED)
    }

    /// The node that is asked next, if these can be, in their order: one for which too few were asked or, if there is none,
    /// one whose answer would replace that of a slow replica.
    pub fn most_helpful(&self, nodes: impl Iterator<Item = NodeId> + Clone) -> Option<NodeId> {
        let lacking = nodes.clone().find(|node| self.lacks(*node, &ASKED));
        lacking.or_else(|| nodes.clone().find(|node| self.helps(*node)))
    }

    /// Whether one of the lists needs this node, if only the answers in the given states come. Always `true` without
    /// parts.
    fn lacks(&self, node: NodeId, answers: &[Answer]) -> bool {
        if !self.has_parts() {
            return true;
        }
        let Some(joint) = &self.joint else {
            return self.is_lacking(&self.quorum, node, self.count_old(answers), answers);
        };
        let lists =
            [(&joint.lists.old, &self.quorum), (&joint.lists.new, &joint.quorum)].into_iter();
        let mut lists = lists.filter(|(list, _)| list.contains(&node));
        lists.any(|(list, quorum)| {
            self.is_lacking(quorum, node, self.count_in(list, answers), answers)
        })
    }

    fn is_lacking(&self, quorum: &Quorum, node: NodeId, count: usize, answers: &[Answer]) -> bool {
        let parts = &quorum.parts;
        let is_short = |part: &&QuorumPart| self.count_part(part, answers) < part.count;
        let may_fill = |part: &QuorumPart| part.nodes.contains(&node) || self.is_fallback(node);
        parts.iter().filter(is_short).any(may_fill)
            || count + self.count_lacking(parts, answers) < quorum.count
    }

    /// Number of answers that these parts lack.
    fn count_lacking(&self, parts: &[QuorumPart], answers: &[Answer]) -> usize {
        let lacking = |part: &QuorumPart| part.count.saturating_sub(self.count_part(part, answers));
        parts.iter().map(lacking).sum()
    }

    /// Number of a part's replicas whose answers are in one of the given states, or those of their fallbacks.
    fn count_part(&self, part: &QuorumPart, answers: &[Answer]) -> usize {
        let counts = |(preference, answer): &&(Preference, Answer)| match preference {
            Preference::Primary(node) => {
                part.nodes.contains(node)
                    && (answers.contains(answer) || self.has_fallback_in(*node, answers))
            }
            Preference::Fallback(_) => false,
        };
        self.replicas.iter().filter(counts).count()
    }

    /// Whether the answer of a fallback that stands in for a primary is in one of the given states.
    pub(super) fn has_fallback_in(&self, primary: NodeId, answers: &[Answer]) -> bool {
        self.fallbacks_of(primary).any(|fallback| self.has_answer_in(fallback, answers))
    }

    /// Number of fallbacks that stand in for nobody, and whose answers are in one of the given states.
    fn count_free_fallbacks(&self, answers: &[Answer]) -> usize {
        let is_free = |(preference, answer): &&(Preference, Answer)| {
            matches!(preference, Preference::Fallback(node) if self.stands_in_for(*node).is_none())
                && answers.contains(answer)
        };
        if self.is_sloppy { self.replicas.iter().filter(is_free).count() } else { 0 }
    }

    /// Whether answers of these nodes would be enough, in both lists of a joint configuration.
    pub fn can_reach(&self, nodes: impl Iterator<Item = NodeId> + Clone) -> bool {
        let is_enough = |quorum: &Quorum, list: Option<&Vec<NodeId>>| {
            let is_in = |node: &NodeId| list.is_none_or(|list| list.contains(node));
            let nodes = nodes.clone().filter(is_in);
            let lacking = quorum.parts.iter().map(|part| {
                let count = nodes.clone().filter(|node| part.nodes.contains(node)).count();
                part.count.saturating_sub(count)
            });
            let lacking: usize = lacking.sum();
            nodes.clone().count() >= quorum.count
                && (lacking == 0
                    || lacking <= nodes.clone().filter(|node| self.is_fallback(*node)).count())
        };
        match &self.joint {
            None => is_enough(&self.quorum, None),
            Some(joint) => {
                is_enough(&self.quorum, Some(&joint.lists.old))
                    && is_enough(&joint.quorum, Some(&joint.lists.new))
            }
        }
    }

    /// The first part that lacks successful answers, with the number of those that it has. For messages.
    pub fn lacking_part(&self) -> Option<(&QuorumPart, usize)> {
        self.first_short(|part| self.count_part(part, &ANSWERED))
    }

    /// The first part that answers of these nodes would not fill, with the number of them that belong to it. For messages.
    pub fn unreachable_part(
        &self,
        nodes: impl Iterator<Item = NodeId> + Clone,
    ) -> Option<(&QuorumPart, usize)> {
        let count =
            |part: &QuorumPart| nodes.clone().filter(|node| part.nodes.contains(node)).count();
        self.first_short(count)
    }

    fn first_short(&self, count: impl Fn(&QuorumPart) -> usize) -> Option<(&QuorumPart, usize)> {
        let parts = self.quorums().flat_map(|quorum| &quorum.parts);
        parts.map(|part| (part, count(part))).find(|(part, count)| *count < part.count)
    }

    /// Whether enough replicas hold the merged set of a read, if `slow` of these do not count. Every later read at the same
    /// level then meets one of them, so reads never go back to an earlier state. If two such reads may ask different
    /// replicas, nobody has to hold the set: such reads may go back, and replicas are repaired in the background.
    pub fn is_held(&self, holders: &[NodeId], slow: usize) -> bool {
        // Sloppy quorums need not intersect, so waiting would promise nothing.
        if self.is_sloppy {
            return true;
        }
        let new = self.joint.as_ref().map(|joint| &joint.holders);
        self.are_holders(holders, slow, (&self.holders, new))
    }

    /// Whether one more holder at this node can be necessary for [`Tally::is_held`].
    pub fn lacks_holder(&self, node: NodeId, holders: &[NodeId], slow: usize) -> bool {
        let quorums = [Some(&self.holders), self.joint.as_ref().map(|joint| &joint.holders)];
        let mut parts = quorums.into_iter().flatten().flat_map(|it| &it.parts).peekable();
        let is_lacking = |part: &QuorumPart| {
            let held = holders.iter().filter(|node| part.nodes.contains(node)).count();
            part.nodes.contains(&node) && held < part.count + slow
        };
        parts.peek().is_none() || parts.any(is_lacking)
    }

    /// Whether more than half of all replicas are among these nodes, if `slow` of them do not count.
    pub fn is_majority(&self, nodes: &[NodeId], slow: usize) -> bool {
        let old = Quorum::majority_of(self.replica_count());
        let new = self.joint.as_ref().map(|joint| Quorum::majority_of(joint.lists.new.len()));
        self.are_holders(nodes, slow, (&old, new.as_ref()))
    }

    /// Whether holders are enough for the quorum of each list.
    fn are_holders(
        &self,
        holders: &[NodeId],
        slow: usize,
        (old, new): (&Quorum, Option<&Quorum>),
    ) -> bool {
        let is_enough = |quorum: &Quorum, list: Option<&Vec<NodeId>>| {
            let is_in = |node: &&NodeId| list.is_none_or(|list| list.contains(node));
            let held = holders.iter().filter(is_in);
            let is_filled = |part: &QuorumPart| {
                let count = held.clone().filter(|node| part.nodes.contains(node)).count();
                count >= part.count + slow
            };
            quorum.parts.iter().all(is_filled) && held.clone().count() >= quorum.count + slow
        };
        let Some(joint) = &self.joint else { return is_enough(old, None) };
        is_enough(old, Some(&joint.lists.old))
            && new.is_none_or(|new| is_enough(new, Some(&joint.lists.new)))
    }
}

#[cfg(test)]
mod tests;
