//! Binds a named idempotency id to the steps of one call, also against calls that have none of its tables.
//!
//! Such calls have different homes, so they meet at the [registry](quoit_ring::ClusterRecord::registries). A try that holds its keys
//! writes a **reservation** there before its commit, under the key of its decision. If the registry is the home, the commit itself takes
//! that key, and no reservation is needed. The decision stays at the home, so no repetition depends on the registry.
//!
//! Former registries fail sooner than the tables of the call may. So they are asked too, but skipped if they fail.

use quoit_protocol::{Failure, FailureCode};
use quoit_ring::TableId;

use super::{Call, Phase, Surroundings};
use crate::messages::decision::Decision;
use crate::messages::operation::{Progress, not_done};
use crate::messages::tasks::{KeyTask, TaskDone};
use crate::messages::transactions::{Finding, TransactionTask};
use crate::transaction::ending::Endings;
use crate::turn::Turn;
use crate::turn::own_requests::OwnAction;

/// What failures call the registry. Its own name may be that of another tenant's table.
const REGISTRY: &str = "the cluster's registry of idempotency ids";

impl Call {
    /// Reserves the id for a try whose intents are all decided.
    pub(super) fn reserve(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        self.note_registries(around.turn);
        self.reserve_next(around)
    }

    fn reserve_next(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        if self.registries.is_empty() {
            return self.on_all_reserved(around);
        }
        let try_id = self.owner.as_ref().expect("a try has begun").id.into();
        let value = Decision::reservation(self.parts.request_hash).encode();
        let task = TransactionTask::Commit { try_id, begun: self.parts.begun, value };
        self.ask_decision(Phase::Reserving, OwnAction::Task(KeyTask::Transaction(task)), around)
    }

    pub(super) fn on_reserved(
        &mut self,
        done: &TaskDone,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        if let Some(Finding::Forgotten { .. }) = done.finding.as_deref() {
            let may_have_committed = self.commits > u32::from(self.aborts);
            return self.on_forgotten(self.parts.is_repeated || may_have_committed, around);
        }
        match &done.value {
            Some(value) if self.is_own_reservation(value) => {
                self.registries.pop();
                self.reserve_next(around)
            }
            Some(value) => {
                self.end_try(Endings::give_up, around);
                self.answer_earlier(value, around)
            }
            None => {
                // Each abort stands for a commit that is known to have failed.
                self.commits += 1;
                self.on_aborted(around)
            }
        }
    }

    /// The registry that is being asked has failed.
    pub(super) fn on_registry_failure(
        &mut self,
        failure: Failure,
        around: &mut Surroundings<'_, '_>,
    ) -> Progress {
        if self.registries.pop() == self.all_registries(around.turn).pop() {
            let code = match failure.code {
                FailureCode::Overloaded => FailureCode::Overloaded,
                _ => FailureCode::Unavailable,
            };
            let failure = not_done(code, format!("{REGISTRY} has not answered"));
            return self.pause(self.outage_of_registry(around.turn).unwrap_or(failure), around);
        }
        if self.phase == Phase::Refusing {
            self.refuse_next(around)
        } else {
            self.reserve_next(around)
        }
    }

    /// Begins again with the next of the call's tables as its home. After a change of N, the home can be the registry in which an
    /// earlier call has reserved the id, and the reservation leaves no room for a commit. Repetitions ask all homes then.
    pub(super) fn leave_home(&mut self, around: &mut Surroundings<'_, '_>) -> Progress {
        let tables = self.parts.steps.iter().map(|step| step.table);
        let next = tables.min_by_key(|table| (*table <= self.parts.home, *table));
        self.parts.home = next.expect("a call has a step");
        self.begin_writing(around)
    }

    pub(super) fn is_own_reservation(&self, value: &[u8]) -> bool {
        Decision::decode(value) == Some(Decision::reservation(self.parts.request_hash))
    }

    pub(super) fn outage_of_registry(&self, turn: &Turn<'_>) -> Option<Failure> {
        let outage = turn.cluster.outage(self.all_registries(turn).pop()?, &self.parts.id)?;
        Some(not_done(FailureCode::Unavailable, format!("{REGISTRY} {outage}")))
    }

    pub(super) fn note_registries(&mut self, turn: &Turn<'_>) {
        let mut registries = self.all_registries(turn);
        let present = registries.last().copied();
        let home = self.decision.as_ref().map(|decision| decision.table);
        let can_answer = |table| turn.cluster.outage(table, &self.parts.id).is_none();
        // A reservation leaves no room for a commit, so a call with reservations in all its tables would have no home left.
        let record = turn.cluster.consensus.current();
        let tables = self.parts.steps.iter().filter_map(|step| record?.table_by_id(step.table));
        let may_be_home = |table| tables.clone().any(|it| it.decisions == Some(table));
        registries.retain(|it| {
            Some(*it) != home && (Some(*it) == present || (can_answer(*it) && !may_be_home(*it)))
        });
        self.registries = registries;
    }

    /// The registries that concern this call. The present one comes last.
    fn all_registries(&self, turn: &Turn<'_>) -> Vec<TableId> {
        // The previous release would never let a reservation expire.
        let reserves = self.parts.is_named && !turn.cluster.has_previous_release();
        let record = turn.cluster.consensus.current().filter(|_| reserves);
        record.map_or_else(Vec::new, |record| record.registries())
    }
}
