//! What the handling of one event has access to: the shared parts of the core, the clocks' readings, and the list of
//! effects. Coordinators and repair get a [`Turn`] with each event.

pub(crate) mod disk_watch;
pub(crate) mod in_flight;
pub(crate) mod overload_backoff;
pub(crate) mod relays;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quoit_protocol::{ClientResponse, Failure, FailureCode, Get, Key, Limits, StageKind, Traced};
use quoit_ring::{
    ClusterRecord, CorrectedClock, HybridClock, HybridTime, NodeId, VnodeIndex, WallTime,
};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{Dot, VersionVector};

use crate::cluster::continuity::Continuity;
use crate::cluster::liveness::Liveness;
use crate::cluster::record::RecordConsensus;
use crate::config::CoreConfig;
use crate::coordinator::operation::{Origin, Routing, not_done};
use crate::event::{ConnectionId, CoreTask, Effect, Effects, StorageAnswer, StorageRequest, Tag};
use crate::messages::context;
use crate::messages::peer::{ChangeForwarded, Forwarded, Refusal};
use crate::observer::counters::Counters;
use crate::observer::hot_keys::HotKeys;
use crate::observer::large_sets::LargeSets;
use crate::observer::load::Load;
use crate::observer::slow_keys::SlowKeys;
use crate::observer::trace::Traces;
use crate::random::Random;
use crate::repair::anti_entropy::TokenBucket;
use crate::repair::hints::Hints;
use crate::replica::{self, ReplicaAnswer, ReplicaRequest};
use crate::shard::actors::Actors;
use crate::shard::foreground::Foreground;
use crate::shard::hedge_delay::HedgeDelay;
use crate::shard::reserved_keys::ReservedKeys;
use crate::shard::share::Share;
use crate::shard::states_in_transit::StatesInTransit;
use crate::shard::two_step_keys::TwoStepKeys;
use crate::time::{Instant, Now};
use crate::turn::disk_watch::{DISK_HANGS, DiskWatch};
use crate::turn::in_flight::InFlight;
use crate::turn::overload_backoff::OverloadBackoff;
use crate::turn::relays::Relays;

/// Maximum number of rebuilds that wait or run. Further requests are ignored: a key that is still incomplete when
/// it is next read, repaired or scrubbed requests its rebuild again.
const REBUILDS_MAX: usize = 64;

/// The connection and the request id of a client's request that is no operation on a key, such as a status request or a
/// change of a table. The answer goes there.
pub(crate) type ClientRequestId = (ConnectionId, u64);

/// A request to rebuild a key at a replica that has lost it or a part of it, from what the other replicas hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rebuild {
    pub(crate) routing: Routing,
    pub(crate) key: Key,
    pub(crate) node: NodeId,
}

/// The parts of the core that all operations share.
pub(crate) struct Shared {
    pub(crate) config: CoreConfig,
    pub(crate) clock: HybridClock,
    /// The wall clock, corrected by the clocks of the peers. It decides when values expire.
    pub(crate) corrected: CorrectedClock,
    pub(crate) liveness: Liveness,
    /// Keeps the cluster record, and takes part in the decision about its next version.
    pub(crate) consensus: RecordConsensus<ClientRequestId>,
    pub(crate) continuity: Continuity,
    pub(crate) random: Random,
    pub(crate) counters: Counters,
    pub(crate) hot_keys: HotKeys,
    pub(crate) large_sets: LargeSets,
    pub(crate) slow_keys: SlowKeys,
    pub(crate) two_step_keys: TwoStepKeys,
    pub(crate) reserved_keys: ReservedKeys,
    pub(crate) states_in_transit: StatesInTransit,
    pub(crate) disk_watch: DiskWatch,
    pub(crate) load: Load,
    pub(crate) foreground: Foreground,
    /// The time that background work may take while clients are active.
    pub(crate) share: Share,
    /// The space of the disk, as the driver has measured it last.
    pub(crate) disk_space: Option<crate::DiskSpace>,
    /// The driver's warning that this space is short.
    pub(crate) space_problem: Option<String>,
    pub(crate) hedge_delay: HedgeDelay,
    /// The delay for reads that need nodes of other datacenters, from the response times of such nodes.
    pub(crate) far_hedge_delay: HedgeDelay,
    pub(crate) hints: Hints,
    /// The floors that were raised since the start. Every replica that counts for the virtual node has applied all
    /// dots up to its floor.
    pub(crate) floors: BTreeMap<VnodeIndex, HybridTime>,
    pub(crate) actors: Actors,
    /// Requests that this node's own replica has refused without asking the storage worker: request id and answer.
    /// The answers are delivered at the end of the event.
    pub(crate) own_refusals: VecDeque<(u64, ReplicaAnswer)>,
    /// Reads of single keys that scans need, with the numbers of their requests. They begin at the end of the event.
    pub(crate) scan_reads: VecDeque<(u64, Get)>,
    /// Answers of the reads that scans have begun for single keys, with the numbers of their requests. They are delivered
    /// at the end of the event.
    pub(crate) scan_answers: VecDeque<(u64, ClientResponse)>,
    /// Rebuilds that have not begun, and the number of those that run.
    pub(crate) rebuild_queue: VecDeque<Rebuild>,
    pub(crate) rebuilds_running: usize,
    pub(crate) traces: Traces,
    /// The operations of each client that have not been answered.
    pub(crate) in_flight: InFlight,
    pub(crate) overload_backoff: OverloadBackoff,
    /// Number of requests that the storage worker has not answered.
    pub(crate) in_storage: usize,
    /// The lease that is being made durable.
    pub(crate) lease_wanted: HybridTime,
    /// Correction from this node's wall clock to the median of its peers, in ms; 0 while the difference is within
    /// `clock_offset_ms_max`.
    pub(crate) clock_correction_ms: i64,
    /// Why this node coordinates neither writes nor reads of values that expire, as text for people: its clock is
    /// wrong. `None` if it coordinates them.
    pub(crate) clock_problem: Option<String>,
    /// The fastest known wall clock minus this node's monotonic clock, in ms.
    pub(crate) fastest_ahead_ms: i64,
    /// The latest failure of the storage, as text for people; `None` once a write has succeeded again.
    pub(crate) storage_problem: Option<String>,
    /// Whether this node holds data of virtual nodes in which it has no seat any more, and the present owners may lack
    /// some of it (see [`crate::membership`]).
    pub(crate) has_leftovers: bool,
    /// Virtual nodes without a seat in which this node has found keys that the present owners may lack.
    pub(crate) unsent: BTreeSet<VnodeIndex>,
    /// Virtual nodes whose keys the scrub deletes: this node has handed them over, and its store distrusts them.
    pub(crate) to_delete: BTreeSet<VnodeIndex>,
    /// Whether members have changed without this node: a peer with a newer record has refused a request because of its
    /// configuration number.
    pub(crate) has_missed_changes: bool,
    /// Requests that a replica of another datacenter is to hand on to its neighbours.
    pub(crate) relays: Relays,
    /// Limits the repair traffic with other datacenters.
    pub(crate) distance_bucket: TokenBucket,
}

impl Shared {
    /// Whether a node is up and takes part in exchanges. A member that was declared dead may run again, but refuses them.
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        self.liveness.is_up(node) && !self.is_dead(node)
    }

    /// Whether the record in force declares a member dead.
    fn is_dead(&self, node: NodeId) -> bool {
        self.consensus.current().is_some_and(|record| record.is_dead(node))
    }

    pub(crate) fn new(
        config: CoreConfig,
        consensus: RecordConsensus<ClientRequestId>,
        continuity: Continuity,
        random: Random,
        lease: HybridTime,
        corrected: CorrectedClock,
        hints: Hints,
    ) -> Self {
        Self {
            share: Share::new(config.foreground_wait_ms),
            distance_bucket: TokenBucket::of_distance(&config),
            hedge_delay: HedgeDelay::new(config.read_patience_ms),
            far_hedge_delay: HedgeDelay::new(config.far_patience_ms),
            floors: BTreeMap::new(),
            traces: Traces::new(config.node),
            config,
            clock: HybridClock::recover(lease),
            corrected,
            liveness: Liveness::default(),
            consensus,
            continuity,
            random,
            counters: Counters::default(),
            hot_keys: HotKeys::default(),
            large_sets: LargeSets::default(),
            slow_keys: SlowKeys::default(),
            two_step_keys: TwoStepKeys::default(),
            reserved_keys: ReservedKeys::default(),
            states_in_transit: StatesInTransit::default(),
            disk_watch: DiskWatch::default(),
            load: Load::default(),
            foreground: Foreground::default(),
            disk_space: None,
            space_problem: None,
            hints,
            actors: Actors::default(),
            own_refusals: VecDeque::new(),
            scan_answers: VecDeque::new(),
            scan_reads: VecDeque::new(),
            rebuild_queue: VecDeque::new(),
            rebuilds_running: 0,
            in_flight: InFlight::default(),
            overload_backoff: OverloadBackoff::default(),
            in_storage: 0,
            lease_wanted: HybridTime::ZERO,
            clock_correction_ms: 0,
            clock_problem: None,
            fastest_ahead_ms: i64::MIN,
            storage_problem: None,
            has_leftovers: false,
            unsent: BTreeSet::new(),
            to_delete: BTreeSet::new(),
            has_missed_changes: false,
            relays: Relays::default(),
        }
    }

    /// Whether members have ever changed, as far as this node knows. Until then, the owners of keys never change.
    pub(crate) fn may_owners_change(&self) -> bool {
        let has_layout = |record: &ClusterRecord| record.layout.is_some();
        self.has_missed_changes || self.consensus.current().is_some_and(has_layout)
    }

    /// Adopts the hybrid time of a peer's message, unless it is beyond [`Shared::time_bound`]. Otherwise one node
    /// with a wrong clock would push the whole cluster into the future. Ignoring such a time is safe: if a replica
    /// holds a later dot, it refuses the write with `Older`.
    pub(crate) fn adopt_peer_time(&mut self, time: HybridTime, now: Now) {
        if time <= self.time_bound(now) {
            self.clock.observe(time);
        }
    }

    /// The latest hybrid time that is adopted from a message. It depends on the corrected wall clock only. A bound
    /// relative to the hybrid time seen so far could be pushed further with each message.
    pub(crate) fn time_bound(&self, now: Now) -> HybridTime {
        let wall = WallTime(now.wall.0.saturating_add_signed(self.clock_correction_ms));
        HybridTime::at(wall).plus_ms(self.config.clock_offset_ms_max)
    }

    /// Makes a disk that hangs the problem of the storage, until the disk answers. A failure says more, so it stays.
    pub(crate) fn note_hanging_disk(&mut self) {
        if self.disk_watch.hangs() {
            self.storage_problem.get_or_insert_with(|| DISK_HANGS.to_owned());
        } else {
            self.storage_problem.take_if(|problem| problem == DISK_HANGS);
        }
    }

    /// Notes that the storage worker has answered.
    pub(crate) fn on_storage_answered(&mut self, tag: Tag, answer: &StorageAnswer) {
        self.disk_watch.on_answered(tag, answer);
        self.note_hanging_disk();
        // Not counted: requests for the cluster record, of which there is one at a time, and `Prepared`, which
        // another answer to the same request follows.
        let counted = !matches!(tag, Tag::Core(CoreTask::Vote | CoreTask::Record))
            && !matches!(answer, StorageAnswer::Prepared(_));
        if counted {
            assert!(self.in_storage > 0, "storage answers what it was asked, once");
            self.in_storage -= 1;
        }
    }
}

/// Access to the core's shared parts while one event is handled.
pub(crate) struct Turn<'a> {
    pub(crate) now: Now,
    pub(crate) shared: &'a mut Shared,
    pub(crate) effects: &'a mut Effects,
}

impl Turn<'_> {
    pub(crate) fn instant(&self) -> Instant {
        self.now.instant
    }

    /// Counts a client's request for a key.
    pub(crate) fn count_request(&mut self, key: &StoredKey, is_write: bool) {
        self.shared.hot_keys.note(key, is_write, self.now.instant);
        self.shared.load.note(key.table(), key.token(), is_write);
    }

    /// The hybrid time that requests and answers carry.
    pub(crate) fn time(&self) -> HybridTime {
        self.shared.clock.read(self.now.wall)
    }

    pub(crate) fn own(&self) -> NodeId {
        self.shared.config.node
    }

    pub(crate) fn limits(&self) -> Limits {
        self.shared.config.limits
    }

    /// The cluster record in force.
    ///
    /// # Errors
    /// The failure for the client, while this node has no record.
    pub(crate) fn record(&self) -> Result<&ClusterRecord, Failure> {
        self.shared.consensus.current().ok_or_else(|| {
            not_done(
                FailureCode::NotServing,
                "the cluster has no record yet: a majority of its initial members must be up once",
            )
        })
    }

    /// Whether the node is this one or connected to it.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        // A member that was declared dead may be connected, but no move copies what it acknowledges.
        node == self.own()
            || (self.shared.liveness.is_connected(node) && !self.shared.is_dead(node))
    }

    /// Draws a new dot for a write in a virtual node. `stands_in_for` is the primary in whose place this node
    /// stores the write, if it is a fallback.
    ///
    /// # Errors
    /// The failure for the client, while the clock's lease is being renewed.
    pub(crate) fn draw_dot(
        &mut self,
        vnode: VnodeIndex,
        stands_in_for: Option<NodeId>,
    ) -> Result<Dot, Failure> {
        let seen = self.shared.clock.last();
        let time = self
            .shared
            .clock
            .issue(self.now.wall)
            .map_err(|error| not_done(FailureCode::NotServing, error.to_string()))?;
        assert!(time > seen, "a dot is greater than all that the node has seen");
        let Shared { actors, random, config, .. } = &mut *self.shared;
        let actor = match stands_in_for {
            Some(primary) => actors.of_stand_in(primary, random),
            None => actors.of_replica(vnode, config.node, random),
        };
        Ok(Dot { time, actor })
    }

    /// Sends a request to a replica, or to this node's own one.
    pub(crate) fn ask(&mut self, node: NodeId, request: u64, message: ReplicaRequest) {
        if node == self.own() {
            self.ask_own(request, &message);
        } else {
            self.shared.liveness.on_asked(node, self.now.instant);
            if message.head().trace.is_some() {
                let now = self.now.instant;
                self.shared.traces.on_asked(request, node, StageKind::Replica, now);
            }
            let message = message.into_message();
            self.effects.push(Effect::ToPeer { to: node, request, message });
        }
    }

    fn ask_own(&mut self, request: u64, message: &ReplicaRequest) {
        let admitted = match self.shared.consensus.current() {
            _ if !self.shared.continuity.is_confirmed() => Err(Refusal::Recovering),
            Some(record) => {
                replica::admit(record, self.own(), message, self.shared.config.message_bytes_max)
                    .and_then(|storage| self.verify_disk(storage))
            }
            None => Err(Refusal::WrongConfiguration),
        };
        match admitted {
            Ok(storage) => {
                self.before_merge(message);
                let until = self.instant().plus_ms(u64::from(message.head().deadline_ms));
                self.ask_storage(Tag::Operation(request), storage, until);
            }
            Err(refusal) => {
                let answer = message.refused(refusal);
                self.shared.own_refusals.push_back((request, answer));
            }
        }
    }

    /// Refuses a request that has to write while the disk hangs. Its coordinator can then turn to others at once, and the
    /// storage worker's queue keeps room for reads.
    pub(crate) fn verify_disk(&self, request: StorageRequest) -> Result<StorageRequest, Refusal> {
        match self.shared.disk_watch.hangs() && !request.is_read() {
            true => Err(Refusal::Storage(DISK_HANGS.to_owned())),
            false => Ok(request),
        }
    }

    /// Must be called before a merge request reaches this node's storage worker. If the merge is a rebuild, this
    /// node has lost data of the key, perhaps also dots that it created itself. It then needs a new actor (see
    /// [`Actors`]).
    pub(crate) fn before_merge(&mut self, message: &ReplicaRequest) {
        if let ReplicaRequest::Merge(merge) = message
            && merge.rebuild
        {
            self.shared.actors.remove(merge.head.vnode);
        }
    }

    /// Whether the owners of the virtual node and the table are the same as when the operation began. No request
    /// may be served under an outdated configuration.
    pub(crate) fn is_current(&self, routing: Routing) -> bool {
        self.shared.consensus.current().is_some_and(|record| {
            record.configuration(routing.vnode) == routing.configuration
                && record.table_by_id(routing.table).is_some()
        })
    }

    /// Whether the storage worker's queue is full.
    pub(crate) fn is_storage_full(&self) -> bool {
        self.shared.in_storage >= self.shared.config.storage_requests_max
    }

    /// Sends a request to the storage worker, which drops it after `until`.
    pub(crate) fn ask_storage(&mut self, tag: Tag, mut request: StorageRequest, until: Instant) {
        self.shared.in_storage += 1;
        self.shared.disk_watch.on_asked(tag, &request);
        if let StorageRequest::FallbackWrite { write, .. } = &mut request {
            let time = self.time();
            self.shared.hints.before_stand_in(write, time);
        }
        self.effects.push(Effect::ToStorage { tag, request, until: Some(until) });
    }

    /// Sends a request of the core itself to the storage worker. It has no deadline.
    pub(crate) fn ask_storage_for_core(&mut self, task: CoreTask, request: StorageRequest) {
        self.shared.in_storage += 1;
        self.shared.disk_watch.on_asked(Tag::Core(task), &request);
        self.effects.push(Effect::ToStorage { tag: Tag::Core(task), request, until: None });
    }

    /// Requests the rebuild of a key at a replica that has lost it or a part of it. This node reads the key from
    /// the other replicas at the end of the event.
    pub(crate) fn request_rebuild(&mut self, routing: Routing, key: Key, node: NodeId) {
        let rebuild = Rebuild { routing: Routing { trace: None, ..routing }, key, node };
        let shared = &mut self.shared;
        if shared.rebuild_queue.len() + shared.rebuilds_running < REBUILDS_MAX
            && !shared.rebuild_queue.contains(&rebuild)
        {
            shared.rebuild_queue.push_back(rebuild);
        }
    }

    /// Answers the request that an operation was begun for.
    pub(crate) fn reply(&mut self, origin: Origin, mut response: ClientResponse) {
        if let Some(failure) = self.expiry_problem(&response) {
            response = failure.into();
        }
        // The client's session carries this time to the next node, so that a value that has expired here is not
        // live again there.
        let time = self.time().max(self.expiry_time());
        match &mut response {
            ClientResponse::Got(got) => got.time = time,
            ClientResponse::Written(written) => written.time = time,
            ClientResponse::Changed(changed) => changed.time = time,
            ClientResponse::Page(page) => page.time = time,
            ClientResponse::Failure(failure) => failure.time = time,
            ClientResponse::Welcome(_)
            | ClientResponse::Record(_)
            | ClientResponse::Status(_)
            | ClientResponse::Snapshots(_)
            | ClientResponse::Origins(_)
            | ClientResponse::Access(_)
            | ClientResponse::Members(_)
            | ClientResponse::Traced(_) => {}
        }
        self.send_trace(origin, &response);
        if matches!(origin, Origin::Client { .. } | Origin::Peer { .. }) {
            self.shared.counters.on_response(&response);
        }
        match origin {
            Origin::Client { connection, request } => {
                if self.shared.in_flight.end(connection, request) {
                    self.shared.overload_backoff.on_done();
                }
                self.effects.push(Effect::ToClient { connection, request, message: response });
            }
            Origin::Peer { node, request } => {
                let message = match response {
                    ClientResponse::Written(written) => {
                        Box::new(Forwarded { result: Ok(written) }).into()
                    }
                    ClientResponse::Changed(changed) => {
                        Box::new(ChangeForwarded { changed: *changed }).into()
                    }
                    ClientResponse::Failure(failure) => {
                        Box::new(Forwarded { result: Err(failure) }).into()
                    }
                    other => unreachable!("a forwarded write is not answered by {other:?}"),
                };
                self.effects.push(Effect::ToPeer { to: node, request, message });
            }
            Origin::Scan { request } => self.shared.scan_answers.push_back((request, response)),
            Origin::Nobody => {}
        }
    }

    /// Answers a coordinator that asked this replica.
    pub(crate) fn answer_peer(
        &mut self,
        (to, request): (NodeId, u64),
        answer: ReplicaAnswer,
        takes_floor: bool,
    ) {
        let now = self.instant();
        if let Some(report) = self.shared.traces.end_serving(to, request, now) {
            self.effects.push(Effect::ToPeer { to, request, message: report.into() });
        }
        let message = answer.into_message(self.time(), takes_floor);
        self.effects.push(Effect::ToPeer { to, request, message });
    }

    /// Sends the trace of a request, if it is traced, ahead of its answer.
    fn send_trace(&mut self, origin: Origin, response: &ClientResponse) {
        let now = self.instant();
        let Some(ended) = self.shared.traces.end(origin, now) else { return };
        if let Some(finished) = ended.finished(response) {
            self.effects.push(Effect::Traced(Box::new(finished)));
        }
        let report = ended.report;
        match origin {
            Origin::Client { connection, request } => {
                let message = Traced { stages: report.stages }.into();
                self.effects.push(Effect::ToClient { connection, request, message });
            }
            Origin::Peer { node, request } => {
                self.effects.push(Effect::ToPeer { to: node, request, message: report.into() });
            }
            Origin::Scan { .. } | Origin::Nobody => {}
        }
    }

    /// Answers the request that an operation was begun for with a failure.
    pub(crate) fn refuse(&mut self, origin: Origin, failure: Failure) {
        self.reply(origin, failure.into());
    }

    /// The context that covers the versions in `seen`, for the client's next write of the key.
    pub(crate) fn seal_context(&self, key: &StoredKey, seen: &VersionVector) -> Bytes {
        match self.shared.consensus.current() {
            Some(record) => context::seal(record.cluster, record.ring_key, key, seen),
            None => Bytes::new(),
        }
    }

    /// Sorts replicas by expected response time: this node first, then healthy, slow and unreachable peers. Ties
    /// rotate with the number `rotation`. Callers pass a number that differs between operations, so that equal
    /// replicas share the load. If datacenters count separately, those of this one come before all others.
    pub(crate) fn by_responsiveness(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        rotation: u64,
    ) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = nodes.collect();
        if !nodes.is_empty() {
            let shift = usize::try_from(rotation).unwrap_or(0) % nodes.len();
            nodes.rotate_left(shift);
        }
        nodes.sort_by_key(|node| {
            if *node == self.own() { 0 } else { 1 + self.shared.penalty(*node, self.now.instant) }
        });
        if let Some(record) = self.shared.consensus.current() {
            record.near_first(self.own(), &mut nodes);
        }
        nodes
    }
}
