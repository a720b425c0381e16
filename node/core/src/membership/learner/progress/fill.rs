//! The fill: the passes in which a learner copies a virtual node before the joint configuration, until little is left.

use quoit_ring::{ClusterRecord, HybridTime, NodeId, Placement, VnodeIndex};

use super::Progress;
use crate::repair::anti_entropy::transfer::{Ended, JobResult, TransferId, Transfers};
use crate::shard::raised_floors::RaisedFloors;
use crate::time::Instant;
use crate::turn::Turn;

/// A pass that has copied less than this ends the fill.
const READY_BYTES: u64 = 1 << 20;
/// How long a virtual node counts as ready after its last pass, in milliseconds. After that, another pass is due.
const READY_MS: u64 = 10_000;
/// Number of passes after which other virtual nodes come first.
const PASSES_IN_A_ROW: u32 = 8;
/// Pause after a transfer that has failed or was not complete, in milliseconds.
pub(super) const FILL_AGAIN_MS: u64 = 1_000;

/// One copy of everything that the move concerns.
#[derive(Debug)]
pub(super) struct Pass {
    /// The placements that are left, ascending.
    left: Vec<Placement>,
    /// The owner from which the pass copies.
    peer: Option<NodeId>,
    bytes: u64,
    /// Whether everything was copied, from a trusted owner without a higher floor.
    is_complete: bool,
    /// The greatest higher floor of the owner.
    floor: Option<HybridTime>,
}

impl Pass {
    /// The placement to copy next. Everything that the present peer holds comes first: this node raises its floor only
    /// after it has compared all placements that it shares with one peer.
    fn next(&self, record: &ClusterRecord, vnode: VnodeIndex) -> Option<Placement> {
        let is_held =
            |it: &&Placement| self.peer.is_some_and(|peer| record.is_primary(peer, vnode, **it));
        self.left.iter().find(is_held).or(self.left.first()).copied()
    }
}

/// The result of a pass.
#[derive(Debug, Clone, Copy)]
pub(super) struct LastPass {
    peer: Option<NodeId>,
    bytes: u64,
    /// Bytes of the pass before.
    bytes_before: Option<u64>,
    is_complete: bool,
    ended: Instant,
}

impl Progress {
    /// Whether a pass of the fill is under way.
    pub(in super::super) fn is_filling(&self) -> bool {
        self.pass.is_some()
    }

    /// Whether another pass, or the next part of the present one, is due.
    pub(in super::super) fn is_fill_due(
        &self,
        record: &ClusterRecord,
        turn: &Turn<'_>,
        floors: &RaisedFloors,
    ) -> bool {
        // A copy is repeated only once the move may enter. Otherwise, large plans would repeat all copies again and again
        // while other moves of the same virtual nodes come first.
        let is_outdated = self.is_outdated(turn.instant()) && self.is_next(record);
        let is_done = self.is_ready(record) && !is_outdated;
        !self.running.is_joint && (self.is_filling() || !is_done) && self.may_go_on(turn, floors)
    }

    /// Virtual nodes with a lower rank are filled first. Those that have had many passes in vain come last.
    pub(in super::super) fn fill_rank(&self) -> (bool, u32) {
        (!self.is_filling(), self.passes / PASSES_IN_A_ROW)
    }

    /// Chooses which placement to copy next, and from which owner. Returns `None` if no suitable owner is up, or if no
    /// placement is left to copy.
    pub(in super::super) fn next_fill(
        &mut self,
        record: &ClusterRecord,
        transfers: &Transfers,
        turn: &Turn<'_>,
    ) -> Option<TransferId> {
        let left = match &self.pass {
            Some(pass) => pass.next(record, self.running.vnode),
            None => self.copied_placements(record).first().copied(),
        };
        let Some(placement) = left else {
            // No table uses the seat any more, so there is nothing to copy.
            let (peer, left) = (self.running.source, Vec::new());
            self.pass = Some(Pass { left, peer, bytes: 0, is_complete: true, floor: None });
            self.end_pass(turn.instant());
            return None;
        };
        let peer = self.fill_from(placement, record, transfers, turn);
        if peer.is_none() {
            self.pass = None;
            self.wait(None, FILL_AGAIN_MS, turn.instant());
        }
        Some(TransferId { vnode: self.running.vnode, placement, peer: peer? })
    }

    /// Notes that the transfer of [`Progress::next_fill`] has begun.
    pub(in super::super) fn on_fill_begun(&mut self, record: &ClusterRecord, peer: NodeId) {
        if let Some(pass) = &mut self.pass {
            pass.peer = Some(peer);
            return;
        }
        let (left, peer) = (self.copied_placements(record), Some(peer));
        self.pass = Some(Pass { left, peer, bytes: 0, is_complete: true, floor: None });
    }

    /// The owner from which to copy. The first pass may use any, so that the source has less to do. If datacenters count
    /// separately, owners in the same one come first, so that most data crosses once.
    fn fill_from(
        &self,
        placement: Placement,
        record: &ClusterRecord,
        transfers: &Transfers,
        turn: &Turn<'_>,
    ) -> Option<NodeId> {
        let liveness = &turn.cluster.liveness;
        let owners = record.primaries(self.running.vnode, placement);
        let living: Vec<NodeId> = owners.filter(|node| turn.cluster.is_alive(*node)).collect();
        let present = self.pass.as_ref().and_then(|pass| pass.peer);
        if let Some(peer) = present.filter(|peer| living.contains(peer)) {
            return Some(peer);
        }
        if let Some(source) = self.living_source(record).filter(|_| self.last.is_some()) {
            return Some(source).filter(|source| living.contains(source));
        }
        let load = |node: &NodeId| {
            let is_far = turn.cluster.is_far(*node);
            let penalty = turn.outbox.silences().near_penalty(*node, turn.instant(), liveness);
            (self.failed == Some(*node), is_far, transfers.count_with(*node), penalty)
        };
        living.into_iter().min_by_key(load)
    }

    /// A transfer of the present pass has ended with this result.
    pub(super) fn on_filled(
        &mut self,
        ended: &Ended,
        result: JobResult,
        is_complete: bool,
        now: Instant,
    ) {
        let TransferId { placement, peer, .. } = ended.id;
        let Some(pass) = &mut self.pass else { return };
        pass.left.retain(|left| *left != placement);
        pass.bytes += ended.transferred.bytes();
        pass.is_complete &= is_complete;
        pass.floor = pass.floor.max(result.catches_up_to);
        if !result.is_trusted {
            self.failed = Some(peer);
            self.pass = None;
            self.wait(None, FILL_AGAIN_MS, now);
        } else if pass.left.is_empty() {
            self.end_pass(now);
        }
    }

    fn end_pass(&mut self, now: Instant) {
        let Some(Pass { peer, bytes, is_complete, floor, .. }) = self.pass.take() else { return };
        let bytes_before = self.last.map(|last| last.bytes);
        self.last = Some(LastPass { peer, bytes, bytes_before, is_complete, ended: now });
        (self.passes, self.joint.bytes) = (self.passes + 1, bytes);
        if !is_complete {
            self.wait(floor, FILL_AGAIN_MS, now);
        }
    }

    /// Whether so little is left to copy that the joint configuration can be short.
    pub(super) fn is_ready(&self, record: &ClusterRecord) -> bool {
        let source = self.living_source(record);
        self.last.is_some_and(|last| {
            last.is_complete
                && (source.is_none() || last.peer == source)
                // A virtual node with many writes never gets below the limit.
                && (last.bytes < READY_BYTES
                    || last.bytes_before.is_some_and(|before| last.bytes >= before))
        })
    }

    pub(super) fn is_outdated(&self, now: Instant) -> bool {
        self.last.is_none_or(|last| now.ms_since(last.ended) >= READY_MS)
    }
}
