//! What the core tells about itself: its record, its counters, and why it does not serve fully.

use quoit_ring::{ClusterRecord, ConflictPolicy, Epoch, HybridTime, NodeId, WallTime};
use quoit_storage::store::Expired;

use super::NodeCore;
use crate::event::ConnectionId;
use crate::messages::handshake::{Lineage, PEER_VERSION, PEER_VERSION_MIN, PeerHello};
use crate::observer::counters::Counters;
use crate::repair::settle::owners;
use crate::time::Now;

/// How long after its start a node waits for connections to a majority of the members. After that it reports itself
/// ready without them.
const READY_ALONE_AFTER_MS: u64 = 30_000;
/// How long after its start a node waits for connections to other datacenters. After that, a majority of its own is
/// enough: it serves local levels.
const READY_NEAR_AFTER_MS: u64 = 10_000;
/// How long a value keeps its bytes after it has expired on all clocks, in milliseconds. Reads under way may still fetch them.
const SHEDDING_BEHIND_MS: u64 = 5_000;

impl NodeCore {
    /// The cluster record in force; `None` until the first one is decided.
    pub fn record(&self) -> Option<&ClusterRecord> {
        self.cluster.consensus.current()
    }

    /// The newest decided record that this shard knows. It may not be in force yet.
    pub fn decided_record(&self) -> Option<&ClusterRecord> {
        self.cluster.consensus.newest()
    }

    /// Version of the record in force; 0 without a record.
    pub fn epoch(&self) -> Epoch {
        self.cluster.consensus.epoch()
    }

    /// The greatest number of replicas that a key has in all datacenters together, if they count separately; otherwise 0.
    /// The driver passes it to the store at the start and after each [`crate::Effect::FollowRecord`]
    /// ([`quoit_storage::store::Reader::set_coordinators_max`]).
    pub fn coordinators_max(&self) -> usize {
        let record = self.record().filter(|record| record.is_separate());
        let owners = record.and_then(|record| record.owners.iter().map(Vec::len).max());
        owners.unwrap_or(0)
    }

    /// The values whose bytes the store may drop ([`quoit_storage::store::Writer::continue_shedding`]); `None` while a member
    /// is away. As for a floor, every member must have passed the time on its own clock, and must have known no later rules by then.
    pub fn expired(&self, now: Now) -> Option<Expired> {
        let record = self.record().filter(|_| self.cluster.clocks.problem.is_none())?;
        let liveness = &self.cluster.liveness;
        let mut behind_ms = 0;
        for node in record.members.iter().map(|it| it.id).filter(|it| *it != self.cluster.own()) {
            let agreed_at = liveness.agreed_at(node).filter(|_| liveness.is_connected(node))?;
            let slower_ms = liveness.offset_ms(node, now).min(0).unsigned_abs();
            behind_ms = slower_ms.saturating_add(now.instant.ms_since(agreed_at)).max(behind_ms);
        }
        let agreed_ms = self.corrected_wall(now).min(now.wall).0.saturating_sub(behind_ms);
        let until = HybridTime::at(WallTime(agreed_ms.saturating_sub(SHEDDING_BEHIND_MS)));
        // Rounds need the expired values of tracked and of hidden `register` tables.
        let tables = record.tables.iter().filter(|table| {
            let is_plain = table.tracking.is_none() && !table.is_hidden();
            (is_plain || table.options.policy != ConflictPolicy::Register)
                && table.schema.as_ref().is_none_or(|schema| !schema.needs_expiry_pass())
        });
        let mut tables: Vec<_> = tables.map(|table| (table.id, table.placement())).collect();
        tables.sort_unstable();
        let full = record.tables.iter().filter(|it| record.limits_of(it).is_full);
        let full = full.map(|it| it.id).collect();
        Some(Expired { until, tables, full })
    }

    /// The corrected clock: the median of the wall clocks of this node and its peers. Reads return no value that
    /// expires before this time.
    pub fn corrected_wall(&self, now: Now) -> WallTime {
        self.cluster.clocks.corrected.read(now.instant.0 / 1_000)
    }

    /// This node's part of the handshake with a peer. `address` is where the node listens.
    pub fn hello(&self, address: std::net::SocketAddr) -> PeerHello {
        let consensus = &self.cluster.consensus;
        PeerHello {
            version_min: self.record().map_or(PEER_VERSION_MIN, ClusterRecord::version),
            version_max: PEER_VERSION,
            cluster: consensus.genesis().cluster,
            node: self.cluster.config.node,
            address,
            boot_count: self.cluster.config.boot_count,
            genesis_hash: consensus.genesis_hash(),
            epoch: consensus.epoch(),
            record_hash: consensus.hash(),
            lineage: consensus.current().map(|record| Lineage {
                ring_key: record.ring_key,
                incarnation: self.incarnation(),
            }),
            shard: self.shard(),
            shard_ports: Vec::new(),
        }
    }

    /// Counters since the start.
    pub fn counters(&self) -> Counters {
        self.observer.counters
    }

    /// Number of operations in progress for one client connection.
    pub fn operation_count_of(&self, connection: ConnectionId) -> usize {
        self.shard.pending.in_flight.count(connection)
    }

    /// Number of operations in progress, and of requests that wait for one.
    pub fn operation_count(&self) -> usize {
        let waiting = self.shard.key_queues.waiting() + self.shard.register_keys.intents.waiting();
        self.shard.operations.len()
            + self.shard.transactions.len()
            + waiting
            + self.shard.pending.costly.waiting()
    }

    /// The part of [`NodeCore::operation_count`] that takes the room of clients. Feeds and indexes have room of their own.
    pub fn foreground_count(&self) -> usize {
        self.operation_count() - self.shard.operations.job_count()
    }

    /// Number of operations among these that this node has begun by itself, to rebuild keys.
    pub fn rebuild_count(&self) -> usize {
        self.shard.pending.rebuilds.running
    }

    /// Reasons why the node does not serve fully, as text for operators. Empty if it does.
    pub fn problems(&self) -> Vec<String> {
        let missing = self.record().is_none().then(|| {
            "no cluster record yet: a majority of the initial members must be up once".to_owned()
        });
        let unconfirmed = self.unconfirmed();
        // A new cluster splits as soon as it has its first record, and must not seem ready before.
        let splits = self.wanted_split();
        [
            missing,
            splits.map(|count| format!("this node is about to split into {count} shards")),
            unconfirmed,
            self.cluster.clocks.problem.clone(),
            self.shard.storage_problem.clone().filter(|_| self.stop_reason().is_none()),
        ]
        .into_iter()
        .flatten()
        .collect()
    }

    /// Reasons why the node is not ready to serve after its start. Empty from the first time on that there are none.
    pub fn not_ready(&mut self, now: Now) -> Vec<String> {
        // The other shards serve without one that has stopped.
        if self.cluster.process.was_ready || self.stop_reason().is_some() {
            return Vec::new();
        }
        let mut reasons = self.problems();
        if self.shard.clock.lease() <= self.shard.clock.read(now.wall) {
            reasons.push("the clock's lease is not durable yet".to_owned());
        }
        if let Some(record) = self.record() {
            let own = self.cluster.config.node;
            let here = |id: NodeId| id == own || self.cluster.liveness.is_connected(id);
            let needed = needed_members(record);
            let up = needed.iter().filter(|id| here(**id)).count();
            let is_near = |id: &&NodeId| record.datacenter(**id) == record.datacenter(own);
            let near = needed.iter().filter(is_near);
            let has_near_majority = record.is_separate()
                && near.clone().filter(|id| here(**id)).count() > near.count() / 2;
            let wait_ms =
                if has_near_majority { READY_NEAR_AFTER_MS } else { READY_ALONE_AFTER_MS };
            let waited = now.instant.ms_since(self.cluster.process.started) >= wait_ms;
            if up <= needed.len() / 2 && !waited {
                reasons.push(format!("{up} of {} members are connected", needed.len()));
            }
        }
        self.cluster.process.was_ready = reasons.is_empty();
        reasons
    }

    /// Why most requests would fail here, as text for a load balancer: this node reaches less than half of the members. A majority of its own
    /// datacenter is enough unless a `register` table needs the others. With exactly half, no other node could do better.
    pub fn isolation(&self) -> Option<String> {
        let record = self.record().filter(|_| self.stop_reason().is_none())?;
        let is_away =
            |id: &NodeId| !self.cluster.is_reachable(*id) && !self.cluster.liveness.is_stopped(*id);
        self.cluster.consensus.members().find(is_away)?;
        let needed = needed_members(record);
        let away = needed.iter().filter(|id| is_away(id)).count();
        let near = needed.iter().filter(|id| !self.cluster.is_far(**id));
        let serves_near = !self.cluster.consensus.has_registers()
            && 2 * near.clone().filter(|id| is_away(id)).count() < near.count();
        (2 * away > needed.len() && !serves_near).then(|| {
            format!("this node reaches only {} of {} members", needed.len() - away, needed.len())
        })
    }

    /// Names the replicas that keep deleted data from being garbage-collected, as text for operators.
    pub(crate) fn settling_problem(&self, now: Now) -> Option<String> {
        let away = self.shard.settling.waits_for(now.instant);
        let names: Vec<String> = away.iter().map(ToString::to_string).collect();
        (!names.is_empty()).then(|| {
            format!(
                "deleted and expired data stays on disk until {} can be reached: a replica that is down may \
                 not have seen the deletions",
                names.join(", ")
            )
        })
    }

    /// Why this node's part of a plan for changes of members cannot go on, and what to do, as texts for operators.
    pub fn plan_waits(&self) -> Vec<String> {
        // A node that is not confirmed takes no part in the plan, and says why in `problems`.
        let record = self.record().filter(|_| self.cluster.continuity.is_confirmed());
        record.map_or_else(Vec::new, |it| {
            self.shard.membership.waits(it, &self.shard.refill, &self.cluster, &self.shard.hints)
        })
    }
}

/// The members that requests need. Members that are about to join have no virtual nodes, and those that were declared dead never come back.
fn needed_members(record: &ClusterRecord) -> Vec<NodeId> {
    owners(record).into_iter().filter(|id| !record.is_dead(*id)).collect()
}
