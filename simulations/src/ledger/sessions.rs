//! Session guarantees (Terry et al., 1994): a session read includes everything that the session has
//! read or written.

use std::collections::BTreeSet;

use quoit_protocol::{Got, Seen};
use quoit_ring::ConflictPolicy;

use super::reads::Extent;
use super::{Ledger, TableKey, table_key};
use crate::invariants::contexts::{self, Truth};
use crate::invariants::{Checks, Verdict, reads};
use crate::plan::Operation;

impl Ledger {
    /// Records that a session read begins, and returns the version vector that its result must
    /// include.
    pub(crate) fn begin_session_read(&mut self, operation: &Operation) -> Seen {
        let history = &self.keys[&table_key(operation)];
        let session = history.sessions.get(&operation.client).cloned().unwrap_or_default();
        let seen = session.seen.clone();
        self.session_reads.insert(operation.id, session);
        seen
    }

    /// Checks the result of a session read.
    pub(crate) fn on_session_got(
        &mut self,
        operation: &Operation,
        got: &Got,
        checks: &mut Checks,
        truth: &Truth,
    ) {
        let table_key = table_key(operation);
        contexts::check(&mut checks.contexts, truth, table_key, &got.siblings, &got.context);
        let read = self.read_of(table_key, &got.siblings, checks);
        let asked = self.session_reads.remove(&operation.id).expect("the operation has begun");
        // If what the session has seen is lost, the nodes return what all replicas have together.
        if !self.may_have_lost(table_key.0) {
            if Extent::of(&got.siblings, &got.context) == Extent::All {
                self.judge_session_read(table_key, &read, &asked.known, &mut checks.reads);
            }
            self.judge_session_dot(table_key, got, &asked.seen, &mut checks.reads);
        }
        let history = self.keys.get_mut(&table_key).expect("the operation has begun");
        let session = history.sessions.entry(operation.client).or_default();
        session.known.extend(read);
        let seen = Seen::of_context(&got.context).expect("a node made the context");
        // Other answers may have arrived during the read: then the result adds to the vector, and
        // does not replace it.
        if session.seen == asked.seen {
            session.seen = seen;
        } else {
            session.seen.join(&seen);
        }
    }

    /// Checks that a `latest` table returned no older dot than the session had seen. An empty
    /// result is not judged, because the value may have been deleted and garbage-collected.
    fn judge_session_dot(
        &self,
        table_key: TableKey,
        got: &Got,
        asked: &Seen,
        verdict: &mut Verdict,
    ) {
        if !self.tables[table_key.0 as usize].policy.keeps_one() || got.siblings.is_empty() {
            return;
        }
        let greatest = |seen: &Seen| seen.entries.iter().map(|&(actor, time)| (time, actor)).max();
        let seen = Seen::of_context(&got.context).expect("a node made the context");
        // A read at level One may have returned a write that only one replica ever had.
        let may_be_lost = || {
            let mut acknowledged =
                self.keys[&table_key].acknowledged.iter().map(|id| self.writes[id].dot);
            self.has_loss
                && !acknowledged.any(|dot| Some((dot.time, dot.actor.0)) == greatest(asked))
        };
        reads::check(verdict, greatest(&seen) >= greatest(asked) || may_be_lost(), || {
            format!("{table_key:?} gives {seen:?} in a session that has seen {asked:?}")
        });
    }

    /// Checks that a session read includes the acknowledged writes that the session knows. Other
    /// writes are not judged: they may have been on a single disk, and lost with it.
    fn judge_session_read(
        &self,
        table_key: TableKey,
        read: &[u32],
        known: &BTreeSet<u32>,
        verdict: &mut Verdict,
    ) {
        let table = &self.tables[table_key.0 as usize];
        let known = || known.iter().filter(|id| self.writes[id].acknowledged.is_some());
        match table.policy {
            _ if table.ttl_ms.is_some() || !table.orders_writes() => {}
            ConflictPolicy::Siblings => {
                for id in known() {
                    let write = &self.writes[id];
                    let stays = write.superseders == 0 && !write.deletes();
                    reads::check(verdict, !stays || read.contains(id), || {
                        format!("{id} of {table_key:?} in a session, which has {read:?}: {write:?}")
                    });
                }
            }
            // W may be a majority of one datacenter only. The dots are judged all the same.
            ConflictPolicy::Latest if self.is_over_datacenters => {}
            ConflictPolicy::Latest | ConflictPolicy::Register => {
                let Some(latest_us) = known().map(|id| self.writes[id].began).max() else { return };
                let may_win = |id: &u32| self.writes[id].ended() >= latest_us;
                let holds = match read.first() {
                    Some(id) => may_win(id),
                    None => self.keys[&table_key].deletes.iter().any(may_win),
                };
                reads::check(verdict, holds, || {
                    format!(
                        "{table_key:?} gives {read:?} in a session that has met a write which \
                         began at {latest_us} us"
                    )
                });
            }
        }
    }
}
