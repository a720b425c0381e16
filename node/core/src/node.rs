//! The core itself: one event in, effects out.
//!
//! This file has the state, the constructor and [`NodeCore::handle`]. The handlers are in files of their own, by the
//! source of the event: `clients`, `peers`, `storage`, `deadlines`. `continuity` has the steps after a loss of data,
//! `membership` those of changes of members, `configurations` what these mean for operations, `operations` the
//! operations in progress, `known_writes` the results of repeatable writes, `registers` the requests for `register`
//! tables, `key_queues` those of them that wait, `damage` the removal of damaged blocks, `access` the access rules in
//! the record, and `queries` what the core tells about itself.

mod access;
mod clients;
mod configurations;
mod continuity;
mod damage;
mod deadlines;
mod key_queues;
mod known_writes;
mod membership;
mod operations;
mod peers;
mod queries;
mod registers;
mod status;
mod storage;
mod timings;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use quoit_protocol::status::ExchangeStatus;
use quoit_protocol::{AskRepair, FailureCode, Limits};
use quoit_ring::{CorrectedClock, HybridTime, NodeId, Placement, Table, VnodeIndex};

use crate::cluster::continuity::{Continuity, ContinuityState};
use crate::config::CoreConfig;
use quoit_storage::store::{CountedHints, Distrust};

use crate::cluster::record::{RecordConsensus, RecordState};
use crate::coordinator::operation::{OperationId, Origin, Progress, not_done};
use crate::coordinator::unacknowledged::UnacknowledgedWrites;
use crate::event::{Effects, Event, Tag};
use crate::membership::Membership;
use crate::observer::trace::Spent;
use crate::random::Random;
use crate::repair::anti_entropy::{AntiEntropy, Wanted};
use crate::repair::handoff::Handoff;
use crate::repair::hints::Hints;
use crate::repair::recovery::Recovery;
use crate::repair::scrub::{Scrub, ScrubState};
use crate::repair::settle::Settling;
use crate::time::{Instant, Now};
use crate::turn::disk_watch::{DISK_HANGS, DiskSpace};
use crate::turn::{Shared, Turn};
use damage::Removal;
use key_queues::KeyQueues;
use known_writes::{KnownWrite, KnownWrites};
use operations::{Operation, Operations};

/// Minimum jump of the wall clock, relative to the monotonic clock, that makes the node compare its clock with the
/// peers' at once, and not only with the next ping.
const CLOCK_JUMP_MS: u64 = 1_000;
/// Delay of the first refill after a start, so that the node has connected to its peers. Only used if regular
/// exchanges are switched off.
const FIRST_REFILL_MS: u64 = 5_000;
/// Mixed into the configured seed to give repair a random sequence of its own. So a change in repair does not change
/// the numbers that requests draw.
const REPAIR_SEED: u64 = 0x7265_7061_6972;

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
    /// Virtual nodes that the store distrusts, each with the tables concerned.
    pub distrusted: Vec<(VnodeIndex, Distrust)>,
    /// Whether a power failure that took unsynced writes is the only reason for `distrusted`.
    pub lost_power: bool,
    /// Progress of the scrub.
    pub scrub: ScrubState,
    /// Number and size of the stored hints, by target.
    pub hints: CountedHints,
}

/// The core of a node: a state machine that does no I/O.
///
/// The caller (the *driver*) owns the clocks, the network, the storage worker and the gossip. The front page of this
/// crate has a complete driver loop.
///
/// # What to call, and when
///
/// 1. [`NodeCore::new`], once for each start of the process, with what the disk holds. Before that, the driver must
///    have stored the increased [`CoreConfig::boot_count`].
/// 2. [`NodeCore::handle`], first with [`Event::Tick`], then with each event, in the order in which the events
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
    shared: Shared,
    operations: Operations,
    known_writes: KnownWrites,
    /// Requests for keys of `register` tables that wait for a round.
    key_queues: KeyQueues,
    /// Peers that have refused to coordinate requests for now, and until when this node forwards none to them.
    avoided: BTreeMap<NodeId, Instant>,
    anti_entropy: AntiEntropy,
    settling: Settling,
    recovery: Recovery,
    handoff: Handoff,
    membership: Membership,
    scrub: Scrub,
    /// Damaged blocks of the tables that wait until the other replicas can replace them.
    removal: Option<Removal>,
    unacknowledged_writes: UnacknowledgedWrites,
    /// Whether a [`StorageRequest::Durable`](crate::StorageRequest::Durable) is unanswered.
    durable_asked: bool,
    started: Instant,
    /// Earliest time of the next exchanges that refill this node, if regular exchanges are switched off.
    refill_at: Instant,
    next_ping: Instant,
    /// Wall clock minus monotonic clock when the wall clock was last compared with the peers'.
    checked_ahead_ms: i64,
    /// Whether the wall clock was far beyond the last lease at the start. Either the node was down for long, or the
    /// clock is wrong.
    has_started_late: bool,
    /// Whether a longer lease of hybrid time is being saved.
    lease_asked: bool,
    /// Earliest time of the next request for a lease, after one could not be saved.
    lease_not_before: Instant,
    /// Whether the node was ready once. It then stays ready, whatever happens to its peers.
    was_ready: bool,
    /// Whether the node is about to stop: it finishes operations and begins none.
    draining: bool,
    /// See [`NodeCore::set_reload_refusal`].
    reload_refusal: Option<String>,
    /// See [`NodeCore::set_shared_id`].
    pub(crate) shared_ids: BTreeMap<NodeId, Vec<SocketAddr>>,
}

impl NodeCore {
    /// Creates a core that continues from what the disk holds. Its first event must be [`Event::Tick`].
    pub fn new(config: CoreConfig, recovered: Recovered, now: Now) -> Self {
        let mut random = Random::new(config.seed);
        let mut repair = Random::new(config.seed ^ REPAIR_SEED);
        let consensus = RecordConsensus::new(
            config.node,
            config.genesis.clone(),
            recovered.record,
            Random::new(random.draw()),
            now.instant,
        );
        let mut continuity = Continuity::new(
            config.node,
            config.incarnation,
            config.boot_count,
            recovered.continuity,
            recovered.sequence,
            now.instant,
        );
        let named = consensus.current().map_or(0, |record| record.incarnation(config.node));
        continuity.on_named(named);
        let mut recovery = Recovery::default();
        recovery.begin(recovered.distrusted.into_iter());
        if recovered.lost_power {
            recovery.on_power_failure(now.instant);
        }
        let has_started_late = recovered.lease > HybridTime::ZERO
            && HybridTime::at(now.wall) > recovered.lease.plus_ms(config.clock_offset_ms_max);
        let mut core = Self {
            operations: Operations::new(random.draw()),
            anti_entropy: AntiEntropy::new(&config, Random::new(repair.draw()), now.instant),
            settling: Settling::new(Random::new(repair.draw()), now.instant),
            scrub: Scrub::new(recovered.scrub, now.instant),
            handoff: Handoff::new(&config, repair.draw(), now.instant),
            unacknowledged_writes: UnacknowledgedWrites::new(config.unacknowledged_writes_max),
            known_writes: KnownWrites::new(config.write_ids_max),
            key_queues: KeyQueues::default(),
            avoided: BTreeMap::new(),
            shared: Shared::new(
                config,
                consensus,
                continuity,
                random,
                recovered.lease,
                CorrectedClock::new(now.wall_ahead_ms()),
                Hints::new(recovered.hints, repair.draw()),
            ),
            recovery,
            membership: Membership::default(),
            removal: None,
            durable_asked: false,
            started: now.instant,
            refill_at: now.instant.plus_ms(FIRST_REFILL_MS),
            next_ping: now.instant,
            checked_ahead_ms: now.wall_ahead_ms(),
            has_started_late,
            lease_asked: false,
            lease_not_before: now.instant,
            was_ready: false,
            draining: false,
            reload_refusal: None,
            shared_ids: BTreeMap::new(),
        };
        // The process may have ended between the decision to drop a table and the deletion of the table's data.
        core.update_scrubbed_tables(now.instant);
        core.follow_owners();
        core.wake_membership(now);
        core
    }

    /// Handles one event and appends the resulting effects to `effects`. The type's docs say when to call this, and
    /// what the order of effects means.
    pub fn handle(&mut self, now: Now, event: Event, effects: &mut Effects) {
        // Before the event: after a jump, neither dots nor expiry may follow the wrong clock even once.
        if now.wall_ahead_ms().abs_diff(self.checked_ahead_ms) >= CLOCK_JUMP_MS {
            self.check_clock(now);
        }
        match event {
            Event::Client { connection, request, message, rights } => {
                let origin = Origin::Client { connection, request };
                match rights.forbid(&message, self.record()) {
                    None => self.on_client(connection, request, message, now, effects),
                    Some(reason) => {
                        let failure = not_done(FailureCode::Forbidden, reason);
                        Self::turn(&mut self.shared, now, effects).refuse(origin, failure);
                    }
                }
            }
            Event::Peer { from, request, message } => {
                self.on_peer(from, request, message, now, effects);
            }
            Event::PeerConnected { node, version } => {
                self.shared.liveness.on_connected(node, version);
                self.handoff.on_alive(node, now.instant);
                self.send_ping(node, now, effects);
            }
            Event::PeerDisconnected { node } => self.on_peer_lost(node, now, effects),
            Event::SeemsAlive { node } => {
                self.shared.liveness.on_belief(node, true);
                self.handoff.on_alive(node, now.instant);
            }
            Event::SeemsDead { node } => self.shared.liveness.on_belief(node, false),
            Event::Storage { tag, answer } => self.on_storage(tag, answer, now, effects),
            Event::Tick => self.on_deadline(now, effects),
        }
        self.on_vnodes_merged(now);
        self.trust_refilled_vnodes(now, effects);
        self.advance_membership(now, effects);
        self.finish_event(now, effects);
    }

    /// Reports finished exchanges and transfers (all data that a peer held of a virtual node is durable here) to
    /// refilling and to settled time.
    fn on_vnodes_merged(&mut self, now: Now) {
        let (exchanged, copied) = (self.anti_entropy.take_merged(), self.membership.take_merged());
        for merged in exchanged.into_iter().chain(copied) {
            let (record, own) = (self.shared.consensus.current(), self.shared.config.node);
            let distrust = self.recovery.distrust(merged.vnode);
            self.recovery.on_merged(&merged);
            if merged.is_trusted && !merged.lacks_damaged {
                self.settling.on_merged(merged, distrust, record, own, now.instant);
                self.anti_entropy.note_compared(merged);
            }
        }
    }

    /// For each other replica of a virtual node, for tables with this N: the start of the last exchange that has made
    /// all of that replica's data durable here.
    pub fn compared(&self, vnode: VnodeIndex, placement: Placement) -> Vec<(NodeId, HybridTime)> {
        self.anti_entropy.compared(vnode, placement).collect()
    }

    /// Latest instant for the next event: if nothing else happens before, pass [`Event::Tick`] then.
    pub fn next_deadline(&self) -> Option<Instant> {
        let consensus = self.shared.consensus.next_deadline();
        let continuity = self.shared.continuity.next_deadline();
        let operations = [
            self.operations.next_deadline(),
            self.key_queues.next_deadline(),
            self.unacknowledged_writes.next_deadline(),
            self.shared.relays.next_deadline(),
        ];
        let wakes = [consensus, continuity, Some(self.next_ping)].into_iter().chain(operations);
        // A node that may have lost data does not repair. It might spread an old state, or promise what its lost
        // state contradicts.
        let repair = [
            self.anti_entropy.next_deadline(),
            self.settling.next_deadline(),
            self.handoff.next_deadline(),
            self.scrub.next_deadline(),
            self.membership.next_deadline(),
            self.membership.next_transfer(),
        ];
        let repair = repair.into_iter().filter(|_| self.shared.continuity.is_confirmed());
        wakes.chain(repair).flatten().min()
    }

    /// Replaces the limits for requests of clients, from the next request on. Connected clients still know the former
    /// limits, but are held to the new ones.
    pub fn set_limits(
        &mut self,
        limits: Limits,
        operations_max: usize,
        operations_per_client_max: usize,
    ) {
        self.shared.config.limits = limits;
        self.shared.config.operations_max = operations_max;
        self.shared.config.operations_per_client_max = operations_per_client_max;
    }

    /// Sets the free part of the disk, in thousandths; `None` if it is unknown. Call this about once a second. While
    /// little is free, the node copies no more virtual nodes.
    pub fn set_free_disk(&mut self, permille: Option<u16>) {
        self.membership.set_free_disk(permille);
    }

    /// Sets what the node's status says about the disk: its space, and a warning if that is short.
    pub fn set_disk_space(&mut self, space: Option<DiskSpace>, problem: Option<String>) {
        self.set_free_disk(space.map(DiskSpace::free_permille));
        (self.shared.disk_space, self.shared.space_problem) = (space, problem);
    }

    /// Sets the reason why the last reload of configuration and certificates was refused; `None` once a reload
    /// succeeds. The node's status shows the reason, because the former certificates stay in use until they expire.
    pub fn set_reload_refusal(&mut self, reason: Option<String>) {
        self.reload_refusal = reason;
    }

    /// Why the node is not ready although it may have been before: its disk hangs. `None` as soon as the disk answers.
    pub fn hanging_disk(&self) -> Option<&'static str> {
        self.shared.disk_watch.hangs().then_some(DISK_HANGS)
    }

    pub(crate) fn reload_problem(&self) -> Option<String> {
        self.reload_refusal.as_ref().map(|reason| {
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
        self.draining = true;
        self.handoff.on_stopping();
    }

    /// Number of hints whose target can be reached.
    pub fn deliverable_hints(&self) -> u64 {
        let hints = &self.shared.hints;
        let queues = hints.all_queues().into_iter();
        let queues = queues.filter(|(_, target)| self.shared.liveness.is_up(*target));
        queues.map(|queue| hints.figures(queue).number).sum()
    }

    /// Whether any request in progress is traced. Only then the driver needs to call [`NodeCore::note_arrival`] and
    /// [`NodeCore::note_spent`].
    pub fn is_tracing(&self) -> bool {
        self.shared.traces.is_any()
    }

    /// Reports when the next message arrived. Call this just before that message is passed to [`NodeCore::handle`], if
    /// the message belongs to a traced request.
    pub fn note_arrival(&mut self, at: Instant) {
        self.shared.traces.on_came(at);
    }

    /// Reports the time that a storage thread has spent on a request. Call this just before the answer is passed to
    /// [`NodeCore::handle`].
    pub fn note_spent(&mut self, tag: Tag, spent: Spent, now: Now) {
        self.shared.traces.on_spent(tag, spent, now.instant);
    }

    fn turn<'a>(shared: &'a mut Shared, now: Now, effects: &'a mut Effects) -> Turn<'a> {
        Turn { now, shared, effects }
    }

    /// Runs one step of an operation, and removes the operation if that was its last. Does nothing for an unknown id,
    /// because answers may arrive after their operation has ended.
    fn with_operation(
        &mut self,
        id: OperationId,
        now: Now,
        effects: &mut Effects,
        step: impl FnOnce(&mut Operation, &mut Turn<'_>) -> Progress,
    ) {
        let mut turn = Self::turn(&mut self.shared, now, effects);
        if let Some(ended) = self.operations.step(id, &mut turn, step) {
            // The client has its answer, but some replicas have not acknowledged yet. If one of them never does, it
            // gets a hint.
            if let Operation::Write(write) = &ended
                && let Some(unacknowledged) = write.unacknowledged(turn.own())
            {
                self.unacknowledged_writes.keep(unacknowledged, &mut turn);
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
                            self.known_writes.remember(write_id, known);
                        }
                        None => self.known_writes.forget(write_id),
                    }
                }
            }
            Operation::Read(read) => self.shared.rebuilds_running -= usize::from(read.is_rebuild()),
            Operation::Scan(_) | Operation::Register(_) | Operation::Forward(_) => {}
        }
    }

    /// Time since the start.
    pub(crate) fn uptime_ms(&self, now: Now) -> u64 {
        now.instant.ms_since(self.started)
    }

    /// Gives the scrub the present tables, so that it deletes the data of dropped ones.
    pub(crate) fn update_scrubbed_tables(&mut self, now: Instant) {
        if let Some(record) = self.shared.consensus.current() {
            self.scrub.on_record(record.tables.iter().map(|table| table.id).collect(), now);
        }
    }

    pub(crate) fn scrub(&self) -> &Scrub {
        &self.scrub
    }

    pub(crate) fn handoff(&self) -> &Handoff {
        &self.handoff
    }

    /// Number of stored hints.
    pub fn hints_waiting(&self) -> u64 {
        let hints = &self.shared.hints;
        hints.all_queues().into_iter().map(|queue| hints.figures(queue).number).sum()
    }

    /// State of the exchanges with each peer, for status requests.
    pub(crate) fn exchange_statuses(&self) -> Vec<ExchangeStatus> {
        self.anti_entropy.statuses()
    }

    /// Virtual nodes in which this replica does not count, each with the tables concerned.
    pub(crate) fn distrusted(&self) -> BTreeMap<VnodeIndex, Distrust> {
        self.recovery.distrusted().collect()
    }

    /// Starts exchanges with the other replicas at once, if the request asks for that.
    pub(crate) fn run_exchanges(&mut self, what: AskRepair, now: Now) {
        if what.run {
            let table = what.table.and_then(|table| self.record()?.table_by_id(table));
            let placement = table.map(Table::placement);
            self.anti_entropy.run(Wanted { placement, vnode: what.vnode }, now.instant);
        }
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    pub(crate) fn shared_mut(&mut self) -> &mut Shared {
        &mut self.shared
    }
}
