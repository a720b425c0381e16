//! The steps of sweeps, transactions, holds and marks that a node proposes by itself.
//!
//! Each job states all steps that it wants, in place of its earlier ones. Those that still have an effect on the record in force are
//! proposed together, as one version.

use std::collections::BTreeSet;
use std::mem::replace;

use quoit_ring::holds::HoldStep;
use quoit_ring::layout::{Change, Marks};
use quoit_ring::tracking::TrackingStep;
use quoit_ring::{ClusterRecord, Epoch, TableId};

use super::RecordConsensus;
use crate::event::Effects;
use crate::time::Instant;

/// All steps that one job wants.
#[derive(Debug)]
pub(crate) enum OwnSteps {
    /// The ends of sweeps, each with its table.
    Tracking(Vec<(TableId, TrackingStep)>),
    /// The tables that are to get a table of decisions, because calls wait for them.
    Transactions(BTreeSet<TableId>),
    Holds(Vec<HoldStep>),
    Marks(Marks),
    /// The kept tables whose windows have ended.
    Purges(BTreeSet<TableId>),
}

/// The latest [`OwnSteps`] of each job.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct WantedSteps {
    pub(crate) tracking: Vec<(TableId, TrackingStep)>,
    pub(crate) transactions: BTreeSet<TableId>,
    pub(crate) holds: Vec<HoldStep>,
    pub(crate) marks: Marks,
    pub(crate) purges: BTreeSet<TableId>,
}

impl WantedSteps {
    /// Replaces the steps of one job. Returns whether there may be something new to propose.
    pub(crate) fn set(&mut self, steps: OwnSteps) -> bool {
        match steps {
            OwnSteps::Tracking(steps) => {
                self.tracking = steps;
                !self.tracking.is_empty()
            }
            OwnSteps::Transactions(tables) => {
                replace(&mut self.transactions, tables) != self.transactions
            }
            OwnSteps::Holds(steps) => replace(&mut self.holds, steps) != self.holds,
            OwnSteps::Marks(marks) => replace(&mut self.marks, marks) != self.marks,
            OwnSteps::Purges(tables) => replace(&mut self.purges, tables) != self.purges,
        }
    }
}

impl<O: Clone> RecordConsensus<O> {
    pub(crate) fn set_own_steps(&mut self, steps: OwnSteps, now: Instant, effects: &mut Effects) {
        if self.own_steps.set(steps) {
            self.work_on_changes(now, effects);
        }
    }

    /// Sets all steps and all [changes](Self::set_own_changes) that the shards of this member want.
    pub(crate) fn set_wanted(
        &mut self,
        steps: WantedSteps,
        changes: Vec<Change>,
        now: Instant,
        effects: &mut Effects,
    ) {
        self.own_steps = steps;
        self.set_own_changes(changes, now, effects);
    }

    /// The next record with the wanted steps; `None` if no step has an effect, or if this node may have lost data.
    pub(super) fn record_with_own_steps(&self) -> Option<ClusterRecord> {
        let WantedSteps { tracking, transactions, holds, marks, purges } = &self.own_steps;
        let has_steps = !tracking.is_empty()
            || !transactions.is_empty()
            || !holds.is_empty()
            || !marks.is_empty()
            || !purges.is_empty();
        let mut next = self.current().filter(|_| has_steps && self.may_want())?.clone();
        next.epoch = Epoch(next.epoch.0.checked_add(1)?);
        let mut has_changed = next.add_marks(marks.clone());
        for (table, step) in tracking {
            has_changed |= next.take_tracking_step(*table, step);
        }
        for step in holds {
            has_changed |= next.take_hold_step(step);
        }
        for table in transactions {
            has_changed |= next.enable_transactions(*table);
        }
        for table in purges {
            has_changed |= next.end_keeping(*table);
        }
        has_changed.then_some(next)
    }
}
