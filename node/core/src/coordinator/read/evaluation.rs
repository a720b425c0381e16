//! Merges the replicas' answers to a read, and takes the next step: asks more replicas, fetches a missing value, begins
//! read repair, or answers the client.

use bytes::Bytes;
use quoit_protocol::Got;
use quoit_ring::{ConflictPolicy, HybridTime, NodeId};
use quoit_storage::codec;
use quoit_storage::version::{Dot, SiblingSet};

use super::super::{encode_to_send, portion};
use super::{LATE_ANSWERS_MS, Phase, ReadOperation};
use crate::messages::context;
use crate::messages::operation::{Origin, Progress};
use crate::shard::raised_floors::RaisedFloors;
use crate::turn::Turn;
use crate::turn::expiry;

impl ReadOperation {
    /// Merges the answers, once there are enough, and takes the next step. Each step but the last leads back here
    /// with more answers:
    /// 1. read another replica, if the client's session has seen more than these answers contain;
    /// 2. read another replica, if the answer will be partial and no majority of primaries was read;
    /// 3. fetch an out-of-line value that no answer contained;
    /// 4. answer the client, after read repair if the replicas differ.
    pub(super) fn evaluate(&mut self, turn: &mut Turn<'_>, floors: &RaisedFloors) -> Progress {
        if self.policy == ConflictPolicy::Register {
            return self.evaluate_register(turn, floors);
        }
        let Some(((_, first), others)) = self.answers.split_first() else {
            unreachable!("no level asks for nothing");
        };
        // Compare versions only, not version vectors: replicas garbage-collect the vectors at different times.
        let differ = others.iter().any(|(_, set)| !codec::has_same_pairs(set, first));
        // A session read checks the vector too, so it needs the merge even if the versions are equal.
        let needs_merge = differ || !self.at_least.is_empty();
        let merged = if needs_merge { self.merge_answers() } else { Ok(first.clone()) };
        let merged = match merged {
            Ok(merged) => merged,
            Err(trouble) => {
                self.trouble = Some(trouble);
                return self.give_up(turn);
            }
        };
        if !self.includes_session(&merged, floors) {
            return self.read_more(
                "the session has seen more of the key than they hold",
                turn,
                floors,
            );
        }
        self.last_returned = self.last_returned(&merged, turn);
        // The client's next write erases the values in a partial answer. A sibling that did not fit into the answer may
        // have replaced one of them. If only one replica held that sibling, its loss would lose both, so a majority
        // must hold it (see `portion`).
        let read = self.answers.iter().map(|(node, _)| *node);
        if self.is_partial() && self.count_primaries(read) < self.tally.majority() {
            let trouble = "a majority must hold siblings that are too large for one answer";
            return self.read_more(trouble, turn, floors);
        }
        // The client needs only the values in its answer. A replica that is repaired or rebuilt needs all of them.
        let lacks_holders = self.lacks_holders(&merged);
        let needs_all_values = differ || lacks_holders || !self.to_rebuild.is_empty();
        if needs_all_values && self.lacks_expired_value(&merged) {
            return self.read_whole();
        }
        let wanted_until = self.last_returned.filter(|_| !needs_all_values);
        if let Some(missing) = self.missing(&merged, wanted_until)
            && (needs_all_values || !self.has_part_of(&merged))
        {
            return self.fetch(missing, turn, floors);
        }
        let answers = std::mem::take(&mut self.answers);
        self.sources = answers.iter().map(|(node, _)| *node).collect();
        if !differ && !lacks_holders {
            return self.answer_client(merged, false, turn);
        }
        self.begin_read_repair(merged, answers, turn, floors)
    }

    /// Whether the merged set includes everything that this client's session has seen. Versions up to the virtual
    /// node's floor may have been garbage-collected everywhere, so they count as included.
    ///
    /// A replica that was not read may have a higher floor. But if all replicas have answered and a version is in no
    /// answer, the version was garbage-collected, so it counts as included. In a sloppy table it may be missing for
    /// another reason: a fallback may hand a write over, and forget it, between two answers.
    fn includes_session(&self, merged: &Bytes, floors: &RaisedFloors) -> bool {
        if self.at_least.is_empty() {
            return true;
        }
        let own = floors.of(self.routing.vnode).unwrap_or_default();
        let floor = own.max(self.floors.greatest(self.answers.iter().map(|(node, _)| *node)));
        let covers = codec::decode(merged).is_ok_and(|set| match self.policy {
            ConflictPolicy::Siblings => {
                let mut vector = set.vector().clone();
                vector.raise_base(floor);
                vector.covers(&self.at_least)
            }
            // In a `latest` table the vector contains only the greatest dot.
            ConflictPolicy::Latest => self
                .at_least
                .greatest_dot()
                .is_none_or(|seen| seen.time <= floor || set.vector().greatest_dot() >= Some(seen)),
            ConflictPolicy::Register => unreachable!("linearizable reads include every session"),
        });
        let have_all_answered = || self.tally.old_list().all(|node| self.tally.has_counted(node));
        covers || (!self.tally.is_sloppy() && have_all_answered())
    }

    /// Number of primaries among some replicas. A learner does not count: it is not one of the replicas that together
    /// have every acknowledged write.
    pub(super) fn count_primaries(&self, nodes: impl Iterator<Item = NodeId>) -> usize {
        nodes.filter(|node| !self.tally.is_fallback(*node) && !self.tally.is_learner(*node)).count()
    }

    /// Whether the client's answer contains only a part of the siblings (see [`portion`]).
    pub(super) fn is_partial(&self) -> bool {
        self.last_returned.is_some()
    }

    /// The last sibling that fits into the client's answer; `None` if all fit, or if no client waits.
    fn last_returned(&self, set: &Bytes, turn: &Turn<'_>) -> Option<Dot> {
        if self.is_rebuild() {
            return None;
        }
        portion::last_that_fits(
            set,
            expiry::judging_time(self.policy, turn),
            turn.cluster.config.message_bytes_max,
        )
    }

    /// Requires one answer more than there are, from any datacenter. If no replica is left to give it, the read fails with
    /// the reason `why`.
    fn read_more(&mut self, why: &str, turn: &mut Turn<'_>, floors: &RaisedFloors) -> Progress {
        self.phase = Phase::Collecting;
        if !self.ask_any(turn) && !self.tally.has_waiting() {
            self.trouble = Some(why.to_owned());
            return self.give_up(turn);
        }
        self.tally.require_more();
        self.ask_for_all_parts(turn);
        self.conclude(turn, floors)
    }

    fn merge_answers(&self) -> Result<Bytes, String> {
        self.merge(self.answers.iter().map(|(node, set)| (*node, self.floors.of(*node), set)))
    }

    /// Merges encoded sets, each under its floor. Replicas verify checksums before they answer, so a set that
    /// cannot be decoded comes from a newer version of the program, or from a bug.
    pub(super) fn merge<'a>(
        &self,
        sets: impl Iterator<Item = (NodeId, HybridTime, &'a Bytes)>,
    ) -> Result<Bytes, String> {
        let decoded = sets.map(|(node, floor, set)| {
            let set = codec::decode(set).map_err(|error| format!("{node}: {error}"))?;
            Ok((floor, set))
        });
        let sets = decoded.collect::<Result<Vec<_>, String>>()?;
        encode_to_send(&SiblingSet::merge_under_floors(sets, self.policy))
    }

    /// Answers the client with the merged set, which enough replicas hold. Background repair and rebuilds follow.
    pub(super) fn answer_client(
        &mut self,
        merged: Bytes,
        repaired: bool,
        turn: &mut Turn<'_>,
    ) -> Progress {
        let set = match codec::decode(&merged) {
            Ok(set) => set,
            Err(error) => {
                self.trouble = Some(error.to_string());
                return self.give_up(turn);
            }
        };
        let now = turn.now.instant;
        turn.observer.large_sets.note(&self.stored_key, &set, now);
        if let Origin::Client { .. } = self.origin {
            turn.observer.slow_keys.note(&self.stored_key, false, self.began, now);
        }
        let returned = portion::siblings_until(&set, self.last_returned);
        let seen = match self.policy {
            ConflictPolicy::Register => {
                let floor = self.floors.greatest(self.tally.nodes()).max(set.absent_under());
                context::of_register(set.stamp_dot(), floor)
            }
            policy => portion::context_until(&set, self.last_returned, policy),
        };
        let answered = match self.policy {
            // Replicas that hold another state have answered too, but are no sources of this one.
            ConflictPolicy::Register => self.sources.len() + self.answers.len(),
            ConflictPolicy::Latest | ConflictPolicy::Siblings => self.sources.len(),
        };
        let at = expiry::judging_time(self.policy, turn);
        let got = Got {
            time: HybridTime::ZERO,
            siblings: self.siblings(returned, at, turn),
            context: turn.cluster.seal_context(&self.stored_key, &seen),
            answered: u8::try_from(answered).unwrap_or(u8::MAX),
            repaired,
        };
        match self.origin.is_for_states() {
            true => turn.report_state(self.origin, set, got, at),
            false => turn.reply(self.origin, got.into()),
        }
        self.merged_answers.clear();
        self.phase = Phase::Answered { merged };
        self.late_answers_until = self.deadline.min(turn.instant().plus_ms(LATE_ANSWERS_MS));
        // Answers that arrived during read repair are not part of the merged set.
        for (node, set) in std::mem::take(&mut self.answers) {
            self.repair_after_late_answer(node, set, turn);
        }
        self.continue_repairs(turn)
    }
}
