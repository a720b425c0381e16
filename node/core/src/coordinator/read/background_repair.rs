//! Repairs after the client has its answer. **Background repair** brings replicas up to date whose answers came too
//! late for read repair. A **rebuild** replaces the key at a replica that has lost it or a part of it.

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, NodeId};
use quoit_storage::codec;

use super::{Phase, ReadOperation};
use crate::messages::operation::Progress;
use crate::repair::scrub::damaged::drop_damaged;
use crate::shard::raised_floors::RaisedFloors;
use crate::turn::Turn;

impl ReadOperation {
    /// Compares a late answer with the merged set, and sends the result of both to every replica that lacks a part
    /// of it: the late one, those that were read before, or all.
    pub(super) fn repair_after_late_answer(
        &mut self,
        node: NodeId,
        set: Bytes,
        turn: &mut Turn<'_>,
    ) {
        let Phase::Answered { merged } = &self.phase else {
            unreachable!("answers are late only after the client's answer");
        };
        if codec::has_same_pairs(merged, &set) {
            self.sources.push(node);
            return;
        }
        // Merge each set under its own floor. A replica that has garbage-collected a deletion sends neither the deleted
        // value nor its tombstone. Only its floor shows that a copy of the value elsewhere is outdated.
        let before = merged.clone();
        let floor = self.floors.greatest(self.sources.iter().copied());
        let sets = [(node, floor, &before), (node, self.floors.of(node), &set)];
        let Ok(both) = self.merge(sets.into_iter()) else { return };
        if self.missing(&both, None).is_some() || self.lacks_expired_value(&both) {
            // Only the late replica has this value, or it was not read whole. Fetching it is left to the next read and to anti-entropy.
            return;
        }
        // If the late replica brings nothing new, those that were read before lack nothing.
        let behind =
            if codec::has_same_pairs(&both, &before) { Vec::new() } else { self.sources.clone() };
        let late = (!codec::has_same_pairs(&both, &set)).then_some(node);
        // `send_merge` sends the greatest floor of all sources. The late replica's floor must be among them, because
        // the merged set includes its answer.
        self.sources.push(node);
        for (behind, has) in
            behind.into_iter().map(|node| (node, &before)).chain(late.map(|node| (node, &set)))
        {
            turn.observer.counters.background_repairs += 1;
            let values = self.lacked(&both, has);
            self.send_merge(behind, both.clone(), values, false, turn);
        }
        self.phase = Phase::Answered { merged: both };
    }

    /// Begins rebuilds that have become possible, and ends the read when no repair and no late replica is left to
    /// wait for.
    pub(super) fn continue_repairs(&mut self, turn: &mut Turn<'_>) -> Progress {
        self.rebuild_replicas(turn);
        let lingers = turn.instant() < self.late_answers_until && self.tally.has_waiting();
        let split_merges = turn.instant() < self.merge_deadline && !self.split_merges.is_empty();
        if lingers || split_merges {
            self.deadline =
                if split_merges { self.merge_deadline } else { self.late_answers_until };
            self.wake_at = self.deadline;
            return Progress::Continue;
        }
        self.request_rebuilds(turn);
        Progress::Done
    }

    /// Rebuilds the key at replicas that have lost it, if enough others were read. Merged, their answers contain
    /// every write that was acknowledged. A rebuilt replica counts again, so after a rebuild from fewer answers it
    /// could count without a write that it had acknowledged.
    ///
    /// In a `register` table, a round rebuilds the key instead (see `request_rebuilds`). The damaged replica may have
    /// accepted a state that no other replica has received yet. This acceptance still counts towards a majority, but a
    /// read of the others would miss the state.
    fn rebuild_replicas(&mut self, turn: &mut Turn<'_>) {
        let Phase::Answered { merged } = &self.phase else { return };
        if self.to_rebuild.is_empty() || self.policy == ConflictPolicy::Register {
            return;
        }
        let primaries = self.count_primaries(self.sources.iter().copied());
        if primaries < self.rebuild_required {
            return;
        }
        let merged = merged.clone();
        if self.missing(&merged, None).is_some() || self.lacks_expired_value(&merged) {
            // A value is missing. `request_rebuilds` has the key read again, with all values.
            return;
        }
        for node in std::mem::take(&mut self.to_rebuild) {
            if turn.cluster.is_reachable(node) {
                turn.observer.counters.rebuilds += 1;
                let values = self.lacked(&merged, &Bytes::new());
                self.send_merge(node, merged.clone(), values, true, turn);
            }
        }
    }

    /// Goes on without a replica that has lost the key or one of its values too, because an operator has accepted that.
    pub(super) fn rebuild_without(
        &mut self,
        node: NodeId,
        turn: &mut Turn<'_>,
        floors: &RaisedFloors,
    ) -> Progress {
        if self.tally.has_counted(node) {
            self.answers.retain(|(other, _)| *other != node);
            self.phase = Phase::Collecting;
            // There may be more replicas than fetches.
            self.fetches = self.fetches.saturating_sub(1);
        }
        self.tally.do_without(node);
        self.rebuild_required = self.rebuild_required.saturating_sub(1);
        if self.rebuild_required > 0 {
            return self.conclude(turn, floors);
        }
        // No copy is intact. Each damaged replica finds that out for itself.
        if self.to_rebuild.contains(&turn.own()) {
            drop_damaged(self.stored_key.clone(), turn);
        }
        Progress::Done
    }

    /// Requests rebuilds for replicas that could not be rebuilt because too few others were read: this node then reads
    /// the key from all other replicas. A read that is itself for a rebuild requests no further one, so that failures
    /// do not repeat forever.
    pub(super) fn request_rebuilds(&mut self, turn: &mut Turn<'_>) {
        if !self.is_rebuild() {
            for node in std::mem::take(&mut self.to_rebuild) {
                turn.outbox.request_rebuild(self.routing, self.key.clone(), node);
            }
        }
    }
}
