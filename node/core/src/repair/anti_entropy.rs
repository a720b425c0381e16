//! Anti-entropy: replicas continuously compare everything that they hold, and merge the differences in both
//! directions (DeCandia et al., "Dynamo", section 4.7).
//!
//! - An **exchange** compares this node with one peer (`exchange`). Each node begins an exchange with every peer
//!   about once per `repair_interval_ms`, and runs at most one with each peer at a time. For each placement
//!   in use, the two compare the roots of all virtual nodes that they share.
//! - A **transfer** makes one virtual node equal (`transfer`). Its **job** (`job`) walks down the digest trees to the leaves that differ,
//!   finds the keys that differ there, and sends and receives what differs. Values are sent together with their
//!   sibling sets.
//! - The peer answers each request on its own and remembers nothing (`serve`).
//! - While owners change, transfers also copy virtual nodes to or from nodes that are no owners.
//!
//! An exchange may stop at any point: what it has merged stays merged, and the next one finds fewer differences.
//! Sibling sets are sent whole and merged, so writes may continue during an exchange, and late messages do no harm.
//!
//! When a job has ended without unknown keys at the peer, everything that the peer held when the exchange began is
//! durable here. That is reported as [`Merged`], on which refills (`repair::refill`) and floors (`repair::settle`)
//! rely.
//!
//! **Floors.** Both replicas leave out what may be garbage-collected under the higher of their two floors. A replica
//! with a lower floor than a trusted peer accepts the peer's deletions: it removes what it holds at or before the
//! peer's floor and the peer lacks.
//!
//! **While members join and leave** (see `membership`), there may be a new version of the record every second. So
//! exchanges do not depend on the version, but on the configuration number of each virtual node: see `exchange`
//! and `serve::fence`. Virtual nodes in a joint configuration are left out.
//!
//! **Limits.** The number of jobs follows the round trip (`repair::window`).
//! A message has at most [`ITEMS_MAX`] keys, and
//! [`ROW_BYTES_MAX`] bytes of rows or a single row. A token bucket limits the rate of transfers (`rate_limit`). While
//! clients are active, each side also keeps to its share of the time (`crate::shard::share`).
//!
//! **Other datacenters.** If datacenters count separately, exchanges with nodes of other ones are rarer, and have an
//! additional rate limit. They also begin as soon as a lost connection is back, because writes may have been missed.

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
use quoit_ring::{
    ClusterRecord, ConfigurationNumber, HybridTime, NodeId, Placement, ShardId, VnodeIndex,
};
use quoit_storage::layout::StoredKey;

use self::exchange::Exchange;
pub(crate) use self::job::Pulled;
use self::job::{Failure, JobResult};
pub(super) use self::pending_request::large_row_ms;
pub(crate) use self::rate_limit::TokenBucket;
pub(crate) use self::removal::Removal;
pub(crate) use self::schedule::Wanted;
use self::transfer::{TransferId, Transfers};
use crate::event::StorageAnswer;
use crate::messages::operation::Routing;
use crate::messages::parts::client_key;
use crate::messages::peer::{PeerMessage, RepairHead};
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

/// The result of a comparison of one virtual node with a peer, for the tables of one placement.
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
    pub(crate) pulled: Pulled,
    /// The configuration number that both replicas had all the time.
    pub(crate) configuration: ConfigurationNumber,
}

impl Merged {
    pub(crate) fn new(
        TransferId { vnode, placement, peer }: TransferId,
        configuration: ConfigurationNumber,
        (since, began): (HybridTime, Instant),
        JobResult { pulled, is_trusted, is_scattered, catches_up_to }: JobResult,
    ) -> Self {
        Self {
            vnode,
            placement,
            peer,
            is_trusted,
            since,
            began,
            is_scattered,
            catches_up_to,
            pulled,
            configuration,
        }
    }
}

/// The exchanges of this node.
pub(crate) struct AntiEntropy {
    peers: BTreeMap<NodeId, Peer>,
    transfers: Transfers,
    random: Random,
    wake: Option<Instant>,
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
    pub(crate) fn new(mut random: Random, now: Instant) -> Self {
        Self {
            peers: BTreeMap::new(),
            transfers: Transfers::of_exchanges(random.draw()),
            random,
            wake: Some(now),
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
        self.transfers.take_merged()
    }

    pub(crate) fn has_merged(&self) -> bool {
        self.transfers.has_merged()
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
            running: peer.exchange.as_ref().map(|it| it.status(&self.transfers)),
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
        self.transfers.exchanges =
            Some(if is_refilling { Work::Refill } else { Work::AntiEntropy });
        self.transfers.follow_record(turn);
        self.transfers.on_deadline(turn, pacing);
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
            if peer.exchange.is_none() && is_due && running < EXCHANGES_MAX {
                let wanted = peer.take_wanted(interval_ms, now);
                peer.exchange = Exchange::begin(id, peer.skips < SKIPS_MAX, wanted, turn);
                if peer.exchange.is_none() {
                    (peer.next_at, peer.first_tries) = (now.plus_ms(FIRST_MS), 0);
                }
            }
            self.resume(id, Ok(()), turn, pacing);
        }
        self.set_wake(turn);
    }

    /// Adds and removes peers, as the record in force has them.
    fn follow_members(&mut self, turn: &mut Turn<'_>) {
        let own = turn.own();
        let members: Vec<NodeId> =
            turn.cluster.consensus.members().filter(|member| *member != own).collect();
        for id in Vec::from_iter(self.peers.keys().copied().filter(|id| !members.contains(id))) {
            if let Some(exchange) = self.peers.remove(&id).and_then(|peer| peer.exchange) {
                exchange.end(&mut self.transfers, turn);
            }
            self.compared.retain(|(.., peer), _| *peer != id);
        }
        for id in members {
            let jitter = self.random.below(FIRST_MS);
            let next_at = turn.instant().plus_ms(FIRST_MS + jitter);
            self.peers.entry(id).or_insert(Peer {
                next_at,
                regular_at: next_at,
                exchange: None,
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
        if let Some(id) = self.transfers.asked(number) {
            self.transfers.on_storage(number, answer, turn, pacing);
            self.resume(id.peer, Ok(()), turn, pacing);
        } else if let Some((id, exchange)) =
            self.peers.iter_mut().find_map(|(id, it)| Some((*id, it.awaiting(number)?)))
        {
            let result = exchange.on_own_roots(answer, self.removal.as_ref(), turn);
            self.resume(id, result, turn, pacing);
        }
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
        let mut result = Ok(());
        match self.peers.get_mut(&from).and_then(|it| it.awaiting(number)) {
            Some(exchange) => result = exchange.on_answer(message, &mut self.transfers, turn),
            None => self.transfers.on_peer(from, number, message, turn, pacing),
        }
        self.resume(from, result, turn, pacing);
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
        self.transfers.on_peer_lost(node, turn);
        if self.peers.get(&node).is_some_and(|peer| peer.exchange.is_some()) {
            self.end(node, Err(Failure::Refused("the connection was lost".to_owned())), turn);
            self.set_wake(turn);
        }
    }

    /// Continues the exchange with a peer after a step with this result. Ends it if everything is compared, or if it has failed.
    fn resume(
        &mut self,
        id: NodeId,
        result: Result<(), Failure>,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        let Some(exchange) = self.peers.get_mut(&id).and_then(|it| it.exchange.as_mut()) else {
            return;
        };
        let result = result.and_then(|()| exchange.resume(&mut self.transfers, turn, pacing));
        if result.is_err() || exchange.is_over() {
            self.end(id, result, turn);
        }
    }

    /// Ends the exchange with a peer, and plans the next one.
    fn end(&mut self, id: NodeId, result: Result<(), Failure>, turn: &mut Turn<'_>) {
        let (interval, now) = (self.interval_ms(id, turn), turn.instant());
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let Some(exchange) = peer.exchange.take() else { return };
        peer.skips = if exchange.has_skipped { peer.skips + 1 } else { 0 };
        let asked = exchange.wanted();
        let transferred = exchange.end(&mut self.transfers, turn);
        let failure = match result {
            Ok(()) => {
                // The pause is between 3/4 and 5/4 of the interval, so that the exchanges of different nodes drift
                // apart.
                let jitter = self.random.below(interval / 2 + 1);
                let pause_ms = interval - interval / 4 + jitter;
                // The first exchange of a refill brings the data and raises the floors. Only the next one counts.
                let is_first = self.is_refilling && peer.first_tries > 0;
                peer.next_at = now.plus_ms(match transferred.keys_blocked > 0 || is_first {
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
        counters.repair_keys_in += transferred.keys_in;
        counters.repair_keys_out += transferred.keys_out;
        counters.repair_bytes_in += transferred.bytes_in;
        counters.repair_bytes_out += transferred.bytes_out;
        peer.on_ended(asked, failure.is_some(), now);
        peer.last =
            Some(LastExchange { ended: turn.time(), failure: failure.map(|it| it.to_string()) });
    }
}

impl Peer {
    /// The exchange, if its comparison of roots waits for the answer to this request.
    fn awaiting(&mut self, number: u64) -> Option<&mut Exchange> {
        self.exchange.as_mut().filter(|it| it.roots.awaits(number))
    }
}

/// The common fields of a request to a peer. The comparison of roots has a configuration number for each virtual node instead.
fn head(
    placement: Placement,
    configuration: Option<ConfigurationNumber>,
    turn: &Turn<'_>,
) -> RepairHead {
    let deadline_ms = u32::try_from(STEP_MS).unwrap_or(u32::MAX);
    RepairHead {
        epoch: turn.cluster.consensus.epoch(),
        placement,
        time: turn.time(),
        deadline_ms,
        configuration,
    }
}

/// Starts a rebuild of a key at a node where it is incomplete.
pub(crate) fn request_rebuild(key: StoredKey, node: NodeId, turn: &mut Turn<'_>) {
    let Some(record) = turn.cluster.consensus.current() else { return };
    let Some(table) = record.table_by_id(key.table()) else { return };
    let routing = Routing::new(record, table, record.vnodes.vnode_of(key.token()));
    turn.outbox.request_rebuild(routing, client_key(&key), node);
}
