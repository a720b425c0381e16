//! The node's answers to status requests, which metrics and the commands `quoit status`, `quoit repair` and so on show.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use quoit_protocol::AskRepair;
use quoit_protocol::activity::{Activity, CostlyPartitions, Measured};
use quoit_protocol::change::DOUBTS_EXPIRIES;
use quoit_protocol::feed::lag_entry;
use quoit_protocol::status::{
    DISK_FREE_BYTES, DISK_SIZE_BYTES, HintStatus, MemberStatus, NodeStatus, RepairStatus,
    StorageStatus, TableStatus, VnodeRepair,
};
use quoit_ring::{NodeId, Placement, Table, VnodeIndex};
use quoit_storage::layout::{HintKind, StoredKey};
use quoit_storage::store::{PartitionSize, StoreFigures};

use super::NodeCore;
use crate::admission::is_hidden;
use crate::messages::handshake::Twin;
use crate::observer::partitions;
use crate::repair::hints::HintQueue;
use crate::time::Now;

impl NodeCore {
    /// Sets the addresses of several running nodes that use one id; none once they have stopped to do so. The node's
    /// status shows the conflict, because messages for one of these nodes reach another.
    pub fn set_shared_id(&mut self, node: NodeId, addresses: Vec<SocketAddr>) {
        match addresses.is_empty() {
            true => self.observer.notices.shared_ids.remove(&node),
            false => self.observer.notices.shared_ids.insert(node, addresses),
        };
    }

    /// Sets the nodes that the transport has lately refused, because a running node has their id. The node's status shows
    /// them.
    pub fn set_twins(&mut self, twins: Vec<Twin>) {
        self.cluster.continuity.twins = twins;
    }

    fn shared_id_problems(&self) -> impl Iterator<Item = String> {
        self.observer.notices.shared_ids.iter().map(|(node, addresses)| {
            let addresses: Vec<String> = addresses.iter().map(SocketAddr::to_string).collect();
            format!(
                "several running nodes have the id {node} ({}): stop all but the right one; a new node \
                 needs a name of its own",
                addresses.join(", ")
            )
        })
    }

    /// The node's status, for status requests and metrics. `figures` comes from the store. Call this about once a second, because it
    /// also measures refills.
    pub fn status(&mut self, figures: StoreFigures, now: Now) -> NodeStatus {
        let mut problems = self.problems();
        let (held, recovering) = self.recovering();
        if recovering > 0 {
            problems.push(format!(
                "recovering {recovering}/{held} vnodes: data was damaged or lost, and this replica does not \
                 count there until it is refilled from the others"
            ));
        }
        let marked = self.marked_vnodes();
        if marked > 0 {
            problems.push(format!(
                "rebuilding fragments in {marked}/{held} vnodes: coded objects survive fewer losses until that ends, \
                 so replace no other disk yet; all members that hold fragments must run"
            ));
        }
        if let Some(damage) = &figures.damage {
            problems.push(format!(
                "{damage}; the other replicas answer for the damaged keys, and each key is rebuilt when \
                 it is read ({} reads met such keys)",
                figures.unreadable
            ));
        }
        if let Some(failure) = &figures.flush_failure {
            problems.push(format!(
                "the data in memory cannot be written to the tables ({failure}): nothing is lost, and \
                 the node tries again, but it refuses writes once memory or the log is full"
            ));
        }
        let scrub = self.shard.scrub.status(self.shard(), self.shard.cleanup.dropped_keys);
        problems.extend(self.shard.scrub.problems(&self.shard.refill, &self.cluster));
        let waiting = self.not_ready(now);
        let has_started = waiting.is_empty() || self.cluster.continuity.is_declared_dead();
        let state = match (has_started, problems.is_empty()) {
            (false, _) => "starting",
            (true, false) => "degraded",
            (true, true) => "serving",
        };
        problems.extend(self.observer.notices.space_problem.clone());
        problems.extend(self.shard.pending.storage.disk_watch.slow_ms().map(|took_ms| {
            format!(
                "the disk is slow: a write takes {took_ms} ms; the other replicas answer in its place, but requests \
                 that need this one wait, so check the disk and what else uses it"
            )
        }));
        problems
            .extend(self.observer.delays.lag_problem().filter(|_| self.cluster.lags(now.instant)));
        problems.extend(self.shard.scrub.read_problem(&figures.read_errors, now.instant));
        problems.extend(self.observer.notices.lost_stand_ins.clone());
        problems.extend(self.reload_problem());
        problems.extend(self.shared_id_problems());
        problems.extend(self.cluster.continuity.twins.iter().map(Twin::to_string));
        problems.extend(self.settling_problem(now));
        problems.extend(self.refill_waits(now));
        problems.extend(self.plan_waits());
        problems.extend(self.sweep_waits(now));
        problems.extend(self.observer.stalls.problems(&self.cluster, now.instant));
        problems.extend(
            self.record().and_then(|it| self.shard.holds.retirement.long_wait(it, now.instant)),
        );
        let own = self.cluster.config.node;
        let members = self.cluster.consensus.members().map(|node| MemberStatus {
            node,
            // A member with a stopped shard reports that itself.
            up: node == own
                || self.cluster.liveness.is_up(node)
                || self.cluster.liveness.is_stopped(node),
            clock_offset_ms: self.cluster.liveness.offset_ms(node, now),
        });
        let mut counters = self.counters().named();
        counters.extend(self.shard().is_first().then(|| (DOUBTS_EXPIRIES.to_owned(), 1)));
        counters.extend(self.shard.sweeps.entries());
        counters.extend(self.observer.load.named_refusals());
        counters.extend(self.observer.delays.entries());
        let (refills, config) = (&mut self.observer.refills, &self.cluster.config);
        let bytes = figures.tables.iter().map(|(_, held)| held.bytes).sum();
        refills.observe((held, recovering + marked), bytes, config, now.instant);
        counters.extend(refills.entries(config));
        if let Some(space) = self.observer.notices.disk_space {
            counters.push((DISK_FREE_BYTES.to_owned(), space.free_bytes));
            counters.push((DISK_SIZE_BYTES.to_owned(), space.size_bytes));
        }
        let tracked = self.record().into_iter().flat_map(|record| &record.tables);
        let tracked = tracked.filter(|table| table.is_tracked()).map(|table| table.id);
        counters.extend(tracked.map(|table| (lag_entry(table), self.shard.due.lag_ms(table))));
        NodeStatus {
            node: own,
            state: state.to_owned(),
            problems,
            epoch: self.epoch(),
            boot_count: self.cluster.config.boot_count,
            incarnation: self.cluster.continuity.incarnation(),
            replica_vnodes: held,
            recovering_vnodes: recovering + marked,
            uptime_ms: self.uptime_ms(now),
            version: self.cluster.config.version.clone(),
            members: members.collect(),
            tables: figures
                .tables
                .iter()
                .map(|(table, held)| TableStatus {
                    table: *table,
                    live_keys: held.live,
                    tombstones: held.tombstones,
                    bytes: held.bytes,
                })
                .collect(),
            storage: StorageStatus {
                disk_bytes: figures.size.disk_bytes + figures.log_bytes,
                memory_bytes: figures.memory_bytes,
                log_sequence: figures.sequence,
                unreadable: figures.unreadable,
            },
            counters,
            hints: self.hint_statuses(now),
            scrub,
            repair: None,
            activity: None,
            jobs: Vec::new(),
        }
    }

    /// The node's present activity; `None` without a cluster record. The driver fills in [`Activity::measured`],
    /// which the core does not know. `large` is [`StoreFigures::large_partitions`].
    pub fn activity(&mut self, large: &[(StoredKey, PartitionSize)], now: Now) -> Option<Activity> {
        let exchanges = self.exchange_statuses();
        let record = self.cluster.consensus.current()?;
        let vnodes = record.vnodes;
        self.observer.load.forget_dropped(record);
        // Only requests of clients make keys hot, and a key of a hidden table has one value. But reads of jobs can be slow.
        let mut slow_keys = self.observer.slow_keys.slowest(vnodes, now.instant);
        slow_keys.retain(|slow| !is_hidden(slow.key.table, &self.cluster));
        Some(Activity {
            hot_keys: self.observer.hot_keys.hottest(vnodes, now.instant),
            large_sets: self.observer.large_sets.largest(vnodes, now.instant),
            exchanges,
            slow_keys,
            measured: Measured::default(),
            partitions: CostlyPartitions {
                large: partitions::largest(large, self.cluster.own(), record),
                dead_row_reads: self.observer.dead_row_reads.worst(record, now.instant),
            },
        })
    }

    /// Whether [`NodeCore::activity`] would report the partition of this key, if it is large.
    pub fn reports_partition(&self, key: &StoredKey) -> bool {
        self.record().is_some_and(|it| partitions::is_reported(key, self.cluster.own(), it))
    }

    fn hint_statuses(&self, now: Now) -> Vec<HintStatus> {
        let hints = &self.shard.hints;
        let time = self.shard.clock.read(now.wall);
        let status = |queue: HintQueue| {
            let (figures, (kind, target)) = (hints.figures(queue), queue);
            HintStatus {
                target,
                is_data: kind == HintKind::StandIn,
                number: figures.number,
                bytes: figures.bytes,
                oldest_ms: time.wall().0.saturating_sub(figures.oldest.wall().0),
                per_second: self.shard.handoff.rate(queue),
            }
        };
        hints.all_queues().into_iter().map(status).collect()
    }

    /// For the tables and virtual nodes of a request: when each other replica's data was last known to be here.
    pub(crate) fn repair_status(&self, what: AskRepair, now: Now) -> Option<RepairStatus> {
        let record = self.record()?;
        let (own, recovering) = (self.cluster.config.node, self.shard.refill.list());
        let of_table = |table: &&Table| what.table.is_none_or(|wanted| wanted == table.id);
        let tables = record.tables.iter().filter(of_table);
        let placements: BTreeSet<Placement> = tables.map(Table::placement).collect();
        let mut vnodes = Vec::new();
        for placement in placements {
            let wanted = |vnode: &VnodeIndex| {
                what.vnode.is_none_or(|wanted| wanted == *vnode)
                    && record.is_primary(own, *vnode, placement)
            };
            vnodes.extend(self.cluster.vnodes().filter(wanted).map(|vnode| {
                let others = record.primaries(vnode, placement).filter(|node| *node != own);
                let known: BTreeMap<_, _> = self.compared(vnode, placement).into_iter().collect();
                let since = |node| (node, known.get(&node).copied().unwrap_or_default());
                VnodeRepair {
                    vnode,
                    replication: placement.to_byte(),
                    in_sync: others.map(since).collect(),
                    is_trusted: recovering.era(vnode, placement).is_none(),
                }
            }));
        }
        let time = self.shard.clock.read(now.wall);
        Some(RepairStatus { time, peers: self.exchange_statuses(), vnodes })
    }
}
