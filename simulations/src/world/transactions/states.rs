//! What the checkers of transactions see of the states of keys and decisions.

use quoit_core::decision::Decision;
use quoit_ring::{ClusterRecord, NodeId, TableId};
use quoit_simulated_cluster::{SimulatedCluster, index_of};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{Dot, Version};

use crate::decisions::{Decisions, State};
use crate::features::Feature;
use crate::invariants::snapshots::{Commit, CommittedWrite};
use crate::invariants::tries::Listed;
use crate::workloads;
use crate::world::World;
use crate::world::floors::set_of;
use crate::world::tracking::{is_majority, stored_key};

impl World {
    /// Observes a state of a user's key, when the first replica is asked to accept it.
    pub(in crate::world) fn on_key_proposed(
        &mut self,
        key: &StoredKey,
        state: &Version,
        now_us: u64,
    ) {
        self.checks.tries.note_intent(state);
        if self.is_judged_table(key.table()) {
            self.checks.tries.on_proposed(key, state);
            self.checks.serial.on_proposed(key, state, now_us);
        }
    }

    /// Observes a decided state of a decision, and the one before it.
    pub(in crate::world) fn on_decision_decided(
        &mut self,
        cluster: &SimulatedCluster,
        (record, key): (&ClusterRecord, &StoredKey),
        (before, after): (Option<&State>, &State),
    ) {
        let decode = |state: &State| {
            Some(Decision::decode(state.bytes.as_ref()?).expect("nodes store valid decisions"))
        };
        let (earlier, later) = (before.and_then(decode), decode(after));
        if later.as_ref().is_some_and(Decision::is_reservation) {
            if let Some(history) = self.transactions.ids.get_mut(&key.partition()) {
                history.latest().has_reserved = true;
            }
        } else if let Some(decision) = &later {
            let dots = decision.intents.iter().map(|(.., dot)| Dot::from(*dot)).collect();
            if self.checks.tries.note_commit(decision.try_id.into(), dots, cluster.time_us()) {
                self.on_committed_try(
                    (record, key),
                    decision,
                    before.map(|it| it.version.dot),
                    cluster.time_us(),
                );
            }
        }
        let Some(earlier) = earlier.filter(|earlier| later.as_ref() != Some(earlier)) else {
            return;
        };
        let tables = self.judged_tables_of(&earlier);
        for listed in listed_keys(&earlier, record, &self.decisions, &tables) {
            self.checks.tries.on_unlisted(&listed, || is_stored(cluster, record, &listed));
        }
    }

    /// `before` is the ballot of the decision's last decided state without the commit.
    fn on_committed_try(
        &mut self,
        (record, key): (&ClusterRecord, &StoredKey),
        decision: &Decision,
        before: Option<Dot>,
        now_us: u64,
    ) {
        self.tally.features.insert(Feature::Transactions);
        self.count_transactions("commits");
        let (try_id, tables) = (Dot::from(decision.try_id), self.judged_tables_of(decision));
        let listed = listed_keys(decision, record, &self.decisions, &tables);
        // If the home is exposed, all tables of the transaction are.
        if !listed.is_empty() {
            self.checks.tries.on_committed(try_id, before, &listed);
        }
        for Listed { key, state, .. } in &listed {
            state.iter().for_each(|state| self.checks.serial.on_committed(key, state, now_us));
        }
        let writes = listed.iter().filter_map(|Listed { key, dot, .. }| {
            let has_write = |state: &&State| {
                state.version.intent().is_some_and(|it| it.dot == *dot && it.write.is_some())
            };
            Some(CommittedWrite {
                key: key.clone(),
                dot: *dot,
                prepared: self.decisions.line(key)?.states().find(has_write)?.version.dot,
            })
        });
        let users = &mut self.transactions;
        users.snapshots.commits.push(Commit { try_id, at_us: now_us, writes: writes.collect() });
        let Some(history) = users.ids.get_mut(&key.partition()).map(|it| it.committing()) else {
            return;
        };
        history.commits.push((try_id, now_us));
        let call = history.steps[0];
        for step in &self.transactions.calls[&call].steps {
            let listed =
                decision.listed(try_id, step.request.table, &workloads::key(step.plan.key));
            // If the other replicas are lost, the commit at the last one counts without an acceptance. Then only its end is seen.
            let is_unseen =
                decision.intents.is_empty() && !self.is_judged_table(step.request.table);
            self.checks.tries.effects.expect(listed.is_some() || is_unseen, || {
                format!("{decision:?} lacks {:?}", step.plan)
            });
            self.transactions.intents.extend(listed.map(|dot| (step.plan.id, dot.into())));
        }
    }

    fn judged_tables_of(&self, decision: &Decision) -> Vec<TableId> {
        decision
            .intents
            .iter()
            .map(|(table, ..)| *table)
            .filter(|table| self.is_judged_table(*table))
            .collect()
    }

    /// When the write of a step was released; `None` if it is no step that has committed.
    pub(in crate::world) fn released_us(&self, step: u32) -> Option<u64> {
        self.transactions
            .intents
            .get(&step)
            .map(|dot| self.checks.tries.released_us(*dot).unwrap_or(u64::MAX))
    }
}

/// The keys of some tables that a decision lists.
fn listed_keys<'a>(
    decision: &Decision,
    record: &ClusterRecord,
    lines: &'a Decisions,
    tables: &[TableId],
) -> Vec<Listed<'a>> {
    let intents = decision.intents.iter().filter(|(table, ..)| tables.contains(table));
    let listed = intents.map(|(table, key, dot)| {
        let key = stored_key(record, *table, key);
        let state =
            lines.line(&key).and_then(|line| line.states().next_back()).map(|state| &state.version);
        Listed { key, dot: (*dot).into(), state }
    });
    listed.collect()
}

/// Whether the stores of most replicas have the intent of a key.
fn is_stored(cluster: &SimulatedCluster, record: &ClusterRecord, listed: &Listed<'_>) -> bool {
    let Some(table) = record.table_by_id(listed.key.table()) else { return false };
    is_majority(record, table, &listed.key, |node: NodeId| {
        let process = cluster.machines[index_of(node)].process.as_ref();
        let set = process.and_then(|it| {
            set_of(
                &it.reader(listed.key.token()).for_placement(table.placement()).read(&listed.key),
            )
        });
        set.is_some_and(|set| set.intent().is_some_and(|intent| intent.dot == listed.dot))
    })
}
