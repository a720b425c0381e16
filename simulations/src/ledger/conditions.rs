//! Checks conditional puts whose clients were told that the condition held.

use bytes::Bytes;
use quoit_protocol::{Seen, Written};
use quoit_ring::HybridTime;

use super::{LastContext, Ledger, table_key};
use crate::invariants::lines::Held;
use crate::invariants::{Verdict, conditions};
use crate::plan::{Action, Operation};

/// A conditional put whose client was told that the condition held.
#[derive(Debug)]
pub(super) struct HeldCondition {
    id: u32,
    /// From the start of the first read to the end of the last read.
    during_us: (u64, u64),
    /// The dot of the write: actor and time.
    dot: (u64, HybridTime),
    /// What the client had read before it wrote.
    before: Seen,
}

impl HeldCondition {
    /// Whether the client had read the other write, or a later state, before it wrote.
    fn knew_of(&self, other: &Self) -> bool {
        self.before.covers(&Seen { entries: vec![other.dot], ..Seen::default() })
    }
}

impl Ledger {
    /// The last context that this client received for the key.
    pub(crate) fn last_context(&self, operation: &Operation) -> Option<&LastContext> {
        self.keys.get(&table_key(operation))?.contexts.get(&operation.client)
    }

    /// What a key held according to the last context that this client received for it.
    pub(crate) fn held_at_last_context(&self, operation: &Operation) -> Held {
        let covered = self.last_context(operation).and_then(|given| given.covers.first());
        covered.filter(|id| !self.writes[id].deletes()).map_or(Held::Nothing, |id| Held::Value(*id))
    }

    /// A write that began after the client of a conditional put had read the key, at `given_us`, and that was
    /// acknowledged before the put began. Then the key has changed, even if the write was replaced since.
    fn written_between(&self, operation: &Operation, given_us: u64) -> Option<&u32> {
        let began_us = self.began_us(operation.id);
        let is_register = self.is_register(operation.table);
        self.keys[&table_key(operation)].acknowledged.iter().find(|id| {
            let write = &self.writes[id];
            // In a `register` table, the deletion of an absent key need not change its state.
            let has_changed = !(is_register && write.deletes());
            has_changed
                && write.began > given_us
                && write.acknowledged.is_some_and(|at| at < began_us)
        })
    }

    /// Checks a change of a `register` table that was made on the condition of a context, which its client had received
    /// at `given_us`.
    pub(crate) fn on_context_held(
        &self,
        operation: &Operation,
        given_us: u64,
        verdict: &mut Verdict,
    ) {
        let other = self
            .written_between(operation, given_us)
            .filter(|_| !self.may_have_lost(operation.table));
        conditions::check_met(verdict, other.is_none(), || {
            format!("{operation:?} after {:?}", other.map(|id| &self.writes[id]))
        });
    }

    /// Checks a conditional put whose client was told that the condition held. `given_us` is the
    /// time at which the client had read the state that the condition names; `None` if the
    /// condition was that the key has no value.
    pub(crate) fn on_held(
        &mut self,
        operation: &Operation,
        given_us: Option<u64>,
        (before, written): (&Bytes, &Written),
        now_us: u64,
        verdict: &mut Verdict,
    ) {
        if self.may_have_lost(operation.table) {
            return;
        }
        let began_us = self.began_us(operation.id);
        let before = Seen::of_context(before).expect("a node made the context");
        let held = HeldCondition {
            id: operation.id,
            during_us: (began_us, now_us),
            dot: written.dot,
            before,
        };
        let history = &self.keys[&table_key(operation)];
        let was_before = |id: &&u32| {
            let write = &self.writes[*id];
            // A key whose value has expired is absent. Invariant 5 judges the time of the first read of the put.
            **id != held.id
                && write.acknowledged.is_some_and(|at| at < began_us)
                && !self.may_have_expired(write, now_us)
        };
        let other = match given_us {
            Some(given_us) => self.written_between(operation, given_us),
            None => history.required.iter().find(was_before),
        };
        conditions::check_met(verdict, other.is_none(), || {
            format!("{operation:?} after {:?}", other.map(|id| &self.writes[id]))
        });
        // At most one of several writers that start from the same state may be told that its
        // condition held. Two writers start from the same state if neither had read the write of
        // the other. The exception: one write was replaced before the other put began, so the
        // second put found a new state.
        let was_undone = |one: &HeldCondition, other: &HeldCondition| {
            self.writes[&one.id].replaced.is_some_and(|at| at < other.during_us.0)
        };
        let rival = history.held.iter().find(|other| {
            let overlap = other.during_us.1 >= began_us;
            let are_strangers = !held.knew_of(other) && !other.knew_of(&held);
            overlap && are_strangers && !was_undone(other, &held)
        });
        conditions::check_alone(verdict, rival.is_none(), || {
            format!("{held:?} and {rival:?}, both of {:?}", table_key(operation))
        });
        let is_conditional = matches!(operation.action, Action::PutIf | Action::PutIfAbsent);
        assert!(is_conditional, "only conditional puts have a condition");
        self.keys.get_mut(&table_key(operation)).expect("the operation has begun").held.push(held);
    }
}
