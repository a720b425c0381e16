//! The fences that this node knows, and its permits to skip promises (`internals/items.md`).
//!
//! A round without promises asks no replica for fences. So each node fetches the fences of its peers once a second. A complete report is a
//! **permit** for the ballots of the next moments, and a round needs the permits of a majority. A repetition takes a ballot above the
//! permits of each replica that has missed its fence. So a late attempt meets the fence or has the lower ballot, whatever clocks do.
//!
//! The reports also bring the fences to new owners, and to nodes that have lost their disk.

mod list;

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{ClusterRecord, Epoch, HybridTime, NodeId, VnodeIndex};
use quoit_storage::store::CallFence;
use quoit_storage::version::ChangeName;

use self::list::FenceList;
use crate::cluster::quorum::Tally;
use crate::event::{CoreTask, Effect, StorageRequest};
use crate::messages::calls::{AskFences, FenceCursor, FenceReport, Recollection};
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry::corrected_time;

/// How far a permit reaches beyond the clocks, in milliseconds. The next report may be late by a second and a half.
const PERMIT_MS: u64 = 2_500;
/// The same beyond a hybrid time that is ahead of all clocks, and so only counts. A whole permit would let repetitions drive it further.
const COUNTING_MS: u64 = 10;

/// See the module's docs.
#[derive(Default)]
pub(crate) struct Fences {
    list: FenceList,
    peers: BTreeMap<NodeId, Peer>,
    /// The latest ballot under which this node has skipped the promises for a call.
    skipped: HybridTime,
    /// The record that the next three fields follow.
    epoch: Epoch,
    has_items: bool,
    /// The virtual nodes that this node has or gets.
    vnodes: BTreeSet<VnodeIndex>,
    /// The virtual nodes among `vnodes` that are losing replicas.
    closing: BTreeSet<VnodeIndex>,
    /// Whether the store has entries about calls.
    is_kept: bool,
    /// Number of unanswered requests to the store.
    storing: usize,
    /// The fences and the gaps that the store does not have yet.
    unsaved: Vec<CallFence>,
    gaps: BTreeSet<Option<VnodeIndex>>,
}

#[derive(Default)]
struct Peer {
    cursor: FenceCursor,
    /// The permit that this node has from the peer, and its record.
    held: (Epoch, HybridTime),
    /// The greatest permit that the peer has from this node.
    given: HybridTime,
}

impl Fences {
    /// `stored`: see [`Recovered::fences`](crate::Recovered::fences). `run` is another number after each start.
    pub(crate) fn new(
        stored: Option<Vec<CallFence>>,
        record: Option<&ClusterRecord>,
        run: u64,
        now: Instant,
    ) -> Self {
        let is_kept = stored.is_some();
        Self {
            list: FenceList::new(stored.unwrap_or_default(), run, now),
            is_kept,
            // An earlier release has made calls without receipts.
            gaps: (!is_kept && record.is_some_and(has_items)).then_some(None).into_iter().collect(),
            ..Self::default()
        }
    }

    /// The greatest attempt of a call that has a fence.
    pub(crate) fn of(&self, call: ChangeName) -> Option<u64> {
        self.list.of(call)
    }

    /// Notes the fence that a round is storing.
    pub(crate) fn add(&mut self, call: ChangeName, attempt: u64, vnode: VnodeIndex, now: Instant) {
        self.list.add(CallFence { call, attempt, vnode, age_seconds: 0 }, now);
    }

    /// Whether first attempts may skip the promises of these replicas under this ballot. If so, that is noted.
    pub(crate) fn permit(&mut self, ballot: HybridTime, replicas: &Tally, turn: &Turn<'_>) -> bool {
        let epoch = turn.cluster.consensus.epoch();
        let covers = |peer: &Peer| peer.held.0 == epoch && ballot <= peer.held.1;
        let permits =
            |node: &NodeId| *node == turn.own() || self.peers.get(node).is_some_and(covers);
        // After a joint configuration, no repetition would ask for the permits of a former owner.
        let is_permitted =
            !replicas.is_joint() && replicas.can_reach(replicas.nodes().filter(permits));
        if is_permitted {
            self.skipped = ballot;
        }
        is_permitted
    }

    /// Completes this replica's promise, in which the store has named only the fences that it has just stored.
    pub(crate) fn complete(&mut self, promise: &mut Recollection, turn: &Turn<'_>) {
        if promise.calls.iter().any(|known| known.fence.is_some()) {
            let given = self.peers.iter().map(|(node, peer)| (*node, peer.given));
            promise.permits = given.chain([(turn.own(), self.skipped)]).collect();
        }
        for known in &mut promise.calls {
            known.is_complete &= self.gaps.is_empty();
            if let Some(attempt) = known.fence {
                self.add(ChangeName(known.call), attempt, promise.vnode, turn.instant());
            }
            known.fence = self.of(ChangeName(known.call));
        }
    }

    /// Asks for reports, and lets old entries expire. Call this once a second, and for each new record.
    pub(crate) fn keep_up(&mut self, turn: &mut Turn<'_>) {
        let Some(record) = turn.cluster.consensus.current() else { return };
        let is_new = std::mem::replace(&mut self.epoch, record.epoch) != record.epoch;
        if is_new {
            self.follow(record, turn);
        }
        if !self.has_items && !self.is_kept {
            return;
        }
        self.list.expire(turn.instant());
        if is_new || self.storing == 0 {
            self.store(turn);
        }
        record.members.iter().for_each(|member| self.ask(member.id, turn));
    }

    fn follow(&mut self, record: &ClusterRecord, turn: &Turn<'_>) {
        self.has_items = has_items(record);
        self.peers.retain(|node, _| record.member(*node).is_some());
        if !self.has_items {
            return;
        }
        let is_wanted = |vnode: &VnodeIndex| wants(turn.own(), *vnode, record);
        let vnodes: BTreeSet<VnodeIndex> = turn.cluster.vnodes().filter(is_wanted).collect();
        if !vnodes.is_subset(&self.vnodes) {
            // Earlier reports have left out the fences of the new ones.
            self.peers.values_mut().for_each(|peer| peer.cursor = FenceCursor::default());
        }
        // The receipts of a minority may be a majority among fewer replicas, and the other way round.
        let closing =
            vnodes.iter().copied().filter(|it| record.joint_closing(*it).is_some()).collect();
        self.gaps.extend(self.closing.symmetric_difference(&closing).copied().map(Some));
        (self.vnodes, self.closing) = (vnodes, closing);
    }

    fn store(&mut self, turn: &mut Turn<'_>) {
        (self.is_kept, self.storing) = (true, self.storing + 1);
        let request = StorageRequest::KeepCalls {
            uptime_seconds: turn.instant().ms_since(turn.cluster.process.started) / 1_000,
            fences: std::mem::take(&mut self.unsaved),
            gaps: std::mem::take(&mut self.gaps),
        };
        turn.outbox.ask_storage_for_core(CoreTask::Calls, request);
    }

    pub(crate) fn on_stored(&mut self, has_more: bool, turn: &mut Turn<'_>) {
        self.storing -= 1;
        if has_more && self.storing == 0 {
            self.store(turn);
        }
    }

    /// Asks a peer for a report.
    pub(crate) fn ask(&self, to: NodeId, turn: &mut Turn<'_>) {
        if self.has_items && turn.cluster.liveness.is_connected(to) {
            let from = self.peers.get(&to).map(|peer| peer.cursor).unwrap_or_default();
            let message = AskFences { epoch: self.epoch, time: turn.time(), from }.into();
            turn.outbox.push(Effect::ToPeer { to, request: 0, message });
        }
    }

    pub(crate) fn on_asked(&mut self, by: NodeId, asked: &AskFences, turn: &mut Turn<'_>) {
        let cluster = turn.cluster;
        let record = cluster.consensus.current().filter(|it| it.epoch >= asked.epoch);
        let Some(record) = record.filter(|_| cluster.continuity.is_confirmed()) else { return };
        let (fences, next) = self.list.after(asked.from, turn.instant());
        let fences = fences.filter(|fence| wants(by, fence.vnode, record));
        let fences = fences.map(|it| (it.call.0, it.attempt, it.vnode, it.age_seconds)).collect();
        let permit = (next == self.list.end()).then(|| next_permit(turn));
        let peer = self.peers.entry(by).or_default();
        peer.given = peer.given.max(permit.unwrap_or_default());
        let report = FenceReport { epoch: record.epoch, from: asked.from, next, fences, permit };
        turn.outbox.push(Effect::ToPeer { to: by, request: 0, message: Box::new(report).into() });
        // The peer has just reached this node's record, and has not answered the last question.
        if asked.epoch == record.epoch && peer.held.0 < record.epoch {
            peer.held = (record.epoch, HybridTime::ZERO);
            self.ask(by, turn);
        }
    }

    pub(crate) fn on_report(&mut self, from: NodeId, report: FenceReport, turn: &mut Turn<'_>) {
        for (call, attempt, vnode, age_seconds) in report.fences {
            let fence = CallFence { call: ChangeName(call), attempt, vnode, age_seconds };
            if self.list.add(fence, turn.instant()) && self.unsaved.len() < list::FENCES_MAX {
                self.unsaved.push(fence);
            }
        }
        if !self.unsaved.is_empty() && self.storing == 0 {
            self.store(turn);
        }
        let peer = self.peers.entry(from).or_default();
        if report.from != peer.cursor || report.epoch < self.epoch {
            return;
        }
        peer.cursor = report.next;
        match report.permit {
            Some(permit) => peer.held = (report.epoch, permit),
            None => self.ask(from, turn),
        }
    }
}

fn has_items(record: &ClusterRecord) -> bool {
    record.tables.iter().any(|table| table.schema.is_some())
}

/// Whether a member needs the fences of a virtual node.
fn wants(node: NodeId, vnode: VnodeIndex, record: &ClusterRecord) -> bool {
    let mut tables = record.tables.iter().filter(|table| table.schema.is_some());
    vnode.0 < record.vnodes.get()
        && (record.has_seat(node, vnode)
            || record.is_moving_to(node, vnode)
            || tables.any(|table| record.is_primary(node, vnode, table.placement())))
}

fn next_permit(turn: &Turn<'_>) -> HybridTime {
    let (time, bound) = (turn.time(), turn.cluster.time_bound(turn.now));
    // Hybrid time follows the fastest clock, unless that is beyond the bound.
    let fastest = turn.cluster.clocks.fastest(turn.now);
    let clock = if fastest <= bound { fastest.min(time) } else { corrected_time(turn) };
    let permit = clock.plus_ms(PERMIT_MS).max(time.plus_ms(COUNTING_MS)).min(bound);
    // After a restart, the replica refuses all ballots up to its lease. That stands for the permits that it has forgotten.
    permit.min(turn.outbox.clock.lease())
}
