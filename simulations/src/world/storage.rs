//! What the checkers see of a node's storage thread: its requests, its batches, and reads that run beside it.

use quoit_core::event::{CoreTask, StorageAnswer, StorageRequest, Tag};
use quoit_core::record::{CHANGES_FILE, RECORD_FILE};
use quoit_ring::VnodeIndex;
use quoit_simulated_cluster::{At, SimulatedCluster, SlowAnswer, Stored, Subject};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{Change, Found, MutationOutcome};

use super::World;
use super::floors::set_of;

impl World {
    /// Shows a request to the checkers before the storage thread changes the store.
    pub(super) fn observe_storage_request(
        &mut self,
        cluster: &mut SimulatedCluster,
        at: At,
        request: &StorageRequest,
    ) {
        let (node, life) = (at.node, cluster.shard(at).life);
        self.check_stopped(at, request);
        match request {
            StorageRequest::Apply { mutation, .. }
            | StorageRequest::Learn { mutation }
            | StorageRequest::Accept { mutation, .. } => {
                let vnode = self.genesis.vnodes.vnode_of(mutation.key.token());
                self.checks.shards.expect(at.shard.has_token(mutation.key.token()), || {
                    format!("{at} stores a key of another shard: {mutation:?}")
                });
                self.checks.dots.on_apply(node, life, Some(vnode), mutation);
                self.observe_item_state(cluster, node, mutation);
                if matches!(request, StorageRequest::Accept { .. }) {
                    self.observe_proposal(cluster, node, mutation);
                }
            }
            // Changes of members and splits may start a node again before it is refilled.
            StorageRequest::BeginEra
                if self.schedule.membership.is_planned()
                    || self.schedule.extras.shards.is_some() =>
            {
                let vnodes: Vec<VnodeIndex> = at.shard.vnodes(self.genesis.vnodes).collect();
                self.on_distrusted(node, &vnodes);
            }
            StorageRequest::ApplyMany { mutations, .. }
                if mutations
                    .iter()
                    .any(|it| matches!(it.change, Change::Drop | Change::DropDamaged)) =>
            {
                // A former replica deletes keys that it had reported as durable.
                let dropped = mutations
                    .iter()
                    .filter(|it| matches!(it.change, Change::Drop | Change::DropDamaged));
                dropped.for_each(|it| drop(self.histories[node].durable.remove(it.key.bytes())));
            }
            StorageRequest::Distrust { vnodes, scope, .. } => {
                // The learner of a single table goes on to coordinate writes of the others until the store has answered.
                if *scope == quoit_storage::store::Scope::All {
                    self.checks.dots.on_distrusted(life, vnodes);
                }
                self.on_distrusted(node, vnodes);
                self.on_vnodes_distrusted(cluster, node, vnodes);
            }
            StorageRequest::Clean { unwanted, .. } => {
                self.check_forgotten(cluster, at, &unwanted.vnodes);
                // The learner of a cancelled move deletes keys that it had reported while it distrusted them.
                let count = self.genesis.vnodes;
                self.histories[node].durable.retain(|key, _| {
                    let key = StoredKey::from_bytes(key.clone()).expect("it was stored");
                    !at.shard.has_token(key.token())
                        || (unwanted.dropped_table_of(&key).is_none()
                            && unwanted.vnode_of(&key, count).is_none())
                });
            }
            StorageRequest::FallbackWrite { write, .. } => {
                self.checks.dots.on_apply(node, life, None, &write.mutation);
                let verdict = &mut self.checks.bounds.verdict;
                self.checks.actors.on_stand_in(node, life, write, verdict);
            }
            StorageRequest::ChangeHints(changes) => {
                self.checks.actors.on_hints_changed(life, changes);
                self.check_hints(cluster, at, changes);
            }
            StorageRequest::Save { name: RECORD_FILE | CHANGES_FILE, .. } => {
                let newest = cluster.shard(at).core.decided_record();
                self.note_adopting(newest.expect("the shard saves a record"));
            }
            _ => {}
        }
    }

    /// Shows the checkers an answer of a batch, before the core gets it.
    pub(super) fn observe_stored(
        &mut self,
        cluster: &mut SimulatedCluster,
        at: At,
        stored: &Stored,
    ) {
        let Stored { tag, subject, answer, follows_failed_sync } = stored;
        let (node, life) = (at.node, cluster.shard(at).life);
        self.checks.actors.on_answer(life, answer);
        match answer {
            StorageAnswer::Applied(MutationOutcome::Merged(set)) => {
                self.checks.fsyncs.on_acknowledged(node, *follows_failed_sync);
                if let Subject::Mutation(key) = subject {
                    self.histories[node].durable.insert(key.clone(), set.clone());
                }
            }
            StorageAnswer::Saved(_) if matches!(subject, Subject::Document) => {}
            StorageAnswer::Saved(Ok(()))
            | StorageAnswer::AppliedMany(_)
            | StorageAnswer::Cleaned(_) => {
                self.checks.fsyncs.on_acknowledged(node, *follows_failed_sync);
                match *tag {
                    Tag::Settling(_) => self.check_floors(cluster, at),
                    Tag::Core(CoreTask::Trust { vnode }) => {
                        self.on_trusted(cluster, node, vnode);
                        self.note_trust_after_power_failure(cluster, node);
                        self.check_trusted(cluster, at, vnode);
                        self.on_vnode_trusted(cluster, node, vnode);
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    /// Shows the checker of promises a batch that has just been committed.
    pub(super) fn check_promises(&mut self, cluster: &SimulatedCluster, at: At, batch: &[Stored]) {
        let node = at.node;
        let (worker, promises) = (&cluster.shard(at).worker, &mut self.checks.promises);
        let held = |key: &StoredKey| set_of(&worker.reader.read(key))?.ballot();
        let changed = cluster.machines[node].stores[at.shard.index()].tables.take_changed();
        let is_distrusted = batch.iter().any(|it| matches!(it.subject, Subject::Distrust));
        if is_distrusted || self.histories[node].is_damaged {
            return promises.on_distrusted(at);
        }
        // A promise of this batch may follow a state of this batch, so only earlier promises count here.
        promises.on_committed(at, changed, held);
        for Stored { answer, subject, .. } in batch {
            if let (StorageAnswer::Promised(Ok(promised), _), Subject::Promise(key, ballot)) =
                (answer, subject)
            {
                let state = codec::decode(&promised.set).ok();
                let ballots = (*ballot, state.and_then(|state| state.ballot()));
                promises.on_promised(node, key.clone(), ballots, worker.writer.lease());
            }
        }
    }

    /// Checks the answer of a read that was held up while the store changed.
    pub(super) fn check_slow_read(&mut self, node: usize, answers: SlowAnswer<'_>) {
        let SlowAnswer { answer, at_first, at_last } = answers;
        self.checks.losses.verdict.expect(is_sound(answer, at_first, at_last), || {
            format!(
                "a slow read of n{} gives {answer:?}, between {at_first:?} and {at_last:?}",
                node + 1
            )
        });
    }
}

/// Whether an answer claims no more than it may: if it has a trust or a floor that the store lacked at the beginning of
/// the read, it must also have the data of the end.
fn is_sound(answer: &StorageAnswer, at_first: &StorageAnswer, at_last: &StorageAnswer) -> bool {
    let claims_more = match (answer, at_first) {
        (StorageAnswer::Found(answer), StorageAnswer::Found(first)) => {
            first.found == Found::Unreadable && answer.found != Found::Unreadable
        }
        (StorageAnswer::Reconciled(answer), StorageAnswer::Reconciled(first)) => {
            (answer.is_trusted && !first.is_trusted) || answer.floor > first.floor
        }
        _ => false,
    };
    let is_of_the_end = match (answer, at_last) {
        (StorageAnswer::Found(answer), StorageAnswer::Found(last)) => answer.found == last.found,
        _ => answer == at_last,
    };
    !claims_more || is_of_the_end
}
