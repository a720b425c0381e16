//! Read repair: before the client gets its answer, enough primaries must hold the merged set. Then every later read
//! with a majority R meets one of them, so reads of a key never go back to an earlier state.

use bytes::Bytes;
use quoit_ring::NodeId;
use quoit_storage::codec;

use super::super::describe_refusal;
use super::super::floors::is_refused_by_floor;
use super::{FETCH_SLOT, FETCHES_MAX, Phase, ReadOperation};
use crate::coordinator::is_of_other_record;
use crate::messages::operation::Progress;
use crate::messages::peer::{Detail, Refusal};
use crate::shard::raised_floors::RaisedFloors;
use crate::turn::Turn;

impl ReadOperation {
    /// Sends the merged set to the primaries whose answers lack a part of it, and answers the client once enough
    /// primaries hold it.
    pub(super) fn begin_read_repair(
        &mut self,
        merged: Bytes,
        answers: Vec<(NodeId, Bytes)>,
        turn: &mut Turn<'_>,
        floors: &RaisedFloors,
    ) -> Progress {
        let (holders, behind): (Vec<_>, Vec<_>) =
            answers.iter().partition(|(_, set)| codec::has_same_pairs(set, &merged));
        // A partial answer needs a majority of primaries, so fallbacks do not count as holders then.
        let counts = |node: &NodeId| !self.is_partial() || !self.tally.is_fallback(*node);
        let holders: Vec<NodeId> =
            holders.into_iter().map(|(node, _)| *node).filter(counts).collect();
        // Fallbacks are not repaired: they hold only what they took for a primary, and hand it over.
        let is_primary = |answer: &&(NodeId, Bytes)| !self.tally.is_fallback(answer.0);
        let behind: Vec<_> = behind.into_iter().filter(is_primary).collect();
        // Equal answers are not enough in a joint configuration. A learner that has answered without data holds
        // nothing, so a read after the move could miss the result.
        let lacks_holders = self.tally.is_joint() && !self.is_held(&holders, 0);
        if behind.is_empty() && !lacks_holders {
            return self.answer_client(merged, false, turn);
        }
        let asked: Vec<NodeId> = behind.iter().map(|(node, _)| *node).collect();
        for (node, set) in behind {
            let values = self.lacked(&merged, set);
            self.send_merge(*node, merged.clone(), values, false, turn);
        }
        self.merged_answers = answers;
        self.phase = Phase::WritingBack { merged, holders, asked };
        let patience_ms = turn.cluster.patience_ms(&self.tally);
        self.wake_at = turn.instant().plus_ms(patience_ms);
        self.write_back_to_others(0, turn);
        self.conclude(turn, floors)
    }

    /// Whether enough primaries hold the merged set for the client to get its answer, if `slow` of these do not count. A
    /// partial answer needs a majority at every level.
    pub(super) fn is_held(&self, holders: &[NodeId], slow: usize) -> bool {
        match self.is_partial() {
            true => self.tally.is_majority(holders, slow),
            false => self.tally.is_held(holders, slow),
        }
    }

    /// In a joint configuration: whether too few replicas of the new list hold the merged set, although all answers
    /// contain it, because the learner has answered without data. Always `false` otherwise.
    pub(super) fn lacks_holders(&self, merged: &Bytes) -> bool {
        // There is nothing to hold of a key that was never written.
        if !self.tally.is_joint() || codec::has_same_pairs(merged, &[]) {
            return false;
        }
        let holds = |(_, set): &&(NodeId, Bytes)| codec::has_same_pairs(set, merged);
        let holders: Vec<NodeId> =
            self.answers.iter().filter(holds).map(|(node, _)| *node).collect();
        !self.is_held(&holders, 0)
    }

    /// Sends the merged set to primaries that were not read, until enough hold it or were asked to. `slow` is the
    /// number of replicas that were asked but are not expected to answer. Any quorum will do, so one full disk or
    /// one slow replica does not hold up the read.
    pub(super) fn write_back_to_others(&mut self, slow: usize, turn: &mut Turn<'_>) {
        loop {
            let Phase::WritingBack { merged, holders, asked } = &self.phase else { return };
            let expected = [&holders[..], &asked[..]].concat();
            if self.is_held(&expected, slow) {
                return;
            }
            let free = |node: &&NodeId| {
                !expected.contains(node)
                    && !self.tally.is_fallback(**node)
                    && turn.cluster.is_reachable(**node)
                    && (self.is_partial() || self.tally.lacks_holder(**node, &expected, slow))
            };
            let Some(&node) = self.order.iter().find(free) else { return };
            let merged = merged.clone();
            // This replica probably has the out-of-line values. If not, it answers `Lacks`, and is sent all of them.
            self.send_merge(node, merged, Vec::new(), false, turn);
            if let Phase::WritingBack { asked, .. } = &mut self.phase {
                asked.push(node);
            }
        }
    }

    /// A replica has answered a message with the merged set.
    pub(super) fn on_written_back(
        &mut self,
        node: NodeId,
        merged: Result<(), Refusal>,
        turn: &mut Turn<'_>,
        floors: &RaisedFloors,
    ) -> Progress {
        // If another message follows, the replica has stored only a part of the merge, and is no holder yet.
        if merged.is_ok() && self.send_next(node, turn) {
            return Progress::Continue;
        }
        self.split_merges.retain(|(other, _)| *other != node);
        let Phase::WritingBack { merged: set, holders, asked, .. } = &mut self.phase else {
            let is_answered = matches!(self.phase, Phase::Answered { .. });
            return if is_answered { self.conclude(turn, floors) } else { Progress::Continue };
        };
        // The values are sent once only, so that a replica that still lacks some cannot keep the read in a loop.
        if merged == Err(Refusal::Lacks) && !self.sent_all_values.contains(&node) {
            let set = set.clone();
            self.sent_all_values.push(node);
            let values = self.lacked(&set, &Bytes::new());
            self.send_merge(node, set, values, false, turn);
            return Progress::Continue;
        }
        asked.retain(|other| *other != node);
        match merged {
            // The replica's floor says that a part of the set was deleted, so the replica does not hold the set.
            Err(Refusal::Older(time)) if is_refused_by_floor(self.policy, time) => {
                return self.read_again(node, turn, floors);
            }
            // `Older` without a floor: the replica of a `latest` table holds a later write. A later read that
            // meets this replica returns that write, and so does not go back.
            Ok(()) | Err(Refusal::Older(_)) => {
                if !holders.contains(&node) {
                    holders.push(node);
                }
            }
            Err(refusal) => {
                self.is_other_record |= is_of_other_record(&refusal, self.routing, turn);
                self.trouble = Some(describe_refusal(node, &refusal));
                // The replica has left `asked`, so `write_back_to_others` would choose it again if it stayed in the
                // order.
                self.order.retain(|other| *other != node);
                self.write_back_to_others(0, turn);
            }
        }
        self.conclude(turn, floors)
    }

    /// Reads a replica again whose floor has refused the merged set. All answers are then merged again, with this
    /// replica's newest answer and floor.
    fn read_again(&mut self, node: NodeId, turn: &mut Turn<'_>, floors: &RaisedFloors) -> Progress {
        self.fetches += 1;
        if self.fetches > FETCHES_MAX {
            self.trouble =
                Some(format!("{node} counts values as deleted that other replicas hold"));
            return self.give_up(turn);
        }
        // The next merge may give another set. A new round has new slots, so that acknowledgements of the present set
        // do not count for it.
        self.round += 1;
        self.sent_all_values.clear();
        self.split_merges.clear();
        self.answers.append(&mut self.merged_answers);
        self.phase = Phase::Fetching { from: Some(node) };
        self.send_read(node, FETCH_SLOT, Detail::Values, None, turn);
        self.conclude(turn, floors)
    }
}
