//! The queue of waiting changes: when each one ends, and which ones share the next version of the record.
//!
//! The changes are chosen when phase 2 of the Paxos round begins, because the record does not leave this node before. So
//! changes that arrive during phase 1 join the version, and a change that waits in vain for a majority is certainly not done.
//!
//! Invariants:
//! - A version has at most one change for each name of a table, and these changes keep their order. So each table passes through
//!   the same states as with a version for each change, and an epoch identifies a feed or a sweep of its table.
//! - A change by an operator has a version of its own, because it is recognised by the hash of this version. So has a renaming,
//!   which concerns several names.
//! - Only a record in force refuses a change, and only if no proposal for its successor can contain the change.

use std::collections::BTreeSet;

use quoit_ring::{ClusterRecord, Epoch};

use super::super::RecordConsensus;
use super::super::change_result::ChangeResult;
use super::Meaning;
use crate::event::Effects;
use crate::time::Instant;

/// Maximum number of waiting changes that are tried for one version. Each one copies the record, while the node does nothing else.
const SHARING_MAX: usize = 32;

impl<O: Clone> RecordConsensus<O> {
    /// Ends the changes that are late, done or impossible, and begins a round if this node wants a version.
    pub(in crate::cluster::record) fn work_on_changes(
        &mut self,
        now: Instant,
        effects: &mut Effects,
    ) {
        self.report_new_era();
        self.end_late_changes(now);
        if self.may_propose(now)
            && let Some(record) =
                self.record_with_own_steps().or_else(|| self.record_with_own_changes())
        {
            self.propose(Some(record), now, effects);
            self.drain_loopback(now, effects);
        }
        self.finish_accepted(now, effects);
        self.judge_changes();
        let is_possible =
            self.changes.front().is_some_and(|first| first.possible_in == Some(self.epoch()));
        if is_possible && self.may_propose(now) {
            self.propose(None, now, effects);
            self.drain_loopback(now, effects);
        }
    }

    fn end_late_changes(&mut self, now: Instant) {
        while let Some(at) = self.changes.iter().position(|change| change.deadline() <= now) {
            let change = self.changes.remove(at).expect("just found");
            let result = match change.is_certainly_not_done() {
                true => ChangeResult::NotProposed,
                false => ChangeResult::Unknown,
            };
            self.events.push(change.end(result));
        }
    }

    /// Compares the first change and all proposed ones with the record in force, and ends those that need no further version. The
    /// results of the others may depend on the changes before them.
    fn judge_changes(&mut self) {
        let mut at = 0;
        while let Some(change) = self.changes.get(at)
            && let Some(record) = self.current.as_deref()
        {
            // A proposal for the next version may contain the change behind another one that makes room for it. This proposal may
            // still be decided, so the record in force must not refuse the change.
            let is_judged = change.possible_in == Some(record.epoch);
            if !is_judged && (at == 0 || change.is_proposed) {
                match change.next_record(record, record) {
                    Ok(Some(_)) => self.changes[at].possible_in = Some(record.epoch),
                    Ok(None) => {}
                    Err(_) if change.is_table_changed(record, self.newest()) => {}
                    Err(result) => {
                        let change = self.changes.remove(at).expect("just seen");
                        self.events.push(change.end(result));
                        continue;
                    }
                }
            }
            at += 1;
        }
    }

    /// Returns the next version with the waiting changes that can share it; `None` if there is no such change. The caller must ask
    /// the voters to accept this version.
    pub(in crate::cluster::record) fn record_with_waiting_changes(
        &mut self,
        now: Instant,
    ) -> Option<ClusterRecord> {
        self.end_late_changes(now);
        self.judge_changes();
        let record = self.current.as_deref()?;
        let mut next: Option<ClusterRecord> = None;
        let mut names = BTreeSet::new();
        for (at, change) in self.changes.iter_mut().take(SHARING_MAX).enumerate() {
            let name = change.meaning.table_name();
            let is_alone = name.is_none() || matches!(change.meaning, Meaning::Rename { .. });
            if is_alone && at > 0 {
                break;
            }
            if name.is_some_and(|name| !names.insert(name.to_owned())) {
                continue;
            }
            // A change that does not fit is left out. It gets its result from a later record, when it is the first one.
            let draft = next.as_ref().unwrap_or(record);
            if let Ok(Some(with_change)) = change.next_record(record, draft) {
                change.on_proposed(record.epoch, &with_change);
                next = Some(with_change);
            }
            if is_alone {
                break;
            }
        }
        next
    }
}

impl<O> super::PendingChange<O> {
    /// When the change ends at the latest.
    pub(in crate::cluster::record) fn deadline(&self) -> Instant {
        if self.is_certainly_not_done() { self.propose_until } else { self.deadline }
    }

    /// Whether this is a change of a table that no voter was asked to accept. The commands of operators take an unknown outcome as
    /// the sign to try another node, so their changes always wait until the deadline.
    fn is_certainly_not_done(&self) -> bool {
        !self.is_proposed && self.meaning.table_name().is_some()
    }

    /// Notes that the voters are asked to accept the change, in the version after `epoch`.
    fn on_proposed(&mut self, epoch: Epoch, next: &ClusterRecord) {
        self.is_proposed = true;
        self.possible_in = Some(epoch);
        if let Meaning::Operator(change) = &mut self.meaning {
            change.on_proposed(next);
        }
    }
}
