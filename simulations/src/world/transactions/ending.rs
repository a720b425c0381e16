//! The end of a run with transactions: all tries end, new calls succeed, and the checkers judge all calls.

use quoit_protocol::transaction::TransactionVerdict;
use quoit_ring::{HybridTime, Table};
use quoit_simulated_cluster::SimulatedCluster;

use crate::invariants::tries::shown_key;
use crate::invariants::{endings, outboxes, progress};
use crate::plan::{Action, Naming, PlannedCall, PlannedStep, Tracked};
use crate::workloads::changes;
use crate::workloads::items::Effect;
use crate::workloads::transactions::StepAction;
use crate::world::World;
use crate::world::floors::{rows_of_primary, set_of};
use crate::world::items::plain_call;

/// Interval at which the stores are searched for tries.
const SEARCHED_EVERY_US: u64 = 1_000_000;
/// Maximum time until the clients have ended all their calls, repetitions and sequels.
const CALLS_END_US: u64 = 120_000_000;
/// Number of times that a final call is tried. Some runs have very short queues.
const TRIES_MAX: u32 = 12;
/// Number of the first final step. Planned steps have lower numbers, and the final operations on items higher ones.
const FINAL_FROM: u32 = 900_000;

impl World {
    /// Lets the calls and snapshots end that are in progress.
    pub(in crate::world) fn wait_for_calls(&mut self, cluster: &mut SimulatedCluster) {
        self.run_while(cluster, CALLS_END_US, |world, cluster| {
            !world.transactions.senders.is_empty() || world.has_open_parts(cluster)
        });
    }

    /// Waits until no store has an intent or an unfinished decision.
    pub(in crate::world) fn wait_for_endings(&mut self, cluster: &mut SimulatedCluster) {
        if self.schedule.extras.transactions.is_none() || self.checks.is_violated() {
            return;
        }
        let until =
            self.expiry_clocks(cluster).0.plus_ms(u64::from(outboxes::DONE_WITHIN_S - 60) * 1_000);
        let left = self.repair_until_gone(cluster, outboxes::DONE_WITHIN_S, |world, cluster| {
            world.try_left(cluster, until)
        });
        self.checks.endings.expect(left.is_none(), || left.unwrap_or_default());
        self.transactions.has_ended = !self.checks.is_violated()
            && self.stuck_tables().is_empty()
            && self.try_left(cluster, HybridTime(u64::MAX)).is_none();
    }

    /// The tables whose tries may need a damaged key without another replica. That key stays unreadable, so the due job never ends them.
    pub(in crate::world) fn stuck_tables(&self) -> Vec<u32> {
        let is_damaged = self.histories.iter().any(|history| history.is_damaged);
        let pairs = self.transactions.partners.iter().map(|(home, other)| [*home, *other]);
        pairs
            .filter(|pair| {
                is_damaged && pair.iter().any(|table| self.is_lost_with_one_replica(*table))
            })
            .flatten()
            .collect()
    }

    /// Describes a state of a try that is due by `until`.
    fn try_left(&self, cluster: &SimulatedCluster, until: HybridTime) -> Option<String> {
        let record = self.newest_record();
        let stuck = self.stuck_tables();
        let can_end = |table: &&Table| {
            self.tables
                .number_of(table.kind().owner().unwrap_or(table.id))
                .is_some_and(|number| !stuck.contains(&number))
        };
        let tables =
            record.tables.iter().filter(|it| it.has_transactions() || record.is_of_decisions(it));
        tables.filter(can_end).find_map(|table| {
            cluster.running_nodes().into_iter().find_map(|node| {
                rows_of_primary((node, cluster.machines[node].running()), record, table)
                    .iter()
                    .find_map(|row| {
                        let set = set_of(&row.read.found)?;
                        let work =
                            endings::work_of(set.versions().last()?, table.is_hidden(), until)?;
                        Some(format!("n{} still has for {}: {work}", node + 1, shown_key(&row.key)))
                    })
            })
        })
    }

    /// Without faults, each key can be changed and read by a transaction, also under an id that was refused before.
    pub(in crate::world) fn end_transactions(&mut self, cluster: &mut SimulatedCluster) {
        let Some(plan) =
            self.schedule.extras.transactions.as_ref().filter(|_| !self.checks.is_violated())
        else {
            return;
        };
        let is_judged = |step: &&PlannedStep| {
            self.table_of(step)
                .and_then(|it| self.tables.get(it))
                .is_some_and(|it| self.is_judged_table(it))
        };
        let mut steps = Vec::from_iter(
            plan.calls.iter().flat_map(|call| &call.steps).filter(is_judged).copied(),
        );
        steps.sort_by_key(|step| (step.key, step.table));
        steps.dedup_by_key(|step| (step.key, step.table));
        self.refresh_clients_and_wait(cluster);
        let mut ids = FINAL_FROM..;
        for pair in steps.chunks(2) {
            let writes = Vec::from_iter(
                pair.iter().map(|step| PlannedStep { action: certain_change(step), ..*step }),
            );
            let gets = Vec::from_iter(pair.iter().map(|step| PlannedStep {
                action: StepAction::Get,
                returns_old: true,
                ..*step
            }));
            self.insist_on_call(cluster, &writes, None, &mut ids);
            let mut refused = None;
            if let Tracked::Table(_) = pair[0].table
                && writes[0].action == StepAction::Change(Action::Put)
            {
                let steps =
                    [PlannedStep { action: StepAction::Change(Action::PutIfAbsent), ..pair[0] }];
                refused = self
                    .try_call(cluster, &steps, None, &mut ids)
                    .filter(|(_, verdict)| *verdict == TransactionVerdict::Refused);
            }
            if let Some((earlier, _)) = refused {
                self.insist_on_call(cluster, &writes[..1], Some(earlier), &mut ids);
            }
            self.insist_on_call(cluster, &gets, None, &mut ids);
        }
        self.wait_for_endings(cluster);
    }

    /// Checks that steps are done within a few tries. With `earlier`, they get the id of the call with that number.
    fn insist_on_call(
        &mut self,
        cluster: &mut SimulatedCluster,
        steps: &[PlannedStep],
        earlier: Option<u32>,
        ids: &mut impl Iterator<Item = u32>,
    ) {
        for _ in 0..TRIES_MAX {
            let outcome = self.try_call(cluster, steps, earlier, ids);
            let is_done = outcome.is_some_and(|(_, verdict)| {
                matches!(verdict, TransactionVerdict::Done | TransactionVerdict::DoneEarlier)
            });
            // An id gets no further call while the outcome of one is unknown.
            let is_in_doubt = earlier.is_some()
                && self.transactions.calls.values().next_back().is_some_and(|call| call.is_unknown);
            if is_done || is_in_doubt || self.checks.is_violated() {
                return progress::check(&mut self.checks.progress, true, String::new);
            }
            self.run_for(cluster, SEARCHED_EVERY_US);
        }
        let error = &self.last_error;
        progress::check(&mut self.checks.progress, false, || {
            format!("{steps:?} fail without any fault: {error:?}")
        });
    }

    /// Makes a named call, and waits for its end. Returns its number and its verdict, unless it has failed.
    fn try_call(
        &mut self,
        cluster: &mut SimulatedCluster,
        steps: &[PlannedStep],
        earlier: Option<u32>,
        ids: &mut impl Iterator<Item = u32>,
    ) -> Option<(u32, TransactionVerdict)> {
        let steps = steps.iter().zip(ids).map(|(step, id)| PlannedStep { id, ..*step }).collect();
        let naming = Some(Naming { has_twin: false, sequel: Vec::new() });
        self.last_error = None;
        let number = self.begin_transaction(
            cluster,
            PlannedCall { at_ms: 0, client: 1, patience_ms: 4_000, steps, repetitions: 0, naming },
            earlier,
        )?;
        self.wait_for_calls(cluster);
        Some((number, self.transactions.calls[&number].verdict?))
    }

    /// Judges the answers to all calls, and the order of all operations, after the end of the run.
    pub(crate) fn check_transactions(&mut self) {
        if self.schedule.extras.transactions.is_none() {
            return;
        }
        self.check_snapshots();
        for (id, history) in &self.transactions.ids {
            if self.transactions.homes.get(id).is_some_and(|home| self.ledger.may_have_lost(*home))
            {
                continue;
            }
            let fault = history.find_fault(self.transactions.has_ended);
            self.checks.calls.expect(fault.is_none(), || {
                format!("{id:?}: {}: {history:?}", fault.unwrap_or_default())
            });
            for call in &history.calls {
                call.moment_us().into_iter().for_each(|at_us| {
                    self.checks.serial.place_commit(call.steps.iter().copied(), at_us)
                });
            }
        }
        for mut reading in std::mem::take(&mut self.transactions.readings) {
            reading.values.retain(|(key, _)| self.is_judged_table(key.table()));
            self.checks.serial.place_reading(&reading.steps, &reading.values, reading.window);
        }
        let (serial, is_dropped) = (&mut self.checks.serial, |table| self.tables.is_dropped(table));
        self.ledger.judge_lines(is_dropped, &serial.moments, &mut serial.verdict);
        for (fault, _) in self.item_faults(&self.checks.serial.moments) {
            self.checks.serial.verdict.expect(fault.is_none(), || fault.unwrap_or_default());
        }
    }
}

/// A change of a step's key that has no condition.
fn certain_change(step: &PlannedStep) -> StepAction {
    match step.table {
        Tracked::Items => StepAction::Edit(plain_call(Effect::Add)),
        Tracked::Table(_) if changes::is_counter(step.key.into()) => {
            StepAction::Change(Action::AddOne)
        }
        Tracked::Table(_) => StepAction::Change(Action::Put),
    }
}
