//! The end of a run with feeds or indexes: the publishers finish their work, new readers get all events and entries, and the
//! checkers compare these with the decided states and with the histories of the clients.

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::Key;
use quoit_protocol::feed::FeedEvent;
use quoit_protocol::index::EntryContent;
use quoit_ring::tracking::{Feed, FeedId};
use quoit_ring::{ConflictPolicy, HybridTime, Table, TableId, WallTime};
use quoit_simulated_cluster::{Machine, Process, SimulatedCluster};
use quoit_storage::version::{Actor, Dot};

use super::ObservedFeed;
use super::rounds::stored_key;
use crate::decisions::{State, Value};
use crate::invariants::events::{self, Decided};
use crate::invariants::numbers::FeedLane;
use crate::invariants::{global_indexes, outboxes, progress, states};
use crate::ledger::PastWrite;
use crate::workloads::indexes::IndexModel;
use crate::workloads::{self, items};
use crate::world::World;
use crate::world::floors::{rows_of_primary, set_of};
use crate::world::requests::PATIENCE_US;
use crate::world::tasks::Role;

/// Interval at which the stores are searched for work.
const SEARCHED_EVERY_US: u64 = 1_000_000;
/// Number of times that a final read is tried. Some runs have very short queues.
const TRIES_MAX: u32 = 12;
/// Time by which an expiry may be judged early or reported late, in milliseconds.
const EXPIRY_MARGIN_MS: u64 = 2_000;

impl World {
    /// Lets each watcher stop after its present request.
    pub(in crate::world) fn stop_watchers(&mut self, cluster: &mut SimulatedCluster) {
        self.kill_tasks(cluster, |role| matches!(role, Role::Watcher));
        self.tracking.is_calm = true;
    }

    /// Waits until the feeds and indexes have no work left, and no node is busy with it any more.
    pub(in crate::world) fn wait_for_publishers(&mut self, cluster: &mut SimulatedCluster) {
        if !self.schedule.extras.has_tracked_tables() || self.checks.is_violated() {
            return;
        }
        let is_busy = |_: &Self, cluster: &SimulatedCluster| {
            let processes = cluster.machines.iter().filter_map(|it| it.process.as_ref());
            let mut shards = processes.flat_map(|process| &process.shards);
            shards.any(|shard| shard.core.operation_count() > 0 || !shard.worker.is_idle())
        };
        let mut left = None;
        for _ in 0..outboxes::DONE_WITHIN_S {
            self.run_while(cluster, SEARCHED_EVERY_US, is_busy);
            left = self.work_left(cluster);
            if left.is_none() || self.checks.is_violated() {
                break;
            }
            self.remove_damage(cluster);
            self.run_for(cluster, SEARCHED_EVERY_US);
        }
        let holds = left.is_none() || self.checks.is_violated();
        self.checks.outboxes.expect(holds, || left.unwrap_or_default());
    }

    /// Reads all feeds and indexes, and judges them.
    pub(in crate::world) fn end_tracking(&mut self, cluster: &mut SimulatedCluster) {
        if self.schedule.extras.tracking.is_none() {
            return;
        }
        self.wait_for_publishers(cluster);
        let published_us = cluster.time_us();
        self.refresh_clients(cluster);
        self.wait_for_clients(cluster, PATIENCE_US);
        self.tracking.published_us = Some(published_us);
        self.read_all_feeds(cluster);
        self.query_all_indexes(cluster);
        // Values may have expired meanwhile.
        self.wait_for_publishers(cluster);
        if !self.checks.is_violated() {
            self.judged_feeds().into_iter().for_each(|feed| self.judge_feed(cluster, feed));
            self.judge_global_indexes();
        }
    }

    /// Two readings of the corrected clock. All nodes are well past the first one, and none is near the second.
    pub(in crate::world) fn expiry_clocks(
        &self,
        cluster: &SimulatedCluster,
    ) -> (HybridTime, HybridTime) {
        let read = |it: &Machine| {
            Some(it.process.as_ref()?.first().core.corrected_wall(it.now(cluster.time_us())).0)
        };
        let readings = cluster.machines.iter().filter_map(read);
        let (slowest, fastest) = (readings.clone().min().unwrap_or(0), readings.max().unwrap_or(0));
        let at = |ms| HybridTime::at(WallTime(ms));
        (at(slowest.saturating_sub(EXPIRY_MARGIN_MS)), at(fastest + EXPIRY_MARGIN_MS))
    }

    /// Describes some work that is left; `None` if there is none.
    fn work_left(&self, cluster: &SimulatedCluster) -> Option<String> {
        let record = self.newest_record();
        let is_damaged = self.histories.iter().any(|history| history.is_damaged);
        // A damaged key without another replica stays unreadable, and stops its lane.
        let can_go_on = |table: &&Table| {
            let number = self.tables.number_of(table.id);
            number.is_some_and(|it| {
                !(self.tables.is_dropped(it) || is_damaged && self.is_lost_with_one_replica(it))
            })
        };
        record.visible_tables().filter(can_go_on).find_map(|table| {
            let tracking = table.tracking.as_ref()?;
            if outboxes::is_changing(tracking) {
                return Some(format!("the sweeps of {} do not end: {tracking:?}", table.name));
            }
            let log = record.table_by_id(tracking.log)?;
            cluster.running_nodes().into_iter().find_map(|node| {
                let process = cluster.machines[node].running();
                let now = self.expiry_clocks(cluster).0;
                [table, log]
                    .into_iter()
                    .find_map(|table| self.work_in_store((node, process), table, now))
            })
        })
    }

    /// Describes a key of a table for which a replica has work that was due by `now`.
    fn work_in_store(
        &self,
        (node, process): (usize, &Process),
        table: &Table,
        now: HybridTime,
    ) -> Option<String> {
        let record = self.newest_record();
        rows_of_primary((node, process), record, table).iter().find_map(|row| {
            let name = format!("{:?}/{:?} of {} at n{}", row.key.partition(), row.key.sort(), table.name, node + 1);
            if table.options.policy != ConflictPolicy::Register {
                let reader = process.reader(row.key.token()).for_placement(table.placement());
                let flag = reader.flag_state(&row.key)?.flag.filter(|flag| outboxes::is_work(*flag, now))?;
                return Some(format!("{name} still has {flag:?}"));
            }
            let version = set_of(&row.read.found)?.versions().last()?.clone();
            // The sweep of an index passes over an older value that gets no entry. Only a feed needs the expiry of this value.
            let is_older = version.extension.is_none() || self.tracking.unfollowed.contains(&version.dot);
            let is_followed = table.feed().is_some() || !is_older;
            outboxes::has_work(&version, table.is_tracked() && is_followed, now).then(|| {
                let events = version.extension.as_ref().map(|it| it.outbox.len());
                let (ballot, due, expires) = (version.dot, version.due(), version.expires);
                format!("at {now}, {name} has {events:?} events, is due at {due:?} and expires at {expires:?}: {ballot:?}")
            })
        })
    }

    /// The feeds whose promises are judged, with their tables.
    fn judged_feeds(&self) -> Vec<(TableId, FeedId)> {
        self.tracking
            .feeds
            .keys()
            .copied()
            .filter(|(table, _)| self.is_judged_table(*table))
            .collect()
    }

    /// Lets a new reader get each lane from its oldest event on.
    fn read_all_feeds(&mut self, cluster: &mut SimulatedCluster) {
        for (table, feed) in self.judged_feeds() {
            for lane in self.tracking.feeds[&(table, feed)].lanes.all() {
                let lane = FeedLane { table, feed, lane };
                self.insist_on_read(cluster, &format!("{lane:?}"), |world, cluster| {
                    world.read_whole_lane(cluster, lane);
                });
            }
        }
    }

    fn query_all_indexes(&mut self, cluster: &mut SimulatedCluster) {
        let table =
            self.newest_record().table(items::TABLE).filter(|it| self.is_judged_table(it.id));
        for index in table.map_or(Vec::new(), |table| table.indexes().to_vec()) {
            for (choice, partition) in self.partitions_of(&index).into_iter().enumerate() {
                self.insist_on_read(cluster, &index.definition.name, |world, cluster| {
                    world.begin_query(cluster, &index, partition.clone(), choice);
                });
            }
        }
    }

    /// Checks that a read succeeds within a few tries.
    fn insist_on_read(
        &mut self,
        cluster: &mut SimulatedCluster,
        what: &str,
        begin: impl Fn(&mut Self, &mut SimulatedCluster),
    ) {
        for _ in 0..TRIES_MAX {
            self.tracking.failure = None;
            begin(self, cluster);
            self.wait_for_tasks(cluster);
            if self.tracking.failure.is_none() || self.checks.is_violated() {
                return;
            }
            self.run_for(cluster, SEARCHED_EVERY_US);
        }
        let error = &self.tracking.failure;
        progress::check(&mut self.checks.progress, false, || {
            format!("{what} cannot be read without any fault: {error:?}")
        });
    }

    fn judge_feed(&mut self, cluster: &SimulatedCluster, (table, feed): (TableId, FeedId)) {
        let number = self.tables.number_of(table).expect("the table is judged");
        let (observed, is_items) =
            (&self.tracking.feeds[&(table, feed)], self.items.table == Some(number));
        let mut events: BTreeMap<&Key, Vec<&FeedEvent>> = BTreeMap::new();
        for lane in observed.lanes.all() {
            let of_lane = self.checks.numbers.events(FeedLane { table, feed, lane });
            of_lane.for_each(|event| events.entry(&event.key).or_default().push(event));
        }
        let count = events.values().map(Vec::len).sum();
        let keys = self.ledger.keys().chain(self.item_keys()).filter(|(other, _)| *other == number);
        let mut faults = Vec::new();
        for (_, key) in keys {
            let events = events.remove(&workloads::key(key)).unwrap_or_default();
            let fault = match self.tables.plan(number).policy {
                ConflictPolicy::Register => {
                    self.find_wrong_event((number, key), observed, &events, is_items)
                }
                _ => self.find_wrong_state(cluster, (number, key), observed, &events),
            };
            faults
                .push(fault.map(|fault| format!("key {key} of table {number}, {feed:?}: {fault}")));
        }
        faults.push(
            events
                .keys()
                .next()
                .map(|key| format!("{key:?} has events, but no client has used it")),
        );
        let is_in_vain =
            observed.feed.is_interrupted && !self.ledger.has_loss && self.recoveries() == 0;
        faults.push(is_in_vain.then(|| format!("{feed:?} was interrupted without any loss")));
        let verdict = match self.tables.plan(number).policy {
            ConflictPolicy::Register => &mut self.checks.events,
            ConflictPolicy::Latest | ConflictPolicy::Siblings => &mut self.checks.states,
        };
        faults
            .into_iter()
            .for_each(|fault| verdict.expect(fault.is_none(), || fault.unwrap_or_default()));
        self.count_tracking("events", count);
    }

    fn recoveries(&self) -> usize {
        crate::world::recovery::count(self.newest_record())
    }

    /// Judges the events of a key in a `register` table.
    fn find_wrong_event(
        &self,
        (table, key): (u32, u32),
        observed: &ObservedFeed,
        events: &[&FeedEvent],
        is_item: bool,
    ) -> Option<String> {
        let stamps = events.iter().map(|event| event.stamp);
        let releases = stamps
            .filter(|(actor, time)| {
                self.checks.tries.has_placed(Dot { time: *time, actor: Actor(*actor) })
            })
            .collect();
        let rule_ended = self.tracking.rules_ended.first().copied().filter(|_| is_item);
        let decided = self.decided_under(&observed.feed, (table, key));
        let gap = events::find_gap(events, &Decided { releases, rule_ended, ..decided });
        if gap.is_some() || self.ledger.is_counter((table, key)) {
            return gap.or_else(|| events::find_wrong_sum(events));
        }
        let writer = |value: &quoit_protocol::Sibling| match is_item {
            true => items::writer_of(&value.value),
            false => workloads::read_value(&value.value).map(|(id, _)| id),
        };
        // The expiry pass writes an item again as it is.
        let is_renewal =
            |it: &FeedEvent| is_item && it.old.as_ref().map(writer) == it.new.first().map(writer);
        let values = events.iter().filter(|event| !is_renewal(event)).flat_map(|event| &event.new);
        let writers = Vec::from_iter(values.map(|value| writer(value).unwrap_or(u32::MAX)));
        let writes = match is_item {
            true => self.checks.items.past_writes(key, |it| self.items.retries.is_in_doubt(it.id)),
            false => self.ledger.past_writes((table, key)),
        };
        // The event of a transaction is made by its release, which follows the answer.
        let is_released_in_time = |write: &PastWrite| {
            self.released_us(write.id).is_none_or(|at_us| {
                at_us < observed.active_us.1 || observed.active_us.1 == u64::MAX
            })
        };
        events::find_wrong_write(&writers, &writes, |write| {
            observed.promises(write) && is_released_in_time(write)
        })
    }

    /// What a key has held in the epochs of a feed.
    fn decided_under(&self, feed: &Feed, (table, key): (u32, u32)) -> Decided {
        let id = self.tables.get(table).expect("the table is judged");
        let line = self.decisions.line(&stored_key(self.newest_record(), id, &workloads::key(key)));
        // An interruption ends the feed before its last events.
        let Some(line) = line.filter(|_| !feed.is_interrupted) else { return Decided::default() };
        let is_within =
            |it: &&State| it.epoch >= feed.first && feed.last.is_none_or(|last| it.epoch <= last);
        let values = Vec::from_iter(line.states().filter(is_within).map(State::value));
        let born = values.first().and_then(|value| line.born((*value)?));
        let is_last_final = feed.last.is_none() && !values.is_empty();
        Decided {
            is_first_new: born >= Some(feed.first),
            is_last_final,
            values,
            ..Decided::default()
        }
    }

    /// Judges the events of a key in a `latest` or `siblings` table.
    fn find_wrong_state(
        &self,
        cluster: &SimulatedCluster,
        (table, key): (u32, u32),
        observed: &ObservedFeed,
        events: &[&FeedEvent],
    ) -> Option<String> {
        let (policy, writes) =
            (self.tables.plan(table).policy, self.ledger.past_writes((table, key)));
        let are_clocks_right = self.schedule.bounds.expiry_error_ms.is_some();
        states::find_fault(events, (policy, are_clocks_right), &writes, |write| {
            observed.promises(write)
        })
        .or_else(|| {
            let is_promised = !observed.has_filled
                || self.ledger.is_written_after((table, key), observed.active_us.0);
            let last = events.last().filter(|_| observed.feed.last.is_none() && is_promised)?;
            let sets =
                self.found(cluster, table, key).into_iter().filter_map(|(_, found)| set_of(&found));
            let set = sets.reduce(|one, other| one.merge(&other, policy))?;
            let stored: BTreeSet<Value> =
                set.versions().iter().filter_map(Value::of_version).collect();
            let (has_expired, may_expire) = self.expiry_clocks(cluster);
            // A wrong clock may have shown any time.
            let may_expire = if are_clocks_right { may_expire } else { HybridTime(u64::MAX) };
            states::find_difference(last, &stored, (has_expired, may_expire))
        })
    }

    fn judge_global_indexes(&mut self) {
        let table = self.record.as_ref().and_then(|record| record.table(items::TABLE));
        let Some(table) = table.filter(|table| self.is_judged_table(table.id)) else { return };
        let decisions = &self.decisions;
        let items = Vec::from_iter(decisions.values(table.id).map(|(key, value)| EntryContent {
            key: Key { partition: key.partition(), sort: key.sort() },
            value,
        }));
        for index in table.indexes().iter().filter(|index| !index.definition.is_local()) {
            let entries =
                decisions.values(index.id).filter_map(|(_, value)| EntryContent::decode(value));
            let model = IndexModel::named(&index.definition.name);
            let fault = global_indexes::find_difference(model, &Vec::from_iter(entries), &items);
            self.checks.global_indexes.expect(fault.is_none(), || fault.unwrap_or_default());
        }
    }
}

impl ObservedFeed {
    /// Whether the feed must report a write: it was active from the write's beginning until its acknowledgement.
    fn promises(&self, write: &PastWrite) -> bool {
        let (from_us, until_us) = self.active_us;
        let is_within =
            write.began_us > from_us && write.acknowledged_us.is_some_and(|at_us| at_us < until_us);
        is_within && !self.feed.is_interrupted
    }
}
