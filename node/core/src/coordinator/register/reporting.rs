//! What a round tells the background jobs: the results of their tasks, and the events that its state has.

use quoit_storage::version::{Actor, OutOfLineValue, SiblingSet};

use super::compute::{Outcome, Verdict};
use super::{RegisterOperation, RegisterRequest, RegisterTask, Upkeep};
use crate::feed::outbox::{events_of, first_events};
use crate::messages::lane::LaneId;
use crate::messages::tasks::{LaneEvent, Offer, TaskDone};
use crate::messages::transactions::Finding;
use crate::shard::back_pressure::BackPressure;
use crate::turn::Turn;

/// Maximum size of the events that a publisher gets without having asked for them. It has to read larger ones, and does that
/// only when it has room.
const UNASKED_BYTES_MAX: usize = 64 << 10;
/// Maximum size of the events that a publisher gets when it reads a key, unless the first event is larger.
const COLLECTED_BYTES_MAX: usize = 256 << 10;

impl RegisterOperation {
    /// Notes the events of the state from which the outcomes follow. They are decided once the requests are answered.
    pub(super) fn note_events(
        &mut self,
        state: Option<&SiblingSet>,
        value: Option<&OutOfLineValue>,
    ) {
        let version = state.and_then(|state| state.versions().last());
        let value = value.or_else(|| {
            self.present.values.iter().find(|it| version.is_some_and(|held| held.dot == it.dot))
        });
        self.present.events = version
            .map_or_else(Vec::new, |it| events_of(&self.key, it, value.map(|value| &value.bytes)));
    }

    /// Notes the events that this round trims from the latest state.
    pub(super) fn note_trimmed(
        &self,
        latest: Option<&SiblingSet>,
        pressure: &mut BackPressure,
        turn: &Turn<'_>,
    ) {
        let trims = self.requests.iter().filter_map(|waiting| match waiting.request.task {
            RegisterTask::Upkeep(Upkeep::Trim(last)) => Some(last),
            _ => None,
        });
        let extension = latest.and_then(|it| it.versions().last()?.extension.as_ref());
        let Some((last, extension)) = trims.max().zip(extension) else { return };
        for event in extension.outbox.iter().take_while(|it| it.id <= last) {
            pressure.on_published(&self.stored_key, event.time, 1, turn);
        }
    }

    /// The answer to a request of a background job.
    pub(super) fn task_done(
        &self,
        request: &RegisterRequest,
        mut outcome: Outcome,
        turn: &Turn<'_>,
    ) -> TaskDone {
        match outcome.finding.as_deref_mut() {
            Some(Finding::Step(result, ..)) => {
                result.context = self.context_of(outcome.version, turn)
            }
            Some(Finding::Forgotten { is_retried }) => *is_retried = self.attempt > 1,
            Some(Finding::Expiry(_)) | None => {}
        }
        let expires = request.at.and(outcome.value.as_ref()).and_then(|value| value.expires);
        if let Some(expires) = expires.filter(|_| !turn.cluster.has_previous_release()) {
            outcome.finding = Some(Box::new(Finding::Expiry(expires)));
        }
        let events = match request.task {
            RegisterTask::Upkeep(Upkeep::Collect) => {
                let count = first_events(&self.present.events, COLLECTED_BYTES_MAX).len().max(1);
                self.present.events.iter().take(count).cloned().collect()
            }
            RegisterTask::Upkeep(Upkeep::Trim(_)) => {
                first_events(&self.present.events, UNASKED_BYTES_MAX).to_vec()
            }
            _ => Vec::new(),
        };
        TaskDone {
            time: self.ballot.time,
            is_done: outcome.verdict == Verdict::Done,
            // The actor 0 stands for a result that was replaced.
            stamp: outcome.version.filter(|dot| dot.actor != Actor(0)).map(Into::into),
            value: outcome
                .value
                .filter(|_| matches!(request.task, RegisterTask::Read | RegisterTask::Decide(_)))
                .map(|it| it.value),
            has_more: events.len() < self.present.events.len(),
            events,
            finding: outcome.finding,
        }
    }

    /// The lane of the key, if its table has any.
    pub(super) fn lane(&self, turn: &Turn<'_>) -> Option<LaneId> {
        LaneId::of_item(&self.stored_key, turn.cluster.consensus.current()?)
    }

    /// Tells the publisher of the key's lane that the key has events, unless an answer to the publisher does.
    pub(super) fn offer_events(&self, turn: &mut Turn<'_>) {
        let Some(first) = self.present.events.first() else { return };
        let mut tasks = self.requests.iter().map(|waiting| &waiting.request.task);
        if tasks.any(|task| matches!(task, RegisterTask::Upkeep(Upkeep::Collect | Upkeep::Trim(_))))
        {
            return;
        }
        let Some(LaneId { table, lane }) = self.lane(turn) else { return };
        // Earlier events were offered before. Their trim returns the later ones, so a busy key sends each event once.
        let is_new = self.first_sent.is_some_and(|sent| sent <= first.made_at());
        let fits = first_events(&self.present.events, UNASKED_BYTES_MAX).len()
            == self.present.events.len();
        let events: Vec<LaneEvent> =
            if is_new && fits { self.present.events.clone() } else { Vec::new() };
        turn.outbox.offer(Offer { table, lane, key: Some(self.key.clone()), events });
    }
}
