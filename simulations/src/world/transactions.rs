//! The transactions of a run ([`crate::plan::Transactions`]): clients send calls, repeat them, and use their ids again.
//!
//! | file | job |
//! |---|---|
//! | `steps` | the request for each key, and its result in the history of the key |
//! | `states` | what the checkers see of intents and decisions |
//! | `snapshots` | the parts of snapshots, and what a restore finds in them |
//! | `ending` | the wait for the last tries, the last calls, and the judgement of all calls |

mod ending;
mod snapshots;
mod states;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quoit_protocol::WriteId;
use quoit_protocol::transaction::{
    StepResult, Transact, Transacted, TransactionId, TransactionVerdict,
};
use quoit_session::{Answer, OperationError, Request};
use quoit_simulated_cluster::SimulatedCluster;
use quoit_storage::layout::StoredKey;
use quoit_storage::version::Dot;

use self::snapshots::Snapshots;
use self::steps::SentStep;
use super::World;
use super::requests::CALLS_FROM;
use crate::decisions::Value;
use crate::invariants::idempotency::{CallHistory, IdHistories, Told};
use crate::invariants::serial::Window;
use crate::ledger::Harm;
use crate::plan::{Naming, PlannedCall, PlannedStep, Tracked};
use crate::workloads::transactions::LastSeen;

/// The state of the clients that make transactions.
#[derive(Default)]
pub(super) struct TransactionUsers {
    /// All calls that have begun, by the number of their first step.
    calls: BTreeMap<u32, Call>,
    /// The requests that sessions are carrying out, by their ids.
    senders: BTreeMap<u64, Sender>,
    ids: IdHistories,
    /// The transactions that are done and have changed nothing.
    readings: Vec<Reading>,
    /// By the numbers of table and key.
    last_seen: BTreeMap<(u32, u32), LastSeen>,
    /// The number of the home of each idempotency id that has reached a node.
    homes: BTreeMap<Bytes, u32>,
    /// The number of each home, with each table of its calls.
    partners: BTreeSet<(u32, u32)>,
    /// The dot of the intent of each step that is committed.
    intents: BTreeMap<u32, Dot>,
    snapshots: Snapshots,
    /// Whether the run has reached the check that no try is left.
    has_ended: bool,
}

/// The steps of a client under an idempotency id.
struct Call {
    plan: PlannedCall,
    request: Transact,

    steps: Vec<SentStep>,
    /// Number of clients that still send the call.
    senders: u32,
    /// Whether a client has given up without knowing the outcome.
    is_unknown: bool,
    /// The answer that has come last.
    verdict: Option<TransactionVerdict>,
}

/// A client that waits for the answer to a call.
struct Sender {
    call: u32,
    client: u32,
    asked_us: u64,
    /// Number of times that the client may still send the call again.
    repetitions: u32,
    /// Whether an earlier request of this client may have committed, or may still do so.
    is_unknown: bool,
    /// The id under which the next request repeats the last one; `None` if it begins anew.
    repeats: Option<TransactionId>,
}

/// A transaction that changes nothing, with the values that it has returned.
struct Reading {
    steps: Vec<u32>,
    values: Vec<(StoredKey, Value)>,
    window: Window,
}

impl World {
    /// Schedules the planned calls and operations.
    pub(super) fn plan_transactions(&mut self, cluster: &mut SimulatedCluster) {
        let Some(plan) = self.schedule.extras.transactions.clone() else { return };
        self.plan_snapshots(cluster, "snapshot", &plan.snapshots_ms);
        for it in plan.calls {
            self.plan(cluster, it.at_ms, |world, cluster| {
                world.begin_transaction(cluster, it, None);
            });
        }
        for it in plan.operations {
            self.plan(cluster, it.at_ms, |world, cluster| world.submit(cluster, it));
        }
    }

    /// Begins a call, without the steps whose tables do not exist yet. With `earlier`, it gets the id of the call with that
    /// number. Returns the number of the new call.
    fn begin_transaction(
        &mut self,
        cluster: &mut SimulatedCluster,
        plan: PlannedCall,
        earlier: Option<u32>,
    ) -> Option<u32> {
        let existing = Vec::from_iter(
            plan.steps.iter().filter_map(|step| Some((self.table_of(step)?, *step))),
        );
        let number = existing.first()?.1.id;
        let id = match (earlier, &plan.naming) {
            (Some(earlier), _) => self.transactions.calls[&earlier].request.id.clone(),
            (None, Some(_)) => format!("call {number}").into(),
            // In place of random bits, so that intents and decisions show their call in a trace.
            (None, None) => {
                Transact::drawn_id(WriteId(u64::from_be_bytes(*b"the call"), decimal(number)))
            }
        };
        cluster.log(|| format!("TRANSACTION {id:?}: {plan:?}"));
        self.tally.submitted += 1;

        let steps = Vec::from_iter(
            existing.into_iter().map(|(table, step)| self.begin_step(cluster, table, step)),
        );
        let request =
            Transact::new(steps.iter().map(|step| step.request.clone()).collect(), None, None);
        let request = Transact { id: id.clone(), is_named: plan.naming.is_some(), ..*request };
        // A call that changes nothing may be done several times, unless it checks a key under a name.
        if request.writes() || (request.is_named && !request.is_read_only()) {
            let steps = steps.iter().map(|step| step.plan.id).collect();
            self.transactions
                .ids
                .entry(id)
                .or_default()
                .calls
                .push(CallHistory { steps, ..CallHistory::default() });
        }
        // A call may have lost its writes with the tables that do not exist yet. Its name is then ignored, and each answer would have
        // values of its own. The checkers keep one result for each step.
        let is_twinned = plan.naming.as_ref().is_some_and(|it| it.has_twin);
        let (repetitions, has_twin) = (plan.repetitions, is_twinned && !request.is_read_only());
        let (client, senders) = (plan.client, 1 + u32::from(has_twin));
        let call = Call { plan, request, steps, senders, is_unknown: false, verdict: None };
        self.transactions.calls.insert(number, call);
        for client in client..client + senders {
            self.send_call(
                cluster,
                Sender {
                    call: number,
                    client,
                    asked_us: 0,
                    repetitions,
                    is_unknown: false,
                    repeats: None,
                },
            );
        }
        Some(number)
    }

    /// The number of the table that clients use now for a step.
    fn table_of(&self, step: &PlannedStep) -> Option<u32> {
        match step.table {
            Tracked::Table(position) => self.tables.current(position),
            Tracked::Items => self.items.table,
        }
    }

    /// Learns which home the session has chosen for a call.
    pub(super) fn on_call_arrived(&mut self, call: &Transact) {
        let Some(home) = self.tables.number_of(call.head.table) else { return };
        self.transactions.homes.insert(call.id.clone(), home);
        let tables = call.steps.iter().filter_map(|step| self.tables.number_of(step.table));
        self.transactions.partners.extend(tables.map(|table| (home, table)));
        self.expose_partners();
    }

    /// A loss of decisions can split their transactions, so it may harm all tables of these.
    pub(super) fn expose_partners(&mut self) {
        for &(home, table) in &self.transactions.partners {
            if self.ledger.may_have_lost(home) {
                self.ledger.expose(table, Harm::Data);
            }
        }
    }

    fn send_call(&mut self, cluster: &mut SimulatedCluster, sender: Sender) {
        let (call, id) = (&self.transactions.calls[&sender.call], CALLS_FROM + cluster.new_id());
        let request = match sender.repeats {
            Some(_) => Transact::new(
                call.request.steps.clone(),
                call.request.is_named.then(|| call.request.id.clone()),
                sender.repeats,
            ),
            None => Box::new(call.request.clone()),
        };
        let (request, for_us) = (Request::new(request), call.plan.patience_ms * 1_000);
        let client = sender.client as usize % cluster.client_count();
        self.transactions.senders.insert(id, Sender { asked_us: cluster.time_us(), ..sender });
        self.ask(cluster, client, id, request, None, for_us);
    }

    /// `transaction` is the id under which the request can be repeated.
    pub(super) fn on_call_result(
        &mut self,
        cluster: &mut SimulatedCluster,
        id: u64,
        outcome: Result<Answer, OperationError>,
        transaction: Option<TransactionId>,
    ) {
        self.tally.on_outcome(&outcome);
        let mut sender = self.transactions.senders.remove(&id).expect("each request has a sender");
        let is_read_only = self.transactions.calls[&sender.call].request.is_read_only();
        // The second value: whether even a named call is not sent again after this outcome.
        let (name, is_final) = match outcome {
            Ok(Answer::Transacted(answer)) => {
                self.on_transacted(&sender, &answer, cluster.time_us());
                // A verdict also settles the earlier requests of the same session, which were not begun later.
                sender.is_unknown = false;
                match answer.verdict {
                    TransactionVerdict::Done if is_read_only => ("read", true),
                    TransactionVerdict::Done => ("done", false),
                    TransactionVerdict::DoneEarlier => ("done earlier", false),
                    TransactionVerdict::Refused => ("refused", true),
                    TransactionVerdict::Mismatch => ("mismatched", true),
                }
            }
            Ok(other) => panic!("a transaction is answered by {other:?}"),
            Err(error) => {
                let is_unknown = matches!(error, OperationError::Unknown { .. });
                (sender.is_unknown, self.last_error) =
                    (sender.is_unknown || is_unknown, Some(error));
                (if is_unknown { "unknown" } else { "failed" }, false)
            }
        };
        self.count_transactions(name);
        let call = self.transactions.calls.get_mut(&sender.call).expect("the call has begun");
        let is_named = call.request.is_named;
        if sender.repetitions > 0 && (sender.is_unknown || is_named && !is_final) {
            // A named call may also be begun anew, as by a program that has kept only the name.
            let repeats = transaction
                .or(sender.repeats)
                .filter(|_| !is_named || sender.is_unknown && sender.repetitions == 2);
            return self.send_call(
                cluster,
                Sender { repetitions: sender.repetitions - 1, repeats, ..sender },
            );
        }
        (call.senders, call.is_unknown) = (call.senders - 1, call.is_unknown || sender.is_unknown);
        if call.senders == 0 {
            self.end_call(cluster, sender.call);
        }
    }

    fn on_transacted(&mut self, sender: &Sender, answer: &Transacted, now_us: u64) {
        let call = self.transactions.calls.get_mut(&sender.call).expect("the call has begun");
        call.verdict = Some(answer.verdict);
        let (steps, window) = (call.steps.clone(), (sender.asked_us, now_us));

        if let Some(history) = self.transactions.ids.get_mut(&call.request.id) {
            history.latest().answers.push(Told {
                verdict: answer.verdict,
                asked_us: sender.asked_us,
                answered_us: now_us,
            });
        } else if answer.verdict == TransactionVerdict::Done {
            let value = |(step, result): (&SentStep, &StepResult)| {
                Some((
                    self.stored_key(step.operation.table, step.plan.key)?,
                    Value::of(result.old.as_ref()?),
                ))
            };
            let values = steps.iter().zip(&answer.results).filter_map(value).collect();
            self.transactions.readings.push(Reading {
                steps: steps.iter().map(|step| step.plan.id).collect(),
                values,
                window,
            });
        }
        for (place, step) in steps.iter().enumerate() {
            match (answer.verdict, answer.results.get(place)) {
                (TransactionVerdict::Done | TransactionVerdict::DoneEarlier, result) => {
                    self.on_step_done(step, result, window)
                }
                (TransactionVerdict::Refused, Some(result)) => {
                    self.on_step_not_done(step, result, window)
                }
                (TransactionVerdict::Refused | TransactionVerdict::Mismatch, _) => {}
            }
        }
    }

    /// No client sends a call any more. If its outcome is known, a further call may use its id.
    fn end_call(&mut self, cluster: &mut SimulatedCluster, number: u32) {
        let call = &self.transactions.calls[&number];
        let Some(history) = self.transactions.ids.get_mut(&call.request.id).map(|it| it.latest())
        else {
            return;
        };
        // The failure of a call that only checks is never reported as unknown.
        history.is_refused =
            history.done_us().is_none() && !call.is_unknown && call.request.writes();
        let (is_refused, is_known) =
            (history.is_refused, history.is_refused || history.done_us().is_some());
        let (steps, sequel) = (
            call.steps.clone(),
            call.plan.naming.as_ref().map_or(Vec::new(), |it| it.sequel.clone()),
        );
        let has_same_tables = sequel
            .iter()
            .map(|step| self.table_of(step))
            .eq(steps.iter().map(|step| Some(step.operation.table)));
        let naming = Some(Naming { has_twin: false, sequel: Vec::new() });
        let sequel = PlannedCall { steps: sequel, naming, ..call.plan.clone() };
        if is_refused {
            steps.iter().for_each(|step| self.on_step_refused(step));
        }
        if is_known && has_same_tables {
            self.begin_transaction(cluster, sequel, Some(number));
        }
    }

    fn count_transactions(&mut self, what: &'static str) {
        *self.tally.transactions.entry(what).or_default() += 1;
    }
}

/// The number whose eight bytes are the decimal digits of another one.
fn decimal(number: u32) -> u64 {
    u64::from_be_bytes(
        format!("{number:>8}")
            .into_bytes()
            .try_into()
            .expect("numbers of steps have fewer than nine digits"),
    )
}
