//! Merging as a learner: a node that is to become an owner of a virtual node, and gets new writes before it has all old
//! ones (see `quoit_ring::layout`).

use super::{Change, Held, Mutation, MutationOutcome, UNREADABLE, Writer};
use crate::stored::Era;

impl Writer {
    /// Merges a set as [`Writer::prepare`] does, for a node that is the learner of a joint configuration. If the
    /// virtual node is distrusted here, [`MutationOutcome::Merged`] only means that the set is stored. Whether the key
    /// is complete, and whether its new dot is the greatest, is for the present owners to say.
    ///
    /// [`MutationOutcome::Incomplete`] means that the set is not stored: it has a pair up to the floor that may have
    /// been deleted.
    pub fn learn(&mut self, mutation: Mutation) -> MutationOutcome {
        let Mutation { key, placement, change, .. } = &mutation;
        let trusted_from = self.pending_vnodes().trusted_from(key, Some(*placement));
        if trusted_from == Era(0) || !matches!(change, Change::Merge { .. }) {
            return self.prepare(mutation);
        }
        if let Err(reason) = self.check_writable() {
            return MutationOutcome::Refused(reason);
        }
        let Ok(held) = self.held(key, *placement) else {
            return MutationOutcome::Refused(UNREADABLE);
        };
        // Keys that were rebuilt are complete already. Treat them like the others: a learner must not refuse a write
        // because it holds a greater dot.
        let held = Held { is_incomplete: true, ..held };
        match self.admitted_state(&mutation, &held) {
            Ok(new_state) => {
                let new_state =
                    super::NewState { must_log: self.may_be_unlogged(&held), ..new_state };
                MutationOutcome::Merged(self.put_if_changed(&mutation, &held, new_state))
            }
            // The merge would drop the newest pair, because it was deleted elsewhere.
            Err(MutationOutcome::Older(_)) => MutationOutcome::Incomplete,
            Err(outcome) => outcome,
        }
    }
}
