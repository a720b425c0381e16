//! Connects the sweeps of feeds and indexes with the rest of the core, and interrupts tracked tables whose loss an operator accepts.

use quoit_ring::tracking::TrackingStep;
use quoit_ring::{NodeId, Table, TableId, VnodeIndex};

use super::{NodeCore, turn};
use crate::cluster::record::OwnSteps;
use crate::event::{Effect, Effects, StorageAnswer};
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
        let mut steps = self.shard.sweeps.look(&turn!(self, now, effects));
        for vnode in std::mem::take(&mut self.shard.waiting_losses) {
            let tables = self.tables_to_interrupt(vnode);
            if tables.is_empty() {
                self.give_up_lost_data(vnode, now, effects);
                self.trust_refilled_vnodes(now, effects);
            } else {
                steps.extend(tables.into_iter().map(|table| (table, TrackingStep::Interrupt)));
                self.shard.waiting_losses.insert(vnode);
            }
        }
        let given_up = std::mem::take(&mut self.shard.given_up);
        let tables = self.cluster.consensus.current().into_iter().flat_map(|record| &record.tables);
        for table in tables.filter(|it| it.relies_on_events() && given_up.contains(&it.placement()))
        {
            steps.push((table.id, TrackingStep::Interrupt));
            self.shard.given_up.insert(table.placement());
        }
        self.propose_own_steps(OwnSteps::Tracking(steps), now, effects);
    }

    /// Has the tracked tables interrupted in which moves have given up damaged keys. That comes before the end of these moves, because
    /// a node proposes its steps before its changes of owners.
    pub(super) fn note_given_up(&mut self, now: Now) {
        while let Some(placement) = self.shard.pending.rebuilds.given_up.pop_first() {
            // A feed that is turned on later has lost nothing.
            if self.record().is_some_and(|record| record.tables.iter().any(Table::relies_on_events))
            {
                self.shard.given_up.insert(placement);
                self.wake_sweeps(now);
            }
        }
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

    /// Accepts the loss of this replica's data in one virtual node, or in all. Returns in how many it counts again at once.
    ///
    /// If tracked tables are concerned, it counts only after the record has interrupted them. Otherwise a lane could go on from an
    /// earlier state, and give its numbers a second time.
    pub(super) fn accept_own_loss(
        &mut self,
        vnode: Option<VnodeIndex>,
        now: Now,
        effects: &mut Effects,
    ) -> usize {
        if self.tables_to_interrupt(vnode).is_empty() {
            return self.give_up_lost_data(vnode, now, effects);
        }
        self.shard.waiting_losses.insert(vnode);
        self.shard.sweeps.wake(now.instant);
        effects.push(Effect::Note(
            "a client has accepted the loss of data in tables with feeds or indexes: their feeds end, their indexes are built \
             anew, and then this replica counts again, with the data that it has"
                .to_owned(),
        ));
        0
    }

    /// Deletes the lost keys, and ends the refills. Returns the number of these.
    fn give_up_lost_data(
        &mut self,
        vnode: Option<VnodeIndex>,
        now: Now,
        effects: &mut Effects,
    ) -> usize {
        self.shard.scrub.damaged.give_up(vnode, &mut turn!(self, now, effects));
        self.shard.recovery.accept_loss(vnode)
    }

    /// The tracked tables of which this replica has lost data in one virtual node, or in any: the whole of it, or single keys. Those of
    /// hidden tables count for their owner.
    fn tables_to_interrupt(&self, wanted: Option<VnodeIndex>) -> Vec<TableId> {
        let Some(record) = self.record() else { return Vec::new() };
        let (own, recovery) = (self.cluster.own(), &self.shard.recovery);
        let keys = self.shard.scrub.damaged.lost(wanted, &self.cluster).into_iter();
        let with_lost_keys = Vec::from_iter(keys.map(|(_, it)| it.kind().owner().unwrap_or(it.id)));
        let is_lost = |table: &&Table| {
            let mut lost = recovery.lost().filter(|vnode| wanted.is_none_or(|it| it == *vnode));
            with_lost_keys.contains(&table.id)
                || lost.any(|vnode| {
                    recovery.distrust(vnode).is_some_and(|it| it.concerns(table.placement()))
                        && record.is_primary(own, vnode, table.placement())
                })
        };
        record
            .tables
            .iter()
            .filter(|it| it.relies_on_events())
            .filter(is_lost)
            .map(|table| table.id)
            .collect()
    }

    /// Why sweeps or an accepted loss cannot go on, and what to do, as texts for operators.
    pub(super) fn sweep_waits(&self, now: Now) -> Vec<String> {
        let mut waits =
            self.record().map_or_else(Vec::new, |it| self.shard.sweeps.waits(it, now.instant));
        if !self.shard.waiting_losses.is_empty() {
            waits.push(
                "the accepted loss takes effect once the voters have ended the feeds and indexes of its tables: if most voters have \
                 lost their data, run `quoit recover`"
                    .to_owned(),
            );
        }
        waits
    }
}
