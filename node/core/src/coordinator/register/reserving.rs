//! Rounds for reserved keys, which need no promises: see [`crate::shard::reserved_keys`] and
//! [`crate::shard::briefly_reserved_keys`].

use bytes::Bytes;
use quoit_ring::HybridTime;
use quoit_storage::codec;
use quoit_storage::version::SiblingSet;

use super::{Condition, RegisterOperation, RegisterTask, WaitingRequest};
use crate::shard::briefly_reserved_keys::BrieflyReservedKeys;
use crate::shard::register_keys::RegisterKeys;
use crate::shard::reserved_keys::{Reserved, ReservedKeys, Term};
use crate::turn::Turn;
use crate::turn::expiry;

impl RegisterOperation {
    /// The latest state of the key, if the replicas have reserved the key for this node until after the ballot of this
    /// attempt.
    pub(super) fn take_reserved(&mut self, register_keys: &mut RegisterKeys) -> Option<SiblingSet> {
        // The state is taken out, and comes back only if the round succeeds. After a failed attempt the replicas may
        // hold another state.
        let reserved = register_keys.take_reserved(&self.stored_key)?;
        // After a loss of data, this node has another actor, for which nothing is reserved.
        let is_in_force = reserved.epoch == self.epoch
            && reserved.ballot.actor == self.ballot.actor
            && self.ballot.time < reserved.until
            && !self.tally.is_joint();
        let latest = codec::decode(&reserved.state).ok().filter(|_| is_in_force)?;
        self.present.reserving = Some(reserved);
        Some(latest)
    }

    /// Whether this attempt continues from the state in memory, without promises.
    pub(super) fn continues_from_memory(&self) -> bool {
        self.present.promises.is_empty() && self.present.reserving.is_some()
    }

    /// The requests have changed nothing. If nobody else has changed the key either, it stays reserved.
    pub(super) fn keep_reservation(&mut self, latest: Option<&SiblingSet>) {
        let ballot = latest.and_then(SiblingSet::ballot);
        self.present.reserving =
            self.present.reserving.take().filter(|reserved| Some(reserved.ballot) == ballot);
    }

    /// Decides what is reserved for this node once a majority has accepted `state`. Returns the time until which the
    /// replicas have to reserve the key with it; `None` if they have reserved it already, or if it is of no use. The time of
    /// the ballot releases the key.
    pub(super) fn reserve(
        &mut self,
        state: &Bytes,
        has_intent: bool,
        turn: &Turn<'_>,
        register_keys: &mut RegisterKeys,
    ) -> Option<HybridTime> {
        let continues = self.continues_from_memory();
        let former = self.present.reserving.take();
        let was_brief = former.as_ref().is_some_and(|it| it.term == Term::Brief);
        let held = former.filter(|_| continues).map(|it| (it.term, it.until));
        // A further attempt is no further change. It shows a rival, who would take the key over and put hybrid time ahead.
        let is_change = self.first_sent == Some(self.ballot.time) && self.may_be_repeated();
        let wants_long = matches!(held, Some((Term::Long, _)))
            || (is_change && register_keys.reserved.count(&self.stored_key));
        let wants_brief = self.deserves_brief_reservation(has_intent);
        if (wants_long || wants_brief) && !self.tally.is_joint() && !codec::has_out_of_line(state) {
            let mut reserve_for = |term| self.reserve_for(term, held, state, turn, register_keys);
            let long = wants_long.then(|| reserve_for(Term::Long)).flatten();
            self.present.reserving =
                long.or_else(|| wants_brief.then(|| reserve_for(Term::Brief)).flatten());
        }
        match &self.present.reserving {
            Some(it) => Some(it.until).filter(|_| held != Some((it.term, it.until))),
            // This node has forgotten the reservation, so no later round relies on it.
            None => was_brief.then_some(self.ballot.time),
        }
    }

    /// Whether the next state leaves work for a further round, which this node will soon coordinate.
    fn deserves_brief_reservation(&self, has_intent: bool) -> bool {
        // Events are trimmed, and intents released. But any primary may coordinate a rebuild, and the next round would have to take the key from it.
        (has_intent || !self.present.events.is_empty()) && !self.is_rebuild()
    }

    /// Whether the round has a request whose repetitions would gain from a long reservation. Plain writes to untracked tables and entries
    /// need no promises anyway, so they only keep a reservation.
    fn may_be_repeated(&self) -> bool {
        self.requests.iter().any(|waiting: &WaitingRequest| match &waiting.request.task {
            RegisterTask::Change { condition: Condition::Before { .. }, .. } => false,
            RegisterTask::Change { .. } | RegisterTask::Prepare(_) => true,
            RegisterTask::Edit(task) => self.is_tracked || !task.edit.is_plain(),
            RegisterTask::Write(_) => self.is_tracked,
            RegisterTask::Read
            | RegisterTask::Rebuild
            | RegisterTask::Upkeep(_)
            | RegisterTask::Release { .. }
            | RegisterTask::Decide(_) => false,
        })
    }

    /// The reservation of this term that follows `held`, the term and the end of the one in force. `None` if there is no room
    /// for it, or if hybrid time is beyond its end.
    fn reserve_for(
        &self,
        term: Term,
        held: Option<(Term, HybridTime)>,
        state: &Bytes,
        turn: &Turn<'_>,
        register_keys: &mut RegisterKeys,
    ) -> Option<Reserved> {
        let (now, ballot, key) = (expiry::corrected_time(turn), self.ballot, &self.stored_key);
        let duration_ms = match term {
            Term::Long => ReservedKeys::duration_ms(turn.cluster.config.lease_ms),
            Term::Brief => BrieflyReservedKeys::duration_ms(turn.cluster.config.lease_ms),
        };
        let ending =
            |until| Reserved { state: state.clone(), ballot, until, epoch: self.epoch, term };
        // With more than half of its time left, the reservation is not renewed. Only the state in memory changes.
        if let Some((_, until)) =
            held.filter(|it| it.0 == term && it.1 > now.plus_ms(duration_ms / 2))
        {
            return Some(ending(until));
        }
        let until = Some(now.plus_ms(duration_ms)).filter(|until| *until > ballot.time)?;
        let has_room = match term {
            Term::Long => register_keys.reserved.make_room(key, turn.now.instant),
            Term::Brief => register_keys.briefly_reserved.make_room(key, state.len(), now),
        };
        has_room.then(|| ending(until))
    }
}
