//! Finds the changes that were made before, here or by another node, so that none is made again. States list the names of their latest
//! changes for this purpose (see `quoit_storage::version`). Calls also have receipts.

use quoit_ring::HybridTime;
use quoit_storage::version::{Actor, ChangeFate, Dot, SiblingSet, Version};

use super::super::calls::Proof;
use super::{Action, Basis, Outcome, RegisterTask, Verdict, WaitingRequest, sibling, stamped};

impl Basis<'_> {
    /// Looks for an earlier attempt of a request. Returns the outcome if that attempt was made or may have been, and `None` if
    /// this round must carry out the request.
    pub(super) fn search(
        &self,
        waiting: &WaitingRequest,
        tried_since: Option<HybridTime>,
        may_be_done: bool,
    ) -> Option<Outcome> {
        let (latest, name) = (self.latest?, waiting.request.name?);
        if !waiting.request.task.may_change() {
            return None;
        }
        // Two nodes may draw ballots of the same time. A blind write replaces an earlier change of its own time without
        // listing it, and its list claims to go back to just before this time. So the list must go back a little
        // further than the first attempt.
        let begun = tried_since.unwrap_or_default().previous();
        match latest.fate(name, begun) {
            ChangeFate::Done(made_at) => Some(self.found(latest, waiting, made_at)),
            // Fences stop the late first attempts of a call.
            ChangeFate::Unknown if !may_be_done && waiting.call().is_some() => None,
            ChangeFate::Unknown if waiting.proof != Proof::Nothing => self.proved(latest, waiting),
            // No other attempt can have a lower ballot than a blind one, and the latest state has a lower ballot.
            ChangeFate::Unknown if !may_be_done && waiting.is_blind(self.ballot) => None,
            // The list of changes does not go back far enough, so the change may be in the state. Carried out again,
            // the change could take effect twice (invariant 25).
            ChangeFate::Unknown if may_be_done => Some(Outcome::of(Verdict::Forgotten)),
            ChangeFate::Unknown if tried_since.is_some() => Some(Outcome::of(Verdict::Outdated)),
            ChangeFate::Unknown | ChangeFate::NotDone => None,
        }
    }

    /// The outcome of a call that has left the list of changes; `None` if its receipts prove that it was not made.
    fn proved(&self, latest: &SiblingSet, waiting: &WaitingRequest) -> Option<Outcome> {
        let Proof::Made(ballot) = waiting.proof else { return None };
        let sent = waiting.made.iter().find(|(sent, _)| Some(*sent) == ballot);
        let made_at = ballot.map_or(latest.vector().base(), |ballot| ballot.time);
        Some(sent.map_or_else(|| self.found(latest, waiting, made_at), |(_, it)| it.clone()))
    }

    /// Whether a node has refused this change before, because of what the key held then. The client may know that.
    pub(super) fn was_refused(&self, waiting: &WaitingRequest) -> bool {
        let (Some(latest), Some(name)) = (self.latest, waiting.request.name) else { return false };
        matches!(latest.fate(name.of_refusal(), HybridTime::ZERO), ChangeFate::Done(_))
    }

    /// The outcome of a change that was made under the ballot with this time.
    fn found(&self, latest: &SiblingSet, waiting: &WaitingRequest, made_at: HybridTime) -> Outcome {
        // This round knows the outcome if a state that it has sent is a part of the line. The time does not prove that:
        // another node may have made the same change under a ballot of the same time, with another result.
        let mut sent = waiting.made.iter().rev();
        if let Some((_, outcome)) = sent.find(|(ballot, _)| latest.descends_from(*ballot)) {
            return outcome.clone();
        }
        let adds =
            matches!(waiting.request.task, RegisterTask::Change { action: Action::Add { .. }, .. });
        let is_proved = latest.fate(waiting.name(), HybridTime::ZERO) != ChangeFate::Done(made_at);
        // Without a stamp, the key still holds the result if the latest state was written under this ballot, and for this change
        // alone.
        let is_alone = latest.count_at(made_at) <= 1 && !is_proved;
        let is_result = |version: &&Version| match &version.extension {
            Some(extension) => extension.stamp.map(|stamp| stamp.change) == waiting.request.name,
            None => version.dot.time == made_at && is_alone,
        };
        let present = latest.versions().last().filter(is_result).and_then(stamped);
        let present = present.as_ref();
        let edit = match &waiting.request.task {
            RegisterTask::Edit(task) => Some(self.recall(task, waiting.name(), present)),
            _ => None,
        };
        let done = Outcome { made_at: Some(made_at), edit, ..Outcome::of(Verdict::Done) };
        match present {
            Some(version) => {
                let value = if adds { sibling(version, None).unwrap_or_default() } else { None };
                Outcome { version: Some(version.dot), value, ..done }
            }
            // The sum after an addition is not known any more. No node has drawn this dot, so the context fits no state.
            None => Outcome { version: Some(Dot { time: made_at, actor: Actor(0) }), ..done },
        }
    }
}
