//! Handlers for the parts of snapshots, and for the removal of retired tables. Both change the holds in the cluster record.

use quoit_ring::NodeId;

use super::{NodeCore, turn};
use crate::cluster::record::OwnSteps;
use crate::event::{Effects, PartEvent};
use crate::messages::holds::{PartReport, PartStage, RetirementReport};
use crate::time::Now;

/// How often the jobs go on while they have work, in milliseconds.
const LOOK_MS: u64 = 250;

impl NodeCore {
    /// Has the jobs compared with the record. Call this whenever another record is in force.
    pub(super) fn wake_holds(&mut self, now: Now) {
        if self.record().is_some() || self.shard.holds.parts.is_busy() {
            self.shard.holds.look_at = Some(now.instant);
        }
    }

    pub(super) fn on_part(
        &mut self,
        snapshot: String,
        event: PartEvent,
        now: Now,
        effects: &mut Effects,
    ) {
        self.shard.holds.parts.on_event(snapshot, event, &mut turn!(self, now, effects));
        self.advance_holds(now, effects);
    }

    pub(super) fn on_part_report(
        &mut self,
        from: NodeId,
        report: PartReport,
        now: Now,
        effects: &mut Effects,
    ) {
        if let PartStage::Following(since) | PartStage::Frozen(since) = report.stage {
            // Commits wait during a hold, so this node does not wait for the next ping to learn of the hold.
            self.cluster.consensus.catch_up_with(from, since, now.instant, effects);
        }
        self.shard.holds.parts.on_report(from, report, now.instant);
        self.advance_holds(now, effects);
    }

    pub(super) fn on_retirement_report(
        &mut self,
        from: NodeId,
        report: RetirementReport,
        now: Now,
        effects: &mut Effects,
    ) {
        self.cluster.consensus.catch_up_with(from, report.epoch, now.instant, effects);
        self.shard.holds.retirement.on_report(from, report);
        self.advance_holds(now, effects);
    }

    /// The store has searched the due lists.
    pub(super) fn report_retired_tables(&mut self, now: Now, effects: &mut Effects) {
        if self.shard.holds.retirement.is_busy() {
            let mut turn = turn!(self, now, effects);
            self.shard.holds.retirement.report(&self.shard.due, &self.shard.refill, &mut turn);
            self.advance_holds(now, effects);
        }
    }

    /// Lets both jobs go on, and proposes their steps.
    pub(super) fn advance_holds(&mut self, now: Now, effects: &mut Effects) {
        let followed = self.shard().is_first().then(|| self.epoch_of_all());
        let (jobs, mut turn) = (&mut self.shard.holds, turn!(self, now, effects));
        // The first shard takes the steps of parts for all.
        let mut steps = followed.map_or_else(Vec::new, |it| jobs.parts.advance(it, &mut turn));
        steps.extend(jobs.retirement.advance(&turn));
        let is_busy = jobs.parts.is_busy() || jobs.retirement.is_busy();
        jobs.look_at = is_busy.then(|| now.instant.plus_ms(LOOK_MS));
        self.propose_own_steps(OwnSteps::Holds(steps), now, effects);
    }
}
