//! The end of a run with a table of items: the last reads, and the judgement of the whole history.

use std::collections::BTreeSet;

use quoit_simulated_cluster::SimulatedCluster;

use super::plain_call;
use crate::invariants::progress;
use crate::invariants::serial::Moments;
use crate::plan::ItemOperation;
use crate::workloads::items::{Effect, ItemAction};
use crate::world::World;
use crate::world::tasks::Role;

/// Maximum time until all calls have ended.
const ENDS_US: u64 = 120_000_000;
/// Number of times that a final operation is tried.
const TRIES_MAX: u32 = 12;
/// Number of the first final operation. Planned ones have lower numbers.
const FINAL_FROM: u32 = 1_000_000;

impl World {
    /// Lets the calls end that are in progress.
    pub(in crate::world) fn wait_for_item_users(&mut self, cluster: &mut SimulatedCluster) {
        self.items.is_calm = true;
        self.run_while(cluster, ENDS_US, |world, _| {
            !world.items.requests.is_empty()
                || world.tasks.has(|role| matches!(role, Role::Sdk | Role::Gateway { .. }))
        });
    }

    /// The keys of the table that anybody has changed, each with the number of the table.
    pub(in crate::world) fn item_keys(&self) -> Vec<(u32, u32)> {
        let keys = self.checks.items.keys().into_iter();
        keys.filter_map(|key| Some((self.items.table?, key))).collect()
    }

    /// Whether a loss may have harmed the table, so that its history proves nothing.
    pub(super) fn may_have_lost_items(&self) -> bool {
        self.items.table.is_none_or(|table| self.ledger.may_have_lost(table))
    }

    /// Without faults, each item can be read, and a call can change it.
    pub(in crate::world) fn end_items(&mut self, cluster: &mut SimulatedCluster) {
        if self.may_have_lost_items() || self.checks.is_violated() {
            return;
        }
        self.refresh_clients_and_wait(cluster);
        let mut ids = FINAL_FROM..;
        let actions = [ItemAction::Get, ItemAction::Call(plain_call(Effect::Add)), ItemAction::Get];
        for key in self.checks.items.keys() {
            for action in actions {
                let succeeds = ids.by_ref().take(TRIES_MAX as usize).any(|id| {
                    self.try_item_operation(cluster, ItemOperation { at_ms: 0, id, key, action })
                });
                let error = &self.last_error;
                progress::check(&mut self.checks.progress, succeeds, || {
                    format!("{action:?} of item {key} fails without any fault: {error:?}")
                });
            }
        }
    }

    /// Makes an operation, and returns whether none of its requests has failed.
    fn try_item_operation(
        &mut self,
        cluster: &mut SimulatedCluster,
        operation: ItemOperation,
    ) -> bool {
        self.last_error = None;
        self.begin_item_operation(cluster, operation);
        self.wait_for_item_users(cluster);
        if self.last_error.is_some() {
            self.run_for(cluster, 1_000_000);
        }
        self.last_error.is_none()
    }

    /// Checks the history of each item, after the end of the run.
    pub(crate) fn check_items(&mut self) {
        for (fault, needs_excuse) in self.item_faults(&Moments::default()) {
            // Most histories need no excuse, and the report counts those that do.
            if needs_excuse {
                *self.tally.calls.entry("items with a call that was made again").or_default() += 1;
            }
            self.checks.items.calls.expect(fault.is_none(), || fault.unwrap_or_default());
        }
    }

    /// For each item that is judged: the fault in its history, and whether there is one unless calls in doubt may count twice.
    pub(in crate::world) fn item_faults(&self, moments: &Moments) -> Vec<(Option<String>, bool)> {
        let history = &self.checks.items;
        let judge = |key: u32| {
            let needs_excuse = history.find_fault(key, &BTreeSet::new(), moments).is_some();
            let excused = history.intents(key).filter(|it| self.items.retries.is_in_doubt(it.id));
            let fault = needs_excuse
                .then(|| history.find_fault(key, &excused.map(|it| it.id).collect(), moments));
            (fault.flatten().map(|fault| format!("item {key}: {fault}")), needs_excuse)
        };
        history.keys().into_iter().filter(|_| !self.may_have_lost_items()).map(judge).collect()
    }
}
