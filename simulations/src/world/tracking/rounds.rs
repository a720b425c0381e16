//! What the checkers see of rounds: the states that replicas are asked to accept, and those that they hold.

use quoit_core::event::StorageAnswer;
use quoit_core::lane::{Batch, LaneId, LaneState};
use quoit_protocol::Key;
use quoit_protocol::feed::ReadLane;
use quoit_protocol::index::EntryContent;
use quoit_ring::tracking::{FeedId, Lane};
use quoit_ring::{ClusterRecord, NodeId, Table, TableId};
use quoit_simulated_cluster::{SimulatedCluster, Stored, Subject, node_id};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{Change, Found, Mutation, MutationOutcome};
use quoit_storage::version::{Content, Dot};

use crate::decisions::State;
use crate::invariants::numbers::FeedLane;
use crate::invariants::stamps::Keeps;
use crate::invariants::{global_indexes, stamps};
use crate::world::World;

/// What a key of a `register` table is for.
enum Role {
    /// A key of a user's table.
    Item,
    /// The state of a lane of this table.
    Lane(TableId, Lane),
    /// A stored batch.
    Batch(FeedLane),
    /// An entry in a global index of this table.
    Entry(TableId),
    /// The progress of a sweep, or a batch of a history.
    Other,
    /// The decision of a transaction.
    Decision,
}

impl World {
    /// Observes a state that a replica is asked to accept. The replica follows the record under which the round runs.
    pub(in crate::world) fn observe_proposal(
        &mut self,
        cluster: &SimulatedCluster,
        node: usize,
        mutation: &Mutation,
    ) {
        let (key, Change::Merge { set, .. }) = (&mutation.key, &mutation.change) else { return };
        let Some(record) = cluster.machines[node].running().of(key.token()).core.record() else {
            return;
        };
        let (Some(table), Some(version)) = (record.table_by_id(key.table()), set.versions().last())
        else {
            return;
        };
        let role = Role::of(record, table, key);
        let keeps = match role {
            Role::Lane(..) | Role::Decision => Keeps::All,
            _ if table.is_tracked() => Keeps::All,
            _ if table.has_transactions() => Keeps::Intent,
            _ if table.tracking.is_some() => Keeps::Stamp,
            _ => Keeps::Nothing,
        };
        // In a log, the stamp of a lane must not excuse one of a batch.
        let keeps = match role {
            Role::Item => self.tracking.kept_earlier.widen(table.id, keeps),
            _ => keeps,
        };
        stamps::check_extension(&mut self.checks.stamps, version, keeps);
        let is_publishing = table.tracking.as_ref().is_some_and(|it| it.is_publishing());
        if !is_publishing && version.extension.is_some() && version.expires.is_some() {
            self.tracking.unfollowed.insert(version.dot);
        }
        if !self.follows_decided_states() {
            return;
        }
        let bytes = match &version.content {
            Content::Value { bytes, .. } => Some(bytes.clone()),
            Content::OutOfLine { .. } | Content::Tombstone => {
                mutation.values.first().map(|it| it.bytes.clone())
            }
        };
        let state = State { version: version.clone(), bytes, epoch: record.epoch };
        let is_news = self.decisions.on_proposed(key, &state);
        match (role, state.bytes.filter(|_| is_news)) {
            (Role::Item, _) if is_news && self.schedule.extras.transactions.is_some() => {
                self.on_key_proposed(key, version, cluster.time_us())
            }
            (Role::Batch(lane), Some(bytes)) => {
                let batch = Batch::decode(&key.sort(), &bytes).expect("nodes store valid batches");
                self.note_batch(lane, &batch, "a stored batch");
            }
            (Role::Entry(table), Some(bytes)) if self.is_judged_table(table) => {
                let entry = EntryContent::decode(bytes).expect("nodes store valid entries");
                let line = self.decisions.line(&stored_key(record, table, &entry.key));
                let taken = line.into_iter().flat_map(|line| line.taken());
                global_indexes::check_entry(&mut self.checks.global_indexes, &entry, taken);
            }
            _ => {}
        }
    }

    /// Observes the states that a store reports in a batch. Coordinators learn of decisions from the same answers, but later.
    pub(in crate::world) fn observe_held(
        &mut self,
        cluster: &SimulatedCluster,
        node: usize,
        batch: &[Stored],
    ) {
        if !self.follows_decided_states() {
            return;
        }
        for Stored { subject, answer, .. } in batch {
            let (key, set) = match (subject, answer) {
                (Subject::Mutation(key), StorageAnswer::Applied(MutationOutcome::Merged(set))) => {
                    (StoredKey::from_bytes(key.clone()).expect("the store has taken this key"), set)
                }
                (Subject::Promise(key, _), StorageAnswer::Promised(Ok(promised), _)) => {
                    (key.clone(), &promised.set)
                }
                _ => continue,
            };
            let set = Some(set).filter(|_| self.decisions.is_open(&key));
            if let Some(ballot) = set.and_then(|set| codec::decode(set).ok()?.ballot()) {
                self.on_held(cluster, node, &key, ballot);
            }
        }
    }

    /// Reads a lane's states from the stores. Repair can copy a state to a majority before any coordinator reports it.
    pub(in crate::world) fn observe_lane(&mut self, cluster: &SimulatedCluster, read: &ReadLane) {
        let record = self.newest_record();
        let Some(tracking) =
            record.table_by_id(read.head.table).and_then(|it| it.tracking.as_ref())
        else {
            return;
        };
        let key = stored_key(
            record,
            tracking.log,
            &Key { partition: read.partition.clone(), sort: Default::default() },
        );
        for node in cluster.running_nodes() {
            if self.decisions.is_open(&key)
                && let Found::Set(set) =
                    cluster.machines[node].running().reader(key.token()).read(&key)
                && let Some(ballot) = codec::decode(&set).ok().and_then(|state| state.ballot())
            {
                self.on_held(cluster, node, &key, ballot);
            }
        }
    }

    fn follows_decided_states(&self) -> bool {
        let extras = &self.schedule.extras;
        extras.tracking.is_some() || extras.transactions.is_some() || extras.bank.is_some()
    }

    fn on_held(&mut self, cluster: &SimulatedCluster, node: usize, key: &StoredKey, ballot: Dot) {
        let Some(record) = cluster.machines[node].running().of(key.token()).core.record() else {
            return;
        };
        let Some(table) = record.table_by_id(key.table()) else { return };
        let (holder, is_judged) =
            ((node_id(node), cluster.time_us()), self.is_judged_table(table.id));
        let line = self.decisions.on_held((key, ballot), holder, |holders| {
            is_majority(record, table, key, |node| holders.contains(&node))
        });
        let Some(line) = line else { return };
        let (state, before) = (line.states().next_back(), line.states().nth_back(1));
        let Some(state) = state else { return };
        match Role::of(record, table, key) {
            Role::Item if is_judged => {
                let Some(before) = before else { return };
                let since = self.tracking.tracked_since.get(&table.id);
                let keeps_stamp = since.is_some_and(|since| *since <= before.epoch)
                    || (table.has_transactions() && before.version.extension.is_some());
                if keeps_stamp && table.schema.is_none() {
                    stamps::check_stamp(&mut self.checks.stamps, &before.version, &state.version);
                }
                self.checks.tries.on_decided(
                    key,
                    (&before.version, &state.version),
                    cluster.time_us(),
                );
            }
            Role::Decision => {
                let (before, state) = (before.cloned(), state.clone());
                self.on_decision_decided(cluster, (record, key), (before.as_ref(), &state));
            }
            Role::Lane(table, lane) => {
                let state =
                    LaneState::decode(state.bytes.as_deref()).expect("nodes store valid states");
                if let Some((feed, batch)) = state.numbered()
                    && let lane = (FeedLane { table, feed, lane })
                    && !self.is_interrupted(lane)
                {
                    self.note_batch(lane, &batch, "the state of the lane");
                }
            }
            Role::Item | Role::Batch(_) | Role::Entry(_) | Role::Other => {}
        }
    }

    fn note_batch(&mut self, lane: FeedLane, batch: &Batch, source: &str) {
        // A loss ends the feed before a lane can give its numbers again.
        if !self.expects_loss() {
            self.checks.numbers.on_events(lane, (batch.first..).zip(&batch.events), source);
            self.checks.numbers.on_batch(lane, batch.first);
        }
    }
}

impl Role {
    fn of(record: &ClusterRecord, table: &Table, key: &StoredKey) -> Self {
        let Some(owner) = table.kind().owner().filter(|_| record.companion(table.id).is_none())
        else {
            return Self::Item;
        };
        if record.is_of_decisions(table) {
            return Self::Decision;
        }
        let tracking = record.table_by_id(owner).and_then(|owner| owner.tracking.as_ref());
        if tracking.and_then(|it| it.history.as_ref()).is_some_and(|it| it.id == table.id) {
            return Self::Other;
        }
        if tracking.is_some_and(|tracking| tracking.log != table.id) {
            return Self::Entry(owner);
        }
        let key = Key { partition: key.partition(), sort: key.sort() };
        match LaneId::of_state_key(&key) {
            Some(LaneId { lane, .. }) => Self::Lane(owner, lane),
            None if key.partition.len() == size_of::<TableId>() => Self::Other,
            // The format is described in `quoit_core::lane`.
            None => {
                let feed = key.partition[5..13].try_into().expect("eight bytes");
                let (lane, feed) = (Lane(key.partition[4]), FeedId(u64::from_be_bytes(feed)));
                Self::Batch(FeedLane { table: owner, feed, lane })
            }
        }
    }
}

/// Whether most replicas of a key have a property: in a joint configuration, most of each list.
pub(in crate::world) fn is_majority(
    record: &ClusterRecord,
    table: &Table,
    key: &StoredKey,
    has: impl Fn(NodeId) -> bool,
) -> bool {
    let vnode = record.vnodes.vnode_of(key.token());
    let old = record.primaries(vnode, table.placement()).collect();
    let new = record.joint_lists(vnode, table.placement()).map(|lists| lists.new);
    let mut lists = [old].into_iter().chain(new);
    lists.all(|list: Vec<NodeId>| 2 * list.iter().filter(|node| has(**node)).count() > list.len())
}

/// What the stores call a key of a table.
pub(in crate::world) fn stored_key(record: &ClusterRecord, table: TableId, key: &Key) -> StoredKey {
    let token = record.token(&key.partition);
    StoredKey::new(token, table, &key.partition, &key.sort).expect("keys are short here")
}
