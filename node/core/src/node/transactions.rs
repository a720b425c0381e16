//! Handlers for transactions: their calls, and the requests that wait for their intents.

use quoit_protocol::Failure;
use quoit_protocol::transaction::Transact;
use quoit_storage::layout::StoredKey;
use quoit_storage::version::Dot;

use super::{NodeCore, turn};
use crate::admission;
use crate::cluster::record::OwnSteps;
use crate::event::Effects;
use crate::messages::operation::Origin;
use crate::time::Now;

impl NodeCore {
    /// Begins a call of the client with this name. Any node may coordinate it.
    pub(super) fn on_transact(
        &mut self,
        origin: Origin,
        transact: Transact,
        client: &str,
        now: Now,
        effects: &mut Effects,
    ) {
        let unknown = transact.is_repeated && transact.writes();
        let lag = || self.cluster.lag_refusal(self.cluster.consensus.members(), now.instant);
        let problem = self.coordination_problem().or_else(lag).filter(|_| !transact.is_read_only());
        let mut turn = turn!(self, now, effects);
        let mut written =
            transact.steps.iter().filter(|it| it.work.writes() && !transact.is_repeated);
        let problem = problem.or_else(|| {
            written.find_map(|it| {
                self.shard.back_pressure.refusal_of_call(it.table, &self.shard.due, &turn)
            })
        });
        match problem
            .map_or_else(|| admission::admit_call(origin, transact, client, &mut turn), Err)
        {
            Ok(parts) => {
                self.shard.transactions.begin(parts, &mut self.shard.dots, &mut turn);
            }
            Err(failure) => turn.refuse(origin, Failure { unknown, ..failure }),
        }
    }

    /// Proposes a table of decisions for each table that calls wait for.
    pub(super) fn enable_transactions(&mut self, now: Now, effects: &mut Effects) {
        let tables = self.shard.transactions.tables_to_enable();
        self.propose_own_steps(OwnSteps::Transactions(tables), now, effects);
    }

    /// This node has tried to resolve the intent of a try. If it has failed, the waiting requests meet the intent again.
    pub(super) fn on_resolved(
        &mut self,
        key: &StoredKey,
        try_id: Dot,
        has_ended: bool,
        now: Now,
        effects: &mut Effects,
    ) {
        let intents = &mut self.shard.register_keys.intents;
        if has_ended {
            intents.on_ended(key, try_id, &mut turn!(self, now, effects));
        }
        intents.on_released(key, try_id);
        if self.queue_returning(key) {
            self.begin_rounds(key, now, effects);
        }
    }
}
