//! Connects the sweeps of feeds and indexes with the rest of the core.

use quoit_ring::NodeId;

use super::{NodeCore, turn};
use crate::cluster::record::OwnSteps;
use crate::event::{Effects, StorageAnswer};
use crate::feed::sweep::member::Holdings;
use crate::messages::peer::PeerMessage;
use crate::messages::sweeps::SweepQuestion;
use crate::time::Now;

impl NodeCore {
    /// Has the sweeps compared with the record. Call this whenever another record is in force.
    pub(super) fn wake_sweeps(&mut self, now: Now) {
        if self.record().is_some() {
            self.shard.sweeps.wake(now.instant);
        }
    }

    /// Compares the sweeps with the record and proposes the steps that are due, if it is time.
    pub(super) fn advance_sweeps(&mut self, now: Now, effects: &mut Effects) {
        if !self.shard.sweeps.is_look_due(now.instant) || !self.cluster.continuity.is_confirmed() {
            return;
        }
        let steps = self.shard.sweeps.look(&turn!(self, now, effects));
        self.propose_own_steps(OwnSteps::Tracking(steps), now, effects);
    }

    /// Handles a question or an answer of a sweep. The sender may be this node.
    pub(super) fn on_sweep_message(
        &mut self,
        from: (NodeId, u64),
        message: PeerMessage,
        now: Now,
        effects: &mut Effects,
    ) {
        match message {
            PeerMessage::SweepQuestion(question) => {
                if let SweepQuestion::Fence(epoch, _) = *question {
                    self.cluster.consensus.catch_up_with(from.0, epoch, now.instant, effects);
                }
                self.shard.sweep_questions.on_question(
                    from,
                    *question,
                    &self.shard.due,
                    &mut turn!(self, now, effects),
                );
            }
            PeerMessage::SweepAnswer(answer) => {
                self.shard.sweeps.on_member(
                    from,
                    *answer,
                    &mut turn!(self, now, effects),
                    &self.shard.pacing,
                );
            }
            _ => {}
        }
    }

    pub(super) fn on_sweep_storage(
        &mut self,
        number: u64,
        answer: StorageAnswer,
        now: Now,
        effects: &mut Effects,
    ) {
        let mut turn = turn!(self, now, effects);
        self.shard.sweep_questions.on_storage(
            number,
            answer,
            &mut turn,
            &Holdings {
                due: &self.shard.due,
                hints: &self.shard.hints,
                leftover_vnodes: &self.shard.leftover_vnodes,
            },
            &self.shard.pacing,
        );
    }

    /// Why sweeps cannot go on, and what to do, as texts for operators.
    pub(super) fn sweep_waits(&self, now: Now) -> Vec<String> {
        self.record().map_or_else(Vec::new, |it| self.shard.sweeps.waits(it, now.instant))
    }
}
