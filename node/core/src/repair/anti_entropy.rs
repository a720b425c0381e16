//! Anti-entropy: replicas continuously compare everything that they hold, and merge the differences in both
//! directions (DeCandia et al., "Dynamo", section 4.7).
//!
//! - An **exchange** compares this node with one peer (`exchange`). Each node begins an exchange with every peer
//!   about once per `repair_interval_ms`, and runs at most one with each peer at a time. For each placement
//!   in use, the two compare the roots of all virtual nodes that they share.
//! - A **job** makes one virtual node equal (`job`). It walks down the digest trees to the leaves that differ,
//!   finds the keys that differ there, and sends and receives what differs. Values are sent together with their
//!   sibling sets.
//! - The peer answers each request on its own and remembers nothing (`serve`).
//! - While owners change, a **transfer** copies one virtual node to or from a node that is no owner (`transfer`).
//!
//! An exchange may stop at any point: what it has merged stays merged, and the next one finds fewer differences.
//! Sibling sets are sent whole and merged, so writes may continue during an exchange, and late messages do no harm.
//!
//! When a job has ended without unknown keys at the peer, everything that the peer held when the exchange began is
//! durable here. That is reported as [`Merged`], on which refills (`repair::recovery`) and floors (`repair::settle`)
//! rely.
//!
//! **Floors.** Both replicas leave out what may be garbage-collected under the higher of their two floors. A replica
//! with a lower floor than a trusted peer accepts the peer's deletions: it removes what it holds at or before the
//! peer's floor and the peer lacks.
//!
//! **While members join and leave** (see `membership`), there may be a new version of the record every second. So
//! exchanges do not depend on the version, but on the configuration number of each virtual node: see `exchange::fence`
//! and `serve::fence`. Virtual nodes in a joint configuration are left out.
//!
//! **Limits.** The number of jobs follows the round trip (`repair::window`).
//! A message has at most [`ITEMS_MAX`] keys, and
//! [`ROW_BYTES_MAX`] bytes of rows or a single row. A token bucket limits the rate of transfers (`rate_limit`). While
//! clients are active, each side also keeps to its share of the time (`crate::shard::share`).
//!
//! **Other datacenters.** If datacenters count separately, exchanges with nodes of other ones are rarer, and have an
//! additional rate limit. They also begin as soon as a lost connection is back, because writes may have been missed.

mod context;
mod exchange;
mod job;
mod pending_request;
mod rate_limit;
mod removal;
mod schedule;
pub(crate) mod serve;
pub(crate) mod transfer;

use std::collections::BTreeMap;

use quoit_protocol::status::ExchangeStatus;
use quoit_ring::{ClusterRecord, HybridTime, NodeId, Placement, ShardId, VnodeIndex};
use quoit_storage::layout::StoredKey;

use self::context::ExchangeContext;
use self::exchange::{Exchange, Requester};
use self::job::Failure;
pub(super) use self::pending_request::large_row_ms;
pub(crate) use self::rate_limit::TokenBucket;
pub(crate) use self::removal::Removal;
pub(crate) use self::schedule::Wanted;
use crate::config::CoreConfig;
use crate::event::{StorageAnswer, Tag};
use crate::messages::operation::Routing;
use crate::messages::parts::client_key;
use crate::messages::peer::{PeerMessage, Pushed, Reconciled};
use crate::random::Random;
use crate::shard::pacing::Pacing;
use crate::shard::share::Work;
use crate::time::Instant;
use crate::turn::Turn;

/// Maximum number of exchanges that this node runs at a time.
const EXCHANGES_MAX: usize = 4;
/// Maximum number of exchanges in a row that leave virtual nodes to the peer's refill.
const SKIPS_MAX: u8 = 8;
/// Maximum number of roots in a message. Computing this many blocks the storage writer for about a millisecond.
pub(crate) const ROOTS_MAX: usize = 256;
/// Maximum number of tree nodes in a message.
pub(crate) const NODES_MAX: usize = 1_024;
/// Maximum number of key digests in a message.
pub(crate) const ITEMS_MAX: usize = 4_096;
/// Maximum number of rows in a message.
pub(crate) const ROWS_MAX: usize = 4_096;
/// Maximum size of the rows in a message, in bytes. A single row may be larger.
pub(crate) const ROW_BYTES_MAX: usize = 1 << 20;
/// Maximum size of the changes in a message, in bytes.
const CHANGES_BYTES_MAX: usize = 2 << 20;
/// How long a peer is assumed to be busy with clients after it has said so, in milliseconds.
pub(super) const PEER_BUSY_MS: u64 = 1_000;
/// How long a request of an exchange may take before the exchange fails.
const STEP_MS: u64 = 10_000;
/// Minimum pause after an exchange that failed. A random part of up to the same length is added.
const RETRY_MS: u64 = 5_000;
/// Pause after the first exchange of a refill, and after one in which promises have kept this replica from merging keys of `register` tables.
/// There may be more such keys than rebuilds that run at a time, above all after a restart of this replica.
const AGAIN_MS: u64 = 1_000;
/// Minimum pause between meeting a peer and the first exchange with it. A random part of up to the same length is
/// added.
const FIRST_MS: u64 = 2_000;

/// Everything that a peer held of a virtual node, in tables of one placement, is durable here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Merged {
    pub(crate) vnode: VnodeIndex,
    pub(crate) placement: Placement,
    pub(crate) peer: NodeId,
    /// Whether the peer trusts its virtual node. If not, the peer itself has lost data there.
    pub(crate) is_trusted: bool,
    /// When the exchange began, in hybrid time. Writes that the peer received later may be missing here.
    pub(crate) since: HybridTime,
    /// When the exchange began, by this node's monotonic clock.
    pub(crate) began: Instant,
    /// Whether this replica trusts its virtual node, and everything that it held is durable at the peer.
    pub(crate) is_scattered: bool,
    /// The greatest floor that the peer has reported during the comparison, if it was higher than this replica's.
    pub(crate) catches_up_to: Option<HybridTime>,
    /// Whether keys are left out that are damaged at the peer. Such a merge counts only after a power failure.
    pub(crate) lacks_damaged: bool,
}

/// The exchanges of this node.
pub(crate) struct AntiEntropy {
    peers: BTreeMap<NodeId, Peer>,
    /// The requests that are not answered yet, by number: the peer of the exchange, and the part of the exchange that
    /// waits for the answer.
    requests: BTreeMap<u64, (NodeId, Requester)>,
    /// Number of the last request.
    last_request: u64,
    random: Random,
    /// Limits the transfers of all exchanges together.
    bucket: TokenBucket,
    wake: Option<Instant>,
    /// Reports that [`AntiEntropy::take_merged`] has not returned yet.
    merged: Vec<Merged>,
    /// When the last exchange began that found or made a virtual node equal, by virtual node, placement and
    /// peer.
    compared: BTreeMap<(VnodeIndex, Placement, NodeId), HybridTime>,
    /// Whether this node refills lost data. Then it compares itself with other datacenters as often as with its own.
    is_refilling: bool,
    /// The damaged blocks that this replica wants to give up.
    pub(crate) removal: Option<Removal>,
}

/// A peer, and the exchange with it.
struct Peer {
    /// When the next exchange may begin.
    next_at: Instant,
    /// When the next regular exchange is due. Exchanges that compare only a part do not postpone it.
    regular_at: Instant,
    exchange: Option<Exchange>,
    /// Until when the peer is assumed to be busy with clients.
    busy_until: Instant,
    last: Option<LastExchange>,
    /// What an operator, or another part of the node, has asked to compare as soon as possible.
    wanted: Option<Wanted>,
    /// Number of attempts that this peer of the same datacenter still gets before a refill turns to other datacenters.
    first_tries: u8,
    /// Number of exchanges in a row that have left virtual nodes to the peer's refill.
    skips: u8,
}

/// How the last exchange with a peer ended.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LastExchange {
    ended: HybridTime,
    /// Why the exchange failed; `None` if it succeeded.
    failure: Option<String>,
}

/// The virtual nodes of a shard of which both nodes are replicas, ascending. Those in a joint configuration are left out: during
/// this time, which is short, only the learner copies data.
pub(crate) fn shared_vnodes(
    record: &ClusterRecord,
    placement: Placement,
    (one, shard): (NodeId, ShardId),
    two: NodeId,
) -> Vec<VnodeIndex> {
    let is_shared = |vnode: &VnodeIndex| {
        record.is_primary(one, *vnode, placement)
            && record.is_primary(two, *vnode, placement)
            && !record.is_joint(*vnode)
    };
    shard.vnodes(record.vnodes).filter(is_shared).collect()
}

impl AntiEntropy {
    pub(crate) fn new(config: &CoreConfig, mut random: Random, now: Instant) -> Self {
        Self {
            peers: BTreeMap::new(),
            requests: BTreeMap::new(),
            // Random, because a peer may still answer requests that this node sent before it restarted.
            last_request: random.draw(),
            random,
            bucket: TokenBucket::new(config, now),
            wake: Some(now),
            merged: Vec::new(),
            compared: BTreeMap::new(),
            is_refilling: false,
            removal: None,
        }
    }

    /// When [`AntiEntropy::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.wake
    }

    /// Whether this node refills lost data.
    pub(crate) fn is_refilling(&self) -> bool {
        self.is_refilling
    }

    /// Returns what was merged since the last call.
    pub(crate) fn take_merged(&mut self) -> Vec<Merged> {
        std::mem::take(&mut self.merged)
    }

    pub(crate) fn has_merged(&self) -> bool {
        !self.merged.is_empty()
    }

    /// Remembers when a virtual node was last equal at this node and a peer.
    pub(crate) fn note_compared(&mut self, merged: Merged) {
        let Merged { vnode, placement, peer, since, .. } = merged;
        self.compared.insert((vnode, placement, peer), since);
    }

    /// For each other replica of a virtual node: when the last exchange began after which everything that the replica
    /// had held was durable here.
    pub(crate) fn compared(
        &self,
        vnode: VnodeIndex,
        placement: Placement,
    ) -> impl Iterator<Item = (NodeId, HybridTime)> {
        let (first, last) = (NodeId(0), NodeId(u64::MAX));
        let all = self.compared.range((vnode, placement, first)..=(vnode, placement, last));
        all.map(|((.., peer), since)| (*peer, *since))
    }

    /// Begins exchanges with all peers as soon as possible, also if periodic exchanges are switched off.
    pub(crate) fn run(&mut self, wanted: Wanted, now: Instant) {
        for peer in self.peers.values_mut() {
            peer.wanted = Some(wanted.and(peer.wanted));
            peer.next_at = now;
        }
        self.wake = Some(now);
    }

    /// The exchanges with each peer, for `quoit repair status`.
    pub(crate) fn statuses(&self) -> Vec<ExchangeStatus> {
        let status = |(id, peer): (&NodeId, &Peer)| ExchangeStatus {
            peer: *id,
            ended: peer.last.as_ref().map_or(HybridTime::ZERO, |last| last.ended),
            failure: peer.last.as_ref().and_then(|last| last.failure.clone()),
            running: peer.exchange.as_ref().map(Exchange::status),
        };
        self.peers.iter().map(status).collect()
    }

    /// Begins exchanges that are due, sends messages that had to wait, and ends exchanges without an answer in time.
    /// `is_refilling` is whether this node refills lost data.
    pub(crate) fn on_deadline(
        &mut self,
        is_refilling: bool,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        if self.wake.is_none_or(|wake| wake > turn.instant()) {
            return;
        }
        self.follow_members(turn);
        self.follow_refill(is_refilling, turn);
        let now = turn.instant();
        // The peer whose last exchange is oldest comes first. In the order of ids, the first peers could keep the others waiting for ever.
        let mut peers: Vec<NodeId> = self.peers.keys().copied().collect();
        peers.sort_by_key(|id| self.peers[id].last.as_ref().map(|last| last.ended));
        for id in peers {
            let running = self.peers.values().filter(|peer| peer.exchange.is_some()).count();
            let interval_ms = self.interval_ms(id, turn);
            let may_begin = self.may_begin(id, turn);
            let Some(peer) = self.peers.get_mut(&id) else { continue };
            let is_due =
                peer.next_at <= now && may_begin && (peer.wanted.is_some() || interval_ms > 0);
            let mut result = Ok(());
            match &mut peer.exchange {
                Some(exchange) if exchange.is_late(now) => {
                    result = Err(Failure::Refused("it did not answer in time".to_owned()));
                }
                Some(_) => {}
                None if is_due && running < EXCHANGES_MAX => {
                    let wanted = peer.take_wanted(interval_ms, now);
                    peer.exchange = Exchange::begin(id, peer.skips < SKIPS_MAX, wanted, turn);
                    if peer.exchange.is_none() {
                        (peer.next_at, peer.first_tries) = (now.plus_ms(FIRST_MS), 0);
                    }
                }
                None => continue,
            }
            if result.is_ok() {
                result = self.continue_exchange(id, turn, pacing, Exchange::resume);
            }
            self.end_if_over(id, result, turn);
        }
        self.set_wake(turn);
    }

    /// Adds and removes peers, as the record in force has them.
    fn follow_members(&mut self, turn: &mut Turn<'_>) {
        let own = turn.own();
        let members: Vec<NodeId> =
            turn.cluster.consensus.members().filter(|member| *member != own).collect();
        let before = self.peers.len();
        self.peers.retain(|id, _| members.contains(id));
        if self.peers.len() < before {
            self.requests.retain(|_, (peer, _)| members.contains(peer));
            self.compared.retain(|(.., peer), _| members.contains(peer));
        }
        for id in members {
            let jitter = self.random.below(FIRST_MS);
            let next_at = turn.instant().plus_ms(FIRST_MS + jitter);
            self.peers.entry(id).or_insert(Peer {
                next_at,
                regular_at: next_at,
                exchange: None,
                busy_until: Instant::default(),
                last: None,
                wanted: None,
                // A wiped node may learn of its loss before it knows the members.
                first_tries: if self.is_refilling && !turn.cluster.is_far(id) {
                    schedule::FIRST_TRIES
                } else {
                    0
                },
                skips: 0,
            });
        }
    }

    /// The storage worker has answered a request of an exchange.
    pub(crate) fn on_storage(
        &mut self,
        number: u64,
        answer: StorageAnswer,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        let Some((id, requester)) = self.requests.remove(&number) else { return };
        let result = self.continue_exchange(id, turn, pacing, |exchange, context, turn| {
            exchange.on_storage(requester, answer, context, turn)
        });
        self.end_if_over(id, result, turn);
        self.set_wake(turn);
    }

    /// A peer has answered a request of an exchange.
    pub(crate) fn on_peer(
        &mut self,
        from: NodeId,
        number: u64,
        message: PeerMessage,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        // An answer from another node than the one that was asked must not use up the request.
        let requester = match self.requests.get(&number) {
            Some((id, requester)) if *id == from => *requester,
            Some(_) | None => return,
        };
        self.requests.remove(&number);
        if is_from_busy_peer(&message)
            && let Some(peer) = self.peers.get_mut(&from)
        {
            peer.busy_until = turn.instant().plus_ms(PEER_BUSY_MS);
        }
        let result = self.continue_exchange(from, turn, pacing, |exchange, context, turn| {
            exchange.on_peer(requester, message, context, turn)
        });
        self.end_if_over(from, result, turn);
        self.set_wake(turn);
    }

    /// The connection to a peer was lost: the exchange with it fails. If the peer is in another datacenter, the next one
    /// begins as soon as the connection is back.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId, turn: &mut Turn<'_>) {
        if turn.cluster.is_far(node)
            && let Some(peer) = self.peers.get_mut(&node)
        {
            peer.bring_forward(turn.instant());
        }
        if self.peers.get(&node).is_some_and(|peer| peer.exchange.is_some()) {
            let result = Err(Failure::Refused("the connection was lost".to_owned()));
            self.end_if_over(node, result, turn);
            self.set_wake(turn);
        }
    }

    /// Calls the exchange with a peer, if there is one.
    fn continue_exchange(
        &mut self,
        id: NodeId,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
        call: impl FnOnce(&mut Exchange, &mut ExchangeContext<'_>, &mut Turn<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let work = if self.is_refilling { Work::Refill } else { Work::AntiEntropy };
        let Self { peers, requests, last_request, bucket, merged, removal, .. } = self;
        let others = peers.iter().filter(|(other, _)| **other != id);
        let claimed = others.flat_map(|(_, it)| &it.exchange).flat_map(Exchange::claims).collect();
        let Some(peer) = peers.get_mut(&id) else { return Ok(()) };
        let now = turn.instant();
        let is_busy = peer.busy_until > now || pacing.foreground.is_busy(now);
        let mut context = ExchangeContext {
            peer: id,
            requests,
            last_request,
            bucket,
            pacing,
            merged,
            removal: removal.as_ref(),
            claimed,
            is_busy,
            work,
        };
        match &mut peer.exchange {
            Some(exchange) => call(exchange, &mut context, turn),
            None => Ok(()),
        }
    }

    /// Ends the exchange with a peer if everything is compared or if it has failed, and plans the next one. Keys that
    /// are incomplete on one of the two replicas are rebuilt in any case.
    fn end_if_over(&mut self, id: NodeId, result: Result<(), Failure>, turn: &mut Turn<'_>) {
        let interval = self.interval_ms(id, turn);
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let Some(exchange) = &mut peer.exchange else { return };
        for (is_peers, key) in exchange.take_unknown() {
            request_rebuild(key, if is_peers { id } else { turn.own() }, turn);
        }
        let now = turn.instant();
        let failure = match result {
            Ok(()) if !exchange.is_over() => return,
            Ok(()) => {
                // The pause is between 3/4 and 5/4 of the interval, so that the exchanges of different nodes drift
                // apart.
                let jitter = self.random.below(interval / 2 + 1);
                let pause_ms = interval - interval / 4 + jitter;
                // The first exchange of a refill brings the data and raises the floors. Only the next one counts.
                let is_first = self.is_refilling && peer.first_tries > 0;
                peer.next_at = now.plus_ms(match exchange.is_blocked() || is_first {
                    true => pause_ms.min(AGAIN_MS),
                    false => pause_ms,
                });
                turn.observer.counters.exchanges += 1;
                None
            }
            Err(failure) => {
                let jitter = self.random.below(RETRY_MS);
                peer.next_at = now.plus_ms(RETRY_MS.min(interval) + jitter);
                turn.observer.counters.failed_exchanges += 1;
                Some(failure)
            }
        };
        if let Some(Failure::Malformed(what)) = failure {
            turn.refuse_malformed(id, what);
        }
        let counters = &mut turn.observer.counters;
        let transferred = exchange.transferred();
        counters.repair_keys_in += transferred.keys_in;
        counters.repair_keys_out += transferred.keys_out;
        counters.repair_bytes_in += transferred.bytes_in;
        counters.repair_bytes_out += transferred.bytes_out;
        peer.skips = if exchange.has_skipped { peer.skips + 1 } else { 0 };
        let asked = exchange.wanted();
        peer.on_ended(asked, failure.is_some(), now);
        peer.exchange = None;
        // Late answers must not reach the next exchange with this peer, which would take them for its own.
        self.requests.retain(|_, (peer, _)| *peer != id);
        let failure = failure.map(|failure| failure.to_string());
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.last = Some(LastExchange { ended: turn.time(), failure });
        }
    }
}

/// Whether a peer says in its answer that clients are active there.
fn is_from_busy_peer(answer: &PeerMessage) -> bool {
    matches!(
        answer,
        PeerMessage::Reconciled(Reconciled { is_busy: true, .. })
            | PeerMessage::Pushed(Pushed { is_busy: true, .. })
    )
}

/// Starts a rebuild of a key at a node where it is incomplete.
pub(crate) fn request_rebuild(key: StoredKey, node: NodeId, turn: &mut Turn<'_>) {
    let Some(record) = turn.cluster.consensus.current() else { return };
    let Some(table) = record.table_by_id(key.table()) else { return };
    let routing = Routing::new(record, table, record.vnodes.vnode_of(key.token()));
    turn.outbox.request_rebuild(routing, client_key(&key), node);
}

/// Asks the storage worker for a step of an exchange.
fn ask_storage_step(number: u64, request: crate::event::StorageRequest, turn: &mut Turn<'_>) {
    let until = turn.instant().plus_ms(STEP_MS);
    turn.outbox.ask_storage(Tag::Exchange(number), request, until);
}
