//! Gateways: each node serves the attempts of SDKs with a [`CallTable`] and its corrected clock. This file drives the table
//! as `Calls::edit` of the client library does, whose tasks and timers cannot run in virtual time.

use std::collections::BTreeMap;

use quoit_protocol::FailureCode;
use quoit_protocol::edit::{EditKey, EditVerdict, Edited};
use quoit_ring::{HybridTime, WallTime};
use quoit_session::calls::{CallAttempt, CallEnd, CallStep, CallTable};
use quoit_session::{Answer, OperationError, Request, Service};
use quoit_simulated_cluster::SimulatedCluster;

use super::{Purpose, happens};
use crate::invariants::retries::id_of;
use crate::plan::stream;
use crate::workloads;
use crate::workloads::items::Intent;
use crate::world::World;
use crate::world::requests::PATIENCE_US;

/// How often an attempt begins its edit again because the key's list of changes is too short for it.
const BEGINNINGS_MAX: u32 = 16;
/// Share of the attempts that a gateway refuses by itself, as if it were overloaded.
const THROTTLED_PERCENT: u64 = 3;

/// An attempt of a call, and the machine to which it goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::world) struct Attempt {
    pub(super) call: u32,
    pub(super) number: u32,
    pub(super) gateway: usize,
}

/// What an SDK learns about an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::world) enum Reply {
    Done,
    /// The call is not done, and to repeat it would not help.
    Refused,
    /// Neither this attempt nor an earlier one has made the call.
    NotDone,
    Unknown,
}

/// The memory of a gateway.
pub(super) struct Gateway {
    /// The process that has this memory.
    life: u64,
    /// Tells this memory from earlier ones of the same machine.
    memory: u64,
    calls: CallTable<Edited>,
    /// The attempts whose connections are open.
    served: BTreeMap<Attempt, Served>,
}

struct Served {
    intent: Intent,
    deadline_us: u64,
    beginnings: u32,
    /// Whether the attempt waits for the end of another one.
    is_waiting: bool,
}

impl World {
    pub(super) fn on_attempt_arrived(
        &mut self,
        cluster: &mut SimulatedCluster,
        attempt: Attempt,
        intent: Intent,
    ) {
        let Some(process) = &cluster.machines[attempt.gateway].process else {
            return self.reply(cluster, attempt, Reply::Unknown);
        };
        let life = process.first().life;
        if self.gateway(cluster, attempt.gateway).is_none() {
            let (memory, calls, served) = (cluster.new_id(), CallTable::default(), BTreeMap::new());
            self.items.gateways.insert(attempt.gateway, Gateway { life, memory, calls, served });
        }
        let deadline_us = cluster.time_us() + PATIENCE_US;
        let served = Served { intent, deadline_us, beginnings: 0, is_waiting: false };
        let of_attempt = u64::from(attempt.call) << 8 | u64::from(attempt.number);
        let mut random = stream(self.schedule.seed, "throttling", of_attempt);
        let is_throttled = !self.items.is_calm && happens(THROTTLED_PERCENT, &mut random);
        let gateway = self.gateway(cluster, attempt.gateway).expect("the node runs");
        if is_throttled {
            let now = corrected_clock(cluster, attempt.gateway);
            let may_be_done = gateway.calls.note_not_done(attempt.of_call(), now);
            let reply = if may_be_done { Reply::Unknown } else { Reply::NotDone };
            return self.reply(cluster, attempt, reply);
        }
        gateway.served.insert(attempt, served);
        self.serve(cluster, attempt);
    }

    /// An edit that was sent goes on, but none is begun for this attempt any more.
    pub(super) fn on_attempt_closed(&mut self, attempt: Attempt) {
        if let Some(gateway) = self.items.gateways.get_mut(&attempt.gateway) {
            gateway.served.remove(&attempt);
        }
    }

    /// Lets a gateway lose its memory and its connections, as in a restart.
    pub(super) fn forget_calls(&mut self, cluster: &mut SimulatedCluster, machine: usize) {
        let served = self.items.gateways.remove(&machine).map(|gateway| gateway.served);
        for attempt in served.unwrap_or_default().into_keys() {
            self.reply(cluster, attempt, Reply::Unknown);
        }
    }

    /// The gateway of a machine, if its present process has served an attempt.
    fn gateway(&mut self, cluster: &SimulatedCluster, machine: usize) -> Option<&mut Gateway> {
        let life = cluster.machines[machine].process.as_ref()?.first().life;
        self.items.gateways.get_mut(&machine).filter(|gateway| gateway.life == life)
    }

    /// Asks the table of calls what to do for an attempt, and does it.
    fn serve(&mut self, cluster: &mut SimulatedCluster, attempt: Attempt) {
        let (is_given_up, table) = (!self.is_awaited(attempt), self.item_table_id());
        let Some(gateway) = self.gateway(cluster, attempt.gateway) else { return };
        let Some(served) = gateway.served.get_mut(&attempt) else { return };
        let now = corrected_clock(cluster, attempt.gateway);
        let step = gateway.calls.begin(attempt.of_call(), now);
        cluster.log(|| format!("ITEMS {attempt:?} at {now:?}: {step:?}"));
        served.is_waiting = step == CallStep::Wait;
        match step {
            CallStep::Wait => {}
            CallStep::Answer(edited) => self.answer(cluster, attempt, Reply::of(&edited)),
            CallStep::Send(chosen) => {
                served.beginnings += 1;
                let for_us = served.deadline_us.saturating_sub(cluster.time_us());
                let (key, edit) = (workloads::key(served.intent.key), served.intent.edit());
                let purpose = Purpose::Edit { attempt, memory: gateway.memory };
                match chosen.is_repeated {
                    true => self.items.retries.on_repeated(attempt.call, now),
                    false => self.items.retries.on_first(attempt.call, now, is_given_up),
                }
                let request = Request::new(EditKey::new(table, key, edit, Some(chosen)));
                self.ask_for_items(cluster, attempt.gateway, purpose, request, for_us);
            }
        }
    }

    pub(super) fn on_edit_ended(
        &mut self,
        cluster: &mut SimulatedCluster,
        (attempt, memory): (Attempt, u64),
        outcome: Result<Answer, OperationError>,
        service: &Service,
    ) {
        let (mut is_outdated, begun) = (false, service.change.map(|id| id.begun));
        let (reply, end) = match outcome {
            Ok(Answer::Edited(edited)) => {
                self.checks.items.on_edited(attempt.call, &edited, cluster.time_us());
                let (reply, is_done) = (Reply::of(&edited), edited.verdict == EditVerdict::Done);
                (reply, CallEnd::Answered { answer: *edited, is_done, size_bytes: 0 })
            }
            Ok(other) => panic!("{attempt:?} is answered by {other:?}"),
            Err(error) => {
                is_outdated = matches!(&error, OperationError::Refused { failure, .. }
                    if failure.code == FailureCode::Conflict);
                match self.last_error.insert(error) {
                    OperationError::Unknown { .. } => {
                        (Reply::Unknown, CallEnd::Unknown(begun.unwrap_or(HybridTime::ZERO)))
                    }
                    _ => (Reply::NotDone, CallEnd::NotDone),
                }
            }
        };
        let gateway = self.gateway(cluster, attempt.gateway).filter(|it| it.memory == memory);
        let Some(gateway) = gateway else { return };
        gateway.calls.end(attempt.of_call(), end);
        let waiting =
            gateway.served.iter().filter(|(it, at)| it.call == attempt.call && at.is_waiting);
        let waiting: Vec<Attempt> = waiting.map(|(other, _)| *other).collect();
        match gateway.served.get(&attempt).map(|served| served.beginnings) {
            Some(..BEGINNINGS_MAX) if is_outdated => self.serve(cluster, attempt),
            Some(_) => self.answer(cluster, attempt, reply),
            None => {}
        }
        for other in waiting {
            // A session may end an edit at once, and its end may have woken this attempt already.
            let served = self.gateway(cluster, other.gateway).and_then(|it| it.served.get(&other));
            if served.is_some_and(|served| served.is_waiting) {
                self.serve(cluster, other);
            }
        }
    }

    fn answer(&mut self, cluster: &mut SimulatedCluster, attempt: Attempt, reply: Reply) {
        self.on_attempt_closed(attempt);
        self.reply(cluster, attempt, reply);
    }
}

impl Attempt {
    fn of_call(self) -> CallAttempt {
        CallAttempt { call: id_of(self.call), number: self.number }
    }
}

impl Reply {
    fn of(edited: &Edited) -> Self {
        if edited.verdict == EditVerdict::Done { Self::Done } else { Self::Refused }
    }

    /// The name under which a report counts the calls that end like this.
    pub(super) fn name(self, is_repeated: bool) -> &'static str {
        match (self, is_repeated) {
            (Self::Done, false) => "done at once",
            (Self::Done, true) => "done when repeated",
            (Self::Refused, false) => "refused at once",
            (Self::Refused, true) => "refused when repeated",
            (Self::NotDone, _) => "not done",
            (Self::Unknown, _) => "unknown",
        }
    }
}

fn corrected_clock(cluster: &SimulatedCluster, machine: usize) -> WallTime {
    let machine = &cluster.machines[machine];
    machine.running().first().core.corrected_wall(machine.now(cluster.time_us()))
}
