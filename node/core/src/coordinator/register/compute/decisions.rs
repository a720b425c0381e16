//! Commits and closes tries, in the rounds of their decision. A commit and an abort exclude each other, because both are states of
//! one line.

use quoit_ring::HybridTime;
use quoit_storage::version::{ChangeFate, ChangeName};

use super::{Basis, Bookkeeping, Computed, Outcome, ValueMissing, Verdict, WaitingRequest};
use crate::coordinator::register::DecisionTask;
use crate::messages::transactions::Finding;
use crate::turn::expiry::ValueExpiry;

impl Computed {
    /// Carries out a task for a decision. The outcome has the decision's value.
    pub(super) fn decide(
        &mut self,
        task: &DecisionTask,
        waiting: &WaitingRequest,
        basis: &Basis<'_>,
    ) -> Result<Outcome, ValueMissing> {
        let has_value = self.live(basis).is_some();
        let (mut is_forgotten, mut made_at) = (false, None);
        match task {
            DecisionTask::Commit { try_time, begun, value } => {
                is_forgotten = !has_value && !self.remembers(*begun, basis);
                // Only a reservation expires. It lists no intents, so it may vanish with a retired table.
                let is_retired = matches!(value.expiry, ValueExpiry::Never)
                    && matches!(basis.bookkeeping, Bookkeeping::Decision { is_retired: true });
                match !has_value && !is_forgotten && !is_retired && self.is_open(*try_time, basis) {
                    true => made_at = self.write(value, waiting, basis).made_at,
                    false => self.close(*try_time, basis),
                }
            }
            DecisionTask::Close(try_time) => self.close(*try_time, basis),
            DecisionTask::Refuse(_) if has_value => {}
            DecisionTask::Refuse(begun) => is_forgotten = !self.refuse_calls(*begun, basis),
        }
        let finding = is_forgotten.then(|| Box::new(Finding::Forgotten { is_retried: false }));
        Ok(Outcome { finding, made_at, ..self.report(Verdict::Done, basis)? })
    }

    /// Whether the decision would show a commit of a call that has begun at this time.
    fn remembers(&self, begun: HybridTime, basis: &Basis<'_>) -> bool {
        basis.latest.is_some_and(|latest| latest.vector().base().max(self.listed_since) < begun)
    }

    fn is_open(&self, try_time: HybridTime, basis: &Basis<'_>) -> bool {
        !self.closes_tries
            && basis.latest.is_some_and(|latest| latest.vector().greatest() < try_time)
    }

    /// Has the state written again, unless its ballot closes the try.
    ///
    /// A floor is not enough: a commit that was computed before the floor rose may still arrive. And a state up to the floor may count
    /// as held by replicas that have never had it.
    fn close(&mut self, try_time: HybridTime, basis: &Basis<'_>) {
        let ballot = basis.latest.and_then(|latest| latest.ballot());
        if ballot.is_none_or(|it| it.time < try_time || it.time <= basis.floor) {
            (self.is_due, self.closes_tries) = (true, true);
        }
    }

    /// Begins the list of changes anew, so that no call can commit that has begun before. Returns `false` if such a call may have
    /// committed long ago.
    fn refuse_calls(&mut self, begun: HybridTime, basis: &Basis<'_>) -> bool {
        // The new list does not go back to the beginning of the call. So the list gets an entry for the refusal, from which further
        // repetitions learn their outcome.
        let name = ChangeName::of_id((begun.0, 0)).of_refusal();
        let is_listed =
            basis.latest.is_some_and(|it| matches!(it.fate(name, begun), ChangeFate::Done(_)));
        if is_listed || self.names.contains(&name) {
            return true;
        }
        if !self.remembers(begun, basis) {
            return false;
        }
        self.names.push(name);
        (self.is_due, self.closes_tries, self.listed_since) =
            (true, true, basis.ballot.time.previous());
        true
    }
}
