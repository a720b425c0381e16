//! The coordinator of a write. It draws one dot for the write, and the write succeeds once W primaries have merged it
//! and made it durable (Dynamo, sections 4.4 and 4.5).
//!
//! **`siblings` tables.** This replica merges first, because the new set depends on what it holds. The merged set
//! goes to the other primaries at once, while this replica's own log is still being synced.
//!
//! **`latest` tables.** The set is known from the start and goes to all primaries together. A replica that holds a
//! greater dot answers `Older`. Then a new **round** begins: the write is sent again under a dot above that one.
//!
//! **Sloppy tables.** For each primary that cannot be reached, refuses, or does not answer for a while, the next
//! fallback of the preference list stores the write (section 4.6). If no primary can be reached at all, a fallback
//! coordinates in place of the first one.
//!
//! `rounds` draws the dots, `replication` sends the write to the other replicas, `lacking_values` sends the earlier
//! out-of-line values that one of them lacks, and `repetition` sends the write again if the owners of the key change.

mod lacking_values;
mod repetition;
mod replication;
mod rounds;

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_protocol::{Failure, FailureCode, Key, WriteId, Written};
use quoit_ring::{ConflictPolicy, HybridTime, Level, NodeId};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::MutationOutcome;
use quoit_storage::version::{Content, Dot, OutOfLineValue, VersionVector};
use smallvec::{SmallVec, smallvec};

use super::unacknowledged::UnacknowledgedWrite;
use super::{SET_BYTES_MAX, describe_refusal, is_of_other_record, shortage_of};
use crate::cluster::quorum::Tally;
use crate::feed::states::offer_write;
use crate::messages::operation::{OperationId, Origin, Progress, Routing, not_done};
use crate::messages::peer::Refusal;
use crate::repair::hints::Hints;
use crate::replica::{self, ReplicaAnswer};
use crate::shard::dots::Dots;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry::ValueExpiry;

/// Maximum number of dots after the first. Concurrent writers of one key may each draw a greater dot than the
/// others; this limit ends their competition.
const GREATER_DOTS_MAX: u8 = 32;

/// Maximum number of requests that wait for one write. There are several if clients repeat it under the same write
/// id.
const ORIGINS_MAX: usize = 16;

/// A write whose result is not known yet.
#[derive(Debug)]
pub(crate) struct WriteOperation {
    id: OperationId,
    /// The requests that wait for this write.
    origins: SmallVec<[Origin; 1]>,
    pub(crate) write_id: Option<WriteId>,
    began: Instant,
    deadline: Instant,
    /// In a sloppy table: when fallbacks are asked in place of primaries that have not answered.
    fallbacks_at: Instant,
    routing: Routing,
    policy: ConflictPolicy,
    key: Key,
    stored_key: StoredKey,
    content: Content,
    /// The value's bytes, if it is an out-of-line value.
    out_of_line: Option<Bytes>,
    expiry: ValueExpiry,
    context: VersionVector,
    /// Whether the write copies a sibling, and may exceed the limit of their number.
    is_copy: bool,
    level: Level,
    tally: Tally,
    /// Number of the round. The slots of its requests contain it, so answers to earlier rounds are recognised.
    round: u8,
    /// The dot of this round.
    dot: Option<Dot>,
    /// Number of dots after the first.
    greater_dots: u8,
    /// The slot of the request to this node's own replica to merge the write under its present dot. The answer counts
    /// in all later rounds with the same dot. `None` while the next dot waits for a longer lease of the clock.
    own_slot: Option<u16>,
    /// The set that the other replicas were sent, for those that are asked later or again.
    sent_set: Option<Bytes>,
    /// Replicas that have refused this round because they follow another cluster record.
    other_record: Vec<NodeId>,
    /// Replicas that have stored this round, but do not count. They need no hint.
    incomplete: Vec<NodeId>,
    /// When the replicas that follow another cluster record are asked again.
    ask_again_at: Option<Instant>,
    /// Replicas that lack earlier out-of-line values of the set, and wait for this replica to read them.
    awaiting_values: Vec<NodeId>,
    /// Replicas that were sent earlier values after such a wait. If one of them still lacks values, it counts as
    /// refused.
    supplied: Vec<NodeId>,
    /// Replicas that are being sent earlier values in several messages, each with the last value that was sent.
    partly_supplied: BTreeMap<NodeId, Dot>,
    /// The context that the client gets with the answer. In a `siblings` table, `None` until this replica has merged
    /// the write; until then, no other replica is asked.
    new_context: Option<VersionVector>,
    /// Whether the next round waits for a longer lease of the clock, without which no dot can be drawn.
    waits_for_lease: bool,
    /// Whether a storage worker or a peer was asked to merge the write. If so, a failure leaves the outcome unknown.
    was_sent: bool,
    /// The latest problem, for the error message.
    trouble: Option<String>,
    /// The result once the write has succeeded; clients that resend it under the same write id get this.
    pub(crate) written: Option<Written>,
}

/// The arguments of [`WriteOperation::begin`], already checked.
pub(crate) struct WriteParts {
    pub(crate) id: OperationId,
    pub(crate) origin: Origin,
    pub(crate) write_id: Option<WriteId>,
    pub(crate) deadline: Instant,
    pub(crate) routing: Routing,
    pub(crate) policy: ConflictPolicy,
    pub(crate) key: Key,
    pub(crate) stored_key: StoredKey,
    pub(crate) content: Content,
    pub(crate) out_of_line: Option<Bytes>,
    pub(crate) expiry: ValueExpiry,
    pub(crate) context: VersionVector,
    pub(crate) is_copy: bool,
    pub(crate) level: Level,
    pub(crate) tally: Tally,
}

impl WriteOperation {
    /// Begins a write with its first round.
    ///
    /// # Errors
    /// The failure for the client. Nothing was written.
    pub(crate) fn begin(
        parts: WriteParts,
        turn: &mut Turn<'_>,
        dots: &mut Dots,
        hints: &mut Hints,
    ) -> Result<Box<Self>, Failure> {
        let mut write = Box::new(Self {
            id: parts.id,
            origins: smallvec![parts.origin],
            write_id: parts.write_id,
            began: turn.instant(),
            deadline: parts.deadline,
            fallbacks_at: parts.deadline,
            routing: parts.routing,
            policy: parts.policy,
            key: parts.key,
            stored_key: parts.stored_key,
            content: parts.content,
            out_of_line: parts.out_of_line,
            expiry: parts.expiry,
            context: parts.context,
            is_copy: parts.is_copy,
            level: parts.level,
            tally: parts.tally,
            round: 0,
            dot: None,
            greater_dots: 0,
            own_slot: None,
            sent_set: None,
            other_record: Vec::new(),
            incomplete: Vec::new(),
            ask_again_at: None,
            awaiting_values: Vec::new(),
            supplied: Vec::new(),
            partly_supplied: BTreeMap::new(),
            new_context: None,
            waits_for_lease: false,
            was_sent: false,
            trouble: None,
            written: None,
        });
        write.postpone_fallbacks(turn);
        write.begin_round(turn, dots, hints)?;
        Ok(write)
    }

    /// The time of this round's dot.
    pub(crate) fn dot_time(&self) -> Option<HybridTime> {
        self.dot.map(|dot| dot.time)
    }

    /// After the end of the write: the primaries that have not acknowledged it, for hints. `None` if all have, if
    /// no other replica was asked, or if this node has no copy to deliver because it is no primary of the key or
    /// did not store the write.
    pub(crate) fn unacknowledged(&self, own: NodeId) -> Option<UnacknowledgedWrite> {
        if self.new_context.is_none() || self.tally.is_fallback(own) {
            return None;
        }
        let is_covered = |node: &NodeId| self.tally.has_fallback_answered(*node);
        let others = || self.tally.primaries().filter(|node| *node != own && !is_covered(node));
        // The next answer of a replica that is being sent earlier values acknowledges those, and not the write.
        let waiting = |node: &NodeId| {
            self.tally.is_waiting(*node) && !self.partly_supplied.contains_key(node)
        };
        let missed = |node: &NodeId| {
            !waiting(node) && !self.tally.has_counted(*node) && !self.incomplete.contains(node)
        };
        let missed: Vec<NodeId> = others().filter(missed).collect();
        let waiting_own = [own].into_iter().filter(waiting);
        let waiting: SmallVec<_> = waiting_own.chain(others().filter(waiting)).collect();
        // A hint is only a reference: its delivery sends what this replica holds. So a hint is of use only if the write
        // is durable here, or may still become so.
        let is_durable = self.tally.has_counted(own);
        let has_copy = is_durable || waiting.contains(&own);
        let have_all = missed.is_empty() && waiting.is_empty();
        (has_copy && !have_all).then(|| UnacknowledgedWrite {
            id: self.id,
            round: self.round,
            own_slot: self.own_slot,
            deadline: self.deadline,
            key: self.stored_key.clone(),
            is_durable,
            waiting,
            missed,
        })
    }

    /// When [`WriteOperation::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Instant {
        self.fallbacks_at.min(self.ask_again_at.unwrap_or(self.deadline)).min(self.deadline)
    }

    /// Lets another request wait for this write, which has the same write id.
    pub(crate) fn join(&mut self, origin: Origin, turn: &mut Turn<'_>) {
        if self.origins.len() < ORIGINS_MAX {
            self.origins.push(origin);
        } else {
            // The write itself may succeed.
            let failure = Failure {
                unknown: true,
                ..not_done(
                    FailureCode::Overloaded,
                    "too many requests wait for the result of this write",
                )
            };
            turn.refuse(origin, failure);
        }
    }

    /// The new value, if it is an out-of-line value.
    fn own_value(&self) -> Option<OutOfLineValue> {
        let bytes = self.out_of_line.clone()?;
        self.dot.map(|dot| OutOfLineValue { dot, bytes })
    }

    /// The slot of a request to a node: the round in the high 8 bits, the node's position in the preference list
    /// in the low 8 bits.
    fn slot(&self, node: NodeId) -> u16 {
        let place = self.tally.slot(node).expect("only nodes of the list are asked");
        u16::from(self.round) << 8 | u16::try_from(place).expect("N has 8 bits")
    }

    /// This replica has merged the write into its set and is syncing its log. The other replicas are sent the set
    /// now. This is no acknowledgement yet: that comes with [`WriteOperation::on_applied`].
    pub(crate) fn on_prepared(&mut self, slot: u16, set: Bytes, turn: &mut Turn<'_>) -> Progress {
        if Some(slot) != self.own_slot {
            return Progress::Continue;
        }
        if set.len() + self.out_of_line.as_ref().map_or(0, Bytes::len) > SET_BYTES_MAX {
            self.trouble = Some("the key's siblings together are too large to be sent".to_owned());
            return self.give_up(turn);
        }
        let merged = codec::decode(&set).expect("this node's storage worker encoded it");
        turn.observer.large_sets.note(&self.stored_key, &merged, turn.now.instant);
        // If siblings remain that the writer has not read, its new context must not cover the new dot. A version
        // vector that covers a dot covers all earlier dots of the same actor, and unread siblings may be among
        // them. So the client gets its old context back, and must read before it can replace the siblings.
        let alone = merged.versions().len() == 1;
        self.new_context = Some(if alone { merged.vector().clone() } else { self.context.clone() });
        self.replicate(&set, turn);
        self.conclude(turn)
    }

    /// This replica's storage worker has answered: the write is durable here, or was refused.
    pub(crate) fn on_applied(
        &mut self,
        slot: u16,
        outcome: MutationOutcome,
        turn: &mut Turn<'_>,
        dots: &mut Dots,
        hints: &mut Hints,
    ) -> Progress {
        let failure = match outcome {
            // In a `latest` table the other replicas were asked too, so a refusal is only this replica's. In a
            // `siblings` table no other replica was asked before this one had merged, so a refusal ends the write,
            // certainly not done.
            outcome if self.policy == ConflictPolicy::Latest => {
                let answer = ReplicaAnswer::Merge(replica::merged(outcome));
                return self.on_answer(turn.own(), slot, answer, turn, dots, hints);
            }
            outcome @ (MutationOutcome::Merged(_) | MutationOutcome::Older(_)) => {
                let answer = ReplicaAnswer::Merge(replica::merged(outcome));
                return self.on_answer(turn.own(), slot, answer, turn, dots, hints);
            }
            MutationOutcome::Incomplete => {
                turn.outbox.request_rebuild(self.routing, self.key.clone(), turn.own());
                not_done(
                    FailureCode::NotServing,
                    "this replica may have lost writes of the key and does not coordinate it",
                )
            }
            MutationOutcome::TooManySiblings => not_done(
                FailureCode::TooManySiblings,
                "the key has the maximum number of siblings: read it, and write with the context",
            ),
            MutationOutcome::TooLarge => not_done(
                FailureCode::Invalid,
                "the key's siblings together would be too large: read it, and write with the context",
            ),
            MutationOutcome::Corrupt | MutationOutcome::Lacks => not_done(
                FailureCode::Invalid,
                "the value does not have the checksum that came with it: it was damaged on its way",
            ),
            MutationOutcome::Refused(reason) => not_done(FailureCode::NotServing, reason),
            MutationOutcome::Blocked(_) => unreachable!("only register tables have promises"),
        };
        self.fail(failure, turn)
    }

    /// A replica has answered. An answer is an acknowledgement only if the replica has made the whole set of this
    /// round durable.
    pub(crate) fn on_answer(
        &mut self,
        from: NodeId,
        slot: u16,
        answer: ReplicaAnswer,
        turn: &mut Turn<'_>,
        dots: &mut Dots,
        hints: &mut Hints,
    ) -> Progress {
        let merged = match answer {
            ReplicaAnswer::Merge(merged) => merged,
            ReplicaAnswer::Read(read, _) if from == turn.own() => {
                return self.on_read(slot, read, turn);
            }
            ReplicaAnswer::Read(..)
            | ReplicaAnswer::Page(..)
            | ReplicaAnswer::Rows(_)
            | ReplicaAnswer::Recalled(_)
            | ReplicaAnswer::DeadRun(_)
            | ReplicaAnswer::EmptyVnodes(_) => {
                return Progress::Continue;
            }
        };
        // An answer to an earlier round says nothing about this round's dot and configuration. But what this node's own
        // replica has stored stays there when the configuration changes.
        let is_expected = match from == turn.own() {
            true => Some(slot) == self.own_slot,
            false => {
                self.tally.node(usize::from(slot & 0xff)) == Some(from)
                    && slot >> 8 == u16::from(self.round)
            }
        };
        if !is_expected {
            return Progress::Continue;
        }
        match merged {
            // The replica has stored a part of the earlier values. The set follows after the last of them.
            Ok(()) if self.partly_supplied.contains_key(&from) => self.read_values_for(from, turn),
            Ok(()) => {
                self.tally.count(from);
                self.read_lacking_values(turn);
            }
            Err(Refusal::Lacks) if !self.supplied.contains(&from) => {
                self.supplied.push(from);
                self.awaiting_values.push(from);
                self.read_lacking_values(turn);
            }
            // The replica holds a greater dot, or its floor is above this one. If such replicas counted, this write
            // could be acknowledged and yet lose to a write that was acknowledged before this one began. So the write
            // needs a greater dot.
            Err(Refusal::Older(time)) => {
                turn.outbox.clock.observe(time);
                if self.greater_dots < GREATER_DOTS_MAX {
                    return self.next_round(turn, dots, hints);
                }
                // The write gives up on this replica only. The others may still be enough under the present dot.
                self.trouble = Some("each attempt met a later write of the key".to_owned());
                self.tally.refuse(from);
            }
            Err(refusal) => {
                self.tally.refuse(from);
                self.incomplete.extend((refusal == Refusal::Unreadable).then_some(from));
                if refusal == Refusal::Unreadable
                    && !self.tally.is_learner(from)
                    && super::deserves_rebuild(&self.tally, turn)
                {
                    turn.outbox.request_rebuild(self.routing, self.key.clone(), from);
                }
                if is_of_other_record(&refusal, self.routing, turn) {
                    self.other_record.push(from);
                }
                self.trouble = Some(describe_refusal(from, &refusal));
                self.read_lacking_values(turn);
            }
        }
        self.conclude(turn)
    }

    /// The connection to a peer is lost. If the peer has not answered, its answer will not come. If it has acknowledged
    /// the write, this no longer counts: the peer may have lost its disk, and may be refilled from replicas that the
    /// write has not reached. Then the write would be missing there.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId, turn: &mut Turn<'_>) -> Progress {
        if self.tally.is_waiting(node) || self.tally.has_counted(node) {
            self.trouble = Some(format!("the connection to {node} was lost"));
            self.tally.lose(node);
        }
        self.conclude(turn)
    }

    /// The time of [`WriteOperation::next_deadline`] has come: the deadline, or the time to ask fallbacks or, once
    /// more, replicas that follow another cluster record.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>) -> Progress {
        if turn.instant() < self.deadline {
            if self.ask_again_at.is_some_and(|at| at <= turn.instant()) {
                self.ask_again(turn);
                return self.conclude(turn);
            }
            self.fallbacks_at = self.deadline;
            self.ask_fallbacks(true, turn);
            return self.conclude(turn);
        }
        self.trouble.get_or_insert_with(|| "time ran out".to_owned());
        self.give_up(turn)
    }

    /// Decides how the write goes on, after every event: it succeeds, fails, or waits.
    fn conclude(&mut self, turn: &mut Turn<'_>) -> Progress {
        // The next round has not drawn its dot, and has asked no replica. The test below would take that for a failure.
        if self.waits_for_lease {
            return Progress::Continue;
        }
        self.ask_fallbacks(false, turn);
        if self.tally.is_reached()
            && let (Some(new_context), Some(dot)) = (&self.new_context, self.dot)
        {
            let written = Written {
                time: HybridTime::ZERO,
                context: turn.cluster.seal_context(&self.stored_key, new_context),
                dot: (dot.actor.0, dot.time),
                acknowledged: u8::try_from(self.tally.counted()).unwrap_or(u8::MAX),
            };
            for origin in std::mem::take(&mut self.origins) {
                turn.reply(origin, written.clone().into());
            }
            turn.observer.slow_keys.note(&self.stored_key, true, self.began, turn.now.instant);
            offer_write(self.routing.table, &self.key, self.stored_key.token(), turn);
            self.written = Some(written);
            return Progress::Done;
        }
        // Until the set is known, only this replica was asked, so the write depends on its answer.
        let can_succeed = match self.new_context {
            None => self.tally.is_waiting(turn.own()),
            Some(_) => self.tally.can_be_reached(),
        };
        if self.waits_for_record(can_succeed, turn) || can_succeed {
            Progress::Continue
        } else {
            self.give_up(turn)
        }
    }

    /// Ends the write because too few replicas have acknowledged it. Its outcome is unknown if any replica was asked.
    fn give_up(&mut self, turn: &mut Turn<'_>) -> Progress {
        let shortage = shortage_of(&self.tally, turn.cluster);
        let trouble =
            self.trouble.take().unwrap_or_else(|| "too few replicas can be reached".to_owned());
        let consequence = if self.was_sent {
            "the outcome is unknown: the write may be done, now or later; repeat it if a second \
             write does no harm"
        } else {
            "nothing was written"
        };
        let failure = if turn.cluster.record().is_ok_and(|it| it.is_dropped(self.routing.table)) {
            // The code lets the client send the write to the table that has the name now.
            let reason = format!("the table was dropped meanwhile; {consequence}");
            not_done(FailureCode::UnknownTable, reason)
        } else {
            shortage
                .failure(format!("{shortage} acknowledged the write ({trouble}); {consequence}"))
        };
        // A replica that has not answered may have the write, and repair would spread it from there. So too few
        // acknowledgements never show that the write is not done (invariant 7).
        let failure = Failure { unknown: self.was_sent, ..failure };
        self.fail(failure, turn)
    }

    /// Ends the write with an error for all requests that wait for it.
    fn fail(&mut self, failure: Failure, turn: &mut Turn<'_>) -> Progress {
        for origin in std::mem::take(&mut self.origins) {
            turn.refuse(origin, failure.clone());
        }
        Progress::Done
    }
}
