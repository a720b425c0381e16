//! Compares the result of a read with the history of its key: see [`crate::invariants::reads`] and
//! [`crate::invariants::acknowledged`].

use quoit_protocol::Sibling;
use quoit_ring::ConflictPolicy;

use super::reads::{Extent, union};
use super::{Ledger, TableKey};
use crate::invariants::{Verdict, acknowledged, reads};
use crate::plan::{Action, Place};

impl Ledger {
    /// Checks that a read includes every write that was acknowledged before the read began, and no
    /// write that had been replaced by then. Writes that overlap with the read may be in the result
    /// or not. With several datacenters, `place` decides which writes are meant.
    pub(super) fn judge(
        &mut self,
        table_key: TableKey,
        (read, extent): (&[u32], Extent),
        ((began, ended), place): ((u64, u64), Option<Place>),
        verdict: &mut Verdict,
    ) {
        let table = &self.tables[table_key.0 as usize];
        let history = &self.keys[&table_key];
        if self.may_have_lost(table_key.0) {
            return;
        }
        match (table.policy, place) {
            (ConflictPolicy::Siblings, _) if table.ttl_ms.is_none() || self.judges_expiry() => {
                for id in read {
                    let write = &self.writes[id];
                    // An idempotent write may be carried out a second time after it was replaced.
                    let gone = write.action != Action::PutIdempotent
                        && self.was_replaced(write, place, began);
                    reads::check_replaced(verdict, !gone, || format!("{id} of {table_key:?}"));
                }
                for id in &history.required {
                    let write = &self.writes[id];
                    let was_acknowledged = write.acknowledged.is_some_and(|at| at < began);
                    let is_included = extent.reaches(write.dot.time) && self.sees(place, write);
                    if was_acknowledged && is_included && !self.may_have_expired(write, ended) {
                        reads::check(verdict, read.contains(id), || {
                            format!("{id} of {table_key:?}, which has {read:?}: {write:?}")
                        });
                    }
                }
            }
            (ConflictPolicy::Siblings, _) => {}
            (ConflictPolicy::Latest, Some(place)) => {
                let may_win = |id: &u32| self.may_win_at(*id, table_key, place, began);
                let is_empty = read.is_empty()
                    && (history.acknowledged.iter().all(|id| {
                        let write = &self.writes[id];
                        write.acknowledged >= Some(began) || !self.sees(Some(place), write)
                    }) || history.deletes.iter().any(may_win)
                        || history.expiring.iter().any(|id| {
                            may_win(id) && self.may_have_expired(&self.writes[id], ended)
                        }));
                let holds = is_empty || read.first().is_some_and(may_win);
                reads::check(verdict, holds, || {
                    format!(
                        "{table_key:?} gives {:?} at {place:?}, but a later write was acknowledged before \
                         {began} us",
                        read.first().map(|id| &self.writes[id])
                    )
                });
            }
            (ConflictPolicy::Latest | ConflictPolicy::Register, _) => {
                // Of two writes, one that begins after the other has ended must win. Let L be the
                // latest write that was acknowledged before this read. The result of the read may
                // be older than L only if it overlapped with L: its write must not have ended
                // before L began.
                let before = history.latest_begin.partition_point(|(at, _)| *at < began);
                let Some((_, latest_us)) = before.checked_sub(1).map(|at| history.latest_begin[at])
                else {
                    return;
                };
                let may_win =
                    |id: &u32| !self.writes[id].refused && self.writes[id].ended() >= latest_us;
                let may_be_missing =
                    |id: &u32| may_win(id) && self.may_have_expired(&self.writes[id], ended);
                // An empty result must come from a deletion that may have won, or from a value that
                // may have expired.
                let holds = match read.first() {
                    Some(id) => may_win(id),
                    None => {
                        history.deletes.iter().any(may_win)
                            || history.expiring.iter().any(may_be_missing)
                    }
                };
                reads::check(verdict, holds, || {
                    format!(
                        "{table_key:?} gives {:?}, but a write that began at {latest_us} us was \
                         acknowledged before {began} us",
                        read.first().map(|id| &self.writes[id])
                    )
                });
            }
        }
    }

    /// Checks that a set or a counter contains everything that was added to it before the read
    /// began. This also holds if single writes replaced each other: every write contains what its
    /// client had read.
    pub(super) fn judge_elements(
        &mut self,
        table_key: TableKey,
        (siblings, extent): (&[Sibling], Extent),
        (began, place): (u64, Option<Place>),
        verdict: &mut Verdict,
    ) {
        let table = &self.tables[table_key.0 as usize];
        let history = &self.keys[&table_key];
        let is_judged =
            !self.may_have_lost(table_key.0) && table.ttl_ms.is_none() && extent == Extent::All;
        if !is_judged || history.added.is_empty() {
            return;
        }
        let (elements, parts) = union(siblings);
        for (_, id) in history.added.iter().take_while(|(at, _)| *at < began) {
            let write = &self.writes[id];
            if !self.sees(place, write) {
                continue;
            }
            let held = match write.action {
                Action::Add => elements.contains(id),
                _ => parts.get(&write.client).is_some_and(|count| *count >= write.count),
            };
            reads::check(verdict, held, || format!("{id} of {table_key:?}: {write:?}"));
        }
    }

    /// Checks that the value of a `latest` table has not won against a later write of the same
    /// client. This holds for any W and any clocks, because a client sends the greatest hybrid time
    /// that it has seen with every request.
    pub(super) fn judge_session(&self, table_key: TableKey, read: &[u32], verdict: &mut Verdict) {
        let Some(winner) = read.first().map(|id| &self.writes[id]) else { return };
        for id in &self.keys[&table_key].acknowledged {
            let later = &self.writes[id];
            let loses = later.client == winner.client && later.began > winner.ended();
            acknowledged::check(verdict, !loses, || format!("{later:?}, which follows {winner:?}"));
        }
    }
}
