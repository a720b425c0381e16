//! The core itself: one event in, effects out. Only the handlers here see the whole state of a node.
//!
//! This file has the constructor and [`NodeCore::handle`]. The handlers are in files of their own, by the source of the
//! event: `clients`, `peers`, `storage`, `deadlines`. `writes` begins or forwards a write, `continuity` has the steps after a loss of data, `membership` those
//! of changes of members, `configurations` what these mean for operations, `registers` the requests for `register`
//! tables, `siblings` what passes between shards, `stopped` a shard without its disk, `transactions` those for several keys, `holds` what stops these for a snapshot, `quotas` the limits of tables, `indexes` queries, `jobs` and `sweeps` the background work of feeds and indexes, `damage` the removal of damaged blocks, `access`, `backups` and `names` these parts of the record, and `queries`
//! and `status` what the core tells about itself.

mod access;
mod backups;
mod clients;
mod configurations;
mod continuity;
mod damage;
mod deadlines;
mod duties;
mod fragments;
mod holds;
mod indexes;
mod jobs;
mod kept_tables;
mod losses;
mod membership;
mod names;
mod peers;
mod queries;
mod quotas;
mod registers;
mod siblings;
mod spans;
mod status;
mod stopped;
mod storage;
mod sweeps;
mod tables;
mod timings;
mod transactions;
mod upgrade;
mod vigil;
mod watches;
mod writes;

use quoit_protocol::status::ExchangeStatus;
use quoit_protocol::{AskRepair, Limits};
use quoit_ring::{HybridTime, NodeId, Placement, Table, VnodeIndex, WallTime};
use quoit_storage::store::{CallFence, CountedHints, DistrustList};

use crate::cluster::Cluster;
use crate::cluster::continuity::{Continuity, ContinuityState};
use crate::cluster::record::{RecordConsensus, RecordState};
use crate::cluster::wall_clocks::WallClocks;
use crate::config::CoreConfig;
use crate::event::{Effects, Event, Tag};
use crate::member::Siblings;
use crate::member::letters::Content;
use crate::messages::operation::{OperationId, Progress};
use crate::observer::Observer;
use crate::observer::refills::RefillMeter;
use crate::observer::trace::Spent;
use crate::random::Random;
use crate::repair::anti_entropy::Pulled;
use crate::repair::anti_entropy::Wanted;
use crate::repair::scrub::ScrubState;
use crate::shard::Shard;
use crate::shard::known_writes::KnownWrite;
use crate::shard::operations::{Lent, Operation};
use crate::time::{Instant, Now};
use crate::turn::Turn;
use crate::turn::disk_watch::{DISK_HANGS, DiskSpace};

/// Minimum jump of the wall clock, relative to the monotonic clock, that makes the node compare its clock with the
/// peers' at once, and not only with the next ping.
const CLOCK_JUMP_MS: u64 = 1_000;
/// What the driver has read from the disk before it creates a core.
#[derive(Debug, Clone, Default)]
pub struct Recovered {
    /// The cluster record and this node's vote.
    pub record: RecordState,
    /// The durable lease of hybrid time.
    pub lease: HybridTime,
    /// The document [`CONTINUITY_FILE`](crate::cluster::continuity::CONTINUITY_FILE); `None` on a new disk.
    pub continuity: Option<ContinuityState>,
    /// Sequence number of the last record of the commit log.
    pub sequence: u64,
    /// What the store distrusts.
    pub distrusted: DistrustList,
    /// Progress of the scrub.
    pub scrub: ScrubState,
    /// The rate of the last large refill.
    pub refills: RefillMeter,
    /// Number and size of the stored hints, by target.
    pub hints: CountedHints,
    /// The fences of calls; `None` if the store has never kept any entries about calls.
    pub fences: Option<Vec<CallFence>>,
}

/// The core of a node: a state machine that does no I/O. A node with several shards has one core for each
/// ([`CoreConfig::for_shard`]), with a store and connections of its own.
///
/// The caller (the *driver*) owns the clocks, the network, the storage worker and the gossip. The front page of this
/// crate has a complete driver loop.
///
/// # What to call, and when
///
/// 1. [`NodeCore::new`], once for each start of the process, with what the disk holds. Before that, the driver must
///    have stored the increased [`CoreConfig::boot_count`].
/// 2. [`NodeCore::handle`], first with [`Event::Tick`] or [`Event::DiskFailed`], then with each event, in the order in which the events
///    happened. The driver may pass the same `now` for a batch of events, but `now.instant` must never go back.
/// 3. After each event, or batch of events: execute the effects and empty the list.
/// 4. Then [`NodeCore::next_deadline`]. Wait for the next event, but no longer than until this instant; then pass
///    [`Event::Tick`]. Every event may change the deadline, in both directions. An early tick does no harm.
///
/// All other functions may be called at any time between two events. Those that take `&mut self` and return nothing
/// ([`NodeCore::set_limits`], [`NodeCore::drain`] and so on) have an effect from the next event on.
///
/// # What the order of effects means
///
/// The driver may execute the effects of a list in any order and all at once, with three exceptions:
/// - Storage requests that are neither reads nor documents ([`StorageRequest::Save`]) stay in order.
/// - Documents stay in order among themselves.
/// - Messages to one receiver stay in order within a traffic class ([`crate::messages::peer::Class`]). Large messages may be
///   overtaken all the same.
///
/// In particular, **no message has to wait for a storage request of the same list**. If a message depends on
/// something being durable, the core sends it only after an [`Event::Storage`] has reported that. Examples are a
/// vote, the acknowledgement of a write, and a dot above the lease of hybrid time.
///
/// # What the driver guarantees
///
/// - **Durability.** [`StorageAnswer::Saved`], [`StorageAnswer::Applied`] and the like are passed on only after the
///   batch of their request has been committed. [`StorageAnswer::Prepared`] is the only answer that may come earlier.
/// - **One answer for each storage request**, beside `Prepared`. If the request's `until` has passed, this is
///   [`StorageRequest::too_late`]. The core counts open requests, and panics if there are more answers than requests.
/// - **Messages may get lost.** The driver drops a message if there is no connection. The core has a deadline for
///   every answer that it waits for.
/// - **Shards.** Only the first shard gets the events of gossip and of snapshots. All shards have the same monotonic clock.
/// - **Connections.** Both nodes have accepted the handshake ([`crate::messages::handshake::judge`]) before the first message
///   from a peer is passed on. The handshake sends [`NodeCore::hello`], which changes with each
///   [`Effect::FollowRecord`].
///
/// [`Effect::FollowRecord`]: crate::Effect::FollowRecord
/// [`StorageAnswer::Saved`]: crate::StorageAnswer::Saved
/// [`StorageAnswer::Applied`]: crate::StorageAnswer::Applied
/// [`StorageAnswer::Prepared`]: crate::StorageAnswer::Prepared
/// [`StorageRequest::Save`]: crate::StorageRequest::Save
/// [`StorageRequest::too_late`]: crate::StorageRequest::too_late
pub struct NodeCore {
    cluster: Cluster,
    observer: Observer,
    shard: Shard,
    siblings: Siblings,
}

/// The [`Turn`] of a core. A method would borrow the whole core. This macro borrows single fields, so
/// the handler can lend other parts of the shard beside the turn.
macro_rules! turn {
    ($core:ident, $now:expr, $effects:expr) => {
        $crate::turn::Turn {
            now: $now,
            cluster: &$core.cluster,
            observer: &mut $core.observer,
            outbox: $crate::turn::outbox::Outbox::new(
                &mut $core.shard.clock,
                &mut $core.shard.pending,
                $effects,
            ),
        }
    };
}
use turn;

impl NodeCore {
    /// Creates a core that continues from what the disk holds. Its first event must be [`Event::Tick`].
    pub fn new(config: CoreConfig, mut recovered: Recovered, now: Now) -> Self {
        let mut random = Random::new(config.seed);
        let consensus = RecordConsensus::new(
            config.node,
            config.genesis.clone(),
            std::mem::take(&mut recovered.record),
            Random::new(random.draw()),
            now.instant,
        )
        .with_names(config.names.clone())
        .with_shard(config.shard);
        let mut continuity = Continuity::new(
            config.node,
            config.incarnation,
            config.boot_count,
            recovered.continuity.take(),
            recovered.sequence,
            now.instant,
        );
        continuity.on_named(consensus.named_incarnation());
        let has_started_late = recovered.lease > HybridTime::ZERO
            && HybridTime::at(now.wall) > recovered.lease.plus_ms(config.clock_offset_ms_max);
        let clocks = WallClocks::new(now.wall_ahead_ms(), has_started_late);
        let mut core = Self {
            observer: Observer {
                refills: std::mem::take(&mut recovered.refills),
                ..Observer::new(config.node)
            },
            siblings: Siblings::new(config.shard),
            shard: Shard::new(&config, (recovered, consensus.current()), random, now.instant),
            cluster: Cluster::new(config, consensus, continuity, clocks, now.instant),
        };
        // The process may have ended between the decision to drop a table and the deletion of the table's data.
        core.follow_dropped_tables(now.instant);
        core.follow_owners();
        core.follow_labels(now);
        core.wake_membership(now);
        core.wake_sweeps(now);
        core.wake_holds(now);
        core
    }

    /// Handles one event and appends the resulting effects to `effects`. The type's docs say when to call this, and
    /// what the order of effects means.
    pub fn handle(&mut self, now: Now, event: Event, effects: &mut Effects) {
        // Before the event: after a jump, neither dots nor expiry may follow the wrong clock even once.
        if now.wall_ahead_ms().abs_diff(self.cluster.clocks.checked_ahead_ms) >= CLOCK_JUMP_MS {
            self.check_clock(now);
        }
        match event {
            Event::Client { connection, request, message, rights } => {
                self.on_arrival((connection, request), message, rights, now, effects);
            }
            Event::ClientClosed { connection } => {
                self.on_client_closed(connection, now, effects);
                self.tell_siblings(&Content::ClientClosed(connection), now, effects);
            }
            Event::Peer { from, request, message } => {
                self.on_peer(from, request, message, now, effects);
            }
            Event::PeerConnected { node, version } => {
                self.cluster.liveness.on_connected(node, version);
                self.shard.pending.silences.end(node);
                self.shard.handoff.on_alive(node, now.instant);
                self.send_ping(node, now, effects);
                self.probe(node, now, effects);
                self.with_fences(now, effects, |fences, turn| fences.ask(node, turn));
            }
            Event::PeerDisconnected { node } => self.on_peer_lost(node, now, effects),
            Event::SeemsAlive { node } => self.on_gossip(node, true, now, effects),
            Event::SeemsDead { node } => self.on_gossip(node, false, now, effects),
            Event::Letter(letter) => self.on_letter(*letter, now, effects),
            Event::Storage { tag, answer } => self.on_storage(tag, answer, now, effects),
            Event::Part { snapshot, event } => self.on_part(snapshot, event, now, effects),
            Event::DiskFailed { reason } => self.on_disk_failed(reason, now, effects),
            Event::Tick => self.on_deadline(now, effects),
        }
        // Each step uses the results of those before: a finished merge may complete a refill, and any step may leave
        // messages to this node itself, which `finish_event` delivers.
        self.follow_unsaved_records(now, effects);
        if self.shard.anti_entropy.has_merged() || self.shard.membership.has_merged() {
            self.on_vnodes_merged(now);
        }
        self.trust_refilled_vnodes(now, effects);
        self.end_relabelling(now);
        self.advance_sweeps(now, effects);
        self.advance_membership(now, effects);
        self.finish_event(now, effects);
        let disk_watch = &mut self.shard.pending.storage.disk_watch;
        disk_watch.measure(now.instant);
        self.cluster.process.is_disk_slow = disk_watch.is_behind(now.instant);
        if self.cluster.judge_remoteness(now.instant) {
            self.send_pings(now, effects);
        }
    }

    /// Reports finished exchanges and transfers (all data that a peer held of a virtual node is durable here) to
    /// refilling and to settled time.
    fn on_vnodes_merged(&mut self, now: Now) {
        let (exchanged, copied) =
            (self.shard.anti_entropy.take_merged(), self.shard.membership.take_merged());
        let (record, own) = (self.cluster.consensus.current(), self.cluster.config.node);
        if let Some(record) = record {
            exchanged.iter().for_each(|it| self.shard.refill.on_merged(it, record, now.instant));
        }
        for merged in exchanged.into_iter().chain(copied) {
            let distrust = self.shard.refill.distrust(merged.vnode);
            if merged.is_trusted && merged.pulled == Pulled::All {
                self.shard.settling.on_merged(merged, distrust, record, own, now.instant);
                self.shard.anti_entropy.note_compared(merged);
            }
        }
    }

    /// For each other replica of a virtual node, for tables with this N: the start of the last exchange that has made
    /// all of that replica's data durable here.
    pub fn compared(&self, vnode: VnodeIndex, placement: Placement) -> Vec<(NodeId, HybridTime)> {
        self.shard.anti_entropy.compared(vnode, placement).collect()
    }

    /// Until when, by the corrected clock, the driver may delete by the rules of the present record; `None` without a record.
    pub fn lease_end(&self, now: Now) -> Option<WallTime> {
        crate::turn::expiry::rules::lease_end(&self.cluster, now.instant)
    }

    /// Replaces the whole node's limits for requests of clients, from the next request on. Connected clients still know the former
    /// limits, but are held to the new ones.
    pub fn set_limits(
        &mut self,
        limits: Limits,
        operations_max: usize,
        operations_per_client_max: usize,
    ) {
        self.cluster.config.limits = limits;
        self.cluster.config.operations_max = operations_max.div_ceil(self.shard().count().get());
        self.cluster.config.operations_per_client_max = operations_per_client_max;
    }

    /// Sets the free part of the disk, in thousandths; `None` if it is unknown. Call this about once a second. While
    /// little is free, the node copies no more virtual nodes.
    pub fn set_free_disk(&mut self, permille: Option<u16>) {
        self.shard.membership.set_free_disk(permille);
    }

    /// Sets what the node's status says about the disk: its space, and a warning if that is short. The status of a member is the sum
    /// over its shards, so of those that share a disk, all but one get only [`NodeCore::set_free_disk`].
    pub fn set_disk_space(&mut self, space: Option<DiskSpace>, problem: Option<String>) {
        self.set_free_disk(space.map(DiskSpace::free_permille));
        (self.observer.notices.disk_space, self.observer.notices.space_problem) = (space, problem);
    }

    /// Sets the reason why the last reload of configuration and certificates was refused; `None` once a reload
    /// succeeds. The node's status shows the reason, because the former certificates stay in use until they expire.
    pub fn set_reload_refusal(&mut self, reason: Option<String>) {
        self.observer.notices.reload_refusal = reason;
    }

    /// Why the node is not ready although it may have been before: its disk hangs. `None` as soon as the disk answers.
    pub fn hanging_disk(&self) -> Option<&'static str> {
        let hangs = self.shard.pending.storage.disk_watch.hangs();
        (hangs && self.stop_reason().is_none()).then_some(DISK_HANGS)
    }

    pub(crate) fn reload_problem(&self) -> Option<String> {
        self.observer.notices.reload_refusal.as_ref().map(|reason| {
            format!(
                "the last reload was refused, and the former configuration and certificates stay in use \
                 ({reason}); correct this and reload again"
            )
        })
    }

    /// Prepares for the end of the process. The node finishes its operations and still answers as a replica, but
    /// begins no operation: it refuses, and clients turn to another node. Hints are delivered at full speed, although
    /// that may slow down clients.
    pub fn drain(&mut self) {
        self.cluster.process.draining = true;
        self.shard.handoff.on_stopping();
    }

    /// Number of hints whose target can be reached.
    pub fn deliverable_hints(&self) -> u64 {
        let hints = &self.shard.hints;
        let queues = hints.all_queues().into_iter();
        let queues = queues.filter(|(_, target)| self.cluster.liveness.is_up(*target));
        queues.map(|queue| hints.figures(queue).number).sum()
    }

    /// Whether any request in progress is traced. Only then the driver needs to call [`NodeCore::note_arrival`] and
    /// [`NodeCore::note_spent`].
    pub fn is_tracing(&self) -> bool {
        self.observer.traces.is_any()
    }

    /// Reports when the next message arrived. Call this just before that message is passed to [`NodeCore::handle`], if
    /// the message belongs to a traced request.
    pub fn note_arrival(&mut self, at: Instant) {
        self.observer.traces.on_came(at);
    }

    /// Reports the time that a storage thread has spent on a request. Call this just before the answer is passed to
    /// [`NodeCore::handle`].
    pub fn note_spent(&mut self, tag: Tag, spent: Spent, now: Now) {
        self.observer.traces.on_spent(tag, spent, now.instant);
    }

    /// Adopts the hybrid time of a peer's message, unless it is too late (see [`Cluster::is_plausible`]).
    fn adopt_peer_time(&mut self, time: HybridTime, now: Now) {
        if self.cluster.is_plausible(time, now) {
            self.shard.clock.observe(time);
        }
    }

    /// Runs one step of an operation, and removes the operation if that was its last. Does nothing for an unknown id,
    /// because answers may arrive after their operation has ended.
    fn with_operation(
        &mut self,
        id: OperationId,
        now: Now,
        effects: &mut Effects,
        step: impl FnOnce(&mut Operation, &mut Turn<'_>, Lent<'_>) -> Progress,
    ) {
        let mut turn = turn!(self, now, effects);
        let lent = Lent {
            dots: &mut self.shard.dots,
            hints: &mut self.shard.hints,
            back_pressure: &mut self.shard.back_pressure,
            register_keys: &mut self.shard.register_keys,
            hedge_delays: &mut self.shard.hedge_delays,
            floors: &self.shard.floors,
        };
        if let Some(ended) =
            self.shard.operations.step(id, |operation| step(operation, &mut turn, lent))
        {
            // The client has its answer, but some replicas have not acknowledged yet. If one of them never does, it
            // gets a hint.
            if let Operation::Write(write) = &ended
                && let Some(unacknowledged) = write.unacknowledged(turn.own())
            {
                self.shard.unacknowledged_writes.keep(
                    unacknowledged,
                    &mut turn,
                    &mut self.shard.hints,
                );
            }
            self.on_ended(&ended);
            self.begin_again(ended, now, effects);
        }
    }

    fn on_ended(&mut self, operation: &Operation) {
        match operation {
            Operation::Write(write) => {
                if let Some(write_id) = write.write_id {
                    match &write.written {
                        Some(written) => {
                            let known = KnownWrite::Done(written.clone());
                            self.shard.known_writes.remember(write_id, known);
                        }
                        None => self.shard.known_writes.forget(write_id),
                    }
                }
            }
            Operation::Read(read) => {
                self.shard.pending.rebuilds.running -= usize::from(read.is_rebuild())
            }
            Operation::Scan(_)
            | Operation::Query(_)
            | Operation::Span(_)
            | Operation::Register(_)
            | Operation::Forward(_) => {}
        }
    }

    /// Time since the start.
    pub(crate) fn uptime_ms(&self, now: Now) -> u64 {
        now.instant.ms_since(self.cluster.process.started)
    }

    /// Gives the cleanup the present tables, so that it removes the data of dropped ones.
    pub(crate) fn follow_dropped_tables(&mut self, now: Instant) {
        if let Some(record) = self.cluster.consensus.current() {
            self.shard.cleanup.on_record(record, now);
        }
    }

    /// Number of stored hints.
    pub fn hints_waiting(&self) -> u64 {
        let hints = &self.shard.hints;
        hints.all_queues().into_iter().map(|queue| hints.figures(queue).number).sum()
    }

    /// State of the exchanges with each peer, for status requests.
    pub(crate) fn exchange_statuses(&self) -> Vec<ExchangeStatus> {
        self.shard.anti_entropy.statuses()
    }

    /// Starts exchanges with the other replicas at once, if the request asks for that.
    pub(crate) fn run_exchanges(&mut self, what: AskRepair, now: Now) {
        if what.run {
            let table = what.table.and_then(|table| self.cluster.table(table));
            let placement = table.map(Table::placement);
            self.shard.anti_entropy.run(Wanted { placement, vnode: what.vnode }, now.instant);
        }
    }
}
