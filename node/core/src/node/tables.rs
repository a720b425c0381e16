//! Handlers for the changes of tables that clients request, and for what the consensus on the cluster record reports.

use quoit_protocol::rights::{Need, Rights};
use quoit_protocol::{ChangeTables, Failure, FailureCode, RecordAnswer, TableChange};
use quoit_ring::tracking::TrackingChange;
use quoit_ring::{Epoch, WallTime};

use super::{NodeCore, turn};
use crate::admission;
use crate::cluster::ClientRequestId;
use crate::cluster::record::{ChangeResult, OwnSteps, RecordEvent};
use crate::event::{Effect, Effects};
use crate::messages::operation::{Origin, not_done};
use crate::time::Now;

impl NodeCore {
    pub(super) fn on_change_tables(
        &mut self,
        from: ClientRequestId,
        rights: &Rights,
        mut change: ChangeTables,
        now: Now,
        effects: &mut Effects,
    ) {
        let lag = self.cluster.lag_refusal(self.cluster.consensus.members(), now.instant);
        if let Some(failure) = lag.or_else(|| self.version_refusal(&change.change)) {
            return self.refuse_client(from, failure, now, effects);
        }
        // The table must not wait for an upgrade. The record then cannot say who has chosen N.
        if let Some(record) = self.record()
            && self.upgrade_refusal("tables that grow", "table that grows").is_some()
        {
            let present = record.table(change.change.table()).map(|table| table.replicas_max());
            change.change.fill_in_replicas(present.unwrap_or(record.default_replicas()));
        }
        let deadline = self.deadline_of_change(change.deadline_ms, now);
        let time = match self.time_of_change(&change.change, rights, now, effects) {
            Ok(time) => time,
            Err(failure) => return self.refuse_client(from, failure, now, effects),
        };
        self.cluster.consensus.on_change(
            from,
            (change.change, time),
            deadline,
            now.instant,
            effects,
        );
        self.on_record_events(now, effects);
    }

    /// The present time for a change of the tables. For a restore, that is the latest time to which it may go.
    ///
    /// # Errors
    /// If the change begins a restore that this node or this client must not begin.
    fn time_of_change(
        &mut self,
        change: &TableChange,
        rights: &Rights,
        now: Now,
        effects: &mut Effects,
    ) -> Result<WallTime, Failure> {
        let mut time = self.corrected_wall(now);
        for part in change.tracking() {
            let TrackingChange::Restore { source, .. } = part else { continue };
            let unknown =
                || not_done(FailureCode::NotServing, "this node has not heard of the table yet");
            let record =
                self.record().filter(|it| *source < it.table_id_next).ok_or_else(unknown)?;
            let source = record.table_by_id(*source);
            // The driver has checked only the right to create the new table.
            if let Some(reason) = source.and_then(|it| rights.refuse_by_id(it, Need::Read)) {
                return Err(not_done(FailureCode::Forbidden, reason));
            }
            // Any member may do the job. Items have their expiry in an attribute, so they keep it.
            if let Some(node) = self.cluster.of_previous_release()
                && source.is_some_and(|it| it.schema.is_none())
            {
                let reason = format!(
                    "{node} runs an older version, which restores values without their expiry: upgrade it first, or remove it"
                );
                return Err(not_done(FailureCode::Invalid, reason));
            }
            // All writes of the source will follow this time.
            if let Some(problem) = self.cluster.clocks.problem.clone() {
                return Err(not_done(FailureCode::NotServing, problem));
            }
            let hybrid = turn!(self, now, effects).time().wall();
            time = time.max(self.cluster.clocks.latest_cut(hybrid, now));
        }
        Ok(time)
    }

    /// Answers with the record, or without it if the client has this version or a later one.
    pub(super) fn tell_newer_record(
        &mut self,
        (connection, request): ClientRequestId,
        have: Epoch,
        now: Now,
        effects: &mut Effects,
    ) {
        let mut turn = turn!(self, now, effects);
        let Some(record) = turn.cluster.consensus.current_shared() else {
            return turn.refuse(Origin::Client { connection, request }, no_record());
        };
        let record = (record.epoch > have).then(|| record.clone());
        let message = Box::new(RecordAnswer::new(record, turn.time())).into();
        turn.outbox.push(Effect::ToClient { connection, request, message });
    }

    /// Why a change of the tables must wait until all members are upgraded.
    fn version_refusal(&self, change: &TableChange) -> Option<Failure> {
        match change {
            TableChange::Rename { .. } | TableChange::Truncate { .. } => self.upgrade_refusal(
                "tables that were renamed or replaced",
                "renamed or replaced table",
            ),
            TableChange::Drop { name } | TableChange::DropExactly { name, .. } => {
                self.record()?.table(name).filter(|table| table.outlasts_drop())?;
                let mut refusal = self.upgrade_refusal(
                    "dropped tables that can be restored",
                    "dropped table that can be restored",
                )?;
                refusal.message += "; to give up its history instead, drop it with --purge";
                Some(refusal)
            }
            _ => None,
        }
    }

    /// Proposes the steps that one of this node's jobs wants, in place of the job's earlier steps.
    pub(super) fn propose_own_steps(&mut self, steps: OwnSteps, now: Now, effects: &mut Effects) {
        if !self.shard().is_whole() {
            return self.wish(|wishes| _ = wishes.steps.set(steps), now, effects);
        }
        self.cluster.consensus.set_own_steps(steps, now.instant, effects);
        self.on_record_events(now, effects);
    }

    /// Handles what the consensus on the cluster record reports: a new record, and the results of table changes, for
    /// which clients wait.
    pub(super) fn on_record_events(&mut self, now: Now, effects: &mut Effects) {
        let events = self.cluster.consensus.take_events();
        if events.contains(&RecordEvent::NewRecord) {
            self.shard.due.follow(&mut turn!(self, now, effects));
            self.shard.synced_tables.follow(&mut turn!(self, now, effects));
            self.with_fences(now, effects, |fences, turn| fences.keep_up(turn));
            self.on_new_record(now, effects);
            self.on_configurations(now, effects);
            self.follow_dropped_tables(now.instant);
            self.wake_holds(now);
            self.wake_kept_tables(now);
            self.shard
                .transactions
                .on_new_record(&mut self.shard.dots, &mut turn!(self, now, effects));
            self.share_record(now, effects);
            // Peers pass over a node that does not announce the new epoch soon.
            self.cluster.epochs.note(self.epoch(), now.instant);
            self.send_pings(now, effects);
        }
        self.on_member_events(&events, now, effects);
        let mut turn = turn!(self, now, effects);
        for event in events {
            let RecordEvent::Change((connection, request), result) = event else { continue };
            let failure = match result {
                ChangeResult::Done => {
                    let message = admission::tell_record(&turn);
                    turn.outbox.push(Effect::ToClient { connection, request, message });
                    continue;
                }
                ChangeResult::Invalid(reason) => not_done(FailureCode::Invalid, reason),
                ChangeResult::UnknownTable => {
                    not_done(FailureCode::UnknownTable, "there is no table of that name")
                }
                ChangeResult::Replaced { may_be_done } => Failure {
                    unknown: may_be_done,
                    ..not_done(
                        FailureCode::UnknownTable,
                        "the table was dropped or renamed meanwhile; another table has its name now, and was not \
                         changed",
                    )
                },
                ChangeResult::Overtaken { may_be_done } => Failure {
                    unknown: may_be_done,
                    ..not_done(
                        FailureCode::Conflict,
                        "other tables were created or dropped while this change waited, perhaps one \
                         of this name: list the tables, and try again",
                    )
                },
                ChangeResult::NoRecord => no_record(),
                ChangeResult::Overloaded => not_done(
                    FailureCode::Overloaded,
                    "too many changes of tables are waiting: try again",
                ),
                ChangeResult::NotProposed => not_done(
                    FailureCode::Unavailable,
                    "no majority of the voters has answered in time, so nothing was changed: try again",
                ),
                ChangeResult::Unknown => Failure {
                    unknown: true,
                    ..not_done(
                        FailureCode::Unavailable,
                        "no majority of the voters has agreed in time, but the change may still be \
                         made: list the tables to see",
                    )
                },
            };
            turn.refuse(Origin::Client { connection, request }, failure);
        }
    }
}

fn no_record() -> Failure {
    let reason = "this node has not received the list of tables yet: ask another";
    not_done(FailureCode::NotServing, reason)
}
