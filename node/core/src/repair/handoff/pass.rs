//! One pass over a batch of the hints in a queue.

use std::collections::{BTreeMap, VecDeque};

use quoit_ring::{HybridTime, NodeId, Placement};
use quoit_storage::layout::HintKind;
use quoit_storage::store::Hint;

use super::judgement::{Relay, next_relay};
use crate::repair::hints::{DropReason, Hints};
use crate::time::Instant;
use crate::turn::Turn;

/// The progress of a pass.
#[derive(Default)]
pub(super) struct Pass {
    /// Hints that are still to be delivered.
    pub(super) groups: VecDeque<Group>,
    /// For each stand-in that is being relayed: the nodes that have its data. Its key stays watched meanwhile, so it is
    /// not deleted if it is written again.
    pub(super) relayed: BTreeMap<Hint, Vec<NodeId>>,
    pub(super) step: Step,
    /// The messages that are not answered yet, by number.
    pub(super) sent: BTreeMap<u64, Sent>,
    pub(super) delivered: Vec<Hint>,
    pub(super) dropped: Vec<Hint>,
    /// Time of the last hint that was read.
    pub(super) last: HybridTime,
    /// Time of the first hint that stays in the queue.
    pub(super) first_kept: Option<HybridTime>,
    pub(super) has_failed: bool,
}

/// Hints whose rows go into the same messages.
pub(super) struct Group {
    /// A message between replicas concerns tables of one placement only.
    pub(super) placement: Placement,
    /// The receiver: the target, or an owner to which a stand-in is relayed.
    pub(super) to: NodeId,
    pub(super) hints: VecDeque<Hint>,
}

/// A message with the rows of some hints.
pub(super) struct Sent {
    pub(super) to: NodeId,
    pub(super) hints: Vec<Hint>,
    pub(super) bytes: usize,
    pub(super) at: Instant,
    /// The pass fails if there is no answer by then.
    pub(super) until: Instant,
}

/// What a pass waits for from the storage worker.
#[derive(Default)]
pub(super) enum Step {
    #[default]
    Next,
    /// The storage worker reads what the keys of the next hints hold.
    Reading,
    /// The storage worker merges the rows of these hints into this node's own data.
    Storing { hints: Vec<Hint> },
}

impl Pass {
    pub(super) fn keep(&mut self, hint: &Hint) {
        let first = self.first_kept.get_or_insert(hint.time);
        *first = hint.time.min(*first);
    }

    /// The size of the rows that are under way.
    pub(super) fn sent_bytes(&self) -> usize {
        self.sent.values().map(|sent| sent.bytes).sum()
    }

    /// The step has failed, and so does the pass.
    pub(super) fn fail_step(&mut self, hints: &mut Hints) {
        if let Step::Storing { hints: batch } = std::mem::take(&mut self.step) {
            batch.iter().for_each(|hint| self.leave(hint, hints));
        }
        self.fail(hints);
    }

    /// Ends the pass as soon as its step has. Hints that were not delivered stay in the queue.
    pub(super) fn fail(&mut self, hints: &mut Hints) {
        self.has_failed = true;
        let sent = std::mem::take(&mut self.sent).into_values().flat_map(|sent| sent.hints);
        let left = std::mem::take(&mut self.groups);
        for hint in sent.chain(left.into_iter().flat_map(|group| group.hints)) {
            self.leave(&hint, hints);
        }
    }

    /// Leaves a hint in its queue for a later pass.
    pub(super) fn leave(&mut self, hint: &Hint, hints: &mut Hints) {
        self.relayed.remove(hint);
        hints.keep(hint);
        self.keep(hint);
    }

    /// A node has answered for each of these hints whether its row is durable there.
    pub(super) fn on_answered(
        &mut self,
        to: NodeId,
        answers: impl Iterator<Item = (Hint, bool)>,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
    ) {
        for (hint, is_merged) in answers {
            if !is_merged {
                self.leave(&hint, hints);
            } else if to == hint.target {
                self.on_delivered(hint, turn);
            } else {
                self.on_relayed(hint, to, turn, hints);
            }
        }
    }

    fn on_delivered(&mut self, hint: Hint, turn: &mut Turn<'_>) {
        // A stand-in is counted once it was deleted here: until then a new write may keep it in the queue.
        let is_reference = hint.kind == HintKind::Reference;
        turn.observer.counters.hints.delivered += u64::from(is_reference);
        self.relayed.remove(&hint);
        self.delivered.push(hint);
    }

    /// An owner has the data of a stand-in for another node. Continues with the next owner, unless enough have it.
    fn on_relayed(&mut self, hint: Hint, to: NodeId, turn: &mut Turn<'_>, hints: &mut Hints) {
        let done = self.relayed.entry(hint.clone()).or_default();
        done.push(to);
        match next_relay(&hint, done, turn.cluster) {
            Relay::Enough => self.on_delivered(hint, turn),
            Relay::Waits => self.leave(&hint, hints),
            Relay::Next { placement, to } => {
                let is_same = |group: &&mut Group| (group.placement, group.to) == (placement, to);
                match self.groups.iter_mut().find(is_same) {
                    Some(group) => group.hints.push_back(hint),
                    None => {
                        self.groups.push_back(Group {
                            placement,
                            to,
                            hints: VecDeque::from([hint]),
                        });
                    }
                }
            }
        }
    }

    /// Skips those of the next hints whose keys are being written at this moment. Returns whether any of them is
    /// left.
    pub(super) fn skip_changing(&mut self, hints: &Hints) -> bool {
        let Some(Group { hints: batch, .. }) = self.groups.front_mut() else { return false };
        let relayed = &self.relayed;
        let is_busy = |hint: &Hint| !relayed.contains_key(hint) && !hints.may_read(hint);
        let busy: Vec<Hint> = batch.iter().filter(|hint| is_busy(hint)).cloned().collect();
        batch.retain(|hint| !is_busy(hint));
        let is_any = !batch.is_empty();
        if !is_any {
            self.groups.pop_front();
        }
        busy.iter().for_each(|hint| self.keep(hint));
        is_any
    }

    pub(super) fn drop_hint(
        &mut self,
        reason: DropReason,
        hint: Hint,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
    ) {
        match hint.kind {
            HintKind::Reference => turn.observer.counters.hints.drop_for(reason, 1),
            HintKind::StandIn => hints.note_drop_reason(&hint, reason),
        }
        self.dropped.push(hint);
    }
}
