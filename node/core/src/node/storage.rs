//! Handlers for the answers of the storage worker.

use quoit_storage::store::MutationOutcome;

use super::{NodeCore, turn};
use crate::event::{CoreTask, Effect, Effects, StatusDetail, StorageAnswer, Tag};
use crate::feed::states;
use crate::messages::operation::{OperationId, Progress};
use crate::repair::anti_entropy::{Wanted, serve};
use crate::replica;
use crate::shard::operations::Operation;
use crate::shard::share::Work;
use crate::time::Now;

/// Pause before the next attempt to save a lease, after one has failed.
const LEASE_RETRY_MS: u64 = 500;

impl NodeCore {
    /// Passes an answer to the part of the core that has asked for it, or sends it to the peer that has asked this
    /// replica.
    pub(super) fn on_storage(
        &mut self,
        tag: Tag,
        answer: StorageAnswer,
        now: Now,
        effects: &mut Effects,
    ) {
        let answer = turn!(self, now, effects).outbox.on_storage_answer(tag, answer);
        self.shard.note_hanging_disk();
        let Some(answer) = answer else { return };
        let mut answer = self.on_fallback_written(answer, now);
        if let StorageAnswer::Promised(_, Some(promise)) = &mut answer {
            self.shard.register_keys.fences.complete(promise, &turn!(self, now, effects));
        }
        // Before the answer reaches its operation: after a failed commit, the next dot needs a new actor.
        self.note_storage_health(&answer);
        if answer == StorageAnswer::TooLate {
            // No answer is needed: the operation or peer that asked gives up at its own deadline. Only an exchange or a
            // transfer must be told, because it waits for each of its steps.
            self.observer.counters.too_late += 1;
            match tag {
                Tag::Exchange(_) | Tag::Transfer(_) | Tag::Sweep(_) => {}
                Tag::Settling(_) => unreachable!("requests of settled time have no deadline"),
                Tag::Operation(_) | Tag::Peer { .. } | Tag::PeerExchange { .. } | Tag::Core(_) => {
                    return;
                }
            }
        }
        match tag {
            Tag::Operation(request) => self.on_operation_storage(request, answer, now, effects),
            Tag::Peer { from, request, takes_abridged, expired_at, fence } => {
                if let Some(answer) = replica::answer(answer) {
                    let mut turn = turn!(self, now, effects);
                    let mut answer = replica::fenced(fence, answer, turn.cluster);
                    answer.omit_expired(expired_at);
                    if takes_abridged {
                        replica::abridge(&mut answer, turn.cluster.config.abridged_bytes_min);
                    }
                    turn.answer_peer((from, request), answer);
                }
            }
            Tag::Exchange(number) => {
                let mut turn = turn!(self, now, effects);
                self.shard.anti_entropy.on_storage(
                    number,
                    answer,
                    &mut turn,
                    &mut self.shard.pacing,
                );
            }
            Tag::PeerExchange { from, request, is_hint, is_paced } => {
                let mut turn = turn!(self, now, effects);
                serve::rebuild_blocked(&answer, &mut turn);
                // The peer may wait for these keys, and only this node can say that they are lost.
                if let StorageAnswer::Reconciled(found) = &answer
                    && found.is_trusted
                {
                    self.shard.scrub.damaged.add(found.unknown.keys.clone(), now.instant);
                }
                let (time, is_busy) =
                    (turn.time(), self.shard.pacing.foreground.is_busy(now.instant));
                match serve::answer(answer, time, is_busy) {
                    Ok(Some(message)) if is_paced => {
                        let work = if is_hint { Work::Hints } else { Work::Serving };
                        let answer = Effect::ToPeer { to: from, request, message };
                        self.shard.pacing.answer(work, answer, &mut turn);
                    }
                    Ok(Some(message)) => {
                        turn.outbox.push(Effect::ToPeer { to: from, request, message });
                    }
                    Ok(None) => {}
                    Err(what) => turn.refuse_malformed(from, what),
                }
            }
            Tag::Settling(number) => {
                let mut turn = turn!(self, now, effects);
                let has_raised = self.shard.settling.on_storage(
                    number,
                    answer,
                    &mut turn,
                    &mut self.shard.floors,
                    &self.shard.pacing,
                );
                if has_raised && self.shard.refill.is_under_way() {
                    // A refill counts only merges that began after this replica had the floor of the others.
                    self.shard.anti_entropy.run(Wanted::default(), now.instant);
                }
                if has_raised {
                    // A learner compares again once it has the floor of the owners.
                    self.wake_membership(now);
                }
            }
            Tag::Transfer(number) => {
                let mut turn = turn!(self, now, effects);
                self.shard.membership.on_storage(number, answer, &mut turn, &mut self.shard.pacing);
            }
            Tag::Sweep(number) => self.on_sweep_storage(number, answer, now, effects),
            Tag::Core(task) => self.on_core_storage(task, answer, now, effects),
        }
    }

    /// Handles the result of a write that this node was to take as a fallback, and returns it in the form of an
    /// ordinary merge, which is what the operation or peer that asked expects. Other answers are returned unchanged.
    fn on_fallback_written(&mut self, answer: StorageAnswer, now: Now) -> StorageAnswer {
        let StorageAnswer::FallbackWritten { primary, key, hint, outcome } = answer else {
            return answer;
        };
        if hint.is_some() {
            self.observer.counters.hints.noted += 1;
            self.shard.handoff.wake_at(now.instant);
        }
        self.shard.hints.after_stand_in(primary, key, hint.as_ref());
        if let Ok(MutationOutcome::Refused(_)) = outcome {
            // The earlier writes for this primary may be damaged, so dots of the present actor may be forgotten.
            self.shard.dots.actors.remove_stand_in(primary);
        }
        match outcome {
            Ok(outcome) => StorageAnswer::Applied(outcome),
            Err(reason) => StorageAnswer::NotCommitted(reason),
        }
    }

    /// Notes whether the store still accepts writes.
    ///
    /// If a batch was not committed, the store may have forgotten dots that this node created. An actor must not create
    /// a dot after one of its dots was forgotten, so all actors are replaced. Writes that the core sent before it
    /// learned of the failure are refused by the store.
    fn note_storage_health(&mut self, answer: &StorageAnswer) {
        match answer {
            StorageAnswer::NotCommitted(reason) => {
                self.shard.dots.actors.clear();
                self.shard.storage_problem = Some(reason.clone());
            }
            StorageAnswer::Applied(MutationOutcome::Merged(_)) => self.shard.storage_problem = None,
            StorageAnswer::Applied(_)
            | StorageAnswer::AppliedMany(_)
            | StorageAnswer::FallbackWritten { .. }
            | StorageAnswer::Roots(_)
            | StorageAnswer::RootsCompared(_)
            | StorageAnswer::Nodes(_)
            | StorageAnswer::NodesCompared(_)
            | StorageAnswer::Changes(..)
            | StorageAnswer::Surveyed(_)
            | StorageAnswer::Reconciled(_)
            | StorageAnswer::Gathered(..)
            | StorageAnswer::Hints(_)
            | StorageAnswer::Scrubbed(_)
            | StorageAnswer::Cleaned(_)
            | StorageAnswer::Mislabelled(_)
            | StorageAnswer::Listed(_)
            | StorageAnswer::Recounted { .. }
            | StorageAnswer::Due(_)
            | StorageAnswer::FlagRead(_)
            | StorageAnswer::FlagChanged(_)
            | StorageAnswer::Found(_)
            | StorageAnswer::Page(..)
            | StorageAnswer::IndexRows(_)
            | StorageAnswer::DeadRun(_)
            | StorageAnswer::EmptyVnodes(_)
            | StorageAnswer::Prepared(_)
            | StorageAnswer::Promised(..)
            | StorageAnswer::CallsKept { .. }
            | StorageAnswer::Saved(_)
            | StorageAnswer::Distrusted(_)
            | StorageAnswer::Collectible(_)
            | StorageAnswer::Durable { .. }
            | StorageAnswer::TooLate
            | StorageAnswer::Figures(_) => {}
        }
    }

    /// Passes an answer to the operation that this node coordinates. A write in a `siblings` table gets two answers:
    /// `Prepared` with the merged set, while the log is being synced, and `Applied` once the set is durable.
    fn on_operation_storage(
        &mut self,
        request: u64,
        answer: StorageAnswer,
        now: Now,
        effects: &mut Effects,
    ) {
        let (id, slot) = OperationId::of_request(request);
        let is_write = matches!(self.shard.operations.get_mut(id), Some(Operation::Write(_)));
        match answer {
            StorageAnswer::Prepared(set) => {
                self.with_operation(id, now, effects, |operation, turn, _| match operation {
                    Operation::Write(write) => write.on_prepared(slot, set, turn),
                    _ => Progress::Continue,
                });
            }
            StorageAnswer::Applied(outcome) if is_write => {
                self.with_operation(id, now, effects, |operation, turn, lent| match operation {
                    Operation::Write(write) => {
                        write.on_applied(slot, outcome, turn, lent.dots, lent.hints)
                    }
                    _ => Progress::Continue,
                });
            }
            other => {
                let fence =
                    self.shard.operations.get_mut(id).and_then(|operation| operation.fence());
                if let Some(mut answer) = replica::answer(other) {
                    if let Some(fence) = fence {
                        let turn = turn!(self, now, effects);
                        answer = replica::fenced(fence, answer, turn.cluster);
                    }
                    self.on_answer(self.cluster.config.node, request, answer, now, effects);
                }
            }
        }
    }

    fn on_core_storage(
        &mut self,
        task: CoreTask,
        answer: StorageAnswer,
        now: Now,
        effects: &mut Effects,
    ) {
        match (task, answer) {
            (CoreTask::Lease, StorageAnswer::Saved(result)) => {
                self.on_lease_saved(result, now, effects);
            }
            (CoreTask::Vote, StorageAnswer::Saved(result)) => {
                self.cluster.consensus.on_vote_saved(result, now.instant, effects);
                self.on_record_events(now, effects);
            }
            (CoreTask::Record, StorageAnswer::Saved(result)) => {
                self.cluster.consensus.on_record_saved(result, now.instant, effects);
                self.on_record_events(now, effects);
            }
            (CoreTask::Continuity, StorageAnswer::Saved(result)) => {
                self.on_continuity_saved(&result, now, effects);
            }
            (CoreTask::Era, StorageAnswer::Distrusted(result)) => {
                self.on_era_begun(&result, now, effects);
            }
            (CoreTask::Trust { vnode }, StorageAnswer::Saved(result)) => {
                self.on_trusted(vnode, &result, now, effects);
            }
            (CoreTask::Distrust, StorageAnswer::Distrusted(result)) => {
                self.on_distrusted(&result, now, effects);
            }
            (CoreTask::NextHints { queue }, StorageAnswer::Hints(hints)) => {
                let mut turn = turn!(self, now, effects);
                self.shard.handoff.on_hints(queue, hints, &mut turn, &mut self.shard.hints);
            }
            (CoreTask::Handoff { queue }, answer) => {
                let mut turn = turn!(self, now, effects);
                self.shard.handoff.on_gathered(
                    queue,
                    answer,
                    &mut turn,
                    &mut self.shard.hints,
                    &mut self.shard.pacing,
                );
            }
            (CoreTask::ChangeHints, StorageAnswer::Saved(result)) => {
                let mut turn = turn!(self, now, effects);
                self.shard.handoff.on_saved(result, &mut turn, &mut self.shard.hints);
            }
            (CoreTask::Scrub, StorageAnswer::Scrubbed(found)) => {
                let mut turn = turn!(self, now, effects);
                self.shard.cleanup.on_scrubbed(&found, &turn);
                let leftovers = &self.shard.leftover_vnodes;
                if let Some(wanted) = self.shard.scrub.on_scrubbed(*found, &mut turn, leftovers) {
                    self.shard.anti_entropy.run(wanted, now.instant);
                }
            }
            (CoreTask::Cleanup, answer) => {
                let cleaned = if let StorageAnswer::Cleaned(it) = answer { Some(it) } else { None };
                self.shard.cleanup.on_cleaned(cleaned, &self.shard.pacing, now.instant);
            }
            (CoreTask::DropFragment { vnode, seat }, answer) => {
                self.on_fragment_checked((vnode, seat), &answer, now, effects)
            }
            (CoreTask::Scrub, _) => self.shard.scrub.on_failed(now.instant),
            (CoreTask::ScrubKey, StorageAnswer::Scrubbed(found)) if !found.is_disturbed => {
                self.shard.scrub.damaged.add(found.damaged, now.instant);
            }
            (CoreTask::ScrubLoss, answer) => {
                let found = if let StorageAnswer::Scrubbed(it) = answer { Some(*it) } else { None };
                let mut turn = turn!(self, now, effects);
                if let Some(wanted) = self.shard.scrub.on_verified(found, &mut turn) {
                    self.shard.anti_entropy.run(wanted, now.instant);
                }
            }
            (CoreTask::ScrubRead, StorageAnswer::Found(read)) => {
                let mut turn = turn!(self, now, effects);
                self.shard.scrub.damaged.on_checked(&read.found, &mut turn);
            }
            (CoreTask::Recount, answer) => {
                self.shard.scrub.on_recount_ended(now.instant);
                // After a failure, the range stays hidden, and has its next turn.
                let StorageAnswer::Recounted { leaves, hides_keys } = answer else { return };
                let record = self.cluster.consensus.current();
                for vnode in self.shard.scrub.on_recounted(leaves, hides_keys, record) {
                    self.shard.settling.collect_vnode(vnode, now.instant);
                }
            }
            (CoreTask::Calls, answer) => {
                let has_more = answer == StorageAnswer::CallsKept { has_more: true };
                self.with_fences(now, effects, |fences, turn| fences.on_stored(has_more, turn));
            }
            (CoreTask::Due, StorageAnswer::Due(found)) => {
                self.shard.due.on_found(found, &mut turn!(self, now, effects), &self.shard.pacing);
                self.report_retired_tables(now, effects);
            }
            (CoreTask::Flag { from, request, is_active }, answer) => {
                let mut turn = turn!(self, now, effects);
                states::replica::on_storage((from, request), is_active, answer, &mut turn);
            }
            // A failure needs no retry: the next pass of the scrub finds the same keys again.
            (
                CoreTask::ScrubKey
                | CoreTask::ScrubRead
                | CoreTask::FireAndForget
                | CoreTask::MinorDocument,
                _,
            ) => {}
            (CoreTask::Durable, StorageAnswer::Durable { sequence, lost }) => {
                self.cluster.process.durable_asked = false;
                self.note_durable(sequence);
                if let Some((distrusted, lease)) = lost {
                    // The store refuses all ballots up to its lease. As after a restart, hybrid time continues there, and the peers follow.
                    self.shard.clock.observe(lease);
                    self.on_part_lost(distrusted, now, effects);
                }
            }
            (CoreTask::Figures { asker, more }, StorageAnswer::Figures(mut figures)) => {
                let large = std::mem::take(&mut figures.large_partitions);
                let mut status = self.status(*figures, now);
                match more {
                    StatusDetail::Nothing => {}
                    StatusDetail::Repair(what) => {
                        status.repair = self.repair_status(what, now);
                        // Start the exchanges only now. The client takes an exchange for a new one if it began after
                        // the time in this answer.
                        self.run_exchanges(what, now);
                    }
                    StatusDetail::Activity => {
                        status.activity = self.activity(&large, now).map(Box::new);
                        status.counters.extend(self.observer.load.named());
                    }
                }
                self.tell(asker, Box::new(status).into(), now, effects);
            }
            (task, answer) => unreachable!("storage answered {task:?} with {answer:?}"),
        }
    }

    /// Resumes the writes and rounds that wait for a longer lease. If the lease could not be saved, they keep waiting,
    /// and the core asks again after [`LEASE_RETRY_MS`].
    fn on_lease_saved(&mut self, result: Result<(), String>, now: Now, effects: &mut Effects) {
        self.shard.lease.is_asked = false;
        if let Err(reason) = result {
            self.shard.storage_problem = Some(reason);
            self.shard.lease.not_before = now.instant.plus_ms(LEASE_RETRY_MS);
            return;
        }
        // Only now may dots exceed the former lease. After a crash, the clock continues above the durable lease, so no
        // time is issued twice.
        self.shard.clock.extend(self.shard.lease.wanted);
        self.shard.storage_problem = None;
        for id in self.shard.operations.ids() {
            if self
                .shard
                .operations
                .get_mut(id)
                .is_some_and(|operation| operation.waits_for_lease())
            {
                self.with_operation(id, now, effects, |operation, turn, lent| {
                    operation.on_lease(turn, lent)
                });
            }
        }
    }
}
