//! The final phase of a run: all faults end, the load stops, and the cluster must recover. All
//! operations end, all replicas become equal, and every acknowledged write is there (invariants 1,
//! 11, 12, 13 and 18).

use std::collections::BTreeSet;

use quoit_core::NodeCore;
use quoit_protocol::{Get, Got, Head, Seen};
use quoit_ring::{ConflictPolicy, Level, NodeId, VnodeIndex};
use quoit_session::{Answer, OperationError, Request};
use quoit_simulated_cluster::{Machine, Process, SimulatedCluster, index_of, node_id};
use quoit_storage::codec;
use quoit_storage::store::{Found, Scope};
use quoit_storage::version::{Content, Version};

use super::World;
use super::floors::set_of;
use super::layout::FORGET_AFTER_MS;
use super::requests::FINAL_FROM;
use super::requests::PATIENCE_US;
use crate::plan::Action;
use crate::workloads;

/// Maximum time until all operations have ended and all nodes are connected.
const OPERATIONS_END_US: u64 = 20_000_000;
/// Maximum time until all storage threads have finished their requests.
const DRAIN_US: u64 = 300_000_000;
/// Maximum time in which exchanges make the replicas equal, in seconds.
const EXCHANGES_S: u32 = 120;
/// Maximum number of attempts to read every key at level All.
const ROUNDS_MAX: u32 = 12;
/// Deadline of a read of the final phase.
const READ_US: u64 = 5_000_000;
/// Interval between exchanges in a real cluster. Runs with this interval wait for nodes that were
/// away.
const REAL_INTERVAL_MS: u64 = 60_000;
/// Maximum number of intervals between exchanges in which nodes that were away catch up.
const INTERVALS_MAX: u64 = 30;
/// Keys that no client writes, in several virtual nodes. A replica must also be able to say that
/// these are absent.
const NEVER_WRITTEN: std::ops::Range<u32> = 1_000_000..1_000_016;
/// Maximum time for rebuilding a damaged key, once that is possible.
const REPAIRED_WITHIN_MS: u64 = 5_000;
/// Number of keys that are read at the same time.
const AT_ONCE: usize = 8;

/// A read of the final phase.
pub(super) struct FinalRead {
    table: u32,
    key: u32,
    began_us: u64,
    got: Option<Result<Got, String>>,
}

impl World {
    /// Runs the final phase.
    pub(crate) fn end(&mut self, cluster: &mut SimulatedCluster) {
        self.end_all_faults(cluster);
        self.stop_watchers(cluster);
        self.jobs.may_pause.clear();
        self.wait_for_programs(cluster);
        self.wait_for_item_users(cluster);
        self.wait_for_calls(cluster);
        self.jobs.are_suspended = true;
        self.wait_for_tasks(cluster);
        let have_ended = self.wait_for_clients(cluster, OPERATIONS_END_US);
        if self.checks.is_violated() {
            return;
        }
        self.checks.convergence.expect(have_ended, || {
            "operations are still in progress long after the faults".to_owned()
        });
        // Slow disks finish what they were asked to do.
        let behind =
            |_: &Self, cluster: &SimulatedCluster| cluster.machines.iter().any(Machine::is_behind);
        self.run_while(cluster, DRAIN_US, behind);
        self.run_for(cluster, 6_000_000);
        let is_large =
            |action: &Action| matches!(action, Action::PutLarge(_) | Action::ReplaceLarge(_));
        if self.histories.iter().any(|history| history.is_damaged)
            && (self.schedule.operations.iter().any(|operation| is_large(&operation.action))
                || self.items.table.is_some()
                || self.schedule.extras.has_limits
                || self.schedule.extras.transactions.is_some())
        {
            // A store gives up a damaged value that no other replica has only after this time.
            // Until then the key cannot be read.
            self.run_for(cluster, (FORGET_AFTER_MS + REPAIRED_WITHIN_MS) * 1_000);
        }
        if !self.end_moves(cluster) {
            // Hints wait for lost members then, and replicas stay different. That would hide the
            // cause.
            return;
        }
        self.lift_quotas(cluster);
        if !self.schedule.changes.is_empty() {
            // Clients must learn the ids of tables that were created again.
            self.refresh_clients_and_wait(cluster);
        }
        let keys = self.ledger.keys().chain(self.item_keys());
        let keys = keys.filter(|(table, _)| !self.tables.is_dropped(*table));
        // A damaged key is rebuilt from the other replicas. Without any, it stays unreadable until it is written.
        let is_damaged = self.histories.iter().any(|history| history.is_damaged);
        let keys = keys.filter(|(table, _)| !(is_damaged && self.is_lost_with_one_replica(*table)));
        let keys: BTreeSet<(u32, u32)> = keys.collect();
        self.wait_for_nodes_that_were_away(cluster);
        if self.has_exposed_tables() && !self.schedule.expects_loss {
            // What has no second replica cannot be refilled. That must not have delayed the other tables.
            let left = self.wait_for_trust(cluster);
            self.check_trust(left);
            self.accept_all_losses(cluster);
        }
        self.wait_for_hints(cluster);
        self.wait_for_exchanges(cluster, &keys);
        if self.is_lost_for_good(cluster) {
            return;
        }
        if self.has_exchanges() {
            let left = self.wait_for_trust(cluster);
            self.check_trust(left);
        }
        self.wait_for_endings(cluster);
        self.wait_for_publishers(cluster);
        self.read_all(cluster, &keys, false);
        self.wait_for_read_repairs(cluster);
        self.read_all(cluster, &keys, true);
        self.wait_for_read_repairs(cluster);
        self.wait_for_publishers(cluster);
        if self.checks.is_violated() {
            return;
        }
        self.check_shards(cluster);
        self.check_stores(cluster, &keys);
        self.check_copies(cluster, &keys);
        self.check_labels(cluster);
        // If the clocks were set back, an intent may have become due just now.
        self.run_while(cluster, PATIENCE_US, |_, cluster| {
            let processes = cluster.machines.iter().filter_map(|it| it.process.as_ref());
            processes.flat_map(|it| it.cores()).any(|core| core.operation_count() > 0)
        });
        let members: Vec<usize> =
            (0..self.histories.len()).filter(|node| self.is_member(*node)).collect();
        for node in members {
            let process = cluster.machines[node].process.as_ref();
            for record in process.iter().flat_map(|it| it.cores()).filter_map(NodeCore::record) {
                self.checks.revocations.check_member(node, record);
            }
            let count = process.map(|it| it.cores().map(NodeCore::operation_count).sum::<usize>());
            let is_idle = count.is_some_and(|count| count == 0 || !self.stuck_tables().is_empty());
            self.checks.convergence.expect(is_idle, || {
                format!("n{} is down or still coordinates: {count:?}", node + 1)
            });
        }
        self.end_transactions(cluster);
        self.finish_jobs(cluster);
        self.end_programs(cluster);
        self.stop_jobs(cluster);
        if self.checks.is_violated() {
            return;
        }
        self.end_items(cluster);
        self.end_tracking(cluster);
        self.start_jobs(cluster);
        self.end_objects(cluster);
        self.end_volumes(cluster);
        self.stop_jobs(cluster);
        if self.schedule.bounds.judges_quiet_period && !self.checks.is_violated() {
            self.check_quiet_period(cluster);
        }
        if self.schedule.extras.has_outage && !self.checks.is_violated() {
            self.check_outage(cluster);
        }
        if self.schedule.extras.has_overload && !self.checks.is_violated() {
            self.check_overload(cluster);
        }
        // This is last, because its join need not end.
        if self.schedule.extras.has_slow_node && !self.checks.is_violated() {
            self.check_slow_node(cluster);
        }
    }

    /// Gives the repairs that reads have begun two seconds, and up to a minute while slow links carry their values.
    fn wait_for_read_repairs(&mut self, cluster: &mut SimulatedCluster) {
        for _ in 0..30 {
            self.run_for(cluster, 2_000_000);
            if !cluster.was_transferring(1_000_000) {
                break;
            }
        }
    }

    /// Whether a loss has struck a table whose keys have a single replica, so that nobody can replace them.
    pub(super) fn is_lost_with_one_replica(&self, table: u32) -> bool {
        let record = self.newest_record();
        let is_single = record.replica_count(VnodeIndex(0), self.tables.placement(table)) == 1;
        is_single && self.ledger.may_have_lost(table)
    }

    /// Whether a replica waits for an operator to accept a loss, because no other replica has the
    /// data. This happens only in runs that expect loss.
    pub(super) fn is_lost_for_good(&self, cluster: &SimulatedCluster) -> bool {
        let mut processes = cluster.machines.iter().filter_map(|machine| machine.process.as_ref());
        self.schedule.expects_loss && processes.any(Process::is_recovering)
    }

    /// Waits until nodes that were away have caught up. Needed only with real intervals between
    /// exchanges, where this takes minutes.
    fn wait_for_nodes_that_were_away(&mut self, cluster: &mut SimulatedCluster) {
        if self.schedule.rarities.repair_interval_ms < REAL_INTERVAL_MS {
            return;
        }
        for _ in 0..INTERVALS_MAX {
            if self.has_caught_up(cluster) {
                return;
            }
            self.run_for(cluster, REAL_INTERVAL_MS * 1_000);
        }
    }

    /// Whether all nodes count for all their virtual nodes, and all replicas of a virtual node have
    /// the same floor.
    fn has_caught_up(&self, cluster: &SimulatedCluster) -> bool {
        let record = self.newest_record();
        let processes: Vec<_> = cluster.machines.iter().map(|it| it.process.as_ref()).collect();
        let counts = |(at, process): (usize, &Option<&Process>)| {
            !self.is_member(at) || process.is_some_and(|process| !process.is_recovering())
        };
        let has_one_floor = |vnode: VnodeIndex| {
            let nodes = record.primaries(vnode, 3).map(index_of);
            let mut floors = nodes
                .filter_map(|at| Some(processes[at]?.of_vnode(vnode).worker.reader.floor(vnode)));
            let first = floors.next();
            floors.all(|floor| Some(floor) == first)
        };
        processes.iter().enumerate().all(counts) && record.vnodes.all().all(has_one_floor)
    }

    /// Checks that exchanges alone make the replicas equal. Damaged data may remain different,
    /// because exchanges do not read it. Reads at level All repair that, except in `register` tables.
    fn wait_for_exchanges(&mut self, cluster: &mut SimulatedCluster, keys: &BTreeSet<(u32, u32)>) {
        if self.schedule.rarities.repair_interval_ms == 0 {
            return;
        }
        let is_damaged = self.histories.iter().any(|history| history.is_damaged);
        let is_register = |table: u32| self.tables.plan(table).policy == ConflictPolicy::Register;
        let keys: Vec<_> =
            keys.iter().copied().filter(|key| !is_damaged || is_register(key.0)).collect();
        let differing = self.wait_until_gone(cluster, EXCHANGES_S, |world, cluster| {
            keys.iter().copied().find(|key| !world.has_equal_pairs(cluster, *key))
        });
        if self.is_lost_for_good(cluster) {
            return;
        }
        let left = differing.map(|(table, key)| (table, key, self.found(cluster, table, key)));
        self.checks.convergence.expect(left.is_none(), || {
            format!("exchanges leave a key (table, key, sets) different: {left:?}")
        });
    }

    /// Whether the replicas compare themselves regularly.
    fn has_exchanges(&self) -> bool {
        self.schedule.rarities.repair_interval_ms > 0
    }

    /// Waits until every replica counts again, for all tables that other replicas hold too. It must
    /// also count for keys that were never written. Returns a replica that does not in time.
    fn wait_for_trust(&mut self, cluster: &mut SimulatedCluster) -> Option<NodeId> {
        let tables: Vec<u32> =
            self.tables.in_use().filter(|table| !self.is_lost_with_one_replica(*table)).collect();
        self.repair_until_gone(cluster, EXCHANGES_S, |world, cluster| {
            let keys = tables.iter().flat_map(|table| NEVER_WRITTEN.map(move |key| (*table, key)));
            let mut unknown = keys.flat_map(|(table, key)| world.found(cluster, table, key));
            let refusing = unknown.find(|(_, found)| *found == Found::Unreadable).map(|it| it.0);
            refusing.or_else(|| world.find_refilling(cluster))
        })
    }

    /// A replica that does not count in some virtual node, for tables that other replicas hold too.
    fn find_refilling(&self, cluster: &SimulatedCluster) -> Option<NodeId> {
        let record = self.newest_record();
        let placements = record.placements();
        cluster.running_shards().into_iter().find_map(|at| {
            let (node, shard) = (node_id(at.node), cluster.shard(at));
            let is_refilling = |(vnode, distrust): (VnodeIndex, Scope)| {
                placements.iter().any(|it| {
                    distrust.concerns(*it)
                        && at.shard.has(vnode, record.vnodes)
                        && record.is_primary(node, vnode, *it)
                        && record.replica_count(vnode, *it) > 1
                })
            };
            shard.worker.reader.distrusted().into_iter().any(is_refilling).then_some(node)
        })
    }

    /// Checks the result of [`World::wait_for_trust`]. Without exchanges, nothing finds all damage.
    fn check_trust(&mut self, left: Option<NodeId>) {
        let is_right = left.is_none() || !self.has_exchanges();
        self.checks.losses.verdict.expect(is_right, || {
            format!("{left:?} does not count again, though other replicas hold the same tables")
        });
    }

    /// Whether the replicas of a key hold the same, apart from data that each may garbage-collect
    /// at its own time.
    fn has_equal_pairs(&self, cluster: &SimulatedCluster, (table, key): (u32, u32)) -> bool {
        let mut found = self.found(cluster, table, key);
        if self.tables.plan(table).policy == ConflictPolicy::Register {
            // Reads ask a majority only. So damage on another replica may stay until the scrub reaches it.
            found.retain(|(node, _)| !self.histories[index_of(*node)].is_damaged);
        }
        // Equal bytes are equal sets. The replicas of most keys need no decoding.
        if found.windows(2).all(|pair| pair[0].1 == pair[1].1) {
            return true;
        }
        let vnode = self.vnode_of(table, key);
        let floors = cluster.machines.iter().filter_map(|machine| machine.process.as_ref());
        let floor = floors.map(|process| process.of_vnode(vnode).worker.reader.floor(vnode)).max();
        let pairs = |found: &Found| {
            let set = set_of(found)?.without_collectible(floor.unwrap_or_default());
            Some(set.versions().to_vec())
        };
        let mut held: Vec<Option<Vec<Version>>> = found.iter().map(|(_, it)| pairs(it)).collect();
        // Each replica sheds at its own time. A value equals its trace, but only after its expiry.
        let clock = |it: &Machine| {
            Some(it.process.as_ref()?.first().core.corrected_wall(it.now(cluster.time_us())))
        };
        let now = cluster.machines.iter().filter_map(clock).max();
        let is_due = |it: &&Version| it.is_trace() && it.expires.map(|end| end.wall()) <= now;
        let traces: Vec<Version> =
            held.iter().flatten().flatten().filter(is_due).cloned().collect();
        for pair in held.iter_mut().flatten().flatten() {
            let shed = Version { content: Content::Tombstone, ..pair.clone() };
            if traces.contains(&shed) {
                *pair = shed;
            }
        }
        held.windows(2).all(|pair| pair[0] == pair[1])
    }

    fn vnode_of(&self, table: u32, key: u32) -> VnodeIndex {
        let record = self.newest_record();
        let stored = self.stored_key(table, key).expect("the cluster has a record");
        record.vnodes.vnode_of(stored.token())
    }

    /// The sets of all replicas of a key with their floors, as text.
    fn described(&self, cluster: &SimulatedCluster, (table, key): (u32, u32)) -> Vec<String> {
        let vnode = self.vnode_of(table, key);
        let described = self.found(cluster, table, key).into_iter().map(|(node, found)| {
            let process = cluster.machines[index_of(node)].process.as_ref();
            let floor = process.map(|process| process.of_vnode(vnode).worker.reader.floor(vnode));
            let set = match found {
                Found::Set(bytes) => format!("{:?}", codec::decode(&bytes)),
                Found::Unreadable => "unreadable".to_owned(),
            };
            format!("{node}, floor {floor:?}: {set}")
        });
        described.collect()
    }

    /// The sets of all running replicas of a key.
    pub(super) fn found(
        &self,
        cluster: &SimulatedCluster,
        table: u32,
        key: u32,
    ) -> Vec<(NodeId, Found)> {
        let record = self.newest_record();
        let placement = self.tables.placement(table);
        let stored = self.stored_key(table, key).expect("the cluster has a record");
        let vnode = record.vnodes.vnode_of(stored.token());
        let primaries = record.primaries(vnode, placement);
        let found = primaries.filter_map(|node| {
            let process = cluster.machines[index_of(node)].process.as_ref()?;
            Some((node, process.reader(stored.token()).for_placement(placement).read(&stored)))
        });
        found.collect()
    }

    /// Reads every key at level All, and repeats reads that fail. With `judges` the results are
    /// checked, and a read that still repairs replicas counts as failed.
    fn read_all(
        &mut self,
        cluster: &mut SimulatedCluster,
        keys: &BTreeSet<(u32, u32)>,
        judges: bool,
    ) {
        // Items have a history of their own, and are read later.
        let mut left =
            Vec::from_iter(keys.iter().copied().filter(|it| Some(it.0) != self.items.table));
        for round in 0..ROUNDS_MAX {
            let mut failed = Vec::new();
            let mut trouble = String::new();
            for chunk in left.chunks(AT_ONCE) {
                for (key, error) in self.read_some(cluster, chunk, judges) {
                    failed.push(key);
                    trouble = error;
                }
                if self.checks.is_violated() {
                    return;
                }
            }
            left = failed;
            if left.is_empty() {
                return;
            }
            let last = round + 1 == ROUNDS_MAX;
            let held: Vec<_> = match last {
                true => left.iter().take(2).map(|key| self.described(cluster, *key)).collect(),
                false => Vec::new(),
            };
            self.checks.convergence.expect(!last, || {
                format!("after the faults {left:?} (table, key) cannot be read at All: {trouble}; {held:?}")
            });
            self.run_for(cluster, 1_000_000);
        }
    }

    /// Reads some keys at the same time. Returns those that failed, with the reason.
    fn read_some(
        &mut self,
        cluster: &mut SimulatedCluster,
        keys: &[(u32, u32)],
        judges: bool,
    ) -> Vec<((u32, u32), String)> {
        self.final_reads.clear();
        for &(table, key) in keys {
            let id = FINAL_FROM + cluster.new_id();
            let read = FinalRead { table, key, began_us: cluster.time_us(), got: None };
            self.final_reads.insert(id, read);
            let request = Request::new(Get {
                head: Head::of(self.tables.get(table).expect("the table exists")),
                key: workloads::key(key),
                at_least: Seen::default(),
            });
            // A `register` table knows no other level than a majority.
            let is_register = self.tables.plan(table).policy == ConflictPolicy::Register;
            let level = (!is_register).then_some(Level::All);
            self.ask(cluster, 0, id, request, level, READ_US);
        }
        let waits = |world: &Self, _: &SimulatedCluster| {
            world.final_reads.values().any(|read| read.got.is_none())
        };
        self.run_while(cluster, 2 * READ_US, waits);
        let mut failed = Vec::new();
        let truth = self.truth();
        for read in std::mem::take(&mut self.final_reads).into_values() {
            match read.got {
                Some(Ok(got)) if judges => {
                    let (at, times) = ((read.table, read.key), (read.began_us, cluster.time_us()));
                    self.ledger.on_final_got(at, &got, times, &mut self.checks, &truth);
                    // The repair may have been refused by a full queue: try again.
                    if got.repaired && !self.may_dispute_expiry(read.table, &got) {
                        failed.push((at, "its replicas differ still".to_owned()));
                    }
                }
                Some(Ok(_)) => {}
                Some(Err(error)) => failed.push(((read.table, read.key), error)),
                None => failed.push(((read.table, read.key), "no answer".to_owned())),
            }
        }
        failed
    }

    /// Whether the replicas of a `register` table may disagree for good about the expiry of a value, because their clocks are wrong.
    /// Each read then takes a round, and reports that as a repair, although the replicas are equal.
    fn may_dispute_expiry(&self, table: u32, got: &Got) -> bool {
        self.schedule.bounds.expiry_error_ms.is_none()
            && self.tables.plan(table).policy == ConflictPolicy::Register
            && got.siblings.iter().any(|it| it.expires.is_some())
    }

    /// Stores the result of a read of the final phase.
    pub(super) fn on_final_read(&mut self, id: u64, outcome: Result<Answer, OperationError>) {
        if let Some(read) = self.final_reads.get_mut(&id) {
            read.got = Some(match outcome {
                Ok(Answer::Got(got)) => Ok(got),
                Ok(other) => Err(format!("{other:?}")),
                Err(error) => Err(error.to_string()),
            });
        }
    }

    /// Checks that all replicas of a key are equal, and that the digests of each store match its
    /// data.
    fn check_stores(&mut self, cluster: &SimulatedCluster, keys: &BTreeSet<(u32, u32)>) {
        for &(table, key) in keys {
            let policy = self.tables.plan(table).policy;
            let found = self.found(cluster, table, key);
            let is_equal = self.has_equal_pairs(cluster, (table, key));
            self.checks.convergence.expect(is_equal, || {
                format!("the replicas of key {key} of table {table} differ: {found:?}")
            });
            self.checks.merges.on_sets(found.iter().map(|(_, found)| found), policy);
        }
        let shards = cluster.running_shards().into_iter();
        for at in shards.filter(|at| !self.histories[at.node].is_damaged) {
            let worker = &cluster.shard(at).worker;
            self.checks.digests.on_end(
                at,
                (&worker.reader, self.genesis.vnodes),
                worker.writer.digests(),
                |table| self.tables.label_of(table),
            );
        }
    }
}
