//! What a round does when it meets an intent: it passes requests on to [`IntentWaits`](crate::shard::intent_waits::IntentWaits), and
//! reports what is overdue.
//!
//! **Blind writes** do not see intents. Replicas with an intent refuse them, but such a write may still reach a minority, with the
//! greatest ballot. A round continues from it only once the try cannot commit any more, or has done so. So the write follows the
//! transaction in the order.

use quoit_storage::version::{Intent, SiblingSet};

use super::compute::Verdict;
use super::{RegisterOperation, RegisterTask, Upkeep, WaitingRequest};
use crate::messages::decision;
use crate::shard::key_queues::KeyRequest;
use crate::shard::register_keys::RegisterKeys;
use crate::turn::Turn;
use crate::turn::expiry::corrected_time;
use crate::turn::own_requests::OwnMessage;

impl RegisterOperation {
    /// An intent among the promised states that the latest one overlooks, and whose try may still commit.
    pub(super) fn overlooked_intent(
        &self,
        latest: &SiblingSet,
        register_keys: &RegisterKeys,
    ) -> Option<Intent> {
        let overlooked = self.present.promises.iter().filter(|(.., set)| latest.overlooks(set));
        let mut intents = overlooked.filter_map(|(.., set)| set.intent());
        intents.find(|it| !register_keys.intents.has_ended(it.owner.id)).cloned()
    }

    /// Has the requests wait for the release of an intent that `is_blocked` selects.
    pub(super) fn wait_for(
        &mut self,
        intent: &Intent,
        is_blocked: fn(&WaitingRequest) -> bool,
        turn: &mut Turn<'_>,
        register_keys: &mut RegisterKeys,
    ) {
        for WaitingRequest { mut request, made, .. } in
            self.requests.extract_if(.., |it| is_blocked(it))
        {
            if let RegisterTask::Edit(task) = &mut request.task {
                task.may_be_made_again &= made.is_empty();
            }
            if request.task.may_change() {
                // A blind write that reaches a minority delays everybody.
                register_keys.two_step.add(&self.stored_key, turn.instant());
            }
            let (key, stored_key) = (self.key.clone(), self.stored_key.clone());
            let asked = KeyRequest { routing: self.routing, key, stored_key, request };
            register_keys.intents.add(asked, intent, turn);
        }
    }

    /// If the due job has asked for this round: has an overdue intent resolved, and an overdue decision finished.
    pub(super) fn report_overdue(&self, state: &SiblingSet, turn: &mut Turn<'_>) {
        let Some(due) = state.versions().last().and_then(|pair| pair.due()) else { return };
        let is_settling = |it: &WaitingRequest| {
            matches!(it.request.task, RegisterTask::Upkeep(Upkeep::Settle(_)))
        };
        if !self.requests.iter().any(is_settling) {
            return;
        }
        let now = corrected_time(turn);
        let tables = turn.cluster.consensus.current().zip(self.table(turn));
        if let Some(intent) = state.intent().filter(|intent| intent.due <= now) {
            turn.outbox.tell_own(OwnMessage::Resolve(
                self.stored_key.clone(),
                Box::new(intent.owner.clone()),
            ));
        } else if due <= now
            && tables.is_some_and(|(record, table)| record.is_of_decisions(table))
            && let Some(key) = decision::of_key(self.routing.table, &self.key)
        {
            turn.outbox.tell_own(OwnMessage::Unfinished(key));
        }
    }
}

impl WaitingRequest {
    pub(super) fn is_blocked(&self) -> bool {
        self.outcome.as_ref().is_some_and(|outcome| outcome.verdict == Verdict::Blocked)
    }
}
