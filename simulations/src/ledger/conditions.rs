//! Checks conditional puts whose clients were told that the condition held.

use super::{LastContext, Ledger, table_key};
use crate::invariants::lines::Held;
use crate::invariants::{Verdict, conditions};
use crate::plan::Operation;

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
        self.keys[&table_key(operation)].acknowledged.iter().find(|id| {
            let write = &self.writes[id];
            // In a `register` table, the deletion of an absent key need not change its state.
            !write.deletes()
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
}
