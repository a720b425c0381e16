//! Reads of `register` tables. They are linearizable, because the answer is a state that a majority of the replicas
//! holds (see [`super::super::agreement`]). So read repair is not necessary before the answer, and background repair
//! brings the other replicas up to date.
//!
//! If replicas differ, all of them are asked. If no state has a majority even then, the read ends without an answer. A
//! round of the key's coordinator takes its place: it brings the replicas into one state, and answers the client.
//! A read that finds an expired value ends in the same way, and the round deletes the value. So does a read of a key
//! that a transaction may have changed: its round waits for the release.

use quoit_protocol::Key;
use quoit_ring::ConflictPolicy;
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;

use super::super::agreement::agreed;
use super::super::register::{RegisterRequest, RegisterTask, has_expired};
use super::{Phase, ReadOperation};
use crate::messages::operation::{Progress, Routing};
use crate::shard::raised_floors::RaisedFloors;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry;

/// Whether the answers of a majority have differed, so that no state had a majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dissent {
    No,
    /// The read waits for more answers until this time.
    Until(Instant),
    /// The read has ended, and a round answers the client.
    Round,
}

impl ReadOperation {
    /// Answers the client if a majority holds one state. Otherwise waits for more replicas.
    pub(super) fn evaluate_register(
        &mut self,
        turn: &mut Turn<'_>,
        floors: &RaisedFloors,
    ) -> Progress {
        let decoded = self.answers.iter().map(|(node, set)| {
            let set = codec::decode(set).map_err(|error| format!("{node}: {error}"))?;
            Ok((*node, self.floors.of(*node), set))
        });
        let answers = match decoded.collect::<Result<Vec<_>, String>>() {
            Ok(answers) => answers,
            Err(trouble) => {
                self.trouble = Some(trouble);
                return self.give_up(turn);
            }
        };
        let Some(state) = agreed(&answers, &self.tally) else {
            return self.wait_for_others(turn);
        };
        // The clock may have been set back since the replicas have left out a value.
        let judged_at =
            expiry::judging_time(self.policy, turn).max(self.expired_at.unwrap_or_default());
        if state.has_intended_write()
            || state.versions().iter().any(|it| has_expired(it, judged_at))
        {
            // A majority has answered, so a round takes the place of the read.
            return self.give_up(turn);
        }
        // The agreed state is one of the answers, unless only some replicas have garbage-collected a deletion.
        let same = answers.iter().position(|(.., set)| set.has_same_pairs(&state));
        let state = match same {
            Some(at) => self.answers[at].1.clone(),
            None => codec::encode(&state),
        };
        if let Some(missing) = self.missing(&state, None) {
            return self.fetch(missing, turn, floors);
        }
        // The other answers stay in `answers`, and are repaired after the answer to the client.
        let answers = std::mem::take(&mut self.answers);
        let (holders, others): (Vec<_>, Vec<_>) =
            answers.into_iter().partition(|(_, set)| codec::has_same_pairs(set, &state));
        self.sources = holders.into_iter().map(|(node, _)| node).collect();
        self.answers = others;
        self.answer_client(state, false, turn)
    }

    /// Asks all other replicas, because those that have answered differ. A replica that is slow does not hold up the
    /// read for long: a round needs a majority only.
    fn wait_for_others(&mut self, turn: &mut Turn<'_>) -> Progress {
        self.phase = Phase::Collecting;
        while self.ask_next(turn) {}
        let until = match self.dissent {
            Dissent::Until(until) => until,
            Dissent::No | Dissent::Round => {
                turn.instant().plus_ms(turn.cluster.patience_ms(&self.tally))
            }
        };
        self.dissent = Dissent::Until(until);
        if !self.tally.has_waiting() || until <= turn.instant() {
            return self.give_up(turn);
        }
        self.wake_at = self.wake_at.min(until);
        Progress::Continue
    }

    /// Called instead of a failure. If enough replicas have answered for a round, the read ends for it. Returns whether
    /// it does.
    pub(super) fn ends_for_round(&mut self, turn: &Turn<'_>) -> bool {
        let ends = self.policy == ConflictPolicy::Register
            && matches!(self.phase, Phase::Collecting | Phase::Fetching { .. })
            && self.tally.is_reached()
            && turn.instant() < self.deadline;
        if ends {
            self.dissent = Dissent::Round;
        }
        ends
    }

    /// Whether the read has ended without an answer, because no majority of the replicas holds one state, or because
    /// the value has expired or depends on a transaction. Then a round must answer the client (see [`ReadOperation::into_round`]).
    pub(crate) fn needs_round(&self) -> bool {
        self.dissent == Dissent::Round
    }

    /// The request for the round that answers the client.
    pub(crate) fn into_round(self) -> (Routing, Key, StoredKey, RegisterRequest) {
        let request = RegisterRequest::new(self.origin, self.deadline, RegisterTask::Read);
        (self.routing, self.key, self.stored_key, request)
    }
}
